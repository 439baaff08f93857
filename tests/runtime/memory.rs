//! The bounds of memory: long records and files pass through short buffers, recovery holds the data
//! once, and the log of `raft` is bounded in bytes. `cargo bench --bench memory` measures the
//! result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_machine::{Durable, Input, NodeId, NodeSet, State};
use quorate_protocols::consensus::pbft;
use quorate_protocols::consensus::raft::server::{Call, Server, Timer};
use quorate_protocols::consensus::raft::{self, Index, Operation, RequestId};
use quorate_protocols::values::{bytes::Bytes, keyspace::Keyspace};
use quorate_runtime::journal::{
    FileName, Fill, Journal, JournalError, Problem, RECORD_BYTES_MAX, ReadSeek, Recovered, Storage,
};
use serde::{Deserialize, Deserializer, Serialize};

use crate::identity;

/// Files in memory, which note the longest single read or write.
#[derive(Clone, Default)]
struct Files {
    content: Arc<Mutex<BTreeMap<FileName, Vec<u8>>>>,
}

thread_local! {
    static LONGEST_TRANSFER: RefCell<usize> = const { RefCell::new(0) };
    static BYTES_READ: RefCell<usize> = const { RefCell::new(0) };
    /// The value of `BYTES_READ` at each applied change.
    static APPLIED_AT: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

fn note(bytes: usize) -> usize {
    LONGEST_TRANSFER.with_borrow_mut(|longest| *longest = bytes.max(*longest));
    bytes
}

struct Watched(Cursor<Vec<u8>>);

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = note(self.0.read(buffer)?);
        BYTES_READ.with_borrow_mut(|total| *total += count);
        Ok(count)
    }
}

impl Seek for Watched {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}

impl Write for Watched {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map(note)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Files {
    fn content(&self) -> MutexGuard<'_, BTreeMap<FileName, Vec<u8>>> {
        self.content.try_lock().unwrap()
    }

    fn edit(&self, name: FileName, edit: impl FnOnce(&mut Vec<u8>)) {
        edit(self.content().get_mut(&name).unwrap());
    }

    fn journal(&self) -> Journal {
        Journal::create_on(self.share(), PathBuf::new(), &identity(1)).unwrap()
    }

    fn open<D: Durable>(&self) -> Result<Recovered<D>, JournalError> {
        Journal::open_on(self.share(), PathBuf::new(), &identity(1))
    }

    fn assert_damaged(&self) {
        let problem = self.open::<List<Bytes>>().err().unwrap().problem;
        assert!(matches!(problem, Problem::Damaged { .. }), "{problem:?}");
    }
}

impl Storage for Files {
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.content().keys().copied().collect())
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        let file = Cursor::new(self.content()[&name].clone());
        Ok(Box::new(Watched(file)))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        let place = offset..offset + note(bytes.len());
        self.edit(name, |file| file[place].copy_from_slice(bytes));
        Ok(())
    }

    fn sync(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }

    fn grow(&mut self, name: FileName, _: u64, to: u64) -> io::Result<()> {
        self.trim(name, to)
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut file = Watched(Cursor::default());
        fill(&mut file)?;
        self.content().insert(name, file.0.into_inner());
        Ok(())
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        self.edit(name, |file| file.resize(length.try_into().unwrap(), 0));
        Ok(())
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.content().remove(&name);
        Ok(())
    }
}

/// A durable state that only grows, by one element in each change.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct List<T>(Vec<T>);

impl<T> fmt::Debug for List<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} elements", self.0.len())
    }
}

impl<T: quorate_machine::Value + Default> Durable for List<T> {
    type Change = T;

    fn changes_since(&self, older: &Self) -> Vec<T> {
        self.0[older.0.len()..].to_vec()
    }

    fn apply(&mut self, change: T) {
        APPLIED_AT.with_borrow_mut(|all| all.push(BYTES_READ.with_borrow(|total| *total)));
        self.0.push(change);
    }
}

/// A value that asks to borrow its bytes from the input.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
struct Borrowing(Bytes);

impl<'de> Deserialize<'de> for Borrowing {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

fn random(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(length as u64).fill(&mut bytes);
    Bytes::from(&bytes)
}

fn commit(journal: &mut Journal, values: &[Bytes]) {
    journal.commit(values).unwrap();
}

/// Values that are too long for a record in memory.
fn long_commit() -> Vec<Bytes> {
    let lengths = 100_000..100_001 + RECORD_BYTES_MAX / 100_000;
    lengths.map(random).collect()
}

#[test]
fn long_commits_and_snapshots_pass_through_short_buffers() {
    let files = Files::default();
    let mut journal = files.journal();
    let state = List(long_commit());
    commit(&mut journal, &state.0);
    for _ in ["from the segment", "from the snapshot"] {
        APPLIED_AT.take();
        assert_eq!(files.open::<List<Bytes>>().unwrap().durable, state);
        // Changes are applied while their record is read, not after it.
        let applied_at = APPLIED_AT.take();
        assert!(RECORD_BYTES_MAX - (1 << 20) < applied_at[applied_at.len() - 1] - applied_at[0]);
        journal.compact(&state).unwrap();
    }
    assert!(LONGEST_TRANSFER.take() < 1 << 20);
}

#[test]
fn a_received_state_is_not_written_again_until_the_journal_has_outgrown_it() {
    let mut journal = Files::default().journal();
    let state = long_commit();
    commit(&mut journal, &state);
    assert!(!journal.needs_snapshot());
    (0..4).for_each(|_| commit(&mut journal, &state));
    assert!(journal.needs_snapshot());
}

#[test]
fn records_of_every_length_around_a_block_are_recovered() {
    for length in (1 << 18) - 40..(1 << 18) + 8 {
        let files = Files::default();
        let mut journal = files.journal();
        let values = [random(length), random(3)];
        commit(&mut journal, &values[..1]);
        commit(&mut journal, &values[1..]);
        let state = List(values.to_vec());
        assert_eq!(files.open::<List<Bytes>>().unwrap().durable, state);
        journal.compact(&state).unwrap();
        assert_eq!(files.open::<List<Bytes>>().unwrap().durable, state);
        let borrowing = List(values.map(Borrowing).to_vec());
        assert_eq!(files.open::<List<Borrowing>>().unwrap().durable, borrowing);
    }
}

#[test]
fn a_record_of_many_blocks_is_torn_or_damaged_as_a_whole() {
    let files = Files::default();
    let mut journal = files.journal();
    commit(&mut journal, &[random(1)]);
    commit(&mut journal, &[random(300_000), random(400_000)]);
    files.edit(FileName::Segment(1), |file| file[600_000] ^= 1);
    files.assert_damaged();
    files.edit(FileName::Segment(1), |file| file[614_400..][..512].fill(0));
    let torn = files.open::<List<Bytes>>().unwrap();
    assert_eq!(torn.durable, List(vec![random(1)]));
    assert!(700_000 < torn.torn_bytes);
    assert_eq!(files.open::<List<Bytes>>().unwrap().torn_bytes, 0);
}

#[test]
fn a_long_commit_during_a_snapshot_is_kept_and_its_loss_is_refused() {
    let files = Files::default();
    let mut journal = files.journal();
    let mut state = List(vec![random(1)]);
    commit(&mut journal, &state.0);
    let snapshot = journal.begin_snapshot(state.clone()).unwrap();
    for values in [vec![random(2)], long_commit(), vec![random(3)]] {
        commit(&mut journal, &values);
        state.0.extend(values);
    }
    journal.snapshot_written(snapshot.write().unwrap());
    let recovered = files.open::<List<Bytes>>().unwrap();
    assert_eq!(recovered.durable, state);
    assert_eq!(recovered.journal.commits(), 4);
    assert_eq!(recovered.journal.bytes(), journal.bytes());

    files.edit(FileName::Segment(3), |file| file[5_000_000] ^= 1);
    files.assert_damaged();
    files.clone().remove(FileName::Segment(3)).unwrap();
    files.assert_damaged();
}

fn put(key: &str, length: usize) -> Operation {
    Operation::Put {
        key: key.into(),
        value: "v".repeat(length),
    }
}

#[test]
fn replaying_a_received_snapshot_frees_the_old_one_first() {
    let with_key = |index, key| {
        let mut durable = raft::Durable::<Keyspace>::default();
        durable.snapshot.position.index = Index(index);
        durable.snapshot.store.values.execute(&put(key, 1));
        durable.log.compact(durable.snapshot.position);
        durable
    };
    let mut durable = with_key(1, "old");
    let new = with_key(9, "new");
    let mut counts = Vec::new();
    for change in new.changes_since(&durable) {
        durable.apply(change);
        counts.push(durable.snapshot.store.values.count());
    }
    assert_eq!(durable, new);
    assert!(counts.contains(&0), "{counts:?}");
}

#[test]
fn a_received_snapshot_shares_unchanged_values_with_the_old_store() {
    let server = <Server>::deployed(NodeId(0), NodeSet::first(2), 1000, None);
    let mut durable = raft::Durable::<Keyspace>::default();
    durable.snapshot.store.values.execute(&put("same", 100));
    durable.snapshot.store.values.execute(&put("changed", 100));
    let old = durable.snapshot.store.values.clone();
    let mut new = Keyspace::default();
    new.execute(&put("same", 100));
    new.execute(&put("changed", 101));
    let store = raft::Store {
        values: new.clone(),
        ..raft::Store::default()
    };
    let parts = <Keyspace as raft::Application>::split(&store).values;
    let pieces = parts.iter();
    let pieces = pieces.map(|(key, value)| raft::Piece::Value(key.clone(), value.clone()));
    let term = raft::Term(1);
    let index = Index(9);
    let chunk = raft::Chunk {
        position: raft::Position { term, index },
        members: None,
        forgotten: 0,
        digest: store.digest,
        offset: 0,
        pieces: pieces.collect(),
        rest: raft::Rest::Nothing,
        round: 0,
    };
    let input = Input::Message {
        from: NodeId(1),
        message: raft::Message::InstallSnapshot { term, chunk },
    };
    let state = quorate_machine::boot(&server, durable).state;
    let state = quorate_machine::step(&server, state, input).state;
    let installed = &state.volatile.raft.store.values;
    assert_eq!(*installed, new);
    let address = |values: &Keyspace| values.get(&"same".into()).unwrap().as_ptr();
    assert_eq!(address(installed), address(&old));
}

#[test]
fn the_checkpoints_of_a_restarted_pbft_replica_share_their_values() {
    let mut durable = pbft::Durable::default();
    durable.service.values.execute(&put("large", 100_000));
    for sequence in 1..=3 {
        durable.service.values.execute(&put("small", sequence));
        durable.service.executed.0 += 1;
        let snapshot = pbft::Snapshot {
            service: durable.service.clone(),
            digest: pbft::Digest([0; 32]),
        };
        durable.snapshots.insert(durable.service.executed, snapshot);
    }
    durable.service.executed.0 += 1;
    let files = Files::default();
    let mut journal = files.journal();
    journal.compact(&durable).unwrap();
    assert!(files.content()[&FileName::Snapshot(2)].len() < 101_000);
    assert_eq!(files.open::<pbft::Durable>().unwrap().durable, durable);
}

#[test]
fn the_log_before_a_snapshot_is_bounded_in_bytes() {
    // Few long entries, and then many short ones: twice as many entries as the last snapshot
    // covers would include the long ones.
    let long_entries_kept = |kept_bytes_max| {
        let mut server = <Server>::deployed(NodeId(0), NodeSet::first(1), 1000, None);
        server.snapshot_bytes = 10_000;
        server.kept_bytes_max = kept_bytes_max;
        let step = |state: State<Server>, input| quorate_machine::step(&server, state, input).state;
        let mut state = quorate_machine::boot(&server, raft::Durable::default()).state;
        state = step(state, Input::Timer(Timer::Raft(raft::Timer::election(0))));
        let mut serial = 0;
        let mut write = |state, length| {
            serial += 1;
            let call = Call::Command {
                call_id: serial,
                request_id: RequestId::new(1, serial),
                operation: put("key", length),
            };
            step(state, Input::Call(call))
        };
        for _ in 0..6 {
            state = write(state, 6000);
        }
        let before = state.durable.snapshot.position;
        assert_eq!(before.index, state.volatile.raft.commit);
        while state.durable.snapshot.position == before {
            state = write(state, 100);
        }
        before.index.0.checked_sub(state.durable.log.base().index.0)
    };
    assert_eq!(long_entries_kept(usize::MAX), Some(4));
    assert_eq!(long_entries_kept(20_000), Some(1));
    // The entries since the previous snapshot always stay.
    assert_eq!(long_entries_kept(0), Some(0));
}
