//! Streaming to a *pending* replica, which is a node that gains keys in a ring change. The old
//! replicas (its *sources*) send it the stored versions and the Paxos acceptor state of each such
//! key.

use alloc::collections::BTreeSet;
use core::ops::Bound;

use super::{
    CHUNK_BYTES_MAX, Cell, Deserialize, Event, Item, Key, Map, Message, Move, NodeId, NodeSet,
    Outbox, Promise, Rebalance, Serialize, State, Token, Vec, View,
};

/// Progress of the stream to a pending replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stream {
    /// The node gains no keys.
    #[default]
    Nothing,
    /// Keys are arriving.
    Pulling {
        /// Last key received from each source.
        cursors: Map<NodeId, Key>,
        /// Sources that have sent everything.
        complete: NodeSet,
    },
    /// For each key that it gains, the node has everything that a quorum of the old replicas had.
    Done,
}

/// Effect of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The chunk was not requested, or is a duplicate.
    Ignored,
    /// The source has more after this key.
    Partial(Key),
    /// The source has sent everything.
    SourceComplete,
    /// The stream is complete.
    Complete,
}

impl Stream {
    /// Returns the initial state of the stream to node `me` under `view`.
    pub(super) fn opened(view: &View, me: NodeId) -> Self {
        if view.sources(me).is_empty() {
            Self::Nothing
        } else {
            Self::Pulling {
                cursors: Map::new(),
                complete: NodeSet::EMPTY,
            }
        }
    }

    /// Sources to ask for their next chunk, each with the last key received.
    pub(super) fn requests(&self, view: &View, me: NodeId) -> Vec<(NodeId, Option<Key>)> {
        let Self::Pulling { cursors, complete } = self else {
            return Vec::new();
        };
        let sources = view.sources(me).difference(*complete);
        let request = |source| (source, cursors.get(&source).cloned());
        sources.iter().map(request).collect()
    }

    /// Records a chunk from the source `from`, which covers the keys after `after` up to `next`.
    /// `next` is `None` for the source's last chunk.
    pub(super) fn take(
        &mut self,
        view: &View,
        me: NodeId,
        from: NodeId,
        after: Option<&Key>,
        next: Option<&Key>,
    ) -> Progress {
        let Self::Pulling { cursors, complete } = self else {
            return Progress::Ignored; // The stream is complete.
        };
        let is_next = cursors.get(&from) == after && !complete.contains(from);
        if !view.sources(me).contains(from) || !is_next {
            return Progress::Ignored; // Not requested, or a duplicate.
        }
        if let Some(next) = next {
            if Some(next) <= after {
                return Progress::Ignored; // A correct source never moves backwards.
            }
            cursors.insert(from, next.clone());
            return Progress::Partial(next.clone());
        }
        complete.insert(from);
        let moves = view.moves().into_iter();
        let mut mine = moves.filter(|one| one.gains().contains(me));
        // A write acknowledged before the change is at a quorum of the old replicas, and every
        // other quorum intersects it.
        if mine.all(|one| complete.intersection(one.old).len() >= one.old.majority()) {
            *self = Self::Done;
            return Progress::Complete;
        }
        Progress::SourceComplete
    }
}

impl View {
    /// True if a node has done its part of the current stage of the change, and the nodes that
    /// choose the next step wait for it.
    pub(super) fn is_ready(&self, node: NodeId, stream: &Stream) -> bool {
        match self {
            Self::Settled(_) => false,
            Self::Announced { .. } => *stream == Stream::Done,
            Self::Switched { old, .. } => old.members().contains(node),
        }
    }
}

/// A key that may go into a chunk, with its data.
struct Candidate<'a, T> {
    key: &'a Key,
    /// The size of the key and the data in a message, in bytes.
    size: usize,
    data: T,
}

/// Collects as many items from `rest` as fit in one message, taking only keys in the `given` ranges
/// and examining at most `keys_max` keys.
///
/// Returns the items, and the last key examined, or `None` if `rest` was exhausted.
fn chunk<'a, T>(
    rest: impl Iterator<Item = Candidate<'a, T>>,
    given: &[Move],
    keys_max: usize,
) -> (Vec<(Key, T)>, Option<Key>) {
    let mut some: Vec<(Key, T)> = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    for (seen, Candidate { key, size, data }) in rest.enumerate() {
        let token = Token::of(key.as_bytes());
        let is_given = given.iter().any(|one| one.range.contains(token));
        let size = if is_given { size } else { 0 };
        let is_full = bytes + size > CHUNK_BYTES_MAX && !some.is_empty();
        if is_full || seen == keys_max {
            return (some, last);
        }
        if is_given {
            bytes += size;
            some.push((key.clone(), data));
        }
        last = Some(key.clone());
    }
    (some, None)
}

impl Rebalance {
    /// Sends a chunk to a pending replica. This node is at the same stage and so knows of the
    /// change. It therefore accepts no more writes or ballots from coordinators that do not know of
    /// it.
    pub(super) fn on_pull(
        &self,
        state: &State<Self>,
        from: NodeId,
        after: Option<Key>,
        out: &mut Outbox<Self>,
    ) {
        let view = self.view(&state.durable);
        let given = view.given(self.database.me, from);
        if given.is_empty() {
            return; // The node gains nothing that this one has, or not at this stage.
        }
        let database = &state.durable.database;
        let cells = &database.table.cells;
        let promises = &database.promises;
        let start = || after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = || (start().cloned(), Bound::Unbounded);
        let keys_max = self.database.limits.chunk_keys_max;
        // Take one key more than a chunk examines, to find out whether any follow.
        let with_cells = cells.range(range()).take(keys_max + 1);
        let with_promises = promises.range(range()).take(keys_max + 1);
        let keys: BTreeSet<&Key> = with_cells
            .map(|(key, _)| key)
            .chain(with_promises.map(|(key, _)| key))
            .collect();
        let sized = keys.into_iter().map(|key| {
            let cell = cells.get(key);
            let promise = promises.get(key);
            Candidate {
                key,
                size: size(key, cell, promise),
                data: (cell, promise),
            }
        });
        let (some, next) = chunk(sized, &given, keys_max);
        let item = |(key, (cell, promise)): (Key, (Option<&Cell>, Option<&Promise>))| Item {
            key,
            cell: cell.cloned().unwrap_or_default(),
            promise: promise.cloned(),
        };
        let items: Vec<Item> = some.into_iter().map(item).collect();
        let message = Message::Chunk {
            stage: view.stage(),
            after: after.clone(),
            items,
            next,
        };
        out.send(from, message);
    }

    /// Merges a chunk at a pending replica. Then asks for the next chunk, or reports to the log if
    /// the stream is complete.
    pub(super) fn on_chunk(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        after: Option<&Key>,
        items: &[Item],
        next: Option<&Key>,
        out: &mut Outbox<Self>,
    ) {
        let view = self.view(&state.durable);
        let stage = view.stage();
        let me = self.database.me;
        let progress = state.volatile.stream.take(&view, me, from, after, next);
        if progress == Progress::Ignored {
            return;
        }
        self.with_database(state, out, |database, state, out| {
            database.step(state, out, |state, _| {
                for Item { key, cell, promise } in items {
                    database.merge_streamed(state, key, cell, promise.as_ref());
                }
            });
        });
        match progress {
            Progress::Partial(next) => {
                let after = Some(next);
                out.send(from, Message::Pull { stage, after });
            }
            Progress::Complete => {
                out.emit(Event::Streamed { stage });
                self.report_ready(state, out);
            }
            Progress::SourceComplete | Progress::Ignored => {}
        }
    }
}

/// Size of an item, in bytes.
fn size(key: &Key, cell: Option<&Cell>, promise: Option<&Promise>) -> usize {
    let accepted = promise
        .and_then(|promise| promise.accepted.as_ref()?.version.as_ref())
        .map_or(0, crate::storage::database::Version::size);
    key.len() + cell.map_or(0, Cell::size) + accepted
}
