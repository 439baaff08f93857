//! A member of either kind.

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Command, Entry, Flow, Operation, RequestId, Term};

use crate::translation::AnyMessage;

/// The implementation of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Ours,
    Theirs,
}

/// The settings that all members share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub members: usize,
    /// The limit on messages in flight.
    pub flow: Flow,
    /// The limit on entries in a message; approximate for theirs.
    pub batch: u32,
}

/// The state that both implementations have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberState {
    pub term: Term,
    pub vote: Option<NodeId>,
    pub log: Vec<Entry>,
    pub commit: u64,
    pub leads: bool,
}

/// The effects of one step.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub sent: Vec<(NodeId, AnyMessage)>,
    /// The newly committed entries, with their indices.
    pub committed: Vec<(u64, Entry)>,
    /// The term that the member began to lead.
    pub elected: Option<Term>,
}

pub(crate) trait Member {
    fn kind(&self) -> Kind;
    fn receive(&mut self, from: NodeId, message: AnyMessage) -> Effects;
    /// Fires the election timer, if it is set.
    fn campaign(&mut self) -> Effects;
    /// Sends heartbeats, if the member leads.
    fn heartbeat(&mut self) -> Effects;
    fn propose(&mut self, command: &Command) -> Effects;
    /// Crashes, and restarts from the disk.
    fn restart(&mut self) -> Effects;
    fn seen(&self) -> MemberState;
}

pub(crate) fn command(serial: u64) -> Command {
    Command::Apply {
        request_id: RequestId::new(1, serial),
        operation: Operation::Put {
            key: "x".into(),
            value: serial.to_string(),
        },
    }
}
