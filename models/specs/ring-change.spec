# A change of the ring, for one key, and for any number of nodes, changes and stamps.
# Cassandra's CEP-21, 2022; Lamport, Malkhi and Zhou, "Vertical Paxos", PODC 2009, §3.
#
# Within a stage the replicas are fixed, and database.spec applies. Its proof rests on quorums that
# meet. This page shows what takes the place of that between stages: whatever a quorum has stored, a
# quorum of each later stage finds. It holds for each stamp of a replica that only grows: the ballot
# promised, the ballot accepted, and the version stored. Whatever has no comment is as in raft.spec.

sort node
ordered sort stage                        # settled, announced, switched, settled, ...
ordered sort stamp

# All nodes learn the same steps, so the rings of a stage are a constant here.
immutable relation replica(stage, node)   # in the ring that serves reads
immutable relation incoming(stage, node)  # in the announced ring, or else a replica
immutable relation switches(stage)        # the next stage reads by the announced ring

# All nodes but fewer than half the replication factor. So "most nodes have answered, or are not in
# the ring" says that a majority of that ring has answered.
quorum most
axiom [quorums_meet] any most meets any most in M. replica(S, M)

local function stage(node): stage
local function has(node): stamp

fact stored(node, stage, ..stamp)         # an answer to a coordinator of the same stage
fact complete(stage, ..stamp)             # a coordinator has all the answers that it needs
fact shows(node, stage, stamp..)          # an answer or a chunk, with no later stamp than this
fact found(stage, stamp..)                # a coordinator has heard of no later stamp
fact copied(node, node, stage)            # the first node has all that the second one has shown
fact ready(node, stage)
fact streamed(stage)

definition gains(s: stage, n: node) = incoming(s, n) & !replica(s, n)

safety [nothing_is_lost] complete(S, X) & found(T, Y) & S < T -> X <= Y

# Calls.
action store(n: node, x: stamp) {
    require has(n) < x
    has(n) := x
}
action answer(n: node) { emit stored(n, stage(n), has(n));  emit shows(n, stage(n), has(n)) }
action count(n: node, x: stamp) {         # during a change, a call needs a majority of both rings
    require most M. stored(M, stage(n), x) | !replica(stage(n), M)
    require most M. stored(M, stage(n), x) | !incoming(stage(n), M)
    emit complete(stage(n), x)
}
action find(n: node, y: stamp) {
    require most M. shows(M, stage(n), y) | !replica(stage(n), M)
    emit found(stage(n), y)
}

# The stream to a node that gains the key.
action copy(n, m: node) {
    require shows(m, stage(n), has(n))
    emit copied(n, m, stage(n))
}
action report(n: node) {
    require most M. copied(n, M, stage(n)) | !replica(stage(n), M)
    emit ready(n, stage(n))
}
action gather(n: node) {
    require gains(stage(n), M) -> ready(M, stage(n))
    emit streamed(stage(n))
}

# The steps. An aborted change passes through a stage that still has the old ring.
action keep(n: node, t: stage) {
    require next(stage(n), t) & !switches(stage(n))
    require replica(t, n) -> replica(stage(n), n)
    stage(n) := t
}
action switch(n: node, t: stage) {
    require next(stage(n), t) & switches(stage(n)) & streamed(stage(n))
    require replica(t, n) -> incoming(stage(n), n)
    stage(n) := t
}
action drop(n: node) {
    require !replica(stage(n), n) & !incoming(stage(n), n)
    has(n) := 0
}
