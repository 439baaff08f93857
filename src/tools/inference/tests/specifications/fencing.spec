# Fencing tokens (Kleppmann, "How to do distributed locking", 2016) around a read-modify-write.
sort node
ordered sort token
ordered sort version
sort phase = {idle, reading, writing}
immutable constant lock_server: node
immutable constant storage: node
local function issued(node): token
local function pc(node): phase
local function my_token(node): token
local function fence(node): token
local function stored(node): version
fact lease(node, token)
fact read(token)
fact read_ok(token, version)
fact write(token, version)          # made from that version
fact write_ok(token)
local relation applied(node, token)
ghost relation lost_update
safety [no_lost_update] !lost_update
# The last lease may expire at any time, unknown to its holder.
action grant(s, c: node, t: token) {
    require s = lock_server & next(issued(s), t)
    issued(s) := t;  emit lease(c, t)
}
action acquire(c: node, t: token) {
    require pc(c) = idle & lease(c, t) & my_token(c) < t
    pc(c) := reading;  my_token(c) := t;  emit read(t)
}
action serve_read(s: node, t: token) {
    require s = storage & read(t) & fence(s) <= t
    fence(s) := t;  emit read_ok(t, stored(s))
}
action modify(c: node, v: version) {
    require pc(c) = reading & read_ok(my_token(c), v)
    pc(c) := writing;  emit write(my_token(c), v)
}
action serve_write(s: node, t: token, base, v: version) {
    require s = storage & write(t, base) & fence(s) <= t & !applied(s, t) & next(stored(s), v)
    fence(s) := t;  stored(s) := v;  applied(s, t) := true;  emit write_ok(t)
}
before serve_write { lost_update := lost_update | base != stored(s) }
action finish(c: node) { require pc(c) = writing & write_ok(my_token(c));  pc(c) := idle }
action time_out(c: node) { require pc(c) != idle;  pc(c) := idle }
