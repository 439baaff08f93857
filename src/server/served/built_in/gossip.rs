//! Clients' access to the gossip store: each member answers from its own state.
//!
//! A write replaces the values that the receiving member knows for the key. Concurrent writes at
//! different members therefore leave several values (siblings). The next write at a member that
//! knows all the siblings replaces them all.

use std::ops::Bound;

use crate::served::export::page_of_keys;
use crate::served::health::format_vector;
use crate::served::key_value;
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, Line, MachineStatus, Progress, Rebuilder,
    Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Profile, Replication};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::gossip::{
    Call, Cell, Event, Gossip, KEY_BYTES_MAX, Overwrites, Refusal, VALUE_BYTES_MAX,
};
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use serde::Serialize;

/// The members of a cluster, which may have more than the 64 that a [`NodeSet`] holds.
#[derive(Debug, Serialize)]
pub struct MemberIds {
    set: NodeSet,
    /// The number of members, if there are more than 64.
    large_count: Option<usize>,
}

impl MemberIds {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self {
            set: cluster.quorums.members(),
            large_count: cluster.is_large().then_some(cluster.members.len()),
        }
    }
}

pub(super) const PROFILE: Profile = Profile {
    replication: Replication::Local,
    ..Profile::new("gossip", 1..=1_000)
};

impl FromSettings for Gossip {
    const VERSION: &'static str = "gossip/2";
    type ClusterParameters = MemberIds;

    fn cluster_parameters(cluster: &Cluster) -> MemberIds {
        MemberIds::of(cluster)
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        Self::new(node, cluster.group())
    }
}

impl Served for Gossip {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }
}

impl Calls for Gossip {
    const WHY_LACKING: &'static str = "each member answers on its own; use raft";
    type Session = ();

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(_: u64) {}

    fn call(
        &self,
        call_id: CallId,
        (): &mut (),
        _: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        key_value::call(self, call_id, command, Overwrites::Local)
    }

    fn answer(&self, event: Event, (): &mut (), _: &State<Self>) -> Answer {
        match event {
            Event::Done { .. } => Answer::Done,
            Event::Got { values, .. } => Answer::Siblings(values),
            Event::Refused { refusal, .. } => Answer::Refused(match refusal {
                Refusal::TooLong => std::format!(
                    "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
                ),
                Refusal::TooManySiblings => {
                    "the key has too many conflicting values: read it, then write it there".into()
                }
                Refusal::UnknownMember => {
                    "the values to replace were read in another cluster".into()
                }
                Refusal::Exhausted => "the clock has reached its last value".into(),
            }),
        }
    }
}

impl Health for Gossip {
    fn is_ready(&self, _: &State<Self>, _: NodeSet) -> bool {
        true
    }

    fn progress(&self, state: &State<Self>) -> Option<Progress> {
        Some(Progress::of_vector(&state.durable.seen))
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let cells = &state.durable.cells;
        let keys = cells.values().filter(|cell| {
            let mut versions = cell.versions().iter();
            versions.any(|version| version.value.is_some())
        });
        MachineStatus::new([
            Line::count("tombstones", tombstones(state)),
            Line::text("digest", format_vector(&state.durable.seen)),
        ])
        .with_keys(keys.count())
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let volatile = &state.volatile;
        let members = self.members.ids().len();
        let bypassed_max = self.bypassed_max.min(members);
        std::vec![
            Stored::freed("tombstones", tombstones(state)),
            Stored::freed("tally_entries", volatile.sweep.tally.entries()),
            Stored::freed("unacknowledged_pushes", volatile.unacknowledged.len()),
            Stored::freed("repairs", volatile.repairs.len()),
            Stored::at_most("bypassed_members", volatile.bypassed.len(), bypassed_max),
            Stored::at_most("pending_reports", volatile.sweep.pending.len(), members),
        ]
    }
}

impl Export<Self> for Gossip {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.cells, start)
    }
}

fn tombstones(state: &State<Gossip>) -> usize {
    let versions = state.durable.cells.values().flat_map(Cell::versions);
    versions.filter(|version| version.value.is_none()).count()
}
