# The single-writer atomic register (Attiya, Bar-Noy and Dolev, 1995). A stamp stands for its value.
sort node
sort read
ordered sort stamp
sort phase = {unused, querying, writing_back, finished}
quorum majority
axiom [meet] any majority meets any majority
immutable constant writer: node
immutable function reader(read): node
local function replica(node): stamp
local function written(node): stamp
local relation busy(node)
local function pc(node, read): phase
local function chosen(node, read): stamp
fact query(read)
fact answer(node, read, stamp..)    # the replica had nothing later
fact update(stamp)
fact ack(node, ..stamp)
fact returns(read, stamp)
ghost constant completed: stamp     # the latest stamp of any finished operation
ghost function floor(read): stamp   # its value when the read began
init { emit update(0) }
safety [atomic] returns(R, T) -> floor(R) <= T
safety [was_written] returns(R, T) -> T <= written(writer)
action begin_write(w: node, t: stamp) {
    require w = writer & !busy(w) & next(written(w), t)
    busy(w) := true;  written(w) := t;  emit update(t)
}
action on_update(n: node, t: stamp) {
    require update(t)
    if replica(n) < t { replica(n) := t }
    emit ack(n, t)
}
action end_write(w: node) { require busy(w) & majority M. ack(M, written(w));  busy(w) := false }
before end_write { if completed < written(w) { completed := written(w) } }
action begin_read(n: node, r: read) {
    require reader(r) = n & pc(n, r) = unused
    pc(n, r) := querying;  emit query(r)
}
before begin_read { floor(r) := completed }
action on_query(n: node, r: read) { require query(r);  emit answer(n, r, replica(n)) }
action write_back(n: node, r: read, t: stamp) {
    require pc(n, r) = querying & update(t) & majority M. answer(M, r, t)
    pc(n, r) := writing_back;  chosen(n, r) := t;  emit update(t)
}
action end_read(n: node, r: read) {
    require pc(n, r) = writing_back & majority M. ack(M, chosen(n, r))
    pc(n, r) := finished;  emit returns(r, chosen(n, r))
}
before end_read { if completed < chosen(n, r) { completed := chosen(n, r) } }
