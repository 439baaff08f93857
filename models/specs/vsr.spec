# Viewstamped Replication, for any number of replicas, views, requests and crashes.
# Liskov and Cowling, "Viewstamped Replication Revisited", 2012, §4 and §5.2, with the crash vectors
# of Michael, Ports, Sharma and Szekeres, "Recovering Shared Objects Without Stable Storage", 2017.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".
# Relations begin as false, and functions as 0.

sort node
sort command                              # the paper's request
sort ticket                               # a client with one of its request numbers
ordered sort view
ordered sort index                        # the paper's op-number
ordered sort boot
ordered sort vector                       # a crash vector; the order serves only to have a 0

quorum majority
immutable function primary(view): node
immutable function ticket_of(command): ticket
immutable function boot_in(vector, node): boot
axiom [majorities_meet] any majority meets any majority
axiom [first_vector] boot_in(0, M) = 0

# A view has one log, which only grows. So two numbers name the log of a replica: it is the first
# length(n) entries of the log of the view normal(n).
local function view(node): view
local function normal(node): view         # the latest view in which it was in normal operation
local function length(node): index
local function done(node): index          # the last entry that it has executed
local relation table(node, ticket)        # a primary's client table
local function noted(node): index         # the last entry that is in that table
local function boot(node): boot           # the count of its restarts, which is all that is on disk
local function crashes(node): vector      # the latest boot of each node that it knows of
local relation recovering(node)

# A fact with `..index` also holds for all smaller indexes, and one with `view..` for later views.
fact entry(view, index, command)          # Prepare, or a part of a log in some other message
fact stored(node, view, ..index)          # PrepareOk
fact decided(view.., ..index)             # Commit: this much is committed, in this view or before
fact executed(index, command)
fact replied(ticket)                      # Reply
fact vote(node, view, vector)             # StartViewChange
fact offer(node, view, view, index)       # DoViewChange, with the name of the sender's log
fact source(view, view)                   # the first view has adopted a log of the second
fact whole(view, index)                   # StartView or NewState: the length of the primary's log
fact asks(node, boot)                     # Recovery, whose nonce is the boot
fact response(node, node, boot, view.., vector)   # RecoveryResponse: the sender is in no later view
fact restores(node, boot, view, index)    # the log in a primary's RecoveryResponse to this node

init { emit decided(0, 0) }

definition is_normal(n: node) = !recovering(n) & normal(n) = view(n)
definition leads(n: node) = is_normal(n) & primary(view(n)) = n

# No two replicas execute different requests at one op-number, and no op-number is skipped.
ghost relation was_executed(index)
safety [agreement] executed(I, X) & executed(I, Y) -> X = Y
safety [in_order] executed(I, X) & 0 < J & J <= I -> was_executed(J)

# A request is executed at one op-number, however often its client sends it, and before any reply.
safety [once] executed(I, X) & executed(J, Y) & ticket_of(X) = ticket_of(Y) -> I = J
safety [replies_are_true] replied(T) -> (exists I, X. executed(I, X) & ticket_of(X) = T)

# What is committed in one view is in the log of that view's primary, and of every later one.
definition committed(v: view, i: index, x: command) = decided(v, i) & entry(v, i, x)
safety [commits_survive] committed(V, I, X) & leads(N) & V <= view(N)
    -> I <= length(N) & (entry(view(N), I, Y) -> X = Y)

# Normal operation (§4.1).

# The primary gives the next op-number to a request that is not in its log yet.
action request(n: node, i: index, x: command) {
    require leads(n) & next(length(n), i)
    require noted(n) = length(n) & !table(n, ticket_of(x))
    length(n) := i;  noted(n) := i;  table(n, ticket_of(x)) := true;  emit entry(view(n), i, x)
}
# A backup appends the entries of its own view, in their order.
action prepare(n: node, i: index, x: command) {
    require is_normal(n) & next(length(n), i) & entry(view(n), i, x)
    length(n) := i
}
# A replica acknowledges its log, but only until it leaves the view. The primary counts too.
action acknowledge(n: node) {
    require is_normal(n)
    emit stored(n, view(n), length(n))
}
# An entry is committed once a majority has acknowledged it in one view.
action decide(n: node, i: index) {
    require majority M. stored(M, view(n), i)
    emit decided(view(n), i)
}
# A replica executes the committed entries in their order.
action execute(n: node, i: index, x: command) {
    require next(done(n), i) & committed(normal(n), i, x)
    done(n) := i;  emit executed(i, x)
}
# Only then is the client answered, and again whenever it repeats its request.
action reply(n: node, i: index, x: command) {
    require executed(i, x)
    emit replied(ticket_of(x))
}

# View changes (§4.2).

# A replica may leave its view at any time. It keeps its log, and the name of that log.
action advance(n: node, v: view) {
    require !recovering(n) & view(n) < v
    view(n) := v;  noted(n) := 0;  table(n, T) := false
}
# It tells the others how far it has come, and which restarts it knows of.
action announce(n: node) {
    require !recovering(n)
    emit vote(n, view(n), crashes(n))
}
# To hand over its log is a promise to acknowledge nothing more in earlier views. It has no disk to
# keep that promise on, so it first waits for a majority that can remind it after a crash.
action hand_over(n: node) {
    require normal(n) < view(n) & (majority M. vote(M, view(n), crashes(n)))
    emit offer(n, view(n), normal(n), length(n))
}
# The new primary adopts the most recent log of a majority: the one of the latest view, and among
# those the longest. Some member of that majority has acknowledged each committed entry.
action start(n, m: node, u: view, i: index) {
    require primary(view(n)) = n & normal(n) < view(n) & offer(m, view(n), u, i)
    require majority M. (exists U, I. offer(M, view(n), U, I) & (U < u | U = u & I <= i))
    emit source(view(n), u);  normal(n) := view(n);  length(n) := i
}
# It makes each adopted entry one of its own view, and rebuilds its client table from them.
action inherit(n: node, u: view, i: index, x: command) {
    require leads(n) & next(noted(n), i) & i <= length(n) & source(view(n), u) & entry(u, i, x)
    noted(n) := i;  table(n, ticket_of(x)) := true;  emit entry(view(n), i, x)
}
# A primary sends its log when its view starts, and to any replica that has fallen behind (§5.2).
action publish(n: node) {
    require leads(n)
    emit whole(view(n), length(n))
}
# A backup enters a view only together with the whole log. In the paper's state transfer it enters
# with a truncated one, which can then outrank a complete log in the next view change.
action follow(n: node, i: index) {
    require !recovering(n) & whole(view(n), i) & (normal(n) < view(n) | length(n) < i)
    normal(n) := view(n);  length(n) := i
}
# It keeps the entries that it knows to be committed, since every later view has the same ones.
action keep(n: node, u: view, i, j: index, x: command) {
    require whole(view(n), j) & u < view(n) & committed(u, i, x)
    emit entry(view(n), i, x)
}

# Recovery (§4.3).

# A crash erases all but the count of boots. Any number of replicas may be down at once.
action crash(n: node, b: boot, c: vector) {
    require boot(n) < b & boot_in(c, n) = b
    boot(n) := b;  crashes(n) := c;  recovering(n) := true
    view(n) := 0;  normal(n) := 0;  length(n) := 0;  done(n) := 0
    noted(n) := 0;  table(n, T) := false
}
# The nonce is new, so every response to it is sent after the crash.
action ask(n: node) {
    emit asks(n, boot(n))
}
# A replica takes note of the restart, and then responds with its view. A primary adds its log.
action respond(n, m: node, b: boot) {
    require !recovering(n) & asks(m, b) & b <= boot_in(crashes(n), m)
    emit response(n, m, b, view(n), crashes(n))
    if leads(n) { emit restores(m, b, view(n), length(n)) }
}
# With the responses of a majority, a replica takes the log of the primary of their latest view. So
# a primary that has crashed must wait until another has replaced it.
action recover(n: node, v: view, i: index) {
    require recovering(n) & restores(n, boot(n), v, i)
    require majority M. response(M, n, boot(n), v, crashes(n))
    recovering(n) := false;  view(n) := v;  normal(n) := v;  length(n) := i
}

# Crash vectors, which are not in the paper. Without them, the members of a majority can crash one
# after the other while their votes are on the way, so that in the end none of them remembers.
#
# A message that m has sent with the vector c counts at a node whose vector is d, if that node knows
# of all restarts that m knew of, and of no later one of m. So `hand_over` and `recover` ask for a
# majority with one vector: none of its members knew that another had restarted since it spoke.
definition still_counts(m: node, c, d: vector) =
    boot_in(c, m) = boot_in(d, m) & (forall K. boot_in(c, K) <= boot_in(d, K))

# A replica merges the vectors that it receives. For safety, it suffices that its own only grows.
action learn(n: node, d: vector) {
    require still_counts(n, crashes(n), d)
    crashes(n) := d
}
# It counts a vote, and must count it anew whenever its own vector has grown.
action count_vote(n, m: node, c: vector) {
    require vote(m, view(n), c) & still_counts(m, c, crashes(n))
    emit vote(m, view(n), crashes(n))
}
# It does the same with the responses to its recovery.
action count_response(n, m: node, v: view, c: vector) {
    require response(m, n, boot(n), v, c) & still_counts(m, c, crashes(n))
    emit response(m, n, boot(n), v, crashes(n))
}

# The ghost records the past for a safety property. No action depends on it.
before execute { was_executed(i) := true }

# Requests as their clients see them. A reply names only its ticket.
definition in_log(i: index, c: command) = executed(i, c)

include "linearizable"

axiom [one_call_a_ticket] is_called(C) & is_called(D) & ticket_of(C) = ticket_of(D) -> C = D

fact answer(ticket, result)               # Reply
fact returned(command, result)

safety [replies_are_results] returned(C, R) -> took(C, R)

action send_result(n: node, c: command, r: result) {
    require told(c, r)
    emit answer(ticket_of(c), r)
}
action believe(n: node, c: command, r: result) {
    require invoked(c) & answer(ticket_of(c), r)
    emit returned(c, r)
}
