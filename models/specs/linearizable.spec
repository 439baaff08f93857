# A replicated state machine with client sessions and snapshots, on top of any log.
# Ongaro, "Consensus: Bridging Theory and Practice", 2014, §6.3, and Herlihy and Wing,
# "Linearizability: A Correctness Condition for Concurrent Objects", 1990.
#
# The specification that includes this one declares the sorts `command` and `index`, and defines
# `in_log(i, c)`: the log has the command c at the index i, for good. A command is an operation with
# its request id, so a retry is the same command. The log may have it at many indexes.

ordered sort data                         # the state of the application
ordered sort result                       # 0 stands for none
ordered sort state                        # that of a replica: data, sessions and a place in the log

# The application: a command changes the data, and has a result.
immutable relation does(data, command, data)
immutable function outcome(data, command): result
immutable relation is_called(command)     # some client calls it

# Replicas begin in the state 0. How sessions are stored, and when they expire, is left open.
immutable function content(state): data
immutable function cursor(state): index           # the next command is at this index
immutable function kept(state, command): result   # the result that is recorded for a retry
immutable relation bars(state, command)           # the request id is used, or has expired
immutable relation becomes(state, command, state)
axiom [no_sessions_at_first] kept(0, C) = 0
axiom [deterministic] becomes(S, C, T) & becomes(S, C, U) -> T = U
axiom [bars_stay] becomes(S, C, T) & bars(S, D) -> bars(T, D)
definition keeps_at_most(t: state, c: command, r: result) = kept(t, c) = r | kept(t, c) = 0
axiom [own_record_only] becomes(S, C, T) & D != C -> keeps_at_most(T, D, kept(S, D))

local function state(node): state

fact invoked(command)                     # a client has made the call
fact image(state)                         # a replica has been in this state, so it may be copied
fact told(command, result)                # a replica has given this reply

ghost constant now: data                  # one copy of the data, which no node holds
ghost relation took(command, result)      # the command has changed that copy, with this result
ghost relation twice                      # some command has done so again
ghost relation astray                     # some change of that copy was not its command's

init { emit image(0);  now := content(0) }

# Linearizability: a command takes effect on one copy at one instant, after its call and before any
# reply, and each reply is its result at that instant.
safety [invoked_first] took(C, R) -> invoked(C) & is_called(C)
safety [one_instant] !twice
safety [one_copy] !astray
safety [results_are_true] told(C, R) -> took(C, R)

definition goes_on(s: state, c: command, t: state) = in_log(cursor(s), c) & becomes(s, c, t)

action invoke(n: node, c: command) {
    require is_called(c)
    emit invoked(c)
}
action perform(n: node, c: command, t: state) {       # a new command
    require goes_on(state(n), c, t) & invoked(c) & !bars(state(n), c) & bars(t, c)
    require does(content(state(n)), c, content(t))
    require keeps_at_most(t, c, outcome(content(state(n)), c))
    state(n) := t;  emit image(t)
}
action pass(n: node, c: command, t: state) {          # a retry, a refused command, or a no-op
    require goes_on(state(n), c, t) & content(t) = content(state(n))
    require keeps_at_most(t, c, kept(state(n), c))
    state(n) := t;  emit image(t)
}
action restore(n: node, s: state) {                   # from a snapshot, its own or another's
    require image(s)
    state(n) := s
}
action tell(n: node, c: command) {                    # at once, or again for a retry
    require kept(state(n), c) != 0
    emit told(c, kept(state(n), c))
}

# The instant of a command is that at which the first replica performs it.
before perform {
    if !image(t) {
        twice := twice | exists R. took(c, R)
        astray := astray | !does(now, c, content(t))
        took(c, outcome(now, c)) := true;  now := content(t)
    }
}
