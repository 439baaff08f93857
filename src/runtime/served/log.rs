//! Clients' access to an append-only log at the first member. The others collect items and send them to it in
//! batches.
//!
//! `RPUSH log item`, at any member but the first, appends an item and returns the new length. `LRANGE log 0
//! 99`, at the first member, returns the first hundred items.

use super::{Answer, Command, Served, unsupported};
use crate::configuration::Cluster;
use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::clients::batch::{Batch, Call, Event, Outcome, Refusal};

/// The only log.
const LOG: &str = "log";
/// The maximum number of items in a batch.
const ITEMS_MAX: u32 = 64;
/// The maximum size of a batch's items in bytes: with their lengths they fit a datagram.
const BYTES_MAX: u32 = 960;
const ITEM_BYTES_MAX: u32 = 768;
/// The number of items that the log accepts before it must drain.
const ROOM: u32 = 4096;
/// The time that a batch waits for more items.
const LINGER_MS: u64 = 1;

impl Served for Batch {
    const NAME: &'static str = "log";
    const VERSION: &'static str = "log/1";
    /// Members and the limits of a batch.
    type ClusterParameters = (NodeSet, u32, u32, u32);
    type Session = ();

    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters {
        let members = cluster.quorums.members();
        (members, ITEMS_MAX, BYTES_MAX, ITEM_BYTES_MAX)
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        let members = cluster.quorums.members();
        let server = members.iter().next().unwrap_or(me);
        Self {
            me,
            server,
            batchers: members.iter().filter(|node| *node != server).collect(),
            items_max: ITEMS_MAX,
            bytes_max: BYTES_MAX,
            item_bytes_max: ITEM_BYTES_MAX,
            room: ROOM,
            linger_ms: LINGER_MS,
        }
    }

    fn boots<'a>(&self, disk: &'a mut Self::Durable) -> Option<&'a mut u64> {
        (self.me != self.server).then_some(&mut disk.incarnation)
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
            | Command::Add { .. } => Err(unsupported::<Self>(
                &command,
                "use RPUSH log and LRANGE log",
            )),
            Command::Call(_)
            | Command::Members(_)
            | Command::Batch(_)
            | Command::TransferLeadership(_) => Err(unsupported::<Self>(&command, "use raft")),
        }
    }

    fn call_id(event: &Event) -> Option<u64> {
        match event {
            Event::Returned { call_id, .. }
            | Event::Refused { call_id, .. }
            | Event::Read { call_id, .. } => Some(*call_id),
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => None,
        }
    }

    fn answer(event: Event, (): &mut (), _: &State<Self>) -> Answer {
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
            // These answer no call.
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => Answer::Unknown,
        }
    }

    fn status(state: &State<Self>) -> Vec<(&'static str, String)> {
        let (durable, volatile) = (&state.durable, &state.volatile);
        std::vec![
            ("items", durable.log.len().to_string()),
            ("batchers", durable.batchers.len().to_string()),
            ("waiting", volatile.queue.len().to_string()),
        ]
    }
}
