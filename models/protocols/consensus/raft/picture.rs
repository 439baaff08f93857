//! Draws a member as Figure 8 of the Raft paper does: its log, with each entry in the colour of its
//! term. Entries that the member knows to be committed are settled.

use quorate_checker::picture::{Picture, Tile};
use quorate_common_models::picture::{keyspace, nodes, operation, row_if_any, values};
use quorate_consensus::raft::{
    Application, Command, Durable, Entry, Index, Log, Membership, Operation, Role, Volatile, server,
};
use quorate_values::keyspace::Keyspace;

/// The number of compacted entries that get a tile. No correct run of a world compacts as many.
const COMPACTED_MAX: u64 = 16;

/// The picture of a member of the core protocol. `volatile` is `None` while the member is down.
pub(super) fn of_member(durable: &Durable, volatile: Option<&Volatile>) -> Picture {
    of_member_with_disk(durable, durable, volatile)
}

/// The picture of a member that acts on `memory`, while a crash would leave it with `disk`.
pub(super) fn of_member_with_disk(
    memory: &Durable,
    disk: &Durable,
    volatile: Option<&Volatile>,
) -> Picture {
    let applied = volatile.map(|it| values(&it.store.values));
    draw(memory, disk, volatile, applied)
}

/// The picture of a served member. A served leader sends entries before it writes them.
pub(super) fn of_server(disk: &Durable<Keyspace>, volatile: Option<&server::Volatile>) -> Picture {
    let mut memory = disk.clone();
    if let Some(log) = volatile.and_then(|it| it.unwritten.clone()) {
        memory.log = log;
    }
    let applied = volatile.map(|it| keyspace(&it.raft.store.values));
    draw(&memory, disk, volatile.map(|it| &it.raft), applied)
}

fn draw<A: Application<Operation = Operation>>(
    memory: &Durable<A>,
    disk: &Durable<A>,
    volatile: Option<&Volatile<A>>,
    applied: Option<Vec<Tile>>,
) -> Picture {
    let role = volatile.map(|it| match it.role {
        Role::Follower { .. } => "follower",
        Role::PreCandidate { .. } => "pre-candidate",
        Role::Candidate { .. } => "candidate",
        Role::Leader(_) => "leader",
    });
    let snapshot = memory.snapshot.position.index;
    let is_ballot_written = (memory.term, memory.vote) == (disk.term, disk.vote);
    let facts = [
        role.map(str::to_owned),
        Some(format!("term {}", memory.term.0)),
        memory.vote.map(|vote| format!("voted {vote}")),
        (!is_ballot_written).then(|| "not on disk".to_owned()),
        volatile.map(|it| format!("commit {}", it.commit.0)),
        (snapshot.0 > 0).then(|| format!("snapshot {}", snapshot.0)),
    ];
    let caption = facts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let commit = volatile.map_or(snapshot, |it| it.commit);
    let picture = Picture::new(caption).row("log", log(&memory.log, &disk.log, commit));
    row_if_any(picture, "values", applied.unwrap_or_default())
}

/// A tile for each index from 1 on, compacted or not, so that the logs of all members line up.
fn log<A: Application<Operation = Operation>>(
    log: &Log<A>,
    disk: &Log<A>,
    commit: Index,
) -> Vec<Tile> {
    let mut index = log.base().index;
    let compacted = |_| Tile::new("…").note("compacted").settled(true);
    let mut tiles: Vec<Tile> = (0..index.0.min(COMPACTED_MAX)).map(compacted).collect();
    for entry @ Entry { term, command } in log.entries() {
        index = index.next();
        let (text, mut note) = match command {
            Command::NoOp => ("no-op".to_owned(), format!("{term:?}")),
            Command::Apply {
                request_id,
                operation: applied,
            } => (operation(applied), format!("{term:?} {request_id:?}")),
            Command::Members(membership) => (members(*membership), format!("{term:?} members")),
        };
        if disk.get(index) != Some(entry) {
            note += ", not on disk";
        }
        let tile = Tile::new(text).note(note).colour(term.0);
        tiles.push(tile.settled(index <= commit));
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
