# What the members of SWIM believe of each other, for any number of members, incarnations and
# crashes. Das, Gupta and Motivala, "SWIM", 2002, §4.2. Here even a death can be refuted.
#
# An action is taken by one member, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any member may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".
#
# Probes and timeouts decide when a member is suspected, and can always be wrong. So here any member
# may be suspected at any time, and the safety properties hold whatever the probes do.

sort node
ordered sort incarnation
sort status = {alive, suspect, dead, left}    # in this order

immutable relation is_started(node)           # by its operator, after each crash

local relation running(node)
local function current(node): incarnation     # the member's own incarnation, which is on its disk
local relation has_left(node)
# The state that a member holds of another. The least state is alive in incarnation 0. It is the
# first one, and also stands for a member that is not known yet.
local function incarnation(node, node): incarnation
local function status(node, node): status

fact rumour(node, incarnation, ..status)      # somebody has said at least this of the member
fact began(node, incarnation)                 # only the member itself says these three
fact refuted(node, incarnation, incarnation)  # a rumour of the first, by beginning the second
fact departed(node, incarnation)
fact told(node, node, incarnation, status)    # the first member tells this to its application

init { emit began(N, 0) where true;  emit rumour(N, 0, alive) where true }

# Between its crashes, a member never goes back to an older state: by incarnation, then by status.
definition is_news(n, m: node, i: incarnation, s: status) =
    incarnation(n, m) < i | incarnation(n, m) = i & status(n, m) < s
ghost relation believed(node, node, incarnation, status)   # since the first member's last crash
safety [never_back] believed(N, M, I, S) -> !is_news(N, M, I, S)

# Nor is an application told of an older state than its member has believed.
ghost relation told_old_news
safety [reports_are_current] !told_old_news

# So whoever has held a member dead believes it alive again only in a later incarnation. That member
# has begun the incarnation itself, and is believed to have left only if it has said so.
safety [no_revival] believed(N, M, I, dead) & status(N, M) < dead -> I < incarnation(N, M)
safety [own_incarnations] began(M, incarnation(N, M))
safety [left_is_true] status(N, M) = left -> departed(M, incarnation(N, M))

# A member that refutes or restarts overrides all that has been said of it.
ghost relation outdated                       # an incarnation began of which there was a rumour
safety [new_overrides_old] !outdated

# A probe of m has got no answer, neither directly nor through other members.
action suspect_member(n, m: node) {
    require status(n, m) = alive
    status(n, m) := suspect
}
# The suspect has not refuted the suspicion in time.
action declare_dead(n, m: node) {
    require status(n, m) = suspect
    status(n, m) := dead
}
# Each ping and each answer carries some of the states that its sender holds.
action spread(n, m: node) { emit rumour(m, incarnation(n, m), status(n, m)) }
# The receiver keeps the greater state, so the order in which rumours arrive does not matter.
action believe(n, m: node, i: incarnation, s: status) {
    require rumour(m, i, s) & is_news(n, m, i, s)
    incarnation(n, m) := i;  status(n, m) := s
}
# A member reports each change to its application, and its whole view when it is asked.
action tell(n, m: node, i: incarnation, s: status) {
    require i = incarnation(n, m) & s = status(n, m)
    emit told(n, m, i, s)
}
# A member hears that it is suspected or dead. To say "alive" again would override nothing, so it
# begins an incarnation after that of the rumour. No other member may do that for it.
action refute(n: node, i, j: incarnation, s: status) {
    require !has_left(n) & rumour(n, i, s) & current(n) <= i & i < j
    current(n) := j
    emit began(n, j);  emit rumour(n, j, alive);  emit refuted(n, i, j)
}
# A member leaves the group, until it restarts.
action leave(n: node) {
    has_left(n) := true;  emit departed(n, current(n));  emit rumour(n, current(n), left)
}
# A crash loses what a member knows of the others. It returns in a later incarnation, since it may
# have been declared dead in the last one.
action restart(n: node, j: incarnation) {
    require current(n) < j
    current(n) := j;  has_left(n) := false;  incarnation(n, M) := 0;  status(n, M) := alive
    running(n) := false;  emit began(n, j);  emit rumour(n, j, alive)
}
# It runs again once it is started. So a member that keeps running has no excuse to forget anything.
action boot(n: node) { require is_started(n);  running(n) := true }

# The ghosts record the past for the safety properties. No action depends on them.
before suspect_member { believed(n, m, incarnation(n, m), suspect) := true }
before declare_dead { believed(n, m, incarnation(n, m), dead) := true }
before believe { believed(n, m, i, s) := true }
before tell {
    told_old_news := told_old_news | exists I, S. believed(n, m, I, S) & (i < I | i = I & s < S)
}
before refute { outdated := outdated | exists I. rumour(n, I, alive) & j <= I }
before restart {
    outdated := outdated | exists I. rumour(n, I, alive) & j <= I
    believed(n, M, I, S) := false
}
