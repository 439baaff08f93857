//! Clients' access to Raft, with the keyspace or with [another application](Front).

use serde::Serialize;

use crate::served::calls::unsupported;
use crate::served::health::{has_majority, stored_watches};
use crate::served::key_value;
use crate::served::request_ids::{self, Serials, remembered};
use crate::served::{
    Answer, Applied, Audit, Calls, Command, FromSettings, FullCopy, Health, IssuedId, Leadership,
    Line, MachineStatus, Members, Progress, RememberedRequest, RequestIds, SalvageError, Salvaged,
    Served, StateChecksum, Stored, Transactions,
};
use crate::settings::Cluster;
use crate::settings::profile::{Data, Deduplication, MemberChanges, Profile, Replication};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::server::{Call, Event, Server};
use quorate_protocols::consensus::raft::{
    self, Application, EncodingError, Index, Outcome, Refusal, Role, Snapshots, Store,
};
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::wall_clock::Witnesses;
use quorate_protocols::values::{
    keyspace::Keyspace, kv::IntoReply as _, kv::Operation, kv::Reply, transaction::BYTES_MAX,
};
use quorate_runtime::net::Membership;

/// The settings on which a lease depends. All members must agree on them, because a leader relies
/// on the others not to vote for another candidate during `election_ms`.
#[derive(Debug, Serialize)]
struct LeaseParameters {
    drift_ms: u32,
    election_ms: u32,
}

/// The settings on which all members must agree. Journals and datagrams carry a digest of the
/// encoded fields, so their order must not change.
#[derive(Debug, Serialize)]
pub struct ClusterParameters {
    initial_members: NodeSet,
    spares: NodeSet,
    /// `None` if the cluster has no lease reads.
    lease: Option<LeaseParameters>,
}

pub(in crate::served) const PROFILE: Profile = Profile {
    data: Data::Keyspace,
    replication: Replication::LeaderLog,
    deduplication: Deduplication::AtAnyMember,
    member_changes: MemberChanges::Voters,
    has_lease_reads: true,
    ..Profile::new("raft", 1..=64)
};

/// An application of Raft that clients can reach. It differs from another only in its commands.
pub trait Front: Application<Query = <Self as Application>::Operation> {
    /// Converts a command into an operation, with true if that only reads.
    ///
    /// # Errors
    ///
    /// The answer, if no operation is needed to give it.
    fn operation(&self, command: Command) -> Result<(Self::Operation, bool), Answer>;
    /// Converts a reply into the client's answer.
    fn answer(reply: Self::Reply) -> Answer;
    /// See [`Calls::fit`].
    fn fit(answer: Answer, command: &Command) -> Answer;
    /// Adds the application's own facts to the status of its node.
    fn add_status(&self, status: &mut MachineStatus);
    /// See [`FullCopy::export`].
    ///
    /// # Errors
    ///
    /// If no cluster could import the state.
    fn export(store: &Store<Self>) -> Result<Keyspace, EncodingError>;

    /// See [`Health::snapshot_fault`].
    fn snapshot_fault(&self) -> Option<&str> {
        None
    }

    /// See [`Applied::checksum`].
    fn checksum(&self) -> Option<StateChecksum> {
        None
    }

    /// True if the application has failed by a panic, and not on data that it cannot decode.
    fn has_panicked(&self) -> bool {
        false
    }

    /// The operation in the form in which it goes through the log even if it only reads.
    fn logged(operation: Self::Operation) -> Self::Operation {
        operation
    }

    /// The request ids that an export keeps.
    fn remembered(_: &Store<Self>) -> Vec<RememberedRequest> {
        Vec::new()
    }

    /// See [`Served::as_transactions`].
    fn transactions(_: &Server<Self>) -> Option<&dyn Transactions<Server<Self>>> {
        None
    }

    /// See [`Members::upgrade`].
    fn upgrade(&self, _revision: u32) -> Option<Command> {
        None
    }
}

impl Front for Keyspace {
    fn operation(&self, command: Command) -> Result<(Operation, bool), Answer> {
        let operation = key_value::operation_or_batch(command);
        let operation = operation.map_err(|other| unsupported(PROFILE.name, &other, ""))?;
        let is_read = operation.is_read();
        Ok((operation, is_read))
    }

    fn answer(reply: Reply) -> Answer {
        key_value::answer(reply)
    }

    fn fit(answer: Answer, command: &Command) -> Answer {
        answer.to(command)
    }

    fn add_status(&self, status: &mut MachineStatus) {
        status.keys = usize::try_from(self.count()).ok();
    }

    fn export(store: &Store<Self>) -> Result<Self, EncodingError> {
        Ok(store.values.clone())
    }

    fn logged(operation: Operation) -> Operation {
        request_ids::logged(operation)
    }

    fn remembered(store: &Store<Self>) -> Vec<RememberedRequest> {
        remembered(&store.sessions)
    }

    fn transactions(server: &Server) -> Option<&dyn Transactions<Server>> {
        Some(server)
    }
}

impl<A: Front> FromSettings for Server<A> {
    const VERSION: &'static str = "raft/7";
    type ClusterParameters = ClusterParameters;

    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters {
        let members = cluster.quorums.members();
        let election_ms = cluster.timeouts.get("election_ms").copied();
        let lease = cluster.lease_drift_ms.map(|drift_ms| LeaseParameters {
            drift_ms,
            election_ms: election_ms.unwrap_or(raft::ELECTION_MIN_MS),
        });
        ClusterParameters {
            initial_members: members,
            spares: cluster.spares,
            lease,
        }
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        let members = cluster.quorums.members();
        Self::deployed(
            node,
            members,
            cluster.snapshot_entries,
            cluster.lease_drift_ms,
        )
    }
}

impl<A: Front> Served for Server<A> {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        let mut timeouts = self.raft.timeouts.by_name();
        timeouts.extend(self.timeouts.by_name());
        timeouts
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.raft
            .timeouts_conflict()
            .or_else(|| self.timeouts.conflict())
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
        A::transactions(self)
    }

    fn as_audit(&self) -> Option<&dyn Audit<Self>> {
        Some(self)
    }
}

impl<A: Front> Calls for Server<A> {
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
    ) -> Result<Call<A>, Answer> {
        if let Command::Members(change) = command {
            return Ok(Call::Members { call_id, change });
        } else if let Command::TransferLeadership(to) = command {
            return Ok(Call::Transfer { call_id, to });
        }
        let (operation, is_read) = operation(state, command)?;
        let request_id = (!is_read).then(|| serials.next(state.volatile.raft.commit.0));
        Ok(Call::new(call_id, operation, request_id))
    }

    fn answer(&self, event: Event<A>, _: &mut Serials, state: &State<Self>) -> Answer {
        if let Event::Refused { refusal, .. } = event {
            return answer_refusal(refusal, state);
        }
        let Event::Transferred { outcome, .. } = event else {
            return event.into_reply().map_or(Answer::Unknown, A::answer);
        };
        match outcome {
            Outcome::Yielded => Answer::Done,
            Outcome::TimedOut => Answer::Refused(
                "the other member did not take over in time; this node still leads. See that the \
                 other member runs and has the log, or choose another one"
                    .into(),
            ),
        }
    }

    fn fit(answer: Answer, command: &Command) -> Answer {
        A::fit(answer, command)
    }
}

impl<A: Front> Health for Server<A> {
    /// A leader is always ready, because a leader without a quorum steps down, and its followers
    /// then time out. A follower is ready only if its link to the leader works in both directions:
    /// it remains a follower for as long as it hears the leader, even if its forwarded commands do
    /// not arrive.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        match state.volatile.raft.role {
            Role::Leader(_) => true,
            Role::Follower { leader } => leader.is_some_and(|it| reachable.contains(it)),
            Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    fn is_quorum(&self, state: &State<Self>, members: NodeSet) -> bool {
        has_majority(state.volatile.raft.members.membership.voters, members)
    }

    fn leadership(&self, state: &State<Self>) -> Option<Leadership> {
        let role = &state.volatile.raft.role;
        let leads = matches!(role, Role::Leader(_));
        Some(Leadership {
            role: role_name(role),
            leader: leads.then_some(self.raft.me).or(leader(state)),
            term: state.durable.term.0,
            term_name: "term",
        })
    }

    /// A new leader does not know which of its entries are committed until it has committed one of
    /// its own term (§8). Until then, the goal is its whole log.
    fn progress(&self, state: &State<Self>) -> Option<Progress> {
        let log = &state.durable.log;
        let commit = state.volatile.raft.commit;
        let is_new_leader = matches!(state.volatile.raft.role, Role::Leader(_))
            && log.position(commit).map(|it| it.term) != Some(state.durable.term);
        let goal = if is_new_leader {
            log.last().index
        } else {
            commit
        };
        Some(Progress {
            reached: commit.0,
            goal: goal.0,
        })
    }

    fn applied(&self, state: &State<Self>) -> Option<Applied> {
        Some(Applied {
            position: state.volatile.raft.commit.0,
            digest: state.volatile.raft.store.digest.0,
            checksum: state.volatile.raft.store.values.checksum(),
        })
    }

    fn contradiction(&self, state: &State<Self>) -> Option<(NodeId, u64)> {
        let (leader, index) = state.volatile.contradiction?;
        Some((leader, index.0))
    }

    fn snapshot_fault(&self, state: &State<Self>) -> Option<String> {
        let fault = state.volatile.raft.store.values.snapshot_fault();
        fault.map(String::from)
    }

    /// The voter with the longest log, because commands wait until the successor has all of it.
    fn successor(&self, state: &State<Self>, candidates: NodeSet) -> Option<NodeId> {
        let Role::Leader(leader) = &state.volatile.raft.role else {
            return None;
        };
        let voters = state.volatile.raft.members.membership.voters;
        let followers = leader.progress.iter();
        let eligible = followers.filter(|(it, _)| candidates.intersection(voters).contains(**it));
        let best = eligible.max_by_key(|(_, progress)| progress.matching);
        best.map(|(node, _)| *node)
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let durable = &state.durable;
        let volatile = &state.volatile.raft;
        let last = durable.log.last().index.0;
        let mut status = MachineStatus {
            voters: volatile.members.membership.voters,
            learners: volatile.members.membership.learners,
            ..MachineStatus::new([
                Line::text("role", role_name(&volatile.role)),
                Line::number("term", durable.term.0),
                Line::number("last", last),
                Line::number("commit", volatile.commit.0),
                Line::number("snapshot", durable.snapshot.position.index.0),
                Line::text("lease", lease(&volatile.role)),
            ])
        };
        if let Role::Leader(leader) = &volatile.role {
            // A follower's lag is the number of entries that it is not known to have.
            for (node, progress) in &leader.progress {
                let lag = last - progress.matching.0;
                status
                    .details
                    .push(Line::number(&format!("lag_{node}"), lag));
            }
        }
        state.volatile.raft.store.values.add_status(&mut status);
        status
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let log = &state.durable.log;
        let memory = &state.volatile;
        let entries = log.last().index.0 - log.base().index.0;
        let entries = usize::try_from(entries).unwrap_or(usize::MAX);
        let mut leader_calls = usize::from(memory.poll.is_some());
        let mut snapshot_transfers = usize::from(memory.raft.receiving.is_some());
        if let Role::Leader(leader) = &memory.raft.role {
            leader_calls += leader.waiting.len() + leader.reads.len();
            leader_calls += usize::from(leader.transfer.is_some());
            let followers = leader.progress.values();
            snapshot_transfers += followers.filter(|it| it.sending.is_some()).count();
        }
        let sessions = memory.raft.store.sessions.len();
        let watches = A::transactions(self).map(|it| stored_watches(it.keyspace(state)));
        let mut stored = std::vec![
            Stored::at_most("log_entries", entries, log_entries_max(self)),
            Stored::at_most("sessions", sessions, self.raft.clients_max as usize),
            Stored::freed("pending_calls", memory.pending.len()),
            Stored::freed("leader_calls", leader_calls),
            Stored::freed("call_origins", memory.origins.len()),
            Stored::freed("snapshot_transfers", snapshot_transfers),
        ];
        stored.extend(watches);
        stored
    }
}

impl<A: Front> RequestIds<Self> for Server<A> {
    fn position(&self, state: &State<Self>) -> u64 {
        state.volatile.raft.commit.0
    }

    fn call_once(
        &self,
        call_id: CallId,
        id: IssuedId,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call<A>, Answer> {
        let operation = A::logged(operation(state, command)?.0);
        Ok(Call::new(call_id, operation, Some(id.request_id())))
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        A::remembered(&state.volatile.raft.store)
    }
}

impl<A: Front> Members<Self> for Server<A> {
    fn describe(&self, state: &State<Self>) -> Option<String> {
        let members = state.volatile.raft.members.membership;
        let mut parts = vec![format!("voters {}", members.voters)];
        if !members.outgoing.is_empty() {
            parts.push(format!("outgoing voters {}", members.outgoing));
        }
        if !members.learners.is_empty() {
            parts.push(format!("learners {}", members.learners));
        }
        Some(parts.join("; "))
    }

    /// Always true. A member that was removed joins as any new one does (thesis §4.2.1).
    fn tolerates_empty_disk(&self, _: NodeId) -> bool {
        true
    }

    fn membership(&self, state: &State<Self>) -> Option<Membership> {
        let members = state.volatile.raft.members;
        Some(Membership {
            index: members.index.0,
            nodes: members.membership.everyone(),
            is_committed: members.index <= state.volatile.raft.commit,
        })
    }

    fn upgrade(&self, state: &State<Self>, revision: u32) -> Option<Command> {
        state.volatile.raft.store.values.upgrade(revision)
    }
}

impl<A: Front> FullCopy<Self> for Server<A> {
    fn export(&self, state: &State<Self>) -> Result<Keyspace, EncodingError> {
        A::export(&state.volatile.raft.store)
    }

    /// Applies the whole log, as the member would if it were elected. Entries that are not known to
    /// be committed are included, because a leader acknowledges a write before its followers learn
    /// that it is committed.
    ///
    /// If a command panics, the data is that from just before it. No member has got further, so no
    /// later command was acknowledged.
    fn salvage(&self, durable: <Self as Machine>::Durable) -> Result<Salvaged, SalvageError> {
        let replay = |until: Index| {
            let mut store = durable.snapshot.store.clone();
            let mut last = durable.snapshot.position;
            while let Some(entry) = durable.log.get(last.index.next())
                && last.index < until
                && store.values.failure().is_none()
            {
                last.index = last.index.next();
                last.term = entry.term;
                store.apply(last.index, &entry.command, self.raft.clients_max);
            }
            (store, last)
        };
        let (mut store, mut last) = replay(durable.log.last().index);
        let mut remark = "";
        if store.values.has_panicked() && durable.snapshot.position.index < last.index {
            (store, last) = replay(Index(last.index.0 - 1));
            remark = ", after which a command panics";
        }
        if let Some(advice) = store.values.failure() {
            return Err(SalvageError::Unreadable { advice });
        }
        Ok(Salvaged {
            requests: A::remembered(&store),
            keyspace: A::export(&store)?,
            position: format!("term {} and index {}{remark}", last.term.0, last.index.0),
        })
    }
}

impl Transactions<Self> for Server {
    fn keyspace<'a>(&self, state: &'a State<Self>) -> &'a Keyspace {
        &state.volatile.raft.store.values
    }

    /// A majority of the voters' clocks has to agree. So a follower that reaches only the leader of
    /// five refuses what depends on time, and serves everything else.
    fn clock_witnesses(&self, state: &State<Self>) -> Witnesses {
        let voters = state.volatile.raft.members.membership.voters;
        Witnesses::against_a_minority(voters.difference(self.raft.me.into()))
    }
}

impl<A: Front> Audit<Self> for Server<A> {
    fn executed(&self, event: &Event<A>) -> Option<(u64, String)> {
        match event {
            Event::Committed { index, entry, .. } => Some((index.0, std::format!("{entry:?}"))),
            Event::Elected { .. }
            | Event::Proposed { .. }
            | Event::Decided { .. }
            | Event::Installed { .. }
            | Event::Leased { .. }
            | Event::LeaseEnded { .. }
            | Event::Transferred { .. }
            | Event::Replied { .. }
            | Event::Abandoned { .. }
            | Event::Refused { .. } => None,
        }
    }
}

/// Like [`Front::operation`], but also refuses a command that would not fit into a message.
fn operation<A: Front>(
    state: &State<Server<A>>,
    command: Command,
) -> Result<(A::Operation, bool), Answer> {
    /// The allowance for the framing that [`Application::operation_bytes`] includes.
    const FRAMING_BYTES: usize = 17;
    let (operation, is_read) = state.volatile.raft.store.values.operation(command)?;
    if BYTES_MAX + FRAMING_BYTES < A::operation_bytes(&operation) {
        return Err(Answer::Refused(format!(
            "a command has at most {BYTES_MAX} bytes"
        )));
    }
    Ok((operation, is_read))
}

/// The maximum length of a log whose entries are all applied.
fn log_entries_max<A: Application>(server: &Server<A>) -> usize {
    let Snapshots::Every {
        entries, kept_max, ..
    } = server.raft.snapshots
    else {
        return usize::MAX;
    };
    // A snapshot that is due by size keeps up to 32 times the entries that it covers.
    let before_snapshot = kept_max.max(entries.saturating_mul(32));
    before_snapshot.saturating_add(entries) as usize
}

/// Translates the reason why Raft refused a call into the client's answer.
fn answer_refusal<A: Application>(refusal: Refusal, state: &State<Server<A>>) -> Answer {
    match refusal {
        Refusal::NotLeader => Answer::NotLeader(leader(state)),
        Refusal::NoReads => Answer::Refused("this cluster reads through the log".into()),
        Refusal::Busy | Refusal::TransferUnderWay | Refusal::NoCommitInTerm => Answer::Busy,
        Refusal::FixedMembers => Answer::Refused("the members of this cluster never change".into()),
        Refusal::ChangeUnderWay => Answer::Refused(
            "another membership change is in progress: try again when it is finished".into(),
        ),
        Refusal::Invalid => Answer::Refused(misfit(state)),
        Refusal::LearnerBehind {
            learner,
            matching,
            commit,
        } => Answer::Refused(format!(
            "{learner} has {} of {} committed entries, and lags by more than `quorum_check_ms`, so \
             commits would wait for it. See that it runs, and try again. If it stays behind, its \
             disk or its link is too slow for the writes",
            matching.0, commit.0
        )),
        Refusal::NoQuorumAfterChange { voters, silent } => Answer::Refused(format!(
            "that change would stop the cluster: the voters would be {voters}, of which {silent} \
             did not answer the leader, and the rest are no majority. Nothing was changed. Start \
             or reconnect {silent} and try again, or first remove the members that are gone \
             permanently"
        )),
    }
}

/// Explains why the leader finds a change of the members invalid.
fn misfit<A: Application>(state: &State<Server<A>>) -> String {
    let members = state.volatile.raft.members.membership;
    format!(
        "that change does not fit the voters {} and the learners {}: a node is added, then \
         promoted, and only then can lead; the last voter stays",
        members.voters, members.learners
    )
}

/// Whether this node holds the leader's lease, which lets it answer reads without contacting a
/// quorum: `held` or `none`.
fn lease<A: Application>(role: &Role<A>) -> &'static str {
    match role {
        Role::Leader(leader) if leader.lease.held.is_some() => "held",
        Role::Leader(_)
        | Role::Follower { .. }
        | Role::PreCandidate { .. }
        | Role::Candidate { .. } => "none",
    }
}

/// The leader that this node follows, if it knows one.
fn leader<A: Application>(state: &State<Server<A>>) -> Option<NodeId> {
    match state.volatile.raft.role {
        Role::Follower { leader } => leader,
        Role::PreCandidate { .. } | Role::Candidate { .. } | Role::Leader(..) => None,
    }
}

/// The name of a role, for operators.
fn role_name<A: Application>(role: &Role<A>) -> &'static str {
    match role {
        Role::Follower { .. } => "follower",
        Role::PreCandidate { .. } => "pre-candidate",
        Role::Candidate { .. } => "candidate",
        Role::Leader(..) => "leader",
    }
}
