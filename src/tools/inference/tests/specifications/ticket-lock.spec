# The ticket lock (Mellor-Crummey and Scott, 1991), with both counters kept by a server.
sort node
ordered sort ticket
ordered sort call
sort phase = {thinking, drawing, waiting, critical}
immutable constant server: node
local function next_ticket(node): ticket
local function serving(node): ticket
local function answered(node, node): call
local function pc(node): phase
local function calls(node): call
local function mine(node): ticket
fact draw(node, call)
fact drawn(node, call, ticket)
fact now_serving(ticket)
fact finished(ticket)
init { emit now_serving(0) }
safety [mutex] pc(N) = critical & pc(M) = critical -> N = M
safety [in_order] pc(N) = critical & pc(M) = waiting -> mine(N) < mine(M)
action ask(n: node, c: call) {
    require pc(n) = thinking & next(calls(n), c)
    pc(n) := drawing;  calls(n) := c;  emit draw(n, c)
}
action dispense(s, n: node, c: call, t: ticket) {
    require s = server & draw(n, c) & answered(s, n) < c & next(next_ticket(s), t)
    emit drawn(n, c, next_ticket(s))
    next_ticket(s) := t;  answered(s, n) := c
}
action take(n: node, t: ticket) {
    require pc(n) = drawing & drawn(n, calls(n), t)
    pc(n) := waiting;  mine(n) := t
}
action enter(n: node) { require pc(n) = waiting & now_serving(mine(n));  pc(n) := critical }
action leave(n: node) { require pc(n) = critical;  pc(n) := thinking;  emit finished(mine(n)) }
action advance(s: node, t: ticket) {
    require s = server & finished(serving(s)) & next(serving(s), t)
    serving(s) := t;  emit now_serving(t)
}
