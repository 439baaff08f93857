//! The worlds (finite models) that check `automerge`: two of its data types, and its sync protocol.

mod document;
mod map;
mod sync;
mod text;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{self, AnyOrder, Causal};
use quorate_hosting::replicas::Replicas;

use crate::common::protocol;

const SYNCED: &str = "both nodes get every write";

fn texts(delivery: Delivery, edits: u8) -> Replicas<text::Text> {
    use text::Edit::{Delete, Insert};
    Replicas::new(2, delivery).edits(edits, [Insert(0), Insert(1), Delete(0)])
}

fn maps(delivery: Delivery, edits: u8) -> Replicas<map::Map> {
    use map::Edit::{Delete, Increment, Put};
    Replicas::new(2, delivery).edits(edits, [Put, Increment, Delete])
}

fn peers(keys: &str) -> Cluster<sync::Glue> {
    Cluster::new(2, sync::Glue).client(keys.chars())
}

/// The protocol has no timers, so the nodes must agree as soon as their messages have arrived.
fn sync_world(
    name: &str,
    cluster: Cluster<sync::Glue>,
    keys: &'static str,
    resets: u8,
) -> LibraryWorld<sync::Glue> {
    cluster
        .world(name)
        .network(Network::Ordered { resets })
        .link_capacity(16)
        .recovers(SYNCED, Duration::from_secs(1), move |state| {
            views(state).all(|(_, view)| view == keys)
        })
        .sometimes(
            "both nodes have every write after all faults",
            move |state| {
                let has_no_faults_left =
                    state.adversary.resets == 0 && state.adversary.crashes == 0;
                has_no_faults_left && views(state).filter(|(_, view)| *view == keys).count() == 2
            },
        )
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            let world = texts(AnyOrder, 3).world("text");
            world.describe("A text: two replicas, and three edits in any order.")
        }),
        Check::holds(|| {
            let world = maps(AnyOrder, 3).world("map");
            world.describe("A key with a counter: two replicas, and three edits in any order.")
        })
        .deep(),
        Check::holds(|| {
            sync_world(
                "sync-reset",
                peers("a").notices_broken_connections(),
                "a",
                1,
            )
            .describe("Sync: a write at either node. Both are told of a reset.")
        }),
        Check::holds(|| {
            sync_world(
                "sync-crash",
                peers("a").notices_broken_connections(),
                "a",
                0,
            )
            .crashes(0..2, 1)
            .describe("Sync: a write and a crash, each at either node. The other is told.")
        }),
        Check::holds(|| {
            let world = texts(Causal, 2).merges(1).world("text-merges");
            world.describe("A text: two replicas, two edits in causal order, and a merge.")
        }),
        Check::holds(|| {
            sync_world(
                "sync-two-writes",
                peers("ab").notices_broken_connections(),
                "ab",
                1,
            )
            .describe("As `sync-reset`, with two writes.")
        })
        .deep(),
    ];
    let violations = vec![Check::violates(SYNCED, || {
        sync_world("sync-not-told", peers("a"), "a", 1)
            .describe("Seeded into `sync-reset`: the nodes are not told.")
    })];
    protocol(
        "automerge",
        "The crate automerge 0.12.0.",
        worlds,
        violations,
    )
}
