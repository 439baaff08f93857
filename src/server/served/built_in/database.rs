//! Clients' access to the database, whose hash ring can change while clients read and write.
//!
//! A key may end in `@` and a consistency level, such as `colour@ONE`. The default level is a
//! quorum. An unknown level in capitals is an error. Some commands need the agreement of a
//! majority, and so accept no level: those that compare, add or carry a request id. Every command
//! accepts `@SERIAL`, with which a get, a set or a delete needs such an agreement too. A key that
//! is accessed only by commands with agreement is linearizable.
//!
//! The settings give the replication factor and each member's rack. Racks decide only where the
//! replicas of a key are. The operator is warned if the loss of one rack would stop the service.
//!
//! All members except the spares are in the initial ring, and the spares may join it later. A
//! majority of the members agrees on each step of a change of the ring. Without spares, the ring
//! never changes, and tombstones are garbage-collected.

use std::collections::BTreeSet;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::ParseError;
use crate::clock::now;
use crate::served::calls::unsupported;
use crate::served::export::page_of_keys;
use crate::served::health::has_majority;
use crate::served::request_ids::KeyedSession;
use crate::served::request_ids::remembered;
use crate::served::{
    Answer, Audit, Calls, Command, Export, FromSettings, Health, Members, Rebuilder,
    RememberedRequest, RequestIds, Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::placement::Placement;
use crate::settings::profile::{Deduplication, KeySuffixes, MemberChanges, Profile, Replication};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::MemberChange;
use quorate_protocols::storage::database::{
    self, Attempt, CompareAndSet, Failure, KEY_BYTES_MAX, Level, Outcome, Stamp, Token, Tombstones,
    UnknownLevel, VALUE_BYTES_MAX, moment, physical,
};
use quorate_protocols::storage::expired::EXPIRED_MIN;
use quorate_protocols::storage::rebalance::{
    Call, Event, FACTOR, Proposal, Rebalance, Refusal, Stream, VIRTUAL_NODES, View,
};
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::{self, Operation};
use quorate_protocols::values::ring::Ring;

/// The key suffix that makes any command go through the agreement of a majority.
const SERIAL: &str = "@SERIAL";
/// The maximum time by which a request id may be ahead of this member's clock, in milliseconds.
/// This is the assumed maximum skew between the members' clocks.
const LEEWAY_MS: u64 = 10_000;

/// The session of a client: the versions that it has seen, and its request ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    token: Token,
    keyed: KeyedSession,
    /// The consistency level for commands whose key has no level.
    level: Level,
}

/// The consistency that the end of a key asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suffix {
    /// The key has no suffix, so the command and its connection decide.
    Absent,
    /// A plain read or write at this level.
    Level(Level),
    /// The agreement of a majority.
    Serial,
}

/// Splits a key into its name and its suffix.
fn split(key: &str) -> Result<(String, Suffix), Answer> {
    if let Some(name) = key.strip_suffix(SERIAL) {
        return Ok((name.into(), Suffix::Serial));
    }
    let is_letter = |letter: char| letter.is_ascii_uppercase() || letter == '_';
    let is_word = |word: &str| !word.is_empty() && word.chars().all(is_letter);
    let Some((name, word)) = key.rsplit_once('@').filter(|(_, word)| is_word(word)) else {
        return Ok((key.into(), Suffix::Absent));
    };
    match word.parse() {
        Ok(level) => Ok((name.into(), Suffix::Level(level))),
        Err(unknown) => Err(Answer::Refused(std::format!("{unknown} SERIAL"))),
    }
}

/// Returns the key of a command that needs the agreement of a majority, without any `@SERIAL`.
/// Refuses a key with any other level.
fn key_of_agreed(key: &str) -> Result<String, Answer> {
    match split(key)? {
        (name, Suffix::Absent | Suffix::Serial) => Ok(name),
        (_, Suffix::Level(_)) => Err(Answer::Refused(
            "a majority agrees on commands that compare, add or carry a request id: leave out the \
             level, or use @SERIAL"
                .into(),
        )),
    }
}

impl Client {
    /// True if commands on this key carry request ids, whatever suffix the key has.
    fn has_id_for(&self, key: &str) -> bool {
        split(key).is_ok_and(|(name, _)| self.keyed.has_id_for(&name))
    }

    /// True if a set or a delete of this key needs the agreement of a majority.
    fn agrees_on_writes(&self, key: &str) -> bool {
        key.ends_with(SERIAL) || self.has_id_for(key)
    }

    /// Returns the name of a key that is read or written without agreement, and the level.
    fn plain(&self, key: &str) -> Result<(String, Level), Answer> {
        Ok(match split(key)? {
            (name, Suffix::Level(level)) => (name, level),
            (name, Suffix::Absent | Suffix::Serial) => (name, self.level),
        })
    }

    /// Builds a call that carries a request id, so that it takes effect once, by agreement of a
    /// majority.
    fn agreed_call(
        &mut self,
        call_id: CallId,
        state: &State<Rebalance>,
        operation: Operation,
    ) -> database::Call {
        let attempt = if self.keyed.may_be_retry(operation.key()) {
            Attempt::Retry
        } else {
            Attempt::First
        };
        let request_id = self.keyed.issue(&operation, self.known(state));
        // The ballot must be later than the request id, and this member's clock may be behind that
        // of the member that assigned the id.
        let now = now();
        let named = physical(request_id.since);
        let is_early = now <= named && moment(state.durable.database.time) < request_id.since;
        let now = if is_early && named < now.max(state.durable.database.time.physical) + LEEWAY_MS {
            named + 1
        } else {
            now
        };
        database::Call::Command {
            call_id,
            now,
            request_id,
            attempt,
            operation,
        }
    }

    /// Returns the timestamp for a new request id. It is the latest of the end of the previous
    /// millisecond, the last time that the client has seen, and the last time that this member has
    /// seen.
    fn known(&self, state: &State<Rebalance>) -> u64 {
        let before = HybridTime {
            physical: now().saturating_sub(1),
            counter: u32::MAX,
        };
        moment(state.durable.database.time.max(self.token.time).max(before))
    }
}

/// The settings on which all members must agree. Journals and datagrams carry a digest of the
/// encoded fields, so their order must not change.
#[derive(Debug, Serialize)]
pub struct ClusterParameters {
    members: NodeSet,
    spares: NodeSet,
    replication_factor: u32,
    virtual_nodes_per_member: u32,
    #[serde(skip_serializing_if = "is_one_rack")]
    racks: Vec<NodeSet>,
}

/// True if the racks say nothing that the members and spares do not.
fn is_one_rack(racks: &[NodeSet]) -> bool {
    racks.len() == 1
}

pub(super) const PROFILE: Profile = Profile {
    replication: Replication::Ring,
    deduplication: Deduplication::PerAgreedKey,
    member_changes: MemberChanges::Spares,
    suffixes: KeySuffixes {
        quorum: "@QUORUM",
        linearizable: SERIAL,
    },
    ..Profile::new("database", 1..=64)
};

impl FromSettings for Rebalance {
    const VERSION: &'static str = "database/4";
    const REVISION: u32 = 1;
    type ClusterParameters = ClusterParameters;

    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters {
        let members = cluster.quorums.members();
        let factor = cluster.placement.factor;
        // The default factor has always been recorded as `FACTOR`, even for fewer members.
        let is_default = factor < FACTOR && factor as usize == members.len();
        ClusterParameters {
            members,
            spares: cluster.spares,
            replication_factor: if is_default { FACTOR } else { factor },
            virtual_nodes_per_member: VIRTUAL_NODES,
            racks: cluster.placement.racks.clone(),
        }
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        let Placement { factor, racks } = cluster.placement.clone();
        Self::in_racks(me, cluster.quorums.members(), cluster.spares, factor, racks)
            .expect("the settings were checked: there are enough members for the factor")
    }
}

impl Served for Rebalance {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        let mut all = self.database.timeouts.by_name();
        all.extend(self.timeouts.by_name());
        all
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.database.conflict()
    }

    fn warning(&self) -> Option<String> {
        rack_warning(&self.first).filter(|_| !is_one_rack(&self.racks))
    }

    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        Some(self)
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }

    fn as_audit(&self) -> Option<&dyn Audit<Self>> {
        Some(self)
    }
}

impl Calls for Rebalance {
    const NAME: &'static str = "database";
    const STAMPS_WRITES: bool = true;
    type Session = Client;

    fn session(unique: u64) -> Client {
        Client {
            token: Token::default(),
            keyed: KeyedSession::new(unique),
            level: Level::Quorum,
        }
    }

    fn set_consistency(client: &mut Client, consistency: &str) -> Result<(), ParseError> {
        let unknown = |error: UnknownLevel| ParseError::Consistency {
            reason: error.to_string(),
        };
        client.level = consistency.parse().map_err(unknown)?;
        Ok(())
    }

    #[expect(clippy::too_many_lines, reason = "one table of short cases")]
    fn call(
        &self,
        call_id: CallId,
        client: &mut Client,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        let now = now();
        let write = |key, level, value, client: &Client| database::Call::Write {
            call_id,
            now,
            writes: std::vec![(key, value)],
            level,
            token: client.token.clone(),
        };
        let propose = |proposal| Ok(Call::Change { call_id, proposal });
        let call = match command {
            Command::Get { key } if key.ends_with(SERIAL) => database::Call::Transact {
                call_id,
                now,
                key: key_of_agreed(&key)?,
                change: None,
            },
            Command::Get { key } => {
                let (key, level) = client.plain(&key)?;
                database::Call::Read {
                    call_id,
                    key,
                    level,
                    token: client.token.clone(),
                }
            }
            Command::Set { key, value } if client.agrees_on_writes(&key) => {
                let key = key_of_agreed(&key)?;
                client.agreed_call(call_id, state, Operation::Put { key, value })
            }
            Command::Set { key, value } => {
                let (key, level) = client.plain(&key)?;
                write(key, level, Some(value), client)
            }
            Command::Delete { key } if client.agrees_on_writes(&key) => {
                let key = key_of_agreed(&key)?;
                client.agreed_call(call_id, state, Operation::Delete { key })
            }
            Command::Delete { key } => {
                let (key, level) = client.plain(&key)?;
                write(key, level, None, client)
            }
            Command::CompareAndSwap { key, expected, new } if client.has_id_for(&key) => {
                let key = key_of_agreed(&key)?;
                let operation = Operation::CompareAndSwap { key, expected, new };
                client.agreed_call(call_id, state, operation)
            }
            // A compare-and-swap without an assigned request id is not recorded for deduplication.
            // A key keeps only a limited number of such records, and each new one displaces another
            // client's.
            Command::CompareAndSwap { key, expected, new } => database::Call::Transact {
                call_id,
                now,
                key: key_of_agreed(&key)?,
                change: Some(CompareAndSet {
                    expected,
                    new: Some(new),
                }),
            },
            Command::Add { key, by } => {
                let key = key_of_agreed(&key)?;
                client.agreed_call(call_id, state, Operation::Increment { key, by })
            }
            Command::Members(MemberChange::AddLearner(node)) => {
                return propose(self.join(node));
            }
            Command::Members(MemberChange::Remove(node)) => {
                return propose(Proposal::Leave { node });
            }
            Command::Members(MemberChange::Promote(_) | MemberChange::Replace(_)) => {
                return Err(Answer::Refused(
                    "an added member joins by itself once it has its data: INFO shows when".into(),
                ));
            }
            Command::TransferLeadership(_)
            | Command::Append { .. }
            | Command::Page { .. }
            | Command::Call(_)
            | Command::Batch(_) => {
                return Err(unsupported::<Self>(&command, "use raft"));
            }
        };
        Ok(Call::Database(call))
    }

    fn call_id(event: &Event) -> Option<u64> {
        match event {
            Event::Database(
                database::Event::Wrote { call_id, .. }
                | database::Event::Read { call_id, .. }
                | database::Event::Transacted { call_id, .. }
                | database::Event::Replied { call_id, .. }
                | database::Event::Refused { call_id, .. }
                | database::Event::Failed { call_id, .. },
            )
            | Event::Decided { call_id, .. }
            | Event::Refused { call_id, .. } => Some(*call_id),
            Event::Proposed { .. } | Event::Learned { .. } | Event::Streamed { .. } => None,
        }
    }

    fn answer(event: Event, client: &mut Client, state: &State<Self>) -> Answer {
        match event {
            Event::Database(event) => answer(event, client),
            // The decision only announces or aborts the change. `INFO` shows when an announced
            // change has finished.
            Event::Decided { is_chosen, .. } => {
                if is_chosen {
                    state.durable.view.as_ref().map_or(Answer::Done, changed)
                } else {
                    Answer::Busy
                }
            }
            Event::Refused { refusal, .. } => refused_change(refusal),
            // These events answer no call.
            Event::Proposed { .. } | Event::Learned { .. } | Event::Streamed { .. } => {
                Answer::Unknown
            }
        }
    }
}

impl Health for Rebalance {
    /// A member is ready if it reaches a majority of the replicas of every key. During a change,
    /// writes need such a majority in both rings.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let view = self.view(&state.durable);
        has_all_quorums(view.old(), reachable) && has_all_quorums(view.next(), reachable)
    }

    fn status(state: &State<Self>) -> Vec<(&'static str, String)> {
        let durable = &state.durable;
        let cells = durable.database.table.cells.values();
        let keys = cells.filter(|cell| !cell.is_tombstone()).count();
        let mut status = std::vec![
            ("keys", keys.to_string()),
            ("changes", durable.changes.len().to_string()),
            ("streams", streams(&state.volatile.stream).into()),
        ];
        if let Some(view) = &durable.view {
            status.push(("ring", std::format!("{:?}", view.stage())));
            status.push(("members", view.members().to_string()));
        }
        status
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let durable = &state.durable.database;
        let memory = &state.volatile.database;
        let cells = || durable.table.cells.values();
        let tombstones = cells().filter(|cell| cell.is_tombstone()).count();
        let records = cells().filter_map(|cell| cell.version()?.completions.as_deref());
        let open = durable
            .promises
            .values()
            .filter_map(database::Promise::open_version);
        let with_value = durable
            .promises
            .keys()
            .filter(|key| durable.table.has_value(key));
        let with_value = with_value.count();
        let collected = match self.database.tombstones {
            Tombstones::Collected => Stored::freed,
            Tombstones::Kept => Stored::per_key,
        };
        // Fences serve to collect tombstones, so only a ring that never changes has them. There is
        // at most one for each replica set, and each token of the ring begins one replica set.
        let replica_sets = self.first.tokens().count();
        // A generation of expired records may exceed its limit by the records of one version.
        let expired_max = 2 * (EXPIRED_MIN + self.database.clients_max as usize);
        std::vec![
            collected("tombstones", tombstones),
            collected(
                "promises_without_value",
                durable.promises.len() - with_value
            ),
            Stored::per_key("promises_with_value", with_value),
            Stored::freed("open_proposals", open.count()),
            Stored::per_key("completions", records.map(kv::Records::len).sum()),
            Stored::at_most("expired_records", memory.expired.len(), expired_max),
            Stored::freed("hints", durable.hints.len()),
            Stored::freed("operations", memory.pending.len()),
            Stored::freed("collections", memory.collections.len()),
            Stored::freed("ballot_queues", memory.queues.len()),
            Stored::at_most("fences", durable.fences.len(), replica_sets),
        ]
    }
}

impl RequestIds<Self> for Rebalance {
    fn assign_request_id(&self, client: &mut Client, state: &State<Self>, key: Option<&str>) {
        let known = client.known(state);
        let key = key.map(|key| split(key).map_or_else(|_| key.into(), |(name, _)| name));
        client.keyed.assign(key.as_deref(), |_| known);
    }

    fn next_request(&self, session: &Client) -> Option<String> {
        session.keyed.next_request()
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        let cells = state.durable.database.table.cells.values();
        let records = cells.filter_map(|cell| cell.version()?.completions.as_deref());
        records.flat_map(|it| remembered(it, 0)).collect()
    }
}

impl Members<Self> for Rebalance {
    fn describe(&self, state: &State<Self>) -> Option<String> {
        let view = state.durable.view.as_ref()?;
        Some(format!("{}; ring {:?}", view.members(), view.stage()))
    }
}

impl Export<Self> for Rebalance {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.database.table.cells, start)
    }
}

impl Audit<Self> for Rebalance {
    fn orders_writes(&self) -> bool {
        true
    }

    fn version(&self, event: &Event, key: &str) -> Option<Stamp> {
        match event {
            Event::Database(
                database::Event::Wrote { token, .. } | database::Event::Read { token, .. },
            ) => token.of(key).stamp,
            Event::Database(
                database::Event::Transacted { .. }
                | database::Event::Replied { .. }
                | database::Event::Refused { .. }
                | database::Event::Failed { .. },
            )
            | Event::Proposed { .. }
            | Event::Decided { .. }
            | Event::Refused { .. }
            | Event::Learned { .. }
            | Event::Streamed { .. } => None,
        }
    }
}

/// True if `reachable` includes a majority of the replicas of every key.
fn has_all_quorums(ring: &Ring, reachable: NodeSet) -> bool {
    // In the usual case, too few members are missing for any key to lose its majority.
    let missing = ring.members().difference(reachable).len();
    let mut replica_sets = ring.tokens().map(|(token, _)| ring.replica_set(token));
    missing + ring.quorum() <= ring.factor()
        || replica_sets.all(|replicas| has_majority(replicas, reachable))
}

/// The members of each rack of the ring.
fn racks(ring: &Ring) -> BTreeSet<NodeSet> {
    let members = ring.members();
    let rack_mates = |node| {
        let all = members.iter();
        all.filter(|other| ring.rack(*other) == ring.rack(node))
            .collect()
    };
    members.iter().map(rack_mates).collect()
}

/// The warning that the loss of one rack would leave keys without a quorum, if it would.
fn rack_warning(ring: &Ring) -> Option<String> {
    let is_vital = |rack: &NodeSet| !has_all_quorums(ring, ring.members().difference(*rack));
    let vital = racks(ring).into_iter().filter(is_vital);
    let vital: Vec<String> = vital.map(|rack| rack.to_string()).collect();
    (!vital.is_empty()).then(|| {
        format!(
            "the loss of the rack of {} would stop the service, because keys would lose the \
             majority of their replicas: use a replication factor of 3 or more, and members in at \
             least that many racks",
            vital.join(" or of ")
        )
    })
}

/// The answer to a change of the ring that was agreed on. An operator who has put all members into
/// one rack needs no warning about racks.
fn changed(view: &View) -> Answer {
    let has_racks = [view.old(), view.next()].map(|ring| 1 < racks(ring).len());
    match rack_warning(view.next()) {
        Some(warning) if has_racks.contains(&true) => {
            Answer::Value(Some(format!("OK, but {warning}")))
        }
        Some(_) | None => Answer::Done,
    }
}

/// Tells the operator why a change of the ring was not proposed.
fn refused_change(refusal: Refusal) -> Answer {
    match refusal {
        Refusal::Busy => Answer::Busy,
        Refusal::NoSuchRing => Answer::Refused(
            "that change does not fit the current ring: INFO shows its members, and at least as \
             many must stay as a key has replicas; without `spares` in the settings the ring never \
             changes"
                .into(),
        ),
        Refusal::Unreachable(nodes) => Answer::Refused(std::format!(
            "this member does not hear from {nodes}, so that change could not end or would leave \
             keys without a quorum: start those nodes, or first remove or replace a dead member"
        )),
    }
}

/// Translates an event of the database, and updates the client's token.
fn answer(event: database::Event, client: &mut Client) -> Answer {
    match event {
        database::Event::Wrote { token, .. } => {
            client.token.merge(&token);
            Answer::Done
        }
        database::Event::Read { values, token, .. } => {
            client.token.merge(&token);
            Answer::Value(values.into_iter().next())
        }
        database::Event::Transacted { outcome, .. } => match outcome {
            Outcome::Applied => Answer::Swapped(true),
            Outcome::Unexpected(_) => Answer::Swapped(false),
            Outcome::Found(value) => Answer::Value(value),
        },
        // The coordinator knows that this attempt did not take effect.
        database::Event::Replied {
            reply: kv::Reply::Forgotten,
            ..
        } => Answer::Forgotten,
        database::Event::Replied { reply, .. } => client.keyed.answer(reply),
        database::Event::Refused { refusal, .. } => match refusal {
            database::Refusal::Busy => Answer::Busy,
            database::Refusal::Unavailable => Answer::Refused(
                "the key has fewer replicas than this level needs: use another level".into(),
            ),
            database::Refusal::Malformed => Answer::Refused(std::format!(
                "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
            )),
            database::Refusal::NotHere | database::Refusal::Exhausted => {
                Answer::Refused("this member's clock is at its last value: set it right".into())
            }
        },
        database::Event::Failed { failure, .. } => match failure {
            // The outcome of a write is unknown. A read gets the same answer, although it has no
            // effect in any case.
            Failure::TimedOut | Failure::TooOld => Answer::Unknown,
            Failure::NoEffect => Answer::Unanswered,
        },
    }
}

fn streams(stream: &Stream) -> &'static str {
    match stream {
        Stream::Nothing => "nothing",
        Stream::Pulling { .. } => "under way",
        Stream::Done => "done",
    }
}
