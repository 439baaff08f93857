//! The seeded bugs of data synchronization. Each is a mistake, and the property that it must break.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::merkle_sync::{Event, Message};

use super::history::NO_RESURRECTION;
use super::properties::{
    CONVERGED, ONE_MAP, STAYS, UNDER_PARTITIONS, model, with_lasting_partitions,
};
use super::{Encoding, SymbolicHash, delete, put, ring};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_comparisons(suite);
    of_storage(suite);
}

fn of_comparisons(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writers = |one, other| nodes(2).client([one]).client([other]);
    table
        .bug(
            "pushes-own-entries-only",
            "an entry is taken only from its writer, so none gets around a cut link",
        )
        .changes("on_message")
        .on_message(|_, from, message| {
            Handling::ignore_if(
                matches!(message, Message::Push { entry, .. } if entry.version.node != from),
            )
        })
        .breaks(UNDER_PARTITIONS, ring())
        .with(with_lasting_partitions)
        .long();
    table
        .bug(
            "skips-other-shapes",
            "a replica ignores a place at which only one of the two trees branches",
        )
        .changes("on_children")
        .on_message(|node, _, message| {
            let branches = |place| node.state.volatile.tree.branches(node.machine.shape, place);
            Handling::ignore_if(match message {
                Message::Offer { place, .. } => branches(*place),
                Message::Children { place, .. } => !branches(*place),
                Message::Compare { .. } | Message::Pull { .. } | Message::Push { .. } => false,
            })
        })
        .breaks(CONVERGED, writers(put("a", "x"), put("b", "y")));
    table
        .bug(
            "fields-joined",
            "digests are taken of the fields of an entry joined by colons",
        )
        .changes("encoded")
        .set(|replica| replica.hasher = SymbolicHash(Encoding::Joined))
        .breaks(ONE_MAP, writers(put("a", "b:c"), put("a:b", "c")));
    table
        .bug("no-writer", "digests leave out the writer of an entry")
        .changes("encoded")
        .set(|replica| replica.hasher = SymbolicHash(Encoding::NoWriter))
        .breaks(ONE_MAP, writers(put("a", "x"), put("a", "x")))
        .long();
    table
        .bug(
            "no-tie-break",
            "of two entries of one time each replica keeps its own",
        )
        .changes("on_message")
        .on_message(|node, _, message| {
            let Message::Push { key, entry } = message else {
                return Handling::Pass;
            };
            let known = node.state.durable.entries.get(key);
            Handling::ignore_if(known.is_some_and(|known| known.version.time >= entry.version.time))
        })
        .breaks(CONVERGED, writers(put("a", "x"), put("a", "y")));
}

fn of_storage(suite: &mut Suite) {
    let mut table = suite.table(model);
    let twice = || nodes(2).client([put("a", "x"), put("a", "y")]);
    table
        .bug(
            "arrival-wins",
            "an entry that arrives replaces the present one, older or newer",
        )
        .changes("on_message")
        .on_message(|node, _, message| {
            if let Message::Push { key, .. } = message {
                node.state.durable.entries.remove(key);
            }
        })
        .breaks(REFINES, twice());
    table
        .again("arrival-wins")
        .named(
            "late-copy-wins",
            "a late copy of an older entry replaces an acknowledged write",
        )
        .breaks(STAYS, twice())
        .long();
    table
        .bug(
            "no-tombstones",
            "a deletion removes the entry and leaves no tombstone",
        )
        .changes("on_call")
        .after_step(|node| {
            // These two events, and nothing else, are the outputs of a client's write.
            if let [
                Output::Event(Event::Stored { key, entry }),
                Output::Event(Event::Done { .. }),
            ] = node.outputs.as_slice()
                && entry.value.is_none()
            {
                node.state.durable.entries.remove(key);
                let tree = &mut node.state.volatile.tree;
                tree.remove(&node.machine.hasher, node.machine.shape, key);
            }
        })
        .breaks(
            NO_RESURRECTION,
            nodes(2).client([put("a", "x"), delete("a")]),
        );
    table
        .bug(
            "clock-not-persisted",
            "the clock begins anew after a restart",
        )
        .changes("boot")
        .before_boot(|disk| disk.time = 0)
        .breaks(REFINES, twice().crashes(1))
        .long();
    let lost = "a disk loses acknowledged writes";
    table
        .bug("lying-disk", "a disk forgets a write that it acknowledged")
        .breaks(STAYS, nodes(2).crashes(1).client([put("a", "x")]))
        .with(|model| model.disk(DiskModel::Lying).outside_specification(lost))
        .long();
}
