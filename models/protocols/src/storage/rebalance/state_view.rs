//! Draws a node whose ring changes: the stage of the change that it knows, the replicas of the keys
//! by its ring, its part in choosing the next step, and its database.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::state_view::{list, short};
use quorate_checker::state_view::{Drawn, StateView, Tile, nodes};
use quorate_checker::variant::Variant;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{self, Key};
use quorate_protocols::storage::rebalance::{
    Ballot, Call, Durable, Log, Proposal, Rebalance, Round, Step, Stream, View, Volatile,
};

use crate::storage::database::state_view::{suspicion, with_state};
use crate::storage::state_view::{captioned, fact_about, tally};

/// Returns the function that draws the nodes of a model in which these keys are used.
pub(super) fn of_keys(
    keys: BTreeSet<Key>,
) -> impl Fn(&Drawn<'_, Variant<Rebalance>>) -> StateView + Send + Sync + 'static {
    move |node| of_node(node.machine.machine(), node.durable, node.volatile, &keys)
}

/// The keys that a client request reads or writes.
pub(super) fn keys_of(call: &Call) -> Vec<Key> {
    let Call::Database(call) = call else {
        return Vec::new();
    };
    match call {
        database::Call::Write { writes, .. } => writes.iter().map(|(key, _)| key.clone()).collect(),
        database::Call::Read { key, .. } => vec![key.clone()],
        database::Call::Transact { operation, .. } => vec![operation.key().clone()],
        database::Call::Suspect { .. } => Vec::new(),
    }
}

/// The state view of a node, with the replicas of `keys`. `volatile` is `None` while the node is
/// down.
pub(crate) fn of_node(
    rebalance: &Rebalance,
    durable: &Durable,
    volatile: Option<&Volatile>,
    keys: &BTreeSet<Key>,
) -> StateView {
    let me = rebalance.database.me;
    let view = rebalance.view(durable);
    let step = match view.stage().step {
        Step::Settled => "settled",
        Step::Announced => "announced",
        Step::Switched => "switched",
    };
    let database = volatile.map(|volatile| &volatile.database);
    let mut state_view = captioned([
        Some(format!("epoch {}", view.stage().epoch.0)),
        Some(step.to_owned()),
        role(&view, me).map(str::to_owned),
        volatile.and_then(|volatile| streaming(&volatile.stream)),
        volatile.and_then(|volatile| fact_about("ready", volatile.ready)),
        suspicion(database),
    ]);
    let is_first_member = rebalance.first.members().contains(me);
    match rebalance.log {
        Log::Node(log) if log != me => state_view = state_view.of_kind("store"),
        Log::Node(_) if is_first_member => state_view = state_view.of_kind("store+log"),
        Log::Node(_) => state_view = state_view.of_kind("log"),
        Log::Members => state_view = with_agreement(state_view, durable, volatile),
    }
    state_view = state_view.row_if_any("replicas", replicas(&view, keys));
    with_state(state_view, &durable.database, database)
}

fn role(view: &View, me: NodeId) -> Option<&'static str> {
    match [view.old(), view.next()].map(|ring| ring.members().contains(me)) {
        [false, true] => Some("joining"),
        [true, false] => Some("leaving"),
        [true, true] | [false, false] => None,
    }
}

fn streaming(stream: &Stream) -> Option<String> {
    match stream {
        Stream::Nothing => None,
        Stream::Pulling { complete, .. } => fact_about("streamed from", *complete),
        Stream::Done => Some("stream done".to_owned()),
    }
}

/// A tile for each set of keys with the same replicas, such as `x:{0,1,2}` or `5-keys:{0,1}`.
/// These replicas answer reads. During a change, the note names further nodes that get writes.
fn replicas(view: &View, keys: &BTreeSet<Key>) -> Vec<Tile> {
    let mut groups: BTreeMap<(NodeSet, NodeSet), Vec<&Key>> = BTreeMap::new();
    for key in keys {
        let readers = view.readers(key);
        let further = view.writers(key).all().difference(readers);
        groups.entry((readers, further)).or_default().push(key);
    }
    let tiles = groups.into_iter().map(|((readers, further), keys)| {
        let names = match keys.as_slice() {
            [key] => short(key),
            several => format!("{}-keys", several.len()),
        };
        Tile::new(format!("{names}:{}", nodes(readers)))
            .note(list(further.iter().map(|node| format!("+{node}"))))
            .colour(readers.iter().map(|node| node.0).sum())
            .settled(further.is_empty())
    });
    tiles.collect()
}

/// Adds the state of the Paxos by which the members choose the steps.
fn with_agreement(
    state_view: StateView,
    durable: &Durable,
    volatile: Option<&Volatile>,
) -> StateView {
    let number = |(round, proposer): Ballot| format!("{round}@{proposer}");
    let promised = durable
        .vote
        .promised
        .map(|ballot| Tile::new(number(ballot)));
    let accepted = durable
        .vote
        .accepted
        .map(|(ballot, proposal)| step(proposal).note(number(ballot)));
    let round = volatile
        .and_then(|volatile| volatile.round.as_ref())
        .map(|round| match round {
            Round::Prepare(promised, _) => Tile::new(tally("promises", *promised)),
            Round::Accept(accepted, proposal) => step(*proposal).note(tally("accepts", *accepted)),
        });
    let chosen = durable
        .changes
        .values()
        .map(|proposal| step(Some(*proposal)).settled(true));
    state_view
        .row_if_any("ballot", promised)
        .row_if_any("vote", accepted)
        .row_if_any("proposing", round)
        .row_if_any("chosen", chosen)
}

/// A step that announces a change, such as `join:n3`, or else the next step of the change under
/// way. A join names its rack, unless that is the first.
fn step(proposal: Option<Proposal>) -> Tile {
    match proposal {
        None => Tile::new("next-step"),
        Some(Proposal::Leave { node }) => Tile::new(format!("leave:{node}")).colour(node.0),
        Some(Proposal::Join { node, rack, .. }) => {
            let tile = match rack.0 {
                0 => Tile::new(format!("join:{node}")),
                _ => Tile::new(format!("join:{node}/{rack:?}")),
            };
            tile.colour(node.0.wrapping_add(rack.0))
        }
    }
}
