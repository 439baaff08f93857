//! The node and its event loop: timers, group commits, and the order of disk and network.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::{Durable, Input, Machine, NodeId, Outbox, Output, State};
use quorate_runtime::journal::{BATCHES_IN_FLIGHT_MAX, Flush as _, Writer};
use quorate_runtime::journal::{Journal, JournalError, Problem};
use quorate_runtime::net::Transport;
use quorate_runtime::net::{Refusal, Wire};
use quorate_runtime::{Effect, Runner, SELF_MESSAGES_MAX, Stop};
use quorate_server::member::inline_disk::Disk;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::blocking::{BlockingNode, NoDisk};
use crate::identity;
use crate::plain::Plain as _;

/// A machine that does what its calls ask, and stores the largest number that it received. Its
/// invariant is that this number is never 13.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Scripted;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Call {
    Store(u64),
    SetTimer(u8),
    CancelTimer(u8),
    Send(NodeId, Message),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Message {
    Store(u64),
    Stored(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Event {
    Fired(u8),
    Received(NodeId, Message),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Largest(u64);

impl Durable for Largest {
    type Change = u64;

    fn changes_since(&self, older: &Self) -> Vec<u64> {
        (self != older).then_some(self.0).into_iter().collect()
    }

    fn apply(&mut self, change: u64) {
        self.0 = change;
    }
}

impl Machine for Scripted {
    type Call = Call;
    type Message = Message;
    type Timer = u8;
    type Event = Event;
    type Durable = Largest;
    type Volatile = ();

    fn boot(&self, _: &mut Largest, _: &mut Outbox<Self>) {}

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Store(number) => state.durable.0 = state.durable.0.max(number),
            Call::SetTimer(timer) => out.set_timer(timer),
            Call::CancelTimer(timer) => out.cancel_timer(timer),
            Call::Send(to, message) => out.send(to, message),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if let Message::Store(number) = message {
            state.durable.0 = state.durable.0.max(number);
            out.send(from, Message::Stored(number));
        }
        out.emit(Event::Received(from, message));
    }

    fn on_timer(&self, _: &mut State<Self>, timer: u8, out: &mut Outbox<Self>) {
        out.emit(Event::Fired(timer));
        if timer == 1 {
            out.cancel_timer(2);
            out.set_timer(3);
        }
    }

    fn delay(&self, _: &u8) -> Range<Duration> {
        ms(100)..ms(200)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.durable.0 != 13
    }
}

const ME: NodeId = NodeId(0);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn boot(seed: u64) -> Runner<Scripted> {
    let (mut node, sealed) = Runner::boot(Scripted, ME, Largest::default(), seed).unwrap();
    assert!(sealed.is_clean());
    node.release(Vec::new());
    node
}

/// Runs a batch with a disk that never fails.
fn run_batch(
    node: &mut Runner<Scripted>,
    now: Duration,
    calls: Vec<Call>,
) -> Vec<Effect<Scripted>> {
    let sealed = node.run_batch(now, calls.into_iter().map(Input::Call));
    let outputs = sealed.unwrap().map_or_else(Vec::new, |sealed| {
        sealed.persist(|_| Ok::<(), ()>(())).unwrap()
    });
    node.release(outputs)
}

fn fired(timer: u8) -> Vec<Effect<Scripted>> {
    vec![Effect::Event(Event::Fired(timer))]
}

#[test]
fn a_timer_fires_once_within_its_range() {
    for seed in 0..100 {
        let mut node = boot(seed);
        run_batch(&mut node, ms(50), vec![Call::SetTimer(7)]);
        let due = node.wakes_at().unwrap();
        assert!((ms(150)..ms(250)).contains(&due), "{due:?}");
        let early = due.saturating_sub(Duration::from_nanos(1));
        assert_eq!(run_batch(&mut node, early, vec![]), []);
        assert_eq!(run_batch(&mut node, due, vec![]), fired(7));
        assert_eq!(node.wakes_at(), None);
        assert_eq!(run_batch(&mut node, ms(900), vec![]), []);
    }
}

#[test]
fn setting_a_timer_again_restarts_its_delay() {
    let mut node = boot(1);
    run_batch(&mut node, ms(0), vec![Call::SetTimer(7)]);
    run_batch(&mut node, ms(99), vec![Call::SetTimer(7)]);
    assert!(node.wakes_at().unwrap() >= ms(199));
    assert_eq!(run_batch(&mut node, ms(198), vec![]), []);
    assert_eq!(run_batch(&mut node, ms(300), vec![]), fired(7));
    assert_eq!(run_batch(&mut node, ms(900), vec![]), []);
}

#[test]
fn a_cancelled_timer_does_not_fire_even_if_it_was_due() {
    let mut node = boot(1);
    run_batch(&mut node, ms(0), vec![Call::SetTimer(1)]);
    run_batch(&mut node, ms(150), vec![Call::SetTimer(2)]);
    // Both are due. The first cancels the second.
    assert_eq!(run_batch(&mut node, ms(1000), vec![]), fired(1));
    assert_eq!(run_batch(&mut node, ms(1000), vec![]), []);
    assert_eq!(run_batch(&mut node, ms(1200), vec![]), fired(3));
    assert_eq!(node.wakes_at(), None);
    let calls = vec![Call::SetTimer(5), Call::CancelTimer(5)];
    run_batch(&mut node, ms(1300), calls);
    assert_eq!(node.wakes_at(), None);
}

#[test]
fn delays_depend_on_the_seed_alone() {
    let delays = |seed| -> Vec<Duration> {
        let mut node = boot(seed);
        let mut delay = |_| {
            run_batch(&mut node, ms(0), vec![Call::SetTimer(7)]);
            node.wakes_at().unwrap()
        };
        (0..50).map(&mut delay).collect()
    };
    let first = delays(1);
    assert_eq!(first, delays(1));
    assert_ne!(first, delays(2));
    assert!(*first.iter().min().unwrap() < ms(120));
    assert!(*first.iter().max().unwrap() > ms(180));
}

#[test]
fn messages_to_itself_arrive_in_the_next_batch_up_to_a_limit() {
    let mut node = boot(1);
    let send = || Call::Send(ME, Message::Stored(1));
    assert_eq!(run_batch(&mut node, ms(0), vec![send()]), []);
    assert_eq!(node.wakes_at(), Some(Duration::ZERO));
    let received = Effect::Event(Event::Received(ME, Message::Stored(1)));
    assert_eq!(run_batch(&mut node, ms(0), vec![]), [received]);
    assert_eq!(node.wakes_at(), None);
    let flood = (0..2 * SELF_MESSAGES_MAX).map(|_| send()).collect();
    run_batch(&mut node, ms(0), flood);
    let received = run_batch(&mut node, ms(0), vec![]);
    assert_eq!(received.len(), SELF_MESSAGES_MAX);
}

#[test]
fn a_batch_writes_all_its_changes_at_once() {
    let mut node = boot(1);
    let inputs = [3, 2, 5].map(|number| Input::Call(Call::Store(number)));
    let sealed = node.run_batch(ms(0), inputs).unwrap().unwrap();
    let mut written = Vec::new();
    let write = |changes: &[u64]| {
        written.push(changes.to_vec());
        Ok::<(), ()>(())
    };
    sealed.persist(write).unwrap();
    assert_eq!(written, [vec![3, 5]]);
    assert!(node.run_batch(ms(0), []).unwrap().is_none());
}

#[test]
fn a_violated_invariant_discards_the_batch_and_refuses_all_later_ones() {
    let mut node = boot(1);
    run_batch(&mut node, ms(0), vec![Call::Store(5)]);
    let inputs = [12, 13].map(|number| Input::Call(Call::Store(number)));
    let violation = node.run_batch(ms(0), inputs).unwrap_err();
    assert!(violation.state.contains("13"), "{violation:?}");
    assert!(
        !violation.to_string().contains("13"),
        "the message shows no data"
    );
    // The state was changed in place, so even a batch that would mend it must release nothing.
    let mending = [Input::Call(Call::Store(14))];
    assert!(node.run_batch(ms(0), mending).is_err());
}

/// A disk that is full after `room` changes.
#[derive(Debug)]
struct SmallDisk {
    room: usize,
    written: Vec<u64>,
}

impl SmallDisk {
    fn new(room: usize) -> Self {
        let written = Vec::new();
        Self { room, written }
    }
}

impl Disk<Largest> for SmallDisk {
    fn commit(&mut self, changes: &[u64]) -> Result<(), JournalError> {
        if self.written.len() >= self.room {
            return Err(JournalError {
                path: "/a/full/disk".into(),
                problem: Problem::Unwritable(std::io::ErrorKind::StorageFull.into()),
            });
        }
        self.written.extend(changes);
        Ok(())
    }

    fn tidy(&mut self, _: &Largest) -> Result<(), JournalError> {
        Ok(())
    }
}

/// A node on loopback, and the socket of another member.
struct Fixture<D> {
    node: BlockingNode<Scripted, D>,
    address: SocketAddr,
    other: UdpSocket,
}

impl<D: Disk<Largest>> Fixture<D> {
    fn new(disk: D) -> Self {
        let [socket, other] = [0, 1].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
        other.set_read_timeout(Some(ms(50))).unwrap();
        let address = socket.local_addr().unwrap();
        let members = [address, other.local_addr().unwrap()];
        let members: BTreeMap<_, _> = (0..).map(NodeId).zip(members).collect();
        let transport = Transport::new(socket, &identity(0), members).unwrap();
        let booted = BlockingNode::boot(Scripted, ME, Largest::default(), disk, transport, 1);
        Self {
            node: booted.unwrap().0,
            address,
            other,
        }
    }

    /// Sends a message as the other member.
    fn send(&self, message: &Message) {
        let datagram = Wire::new(&identity(1)).seal(ME, message).unwrap();
        self.other.send_to(&datagram, self.address).unwrap();
    }

    fn receive(&self) -> Option<Message> {
        let mut buffer = [0; 1500];
        let length = self.other.recv(&mut buffer).ok()?;
        Some(Wire::new(&identity(1)).open(&buffer[..length]).unwrap().1)
    }
}

#[test]
fn a_disk_failure_stops_the_node_before_it_replies() {
    let mut fixture = Fixture::new(SmallDisk::new(1));
    fixture.send(&Message::Store(1));
    fixture.node.run_batch([], ms(500)).unwrap();
    assert_eq!(fixture.receive(), Some(Message::Stored(1)));
    // The first changes nothing, but belongs to the batch whose write fails.
    fixture.send(&Message::Store(1));
    fixture.send(&Message::Store(2));
    let stop = fixture.node.run_batch([], ms(500)).unwrap_err();
    assert!(matches!(stop, Stop::Disk(_)));
    let expected = "disk of the journal /a/full/disk is full";
    assert!(stop.to_string().contains(expected), "{stop}");
    assert_eq!(fixture.receive(), None);
    assert_eq!(fixture.node.disk().written, [1]);
}

#[test]
fn a_violated_invariant_stops_the_node_before_it_persists() {
    let mut fixture = Fixture::new(SmallDisk::new(9));
    fixture.send(&Message::Store(13));
    let stop = fixture.node.run_batch([], ms(500)).unwrap_err();
    assert!(matches!(stop, Stop::Invariant(_)));
    assert_eq!(fixture.receive(), None);
    assert!(fixture.node.disk().written.is_empty());
}

/// Runs a batch with a message from the other member, and submits it to the disk.
fn submit(node: &mut Runner<Scripted>, writer: &mut Writer<Scripted>, message: Message) {
    let from = NodeId(1);
    let sealed = node.run_batch(ms(0), [Input::Message { from, message }]);
    let sealed = sealed.unwrap().unwrap();
    writer.submit(sealed, &node.state().durable).unwrap();
}

#[test]
fn the_writer_releases_durable_outputs_in_order_and_groups_commits() {
    const BATCHES: u64 = 500;
    let directory = TempDir::new().unwrap();
    let copy = TempDir::new().unwrap();
    let journal = Journal::create(directory.path(), &identity(0)).unwrap();
    let mut writer: Writer<Scripted> = Writer::start(journal, || {}).unwrap();
    let mut node = boot(1);
    let mut submitted = 0;
    let mut released = 0;
    let mut copies = 0;
    while released < BATCHES {
        while submitted < BATCHES && writer.in_flight() < BATCHES_IN_FLIGHT_MAX {
            submitted += 1;
            submit(&mut node, &mut writer, Message::Store(100 + submitted));
        }
        let before = released;
        for output in writer.finished().unwrap() {
            if let Output::Send { message, .. } = output {
                released += 1;
                assert_eq!(message, Message::Stored(100 + released));
            }
        }
        if released > before && copies < 30 {
            copies += 1;
            let file = |directory: &TempDir| directory.path().join("journal.1");
            fs::copy(file(&directory), file(&copy)).unwrap();
            let recovered = Journal::open::<Largest>(copy.path(), &identity(0)).unwrap();
            let Largest(number) = recovered.durable;
            assert!(100 + released <= number, "a released output is not durable");
        }
    }
    assert_eq!((writer.in_flight(), submitted), (0, BATCHES));
    let commits = writer.commits().unwrap();
    assert!(0 < commits && commits < BATCHES, "{commits} flushes");
    drop(writer);
    let recovered = Journal::open::<Largest>(directory.path(), &identity(0)).unwrap();
    assert_eq!(recovered.durable, Largest(100 + BATCHES));
    assert_eq!(recovered.journal.commits(), commits);
}

#[test]
fn a_batch_without_changes_waits_only_for_earlier_batches() {
    let directory = TempDir::new().unwrap();
    let journal = Journal::create(directory.path(), &identity(0)).unwrap();
    let mut writer: Writer<Scripted> = Writer::start(journal, || {}).unwrap();
    let mut node = boot(1);
    submit(&mut node, &mut writer, Message::Stored(1));
    assert_eq!(writer.finished().unwrap().len(), 1);
    submit(&mut node, &mut writer, Message::Store(101));
    submit(&mut node, &mut writer, Message::Stored(2));
    assert_eq!(writer.in_flight(), 2);
    let mut outputs = Vec::new();
    while writer.in_flight() > 0 {
        outputs.extend(writer.finished().unwrap());
    }
    let last = Event::Received(NodeId(1), Message::Stored(2));
    assert_eq!(outputs.pop(), Some(Output::Event(last)));
    assert_eq!(outputs.len(), 2);
}

#[test]
fn another_member_is_accepted_from_any_address_and_nobody_else() {
    let mut fixture = Fixture::new(NoDisk);
    let elsewhere = UdpSocket::bind("127.0.0.1:0").unwrap();
    // The other member, the node itself, and two nodes that are no members.
    for sender in [1, 0, 5, 70_000] {
        let datagram = Wire::new(&identity(sender)).seal(ME, &Message::Store(1));
        let sent = elsewhere.send_to(&datagram.unwrap(), fixture.address);
        sent.unwrap();
    }
    let node = &mut fixture.node;
    let mut events = Vec::new();
    while node.counters().datagrams_in < 4 {
        events.extend(node.run_batch([], ms(500)).unwrap());
    }
    assert_eq!(events, [Event::Received(NodeId(1), Message::Store(1))]);
    assert_eq!(node.counters().dropped(Refusal::UnknownSender), 3);
    assert_eq!(node.first_drops().len(), 1);
    assert_eq!(node.first_drops().len(), 0);
}

#[test]
fn a_message_to_a_node_that_is_no_member_is_counted_and_lost() {
    let mut fixture = Fixture::new(NoDisk);
    let call = Call::Send(NodeId(70_000), Message::Stored(1));
    fixture.node.run_batch([call], ms(0)).unwrap();
    assert_eq!(fixture.node.counters().messages_unaddressed, 1);
}

#[test]
fn a_flood_of_invalid_datagrams_does_not_delay_a_timer() {
    let mut fixture = Fixture::new(NoDisk);
    let node = &mut fixture.node;
    node.run_batch([Call::SetTimer(7)], ms(0)).unwrap();
    let mut rng = Rng::with_seed(2);
    let mut has_fired = false;
    for _ in 0..20_000 {
        for _ in 0..50 {
            let bytes: Vec<u8> = (0..rng.usize(..1400)).map(|_| rng.u8(..)).collect();
            fixture.other.send_to(&bytes, fixture.address).unwrap();
        }
        let events = node.run_batch([], ms(500)).unwrap();
        has_fired = events.contains(&Event::Fired(7));
        if has_fired {
            break;
        }
    }
    assert!(has_fired);
    let counters = node.counters();
    assert_eq!(counters.messages_in, 0);
    let dropped: u64 = Refusal::ALL.iter().map(|it| counters.dropped(*it)).sum();
    assert_eq!(counters.datagrams_in, dropped);
    assert!(dropped > 0);
}
