//! Messages that no correct member sends. Raft does not tolerate Byzantine members, but a
//! misconfigured node or a member of another version must not corrupt the others with nonsense.
//! A [probe](crate::common::probes) gives each such message to a copy of each running member.

use quorate_checker::property::Property;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::server::{Message, Server};
use quorate_protocols::consensus::raft::{Chunk, Command, Entry, Index, Position, Rest, Term};

use super::super::clients::{NEW_CLIENT, first_put, transfer};
use super::super::properties::is_leader;
use super::Model;
use crate::common::probes::{self, OUTSIDER, Probe};

pub(super) const IGNORED: Property = Property {
    name: "impossible messages are ignored",
    meaning: "A member ignores unknown senders, and messages that contradict themselves or its \
        own leadership.",
    // No message makes a member drop an entry that it knows to be committed.
};

/// Adds [`IGNORED`] to a model of at least two nodes.
pub(super) fn with_impossible_messages(model: Model) -> Model {
    probes::always(model, IGNORED, |probe| {
        // Any input makes a leader write to disk the entries that it has sent but not yet written.
        // Such a leader changes its state even if it ignores the input, so it is skipped.
        probe.state.volatile.unwritten.is_some() || ignores_messages(probe)
    })
}

fn ignores_messages(probe: &Probe<Server>) -> bool {
    let me = probe.machine().raft.me;
    let state = &probe.state;
    let peer = NodeId(u64::from(me.0 == 0));
    let term = state.durable.term;
    let last = state.durable.log.last();
    let next = Term(term.0 + 1);
    let later = Term(term.0 + 2);
    let base = state.durable.log.base();
    let mut impossible = vec![
        append(next, last, &[later]),
        append(later, last, &[later, next]),
        snapshot(next, later, last.index.0 + 1),
        snapshot(next, next, u64::MAX),
        Message::Forward(transfer(peer)),
        Message::Appended {
            term,
            matching: last.index.next(),
            round: 0,
        },
    ];
    if is_leader(&state.volatile.raft) {
        impossible.push(append(term, last, &[term]));
        impossible.push(snapshot(term, term, last.index.0 + 1));
        impossible.push(Message::TimeoutNow { term });
    }
    let possible = append(next, last, &[next]);
    let command = first_put(NEW_CLIENT);
    let mut overwritten = probe.clone();
    overwritten.receive(peer, append(next, base, &[next]));
    let commit = state.volatile.raft.commit;
    impossible
        .into_iter()
        .all(|message| probe.ignores(peer, message))
        && probe.ignores(OUTSIDER, Message::Forward(command))
        && probe.ignores(OUTSIDER, possible.clone())
        && probe.ignores(me, possible)
        && overwritten.state.durable.log.position(commit) == state.durable.log.position(commit)
}

/// An `AppendEntries` from a leader of `term`, with one no-op for each of `terms`.
fn append(term: Term, previous: Position, terms: &[Term]) -> Message {
    let no_op = |term: &Term| Entry {
        term: *term,
        command: Command::NoOp,
    };
    Message::AppendEntries {
        term,
        previous,
        entries: terms.iter().map(no_op).collect(),
        commit: Index(0),
        round: 0,
    }
}

/// An empty snapshot that ends in `last_term` at `last_index`, from a leader of `term`.
fn snapshot(term: Term, last_term: Term, last_index: u64) -> Message {
    let chunk = Chunk {
        position: Position {
            term: last_term,
            index: Index(last_index),
        },
        members: None,
        forgotten: 0,
        offset: 0,
        pieces: Vec::new(),
        rest: Rest::Nothing,
        round: 0,
    };
    Message::InstallSnapshot { term, chunk }
}
