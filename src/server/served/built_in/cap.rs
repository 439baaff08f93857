//! Clients' access to the CAP store: consistent as `cap-cp`, available as `cap-ap`.

use std::ops::Bound;

use crate::served::calls::unsupported;
use crate::served::export::page_of_keys;
use crate::served::health::has_majority;
use crate::served::request_ids::remembered;
use crate::served::request_ids::{self, KeyedSession};
use crate::served::{
    Answer, Calls, Command, Export, FromSettings, Health, Rebuilder, RememberedRequest, RequestIds,
    Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Deduplication, Profile, Replication};
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::cap::{
    Call, Cap, Effect, Event, KEY_BYTES_MAX, Refusal, Role, Setting, Timeouts, VALUE_BYTES_MAX,
};
use quorate_protocols::storage::expired::EXPIRED_MIN;
use quorate_protocols::storage::replace::Rebuild as _;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::kv::Operation;

pub(super) const CONSISTENT: Profile = Profile {
    deduplication: Deduplication::PerKey,
    ..Profile::new("cap-cp", 1..=64)
};

pub(super) const AVAILABLE: Profile = Profile {
    replication: Replication::Local,
    ..Profile::new("cap-ap", 1..=64)
};

impl FromSettings for Cap {
    const VERSION: &'static str = "cap/2";
    const REVISION: u32 = 2;
    type ClusterParameters = (NodeSet, Setting);

    fn cluster_parameters(cluster: &Cluster) -> (NodeSet, Setting) {
        let setting = if cluster.protocol == AVAILABLE {
            Setting::AP
        } else {
            Setting::CP
        };
        (cluster.quorums.members(), setting)
    }

    fn machine(cluster: &Cluster, node: NodeId) -> Self {
        let (members, setting) = Self::cluster_parameters(cluster);
        Self {
            me: node,
            members,
            setting,
            timeouts: Timeouts::DEFAULT,
        }
    }
}

impl Served for Cap {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts.by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.timeouts.conflict()
    }

    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        Some(self)
    }

    fn as_export(&self) -> Option<&dyn Export<Self>> {
        Some(self)
    }
}

impl Calls for Cap {
    const NAME: &'static str = "cap";
    type Session = KeyedSession;

    fn session(unique: u64) -> KeyedSession {
        KeyedSession::new(unique)
    }

    fn call(
        &self,
        call_id: CallId,
        session: &mut KeyedSession,
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        let operation = match (command, self.setting) {
            (
                command @ (Command::CompareAndSwap { .. } | Command::Add { .. }),
                Setting::Leaderless { .. },
            ) => {
                let why = "use a consistent store: cap-cp, store or raft";
                return Err(unsupported::<Self>(&command, why));
            }
            (command, _) => request_ids::operation(command)
                .map_err(|other| unsupported::<Self>(&other, "use raft"))?,
        };
        let has_id = session.has_id_for(operation.key());
        let known = state.durable.version(operation.key()).tag.time();
        session.expect_reply_to(&operation);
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
            Operation::Delete { key } if !has_id => Call::Delete { call_id, key },
            operation @ (Operation::CompareAndSwap { .. } | Operation::Increment { .. })
                if !has_id =>
            {
                Call::Apply { call_id, operation }
            }
            operation @ (Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::CompareAndSwap { .. }
            | Operation::Increment { .. }
            | Operation::Batch(_)) => Call::Command {
                call_id,
                request_id: session.issue(&operation, known),
                operation,
            },
        })
    }

    fn call_id(event: &Event) -> Option<u64> {
        match event {
            Event::Done { call_id, .. }
            | Event::Got { call_id, .. }
            | Event::Replied { call_id, .. }
            | Event::Refused { call_id, .. } => Some(*call_id),
            Event::Elected { .. } => None,
        }
    }

    fn answer(event: Event, session: &mut KeyedSession, _: &State<Self>) -> Answer {
        let (refusal, effect) = match event {
            Event::Done { .. } => return Answer::Done,
            Event::Got { value, .. } => return Answer::Value(value),
            Event::Replied { reply, .. } => return session.answer(reply),
            Event::Elected { .. } => return Answer::Unknown,
            Event::Refused {
                refusal, effect, ..
            } => (refusal, effect),
        };
        match (refusal, effect) {
            (_, Effect::Unknown) => Answer::Unknown,
            // A contest for the leadership is temporary, so clients should retry, as they do on
            // `BUSY`.
            (Refusal::Busy | Refusal::Deposed, Effect::None) => Answer::Busy,
            (Refusal::TooLong, Effect::None) => Answer::Refused(std::format!(
                "a key has at most {KEY_BYTES_MAX} bytes and a value {VALUE_BYTES_MAX}"
            )),
            (Refusal::Unavailable, Effect::None) => Answer::Unanswered,
            (Refusal::CommandsUnsupported, Effect::None) => {
                Answer::Refused("this store keeps no request ids: begin a new session".into())
            }
        }
    }
}

impl Health for Cap {
    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        self.setting == Setting::AP || has_majority(self.members, reachable)
    }

    fn status(state: &State<Self>) -> Vec<(&'static str, String)> {
        let role = match state.volatile.role {
            Role::Leader => "leader",
            Role::Candidate => "candidate",
            Role::Follower => "follower",
        };
        let versions = state.durable.versions.values();
        let live = versions.filter(|version| version.value.is_some());
        std::vec![
            ("role", role.into()),
            ("epoch", state.durable.epoch.number.to_string()),
            ("keys", live.count().to_string()),
        ]
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let volatile = &state.volatile;
        let versions = || state.durable.versions.values();
        let tombstones = versions().filter(|version| version.value.is_none());
        let completions = versions().map(|version| version.sessions.len());
        let peers = self.peers().len();
        std::vec![
            Stored::freed(
                "pending_operations",
                volatile.pending.len() + volatile.passed.len()
            ),
            Stored::at_most("anti_entropy_positions", volatile.spread.len(), peers),
            Stored::at_most("expired_records", volatile.expired.len(), 2 * EXPIRED_MIN),
            Stored::per_key("completion_records", completions.sum()),
            Stored::per_key("tombstones", tombstones.count()),
        ]
    }
}

impl RequestIds<Self> for Cap {
    fn assign_request_id(
        &self,
        session: &mut KeyedSession,
        state: &State<Self>,
        key: Option<&str>,
    ) {
        match self.setting {
            Setting::Leader { .. } => {
                session.assign(key, |key| state.durable.version(key).tag.time());
            }
            // Leaderless commands carry no request ids.
            Setting::Leaderless { .. } => {}
        }
    }

    fn next_request(&self, session: &KeyedSession) -> Option<String> {
        session.next_request()
    }

    fn remembered(&self, state: &State<Self>) -> Vec<RememberedRequest> {
        let versions = state.durable.versions.values();
        versions
            .flat_map(|it| remembered(&it.sessions, (it.tag.epoch.number, it.tag.epoch.leader)))
            .collect()
    }
}

impl Export<Self> for Cap {
    fn keys(&self, state: &State<Self>, start: Bound<String>) -> Vec<String> {
        page_of_keys(&state.durable.versions, start)
    }
}
