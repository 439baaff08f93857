//! The conditions under which a message of the strong store is obsolete, so that the checker may
//! drop it. A message is dropped only if it is obsolete for both its sender and its receiver.
//!
//! Each rule relies on state that only grows: a member's term, its vote in a term, its record of a
//! key, and, within a term, the members that have answered a request. The term, the vote and the
//! records survive a crash. The answers do not, but a member that has crashed no longer waits for
//! them. The leader that a member knows does not survive a crash, so with crashes a heartbeat is
//! obsolete only when its term is over.

use quorate_storage::store::{Message, Phase, Record, Role, Store, Term};

use crate::prelude::*;

type StoreNode = NodeState<Variant<Store>>;

fn term_of(node: &StoreNode) -> Term {
    node.durable()
        .map(|durable| durable.term)
        .unwrap_or_default()
}

/// True if the node is a candidate of `term` and has not yet counted the vote of `voter`.
fn awaits_vote(node: &StoreNode, term: Term, voter: NodeId) -> bool {
    node.up().is_some_and(|state| match &state.volatile.role {
        Role::Candidate { votes } => state.durable.term == term && !votes.contains(voter),
        Role::Follower { .. } | Role::Leader(_) => false,
    })
}

/// True if the node leads `term` and lacks this member's answer to request `number` of the key.
fn awaits_answer(node: &StoreNode, term: Term, number: u64, key: &String, member: NodeId) -> bool {
    node.up().is_some_and(|state| match &state.volatile.role {
        Role::Leader(leader) if state.durable.term == term => {
            leader.work.get(key).is_some_and(|work| {
                let (Phase::Inquiring { answered, .. }
                | Phase::Preparing {
                    prepared: answered, ..
                }) = &work.phase;
                work.number == number && !answered.contains(member)
            })
        }
        Role::Leader(_) | Role::Follower { .. } | Role::Candidate { .. } => false,
    })
}

/// True if the member would reject the record, or already has this record or a newer one.
fn has(node: &StoreNode, key: &String, record: &Record) -> bool {
    record.term < term_of(node)
        || node
            .durable()
            .is_some_and(|durable| durable.records.get(key) >= Some(record))
}

/// True if the sender does not need the message to arrive.
pub(super) fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &StoreNode) -> bool {
    match sent.message {
        Message::RequestVote { term } => !awaits_vote(from, *term, sent.to),
        Message::Inquire { term, number, key }
        | Message::Prepare {
            term, number, key, ..
        } => !awaits_answer(from, *term, *number, key, sent.to),
        Message::Heartbeat { .. }
        | Message::Vote { .. }
        | Message::Report { .. }
        | Message::Prepared { .. }
        | Message::Commit { .. } => true,
        Message::Forward { .. }
        | Message::Answer { .. }
        | Message::RequestPreVote { .. }
        | Message::PreVote { .. }
        | Message::HeartbeatReply { .. } => false,
    }
}

/// True if the receiver ignores the message, or only answers it. `crashes` says whether members may
/// crash.
pub(super) fn obsolete_at_receiver(
    sent: &Envelope<'_, Message>,
    to: &StoreNode,
    crashes: bool,
) -> bool {
    let now = term_of(to);
    match sent.message {
        Message::RequestVote { term } => {
            let vote = to.durable().and_then(|durable| durable.vote);
            *term < now || (*term == now && vote.is_some())
        }
        Message::Vote { term } => *term <= now && !awaits_vote(to, *term, sent.from),
        Message::Heartbeat { term } => {
            let leader = Some(sent.from);
            let known = to
                .up()
                .is_some_and(|it| it.volatile.role == Role::Follower { leader });
            *term < now || (*term == now && known && !crashes)
        }
        Message::Inquire { term, .. } => *term <= now,
        Message::Report {
            term, number, key, ..
        }
        | Message::Prepared { term, number, key } => {
            *term <= now && !awaits_answer(to, *term, *number, key, sent.from)
        }
        Message::Prepare {
            term, key, write, ..
        } => has(to, key, &Record::prepared(*term, write.clone())),
        Message::Commit { term, key, write } => {
            let record = Record::prepared(*term, write.clone());
            has(to, key, &record.committed())
        }
        Message::Forward { .. }
        | Message::Answer { .. }
        | Message::RequestPreVote { .. }
        | Message::PreVote { .. }
        | Message::HeartbeatReply { .. } => false,
    }
}
