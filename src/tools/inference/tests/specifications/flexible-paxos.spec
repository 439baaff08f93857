# Flexible Paxos (Howard, Malkhi and Spiegelman, 2016): only quorums of different phases meet.
sort node
ordered sort value
ordered sort ballot
sort phase = {idle, preparing, proposing}
quorum phase1
quorum phase2
axiom [meet] any phase1 meets any phase2
axiom [nonempty] !(phase2 M. false)
immutable function owner(ballot): node
local function promised(node): ballot           # acceptor; these two survive a crash,
local function accepted(node): ballot
local function accepted_value(node): value      # and so does this
local function current(node): ballot            # proposer; only this survives a crash
local function pc(node): phase
local relation heard(node, node)
local function best(node): ballot
local function best_value(node): value
fact prepare(ballot)
fact promise(node, ballot, ballot, value)
fact propose(ballot, value)
fact vote(node, ballot, value)
fact decided(value)
safety [agreement] decided(V) & decided(W) -> V = W
action start(n: node, b: ballot, v: value) {
    require owner(b) = n & current(n) < b
    current(n) := b;  pc(n) := preparing;  heard(n, M) := false
    best(n) := 0;  best_value(n) := v
    emit prepare(b)
}
action on_prepare(n: node, b: ballot) {
    require prepare(b) & promised(n) < b
    promised(n) := b;  emit promise(n, b, accepted(n), accepted_value(n))
}
action on_promise(n, m: node, a: ballot, v: value) {
    require pc(n) = preparing & promise(m, current(n), a, v)
    heard(n, m) := true
    if best(n) < a { best(n) := a;  best_value(n) := v }
}
action send_proposal(n: node) {
    require pc(n) = preparing & phase1 M. heard(n, M)
    pc(n) := proposing;  emit propose(current(n), best_value(n))
}
action on_proposal(n: node, b: ballot, v: value) {
    require propose(b, v) & promised(n) <= b
    promised(n) := b;  accepted(n) := b;  accepted_value(n) := v
    emit vote(n, b, v)
}
action learn(n: node, b: ballot, v: value) { require phase2 M. vote(M, b, v);  emit decided(v) }
action crash(n: node) { pc(n) := idle;  heard(n, M) := false;  best(n) := 0;  best_value(n) := 0 }
