//! The lines of `raft_paper`, whose messages already are those of Figure 2.

use quorate_checker::tooling::{DynNode, Effect};
use quorate_checker::value::DynValue;
use quorate_checker::variant::Variant;
use quorate_machine::State;
use quorate_machine::protocol::Member;
use quorate_papers::raft::{Entry, Message, Raft, Timer};
use serde_json::{Value as Json, json};

use crate::recorder::Mapping;

pub(crate) struct Paper;

fn running(node: &DynNode) -> Option<&State<Variant<Member<Raft>>>> {
    node.get().expect("a node of `raft_paper`").up()
}

fn command(entry: &Entry) -> String {
    format!("{:?}", entry.command)
}

impl Mapping for Paper {
    fn message(&self, message: &DynValue) -> Option<Json> {
        Some(match message.typed() {
            Message::RequestVote {
                term,
                last_log_index,
                last_log_term,
            } => json!({
                "type": "RequestVote",
                "term": term,
                "lastLogIndex": last_log_index,
                "lastLogTerm": last_log_term,
            }),
            Message::RequestVoteResult { term, vote_granted } => {
                json!({"type": "RequestVoteResult", "term": term, "voteGranted": vote_granted})
            }
            Message::AppendEntries {
                term,
                prev_log_index,
                prev_log_term,
                entries,
                leader_commit,
            } => {
                let entries: Json = entries
                    .iter()
                    .map(|entry| json!({"term": entry.term, "command": command(entry)}))
                    .collect();
                json!({
                    "type": "AppendEntries",
                    "term": term,
                    "prevLogIndex": prev_log_index,
                    "prevLogTerm": prev_log_term,
                    "entries": entries,
                    "leaderCommit": leader_commit,
                })
            }
            Message::AppendEntriesResult {
                term,
                success,
                index,
            } => json!({
                "type": "AppendEntriesResult",
                "term": term,
                "success": success,
                "matchIndex": success.then_some(index),
            }),
        })
    }

    fn start(&self, node: &DynNode) -> Json {
        let disk = &running(node).expect("the node has booted").durable;
        let (last_term, last_index) = disk.last();
        json!({
            "type": "Start",
            "currentTerm": disk.current_term,
            "votedFor": disk.voted_for.map(|candidate| candidate.0),
            "lastLogIndex": last_index,
            "lastLogTerm": last_term,
        })
    }

    fn voters(&self, _: &DynNode) -> Option<Json> {
        None
    }

    fn applies(&self, before: &DynNode, effect: &Effect) -> Vec<Json> {
        let (Some(before), Some(after)) = (running(before), running(&effect.after)) else {
            return Vec::new();
        };
        (before.volatile.last_applied + 1..=after.volatile.last_applied)
            .map(|index| {
                let entry = after.durable.log.get(index - 1).expect("an applied entry");
                json!({"type": "Apply", "index": index, "command": command(entry)})
            })
            .collect()
    }

    fn is_heartbeat(&self, timer: &DynValue) -> bool {
        *timer.typed::<Timer>() == Timer::Heartbeat
    }
}
