//! PBFT: the tree of digests depends only on the state, and a checkpoint or a transfer costs what
//! has changed. The tests count bytes, and measure no time.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_machine::{Durable as _, Input, NodeId};
use quorate_models::consensus::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Call, Digest, Durable, Entry, Keys, Message, Node, PAGE_BYTES_MAX, Path, Pbft, Service,
    Signature, Sizes, StateTree, Statement, TRANSFER_BYTES, Watermarks,
};
use quorate_protocols::values::kv::{Operation, Record, Reply, RequestId};
use quorate_simulation::{Simulation, Speed, encoded_bytes, ms};
use serde::Serialize;

use super::replicas::put;
use crate::harness::give;

const PRIMARY: NodeId = NodeId(0);
const LAGGARD: NodeId = NodeId(3);

/// A write changes a value, adds a session and expires another. Each of the three has a page, and
/// less than a page of digests above it. Ordering the write takes less than one more page.
const WRITE_BYTES_MAX: usize = 7 * PAGE_BYTES_MAX;

thread_local! {
    static HASHED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Keys that add to [`HASHED_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CountingKeys(Symbolic);

impl Keys for CountingKeys {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        HASHED_BYTES.set(HASHED_BYTES.get() + encoded_bytes(value));
        self.0.digest(value)
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        self.0.sign(statement)
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        self.0.verify(by, statement, signature)
    }
}

/// Four replicas that take a checkpoint after each write.
struct Store(Simulation<Pbft<CountingKeys>>);

impl Store {
    fn new(key_count: u64, page_bytes_max: usize, transfer_bytes: usize) -> Self {
        let mut durable = Durable::default();
        for key in 0..key_count {
            put(key, 100).execute(&mut durable.service.values);
        }
        Self::with_disk(&durable, page_bytes_max, transfer_bytes)
    }

    fn with_disk(durable: &Durable, page_bytes_max: usize, transfer_bytes: usize) -> Self {
        let watermarks = Watermarks {
            interval: 1,
            window: 2,
        };
        let speed = Speed {
            round_trip: ms(2),
            flush: ms(0),
        };
        let mut simulation = Simulation::new([], speed, 0);
        for me in (0..4).map(NodeId) {
            let machine = Pbft {
                page_bytes_max,
                transfer_bytes,
                batch_requests_max: 1,
                clients_max: 3,
                ..Pbft::new(me, Sizes::of(4), watermarks, CountingKeys(Symbolic::Of(me)))
            };
            simulation.start(me, machine, durable.clone());
        }
        Self(simulation)
    }

    /// A store with the sizes of a deployment, after its first checkpoint.
    fn deployed(key_count: u64) -> Self {
        let mut store = Self::new(key_count, PAGE_BYTES_MAX, TRANSFER_BYTES);
        store.write(put(0, 99));
        store
    }

    fn durable(&self, node: NodeId) -> &Durable {
        &self.0.members[&node].state.durable
    }

    /// Each write has a new client, so that old sessions expire.
    fn write(&mut self, operation: Operation) {
        let since = self.durable(PRIMARY).service.executed.0;
        let request_id = RequestId {
            since,
            ..RequestId::new(since, 1)
        };
        self.0.submit(PRIMARY, |call_id| Call {
            call_id,
            request_id,
            operation,
        });
        self.0.run_for(ms(10));
        assert_eq!(self.durable(PRIMARY).low().0, since + 1);
    }

    fn bytes_sent_to_laggard(&self) -> usize {
        self.0
            .sent
            .iter()
            .flatten()
            .filter(|(_, to, _)| *to == LAGGARD)
            .map(|(.., message)| encoded_bytes(message))
            .sum()
    }

    fn restart_laggard_from(&mut self, disk: Durable) {
        let machine = self.0.members[&LAGGARD].machine.clone();
        self.0.crash(LAGGARD);
        self.0.start(LAGGARD, machine, disk);
    }

    /// Reconnects the laggard, makes one more write, and waits until the laggard has caught up.
    fn catch_up(&mut self) {
        self.0.heal();
        self.write(put(0, 98));
        // If a round was lost during the partition, the laggard asks again only after a timeout.
        let fetch_ms = self.0.members[&LAGGARD].machine.timeouts.fetch_ms;
        self.0.run_for(ms(500) + fetch_ms * ms(1));
        assert!(self.durable(LAGGARD).snapshots == self.durable(PRIMARY).snapshots);
    }
}

/// Encodes the changes from `old` to `new` as a journal does, decodes them, and applies them.
fn replayed(mut old: Durable, new: &Durable) -> Durable {
    let journal = postcard::to_vec(&new.changes_since(&old)).unwrap();
    for change in postcard::from_bytes::<Vec<_>>(&journal).unwrap() {
        old.apply(change);
    }
    old
}

#[test]
fn a_checkpoint_hashes_and_journals_only_what_has_changed() {
    for key_count in [1_000, 30_000] {
        let mut store = Store::deployed(key_count);
        // The first checkpoint after a restart is no exception.
        store.restart_laggard_from(replayed(Durable::default(), store.durable(LAGGARD)));
        for key in (0..key_count).step_by(331).take(10) {
            let before = store.durable(PRIMARY).clone();
            HASHED_BYTES.set(0);
            store.write(put(key, 101));
            let hashed = HASHED_BYTES.get() / store.0.members.len();
            assert!((1..WRITE_BYTES_MAX).contains(&hashed), "{hashed} bytes");
            let journalled = encoded_bytes(&store.durable(PRIMARY).changes_since(&before));
            assert!(journalled < WRITE_BYTES_MAX, "{journalled} bytes");
        }
    }
}

#[test]
fn a_restarted_replica_fetches_and_hashes_only_what_differs() {
    let mut store = Store::deployed(10_000);
    store.0.isolate(LAGGARD);
    let missed = [1_111, 4_444, 7_777];
    for key in missed {
        store.write(put(key, 101));
    }
    store.0.restart(LAGGARD);
    store.0.sent = Some(Vec::new());
    HASHED_BYTES.set(0);
    store.catch_up();
    let received = store.bytes_sent_to_laggard();
    let bytes_max = (missed.len() + 1) * WRITE_BYTES_MAX;
    assert!(received < bytes_max, "{received} bytes");
    // The laggard hashes each node on arrival and for its own tree. The others hash the last write.
    assert!(HASHED_BYTES.get() < 2 * bytes_max + 3 * WRITE_BYTES_MAX);
}

/// Each write adds a session and expires another, which moves the long pages beside them.
#[test]
fn a_long_value_is_not_hashed_or_sent_again_when_its_neighbours_change() {
    const LONG_BYTES: usize = 100_000;
    let mut durable = Durable::default();
    for key in 1..=12 {
        put(key, LONG_BYTES).execute(&mut durable.service.values);
    }
    let mut store = Store::with_disk(&durable, PAGE_BYTES_MAX, TRANSFER_BYTES);
    store.write(put(0, 1));
    for _ in 0..5 {
        store.0.sent = Some(Vec::new());
        HASHED_BYTES.set(0);
        store.0.isolate(LAGGARD);
        (0..3).for_each(|_| store.write(put(0, 1)));
        store.catch_up();
        let received = store.bytes_sent_to_laggard();
        assert!(received < LONG_BYTES, "{received} bytes");
        let hashed = HASHED_BYTES.get();
        assert!(hashed < LONG_BYTES, "{hashed} bytes");
    }
}

#[test]
fn a_source_builds_no_node_twice_and_none_that_the_receiver_has() {
    let mut store = Store::deployed(1_000);
    let stable = |store: &Store| store.durable(PRIMARY).stable.as_ref().unwrap().checkpoint;
    let base = stable(&store);
    store.0.isolate(LAGGARD);
    let next_round = Message::Fetch {
        checkpoint: base,
        base: None,
        wanted: Vec::new(),
    };
    store.0.inject(LAGGARD, PRIMARY, next_round);
    store.write(put(0, 1));
    let source = &store.0.members[&PRIMARY];
    let is_answered = |paths: &[&[u8]]| {
        let message = Message::Fetch {
            checkpoint: stable(&store),
            base: Some(base),
            wanted: paths.iter().map(|path| Path(path.to_vec())).collect(),
        };
        let input = Input::Message {
            from: LAGGARD,
            message,
        };
        !give(&source.machine, &mut source.state.clone(), input).is_empty()
    };
    assert!(is_answered(&[&[0], &[1], &[2], &[3]]));
    assert!(!is_answered(&[&[3], &[2], &[1], &[0]]), "out of order");
    assert!(!is_answered(&[&[], &[]]), "repeated");
    assert!(!is_answered(&[&[], &[0]]), "nested");
    // The write has changed too few entries to touch all four children of the root.
    assert!((0..4).any(|digit| !is_answered(&[&[digit]])), "unchanged");
}

#[test]
fn a_transfer_removes_a_stray_session_from_memory_and_from_the_journal() {
    // The first state is a single short page, which is sent without a turn of a source.
    for key_count in [0, 100] {
        let mut store = Store::deployed(key_count);
        let mut diverged = store.durable(LAGGARD).clone();
        let stray = Record {
            serial: 1,
            digest: put(0, 1).digest(),
            reply: Reply::Forgotten,
            moment: 1_000,
        };
        diverged.service.sessions.insert((LAGGARD, 77), stray);
        store.restart_laggard_from(diverged.clone());
        store.write(put(0, 1));
        store.0.isolate(LAGGARD);
        (0..3).for_each(|_| store.write(put(0, 1)));
        store.catch_up();
        let healed = store.durable(LAGGARD);
        assert!(replayed(diverged, healed) == *healed);
    }
}

#[test]
fn a_compacted_journal_has_each_entry_once_and_recovers_it_once() {
    let mut store = Store::deployed(1_000);
    // Without the votes of the others, the laggard keeps all its snapshots.
    store
        .0
        .lose(|_, to, message| to == LAGGARD && matches!(message, Message::Checkpoint(_)));
    (0..2).for_each(|_| store.write(put(0, 1)));
    let durable = store.durable(LAGGARD);
    assert_eq!(durable.snapshots.len(), 3);
    let journalled = encoded_bytes(&durable.changes_since(&Durable::default()));
    assert!(journalled < encoded_bytes(&durable.service) + 2 * WRITE_BYTES_MAX);

    store.restart_laggard_from(replayed(Durable::default(), durable));
    let state = &store.0.members[&LAGGARD].state;
    let current = &state.durable.service.values;
    let snapshots = state
        .durable
        .snapshots
        .values()
        .map(|snapshot| &snapshot.service);
    for service in snapshots.chain(state.volatile.trees.values().map(StateTree::service)) {
        let copied: usize = service
            .values
            .iter()
            .filter(|(name, value)| {
                current
                    .get(*name)
                    .is_none_or(|held| held.as_ptr() != value.as_ptr())
            })
            .map(|(_, value)| value.len())
            .sum();
        assert!(copied < WRITE_BYTES_MAX, "{copied} bytes");
    }
}

/// The client tries many keys, and keeps those that fall into the same 64th of the tree.
#[test]
fn keys_that_are_chosen_for_their_positions_make_no_large_page() {
    let tree_of = |keys: &[String]| {
        let mut service = Service::default();
        for key in keys {
            service.values.insert(key.clone(), "v".repeat(300));
        }
        StateTree::of(&Symbolic::Checked, service, None, PAGE_BYTES_MAX)
    };
    let tried: Vec<String> = (0..5_000).map(|key| key.to_string()).collect();
    let mut chosen = Vec::new();
    for part in tree_of(&tried).parts(None) {
        if let Node::Page(entries) = part.node
            && part.path.0.starts_with(&[0, 0, 0])
        {
            chosen.extend(entries.into_iter().filter_map(|entry| match entry {
                Entry::Value(key, _) => Some(key),
                Entry::Session(..) => None,
            }));
        }
    }
    let sizes: Vec<usize> = tree_of(&chosen)
        .parts(None)
        .map(|part| encoded_bytes(&part.node))
        .collect();
    assert!(sizes.iter().sum::<usize>() > 5 * PAGE_BYTES_MAX);
    assert!(sizes.iter().all(|bytes| *bytes <= PAGE_BYTES_MAX));
}

fn writes() -> impl Strategy<Value = Vec<Operation>> {
    let write = prop_oneof![
        (0_u64..20, prop::sample::select(vec![1, 50, 500]))
            .prop_map(|(key, bytes)| put(key, bytes)),
        (0_u64..20).prop_map(|key| Operation::Delete {
            key: key.to_string()
        }),
    ];
    vec(write, 1..25)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The writes split, join and empty pages, both before and after the laggard's last checkpoint.
    #[test]
    fn execution_transfer_and_restart_lead_to_the_same_tree(
        key_count in 0_u64..20,
        page_bytes_max in 0_usize..800,
        transfer_bytes in 1_usize..1_500,
        shared in writes(),
        missed in writes(),
    ) {
        let mut store = Store::new(key_count, page_bytes_max, transfer_bytes);
        for write in shared {
            store.write(write);
        }
        store.0.isolate(LAGGARD);
        for write in missed {
            store.write(write);
        }
        store.catch_up();
        store.0.restart(NodeId(1));
        let service = store.durable(PRIMARY).service.clone();
        let from_scratch = StateTree::of(&Symbolic::Checked, service, None, page_bytes_max);
        for member in store.0.members.values() {
            prop_assert!(member.state.volatile.trees.values().eq([&from_scratch]));
        }
    }
}
