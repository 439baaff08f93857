//! The log and its batchers in a [simulation](quorate_simulation).

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::clients::batch::client::{self, TooLong};
use quorate_protocols::clients::batch::{Batch, Call, Event};
use quorate_simulation::{
    Attempt, Bug, Guarantees, Observer, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::refinement;
use crate::common::prelude::*;
use crate::common::workload::Log;
use crate::common::workload::log::{Operation, Reply};

/// The log, as a system under test. The first node is the server.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedLog;

impl SystemUnderTest for SimulatedLog {
    type Machine = Batch;
    type Workload = Log;
    type Observer = Appends;

    const NAME: &'static str = "batch";
    const RARE_EVENTS: &'static [&'static str] = &["refusals"];

    fn workload(&self, _: &mut Rng, _: &Batch) -> Log {
        Log
    }

    /// Some items are too long for the server, and some even for a batch.
    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Batch> {
        let members = NodeSet::first(members.unwrap_or_else(|| rng.any_of(&[2, 3, 3])).max(2));
        let batch = Batch {
            items_max: rng.any_of(&[1, 2, 5]),
            bytes_max: rng.any_of(&[7, 12, 40]),
            item_bytes_max: 6,
            room: rng.any_of(&[1, 3, 100]),
            queue_max: rng.any_of(&[2, 9]),
            page_items_max: rng.any_of(&[2, 9]),
            page_bytes_max: rng.any_of(&[5, 12, 100]),
            ..Batch::new(NodeId(0), members)
        };
        members
            .iter()
            .map(|me| Batch {
                me,
                ..batch.clone()
            })
            .collect()
    }

    fn guarantees(&self, batch: &Batch) -> Guarantees {
        // A timeout is up to twice its setting. Each item that waits may need a retry of its own.
        let retry = 2 * ms(batch.timeouts.retry_ms.into());
        let waiting = u32::try_from(batch.batchers.len() * batch.queue_max).unwrap_or(u32::MAX);
        // An item may find the server's capacity used up by the one before it.
        Guarantees::new(retry * (waiting + 1), retry + retry / 4)
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Batch>>> {
        Some(Arc::new(refinement()))
    }

    fn accepts(&self, batch: &Batch, operation: &Operation) -> bool {
        matches!(operation, Operation::Page { .. }) == (batch.me == batch.server)
    }

    fn call(
        &self,
        Attempt {
            call_id, operation, ..
        }: Attempt<'_, Self>,
    ) -> Call {
        match operation {
            Operation::Append(value) => Call::Append { call_id, value },
            Operation::Page { first, count } => Call::Read {
                call_id,
                first,
                count,
            },
        }
    }

    fn reply(reply: Result<client::Reply, TooLong>, _: &Event) -> Option<Reply> {
        Some(match reply {
            Ok(client::Reply::Appended(position)) => Reply::Appended(position),
            Ok(client::Reply::Items(values)) => Reply::Items(values),
            Err(TooLong) => Reply::Rejected,
        })
    }

    fn serving(&self, cluster: &Simulation<Batch>) -> NodeSet {
        let any = cluster.members.values().next();
        any.map_or(NodeSet::EMPTY, |member| member.machine.batchers)
    }

    fn tolerance(&self, cluster: &Simulation<Batch>) -> Tolerance {
        match self.serving(cluster) {
            batchers if batchers.len() >= 2 => Tolerance::Crash(batchers),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Batch>) -> Option<String> {
        let mut members = cluster.members.iter();
        let (node, busy) = members.find(|(_, member)| !member.state.volatile.queue.is_empty())?;
        Some(format!("{node} has {:?}", busy.state.volatile))
    }

    fn bugs(&self) -> Vec<Bug<Batch>> {
        let suite = super::protocol();
        vec![
            Bug::new(
                "stale-batch-answer",
                "a batcher takes the answer to an earlier batch",
                suite.seeded::<Batch>("accepts-stale-reply"),
            ),
            Bug::new(
                "requeues-at-the-end",
                "the items that the server had no room for go to the end of the queue",
                suite.seeded::<Batch>("requeues-at-the-end"),
            ),
        ]
    }
}

/// The guarantees of the log besides its content: the order of each batcher's items, and the limits
/// on batches and on pages.
#[derive(Debug, Default)]
pub struct Appends {
    /// The last client request with each item.
    calls: BTreeMap<String, CallId>,
    /// The client request of the last item from each batcher.
    last: BTreeMap<NodeId, CallId>,
}

impl Observer<Batch> for Appends {
    fn on_call(&mut self, _: &Simulation<Batch>, _: u64, call: &Call) {
        if let Call::Append { call_id, value } = call {
            self.calls.insert(value.clone(), *call_id);
        }
    }

    fn on_event(&mut self, cluster: &Simulation<Batch>, node: NodeId, event: &Event) {
        let limits = &cluster.members[&node].machine;
        match event {
            Event::Appended { from, value, .. } => {
                let call_id = self.calls[value];
                let last = self.last.insert(*from, call_id);
                assert!(
                    last < Some(call_id),
                    "the items of a batcher keep their order: call {call_id} follows {last:?}"
                );
            }
            Event::Sent { items, bytes, .. } => assert!(
                *items <= limits.items_max && *bytes <= limits.bytes_max,
                "a batch is within its limits: {event:?}"
            ),
            Event::Read { values, .. } => assert!(
                values.len() <= limits.page_items_max
                    && (values.len() <= 1 || values.concat().len() <= limits.page_bytes_max),
                "a page is within its limits: {event:?}"
            ),
            Event::Queued { .. } | Event::Returned { .. } | Event::Refused { .. } => {}
        }
    }
}
