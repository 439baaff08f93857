//! The recovery of each protocol's durable state from the files of a journal.
//!
//! `tests/tests/journal_fuzz.rs` runs these cases too, as a property test.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::path::PathBuf;
use std::{fs, io};

use quorate_journal::{Directory, FileName, Fill, Identity, Journal, ReadSeek, Start, Storage};
use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Durable, Input, Machine, NodeId, NodeSet, Output, Quorums, boot, step};
use quorate_protocols::consensus::raft::{self, Raft};
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::database::{CallContext, Database, Level, Placement};
use quorate_protocols::storage::gossip::{Gossip, Overwrites};
use quorate_protocols::storage::quorum_register::Register;
use quorate_protocols::values::group::Group;
use quorate_protocols::values::kv::{FromOperation, Operation, RequestId};
use tempfile::TempDir;

use super::{Case, Outcome};

const ME: NodeId = NodeId(0);
/// The client requests that make the seeds. The last overwrites the first.
const SERIALS: Range<u64> = 1..4;
/// The zeros that a seed keeps after the last record of a segment.
const AHEAD_BYTES: usize = 16;

/// Three cases for each protocol: segments, snapshots, and the changes in a record. Checksums stop
/// nearly all edits of the files, so the changes are decoded and applied without a checksum.
pub fn cases() -> Vec<Case> {
    let members = NodeSet::first(1);
    let raft = <Raft>::new(ME, members, 2);
    let register = Register::new(ME, Quorums::majority(members).unwrap());
    let gossip = Gossip::new(ME, Group::first(1));
    let causal = Causal::new(ME, members);
    let database = Database::new(ME, Placement::Full(members));
    let election = [Input::Timer(raft::Timer::Election)];
    let raft_puts = SERIALS.map(|serial| {
        Input::Call(raft::Call::Command {
            call_id: serial,
            request_id: RequestId::new(1, serial),
            operation: put(serial),
        })
    });
    let last_write_wins = |now| CallContext::LastWriteWins {
        now,
        level: Level::One,
    };
    let all = [
        cases_of(
            "raft",
            &history(&raft, election.into_iter().chain(raft_puts)),
        ),
        cases_of("quorum_register", &history(&register, puts(|_| ()))),
        cases_of("gossip", &history(&gossip, puts(|_| Overwrites::Local))),
        cases_of("causal", &history(&causal, puts(|_| <_>::default()))),
        cases_of("database", &history(&database, puts(last_write_wins))),
    ];
    all.into_iter().flatten().collect()
}

fn put(serial: u64) -> Operation {
    Operation::Put {
        key: format!("key{}", serial % 2),
        value: format!("value{serial}"),
    }
}

fn puts<M: Machine<Call: FromOperation>>(
    context: impl Fn(u64) -> <M::Call as FromOperation>::Context,
) -> impl Iterator<Item = Input<M>> {
    SERIALS.map(move |serial| {
        let call = M::Call::from_operation(serial, put(serial), context(serial));
        Input::Call(call.unwrap())
    })
}

/// The durable states through which the only member of a cluster goes, from the default on.
fn history<M: Machine>(machine: &M, inputs: impl Iterator<Item = Input<M>>) -> Vec<M::Durable> {
    let mut states = vec![M::Durable::default()];
    // A stack, so that the node's messages to itself come before the next client request.
    let mut inputs: Vec<_> = inputs.collect();
    inputs.reverse();
    let mut last = boot(machine, M::Durable::default());
    loop {
        states.push(last.state.durable.clone());
        let Ok(outputs) = last.sealed.persist(|_| Ok::<(), Infallible>(()));
        for output in outputs {
            if let Output::Send { message, .. } = output {
                inputs.push(Input::Message { from: ME, message });
            }
        }
        let Some(input) = inputs.pop() else {
            states.dedup();
            assert!(states.len() > 3, "each write changes the state");
            return states;
        };
        last = step(machine, last.state, input);
    }
}

fn identity() -> Identity {
    Identity {
        cluster: 7,
        protocol: "fuzzed".into(),
        parameters_digest: 0,
        node: ME,
    }
}

fn cases_of<D: Durable>(name: &str, history: &[D]) -> [Case; 3] {
    [
        segments(name, history),
        snapshots(name, history),
        changes(name, history),
    ]
}

/// The files of a journal with a commit for each step of `history`.
fn written<D: Durable>(history: &[D], growth: u64) -> Files {
    let directory = TempDir::new().unwrap();
    let storage = Directory::lock(directory.path(), Start::Bootstrap).unwrap();
    let (mut journal, _) = Journal::open(Box::new(storage), &identity(), Start::Bootstrap).unwrap();
    journal.set_growth(growth);
    for (old, new) in history.iter().zip(&history[1..]) {
        journal.commit(&new.changes_since(old), new).unwrap();
    }
    drop(journal);
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory.path()).unwrap().map(Result::unwrap) {
        if let Some(name) = entry.file_name().to_str().and_then(FileName::parse) {
            let mut bytes = fs::read(entry.path()).unwrap();
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1 + AHEAD_BYTES);
            files.insert(name, bytes);
        }
    }
    Files(files)
}

/// An edited segment is refused or gives the last state, unless zeros replaced its last records:
/// the segment then is an earlier journal.
fn segments<D: Durable>(name: &str, history: &[D]) -> Case {
    let files = written(history, u64::MAX);
    let seed = files.0[&FileName::Segment(1)].clone();
    let history = history.to_vec();
    Case {
        name: format!("{name}-segments"),
        seeds: vec![seed.clone()],
        is_sealed: true,
        run: Box::new(move |input| {
            let Some((journal, state)) = files.open_with::<D>(FileName::Segment(1), input) else {
                assert_ne!(input, seed, "the unchanged segment is refused");
                return Outcome::Refused;
            };
            let end = usize::try_from(journal.statistics().bytes).unwrap();
            let (records, rest) = input.split_at(end);
            let is_earlier = history.contains(&state) && rest.starts_with(&[0; 5]);
            if seed.starts_with(records) && (history.last() == Some(&state) || is_earlier) {
                Outcome::Accepted
            } else {
                Outcome::Forged
            }
        }),
    }
}

/// A snapshot is accepted only if it is unchanged.
fn snapshots<D: Durable>(name: &str, history: &[D]) -> Case {
    let last = history.last().unwrap().clone();
    let files = written(&[D::default(), last.clone()], 0);
    let seed = files.0[&FileName::Snapshot(2)].clone();
    Case {
        name: format!("{name}-snapshots"),
        seeds: vec![seed.clone()],
        is_sealed: true,
        run: Box::new(move |input| {
            let opened = files.open_with::<D>(FileName::Snapshot(2), input);
            if input == seed {
                assert_eq!(opened.expect("the snapshot is unchanged").1, last);
                Outcome::Accepted
            } else if opened.is_some() {
                Outcome::Forged
            } else {
                Outcome::Refused
            }
        }),
    }
}

/// Any changes that can be decoded can be applied to the last state without a panic.
fn changes<D: Durable>(name: &str, history: &[D]) -> Case {
    let last = history.last().unwrap().clone();
    let seeds = history
        .iter()
        .zip(&history[1..])
        .chain([(&history[0], &last)])
        .map(|(old, new)| encode(&new.changes_since(old)).unwrap())
        .collect();
    Case {
        name: format!("{name}-changes"),
        seeds,
        is_sealed: false,
        run: Box::new(move |input| {
            let Ok(changes) = decode::<Vec<D::Change>>(input) else {
                return Outcome::Refused;
            };
            let mut state = last.clone();
            for change in changes {
                state.apply(change);
            }
            Outcome::Accepted
        }),
    }
}

/// Files that ignore writes.
#[derive(Clone)]
struct Files(BTreeMap<FileName, Vec<u8>>);

impl Files {
    /// Recovers from a copy of the files in which `name` has the content `bytes`.
    fn open_with<D: Durable>(&self, name: FileName, bytes: &[u8]) -> Option<(Journal<D>, D)> {
        let mut files = self.clone();
        files.0.insert(name, bytes.to_vec());
        Journal::open(Box::new(files), &identity(), Start::Recover).ok()
    }
}

impl Storage for Files {
    fn place(&self) -> PathBuf {
        PathBuf::new()
    }
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }
    fn spawn(&self, _: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        unreachable!("recovery writes no snapshot")
    }
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.0.keys().copied().collect())
    }
    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(io::Cursor::new(&self.0[&name])))
    }
    fn write(&mut self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn sync(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }
    fn grow(&mut self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        unreachable!("recovery grows nothing")
    }
    fn create(&mut self, _: FileName, _: Fill<'_>) -> io::Result<()> {
        unreachable!("recovery creates nothing")
    }
    fn trim(&mut self, _: FileName, _: u64) -> io::Result<()> {
        unreachable!("the only segment has no successor")
    }
    fn remove(&mut self, _: FileName) -> io::Result<()> {
        unreachable!("the only segment stays")
    }
}
