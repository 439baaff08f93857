//! Clients' access to the strong store.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::served::export::page_of_keys;
use crate::served::health::has_majority;
use crate::served::key_value;
use crate::served::request_ids::remembered;
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, IssuedId, Leadership, Rebuilder,
    RememberedRequest, RequestIds, Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Deduplication, Profile};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::expired::EXPIRED_MIN;
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::storage::store::server::{SLOTS, Server};
use quorate_protocols::storage::store::{Call, Event, Message, Operation, Refusal, Role};
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::kv::IntoReply as _;

pub(super) const PROFILE: Profile = Profile {
    deduplication: Deduplication::AtAnyMember,
    ..Profile::new("store", 1..=64)
};

impl FromSettings for Server {
    const VERSION: &'static str = "store/2";
    const REVISION: u32 = 1;
    type ClusterParameters = NodeSet;

    fn cluster_parameters(cluster: &Cluster) -> NodeSet {
        cluster.quorums.members()
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        Self::new(node, cluster.quorums.members())
    }
}

impl Served for Server {
    const REBUILD: Option<Rebuilder<Self>> = Some(|server, copies| server.0.rebuild(copies));

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.0.timeouts.by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.0.timeouts.conflict()
    }

    fn is_heartbeat(message: &Message) -> bool {
        matches!(
            message,
            Message::Heartbeat { .. } | Message::HeartbeatReply { .. }
        )
    }

    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        Some(self)
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }
}

impl Calls for Server {
    const UNIQUE_CALL_IDS: bool = true;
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
        key_value::call(self, call_id, command, None)
    }

    fn answer(event: Event, (): &mut (), _: &State<Self>) -> Answer {
        let Event::Refused { refusal, .. } = event else {
            let reply = event.into_reply();
            return reply.map_or(Answer::Unknown, key_value::answer_of_one_attempt);
        };
        match refusal {
            Refusal::NotLeader { leader } => Answer::NotLeader(leader),
            Refusal::Busy => Answer::Busy,
            Refusal::TooLong => Answer::Refused("key or value is too long".into()),
        }
    }
}

impl Health for Server {
    const LOSES_CALLS_WITH_LEADER: bool = true;

    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let reaches_leader = leader(self, state).is_some_and(|it| reachable.contains(it));
        has_majority(self.0.members, reachable) && reaches_leader
    }

    /// A follower forwards its commands, so it needs only its link to the leader, provided that the
    /// leader reaches a majority.
    fn is_ready_through(&self, state: &State<Self>, others: &BTreeMap<NodeId, NodeSet>) -> bool {
        let from_leader = leader(self, state).and_then(|it| others.get(&it));
        from_leader.is_some_and(|reachable| has_majority(self.0.members, *reachable))
    }

    fn is_quorum(&self, _: &State<Self>, members: NodeSet) -> bool {
        has_majority(self.0.members, members)
    }

    fn leadership(&self, state: &State<Self>) -> Option<Leadership> {
        let role = &state.volatile.role;
        Some(Leadership {
            role: role_name(role),
            leader: leader(self, state),
            term: state.durable.term.0,
            term_name: "term",
        })
    }

    fn status(state: &State<Self>) -> Vec<(&'static str, String)> {
        let role = role_name(&state.volatile.role);
        let records = state.durable.records.values();
        let live = records.filter(|record| record.value.is_some());
        std::vec![
            ("role", role.into()),
            ("term", state.durable.term.0.to_string()),
            ("keys", live.count().to_string()),
        ]
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let volatile = &state.volatile;
        let queued = match &volatile.role {
            Role::Leader(leader) => leader.work.values().map(|work| work.requests.len()).sum(),
            Role::Follower { .. } | Role::Candidate { .. } => 0,
        };
        // A generation of expired records may exceed its limit by the records of one version.
        let expired_max = 2 * (EXPIRED_MIN + self.0.clients_max as usize);
        let records = || state.durable.records.values();
        let tombstones = records().filter(|record| record.value.is_none());
        let completions = records().map(|record| record.sessions.len());
        let slots = usize::from(SLOTS);
        let slots_of_others = slots * self.0.members.len().saturating_sub(1);
        std::vec![
            Stored::freed("queued_requests", queued),
            Stored::freed("forwarded_calls", volatile.pending.len()),
            Stored::at_most("slot_serials", volatile.serials.len(), slots),
            Stored::at_most("slot_answers", volatile.slots.len(), slots_of_others),
            Stored::at_most("expired_records", volatile.expired.len(), expired_max),
            Stored::per_key("completion_records", completions.sum()),
            Stored::per_key("tombstones", tombstones.count()),
        ]
    }
}

impl RequestIds<Self> for Server {
    fn position(&self, state: &State<Self>, key: &str) -> u64 {
        state.durable.decided_version(key)
    }

    fn catching_up(&self, call_id: CallId, key: &str) -> Option<Call> {
        let operation = Operation::Get { key: key.into() };
        Some(Call::Apply { call_id, operation })
    }

    fn call_once(
        &self,
        call_id: CallId,
        id: IssuedId,
        _: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        key_value::call(self, call_id, command, Some(id.request_id()))
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        let records = state.durable.records.values();
        records
            .flat_map(|it| remembered(&it.sessions, it.term.0))
            .collect()
    }
}

impl Export<Self> for Server {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.records, start)
    }
}

/// The leader that this node knows, which may be the node itself.
fn leader(server: &Server, state: &State<Server>) -> Option<NodeId> {
    match state.volatile.role {
        Role::Follower { leader } => leader,
        Role::Candidate { .. } => None,
        Role::Leader(_) => Some(server.0.me),
    }
}

/// The name of a role, for operators.
fn role_name(role: &Role) -> &'static str {
    match role {
        Role::Follower { .. } => "follower",
        Role::Candidate { .. } => "candidate",
        Role::Leader(..) => "leader",
    }
}
