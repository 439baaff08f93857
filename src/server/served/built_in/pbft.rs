//! Clients' access to PBFT.
//!
//! The member that a client connects to is its proxy: it signs requests in its own name, sends them
//! to the replicas, and accepts a reply that f + 1 of them signed (2f + 1 for reads that were not
//! ordered). The client has to trust this member and no other. A client that trusts no member runs
//! the machine itself.
//!
//! The replicas record a reply under the request's signer too, so that no member can use up the
//! request ids of another. So only the member that has issued an id can have its command executed.
//! Any other repeats the reply if its own replica has the record, and otherwise names that member.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::served::calls::unsupported;
use crate::served::health::stored_watches;
use crate::served::key_value;
use crate::served::request_ids::{self, Serials};
use crate::served::{
    Answer, Audit, Calls, Command, FromSettings, FullCopy, Health, IssuedId, Leadership, Line,
    MachineStatus, Members, Progress, RememberedRequest, RequestIds, SalvageError, Salvaged,
    Served, Stored, Transactions,
};
use crate::settings::keys::PublicKey;
use crate::settings::profile::{Data, Deduplication, Profile, Replication};
use crate::settings::{Cluster, ConfigurationError, LocalMember};
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, State};
use quorate_protocols::consensus::pbft::{
    BATCH_BYTES_MAX, BATCH_REQUESTS_MAX, Call, Client, Event, Keys, Message, OPERATION_BYTES_MAX,
    PAGE_BYTES_MAX, Pbft, Refusal, Sizes, TRANSFER_BYTES, ViewStatus, Watermarks,
};
use quorate_protocols::consensus::raft::EncodingError;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::kv::{IntoReply as _, Operation, Records, Reply, Seen};
use quorate_protocols::values::wall_clock::{Proposal, Witnesses};

mod keys;

pub use keys::{KeyRing, KeyStats};

/// The maximum number of sequence numbers between checkpoints.
const INTERVAL_MAX: u64 = 32;

/// The largest size of a new-view message, in bytes. The transport takes longer messages, but each
/// backup has to receive this one and verify all its signatures before it suspects the new primary.
pub const NEW_VIEW_BYTES_MAX: usize = 64 << 10;

/// The settings on which all members must agree.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterParameters {
    members: Vec<NodeId>,
    public: BTreeMap<NodeId, PublicKey>,
    interval: u64,
    window: u64,
    batch_requests_max: u32,
    batch_bytes_max: usize,
    page_bytes_max: usize,
    transfer_bytes: usize,
}

/// An upper bound on the size of a new-view message, in bytes, if the watermarks are `window`
/// sequence numbers apart. The message holds a quorum of view changes, each with a stable
/// checkpoint and a certificate per sequence number, and the resulting pre-prepares.
pub fn new_view_bytes_max(sizes: &Sizes, window: u64) -> usize {
    const NUMBER: usize = 10;
    const NODE: usize = 2;
    const DIGEST: usize = 32;
    const SIGNATURE: usize = 65;
    let signer = NODE + SIGNATURE;
    let window = usize::try_from(window).unwrap_or(usize::MAX);
    let assignment = 2 * NUMBER + DIGEST;
    let certificate = assignment + SIGNATURE + NUMBER + sizes.prepares * signer;
    let stable = 1 + NUMBER + DIGEST + NUMBER + sizes.checkpoints * signer;
    let change = NUMBER + stable + NUMBER + window.saturating_mul(certificate) + signer;
    let orders = NUMBER + window.saturating_mul(assignment + SIGNATURE);
    let changes = NUMBER + sizes.view_changes.saturating_mul(NODE + change);
    1 + NUMBER + changes + orders + signer
}

/// The widest watermarks whose new-view message fits [`NEW_VIEW_BYTES_MAX`].
pub fn watermarks(sizes: &Sizes) -> Watermarks {
    let fits = |interval: &u64| new_view_bytes_max(sizes, 2 * interval) <= NEW_VIEW_BYTES_MAX;
    let interval = (1..=INTERVAL_MAX).rev().find(fits).unwrap_or(1);
    Watermarks {
        interval,
        window: 2 * interval,
    }
}

/// The keys with which a member signs and verifies.
pub trait MemberKeys: Keys {
    /// Keys without the member's secret: other members reject its signatures.
    fn without_secret(cluster: &Cluster, node: NodeId) -> Self;

    /// Keys with the member's secret.
    ///
    /// # Errors
    ///
    /// If the secret is missing or wrong.
    fn with_secret(cluster: &Cluster, local: &LocalMember) -> Result<Self, ConfigurationError>;

    /// The number of signatures made and verified so far.
    fn stats(&self) -> KeyStats;
}

impl MemberKeys for KeyRing {
    fn without_secret(cluster: &Cluster, node: NodeId) -> Self {
        Self::without_secret(cluster.id, node, cluster.public_keys.clone())
    }

    fn with_secret(cluster: &Cluster, local: &LocalMember) -> Result<Self, ConfigurationError> {
        let secret = local.secret(cluster)?;
        let public = cluster.public_keys.clone();
        Ok(Self::new(cluster.id, local.node, secret, public))
    }

    fn stats(&self) -> KeyStats {
        Self::stats(self)
    }
}

fn machine<K: MemberKeys>(cluster: &Cluster, node: NodeId, keys: K) -> Pbft<K> {
    let sizes = Sizes::of(cluster.members.len());
    Pbft::new(node, sizes, watermarks(&sizes), keys)
}

/// Four members tolerate one Byzantine member. With more than 25, a new-view message would exceed
/// its size limit.
pub(super) const PROFILE: Profile = Profile {
    data: Data::Keyspace,
    replication: Replication::Byzantine,
    deduplication: Deduplication::AtIssuer,
    // The journals hold statements that were signed with the old keys.
    can_change_keys: false,
    ..Profile::new("pbft", 4..=25)
};

impl<K: MemberKeys> FromSettings for Pbft<K> {
    const VERSION: &'static str = "pbft/5";
    type ClusterParameters = ClusterParameters;

    fn cluster_parameters(cluster: &Cluster) -> ClusterParameters {
        let Watermarks { interval, window } = watermarks(&Sizes::of(cluster.members.len()));
        ClusterParameters {
            members: cluster.members.keys().copied().collect(),
            public: cluster.public_keys.clone(),
            interval,
            window,
            batch_requests_max: BATCH_REQUESTS_MAX,
            batch_bytes_max: BATCH_BYTES_MAX,
            page_bytes_max: PAGE_BYTES_MAX,
            transfer_bytes: TRANSFER_BYTES,
        }
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        machine(cluster, node, K::without_secret(cluster, node))
    }

    fn machine_with_keys(
        cluster: &Cluster,
        local: &LocalMember,
    ) -> Result<Self, ConfigurationError> {
        let numbers = (0..).map(NodeId).zip(cluster.members.keys());
        if let Some((expected, _)) = numbers.into_iter().find(|(expected, id)| expected != *id) {
            return Err(ConfigurationError::NotConsecutive(expected));
        }
        Ok(machine(
            cluster,
            local.node,
            K::with_secret(cluster, local)?,
        ))
    }
}

impl<K: MemberKeys> Served for Pbft<K> {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }

    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        Some(self)
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }

    fn as_full_copy(&self) -> Option<&dyn FullCopy<Self>> {
        Some(self)
    }

    fn as_transactions(&self) -> Option<&dyn Transactions<Self>> {
        Some(self)
    }

    fn as_audit(&self) -> Option<&dyn Audit<Self>> {
        Some(self)
    }
}

impl<K: MemberKeys> Calls for Pbft<K> {
    const UNIQUE_CALL_IDS: bool = true;
    type Session = Serials;

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(unique: u64) -> Serials {
        Serials::new(unique)
    }

    fn call(
        &self,
        call_id: CallId,
        serials: &mut Serials,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        let mut operation = operation(command)?;
        let request_id = serials.next(state.durable.service.executed.0);
        if let Operation::Batch(batch) = &mut operation {
            // A batch of several transactions is ordered even if it only reads. As an unordered
            // read, it could fail because of one concurrent write, and all its clients would then
            // have to wait until it is ordered after all.
            batch.is_logged |= 1 < batch.transactions.len();
        }
        Ok(Call {
            call_id,
            request_id,
            operation,
        })
    }

    fn answer(&self, event: Event, _: &mut Serials, _: &State<Self>) -> Answer {
        let Event::Refused { refusal, .. } = event else {
            let reply = event.into_reply();
            return reply.map_or(Answer::Unknown, key_value::answer);
        };
        match refusal {
            Refusal::Busy => Answer::Busy,
            Refusal::TooLarge => Answer::Refused(std::format!(
                "key and values have at most {OPERATION_BYTES_MAX} bytes together"
            )),
        }
    }
}

/// Converts a command into an operation on the keyspace, or refuses it.
fn operation(command: Command) -> Result<Operation, Answer> {
    key_value::operation_or_batch(command).map_err(|other| {
        let why = "its members never change, and its view determines the primary";
        unsupported(PROFILE.name, &other, why)
    })
}

impl<K: MemberKeys> Health for Pbft<K> {
    const NEEDS_WRITES_TO_CATCH_UP: bool = true;

    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let mut replicas = self.sizes.replicas.intersection(reachable);
        // A replica that waits for a new view takes no part in ordering, so it does not count
        // towards the quorum. It still acts as a proxy for its clients.
        if state.durable.status == ViewStatus::Changing {
            replicas.remove(self.me);
        }
        self.sizes.commits <= replicas.len()
    }

    /// A replica without a quorum can still act as its clients' proxy. For that it needs f + 1
    /// replies, and backups pass its request on to the primary. So it is ready if it reaches f + 1
    /// replicas that each reach a quorum.
    fn is_ready_through(&self, _: &State<Self>, others: &BTreeMap<NodeId, NodeSet>) -> bool {
        let has_quorum = |reachable: &&NodeSet| {
            self.sizes.commits <= self.sizes.replicas.intersection(**reachable).len()
        };
        self.sizes.honest <= others.values().filter(has_quorum).count()
    }

    fn leadership(&self, state: &State<Self>) -> Option<Leadership> {
        let view = state.durable.view;
        let is_active = state.durable.status == ViewStatus::Active;
        let leader = is_active.then(|| self.sizes.primary(view));
        let is_primary = leader == Some(self.me);
        Some(Leadership {
            role: if is_primary { "primary" } else { "backup" },
            leader,
            term: view.0,
            term_name: "view",
        })
    }

    /// A replica that is alone in having left a view advances only from checkpoint to checkpoint.
    /// Such a replica has caught up if it lacks no checkpoint, because it would otherwise be behind
    /// most of the time.
    fn progress(&self, state: &State<Self>) -> Option<Progress> {
        let executed = state.durable.service.executed.0;
        let interval = self.watermarks.interval;
        let reached = match state.durable.status {
            ViewStatus::Active => executed,
            ViewStatus::Changing => executed - executed % interval + (interval - 1),
        };
        Some(Progress {
            reached,
            goal: executed,
        })
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let durable = &state.durable;
        let stance = match durable.status {
            ViewStatus::Active => "active",
            ViewStatus::Changing => "changing",
        };
        let stable = durable.snapshots.get(&durable.low());
        let digest = stable.map(|snapshot| snapshot.checkpoint().digest.0);
        let digest = digest.map_or_else(|| "none".into(), hex::encode);
        MachineStatus {
            keys: usize::try_from(durable.service.values.count()).ok(),
            ..MachineStatus::new([
                Line::number("view", durable.view.0),
                Line::text("stance", stance),
                Line::number("executed", durable.service.executed.0),
                Line::number("stable", durable.low().0),
                Line::text("stable_digest", digest),
                Line::count("pending", state.volatile.pending.len()),
            ])
        }
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let State { durable, volatile } = state;
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let Watermarks { interval, window } = self.watermarks;
        let checkpoints_max = size(window / interval) + 1;
        let window = size(window);
        let replicas = self.sizes.replicas.len();
        // The bound grows with the view number, because each view may order other batches for the
        // same sequence numbers.
        let batches_max = window.saturating_mul(size(durable.view.next().0));
        let sessions = durable.service.sessions.len();
        let checkpoint_votes = volatile.checkpoints.values().map(Map::len).sum();
        let transfers = usize::from(volatile.fetching.is_some());
        std::vec![
            Stored::at_most("orders", durable.slots.len(), window),
            Stored::at_most("certificates", durable.certificates.len(), window),
            Stored::at_most("batches", durable.batches.len(), batches_max),
            Stored::at_most("snapshots", durable.snapshots.len(), checkpoints_max),
            Stored::at_most("sessions", sessions, size(self.clients_max.into())),
            stored_watches(&durable.service.values),
            // A replica that is the only one to have left a view keeps its requests and reads until
            // the next checkpoint.
            Stored::at_most("requests", volatile.pending.len(), self.pending_max),
            Stored::at_most("reads", volatile.reads.len(), self.pending_max),
            Stored::freed("calls", volatile.waiting.len()),
            Stored::at_most("tallies", volatile.votes.len(), window),
            Stored::at_most(
                "checkpoint_votes",
                checkpoint_votes,
                replicas * checkpoints_max,
            ),
            Stored::at_most("view_changes", volatile.view_changes.len(), replicas),
            Stored::freed("transfers", transfers),
        ]
    }

    fn counters(&self) -> Vec<Line> {
        let stats = self.keys.stats();
        let micros = u64::try_from(stats.time.as_micros()).unwrap_or(u64::MAX);
        vec![
            Line::number("signatures_made", stats.made),
            Line::number("signatures_verified", stats.verified),
            Line::number("signatures_refused", stats.refused),
            Line::number("crypto_micros", micros),
        ]
    }
}

impl<K: MemberKeys> RequestIds<Self> for Pbft<K> {
    fn position(&self, state: &State<Self>) -> u64 {
        state.durable.service.executed.0
    }

    fn call_once(
        &self,
        call_id: CallId,
        id: IssuedId,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        let request_id = id.request_id();
        let operation = request_ids::logged(operation(command)?);
        if id.issuer == self.me {
            return Ok(Call {
                call_id,
                request_id,
                operation,
            });
        }
        let sessions = &state.durable.service.sessions;
        let seen = sessions.look(&(id.issuer, id.client), request_id, &operation, u64::MAX);
        Err(match seen {
            Seen::Done(reply) => key_value::answer(reply.clone()),
            Seen::Conflict => key_value::answer(Reply::Conflict),
            Seen::Forgotten => Answer::Forgotten,
            Seen::Fresh => Answer::NotLeader(Some(id.issuer)),
        })
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        remembered(&state.durable.service.sessions)
    }
}

impl<K: MemberKeys> Members<Self> for Pbft<K> {
    /// Always true. A replica that has lost its disk may contradict its earlier statements, so it
    /// counts as one of the f faulty replicas until a checkpoint covers those statements.
    fn tolerates_empty_disk(&self, _: NodeId) -> bool {
        true
    }
}

impl<K: MemberKeys> FullCopy<Self> for Pbft<K> {
    fn export(&self, state: &State<Self>) -> Result<Keyspace, EncodingError> {
        Ok(self.keyspace(state).clone())
    }

    /// Takes only the state that the replica has executed. A request that was only prepared here is
    /// left out, because it may conflict with one that was committed elsewhere.
    fn salvage(&self, durable: <Self as Machine>::Durable) -> Result<Salvaged, SalvageError> {
        let service = durable.service;
        Ok(Salvaged {
            requests: remembered(&service.sessions),
            keyspace: service.values,
            position: format!("sequence number {}", service.executed.0),
        })
    }
}

impl<K: MemberKeys> Transactions<Self> for Pbft<K> {
    fn keyspace<'a>(&self, state: &'a State<Self>) -> &'a Keyspace {
        &state.durable.service.values
    }

    fn clock_witnesses(&self, _: &State<Self>) -> Witnesses {
        Pbft::clock_witnesses(self)
    }

    fn latest_awaited_time(&self, state: &State<Self>) -> Option<u64> {
        state.volatile.latest_awaited_time()
    }

    fn proposal(&self, state: &State<Self>, message: &Message) -> Option<Proposal> {
        Pbft::proposal(self, state, message)
    }
}

impl<K: MemberKeys> Audit<Self> for Pbft<K> {
    fn executed(&self, event: &Event) -> Option<(u64, String)> {
        match event {
            Event::Executed {
                sequence,
                batch,
                effective,
            } => Some((
                sequence.0,
                std::format!("{batch:?}, of which {effective:?}"),
            )),
            Event::Replied { .. }
            | Event::Refused { .. }
            | Event::Prepared { .. }
            | Event::Stabilised { .. }
            | Event::Transferred { .. }
            | Event::Entered { .. } => None,
        }
    }
}

/// The request ids that a replica remembers, whichever member signed the requests.
fn remembered(sessions: &Records<Client>) -> Vec<RememberedRequest> {
    let sessions = sessions.range(..);
    sessions
        .map(|((_, client), last)| RememberedRequest {
            client: *client,
            record: last.clone(),
        })
        .collect()
}
