//! Clients of a database in which the last write wins. They write and read at any level, and a read
//! must return nothing older than what its quorum or its session knows.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{CallId, NodeId};
use quorate_protocols::storage::database::{Call, Event, Failure, Level, Stamp, Token};
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_simulation::Simulation;

pub(super) type Cluster = Simulation<Rebalance>;

pub(super) const CLIENTS: usize = 6;
/// The first of these is never deleted, so that no delete can excuse the loss of its value.
const PLAIN_KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// The time within which a member answers every call, if only with a failure.
const DEADLINE: Duration = Duration::from_secs(6);

#[derive(Clone, Default)]
struct Client {
    token: Token,
    /// The latest stamp of each key that the client has read or written.
    seen: BTreeMap<String, Stamp>,
    waiting: Option<Waiting>,
}

/// A call that has no answer yet.
#[derive(Clone)]
struct Waiting {
    call_id: CallId,
    node: NodeId,
    /// The number of the node's boot. A call is lost if its node restarts.
    incarnation: u64,
    since: Duration,
    purpose: Purpose,
}

#[derive(Clone, Debug)]
enum Purpose {
    /// The write at this position among the plain writes.
    Write(usize, Level),
    /// A read of a plain key, and the stamp of the oldest version that it may return.
    Read(String, Level, Option<Stamp>),
}

#[derive(Debug)]
struct PlainWrite {
    key: String,
    value: Option<String>,
    /// The stamp, once the write is acknowledged.
    stamp: Option<Stamp>,
}

#[derive(Default)]
pub(super) struct Clients {
    /// The levels of plain calls.
    pub(super) levels: Vec<Level>,
    /// The time by which each member's clock is ahead, in milliseconds.
    pub(super) skews: BTreeMap<NodeId, u64>,
    /// The calls that have failed, other than for a clock that is behind.
    pub(super) failures: usize,
    all: [Client; CLIENTS],
    time: usize,
    writes: Vec<PlainWrite>,
    /// Each version that a call has written or returned, with the level of that call.
    known: Vec<(String, Stamp, Level)>,
}

impl Clients {
    /// Makes a random call of this client at a random live member, unless the client is waiting.
    pub(super) fn call(&mut self, cluster: &mut Cluster, client: usize) {
        let nodes: Vec<NodeId> = cluster.members.keys().copied().collect();
        if nodes.is_empty() || self.all[client].waiting.is_some() {
            return;
        }
        self.time += 1;
        let node = cluster.dice.any_of(&nodes);
        let now = u64::try_from(cluster.now.as_millis()).unwrap() + self.skews[&node];
        let (call, purpose) = self.plain_call(cluster, client, now);
        self.all[client].waiting = Some(Waiting {
            call_id: self.time as u64,
            node,
            incarnation: cluster.members[&node].state.durable.database.incarnation,
            since: cluster.now,
            purpose,
        });
        cluster.call(node, |_| rebalance::Call::Database(call));
    }

    fn plain_call(&mut self, cluster: &mut Cluster, client: usize, now: u64) -> (Call, Purpose) {
        let call_id = self.time as u64;
        let key = String::from(cluster.dice.any_of(&PLAIN_KEYS));
        let level = cluster.dice.any_of(&self.levels);
        let Client { token, seen, .. } = self.all[client].clone();
        if cluster.dice.below(2) == 0 {
            let known = self.known.iter();
            let overlapping = known.filter(|it| it.0 == key && overlap(cluster, it.2, level));
            let oldest = overlapping
                .map(|it| it.1)
                .max()
                .max(seen.get(&key).copied());
            let purpose = Purpose::Read(key.clone(), level, oldest);
            let call = Call::Read {
                call_id,
                key,
                level,
                token,
            };
            return (call, purpose);
        }
        let is_delete = key != PLAIN_KEYS[0] && cluster.dice.below(2) == 0;
        let value = (!is_delete).then(|| call_id.to_string());
        let writes = vec![(key.clone(), value.clone())];
        let purpose = Purpose::Write(self.writes.len(), level);
        self.writes.push(PlainWrite {
            key,
            value,
            stamp: None,
        });
        let call = Call::Write {
            call_id,
            now,
            writes,
            level,
            token,
        };
        (call, purpose)
    }

    /// Runs the cluster for a while, and judges the answers.
    pub(super) fn wait(&mut self, cluster: &mut Cluster, duration: Duration) {
        for (_, event) in cluster.run_for(duration) {
            if let rebalance::Event::Database(event) = event {
                self.on_answer(event);
            }
        }
        for client in &mut self.all {
            client.waiting.take_if(|call| {
                let member = cluster.members.get(&call.node);
                let boot = member.map(|it| it.state.durable.database.incarnation);
                let is_lost = boot != Some(call.incarnation);
                let is_in_time = cluster.now < call.since + DEADLINE;
                assert!(is_lost || is_in_time, "no answer to {:?}", call.purpose);
                is_lost
            });
        }
    }

    pub(super) fn are_waiting(&self) -> bool {
        self.all.iter().any(|client| client.waiting.is_some())
    }

    fn on_answer(&mut self, event: Event) {
        let (Event::Wrote { call_id, .. }
        | Event::Read { call_id, .. }
        | Event::Replied { call_id, .. }
        | Event::Refused { call_id, .. }
        | Event::Failed { call_id, .. }) = event;
        let waits = |it: &Client| it.waiting.as_ref().is_some_and(|it| it.call_id == call_id);
        let client = self.all.iter().position(waits);
        let client = client.unwrap_or_else(|| panic!("no call waits for {event:?}"));
        let call = self.all[client].waiting.take().unwrap();
        self.time += 1;
        match (call.purpose, event) {
            (
                Purpose::Write(..),
                Event::Failed {
                    failure: Failure::TooOld,
                    ..
                },
            ) => {}
            (_, Event::Refused { .. } | Event::Failed { .. }) => self.failures += 1,
            (Purpose::Write(position, level), Event::Wrote { token, .. }) => {
                let key = self.writes[position].key.clone();
                let stamp = token.of(&key).stamp;
                let seen = self.all[client].seen.values().max().copied();
                assert!(
                    stamp > seen,
                    "a write follows all that its session has seen"
                );
                self.writes[position].stamp = stamp;
                self.learn(client, key, level, &token);
            }
            (Purpose::Read(key, level, oldest), Event::Read { values, token, .. }) => {
                self.assert_may_hold(&key, values.first(), token.of(&key).stamp, oldest);
                self.learn(client, key, level, &token);
            }
            (purpose, event) => panic!("{event:?} is no answer to {purpose:?}"),
        }
    }

    fn learn(&mut self, client: usize, key: String, level: Level, token: &Token) {
        self.all[client].token.merge(token);
        if let Some(stamp) = token.of(&key).stamp {
            self.all[client].seen.insert(key.clone(), stamp);
            self.known.push((key, stamp, level));
        }
    }

    /// Asserts that some write explains this version of a plain key, and is no older than `oldest`.
    /// A version without a stamp is an absent key.
    fn assert_may_hold(
        &self,
        key: &str,
        value: Option<&String>,
        stamp: Option<Stamp>,
        oldest: Option<Stamp>,
    ) {
        let mut sources = self
            .writes
            .iter()
            .filter(|it| it.key == key && it.value.as_ref() == value);
        let is_explained = if stamp.is_some() {
            stamp >= oldest && sources.any(|it| it.stamp.is_none() || it.stamp == stamp)
        } else {
            oldest.is_none() || sources.any(|it| it.stamp.is_none() || it.stamp >= oldest)
        };
        assert!(
            is_explained,
            "{key} is {value:?} of {stamp:?}, after {oldest:?}"
        );
    }

    /// Asserts that no member's copy of a plain key is older than any answer, at whatever level.
    pub(super) fn assert_nothing_is_lost(&self, cluster: &Cluster) {
        for (node, member) in &cluster.members {
            let view = member.machine.view(&member.state.durable);
            for key in PLAIN_KEYS
                .iter()
                .filter(|key| view.readers(key).contains(*node))
            {
                let cell = member.state.durable.database.table.cell(key);
                let known = self.known.iter().filter(|it| it.0 == *key);
                let oldest = known.map(|it| it.1).max();
                self.assert_may_hold(key, cell.values().first(), cell.stamp(), oldest);
            }
        }
    }

    /// Begins new sessions. An old one may wait for the one replica that it has used.
    pub(super) fn reconnect(&mut self) {
        self.all = Default::default();
    }
}

/// True if calls at these levels must have a replica in common. Where the ring can change, only
/// majorities are promised to.
fn overlap(cluster: &Cluster, one: Level, other: Level) -> bool {
    let machine = &cluster.members.values().next().unwrap().machine;
    let factor = machine.database.placement.replicas("").len();
    let [one, other] = [one, other].map(|level| level.needed(factor));
    if machine.nodes.is_empty() {
        one + other > factor
    } else {
        one.min(other) > factor / 2
    }
}
