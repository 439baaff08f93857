//! Clients' access to the quorum register.

use std::ops::Bound;

use crate::served::export::page_of_keys;
use crate::served::key_value;
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, Line, MachineStatus, Rebuilder, Served,
    Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::Profile;
use quorate_machine::{CallId, NodeId, NodeSet, Quorums, State};
use quorate_protocols::storage::register::{
    Call, Event, KEY_BYTES_MAX, Refusal, Register, VALUE_BYTES_MAX,
};
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::kv::IntoReply as _;

pub(super) const PROFILE: Profile = Profile::new("register", 1..=64);

impl FromSettings for Register {
    const VERSION: &'static str = "register/1";
    // Nodes that disagree on the quorums could use quorums that do not intersect.
    type ClusterParameters = Quorums;

    fn cluster_parameters(cluster: &Cluster) -> Quorums {
        cluster.quorums
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        Self::new(node, cluster.quorums)
    }
}

impl Served for Register {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }
}

impl Calls for Register {
    const WHY_LACKING: &'static str = "a read/write register cannot support it (Herlihy 1991: its \
        consensus number is 1); use raft";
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
        key_value::call(self, call_id, command, ())
    }

    fn answer(&self, event: Event, (): &mut (), _: &State<Self>) -> Answer {
        let Event::Refused { refusal, .. } = event else {
            let reply = event.into_reply();
            return reply.map_or(Answer::Unknown, key_value::answer);
        };
        match refusal {
            Refusal::Busy => Answer::Busy,
            Refusal::TooLong => Answer::Refused(std::format!(
                "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
            )),
        }
    }
}

impl Health for Register {
    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        self.quorums.can_read(reachable) && self.quorums.can_write(reachable)
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let durable = &state.durable;
        MachineStatus::new([Line::number("boot", durable.incarnation)])
            .with_keys(durable.versions.len())
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let pending = state.volatile.pending.len();
        std::vec![Stored::freed("pending_operations", pending)]
    }
}

impl Export<Self> for Register {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.versions, start)
    }
}
