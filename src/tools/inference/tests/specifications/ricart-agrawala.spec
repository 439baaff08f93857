# Mutual exclusion by timestamped requests (Ricart and Agrawala, 1981). Ties go to the lower node.
ordered sort node
ordered sort time
sort status = {released, wanted, held}
local function state(node): status
local function clock(node): time
local function stamp(node): time
local relation replied(node, node)
fact request(node, time)
fact reply(node, node, time)        # from, to, and the stamp of the request
definition precedes(s: time, a: node, t: time, b: node) = s < t | s = t & a < b
safety [mutex] state(N) = held & state(M) = held -> N = M
action ask(n: node, t: time) {
    require state(n) = released & next(clock(n), t)
    state(n) := wanted;  clock(n) := t;  stamp(n) := t
    replied(n, M) := false
    emit request(n, t)
}
# A request is deferred for as long as this action is not possible.
action answer(n, m: node, t: time) {
    require request(m, t) & m != n
    require state(n) = released | state(n) = wanted & precedes(t, m, stamp(n), n)
    if clock(n) < t { clock(n) := t }
    emit reply(n, m, t)
}
action receive_reply(n, m: node) {
    require state(n) = wanted & reply(m, n, stamp(n))
    replied(n, m) := true
}
action enter(n: node) {
    require state(n) = wanted & (M != n -> replied(n, M))
    state(n) := held
}
action leave(n: node) { require state(n) = held;  state(n) := released }
