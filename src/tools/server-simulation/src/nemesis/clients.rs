//! The clients of a real cluster, each with a thread and connections to the client ports.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::protocol::Answer;
use quorate_machine::{NodeId, NodeSet};
use quorate_server::Failure;
use quorate_server::client::Client;
use quorate_server::config::Config;

use crate::history::History;
use crate::workload::RequestKey;

/// During a fault, a client soon turns to another node, so that both sides of a partition are busy.
const TIMEOUT_DURING_FAULT: Duration = Duration::from_millis(400);
/// Otherwise it waits long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between two requests, in milliseconds.
const PAUSE_MS_MAX: u64 = 30;
/// A client sends a pipeline in one of this many turns, and a single request in the others.
const TURNS_PER_PIPELINE: u8 = 4;
/// The most requests in a pipeline. The more requests overlap, the longer the check takes.
const PIPELINE_REQUESTS_MAX: usize = 4;

/// Translates a request into the words of a command.
pub(super) type Words = dyn Fn(RequestKey) -> Vec<String> + Send + Sync;

/// The state that the clients share with the nemesis.
pub(super) struct Clients {
    began: Instant,
    progress: Mutex<Progress>,
}

pub(super) struct Progress {
    /// The order of its events is the order in which the lock was taken. A call is recorded before
    /// it is sent, and a reply after it has arrived, so no clock is trusted.
    pub(super) history: History,
    /// The number of requests that each client has completed.
    pub(super) completed: Vec<usize>,
    pub(super) has_fault: bool,
    pub(super) is_over: bool,
}

impl Clients {
    pub(super) fn new(history: History, count: usize) -> Self {
        Self {
            began: Instant::now(),
            progress: Mutex::new(Progress {
                history,
                completed: vec![0; count],
                has_fault: false,
                is_over: false,
            }),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, text: String) {
        self.lock().history.note(self.began.elapsed(), text);
    }

    /// Makes the requests of one client until the run is over.
    pub(super) fn run(&self, client: usize, contacts: NodeSet, config: &Config, words: &Words) {
        let mut peers: Vec<_> = config.peers.iter().collect();
        peers.retain(|peer| contacts.contains(NodeId(peer.id)));
        let mut connections = BTreeMap::new();
        while let Some(timeout) = self.timeout() {
            thread::sleep(Duration::from_millis(fastrand::u64(..PAUSE_MS_MAX)));
            let Some(peer) = fastrand::choice(&peers) else {
                return;
            };
            let open = connections.remove(&peer.id);
            let Some(mut connection) = open.or_else(|| Client::connect(config, peer, timeout).ok())
            else {
                continue;
            };
            let keys = self.call(client, NodeId(peer.id));
            let commands: Vec<_> = keys.iter().copied().map(words).collect();
            let commands: Vec<Vec<&str>> = commands
                .iter()
                .map(|words| words.iter().map(String::as_str).collect())
                .collect();
            let mut is_usable = true;
            let mut outcomes = connection.pipeline(&commands, timeout).peekable();
            let is_refused = matches!(outcomes.peek(), Some(Err(Failure::Refused(_))));
            for (key, outcome) in keys.into_iter().zip(outcomes) {
                let answer = self.answer(outcome);
                is_usable &= answer != Answer::Unknown;
                let mut progress = self.lock();
                let has_run = matches!(answer, Answer::Reply(_));
                progress.completed[client] += usize::from(has_run);
                if has_run && is_refused {
                    progress.history.after_refusal.get_or_insert(key.number);
                }
                progress.history.end(self.began.elapsed(), key, answer);
            }
            if is_usable {
                connections.insert(peer.id, connection);
            }
        }
    }

    /// The timeout of the next request, or `None` if the run is over.
    fn timeout(&self) -> Option<Duration> {
        let progress = self.lock();
        let timeout = if progress.has_fault {
            TIMEOUT_DURING_FAULT
        } else {
            TIMEOUT
        };
        (!progress.is_over).then_some(timeout)
    }

    /// Records the next request of a client, or the next few as a pipeline.
    fn call(&self, client: usize, node: NodeId) -> Vec<RequestKey> {
        let mut progress = self.lock();
        let now = self.began.elapsed();
        let position = progress.completed[client];
        if fastrand::u8(..TURNS_PER_PIPELINE) > 0 {
            return vec![progress.history.call(now, client, position, node)];
        }
        let positions = position..position + fastrand::usize(2..=PIPELINE_REQUESTS_MAX);
        progress.history.call_pipeline(now, client, positions, node)
    }

    fn answer(&self, outcome: Result<Option<String>, Failure>) -> Answer<String> {
        match outcome {
            Ok(Some(reply)) if reply == "OK" => Answer::Reply(format!("{reply:?}")),
            Ok(Some(reply)) | Err(Failure::Failed(reply)) => Answer::Reply(reply),
            Ok(None) => Answer::Reply("null".into()),
            Err(Failure::Unknown(_)) => Answer::Unknown,
            Err(Failure::Refused(_)) => Answer::Refused,
            Err(Failure::Invalid(reason)) => {
                self.note(format!("a request is invalid: {reason}"));
                Answer::Refused
            }
        }
    }
}
