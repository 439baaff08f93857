//! Clients' access to the strong store.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::served::calls::unsupported;
use crate::served::export::page_of_keys;
use crate::served::health::has_majority;
use crate::served::request_ids::remembered;
use crate::served::request_ids::{self, KeyedSession};
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, Leadership, Rebuilder, RememberedRequest,
    RequestIds, Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Deduplication, Profile};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::expired::EXPIRED_MIN;
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::storage::store::server::{SLOTS, Server};
use quorate_protocols::storage::store::{Call, Event, Message, Refusal, Role, Status};
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::kv::Operation;

/// The session of a client: its request ids, and the kind of its pending command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    keyed: KeyedSession,
    asked: Asked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Asked {
    /// A put, or any command with a request id.
    Put,
    /// A compare-and-swap without a request id.
    Swap,
}

/// The latest decided version of a key that this member knows.
fn decided(state: &State<Server>, key: &str) -> u64 {
    let record = state.durable.records.get(key);
    record.map_or(0, |record| match record.status {
        Status::Committed => record.version,
        // The leader that prepared this version knew the previous version to be decided.
        Status::Prepared => record.version.saturating_sub(1),
    })
}

pub(super) const PROFILE: Profile = Profile {
    deduplication: Deduplication::PerKey,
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
    const NAME: &'static str = "store";
    const UNIQUE_CALL_IDS: bool = true;
    type Session = Client;

    fn session(unique: u64) -> Client {
        Client {
            keyed: KeyedSession::new(unique),
            asked: Asked::Put,
        }
    }

    fn call(
        &self,
        call_id: CallId,
        session: &mut Client,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        session.asked = Asked::Put;
        let operation = match request_ids::operation(command) {
            Ok(operation) => operation,
            Err(other) => return Err(unsupported::<Self>(&other, "use raft")),
        };
        let has_id = session.keyed.has_id_for(operation.key());
        let since = decided(state, operation.key());
        session.keyed.expect_reply_to(&operation);
        Ok(match operation {
            Operation::Get { key } => Call::Get { call_id, key },
            // A write without an assigned request id cannot be retried, and is not recorded for
            // deduplication. A key keeps only a limited number of such records, and each new one
            // displaces another client's.
            Operation::Put { key, value } if !has_id => Call::Put {
                call_id,
                key,
                value,
            },
            Operation::CompareAndSwap { key, expected, new } if !has_id => {
                session.asked = Asked::Swap;
                Call::CompareAndSwap {
                    call_id,
                    key,
                    expected,
                    new,
                }
            }
            operation @ (Operation::Delete { .. } | Operation::Increment { .. }) if !has_id => {
                Call::Apply { call_id, operation }
            }
            named @ (Operation::Put { .. }
            | Operation::CompareAndSwap { .. }
            | Operation::Delete { .. }
            | Operation::Increment { .. }
            | Operation::Batch(_)) => Call::Command {
                call_id,
                request_id: session.keyed.issue(&named, since),
                operation: named,
            },
        })
    }

    fn call_id(event: &Event) -> Option<u64> {
        event.call_id()
    }

    fn answer(event: Event, session: &mut Client, _: &State<Self>) -> Answer {
        match event {
            Event::Done { .. } => match session.asked {
                Asked::Put => Answer::Done,
                Asked::Swap => Answer::Swapped(true),
            },
            Event::Got { value, .. } => Answer::Value(value),
            Event::Mismatched { .. } => Answer::Swapped(false),
            Event::Replied { reply, .. } => session.keyed.answer(reply),
            Event::Refused { refusal, .. } => match refusal {
                Refusal::NotLeader { leader } => Answer::NotLeader(leader),
                Refusal::Busy => Answer::Busy,
                Refusal::TooLong => Answer::Refused("key or value is too long".into()),
            },
            Event::Unknown { .. }
            | Event::Promised { .. }
            | Event::Elected { .. }
            | Event::Decided { .. } => Answer::Unknown,
        }
    }
}

impl Health for Server {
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
        let (queued, expired) = match &volatile.role {
            Role::Leader(leader) => {
                let queues = leader.work.values().map(|work| work.requests.len());
                (queues.sum(), leader.expired.len())
            }
            Role::Follower { .. } | Role::Candidate { .. } => (0, 0),
        };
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
            Stored::at_most("expired_records", expired, 2 * EXPIRED_MIN),
            Stored::per_key("completion_records", completions.sum()),
            Stored::per_key("tombstones", tombstones.count()),
        ]
    }
}

impl RequestIds<Self> for Server {
    fn assign_request_id(&self, session: &mut Client, state: &State<Self>, key: Option<&str>) {
        session.keyed.assign(key, |key| decided(state, key));
    }

    fn next_request(&self, session: &Client) -> Option<String> {
        session.keyed.next_request()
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
