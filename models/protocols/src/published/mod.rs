//! Published protocols, modelled in the same abstraction as their authors used,
//! so that our state counts can be compared with published ones.
//!
//! These models serve only to test the checker; quorate does not implement them for real use. The
//! model in this file is two-phase commit: `TwoPhase` of Gray and Lamport, *Consensus on
//! Transaction Commit*, ACM TODS 31(1), 2006, appendix, without timeouts, disks and clients. TLC
//! finds 288, 1,568, 8,832 and 50,816 states for three to six resource managers.
#![allow(missing_docs, reason = "the items of a model are no API")]

use quorate_checker::ghost::NoGhost;

use crate::common::prelude::*;

pub mod causal_broadcast;
pub mod paxos;
pub mod paxos_commit;

/// A participant of `TwoPhase`. Nobody fails, and each spontaneous action is a timer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TwoPhase {
    /// The transaction manager.
    Manager { resources: NodeSet },
    /// A resource manager.
    Resource { manager: NodeId },
}

/// A message between the transaction manager and a resource manager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A resource manager reports that it is prepared.
    Prepared,
    /// The transaction manager announces a commit.
    Commit,
    /// The transaction manager announces an abort.
    Abort,
}

/// The state of a participant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The transaction manager before its decision, with the resource managers known to be
    /// prepared.
    Deciding(NodeSet),
    /// The transaction manager after its decision, with the resource managers known to be prepared
    /// and the decision.
    Decided(NodeSet, Message),
    /// A resource manager that has not yet prepared or aborted.
    Working,
    Prepared,
    Committed,
    Aborted,
}

/// Spontaneous actions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// A resource manager prepares.
    Prepare,
    /// The transaction manager commits, once all resource managers are prepared.
    Commit,
    /// A participant that has not decided aborts.
    Abort,
}

impl Machine for TwoPhase {
    type Call = ();
    type Message = Message;
    type Timer = Timer;
    type Event = ();
    type Durable = ();
    type Volatile = Stage;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Stage {
        out.set_timer(Timer::Abort);
        match self {
            Self::Manager { .. } => Stage::Deciding(NodeSet::EMPTY),
            Self::Resource { .. } => {
                out.set_timer(Timer::Prepare);
                Stage::Working
            }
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
        match (self, &mut state.volatile, message) {
            (Self::Manager { resources }, Stage::Deciding(prepared), Message::Prepared) => {
                prepared.insert(from);
                if prepared == resources {
                    out.set_timer(Timer::Commit);
                }
            }
            (Self::Resource { .. }, stage, Message::Commit) => {
                *stage = Stage::Committed;
                cancel_all(out);
            }
            (Self::Resource { .. }, stage, Message::Abort) => {
                *stage = Stage::Aborted;
                cancel_all(out);
            }
            (Self::Manager { .. }, _, _) | (Self::Resource { .. }, _, Message::Prepared) => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        cancel_all(out);
        let (stage, message) = match timer {
            Timer::Prepare => (Stage::Prepared, Message::Prepared),
            Timer::Commit => (Stage::Committed, Message::Commit),
            Timer::Abort => (Stage::Aborted, Message::Abort),
        };
        match (self, &state.volatile) {
            (Self::Manager { resources }, Stage::Deciding(prepared)) => {
                out.broadcast(resources.iter(), &message);
                state.volatile = Stage::Decided(*prepared, message);
            }
            (Self::Resource { manager }, Stage::Working) => {
                if message == Message::Prepared {
                    out.send(*manager, message);
                }
                state.volatile = stage;
            }
            (Self::Manager { .. } | Self::Resource { .. }, _) => {}
        }
    }

    fn delay(&self, _: &Timer) -> Range<Duration> {
        Duration::from_secs(1)..Duration::from_secs(2)
    }
}

fn cancel_all(out: &mut Outbox<TwoPhase>) {
    for timer in [Timer::Prepare, Timer::Commit, Timer::Abort] {
        out.cancel_timer(timer);
    }
}

/// No resource manager commits if another one aborts.
pub const CONSISTENT: &str = "consistent";

/// A model of the given number of resource managers, and the transaction manager as the last node.
pub fn two_phase(resources: usize) -> ClusterModel<TwoPhase, NoGhost> {
    let manager = NodeId(resources as u64);
    let mut machines = vec![TwoPhase::Resource { manager }; resources];
    machines.push(TwoPhase::Manager {
        resources: NodeSet::first(resources),
    });
    ClusterModel::new("two-phase", machines, NoGhost).always(of_nodes(CONSISTENT), |nodes| {
        let mut aborted = false;
        let mut committed = false;
        for node in &nodes[..nodes.len() - 1] {
            let stage = node.up().map(|state| &state.volatile);
            aborted |= stage == Some(&Stage::Aborted);
            committed |= stage == Some(&Stage::Committed);
        }
        !(aborted && committed)
    })
}
