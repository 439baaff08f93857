# Leases with fencing tokens, for any number of holders, requests, writes and crashes, and for a
# term of any length. Gray and Cheriton, "Leases", 1989; Kleppmann, "How to do distributed locking".
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".
# Relations begin as false, and functions as 0.

sort node
ordered sort request                      # the ids that a holder gives to its requests
ordered sort token
ordered sort number                       # of a write under one token
ordered sort ticks                        # a duration, on the clock of one node

immutable constant authority: node
immutable constant resource: node

# Each node has a clock of its own. The bound on their drift is that a holder's clock ticks at least
# `short_term` times while the authority's ticks `term` times. Only `one_holder` assumes that bound.
immutable constant term: ticks
immutable constant short_term: ticks
immutable relation clock_runs(node)
immutable function less(ticks): ticks     # one tick less
axiom [counts_down] next(less(D), D) | D = 0 & less(D) = 0

local function issued(node): token        # the authority: the token of the last lease,
local relation lent(node, node)           # its holder, until the term is over,
local function to_wait(node): ticks       # and the least time until then
local function used(node): request        # a holder: the ids up to this one are used up
local function awaited(node): request     # the request that it waits for, or 0,
local function awaited_for(node): ticks   # and the most time that is left of that request's term
local function held(node): token          # the token of the lease that it holds, or 0,
local function held_for(node): ticks      # and the most time that is left of that lease
local function writes(node): number       # the writes that it has begun under that token
local relation writing(node)              # the last of them is not answered yet
local function fence(node): token         # the resource: the token of the last accepted write,
local function last(node): number         # and its number

fact asks(node, request, token)           # names the lease to renew, or 0 for a new one
fact grant(node, request, token)
fact acquired(node, token)                # the holder has told its client so
fact renewed(node, request, token)        # and so it has of a renewal
fact write(node, token, number)
fact accepted(node, token, number)
fact written(token, number)               # the resource's answers
fact fenced(token)
fact done(node, token, number)            # the holder has told its client of the acceptance

# While the clocks keep the bound on their drift, no two nodes hold the lease at once.
ghost relation drifted                    # in some term, the holder's clock was too slow
safety [one_holder] !drifted & 0 < held(N) & 0 < held(M) -> N = M

# Whatever the clocks do, once a later holder has written, no earlier one does: a token belongs to
# one holder, a later lease has a larger token, and the tokens of accepted writes never fall.
ghost relation reissued                   # a new lease got no larger token than an earlier one
ghost relation overtaken                  # a write was accepted after one with a larger token
safety [one_owner] acquired(N, T) & accepted(M, T, K) -> N = M
safety [tokens_rise] !reissued
safety [no_interleaving] !overtaken

# The answers to a renewal and to a write are true.
safety [renewal_is_granted] renewed(N, R, T) -> grant(N, R, T)
safety [done_is_accepted] done(N, T, K) -> accepted(N, T, K)
safety [only_stale_is_fenced] fenced(T) -> T < fence(resource)

# A holder asks for a new lease, or for another term of the one that it holds. It starts its timer
# now, because it will not know when the authority started its own, but only that this was later.
action ask(n: node, r: request, d: ticks) {
    require used(n) < r & d < short_term
    used(n) := r;  awaited(n) := r;  awaited_for(n) := d
    emit asks(n, r, held(n))
}
# The authority grants a new lease, with a new token, unless another node may still hold one.
action lend(n, c: node, r: request, t: token, d: ticks) {
    require n = authority & asks(c, r, 0) & (lent(n, M) -> M = c) & issued(n) < t & term <= d
    issued(n) := t;  lent(n, c) := true;  to_wait(n) := d
    emit grant(c, r, t)
}
# It renews the present lease: the token stays, and the term begins again.
action extend(n, c: node, r: request, d: ticks) {
    require lent(n, c) & asks(c, r, issued(n)) & term <= d
    to_wait(n) := d;  emit grant(c, r, issued(n))
}
# The holder takes up the answer to the request that it is timing. The timer keeps running, so the
# time that the messages took is lost to the holder.
action acquire(n: node, t: token) {
    require asks(n, awaited(n), 0) & grant(n, awaited(n), t)
    held(n) := t;  held_for(n) := awaited_for(n);  awaited(n) := 0;  awaited_for(n) := 0
    emit acquired(n, t)
}
action renew(n: node) {
    require grant(n, awaited(n), held(n))
    emit renewed(n, awaited(n), held(n))
    held_for(n) := awaited_for(n);  awaited(n) := 0;  awaited_for(n) := 0
}

# A holder may give up a request or its lease at any time: by a timeout, a refusal or a crash.
action give_up(n: node) { awaited(n) := 0;  awaited_for(n) := 0 }
action stop(n: node) { held(n) := 0;  held_for(n) := 0;  writes(n) := 0;  writing(n) := false }
# A node's clock ticks. A holder whose time is up must give up or stop first.
action tick(n: node) {
    require clock_runs(n)
    require (0 < awaited(n) -> 0 < awaited_for(n)) & (0 < held(n) -> 0 < held_for(n))
    to_wait(n) := less(to_wait(n))
    awaited_for(n) := less(awaited_for(n));  held_for(n) := less(held_for(n))
}
# The authority ends the lease once it has waited for the whole term. It asks nobody.
action expire(n: node) {
    require to_wait(n) = 0
    lent(n, M) := false
}
# A crash loses the timers and the count of requests. So the authority waits for a whole term again,
# and a holder skips all ids that it may have used.
action wait_again(n: node, d: ticks) { require to_wait(n) < d;  to_wait(n) := d }
action skip(n: node, r: request) { require used(n) < r;  used(n) := r }

# A holder sends a write with its token, one at a time. The write may arrive after the lease's end.
action begin_write(n: node, k: number) {
    require 0 < held(n) & !writing(n) & next(writes(n), k)
    writes(n) := k;  writing(n) := true;  emit write(n, held(n), k)
}
# The resource accepts a write that is newer than its last one. It knows nothing of time.
action accept(n, c: node, t: token, k: number) {
    require n = resource & write(c, t, k) & (fence(n) < t | fence(n) = t & last(n) < k)
    fence(n) := t;  last(n) := k;  emit accepted(c, t, k)
}
# It answers the accepted write, and each further copy of it or of an earlier one of that holder.
action confirm(n, c: node, k: number) {
    require write(c, fence(n), k) & k <= last(n)
    emit written(fence(n), k)
}
# It refuses a smaller token. This is the fence.
action refuse(n: node, t: token) { require t < fence(n);  emit fenced(t) }
# The holder tells its client that the write is accepted.
action finish_write(n: node) {
    require written(held(n), writes(n))
    writing(n) := false;  emit done(n, held(n), writes(n))
}

# The ghosts record the past for the safety properties. No action reads them. To measure drift, each
# grant starts a stopwatch on both clocks, and the holder's must not run out after the authority's.
ghost constant authority_watch: ticks
ghost function holder_watch(node): ticks
before lend {
    authority_watch := term;  holder_watch(c) := short_term
    reissued := reissued | exists M, R, T. grant(M, R, T) & t <= T
}
before extend { authority_watch := term;  holder_watch(c) := short_term }
before tick {
    holder_watch(n) := less(holder_watch(n))
    if n = authority { authority_watch := less(authority_watch) }
}
before expire {
    drifted := drifted | authority_watch = 0 & exists C. lent(n, C) & 0 < holder_watch(C)
}
before accept { overtaken := overtaken | exists M, T, K. accepted(M, T, K) & t < T }
