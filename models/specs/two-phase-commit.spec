# Two-phase commit with presumed abort, for one transaction with any number of participants.
# Bernstein, Hadzilacos and Goodman, "Concurrency Control and Recovery in Database Systems", §7.4.
# Mohan, Lindsay and Obermarck, "Transaction Management in the R* Distributed Database Management
# System", 1986, §3 (presumed abort).
#
# An action is taken by one node, n, at any time at which its `require` holds. The action touches
# only the local state of n, which begins as false. A fact is something that a node has announced
# by `emit`. It stays true forever, and any node may learn it at any time or never. So the network
# may lose, repeat and reorder messages. A variable in upper case means "for all".

sort node
immutable constant coordinator: node      # it may be a participant too

# The state of the coordinator.
local relation begun(node)                # it has begun the transaction, even if it has forgotten
local relation counting(node)             # it waits for votes
local relation asked(node, node)          # the participants, as long as it remembers them
local relation has_record(node)           # the commit record is on its disk

# The state of a participant, all of it on disk.
local relation in_doubt(node)             # it has voted yes, and does not know the outcome
local relation finished(node)             # it has committed or aborted

fact participant(node)                    # the coordinator has asked this node to prepare
fact voted_yes(node)                      # the participant can commit, whatever happens to it
fact outcome_commit                       # the coordinator's decision, which the client is told
fact outcome_abort                        # the coordinator's other decision
fact no_record                            # the coordinator's "abort": it has no commit record
fact committed(node)                      # the participant has applied its writes
fact aborted(node)                        # the participant has discarded its writes

# No node commits while another aborts, a commit needs every yes, and the client is told the truth.
safety [agreement] !(committed(N) & aborted(M))
safety [unanimity] (outcome_commit | committed(N)) & participant(P) -> voted_yes(P)
safety [told_commit] outcome_commit -> !aborted(N) & !outcome_abort
safety [told_abort] outcome_abort -> !committed(N)

# Phase 1: the coordinator asks, and the participants vote.
action begin(n: node) {
    require n = coordinator & !begun(n)
    begun(n) := true
    counting(n) := true
}
action ask(n, p: node) {
    require counting(n)
    asked(n, p) := true
    emit participant(p)
}
action vote_yes(n: node) {
    require participant(n) & !finished(n)
    in_doubt(n) := true
    emit voted_yes(n)
}
action refuse(n: node) {                  # until it votes yes, a participant is free to abort
    require participant(n) & !in_doubt(n) & !finished(n)
    finished(n) := true
    emit aborted(n)
}

# The decision. Only a commit is recorded.
action decide_commit(n: node) {           # only after a yes from each participant
    require counting(n) & (asked(n, P) -> voted_yes(P))
    counting(n) := false
    has_record(n) := true
    emit outcome_commit
}
action decide_abort(n: node) {            # after a refusal, after a timeout, or by a crash
    require counting(n)
    counting(n) := false
    asked(n, P) := false
    emit outcome_abort
}

# Phase 2: a participant in doubt learns the outcome, from the coordinator or from another one.
action commit(n: node) {                  # only on the word of the coordinator
    require in_doubt(n) & outcome_commit
    in_doubt(n) := false
    finished(n) := true
    emit committed(n)
}
action abort(n: node) {                   # after its yes, a participant cannot decide alone
    require in_doubt(n) & (no_record | exists P. aborted(P))
    in_doubt(n) := false
    finished(n) := true
    emit aborted(n)
}

# Presumed abort. Once the coordinator has forgotten a commit, it says `no_record` of that commit
# too. This misleads nobody, because no participant is in doubt any more.
action forget(n: node) {                  # only after each participant has committed
    require has_record(n) & (asked(n, P) -> committed(P))
    has_record(n) := false
    asked(n, P) := false
}
action presume_abort(n: node) {
    require begun(n) & !counting(n) & !has_record(n)
    emit no_record
}
