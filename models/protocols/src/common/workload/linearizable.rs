//! The clients of a linearizable key-value store.

use std::time::Duration;

use quorate_checker::histories::{self, Limits, OperationId, Specification, Verdict};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_simulation::{Anomaly, Record, Rng, Workload};

use super::{Mix, Verb, delete_of_new_key, gets, probe};
use crate::common::kv::OneStore;

/// The memory after which the search for a linearization of one history is given up.
const MEMORY_BYTES_MAX: usize = 16 << 20;

/// The operations of a key-value store. Its replies are checked against [`OneStore`].
#[derive(Clone, Debug)]
pub struct KeyValues(Mix);

impl KeyValues {
    /// A random mix of gets and puts.
    pub fn gets_and_puts(rng: &mut Rng) -> Self {
        Self(Mix::any(rng, &[]))
    }

    /// The same, with some of the other operations on single keys.
    pub fn any_mix(rng: &mut Rng) -> Self {
        use Verb::{Add, Create, Delete, Exchange, Increment, Replace, Swap};
        let others = [Delete, Swap, Create, Replace, Exchange, Add, Increment];
        Self(Mix::any(rng, &others))
    }
}

impl Workload for KeyValues {
    type Operation = Operation;
    type Reply = Reply;

    fn any(&self, rng: &mut Rng, earlier: &[Operation]) -> Operation {
        self.0.draw(rng, earlier.iter())
    }

    fn write(&self, number: usize) -> Operation {
        probe(number)
    }

    fn delete(&self, number: usize) -> Option<Operation> {
        Some(delete_of_new_key(number))
    }

    fn reads(&self, _: &[Operation]) -> Vec<Operation> {
        let key = probe(0).key().clone();
        gets().chain([Operation::Get { key }]).collect()
    }

    fn only_reads(&self, operation: &Operation) -> bool {
        operation.is_read()
    }

    fn check(&self, history: &[Record<Operation, Reply>], _: Duration) -> Result<bool, Anomaly> {
        check(&OneStore, history, MEMORY_BYTES_MAX)
    }
}

/// Checks that one `object` without faults could have given all replies. Returns false if the
/// search has reached its limit of memory.
///
/// # Errors
///
/// The client requests that no order explains.
pub fn check<S: Specification>(
    object: &S,
    history: &[Record<S::Call, S::Reply>],
    memory_bytes: usize,
) -> Result<bool, Anomaly> {
    let position = |time: Duration| usize::try_from(time.as_nanos()).unwrap_or(usize::MAX);
    let operations = (0..).zip(history).map(|(id, record)| {
        let reply = record
            .reply
            .as_ref()
            .map(|(at, reply)| (position(*at), reply));
        let call = (position(record.called), &record.operation);
        histories::Operation::new(OperationId(id), call, reply)
    });
    let limits = Limits {
        time: None,
        memory_bytes,
    };
    let report = histories::check(object, &operations.collect::<Vec<_>>(), limits);
    match report.violations.first() {
        Some(violation) => Err(Anomaly {
            property: "linearizable",
            evidence: violation.conflict.iter().map(|id| id.0 as usize).collect(),
        }),
        None => Ok(report.verdict() == Verdict::Valid),
    }
}
