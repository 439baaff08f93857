# Paxos Commit, for one transaction with any number of participants, acceptors and ballots.
# Gray and Lamport, "Consensus on Transaction Commit", 2006, §4. Each participant p has an instance
# of Paxos that chooses its vote. The transaction commits if every instance chooses yes.
#
# The notation is that of two-phase-commit.spec. Functions begin as 0.

sort node
sort group                                # a set of nodes
sort vote
ordered sort ballot                       # ballot 0 of an instance belongs to its participant
ordered sort count

immutable constant coordinator: node
immutable constant yes: vote              # the paper's "prepared"
immutable constant no: vote               # the paper's "aborted"
immutable relation member(node, group)
immutable relation owns(node, count, ballot)      # after so many crashes, a node has this ballot
quorum phase_one
quorum phase_two
axiom [votes_differ] yes != no
axiom [one_owner] owns(N, I, B) & owns(M, J, B) -> N = M & I = J
axiom [quorums_meet] any phase_one meets any phase_two
axiom [quorum_exists] phase_one M. true

local relation id_used(node)              # the coordinator
local relation voted(node)                # a participant
local function promised(node): ballot     # an acceptor
local relation holds(node, node)          #   it has accepted a vote in this instance,
local function last(node, node): ballot   #   most recently in this ballot
local function crashes(node): count       # a leader
local function leading(node): ballot      #   its latest ballot since the last crash
local relation open(node, node)           #   the instances in which it has yet to propose
local relation retired(node)              #   it will never lead again

fact participants(group)
fact reports(node, ballot, node, ballot..)        # 1b: in this instance, no vote above that ballot
fact reports_none(node, ballot, node)             # 1b: in this instance, no vote at all
fact proposal(ballot, node, vote)                 # 2a
fact accepted(node, ballot, node, vote)           # 2b
fact chosen(node, vote)
fact outcome_commit                               # what participants and the client are told
fact outcome_abort
fact committed(node)
fact aborted(node)

safety [agreement] !(committed(N) & aborted(M))
safety [unanimity] (outcome_commit | committed(N)) & participants(G) & member(P, G)
    -> proposal(0, P, yes)
safety [told_commit] outcome_commit -> !aborted(N) & !outcome_abort
safety [told_abort] outcome_abort -> !committed(N)

# A participant votes by proposing in ballot 0, which needs no phase 1 (§4.2).
action begin(n: node, g: group) {
    require n = coordinator & !id_used(n)
    id_used(n) := true;  emit participants(g)
}
action vote_yes(n: node) {
    require !voted(n)
    voted(n) := true;  emit proposal(0, n, yes)
}
action vote_no(n: node, g: group) {       # nobody else can propose yes, so this decides
    require participants(g) & member(n, g) & !voted(n)
    voted(n) := true;  emit proposal(0, n, no);  emit outcome_abort
}

# Any node may lead a higher ballot, of all instances at once (§4.1, §4.2).
action lead(n: node, b: ballot, g: group) {
    require participants(g) & owns(n, crashes(n), b) & leading(n) < b & !retired(n)
    leading(n) := b;  open(n, P) := member(P, g)
}
action promise(n: node, b: ballot) {
    require promised(n) < b
    promised(n) := b
}
action report(n, p: node) {
    emit reports(n, promised(n), p, last(n, p))
    if !holds(n, p) { emit reports_none(n, promised(n), p) }
}
action propose_no(n, p: node) {
    require open(n, p) & phase_one M. reports_none(M, leading(n), p)
    open(n, p) := false;  emit proposal(leading(n), p, no)
}
action propose_again(n, p: node, a: ballot, v: vote) {        # the vote of the highest ballot
    require open(n, p) & proposal(a, p, v) & phase_one M. reports(M, leading(n), p, a)
    open(n, p) := false;  emit proposal(leading(n), p, v)
}
action accept(n, p: node, v: vote) {
    require proposal(promised(n), p, v)
    holds(n, p) := true;  last(n, p) := promised(n);  emit accepted(n, promised(n), p, v)
}
action learn(n, p: node, b: ballot, v: vote) {
    require phase_two M. accepted(M, b, p, v)
    emit chosen(p, v)
}

# The outcome (§4.2).
action decide_commit(n: node, g: group) {
    require participants(g) & (member(P, g) -> chosen(P, yes))
    emit outcome_commit
}
action decide_abort(n, p: node) {
    require chosen(p, no)
    emit outcome_abort
}
action commit(n: node) {
    require outcome_commit
    emit committed(n)
}
action abort(n: node) {                   # possibly before the node is asked to vote
    require outcome_abort
    voted(n) := true;  emit aborted(n)
}

# Forgetting. A leader's state is in memory. Participants and acceptors forget nothing.
action crash(n: node, i: count) {
    require crashes(n) < i
    crashes(n) := i;  leading(n) := 0;  open(n, P) := false
}
action abandon(n: node) { open(n, P) := false }       # a higher ballot has overtaken this one
action retire(n: node) { retired(n) := true;  leading(n) := 0;  open(n, P) := false }
action skip_id(n: node) { id_used(n) := true }        # a crash also passes over unused ids
