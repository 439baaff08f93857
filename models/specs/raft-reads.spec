# Raft's reads without log entries, for any number of nodes, terms, entries, rounds and reads,
# with a fixed set of voters. Ongaro, "Consensus: Bridging Theory and Practice", 2014, §6.4.
#
# A leader may be deposed without knowing it. So it answers a read only after a majority has
# confirmed a round of heartbeats that began after the read. Whatever has no comment here is
# explained in raft.spec.

sort node
sort command
sort read                                 # a call of a client: no two calls have the same id
sort reply
ordered sort term
ordered sort index
ordered sort round

quorum majority
axiom [majorities_meet] any majority meets any majority

# The application gives this reply to the read, in the state after the entries up to the index.
immutable relation gives(read, index, reply)

local function term(node): term
local relation voted(node, node)
local relation candidate(node)
local relation leader(node)
local relation log(node, index, term)
local function last(node): index
local function last_term(node): term
local function commit(node): index
local function done(node): index
local function end(node): index
local function round(node): round                   # a leader's latest round, from 0 in each term
local relation pending(node, read, round, index)    # a read waits for a round, and for its index

fact asks(node, term, index, term)
fact vote(node, term, node)
fact entry(term, index, term)
fact holds(index, term, command)
fact stored(node, term, ..index)
fact decided(term, ..index)
fact applied(index, command)
fact reached(..index)
fact called(read)
fact begun(term, ..round)                 # the leader of a term has begun a round
fact confirms(node, term, ..round)        # a node was still in the term after the round began
fact confirmed(term, ..round)             # so was a majority
fact replied(read, reply)

ghost constant top: index                 # the highest entry that any leader has committed
ghost constant top_term: term
ghost function floor(read): index         # the value of top when the read was called

init { log(N, 0, 0) := true;  emit reached(0) }

safety [state_machine_safety] applied(I, X) & applied(I, Y) -> X = Y
# A read is answered from a committed state, which includes all that was applied before its call.
safety [applied_is_committed] applied(I, X) -> I <= top
safety [reads_are_fresh] replied(R, V) -> exists I. floor(R) <= I & I <= top & gives(R, I, V)

# Elections, replication and snapshots.
definition matches(n: node, i: index, u: term) = entry(term(n), i, u) & log(n, i, u)

action advance(n: node, t: term) {
    require term(n) < t & !candidate(n) & !leader(n)
    term(n) := t;  voted(n, M) := false
}
action campaign(n: node) {
    require 0 < term(n) & !voted(n, M)
    candidate(n) := true;  voted(n, n) := true
    emit asks(n, term(n), last(n), last_term(n));  emit vote(n, term(n), n)
}
action grant(n, c: node, i: index, u: term) {
    require asks(c, term(n), i, u) & (voted(n, M) -> M = c)
    require last_term(n) < u | last_term(n) = u & last(n) <= i
    voted(n, M) := M = c;  emit vote(n, term(n), c)
}
action win(n: node) {
    require candidate(n) & majority M. vote(M, term(n), n)
    candidate(n) := false;  leader(n) := true;  end(n) := last(n)
}
action propose(n: node, i: index, x: command) {
    require leader(n) & next(end(n), i)
    end(n) := i;  emit entry(term(n), i, term(n));  emit holds(i, term(n), x)
}
action send(n: node, i: index, u: term) {
    require leader(n) & log(n, i, u)
    emit entry(term(n), i, u);  emit decided(term(n), commit(n))
}
action store(n: node, j, i: index, w, u: term) {
    require matches(n, j, w) & next(j, i) & entry(term(n), i, u) & !log(n, i, u) & commit(n) < i
    log(n, K, T) := log(n, K, T) & K < i | K = i & T = u
    last(n) := i;  last_term(n) := u
}
action acknowledge(n: node, i: index, u: term) {
    require entry(term(n), i, u) & (log(n, i, u) | i <= commit(n))
    emit stored(n, term(n), i)
}
action decide(n: node, i: index, u: term) {
    require leader(n) & commit(n) < i & log(n, i, u) & u = term(n)
    require majority M. stored(M, term(n), i)
    commit(n) := i
}
action learn(n: node, j, i: index, w: term) {
    require matches(n, j, w) & commit(n) < i & i <= j & decided(term(n), i)
    commit(n) := i
}
action apply(n: node, i: index, u: term, x: command) {
    require next(done(n), i) & i <= commit(n) & log(n, i, u) & holds(i, u, x)
    done(n) := i;  emit applied(i, x);  emit reached(i)
}
action compact(n: node, i: index) {
    require i <= done(n)
    log(n, K, T) := log(n, K, T) & i <= K
}
action install(n: node, i: index, u: term) {
    require entry(term(n), i, u) & decided(term(n), i) & !log(n, i, u) & commit(n) < i
    require reached(i)
    log(n, K, T) := K = i & T = u
    last(n) := i;  last_term(n) := u;  commit(n) := i;  done(n) := i
}

# Reads (§6.4). Any node may take the call, and any number of leaders may accept it.
action call(n: node, r: read) { emit called(r) }
action accept(n: node, r: read, k: round, i: index) {
    require leader(n) & called(r)
    require entry(term(n), i, term(n)) | end(n) < i   # step 1: an entry of the leader's own term
    require commit(n) <= i                            # step 2: the read index
    require round(n) < k                              # step 3: a round that has not begun
    pending(n, r, k, i) := true
}
action begin(n: node, k: round) {
    require leader(n) & round(n) < k
    round(n) := k;  emit begun(term(n), k)
}
action confirm(n: node, k: round) {                   # the leader confirms its own round, too
    require begun(term(n), k)
    emit confirms(n, term(n), k)
}
action count(n: node, k: round) {
    require majority M. confirms(M, term(n), k)
    emit confirmed(term(n), k)
}
action answer(n: node, r: read, k: round, i, j: index, v: reply) {
    require pending(n, r, k, i) & confirmed(term(n), k)
    require i <= j & j <= commit(n) & gives(r, j, v)  # steps 4 and 5: the state after entry j
    pending(n, r, k, i) := false;  emit replied(r, v)
}

# Timeouts and crashes. Rounds, reads and the commit index are not on disk.
action resign(n: node) {
    candidate(n) := false;  leader(n) := false;  end(n) := 0
    round(n) := 0;  pending(n, R, K, I) := false
}
action forget(n: node, i: index, u: term) {
    require !leader(n) & i <= done(n) & log(n, i, u)
    commit(n) := i;  done(n) := i
}

# The ghosts record the past for the safety property. No action depends on them.
before decide { if top < i { top := i;  top_term := u } }
before call { if !called(r) { floor(r) := top } }

# Commands and reads together, as clients see them.
definition in_log(i: index, c: command) = applied(i, c)

include "linearizable"

immutable relation shows(data, read, result)
fact cleared(read, index)                 # any state that includes this index may serve the read
fact saw(read, result)
ghost relation during(read, data)         # the one copy has had this data since the read was called

safety [reads_are_current] saw(R, V) -> exists D. during(R, D) & shows(D, R, V)

action clear(n: node, r: read, k: round, i: index) {
    require pending(n, r, k, i) & confirmed(term(n), k)
    emit cleared(r, i)
}
action serve(n: node, r: read, i: index, s: state, v: result) {
    require cleared(r, i) & image(s) & i < cursor(s) & shows(content(s), r, v)
    emit saw(r, v)
}

before call { during(r, now) := true }
before perform { if !image(t) { during(R, D) := during(R, D) | called(R) & D = content(t) } }
