//! The seeded bugs that fit any machine.

use crate::common::prelude::*;

/// The bug that violates [`PROMPT`](crate::common::probes::PROMPT).
pub fn sent_only_by_timers<M: Machine>() -> Bug<M> {
    Bug::new(
        "sent-only-by-timers",
        "the messages of a call leave only when a timer resends them",
    )
    .on_call(|node: &mut Before<'_, M>, call| {
        let mut outputs = node.run(Input::Call(call.clone()));
        outputs.retain(|output| !matches!(output, Output::Send { .. }));
        node.output(outputs);
        Handling::Ignore
    })
}
