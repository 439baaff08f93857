# PBFT with view changes and checkpoints, for any number of replicas, views and sequence numbers.
# Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI 1999, §4.2 to §4.4.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is a signed
# statement, or follows from some. It stays true forever, and any node may learn it at any time or
# never. A variable in upper case means "for all". Relations begin as false, and functions as 0.

sort node
sort digest                                       # of a batch of requests
ordered sort view
ordered sort sequence

# With 3f + 1 replicas of which at most f lie, any 2f + 1 are a quorum of each kind.
immutable relation honest(node)
quorum prepares
quorum commits
quorum view_changes
quorum checkpoints
axiom [prepares_meet] any prepares meets any prepares in M. honest(M)
axiom [commits_meet_view_changes] any commits meets any view_changes in M. honest(M)
axiom [commits_meet] any commits meets any commits in M. honest(M)
axiom [checkpoints_meet] any checkpoints meets any checkpoints in M. honest(M)

local function view(node): view
local function low(node): sequence                # the low watermark
local function last(node): sequence               # the last one that its state includes
local relation accepted(node, sequence, digest)   # in the current view
local relation prepared(node, sequence, view)     # the view of its latest certificate

fact prepare(node, view, sequence, digest)        # or, from the primary, a pre-prepare
fact certificate(view, sequence, digest)
fact commit(node, view, sequence, digest)
fact committed(sequence, digest)
fact executed(node, sequence, digest)
fact checkpoint(node, sequence)
fact stable(sequence)
fact lacks(node, view, sequence, view..)          # a view change has no certificate this recent
fact ends(node, view, sequence..)                 # a view change has none from this number on
fact free(view, sequence..)                       # a view may assign these numbers to any batch

init { emit free(0, 0) }

definition was_executed(s: sequence) = exists M, D. honest(M) & executed(M, s, D)

safety [agreement] honest(N) & honest(M) & executed(N, S, D) & executed(M, S, E) -> D = E
safety [unique_certificates] certificate(V, S, D) & certificate(V, S, E) -> D = E
safety [nothing_skipped] honest(N) & 0 < S & (S <= last(N) | S <= low(N)) -> was_executed(S)
safety [nothing_undone] executed(N, S, D) -> S <= last(N)

# View changes (§4.4). A view change says nothing of the numbers up to its sender's checkpoint.
definition is_open(n: node, s: sequence) = low(n) < s & !(exists D. accepted(n, s, D))
definition none_since(n: node, s: sequence, u: view) =
    view_changes M. lacks(M, view(n), s, u) | ends(M, view(n), s)

action advance(n: node, v: view) {
    require view(n) < v
    view(n) := v;  accepted(n, S, D) := false
}
action report(n: node, s: sequence, u: view) {
    require low(n) < s & (prepared(n, s, V) -> V < u)
    emit lacks(n, view(n), s, u)
}
action report_end(n: node, s: sequence) {
    require low(n) < s & (prepared(n, S, V) -> S < s)
    emit ends(n, view(n), s)
}
action carry(n: node, s: sequence, d: digest, u, w: view) {   # the certificate of the highest view
    require is_open(n, s) & certificate(u, s, d) & next(u, w) & none_since(n, s, w)
    accepted(n, s, d) := true;  emit prepare(n, view(n), s, d)
}
action begin(n: node, s: sequence) {
    require view_changes M. ends(M, view(n), s)
    emit free(view(n), s)
}

# Normal operation (§4.2). Any node may propose: who does so matters only for liveness.
action accept(n: node, s: sequence, d: digest) {              # a new batch, or null in a gap
    require is_open(n, s) & (free(view(n), s) | none_since(n, s, 0))
    accepted(n, s, d) := true;  emit prepare(n, view(n), s, d)
}
action certify(n: node, v: view, s: sequence, d: digest) {
    require prepare(n, v, s, d) & prepares M. prepare(M, v, s, d)
    emit certificate(v, s, d)
}
action confirm(n: node, s: sequence, d: digest) {
    require certificate(view(n), s, d)
    prepared(n, s, V) := V = view(n);  emit commit(n, view(n), s, d)
}
action decide(n: node, v: view, s: sequence, d: digest) {
    require commit(n, v, s, d) & commits M. commit(M, v, s, d)
    emit committed(s, d)
}
action execute(n: node, s: sequence, d: digest) {
    require next(last(n), s) & committed(s, d)
    last(n) := s;  emit executed(n, s, d);  emit checkpoint(n, s)
}

# Checkpoints and state transfer (§4.3).
action stabilise(n: node, s: sequence) {
    require checkpoint(n, s) & checkpoints M. checkpoint(M, s)
    emit stable(s)
}
action install(n: node, s: sequence) {
    require stable(s) & last(n) < s
    last(n) := s;  emit checkpoint(n, s)
}
action discard(n: node, s: sequence) {
    require stable(s) & low(n) < s
    low(n) := s
    accepted(n, S, D) := accepted(n, S, D) & s < S
    prepared(n, S, V) := prepared(n, S, V) & s < S
}

# A node that is not honest signs anything, but only in its own name.
action lie(n: node, v, u: view, s: sequence, d: digest) {
    require !honest(n)
    emit prepare(n, v, s, d);  emit commit(n, v, s, d);  emit checkpoint(n, s)
    emit lacks(n, v, s, u);  emit ends(n, v, s)
}
