# PBFT's reads without an order, for any number of replicas, sequence numbers and reads.
# Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI 1999, §5.1.
#
# pbft.spec says which batch a sequence number gets, and when a replica may prepare or execute it.
# Reads need none of that, so here a replica may do both at any time. Whatever has no comment is
# explained in pbft.spec.

sort node
sort read                                 # a request of a client, with its id
sort reply
ordered sort sequence

immutable relation honest(node)
quorum commits
quorum readings
axiom [commits_meet_readings] any commits meets any readings in M. honest(M)

local function low(node): sequence
local function last(node): sequence
local relation prepared(node, sequence)   # the replica has a certificate, of whatever view

fact commit(node, sequence)               # in any view, for any batch
fact called(read)
fact reading(node, read, reply)
fact read_from(node, read, reply, ..sequence)   # the state that gave the reply included this number
fact returned(read, reply)

ghost relation had_committed(read, node, sequence)    # when the read was first called

# No replica executes a batch, and so no write returns, before a quorum has sent commits for it.
safety [reads_are_fresh] returned(R, X) & (commits M. had_committed(R, M, S))
    -> exists N. honest(N) & read_from(N, R, X, S)

action confirm(n: node, s: sequence) {
    prepared(n, s) := true;  emit commit(n, s)
}
action execute(n: node, s: sequence) {    # or install the state of a checkpoint
    require last(n) < s
    last(n) := s
}
action discard(n: node, s: sequence) {
    require low(n) < s
    low(n) := s;  prepared(n, S) := prepared(n, S) & s < S
}

action call(n: node, r: read) { emit called(r) }
action answer(n: node, r: read, x: reply) {           # once all that it has prepared is executed
    require called(r) & low(n) <= last(n) & (prepared(n, S) -> S <= last(n))
    emit reading(n, r, x);  emit read_from(n, r, x, last(n))
}
action accept(n: node, r: read, x: reply) {
    require readings M. reading(M, r, x)
    emit returned(r, x)
}
action lie(n: node, r: read, x: reply) {
    require !honest(n)
    emit reading(n, r, x)
}

# The ghost records the past for the safety property. No action depends on it.
before call { if !called(r) { had_committed(r, M, S) := commit(M, S) | !honest(M) } }
