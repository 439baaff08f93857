# Authenticated echo broadcast (Cachin, Guerraoui and Rodrigues, 2011, algorithm 3.16), n > 3f.
# Every node may broadcast a numbered series of messages.
sort node
sort message
ordered sort number
immutable relation correct(node)
quorum byzantine                    # more than (n + f) / 2
axiom [meet] any byzantine meets any byzantine in M. correct(M)
local function count(node): number
local relation sent_echo(node, node, number)
local relation echoes(node, node, node, number, message)
local relation done(node, node, number)
fact send(node, number, message)
fact echo(node, node, number, message)          # from, original sender
fact deliver(node, node, number, message)
ghost relation was_broadcast(node, number, message)
safety [consistency] correct(P) & correct(Q) & deliver(P, S, K, X) & deliver(Q, S, K, Y) -> X = Y
safety [integrity] correct(P) & correct(S) & deliver(P, S, K, X) -> was_broadcast(S, K, X)
action broadcast(s: node, k: number, x: message) {
    require next(count(s), k)
    count(s) := k;  emit send(s, k, x)
}
before broadcast { was_broadcast(s, k, x) := true }
action on_send(p, s: node, k: number, x: message) {
    require send(s, k, x) & !sent_echo(p, s, k)
    sent_echo(p, s, k) := true;  emit echo(p, s, k, x)
}
action on_echo(p, q, s: node, k: number, x: message) {
    require echo(q, s, k, x) & !echoes(p, q, s, k, Y)
    echoes(p, q, s, k, x) := true
}
action accept(p, s: node, k: number, x: message) {
    require !done(p, s, k) & byzantine Q. echoes(p, Q, s, k, x)
    done(p, s, k) := true;  emit deliver(p, s, k, x)
}
action forge_send(b: node, k: number, x: message) { require !correct(b);  emit send(b, k, x) }
action forge_echo(b, s: node, k: number, x: message) { require !correct(b);  emit echo(b, s, k, x) }
