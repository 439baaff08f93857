//! The duties that the crate `raft` leaves to every application: storing its log, and applying its
//! entries. Nothing here depends on quorate.

use raft::prelude::{ConfState, Entry, HardState, Message};
use raft::storage::MemStorage;
use raft::{Config, GetEntriesContext, RawNode, Storage as _};

/// A node, its disk and its state machine. The library's ids count from 1.
pub(crate) struct Host {
    pub(crate) node: RawNode<MemStorage>,
    /// The state machine, which is the list of all applied entries. A restart empties it.
    pub(crate) applied: Vec<Entry>,
}

/// A copy of the state that a node has persisted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Durable {
    pub(crate) state: HardState,
    pub(crate) members: ConfState,
    pub(crate) log: Vec<Entry>,
}

impl Durable {
    /// The empty disk of a cluster with these voters.
    pub(crate) fn new(voters: impl IntoIterator<Item = u64>) -> Self {
        Self {
            members: (voters, []).into(),
            ..Self::default()
        }
    }
}

impl Host {
    pub(crate) fn start(config: Config, durable: Durable) -> raft::Result<Self> {
        let store = MemStorage::new();
        store.wl().append(&durable.log)?;
        store.wl().set_hardstate(durable.state);
        store.wl().set_conf_state(durable.members);
        let quiet = slog::Logger::root(slog::Discard, slog::o!());
        Ok(Self {
            node: RawNode::new(&config, store, &quiet)?,
            applied: Vec::new(),
        })
    }

    pub(crate) fn durable(&self) -> Durable {
        let store = self.node.store();
        let read = || -> raft::Result<Durable> {
            let first = store.first_index()?;
            let end = store.last_index()? + 1;
            let context = GetEntriesContext::empty(false);
            let log = (first < end).then(|| store.entries(first, end, None, context));
            let stored = store.initial_state()?;
            Ok(Durable {
                state: stored.hard_state,
                members: stored.conf_state,
                log: log.transpose()?.unwrap_or_default(),
            })
        };
        read().expect("a store in memory can be read")
    }

    /// Persists the changes of a step, applies the committed entries, and returns the messages.
    pub(crate) fn finish_step(&mut self) -> raft::Result<Vec<Message>> {
        let store = self.node.store().clone();
        let mut sent = Vec::new();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            store.wl().append(ready.entries())?;
            if let Some(state) = ready.hs() {
                store.wl().set_hardstate(state.clone());
            }
            let committed = ready.take_committed_entries();
            sent.append(&mut ready.take_messages());
            sent.append(&mut ready.take_persisted_messages());
            let mut light = self.node.advance_append(ready);
            if let Some(commit) = light.commit_index() {
                store.wl().mut_hard_state().set_commit(commit);
            }
            sent.append(&mut light.take_messages());
            self.applied.extend(committed);
            self.applied.extend(light.take_committed_entries());
            self.node.advance_apply();
        }
        Ok(sent)
    }
}
