# The voting and commit rules of chained HotStuff (Yin and others, 2019), as in DiemBFT version 3.
sort node
sort block
ordered sort round
immutable relation honest(node)
quorum strong
axiom [meet] any strong meets any strong in M. honest(M)
immutable constant genesis: block
immutable function round_of(block): round
immutable relation parent(block, block)         # the second is the parent of the first
immutable relation extends(block, block)
axiom [genesis] round_of(B) = 0 <-> B = genesis
axiom [one_parent] parent(B, P) & parent(B, Q) -> P = Q
axiom [itself] extends(B, B)
axiom [inherits] parent(B, P) & extends(P, A) -> extends(B, A)
local function voted(node): round
local function lock(node): round
fact vote(node, block)
fact certified(block)
fact committed(block)
init { emit certified(genesis) }
safety [one_chain] committed(A) & committed(B) -> extends(A, B) | extends(B, A)
action vote(n: node, b, p, g: block) {
    require voted(n) < round_of(b) & parent(b, p) & certified(p) & round_of(p) < round_of(b)
    require lock(n) <= round_of(p) & (parent(p, g) | p = genesis & g = genesis)
    voted(n) := round_of(b);  emit vote(n, b)
    if lock(n) < round_of(g) { lock(n) := round_of(g) }
}
action certify(n: node, b: block) { require strong M. vote(M, b);  emit certified(b) }
action commit(n: node, a, b, c: block) {
    require certified(a) & certified(b) & certified(c) & parent(c, b) & parent(b, a)
    require next(round_of(a), round_of(b)) & next(round_of(b), round_of(c))
    emit committed(a)
}
action lie(n: node, b: block) { require !honest(n);  emit vote(n, b) }
