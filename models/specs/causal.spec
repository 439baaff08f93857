# The causal store, for any number of nodes, keys and updates: no update is delivered before its
# causes, and all nodes choose the same winner. Birman, Schiper and Stephenson, "Lightweight Causal
# and Atomic Group Multicast", 1991, §5.1, with the convergence of Lloyd et al., COPS, 2011.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages, and any node may pass one on. A variable in upper case means "for all". All
# local state is on disk, so a crash changes nothing.

sort node
sort key
sort value
ordered sort count                            # an update is named by its origin and its count there
ordered sort position                         # in the sequence of a node's deliveries
ordered sort rank                             # of two updates of a key, the higher rank wins

immutable function writer(rank): node         # a rank contains the name of a node
immutable relation client_puts(key, value)    # the calls that clients make

local function clock(node, node): count       # the first node has so many updates of the second
local function deliveries(node): position
local function winner(node, key): rank
local relation stores(node, key, value)       # the value of that winner

fact update(node, count, key, value, rank)
fact stamp(node, count, node, count)          # one entry of the update's vector, for another node
fact delivered(node, position, node, count)
fact got(node, position, key, value)          # the two replies to a get, after so many deliveries
fact got_nothing(node, position, key)

# A put makes an update, which its origin delivers at once. The stamp is the origin's clock.
action put(n: node, s: count, k: key, x: value, r: rank, i: position) {
    require client_puts(k, x)
    require next(clock(n, n), s) & next(deliveries(n), i) & winner(n, k) < r & writer(r) = n
    emit update(n, s, k, x, r);  emit stamp(n, s, Q, clock(n, Q)) where Q != n
    clock(n, n) := s;  deliveries(n) := i;  emit delivered(n, i, n, s)
    winner(n, k) := r;  stores(n, k, X) := X = x
}

# An update waits until it is the next of its origin, and the clock has caught up with its stamp.
action deliver(n, o: node, s: count, k: key, x: value, r: rank, i: position) {
    require update(o, s, k, x, r) & next(clock(n, o), s) & next(deliveries(n), i)
    require Q != o -> exists C. stamp(o, s, Q, C) & C <= clock(n, Q)
    clock(n, o) := s;  deliveries(n) := i;  emit delivered(n, i, o, s)
    if winner(n, k) < r { winner(n, k) := r;  stores(n, k, X) := X = x }
}

# A get reads only what its node has delivered, and never an update that still waits.
action get(n: node, k: key, x: value) {
    require stores(n, k, x)
    emit got(n, deliveries(n), k, x)
}
# It finds nothing only if the node has delivered no update of the key.
action miss(n: node, k: key) {
    require winner(n, k) = 0
    emit got_nothing(n, deliveries(n), k)
}

# Ghosts record the past without any clock, and no action reads them. The causes of an update are
# all that its origin had delivered when it made the update.
ghost relation has(node, node, count)         # the first node has delivered this update
ghost relation causes(node, count, node, count)
ghost relation applied(node, key, value, rank)          # the node has delivered such an update
ghost relation stale                          # a get has ignored the highest of those
before put { causes(P, T, n, s) := has(n, P, T) }
before put { has(n, n, s) := true;  applied(n, k, x, r) := true }
before deliver { has(n, o, s) := true;  applied(n, k, x, r) := true }
before get {
    stale := stale | exists Y, U. applied(n, k, Y, U) & (forall R. applied(n, k, x, R) -> R < U)
}
before miss { stale := stale | exists Y, U. applied(n, k, Y, U) }
#
# No node ever has an update without all of its causes, and none delivers an update twice.
safety [causal_delivery] has(N, O, S) & causes(P, T, O, S) -> has(N, P, T)
safety [once] delivered(N, I, O, S) & delivered(N, J, O, S) -> I = J
# A get returns only a value that a client has put and its node has delivered, and of those the one
# with the highest rank. So whoever has read an effect at a node also finds its causes there.
safety [gets_are_delivered] got(N, I, K, X) -> client_puts(K, X) & exists R. applied(N, K, X, R)
safety [gets_are_fresh] !stale
# A stamp counts exactly the causes, so an update waits for nothing else.
safety [exact_stamps] stamp(O, S, P, C) & 0 < T -> (causes(P, T, O, S) <-> T <= C)
# An update has a higher rank than its causes on the same key.
safety [effects_win] causes(P, T, O, S) & update(P, T, K, X, R) & update(O, S, K, Y, U) -> R < U
# Nodes that have delivered the same updates of a key, in whatever order, store the same value.
safety [convergence] (forall Y, R. applied(N, K, Y, R) <-> applied(M, K, Y, R)) & stores(N, K, X)
    -> stores(M, K, X)
