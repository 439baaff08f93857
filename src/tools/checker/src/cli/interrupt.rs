//! Ctrl-C, which stops a search without losing what it has found.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::SIGINT;
use signal_hook::flag;

/// Returns a flag that becomes true when the user presses Ctrl-C. The search then stops and reports
/// its partial result. A second Ctrl-C ends the process.
pub(super) fn stop_on_interrupt() -> Result<Arc<AtomicBool>, String> {
    let stopped = Arc::new(AtomicBool::new(false));
    // The order matters: the shutdown handler must read the flag before the other handler sets it,
    // or the first Ctrl-C would already end the process.
    let listens = flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(&stopped))
        .and_then(|_| flag::register(SIGINT, Arc::clone(&stopped)));
    listens.map_err(|error| format!("cannot listen for Ctrl-C: {error}"))?;
    Ok(stopped)
}

/// Continues unless the user has pressed Ctrl-C.
pub(super) fn unless(stopped: &AtomicBool) -> ControlFlow<()> {
    if stopped.load(Ordering::Relaxed) {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}
