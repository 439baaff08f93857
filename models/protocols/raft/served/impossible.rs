//! Messages that no correct member sends. Raft does not tolerate Byzantine members, but a
//! misconfigured node or a member of another version must not corrupt the others with nonsense.
//!
//! As in [`super::refusals`], the property tries each message on a copy of each running member.

use quorate_checker::state::Node;
use quorate_machine::{Machine as _, NodeId, Outbox, State};
use quorate_protocols::consensus::raft::server::{Message, Timer};
use quorate_protocols::consensus::raft::{
    self, Chunk, Command, Entry, Index, Position, Rest, Term,
};

use super::super::NEW_CLIENT;
use super::super::properties::is_leader;
use super::{Member, Model, calls, transfer};

/// A member ignores strangers, messages that contradict themselves or its own leadership, and the
/// timers of other roles. No message makes it drop an entry that it knows to be committed.
pub(super) const IGNORED: &str = "impossible messages are ignored";

const STRANGER: NodeId = NodeId(63);

/// Adds [`IGNORED`] to a world of at least two nodes.
pub(super) fn with_impossible_messages(world: Model) -> Model {
    let unbounded = |member: &Member| member.seeded_in(member.machine().clone());
    let members: Vec<Member> = world.machines().map(unbounded).collect();
    world.always_of_nodes(IGNORED, move |nodes: &[&Node<Member>]| {
        let mut running =
            (members.iter().zip(nodes)).filter_map(|(it, node)| Some((it, node.up()?)));
        // Any message makes a leader write the entries that it has sent, which is a change.
        running.all(|(member, state)| {
            state.volatile.unwritten.is_some()
                || ignores_messages(member, state) && ignores_timers(member, state)
        })
    })
}

fn ignores_timers(member: &Member, state: &State<Member>) -> bool {
    use raft::Timer::{Election, Heartbeat, Lease, Quorum, Transfer};
    let timers: &[raft::Timer] = if is_leader(&state.volatile.raft) {
        &[Election]
    } else {
        &[Heartbeat, Quorum, Transfer, Lease(1)]
    };
    timers.iter().all(|timer| {
        let (mut after, mut out) = (state.clone(), Outbox::default());
        member.on_timer(&mut after, Timer::Raft(*timer), &mut out);
        out.drain().next().is_none() && after == *state
    })
}

fn ignores_messages(member: &Member, state: &State<Member>) -> bool {
    let me = member.machine().raft.me;
    let peer = NodeId(u64::from(me.0 == 0));
    let receive = |from, message| {
        let (mut after, mut out) = (state.clone(), Outbox::default());
        member.on_message(&mut after, from, message, &mut out);
        let is_silent = out.drain().next().is_none();
        (after, is_silent)
    };
    let is_ignored = |from, message| {
        let (after, is_silent) = receive(from, message);
        is_silent && after == *state
    };
    let (term, last) = (state.durable.term, state.durable.log.last());
    let (next, later) = (Term(term.0 + 1), Term(term.0 + 2));
    let base = state.durable.log.base();
    let mut impossible = vec![
        append(next, last, &[later]),
        append(later, last, &[later, next]),
        snapshot(next, later, last.index.0 + 1),
        snapshot(next, next, u64::MAX),
        Message::Forward(transfer(peer.0)),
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
    let command = calls(NEW_CLIENT, "Z").remove(0);
    let (overwritten, _) = receive(peer, append(next, base, &[next]));
    let commit = state.volatile.raft.commit;
    impossible.into_iter().all(|it| is_ignored(peer, it))
        && is_ignored(STRANGER, Message::Forward(command))
        && is_ignored(STRANGER, possible.clone())
        && is_ignored(me, possible)
        && overwritten.durable.log.position(commit) == state.durable.log.position(commit)
}

/// No-ops of these `terms`, from a leader of `term`.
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
