# A leader election with terms, for any number of nodes and terms. It is the election of Raft
# (Ongaro and Ousterhout, 2014, §5.2), without a log.

sort node
ordered sort term

quorum majority
axiom [majorities_meet] any majority meets any majority

local function term(node): term     # the last term in which the node has voted

fact vote(node, term, node)         # a voter, a term and a candidate
fact leader(node, term)             # a client was told that the node has won the term

safety [one_leader] leader(N, T) & leader(M, T) -> N = M

action grant(n: node, t: term, c: node) {
    require term(n) < t
    term(n) := t
    emit vote(n, t, c)
}

action win(n: node, t: term) {
    require majority M. vote(M, t, n)
    emit leader(n, t)
}
