//! The properties of Figure 3, each as a statement about any two running servers in one state.
//!
//! The fifth, Leader Append-Only, is about steps. Refinement checks it: no action of `raft.spec`
//! lets a leader replace an entry.

use quorate_checker::calls::MachineOf;
use quorate_checker::state::NodeState;
use quorate_machine::State;
use quorate_papers::raft::{Entry, Raft, Role};

/// No two servers lead the same term.
pub const ELECTION_SAFETY: &str = "Election Safety";
/// If two logs have an entry with the same index and term, they are equal up to that entry.
pub const LOG_MATCHING: &str = "Log Matching";
/// A leader has every entry that a server of the same or an earlier term knows to be committed.
pub const LEADER_COMPLETENESS: &str = "Leader Completeness";
/// No two servers have applied different entries at the same index.
pub const STATE_MACHINE_SAFETY: &str = "State Machine Safety";

/// The state of a running server.
pub type Server = State<MachineOf<Raft>>;

/// Each property with its condition.
pub(super) const FIGURE_3: [(&str, fn(&Server, &Server) -> bool); 4] = [
    (ELECTION_SAFETY, election_safety),
    (LOG_MATCHING, log_matching),
    (LEADER_COMPLETENESS, leader_completeness),
    (STATE_MACHINE_SAFETY, state_machine_safety),
];

/// True if the condition holds of every two different running servers, in both orders.
pub(super) fn of_all_pairs(
    nodes: &[&NodeState<MachineOf<Raft>>],
    holds: fn(&Server, &Server) -> bool,
) -> bool {
    let running = || nodes.iter().filter_map(|node| node.up()).enumerate();
    running().all(|(i, one)| running().all(|(j, other)| i == j || holds(one, other)))
}

/// True if the server believes that it leads. A later term may have begun without its knowledge.
pub fn leads(server: &Server) -> bool {
    matches!(server.volatile.role, Role::Leader(_))
}

/// The entries that the server has applied. It applies an entry as soon as it knows that the entry
/// is committed.
pub fn applied(server: &Server) -> &[Entry] {
    let log = &server.durable.log;
    // A seeded bug may have deleted some of them.
    &log[..server.volatile.last_applied.min(log.len())]
}

fn election_safety(one: &Server, other: &Server) -> bool {
    !(leads(one) && leads(other) && one.durable.current_term == other.durable.current_term)
}

fn log_matching(one: &Server, other: &Server) -> bool {
    let one = &one.durable.log;
    let other = &other.durable.log;
    let shared = one.len().min(other.len());
    (0..shared).all(|at| one[at].term != other[at].term || one[..=at] == other[..=at])
}

fn leader_completeness(leader: &Server, other: &Server) -> bool {
    let is_bound = leads(leader) && leader.durable.current_term >= other.durable.current_term;
    !is_bound || leader.durable.log.starts_with(applied(other))
}

fn state_machine_safety(one: &Server, other: &Server) -> bool {
    let mut pairs = applied(one).iter().zip(applied(other));
    pairs.all(|(ours, theirs)| ours == theirs)
}
