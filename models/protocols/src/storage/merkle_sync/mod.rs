//! The model of data synchronization, [`quorate_protocols::storage::merkle_sync`].
//!
//! A *comparison* is one round of anti-entropy, in which two replicas compare their Merkle trees.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::merkle_sync::{Call, Sync, Timeouts};
use quorate_protocols::values::merkle::keyed::{Place, Shape};

mod abstraction;
mod bugs;
mod history;
mod script;
mod state_view;
mod symbolic_hash;

use abstraction::refinement;
use bugs::Bug;
use history::History;

use crate::common::prelude::*;
use script::Op::{Delete, Put};
use script::{Op, Script};
pub use symbolic_hash::{Encoding, SymbolicHash};

pub const CONVERGED: Property = Property {
    name: "converged",
    meaning: "Once faults end, all replicas become equal.",
};
pub const NO_RESURRECTION: Property = Property {
    name: "no resurrection",
    meaning: "A deleted key does not return unless it is written again.",
};
pub const STAYS: Property = Property {
    name: "acknowledged writes stay",
    meaning: "Once a replica has stored an entry, its disk has that entry or a newer one.",
};
pub const ONE_MAP: Property = Property {
    name: "one digest, one map",
    meaning: "Replicas whose Merkle trees have roots with the same digest are equal.",
};
const UNDER_PARTITIONS: Property = Property {
    name: "converges while a partition lasts",
    meaning: "While a partition lasts, the replicas that are still connected by a path become \
              equal.",
};

type Replica = Variant<Sync<SymbolicHash>>;
type Model = ClusterModel<Replica, History>;

/// Replicas in a line, each of which begins comparisons with the next one.
#[derive(Clone, Copy)]
struct Line {
    count: usize,
    /// The number of keys that a tree node holds before it branches.
    bucket_max: u32,
    encoding: Encoding,
    /// True if the last replica begins comparisons with the first.
    is_ring: bool,
}

const TWO: Line = Line {
    count: 2,
    bucket_max: 1,
    encoding: Encoding::Fields,
    is_ring: false,
};
const THREE: Line = Line { count: 3, ..TWO };

impl Line {
    fn machine(self, me: NodeId) -> Sync<SymbolicHash> {
        let fan_bits = 1;
        let bucket_max = self.bucket_max;
        let members = NodeSet::first(self.count).iter();
        let is_wrapped = self.is_ring && me.0 + 1 == self.count as u64;
        let next = if is_wrapped { 0 } else { me.0 + 1 };
        Sync {
            me,
            peers: members.filter(|peer| peer.0 == next).collect(),
            shape: Shape {
                fan_bits,
                bucket_max,
            },
            hasher: SymbolicHash(self.encoding),
            timeouts: Timeouts::DEFAULT,
        }
    }
}

/// Translates a script into the requests of one client.
fn script(writes: Script, call_ids: &mut impl Iterator<Item = u64>) -> Vec<Call> {
    let call = |(write, call_id): (&Op, u64)| {
        let (key, value) = match *write {
            Put(key, value) => (key, Some(value.to_owned())),
            Delete(key) => (key, None),
        };
        let key = key.to_owned();
        Call::Put {
            call_id,
            key,
            value,
        }
    };
    writes.iter().zip(call_ids).map(call).collect()
}

/// The maximum number of timers that may fire between the last fault and convergence. A line of
/// three replicas needs two comparisons of each pair, and an interrupted comparison begins again.
const ROUNDS: u32 = 8;

/// A model with every property.
fn model(name: &str, line: Line, clients: &[Script], make: Make<'_, Sync<SymbolicHash>>) -> Model {
    let replicas = NodeSet::first(line.count)
        .iter()
        .map(|me| make(line.machine(me)));
    let mut model = ClusterModel::new(name, replicas.collect(), History::default())
        .state_view(state_view::draw);
    let mut call_ids = 0..;
    for writes in clients {
        model = model.client(script(writes, &mut call_ids));
    }
    let Sync { hasher, shape, .. } = line.machine(NodeId(0));
    model
        .refines(refinement())
        .random_calls(|draw| {
            // The symbolic hash function maps keys to only four positions, and the protocol assumes
            // that keys are spread over them.
            let keys = &["a", "b", "c", "d"][..=draw.shape.any_index(4)];
            let key = draw.rng.any_of(keys).to_owned();
            let call_id = draw.id;
            if draw.rng.one_in(4) {
                return Call::Get { call_id, key };
            }
            Call::Put {
                call_id,
                key,
                value: draw
                    .rng
                    .any_of(&[Some("x"), Some("y"), None])
                    .map(str::to_owned),
            }
        })
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(NO_RESURRECTION), |seen| {
            !seen.ghost.violations.of(NO_RESURRECTION)
        })
        .always(STAYS, stored_entries_stay)
        // `of_nodes`: the property reads only the nodes.
        .always(of_nodes(ONE_MAP), move |nodes| {
            let states = || nodes.iter().filter_map(|node| node.up());
            let digest = |state: &State<Replica>| {
                let tree = &state.volatile.tree;
                tree.digest(&hasher, shape, Place::ROOT)
            };
            states().all(|state| {
                let mut others = states().filter(|other| digest(other) == digest(state));
                others.all(|other| other.durable.entries == state.durable.entries)
            })
        })
        .recovers_with(CONVERGED, ROUNDS, all_are_equal, |suffix| {
            // Only the replicas at the ends may stay down, since any other would cut the line.
            let ends = NodeSet::from_iter([0, line.count as u64 - 1].map(NodeId));
            suffix
                .without_history()
                .despite_if_any(line.count - 2, ends)
        })
        .sometimes("everyone has all that was written", move |snapshot| {
            snapshot.ghost.writes > 1
                && snapshot.running().count() == line.count
                && all_are_equal(snapshot)
        })
}

fn all_are_equal(snapshot: &Snapshot<'_, Replica, History>) -> bool {
    let entries: Vec<_> = snapshot
        .running()
        .map(|(_, state)| &state.durable.entries)
        .collect();
    entries.windows(2).all(|pair| pair[0] == pair[1])
}

fn stored_entries_stay(snapshot: &Snapshot<'_, Replica, History>) -> bool {
    let mut stored = snapshot.ghost.stored.iter();
    stored.all(|((node, key), version)| {
        let durable = snapshot.node(*node).and_then(|node| node.durable());
        let entry = durable.and_then(|durable| durable.entries.get(key));
        entry.is_some_and(|entry| entry.version >= *version)
    })
}

/// The typical effect of a crash, which each model that is named after one must reach.
const UNSHARED_ENTRY: &str = "a replica crashes with an entry that no other replica has";

fn has_unshared_entry(snapshot: &Snapshot<'_, Replica, History>) -> bool {
    crashed(snapshot)
        .flat_map(|(_, durable)| durable.entries.iter())
        .any(|(key, entry)| {
            snapshot
                .running()
                .all(|(_, state)| state.durable.entries.get(key) != Some(entry))
        })
}

/// Adds one partition that cuts a link of the line, and requires that the link's ends diverge.
fn with_partition(model: Model) -> Model {
    let links = [(NodeId(0), NodeId(1)), (NodeId(1), NodeId(2))];
    let mut partitions = Partition::all(3);
    // The ends of the line exchange no messages, so a partition between them alone blocks none.
    partitions.retain(|partition| {
        links
            .iter()
            .any(|(one, next)| !partition.connects(*one, *next))
    });
    sometimes_partitioned(
        model.partitions(partitions, 1),
        "neighbours on both sides of a partition hold different values",
        move |snapshot, partition| {
            let value = |id| {
                let durable = snapshot.node(id)?.durable()?;
                durable.entries.get("a")?.value.as_ref()
            };
            links.iter().any(|&(one, next)| {
                let values = value(one).zip(value(next));
                !partition.connects(one, next)
                    && values.is_some_and(|(ours, theirs)| ours != theirs)
            })
        },
    )
}

fn correct(name: &str, line: Line, clients: &[Script]) -> Model {
    model(name, line, clients, &Variant::correct)
}

/// Three replicas in a ring, and a client that writes and deletes at the first. Liveness is checked
/// under each permanent partition.
fn under_partitions(name: &str, make: Make<'_, Sync<SymbolicHash>>) -> Model {
    let all = NodeSet::first(3);
    let ring = Line {
        is_ring: true,
        ..THREE
    };
    let agree = move |snapshot: &Snapshot<'_, Replica, History>, partition: &Partition| {
        // Among three nodes, a node with one working link reaches a majority. So `with_majority`
        // gives the nodes that are still connected.
        let joined = partition.with_majority(all);
        let nodes = snapshot.running().filter(|(id, _)| joined.contains(*id));
        let entries: Vec<_> = nodes.map(|(_, state)| &state.durable.entries).collect();
        entries.windows(2).all(|pair| pair[0] == pair[1])
    };
    model(name, ring, &[&[Put("a", "x"), Delete("a")]], make)
        .contacts(NodeSet::first(1))
        .tolerates_partitions(
            UNDER_PARTITIONS,
            Duration::from_secs(1),
            Partition::partial(all),
            agree,
            |suffix, _| suffix.without_history(),
        )
}

/// A model of two replicas with a seeded bug.
fn buggy(bug: Bug, clients: &[Script]) -> Model {
    model(&name_of(bug), TWO, clients, &with(bug))
}

/// Data synchronization, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: bugs(),
        ..Suite::named(
            "merkle_sync",
            "data synchronization: replicas find their differences by a tree of digests",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let mut all = models_of_two();
    all.extend(larger_models());
    all
}

fn models_of_two() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(
                "deletes",
                TWO,
                &[&[Put("a", "x"), Delete("a")], &[Put("a", "y")]],
            )
            .describe("two replicas; one client writes and deletes a key, another writes it")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "more-shapes",
                TWO,
                &[&[Put("a", "x"), Put("b", "x")], &[Put("c", "y")]],
            )
            .describe("two replicas with trees of different shapes; two clients write three keys")
        }),
        Check::holds_by_subsumption(|| {
            let wide = Line {
                bucket_max: 2,
                ..TWO
            };
            correct(
                "wide",
                wide,
                &[&[Put("a", "x"), Put("b", "x")], &[Put("c", "y")]],
            )
            .describe("two replicas whose trees branch at three keys; two clients write three")
        }),
        Check::holds(|| {
            correct("shapes-crash", TWO, &[&[Put("a", "x"), Put("b", "x")]])
                .describe("two replicas, one crash of any; one client writes two keys")
                .crashes(NodeSet::first(2), 1)
                .sometimes(UNSHARED_ENTRY, has_unshared_entry)
        }),
    ]
}

fn larger_models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let model = correct(
                "three-partition",
                THREE,
                &[&[Put("a", "x")], &[Put("a", "y")]],
            )
            .describe(
                "three replicas in a line, one partition that cuts it; two clients write one key",
            );
            with_partition(model)
        }),
        Check::holds_by_subsumption(|| {
            correct("three-crash", THREE, &[&[Put("a", "x")], &[Put("a", "y")]])
                .describe("three replicas in a line, one crash of any; two clients write one key")
                .crashes(NodeSet::first(3), 1)
                .sometimes(UNSHARED_ENTRY, has_unshared_entry)
        }),
        Check::holds_by_subsumption(|| {
            under_partitions("ring", &Variant::correct).describe(
                "three replicas in a ring; a client writes and deletes, and a partition lasts",
            )
        }),
        Check::holds_by_subsumption(|| {
            correct("three-keys", THREE, &[&[Put("a", "x"), Put("b", "y")]])
                .describe("three replicas in a line; one client writes two keys")
        }),
    ]
}

fn bugs() -> Vec<Check> {
    let mut all = comparison_bugs();
    all.extend(storage_bugs());
    all
}

fn comparison_bugs() -> Vec<Check> {
    let encoded = |encoding, name: &str, clients: &[Script]| {
        model(name, Line { encoding, ..TWO }, clients, &Variant::correct).compared_with(model(
            name,
            TWO,
            clients,
            &Variant::correct,
        ))
    };
    vec![
        Check::violates(UNDER_PARTITIONS, || {
            under_partitions("pushes-own-entries-only", &with(Bug::PushesOwnEntriesOnly))
                .describe("an entry is taken only from its writer, so none gets around a cut link")
        }),
        Check::violates(CONVERGED, || {
            buggy(Bug::SkipOtherShapes, &[&[Put("a", "x")], &[Put("b", "y")]])
                .named("skips-other-shapes")
                .describe("a replica ignores a place at which only one of the two trees branches")
        }),
        Check::violates(ONE_MAP, move || {
            encoded(
                Encoding::Joined,
                "fields-joined",
                &[&[Put("a", "b:c")], &[Put("a:b", "c")]],
            )
            .describe("digests are taken of the fields of an entry joined by colons")
        }),
        Check::violates(ONE_MAP, move || {
            encoded(
                Encoding::NoWriter,
                "no-writer",
                &[&[Put("a", "x")], &[Put("a", "x")]],
            )
            .describe("digests leave out the writer of an entry")
        }),
        Check::violates(CONVERGED, || {
            buggy(Bug::NoTieBreak, &[&[Put("a", "x")], &[Put("a", "y")]])
                .describe("of two entries of one time each replica keeps its own")
        }),
    ]
}

fn storage_bugs() -> Vec<Check> {
    vec![
        Check::violates(REFINES, || {
            buggy(Bug::ArrivalWins, &[&[Put("a", "x"), Put("a", "y")]])
                .describe("an entry that arrives replaces the present one, older or newer")
        }),
        Check::violates(NO_RESURRECTION, || {
            buggy(Bug::NoTombstones, &[&[Put("a", "x"), Delete("a")]])
                .describe("a deletion removes the entry and leaves no tombstone")
        }),
        Check::violates(REFINES, || {
            buggy(Bug::ClockNotPersisted, &[&[Put("a", "x"), Put("a", "y")]])
                .describe("the clock begins anew after a restart")
                .crashes(NodeSet::first(2), 1)
        }),
        Check::violates(STAYS, || {
            model("lying-disk", TWO, &[&[Put("a", "x")]], &Variant::correct)
                .describe("a disk forgets a write that it acknowledged")
                .crashes(NodeSet::first(2), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses acknowledged writes")
        }),
    ]
}
