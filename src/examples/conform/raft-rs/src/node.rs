//! The application around one node of the library: it stores, sends and applies.

use std::mem::take;

use protobuf::Message as _;
use raft::prelude::*;

use crate::disk::Disk;
use crate::options::{Mistake, Options};

/// One thing that a node has done.
pub enum Event {
    Started(Disk),
    Received(Message),
    Sent(Message),
    Appended(Entry),
    Applied(Entry),
    ChangedMembers(ConfState),
}

pub struct Node {
    /// The library's store has each write at once, like a page cache.
    pub raw: RawNode<Disk>,
    /// The writes that survive a crash.
    pub disk: Disk,
    /// The index of the last entry that the state machine has applied.
    pub applied: u64,
    /// The events that the cluster has not yet taken.
    pub events: Vec<Event>,
    members: ConfState,
    unfinished_write: Option<Write>,
    options: Options,
}

/// All that the library's store has beyond the disk.
#[derive(Default)]
struct Write {
    last_ready_number: u64,
    waiting_messages: Vec<Message>,
}

impl Node {
    /// The state machine begins at the snapshot, and applies the committed entries after it again.
    pub fn start(id: u64, disk: Disk, seed: u64, options: Options) -> Self {
        let config = Config {
            id,
            applied: disk.snapshot.index,
            // The library's own election timeouts are random, and would not repeat with the seed.
            // So they never expire, and the cluster calls `campaign` instead.
            election_tick: 1 << 20,
            heartbeat_tick: 1,
            // The seed chooses the settings. A limit of 0 bytes means one entry in each message.
            pre_vote: seed.is_multiple_of(2),
            max_size_per_msg: seed % 3 * 40,
            max_inflight_msgs: 8,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let members = disk.snapshot.get_conf_state().clone();
        let mut node = Self {
            raw: RawNode::new(&config, disk.clone(), &logger).expect("the settings are valid"),
            applied: config.applied,
            events: vec![Event::Started(disk.clone())],
            disk,
            members: ConfState::default(),
            unfinished_write: None,
            options,
        };
        node.set_members(members);
        node
    }

    pub fn campaign(&mut self) {
        let raft = &self.raw.raft;
        // A campaign reads the entries after `applied`, which an unfinished snapshot has dropped.
        let is_installing = raft.raft_log.applied < self.raw.store().snapshot.index;
        // A sole voter wins at once, and the library expects a new leader's log to be on disk.
        let would_win_early = self.unfinished_write.is_some() && raft.prs().is_singleton();
        if raft.promotable() && !is_installing && !would_win_early {
            self.raw.campaign().expect("a voter may campaign");
        }
    }

    pub fn receive(&mut self, message: Message) {
        self.events.push(Event::Received(message.clone()));
        // The only errors are that a forwarded proposal or a stranger's response is dropped.
        let _ = self.raw.step(message);
    }

    /// Does all the work that the library asks for after an input.
    pub fn handle_readies(&mut self) {
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            // A leader's messages need not wait for its own disk.
            self.send(ready.take_messages());
            if self.options.mistake == Some(Mistake::ReplyBeforeWrite) {
                self.send(ready.take_persisted_messages());
            }
            self.begin_write(&mut ready);
            let committed = ready.take_committed_entries();
            self.raw.advance_append_async(ready);
            for entry in committed {
                self.apply(entry);
            }
            if !self.options.writes_later {
                self.finish_write();
            }
            self.report_applied();
        }
    }

    fn begin_write(&mut self, ready: &mut Ready) {
        self.raw.mut_store().write(ready);
        if !ready.snapshot().is_empty() {
            let snapshot = ready.snapshot().get_metadata();
            self.applied = snapshot.index;
            self.set_members(snapshot.get_conf_state().clone());
        }
        self.events
            .extend(ready.take_entries().into_iter().map(Event::Appended));
        let write = self.unfinished_write.get_or_insert_default();
        write.last_ready_number = ready.number();
        write
            .waiting_messages
            .extend(ready.take_persisted_messages());
    }

    pub fn finish_write(&mut self) {
        if let Some(write) = take(&mut self.unfinished_write) {
            self.disk = self.raw.store().clone();
            self.send(write.waiting_messages);
            self.raw.on_persist_ready(write.last_ready_number);
            self.report_applied();
        }
    }

    /// The library must not hear of a snapshot as applied before the snapshot is on disk.
    fn report_applied(&mut self) {
        let log = &self.raw.raft.raft_log;
        if log.applied < self.applied && self.applied <= log.persisted {
            self.raw.advance_apply_to(self.applied);
        }
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.events.extend(messages.into_iter().map(Event::Sent));
    }

    fn apply(&mut self, entry: Entry) {
        self.applied = entry.index;
        self.events.push(Event::Applied(entry.clone()));
        if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
            let change = ConfChangeV2::parse_from_bytes(&entry.data).expect("it was encoded so");
            // All nodes refuse the same changes, such as leaving a joint configuration twice.
            if let Ok(members) = self.raw.apply_conf_change(&change) {
                self.set_members(members);
            }
        }
    }

    fn set_members(&mut self, members: ConfState) {
        if self.options.changes_members {
            self.events.push(Event::ChangedMembers(members.clone()));
        }
        self.members = members;
    }

    /// Takes a snapshot of all that the node has applied, unless the disk is busy.
    pub fn compact(&mut self) {
        if self.unfinished_write.is_none() && self.applied > self.disk.snapshot.index {
            let members = match self.options.mistake {
                Some(Mistake::StaleMembers) => self.disk.snapshot.get_conf_state(),
                _ => &self.members,
            };
            self.disk.compact(self.applied, members.clone());
            *self.raw.mut_store() = self.disk.clone();
        }
    }
}
