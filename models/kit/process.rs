//! The driver of a program in any language: one line of JSON in, one line out.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel, sync_channel};
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::interface::{Config, Driver, Feature, Id, Input, Output};

/// A program that hosts all nodes. Dropping this value kills the program.
pub struct Process {
    child: Child,
    requests: Sender<String>,
    answers: Receiver<io::Result<String>>,
    timeout: Duration,
    features: Vec<Feature>,
}

/// The reason why a program cannot serve as a driver.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The program could not be started.
    #[error("cannot start {command}: {error}")]
    Spawn {
        /// The command line.
        command: String,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The program did not begin by printing its features.
    #[error("{0}\n  expected a first line such as {{\"features\":[]}}")]
    FirstLine(LineError),
}

/// The reason why a program's next line of output is missing or unusable.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The program printed no whole line within this time.
    #[error("no line within {0:?}: flush standard output after each line")]
    Timeout(Duration),
    /// The program closed its standard output.
    #[error("the program ended")]
    Ended,
    /// The program's standard output cannot be read, or is not UTF-8.
    #[error(transparent)]
    Read(io::Error),
    /// The line is not the JSON that the kit expects.
    #[error("{error} (logs belong on standard error)\n  output: {line:.2000}")]
    Malformed {
        /// The line that the program printed.
        line: String,
        /// The error of the JSON parser.
        error: serde_json::Error,
    },
}

/// A program did not answer an input.
#[derive(Debug, thiserror::Error)]
#[error("{error}\n  input: {input}")]
pub struct StepError {
    /// The line of JSON that the program was given.
    pub input: String,
    /// The problem with the program's answer.
    pub error: LineError,
}

impl Process {
    /// Starts a program, and reads its features. `timeout` is the longest wait for each line of the
    /// program's output.
    ///
    /// # Errors
    ///
    /// If the program does not start, or does not print its features.
    pub fn start(command: &mut Command, timeout: Duration) -> Result<Self, StartError> {
        #[derive(Deserialize)]
        struct FirstLine {
            features: Vec<Feature>,
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| StartError::Spawn {
            command: format!("{command:?}"),
            error,
        })?;
        let (mut input, output) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .expect("both are piped");
        // Reads and writes on a pipe block without a timeout. They run on threads of their own, so
        // that a program that neither reads nor writes cannot hang the kit.
        let (requests, unwritten) = channel::<String>();
        let (read, answers) = sync_channel(1);
        thread::spawn(move || {
            unwritten
                .iter()
                .try_for_each(|line| input.write_all(line.as_bytes()))
        });
        thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .try_for_each(|line| read.send(line))
        });
        let mut process = Self {
            child,
            requests,
            answers,
            timeout,
            features: Vec::new(),
        };
        let first = process.read::<FirstLine>();
        process.features = first.map_err(StartError::FirstLine)?.features;
        Ok(process)
    }

    fn read<T: DeserializeOwned>(&self) -> Result<T, LineError> {
        let line = match self.answers.recv_timeout(self.timeout) {
            Ok(line) => line.map_err(LineError::Read)?,
            Err(RecvTimeoutError::Timeout) => return Err(LineError::Timeout(self.timeout)),
            Err(RecvTimeoutError::Disconnected) => return Err(LineError::Ended),
        };
        serde_json::from_str(&line).map_err(|error| LineError::Malformed { line, error })
    }
}

impl Driver for Process {
    /// The node's id and its settings. The first request passes the settings to the program, and
    /// leaves `None` here.
    type Instance = (Id, Option<Config>);
    type Body = Value;
    type Error = StepError;

    fn features(&self) -> Vec<Feature> {
        self.features.clone()
    }

    fn create(&self, id: Id, config: &Config) -> Self::Instance {
        (id, Some(config.clone()))
    }

    fn step(
        &self,
        (id, config): &mut Self::Instance,
        input: Input<Value>,
    ) -> Result<Output<Value>, StepError> {
        let mut request = json!(input);
        request["node"] = json!(id);
        if let Some(config) = config.take() {
            request["create"] = json!(config);
        }
        // If the program has ended, the following read reports it.
        let _ = self.requests.send(format!("{request}\n"));
        self.read().map_err(|error| StepError {
            input: request.to_string(),
            error,
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
