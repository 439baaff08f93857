//! Replicas of one key that keep concurrent versions, and clients that read at one replica and
//! write at another.
//!
//! The network models both replication and clients. A replica sends its versions to the others,
//! which merge them. It also sends every replica the write that a client would make after reading
//! at this replica. Such a write may arrive late or never. It may also arrive twice, which stands
//! for two clients that have read the same versions. So the search covers every order of reads and
//! writes.

use quorate_machine::Never;
use quorate_protocols::values::clock::{Dot, Siblings, Vector};

use crate::common::prelude::*;

/// The `number`-th write that `node` accepted, counted from 1. Replicas treat it as an opaque
/// value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Write {
    pub(super) node: NodeId,
    pub(super) number: u64,
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.number)
    }
}

/// The writes that have reached a replica, each with all writes that it overwrites. This record
/// uses no clocks, so it serves as the oracle against which the replica's versions are checked.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Known(Vec<(Write, Vec<Write>)>);

impl fmt::Debug for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.current()).finish()
    }
}

impl Known {
    fn merge(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
        self.0.sort_unstable();
        self.0.dedup();
    }

    fn add(&mut self, write: Write, read: &Self) {
        let overwritten = read.0.iter().map(|(write, _)| *write).collect();
        self.0.push((write, overwritten));
        self.merge(read);
    }

    /// True if a client had read two concurrent writes, and overwrote both.
    pub(super) fn has_write_over_two(&self) -> bool {
        self.0.iter().any(|(_, read)| {
            let known = self.0.iter().filter(|(write, _)| read.contains(write));
            Self(known.cloned().collect()).current().count() > 1
        })
    }

    /// The writes that no other overwrites.
    pub(super) fn current(&self) -> impl Iterator<Item = Write> {
        let overwritten = |write: &Write| self.0.iter().any(|(_, past)| past.contains(write));
        let writes = self.0.iter().map(|(write, _)| *write);
        writes.filter(move |write| !overwritten(write))
    }
}

/// A replica. It accepts a bounded number of writes, so that all runs can be searched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) me: NodeId,
    pub(super) nodes: NodeSet,
    pub(super) writes_max: u64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    /// The versions of a replica.
    State {
        versions: Siblings<Write>,
        known: Known,
    },
    /// A write by a client that had read versions with this context.
    Put { context: Vector, known: Known },
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State { versions, .. } => write!(f, "State({versions:?})"),
            Self::Put { context, known } => {
                write!(f, "Put(after a read of {known:?}, context {context:?})")
            }
        }
    }
}

quorate_machine::state! {
    #[derive(Default)]
    pub(super) struct Durable {
        pub(super) versions: Siblings<Write>,
        pub(super) known: Known,
    }
}

impl Machine for Replica {
    type Call = ();
    type Message = Message;
    type Timer = Never;
    type Event = ();
    type Durable = Durable;
    /// The number of accepted writes.
    type Volatile = u64;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> u64 {
        self.send(durable, out);
        let writes = durable.known.0.iter();
        writes.filter(|(write, _)| write.node == self.me).count() as u64
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let durable = &mut state.durable;
        match message {
            Message::State { versions, known } => {
                durable.versions.merge(&versions);
                durable.known.merge(&known);
            }
            Message::Put { context, known } => {
                if state.volatile == self.writes_max {
                    return;
                }
                state.volatile += 1;
                let write = Write {
                    node: self.me,
                    number: state.volatile,
                };
                let _: Result<Dot, _> = durable.versions.write(self.me, &context, write);
                durable.known.add(write, &known);
            }
        }
        self.send(durable, out);
    }

    fn on_timer(&self, _: &mut State<Self>, never: Never, _: &mut Outbox<Self>) {
        match never {}
    }

    fn delay(&self, never: &Never) -> Range<Duration> {
        match *never {}
    }
}

impl Replica {
    /// Sends the versions to the other replicas. Also sends every replica the write of a client
    /// that has read these versions.
    fn send(&self, durable: &Durable, out: &mut Outbox<Self>) {
        let context = durable.versions.context();
        let Durable { versions, known } = durable.clone();
        let write = Message::Put {
            context,
            known: known.clone(),
        };
        out.broadcast(self.nodes, &write);
        let others = self.nodes.iter().filter(|node| *node != self.me);
        out.broadcast(others, &Message::State { versions, known });
    }
}
