# The conditions that make the quorum register linearizable, for any number of nodes and crashes.
# Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995, with
# several writers as in Lynch and Shvartsman, "Robust Emulation of Shared Memory", 1997.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". This is the register of one key.

sort node
sort call                                     # the id by which a client knows its reply
sort value
ordered sort operation
ordered sort tag

quorum read_quorum
quorum write_quorum
axiom [quorums_meet] any read_quorum meets any write_quorum

immutable constant nothing: value             # the initial value, whose tag is 0
immutable function writer(tag): node          # a tag contains the name of a node,
immutable function coordinator(operation): node         # and so does the id of an operation
immutable relation client_puts(operation, call, value)  # the calls that clients make
immutable relation client_gets(operation, call)

local function tag(node): tag                 # of the version on disk
local function latest(node): operation        # the ids up to this one are used up
local relation pending(node, operation)
local relation querying(node, operation)      # the operation is in its first phase

fact called(operation, call)
fact put(operation, value)
fact get(operation)
fact query(operation)
fact answer(node, operation, tag..)           # when it was asked, the node had at most this tag
fact chosen(operation, tag)                   # the tag that the operation writes or reads
fact version(tag, value)
fact holds(node, ..tag)                       # the node has at least this tag on disk
fact stored(node, operation)                  # the node holds the tag of the operation
fact done(operation, call)                    # the reply to a put
fact got(operation, call, value)              # the reply to a get

init { emit version(0, nothing) }

# A call begins an operation, which asks the replicas for their versions.
action begin_put(n: node, o: operation, c: call, x: value) {
    require latest(n) < o & coordinator(o) = n & client_puts(o, c, x)
    latest(n) := o;  pending(n, o) := true;  querying(n, o) := true
    emit called(o, c);  emit put(o, x);  emit query(o)
}
action begin_get(n: node, o: operation, c: call) {
    require latest(n) < o & coordinator(o) = n & client_gets(o, c)
    latest(n) := o;  pending(n, o) := true;  querying(n, o) := true
    emit called(o, c);  emit get(o);  emit query(o)
}
action answer_query(n: node, o: operation) {
    require query(o)
    emit answer(n, o, tag(n))
}

# Once a read quorum has answered, a put makes a newer tag, and a get takes the newest.
action choose_put(n: node, o: operation, x: value, u, t: tag) {
    require querying(n, o) & put(o, x) & u < t & tag(n) < t & writer(t) = n
    require read_quorum M. answer(M, o, u)
    querying(n, o) := false;  tag(n) := t
    emit chosen(o, t);  emit version(t, x);  emit holds(n, t)
}
action choose_get(n: node, o: operation, t: tag) {
    require querying(n, o) & get(o) & read_quorum M. answer(M, o, t)
    querying(n, o) := false;  emit chosen(o, t)
}

# The operation returns once a write quorum holds its tag. For a get, this is the write-back.
action store(n: node, t: tag) {
    require tag(n) < t
    tag(n) := t;  emit holds(n, t)
}
action acknowledge(n, m: node, o: operation, t: tag) {    # m is n, or its answer had this tag
    require chosen(o, t) & holds(m, t)
    emit stored(m, o)
}
action finish_put(n: node, o: operation, c: call, t: tag, x: value) {
    require pending(n, o) & called(o, c) & put(o, x) & chosen(o, t)
    require write_quorum M. stored(M, o)
    pending(n, o) := false;  emit done(o, c)
}
action finish_get(n: node, o: operation, c: call, t: tag, x: value) {
    require pending(n, o) & called(o, c) & get(o) & chosen(o, t) & version(t, x)
    require t = 0 | write_quorum M. stored(M, o)
    pending(n, o) := false;  emit got(o, c, x)
}

# A crash ends the pending operations without a reply. A restart, or another key, uses up ids.
action crash(n: node) { pending(n, O) := false;  querying(n, O) := false }
action skip(n: node, o: operation) { require latest(n) < o;  latest(n) := o }

# Ghosts record the past, and no action reads them.
ghost relation precedes(operation, operation) # the first had returned when the second began
ghost function author(tag): operation
definition returned(o: operation) = exists C. done(o, C) | exists X. got(o, C, X)
before begin_put { precedes(O, o) := returned(O) }
before begin_get { precedes(O, o) := returned(O) }
before choose_put { author(t) := o }

# Linearizability (Lynch, "Distributed Algorithms", Lemma 13.16). Sort the operations that have a
# tag by that tag. For each tag, its author comes first, then the gets in the order of their calls.
# This order includes all that have returned, respects real time, and is a run of one register.
safety [done_answers_put] done(O, C) -> called(O, C) & !get(O)
safety [got_answers_get] got(O, C, X) -> called(O, C) & get(O)
safety [returned_have_tags] returned(O) -> exists T. chosen(O, T)
safety [one_tag] chosen(O, T) & chosen(O, U) -> T = U
safety [puts_are_ordered] put(O, X) & chosen(O, T) -> 0 < T & author(T) = O
safety [real_time] precedes(O, P) & chosen(O, T) & chosen(P, U) -> T < U | T = U & get(P)
safety [gets_return_last_put] got(O, C, X) & chosen(O, T)
    -> T = 0 & X = nothing | put(author(T), X) & chosen(author(T), T)
