//! Carries a [`MemberStep`] to the leader, and its outcome back, beside Raft's own messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};

use super::MemberStep;
use crate::raft_error::{MemberError, RaftError};

/// The start of a relayed message. A message of Raft begins with the encoding of its variant.
const PREFIX: &[u8] = b"\xff\xffquorate step\xff\xff";
/// The number of steps that wait at a leader. Further ones are refused.
const WAITING_MAX: usize = 16;
/// The number of steps that a leader remembers, to ignore the copies that a transport may deliver.
const SEEN_MAX: usize = 64;
/// The time after which a node that waits for an answer considers giving up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
enum Message {
    Ask(u64, MemberStep),
    Answer(u64, Answer),
}

#[derive(Serialize, Deserialize)]
enum Answer {
    /// True if the step had been taken before.
    Taken(bool),
    Refused(MemberError),
    NotLeader,
    Unknown,
}

/// A step for which another node has asked.
pub(crate) struct Asked {
    from: NodeId,
    id: u64,
    pub(super) step: MemberStep,
}

/// The part of the relay that the transport shares with other threads.
pub(crate) struct Relay {
    shared: Mutex<Shared>,
    waker: Waker,
}

#[derive(Default)]
struct Shared {
    unsent: Vec<(NodeId, Message)>,
    awaited: BTreeMap<u64, SyncSender<Answer>>,
}

/// The transport's end of the relay.
pub(crate) struct Endpoint {
    relay: Arc<Relay>,
    asked: SyncSender<Asked>,
    seen: VecDeque<u64>,
}

impl Relay {
    /// The receiver gets the steps of other nodes, until the endpoint is dropped.
    pub(crate) fn new(waker: Waker) -> (Arc<Self>, Endpoint, Receiver<Asked>) {
        let relay = Arc::new(Self {
            shared: Mutex::default(),
            waker,
        });
        let (asked, receiver) = sync_channel(WAITING_MAX);
        let endpoint = Endpoint {
            relay: Arc::clone(&relay),
            asked,
            seen: VecDeque::new(),
        };
        (relay, endpoint, receiver)
    }

    /// Sends a step to `leader`, and waits for the outcome while `is_worth_waiting`.
    pub(super) fn ask(
        &self,
        leader: NodeId,
        step: &MemberStep,
        is_worth_waiting: impl Fn() -> bool,
    ) -> Result<bool, RaftError> {
        let id = fastrand::u64(..);
        let (sender, answer) = sync_channel(1);
        self.lock().awaited.insert(id, sender);
        self.send(leader, Message::Ask(id, step.clone()));
        let answer = loop {
            match answer.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if is_worth_waiting() => {}
                outcome => break outcome.unwrap_or(Answer::Unknown),
            }
        };
        self.lock().awaited.remove(&id);
        match answer {
            Answer::Taken(was_taken) => Ok(was_taken),
            Answer::Refused(error) => Err(error.into()),
            Answer::NotLeader => Err(RaftError::NotLeader { leader: None }),
            Answer::Unknown => Err(RaftError::Unknown),
        }
    }

    pub(super) fn answer(&self, asked: &Asked, outcome: Result<bool, RaftError>) {
        let answer = match outcome {
            Ok(was_taken) => Answer::Taken(was_taken),
            Err(RaftError::Member(error)) => Answer::Refused(error),
            Err(RaftError::Unknown) => Answer::Unknown,
            // The leader is busy, stopped or deposed, and has done nothing.
            Err(_) => Answer::NotLeader,
        };
        self.send(asked.from, Message::Answer(asked.id, answer));
    }

    fn send(&self, to: NodeId, message: Message) {
        self.lock().unsent.push((to, message));
        self.waker.wake_by_ref();
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Endpoint {
    /// Passes the messages that wait to `send`.
    pub(crate) fn flush(&self, mut send: impl FnMut(NodeId, &[u8])) {
        for (to, message) in self.relay.lock().unsent.drain(..) {
            let json = serde_json::to_vec(&message).expect("a step has an encoding");
            send(to, &[PREFIX, &json].concat());
        }
    }

    /// Handles a peer's message. Returns false if it is none of the relay's.
    pub(crate) fn receive(&mut self, from: NodeId, bytes: &[u8]) -> bool {
        let message = bytes.strip_prefix(PREFIX).map(serde_json::from_slice);
        match message {
            None | Some(Err(_)) => return false,
            Some(Ok(Message::Ask(id, _))) if self.seen.contains(&id) => {}
            Some(Ok(Message::Ask(id, step))) => {
                self.seen.truncate(SEEN_MAX - 1);
                self.seen.push_front(id);
                if self.asked.try_send(Asked { from, id, step }).is_err() {
                    let refusal = Answer::Refused(MemberError::ChangeUnderWay);
                    self.relay.send(from, Message::Answer(id, refusal));
                }
            }
            Some(Ok(Message::Answer(id, answer))) => {
                if let Some(caller) = self.relay.lock().awaited.remove(&id) {
                    let _ = caller.try_send(answer);
                }
            }
        }
        true
    }
}
