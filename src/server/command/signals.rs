//! Requests to stop or reload that reach the process from outside: signals, and the end of standard
//! input. Only the command-line code uses this module, because a library must leave signals and the
//! standard streams to the program that embeds it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;

/// Sets `stop` when a signal asks the process to stop.
fn stop_on_signals(stop: &Arc<AtomicBool>) -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(stop))?;
    }
    Ok(())
}

/// Makes SIGINT and SIGTERM stop a member, and returns a flag that is set while it starts. The
/// caller must clear that flag once the member serves.
///
/// A member that starts has promised nothing, and may be busy with a long journal or a slow name
/// service, so a signal ends the process at once, with status 0. The default action would not do,
/// because the first process of a container has none. After that, the first signal sets `stop`, and
/// a second one ends the process at once, with the status that a shell reports for that signal.
pub(crate) fn stop_member_on_signals(stop: &Arc<AtomicBool>) -> io::Result<Arc<AtomicBool>> {
    let is_starting = Arc::new(AtomicBool::new(true));
    let was_signalled = Arc::new(AtomicBool::new(false));
    // The actions of a signal run in the order of their registration.
    for signal in [SIGINT, SIGTERM] {
        register_conditional_shutdown(signal, 0, Arc::clone(&is_starting))?;
        register_conditional_shutdown(signal, 128 + signal, Arc::clone(&was_signalled))?;
    }
    stop_on_signals(&was_signalled)?;
    stop_on_signals(stop)?;
    Ok(is_starting)
}

/// Sets `reload` at each SIGHUP, on systems that have it.
pub(crate) fn reload_on_hangup(reload: &Arc<AtomicBool>) -> io::Result<()> {
    #[cfg(unix)]
    signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::clone(reload))?;
    Ok(())
}

/// Sets `stop` when standard input ends, as it does when the parent process ends.
pub(crate) fn stop_on_end_of_input(stop: &Arc<AtomicBool>) {
    let stop = Arc::clone(stop);
    thread::spawn(move || {
        // An error also ends the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop.store(true, Ordering::Relaxed);
    });
}
