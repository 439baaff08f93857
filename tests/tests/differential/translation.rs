//! Translation between the messages of the two implementations.

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Command, Entry, Index, Message, Position, Term};
use raft::eraftpb::{self, EntryType, MessageType};

/// The round that marks a heartbeat of theirs. Ours are all 0, since no read depends on them.
pub(crate) const HEARTBEAT: u64 = u64::MAX;

/// A message in the format of its sender.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AnyMessage {
    Ours(Message),
    Theirs(Box<eraftpb::Message>),
}

impl AnyMessage {
    pub(crate) fn into_ours(self) -> Message {
        match self {
            Self::Ours(message) => message,
            Self::Theirs(message) => from_theirs(&message),
        }
    }

    pub(crate) fn into_theirs(self, from: NodeId, to: NodeId) -> eraftpb::Message {
        match self {
            Self::Ours(message) => to_theirs(from, to, &message),
            Self::Theirs(message) => *message,
        }
    }
}

/// True if translating a message there and back loses nothing but the sender's commit index, in
/// vote requests and in responses.
pub(crate) fn round_trips(from: NodeId, to: NodeId, message: &AnyMessage) -> bool {
    match message {
        AnyMessage::Ours(message) => from_theirs(&to_theirs(from, to, message)) == *message,
        AnyMessage::Theirs(message) => {
            let mut kept = message.clone();
            let lossy = [
                MessageType::MsgRequestVote,
                MessageType::MsgRequestVoteResponse,
                MessageType::MsgAppendResponse,
            ];
            if lossy.contains(&kept.get_msg_type()) {
                kept.set_commit(0);
                kept.set_commit_term(0);
            }
            to_theirs(from, to, &from_theirs(message)) == *kept
        }
    }
}

/// The id of a node in the crate `raft`, where ids count from 1 and 0 means no node.
pub(crate) fn their_id(node: NodeId) -> u64 {
    node.0 + 1
}

pub(crate) fn node(their_id: u64) -> Option<NodeId> {
    their_id.checked_sub(1).map(NodeId)
}

pub(crate) fn their_entry(index: u64, entry: &Entry) -> eraftpb::Entry {
    let mut theirs = eraftpb::Entry::default();
    theirs.set_index(index);
    theirs.set_term(entry.term.0);
    theirs.set_data(encoded(&entry.command).into());
    theirs
}

/// A command as bytes. The no-op that begins a term is empty, as theirs is.
pub(crate) fn encoded(command: &Command) -> Vec<u8> {
    match command {
        Command::NoOp => Vec::new(),
        Command::Apply { .. } | Command::Members(_) => {
            postcard::to_vec(command).expect("a command is encoded")
        }
    }
}

pub(crate) fn our_entry(theirs: &eraftpb::Entry) -> Entry {
    assert_eq!(theirs.get_entry_type(), EntryType::EntryNormal);
    let command = if theirs.get_data().is_empty() {
        Command::NoOp
    } else {
        postcard::from_bytes(theirs.get_data()).expect("a command is decoded")
    };
    Entry {
        term: Term(theirs.get_term()),
        command,
    }
}

/// Adds to a heartbeat of theirs the term at its commit index.
pub(crate) fn add_commit_term(heartbeat: &mut eraftpb::Message, term_at: impl FnOnce(u64) -> u64) {
    if heartbeat.get_msg_type() == MessageType::MsgHeartbeat {
        heartbeat.set_commit_term(term_at(heartbeat.get_commit()));
    }
}

fn position(term: u64, index: u64) -> Position {
    Position {
        term: Term(term),
        index: Index(index),
    }
}

pub(crate) fn from_theirs(theirs: &eraftpb::Message) -> Message {
    let term = Term(theirs.get_term());
    let index = Index(theirs.get_index());
    let commit = Index(theirs.get_commit());
    let there = position(theirs.get_log_term(), theirs.get_index());
    let kind = theirs.get_msg_type();
    match (kind, theirs.get_reject()) {
        (MessageType::MsgRequestVote, false) => Message::RequestVote { term, last: there },
        (MessageType::MsgRequestVoteResponse, false) => Message::Vote { term },
        (MessageType::MsgRequestVoteResponse, true) => Message::Stale { term },
        (MessageType::MsgAppend, false) => Message::AppendEntries {
            term,
            previous: there,
            entries: theirs.get_entries().iter().map(our_entry).collect(),
            commit,
            round: 0,
        },
        (MessageType::MsgAppendResponse, false) => Message::Appended {
            term,
            matching: index,
            round: 0,
        },
        (MessageType::MsgAppendResponse, true) => Message::Conflict {
            term,
            at: index,
            hint: position(theirs.get_log_term(), theirs.get_reject_hint()),
            round: 0,
        },
        (MessageType::MsgHeartbeat, false) => Message::AppendEntries {
            term,
            previous: position(theirs.get_commit_term(), commit.0),
            entries: Vec::new(),
            commit,
            round: HEARTBEAT,
        },
        // Committed entries match the leader's.
        (MessageType::MsgHeartbeatResponse, false) => Message::Appended {
            term,
            matching: commit,
            round: HEARTBEAT,
        },
        _ => unreachable!("{kind:?} belongs to a disabled feature"),
    }
}

pub(crate) fn to_theirs(from: NodeId, to: NodeId, ours: &Message) -> eraftpb::Message {
    let mut theirs = eraftpb::Message::default();
    let (kind, term) = match ours {
        Message::RequestVote { term, last } => {
            theirs.set_index(last.index.0);
            theirs.set_log_term(last.term.0);
            (MessageType::MsgRequestVote, term)
        }
        Message::Vote { term } => (MessageType::MsgRequestVoteResponse, term),
        Message::Stale { term } => {
            theirs.set_reject(true);
            (MessageType::MsgRequestVoteResponse, term)
        }
        Message::AppendEntries { .. } => return append(from, to, ours),
        // The sender answers a heartbeat, so it has committed every entry up to `matching`.
        Message::Appended {
            term,
            matching,
            round: HEARTBEAT,
        } => {
            theirs.set_commit(matching.0);
            (MessageType::MsgHeartbeatResponse, term)
        }
        Message::Appended { term, matching, .. } => {
            theirs.set_index(matching.0);
            (MessageType::MsgAppendResponse, term)
        }
        // Theirs have no such message: a follower always has the commit index of a heartbeat.
        Message::Conflict {
            round: HEARTBEAT, ..
        } => panic!("{from} lacks what its leader knows it to have: {ours:?}"),
        Message::Conflict { term, at, hint, .. } => {
            theirs.set_reject(true);
            theirs.set_index(at.0);
            theirs.set_reject_hint(hint.index.0);
            theirs.set_log_term(hint.term.0);
            (MessageType::MsgAppendResponse, term)
        }
        Message::RequestPreVote { .. }
        | Message::PreVote { .. }
        | Message::RequestVoteAsTransferee { .. }
        | Message::InstallSnapshot { .. }
        | Message::Received { .. }
        | Message::Forward(_)
        | Message::Answer(..)
        | Message::ReadIndex(..)
        | Message::TimeoutNow { .. } => unreachable!("{ours:?} belongs to a disabled feature"),
    };
    addressed(theirs, from, to, (kind, *term))
}

fn append(from: NodeId, to: NodeId, ours: &Message) -> eraftpb::Message {
    let Message::AppendEntries {
        term,
        previous,
        entries,
        commit,
        round,
    } = ours
    else {
        unreachable!("an AppendEntries");
    };
    let mut theirs = eraftpb::Message::default();
    theirs.set_commit(commit.0);
    if *round == HEARTBEAT {
        theirs.set_commit_term(previous.term.0);
        return addressed(theirs, from, to, (MessageType::MsgHeartbeat, *term));
    }
    assert_eq!(*round, 0, "no reads rest on it");
    theirs.set_index(previous.index.0);
    theirs.set_log_term(previous.term.0);
    let entries = (previous.index.0 + 1..)
        .zip(entries)
        .map(|(index, entry)| their_entry(index, entry));
    theirs.set_entries(entries.collect::<Vec<_>>().into());
    addressed(theirs, from, to, (MessageType::MsgAppend, *term))
}

fn addressed(
    mut message: eraftpb::Message,
    from: NodeId,
    to: NodeId,
    (kind, term): (MessageType, Term),
) -> eraftpb::Message {
    message.set_from(their_id(from));
    message.set_to(their_id(to));
    message.set_msg_type(kind);
    message.set_term(term.0);
    message
}
