//! Models, properties and seeded bugs of [`quorate_protocols::storage::gossip`].
//!
//! A write is *pushed* along a spanning tree that is rooted at the node that made it, and a node
//! *bypasses* a child that does not acknowledge. Nodes also compare digests in periodic *exchanges*
//! (anti-entropy). A node with a *partial view* exchanges mostly with a few members, and now and
//! then *visits* any other.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness.
//!
//! The first model begins at boot, and every timer of its two members fires. The others reach
//! further by turning a mechanism off, or by leaving some timers to the fair suffix.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::gossip::client::Request;
use quorate_protocols::storage::gossip::{
    Cell, Conflicts, Durable, Exchange, Gossip, Timer, Value,
};
use quorate_protocols::values::clock::{Vector, Version};
use quorate_protocols::values::group::Group;

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod limits;
mod obsolete;
mod properties;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::SimulatedGossip;

use crate::common::prelude::*;
use history::{CLIENT_NOT_BACK, History};
use limits::{Arriving, Limits, only};
use properties::{repairs, with_bounded_views, with_crashed_origin, with_divergence};

/// The key that the history observes.
const KEY: &str = "x";

type Model = ClusterModel<Variant<Gossip>, History>;
type GossipBounds = Bounds<Gossip, Request, Limits>;

/// Gossip, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "gossip: every node answers at once, and all converge";
    let mut suite = Suite::named("gossip", summary)
        .source("src/protocols/src/storage/gossip.rs")
        .keywords(&["anti-entropy", "epidemic", "eventual consistency", "CRDT"]);
    deployed::add_from_boot(&mut suite);
    exchange_models(&mut suite);
    tree_models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    bugs::add_assumptions(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn write(key: &str, value: &str, context: Option<Vector>) -> Request {
    let (key, value) = (key.into(), value.into());
    Request::Put {
        key,
        value,
        context,
    }
}

/// A put that overwrites the current values of its node.
fn put(value: &str) -> Request {
    write(KEY, value, None)
}

/// A put that overwrites nothing.
fn blind_put(value: &str) -> Request {
    write(KEY, value, Some(Vector::new()))
}

/// A put under a key of the same name.
fn put_own_key(value: &str) -> Request {
    write(value, value, None)
}

fn get() -> Request {
    Request::Get { key: KEY.into() }
}

fn delete() -> Request {
    let (key, context) = (KEY.into(), None);
    Request::Delete { key, context }
}

/// The machine from which rows begin: the last writer wins, and writes spread only by exchanges
/// that push.
fn plain(me: NodeId, members: Group) -> Gossip {
    Gossip {
        conflicts: Conflicts::LastWriterWins,
        exchange: Some(Exchange::Push),
        batch_max: 8,
        block_size: 4,
        radix: 2,
        is_eager: false,
        retries_max: 0,
        has_polls: false,
        ..Gossip::new(me, members)
    }
}

fn exchange(exchange: Exchange) -> impl Fn(&mut Gossip) {
    move |gossip| gossip.exchange = Some(exchange)
}

fn siblings(gossip: &mut Gossip) {
    gossip.conflicts = Conflicts::Siblings;
}

fn small_batches(gossip: &mut Gossip) {
    gossip.batch_max = 1;
}

/// Pushes along trees, and no exchanges. Among four nodes, each pushes its writes to two others, so
/// one node is two hops away: in the tree of n0, n3 is a child of n2.
fn tree(gossip: &mut Gossip) {
    (gossip.is_eager, gossip.exchange) = (true, None);
}

fn tree_and_exchanges(gossip: &mut Gossip) {
    (gossip.is_eager, gossip.exchange) = (true, Some(Exchange::PushPull));
}

/// Among six nodes on a ring, each view has the nodes 1, 2 and 4 positions ahead, so only visits
/// link opposite nodes.
fn partial_views(gossip: &mut Gossip) {
    tree_and_exchanges(gossip);
    (gossip.is_partial, gossip.bypassed_max) = (true, 1);
}

fn model(bounds: &GossipBounds) -> Model {
    properties::model(bounds, plain)
}

/// Adds the reduction that assumes the correct machine, and removes the property that gossip does
/// not guarantee.
fn reduced(model: Model, bounds: &GossipBounds) -> Model {
    obsolete::dropped(model, bounds.limits.arriving).except(CLIENT_NOT_BACK)
}

/// Restricts clients to the first `count` nodes.
fn contacts(count: usize) -> impl Fn(Model) -> Model {
    move |model| model.contacts(NodeSet::first(count))
}

/// Postpones anti-entropy until the fair suffix, so that writes first travel only along the trees.
fn late_exchanges(model: Model) -> Model {
    model.fires_only_in_fair_suffix("exchanges, visits and polls", |timer| {
        matches!(timer, Timer::Gossip(_) | Timer::Visit(_) | Timer::Overdue)
    })
}

/// Completes a model with [`partial_views`].
fn partial(model: Model) -> Model {
    with_bounded_views(late_exchanges(contacts(1)(model)))
}

/// Applies `change` to every version on the disk.
fn edit(durable: &mut Durable, change: impl Fn(&mut Version<Value>)) {
    let edited = |cell: &Cell| {
        let mut versions = cell.versions().to_vec();
        versions.iter_mut().for_each(&change);
        Cell::try_from(versions).unwrap_or_default()
    };
    let cells = durable.cells.iter();
    durable.cells = cells
        .map(|(key, cell)| (key.clone(), edited(cell)))
        .collect();
}

fn exchange_models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds), bounds));
    let writer = |count| nodes(count).client([put("A")]);
    let deleter = || nodes(2).client([put("A"), delete()]);

    let isolated = writer(3).partitions(vec![Partition::Isolate(NodeId(0))], 1);
    table
        .holds("three-partition", isolated)
        .about("calls at n0, which the partition isolates")
        .with(contacts(1))
        .with(with_divergence)
        .for_playground();
    table.holds("two-writers", writer(2).client([put("B")]));
    table
        .holds("three-writers", writer(3).client([put("B")]))
        .about("calls at n0 or n1")
        .with(contacts(2))
        .by_subsumption()
        .long();
    let star = writer(3)
        .client([delete()])
        .set(exchange(Exchange::PushPull));
    table
        .holds(
            "star-delete",
            star.limit(only(Arriving::DigestsAtFirstNode)),
        )
        .by_subsumption()
        .deep();
    table
        .holds(
            "crash",
            nodes(2).crashes(1).client([put("A"), delete(), get()]),
        )
        .with(with_crashed_origin)
        .by_subsumption();
    let pulling = deleter().set(exchange(Exchange::Pull));
    table
        .holds("pull", pulling.client([put("B")]))
        .by_subsumption()
        .long();
    table
        .holds("eager", deleter().set(tree_and_exchanges))
        .by_subsumption();
    let two_keys = nodes(2).client([blind_put("a"), put_own_key("1"), blind_put("b")]);
    table.holds("small-batches", two_keys.set(siblings).set(small_batches));
    let two_keys = nodes(3).client([put_own_key("1"), put("A")]);
    let upwards = two_keys.limit(only(Arriving::DigestsAtHigherNodes));
    table
        .holds("three-batches", upwards.set(small_batches))
        .about("calls at n0")
        .with(contacts(1))
        .long();
}

fn tree_models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds), bounds));
    let two_keys = || nodes(4).client([put("A"), put_own_key("1")]);
    table
        .holds("tree", two_keys().crashes(1).set(tree))
        .about("calls at n0")
        .with(contacts(1))
        .with(repairs)
        .long();
    table
        .holds(
            "tree-batches",
            two_keys().set(tree_and_exchanges).set(small_batches),
        )
        .about("calls at n0; exchanges wait for the fair suffix")
        .with(contacts(1))
        .with(late_exchanges);
    let writer = nodes(4).client([put("A")]).set(tree_and_exchanges);
    table
        .holds("tree-partition", writer.partitions(Partition::all(4), 1))
        .about("exchanges wait for the fair suffix")
        .with(|model| with_divergence(late_exchanges(model)));
    let blind = nodes(4).client([blind_put("a"), blind_put("b")]).set(tree);
    table
        .holds(
            "tree-siblings",
            blind.set(siblings).set(|gossip| gossip.retries_max = 1),
        )
        .about("calls at n0, which overwrite nothing")
        .with(contacts(1))
        .with(repairs);
    table
        .holds("partial", nodes(6).client([put("A")]).set(partial_views))
        .about("calls at n0; all nodes but two may stay down")
        .with(partial);
}

/// Checks that dropping obsolete messages is sound, and that it is refuted where it is wrong.
fn reductions(suite: &mut Suite) {
    let obsolete = SoundnessCheck::obsolete;
    let writer = |count| nodes(count).client([put("A")]);
    let deleter = || nodes(2).client([delete()]);

    let mut table = suite.table(|bounds| reduced(model(bounds), bounds));
    table
        .sound(
            obsolete,
            "obsolete put and delete",
            nodes(2).client([put("A"), delete()]),
        )
        .with(|model| model.fires_only_in_fair_suffix("sweeps", |timer| *timer == Timer::Sweep));
    table
        .sound(obsolete, "obsolete sweeps", deleter())
        .with(contacts(1));
    table.sound(obsolete, "obsolete with a crash", writer(2).crashes(1));
    let both_ways = writer(2).set(exchange(Exchange::PushPull));
    table.sound(obsolete, "obsolete push and pull", both_ways);
    table
        .sound(obsolete, "obsolete pushes", writer(4).set(tree))
        .with(contacts(1));
    let two_keys = nodes(2).client([put_own_key("1"), blind_put("a")]);
    let strays = two_keys.set(siblings).set(small_batches);
    table
        .sound(obsolete, "obsolete batches and strays", strays)
        .with(contacts(1));
    // A node with this bug can learn from any answer, however late.
    let late_copies = deleter().with_bug(table.seeded("takes-late-copies"));
    table
        .sound(obsolete, "late copies are obsolete", late_copies)
        .with(contacts(1))
        .with(|model| model.except(REFINES))
        .refuted();
}
