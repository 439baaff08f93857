//! The lines for `--state`: each step and the state after it, in the terms of raft.spec.

use raft::prelude::*;
use raft::{INVALID_ID, StateRole};
use serde_json::{Value, json};

use crate::messages::command;
use crate::node::{Event, Node};

/// Returns the line for all that a node has done with one input.
pub fn line(node: &Node, note: &str, events: &[Event]) -> Value {
    let (mut hears, mut says, mut is_restart) = (Vec::new(), Vec::new(), false);
    for event in events {
        match event {
            Event::Started(_) => is_restart = true,
            Event::Received(message) => hears.extend(facts(message)),
            Event::Sent(message) => says.extend(facts(message)),
            Event::Appended(entry) => says.push(holds(entry)),
            Event::Applied(entry) => says.push(json!(["applied", entry.index, text(entry)])),
            Event::ChangedMembers(_) => unreachable!("raft.spec has fixed members"),
        }
    }
    json!({
        "node": node.raw.raft.id,
        "note": note,
        "restart": is_restart,
        "hears": hears,
        "state": state(node),
        "says": says,
    })
}

fn facts(message: &Message) -> Vec<Value> {
    let Message {
        from,
        to,
        term,
        index,
        log_term,
        commit,
        reject,
        ..
    } = *message;
    let mut facts = match message.get_msg_type() {
        MessageType::MsgRequestVote => vec![json!(["asks", from, term, index, log_term])],
        MessageType::MsgRequestVoteResponse if !reject => vec![json!(["vote", from, term, to])],
        MessageType::MsgAppend => {
            let mut facts = vec![
                json!(["entry", term, index, log_term]),
                json!(["decided", term, commit]),
            ];
            for entry in &message.entries {
                facts.extend([
                    json!(["entry", term, entry.index, entry.term]),
                    holds(entry),
                ]);
            }
            facts
        }
        // A response with index 0 only tells a deposed leader about the new term.
        MessageType::MsgAppendResponse if !reject && index > 0 => {
            vec![json!(["stored", from, term, index])]
        }
        MessageType::MsgHeartbeat => vec![json!(["decided", term, commit])],
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot().get_metadata();
            vec![
                json!(["entry", term, snapshot.index, snapshot.term]),
                json!(["decided", term, snapshot.index]),
                json!(["reached", snapshot.index]),
            ]
        }
        _ => Vec::new(),
    };
    // Requests for votes and pre-votes, and their rejections, name a committed entry.
    if message.commit_term > 0 {
        facts.push(json!(["committed", term, commit, message.commit_term]));
    }
    facts
}

fn holds(entry: &Entry) -> Value {
    json!(["holds", entry.index, entry.term, text(entry)])
}

fn text(entry: &Entry) -> String {
    command(entry).unwrap_or_default()
}

fn state(node: &Node) -> Value {
    let (raft, disk) = (&node.raw.raft, &node.disk);
    let (last, last_term) = disk.last();
    let row = |index| [index, disk.term(index).expect("the entry is stored")];
    let is_leader = raft.state == StateRole::Leader;
    json!({
        "term": raft.term,
        "voted": Some(raft.vote).filter(|vote| *vote != INVALID_ID),
        "candidate": raft.state == StateRole::Candidate,
        "leader": is_leader,
        // Compaction keeps the Raft log short enough to write all of it each time.
        "log": Vec::from_iter((disk.snapshot.index..=last).map(row)),
        "last": last,
        "last_term": last_term,
        "commit": raft.raft_log.committed,
        "done": node.applied,
        "end": if is_leader { last } else { 0 },
    })
}
