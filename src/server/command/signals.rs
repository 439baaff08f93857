//! Requests to stop or reload that reach the process from outside: signals, and the end of standard
//! input. Only the command-line code uses this module, because a library must leave signals and the
//! standard streams to the program that embeds it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};

/// Sets `stop` when a signal asks the process to stop.
pub(crate) fn stop_on_signals(stop: &Arc<AtomicBool>) -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(stop))?;
    }
    Ok(())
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
