# PBFT's replies to ordered requests, for any number of replicas and requests.
# Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI 1999, §4.1.
#
# pbft.spec shows that all honest replicas execute the same batches in the same order. This page
# begins there. Whatever has no comment is explained in pbft.spec.

sort node
sort request                              # with its client, its id and its operation
sort reply

immutable relation honest(node)
quorum answers                            # any f + 1 replicas
axiom [answers_include_honest] !answers M. !honest(M)

# One store that executes the committed batches in their order gives this reply to the request.
immutable relation gives(request, reply)
# The reply says that the request's id is forgotten, or belongs to another operation.
immutable relation declines(reply)

fact result(request, reply)               # a replica has executed the request, and recorded this
fact answer(node, request, reply)
fact returned(request, reply)

safety [replies_are_results] returned(R, X) -> gives(R, X) | declines(X)

action execute(n: node, r: request, x: reply) {
    require gives(r, x)
    emit result(r, x)
}
action reply(n: node, r: request, x: reply) {         # at once, or again from its record
    require result(r, x) | declines(x)
    emit answer(n, r, x)
}
action believe(n: node, r: request, x: reply) {
    require answers M. answer(M, r, x)
    emit returned(r, x)
}
action lie(n: node, r: request, x: reply) {
    require !honest(n)
    emit answer(n, r, x)
}
