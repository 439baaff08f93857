//! Models for each pair of [features](Feature), with the deployed settings (those of
//! `quorate serve`, with smaller sizes). One builder makes them from a table.
//!
//! Seven features have 21 pairs, and seven sets of three features suffice to hold each pair once
//! (they are the lines of the Fano plane). Those sets are the rows of [`PAIRS`]. In the other rows,
//! members compete for the leadership.
//!
//! In all rows but one, a client writes while the features act. Heartbeats, retries, quorum checks
//! and the timeouts of requests fire only in the fair, fault-free runs that check liveness: with
//! two terms and heartbeats at any time, the search is too large to finish. The
//! [simulation](crate::consensus::raft::SimulatedRaft) has those timers.

use quorate_checker::check::Check;
use quorate_checker::clocks::TimedTimer;
use quorate_checker::model::{ClusterModel, TransitionKind};
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, deliver, fire, pattern};
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::Snapshot;
use quorate_checker::tooling::DynModel;
use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::consensus::raft::MemberChange::Remove;
use quorate_protocols::consensus::raft::Timer::{Election, Heartbeat};
use quorate_protocols::consensus::raft::server::{Call, Message, Timer};
use quorate_protocols::consensus::raft::{Command, Index};

use super::super::fault_effects::{replacing_a_crashed_leader, restarting_a_leader};
use super::super::properties::{HasHistory, is_leader, running};
use super::super::script::Op::{Get, Put};
use super::super::script::Script;
use super::features::Feature::{Crash, Leases, Membership, Reads, Snapshots, Transfer, Window};
use super::features::{Feature, HasReads, triggering};
use super::prefixes::{ELECTED, FIRST_COMMIT, first_commit, two_commands};
use super::properties::{HasServer, ONE_ENTRY, has_no_repeated_command};
use super::transition_kinds::{COMMANDS, ELECTIONS, HEARTBEATS};
use super::{APART, BASE, CORRECT, Setup, calls, changes, reading, snapshots, transfer, without};

/// The `sometimes` property that a member leads two terms in a row, with a crash in between.
pub const REELECTED: &str = "a crashed leader is elected again";
/// The `sometimes` property that a leader has yet to commit both a command and a change.
pub const DURING_CHANGE: &str = "a command is in flight during a change of the members";

/// One row of the table, from which [`Row::model`] builds a model.
#[derive(Clone, Copy)]
struct Row {
    name: &'static str,
    features: &'static [Feature],
    members: usize,
    /// For each term, the nodes whose election timer may begin it. A transfer begins one more.
    candidates: &'static [&'static [u64]],
    /// Whether the search begins after the first commit of n0, or at the first boot.
    has_leader: bool,
    /// The writes of the client. With reads or leases, the client then reads.
    script: Script,
    /// The nodes that the client calls.
    contacts: &'static [u64],
    /// The voter that is removed, if the row has [`Membership`].
    removed: NodeId,
    /// See [`Setup::lossy_links`].
    lossy_links: &'static [(u64, u64)],
    /// The kinds of steps that never change anything in this model.
    never: &'static [TransitionKind],
}

const ANYONE: &[u64] = &[0, 1, 2];

/// n0 leads three members and takes a put, and n1 may depose it.
const ONE_CHALLENGER: Row = Row {
    name: "",
    features: &[],
    members: 3,
    candidates: &[&[0], &[1]],
    has_leader: true,
    script: &[Put("A")],
    contacts: &[0],
    removed: N2,
    lossy_links: &[],
    never: &[],
};

/// Any of three members may lead either of two terms, and take a put.
const ANY_LEADER: Row = Row {
    candidates: &[ANYONE, ANYONE],
    has_leader: false,
    contacts: ANYONE,
    ..ONE_CHALLENGER
};

/// n0 leads three members and takes a put. Only a transfer begins another term.
const NO_CHALLENGER: Row = Row {
    candidates: &[&[0]],
    never: &[ELECTIONS],
    ..ONE_CHALLENGER
};

/// Each pair of features is in exactly one of these rows.
const PAIRS: [Row; 7] = [
    Row {
        name: "reads-leases-crash",
        features: &[Reads, Leases, Crash],
        contacts: &[0, 1],
        // A member that restarts before it has heard of term 1 may still use its election timer.
        never: &[],
        ..NO_CHALLENGER
    },
    Row {
        name: "reads-snapshots-membership",
        features: &[Reads, Snapshots, Membership],
        // The member that needs the snapshot is then part of every quorum.
        removed: N1,
        ..NO_CHALLENGER
    },
    Row {
        name: "reads-transfer-window",
        features: &[Reads, Transfer, Window],
        script: &[Put("A"), Put("B")],
        ..NO_CHALLENGER
    },
    Row {
        name: "leases-snapshots-window",
        features: &[Leases, Snapshots, Window],
        ..NO_CHALLENGER
    },
    Row {
        name: "leases-membership-transfer",
        features: &[Leases, Membership, Transfer],
        lossy_links: APART,
        ..NO_CHALLENGER
    },
    Row {
        name: "snapshots-transfer-crash",
        features: &[Snapshots, Transfer, Crash],
        ..NO_CHALLENGER
    },
    Row {
        name: "membership-window-crash",
        features: &[Membership, Window, Crash],
        removed: N0,
        ..NO_CHALLENGER
    },
];

/// Rows in which members compete for the leadership.
const ELECTING: [Row; 4] = [
    Row {
        name: "one-term",
        features: &[Reads],
        candidates: &[ANYONE],
        ..ANY_LEADER
    },
    Row {
        name: "reads",
        features: &[Reads],
        contacts: &[0, 1],
        ..ONE_CHALLENGER
    },
    Row {
        name: "leases",
        features: &[Leases],
        contacts: &[0, 1],
        lossy_links: APART,
        ..ONE_CHALLENGER
    },
    Row {
        name: "crash",
        features: &[Crash],
        candidates: &[&[0], &[0, 1]],
        ..ONE_CHALLENGER
    },
];

/// Rows that are too large for every test run.
const DEEP: [Row; 3] = [
    Row {
        name: "any-candidates-crash",
        features: &[Crash],
        ..ANY_LEADER
    },
    Row {
        name: "snapshots-membership-transfer-crash",
        features: &[Snapshots, Membership, Transfer, Crash],
        script: &[],
        never: &[COMMANDS],
        ..ONE_CHALLENGER
    },
    Row {
        name: "two-commands-crash",
        features: &[Crash],
        candidates: ONE_CHALLENGER.candidates,
        script: &[Put("A"), Put("B")],
        ..ANY_LEADER
    },
];

pub(super) fn models() -> Vec<Check> {
    let check = |row: Row| Check::holds_by_subsumption(move || row.model());
    let deep = DEEP.map(check).map(Check::deep);
    let rows = PAIRS.into_iter().chain(ELECTING);
    rows.map(check).chain(deep).collect()
}

fn node_set(ids: &[u64]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

impl Row {
    fn has(self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn setup(self) -> Setup {
        Setup {
            members: self.members,
            voters_min: self.members - usize::from(self.has(Membership)),
            candidates: self.candidates,
            snapshots: if self.has(Snapshots) {
                snapshots(1, 1)
            } else {
                BASE.snapshots
            },
            lossy_links: self.lossy_links,
            messages_max: 3,
            // Any one message fills the small window, and nothing fills the large one.
            window_bytes_max: if self.has(Window) { 1 } else { 100_000 },
            ..BASE
        }
    }

    fn model(self) -> DynModel {
        let name = format!("deployed-{}", self.name);
        if self.has(Leases) {
            return self
                .exercise(self.setup().timed_model(&name))
                // The one heartbeat that the bounds allow is in the prefix.
                .never(HEARTBEATS)
                .begins_after(
                    &self.beginning_in_words(),
                    &self.beginning(election_with_lease(self.setup())),
                )
                .into();
        }
        let mut model = self.exercise(self.setup().model(&name, CORRECT));
        if self.has(Reads) {
            model = reading(model);
        }
        if self.has_leader {
            let steps = self.beginning(FIRST_COMMIT.to_vec());
            return model
                .begins_after(&self.beginning_in_words(), &steps)
                .into();
        }
        // In the rows that begin at the first boot, either all members may campaign for every term,
        // or those that never campaign are interchangeable.
        let all = NodeSet::first(self.members);
        let idle = all.difference(node_set(&self.candidates.concat()));
        match idle.len() {
            0 => model.symmetric(all).into(),
            1 => model.into(),
            _ => model.symmetric(idle).into(),
        }
    }

    /// Adds the clients and faults that trigger the features, and the properties which show that.
    fn exercise<M, G>(self, mut model: ClusterModel<M, G>) -> ClusterModel<M, G>
    where
        M: HasServer + Machine<Call = Call>,
        G: HasHistory<M> + HasReads,
    {
        if self.has(Snapshots) {
            // The prefix commits these two commands.
            model = model
                .client_at(N0, calls(3, &[Put("X")]))
                .client_at(N0, calls(4, &[Put("Y")]));
        }
        let mut script = self.script.to_vec();
        if self.has(Reads) || self.has(Leases) {
            script.push(Get);
        }
        if !script.is_empty() {
            model = model.client_at(node_set(self.contacts), calls(0, script.leak()));
        }
        if self.has(Membership) {
            model = model.client_at(N0, changes(&[Remove(self.removed)]));
        }
        if self.has(Membership) && !self.script.is_empty() {
            model = model.sometimes(DURING_CHANGE, has_command_during_change);
        }
        if self.has(Transfer) {
            model = model.client_at(N0, [transfer(self.transferee().0)]);
        }
        if self.has(Crash) {
            model = restarting_a_leader(model.crashes(NodeSet::first(self.members), 1));
        }
        if self.has(Crash) && self.candidates.len() > 1 {
            model = replacing_a_crashed_leader(model);
        }
        if self.has(Crash)
            && self
                .candidates
                .get(1)
                .is_some_and(|candidates| candidates.contains(&0))
        {
            // Without quorum checks, only a crash lets a leader campaign for the very next term.
            model = model.sometimes(observed(REELECTED), |seen| {
                matches!(&seen.ghost.as_ref().leaders[..], [first, second]
                    if first.node == second.node && first.term.0 + 1 == second.term.0)
            });
        }
        let model = triggering(model, &self.setup().server(N0), self.features);
        without(self.never, model)
            .always(of_nodes(ONE_ENTRY), has_no_repeated_command)
            .describe(&self.summary())
    }

    /// With snapshots, the leadership goes to the member that needs one first, unless that member
    /// is to be removed.
    fn transferee(self) -> NodeId {
        if self.has(Snapshots) && !self.has(Membership) {
            N2
        } else {
            N1
        }
    }

    fn summary(self) -> String {
        let terms = match self.candidates.len() {
            1 => "one election",
            _ => "two elections",
        };
        let puts = match self.script.len() {
            0 => "no further put",
            1 => "a put",
            _ => "two puts",
        };
        let mut parts = vec![format!(
            "as deployed: {} members, {terms}; {puts}",
            self.members
        )];
        parts.extend(self.features.iter().map(|feature| match feature {
            Membership => format!("the removal of {}", self.removed),
            Transfer => format!("a transfer to {}", self.transferee()),
            Reads | Leases | Snapshots | Window | Crash => feature.name().to_owned(),
        }));
        parts.join(", ")
    }

    /// The prefix, after which the search begins: the `election`, and then the commands that leave
    /// n2 in need of a snapshot.
    fn beginning<T>(
        self,
        mut election: Vec<PrefixStep<Message, T>>,
    ) -> Vec<PrefixStep<Message, T>> {
        if self.has(Snapshots) {
            election.extend(two_commands());
        }
        election
    }

    fn beginning_in_words(self) -> String {
        let mut words = ELECTED.to_owned();
        if self.has(Snapshots) {
            words += " and two puts, which n2 lacks";
        }
        if self.has(Leases) {
            words += ", and n0 obtains a lease";
        }
        words
    }
}

/// The steps in which n0 is elected, commits its first entry, and obtains a lease from n1.
fn election_with_lease(setup: Setup) -> Vec<PrefixStep<Message, TimedTimer<Timer>>> {
    let election = pattern!(TimedTimer::Timer(Timer::Raft(Election)));
    let mut steps = Vec::new();
    for node in [N0, N1, N2] {
        if setup.campaigns_again(node) {
            steps.extend([fire(node, pattern!(TimedTimer::Tick)); 3]);
        }
    }
    // A member that has just booted votes for nobody until its election timer has fired.
    steps.extend([fire(N1, election), fire(N2, election)]);
    steps.extend(first_commit(election));
    steps.extend([
        fire(N0, pattern!(TimedTimer::Timer(Timer::Raft(Heartbeat)))),
        deliver(N0, N1, pattern!(Message::AppendEntries { round: 1, .. })),
        deliver(N1, N0, pattern!(Message::Appended { round: 1, .. })),
    ]);
    steps
}

fn has_command_during_change<M: HasServer, G: HasHistory<M>>(state: &Snapshot<'_, M, G>) -> bool {
    running(state).any(|node| {
        let commit = node.volatile.commit;
        let mut uncommitted =
            (commit.0 + 1..).map_while(|index| node.durable.log.get(Index(index)));
        is_leader(node.volatile)
            && node.volatile.members.index > commit
            && uncommitted.any(|entry| matches!(entry.command, Command::Apply { .. }))
    })
}
