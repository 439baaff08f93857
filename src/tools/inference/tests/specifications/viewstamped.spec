# Viewstamped Replication (Liskov and Cowling, 2012) for one log slot. Operation 0 is "empty".
sort node
ordered sort view
ordered sort op
sort mode = {normal, changing}
quorum majority
axiom [meet] any majority meets any majority
immutable function primary(view): node
local function current(node): view
local function status(node): mode
local function last_normal(node): view
local function log(node): op
local relation heard(node, node)
local function best_view(node): view
local function best_log(node): op
fact prepare(view, op)
fact prepare_ok(node, view, op)
fact do_view_change(node, view, view, op)       # the new view, the last normal one, and the log
fact start_view(view, op)
fact committed(op)
definition leads(n: node, s: mode) = primary(current(n)) = n & status(n) = s
safety [agreement] committed(X) & committed(Y) -> X = Y
action request(n: node, x: op) {
    require leads(n, normal) & log(n) = 0 & x != 0
    log(n) := x;  emit prepare(current(n), x)
}
action on_prepare(n: node, x: op) {
    require status(n) = normal & prepare(current(n), x)
    log(n) := x;  emit prepare_ok(n, current(n), x)
}
action commit(n: node) {
    require leads(n, normal) & majority M. prepare_ok(M, current(n), log(n))
    emit committed(log(n))
}
action suspect(n: node, v: view) {
    require current(n) < v
    current(n) := v;  status(n) := changing
    heard(n, M) := false;  best_view(n) := 0;  best_log(n) := 0
    emit do_view_change(n, v, last_normal(n), log(n))
}
action on_do_view_change(n, m: node, l: view, x: op) {
    require leads(n, changing) & do_view_change(m, current(n), l, x)
    heard(n, m) := true
    if best_view(n) < l | best_view(n) = l & x != 0 { best_view(n) := l;  best_log(n) := x }
}
action begin_view(n: node) {
    require leads(n, changing) & majority M. heard(n, M)
    status(n) := normal;  last_normal(n) := current(n);  log(n) := best_log(n)
    emit start_view(current(n), best_log(n))
    if best_log(n) != 0 { emit prepare(current(n), best_log(n)) }
}
action on_start_view(n: node, v: view, x: op) {
    require start_view(v, x) & (current(n) < v | current(n) = v & status(n) = changing)
    current(n) := v;  status(n) := normal;  last_normal(n) := v;  log(n) := x
}
