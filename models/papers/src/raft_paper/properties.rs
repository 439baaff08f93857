//! The properties of Figure 3, each as a statement about any two running servers in one state.
//!
//! The fifth, Leader Append-Only, is about steps. Refinement checks it: no action of `raft.spec`
//! lets a leader replace an entry.

use quorate_checker::calls::MachineOf;
use quorate_checker::property::Property;
use quorate_checker::state::NodeState;
use quorate_machine::State;
use quorate_papers::raft::{Entry, Raft, Role};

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

/// The state of a running server.
pub type Server = State<MachineOf<Raft>>;

/// Each property with its condition.
pub(super) const FIGURE_3: [(Property, fn(&Server, &Server) -> bool); 4] = [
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

fn election_safety(one: &Server, other: &Server) -> bool {
    !(leads(one) && leads(other) && one.durable.current_term == other.durable.current_term)
}

fn log_matching(one: &Server, other: &Server) -> bool {
    let common = common_count(one, other);
    let mut later = one
        .durable
        .log
        .suffix(common)
        .zip(other.durable.log.suffix(common));
    later.all(|(ours, theirs)| ours.term != theirs.term)
}

fn leader_completeness(leader: &Server, other: &Server) -> bool {
    let is_bound = leads(leader) && leader.durable.current_term >= other.durable.current_term;
    !is_bound || applied_count(other) <= common_count(leader, other)
}

fn state_machine_safety(one: &Server, other: &Server) -> bool {
    applied_count(one).min(applied_count(other)) <= common_count(one, other)
}
