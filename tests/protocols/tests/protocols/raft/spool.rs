//! A follower with a real journal gets chunks of competing snapshots, and crashes. All spools
//! compare as equal, so no model checks them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use quorate_journal::{Identity, Journal, Start};
use quorate_machine::{
    Coins, Durable as _, Input, Machine, NodeId, Output, State, Step, boot, handle, step,
};
use quorate_protocols::consensus::raft::{
    Application, Change, Chunk, Command, Durable, Entry, Index, KeyPlace, KeyValues, Message,
    Operation, Piece, Position, Raft, RequestId, Rest, Snapshot, Store, Term, Timer,
};
use quorate_workspace_tests::memory_disk::MemoryDisk;

const ME: NodeId = NodeId(0);

/// The entry at `index` of the committed log, which all leaders share.
fn entry(index: u64) -> Entry {
    let (key, value) = ((index % 6).to_string(), index.to_string());
    let command = Command::Apply {
        request_id: RequestId::new(index % 2, index),
        operation: Operation::Put { key, value },
    };
    let term = Term(1);
    Entry { term, command }
}

fn position(index: u64) -> Position {
    let (term, index) = (Term(index.min(1)), Index(index));
    Position { term, index }
}

/// The store after the entry at `index`. The last six entries overwrite every value and session.
fn store_at(Index(index): Index) -> Store {
    let mut store = Store::default();
    for index in index.saturating_sub(6) + 1..=index {
        store.apply(Index(index), &entry(index), u32::MAX);
    }
    store
}

fn pieces_of(store: &Store) -> Vec<Piece> {
    let pieces = KeyValues::pieces(store, KeyPlace::Start);
    pieces.map(|next| next.unwrap().0).collect()
}

#[derive(Clone, Copy, Debug)]
enum Move {
    /// The next chunk of the transfer. If it is lost, `Repeat` may deliver it late.
    Chunk { pieces: usize, is_lost: bool },
    /// An earlier message, counted from the latest.
    Repeat(usize),
    /// A transfer begins of the snapshot that is this far ahead of the follower's commit index.
    Switch(u64),
    /// Another leader takes over, with the same snapshot.
    Elect,
    /// So many committed entries, which may overtake the transfer.
    Append(u64),
}

#[derive(Default)]
struct Leaders {
    elections: u64,
    snapshot: u64,
    offset: usize,
    sent: Vec<Input<Raft>>,
}

impl Leaders {
    /// Returns the message that reaches the follower, if any.
    fn make(&mut self, next: Move, follower: &State<Raft>) -> Option<Input<Raft>> {
        let Index(commit) = follower.volatile.commit;
        let term = Term(self.elections + 1);
        let message = match next {
            Move::Repeat(age) => return self.sent.iter().nth_back(age).cloned(),
            Move::Switch(ahead) => {
                (self.snapshot, self.offset) = (commit + ahead, 0);
                return None;
            }
            Move::Elect => {
                (self.elections, self.offset) = (self.elections + 1, 0);
                return None;
            }
            Move::Append(count) => Message::AppendEntries {
                term,
                previous: position(commit),
                entries: (commit + 1..=commit + count).map(entry).collect(),
                commit: Index(commit + count),
                round: 0,
            },
            Move::Chunk { pieces, .. } => {
                let chunk = self.chunk(pieces, follower);
                Message::InstallSnapshot { term, chunk }
            }
        };
        let from = NodeId(1 + self.elections % 2);
        self.sent.push(Input::Message { from, message });
        let is_lost = matches!(next, Move::Chunk { is_lost: true, .. });
        self.sent.last().filter(|_| !is_lost).cloned()
    }

    fn chunk(&mut self, count: usize, follower: &State<Raft>) -> Chunk {
        if self.snapshot <= follower.volatile.commit.0 {
            (self.snapshot, self.offset) = (follower.volatile.commit.0 + 4, 0);
        }
        let all = pieces_of(&store_at(Index(self.snapshot)));
        if self.offset >= all.len() {
            // Retransmit from the first piece that the follower lacks.
            let has = follower.volatile.receiving.as_ref();
            let has = has.filter(|has| has.snapshot.position.index.0 == self.snapshot);
            self.offset = has.map_or(0, |has| has.offset.try_into().unwrap());
        }
        let start = self.offset;
        self.offset = all.len().min(start + count);
        let is_last = self.offset == all.len();
        Chunk {
            position: position(self.snapshot),
            members: None,
            forgotten: 0,
            offset: start as u64,
            pieces: all[start..self.offset].to_vec(),
            rest: if is_last { Rest::Nothing } else { Rest::More },
            round: 0,
        }
    }
}

/// The snapshot in the spool, at any stage. Only a recovered one is sure to have its pieces.
fn spooled(durable: &Durable) -> Option<Snapshot> {
    let mut probe = Durable {
        spool: durable.spool.clone(),
        ..Durable::default()
    };
    probe.apply(Change::SpoolInstalled);
    (probe.snapshot != Snapshot::default()).then_some(probe.snapshot)
}

fn open(disk: MemoryDisk, start: Start) -> (Journal<Durable>, Durable) {
    let identity = Identity {
        cluster: 1,
        protocol: "raft".into(),
        parameters_digest: 0,
        node: ME,
    };
    Journal::open(Box::new(disk), &identity, start).unwrap()
}

fn check(raft: &Raft, state: &State<Raft>, recovered: Durable, has_timers: bool) {
    let State { durable, volatile } = state;
    assert!(raft.holds(state));
    assert_eq!(volatile.store, store_at(volatile.commit));
    assert_eq!(recovered, *durable);

    let (in_memory, on_disk) = (spooled(durable), spooled(&recovered));
    if let Some(receiving) = &volatile.receiving {
        let position = receiving.snapshot.position;
        assert!(position.index > volatile.commit, "an overtaken transfer");
        assert_eq!(in_memory.map(|snapshot| snapshot.position), Some(position));
        let all = pieces_of(&receiving.snapshot.store);
        let bytes: usize = all.iter().map(KeyValues::piece_bytes).sum();
        let is_large = bytes > raft.small_snapshot_bytes;
        assert_eq!(on_disk.as_ref(), is_large.then_some(&receiving.snapshot));
    } else {
        // An installed snapshot stays in the spool until its timer fires.
        assert!(in_memory.is_none() || has_timers, "a spool stays in memory");
        assert!(
            on_disk.is_none() || on_disk == in_memory,
            "a spool stays on disk"
        );
        assert!(!durable.needs_journal(), "the journal cannot be compacted");
    }

    let booted = boot(raft, recovered).state;
    assert_eq!(booted.volatile.store, store_at(booted.volatile.commit));
    assert_eq!(spooled(&booted.durable), None);
}

/// One turn of the event loop: timers, then messages, then one commit.
#[derive(Clone, Debug)]
struct Turn {
    /// Each number selects one of the timers that earlier turns have set.
    timers: Vec<usize>,
    moves: Vec<Move>,
    /// One more timer fires after the messages, in their step, as another host might arrange.
    has_late_timer: bool,
    finishes_compaction: bool,
    crashes: bool,
}

fn turn() -> impl Strategy<Value = Turn> {
    let chunk = (1..4_usize, prop::bool::weighted(0.1));
    let moves = prop_oneof![
        20 => chunk.prop_map(|(pieces, is_lost)| Move::Chunk { pieces, is_lost }),
        3 => (0..6_usize).prop_map(Move::Repeat),
        2 => (1..8_u64).prop_map(Move::Switch),
        1 => Just(Move::Elect),
        2 => (1..6_u64).prop_map(Move::Append),
    ];
    let flags = [0.5, 0.5, 0.06].map(prop::bool::weighted);
    (vec(0..8_usize, 0..3), vec(moves, 0..5), flags).prop_map(|(timers, moves, flags)| Turn {
        timers,
        moves,
        has_late_timer: flags[0],
        finishes_compaction: flags[1],
        crashes: flags[2],
    })
}

/// Calls `note` for each situation of interest that the run reaches.
fn run(raft: &Raft, growth: u64, turns: &[Turn], note: &mut dyn FnMut(&'static str, bool)) {
    let mut leaders = Leaders::default();
    let mut disk = MemoryDisk::default();
    drop(open(disk.clone(), Start::Bootstrap));
    for life in turns.split_inclusive(|turn| turn.crashes) {
        disk = disk.after_crash();
        let (mut journal, recovered) = open(disk.clone(), Start::Recover);
        journal.set_growth(growth);
        note("a crash in a transfer", recovered.needs_journal());
        let Step { mut state, sealed } = boot(raft, recovered);
        let booted = sealed.persist(|changes| journal.commit(changes, &state.durable));
        booted.unwrap();
        let mut timers = BTreeSet::new();
        for turn in life {
            let mut steps = Vec::new();
            for choice in &turn.timers {
                if let Some(&timer) = timers.iter().cycle().nth(*choice) {
                    timers.remove(&timer);
                    let fired = step(raft, state, Input::Timer(timer));
                    state = fired.state;
                    steps.push(fired.sealed);
                }
            }
            steps.push(Coins::seeded(0).step_with(&mut state, |state, out| {
                for next in &turn.moves {
                    if let Some(input) = leaders.make(*next, state) {
                        handle(raft, state, input, out);
                    }
                }
                if turn.has_late_timer
                    && let Some(timer) = timers.pop_last()
                {
                    handle(raft, state, Input::Timer(timer), out);
                }
            }));
            let batch = steps.into_iter().reduce(|mut batch, later| {
                batch.join(later);
                batch
            });
            let outputs = batch.unwrap().persist(|changes| {
                let installs = changes.contains(&Change::SpoolInstalled);
                let begins = |change| matches!(change, &Change::SpoolBegun { .. });
                let begins = changes.iter().any(begins);
                note("an installation of earlier pieces", installs && !begins);
                let drops = changes.contains(&Change::SpoolDropped);
                note("a spool that replaces another", drops && begins);
                journal.commit(changes, &state.durable)
            });
            for output in outputs.unwrap() {
                if let Output::SetTimer(timer @ Timer::Spooled { .. }) = output {
                    timers.insert(timer);
                }
            }
            let has_compacted = turn.finishes_compaction && disk.run_jobs();
            let (_, recovered) = open(disk.after_crash(), Start::Recover);
            note(
                "a compaction in a transfer",
                has_compacted && recovered.needs_journal(),
            );
            check(raft, &state, recovered, !timers.is_empty());
            // The journal seldom compacts, but it may after any such turn.
            if !state.durable.needs_journal() {
                let mut compacted = Durable::default();
                let whole = state.durable.clone();
                whole.into_changes(&mut |change| compacted.apply(change));
                check(raft, &state, compacted, !timers.is_empty());
            }
        }
    }
}

#[test]
fn the_journal_recovers_the_follower_and_no_spool_outlives_its_transfer() {
    let mut runner = TestRunner::new(Config {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    });
    let reached = RefCell::new(BTreeMap::<_, usize>::new());
    // A whole snapshot has about 350 bytes.
    let cases = (0..400_usize, 2..8_u32, 0..3000_u64, vec(turn(), 1..50));
    let result = runner.run(&cases, |(small_bytes, snapshot_entries, growth, turns)| {
        let mut raft = Raft::new(ME, (0..3).map(NodeId).collect(), snapshot_entries);
        raft.small_snapshot_bytes = small_bytes;
        run(&raft, growth, &turns, &mut |situation, is_reached| {
            *reached.borrow_mut().entry(situation).or_default() += usize::from(is_reached);
        });
        Ok(())
    });
    result.unwrap();
    let reached = reached.into_inner();
    assert!(reached.values().all(|count| *count >= 10), "{reached:?}");
}
