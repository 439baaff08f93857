# Maekawa's mutual exclusion (1985): fixed voting sets, and votes that are yielded on inquiry.
sort node
sort voting_set
ordered sort serial
sort status = {idle, trying, critical}
immutable relation member(node, voting_set)
immutable function set_of(node): voting_set
axiom [intersect] exists N. member(N, P) & member(N, Q)
local function state(node): status
local relation has_vote(node, node)
local function last_vote(node, node): serial
local relation locked(node)
local function votes_cast(node): serial
fact request(node)
fact vote(node, node, serial)       # voter, candidate, and the voter's count of its votes
fact inquire(node, serial)
fact release(node, serial)          # the vote of that voter is given back
safety [mutex] state(N) = critical & state(M) = critical -> N = M
action ask(n: node) { require state(n) = idle;  state(n) := trying;  emit request(n) }
action cast(v, n: node, k: serial) {
    require request(n) & member(v, set_of(n)) & !locked(v) & next(votes_cast(v), k)
    locked(v) := true;  votes_cast(v) := k;  emit vote(v, n, k)
}
action collect(n, v: node, k: serial) {
    require state(n) = trying & vote(v, n, k) & last_vote(n, v) < k
    has_vote(n, v) := true;  last_vote(n, v) := k
}
action enter(n: node) {
    require state(n) = trying & (member(V, set_of(n)) -> has_vote(n, V))
    state(n) := critical
}
action leave(n: node) { require state(n) = critical;  state(n) := idle }
action ask_back(v: node) { require locked(v);  emit inquire(v, votes_cast(v)) }
action give_back(n, v: node) {
    require has_vote(n, v)
    require state(n) = idle | state(n) = trying & inquire(v, last_vote(n, v))
    has_vote(n, v) := false;  emit release(v, last_vote(n, v))
}
action unlock(v: node) { require release(v, votes_cast(v));  locked(v) := false }
