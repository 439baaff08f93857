sort node
ordered sort term
axiom [endless] exists U: term. T < U
local relation done(node)
safety [never_done] !done(N)
action finish(n: node) { done(n) := true }
