//! The properties of Figure 3, and the model that has them.
//!
//! Four are statements about any two servers, at any two moments of a run. The fifth, Leader
//! Append-Only, is about steps. Refinement checks it: no action of `raft.spec` lets a leader
//! replace an entry.

use quorate_checker::calls::REPLIES;
use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_machine::Seq;
use quorate_papers::raft::Command::{Get, Set};
use quorate_papers::raft::{Entry, Raft, Role, Term, Timer, Variables};

use super::{Limits, abstraction, obsolete, state_view};

pub const ELECTION_SAFETY: Property = Property {
    name: "Election Safety",
    meaning: "No two servers lead the same term.",
};
pub const LOG_MATCHING: Property = Property {
    name: "Log Matching",
    meaning: "If two logs have an entry with the same index and term, they are equal up to that \
        entry.",
};
pub const LEADER_COMPLETENESS: Property = Property {
    name: "Leader Completeness",
    meaning: "A leader has every entry that a server of the same or an earlier term knows to be \
        committed.",
};
pub const STATE_MACHINE_SAFETY: Property = Property {
    name: "State Machine Safety",
    meaning: "No two servers have applied different entries at the same index.",
};

pub(super) type Model = ModelOf<Raft>;
/// The state of a running server.
pub type Server = State<MachineOf<Raft>>;
type Node = NodeState<MachineOf<Raft>>;
/// Something that is known of a server at one moment, with the server's id.
type Of<'a, T> = (NodeId, &'a T);

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &BoundsOf<Raft, Limits>) -> Model {
    let model = limited(bounds.model_of(Raft::default()), bounds)
        .state_view(state_view::draw)
        // Random runs may make these requests in place of the scripts, and use these settings.
        .random_calls(|draw| {
            let names = &['x', 'y', 'z'][..=draw.shape.any_index(3)];
            let name = draw.rng.any_of(names);
            draw.rng.any_of(&[Set(name, draw.id), Get(name)])
        })
        .random_settings(|rng, member| member.protocol.entries_max = 1 + rng.any_index(3))
        // Each step of each server must be allowed by `raft.spec`.
        .refines(abstraction::refinement())
        .linearizable(|variables: &mut Variables, command| command.apply(variables))
        // Each of these compares a part of a server's state with that of another, or its own past.
        .always_between(ELECTION_SAFETY, term_led, election_safety)
        .always_between(LOG_MATCHING, log, log_matching)
        .always_between(LEADER_COMPLETENESS, Progress::of, leader_completeness)
        .always_between(STATE_MACHINE_SAFETY, Progress::of, state_machine_safety);
    if bounds.scripts.is_empty() {
        // Without clients there are no replies, so this default property is removed.
        return model.except(REPLIES);
    }
    match bounds.nodes - bounds.all().majority() {
        0 => model,
        minority => model.tolerates(bounds.all(), minority),
    }
}

/// Keeps the search within the limits.
fn limited(mut model: Model, bounds: &BoundsOf<Raft, Limits>) -> Model {
    let Limits { terms, heartbeats } = bounds.limits;
    let mut words = match terms {
        1 => "1 term".to_owned(),
        _ => format!("{terms} terms"),
    };
    if !heartbeats {
        words += "; no heartbeats";
    }
    // Without entries, a heartbeat only repeats a message, as the network does anyway.
    if !heartbeats || bounds.scripts.is_empty() || bounds.nodes == 1 {
        // `never` exempts a kind of step from the check that each kind changes some state.
        model = model.never(kind!(fire Timer::Heartbeat));
    }
    model
        .timers_fire_if(&words, move |state, timer| match timer {
            Timer::Election => state.durable.current_term < terms,
            Timer::Heartbeat => heartbeats,
        })
        // A reduction: a message is obsolete once its delivery can no longer have any effect.
        .drop_obsolete(
            move |sent, sender| obsolete::for_sender(sent, sender, terms),
            obsolete::for_receiver,
        )
}

fn term_led(node: &Node) -> Option<Term> {
    let leader = node.up().filter(|server| leads(server))?;
    Some(leader.durable.current_term)
}

fn election_safety((a, term): Of<'_, Term>, (b, other): Of<'_, Term>) -> Result<(), Evidence> {
    require!(
        a == b || term != other,
        "{a} and {b} both lead term {term}."
    )
}

fn log(node: &Node) -> Option<Seq<Entry>> {
    Some(node.durable()?.log.clone())
}

fn log_matching(
    (a, ours): Of<'_, Seq<Entry>>,
    (b, theirs): Of<'_, Seq<Entry>>,
) -> Result<(), Evidence> {
    let common = ours.shared_prefix(theirs);
    let later = ours.suffix(common).zip(theirs.suffix(common));
    for (index, (our, their)) in (common + 1..).zip(later) {
        require!(
            our.term != their.term,
            "{a} and {b} both have an entry of term {} at index {index}, but their logs differ at \
             index {}.",
            our.term,
            common + 1
        )?;
    }
    Ok(())
}

/// The log of a server that leads or has applied something.
#[derive(PartialEq)]
struct Progress {
    term: Term,
    leads: bool,
    applied: usize,
    log: Seq<Entry>,
}

impl Progress {
    fn of(node: &Node) -> Option<Self> {
        let server = node.up()?;
        let (leads, applied) = (leads(server), applied_count(server));
        (leads || applied > 0).then(|| Self {
            term: server.durable.current_term,
            leads,
            applied,
            log: server.durable.log.clone(),
        })
    }

    fn entry(&self, place: usize) -> &Entry {
        self.log.get(place).expect("an applied entry is in the log")
    }
}

fn leader_completeness(earlier: Of<'_, Progress>, later: Of<'_, Progress>) -> Result<(), Evidence> {
    // A leader need not have an entry that is yet to be appended in its own term.
    let ((a, leader), (b, other)) = if earlier.1.term > later.1.term {
        (earlier, later)
    } else {
        (later, earlier)
    };
    if !leader.leads {
        return Ok(());
    }
    let common = leader.log.shared_prefix(&other.log);
    require!(
        other.applied <= common,
        "{a} leads term {}, but lacks {:?}, which {b} has applied at index {}.",
        leader.term,
        other.entry(common),
        common + 1
    )
}

fn state_machine_safety(
    (a, one): Of<'_, Progress>,
    (b, other): Of<'_, Progress>,
) -> Result<(), Evidence> {
    let common = one.log.shared_prefix(&other.log);
    require!(
        one.applied.min(other.applied) <= common,
        "At index {}, {a} has applied {:?}, but {b} has applied {:?}.",
        common + 1,
        one.entry(common),
        other.entry(common)
    )
}

/// True if the server believes that it leads. A later term may have begun without its knowledge.
pub fn leads(server: &Server) -> bool {
    matches!(server.volatile.role, Role::Leader(_))
}

/// The entries that the server has applied. It applies an entry as soon as it knows that the entry
/// is committed.
pub fn applied(server: &Server) -> Vec<&Entry> {
    let log = server.durable.log.iter();
    log.take(applied_count(server)).collect()
}

fn applied_count(server: &Server) -> usize {
    // A seeded bug may have deleted some of the applied entries.
    server.volatile.last_applied.min(server.durable.log.len())
}
