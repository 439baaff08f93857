//! Runs the program `conform`, as its users do.
//!
//! - `raft.rs` has wrong steps of Raft with their correct twins, after short and long logs.
//! - `messages.rs` has the same for logs of messages, and damaged logs. `cluster.rs` writes them.
//! - `syntax.rs` has other spellings, exact commands, what loggers add, and broken lines.
//! - `evidence.rs` has logs that cannot show a violation, beside twins that can.
//! - `recorded.rs` judges logs of real programs. `.ci/run foreign-logs` makes many more.
//! - `empty_passes.rs` has logs that leave out what a property speaks of.
//! - `input.rs` has the format, the mistakes in it, and specifications of a user's own.
//!
//! The prover's suite `refinement` compares the judge with brute force.

mod cluster;
mod empty_passes;
mod evidence;
mod input;
mod messages;
mod raft;
mod recorded;
mod syntax;

use std::io::Write;
use std::process::{Command, Stdio};

const PASS: i32 = 0;
const VIOLATION: i32 = 1;
const ERROR: i32 = 2;
const INCONCLUSIVE: i32 = 3;

struct Outcome {
    status: Option<i32>,
    /// Standard output and standard error, with single spaces between the words.
    text: String,
}

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_conform"));
    command.args(arguments);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn conform(arguments: &[&str], log: impl AsRef<[u8]>) -> Outcome {
    let mut child = command(arguments).spawn().unwrap();
    // The program stops reading at a mistake.
    _ = child.stdin.take().unwrap().write_all(log.as_ref());
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    Outcome {
        status: output.status.code(),
        text: text.split_whitespace().collect::<Vec<_>>().join(" "),
    }
}

impl Outcome {
    #[track_caller]
    fn is(&self, status: i32, phrases: &[&str]) {
        assert_eq!(self.status, Some(status), "{}", self.text);
        for phrase in phrases {
            assert!(
                self.text.contains(phrase),
                "expected `{phrase}` in: {}",
                self.text
            );
        }
    }
}
