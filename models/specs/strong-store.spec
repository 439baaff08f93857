# Paxos for one key under a leader, for any number of nodes, terms, versions and commands.
# Lamport, "The Part-Time Parliament", 1998, §2.3, with one ballot for many writes as in §3.1.
# Each write is made from the one before it, as in Rystsov, "CASPaxos", 2018, §2.2.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never.
# A variable in upper case means "for all". Relations begin as false, and functions as 0.

sort node
sort value
sort command                                  # one call of a client
sort reply
ordered sort term
ordered sort stamp                            # names a version of the key
ordered sort round                            # tells the requests of one node apart

quorum majority
immutable function term_of(stamp): term
immutable constant absent: value
immutable relation does(command, value, value, reply)     # turns the first value into the second
immutable relation client_calls(command)      # the calls that clients make
axiom [majorities_meet] any majority meets any majority
axiom [terms_order_stamps] term_of(0) = 0 & (A <= S -> term_of(A) <= term_of(S))

local function term(node): term
local relation voted(node, node)              # in the current term
local relation candidate(node)
local relation leader(node)
local function held(node): stamp              # the version on disk
local function last(node): round              # no round up to this one will begin again
local relation open(node, round, command)     # the round has offered no version yet

fact vote(node, term, node)
fact version(stamp, value)
fact made(stamp, stamp)                       # the first version was made from the second
fact wrote(command, reply, stamp)             # the command made this version
fact asks(node, round, term)
fact report(node, node, round, stamp..)       # the first node holds no later version than this
fact offers(node, round, stamp)
fact accepted(node, node, round)              # the first node has what the second one offered
fact chosen(stamp)                            # a majority has accepted it, and some node knows
fact outcome(node, round, command, reply)     # the reply, if a majority accepts the offer
fact spared(node, round, command)             # the round does not write for its command
fact told(command, reply)                     # the reply has left for the client

# Real time. A version is timely if no later one was chosen before the command's first round.
ghost constant latest: stamp                  # the latest chosen version
ghost relation timely(command, stamp)

init { emit version(0, absent);  emit chosen(0) }

safety [one_value] version(S, X) & version(S, Z) -> X = Z
safety [one_chain] made(S, A) -> A < S & (chosen(B) -> B <= A | S <= B)
safety [writes_follow] wrote(C, Y, S) & version(S, Z)
    -> exists A, X. made(S, A) & version(A, X) & does(C, X, Z, Y)
safety [nothing_invented] wrote(C, Y, S) -> client_calls(C)
safety [copies_follow] made(S, A) & version(S, Z) -> version(A, Z) | exists C, Y. wrote(C, Y, S)
safety [writes_are_timely] wrote(C, Y, S) & chosen(S) -> timely(C, S)
safety [replies_are_current] told(C, Y) -> exists S. chosen(S) & timely(C, S)
    & (wrote(C, Y, S) | exists X. version(S, X) & does(C, X, X, Y))

# Terms. The votes of a majority make a node the leader of its term.
action restart(n: node) { candidate(n) := false;  leader(n) := false;  open(n, R, C) := false }
action advance(n: node, t: term) {
    require term(n) < t
    term(n) := t;  voted(n, M) := false;  candidate(n) := false;  leader(n) := false
}
action campaign(n: node, t: term) {
    require term(n) < t
    term(n) := t;  voted(n, M) := M = n;  candidate(n) := true;  leader(n) := false
    emit vote(n, t, n)
}
action grant(n, m: node) {
    require voted(n, M) -> M = m
    voted(n, m) := true;  emit vote(n, term(n), m)
}
action win(n: node) {
    require candidate(n)
    require majority M. vote(M, term(n), n)
    candidate(n) := false;  leader(n) := true
}

# Every node answers the requests of its own term, and may keep any later version.
action answer(n, m: node, r: round) {
    require asks(m, r, term(n))
    emit report(n, m, r, held(n))
}
action keep(n: node, s: stamp, x: value) {
    require version(s, x) & held(n) < s
    held(n) := s
}
action accept(n, m: node, r: round, s: stamp) {
    require offers(m, r, s) & term_of(s) = term(n) & s <= held(n)
    emit accepted(n, m, r)
}

# The first phase. A command that changes nothing in a chosen version needs no second phase.
action abandon(n: node, r: round, c: command) {
    require open(n, r, c)
    open(n, r, c) := false;  emit spared(n, r, c)
}
action begin(n: node, r: round, c: command) {
    require last(n) < r & client_calls(c)
    last(n) := r;  open(n, r, c) := true;  emit asks(n, r, term(n))
}
action skip(n: node, r: round) { require last(n) < r;  last(n) := r }
action read(n: node, r: round, c: command, s: stamp, x: value, y: reply) {
    require open(n, r, c) & chosen(s) & version(s, x) & does(c, x, x, y)
    require majority M. report(M, n, r, s)
    emit told(c, y)
}

# The second phase. A leader builds on its own last version, or on the newest of a majority (B3).
definition is_new(n: node, s: stamp) = leader(n) & term_of(s) = term(n) & held(n) < s
definition is_base(n: node, a: stamp) = held(n) <= a
    & (term_of(a) = term(n) | exists R. asks(n, R, term(n)) & majority M. report(M, n, R, a))

action write(n: node, r: round, c: command, a, s: stamp, x, z: value, y: reply) {
    require open(n, r, c) & version(a, x) & is_base(n, a) & is_new(n, s) & a < s & does(c, x, z, y)
    held(n) := s;  open(n, r, c) := false;  emit version(s, z);  emit made(s, a)
    emit wrote(c, y, s);  emit offers(n, r, s);  emit outcome(n, r, c, y)
}
action copy(n: node, a, s: stamp, x: value) {             # finishes an earlier leader's write
    require version(a, x) & is_base(n, a) & is_new(n, s) & a < s
    held(n) := s;  emit version(s, x);  emit made(s, a)
}
action confirm(n: node, r: round, c: command) {           # offers the leader's version as it is
    require open(n, r, c) & leader(n) & term_of(held(n)) = term(n)
    open(n, r, c) := false;  emit offers(n, r, held(n));  emit spared(n, r, c)
}
action observe(n: node, r: round, c: command, s: stamp, x: value, y: reply) {
    require spared(n, r, c) & offers(n, r, s) & version(s, x) & does(c, x, x, y)
    emit outcome(n, r, c, y)
}
action decide(n: node, r: round, s: stamp) {
    require offers(n, r, s) & majority M. accepted(M, n, r)
    emit chosen(s)
}
action tell(n: node, r: round, c: command, s: stamp, y: reply) {
    require outcome(n, r, c, y) & offers(n, r, s) & chosen(s) & majority M. accepted(M, n, r)
    emit told(c, y)
}

# The ghosts of real time. No node can read them.
before begin { timely(c, S) := timely(c, S) | latest <= S }
before decide { if latest < s { latest := s } }
