# Raft, for any number of nodes, terms and entries, with a fixed set of voters.
# Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 2014, Figure 2.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".
# Relations begin as false, and functions as 0.

sort node
sort command
ordered sort term
ordered sort index                        # the first entry has the index 1

quorum majority
axiom [majorities_meet] any majority meets any majority

local function term(node): term           # its current term
local relation voted(node, node)          # the candidate that it has voted for in the current term
local relation candidate(node)            # it is collecting votes
local relation leader(node)               # it has won the election of its current term
local relation log(node, index, term)     # the entries on disk, from the last compacted one on
local function last(node): index          # the last entry on disk
local function last_term(node): term      # the term of that entry
local function commit(node): index        # the last entry that it knows to be committed
local function done(node): index          # the last entry that its state machine has applied
local function end(node): index           # the last index that a leader has proposed; 0 for others

fact asks(node, term, index, term)        # a candidate asks for votes, and names its last entry
fact vote(node, term, node)               # a voter, a term, and the candidate that gets the vote
fact entry(term, index, term)             # the leader of a term has an entry of this index and term
fact holds(index, term, command)          # an entry's command, said by the step that creates it
fact stored(node, term, ..index)          # a node has the leader's log up to an index
fact decided(term, ..index)               # the leader's log is committed up to an index
fact applied(index, command)              # a state machine has applied this command at this index
fact reached(..index)                     # some state machine has applied all up to an index

ghost relation was_applied(index)
ghost relation includes(node, index)      # the entries whose effects its state machine has
ghost relation repeated(node, index)
ghost constant top: index                 # the highest committed entry
ghost constant top_term: term             # and the term in which it was committed

init { log(N, 0, 0) := true;  emit reached(0) }

safety [state_machine_safety] applied(I, X) & applied(I, Y) -> X = Y
safety [in_order] applied(I, X) & 0 < J & J <= I -> was_applied(J)
safety [once] !repeated(N, I)
# No leader, from the term of the latest commit on, has another command in place of an applied one.
safety [write_stays] applied(I, X) & top_term <= T & entry(T, I, U) -> holds(I, U, X)

# Elections (§5.2, §5.4.1).
action resign(n: node) {                  # by a timeout, by a crash, or for no reason
    candidate(n) := false;  leader(n) := false;  end(n) := 0
}
action advance(n: node, t: term) {        # a vote is forgotten only for a higher term
    require term(n) < t & !candidate(n) & !leader(n)
    term(n) := t;  voted(n, M) := false
}
action campaign(n: node) {                # a candidate votes for itself
    require 0 < term(n) & !voted(n, M)
    candidate(n) := true;  voted(n, n) := true
    emit asks(n, term(n), last(n), last_term(n));  emit vote(n, term(n), n)
}
action grant(n, c: node, i: index, u: term) {   # one vote a term, for a log as new as its own
    require asks(c, term(n), i, u) & (voted(n, M) -> M = c)
    require last_term(n) < u | last_term(n) = u & last(n) <= i
    voted(n, M) := M = c;  emit vote(n, term(n), c)
}
action win(n: node) {                     # only the votes of the current term count
    require candidate(n) & majority M. vote(M, term(n), n)
    candidate(n) := false;  leader(n) := true;  end(n) := last(n)
}

# Replication (§5.3). A leader writes to its own disk by `store`, as a follower does.
definition matches(n: node, i: index, u: term) = entry(term(n), i, u) & log(n, i, u)

action propose(n: node, i: index, x: command) {   # a leader appends to the end of its log
    require leader(n) & next(end(n), i)
    end(n) := i;  emit entry(term(n), i, term(n));  emit holds(i, term(n), x)
}
action send(n: node, i: index, u: term) {   # a leader tells only what it has itself
    require leader(n) & log(n, i, u)
    emit entry(term(n), i, u);  emit decided(term(n), commit(n))
}
action store(n: node, j, i: index, w, u: term) {   # replaces a conflicting entry and all after it
    require matches(n, j, w) & next(j, i) & entry(term(n), i, u) & !log(n, i, u) & commit(n) < i
    log(n, K, T) := log(n, K, T) & K < i | K = i & T = u
    last(n) := i;  last_term(n) := u
}
action acknowledge(n: node, i: index, u: term) {   # only an entry that the leader has too
    require entry(term(n), i, u) & (log(n, i, u) | i <= commit(n))
    emit stored(n, term(n), i)
}

# Commitment (§5.4.2). Only an entry of the leader's own term is counted: see Figure 8.
action decide(n: node, i: index, u: term) {
    require leader(n) & commit(n) < i & log(n, i, u) & u = term(n)
    require majority M. stored(M, term(n), i)
    commit(n) := i
}
action learn(n: node, j, i: index, w: term) {   # only as far as its log matches that of the leader
    require matches(n, j, w) & commit(n) < i & i <= j & decided(term(n), i)
    commit(n) := i
}
action apply(n: node, i: index, u: term, x: command) {   # committed entries, in their order
    require next(done(n), i) & i <= commit(n) & log(n, i, u) & holds(i, u, x)
    done(n) := i;  emit applied(i, x);  emit reached(i)
}

# Snapshots (§7) and restarts.
action compact(n: node, i: index) {       # only applied entries are dropped
    require i <= done(n)
    log(n, K, T) := log(n, K, T) & i <= K
}
action install(n: node, i: index, u: term) {   # a snapshot replaces only a log that lacks its entry
    require entry(term(n), i, u) & decided(term(n), i) & !log(n, i, u) & commit(n) < i
    require reached(i)
    log(n, K, T) := K = i & T = u
    last(n) := i;  last_term(n) := u;  commit(n) := i;  done(n) := i
}
action forget(n: node, i: index, u: term) {           # the commit index is not on disk
    require i <= done(n) & log(n, i, u)
    commit(n) := i;  done(n) := i
}

# Other implementations also do this, although ours do not.
action truncate(n: node, j, i: index, w, u: term) {   # drops a conflicting entry and all after it
    require log(n, j, w) & next(j, i) & entry(term(n), i, u) & !log(n, i, u) & commit(n) < i
    log(n, K, T) := log(n, K, T) & K < i
    last(n) := j;  last_term(n) := w
}
action rewind(n: node, i: index, u: term) {   # the state machine restarts where the log goes on
    require i <= done(n) & log(n, i, u)
    done(n) := i                          # the commit index is on disk, and stays
}
# In raft-rs, a request for votes and its rejection name the sender's last committed entry.
fact committed(term, index, term)         # a message of this term names a committed entry
action announce(n: node, t, u: term, i: index) {   # any node may tell what it has committed
    require log(n, i, u) & i <= commit(n)
    require term(n) <= t                  # a pre-vote carries a term that has not begun
    emit committed(t, i, u)
}
action overhear(n: node, t, u: term, i: index) {   # only if its own log has that very entry
    require committed(t, i, u) & log(n, i, u) & commit(n) < i
    commit(n) := i
}

# The ghosts record the past for the safety properties. No action depends on them.
before decide { if top < i { top := i;  top_term := u } }
before apply {
    was_applied(i) := true;  repeated(n, i) := includes(n, i);  includes(n, i) := true
}
before install { includes(n, I) := I <= i }
before forget { includes(n, I) := I <= i }
before rewind { includes(n, I) := I <= i }
