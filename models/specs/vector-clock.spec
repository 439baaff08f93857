# Vector clocks, for any number of nodes and events: the order of two vectors is exactly that of
# their events. Fidge, "Timestamps in Message-Passing Systems That Preserve the Partial Ordering",
# 1988, and Mattern, "Virtual Time and Global States of Distributed Systems", 1989.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". All local state is on disk.

sort node
sort vector
ordered sort number                           # an event is named by its node and its number there

immutable function entry(vector, node): number

local function clock(node, node): number      # the first node knows so many events of the second

fact stamped(node, number, vector)            # a message has the name and the vector of its sending
fact received(node, number, node, number)     # the first event is a receipt of the second's message
fact below(node, number, node, number)        # a comparison of two events finds no entry larger
fact exceeds(node, number, node, number)      # it finds some entry of the first event larger

# A local event, or the sending of a message, counts one more in the node's own entry.
action tick(n: node, i: number, v: vector) {
    require next(clock(n, n), i) & entry(v, n) = i & (Q != n -> entry(v, Q) = clock(n, Q))
    clock(n, n) := i;  emit stamped(n, i, v)
}

# A receipt does so too. In each other entry it takes the larger of its own and the message's.
definition is_larger(c, a, b: number) = a <= c & b <= c & (c = a | c = b)
action receive(n: node, i: number, v: vector, m: node, j: number, u: vector) {
    require next(clock(n, n), i) & entry(v, n) = i & stamped(m, j, u)
    require Q != n -> is_larger(entry(v, Q), clock(n, Q), entry(u, Q))
    clock(n, Q) := entry(v, Q);  emit stamped(n, i, v);  emit received(n, i, m, j)
}

# A node compares two events by their vectors. If each exceeds the other, they are concurrent.
action compare(n, m: node, j: number, u: vector, o: node, i: number, v: vector) {
    require stamped(m, j, u) & stamped(o, i, v)
    if forall Q. entry(u, Q) <= entry(v, Q) { emit below(m, j, o, i) }
    else { emit exceeds(m, j, o, i) }
}

# "Happened before", computed without any vector by a ghost, which no action reads. The causes of an
# event are the earlier events of its node, the sending of its message, and the causes of those.
ghost relation precedes(node, number, node, number)
definition leads_to(m: node, j: number, n: node, i: number) = precedes(m, j, n, i) | m = n & j = i
before tick { precedes(M, J, n, i) := 0 < J & leads_to(M, J, n, clock(n, n)) }
before receive {
    precedes(M, J, n, i) := 0 < J & (leads_to(M, J, n, clock(n, n)) | leads_to(M, J, m, j))
}
#
# One vector is below another exactly if its event happened before the other, or is the same one.
safety [only_causes_are_below] below(M, J, N, I) -> leads_to(M, J, N, I)
safety [no_cause_exceeds] exceeds(M, J, N, I) -> !leads_to(M, J, N, I)
