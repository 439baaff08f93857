# Selective repeat with cumulative acknowledgements and unbounded numbers (Stenning, 1976).
sort node
sort data
ordered sort seq
immutable constant sender: node
immutable constant receiver: node
immutable function window_end(seq): seq
axiom [two_ends] sender != receiver
local function next_seq(node): seq
local function base(node): seq
local relation unacked(node, seq, data)
local function expected(node): seq
local relation buffer(node, seq, data)
fact packet(seq, data)
fact ack(..seq)                     # everything below this number has arrived
ghost relation input(seq, data)
ghost relation output(seq, data)
ghost relation filled(seq)
safety [faithful] output(I, D) -> input(I, D)
safety [no_gaps] filled(J) & I < J -> filled(I)
safety [no_loss] input(I, D) -> unacked(sender, I, D) | output(I, D)
action submit(s: node, d: data, j: seq) {
    require s = sender & next(next_seq(s), j) & next_seq(s) <= window_end(base(s))
    unacked(s, next_seq(s), d) := true
    next_seq(s) := j
}
before submit { input(next_seq(s), d) := true }
action transmit(s: node, i: seq, d: data) {
    require s = sender & unacked(s, i, d)
    emit packet(i, d)
}
action receive(r: node, i: seq, d: data) {
    require r = receiver & packet(i, d) & expected(r) <= i & i <= window_end(expected(r))
    buffer(r, i, d) := true
}
action deliver(r: node, d: data, j: seq) {
    require r = receiver & buffer(r, expected(r), d) & next(expected(r), j)
    buffer(r, expected(r), D) := false
    expected(r) := j;  emit ack(j)
}
before deliver { output(expected(r), d) := true;  filled(expected(r)) := true }
action slide(s: node, j: seq) {
    require s = sender & ack(j) & base(s) < j
    base(s) := j;  unacked(s, I, D) := unacked(s, I, D) & j <= I
}
