# Lamport's clock condition, for any number of nodes and events. Lamport, "Time, Clocks, and the
# Ordering of Events in a Distributed System", 1978. A hybrid clock follows the same rules: it only
# chooses its times to stay close to physical time.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". All local state is on disk.

sort node
ordered sort number                           # an event is named by its node and its number there
ordered sort time

local function events(node): number
local function clock(node): time

fact stamped(node, number, time)              # a message has the name and the time of its sending
fact received(node, number, node, number)     # the first event is a receipt of the second's message
fact not_after(node, number, node, number)    # a comparison does not put the first event later

# A local event, or the sending of a message, advances the clock.
action tick(n: node, i: number, t: time) {
    require next(events(n), i) & clock(n) < t
    events(n) := i;  clock(n) := t;  emit stamped(n, i, t)
}

# A receipt also takes the clock past the time of the message.
action receive(n: node, i: number, t: time, m: node, j: number, s: time) {
    require next(events(n), i) & clock(n) < t & stamped(m, j, s) & s < t
    events(n) := i;  clock(n) := t;  emit stamped(n, i, t);  emit received(n, i, m, j)
}

# A node orders two events by their times. It may break a tie as it likes.
action compare(n, m: node, j: number, s: time, o: node, i: number, t: time) {
    require stamped(m, j, s) & stamped(o, i, t) & s <= t
    emit not_after(m, j, o, i)
}

# "Happened before", computed without any clock by a ghost, which no action reads. The causes of an
# event are the earlier events of its node, the sending of its message, and the causes of those.
ghost relation precedes(node, number, node, number)
definition leads_to(m: node, j: number, n: node, i: number) = precedes(m, j, n, i) | m = n & j = i
before tick { precedes(M, J, n, i) := 0 < J & leads_to(M, J, n, events(n)) }
before receive {
    precedes(M, J, n, i) := 0 < J & (leads_to(M, J, n, events(n)) | leads_to(M, J, m, j))
}
#
# The clock condition: if one event happened before another, it has the smaller time.
safety [clock_condition] precedes(M, J, N, I) & stamped(M, J, S) & stamped(N, I, T) -> S < T
# So every comparison puts an event after its causes.
safety [causes_come_first] precedes(M, J, N, I) -> !not_after(N, I, M, J)
# No two events of a node have one time. So the time and the node's name order all events totally.
safety [total_order] stamped(N, I, T) & stamped(N, J, T) -> I = J
