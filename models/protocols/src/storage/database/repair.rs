//! Repair without reads: hints, anti-entropy, siblings, batches, and the garbage collection of
//! tombstones.

use quorate_protocols::storage::database::{
    Conflicts, Database, Durable, Hints, Level, Message, Timer, Tombstones,
};
use quorate_protocols::values::ring::{self, Member, Rack, Ring};

use super::bugs::Bug;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{
    CONCURRENT_STAY, CONVERGE, DELETED_STAYS, HINTED, MONOTONIC, ONE_VERSION, PLACEMENT,
    RETURN_ONCE, SWEPT_STAYS, View, WHOLE, has_collected, has_half_a_batch, have_converged,
    have_newest, nothing_comes_back, stamps_kept, stamps_sent,
};
use super::script::Op::{Delete, Read, Write, WriteBothKeys};
use super::script::Script;
use super::{
    Cluster, Contacts, History, KEY, LEVEL_ONE, Model, NO_READ_REPAIR, ROUNDS, SLOPPY, clients,
    model,
};
use crate::common::prelude::*;

/// A cluster in which only anti-entropy repairs replicas.
const ANTI_ENTROPY: Cluster = Cluster {
    anti_entropy: true,
    ..LEVEL_ONE
};

/// A cluster in which only hints repair replicas, until the hints expire.
const HINTS: Cluster = Cluster {
    hints: Hints::Kept { max: 2 },
    ..LEVEL_ONE
};

/// A cluster that keeps concurrent writes as siblings.
const SIBLINGS: Cluster = Cluster {
    coordinators: 0,
    conflicts: Conflicts::Siblings,
    ..ANTI_ENTROPY
};

/// Two replicas that collect tombstones. Clients call a third node.
pub(super) const COLLECTED: Cluster = Cluster {
    replicas: 2,
    coordinators: 1,
    anti_entropy: true,
    tombstones: Tombstones::Collected,
    ..NO_READ_REPAIR
};

/// Two replicas that collect tombstones without anti-entropy. Clients call one of them.
const COLLECTED_ALONE: Cluster = Cluster {
    coordinators: 0,
    anti_entropy: false,
    ..COLLECTED
};

/// A model in which replicas must converge.
fn repairing(name: &str, cluster: Cluster, ops: &[Script], make: Make<'_, Database>) -> Model {
    clients(name, cluster, ops, History::default(), make)
        .always_one_value(ONE_VERSION, stamps_kept, stamps_sent)
        .recovers(CONVERGE, ROUNDS, move |snapshot| {
            nobody_waits(snapshot.clients) && have_converged(snapshot, cluster)
        })
        .sometimes("replicas differ", move |snapshot| {
            !have_converged(snapshot, cluster)
        })
        .sometimes(
            "a write is at one replica alone, and returned",
            move |snapshot| {
                let has_it = |(_, durable): &(NodeId, &Durable)| !durable.table.cells.is_empty();
                snapshot.ghost.acknowledged().is_some()
                    && snapshot.durable_states().filter(has_it).count() == 1
            },
        )
}

/// A model in which hints alone must bring every write to all replicas. A hint is a write that its
/// coordinator keeps for the replicas that missed it. No hint expires until faults end.
fn hinted(name: &str, ops: &[Script], make: Make<'_, Database>) -> Model {
    clients(name, HINTS, ops, History::default(), make)
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violations.of(RETURN_ONCE)
        })
        .recovers(HINTED, ROUNDS, move |snapshot| {
            nobody_waits(snapshot.clients) && have_newest(snapshot, HINTS)
        })
        .fires_only_in_fair_suffix("the expiry of hints", |timer| *timer == Timer::Expire)
        .sometimes("a hint is all that is left of a call", |snapshot| {
            snapshot.running().any(|(_, state)| {
                state.volatile.pending.is_empty() && !state.durable.hints.is_empty()
            })
        })
}

/// A model with one batch over two keys, and one crash. Each key has one replica, and the client
/// calls a third node.
fn batches(name: &str, make: Make<'_, Database>) -> Model {
    let member = |node, key: &str| {
        let tokens = vec![ring::Token::of(key.as_bytes())];
        let rack = Rack(0);
        (NodeId(node), Member { rack, tokens })
    };
    let ring = Ring::new(1, [member(0, KEY), member(1, "y")]).expect("each key has its replica");
    let cluster = Cluster {
        replicas: 2,
        coordinators: 1,
        ..LEVEL_ONE
    };
    let on_ring = |database| {
        make(Database {
            placement: ring.clone().into(),
            ..database
        })
    };
    clients(
        name,
        cluster,
        &[&[WriteBothKeys("a")]],
        History::default(),
        &on_ring,
    )
    .always(of_nodes(PLACEMENT), |nodes| {
        let keys = [&[KEY] as &[&str], &["y"], &[]];
        nodes.iter().zip(keys).all(|(node, keys)| {
            let mut cells = node
                .durable()
                .into_iter()
                .flat_map(|durable| durable.table.cells.keys());
            cells.all(|key| keys.contains(&key.as_str()))
        })
    })
    .recovers(WHOLE, ROUNDS, |snapshot| {
        nobody_waits(snapshot.clients) && !has_half_a_batch(snapshot)
    })
    .sometimes(
        "half of a batch is there, and its call is forgotten",
        |snapshot| has_half_a_batch(snapshot) && nobody_waits(snapshot.clients),
    )
    .crashes(cluster.nodes(), 1)
    // A retry only repeats messages that are already in the network.
    .never(kind!(fire Timer::Retry))
    .never(kind!(fire Timer::Deliver))
}

/// A model with one batch whose hint is dropped as soon as anti-entropy can finish it. The key `x`
/// is at the coordinator n0 and at n1 and n2, and `y` is at all nodes but n0.
fn unhinted_batches(name: &str) -> Model {
    let [x, y] = [KEY, "y"].map(|key| ring::Token::of(key.as_bytes()).0);
    let members = (0..).zip([x, y, y + 1, y + 2]).map(|(node, token)| {
        let tokens = vec![ring::Token(token)];
        let rack = Rack(0);
        (NodeId(node), Member { rack, tokens })
    });
    let ring = Ring::new(3, members).expect("each key has its replicas");
    let cluster = Cluster {
        replicas: 4,
        coordinators: 0,
        contacts: Contacts::Own,
        ..ANTI_ENTROPY
    };
    let on_ring = |database| {
        Variant::correct(Database {
            placement: ring.clone().into(),
            ..database
        })
    };
    let is_partial = |snapshot: &View<'_>| {
        let disks = snapshot.durable_states();
        let copies: usize = disks.map(|(_, disk)| disk.table.cells.len()).sum();
        (1..6).contains(&copies)
    };
    let ops: &[Script] = &[&[WriteBothKeys("a")]];
    clients(name, cluster, ops, History::default(), &on_ring)
        .recovers(WHOLE, ROUNDS, move |snapshot| {
            nobody_waits(snapshot.clients) && !is_partial(snapshot)
        })
        .sometimes("part of a batch is there, and no hint", move |snapshot| {
            let mut disks = snapshot.durable_states();
            is_partial(snapshot) && disks.all(|(_, disk)| disk.hints.is_empty())
        })
        .crashes(NodeSet::first(1), 1)
        .fires_only_in_fair_suffix("anti-entropy", |timer| matches!(timer, Timer::Compare(_)))
        // A retry only repeats messages that are already in the network.
        .never(kind!(fire Timer::Retry))
        .never(kind!(fire Timer::Deliver))
}

/// A model of two concurrent writes.
fn concurrent(name: &str, conflicts: Conflicts) -> Model {
    let cluster = Cluster {
        conflicts,
        ..SIBLINGS
    };
    let shows_both = move |durable: &Durable| {
        let mut values = durable.table.cell(KEY).values();
        values.sort_unstable();
        values == ["A", "B"]
    };
    clients(
        name,
        cluster,
        &[&[Write("A")], &[Write("B")]],
        History::default(),
        &Variant::correct,
    )
    .recovers(CONCURRENT_STAY, ROUNDS, move |snapshot| {
        nobody_waits(snapshot.clients)
            && snapshot
                .durable_states()
                .all(|(_, durable)| shows_both(durable))
    })
    .fires_only_in_fair_suffix("all", |_| true)
    .sometimes(
        "a replica has one of two writes that returned",
        move |snapshot| {
            let all_returned = snapshot.clients.iter().all(|client| client.next == 1);
            let has_one = |durable: &Durable| durable.table.cell(KEY).values().len() == 1;
            all_returned
                && snapshot
                    .durable_states()
                    .any(|(_, durable)| has_one(durable))
        },
    )
}

/// A model with deletes, which checks that a deleted value never comes back.
fn deleting(name: &str, cluster: Cluster, ops: &[Script], make: Make<'_, Database>) -> Model {
    model(name, cluster, ops, make)
        .except(MONOTONIC)
        .except("a read finds a write")
        .except("a read finds a write that has not returned")
        .always(observed(DELETED_STAYS), |seen| {
            !seen.ghost.violations.of(DELETED_STAYS)
        })
        .always(of_nodes(SWEPT_STAYS), nothing_comes_back)
        .sometimes("a tombstone is gone", has_collected)
}

/// A model of replicas that collect tombstones. Clients call one of them.
fn collecting(name: &str, cluster: Cluster, ops: &[Script]) -> Model {
    deleting(name, cluster, ops, &Variant::correct)
        .contacts(NodeSet::first(1))
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

pub(super) fn models() -> Vec<Check> {
    let mut all = repair_models();
    all.extend(cell_models());
    all
}

fn repair_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            repairing(
                "anti-entropy",
                ANTI_ENTROPY,
                &[&[Write("A")], &[Write("B")]],
                &Variant::correct,
            )
            .describe("two writes at level ONE, one crash of any node, and anti-entropy alone")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            .fires_only_in_fair_suffix("all", |_| true)
            .crashes(ANTI_ENTROPY.nodes(), 1)
            .never(kind!(deliver Message::Compare))
            .never(kind!(deliver Message::Entries))
        }),
        Check::holds(|| {
            hinted("hints", &[&[Write("A")], &[Write("B")]], &Variant::correct)
                .describe("two writes at level ONE, one crash of any node, and hints alone")
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .crashes(HINTS.nodes(), 1)
                // A retry only repeats messages that are already in the network.
                .never(kind!(fire Timer::Retry))
                .never(kind!(fire Timer::Deliver))
        }),
        Check::holds(|| {
            let repaired = Cluster {
                anti_entropy: true,
                ..SLOPPY
            };
            repairing(
                "sloppy-healed",
                repaired,
                &[&[Write("A")], &[Write("B")]],
                &Variant::correct,
            )
            .describe("two writes with sloppy quorums, and then hints and anti-entropy")
            .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
            .fires_only_in_fair_suffix("all but retries", |timer| !matches!(timer, Timer::Retry(_)))
        }),
    ]
}

fn cell_models() -> Vec<Check> {
    let tombstones = |name, cluster, ops: Script| {
        // A retry only repeats messages that are already in the network.
        collecting(name, cluster, &[ops]).never(kind!(fire Timer::Retry))
    };
    let three = Cluster {
        replicas: 3,
        collections_max: 1,
        ..COLLECTED_ALONE
    };
    vec![
        Check::holds_by_subsumption(move || {
            let compared = Cluster {
                anti_entropy: true,
                ..COLLECTED_ALONE
            };
            tombstones("tombstones", compared, &[Write("A"), Delete, Read]).describe(
                "a client writes, deletes and reads, while two replicas repair and collect",
            )
        }),
        Check::holds_by_subsumption(move || {
            tombstones(
                "tombstones-of-three-read",
                three,
                &[Write("A"), Delete, Read],
            )
            .describe("a client writes, deletes and reads, while three replicas collect once")
        }),
        Check::holds(|| {
            batches("batches", &Variant::correct)
                .describe("a batch of two keys with one replica each, and one crash of any node")
        }),
        Check::holds(|| {
            unhinted_batches("batches-without-room")
                .describe("a batch on four nodes, whose coordinator has no room for hints")
        }),
        Check::holds(|| {
            concurrent("siblings", Conflicts::Siblings)
                .describe("two concurrent writes, called at replicas")
                .never(kind!(deliver Message::Compare))
                .never(kind!(deliver Message::Entries))
                // At level ONE the coordinator's own copy is enough, and there are no hints, so
                // nobody waits for an acknowledgement.
                .never(kind!(deliver Message::Written))
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(HINTED, || {
            let make = with(Bug::HintsOnlyOnTimeout);
            hinted("hints-only-on-timeout", &[&[Write("A")]], &make)
                .describe("a hint is kept only from the first timeout on")
                .crashes(HINTS.nodes(), 1)
        }),
        Check::violates(WHOLE, || {
            batches("batch-logged-late", &with(Bug::HintsOnlyOnTimeout))
                .describe("a batch is kept only from the first timeout on")
        }),
        Check::violates(WHOLE, || {
            batches("batch-hint-dropped-early", &with(Bug::HintDroppedEarly))
                .describe("the hint of a batch is dropped at its first acknowledgement")
        }),
        Check::violates(DELETED_STAYS, || {
            let kept = Cluster {
                coordinators: 1,
                ..NO_READ_REPAIR
            };
            deleting(
                "no-tombstones",
                kept,
                &[&[Write("A"), Delete, Read]],
                &with(Bug::NoTombstones),
            )
            .describe("a delete removes the key")
        }),
        Check::violates(DELETED_STAYS, || {
            let levels = Cluster {
                write: Level::One,
                read: Level::All,
                ..COLLECTED
            };
            let make = with(Bug::CollectedByTime);
            deleting(
                "collected-by-time",
                levels,
                &[&[Write("A"), Delete, Read]],
                &make,
            )
            .describe("tombstones go after a while, whichever replicas have them")
        }),
        Check::violates(DELETED_STAYS, || {
            let make = with(Bug::CollectedWithoutFence);
            deleting(
                "collected-without-fence",
                COLLECTED_ALONE,
                &[&[Write("A"), Delete, Read]],
                &make,
            )
            .describe(
                "tombstones go when all replicas have them, though an older write is under way",
            )
            .contacts(NodeSet::first(1))
        }),
        Check::violates(SWEPT_STAYS, || {
            let make = with(Bug::FenceIgnored);
            deleting(
                "fence-ignored",
                COLLECTED_ALONE,
                &[&[Write("A"), Delete]],
                &make,
            )
            .describe("a replica stores writes that are older than its fence")
            .contacts(NodeSet::first(1))
        }),
        Check::violates(CONCURRENT_STAY, || {
            concurrent("last-writer-wins", Conflicts::LastWriterWins)
                .describe("the last writer wins, and the other concurrent write is lost")
        }),
        Check::violates(CONVERGE, || {
            repairing(
                "no-hints-no-repair",
                LEVEL_ONE,
                &[&[Write("A")]],
                &Variant::correct,
            )
            .describe("there are neither hints nor repair")
            .fires_only_in_fair_suffix("all", |_| true)
        }),
        Check::violates(CONVERGE, || {
            repairing("hints-alone", HINTS, &[&[Write("A")]], &Variant::correct)
                .describe("hints alone repair, and they expire")
                .fires_only_in_fair_suffix("all but the expiry of hints", |timer| {
                    *timer != Timer::Expire
                })
        }),
    ]
}

pub(super) fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![SoundnessCheck::obsolete(
        "obsolete with collected tombstones",
        || collecting("", COLLECTED_ALONE, &[&[Write("A"), Delete]]),
    )]
}
