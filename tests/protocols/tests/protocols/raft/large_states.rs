//! A state machine that is far larger than a message or a step.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use quorate_machine::encoding::{Unencodable, decode, encode};
use quorate_machine::{
    Data, Durable as _, Input, Map, NodeId, Output, Seq, Step, boot, state, step,
};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{
    self, Application, Change, Durable, Encoded, FragmentPlace, Instruction, RequestId, Role,
    Snapshot, StateMachine, Store, UserApplication,
};
use quorate_simulation::{Simulation, ms};
use serde::{Deserialize, Serialize, Serializer};

const TEXT_BYTES: usize = 20_000;

thread_local! {
    static ENCODED: Cell<usize> = const { Cell::new(0) };
}

/// A text that counts its encodings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(transparent)]
struct Text(String);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        ENCODED.set(ENCODED.get() + 1);
        self.0.serialize(to)
    }
}

impl Data for Text {}

fn text() -> Text {
    Text("x".repeat(TEXT_BYTES))
}

state! {
    #[derive(Default)] struct Topics { logs: Map<u64, Seq<Text>> }
    #[derive(Default)] struct Table { rows: BTreeMap<u64, Text> }
    #[derive(Default)] struct Lossy { rows: Map<u64, (Text, Option<()>)> }
}

impl StateMachine for Topics {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, number: u64) {
        self.logs.entry_or_default(number % 2).push(text());
    }
}

impl StateMachine for Table {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, number: u64) {
        self.rows.insert(number, text());
    }
}

impl StateMachine for Lossy {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, number: u64) {
        let mark = (number == 99).then_some(());
        self.rows.insert(number, (text(), mark));
    }
}

fn command<S: StateMachine<Command = u64>>(number: u64) -> Instruction<S> {
    Instruction::Command(Encoded::command::<S>(&number).unwrap())
}

fn store_of<S: StateMachine<Command = u64>>(
    numbers: impl Iterator<Item = u64>,
) -> Store<UserApplication<S>> {
    let mut store = Store::<UserApplication<S>>::default();
    numbers.for_each(|number| _ = store.values.execute(&command(number)));
    store
}

#[test]
fn a_snapshot_of_a_large_state_encodes_none_of_it() {
    let mut application = store_of::<Topics>(0..100).values;
    assert!(application.prepare_snapshot());
    ENCODED.set(0);
    application.execute(&command(100));
    assert!(application.prepare_snapshot());
    assert_eq!(ENCODED.get(), 0);
}

#[test]
fn the_snapshot_that_finds_a_state_large_encodes_no_more_of_a_larger_one() {
    let [small, large] = [100, 1000].map(|count| {
        let mut application = store_of::<Topics>(0..count).values;
        ENCODED.take();
        assert!(application.prepare_snapshot());
        ENCODED.take()
    });
    assert!(0 < small && large <= small, "{small} and {large}");
}

#[test]
fn a_state_that_a_snapshot_copies_is_copied_in_proportion_to_the_commands() {
    let mut application = store_of::<Table>(0..100).values;
    let mut snapshots = 0;
    let count = 30_000;
    for _ in 0..count {
        application.execute(&command(0));
        snapshots += usize::from(application.prepare_snapshot());
    }
    let written = count * UserApplication::<Table>::operation_bytes(&command(0));
    assert!(snapshots > 1);
    assert!((snapshots - 1) * 100 * TEXT_BYTES <= 4 * written);
}

fn journal_of<A: Application>(store: Store<A>) -> (Durable<A>, Vec<Change<A>>) {
    let durable = Durable {
        snapshot: Snapshot {
            store,
            ..Snapshot::default()
        },
        ..Durable::default()
    };
    let mut changes = Vec::new();
    let copy = durable.clone();
    copy.into_changes(&mut |change| changes.push(change));
    (durable, changes)
}

#[test]
fn a_journal_gets_a_large_state_in_short_changes() {
    let (durable, changes) = journal_of(store_of::<Topics>(0..100));
    let mut restored = Durable::default();
    for change in changes {
        let bytes = encode(&change).unwrap();
        assert!(bytes.len() < 100_000);
        restored.apply(decode(&bytes).unwrap());
    }
    assert!(restored == durable);
}

#[test]
fn a_journal_cannot_write_a_state_whose_last_entry_would_change() {
    for (count, is_writable) in [(99, true), (100, false)] {
        let (_, changes) = journal_of(store_of::<Lossy>(0..count));
        let codec = UserApplication::<Lossy>::CODEC;
        let is_encoded = changes.iter().all(|change| codec.encode(change).is_ok());
        assert_eq!(is_encoded, is_writable);
    }
}

#[test]
fn a_transfer_that_reaches_such_an_entry_says_why_it_ends() {
    for (count, is_stuck) in [(99, false), (100, true)] {
        let store = store_of::<Lossy>(0..count);
        let pieces = UserApplication::pieces(&store, FragmentPlace::default());
        let (_, last) = pieces.map_while(|piece| piece).last().unwrap();
        let fault = UserApplication::transfer_fault(&store, &last);
        assert_eq!(fault.is_some(), is_stuck, "{fault:?}");
    }
}

#[test]
fn the_pieces_of_two_different_encodings_are_not_mixed() {
    let stores = [0, 1].map(|first| store_of::<Table>(first..first + 20));
    let [one, other] = stores.each_ref().map(|store| {
        let pieces = UserApplication::pieces(store, FragmentPlace::default());
        pieces.map(|next| next.unwrap().0).collect::<Vec<_>>()
    });
    let mut copy = Store::default();
    assert!(UserApplication::add(&mut copy, one[0].clone()));
    assert!(!UserApplication::add(&mut copy, other[1].clone()));
}

type Member = Server<UserApplication<Topics>>;
type Disk = Durable<UserApplication<Topics>>;

const LAGGARD: NodeId = NodeId(4);

/// Five nodes, of which one has just restarted, and lacks `count` texts.
fn cluster_with_laggard(count: u64) -> Simulation<Member> {
    let mut cluster = Simulation::of(5, |me, all| {
        let mut member = Member::deployed(me, all, 50, None);
        member.raft.window_bytes_max = 200_000;
        member
    });
    cluster.rules.oracle = None;
    cluster.crash(LAGGARD);
    cluster.run_for(ms(1000));
    for number in 0..count {
        cluster.submit(NodeId(0), |call_id| Call::Command {
            call_id,
            request_id: RequestId::new(1, number + 1),
            operation: command(number),
        });
        cluster.run_for(ms(10));
    }
    cluster.speed.round_trip = ms(20);
    cluster.restart(LAGGARD);
    cluster
}

/// The second leader must pass over megabytes that the follower has from the first.
#[test]
fn a_transfer_encodes_little_at_a_time_and_outlasts_its_leader() {
    let mut cluster = cluster_with_laggard(600);
    let mut has_failed_over = false;
    for _ in 0..1000 {
        ENCODED.set(0);
        let events = cluster.run_for(ms(10));
        assert!(ENCODED.get() < 600, "{} texts", ENCODED.get());
        let raft = |node| &cluster.members[&node].state.volatile.raft;
        if events
            .iter()
            .any(|(_, event)| matches!(event, Event::Installed { .. }))
        {
            assert!(has_failed_over);
            let logs = &raft(LAGGARD).store.values.get().unwrap().logs;
            assert!(logs.values().all(|log| log.len() > 250));
            return;
        }
        let received = raft(LAGGARD)
            .receiving
            .as_ref()
            .map_or(0, |receiving| receiving.offset);
        if !has_failed_over && received > 600 {
            let leads = |node: &NodeId| matches!(raft(*node).role, Role::Leader(_));
            let leader = (0..4).map(NodeId).find(leads).unwrap();
            cluster.crash(leader);
            has_failed_over = true;
        }
    }
    panic!("the follower has no snapshot");
}

/// Steps the laggard with the chunks that it gets, and keeps its journal as the adapter does.
#[test]
fn an_incoming_snapshot_is_journaled_as_it_arrives() {
    let mut cluster = cluster_with_laggard(200);
    let laggard = cluster.members[&LAGGARD].machine.clone();
    let chunks = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&chunks);
    cluster.lose(move |from, to, message| {
        if to == LAGGARD && matches!(message, Message::InstallSnapshot { .. }) {
            let message = message.clone();
            seen.borrow_mut().push(Input::Message { from, message });
        }
        false
    });
    cluster.run_for(ms(3000));
    let chunks = chunks.take();

    for (compacts, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut journal = Disk::default();
        let mut commit = |Step { state, sealed }: Step<Member>| {
            let written = sealed.persist(|changes| {
                assert!(!changes.iter().any(Disk::is_bulky));
                let bytes = encode(&changes.to_vec())?;
                assert!(bytes.len() < 1_200_000);
                let changes: Vec<_> = decode(&bytes).unwrap();
                changes.into_iter().for_each(|change| journal.apply(change));
                Ok::<_, Unencodable>(())
            });
            if compacts && !state.durable.needs_journal() {
                journal = Disk::default();
                state
                    .durable
                    .clone()
                    .into_changes(&mut |change| journal.apply(change));
            }
            assert!(journal == state.durable);
            let timers = written
                .unwrap()
                .into_iter()
                .filter_map(|output| match output {
                    Output::SetTimer(timer @ Timer::Raft(raft::Timer::Spooled { .. })) => {
                        Some(timer)
                    }
                    Output::SetTimer(_)
                    | Output::CancelTimer(_)
                    | Output::Send { .. }
                    | Output::Event(_) => None,
                });
            (state, timers.collect::<Vec<_>>(), journal.clone())
        };
        let first_attempt = &chunks[..if restarts { chunks.len() / 2 } else { 0 }];
        let mut disk = Disk::default();
        for chunks in [first_attempt, &chunks] {
            let (mut state, ..) = commit(boot(&laggard, disk.clone()));
            let mut inputs: VecDeque<_> = chunks.iter().cloned().collect();
            while let Some(input) = inputs.pop_front() {
                let (next, timers, recovered) = commit(step(&laggard, state, input));
                state = next;
                disk = recovered;
                timers
                    .into_iter()
                    .for_each(|timer| inputs.push_front(Input::Timer(timer)));
            }
        }
        let logs = &disk.snapshot.store.values.get().unwrap().logs;
        assert!(logs.values().all(|log| log.len() > 70));
    }
}
