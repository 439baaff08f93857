# Randomized binary consensus for crash faults (Ben-Or, 1983). The coin is a free choice.
sort node
ordered sort round
sort bit = {zero, one}
sort phase = {ready, reported, proposed}
quorum majority
axiom [meet] any majority meets any majority
immutable function input(node): bit
local function rnd(node): round
local function estimate(node): bit
local function pc(node): phase
fact report(node, round, bit)
fact proposal(node, round, bit)
fact abstain(node, round)           # the proposal "?"
fact decided(node, bit)
init { estimate(N) := input(N) }
safety [agreement] decided(N, V) & decided(M, W) -> V = W
action send_report(n: node) {
    require pc(n) = ready
    pc(n) := reported;  emit report(n, rnd(n), estimate(n))
}
action propose(n: node, v: bit) {
    require pc(n) = reported & majority M. report(M, rnd(n), v)
    pc(n) := proposed;  emit proposal(n, rnd(n), v)
}
action propose_nothing(n, a, b: node) {
    require pc(n) = reported & report(a, rnd(n), zero) & report(b, rnd(n), one)
    pc(n) := proposed;  emit abstain(n, rnd(n))
}
action decide(n: node, v: bit) {
    require pc(n) = proposed & majority M. proposal(M, rnd(n), v)
    emit decided(n, v)
}
action adopt(n, m: node, v: bit, r: round) {
    require pc(n) = proposed & proposal(m, rnd(n), v) & next(rnd(n), r)
    estimate(n) := v;  rnd(n) := r;  pc(n) := ready
}
action flip(n: node, coin: bit, r: round) {
    require pc(n) = proposed & next(rnd(n), r)
    require majority M. abstain(M, rnd(n))
    estimate(n) := coin;  rnd(n) := r;  pc(n) := ready
}
