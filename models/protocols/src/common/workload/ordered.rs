//! The clients of a store that is not linearizable, but orders the writes of each key.
//!
//! One rule covers regular reads at a quorum, the guarantees of sessions, and convergence: *a read
//! returns nothing older than a write that it must know.* The rule uses only what clients can see.
//! A *sighting* of a write is its acknowledgement, or a read that returned its value.
//!
//! - A write is *older* than another if it was sighted before the other began, in one of the ways
//!   that the store's [`Order`] names, or if their replies [rank](Observed::rank) it lower. The
//!   empty key is older than every write.
//! - A read *must know* a write that was sighted before the read began, either in the read's own
//!   session or at its member, or by a request whose replicas must overlap with those of the read.
//!
//! A read that finds no value may have seen any delete, so it is wrong only if every delete is too
//! old.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocols::values::kv::Operation;
use quorate_simulation::{Anomaly, Record, Rng, Workload};
use serde::{Deserialize, Serialize};

use super::{Mix, Verb, delete_of_new_key, gets, probe};

/// The cases in which a store orders a write after an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the cases are independent")]
pub struct Order {
    /// The member that receives the write has returned the earlier one. Its reads are monotonic.
    pub by_member: bool,
    /// The client's session has seen the earlier one. The reads of a session are monotonic.
    pub by_session: bool,
    /// The client's session has seen the earlier one, at the member that takes the write. Nothing
    /// is guaranteed of that session's reads.
    pub by_connection: bool,
    /// Any client has seen the earlier one, longer ago than the members' clocks differ.
    pub by_time: bool,
}

impl Order {
    /// The order of timestamps from hybrid logical clocks.
    pub const STAMPS: Self = Self {
        by_member: false,
        by_session: false,
        by_connection: true,
        by_time: true,
    };
    /// The order of members that each answer alone.
    pub const LOCAL: Self = Self {
        by_member: true,
        by_session: false,
        by_connection: false,
        by_time: false,
    };
    /// The same, for clients that carry their causal dependencies from member to member.
    pub const CAUSAL: Self = Self {
        by_session: true,
        ..Self::LOCAL
    };
    /// The order of caches in front of one store.
    pub const CACHED: Self = Self {
        by_time: true,
        ..Self::LOCAL
    };
}

/// The replicas that a client request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    One,
    Two,
    Quorum,
    All,
}

/// A get, a put or a delete, at a level. No two puts of a key that is read have the same value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Access {
    pub operation: Operation,
    pub level: Level,
}

/// The reply to an access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Observed {
    /// The values that a read has returned: none, one, or several siblings.
    pub values: Vec<String>,
    pub freshness: Freshness,
    /// The position of the write in the order of its key, if the store has a total order and
    /// reports it.
    pub rank: Option<[u64; 3]>,
}

impl Observed {
    /// The reply with these values and without a rank. The reply to a write has no values.
    pub fn of(values: impl IntoIterator<Item = String>) -> Self {
        Self {
            values: values.into_iter().collect(),
            freshness: Freshness::Usual,
            rank: None,
        }
    }
}

/// The freshness of a reply, in a store with caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Freshness {
    /// A read may be stale. A write has reached all caches.
    Usual,
    /// The read has asked the store.
    Current,
    /// The write is stored, but caches may still have the previous value.
    OnlyStored,
}

/// The guarantees of a store.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    pub order: Order,
    /// The number of replicas of a key, in a store with quorums.
    pub replicas: Option<usize>,
    /// True if the replicas may change. Then only majorities are sure to overlap.
    pub has_moving_replicas: bool,
}

impl Rule {
    /// The rule of a store without quorums.
    pub fn of(order: Order) -> Self {
        Self {
            order,
            replicas: None,
            has_moving_replicas: false,
        }
    }
}

/// The operations of a store with a [`Rule`].
#[derive(Clone, Debug)]
pub struct WeakStore {
    /// The guarantees of the store.
    pub rule: Rule,
    /// The levels of random requests. The first one is that of all other requests.
    pub levels: Vec<Level>,
    /// True if clients keep sessions.
    pub has_sessions: bool,
    mix: Mix,
    has_deletes: bool,
}

impl WeakStore {
    /// A random mix of gets, puts and perhaps deletes, at one replica.
    pub fn any_mix(rng: &mut Rng, rule: Rule, has_deletes: bool) -> Self {
        let others = [Verb::Set, Verb::Set, Verb::Delete, Verb::Delete];
        Self {
            rule,
            levels: vec![Level::One],
            has_sessions: rule.order.by_session || rule.order.by_connection,
            mix: Mix::any(rng, &others[..if has_deletes { 4 } else { 2 }]),
            has_deletes,
        }
    }

    fn usual(&self, operation: Operation) -> Access {
        let level = self.levels[0];
        Access { operation, level }
    }
}

impl Workload for WeakStore {
    type Operation = Access;
    type Reply = Observed;

    fn any(&self, rng: &mut Rng, earlier: &[Access]) -> Access {
        Access {
            operation: self
                .mix
                .draw(rng, earlier.iter().map(|record| &record.operation)),
            level: rng.any_of(&self.levels),
        }
    }

    fn write(&self, number: usize) -> Access {
        self.usual(probe(number))
    }

    fn delete(&self, number: usize) -> Option<Access> {
        self.has_deletes
            .then(|| self.usual(delete_of_new_key(number)))
    }

    fn reads(&self, _: &[Access]) -> Vec<Access> {
        gets().map(|get| self.usual(get)).collect()
    }

    fn only_reads(&self, access: &Access) -> bool {
        access.operation.is_read()
    }

    fn has_sessions(&self) -> bool {
        self.has_sessions
    }

    fn check(&self, history: &[Call], skew: Duration) -> Result<bool, Anomaly> {
        check(history, self.rule, skew).map(|()| true)
    }
}

type Call = Record<Access, Observed>;

/// A write that may have taken effect, by positions in the history.
struct Write {
    call: usize,
    sightings: Vec<usize>,
    rank: Option<[u64; 3]>,
}

/// Checks a history by the rule. `skew` is the largest difference between two clocks.
///
/// # Errors
///
/// The client requests that contradict the rule.
pub fn check(history: &[Call], rule: Rule, skew: Duration) -> Result<(), Anomaly> {
    let mut keys: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (call, record) in history.iter().enumerate() {
        keys.entry(record.operation.operation.key())
            .or_default()
            .push(call);
    }
    let oracle = Oracle {
        history,
        rule,
        skew,
    };
    keys.values().try_for_each(|calls| oracle.check_key(calls))
}

struct Oracle<'a> {
    history: &'a [Call],
    rule: Rule,
    skew: Duration,
}

impl Oracle<'_> {
    fn operation(&self, call: usize) -> &Operation {
        &self.history[call].operation.operation
    }

    fn reply(&self, call: usize) -> Option<&Observed> {
        self.history[call].reply.as_ref().map(|(_, reply)| reply)
    }

    fn is_delete(&self, write: &Write) -> bool {
        matches!(self.operation(write.call), Operation::Delete { .. })
    }

    /// True if the write had begun when the read ended.
    fn may_be_seen(&self, write: &Write, read: usize) -> bool {
        !self.history[read].has_ended_before(self.history[write.call].called)
    }

    fn check_key(&self, calls: &[usize]) -> Result<(), Anomaly> {
        let anomaly = |property, evidence| Err(Anomaly { property, evidence });
        let mut writes = Vec::new();
        let mut by_value = BTreeMap::new();
        let mut reads = Vec::new();
        for &call in calls {
            let reply = self.reply(call);
            if self.operation(call).is_read() {
                reads.extend(reply.map(|reply| (call, reply)));
                continue;
            }
            by_value.extend(
                self.operation(call)
                    .values()
                    .map(|value| (value, writes.len())),
            );
            writes.push(Write {
                call,
                sightings: Vec::from_iter(reply.map(|_| call)),
                rank: reply.and_then(|reply| reply.rank),
            });
        }
        for (read, reply) in &reads {
            for value in &reply.values {
                let write = by_value.get(value).map(|at| &mut writes[*at]);
                let Some(write) = write.filter(|write| self.may_be_seen(write, *read)) else {
                    return anomaly("a read returns only what was written", vec![*read]);
                };
                write.sightings.push(*read);
                write.rank = write.rank.or(reply.rank);
            }
        }
        for (read, reply) in &reads {
            let returned: Vec<&Write> = reply
                .values
                .iter()
                .map(|value| &writes[by_value[value]])
                .collect();
            if let Some((new, sighting)) = self.missed(*read, &returned, &writes) {
                let mut evidence: Vec<usize> = returned.iter().map(|write| write.call).collect();
                evidence.extend([new.call, sighting, *read]);
                evidence.dedup();
                return anomaly("a read returns nothing older than it must know", evidence);
            }
        }
        reads.retain(|(read, _)| self.history[*read].is_final);
        let results = reads
            .iter()
            .map(|(_, reply)| BTreeSet::from_iter(&reply.values));
        if results.collect::<BTreeSet<_>>().len() > 1 {
            let evidence = reads.iter().map(|(read, _)| *read).collect();
            return anomaly("the members agree in the end", evidence);
        }
        Ok(())
    }

    /// A write that the read must know, and that is newer than one that it has `returned`, with the
    /// sighting that obliges the read.
    fn missed<'w>(
        &self,
        read: usize,
        returned: &[&Write],
        writes: &'w [Write],
    ) -> Option<(&'w Write, usize)> {
        let known: Vec<(&Write, usize)> = writes
            .iter()
            .rev()
            .filter_map(|write| {
                let mut sightings = write.sightings.iter().copied();
                Some((
                    write,
                    sightings.find(|sighting| self.obliges(*sighting, read))?,
                ))
            })
            .collect();
        let newer = |old: &Write| {
            known
                .iter()
                .copied()
                .find(|(new, _)| self.is_older(old, new))
        };
        if !returned.is_empty() {
            return returned.iter().find_map(|old| newer(old));
        }
        let mut deletes = writes
            .iter()
            .rev()
            .filter(|write| self.is_delete(write) && self.may_be_seen(write, read));
        let is_explained = deletes.any(|delete| newer(delete).is_none());
        let put = known.iter().copied().find(|(new, _)| !self.is_delete(new));
        put.filter(|_| !is_explained)
    }

    fn is_older(&self, old: &Write, new: &Write) -> bool {
        let is_ranked_lower = old.rank.zip(new.rank).is_some_and(|(old, new)| old < new);
        let long_ago = self.history[new.call].called.saturating_sub(self.skew);
        is_ranked_lower
            || old.sightings.iter().any(|&sighting| {
                self.precedes_in_scope(sighting, new.call)
                    || (self.rule.order.by_connection
                        && self.precedes_on_connection(sighting, new.call))
                    || (self.rule.order.by_time
                        && self.history[sighting].has_ended_before(long_ago))
            })
    }

    /// True if `read` must know the write of this sighting.
    fn obliges(&self, sighting: usize, read: usize) -> bool {
        let overlaps = self.history[read].is_final || self.overlaps(sighting, read);
        // A write that is only stored may not have reached even the cache that took it.
        let is_here = !self.is(sighting, Freshness::OnlyStored);
        (is_here && self.precedes_in_scope(sighting, read))
            || (overlaps && self.history[sighting].has_ended_before(self.history[read].called))
    }

    fn is(&self, call: usize, freshness: Freshness) -> bool {
        self.reply(call)
            .is_some_and(|reply| reply.freshness == freshness)
    }

    /// True if `first` ended before `second` began, in a session or at a member that keeps order.
    fn precedes_in_scope(&self, first: usize, second: usize) -> bool {
        let (first, second) = (&self.history[first], &self.history[second]);
        let order = self.rule.order;
        let is_in_scope = (order.by_member && first.node == second.node)
            || (order.by_session && first.session == second.session);
        is_in_scope && first.has_ended_before(second.called)
    }

    /// True if `first` ended before `second` began, in the same session and at the same member.
    fn precedes_on_connection(&self, first: usize, second: usize) -> bool {
        let first = &self.history[first];
        let second = &self.history[second];
        first.session == second.session
            && first.node == second.node
            && first.has_ended_before(second.called)
    }

    /// True if `read` must ask some replica that has what `sighting` saw.
    fn overlaps(&self, sighting: usize, read: usize) -> bool {
        let Some(all) = self.rule.replicas else {
            // Without quorums, only a store that orders all writes in one place can guarantee this:
            // by a write that it has announced everywhere, or by a read that it calls current.
            let is_write = !self.operation(sighting).is_read();
            let is_everywhere = is_write && self.is(sighting, Freshness::Usual);
            return self.rule.order.by_time && (is_everywhere || self.is(read, Freshness::Current));
        };
        let [one, other] = [sighting, read].map(|call| match self.history[call].operation.level {
            Level::One => 1,
            Level::Two => 2,
            Level::Quorum => all / 2 + 1,
            Level::All => all,
        });
        if self.rule.has_moving_replicas {
            one.min(other) > all / 2
        } else {
            one + other > all
        }
    }
}
