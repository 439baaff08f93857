# Raft with changes of the members, one at a time or by joint consensus. Read raft.spec first.
# Ongaro, "Consensus: Bridging Theory and Practice", 2014, §4.1 and §4.3, with the rule of his
# correction of 2015: a leader changes the members only after it has committed an entry of its own.

sort node
sort command
sort members                              # one set of voters, or two during joint consensus
ordered sort term
ordered sort index

immutable constant first: members
immutable relation close(members, members)            # one may follow the other in a log
quorum majority(members)
axiom [majorities_meet] A = B | close(A, B) -> any majority(A) meets any majority(B)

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

fact asks(node, term, index, term)
fact vote(node, term, node)
fact entry(term, index, term)
fact holds(index, term, command)
fact plain(index, term)                   # the entry does not change the members
fact governs(index, term, index, members) # the last change at or before an entry, and its members
fact stored(node, term, ..index)
fact decided(term, ..index)
fact applied(index, command)
fact reached(..index)

ghost relation was_applied(index)
ghost relation includes(node, index)
ghost relation repeated(node, index)
ghost relation applied_in(term, index, command)

init { log(N, 0, 0) := true;  emit reached(0);  emit governs(0, 0, 0, first) }

safety [state_machine_safety] applied(I, X) & applied(I, Y) -> X = Y
safety [in_order] applied(I, X) & 0 < J & J <= I -> was_applied(J)
safety [once] !repeated(N, I)
# A write is acknowledged only after it was applied. From then on every later leader has it.
safety [write_stays] applied_in(T, I, X) & leader(N) & T < term(N)
    -> I <= last(N) & (log(N, I, U) -> holds(I, U, X))

# Elections. A candidate counts votes among the last members in its log, committed or not.
action resign(n: node) {
    candidate(n) := false;  leader(n) := false;  end(n) := 0
}
action advance(n: node, t: term) {
    require term(n) < t & !candidate(n) & !leader(n)
    term(n) := t;  voted(n, M) := false
}
action campaign(n: node) {
    require last_term(n) < term(n) & !voted(n, M)
    candidate(n) := true;  voted(n, n) := true
    emit asks(n, term(n), last(n), last_term(n));  emit vote(n, term(n), n)
}
action grant(n, c: node, i: index, u: term) {
    require asks(c, term(n), i, u) & (voted(n, M) -> M = c)
    require last_term(n) < u | last_term(n) = u & last(n) <= i
    voted(n, M) := M = c;  emit vote(n, term(n), c)
}
action win(n: node, k: index, a: members) {
    require candidate(n) & governs(last(n), last_term(n), k, a)
    require majority(a) M. vote(M, term(n), n)
    candidate(n) := false;  leader(n) := true;  end(n) := last(n)
}

# Replication.
definition matches(n: node, i: index, u: term) = entry(term(n), i, u) & log(n, i, u)

action propose(n: node, i, k: index, w: term, a: members, x: command) {
    require leader(n) & next(end(n), i) & entry(term(n), end(n), w) & governs(end(n), w, k, a)
    end(n) := i;  emit entry(term(n), i, term(n));  emit holds(i, term(n), x)
    emit plain(i, term(n));  emit governs(i, term(n), k, a)
}
action change(n: node, i, k: index, w: term, b, a: members, x: command) {       # from b to a
    require leader(n) & next(end(n), i) & entry(term(n), end(n), w) & governs(end(n), w, k, b)
    require k <= commit(n)                # the previous change is committed
    require log(n, commit(n), term(n))    # and so is an entry of the leader's own term
    require close(a, b)
    end(n) := i;  emit entry(term(n), i, term(n));  emit holds(i, term(n), x)
    emit governs(i, term(n), i, a)
}
action inherit(n: node, j, i, k: index, w, u: term, a: members) {
    require entry(term(n), j, w) & next(j, i) & entry(term(n), i, u)
    require plain(i, u) & governs(j, w, k, a)
    emit governs(i, u, k, a)
}
action send(n: node, i: index, u: term) {
    require leader(n) & log(n, i, u)
    emit entry(term(n), i, u);  emit decided(term(n), commit(n))
}
action store(n: node, j, i: index, w, u: term) {
    require !candidate(n)
    require matches(n, j, w) & next(j, i) & entry(term(n), i, u) & !log(n, i, u) & commit(n) < i
    log(n, K, T) := log(n, K, T) & K < i | K = i & T = u
    last(n) := i;  last_term(n) := u
}
action acknowledge(n: node, i: index, u: term) {
    require entry(term(n), i, u) & (log(n, i, u) | i <= commit(n))
    emit stored(n, term(n), i)
}

# Commitment. A leader counts among the last members that it has proposed.
action decide(n: node, i, k: index, w: term, a: members) {
    require leader(n) & entry(term(n), end(n), w) & governs(end(n), w, k, a)
    require commit(n) < i & log(n, i, term(n)) & majority(a) M. stored(M, term(n), i)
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

# Snapshots and restarts.
action compact(n: node, i: index) {
    require i <= done(n)
    log(n, K, T) := log(n, K, T) & i <= K
}
action install(n: node, i: index, u: term) {
    require !candidate(n)
    require entry(term(n), i, u) & decided(term(n), i) & !log(n, i, u) & commit(n) < i
    require reached(i)
    log(n, K, T) := K = i & T = u
    last(n) := i;  last_term(n) := u;  commit(n) := i;  done(n) := i
}
action forget(n: node, i: index, u: term) {
    require i <= done(n) & log(n, i, u)
    commit(n) := i;  done(n) := i
}

# The ghosts record the past for the safety properties. No action depends on them.
before apply {
    was_applied(i) := true;  applied_in(term(n), i, x) := true
    repeated(n, i) := includes(n, i);  includes(n, i) := true
}
before install { includes(n, I) := I <= i }
before forget { includes(n, I) := I <= i }
