//! Clients' access to the causal store. The `SESSION` command returns a token with the updates that
//! the client has seen, which the client carries from member to member.
//!
//! The store has no delete: a deleted key has an empty value, and reads as absent.

use std::ops::Bound;

use crate::served::export::page_of_keys;
use crate::served::health::format_vector;
use crate::served::key_value;
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, Line, MachineStatus, Progress, Rebuilder,
    Served, Sessions, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Profile, Replication};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::causal::{
    Call, Causal, Event, KEY_BYTES_MAX, Refusal, VALUE_BYTES_MAX,
};
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::kv::IntoReply as _;

pub(super) const PROFILE: Profile = Profile {
    replication: Replication::Local,
    ..Profile::new("causal", 1..=64)
};

impl FromSettings for Causal {
    const VERSION: &'static str = "causal/1";
    const REVISION: u32 = 1;
    type ClusterParameters = NodeSet;

    fn cluster_parameters(cluster: &Cluster) -> NodeSet {
        cluster.quorums.members()
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        Self::new(node, cluster.quorums.members())
    }
}

impl Served for Causal {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }

    fn as_sessions(&self) -> Option<&dyn Sessions<Self>> {
        Some(self)
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }
}

impl Calls for Causal {
    const WHY_LACKING: &'static str = "each member answers on its own; use raft";
    type Session = Vector;

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(_: u64) -> Vector {
        Vector::new()
    }

    fn call(
        &self,
        call_id: CallId,
        token: &mut Vector,
        _: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        key_value::call(self, call_id, command, token.clone())
    }

    fn answer(&self, event: Event, session: &mut Vector, _: &State<Self>) -> Answer {
        if let Some(token) = event.token() {
            session.merge(token);
        }
        let Event::Refused { refusal, .. } = event else {
            let reply = event.into_reply();
            return reply.map_or(Answer::Unknown, key_value::answer);
        };
        match refusal {
            Refusal::TooLong => Answer::Refused(std::format!(
                "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
            )),
            Refusal::UnknownMember => {
                Answer::Refused("that session belongs to a cluster with other members".into())
            }
            Refusal::Busy => Answer::Busy,
            // Another member may have the updates that the client has seen.
            Refusal::Behind => Answer::Unanswered,
            Refusal::Exhausted => Answer::Refused(
                "this member has used up its update numbers: use another member".into(),
            ),
        }
    }
}

impl Health for Causal {
    fn is_ready(&self, _: &State<Self>, _: NodeSet) -> bool {
        true
    }

    fn progress(&self, state: &State<Self>) -> Option<Progress> {
        Some(Progress::of_vector(&state.durable.clock))
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let durable = &state.durable;
        MachineStatus::new([
            Line::text("delivered", format_vector(&durable.clock)),
            Line::count("held", state.volatile.held.len()),
            Line::count("log", durable.log.len()),
            Line::count("waiting", state.volatile.waiting.len()),
        ])
        .with_keys(durable.store.len() - deleted_keys(state))
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        std::vec![
            Stored::freed("logged_updates", state.durable.log.len()),
            Stored::freed("held_updates", state.volatile.held.len()),
            Stored::freed("waiting_calls", state.volatile.waiting.len()),
            Stored::per_key("tombstones", deleted_keys(state)),
        ]
    }
}

impl Sessions<Self> for Causal {
    fn token(&self, seen: &Vector) -> Vec<u8> {
        postcard::to_stdvec(seen).expect("plain data in memory always has an encoding")
    }

    fn resume(&self, seen: &mut Vector, token: &[u8]) -> bool {
        let Ok((decoded, [])) = postcard::take_from_bytes(token) else {
            return false;
        };
        *seen = decoded;
        true
    }
}

impl Export<Self> for Causal {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.store, start)
    }
}

/// The number of keys with an empty value, which read as absent.
fn deleted_keys(state: &State<Causal>) -> usize {
    let versions = state.durable.store.values();
    versions.filter(|version| version.value.is_empty()).count()
}
