//! The lines of the full `raft`, alone or within a `Server`.

use quorate_checker::clocks::TimedEvent;
use quorate_checker::tooling::{DynNode, Effect};
use quorate_checker::value::DynValue;
use quorate_checker::variant::Variant;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::raft::server::{self, Server};
use quorate_protocols::consensus::raft::{
    Command, Durable, Entry, Event, Membership, Message, Raft, Timer, Volatile,
};
use serde_json::{Value as Json, json};

use crate::recorder::Mapping;

pub(crate) struct Full;

/// The members as a running node sees them.
fn membership(node: &DynNode) -> Option<Membership> {
    if let Some(raft) = node.get::<Variant<Raft>>() {
        return Some(raft.up()?.volatile.members.membership);
    }
    if let Some(server) = node.get::<Variant<Server>>() {
        return Some(server.up()?.volatile.raft.members.membership);
    }
    // The machines that add a clock or a slow disk have private types. The volatile state of each
    // begins with Raft's.
    let [_, volatile] = node.encoded_parts();
    let volatile: Volatile = postcard::from_bytes(&volatile).expect("Raft's volatile state");
    Some(volatile.members.membership)
}

/// Raft's own event, unless this is an event of a clock.
fn raft_event(event: &DynValue) -> Option<&Event> {
    if let Some(TimedEvent::<Event, Timer>::Event(event)) = event.get() {
        return Some(event);
    }
    if let Some(TimedEvent::<Event, server::Timer>::Event(event)) = event.get() {
        return Some(event);
    }
    event.get()
}

fn command(entry: &Entry) -> Option<String> {
    match &entry.command {
        command @ Command::Apply { .. } => Some(format!("{command:?}")),
        Command::NoOp | Command::Members(_) => None,
    }
}

fn names(nodes: NodeSet) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

impl Mapping for Full {
    fn message(&self, message: &DynValue) -> Option<Json> {
        Some(match message.typed::<Message>() {
            Message::RequestVote { term, last }
            | Message::RequestVoteAsTransferee { term, last } => json!({
                "type": "RequestVote",
                "term": term.0,
                "lastLogIndex": last.index.0,
                "lastLogTerm": last.term.0,
            }),
            Message::Vote { term } => {
                json!({"type": "RequestVoteResult", "term": term.0, "voteGranted": true})
            }
            Message::AppendEntries {
                term,
                previous,
                entries,
                commit,
                ..
            } => {
                let entries: Json = entries
                    .iter()
                    .map(|entry| json!({"term": entry.term.0, "command": command(entry)}))
                    .collect();
                json!({
                    "type": "AppendEntries",
                    "term": term.0,
                    "prevLogIndex": previous.index.0,
                    "prevLogTerm": previous.term.0,
                    "entries": entries,
                    "leaderCommit": commit.0,
                })
            }
            // This also answers the last chunk of a snapshot.
            Message::Appended { term, matching, .. } => json!({
                "type": "AppendEntriesResult",
                "term": term.0,
                "success": true,
                "matchIndex": matching.0,
            }),
            Message::Conflict { term, .. } => {
                json!({"type": "AppendEntriesResult", "term": term.0, "success": false})
            }
            Message::InstallSnapshot { term, chunk } => json!({
                "type": "InstallSnapshot",
                "term": term.0,
                "lastIncludedIndex": chunk.position.index.0,
                "lastIncludedTerm": chunk.position.term.0,
            }),
            Message::Received { term, .. } => {
                json!({"type": "InstallSnapshotResult", "term": term.0, "matchIndex": 0})
            }
            // None of these carries a commit index.
            Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::Stale { .. }
            | Message::TimeoutNow { .. }
            | Message::Forward(_)
            | Message::Answer(..)
            | Message::ReadIndex(..) => return None,
        })
    }

    fn start(&self, node: &DynNode) -> Json {
        let [disk, _] = node.encoded_parts();
        let disk: Durable = postcard::from_bytes(&disk).expect("Raft's durable state");
        json!({
            "type": "Start",
            "currentTerm": disk.term.0,
            "votedFor": disk.vote.map(|candidate| candidate.0),
            "lastLogIndex": disk.log.last().index.0,
            "lastLogTerm": disk.log.last().term.0,
        })
    }

    fn voters(&self, node: &DynNode) -> Option<Json> {
        let members = membership(node)?;
        Some(json!({
            "type": "Voters",
            "voters": names(members.voters),
            "oldVoters": members.is_joint().then(|| names(members.outgoing)),
        }))
    }

    fn applies(&self, _: &DynNode, effect: &Effect) -> Vec<Json> {
        let apply = |event| {
            let Event::Committed { index, entry, .. } = raft_event(event)? else {
                return None;
            };
            Some(json!({"type": "Apply", "index": index.0, "command": command(entry)}))
        };
        effect.events.iter().filter_map(apply).collect()
    }

    fn is_heartbeat(&self, timer: &DynValue) -> bool {
        timer.get() == Some(&Timer::Heartbeat)
            || timer.get() == Some(&server::Timer::Raft(Timer::Heartbeat))
    }
}
