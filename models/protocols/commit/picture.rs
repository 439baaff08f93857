//! Draws a node of a commit protocol: a row for each role that it plays, with a tile for each
//! transaction. The colour shows the outcome, so that nodes which disagree stand out.

use quorate_checker::picture::{Drawn, Picture, Tile};
use quorate_checker::variant::Variant;
use quorate_commit::paxos_commit::{PaxosCommit, Phase, Values};
use quorate_commit::two_phase_commit::{Branch, Branches, Commit};
use quorate_common_models::picture::{assignment, list, nodes, row_if_any, values};

/// The colours of a transaction: yellow, green and red.
const UNDECIDED: u64 = 1;
const COMMITTED: u64 = 2;
const ABORTED: u64 = 7;

/// The picture of a node of two-phase commit. A coordinator first collects votes, and then keeps a
/// commit record until all participants have acknowledged it. An abort leaves no record.
pub(crate) fn of_two_phase_commit(node: &Drawn<'_, Variant<Commit>>) -> Picture {
    let voting = node.volatile.into_iter().flat_map(|it| &it.voting);
    let voting = voting.map(|(transaction, voting)| {
        let text = format!(
            "yes {} of {}",
            nodes(voting.yes),
            nodes(voting.participants())
        );
        let tile = Tile::new(text).note(format!("{transaction:?}"));
        tile.colour(UNDECIDED)
    });
    let records = node.durable.commits.keys().map(|transaction| {
        let tile = Tile::new("commit").note(format!("{transaction:?}"));
        tile.colour(COMMITTED).settled(true)
    });
    let coordinator = ("coordinator", records.chain(voting).collect());
    by_role(vec![coordinator], &node.durable.branches)
}

/// The picture of a node of Paxos Commit.
pub(crate) fn of_paxos_commit(node: &Drawn<'_, Variant<PaxosCommit>>) -> Picture {
    let leading = node.volatile.into_iter().flat_map(|it| &it.leading);
    let leader = leading.map(|(transaction, leading)| {
        let text = match &leading.phase {
            Phase::One { answered, .. } => format!("phase 1, heard {}", nodes(*answered)),
            Phase::Two { values, .. } => format!("phase 2, {}", votes(*values)),
            Phase::Overtaken { .. } => "overtaken".to_owned(),
        };
        let note = format!("{transaction:?}, ballot {:?}", leading.ballot);
        Tile::new(text).note(note).colour(UNDECIDED)
    });
    let acceptor = node.durable.acceptances.iter().map(|(transaction, it)| {
        let mut note = format!("{transaction:?}, ballot {:?}", it.accepted);
        if it.promised != it.accepted {
            note = format!("{note}, promised {:?}", it.promised);
        }
        Tile::new(votes(it.values)).note(note).colour(UNDECIDED)
    });
    let roles = vec![
        ("leader", leader.collect()),
        ("acceptor", acceptor.collect()),
    ];
    by_role(roles, &node.durable.branches)
}

/// The votes of the participants, as a leader proposes them or an acceptor has accepted them.
fn votes(values: Values) -> String {
    format!(
        "yes {} no {}",
        nodes(values.prepared),
        nodes(values.aborted)
    )
}

/// Draws the `roles` that have tiles, then the node as a participant, and its committed values.
fn by_role(mut roles: Vec<(&str, Vec<Tile>)>, branches: &Branches) -> Picture {
    let participant = branches.known.iter().map(|(transaction, branch)| {
        let tile = match branch {
            Branch::Prepared { writes, .. } => {
                let writes = writes
                    .iter()
                    .map(|(key, value)| assignment(key, Some(value)));
                Tile::new(format!("yes to {}", list(writes))).colour(UNDECIDED)
            }
            Branch::Committed => Tile::new("committed").colour(COMMITTED).settled(true),
            Branch::Aborted => Tile::new("aborted").colour(ABORTED).settled(true),
        };
        tile.note(format!("{transaction:?}"))
    });
    roles.push(("participant", participant.collect()));
    roles.retain(|(_, tiles)| !tiles.is_empty());
    let caption = match (roles.is_empty(), branches.in_doubt().next()) {
        (true, _) => "no transaction",
        (false, Some(_)) => "in doubt",
        (false, None) => "holds no locks",
    };
    let mut picture = Picture::new(caption);
    for (role, tiles) in roles {
        picture = picture.row(role, tiles);
    }
    row_if_any(picture, "values", values(&branches.values))
}
