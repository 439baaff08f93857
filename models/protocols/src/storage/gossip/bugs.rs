//! The seeded bugs of gossip. Each is a mistake, and the property that it must break.
//!
//! Their models drop no message, because one that is obsolete for the correct machine may still
//! affect a buggy one.

use quorate_protocols::storage::gossip::{
    Batch, Cell, Durable, Event, Gossip, Index, Message, Timer,
};
use quorate_protocols::values::clock::{Dot, Vector};

use super::history::{CLIENT_NOT_BACK, EFFECTS_WIN, NOT_BACK};
use super::limits::{Arriving, only};
use super::properties::{
    AT_ONCE, BOUNDED_VIEWS, CONVERGENCE, NO_RESURRECTION, NOTHING_LOST, REPAIRS, SAME_STATE,
    STAYS_RECEIVED, repairs,
};
use super::{
    blind_put, contacts, delete, edit, get, model, partial, partial_views, put, put_own_key,
    siblings, small_batches, tree, tree_and_exchanges,
};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_versions(suite);
    of_spreading(suite);
    of_convergence(suite);
}

fn of_versions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writers = || nodes(2).client([put("A")]).client([put("B")]);
    let deleter = || nodes(2).client([put("A"), delete()]);
    table
        .bug(
            "no-tie-break",
            "of two writes of one time each node keeps the one that it has",
        )
        .changes("settings::is_superseded")
        .on_message(|node, _, message| {
            let time = |cell: &Cell| cell.versions().first().map(|version| version.dot.counter);
            if let Message::Delta(update, _) = message {
                let disk = &node.state.durable;
                update
                    .cells
                    .retain(|(key, new)| time(new) != time(&disk.cell(key)));
            }
        })
        .breaks(SAME_STATE, writers());
    table
        .bug(
            "arrival-wins",
            "the last version to arrive wins, whatever its time",
        )
        .changes("store::take")
        .on_message(|node, from, message| {
            let Message::Delta(update, _) = &*message else {
                return Handling::Pass;
            };
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.durable.cells.extend(update.cells.clone());
            node.state.volatile.index = Index::of(node.machine, &node.state.durable);
            Handling::Ignore
        })
        .breaks(NOTHING_LOST, writers());
    let twice = nodes(2).client([put("A"), put("B")]);
    table
        .bug(
            "counts-own-writes",
            "the time of a write is the number of its node's own writes",
        )
        .changes("store::next_version")
        .after_step(count_own_writes)
        .after_step(rebuild_index)
        .breaks(EFFECTS_WIN, twice.client([get(), put("C")]));
    table
        .bug(
            "no-tombstones",
            "a delete removes the key and leaves no tombstone",
        )
        .changes("on_write")
        .after_step(|node| {
            let cells = &mut node.state.durable.cells;
            cells.retain(|_, cell| cell.values().any(Option::is_some));
        })
        .after_step(rebuild_index)
        .breaks(NO_RESURRECTION, deleter());
    table
        .bug(
            "takes-late-copies",
            "once a tombstone is removed, a late copy of what it deleted is new",
        )
        .changes("store::take")
        .on_message(|node, _, message| {
            if let Message::Delta(update, _) = message {
                let copies = update.cells.iter().cloned().collect();
                node.state.durable.cells.merge_left(&copies);
            }
        })
        .after_step(rebuild_index)
        .breaks(NO_RESURRECTION, deleter())
        .long();
    table
        .bug("nothing-persisted", "nothing is persisted")
        .changes("boot")
        .before_boot(|disk| *disk = Durable::default())
        .breaks(NOT_BACK, nodes(2).crashes(1).client([put("A"), get()]));
    table
        .again("nothing-persisted")
        .named(
            "delete-not-persisted",
            "a node forgets a delete in a crash, so the deleted value can return",
        )
        .breaks(STAYS_RECEIVED, nodes(2).crashes(1).client([delete()]))
        .long();
}

fn of_spreading(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = |count| nodes(count).client([put("A")]);
    let in_a_tree = || nodes(4).client([put("A"), put_own_key("1")]).set(tree);
    let two_keys = nodes(2).client([blind_put("a"), put_own_key("1"), blind_put("b")]);
    table
        .bug(
            "takes-batch-for-all",
            "the first batch of an answer is taken for all of it",
        )
        .changes("repair::on_delta")
        .on_message(|_, _, message| {
            if let Message::Delta(_, batch) = message {
                *batch = Batch::Only;
            }
        })
        .breaks(NOTHING_LOST, two_keys.set(siblings).set(small_batches))
        .long();
    table
        .bug(
            "answers-with-a-majority",
            "a node answers once it has reports from a majority",
        )
        .changes("on_write")
        .after_step(|node| {
            let known = node.state.volatile.sweep.sides.len() + 1;
            if 2 * known <= node.machine.members.ids().len() {
                node.outputs
                    .retain(|output| !matches!(output, Output::Event(_)));
            }
        })
        .breaks(AT_ONCE, writer(3))
        .long();
    table
        .bug(
            "skips-gaps",
            "a push counts for all earlier writes of its origin",
        )
        .changes("tree::on_push")
        .on_message(|_, _, message| {
            if let Message::Push(update) = message {
                update.after = 0;
            }
        })
        .breaks(NOTHING_LOST, in_a_tree())
        .with(contacts(1))
        .long();
    table
        .bug(
            "forwards-last-batch",
            "the last batch of a repair is pushed on as if it were all of it",
        )
        .changes("repair::on_delta")
        .on_message(|_, _, message| {
            if let Message::Delta(_, batch @ Batch::Last) = message {
                *batch = Batch::Only;
            }
        })
        .breaks(NOTHING_LOST, in_a_tree().set(small_batches))
        .with(contacts(1))
        .long();
    table
        .bug(
            "no-lazy-repair",
            "writes that a push has skipped are not fetched",
        )
        .changes("repair::on_gap")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Repair(_))))
        .breaks(REPAIRS, writer(4).set(tree))
        .with(contacts(1))
        .with(repairs)
        .long();
    table
        .bug("no-bypass", "a dead node keeps its place in the tree")
        .changes("tree::bypass")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Bypass(..))))
        .breaks(REPAIRS, writer(4).set(tree))
        .with(contacts(1))
        .with(repairs)
        .long();
    table
        .bug(
            "forgets-losers",
            "a superseded write is passed on as seen, without its successor",
        )
        .changes("store::take")
        .after_step(|node| edit(&mut node.state.durable, |one| one.past = Vector::new()))
        .after_step(rebuild_index)
        .breaks(NOTHING_LOST, writer(3).client([put("B")]))
        .long();
}

fn of_convergence(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = |count| nodes(count).client([put("A")]);
    let two_keys = nodes(3).client([put_own_key("1"), blind_put("a")]);
    let upwards = two_keys.limit(only(Arriving::DigestsAtHigherNodes));
    table
        .bug(
            "never-gives-up",
            "a node waits for the next batch of a dead peer, and asks no other",
        )
        .changes("repair::retry")
        .on_timer(|node, timer| {
            let Timer::Repair(origin) = *timer else {
                return Handling::Pass;
            };
            let begun = node.state.volatile.repairs.clone();
            node.machine
                .on_timer(node.state, Timer::Repair(origin), node.out);
            node.state.volatile.repairs = begun;
            node.out.set_timer(Timer::Repair(origin));
            Handling::Ignore
        })
        .breaks(CONVERGENCE, upwards.set(small_batches))
        .with(contacts(1))
        .long();
    table
        .bug(
            "trusts-reports",
            "a report counts before the writes that it names have arrived",
        )
        .changes("tombstone_sweep::collect")
        .on_message(|_, _, message| {
            if let Message::Report { seen, .. } = message {
                *seen = Vector::new();
            }
        })
        .breaks(CONVERGENCE, writer(2).client([delete()]))
        .long();
    table
        .bug(
            "sweeps-own-only",
            "a node that restarts without tombstones takes no part in a sweep",
        )
        .changes("tombstone_sweep::on_sweep")
        .on_message(|_, _, message| {
            if let Message::Sweep { wanted, .. } = message {
                *wanted = 0;
            }
        })
        .breaks(CONVERGENCE, nodes(2).crashes(1).client([delete()]))
        .long();
    table
        .bug(
            "strays-hidden",
            "a write that came early is in no digest, and its origin dies",
        )
        .changes("exchange::digest")
        .on_message(|_, _, message| {
            if let Message::Digest(digest) = message {
                digest.strays = Map::new();
            }
        })
        .breaks(CONVERGENCE, writer(3).client([put("B")]))
        .with(contacts(2))
        .long();
    table
        .bug(
            "no-visits",
            "a node meets only its partial view, whose members may all die",
        )
        .changes("view::visit")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Visit(_))))
        .breaks(CONVERGENCE, writer(6).set(partial_views))
        .with(partial)
        .long();
    table
        .bug(
            "bypasses-all",
            "a node adopts the children of every child that does not answer",
        )
        .changes("tree::bypass")
        .on_timer(|node, timer| {
            if let Timer::Bypass(child, _) = timer {
                node.state.volatile.bypassed.insert(*child);
            }
        })
        .breaks(BOUNDED_VIEWS, writer(6).set(partial_views))
        .with(partial)
        .long();
}

/// The correct code fails too, if a setting is wrong, if an assumption is false, or if the property
/// is one that gossip does not guarantee.
pub(super) fn add_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let reader = || nodes(2).client([put("A"), get()]);
    table
        .bug(
            "tree-alone",
            "eager push without anti-entropy: nothing reveals the loss of a last write",
        )
        .changes("exchange::schedule_exchange")
        .set(|gossip| gossip.exchange = None)
        .breaks(
            CONVERGENCE,
            nodes(4).client([put("A")]).set(tree_and_exchanges),
        )
        .long();
    table
        .bug(
            "moving-client",
            "a client writes at one node and reads at another",
        )
        .breaks(CLIENT_NOT_BACK, reader());
    let lost = "a disk loses acknowledged writes";
    table
        .bug("lying-disk", lost)
        .breaks(NOT_BACK, reader().crashes(1))
        .with(|model| model.disk(DiskModel::Lying).outside_specification(lost))
        // This property would end the run at the restart, before the client sees the harm.
        .with(|model| model.except(STAYS_RECEIVED))
        .long();
}

/// Makes the index fit a disk that a bug has changed.
fn rebuild_index(node: &mut After<'_, Gossip>) {
    node.state.volatile.index = Index::of(node.machine, &node.state.durable);
}

/// Renumbers the writes of a step, so that they follow only the node's own earlier ones.
fn count_own_writes(node: &mut After<'_, Gossip>) {
    let (me, disk) = (node.machine.me, &mut node.state.durable);
    let mut counter = node.before.durable.seen.get(me);
    for output in node.outputs.iter_mut() {
        if let Output::Event(Event::Done { dot, .. }) = output {
            counter += 1;
            let new = Dot { node: me, counter };
            edit(disk, |version| {
                if version.dot == *dot {
                    version.dot = new;
                }
            });
            *dot = new;
        }
    }
    let others = disk.seen.iter().filter(|(origin, _)| *origin != me);
    disk.seen = others.chain([(me, counter)]).collect();
}
