# Raft with changes of the members, as its clients see it: each command is linearizable.

include "raft-members"

definition in_log(i: index, c: command) = applied(i, c)

include "linearizable"
