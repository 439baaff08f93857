//! The models whose machines come from [`Gossip::new`], as those of `quorate serve` do.
//!
//! Sizes are scaled down to keep the models small. The number of members is such a size: a model
//! with partial views has few members, but takes the settings of a cluster of [`LARGE`] members.
//! Every timer fires in `from-boot`. The other models hold some timers back until faults end, and
//! their verdicts name them.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness. An *exchange* is one round of anti-entropy between two
//! nodes. *Sweeps* over a tree, and *polls* if the sweeps stall, find the *stable* logical time, up
//! to which all members have seen all writes. Tombstones up to that time are removed.

use quorate_checker::check::Table;
use quorate_checker::prefix::{N0, N1, N2, N3, client_calls, deliver, fire, pattern};
use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::gossip::client::Request;
use quorate_protocols::storage::gossip::{
    Call, Digest, Gossip, Message, Timer, Update, VALUE_BYTES_MAX,
};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::group::Group;

use super::limits::{Arriving, Limits, only};
use super::properties::{
    self, COEXIST, COLLECTED, CONVERGENCE, FREED, SPREADS, call, with_bounded_views,
    with_crashed_origin, with_lasting_partitions, with_missed_push,
};
use super::{
    GossipBounds, Model, blind_put, delete, get, late_exchanges, put, put_own_key, reduced,
    small_batches, write,
};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;

/// The size of the smallest cluster in which each node has only a partial view of the members.
const LARGE: usize = 65;

/// Two members that give up on a peer after one retry.
fn two() -> GossipBounds {
    nodes(2).set(|gossip: &mut Gossip| gossip.retries_max = 1)
}

/// Three members with two blocks in their digest, and one key in a batch.
fn three() -> GossipBounds {
    let bounds = nodes(3).set(small_batches);
    bounds.set(|gossip| (gossip.block_size, gossip.retries_max) = (2, 1))
}

/// Members with partial views. Among four, each has the next two in its view, and exchanges with
/// the remaining one only when it visits. Among eight, the trees have three levels, so that a node
/// has two children to bypass.
fn partial(count: usize) -> GossipBounds {
    nodes(count).set(|gossip: &mut Gossip| {
        let large = Gossip::new(gossip.me, Group::first(LARGE));
        *gossip = Gossip {
            members: gossip.members.clone(),
            radix: 2,
            retries_max: 0,
            // A node may bypass one silent child in the tree, instead of the server's four.
            bypassed_max: large.bypassed_max / 4,
            ..large
        };
    })
}

/// A script that reaches the limits: seventeen concurrent puts of one key, puts of four other keys,
/// then a put that replaces the concurrent values, and a delete. Each value is as long as possible.
fn many_writes() -> Vec<Call> {
    let long = |letter: char| letter.to_string().repeat(VALUE_BYTES_MAX);
    let siblings = ('a'..='q').map(|letter| blind_put(&long(letter)));
    let others = ('1'..='4').map(|key| write(&key.to_string(), &long(key), None));
    let script = siblings.chain(others).chain([put(&long('A')), delete()]);
    let numbered = script.zip(0..);
    numbered.map(|(request, id)| call(id, request)).collect()
}

fn model(bounds: &GossipBounds) -> Model {
    let model = with_bounded_views(properties::model(bounds, Gossip::new))
        .fires_only_in_fair_suffix("polls", |timer| *timer == Timer::Overdue);
    match bounds.limits.arriving {
        Arriving::Nothing => model
            .except(SPREADS)
            .except(COLLECTED)
            .never(kind!(deliver Message::Push, Update)),
        // Only polls remove tombstones before the fair suffix.
        Arriving::AdjacentPolls => model
            .fires_only_in_fair_suffix("visits, sweeps, repairs and bypasses", |timer| {
                !matches!(timer, Timer::Gossip(_) | Timer::Overdue)
            })
            .except(COEXIST),
        Arriving::Anything | Arriving::DigestsAtFirstNode | Arriving::DigestsAtHigherNodes => model,
    }
}

/// Replaces the property of convergence by one that is cheaper in a large model: only the node
/// `may_fail` may stay down. The fair suffix may fire up to `timers` timers.
fn recovers_despite(model: Model, timers: u32, may_fail: NodeId) -> Model {
    properties::recovers(model.except(CONVERGENCE), timers, 1, may_fail.into())
}

fn only_writes(model: Model) -> Model {
    model.fires_only_in_fair_suffix("all timers", |_| true)
}

fn without_sweeps(model: Model) -> Model {
    model
        .fires_only_in_fair_suffix("exchanges, visits, sweeps and polls", |timer| {
            matches!(
                timer,
                Timer::Gossip(_) | Timer::Visit(_) | Timer::Sweep | Timer::Overdue
            )
        })
        .except(COLLECTED)
}

/// For a model in which no two values are concurrent.
fn without_siblings(model: Model) -> Model {
    model.except(COEXIST)
}

/// Requires liveness under permanent partitions, with time limits that suit members with full
/// views.
fn under_partitions(model: Model) -> Model {
    with_lasting_partitions(model, Duration::from_secs(3), Duration::from_secs(10))
}

/// Adds the model that begins at boot, and in which pushes, exchanges, repairs, sweeps and polls
/// all race.
pub(super) fn add_from_boot(suite: &mut Suite) {
    table(suite)
        .holds("from-boot", two().client_at(N0, [put("A"), delete()]))
        .about("every timer fires")
        .with(|model| with_missed_push(without_siblings(model.fires_all_timers())))
        .by_subsumption()
        .long();
}

pub(super) fn add(suite: &mut Suite) {
    let alone = nodes(1).client_at(N0, [put("A"), get(), delete(), get()]);
    suite
        .table(model)
        .about("deployed settings")
        .holds("deployed-alone", alone.crashes(1))
        .with(|model| without_siblings(model.except(SPREADS)));
    with_sweeps(suite);
    with_polls(suite);
    at_the_limits(suite);
    with_partial_views(suite);
    bugs(suite);
}

fn table(suite: &mut Suite) -> Table<'_, Gossip, Request, Limits, Model> {
    let table = suite.table(|bounds| reduced(model(bounds), bounds));
    table.about("deployed settings")
}

fn with_sweeps(suite: &mut Suite) {
    let mut table = table(suite);
    let deleter = |bounds: GossipBounds| bounds.client_at(N0, [put("A"), delete()]);
    table
        .holds("deployed-two", deleter(two()).client_at(N1, [put("B")]))
        .by_subsumption()
        .long();
    let reader = two().crashes(1).client_at(N0, [delete(), get()]);
    table
        .holds("deployed-crash", reader.client_at(N1, [put("B")]))
        .about("exchanges wait for the fair suffix")
        .with(|model| with_crashed_origin(without_siblings(late_exchanges(model))))
        .by_subsumption()
        .long();
    let writer = three().client_at(N0, [put("A")]);
    table
        .holds("deployed-three", writer.client_at(N1, [put("B")]))
        .by_subsumption()
        .long();
    table
        .holds("deployed-sweep", three().client_at(N0, [delete()]))
        .about("exchanges wait for the fair suffix; then any partition lasts")
        .with(|model| without_siblings(under_partitions(late_exchanges(model))));
    table
        .holds("deployed-partition", deleter(three()).crashes(1))
        .about("timers wait for the fair suffix; then any partition lasts")
        .with(|model| without_siblings(under_partitions(only_writes(model))).except(COLLECTED));
    let cut_off = deleter(partial(4)).limit(only(Arriving::Nothing));
    table
        .holds("deployed-partial-partition", cut_off)
        .about("the writes spread, and the tombstone is removed, while any partition lasts")
        .with(|model| {
            let model = without_siblings(only_writes(model));
            with_lasting_partitions(model, Duration::from_secs(5), Duration::from_secs(45))
        });
}

/// Polls race with a delete at n0, and with a put at `writer`.
fn polling(bounds: GossipBounds, writer: NodeId) -> GossipBounds {
    let race = bounds
        .client_at(N0, [delete()])
        .client_at(writer, [put("B")]);
    race.limit(only(Arriving::AdjacentPolls))
}

fn with_polls(suite: &mut Suite) {
    let mut table = table(suite);
    table
        .holds("deployed-polls-crash", polling(two(), N1).crashes(1))
        .with(|model| with_crashed_origin(model.never(kind!(deliver Message::Digest, Digest))))
        .by_subsumption();
    table
        .holds("deployed-polls-relayed", polling(three(), N2))
        .about("the acknowledgements of the delete are passed on while the put is on its way")
        .with(|model| {
            model
                .never(kind!(call Call::Put))
                .never(kind!(call Call::Delete))
                .never(kind!(deliver Message::Summary))
                .except(COLLECTED)
                .sometimes("polls make a time stable everywhere", |state| {
                    let mut nodes = state.running();
                    nodes.all(|(_, node)| node.volatile.sweep.stable > 0)
                })
                .begins_after(
                    "n0 deletes and n2 puts, all pushes arrive but that of the put at n0, and \
                     all three begin to poll",
                    &[
                        client_calls(0, N0),
                        client_calls(1, N2),
                        deliver(N0, N1, pattern!(Message::Push(..))),
                        deliver(N2, N1, pattern!(Message::Push(..))),
                        deliver(N0, N2, pattern!(Message::Push(..))),
                        fire(N0, pattern!(Timer::Overdue)),
                        fire(N1, pattern!(Timer::Overdue)),
                        fire(N2, pattern!(Timer::Overdue)),
                    ],
                )
        })
        .by_subsumption()
        .long();
}

fn at_the_limits(suite: &mut Suite) {
    let mut table = table(suite);
    let three_keys = two().client_at(N0, [put_own_key("1"), put("A"), put_own_key("2")]);
    table
        .holds("deployed-batches", three_keys.set(small_batches))
        .about("gaps are repaired; exchanges wait for the fair suffix")
        .with(|model| without_siblings(late_exchanges(model)));
    table
        .holds("deployed-limits", two().limit(only(Arriving::Nothing)))
        .about("a client writes the longest values and too many siblings, which are fetched later")
        .with(|model| only_writes(model.client_at(N0, many_writes())));
    let large = nodes(43).client_at(N0, [delete()]);
    table
        .holds("deployed-forty-three", large.limit(only(Arriving::Nothing)))
        .about("nothing is scaled down; the delete spreads, and is swept, in the fair suffix")
        .with(|model| recovers_despite(without_siblings(only_writes(model)), 3_000, NodeId(6)));
}

fn with_partial_views(suite: &mut Suite) {
    let mut table = table(suite);
    let deep_tree = partial(8).client_at(N0, [put("A"), put("B")]);
    table
        .holds(
            "deployed-partial-bypass",
            deep_tree.limit(only(Arriving::Nothing)),
        )
        .about("the origin has more silent children than it may bypass")
        .with(|model| recovers_despite(without_siblings(without_sweeps(model)), 300, NodeId(4)));
    let writer = || partial(4).client_at(N0, [put("A")]);
    let deleter = writer().client_at(N3, [put("B"), delete()]);
    table
        .holds("deployed-partial", deleter.crashes(1))
        .about("the puts are concurrent; exchanges and sweeps wait for the fair suffix")
        .with(|model| {
            without_sweeps(model)
                .never(kind!(call Call::Put))
                .begins_after(
                    "n0 and n3 put, the put of n0 reaches n1, and that of n3 reaches all",
                    &[
                        client_calls(0, N0),
                        client_calls(1, N3),
                        deliver(N0, N1, pattern!(Message::Push(..))),
                        deliver(N3, N1, pattern!(Message::Push(..))),
                        deliver(N1, N3, pattern!(Message::Ack(..))),
                        deliver(N1, N2, pattern!(Message::Push(..))),
                        deliver(N3, N0, pattern!(Message::Push(..))),
                    ],
                )
        });
    table
        .holds("deployed-partial-race", writer().client_at(N3, [delete()]))
        .about("exchanges wait for the fair suffix")
        .with(|model| without_siblings(late_exchanges(model)))
        .by_subsumption()
        .deep();
}

fn bugs(suite: &mut Suite) {
    let mut table = suite.table(model);
    let race = two().client_at(N0, [delete()]).client_at(N1, [put("B")]);
    table
        .again("trusts-reports")
        .named(
            "stable-too-early",
            "a time is stable before a write of that time has arrived",
        )
        .breaks(REFINES, race)
        .with(late_exchanges)
        .long();
    table
        .bug(
            "sweeps-by-tree-alone",
            "acknowledgements travel only along one tree, so one cut link keeps all tombstones",
        )
        .changes("tombstone_poll::begin_polling")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Overdue))
        .breaks(FREED, three().client_at(N0, [delete()]))
        .with(|model| under_partitions(only_writes(model)))
        .long();
    table
        .bug(
            "serves-own-writes-only",
            "a node passes on no write of another origin in an exchange",
        )
        .changes("repair::on_fetch")
        .on_message(|node, _, message| {
            Handling::ignore_if(
                matches!(message, Message::Fetch { after, .. } if after.node != node.machine.me),
            )
        })
        .breaks(SERVES_WHILE_PARTITION, three().client_at(N0, [put("A")]))
        .with(|model| under_partitions(only_writes(model)).except(CONVERGENCE))
        .long();
    table
        .bug(
            "trusts-tallies",
            "a member counts as closed before its writes have arrived",
        )
        .changes("tombstone_poll::on_tally")
        .on_message(|_, _, message| {
            if let Message::Tally { written, .. } = message {
                *written = Vector::new();
            }
        })
        .breaks(REFINES, polling(two(), N1))
        .long();
}
