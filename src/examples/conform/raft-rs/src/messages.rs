//! The lines for `conform`: the library's messages, with the names of the Raft paper.

use raft::INVALID_ID;
use raft::prelude::*;
use serde_json::{Value, json};

use crate::node::Event;

/// Returns the line that a node writes for an event, if it writes one.
pub fn line(node: u64, event: &Event) -> Option<Value> {
    let mut line = match event {
        Event::Sent(message) | Event::Received(message) => message_line(message)?,
        Event::Applied(entry) => {
            json!({"type": "Apply", "index": entry.index, "command": command(entry)?})
        }
        Event::Started(disk) => json!({
            "type": "Start",
            "currentTerm": disk.hard_state.term,
            "votedFor": Some(disk.hard_state.vote).filter(|vote| *vote != INVALID_ID),
            "lastLogIndex": disk.last().0,
            "lastLogTerm": disk.last().1,
        }),
        Event::ChangedMembers(members) => {
            let mut line = json!({"type": "Voters", "voters": members.voters});
            if !members.voters_outgoing.is_empty() {
                line["oldVoters"] = json!(members.voters_outgoing);
            }
            line
        }
        Event::Appended(_) => return None,
    };
    line["node"] = json!(node);
    Some(line)
}

fn message_line(message: &Message) -> Option<Value> {
    // Requests for votes and pre-votes, and their rejections, name the sender's commit index.
    let names_commit = message.commit_term > 0;
    let mut line = match message.get_msg_type() {
        MessageType::MsgRequestVote => json!({
            "type": "RequestVote",
            "lastLogIndex": message.index,
            "lastLogTerm": message.log_term,
        }),
        MessageType::MsgRequestVoteResponse => {
            json!({"type": "RequestVoteResult", "voteGranted": !message.reject})
        }
        MessageType::MsgAppend => {
            let entry_line = |entry: &Entry| json!({"term": entry.term, "command": command(entry)});
            json!({
                "type": "AppendEntries",
                "prevLogIndex": message.index,
                "prevLogTerm": message.log_term,
                "entries": Vec::from_iter(message.entries.iter().map(entry_line)),
                "leaderCommit": message.commit,
            })
        }
        MessageType::MsgHeartbeat => {
            json!({"type": "AppendEntries", "leaderCommit": message.commit})
        }
        MessageType::MsgSnapshot => json!({
            "type": "InstallSnapshot",
            "lastIncludedIndex": message.get_snapshot().get_metadata().index,
            "lastIncludedTerm": message.get_snapshot().get_metadata().term,
        }),
        MessageType::MsgAppendResponse if message.reject => {
            json!({"type": "AppendEntriesResult", "success": false})
        }
        // These also answer snapshots. The index of a heartbeat's response is 0.
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
            json!({"type": "AppendEntriesResult", "success": true, "matchIndex": message.index})
        }
        _ if names_commit => json!({"type": "Other"}),
        _ => return None,
    };
    if names_commit {
        line["commitIndex"] = json!(message.commit);
    }
    line["from"] = json!(message.from);
    line["to"] = json!(message.to);
    line["term"] = json!(message.term);
    Some(line)
}

/// Returns `None` for a new leader's empty entry and for a change of the members.
pub fn command(entry: &Entry) -> Option<String> {
    let is_command = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    is_command.then(|| String::from_utf8_lossy(&entry.data).into_owned())
}
