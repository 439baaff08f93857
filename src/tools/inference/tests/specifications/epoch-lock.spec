# A lock passed around with epochs (the lock service of IronFleet, Hawblitzel and others, 2015).
sort node
ordered sort epoch
immutable constant first: node
immutable constant start: epoch
axiom [start_positive] 0 < start
local function current(node): epoch
local relation held(node)
fact transfer(epoch, node)
fact locked(epoch, node)
init {
    held(first) := true
    current(first) := start
}
safety [one_per_epoch] locked(E, N) & locked(E, M) -> N = M
safety [mutex] held(N) & held(M) -> N = M
action grant(n, to: node, e: epoch) {
    require held(n) & next(current(n), e)
    held(n) := false
    emit transfer(e, to)
}
action accept(n: node, e: epoch) {
    require transfer(e, n) & !held(n) & current(n) < e
    held(n) := true;  current(n) := e
    emit locked(e, n)
}
