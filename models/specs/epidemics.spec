# Replicas that keep the entry with the larger timestamp, for any number of sites, keys and updates.
# Demers et al., "Epidemic Algorithms for Replicated Database Maintenance", 1987, §1.1 and §2.
#
# An action is taken by one site, n, and touches only the local state of n. A fact stays true
# forever, and any site may learn it at any time or never. So this covers every way to spread an
# entry: rumors, anti-entropy, or a comparison of Merkle trees. A variable in upper case means "for
# all". All local state is on disk, so a crash changes nothing.

sort node
sort key
sort value
ordered sort timestamp

immutable constant nil: value                 # of a key that is deleted, or was never written
immutable function site(timestamp): node      # a timestamp contains the name of a site
immutable relation client_writes(key, value)  # the calls that clients make

local function latest(node, key): timestamp   # of the site's entry; 0 if it has none
local relation stores(node, key, value)

fact entry(key, timestamp, value)
fact replied(node, key, timestamp, value)

# An update takes a timestamp that is later than that of the entry which it replaces. A deletion is
# an update with the value nil: a death certificate, which stays and keeps the old values out.
action update(n: node, k: key, t: timestamp, x: value) {
    require client_writes(k, x) & latest(n, k) < t & site(t) = n
    latest(n, k) := t;  stores(n, k, X) := X = x;  emit entry(k, t, x)
}

# A site takes an entry that is news to it, from whichever site it comes. The timestamp stays.
action take(n: node, k: key, t: timestamp, x: value) {
    require entry(k, t, x) & latest(n, k) < t
    latest(n, k) := t;  stores(n, k, X) := X = x
}

# A site answers a client from its own copy.
action reply(n: node, k: key, x: value) {
    require stores(n, k, x) | latest(n, k) = 0 & x = nil
    emit replied(n, k, latest(n, k), x)
}

# A ghost records the past, and no action reads it.
ghost relation had(node, key, timestamp)
before update { had(n, k, t) := true }
before take { had(n, k, t) := true }
#
# A site never goes back to an older entry. So what was overwritten or deleted there never returns.
safety [never_back] had(N, K, T) -> T <= latest(N, K)
# Sites whose entries have the same timestamp have the same value, so comparing timestamps suffices.
safety [one_value] latest(N, K) = latest(M, K) & stores(N, K, X) -> stores(M, K, X)
# A reply has a value that a client has written with that timestamp, or nil with the timestamp 0.
safety [replies_are_entries] replied(N, K, T, X) -> entry(K, T, X) | T = 0 & X = nil
safety [nothing_invented] entry(K, T, X) -> client_writes(K, X)
