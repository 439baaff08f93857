//! A log, and clients that follow it. A client keeps the log's *head* (its size and root hash),
//! accepts a newer head with a proof of consistency, and compares heads with other clients to find
//! out whether the log has forked.
//!
//! The log sends the answers to all possible requests, so requests are not modelled: a request that
//! was not made is equivalent to an answer that was lost.

use quorate_protocols::values::merkle::{Consistency, Head, Log};

use super::symbolic_hash::{SymbolicHash, Term};
use crate::common::prelude::*;

pub(super) const LOG: NodeId = NodeId(0);

/// A node of a model: the log, or a client that follows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    /// The role of the node.
    pub role: Role,
}

/// The role of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// The log, with the entries that it appends.
    Log {
        entries: Vec<String>,
        clients: NodeSet,
    },
    /// A client, with the peers that it compares heads with.
    Client { peers: NodeSet },
}

/// A message to a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From the log: its head, with a proof of consistency with its head of size `older`. The proof
    /// is empty if `older` is 0.
    Answer {
        older: u64,
        head: Head<Term>,
        proof: Consistency<Term>,
    },
    /// From a client: its head.
    Gossip(Head<Term>),
}

/// A spontaneous step of the log or of a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// The log appends its next entry.
    Append,
    /// The log sends all answers again.
    Publish,
    /// A client sends its head to its peers.
    Gossip,
}

/// Events of clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// The client follows this head.
    Accepted(Head<Term>),
    /// The client's own head is consistent with this head of another client.
    Agreed(Head<Term>),
    /// The log signed two heads that cannot belong to the same list.
    Accused(Head<Term>, Head<Term>),
}

quorate_machine::state! {
    /// The durable state of a node.
    pub struct Durable {
        /// The head of the log, as far as this node knows.
        pub(super) head: Head<Term>,
        pub(super) trust: Trust,
    }
}

/// A client's opinion of the log. A client follows only a log that it trusts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Trust {
    /// There is no evidence of a fork.
    Trusted,
    /// The log has yet to prove that this head of another client is consistent with the client's
    /// own head.
    Unproven(Head<Term>),
    /// The client has evidence that the log forked.
    Accused,
}

/// The head of a log without entries.
pub(super) fn empty_head() -> Head<Term> {
    Head {
        size: 0,
        root: Term::Empty,
    }
}

impl Default for Durable {
    fn default() -> Self {
        Self {
            head: empty_head(),
            trust: Trust::Trusted,
        }
    }
}

fn log_of(entries: &[String]) -> Log<Term> {
    let mut log = Log::new();
    for entry in entries {
        log.append(&SymbolicHash, entry.as_bytes());
    }
    log
}

/// All answers that a log with these entries can give: one for each size that it has had and each
/// smaller size that a client may know. Answers with smaller heads come first.
pub fn answers(entries: &[String]) -> Vec<Message> {
    let log = log_of(entries);
    let mut answers = Vec::new();
    for newer in 1..=log.len() {
        let head = log
            .head(&SymbolicHash, newer)
            .expect("the log had that size");
        for older in 0..newer {
            let proof = log.consistency(&SymbolicHash, older, newer);
            answers.push(Message::Answer {
                older,
                head: head.clone(),
                proof: proof.unwrap_or(Consistency(Vec::new())),
            });
        }
    }
    answers
}

impl Machine for Follower {
    type Call = ();
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = ();

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) {
        match &self.role {
            Role::Log { entries, .. } => {
                if durable.head.size < entries.len() as u64 {
                    out.set_timer(Timer::Append);
                }
                out.set_timer(Timer::Publish);
            }
            Role::Client { .. } => out.set_timer(Timer::Gossip),
        }
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let Role::Client { peers } = &self.role else {
            return;
        };
        let durable = &mut state.durable;
        match message {
            Message::Answer { older, head, proof } => {
                if from == LOG {
                    let is_proven = |first: &_, last: &_| extends(first, last, older, &proof);
                    on_answer(durable, head, is_proven, out);
                }
            }
            Message::Gossip(head) => {
                if peers.contains(from) {
                    let relation = compare(&durable.head, &head);
                    on_gossip(durable, head, relation, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let head = &mut state.durable.head;
        match &self.role {
            Role::Log { entries, clients } => {
                let log = log_of(entries);
                if timer == Timer::Append
                    && let Some(longer) = log.head(&SymbolicHash, head.size + 1)
                {
                    *head = longer;
                }
                let size = usize::try_from(head.size).unwrap_or(entries.len());
                for answer in answers(&entries[..size]) {
                    out.broadcast(clients.iter(), &answer);
                }
                if timer == Timer::Publish || head.size < log.len() {
                    out.set_timer(timer);
                }
            }
            Role::Client { peers } => {
                if head.size > 0 {
                    out.broadcast(peers.iter(), &Message::Gossip(head.clone()));
                }
                out.set_timer(timer);
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let millis = match timer {
            Timer::Append => 1,
            Timer::Publish => 2,
            Timer::Gossip => 3,
        };
        Duration::from_millis(millis)..Duration::from_millis(millis + 1)
    }
}

/// Handles a head from the log. `is_proven` says whether the proof that came with it shows that the
/// list of one head is a prefix of the list of another.
pub(super) fn on_answer(
    durable: &mut Durable,
    head: Head<Term>,
    is_proven: impl Fn(&Head<Term>, &Head<Term>) -> bool,
    out: &mut Outbox<Follower>,
) {
    let mine = durable.head.clone();
    match durable.trust.clone() {
        Trust::Accused => {}
        Trust::Trusted => {
            if is_fork(&mine, &head) {
                accuse(durable, mine, head, out);
            } else if mine.size == 0 || (mine != head && is_proven(&mine, &head)) {
                // A client's first head is accepted without a proof, since there is no older
                // head to check it against.
                accept(durable, head, out);
            }
        }
        Trust::Unproven(theirs) => {
            let (first, last) = if mine.size < theirs.size {
                (&mine, &theirs)
            } else {
                (&theirs, &mine)
            };
            if is_fork(&mine, &head) {
                accuse(durable, mine, head, out);
            } else if is_fork(&theirs, &head) {
                accuse(durable, theirs, head, out);
            } else if head == *last && is_proven(first, last) {
                agree(durable, theirs, out);
            }
        }
    }
}

/// Handles the head of another client, which has `relation` to this client's own. The head is
/// ignored while an earlier comparison still awaits its proof.
pub(super) fn on_gossip(
    durable: &mut Durable,
    theirs: Head<Term>,
    relation: Relation,
    out: &mut Outbox<Follower>,
) {
    if durable.trust != Trust::Trusted || durable.head.size == 0 || theirs.size == 0 {
        return;
    }
    match relation {
        Relation::Agree => agree(durable, theirs, out),
        Relation::Forked => accuse(durable, durable.head.clone(), theirs, out),
        Relation::Unknown => durable.trust = Trust::Unproven(theirs),
    }
}

/// True if `proof` shows that the list of `older` is a prefix of the list of `newer`. `claimed` is
/// the older size for which the log says that it made the proof.
pub(super) fn extends(
    older: &Head<Term>,
    newer: &Head<Term>,
    claimed: u64,
    proof: &Consistency<Term>,
) -> bool {
    claimed == older.size && proof.verify(&SymbolicHash, older, newer).is_ok()
}

/// The relation between the lists of two heads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The heads belong to the same list.
    Agree,
    /// The heads belong to different lists, and the log signed both heads.
    Forked,
    /// The sizes differ, so only a consistency proof can tell.
    Unknown,
}

pub(super) fn compare(mine: &Head<Term>, theirs: &Head<Term>) -> Relation {
    if mine.size != theirs.size {
        Relation::Unknown
    } else if mine.root == theirs.root {
        Relation::Agree
    } else {
        Relation::Forked
    }
}

/// True if the heads have the same size and different roots, which proves a fork.
fn is_fork(one: &Head<Term>, other: &Head<Term>) -> bool {
    one.size == other.size && one.root != other.root
}

fn accept(durable: &mut Durable, head: Head<Term>, out: &mut Outbox<Follower>) {
    durable.head = head.clone();
    out.emit(Event::Accepted(head));
}

/// Records that the head `theirs` is consistent with the client's own. The client trusts the log
/// again, and follows the larger of the two heads.
fn agree(durable: &mut Durable, theirs: Head<Term>, out: &mut Outbox<Follower>) {
    durable.trust = Trust::Trusted;
    out.emit(Event::Agreed(theirs.clone()));
    if durable.head.size < theirs.size {
        accept(durable, theirs, out);
    }
}

fn accuse(durable: &mut Durable, one: Head<Term>, other: Head<Term>, out: &mut Outbox<Follower>) {
    durable.trust = Trust::Accused;
    out.emit(Event::Accused(one, other));
}
