# Paxos for one key, with the collection of its tombstones, for any number of nodes and ballots.
# Lamport, "Paxos Made Simple", 2001, §2.2; Rystsov, "CASPaxos", 2018, §2.2 and §3.1.
#
# Only transactions write the key, and its replicas are fixed. A *call* is one transaction, with all
# the commands that share it. A version is named by the ballot that made it, and 0 is "no version".
# A collection has a stamp too. Facts are what messages have said.

sort node
ordered sort stamp
ordered sort call                         # the calls of one node, in the order in which they run
sort answer                               # a value, or a completion record
sort content

quorum majority
immutable relation replica(node)
immutable function owner(stamp): node
immutable relation yields(stamp, stamp)   # a version, and what a call has made of it
immutable relation names(stamp, stamp)    # a version's lineage has this version as an ancestor,
immutable relation admits(stamp, stamp)   # or does not rule it out
immutable function horizon(stamp): stamp  # the collections before the first ancestor of a version
immutable relation says(stamp, answer)
immutable constant nothing: answer        # what a tombstone says
axiom [majorities_meet] any majority meets any majority in M. replica(M)
axiom [absent] says(0, R) <-> R = nothing
# A new version inherits the lineage of the old one, and knows nothing of what was collected.
axiom [ancestors] yields(S, V) & names(V, P) -> P = V | S != 0 & names(S, P)
axiom [inherited] yields(S, V) & (P = V | admits(S, P)) -> admits(V, P)
axiom [beyond] P < horizon(V) -> admits(V, P)

local function cell(node): stamp          # a replica: the version that it stores,
local function promised(node): stamp
local function voted(node): stamp         # the ballot that it accepted last,
local function open(node): stamp          # and that ballot's version, while it is newer than `cell`
local function fence(node): stamp
local function swept(node): stamp
local relation collecting(node, stamp)
local function call(node): call           # a coordinator
local relation active(node)
local relation attempt(node, stamp)       # the versions that the active call has made
local function spent(node): stamp         # no ballot up to this one will propose again
local relation proposing(node)            # the active call has proposed in the ballot `spent`

fact promise(node, stamp, stamp..)        # for a ballot, with an upper bound on `voted`
fact unfinished(stamp, stamp, stamp)      # some promise for a ballot has this `voted` and `open`,
fact settled(stamp, stamp, stamp.., stamp..)    # or no `open`, with bounds on `cell` and `swept`
fact proposed(stamp, stamp)               # a ballot and its version
fact holds(stamp, content)
fact vote(node, stamp)
fact decided(stamp, stamp)
fact as_of(stamp, ..stamp)                # a chosen version, and the collections that it outlasts
fact asks(stamp, stamp)                   # a collection wants to remove this tombstone,
fact spares(stamp)                        # or leaves the key alone
fact idle(node, stamp)                    # the key is not in use at this replica
fact collected(stamp, stamp)
fact told(node, call, answer)
fact applied(node, call)
fact unapplied(node, call)                # the call has changed nothing, and never will

# A coordinator (phase 2a). The majority that has promised b has accepted no ballot later than a.
definition leads(n: node, b, a: stamp) =
    active(n) & owner(b) = n & spent(n) < b & majority M. promise(M, b, a)
# Nothing is left to finish, and s is the newest version. If there is none, then no attempt of the
# call can have been chosen, deleted and collected.
definition finds(n: node, b, a, s: stamp) = (s = 0 | as_of(s, b))
    & ((exists V. unfinished(b, a, V) & V <= s) | exists W. settled(b, a, s, W)
        & (s != 0 | forall P. attempt(n, P) -> W <= P))
# No attempt of the call is among the ancestors of s.
definition is_without_attempts(n: node, s: stamp) = forall P. attempt(n, P) -> s < P | !admits(s, P)

action begin(n: node, c: call) {
    require !active(n) & call(n) < c
    call(n) := c;  active(n) := true;  attempt(n, P) := false;  proposing(n) := false
}
action change(n: node, b, a, s: stamp, x: content) {
    require leads(n, b, a) & finds(n, b, a, s) & s < b & yields(s, b)
    require is_without_attempts(n, s)
    require s = 0 -> settled(b, a, s, horizon(b))
    emit proposed(b, b);  emit holds(b, x)
    spent(n) := b;  proposing(n) := true;  attempt(n, b) := true
}
action keep(n: node, b, a, s: stamp) {  # even a read proposes, to defeat what it did not see
    require leads(n, b, a) & finds(n, b, a, s)
    emit proposed(b, s);  spent(n) := b;  proposing(n) := true
}
action finish(n: node, b, a, v: stamp) {
    require leads(n, b, a) & unfinished(b, a, v)
    emit proposed(b, v);  spent(n) := b;  proposing(n) := true
}

# A replica (phases 1b and 2b). Its fence is a promise too.
definition allows(n: node, b: stamp) = promised(n) <= b & fence(n) <= b

action prepare(n: node, b: stamp) {
    require replica(n) & allows(n, b)
    emit promise(n, b, voted(n));  emit as_of(cell(n), b)
    if open(n) = 0 { emit settled(b, voted(n), cell(n), swept(n)) }
    else { emit unfinished(b, voted(n), open(n)) }
    promised(n) := b
}
action accept(n: node, b, v: stamp) {
    require replica(n) & allows(n, b) & proposed(b, v)
    emit vote(n, b);  promised(n) := b;  voted(n) := b
    if cell(n) < v { open(n) := v } else { open(n) := 0 }
}

# A chosen version spreads by commits, by read repair and by anti-entropy.
action decide(n: node, b, v: stamp) {
    require proposed(b, v) & majority M. vote(M, b)
    emit decided(b, v);  emit as_of(v, b)
}
action offer(n: node) { require replica(n);  emit as_of(cell(n), fence(n)) }
action store(n: node, v: stamp) {
    require cell(n) < v
    require as_of(v, swept(n)) | as_of(v, 0) & (cell(n) != 0 | swept(n) <= v)
    cell(n) := v
    if open(n) <= v { open(n) := 0 }
}

# What a client is told.
definition has_decided(n: node, v: stamp) = proposing(n) & decided(spent(n), v)

action tell(n: node, v: stamp, r: answer) {
    require has_decided(n, v) & says(v, r)
    emit told(n, call(n), r)
}
action confirm(n: node, v, p: stamp) {
    require attempt(n, p) & decided(spent(n), v) & v != 0 & names(v, p)
    emit applied(n, call(n))
}
action deny(n: node) {
    require active(n)
    require (forall P. !attempt(n, P)) | exists V. has_decided(n, V) & is_without_attempts(n, V)
    emit unapplied(n, call(n));  active(n) := false;  attempt(n, P) := false;  proposing(n) := false
}
action end(n: node) {                     # after an answer, by a timeout, or by a crash
    active(n) := false;  attempt(n, P) := false;  proposing(n) := false
}
action skip(n: node, b: stamp) {
    require spent(n) < b
    spent(n) := b;  proposing(n) := false
}

# A collection (Rystsov, §3.1). All replicas store the tombstone and refuse what is older. Only then
# does any of them forget the key.
action ask(n: node, u: stamp) {
    require owner(u) = n & fence(n) < u
    emit asks(u, cell(n));  fence(n) := u;  collecting(n, u) := true
}
action raise(n: node, u: stamp) {
    require fence(n) < u & (spares(u) | exists T. asks(u, T) & T <= cell(n))
    fence(n) := u
}
action report(n: node, u: stamp) {
    require spares(u) | fence(n) = u & asks(u, cell(n)) & promised(n) < u & open(n) = 0
    emit idle(n, u)
}
action collect(n: node, u, t: stamp) {
    require collecting(n, u) & asks(u, t) & t < u & says(t, nothing)
    require replica(M) -> idle(M, u)
    emit collected(u, t);  collecting(n, u) := false
}
action spare(n: node, u: stamp) {
    require collecting(n, u)
    emit spares(u);  collecting(n, u) := false
}
action sweep(n: node, u: stamp) {         # also for the sake of other keys
    require swept(n) < u
    swept(n) := u
}
action remove(n: node, u: stamp) {
    require collected(u, cell(n)) & u <= swept(n)
    cell(n) := 0
}
action free(n: node, u, t: stamp) {
    require replica(n) & collected(u, t) & promised(n) < u
    promised(n) := 0;  voted(n) := 0
}

# The history of the key, which no node can read.
ghost constant current: stamp
ghost relation chosen(stamp)
ghost relation replaced(stamp, stamp)     # the second version was `current` right after the first
ghost relation during(node, call, answer) # `current` has said this since the call began
ghost relation made(node, call, stamp)
ghost relation changed(node, call)        # a version that the call made is chosen

# A call that finds no version may in truth follow a tombstone, which has been collected.
definition follows(p, v: stamp) = yields(p, v) | says(p, nothing) & yields(0, v)

init { chosen(0) := true }
before begin { during(n, c, R) := says(current, R) }
before change { made(n, call(n), b) := true }
before decide {
    if current < v {
        changed(N, C) := changed(N, C) | made(N, C, v)
        during(N, C, R) := during(N, C, R) | says(v, R)
        chosen(v) := true;  replaced(current, v) := true;  current := v
    }
}

safety [one_chain] (decided(B, V) -> chosen(V)) & (replaced(P, V) -> follows(P, V))
safety [one_content] holds(V, X) & holds(V, Y) -> X = Y
safety [no_resurrection] replica(N) & collected(U, T) & cell(N) != 0 -> T <= cell(N)
safety [answers_are_current] told(N, C, R) -> during(N, C, R)
safety [applied_is_true] applied(N, C) -> changed(N, C)
safety [unapplied_is_true] unapplied(N, C) & made(N, C, V) -> !chosen(V)
safety [at_most_once] made(N, C, V) & made(N, C, W) & chosen(V) & chosen(W) -> V = W
