//! Draws a node of a commit protocol: rows for each role that it plays, with a tile for each
//! transaction. The colour shows the outcome, so that nodes which disagree stand out.
//!
//! Any node can play any role, so the nodes have no kinds. The transaction `n0:1#2` is number 2 of
//! coordinator n0 in its incarnation 1, and the ballot `b3@n0:1` is round 3 of leader n0 in its
//! incarnation 1.

use crate::common::state_view::{GREEN, RED, YELLOW, assignment, list, values};
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_checker::variant::Variant;
use quorate_protocols::commit::paxos_commit::{Ballot, Leading, PaxosCommit, Phase, Values};
use quorate_protocols::commit::two_phase_commit::{Branch, Branches, Commit, Transaction};

/// The state view of a node of two-phase commit. A coordinator first collects votes, and then keeps
/// a commit record until all participants have acknowledged it. An abort leaves no record.
pub(crate) fn of_two_phase_commit(node: &Drawn<'_, Variant<Commit>>) -> StateView {
    let voting = node
        .volatile
        .into_iter()
        .flat_map(|volatile| &volatile.voting)
        .map(|(transaction, voting)| {
            let missing = voting.participants().difference(voting.yes);
            let tile = Tile::new(format!("awaits{}", nodes(missing)));
            tile.note(format!("{transaction:?}")).colour(YELLOW)
        });
    let records = node.durable.commits.keys().map(|transaction| {
        let tile = Tile::new("commit").note(format!("{transaction:?}"));
        tile.colour(GREEN).settled(true)
    });
    let coordinator = ("coordinator", records.chain(voting).collect());
    by_role(vec![coordinator], &node.durable.branches)
}

/// The state view of a node of Paxos Commit: its rows as a leader, and then those as an acceptor.
pub(crate) fn of_paxos_commit(node: &Drawn<'_, Variant<PaxosCommit>>) -> StateView {
    let leading = || {
        node.volatile
            .into_iter()
            .flat_map(|volatile| &volatile.leading)
    };
    let acceptances = &node.durable.acceptances;
    let mut transactions = leading().map(|(id, _)| id).chain(acceptances.keys());
    let first = transactions.next();
    let has_several = transactions.any(|transaction| Some(transaction) != first);
    let note = |transaction: &Transaction, ballot: Ballot| {
        if has_several {
            format!("b{ballot:?}/{transaction:?}")
        } else {
            format!("b{ballot:?}")
        }
    };
    let leads =
        leading().map(|(transaction, lead)| phase(lead).note(note(transaction, lead.ballot)));
    let answers = leading().flat_map(|(_, lead)| answers(lead));
    let promised = acceptances
        .iter()
        .filter(|(_, acceptance)| acceptance.promised != acceptance.accepted)
        .map(|(id, acceptance)| Tile::new(note(id, acceptance.promised)).settled(true));
    let accepted = acceptances
        .iter()
        .filter(|(_, acceptance)| !acceptance.values.instances().is_empty())
        .map(|(id, acceptance)| votes(acceptance.values).note(note(id, acceptance.accepted)));
    let roles = vec![
        ("leads", leads.collect()),
        ("answers", answers.collect()),
        ("promised", promised.collect()),
        ("accepted", accepted.collect()),
    ];
    by_role(roles, &node.durable.branches)
}

/// The phase of a leader. In phase 2 the tile shows the proposal, of which ballot 0 has none.
fn phase(leading: &Leading) -> Tile {
    match &leading.phase {
        Phase::One { .. } => Tile::new("phase-1"),
        Phase::Two { values, .. } if values.instances().is_empty() => Tile::new("collecting"),
        Phase::Two { values, .. } => votes(*values),
        Phase::Overtaken { .. } => Tile::new("overtaken"),
    }
}

/// The promises or the acceptances that a leader has gathered in its present phase.
fn answers(leading: &Leading) -> Vec<Tile> {
    match &leading.phase {
        Phase::One { answered, .. } if answered.is_empty() => Vec::new(),
        Phase::One {
            answered, values, ..
        } => {
            let promises = Tile::new(format!("promised{}", nodes(*answered)));
            let found = (!values.instances().is_empty()).then(|| votes(*values).note("found"));
            [promises].into_iter().chain(found).collect()
        }
        Phase::Two { accepted, .. } => {
            let accepted = accepted.iter();
            let tiles = accepted.map(|(by, values)| votes(*values).note(format!("at-{by}")));
            tiles.collect()
        }
        Phase::Overtaken { .. } => Vec::new(),
    }
}

/// The votes of the participants, such as `yes{1}no{2}`. One vote of no makes the tile red.
fn votes(values: Values) -> Tile {
    let text: Vec<String> = [("yes", values.prepared), ("no", values.aborted)]
        .into_iter()
        .filter(|(_, voters)| !voters.is_empty())
        .map(|(vote, voters)| format!("{vote}{}", nodes(voters)))
        .collect();
    let colour = if values.aborted.is_empty() {
        YELLOW
    } else {
        RED
    };
    Tile::new(text.concat()).colour(colour)
}

/// Draws the `roles` that have tiles, then the node as a participant, and its committed values.
fn by_role(mut roles: Vec<(&str, Vec<Tile>)>, branches: &Branches) -> StateView {
    let participant = branches.known.iter().map(|(transaction, branch)| {
        let tile = match branch {
            Branch::Prepared { writes, .. } => {
                let writes = writes
                    .iter()
                    .map(|(key, value)| assignment(key, Some(value)));
                Tile::new(format!("yes:{}", list(writes))).colour(YELLOW)
            }
            Branch::Committed => Tile::new("committed").colour(GREEN).settled(true),
            Branch::Aborted => Tile::new("aborted").colour(RED).settled(true),
        };
        tile.note(format!("{transaction:?}"))
    });
    let vetoes = branches.vetoed.keys().map(|key| Tile::new(key).colour(RED));
    roles.extend([
        ("participant", participant.collect()),
        ("vetoed", vetoes.collect()),
        ("values", values(&branches.values)),
    ]);
    let is_in_doubt = branches.in_doubt().next().is_some();
    let mut state_view = StateView::new(if is_in_doubt { "in doubt" } else { "" });
    for (role, tiles) in roles {
        state_view = state_view.row_if_any(role, tiles);
    }
    state_view
}
