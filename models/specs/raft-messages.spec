# Raft as its messages show it, for any number of nodes and any way of changing the voters.
# `conform` judges the logs of other people's clusters by this specification.
#
# There is no disk, no crash and no log of a follower. A node's state is what it has sent and
# received. Each node names the voters among which it counts, and nothing is assumed about them. So
# a referee sees the terms in their order, and tests what intersecting majorities would guarantee.
# The properties rest on the referee alone. The rules of the nodes are those of Figure 2 of the
# paper, and refuse a mistake long before it does harm.

sort node
sort command
sort voters                               # a configuration, which may be a joint one
ordered sort term
ordered sort index

quorum majority(voters)
immutable constant referee: node

local function term(node): term           # the term of the messages that are being judged
local relation voted(node, node)          # the candidate that it has voted for in that term
local relation supports(node, node)       # it has received this node's vote in that term
local function matched(node, node): index # it has received this node's acknowledgement up to here
local function offered(node): index       # the leader has sent it the log up to here
local function last(node): index          # the newest entry that it has acknowledged, and must keep
local function last_term(node): term      # the term of that entry
local function commit(node): index        # the last entry that it knows to be committed
local function done(node): index          # the last entry that its state machine has applied

local function opened(node): term         # referee: the latest term that has a log
local function led(node): term            # referee: the latest term that has a leader
local function top(node): index           # referee: the highest committed entry
local function top_term(node): term       # referee: the term of that entry
local relation named(node, index, term, command)   # referee: the command of each entry

fact asks(node, term, index, term)        # a candidate asks for votes, and names its last entry
fact vote(node, term, node)               # a voter, a term, and the candidate that gets the vote
fact wins(node, term)                     # a candidate takes itself to be elected
fact leads(node, term)                    # the referee agrees
fact base(term, index, term)              # the last entry that this term's leader has inherited
fact prefix(term, term, ..index)          # up to the index, the leaders of two terms have one log
fact entry(term, index, term)             # the leader of a term has an entry of this index and term
fact proposed(term, ..index)              # the log of this term's leader has reached the index
fact holds(index, term, command)          # an entry's command
fact stored(node, term, ..index)          # a node has the leader's log up to an index
fact counted(term, ..index)               # a leader takes its log to be committed up to an index
fact chosen(term, ..index)                # the referee agrees
fact decided(term, ..index)               # a message of this term calls an index committed
fact applied(index, command)              # a state machine has applied this command at this index
fact recovered(node, term)                # after a restart, a node's disk has agreed with its past

init { emit entry(0, 0, 0);  emit proposed(0, 0) }

safety [election_safety] leads(N, T) & leads(M, T) -> N = M
safety [leader_completeness] chosen(T, I) & entry(T, I, U) & T <= W & leads(N, W) & entry(W, I, V) -> U = V
safety [state_machine_safety] applied(I, X) & applied(I, Y) -> X = Y

definition is_up_to_date(n: node, i: index, u: term) =
    last_term(n) < u | last_term(n) = u & last(n) <= i

# Elections (§5.2, §5.4.1).
action advance(n: node, t: term) {
    require term(n) < t
    term(n) := t;  voted(n, M) := false;  supports(n, M) := false
    matched(n, M) := 0;  offered(n) := 0
}
action campaign(n: node, i: index, u: term) {   # a candidate has not lost what it has acknowledged
    require u < term(n) & entry(u, i, u) & proposed(u, i) & is_up_to_date(n, i, u)
    emit asks(n, term(n), i, u)
}
action grant(n, c: node, i: index, u: term) {   # one vote a term, for a log as new as its own
    require asks(c, term(n), i, u) & (voted(n, M) -> M = c) & is_up_to_date(n, i, u)
    voted(n, M) := M = c;  emit vote(n, term(n), c)
}
action receive_vote(n, m: node) { require vote(m, term(n), n);  supports(n, m) := true }
action win(n: node, k: voters) { require majority(k) M. supports(n, M);  emit wins(n, term(n)) }

# Replication (§5.3).
action receive_entries(n: node, i: index) { offered(n) := i }
action acknowledge(n: node, i: index) {   # only what the leader has sent
    require i <= offered(n)
    emit stored(n, term(n), i)
}
action keep(n: node, i: index) {          # an entry of the leader's own term may be counted
    require stored(n, term(n), i) & entry(term(n), i, term(n)) & is_up_to_date(n, i, term(n))
    last(n) := i;  last_term(n) := term(n)
}
action release(n: node, t, u, w: term, i, j: index) {   # it may drop what a later leader lacks
    require base(t, i, u) & last_term(n) < t
    require u = last_term(n) & i < last(n) & j = i & w = u | u < last_term(n) & base(last_term(n), j, w)
    last(n) := j;  last_term(n) := w
}

# Commitment (§5.4.2). Only an entry of the leader's own term is counted: see Figure 8.
action receive_result(n, m: node, i: index) { require stored(m, term(n), i);  matched(n, m) := i }
action count(n: node, i: index, k: voters) {
    require leads(n, term(n)) & entry(term(n), i, term(n)) & majority(k) M. i <= matched(n, M)
    emit counted(term(n), i)
}
action learn(n: node, t: term, i: index) {   # only what is committed by the end of its own term
    require chosen(t, i) & t <= term(n)
    commit(n) := i
}
action tell(n: node, i: index) { require i <= commit(n);  emit decided(term(n), i) }
action apply(n: node, t, u: term, i: index, x: command) {   # committed commands, in their order
    require i <= commit(n) & next(done(n), i) & chosen(t, i) & entry(t, i, u) & holds(i, u, x)
    done(n) := i;  emit applied(i, x)
}
action resume(n: node, i: index) { done(n) := i }   # from a snapshot, or past entries without commands

# What a node finds on its disk after a restart must agree with all that it has sent.
action recover_term(n: node, t: term) { require term(n) <= t;  emit recovered(n, term(n)) }
action recover_no_vote(n: node) { require !voted(n, M);  emit recovered(n, term(n)) }
action recover_vote(n, c: node) { require voted(n, M) -> M = c;  emit recovered(n, term(n)) }
action recover_log(n: node, i: index, u: term) {
    require is_up_to_date(n, i, u)
    emit recovered(n, term(n))
}

# No message shows these steps of a sole voter, or of a node whose log has a gap.
action presume_request(n: node, i: index, u: term) { emit asks(n, term(n), i, u) }
action presume_votes(n, c: node, t: term) { emit wins(c, t) }
action presume_results(n: node, t: term, i: index) { emit counted(t, i) }

# The leaders' logs. Each begins as the log of an earlier leader, and then only grows (§5.3).
action open(n: node, t, u: term, i, j: index) {
    require n = referee & opened(n) < t & entry(u, i, u) & proposed(u, i)
    opened(n) := t
    emit base(t, i, u);  emit prefix(t, u, i);  emit entry(t, 0, 0);  emit proposed(t, j)
}
action inherit(n: node, t, u, w: term, i: index) {
    require prefix(t, u, i) & base(u, i, w)
    emit prefix(t, w, i)
}
action old_entry(n: node, t, u: term, i: index) {
    require prefix(t, u, i) & entry(u, i, u)
    emit entry(t, i, u)
}
action new_entry(n: node, t, u: term, i, j: index) {
    require base(t, j, u) & j < i
    emit entry(t, i, t)
}
action name(n: node, i: index, u: term, x: command) {   # an entry has one command
    require n = referee & (named(n, i, u, X) -> X = x)
    named(n, i, u, x) := true;  emit holds(i, u, x)
}

# The referee: a term has one leader, and that has every committed entry.
action crown(n, c: node, t: term) {
    require n = referee & wins(c, t) & led(n) < t & entry(t, top(n), top_term(n))
    led(n) := t;  emit leads(c, t);  emit chosen(t, top(n))
}
action decide(n: node, i: index, u: term) {
    require n = referee & counted(led(n), i) & entry(led(n), i, u) & top(n) < i
    top(n) := i;  top_term(n) := u;  emit chosen(led(n), i)
}
