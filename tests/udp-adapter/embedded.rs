//! Nodes inside this process, on real sockets and disks.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use std::{process, thread};

use quorate_machine::protocol::{Answer, Member, Node, Numbered, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, state};
use quorate_papers::epidemics::{self, Epidemics};
use quorate_papers::raft::{Command, Raft};
use quorate_protocols::consensus::vsr::Vsr;
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_runtime::journal::BATCHES_IN_FLIGHT_MAX;
use quorate_runtime::{
    CallError, EventsError, Handle, Identity, Options, Security, StartError, start_as,
    start_protocol,
};
use tempfile::TempDir;

use crate::network::{SECOND, ms, secret, text};

const PATIENCE: Duration = Duration::from_secs(30);

state! {
    /// A protocol for one node, whose calls say how they end.
    struct Scripted;
    enum Script { Add(u64), Refuse, GiveUp, Ignore, Panic }
}

impl Protocol for Scripted {
    type Call = Script;
    type Reply = u64;
    type Message = ();
    type Timer = ();
    type Durable = u64;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Script) {
        match call {
            Script::Add(amount) => {
                node.durable += amount;
                node.reply(id, node.durable);
            }
            Script::Refuse => node.refuse(id),
            Script::GiveUp => node.give_up(id),
            Script::Ignore => {}
            Script::Panic => panic!("as the test asked"),
        }
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

/// The addresses and the directories of some members.
struct Cluster {
    addresses: Vec<SocketAddr>,
    directory: TempDir,
}

impl Cluster {
    fn new(count: usize) -> Self {
        // Ports below the ephemeral range stay free while a node restarts.
        static TAKEN: AtomicU16 = AtomicU16::new(0);
        let first = 10_000 + u16::try_from(process::id() % 200).unwrap() * 100;
        let ports = std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed));
        let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let free = addresses.filter(|address| UdpSocket::bind(address).is_ok());
        Self {
            addresses: free.take(count).collect(),
            directory: TempDir::new().unwrap(),
        }
    }

    fn options(&self, id: u64) -> Options {
        let ids = 0..self.addresses.len() as u64;
        let security = Security::Keys {
            secret: secret(id),
            public: ids.map(|id| (NodeId(id), secret(id).public())).collect(),
        };
        let data = self.directory.path().join(id.to_string());
        Options::new(NodeId(id), self.addresses.clone(), data, security)
    }
}

fn scripted(options: Options) -> Result<Handle<Member<Scripted>>, StartError> {
    start_protocol("scripted", Scripted, options)
}

#[track_caller]
fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(start.elapsed() < PATIENCE, "it did not happen in time");
        thread::sleep(ms(10));
    }
}

#[test]
fn the_raft_of_the_paper_keeps_a_write_when_its_leader_stops_and_when_all_restart() {
    let cluster = Cluster::new(3);
    let server = |options| start_protocol("raft_paper", Raft, options).unwrap();
    // A call whose outcome is unknown is made again, which these commands allow.
    let call = |servers: &[Handle<Member<Raft>>], command| {
        eventually(|| {
            let mut servers = servers.iter().enumerate();
            servers.find_map(|(at, server)| Some((at, server.call(command).ok()?)))
        })
    };
    let first_start = |id| server(cluster.options(id).bootstrap());
    let mut servers: Vec<_> = (0..3).map(first_start).collect();
    let (leader, _) = call(&servers, Command::Set('x', 1));

    drop(servers.remove(leader));
    assert_eq!(call(&servers, Command::Get('x')).1, Some(1));
    call(&servers, Command::Set('x', 2));

    drop(servers);
    let servers = [0, 1, 2].map(|id| server(cluster.options(id)));
    assert_eq!(call(&servers, Command::Get('x')).1, Some(2));
}

/// Partners and the loss of interest are random, so this also shows that embedded nodes have coins.
#[test]
fn epidemics_spread_an_update_and_do_not_resurrect_it() {
    type Site = Handle<Member<Epidemics>>;
    let cluster = Cluster::new(3);
    let start = |options| start_protocol("epidemics", Epidemics, options).unwrap();
    let update = |site: &Site, value: Option<&str>| {
        let call = epidemics::Call::Update("x".into(), value.map(String::from));
        site.call(call).unwrap();
    };
    let read = |site: &Site| site.call(epidemics::Call::Read("x".into())).unwrap();
    let await_value = |site: &Site, value: Option<&str>| {
        eventually(|| (read(site).as_deref() == value).then_some(()));
    };
    let [n0, n1, n2] = [0, 1, 2].map(|id| start(cluster.options(id).bootstrap()));
    update(&n0, Some("a"));
    await_value(&n1, Some("a"));
    await_value(&n2, Some("a"));

    n2.shutdown().unwrap();
    update(&n1, None);
    await_value(&n0, None);
    // A restart ends all rumors, so only anti-entropy can tell n2 of the deletion.
    n0.shutdown().unwrap();
    n1.shutdown().unwrap();
    let n2 = start(cluster.options(2));
    assert_eq!(read(&n2).as_deref(), Some("a"));
    let [n0, n1] = [0, 1].map(|id| start(cluster.options(id)));
    await_value(&n2, None);
    assert_eq!([read(&n0), read(&n1)], [None, None]);
}

#[test]
fn a_call_ends_as_the_protocol_says_or_by_its_timeout() {
    let cluster = Cluster::new(1);
    let mut options = cluster.options(0).bootstrap();
    options.call_timeout = SECOND;
    let node = scripted(options).unwrap();
    assert_eq!(node.call(Script::Refuse), Err(CallError::Refused));
    assert_eq!(node.call(Script::GiveUp), Err(CallError::Unknown));
    let start = Instant::now();
    assert_eq!(node.call(Script::Ignore), Err(CallError::Unknown));
    assert!(SECOND <= start.elapsed() + ms(100));
}

#[test]
fn concurrent_blocking_and_async_calls_each_get_their_own_reply() {
    let cluster = Cluster::new(1);
    let node = scripted(cluster.options(0).bootstrap()).unwrap();
    let blocking = || [(); 20].map(|()| node.call(Script::Add(1)).unwrap());
    // Executors with several threads need futures that are `Send`.
    let future = async {
        let mut replies = [0; 20];
        for reply in &mut replies {
            *reply = node.call_async(Script::Add(1)).await.unwrap();
        }
        replies
    };
    let replies = thread::scope(|scope| {
        let awaiting = scope.spawn(|| pollster::block_on(future));
        [scope.spawn(blocking), scope.spawn(blocking), awaiting].map(|it| it.join().unwrap())
    });
    let mut replies = replies.concat();
    replies.sort_unstable();
    assert_eq!(replies, (1..=60).collect::<Vec<_>>());
}

#[test]
fn events_arrive_in_order_and_end_with_the_node() {
    let cluster = Cluster::new(1);
    let node = scripted(cluster.options(0).bootstrap()).unwrap();
    let mut events = node.events().unwrap();
    assert_eq!(events.recv_timeout(ms(10)), Err(EventsError::TimedOut));
    node.submit(Numbered(7, Script::Add(1))).unwrap();
    assert_eq!(node.call(Script::Add(2)), Ok(3));
    node.shutdown().unwrap();
    let first = events.recv_timeout(PATIENCE);
    assert_eq!(first, Ok(Numbered(7, Answer::Reply(1))));
    let second = pollster::block_on(events.recv_async());
    assert_eq!(second.unwrap().1, Answer::Reply(3));
    assert_eq!(events.recv_timeout(PATIENCE), Err(EventsError::Stopped));
}

#[test]
fn a_slow_subscriber_is_told_how_many_events_it_missed() {
    let cluster = Cluster::new(1);
    let node = scripted(cluster.options(0).bootstrap()).unwrap();
    let mut events = node.events().unwrap();
    for id in 0..5000 {
        eventually(|| node.submit(Numbered(id, Script::Refuse)).ok());
    }
    eventually(|| (node.call(Script::Refuse) == Err(CallError::Refused)).then_some(()));
    for id in 0..4096 {
        assert_eq!(events.recv_timeout(PATIENCE).unwrap().0, id);
    }
    node.submit(Numbered(9999, Script::Refuse)).unwrap();
    let missed = EventsError::Missed(5001 - 4096);
    assert_eq!(events.recv_timeout(PATIENCE), Err(missed));
    assert_eq!(events.recv_timeout(PATIENCE).unwrap().0, 9999);
}

#[test]
fn a_node_restarts_on_the_same_port_and_journal() {
    let cluster = Cluster::new(1);
    let mut options = cluster.options(0).bootstrap();
    for round in 1..=10 {
        let node = scripted(options).unwrap();
        assert_eq!(node.call(Script::Add(1)), Ok(round));
        // In the other rounds, dropping the handle stops the node.
        if round % 2 == 0 {
            node.shutdown().unwrap();
        }
        options = cluster.options(0);
    }
}

#[test]
fn a_panic_of_the_machine_ends_all_calls_and_reaches_shutdown() {
    let cluster = Cluster::new(1);
    let node = scripted(cluster.options(0).bootstrap()).unwrap();
    assert_eq!(node.call(Script::Panic), Err(CallError::Unknown));
    let reason = pollster::block_on(node.stopped());
    assert!(reason.contains("as the test asked"), "{reason}");
    assert_eq!(node.call(Script::Add(1)), Err(CallError::Stopped));
    assert_eq!(node.shutdown().unwrap_err().to_string(), reason);
}

state! {
    /// Stores a note, and replies with the one that it had before. It passes the note on unless it
    /// is lost, so that only the journal can object to such a note.
    struct Relay;
    #[derive(Default)]
    struct Note {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        memo: Option<u8>,
        cents: u64,
        #[serde(skip)]
        is_lost: bool,
    }
}

impl Protocol for Relay {
    type Call = Option<Note>;
    type Reply = Note;
    type Message = Note;
    type Timer = ();
    type Durable = Note;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, note: Option<Note>) {
        node.reply(id, node.durable.clone());
        if let Some(note) = note {
            node.durable = note.clone();
            if !note.is_lost {
                node.broadcast(note);
            }
        }
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, note: Note) {
        node.durable = note;
    }
}

#[test]
fn values_of_any_shape_are_sent_and_stored_unless_they_cannot_be_read_back() {
    let cluster = Cluster::new(2);
    let relay = |options| start_protocol("relay", Relay, options).unwrap();
    let [n0, n1] = [0, 1].map(|id| relay(cluster.options(id).bootstrap()));
    let note = Note {
        cents: 5,
        ..Note::default()
    };
    eventually(|| {
        n0.call(Some(note.clone())).unwrap();
        (n1.call(None) == Ok(note.clone())).then_some(())
    });
    let lost = Note {
        is_lost: true,
        ..Note::default()
    };
    assert_eq!(n1.call(Some(lost)), Err(CallError::Unknown));
    assert!(n1.shutdown().is_err());
    assert_eq!(relay(cluster.options(1)).call(None), Ok(note));
}

state! {
    /// Passes a note on, and stores nothing.
    struct Courier;
}

impl Protocol for Courier {
    type Call = Note;
    type Reply = ();
    type Message = Note;
    type Timer = ();
    type Durable = ();
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, note: Note) {
        node.broadcast(note);
        node.reply(id, ());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, _: Note) {}
}

#[test]
fn a_message_that_cannot_be_read_back_stops_its_sender() {
    let cluster = Cluster::new(2);
    let node = start_protocol("courier", Courier, cluster.options(0).bootstrap()).unwrap();
    let lost = Note {
        is_lost: true,
        ..Note::default()
    };
    assert_eq!(node.call(lost), Err(CallError::Unknown));
    let reason = node.shutdown().unwrap_err().to_string();
    assert!(reason.contains("is decoded as another value"), "{reason}");
}

#[test]
fn a_machine_that_was_made_for_another_node_is_refused() {
    let cluster = Cluster::new(2);
    let members = NodeSet::first(2);
    let of_n0 = Member::new(Courier, NodeId(0), members);
    let started = quorate_runtime::start("courier", &members, of_n0, cluster.options(1));
    assert!(matches!(started, Err(StartError::WrongMachine { .. })));
}

#[test]
fn each_wrong_option_has_its_error() {
    let cluster = Cluster::new(2);
    let error = |change: &dyn Fn(&mut Options)| {
        let mut options = cluster.options(0);
        change(&mut options);
        scripted(options).unwrap_err()
    };
    let found = error(&|it| it.node = NodeId(2));
    assert!(matches!(found, StartError::NotAMember(NodeId(2))));
    let found = error(&|it| it.members.extend([(NodeId(64), cluster.addresses[0])]));
    assert!(matches!(found, StartError::IdTooLarge(NodeId(64))));
    let found = error(&|it| it.members.extend([(NodeId(3), cluster.addresses[0])]));
    assert!(matches!(found, StartError::IdTooLarge(NodeId(3))));
    let found = error(&|it| it.members.extend([(NodeId(1), cluster.addresses[0])]));
    assert!(matches!(found, StartError::Address { .. }));
    let found = error(&|it| it.security = cluster.options(1).security);
    assert!(matches!(found, StartError::WrongKey(NodeId(0))));
    let found = error(&|it| {
        let secret = secret(0);
        let public = BTreeMap::new();
        it.security = Security::Keys { secret, public };
    });
    assert!(matches!(found, StartError::MissingKey(NodeId(0))));
    assert!(matches!(error(&|_| {}), StartError::NoJournal(_)));

    let node = scripted(cluster.options(0).bootstrap()).unwrap();
    assert!(matches!(error(&|_| {}), StartError::Listen { .. }));
    node.shutdown().unwrap();
    let found = error(&|it| *it = it.clone().bootstrap());
    assert!(matches!(found, StartError::JournalExists(_)));
    assert!(matches!(
        error(&|it| it.cluster = 1),
        StartError::Journal(_)
    ));
}

#[test]
fn a_value_of_many_datagrams_survives_its_primary_with_keys_and_without() {
    for has_keys in [true, false] {
        let cluster = Cluster::new(3);
        let start = |id| {
            let mut options = cluster.options(id).bootstrap();
            if !has_keys {
                options.security = Security::Trusted;
            }
            start_protocol("vsr", Vsr::default(), options).unwrap()
        };
        // A call whose outcome is unknown is made again, which these operations allow.
        let call = |nodes: &[Handle<Member<Vsr>>], operation: Operation| {
            eventually(|| {
                let mut nodes = nodes.iter().enumerate();
                nodes.find_map(|(at, node)| Some((at, node.call(operation.clone()).ok()?)))
            })
        };
        let mut nodes: Vec<_> = (0..3).map(start).collect();
        let key = || "x".to_owned();
        let value = text(1, 20_000);
        let expected = Reply::Value(Some(value.clone()));
        let (primary, _) = call(&nodes, Operation::Put { key: key(), value });
        nodes.remove(primary).shutdown().unwrap();
        assert_eq!(call(&nodes, Operation::Get { key: key() }).1, expected);
    }
}

#[test]
fn a_node_that_lost_its_journal_takes_no_part() {
    let cluster = Cluster::new(2);
    let start = |id| start_protocol("raft_paper", Raft, cluster.options(id).bootstrap()).unwrap();
    let mut nodes = vec![start(0), start(1)];
    eventually(|| {
        nodes
            .iter()
            .find_map(|node| node.call(Command::Set('x', 1)).ok())
    });
    nodes.pop();
    std::fs::remove_dir_all(cluster.options(1).data).unwrap();
    let node = start(1);
    eventually(|| (node.call(Command::Get('x')) == Err(CallError::Rejected)).then_some(()));
}

/// One gate for each test that needs one. While the test holds it, [`Gated`] hangs there.
static GATES: [Mutex<()>; 3] = [const { Mutex::new(()) }; 3];

state! {
    /// A protocol whose disk and handler hang on demand.
    struct Gated { timeout_ms: u64 }
    enum Demand { Write { gate: usize }, Hang { gate: usize }, Beat(u64), CountRepeats }
    #[derive(Default)] struct GatedDisk { latest: Option<GatedWrite> }
    struct GatedWrite { gate: usize, count: u64 }
    /// The last heartbeat that arrived, and how often it arrived again.
    #[derive(Default)] struct Heard { last: u64, repeats: u64 }
}

/// The journal's thread drops each change before it reports the write, so it hangs here as it would
/// in a flush.
impl Drop for GatedWrite {
    fn drop(&mut self) {
        if thread::current().name() == Some("journal") {
            drop(GATES[self.gate].lock());
        }
    }
}

impl Protocol for Gated {
    type Call = Demand;
    type Reply = u64;
    type Message = u64;
    type Timer = ();
    type Durable = GatedDisk;
    type Volatile = Heard;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Demand) {
        match call {
            Demand::Write { gate } => {
                let count = node.durable.latest.as_ref().map_or(0, |it| it.count + 1);
                node.durable.latest = Some(GatedWrite { gate, count });
            }
            Demand::Hang { gate } => drop(GATES[gate].lock()),
            Demand::Beat(number) => node.broadcast(number),
            Demand::CountRepeats => {}
        }
        node.reply(id, node.volatile.repeats);
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, number: u64) {
        node.volatile.repeats += u64::from(number == node.volatile.last);
        node.volatile.last = number;
    }

    fn is_heartbeat(_: &u64) -> bool {
        true
    }
}

type GatedNode = Handle<Member<Gated>>;

const GATED: Gated = Gated { timeout_ms: 100 };

/// Asserts that a call ends without a reply while a gate is closed, after `prepare` has run.
fn assert_ends_behind_gate(
    gate: usize,
    prepare: impl FnOnce(&GatedNode),
    call: impl FnOnce(&GatedNode) -> Result<u64, CallError> + Send,
    expected: CallError,
) {
    let cluster = Cluster::new(1);
    let mut options = cluster.options(0).bootstrap();
    options.call_timeout = ms(20);
    let node = start_protocol("gated", GATED, options).unwrap();
    thread::scope(|scope| {
        // A failure opens the gate, so that the threads can be joined.
        let _closed = GATES[gate].lock();
        prepare(&node);
        let calling = scope.spawn(|| call(&node));
        eventually(|| calling.is_finished().then_some(()));
        assert_eq!(calling.join().unwrap(), Err(expected));
    });
}

#[test]
fn calls_end_while_the_disk_hangs_however_many_were_submitted() {
    let gate = 0;
    let call = |node: &GatedNode| pollster::block_on(node.call_async(Demand::Write { gate }));
    assert_ends_behind_gate(gate, |_| {}, call, CallError::Unknown);
    let flood = |node: &GatedNode| {
        let submit = || node.submit(Numbered(0, Demand::Write { gate }));
        // Each call times out before the next begins, so the calls are batches of their own, and
        // take all the room for batches.
        for _ in 0..BATCHES_IN_FLIGHT_MAX {
            assert_eq!(call(node), Err(CallError::Unknown));
        }
        // The pauses let the node empty its channel for as long as it accepts calls.
        for _ in 0..100 {
            for _ in 0..100 {
                assert!(matches!(submit(), Ok(()) | Err(CallError::Busy)));
            }
            thread::sleep(ms(1));
        }
        eventually(|| (submit() == Err(CallError::Busy)).then_some(()));
    };
    assert_ends_behind_gate(gate, flood, call, CallError::Busy);
}

#[test]
fn a_blocking_call_times_out_while_a_handler_hangs() {
    let gate = 1;
    let call = |node: &GatedNode| node.call(Demand::Hang { gate });
    assert_ends_behind_gate(gate, |_| {}, call, CallError::Unknown);
}

#[test]
fn a_node_repeats_its_heartbeat_while_its_disk_hangs() {
    let gate = 2;
    let cluster = Cluster::new(2);
    let start = |id| start_protocol("gated", GATED, cluster.options(id).bootstrap()).unwrap();
    let sender = start(0);
    let receiver = start(1);
    let mut number = 0;
    // A heartbeat is repeated for two seconds only, which may pass before the nodes are connected.
    eventually(|| {
        number += 1;
        sender.call(Demand::Beat(number)).ok()?;
        let before = receiver.call(Demand::CountRepeats).ok()?;
        let _closed = GATES[gate].lock();
        sender.submit(Numbered(0, Demand::Write { gate })).unwrap();
        thread::sleep(SECOND);
        (before + 3 <= receiver.call(Demand::CountRepeats).ok()?).then_some(())
    });
}

/// Changes a timeout between two starts, as "Changing a setting" in the documentation of
/// `start_protocol` describes.
#[test]
fn a_changed_timeout_needs_the_label_of_the_first_start() {
    let cluster = Cluster::new(1);
    drop(start_protocol("gated", GATED, cluster.options(0).bootstrap()).unwrap());
    let changed = Gated { timeout_ms: 200 };
    let refused = start_protocol("gated", changed.clone(), cluster.options(0));
    assert!(matches!(refused, Err(StartError::Journal(_))));

    let members = NodeSet::first(1);
    let member = Member::new(changed, NodeId(0), members);
    let first = Identity::of_protocol(0, "gated", &GATED, members, &BTreeMap::new(), NodeId(0));
    let node = start_as(&first, member, cluster.options(0)).unwrap();
    assert_eq!(node.call(Demand::CountRepeats), Ok(0));
}
