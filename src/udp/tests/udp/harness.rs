//! One node of the scripted machine, whose event loop, clock, network and disk the test controls.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::task::Waker;
use std::time::Duration;

use quorate_journal::{Directory, FileName, Fill, Journal, ReadSeek, Start, Storage};
use quorate_machine::NodeId;
use quorate_udp::rollback_guard::{Challenge, Greeting, SignedToken, Token};
use quorate_udp::{
    Clock, EventLoop, Handle, Io, Options, Received, Statistics, Stop, Transport, Unsendable,
};
use tempfile::TempDir;

use crate::scripted_machine::{
    Action, Call, Event, SEEN, ScriptedMachine, Seen, deployment, maybe_pause, now, pass, see,
};

// Each test has a thread of its own, on which the node runs too.
thread_local! {
    /// The time that a flush takes, or `None` if it fails.
    pub(crate) static FLUSH: Cell<Option<Duration>> = const { Cell::new(Some(Duration::ZERO)) };
    /// The flushes and the sent messages, in order.
    pub(crate) static EFFECTS: RefCell<Vec<Effect>> = RefCell::default();
    /// The messages that the next turn receives from n1.
    pub(crate) static INBOX: RefCell<Vec<Vec<u8>>> = RefCell::default();
    /// The greetings of n1, which stores each token that it is offered, and writes nothing itself.
    static GREETINGS: RefCell<Vec<Greeting>> = RefCell::default();
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Flush,
    Send(NodeId),
}

pub(crate) struct Harness {
    pub(crate) handle: Handle<ScriptedMachine>,
    pub(crate) node: EventLoop<ScriptedMachine>,
    events: flume::Receiver<Event>,
    options: Options,
    folder: TempDir,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::seeded(1)
    }

    pub(crate) fn seeded(seed: u64) -> Self {
        Self::with_timeout(seed, Duration::from_secs(5))
    }

    pub(crate) fn with_timeout(seed: u64, call_timeout: Duration) -> Self {
        let folder = TempDir::new().unwrap();
        let addresses = ["127.0.0.1:1", "127.0.0.1:2"].map(|text| text.parse().unwrap());
        let mut options = Options::new(NodeId(0), addresses, folder.path());
        options.call_timeout = call_timeout;
        deployment().bootstrap(&options).unwrap();
        Self::boot(options, folder, seed)
    }

    fn boot(options: Options, folder: TempDir, seed: u64) -> Self {
        let disk = Disk(Box::new(
            Directory::lock(&options.data, Start::Recover).unwrap(),
        ));
        let identity = deployment().identity(&options);
        let (journal, durable) = Journal::open(Box::new(disk), &identity, Start::Recover).unwrap();
        let io = Io {
            transport: Box::new(Outside),
            journal,
            durable,
            clock: Box::new(Outside),
            seed,
        };
        let (handle, mut node) = deployment().boot(&options, io).unwrap();
        // This opens the link to n1.
        let inbox = INBOX.take();
        node.turn().unwrap();
        INBOX.set(inbox);
        EFFECTS.take();
        Self {
            events: handle.events().unwrap(),
            handle,
            node,
            options,
            folder,
        }
    }

    pub(crate) fn restart(self) -> Self {
        drop(self.node);
        Self::boot(self.options, self.folder, 2)
    }

    /// Queues a client request that gets no answer.
    pub(crate) fn tell(&self, actions: impl Into<Vec<Action>>) {
        let call = Call {
            id: None,
            request_id: (0, 0),
            actions: actions.into(),
        };
        drop(self.handle.call_with(|_, _| call));
    }

    /// Lets time pass, takes one turn, and returns its events.
    pub(crate) fn turn_after(&mut self, time: Duration) -> Vec<Event> {
        pass(time);
        self.node.turn().unwrap();
        self.events.try_iter().collect()
    }

    pub(crate) fn turn(&mut self) -> Vec<Event> {
        self.turn_after(Duration::ZERO)
    }

    /// Takes a turn that must stop the node, without any event or message.
    pub(crate) fn failing_turn(&mut self) -> Stop {
        let stop = self.node.turn().unwrap_err();
        assert!(self.events.is_empty());
        assert!(EFFECTS.take().iter().all(|effect| *effect == Effect::Flush));
        stop
    }

    pub(crate) fn statistics(&mut self) -> Statistics {
        let statistics = self.handle.inspect(|_, statistics| statistics);
        self.turn();
        statistics.wait().unwrap()
    }
}

fn reply_to(greeting: Greeting) -> Greeting {
    let known = SignedToken {
        token: greeting.mine,
        ..SignedToken::default()
    };
    Greeting {
        challenge: Challenge { start: 1, round: 1 },
        // The node's first greeting precedes the round in which it meets n1.
        echo: Some(Challenge {
            round: 1,
            ..greeting.challenge
        }),
        yours: greeting.offer.unwrap_or(known),
        mine: Token::default(),
        offer: None,
        wants_reply: false,
    }
}

struct Outside;

impl Clock for Outside {
    fn now(&self) -> Duration {
        let time = now();
        maybe_pause();
        time
    }
}

impl Transport for Outside {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        if let Some(greeting) = Greeting::from_bytes(message) {
            GREETINGS.with_borrow_mut(|greetings| greetings.push(reply_to(greeting)));
            return Ok(());
        }
        // No pause comes before this, since it would excuse a timer that starts too late.
        SEEN.with_borrow_mut(|all| all.push((now(), Seen::Sent(message.into()))));
        maybe_pause();
        EFFECTS.with_borrow_mut(|effects| effects.push(Effect::Send(to)));
        Ok(())
    }

    fn flush(&mut self) {}

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        for greeting in GREETINGS.take() {
            deliver(Received::Message(NodeId(1), &greeting.to_bytes()));
        }
        for message in INBOX.take() {
            see(Seen::Taken);
            deliver(Received::Message(NodeId(1), &message));
        }
        Ok(())
    }

    fn wait(&mut self, _: Option<Duration>) -> io::Result<()> {
        Ok(())
    }

    fn waker(&self) -> Waker {
        Waker::noop().clone()
    }
}

/// A directory whose flushes obey [`FLUSH`].
struct Disk(Box<dyn Storage>);

impl Storage for Disk {
    fn sync(&mut self, _: FileName) -> io::Result<()> {
        pass(FLUSH.get().ok_or(io::ErrorKind::StorageFull)?);
        EFFECTS.with_borrow_mut(|effects| effects.push(Effect::Flush));
        see(Seen::Flushed);
        Ok(())
    }

    fn place(&self) -> PathBuf {
        self.0.place()
    }

    fn share(&self) -> Box<dyn Storage> {
        self.0.share()
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.0.spawn(job)
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        self.0.names()
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        self.0.read(name)
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write(name, offset, bytes)
    }

    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()> {
        self.0.grow(name, from, to)
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        self.0.create(name, fill)
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        self.0.trim(name, length)
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.0.remove(name)
    }
}
