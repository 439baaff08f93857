//! One line of a history in any text format: an event, or a whole operation.

use crate::error::LineError;
use crate::history::Outcome;
use crate::value::Value;

/// The fields of an event or operation that the reader uses. All others are ignored.
#[derive(Default)]
pub(crate) struct Fields {
    pub(crate) process: Value,
    /// The field `type`.
    pub(crate) kind: Value,
    /// The field `f`.
    pub(crate) function: Value,
    pub(crate) key: Value,
    pub(crate) value: Value,
    pub(crate) result: Value,
    pub(crate) time: Value,
    pub(crate) start: Value,
    pub(crate) end: Value,
    /// For each entry of `NAMES`, true if the line has that field, even with the value nil.
    given: [bool; Self::NAMES.len()],
}

impl Fields {
    const NAMES: [&str; 9] = [
        "process", "type", "f", "key", "value", "result", "time", "start", "end",
    ];

    /// The index for [`Self::insert`]. None for a field that is ignored.
    #[inline]
    pub(crate) fn index(name: &str) -> Option<usize> {
        Self::NAMES.iter().position(|&known| known == name)
    }

    #[inline]
    pub(crate) fn has(&self, name: &str) -> bool {
        Self::index(name).is_some_and(|index| self.given[index])
    }

    /// Sets a field. Returns false if it was given before.
    pub(crate) fn insert(&mut self, index: usize, value: Value) -> bool {
        let fields = [
            &mut self.process,
            &mut self.kind,
            &mut self.function,
            &mut self.key,
            &mut self.value,
            &mut self.result,
            &mut self.time,
            &mut self.start,
            &mut self.end,
        ];
        *fields[index] = value;
        !std::mem::replace(&mut self.given[index], true)
    }

    /// Refuses the workloads of Jepsen and Maelstrom that are not about linearizability. Some of
    /// them look like the history of a register, and would get a verdict that means nothing.
    pub(crate) fn refuse_other_workloads(&self) -> Result<(), LineError> {
        match self.function.name() {
            "broadcast" => Err(LineError::Broadcast),
            "txn" | "transfer" => Err(LineError::Transaction),
            // Elle's histories may leave the function out, and the long-fork test calls its
            // transactions `write` and `read`.
            "" | "write" if has_steps(&self.value) => Err(LineError::Transaction),
            // The result of a read does not count, since a log may hold entries of any shape.
            "read" if self.kind.name() == "invoke" && has_steps(&self.value) => {
                Err(LineError::Transaction)
            }
            _ => Ok(()),
        }
    }

    /// The outcome that the field `type` names, with this result if it is `ok`.
    pub(crate) fn outcome(&self, result: Value) -> Result<Outcome, LineError> {
        let needs_result = self.function.names_read();
        match self.kind.name() {
            "ok" if needs_result && !self.has("value") && !self.has("result") => {
                Err(LineError::NoResult(self.function.clone()))
            }
            "ok" => Ok(Outcome::Ok(result)),
            "fail" => Ok(Outcome::Failed),
            "info" => Ok(Outcome::Unknown),
            _ => Err(self
                .kind
                .is_not("a field type with invoke, ok, fail or info")
                .into()),
        }
    }
}

/// True for the steps of a transaction, such as `[[:r 1 nil] [:w 2 5]]`.
fn has_steps(value: &Value) -> bool {
    let is_step = |step: &Value| match step.items("") {
        Ok([function, _] | [function, _, _]) => {
            matches!(function.name(), "r" | "w" | "read" | "write" | "append")
        }
        Ok(_) | Err(_) => false,
    };
    matches!(value, Value::List(steps) if !steps.is_empty() && steps.iter().all(is_step))
}
