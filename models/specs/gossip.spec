# Gossip with tombstones, for any number of nodes and writes: at a node that has stored a write,
# nothing that it overwrote or deleted returns, although tombstones are freed. The order in which
# writes arrive does not decide which is the last. Demers et al., "Epidemic Algorithms for
# Replicated Database Maintenance", 1987, with the acknowledgements of Golding, "Weak-Consistency
# Group Communication and Membership", 1992.
#
# An action is taken by one node, n, and touches only the local state of n. A fact stays true
# forever, and any node may learn it at any time or never. So the network may lose, repeat and
# reorder messages. A variable in upper case means "for all". This is one key of the store. All
# local state is on disk, so a crash changes nothing.

ordered sort node
sort write
sort value
ordered sort time

# A write overwrites the writes of each node up to some time. With siblings, these are the writes
# that its client had read.
immutable function origin(write): node
immutable function time(write): time
immutable function past(write, node): time
immutable function value(write): value
immutable relation tombstone(write)           # the write is a delete
immutable relation requested(write)           # a client has made this put or delete
definition overwrites(v: write, w: write) = time(w) <= past(v, origin(w))

# If the last writer wins, a write overwrites all that have an earlier time. Concurrent writes can
# have the same time, and then that of the higher node wins.
immutable relation last_writer_wins
definition overwrites_all_earlier(w: write) = forall O.
    O < origin(w) & past(w, O) = time(w) | origin(w) <= O & next(past(w, O), time(w))

local relation holds(node, write)             # the versions of the key
local function seen(node, node): time         # the digest, which all keys share
definition covers(n: node, w: write) = time(w) <= seen(n, origin(w))
definition hides(n: node, w: write) = exists V. holds(n, V) & overwrites(V, w)

# In a fact with two times, the interval begins after the first and ends with the second.
fact written(write)
fact obsolete(node, time.., ..time)           # nobody needs that node's writes in the interval
fact silent(node, time.., ..time)             # that node will never have written in the interval
fact acknowledged(node, ..time)               # the node's digest covers all writes up to the time
fact returned(node, value)                    # the reply to a get has this value,
fact omitted(node, value)                     # or does not have it

# What a version keeps out must stay out when w replaces that version. This is so if the last writer
# wins, and with siblings if each client returns a context that it was given.
definition inherits(n: node, w: write) = forall V, O. holds(n, V) & overwrites(w, V)
    -> past(V, O) <= past(w, O) | past(V, O) <= seen(n, O)

# A put or a delete takes a time that is later than every time that its node knows.
action write(n: node, w: write) {
    require requested(w) & origin(w) = n
    require seen(n, O) < time(w) & (holds(n, V) -> time(V) < time(w))
    require past(w, O) <= time(w) & !overwrites(w, w) & inherits(n, w)
    require last_writer_wins -> overwrites_all_earlier(w)
    holds(n, V) := V = w | holds(n, V) & !overwrites(w, V)
    seen(n, n) := time(w);  emit written(w)
}

# The digest is shared, so a write of another key advances it too.
action write_another_key(n: node, t: time) { require seen(n, n) < t;  seen(n, n) := t }

# A write arrives, from any node and in any order. If the digest covers it, it is a late copy.
action store(n: node, w: write) {
    require written(w) & !covers(n, w) & !hides(n, w) & inherits(n, w)
    holds(n, V) := V = w | holds(n, V) & !overwrites(w, V)
}

# A push, or the answer to a fetch, has the sender's versions from an interval of one origin's
# times. Whatever else that origin wrote in the interval, the sender has had a reason to drop.
action vouch(n, o: node, s, t: time) {
    require s < t & t <= seen(n, o)
    require holds(n, W) & origin(W) = o -> time(W) <= s | t < time(W)
    emit obsolete(o, s, t)
}

# The digest advances without gaps: over a write that has arrived,
action count(n: node, w: write) {
    require written(w) & next(seen(n, origin(w)), time(w)) & (holds(n, w) | hides(n, w))
    seen(n, origin(w)) := time(w)
}
# and over an interval for which some node has vouched.
action skip(n, o: node, t: time) {
    require seen(n, o) < t & obsolete(o, seen(n, o), t)
    seen(n, o) := t
}

# A sweep. A node's next write will be later than all that it has seen, and it says so.
action close(n, o: node) { emit silent(n, seen(n, n), seen(n, o)) }

# A node that can tell that no write up to some time is still on its way acknowledges that time.
action acknowledge(n: node, t: time) {
    require t <= seen(n, O) | silent(O, seen(n, O), t)
    emit acknowledged(n, t)
}

# A tombstone is freed once all nodes have acknowledged its time. No node needs it any more, and
# from now on the digest keeps out what it deleted.
action free(n: node, w: write) {
    require holds(n, w) & tombstone(w) & acknowledged(M, time(w))
    holds(n, w) := false
}

# A get returns the values of all versions but the tombstones, and leaves out every other value.
action return_value(n: node, w: write) {
    require holds(n, w) & !tombstone(w)
    emit returned(n, value(w))
}
action omit_value(n: node, x: value) {
    require holds(n, W) & value(W) = x -> tombstone(W)
    emit omitted(n, x)
}

# Ghosts record the past, and no action reads them.
ghost relation stored(node, write)            # the node has held the write at some time
ghost relation overwritten(write)             # by a write that some node has made
ghost relation misread                        # a get has returned too much or too little
definition is_due(n: node, w: write) = stored(n, w) & !tombstone(w) & !overwritten(w)
before write { stored(n, w) := true;  overwritten(W) := overwritten(W) | overwrites(w, W) }
before store { stored(n, w) := true }
before return_value {
    misread := misread | tombstone(w) | !requested(w) | exists V. stored(n, V) & overwrites(V, w)
}
before omit_value { misread := misread | exists W. is_due(n, W) & value(W) = x }
#
# Once a node has stored a write, it never again holds what that write overwrites or deletes.
safety [no_resurrection] stored(N, V) & overwrites(V, W) -> !holds(N, W)
# No node makes up a put or a delete.
safety [nothing_invented] written(W) -> requested(W)
# A node misses no write that its digest covers, and keeps each value, until that is overwritten.
safety [nothing_missed] written(W) & covers(N, W) & !overwritten(W) -> stored(N, W)
safety [values_stay] is_due(N, W) -> holds(N, W)
# A get returns each such value, only what a client has put, and nothing that its node has seen
# overwritten or deleted.
safety [gets_are_true] !misread

# A node has received each write that it has stored, all that those overwrite, and each write that
# it has counted in its digest on arrival, whatever it did with that write. One that it drops
# without counting it is as good as lost.
ghost relation received(node, write)
ghost relation last(node, write)              # the write that the node has stored last
definition is_settled_by(v, w: write) = v = w | overwrites(w, v)
before write { received(n, V) := received(n, V) | is_settled_by(V, w);  last(n, V) := V = w }
before store { received(n, V) := received(n, V) | is_settled_by(V, w);  last(n, V) := V = w }
before count { received(n, w) := true }
#
# If the last writer wins, a node holds at most one version, and two nodes that have received the
# same writes, in any order, hold the same value. It is enough that each has received the write that
# the other has stored last. A tombstone is no value: one node may free it before the other does.
safety [one_version] last_writer_wins & holds(N, V) & holds(N, W) -> V = W
safety [same_writes_same_value] last_writer_wins & holds(N, V) & !tombstone(V) & last(M, W)
    & received(M, V) & received(N, W) -> holds(M, V)
