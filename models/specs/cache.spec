# Caches in front of one store, for any number of caches, keys, calls, ticks and crashes.
# Nishtala et al., "Scaling Memcache at Facebook", 2013, §3.2.1; Gray and Cheriton, "Leases", 1989.
#
# A cache cannot know when the store answered its fetch, but only that it did so after the fetch was
# sent. So everything counts from the request: the age of the value, the gets for which it is
# current, and the invalidations that it has taken into account.
#
# An action is taken by one node, n, and touches only the local state of n. A fact is what some
# message has said. It stays true forever, and any node may learn it at any time or never. So the
# network may lose, repeat and reorder messages. A variable in upper case means "for all".

sort node
sort key
sort value
sort call
ordered sort version                          # of one key; 0 is the key before any put
ordered sort request                          # the id of a cache's fetch or put
ordered sort age                              # a number of ticks of a cache's timer

immutable constant store: node
immutable relation is_cache(node)
immutable constant nothing: value
immutable constant kept: age                  # a value that is older than this is not cached
immutable relation client_puts(call, key, value)            # the calls that clients make
immutable relation client_gets(call, key)
immutable relation client_allows(call, age)   # the lifetime, or the bound of the get's fallback

local function version(node, key): version    # at the store, on disk
local relation executed(node, node, request)  # the recent puts of each cache
local function window(node, node): request    # the puts before this one are forgotten
local function latest(node): request          # at a cache: the ids up to this one are used up
local relation entry(node, key, version)      # the cached value,
local function age(node, key): age            # and the ticks since it was requested
local relation fetching(node, key, request)   # the one fetch whose answer it will accept,
local function waited(node, key): age         # the ticks since that fetch was sent,
local function floor(node, key): version      # and a version that the store had before that
local relation getting(node, call, key)
local relation covered(node, call, key)       # the key's fetch was sent after this get began
local relation putting(node, call, request)

fact holds(key, version, value)
fact fetch(node, request, key)
fact fetched(node, request, key, version)
fact write(node, request, key, value)
fact stored(node, request, key, version)      # the version that the store gave to a put
fact invalidate(key, version)
fact invalidated(node, key, version)          # the cache will never again return an older version
fact written(node, request)                   # the two answers to a put
fact written_everywhere(node, request)
fact ticked(node, key)
fact allows(node, call, ..age)
fact got_current(node, call, key, version, value)           # the replies to clients
fact got_cached(node, call, key, version, value, age)
fact put_stored(node, request)
fact put_everywhere(node, request)

init { emit holds(K, 0, nothing) where true }

# A reply with an age is no older than it says. `stale(n, k, v, a)` means that n has ticked more
# than `a` times since the store replaced the version `v`. A reply that is marked as current has no
# age. It is at least as new as what the store had when the get began, which is `owed`.
ghost relation stale(node, key, version, age)
ghost function owed(node, call): version
ghost relation older_than_its_age
ghost relation older_than_its_call
safety [age_is_true] !older_than_its_age
safety [current_is_true] !older_than_its_call
safety [age_is_allowed] got_cached(N, C, K, V, X, A) -> allows(N, C, A)

# No cache returns an older version than it has returned before, or than a put that has been
# reported to be everywhere.
ghost relation has_returned(node, key, version)
ghost relation went_back
ghost relation missed_a_put
definition is_behind_itself(n: node, k: key, v: version) = exists W. has_returned(n, k, W) & v < W
definition is_behind_a_put(k: key, v: version) =
    exists M, R, W. put_everywhere(M, R) & stored(M, R, k, W) & v < W
safety [never_back] !went_back
safety [invalidation_is_complete] !missed_a_put

# A get returns the one value of its version, which a client has put, unless that version is 0.
ghost relation requested(key, value)
safety [right_value] (got_current(N, C, K, V, X) | got_cached(N, C, K, V, X, A)) & holds(K, V, Y)
    -> X = Y
safety [nothing_invented] got_current(N, C, K, V, X) | got_cached(N, C, K, V, X, A)
    -> V = 0 & X = nothing | requested(K, X)
# A put makes at most one version, which has its value, and succeeds only if it has made one.
safety [put_once] stored(N, R, K, V) & stored(N, R, L, W) -> K = L & V = W
safety [put_has_its_value] stored(N, R, K, V) & write(N, R, L, X) -> K = L & holds(K, V, X)
ghost relation was_stored(node, request)
safety [put_is_stored] put_stored(N, R) | put_everywhere(N, R) -> was_stored(N, R)

# Gets. A get begins, and says how old a value it accepts, if it accepts any but the current one.
action get(n: node, c: call, k: key) {
    require client_gets(c, k) & !getting(n, c, K)
    getting(n, c, k) := true;  emit allows(n, c, A) where client_allows(c, A)
}
# The answer to the one running fetch arrives. It is current for the gets that began before that
# fetch was sent. It enters the cache with the age of the fetch, and not with the age 0.
action receive(n: node, k: key, r: request, v: version, x: value) {
    require fetching(n, k, r) & fetched(n, r, k, v) & holds(k, v, x)
    emit got_current(n, C, k, v, x) where covered(n, C, k)
    entry(n, k, V) := V = v & waited(n, k) <= kept;  age(n, k) := waited(n, k)
    getting(n, C, k) := getting(n, C, k) & !covered(n, C, k)
    covered(n, C, k) := false
    fetching(n, k, R) := false;  waited(n, k) := 0;  floor(n, k) := 0
}
# A get returns the cached value with its age: at once, after a fetch that it has shared, or as a
# fallback if the store is silent.
action return_cached(n: node, c: call, k: key, v: version, x: value, a: age) {
    require getting(n, c, k) & entry(n, k, v) & a = age(n, k) & holds(k, v, x) & allows(n, c, a)
    getting(n, c, k) := false;  covered(n, c, k) := false;  emit got_cached(n, c, k, v, x, a)
}
# A call ends without a result, by its timeout.
action give_up(n: node, c: call) {
    getting(n, c, K) := false;  covered(n, c, K) := false;  putting(n, c, R) := false
}
# A cache asks the store for a key. The new id voids the answers to all its earlier fetches of it.
action ask(n: node, k: key, r: request, f: version) {
    require is_cache(n) & latest(n) < r & (f = 0 | invalidate(k, f))
    latest(n) := r;  fetching(n, k, R) := R = r;  waited(n, k) := 0;  floor(n, k) := f
    covered(n, C, k) := getting(n, C, k);  emit fetch(n, r, k)
}
# The store answers with the version that it has now. It may answer each copy of a fetch.
action serve(n, m: node, r: request, k: key) {
    require n = store & fetch(m, r, k)
    emit fetched(m, r, k, version(n, k))
}
# A tick of the timer is this action for each key. The value and the fetch become one tick older.
# Once the answer to a fetch would be too old to be cached, its age no longer matters.
action tick(n: node, k: key, a, w: age) {
    require next(age(n, k), a) & next(waited(n, k), w)
    if exists V. entry(n, k, V) { age(n, k) := a }
    if (exists R. fetching(n, k, R)) & waited(n, k) <= kept { waited(n, k) := w }
    emit ticked(n, k)
}
# It is always safe to drop a value, or to stop waiting for a fetch.
action evict(n: node, k: key) { entry(n, k, V) := false;  age(n, k) := 0 }
action abandon(n: node, k: key) {
    fetching(n, k, R) := false;  waited(n, k) := 0;  floor(n, k) := 0
}

# Puts. A cache passes a put on to the store, under a new id.
action put(n: node, c: call, k: key, x: value, r: request) {
    require client_puts(c, k, x) & !putting(n, c, R) & latest(n) < r
    latest(n) := r;  putting(n, c, r) := true;  emit write(n, r, k, x)
}
# The store executes a put that it cannot have executed before. Only then does it invalidate the
# key, or a cache could fetch the old value again in between.
action execute(n, m: node, r: request, k: key, x: value, v: version) {
    require n = store & write(m, r, k, x) & next(version(n, k), v)
    require !executed(n, m, r) & window(n, m) <= r
    version(n, k) := v;  executed(n, m, r) := true
    emit stored(m, r, k, v);  emit holds(k, v, x);  emit invalidate(k, v)
}
# It forgets the old puts of a cache, and from then on ignores all that are as old.
action slide(n, m: node, r: request) {
    require window(n, m) < r
    window(n, m) := r;  executed(n, m, R) := executed(n, m, R) & r <= R
}
# A cache confirms an invalidation once it has no older value, and none can be on its way to it.
# So it must first replace a fetch that it may have sent before the put, or suffer a "stale set".
definition has_since(n: node, k: key, v: version) = exists W. entry(n, k, W) & v <= W
action confirm(n: node, k: key, v: version) {
    require invalidate(k, v) & (entry(n, k, W) -> v <= W)
    require !fetching(n, k, R) | v <= floor(n, k) | has_since(n, k, v)
    emit invalidated(n, k, v)
}
# The store answers a put when all caches have confirmed it, or says less when it tires of waiting.
action report_everywhere(n, m: node, r: request, k: key, v: version) {
    require stored(m, r, k, v) & (is_cache(M) -> invalidated(M, k, v))
    emit written_everywhere(m, r)
}
action report_stored(n, m: node, r: request, k: key, v: version) {
    require stored(m, r, k, v)
    emit written(m, r)
}
# The cache passes either answer on to its client.
action return_everywhere(n: node, c: call, r: request) {
    require putting(n, c, r) & written_everywhere(n, r)
    putting(n, c, r) := false;  emit put_everywhere(n, r)
}
action return_stored(n: node, c: call, r: request) {
    require putting(n, c, r) & written(n, r)
    putting(n, c, r) := false;  emit put_stored(n, r)
}

# A crash is `give_up`, `evict` and `abandon`. The cache no longer knows which ids it has used, so
# it skips all that it could have used.
action skip(n: node, r: request) { require latest(n) < r;  latest(n) := r }

# The ghosts record the past for the safety properties. No action depends on them.
before get { owed(n, c) := version(store, k) }
before put { if client_puts(c, k, x) { requested(k, x) := true } }
before execute { was_stored(m, r) := true }
before tick { stale(n, k, V, A) := V < version(store, k) & forall B. B < A -> stale(n, k, V, B) }
before receive {
    if exists C. covered(n, C, k) {
        older_than_its_call := older_than_its_call | exists C. covered(n, C, k) & v < owed(n, C)
        went_back := went_back | is_behind_itself(n, k, v)
        missed_a_put := missed_a_put | is_behind_a_put(k, v)
        has_returned(n, k, v) := true
    }
}
before return_cached {
    older_than_its_age := older_than_its_age | stale(n, k, v, a)
    went_back := went_back | is_behind_itself(n, k, v)
    missed_a_put := missed_a_put | is_behind_a_put(k, v)
    has_returned(n, k, v) := true
}
