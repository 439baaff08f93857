# Reads and writes at consistency levels, where the last write wins, for any number of nodes, calls
# and crashes. DeCandia et al., "Dynamo", SOSP 2007, §4.5, with Cassandra's timestamps. Tombstones
# are collected as in database.spec.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". This is one key, whose replicas are
# fixed. A version is named by its stamp, and 0 is "no version". All local state survives a crash.

sort node
sort level                                    # each call has its own
sort value
ordered sort operation
ordered sort stamp

quorum enough(level)
immutable relation overlap(level, level)      # R + W > N
axiom [levels_meet] overlap(K, L) -> any enough(K) meets any enough(L)

immutable relation replica(node)
immutable constant nothing: value             # the value of a tombstone
immutable function owner(stamp): node         # a stamp contains the name of a node,
immutable function coordinator(operation): node             # and so does the id of an operation
immutable relation client_writes(operation, level, value)   # the calls that clients make
immutable relation client_reads(operation, level)

local function latest(node): operation        # a coordinator has used up the ids up to this one,
local function clock(node): stamp             # and the stamps up to this one
local function cell(node): stamp              # a replica: the version that it stores,
local function fence(node): stamp             # the latest collection in which it has taken part,
local function swept(node): stamp             # and the latest that has removed tombstones
local relation collecting(node, stamp)

fact writes(operation, level)
fact reads(operation, level)
fact holds(stamp, value)                      # some node has made this version
fact chosen(operation, stamp)                 # the version that an operation writes, or has found
fact stored(node, operation)
fact query(operation)
fact answer(node, operation, stamp.., stamp..)    # upper bounds on `cell` and `swept`
fact acknowledged(stamp, level)               # the reply to a write
fact returned(operation, level, stamp, value) # the reply to a read
fact as_of(stamp, ..stamp)                    # a replica had this version behind this fence
fact asks(stamp, stamp)                       # a collection wants to remove this tombstone,
fact spares(stamp)                            # or leaves the key alone
fact idle(node, stamp)                        # the replica has nothing but that tombstone
fact collected(stamp, stamp)

init { emit holds(0, nothing) }

# No tombstone that the collections up to u have removed can have deleted the version v.
definition outlasts(v, u: stamp) = u <= v | as_of(v, u)

# A write asks nobody for its stamp, and returns once enough replicas have it or a newer version.
action begin_write(n: node, o: operation, l: level, x: value, v: stamp) {
    require latest(n) < o & coordinator(o) = n & client_writes(o, l, x)
    require clock(n) < v & owner(v) = n
    latest(n) := o;  clock(n) := v
    emit writes(o, l);  emit chosen(o, v);  emit holds(v, x)
}
action store(n: node, v: stamp) {             # also from a hint, a read repair or anti-entropy
    require cell(n) < v & (cell(n) != 0 | outlasts(v, swept(n)))
    cell(n) := v
}
action confirm(n: node, o: operation, v: stamp) {
    require chosen(o, v) & v <= cell(n)
    emit stored(n, o)
}
action finish_write(n: node, o: operation, l: level, v: stamp) {
    require writes(o, l) & chosen(o, v) & enough(l) M. stored(M, o)
    emit acknowledged(v, l)
}

# A read takes the newest of enough answers. If a collection has put that version in doubt, the
# read begins again, as a new operation.
action begin_read(n: node, o: operation, l: level) {
    require latest(n) < o & coordinator(o) = n & client_reads(o, l)
    latest(n) := o;  emit reads(o, l);  emit query(o)
}
action answer_query(n: node, o: operation) {
    require query(o)
    emit answer(n, o, cell(n), swept(n))
}
action offer(n: node) { require replica(n);  emit as_of(cell(n), fence(n)) }
action find(n: node, o: operation, l: level, v, u: stamp) {
    require reads(o, l) & enough(l) M. answer(M, o, v, u)
    require v = 0 | outlasts(v, u)
    emit chosen(o, v)
}
action finish_read(n: node, o: operation, l: level, v: stamp, x: value) {
    require reads(o, l) & chosen(o, v) & holds(v, x)
    emit returned(o, l, v, x)
}

# A collection. All replicas store the tombstone, and only then does any of them forget the key.
action ask(n: node, u: stamp) {
    require owner(u) = n & fence(n) < u
    emit asks(u, cell(n));  fence(n) := u;  collecting(n, u) := true
}
action raise(n: node, u: stamp) {
    require fence(n) < u & (spares(u) | exists T. asks(u, T) & T <= cell(n))
    fence(n) := u
}
action report(n: node, u: stamp) {
    require spares(u) | fence(n) = u & asks(u, cell(n))
    emit idle(n, u)
}
action collect(n: node, u, t: stamp) {
    require collecting(n, u) & asks(u, t) & t < u & holds(t, nothing)
    require replica(M) -> idle(M, u)
    emit collected(u, t);  collecting(n, u) := false
}
action spare(n: node, u: stamp) {
    require collecting(n, u)
    emit spares(u);  collecting(n, u) := false
}
action sweep(n: node, u: stamp) { require swept(n) < u;  swept(n) := u }
action remove(n: node, u: stamp) {
    require collected(u, cell(n)) & u <= swept(n)
    cell(n) := 0
}

# A restart, or a call of another key, uses up ids. A clock may jump ahead by any amount.
action skip(n: node, o: operation) { require latest(n) < o;  latest(n) := o }
action tick(n: node, v: stamp) { require clock(n) < v;  clock(n) := v }

# Ghosts record the past, and no action reads them.
ghost relation precedes(stamp, level, operation)  # the write had returned when the read began
ghost relation requested(stamp, value)            # a client's write has got this stamp
before begin_write { if client_writes(o, l, x) { requested(v, x) := true } }
before begin_read { precedes(V, K, o) := acknowledged(V, K) }
definition is_deleted(v: stamp) = exists T. v <= T & requested(T, nothing)
#
# If R + W > N, a read returns a stamp at least as high as that of each write that was acknowledged
# before the read began. It finds no version only if a client's delete has a stamp at least as high.
safety [reads_are_fresh] precedes(V, K, O) & returned(O, L, U, X) & overlap(K, L)
    -> V <= U | U = 0 & is_deleted(V)
# At any level, a read returns no version, or one that a client has written. A stamp has one value.
safety [reads_are_written] returned(O, L, V, X)
    -> holds(V, X) & (V = 0 & X = nothing | requested(V, X))
safety [one_value] holds(V, X) & holds(V, Y) -> X = Y
