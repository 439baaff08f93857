# At-most-once execution, for any number of callers, clients, requests, retries and crashes.
# Lee et al., "Implementing Linearizability at Large Scale and Low Latency" (RIFL), 2015, §3.
#
# A caller cannot tell a lost request from a lost answer, so it must send its request again. The
# server therefore records each result under the request's id, and answers a copy from that record.
# The hard part is to free the records without forgetting that their requests were executed.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".

sort node
sort client
sort id                                       # of a request: a client, and a serial of that client
sort call                                     # several calls, at any callers, may carry one request
sort operation
sort result                                   # to decline an operation is a result too
ordered sort serial
ordered sort state                            # of the service; ordered only so that it begins as 0

immutable constant server: node
immutable function client(id): client
immutable function serial(id): serial
immutable relation step(state, operation, state, result)    # what an operation does

# The content of each call. An answer names only its call, so no two calls may have the same name.
immutable function id_of(call): id
immutable function operation_of(call): operation
immutable function mark_of(call): serial      # the client has all its results before this serial

local relation pending(node, call, id, operation, serial)   # at a caller, in memory
local function state(node): state                           # at the server, on disk
local relation record(node, id, operation, result)
local function floor(node, client): serial    # the records before this serial are freed

fact request(call, id, operation)
fact acknowledged(client, ..serial)           # the mark that a request carries
fact executed(id, operation, result)
fact done(call, result)                       # the three answers of the server
fact conflict(call)
fact too_old(call)
fact returned(call, result)                   # the same three, as the application is told them
fact returned_conflict(call)
fact returned_too_old(call)

ghost relation asked(id, operation)           # some application has made this request
ghost relation released(id)                   # its client has made a call with a later mark
ghost relation repeated(id)                   # the id was executed a second time
# No request is executed twice, and none that nobody has made.
safety [at_most_once] !repeated(I)
safety [only_if_asked] executed(I, O, R) -> asked(I, O)
# Every call of a request that returns a result returns that of the one execution.
safety [own_result] returned(C, R) -> executed(id_of(C), operation_of(C), R)
# A request that is refused because another has its id is not executed, then or later.
safety [conflict_is_final] returned_conflict(C) -> !executed(id_of(C), operation_of(C), R)
# A result is kept until its client has said that it has it.
safety [kept_until_acknowledged] returned_too_old(C) -> released(id_of(C))

# A caller accepts a call, and remembers it until it ends.
action begin(n: node, c: call, i: id, o: operation, s: serial) {
    require i = id_of(c) & o = operation_of(c) & s = mark_of(c)
    pending(n, c, i, o, s) := true
}
# It sends the request, as often as it likes. Every attempt has the same id.
action attempt(n: node, c: call, i: id, o: operation, s: serial) {
    require pending(n, c, i, o, s)
    emit request(c, i, o);  emit acknowledged(client(i), s)
}

# The server executes a request of which it has no record, and cannot have had one (§3.2). The
# effect and the record are one write to its disk, so that a crash keeps both or neither.
action execute(n: node, c: call, i: id, o: operation, t: state, r: result) {
    require n = server & request(c, i, o) & step(state(n), o, t, r)
    require !record(n, i, P, R) & floor(n, client(i)) <= serial(i)
    state(n) := t;  record(n, i, o, r) := true
    emit executed(i, o, r);  emit done(c, r)
}
# It answers a copy with the recorded result, whatever its state has become since.
action repeat(n: node, c: call, i: id, o: operation, r: result) {
    require request(c, i, o) & record(n, i, o, r)
    emit done(c, r)
}
# It refuses a request whose id was used for another operation.
action refuse_conflict(n: node, c: call, i: id, o, p: operation, r: result) {
    require request(c, i, o) & record(n, i, p, r) & p != o
    emit conflict(c)
}
# It frees the records that a client has acknowledged (§3.3). Copies of those requests may still be
# in the network, so one number takes the place of all their records.
action free(n: node, k: client, s: serial) {
    require acknowledged(k, s) & floor(n, k) < s
    record(n, I, O, R) := record(n, I, O, R) & (client(I) = k -> s <= serial(I))
    floor(n, k) := s
}
# It cannot tell whether a request below that number was executed, and says so.
action refuse_too_old(n: node, c: call, i: id, o: operation) {
    require request(c, i, o) & serial(i) < floor(n, client(i))
    emit too_old(c)
}

# The answer to any attempt ends the call.
definition waits(n: node, c: call) = exists I, O, S. pending(n, c, I, O, S)
action return_result(n: node, c: call, r: result) {
    require waits(n, c) & done(c, r)
    pending(n, c, I, O, S) := false;  emit returned(c, r)
}
action return_conflict(n: node, c: call) {
    require waits(n, c) & conflict(c)
    pending(n, c, I, O, S) := false;  emit returned_conflict(c)
}
action return_too_old(n: node, c: call) {
    require waits(n, c) & too_old(c)
    pending(n, c, I, O, S) := false;  emit returned_too_old(c)
}
# So does the last timeout, or a crash. The request may have been executed, or be executed later.
action give_up(n: node, c: call) { pending(n, c, I, O, S) := false }

# The ghosts record the past for the safety properties. No action depends on them.
before begin {
    asked(id_of(c), operation_of(c)) := true
    released(I) := released(I) | client(I) = client(id_of(c)) & serial(I) < mark_of(c)
}
before execute { repeated(i) := exists O, R. executed(i, O, R) }
