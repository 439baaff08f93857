//! The duties that `noraft` leaves to every application: the disk, the contents of commands, and
//! snapshots. Nothing here depends on quorate.

use std::collections::BTreeMap;
use std::error::Error;

use noraft::{
    Action, ClusterConfig, Log, LogEntries, LogEntry, LogPosition, Message, Node, NodeId, Term,
};

/// An entry with its content.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) term: u64,
    /// The value of a command, or `None` for an entry of the library's own.
    pub(crate) value: Option<u64>,
    pub(crate) changes_members: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Durable {
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    pub(crate) log: Log,
    pub(crate) commands: BTreeMap<LogPosition, u64>,
    /// The state machine before the first entry of `log`, as the list of its entries.
    pub(crate) snapshot: Vec<Record>,
}

impl Durable {
    /// The empty disk of a cluster with these voters.
    pub(crate) fn new(voters: impl IntoIterator<Item = u64>) -> Self {
        let mut members = ClusterConfig::new();
        members.voters = voters.into_iter().map(NodeId::new).collect();
        Self {
            term: Term::ZERO,
            vote: None,
            log: Log::new(members, LogEntries::new(LogPosition::ZERO)),
            commands: BTreeMap::new(),
            snapshot: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Body {
    /// A message of the library, with the values of the commands in it.
    Raft(Message, BTreeMap<LogPosition, u64>),
    Snapshot {
        term: Term,
        last: LogPosition,
        members: ClusterConfig,
        records: Vec<Record>,
    },
}

pub(crate) struct Host {
    pub(crate) node: Node,
    pub(crate) durable: Durable,
}

impl Host {
    pub(crate) fn start(id: u64, durable: Durable) -> Self {
        let node = Node::restart(
            NodeId::new(id),
            durable.term,
            durable.vote,
            durable.log.clone(),
        );
        Self { node, durable }
    }

    pub(crate) fn write(&mut self, value: u64) {
        let position = self.node.propose_command();
        if !position.is_invalid() {
            self.durable.commands.insert(position, value);
        }
    }

    pub(crate) fn change_voters(&mut self, added: &[NodeId], removed: &[NodeId]) {
        let joint = self.node.config().to_joint_consensus(added, removed);
        self.node.propose_config(joint);
    }

    pub(crate) fn receive(&mut self, body: Body) -> Result<(), Box<dyn Error>> {
        match body {
            Body::Raft(message, mut commands) => {
                self.node.handle_message(&message)?;
                commands.retain(|position, _| self.node.log().entries().contains(*position));
                self.durable.commands.extend(commands);
            }
            Body::Snapshot {
                term,
                last,
                members,
                records,
            } => {
                if term == self.durable.term && self.durable.snapshot.len() < records.len() {
                    self.install(last, members, records);
                }
            }
        }
        Ok(())
    }

    fn install(&mut self, last: LogPosition, members: ClusterConfig, records: Vec<Record>) {
        if self.node.handle_snapshot_installed(last, members) {
            self.durable.log = self.node.log().clone();
            self.durable.snapshot = records;
        }
    }

    /// Replaces the committed entries by a snapshot.
    pub(crate) fn compact(&mut self) {
        let commit = self.node.commit_index();
        if let Some((last, members)) = self.node.log().get_position_and_config(commit) {
            self.install(last, members.clone(), self.committed());
        }
    }

    /// The entries after the snapshot.
    pub(crate) fn log(&self) -> impl Iterator<Item = Record> {
        let entries = self.node.log().entries().iter_with_positions();
        entries.map(|(position, entry)| Record {
            term: position.term.get(),
            value: self.durable.commands.get(&position).copied(),
            changes_members: matches!(entry, LogEntry::ClusterConfig(_)),
        })
    }

    /// All committed entries, including those in the snapshot.
    pub(crate) fn committed(&self) -> Vec<Record> {
        let snapshot = &self.durable.snapshot;
        let count = snapshot.len().max(self.node.commit_index().get() as usize);
        snapshot
            .iter()
            .cloned()
            .chain(self.log())
            .take(count)
            .collect()
    }

    /// Persists the changes of a step, and returns its messages. Timers are left to the caller.
    pub(crate) fn finish_step(&mut self) -> Vec<(NodeId, Body)> {
        let mut sent = Vec::new();
        while let Some(action) = self.node.actions_mut().next() {
            match action {
                Action::SetElectionTimeout => {}
                Action::SaveCurrentTerm => self.durable.term = self.node.current_term(),
                Action::SaveVotedFor => self.durable.vote = self.node.voted_for(),
                Action::AppendLogEntries(entries) => self.append(&entries),
                Action::SendMessage(to, message) => sent.push((to, self.with_commands(message))),
                Action::BroadcastMessage(message) => {
                    let body = self.with_commands(message);
                    sent.extend(self.node.peers().map(|to| (to, body.clone())));
                }
                Action::InstallSnapshot(to) => {
                    let snapshot = Body::Snapshot {
                        term: self.durable.term,
                        last: self.durable.log.snapshot_position(),
                        members: self.durable.log.snapshot_config().clone(),
                        records: self.durable.snapshot.clone(),
                    };
                    sent.push((to, snapshot));
                }
            }
        }
        sent
    }

    /// Overwrites the end of the log on disk.
    fn append(&mut self, suffix: &LogEntries) {
        let mut entries = self.durable.log.entries().clone();
        assert!(
            entries.contains(suffix.prev_position()),
            "the disk would have a gap"
        );
        let kept = suffix.prev_position().index.get() - entries.prev_position().index.get();
        entries.truncate(kept as usize);
        suffix.iter().for_each(|entry| entries.push(entry));
        self.durable.log = Log::new(self.durable.log.snapshot_config().clone(), entries);
    }

    fn with_commands(&self, message: Message) -> Body {
        let mut commands = BTreeMap::new();
        if let Message::AppendEntriesCall { entries, .. } = &message {
            for (position, _) in entries.iter_with_positions() {
                commands.extend(self.durable.commands.get_key_value(&position));
            }
        }
        Body::Raft(message, commands)
    }
}
