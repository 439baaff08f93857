//! Clients' access to the database, whose hash ring can change while clients read and write.
//!
//! A cluster writes in one way, which the setting `writes` chooses.
//!
//! - **The last write wins.** A key may end in `@` and a consistency level, such as `colour@ONE`.
//!   The default level is a quorum. An unknown level in capitals is an error. Commands that depend
//!   on the previous value are refused, and there are no request ids.
//! - **Agreed.** A majority of a key's replicas agrees on every command, so all are linearizable.
//!   The only level is `@QUORUM`.
//!
//! The settings give the replication factor and each member's rack. Racks decide only where the
//! replicas of a key are. The operator is warned if the loss of one rack would stop the service.
//!
//! All members except the spares are in the initial ring, and the spares may join it later. A
//! majority of the members agrees on each step of a change of the ring. Without spares, the ring
//! never changes, and tombstones are garbage-collected.

use std::collections::BTreeSet;
use std::ops::Bound;

use serde::Serialize;

use crate::ParseError;
use crate::clock::now;
use crate::served::calls::unsupported;
use crate::served::export::page_of_keys;
use crate::served::health::has_majority;
use crate::served::key_value;
use crate::served::request_ids::remembered;
use crate::served::{
    Answer, Audit, Calls, Command, Export, FromSettings, Health, IssuedId, Line, MachineStatus,
    Members, Rebuilder, RememberedRequest, RequestIds, RingStatus, Served, Stored, Timestamps,
};
use crate::settings::Cluster;
use crate::settings::placement::Placement;
use crate::settings::profile::{MemberChanges, Profile, Replication, Writes};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::MemberChange;
use quorate_protocols::storage::database::{
    self, CallContext, Conflicts, Failure, KEY_BYTES_MAX, Level, Stamp, Tombstones, UnknownLevel,
    VALUE_BYTES_MAX, moment, physical,
};
use quorate_protocols::storage::expired::EXPIRED_MIN;
use quorate_protocols::storage::rebalance::{
    Call, Event, FACTOR, Proposal, Rebalance, Refusal, Stream, VIRTUAL_NODES, View,
};
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::{
    self, FromOperation as _, IntoReply as _, Operation, RequestId,
};
use quorate_protocols::values::ring::Ring;
use quorate_protocols::values::wall_clock::Witnesses;

/// The reason why a cluster in which the last write wins refuses a command.
const NEEDS_AGREEMENT: &str = "where the last write wins, no command can depend on the previous \
    value; use SET and DEL, or a cluster that was created with `quorate init --writes agreed`";
/// The reason why a cluster with agreed writes refuses a consistency level.
const ONE_LEVEL: &str = "a majority agrees on every command of this cluster: leave out the level";
/// The maximum time by which a request id may be ahead of this member's clock, in milliseconds.
/// This is the assumed maximum skew between the members' clocks.
const LEEWAY_MS: u64 = 10_000;

/// The choices of a connection, where the last write wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The consistency level for commands whose key has no level.
    level: Level,
}

fn is_agreed(machine: &Rebalance) -> bool {
    machine.database.conflicts == Conflicts::Agreement
}

/// Removes the consistency level from the end of a key, and returns that level if there was one.
fn take_level(key: &mut String) -> Result<Option<Level>, Answer> {
    let is_letter = |letter: char| letter.is_ascii_uppercase() || letter == '_';
    let is_word = |word: &str| !word.is_empty() && word.chars().all(is_letter);
    let Some((name, word)) = key.rsplit_once('@').filter(|(_, word)| is_word(word)) else {
        return Ok(None);
    };
    let refusal = |unknown: UnknownLevel| Answer::Refused(unknown.to_string());
    let level = word.parse().map_err(refusal)?;
    key.truncate(name.len());
    Ok(Some(level))
}

/// Converts a command into an operation whose key has no level, and returns that level beside it.
fn operation(mut command: Command) -> Result<(Operation, Option<Level>), Answer> {
    let level = command.key_mut().map(take_level).transpose()?.flatten();
    match key_value::operation(command) {
        Ok(operation) => Ok((operation, level)),
        Err(other) => Err(unsupported(PROFILE.name, &other, "use raft")),
    }
}

/// Builds the call for an operation. Only a cluster in which the last write wins refuses any.
fn database_call(
    call_id: CallId,
    operation: Operation,
    context: CallContext,
) -> Result<Call, Answer> {
    match database::Call::from_operation(call_id, operation, context) {
        Some(call) => Ok(Call::Database(call)),
        None => Err(Answer::Refused(NEEDS_AGREEMENT.into())),
    }
}

/// Builds the call of a cluster in which the last write wins.
fn plain_call(
    call_id: CallId,
    now: u64,
    client: &Client,
    command: Command,
) -> Result<Call, Answer> {
    let (operation, level) = operation(command)?;
    let context = CallContext::LastWriteWins {
        now,
        level: level.unwrap_or(client.level),
    };
    database_call(call_id, operation, context)
}

/// Builds the call of a cluster with agreed writes. `now` is the time for its ballot.
fn agreed_call(
    call_id: CallId,
    now: u64,
    request_id: Option<RequestId>,
    command: Command,
) -> Result<Call, Answer> {
    let (operation, None | Some(Level::Quorum)) = operation(command)? else {
        return Err(Answer::Refused(ONE_LEVEL.into()));
    };
    database_call(call_id, operation, CallContext::Agreed { now, request_id })
}

/// The settings on which all members must agree. Journals and datagrams carry a digest of the
/// encoded fields, so their order must not change.
#[derive(Debug, Serialize)]
pub struct ClusterParameters {
    members: NodeSet,
    spares: NodeSet,
    replication_factor: u32,
    virtual_nodes_per_member: u32,
    is_agreed: bool,
    #[serde(skip_serializing_if = "is_one_rack")]
    racks: Vec<NodeSet>,
}

/// True if the racks say nothing that the members and spares do not.
fn is_one_rack(racks: &[NodeSet]) -> bool {
    racks.len() == 1
}

pub(super) const PROFILE: Profile = Profile {
    replication: Replication::Ring,
    member_changes: MemberChanges::Spares,
    default_level: "@QUORUM",
    writes: Some(Writes::LastWriteWins),
    ..Profile::new("database", 1..=64)
};

impl FromSettings for Rebalance {
    const VERSION: &'static str = "database/5";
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
            is_agreed: cluster.protocol.writes == Some(Writes::Agreed),
            racks: cluster.placement.racks.clone(),
        }
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        let Placement { factor, racks } = cluster.placement.clone();
        let machine = Self::in_racks(me, cluster.quorums.members(), cluster.spares, factor, racks)
            .expect("the settings were checked: there are enough members for the factor");
        match cluster.protocol.writes {
            Some(Writes::Agreed) => machine.with_agreement(),
            Some(Writes::LastWriteWins) | None => machine,
        }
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
        rack_warning(&self.first, None)
    }

    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        is_agreed(self).then_some(self)
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }

    fn as_timestamps(&self) -> Option<&dyn Timestamps<Self>> {
        Some(self)
    }

    fn as_audit(&self) -> Option<&dyn Audit<Self>> {
        Some(self)
    }
}

impl Calls for Rebalance {
    type Session = Client;

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(_: u64) -> Client {
        Client {
            level: Level::Quorum,
        }
    }

    fn set_consistency(&self, client: &mut Client, consistency: &str) -> Result<(), ParseError> {
        let reason = match consistency.parse() {
            Ok(level) if level == Level::Quorum || !is_agreed(self) => {
                client.level = level;
                return Ok(());
            }
            Ok(_) => ONE_LEVEL.into(),
            Err(unknown) => UnknownLevel::to_string(&unknown),
        };
        Err(ParseError::Consistency { reason })
    }

    fn call(
        &self,
        call_id: CallId,
        client: &mut Client,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        let Command::Members(change) = command else {
            return self.call_at(now(), call_id, None, client, state, command);
        };
        let proposal = match change {
            MemberChange::AddLearner(node) => self.join(node),
            MemberChange::Remove(node) => Proposal::Leave { node },
            MemberChange::Promote(_) | MemberChange::Replace(_) => {
                return Err(Answer::Refused(
                    "an added member joins by itself once it has its data: INFO shows when".into(),
                ));
            }
        };
        Ok(Call::Change { call_id, proposal })
    }

    fn answer(&self, event: Event, _: &mut Client, state: &State<Self>) -> Answer {
        match event {
            Event::Database(event) => answer(event),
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

    fn status(state: &State<Self>) -> MachineStatus {
        let durable = &state.durable;
        let cells = durable.database.table.cells.values();
        MachineStatus {
            keys: Some(cells.filter(|cell| !cell.is_tombstone()).count()),
            ring: durable.view.as_ref().map(|view| RingStatus {
                stage: view.stage(),
                members: view.members(),
            }),
            ..MachineStatus::new([
                Line::count("changes", durable.changes.len()),
                Line::text("streams", streams(&state.volatile.stream)),
            ])
        }
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let durable = &state.durable.database;
        let memory = &state.volatile.database;
        let cells = || durable.table.cells.values();
        let tombstones = cells().filter(|cell| cell.is_tombstone()).count();
        let records = cells().filter_map(|cell| cell.version()?.completions());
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
    /// The end of the previous millisecond, or the last time that this member has seen if that is
    /// later.
    fn position(&self, state: &State<Self>) -> u64 {
        let before = HybridTime {
            physical: now().saturating_sub(1),
            counter: u32::MAX,
        };
        moment(state.durable.database.time.max(before))
    }

    /// The position is a time, and any member executes the id's command. A read costs a ballot.
    fn reads_first(&self) -> bool {
        false
    }

    fn call_once(
        &self,
        call_id: CallId,
        id: IssuedId,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        self.call_at(
            now(),
            call_id,
            Some(id),
            &mut Self::session(0),
            state,
            command,
        )
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        let cells = state.durable.database.table.cells.values();
        let records = cells.filter_map(|cell| cell.version()?.completions());
        records.flat_map(remembered).collect()
    }
}

impl Timestamps<Self> for Rebalance {
    fn clock_witnesses(&self, state: &State<Self>) -> Witnesses {
        let view = state.durable.view.as_ref();
        let members = view.map_or(self.first.members(), View::members);
        Witnesses::against_a_minority(members.difference(self.database.me.into()))
    }

    /// With agreed writes, a read takes a ballot, which is a timestamp too.
    fn is_stamped(&self, command: &Command) -> bool {
        !matches!(command, Command::Members(_)) && (is_agreed(self) || !command.is_read())
    }

    fn succeeds_alone(&self, client: &Client, command: &Command) -> bool {
        let level = operation(command.clone()).map(|(_, level)| level.unwrap_or(client.level));
        // A command that is refused needs no other member either.
        level.ok().is_none_or(|level| level == Level::One)
    }

    fn call_at(
        &self,
        now: u64,
        call_id: CallId,
        request_id: Option<IssuedId>,
        client: &mut Client,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        if !is_agreed(self) {
            return plain_call(call_id, now, client, command);
        }
        let Some(id) = request_id else {
            return agreed_call(call_id, now, None, command);
        };
        // The ballot must be later than the request id, and this member's clock may be behind that
        // of the member that issued the id.
        let seen = state.durable.database.time;
        let issued = physical(id.since);
        let is_early = now <= issued && moment(seen) < id.since;
        // Such a ballot would stamp all later versions with that clock's error. The id is not
        // forgotten either, for a later attempt may succeed.
        if is_early && issued >= now.max(seen.physical) + LEEWAY_MS {
            return Err(Answer::Declined(format!(
                "the clock of {}, which issued the request id, was {} s ahead of this member's: \
                 set the clocks right",
                id.issuer,
                (issued - now) / 1000
            )));
        }
        let now = if is_early { issued + 1 } else { now };
        agreed_call(call_id, now, Some(id.request_id()), command)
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
        !is_agreed(self)
    }

    fn version(&self, event: &Event) -> Option<Stamp> {
        let Event::Database(event) = event else {
            return None;
        };
        event.stamp()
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

/// The warning that the loss of one rack would leave keys without a quorum, if it would. An
/// operator who keeps all members in one rack needs none, unless the `previous` ring had more.
fn rack_warning(ring: &Ring, previous: Option<&Ring>) -> Option<String> {
    let spans_racks = |ring: &Ring| 1 < racks(ring).len();
    if !spans_racks(ring) && !previous.is_some_and(spans_racks) {
        return None;
    }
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

/// The answer to a change of the ring that was agreed on.
fn changed(view: &View) -> Answer {
    match rack_warning(view.next(), Some(view.old())) {
        Some(warning) => Answer::Value(Some(format!("OK, but {warning}"))),
        None => Answer::Done,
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

/// Translates an event of the database.
fn answer(event: database::Event) -> Answer {
    match event {
        database::Event::Wrote { .. }
        | database::Event::Read { .. }
        | database::Event::Replied { .. } => {
            let reply = event.into_reply();
            reply.map_or(Answer::Unknown, key_value::answer_of_one_attempt)
        }
        database::Event::Refused { refusal, .. } => match refusal {
            database::Refusal::Busy => Answer::Busy,
            database::Refusal::Unavailable => Answer::Refused(
                "the key has fewer replicas than this level needs: use another level".into(),
            ),
            database::Refusal::Malformed => Answer::Refused(std::format!(
                "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
            )),
            database::Refusal::NotHere => Answer::Refused(NEEDS_AGREEMENT.into()),
            database::Refusal::Exhausted => {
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
