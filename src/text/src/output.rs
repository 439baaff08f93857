//! The output of a command. Unlike `println!`, nothing here panics if the disk is full.

use std::fmt::{self, Display};
use std::io::{self, Write as _};

/// The error of a command whose output is lost.
#[derive(Debug)]
pub struct OutputError(io::Error);

impl Display for OutputError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot write to standard output: {}", self.0)
    }
}

impl std::error::Error for OutputError {}

/// Writes to standard output.
///
/// # Errors
///
/// If the text is lost. It is no error if the reader has closed the pipe, as `head` does, so that
/// the exit status still tells the command's result.
pub fn try_print(text: impl Display) -> Result<(), OutputError> {
    let mut out = io::stdout().lock();
    match write!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(OutputError(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// As [`try_print`], but an error is reported, and ends the process with status 2.
pub fn print(text: impl Display) {
    if let Err(error) = try_print(text) {
        notify(format_args!("error: {error}"));
        std::process::exit(2);
    }
}

/// Writes a line to standard error. A line that cannot be written is no reason to stop a command.
pub fn notify(line: impl Display) {
    _ = writeln!(io::stderr(), "{line}");
}

/// As `println!`, by way of [`print`](crate::output::print).
#[macro_export]
macro_rules! outln {
    () => { $crate::output::print('\n') };
    ($($argument:tt)+) => {
        $crate::output::print(format_args!("{}\n", format_args!($($argument)+)))
    };
}
