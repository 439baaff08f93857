//! The operations of clients, and the history by which their replies are checked.

use std::fmt;
use std::time::Duration;

use quorate_checker_core::value::DynValue;
use quorate_machine::{NodeId, Value};

use crate::Rng;

/// The operations of clients on one kind of object, such as a key-value store, and the oracle for
/// their replies. All protocols that implement the object share its workload.
pub trait Workload: 'static {
    /// An operation of a client.
    type Operation: Value;
    /// The reply to an operation.
    type Reply: Value;

    /// A random operation, which follows the `earlier` ones.
    fn any(&self, rng: &mut Rng, earlier: &[Self::Operation]) -> Self::Operation;

    /// An operation that changes the object, and may be repeated at will.
    fn write(&self, number: usize) -> Self::Operation;

    /// An operation that deletes a key which no other `number` has, if keys can be deleted.
    fn delete(&self, _number: usize) -> Option<Self::Operation> {
        None
    }

    /// The operations that together read all that the `earlier` ones may have written.
    fn reads(&self, earlier: &[Self::Operation]) -> Vec<Self::Operation>;

    /// True if the operation never changes the object.
    fn only_reads(&self, operation: &Self::Operation) -> bool;

    /// True if a client makes several operations, and tells each what the earlier ones have seen.
    fn has_sessions(&self) -> bool {
        false
    }

    /// Checks the replies of a history. `skew` is the largest difference between two clocks.
    /// Returns false if the history is too hard to decide.
    ///
    /// # Errors
    ///
    /// The calls that contradict what the object guarantees.
    fn check(
        &self,
        history: &[Record<Self::Operation, Self::Reply>],
        skew: Duration,
    ) -> Result<bool, Anomaly>;
}

/// A [`Workload`] of any type, which remembers the earlier operations itself.
pub(crate) trait DynWorkload {
    /// Adds an operation to the earlier ones.
    fn remember(&mut self, operation: &DynValue);
    fn any(&self, rng: &mut Rng) -> DynValue;
    fn write(&self, number: usize) -> DynValue;
    fn delete(&self, number: usize) -> Option<DynValue>;
    fn reads(&self) -> Vec<DynValue>;
    fn only_reads(&self, operation: &DynValue) -> bool;
    fn has_sessions(&self) -> bool;
    fn check(
        &self,
        history: &[Record<DynValue, DynValue>],
        skew: Duration,
    ) -> Result<bool, Anomaly>;
}

/// A workload with the operations so far.
struct Remembering<W: Workload> {
    workload: W,
    earlier: Vec<W::Operation>,
}

/// Erases the type of a workload, of which no operation has been made yet.
pub(crate) fn erase(workload: impl Workload) -> Box<dyn DynWorkload> {
    Box::new(Remembering {
        workload,
        earlier: Vec::new(),
    })
}

impl<W: Workload> DynWorkload for Remembering<W> {
    fn remember(&mut self, operation: &DynValue) {
        self.earlier.push(operation.typed::<W::Operation>().clone());
    }

    fn any(&self, rng: &mut Rng) -> DynValue {
        DynValue::new(self.workload.any(rng, &self.earlier))
    }

    fn write(&self, number: usize) -> DynValue {
        DynValue::new(self.workload.write(number))
    }

    fn delete(&self, number: usize) -> Option<DynValue> {
        self.workload.delete(number).map(DynValue::new)
    }

    fn reads(&self) -> Vec<DynValue> {
        let reads = self.workload.reads(&self.earlier);
        reads.into_iter().map(DynValue::new).collect()
    }

    fn only_reads(&self, operation: &DynValue) -> bool {
        self.workload.only_reads(operation.typed())
    }

    fn has_sessions(&self) -> bool {
        self.workload.has_sessions()
    }

    fn check(
        &self,
        history: &[Record<DynValue, DynValue>],
        skew: Duration,
    ) -> Result<bool, Anomaly> {
        let mut records = Vec::new();
        for record in history {
            let reply = record.reply.as_ref();
            records.push(Record {
                node: record.node,
                session: record.session,
                operation: record.operation.typed::<W::Operation>().clone(),
                called: record.called,
                reply: reply.map(|(time, reply)| (*time, reply.typed::<W::Reply>().clone())),
                is_final: record.is_final,
            });
        }
        self.workload.check(&records, skew)
    }
}

/// The workload of a protocol whose replies follow from its events, so that its
/// [`Observer`](crate::Observer) checks them, and no oracle of histories.
#[derive(Clone, Copy, Debug)]
pub struct Requests<O> {
    /// A random operation.
    pub any: fn(&mut Rng) -> O,
    /// The operation that shows that a node serves.
    pub probe: O,
}

impl<O: Value> Workload for Requests<O> {
    type Operation = O;
    type Reply = ();

    fn any(&self, rng: &mut Rng, _: &[O]) -> O {
        (self.any)(rng)
    }

    fn write(&self, _: usize) -> O {
        self.probe.clone()
    }

    fn reads(&self, _: &[O]) -> Vec<O> {
        Vec::new()
    }

    fn only_reads(&self, _: &O) -> bool {
        false
    }

    fn check(&self, _: &[Record<O, ()>], _: Duration) -> Result<bool, Anomaly> {
        Ok(true)
    }
}

/// An operation that has shown something, or may have changed something. A history has no refused
/// operations, and no reads without a reply.
#[derive(Clone, Debug)]
pub struct Record<O, R> {
    /// The node that was called.
    pub node: NodeId,
    /// The number of the client's session. The operations of a session do not overlap.
    pub session: u64,
    /// The operation.
    pub operation: O,
    /// The time of the first attempt.
    pub called: Duration,
    /// The first reply, with its time. Without one, the operation may take effect at any time.
    pub reply: Option<(Duration, R)>,
    /// True for a read after the nodes have had their time to converge.
    pub is_final: bool,
}

impl<O, R> Record<O, R> {
    /// True if the operation had its reply before the given time.
    pub fn has_ended_before(&self, time: Duration) -> bool {
        self.reply.as_ref().is_some_and(|(ended, _)| *ended < time)
    }
}

impl<O: fmt::Debug, R: fmt::Debug> fmt::Display for Record<O, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, session, .. } = self;
        write!(f, "{:.1?}  client {session} at {node}: ", self.called)?;
        match &self.reply {
            Some((ended, reply)) => write!(f, "{:?} -> {reply:?} at {ended:.1?}", self.operation),
            None => write!(f, "{:?} -> unknown", self.operation),
        }
    }
}

/// Replies that contradict a property.
#[derive(Clone, Debug)]
pub struct Anomaly {
    /// The property, as a clause.
    pub property: &'static str,
    /// The positions in the history of the records that together contradict it.
    pub evidence: Vec<usize>,
}
