//! Replicas of one key that keep concurrent versions, and clients that read at one replica and
//! write at another.
//!
//! The network models both replication and clients. A replica sends its versions to the others,
//! which merge them. It also sends every replica the write that a client would make after reading
//! at this replica. Such a write may arrive late or never. It may also arrive twice, which stands
//! for two clients that have read the same versions. So the search covers every order of reads and
//! writes.

use quorate_machine::{Never, Value};
use quorate_protocols::values::clock::{Dot, Siblings, Vector};

use crate::common::prelude::*;

/// The versions of a key at a replica, and the rules for them.
pub(super) trait Versioning:
    Clone + fmt::Debug + Eq + std::hash::Hash + Send + Sync + 'static
{
    type Versions: Value + Default;

    /// Adds the write of a client that has read `context`.
    fn write(&self, versions: &mut Self::Versions, me: NodeId, context: &Vector, write: Write);

    /// Merges the versions of another replica.
    fn merge(&self, versions: &mut Self::Versions, other: &Self::Versions);

    /// The context that a read returns: a version vector of the writes that the client has then
    /// seen.
    fn context(&self, versions: &Self::Versions) -> Vector;

    /// The values of a read.
    fn values(versions: &Self::Versions) -> Vec<Write>;
}

/// The rules of [`Siblings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Dotted;

impl Versioning for Dotted {
    type Versions = Siblings<Write>;

    fn write(&self, versions: &mut Siblings<Write>, me: NodeId, context: &Vector, write: Write) {
        let _: Result<Dot, _> = versions.write(me, context, write);
    }

    fn merge(&self, versions: &mut Siblings<Write>, other: &Siblings<Write>) {
        versions.merge(other);
    }

    fn context(&self, versions: &Siblings<Write>) -> Vector {
        versions.context()
    }

    fn values(versions: &Siblings<Write>) -> Vec<Write> {
        versions.values().copied().collect()
    }
}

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
pub(super) struct Replica<V> {
    pub(super) me: NodeId,
    pub(super) nodes: NodeSet,
    pub(super) writes_max: u64,
    pub(super) versioning: V,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message<V> {
    /// The versions of a replica.
    State { versions: V, known: Known },
    /// A write by a client that had read versions with this context.
    Put { context: Vector, known: Known },
}

impl<V: fmt::Debug> fmt::Debug for Message<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State { versions, .. } => write!(f, "State({versions:?})"),
            Self::Put { context, known } => {
                write!(f, "Put(after a read of {known:?}, context {context:?})")
            }
        }
    }
}

#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    quorate_machine::Durable,
)]
pub(super) struct Durable<V> {
    pub(super) versions: V,
    pub(super) known: Known,
}

impl<V: Versioning> Machine for Replica<V> {
    type Call = ();
    type Message = Message<V::Versions>;
    type Timer = Never;
    type Event = ();
    type Durable = Durable<V::Versions>;
    /// The number of accepted writes.
    type Volatile = u64;

    fn boot(&self, durable: &mut Durable<V::Versions>, out: &mut Outbox<Self>) -> u64 {
        self.send(durable, out);
        let writes = durable.known.0.iter();
        writes.filter(|(write, _)| write.node == self.me).count() as u64
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(
        &self,
        state: &mut State<Self>,
        _: NodeId,
        message: Message<V::Versions>,
        out: &mut Outbox<Self>,
    ) {
        let durable = &mut state.durable;
        match message {
            Message::State { versions, known } => {
                self.versioning.merge(&mut durable.versions, &versions);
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
                let versions = &mut durable.versions;
                self.versioning.write(versions, self.me, &context, write);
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

impl<V: Versioning> Replica<V> {
    /// Sends the versions to the other replicas. Also sends every replica the write of a client
    /// that has read these versions.
    fn send(&self, durable: &Durable<V::Versions>, out: &mut Outbox<Self>) {
        let context = self.versioning.context(&durable.versions);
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

/// True if every known write that no other overwrites is among the versions.
pub(super) fn nothing_is_lost<V: Versioning>(durable: &Durable<V::Versions>) -> bool {
    let values = V::values(&durable.versions);
    durable.known.current().all(|write| values.contains(&write))
}

/// True if every version is a known write that no other write overwrites.
pub(super) fn nothing_is_kept<V: Versioning>(durable: &Durable<V::Versions>) -> bool {
    let current: Vec<Write> = durable.known.current().collect();
    V::values(&durable.versions)
        .iter()
        .all(|write| current.contains(write))
}
