//! Clients' access to an append-only log, which the first member stores. The other members collect
//! items and send them to the first member in batches.
//!
//! `RPUSH log item`, at any member but the first, appends an item and returns the new length.
//! `LRANGE log 0 99`, at the first member, returns the first hundred items.

use serde::Serialize;

use crate::served::calls::unsupported;
use crate::served::{
    Answer, Calls, Command, FromSettings, Health, Line, MachineStatus, Members, Served, Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Profile, Suggestion};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_protocols::clients::batch::{
    BYTES_MAX, Batch, Call, Event, ITEM_BYTES_MAX, ITEMS_MAX, Outcome, Refusal,
};
use quorate_protocols::timeouts::Timeout;

/// The name of the log. There is only one.
const LOG: &str = "log";

/// The settings on which all members must agree. Journals and datagrams carry a digest of the
/// encoded fields, so their order must not change.
#[derive(Debug, Serialize)]
pub struct ClusterParameters {
    members: NodeSet,
    batch_items_max: u32,
    batch_bytes_max: u32,
    item_bytes_max: u32,
}

/// The protocol needs the log and at least one member that sends it batches.
pub(super) const PROFILE: Profile = Profile {
    suggestions: &[
        Suggestion::Redis(1, "rpush log hello"),
        Suggestion::Redis(0, "lrange log 0 -1"),
    ],
    ..Profile::new("log", 2..=64)
};

impl FromSettings for Batch {
    const VERSION: &'static str = "log/1";
    type ClusterParameters = ClusterParameters;

    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters {
        let members = cluster.quorums.members();
        ClusterParameters {
            members,
            batch_items_max: ITEMS_MAX,
            batch_bytes_max: BYTES_MAX,
            item_bytes_max: ITEM_BYTES_MAX,
        }
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        Self::new(me, cluster.quorums.members())
    }
}

impl Served for Batch {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }
}

impl Calls for Batch {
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
        let is_here = self.me == self.server;
        match command {
            Command::Append { key, .. } | Command::Page { key, .. } if key != LOG => Err(
                Answer::Refused(std::format!("the only log is `{LOG}`: use that name")),
            ),
            // Other members accept items, and send them here in batches.
            Command::Append { .. } if is_here => {
                Err(Answer::NotLeader(self.batchers.iter().next()))
            }
            Command::Append { value, .. } => Ok(Call::Append { call_id, value }),
            Command::Page { .. } if !is_here => Err(Answer::NotLeader(Some(self.server))),
            Command::Page { first, count, .. } => Ok(Call::Read {
                call_id,
                first,
                count,
            }),
            Command::Get { .. }
            | Command::Set { .. }
            | Command::CompareAndSwap { .. }
            | Command::Delete { .. }
            | Command::Add { .. }
            | Command::Exchange { .. } => Err(unsupported(
                PROFILE.name,
                &command,
                "use RPUSH log and LRANGE log",
            )),
            Command::Call(_)
            | Command::Encoded(_)
            | Command::Members(_)
            | Command::Batch(_)
            | Command::TransferLeadership(_) => {
                Err(unsupported(PROFILE.name, &command, "use raft"))
            }
        }
    }

    fn answer(&self, event: Event, (): &mut (), _: &State<Self>) -> Answer {
        let too_long =
            || Answer::Refused(std::format!("an item has at most {ITEM_BYTES_MAX} bytes"));
        match event {
            Event::Returned { outcome, .. } => match outcome {
                Outcome::Appended(place) => {
                    Answer::Number(i64::try_from(place + 1).unwrap_or(i64::MAX))
                }
                Outcome::TooLong => too_long(),
            },
            Event::Read { values, .. } => Answer::Items(values),
            Event::Refused { refusal, .. } => match refusal {
                Refusal::TooLong => too_long(),
                Refusal::Full => Answer::Busy,
                Refusal::NoBatcher | Refusal::NotHere => Answer::NotLeader(None),
            },
            // These events answer no call.
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => Answer::Unknown,
        }
    }
}

impl Health for Batch {
    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        reachable.contains(self.server)
    }

    fn status(state: &State<Self>) -> MachineStatus {
        MachineStatus::new([
            Line::count("items", state.durable.log.len()),
            Line::count("batchers", state.durable.batchers.len()),
            Line::count("waiting", state.volatile.queue.len()),
        ])
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let records = &state.durable.batchers;
        let outcomes = records.values().map(|record| record.outcomes.len()).sum();
        let batchers = self.batchers.len();
        std::vec![
            Stored::freed("queued_items", state.volatile.queue.len()),
            Stored::at_most("outcomes", outcomes, batchers * self.items_max as usize),
            Stored::at_most("batchers", records.len(), batchers),
        ]
    }
}

impl Members<Self> for Batch {
    fn tolerates_empty_disk(&self, node: NodeId) -> bool {
        node != self.server
    }

    fn boots<'a>(&self, durable: &'a mut <Self as Machine>::Durable) -> Option<&'a mut u64> {
        (self.me != self.server).then_some(&mut durable.incarnation)
    }
}
