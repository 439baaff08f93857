//! Draws a member as Figure 8 of the Raft paper does: its log, with each entry in the colour of its
//! term. Entries that the member knows to be committed have a solid border. A leader also shows the
//! index that each follower is known to match, and its reads in progress.

use crate::common::state_view::{
    operation, sessions, unless_empty, unless_zero, values, with_facts,
};
use quorate_checker::clocks::TimedVolatile;
use quorate_checker::state_view::{StateView, Tile, nodes};
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{
    Command, Durable, Entry, Index, Leader, Log, Membership, Progress, RequestId, Role, Timer,
    Volatile, server,
};

/// The number of compacted entries that get a tile. No correct run of a model compacts as many.
const COMPACTED_MAX: u64 = 16;

/// The state view of a member of the core protocol. `volatile` is `None` while the member is down.
pub(super) fn of_member(durable: &Durable, volatile: Option<&Volatile>) -> StateView {
    of_member_with_disk(durable, durable, volatile)
}

/// The state view of a member with a clock. A further row shows the ticks that are left of a
/// leader's leases, granted or still pending, and of a follower's promise not to vote.
pub(super) fn of_timed_member(
    durable: &Durable,
    timed: Option<&TimedVolatile<Volatile, Timer>>,
) -> StateView {
    let ticks = timed.into_iter().flat_map(|timed| {
        timed
            .left
            .running()
            .filter_map(|(timer, left)| match timer {
                Timer::Lease(round) => Some(format!("lease{round}:{}", left.least)),
                Timer::Election | Timer::LongElection(_) => {
                    let has_promised = timed.volatile.promised;
                    has_promised.then(|| format!("promise:{}", left.least))
                }
                Timer::Heartbeat | Timer::Quorum | Timer::Transfer | Timer::Spooled { .. } => None,
            })
    });
    let state_view = of_member(durable, timed.map(|timed| &timed.volatile));
    state_view.row_if_any("ticks-left", ticks.map(Tile::new))
}

/// The state view of a member in a model about repeated requests. Each entry shows its request id,
/// and a further row shows the sessions.
pub(super) fn of_member_with_sessions(durable: &Durable, volatile: Option<&Volatile>) -> StateView {
    let state_view = draw(durable, durable, volatile, &|_| true, None);
    let Some(store) = volatile.map(|volatile| &volatile.store) else {
        return state_view;
    };
    state_view
        .row_if_any("values", values(&store.values))
        .row_if_any("sessions", sessions(&store.sessions))
}

/// The state view of a member that acts on `memory`, while a crash would leave it with `disk`.
pub(super) fn of_member_with_disk(
    memory: &Durable,
    disk: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let state_view = draw(memory, disk, volatile, &|_| false, None);
    let applied = volatile.map(|volatile| values(&volatile.store.values));
    state_view.row_if_any("values", applied.unwrap_or_default())
}

/// The state view of a member of the full Raft, whose leader sends entries before it writes them.
pub(crate) fn of_server(disk: &Durable, volatile: Option<&server::Volatile>) -> StateView {
    let mut memory = disk.clone();
    if let Some(log) = volatile.and_then(|volatile| volatile.unwritten.clone()) {
        memory.log = log;
    }
    let is_repeated = |id: RequestId| {
        let has_id = |entry: &&Entry| match entry.command {
            Command::Apply { request_id, .. } => request_id == id,
            Command::NoOp | Command::Members(_) => false,
        };
        memory.log.entries().filter(has_id).count() > 1
    };
    let raft = volatile.map(|volatile| &volatile.raft);
    let state_view = draw(&memory, disk, raft, &is_repeated, volatile);
    let Some(store) = raft.map(|raft| &raft.store) else {
        return state_view;
    };
    state_view.row_if_any("values", values(&store.values))
}

fn draw(
    memory: &Durable,
    disk: &Durable,
    volatile: Option<&Volatile>,
    shows_id: &dyn Fn(RequestId) -> bool,
    server: Option<&server::Volatile>,
) -> StateView {
    let snapshot = memory.snapshot.position.index;
    let is_ballot_written = (memory.term, memory.vote) == (disk.term, disk.vote);
    let mut facts = volatile.map_or_default(|volatile| role(&volatile.role));
    facts.extend([
        Some(format!("term {}", memory.term.0)),
        memory.vote.map(|vote| format!("voted {vote}")),
        (!is_ballot_written).then(|| "vote unsaved".to_owned()),
        unless_zero("snapshot", snapshot.0),
    ]);
    facts.extend(volatile.into_iter().flat_map(facts_in_memory));
    facts.extend(server.into_iter().flat_map(facts_of_server));
    let commit = volatile.map_or(snapshot, |volatile| volatile.commit);
    let state_view = with_facts(facts).row("log", log(&memory.log, &disk.log, commit, shows_id));
    match volatile.map(|volatile| &volatile.role) {
        Some(Role::Leader(leader)) => with_leader(state_view, leader),
        Some(Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. }) | None => {
            state_view
        }
    }
}

fn role(role: &Role) -> Vec<Option<String>> {
    match role {
        Role::Follower { .. } => vec![Some("follower".to_owned())],
        Role::PreCandidate { votes } => vec![
            Some("pre-candidate".to_owned()),
            (votes.len() > 1).then(|| format!("pre-votes {}", nodes(*votes))),
        ],
        Role::Candidate { votes } => vec![
            Some("candidate".to_owned()),
            (votes.len() > 1).then(|| format!("votes {}", nodes(*votes))),
        ],
        Role::Leader(leader) => vec![
            Some("leader".to_owned()),
            leader.lease.held.map(|_| "holds lease".to_owned()),
            leader
                .transfer
                .as_ref()
                .map(|transfer| format!("transfer to {}", transfer.to)),
            unless_empty("heard", leader.heard),
        ],
    }
}

fn facts_in_memory(volatile: &Volatile) -> [Option<String>; 5] {
    let current = &volatile.members;
    let receiving = volatile.receiving.as_ref();
    [
        unless_zero("commit", volatile.commit.0),
        (current.index.0 > 0).then(|| format!("voters {}", members(current.membership))),
        volatile.promised.then(|| "promises lease".to_owned()),
        receiving.map(|receiving| format!("snapshot pieces {}", receiving.offset)),
        unless_zero("timeout doublings", volatile.doublings.into()),
    ]
}

fn facts_of_server(volatile: &server::Volatile) -> [Option<String>; 2] {
    let poll = volatile.poll.as_ref();
    [
        (!volatile.pending.is_empty()).then(|| format!("calls {}", volatile.pending.len())),
        poll.map(|poll| format!("polled {}", nodes(poll.answered))),
    ]
}

fn with_leader(state_view: StateView, leader: &Leader) -> StateView {
    let followers = leader
        .progress
        .iter()
        .filter_map(|(id, progress)| follower(*id, progress));
    let reads = leader.reads.iter().map(|read| {
        let tile = Tile::new(format!("round{}", read.round));
        let note = if read.confirmed { "confirmed" } else { "" };
        tile.note(note).settled(read.confirmed)
    });
    state_view
        .row_if_any("match", followers)
        .row_if_any("reads", reads)
}

/// A follower's match index, with what is under way to it. `None` if there is nothing to show.
fn follower(id: NodeId, progress: &Progress) -> Option<Tile> {
    let note = if let Some(sending) = &progress.sending {
        format!("snapshot{}", sending.snapshot.position.index.0)
    } else if let Some(latest) = progress.in_flight.last() {
        format!("sent{}", latest.last.0)
    } else if progress
        .catch_up
        .as_ref()
        .is_some_and(|catch_up| catch_up.has_kept_pace)
    {
        "keeps-pace".to_owned()
    } else {
        String::new()
    };
    let is_idle = progress.matching.0 == 0 && note.is_empty();
    (!is_idle).then(|| Tile::new(format!("{id}:{}", progress.matching.0)).note(note))
}

/// A tile for each index from 1 on, compacted or not, so that the logs of all members line up.
fn log(log: &Log, disk: &Log, commit: Index, shows_id: &dyn Fn(RequestId) -> bool) -> Vec<Tile> {
    let mut index = log.base().index;
    let compacted = |index| Tile::new("compacted").settled(true).at(index);
    let mut tiles: Vec<Tile> = (1..=index.0.min(COMPACTED_MAX)).map(compacted).collect();
    for entry @ Entry { term, command } in log.entries() {
        index = index.next();
        let text = match command {
            Command::NoOp => "no-op".to_owned(),
            Command::Apply {
                request_id: id,
                operation: applied,
            } => {
                if shows_id(*id) {
                    format!("c{}#{}:{}", id.client, id.serial, operation(applied))
                } else {
                    operation(applied)
                }
            }
            Command::Members(membership) => members(*membership),
        };
        let is_written = disk.get(index) == Some(entry);
        let note = format!("t{}{}", term.0, if is_written { "" } else { ",unsaved" });
        let tile = Tile::new(text).note(note).colour(term.0);
        tiles.push(tile.settled(index <= commit).at(index.0));
    }
    tiles
}

/// A configuration, such as `{0,1}→{1,2}` while it is joint, or `{0,1}+{2}` with a learner.
fn members(membership: Membership) -> String {
    let mut text = nodes(membership.voters);
    if membership.is_joint() {
        text = format!("{}→{text}", nodes(membership.outgoing));
    }
    if !membership.learners.is_empty() {
        text = format!("{text}+{}", nodes(membership.learners));
    }
    text
}
