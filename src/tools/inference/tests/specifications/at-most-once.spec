# At-most-once remote procedure calls (Birrell and Nelson, 1984), with a server that reboots.
sort node
ordered sort call
ordered sort boot
ordered sort result
sort phase = {unbound, ready, waiting}
immutable constant server: node
local function incarnation(node): boot          # on disk
local function last_call(node, node): call      # in memory, for each client
local function saved(node, node): result
local function pc(node): phase
local function bound_to(node): boot
local function number(node): call
fact hello(boot)
fact request(node, call, boot)
fact response(node, call, result)
fact returned(node, call, result)
ghost relation executed(node, call, result)
ghost relation twice
safety [at_most_once] !twice
safety [right_result] returned(C, K, R) -> executed(C, K, R)
action export(s: node) { require s = server;  emit hello(incarnation(s)) }
action bind(c: node, b: boot) {
    require pc(c) = unbound & hello(b)
    pc(c) := ready;  bound_to(c) := b
}
action invoke(c: node, k: call) {
    require pc(c) = ready & next(number(c), k)
    pc(c) := waiting;  number(c) := k;  emit request(c, k, bound_to(c))
}
action retry(c: node) { require pc(c) = waiting;  emit request(c, number(c), bound_to(c)) }
action execute(s, c: node, k: call, b: boot, r: result) {
    require s = server & request(c, k, b) & b = incarnation(s) & last_call(s, c) < k
    last_call(s, c) := k;  saved(s, c) := r;  emit response(c, k, r)
}
before execute { twice := twice | exists R. executed(c, k, R);  executed(c, k, r) := true }
action repeat_response(s, c: node, k: call) {
    require s = server & request(c, k, incarnation(s)) & k = last_call(s, c)
    emit response(c, k, saved(s, c))
}
action complete(c: node, r: result) {
    require pc(c) = waiting & response(c, number(c), r)
    pc(c) := ready;  emit returned(c, number(c), r)
}
action abandon(c: node) { require pc(c) = waiting;  pc(c) := unbound }
action reboot(s: node, b: boot) {
    require s = server & next(incarnation(s), b)
    incarnation(s) := b;  last_call(s, C) := 0;  saved(s, C) := 0
}
