# Split-brain prevention, for any number of nodes, partitions and crashes, and for any strategy
# under which two winning sides share a node. The members are fixed. After Akka's split brain
# resolver, except that a report settles at its sender.
#
# The nodes have a common clock, whose tick must reach all of them at once. So the state is shared:
# the first argument, w, stands for the whole cluster, and you can read past it. Apart from `tick`,
# an action touches only the state of one node, n, and the heartbeats in flight. A variable in upper
# case means "for all". Relations begin as false, and functions as 0.

sort node
sort side
ordered sort ticks                            # a duration

quorum winning(side)                          # the nodes of a side that the strategy keeps active
axiom [sides_meet] any winning(S) meets any winning(T)

immutable constant max_age: ticks             # the greatest age at which a report still counts
immutable constant limit: ticks               # the longest time of service without a decision
immutable function less(ticks): ticks         # one tick less
axiom [counts_down] next(less(D), D) | D = 0 & less(D) = 0

local relation hears(node, node, node)        # n's own report: the nodes that it hears,
local function to_settle(node, node): ticks   # and the least time until that report is settled
local relation in_flight(node, node)          # n's last settled heartbeat may still arrive:
local relation sent(node, node, node)         # its report,
local function sent_for(node, node): ticks    # and the time until it is `max_age` old
local relation holds(node, node, node)        # n holds a settled report of m:
local relation copy(node, node, node, node)   # the nodes in it,
local function held_for(node, node, node): ticks  # and the most time until n drops it
local relation stays(node, node)              # n has decided that its side stays active
local relation waits(node, node)              # it has begun to wait for the margin,
local function to_wait(node, node): ticks     # of which at least this is left
local relation took_over(node, node, node)    # n has taken over from m
local relation serves(node, node)
local function serves_for(node, node): ticks  # the most time that is left of the limit

# At most one side is active: once a node has taken over, no node outside its side serves.
safety [one_side] took_over(W, N, M) -> !serves(W, M)

# In the view of n, m hears x.
definition link(w, n, m, x: node) = m = n & hears(w, n, x) | m != n & copy(w, n, m, x)
# The side of n has the nodes that are linked in both directions with every node that n hears.
definition on_side(w, n, m: node) =
    hears(w, n, m) & forall X. hears(w, n, X) -> link(w, n, m, X) & link(w, n, X, m)

# A node begins or ceases to hear another, at any time: nothing is assumed of failure detection. Its
# new report settles only when no copy of the old one can be left. This is the first rule of timing.
action notice(w, n, m: node, d: ticks) {
    require !stays(w, n) & max_age < d
    hears(w, n, M) := M = m & !hears(w, n, M) | M != m & hears(w, n, M)
    to_settle(w, n) := d
}
# It sends its settled report to all. Other heartbeats only make their receivers notice or forget.
action send(w, n: node) {
    require to_settle(w, n) = 0
    in_flight(w, n) := true;  sent(w, n, M) := hears(w, n, M);  sent_for(w, n) := max_age
}
# Any nodes receive the heartbeat. Each counts its timeout from before the heartbeat was sent, so it
# ends before that is older than `max_age`.
action receive(w, n, m: node, d: ticks) {
    require in_flight(w, m) & d <= sent_for(w, m)
    holds(w, n, m) := true;  copy(w, n, m, X) := sent(w, m, X);  held_for(w, n, m) := d
}
# The heartbeat is lost to all nodes that have not received it yet.
action lose(w, n: node) { in_flight(w, n) := false;  sent(w, n, M) := false;  sent_for(w, n) := 0 }
# A node drops a report: by its timeout, or because a later one is not settled.
action forget(w, n, m: node) {
    require !stays(w, n)
    holds(w, n, m) := false;  copy(w, n, m, X) := false;  held_for(w, n, m) := 0
}

# A node decides to stay if all reports in its view are settled, none lists a node that it does not
# hear itself, and it is on a winning side. That side may be the whole cluster.
action stay(w, n: node, s: side) {
    require to_settle(w, n) = 0 & (hears(w, n, M) & M != n -> holds(w, n, M))
    require hears(w, n, M) & link(w, n, M, X) -> hears(w, n, X)
    require on_side(w, n, n) & winning(s) M. on_side(w, n, M)
    stays(w, n) := true;  serves_for(w, n) := 0
}
# Only such a decision lets it begin to serve.
action serve(w, n: node) { require stays(w, n);  serves(w, n) := true }
# Nodes outside its side may still serve, but not beyond their limit. So it waits for a margin that
# is longer. This is the second rule of timing.
action wait(w, n: node, d: ticks) {
    require stays(w, n) & limit < d
    waits(w, n) := true;  to_wait(w, n) := d
}
# Then it takes over from all of them. It asks none.
action take_over(w, n: node) {
    require waits(w, n) & to_wait(w, n) = 0
    took_over(w, n, M) := !on_side(w, n, M)
}
# Before its view changes, a node withdraws its decision. It may go on serving up to the limit.
action withdraw(w, n: node, d: ticks) {
    require stays(w, n) & d <= limit
    stays(w, n) := false;  waits(w, n) := false;  to_wait(w, n) := 0;  took_over(w, n, M) := false
    serves_for(w, n) := d
}
# It may stop at any time. In a crash, it withdraws, steps aside, forgets all and hears nobody.
action step_aside(w, n: node) { serves(w, n) := false;  serves_for(w, n) := 0 }

# The clock ticks. A heartbeat, a report or a service whose time is up must end first.
action tick(w: node) {
    require in_flight(w, N) -> 0 < sent_for(w, N)
    require holds(w, N, M) -> 0 < held_for(w, N, M)
    require serves(w, N) & !stays(w, N) -> 0 < serves_for(w, N)
    to_settle(w, N) := less(to_settle(w, N));  to_wait(w, N) := less(to_wait(w, N))
    sent_for(w, N) := less(sent_for(w, N));  held_for(w, N, M) := less(held_for(w, N, M))
    serves_for(w, N) := less(serves_for(w, N))
}
