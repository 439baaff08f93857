//! Serves Raft: its settings, its status and its membership changes.

use std::collections::BTreeMap;

use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::server::{Call, Event, Server};
use quorate_protocols::consensus::raft::{Application, Durable, Outcome, Refusal, Role};
use quorate_protocols::values::timeouts::Timeout;
use quorate_roster::{self as roster, Logged, MemberError, Progress, RaftCall};
use quorate_udp::Deployment;
use serde::Deserialize;
use serde_json::json;

use crate::members::{Probes, Raft};
use crate::pipeline::BATCHES_VERSION;
use crate::service::{BadSettings, Fields, Served};

/// The longest command. It fits a message of QUIC, and exceeds a request on the client port.
pub(crate) const COMMAND_BYTES_MAX: u32 = 4 << 20;

/// The requests in progress at a leader. It drops further forwarded ones, so this leaves room for
/// all that the client ports of several nodes admit.
const PENDING_MAX: usize = 4096;

/// The bytes in flight to a follower. They fit the receive window of QUIC, which needs no room for
/// them in the kernel's buffers.
const WINDOW_BYTES_MAX: u32 = 7 << 20;

/// The table `[settings]` of Raft, and of a state machine on it.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The number of entries between two snapshots. The default is 10,000.
    pub snapshot_entries: u32,
    /// Lets the leader read under a lease, if no clock gains more than this on another within an
    /// election timeout. This and `election_ms` are then fixed for the life of the cluster.
    pub lease_drift_ms: Option<u32>,
    /// The timeouts that differ from their defaults, by name, such as `election_ms`.
    pub timeouts: BTreeMap<String, u32>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            snapshot_entries: 10_000,
            lease_drift_ms: None,
            timeouts: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// Deploys Raft with these settings and the application `A`.
    ///
    /// # Errors
    ///
    /// If a setting is unknown or out of range, or contradicts another.
    pub fn deployment<A: Application>(
        self,
        name: &str,
    ) -> Result<Deployment<Server<A>>, BadSettings> {
        let sample = self.server::<A>(NodeId(0), NodeSet::first(1))?;
        let election_ms = sample.raft.timeouts.election_ms;
        let lease = self.lease_drift_ms.map(|drift_ms| (drift_ms, election_ms));
        let deployment = Deployment::machine(name, move |me, members| {
            self.server(me, members).expect("the settings were checked")
        })
        .version(BATCHES_VERSION);
        // A lease is safe only if every voter waits as long as the leader believes.
        Ok(match lease {
            Some(lease) => deployment
                .parameters(&lease)
                .parameter_names(&["lease_drift_ms", "timeouts.election_ms"]),
            None => deployment,
        })
    }

    fn server<A: Application>(
        &self,
        me: NodeId,
        members: NodeSet,
    ) -> Result<Server<A>, BadSettings> {
        if self.snapshot_entries == 0 {
            return Err(BadSettings("`snapshot_entries` must be at least 1".into()));
        }
        let mut server = Server::deployed(me, members, self.snapshot_entries, self.lease_drift_ms);
        server.command_bytes_max = COMMAND_BYTES_MAX;
        server.raft.pending_max = PENDING_MAX;
        server.raft.window_bytes_max = WINDOW_BYTES_MAX;
        let mut timeouts = server.raft.timeouts.by_name();
        timeouts.extend(server.timeouts.by_name());
        set_timeouts(timeouts, &self.timeouts)?;
        match server
            .raft
            .timeouts_conflict()
            .or(server.timeouts.conflict())
        {
            Some(advice) => Err(BadSettings(advice.into())),
            None => Ok(server),
        }
    }
}

/// Gives the timeouts that are named in `chosen` their values.
pub(crate) fn set_timeouts(
    mut timeouts: Vec<Timeout<'_>>,
    chosen: &BTreeMap<String, u32>,
) -> Result<(), BadSettings> {
    let names: Vec<_> = timeouts.iter().map(|timeout| timeout.name).collect();
    for (name, &ms) in chosen {
        let Some(timeout) = timeouts.iter_mut().find(|timeout| timeout.name == name) else {
            let names = names.join(", ");
            return Err(BadSettings(format!(
                "no timeout is named `{name}`: use {names}"
            )));
        };
        if ms == 0 {
            return Err(BadSettings(format!("`{name}` must be at least 1")));
        }
        *timeout.ms = ms;
    }
    Ok(())
}

/// The application after all entries of the log. The snapshot and the log themselves still hold
/// what has been deleted. And a clone of the node's own store would make its next command copy a
/// state machine, whereas this copies it on the caller's thread.
pub(crate) fn latest_values<A: Application>(durable: Durable<A>) -> A {
    let mut store = durable.snapshot.store;
    let mut index = durable.snapshot.position.index.next();
    while let Some(entry) = durable.log.get(index) {
        store.apply(index, entry, u32::MAX);
        index = index.next();
    }
    store.values
}

/// The status fields of any Raft node.
pub(crate) fn status<A: Application>(state: &State<Server<A>>) -> Fields {
    let raft = &state.volatile.raft;
    let role = match raft.role {
        Role::Leader(_) => "leader",
        Role::Follower { leader: Some(_) } => "follower",
        Role::Follower { leader: None } => "leaderless",
        Role::PreCandidate { .. } | Role::Candidate { .. } => "candidate",
    };
    let ids = |nodes: NodeSet| nodes.iter().map(|node| node.0).collect();
    let mut fields = vec![
        ("role", json!(role)),
        ("term", json!(state.durable.term.0)),
        ("commit", json!(raft.commit.0)),
        ("snapshot", json!(state.durable.snapshot.position.index.0)),
        ("voters", ids(raft.members.membership.voters)),
        ("learners", ids(raft.members.membership.learners)),
    ];
    if raft.receiving.is_some() {
        fields.push(("receiving", json!("a snapshot")));
    }
    fields
}

/// Adds `member add` and `member remove`. Raft itself says when it lacks a majority.
pub(crate) fn with_membership<A: Application>(mut served: Served<Server<A>>) -> Served<Server<A>> {
    served.probes = probes();
    served.without_quorum()
}

pub(crate) fn probes<A: Application>() -> Probes<Server<A>> {
    Probes {
        progress: |state: &State<Server<A>>| {
            let raft = &state.volatile.raft;
            Progress {
                applied: raft.commit.0,
                fetched: raft
                    .receiving
                    .as_ref()
                    .map_or(0, |snapshot| snapshot.offset),
            }
        },
        raft: Some(Raft {
            logged,
            call,
            outcome,
        }),
        has_liars: false,
    }
}

fn logged<A: Application>(me: NodeId, state: &State<Server<A>>) -> Logged {
    let raft = &state.volatile.raft;
    Logged {
        leader: raft.role.leader(me),
        members: raft.members.membership,
        commit: (raft.members.index <= raft.commit).then_some(raft.commit.0),
    }
}

fn call<A: Application>(call_id: CallId, call: RaftCall) -> Call<A> {
    match call {
        RaftCall::CatchUp => Call::ReadIndex { call_id },
        RaftCall::Members(change) => Call::Members { call_id, change },
        RaftCall::Transfer(to) => Call::Transfer { call_id, to },
    }
}

/// The outcome in an event that answers a client request.
fn outcome<A: Application>(call: RaftCall, event: &Event<A>) -> Result<(), roster::Failure> {
    if let Event::Refused { refusal, .. } = event {
        Err(explain(*refusal))
    } else if let Event::Transferred {
        outcome: Outcome::TimedOut,
        ..
    } = event
        && let RaftCall::Transfer(to) = call
    {
        Err(MemberError::NotTakenOver(to).into())
    } else if let Event::Abandoned { .. } = event {
        Err(roster::Failure::Unknown)
    } else {
        Ok(())
    }
}

fn explain(refusal: Refusal) -> roster::Failure {
    match refusal {
        Refusal::NotLeader => roster::Failure::NotLeader,
        Refusal::NoQuorumAfterChange { voters, silent } => {
            MemberError::NoQuorum { voters, silent }.into()
        }
        Refusal::LearnerBehind { learner, .. } => MemberError::LearnerBehind(learner).into(),
        // A step was valid when the leader checked it, so something else has come between.
        Refusal::TransferUnderWay
        | Refusal::ChangeUnderWay
        | Refusal::NoCommitInTerm
        | Refusal::Busy
        | Refusal::TooLong { .. }
        | Refusal::Invalid
        | Refusal::FixedMembers
        | Refusal::NoReads => MemberError::ChangeUnderWay.into(),
    }
}
