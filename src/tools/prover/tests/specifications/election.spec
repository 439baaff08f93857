sort node
quorum majority
axiom [majorities_meet] any majority meets any majority

local relation voted(node)
fact vote(node, node)
fact elected(node)

safety [one_leader] elected(N) & elected(M) -> N = M

action grant(n, c: node) {
    require !voted(n)
    voted(n) := true
    emit vote(n, c)
}
action win(n: node) {
    require majority M. vote(M, n)
    emit elected(n)
}
