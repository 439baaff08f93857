//! The calls of a storm and their replies, for judging any store that promises linearizability.

use std::collections::BTreeSet;

use quorate_checker::histories::{History, Limits, OperationId, Verdict, check_function};
use quorate_machine::CallId;
use quorate_protocols::values::kv::{Operation, Reply};

/// A call without a recorded end may take effect at any later time, or never.
#[derive(Default)]
pub(crate) struct Ledger {
    history: History<Operation, Reply>,
    without_effect: BTreeSet<OperationId>,
}

fn operation_id(call_id: CallId) -> OperationId {
    OperationId(u32::try_from(call_id).unwrap())
}

impl Ledger {
    pub(crate) fn called(&mut self, call_id: CallId, operation: Operation) {
        let recorded = self.history.called(operation_id(call_id), operation);
        recorded.expect("each call has its own id");
    }

    pub(crate) fn returned(&mut self, call_id: CallId, reply: Reply) {
        let recorded = self.history.returned(operation_id(call_id), reply);
        recorded.expect("a call returns once");
    }

    /// Records the store's promise that the call never takes effect.
    pub(crate) fn refused(&mut self, call_id: CallId) {
        self.without_effect.insert(operation_id(call_id));
    }

    #[track_caller]
    pub(crate) fn assert_linearizable(&self) {
        let mut operations = self.history.operations();
        operations.retain(|it| !self.without_effect.contains(&it.id));
        operations.retain(|it| it.reply.is_some() || !it.call.is_read());
        let execute = |value: &mut Option<String>, operation: &Operation| {
            let (next, reply) = operation.apply(value.as_ref());
            *value = next;
            reply
        };
        let key = |operation: &Operation| operation.key().clone();
        let report = check_function(None, execute, key, &operations, Limits::default());
        assert_eq!(report.verdict(), Verdict::Valid, "{:?}", report.violations);
    }
}
