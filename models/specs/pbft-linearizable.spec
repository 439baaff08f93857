# PBFT as its clients see it: each ordered request is linearizable.
# Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI 1999, §4.1.

include "pbft"

# The log has the requests of each committed batch in their order, and then a no-op for its end.
ordered sort command                      # 0 is that no-op
sort index                                # a sequence number with a place in its batch
immutable function sequence_at(index): sequence
immutable function command_at(digest, index): command
definition in_log(i: index, c: command) =
    exists D. committed(sequence_at(i), D) & c = command_at(D, i)

include "linearizable"

quorum answers                            # any f + 1 replicas
axiom [answers_include_honest] !answers M. !honest(M)

fact answer(node, command, result)
fact returned(command, result)

safety [replies_are_results] returned(C, R) -> took(C, R)

action reply(n: node, c: command, r: result) {
    require told(c, r)
    emit answer(n, c, r)
}
action believe(n: node, c: command, r: result) {
    require answers M. answer(M, c, r)
    emit returned(c, r)
}
action mislead(n: node, c: command, r: result) {
    require !honest(n)
    emit answer(n, c, r)
}
