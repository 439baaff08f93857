# Chain replication of one key (van Renesse and Schneider, 2004). Any node but the head may fail.
ordered sort node                   # the order of the chain; 0 is the head
ordered sort version
ordered sort value
local relation down(node)
local function seq(node): version
local function data(node): value
fact failed(node)                   # announced by the master, which is never wrong
fact update(node, version, value)
fact acked(version)
fact answer(version, value)
ghost constant visible: version     # the latest version that a client has been told of
ghost relation stale_read
definition is_tail(n: node) = forall M. n < M -> failed(M)
definition feeds(m: node, n: node) = m < n & forall K. m < K & K < n -> failed(K)
safety [durable] acked(S) & !down(N) -> S <= seq(N)
safety [one_value] answer(S, V) & answer(S, W) -> V = W
safety [fresh_reads] !stale_read
action write(n: node, s: version, v: value) {
    require n = 0 & next(seq(n), s)
    seq(n) := s;  data(n) := v;  emit update(n, s, v)
}
action propagate(n, m: node, s: version, v: value) {
    require !down(n) & feeds(m, n) & update(m, s, v) & seq(n) < s
    seq(n) := s;  data(n) := v;  emit update(n, s, v)
}
action acknowledge(n: node) { require !down(n) & is_tail(n);  emit acked(seq(n)) }
before acknowledge { if visible < seq(n) { visible := seq(n) } }
action read(n: node) {
    require !down(n) & is_tail(n)
    emit answer(seq(n), data(n))
}
before read { if seq(n) < visible { stale_read := true } else { visible := seq(n) } }
action crash(n: node) { require n != 0;  down(n) := true;  emit failed(n) }
