# Batched appends to a log, for any number of batchers, items, retries and crashes.
# Apache Kafka's idempotent producer: KIP-98, "Exactly Once Delivery and Transactional Messaging".
#
# A batcher numbers its items, and the server takes from each batcher only the item with the next
# serial. That one rule rejects both a copy and an item that has overtaken another. A batch is only
# several of the actions below in one step, so its size, and where it is cut, do not matter.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".

sort node
sort call
sort item
ordered sort epoch                            # the incarnation of a batcher
ordered sort serial                           # of an item within an epoch; the first follows 0
ordered sort index                            # in the log

immutable constant server: node
immutable relation client_appends(call, item) # the calls that clients make

local function epoch(node): epoch             # at a batcher, on disk
local function last(node): serial             # in memory: the last item that it has queued
local function answered(node): serial         # the last item whose call has returned
local relation queue(node, serial, call, item)
local function length(node): index            # at the server, on disk
local function known(node, node): epoch       # the latest epoch of each batcher,
local function handled(node, node): serial    # and its last item that has an outcome

# A batcher, an epoch and a serial name one item.
fact sent(node, epoch, serial, item)
fact entry(index, item)                       # the log, as a read shows it
fact placed(node, epoch, serial, index)       # the two outcomes of an item
fact rejected(node, epoch, serial)
fact returned(node, epoch, serial, call, index)             # the same two, as a client is told them
fact returned_rejected(node, epoch, serial, call)

ghost relation called(node, epoch, serial, call, item)      # the serial of a client's call
ghost relation has_outcome(node, epoch, serial)             # the server has appended or rejected it
# No item is appended twice, and no index is given to two items.
safety [once] placed(B, E, S, I) & placed(B, E, S, J) -> I = J
safety [one_item] placed(A, E, S, I) & placed(B, F, T, I) -> A = B & E = F & S = T
safety [one_log] entry(I, X) & entry(I, Y) -> X = Y
# The items of a batcher are appended in the order of their calls, even across its crashes. A crash
# can lose the last items of an epoch, but none is left out before one that is appended.
safety [in_order] placed(B, E, S, I) & placed(B, F, T, J) & (E < F | E = F & S < T) -> I < J
safety [no_gaps] placed(B, E, S, I) & 0 < T & T < S -> has_outcome(B, E, T)
# A call returns the index of its own item, or else that item is never appended.
safety [own_index] returned(B, E, S, C, I)
    -> placed(B, E, S, I) & exists X. called(B, E, S, C, X) & entry(I, X)
safety [rejection_is_final] returned_rejected(B, E, S, C)
    -> !placed(B, E, S, I) & exists X. called(B, E, S, C, X)

# A batcher gives the item of a call the next serial, and queues it.
action enqueue(n: node, s: serial, c: call, x: item) {
    require client_appends(c, x) & !queue(n, S, c, X) & next(last(n), s)
    last(n) := s;  queue(n, s, c, x) := true
}
# It sends a queued item, as often as it likes, and always under the same serial.
action send(n: node, s: serial, c: call, x: item) {
    require queue(n, s, c, x)
    emit sent(n, epoch(n), s, x)
}

# The server hears of a later epoch of a batcher, and takes no more items of the earlier ones.
action adopt(n, b: node, e: epoch) {
    require known(n, b) < e
    known(n, b) := e;  handled(n, b) := 0
}
# It appends the next item of a batcher. The log and the count are one write to its disk. It answers
# a copy by saying again what it has said, which needs no action.
action append(n, b: node, s: serial, x: item, i: index) {
    require n = server & sent(b, known(n, b), s, x) & next(length(n), i)
    require next(handled(n, b), s)
    emit entry(length(n), x);  emit placed(b, known(n, b), s, length(n))
    length(n) := i;  handled(n, b) := s
}
# Or it rejects that item for good, for example as too long. The items after it can then follow.
action reject(n, b: node, s: serial) {
    require n = server & next(handled(n, b), s)
    handled(n, b) := s;  emit rejected(b, known(n, b), s)
}

# A batcher answers its oldest call. The outcome must be for that very serial, in this epoch.
action return_index(n: node, s: serial, c: call, x: item, i: index) {
    require next(answered(n), s) & queue(n, s, c, x) & placed(n, epoch(n), s, i)
    answered(n) := s;  queue(n, s, c, x) := false;  emit returned(n, epoch(n), s, c, i)
}
action return_rejection(n: node, s: serial, c: call, x: item) {
    require next(answered(n), s) & queue(n, s, c, x) & rejected(n, epoch(n), s)
    answered(n) := s;  queue(n, s, c, x) := false;  emit returned_rejected(n, epoch(n), s, c)
}
# A crash loses the queue and the count. The serials begin again, so they need a new epoch.
action restart(n: node, e: epoch) {
    require epoch(n) < e
    epoch(n) := e;  last(n) := 0;  answered(n) := 0;  queue(n, S, C, X) := false
}

# The ghosts record the past for the safety properties. No action depends on them.
before enqueue { if client_appends(c, x) { called(n, epoch(n), s, c, x) := true } }
before append { has_outcome(b, known(n, b), s) := true }
before reject { has_outcome(b, known(n, b), s) := true }
