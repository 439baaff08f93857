# Three-phase commit (Skeen, 1981), with crashes and timeouts but no termination protocol.
sort node
sort participant_state = {working, prepared, precommitted, committed, aborted}
sort coordinator_state = {start, collecting, precommitting, done_commit, done_abort}
immutable constant coordinator: node
local function state(node): participant_state
local function stage(node): coordinator_state
local relation yes_from(node, node)
local relation ack_from(node, node)
local relation down(node)
fact can_commit
fact yes(node)
fact no(node)
fact pre_commit
fact ack(node)
fact do_commit
fact do_abort
definition leads(c: node, s: coordinator_state) = c = coordinator & !down(c) & stage(c) = s
safety [atomic] !(state(N) = committed & state(M) = aborted)
safety [valid] state(N) = committed -> !no(M)
safety [no_gap] state(N) = committed -> state(M) = precommitted | state(M) = committed
action begin(c: node) { require leads(c, start);  stage(c) := collecting;  emit can_commit }
action vote_yes(n: node) {
    require !down(n) & state(n) = working & can_commit
    state(n) := prepared;  emit yes(n)
}
action give_up(n: node) { require !down(n) & state(n) = working;  state(n) := aborted;  emit no(n) }
action on_yes(c, n: node) { require leads(c, collecting) & yes(n);  yes_from(c, n) := true }
action send_abort(c: node) {        # on a "no" or a timeout
    require leads(c, collecting)
    stage(c) := done_abort;  emit do_abort
}
action send_precommit(c: node) {
    require leads(c, collecting) & yes_from(c, N)
    stage(c) := precommitting;  emit pre_commit
}
action on_precommit(n: node) {
    require !down(n) & state(n) = prepared & pre_commit
    state(n) := precommitted;  emit ack(n)
}
action on_ack(c, n: node) { require leads(c, precommitting) & ack(n);  ack_from(c, n) := true }
action send_commit(c: node) {
    require leads(c, precommitting) & ack_from(c, N)
    stage(c) := done_commit;  emit do_commit
}
action on_commit(n: node) { require !down(n) & do_commit;  state(n) := committed }
action on_abort(n: node) { require !down(n) & do_abort;  state(n) := aborted }
action crash(n: node) { down(n) := true;  yes_from(n, M) := false;  ack_from(n, M) := false }
action recover(n: node) { require down(n);  down(n) := false }
