//! Ctrl-C and other signals, which stop a search without losing what it has found.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// Signals that arrive within this time count as one. `timeout` sends its signal twice: to the
/// command, and then to its process group.
const SAME_SIGNAL: Duration = Duration::from_secs(1);

static IS_STOPPED: AtomicBool = AtomicBool::new(false);

/// Makes Ctrl-C and SIGTERM [`stop`] the search, which then reports its partial result. If the
/// search is stopped already, they end the process.
pub(super) fn stop_on_signals() -> Result<(), String> {
    let mut signals = Signals::new([SIGINT, SIGTERM])
        .map_err(|error| format!("cannot listen for Ctrl-C: {error}"))?;
    std::thread::spawn(move || {
        let mut first: Option<Instant> = None;
        for signal in &mut signals {
            if !stop() {
                first = Some(Instant::now());
            } else if first.is_none_or(|first| first.elapsed() > SAME_SIGNAL) {
                let _ = emulate_default_handler(signal);
            }
        }
    });
    Ok(())
}

/// Stops all searches of this command. Returns true if they were stopped already.
pub(super) fn stop() -> bool {
    IS_STOPPED.swap(true, Ordering::Relaxed)
}

pub(super) fn is_stopped() -> bool {
    IS_STOPPED.load(Ordering::Relaxed)
}

/// Continues unless the searches are stopped.
pub(super) fn unless_stopped() -> ControlFlow<()> {
    if is_stopped() {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}
