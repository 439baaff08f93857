# Leader election in Raft (Ongaro and Ousterhout, 2014, section 5.2), with restarts.
sort node
ordered sort term
sort role = {follower, candidate, leader}
quorum majority
axiom [meet] any majority meets any majority
local function current(node): term              # on disk
local relation voted_for(node, node)            # on disk
local function state(node): role
local relation votes(node, node)
fact request_vote(node, term)
fact granted(node, term, node)
fact heartbeat(node, term)
safety [one_leader] state(N) = leader & state(M) = leader & current(N) = current(M) -> N = M
safety [one_sender] heartbeat(N, T) & heartbeat(M, T) -> N = M
action time_out(n: node, t: term) {
    require state(n) != leader & next(current(n), t)
    current(n) := t;  state(n) := candidate
    voted_for(n, M) := M = n;  votes(n, M) := M = n
    emit request_vote(n, t)
}
action update_term(n, m: node, t: term) {
    require current(n) < t & (request_vote(m, t) | heartbeat(m, t))
    current(n) := t;  state(n) := follower;  voted_for(n, M) := false
}
action grant(n, c: node) {
    require request_vote(c, current(n)) & (voted_for(n, M) -> M = c)
    voted_for(n, c) := true;  emit granted(n, current(n), c)
}
action count_vote(n, m: node) {
    require state(n) = candidate & granted(m, current(n), n)
    votes(n, m) := true
}
action become_leader(n: node) {
    require state(n) = candidate & majority M. votes(n, M)
    state(n) := leader
}
action send_heartbeat(n: node) { require state(n) = leader;  emit heartbeat(n, current(n)) }
action concede(n, m: node) {
    require state(n) = candidate & heartbeat(m, current(n))
    state(n) := follower
}
action restart(n: node) { state(n) := follower;  votes(n, M) := false }
