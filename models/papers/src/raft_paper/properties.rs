//! The properties of Figure 3, and the model that has them.
//!
//! Four are statements about any two running servers in one state. The fifth, Leader Append-Only,
//! is about steps. Refinement checks it: no action of `raft.spec` lets a leader replace an entry.

use quorate_checker::calls::REPLIES;
use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_papers::raft::Command::{Get, Set};
use quorate_papers::raft::{Entry, Raft, Role, Timer, Variables};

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
/// A running server with its id.
type Named<'a> = (NodeId, &'a Server);

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &BoundsOf<Raft, Limits>) -> Model {
    let model = limited(bounds.model_of(Raft::default()), bounds.limits)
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
        // `of_nodes` declares that a property reads only the states of the nodes.
        .always(of_nodes(ELECTION_SAFETY), |all| pairs(all, election_safety))
        .always(of_nodes(LOG_MATCHING), |all| pairs(all, log_matching))
        .always(of_nodes(LEADER_COMPLETENESS), |all| {
            pairs(all, leader_completeness)
        })
        .always(of_nodes(STATE_MACHINE_SAFETY), |all| {
            pairs(all, state_machine_safety)
        });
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
fn limited(mut model: Model, Limits { terms, heartbeats }: Limits) -> Model {
    let mut words = match terms {
        1 => "1 term".to_owned(),
        _ => format!("{terms} terms"),
    };
    if !heartbeats {
        words += "; no heartbeats";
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

/// Requires a condition of every two different running servers, in both orders.
fn pairs(
    all: &[&NodeState<MachineOf<Raft>>],
    condition: fn(Named<'_>, Named<'_>) -> Result<(), Evidence>,
) -> Result<(), Evidence> {
    for one in all.running() {
        for other in all.running().filter(|other| other.0 != one.0) {
            condition(one, other)?;
        }
    }
    Ok(())
}

fn election_safety((a, one): Named<'_>, (b, other): Named<'_>) -> Result<(), Evidence> {
    let term = one.durable.current_term;
    require!(
        !(leads(one) && leads(other) && other.durable.current_term == term),
        "{a} and {b} both lead term {term}."
    )
}

fn log_matching((a, one): Named<'_>, (b, other): Named<'_>) -> Result<(), Evidence> {
    let common = common_count(one, other);
    let (ours, theirs) = (&one.durable.log, &other.durable.log);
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

fn leader_completeness((a, leader): Named<'_>, (b, other): Named<'_>) -> Result<(), Evidence> {
    let term = leader.durable.current_term;
    if !leads(leader) || term < other.durable.current_term {
        return Ok(());
    }
    let common = common_count(leader, other);
    require!(
        applied_count(other) <= common,
        "{a} leads term {term}, but lacks {:?}, which {b} has applied at index {}.",
        applied(other)[common],
        common + 1
    )
}

fn state_machine_safety((a, one): Named<'_>, (b, other): Named<'_>) -> Result<(), Evidence> {
    let common = common_count(one, other);
    require!(
        applied_count(one).min(applied_count(other)) <= common,
        "At index {}, {a} has applied {:?}, but {b} has applied {:?}.",
        common + 1,
        applied(one)[common],
        applied(other)[common]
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

/// The number of entries up to the first index at which the two logs differ.
fn common_count(one: &Server, other: &Server) -> usize {
    one.durable.log.shared_prefix(&other.durable.log)
}
