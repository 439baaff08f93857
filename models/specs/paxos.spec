# The choice of one value, for any number of processes and proposals.
# Lamport, "Paxos Made Simple", 2001, §2.2.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". No proposal has the number 0.

sort node
sort value
ordered sort number

quorum majority
axiom [majorities_meet] any majority meets any majority

immutable function proposer(number): node   # proposers have disjoint sets of numbers

local relation preparing(node, number)      # proposer: it has not yet proposed with this number
local function promised(node): number       # acceptor: it accepts nothing below this
local function accepted(node): number       # acceptor: its latest accepted proposal, or 0

fact wanted(value)                          # some node wants this value, as for a client
fact promise(node, number, number..)        # promises a number; it had accepted none above the next
fact proposal(number, value)                # a proposer asks the acceptors to accept this value
fact vote(node, number)                     # the acceptor has accepted the proposal of this number
fact chosen(value)                          # a client is told that this value is chosen

safety [only_one_value] chosen(V) & chosen(W) -> V = W
safety [only_proposed] chosen(V) -> wanted(V)

action request(n: node, v: value) { emit wanted(v) }

# Phase 1. The proposer's own acceptor promises first, so the number is never used again.
action prepare(n: node, b: number) {
    require promised(n) < b & proposer(b) = n
    preparing(n, b) := true
    promised(n) := b;  emit promise(n, b, accepted(n))
}
action promise(n: node, b: number) {        # a promise only ever rises
    require promised(n) < b
    promised(n) := b;  emit promise(n, b, accepted(n))
}

# Phase 2. No promise reports a proposal above a, so the value of a is the one to keep (P2c).
action propose(n: node, b, a: number, v: value) {
    require preparing(n, b) & majority M. promise(M, b, a)
    require a = 0 & wanted(v) | proposal(a, v)
    preparing(n, b) := false;  emit proposal(b, v)
}
action accept(n: node, b: number, v: value) {   # to accept a proposal is also to promise its number
    require promised(n) <= b & proposal(b, v)
    promised(n) := b;  accepted(n) := b;  emit vote(n, b)
}
action learn(n: node, b: number, v: value) {   # a majority has accepted one and the same proposal
    require proposal(b, v) & majority M. vote(M, b)
    emit chosen(v)
}

# A timeout or a crash ends a proposal that is being prepared.
action abandon(n: node, b: number) { preparing(n, b) := false }
