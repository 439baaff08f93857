//! Transports on threads of their own, and a relay that loses, changes or delays their packets.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_quic::{Peers, Quic};
use quorate_udp::{Keys, Options, Received, SecretKey, Transport};

pub(crate) const FINGERPRINT: u32 = 7;
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").unwrap()
}

pub(crate) fn free_address() -> SocketAddr {
    socket().local_addr().unwrap()
}

/// The options of each node of a new cluster.
pub(crate) fn cluster<const N: usize>() -> [Options; N] {
    let sockets = [(); N].map(|()| socket());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap());
    let secrets = [(); N].map(|()| SecretKey::generate().unwrap());
    std::array::from_fn(|index| {
        let mut options = Options::new(NodeId(index as u64), addresses, "unused");
        let public = secrets.iter().map(SecretKey::public);
        options.keys = Some(Keys {
            secret: secrets[index].clone(),
            public: (0..).map(NodeId).zip(public).collect(),
        });
        options
    })
}

/// Two nodes of which only the first has an address for the other, namely that of the relay.
pub(crate) fn relayed_pair() -> ([Options; 2], Relay) {
    let [mut first, mut second] = cluster();
    let relay = Relay::new([first.peers[&first.node], second.peers[&second.node]]);
    first.peers.insert(second.node, relay.address);
    second.peers.remove(&first.node);
    ([first, second], relay)
}

/// Calls `attempt` until it returns true.
#[track_caller]
pub(crate) fn until(mut attempt: impl FnMut() -> bool) {
    let start = Instant::now();
    while !attempt() {
        assert!(start.elapsed() < DEADLINE, "the deadline has passed");
        thread::sleep(Duration::from_millis(10));
    }
}

#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) messages: Vec<(NodeId, Vec<u8>)>,
    pub(crate) reasons: Vec<&'static str>,
}

type Command = Box<dyn FnOnce(&mut Quic) + Send>;

/// A transport that is driven as the event loop does it. It waits without a timeout, so it hangs if
/// `wait` forgets a timer.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) peers: Peers,
    inbox: Arc<Mutex<Inbox>>,
    /// `None` stops the thread.
    commands: Sender<Option<Command>>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Node {
    pub(crate) fn start(options: &Options) -> Self {
        Self::with_fingerprint(options, FINGERPRINT)
    }

    pub(crate) fn with_fingerprint(options: &Options, fingerprint: u32) -> Self {
        let quic = Quic::bind(options, fingerprint).unwrap();
        let inbox = Arc::<Mutex<Inbox>>::default();
        let (commands, pending) = mpsc::channel();
        Self {
            id: options.node,
            peers: quic.peers(),
            inbox: Arc::clone(&inbox),
            commands,
            waker: quic.waker(),
            thread: Some(thread::spawn(move || drive(quic, &pending, &inbox))),
        }
    }

    /// Runs `command` between two turns.
    pub(crate) fn run(&self, command: impl FnOnce(&mut Quic) + Send + 'static) {
        self.commands.send(Some(Box::new(command))).unwrap();
        self.waker.wake_by_ref();
    }

    pub(crate) fn send(&self, to: NodeId, message: &[u8]) {
        let message = message.to_vec();
        // Some tests send before the receiver is known, or after it was revoked.
        self.run(move |quic| _ = quic.send(to, &message));
    }

    pub(crate) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap()
    }

    /// The number of times that this message has arrived.
    pub(crate) fn count(&self, from: NodeId, message: &[u8]) -> usize {
        let is_equal = |(sender, bytes): &&(NodeId, Vec<u8>)| *sender == from && bytes == message;
        self.inbox().messages.iter().filter(is_equal).count()
    }

    /// Repeats a new message until it has arrived.
    #[track_caller]
    pub(crate) fn reaches(&self, receiver: &Self) {
        let message = fastrand::u64(..).to_le_bytes();
        until(|| {
            self.send(receiver.id, &message);
            receiver.count(self.id, &message) > 0
        });
    }

    /// Repeats a message until `receiver` has dropped a packet, with `words` in the reason.
    #[track_caller]
    pub(crate) fn is_refused_by(&self, receiver: &Self, words: &str) {
        until(|| {
            self.send(receiver.id, b"refused");
            receiver.has_dropped(words)
        });
        assert_eq!(receiver.count(self.id, b"refused"), 0);
    }

    pub(crate) fn has_dropped(&self, words: &str) -> bool {
        let inbox = self.inbox();
        inbox.reasons.iter().any(|reason| reason.contains(words))
    }
}

fn drive(mut quic: Quic, commands: &Receiver<Option<Command>>, inbox: &Mutex<Inbox>) {
    let mut deliver = |received: Received<'_>| {
        let mut inbox = inbox.lock().unwrap();
        match received {
            Received::Message(from, message) => inbox.messages.push((from, message.to_vec())),
            Received::Dropped(_, reason) => inbox.reasons.push(reason),
            Received::Unsent { .. } => {}
        }
    };
    loop {
        quic.receive(&mut deliver).unwrap();
        for command in commands.try_iter() {
            let Some(command) = command else { return };
            command(&mut quic);
        }
        quic.flush();
        quic.wait(None).unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.commands.send(None);
        self.waker.wake_by_ref();
        let outcome = self.thread.take().unwrap().join();
        assert!(
            outcome.is_ok() || thread::panicking(),
            "a node has panicked"
        );
    }
}

/// Turns a packet into those that are forwarded in its place.
type Fault = Box<dyn FnMut(Vec<u8>) -> Vec<Vec<u8>> + Send>;

/// Forwards packets between two addresses.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    link: Arc<Link>,
}

struct Link {
    fault: Mutex<Fault>,
    delay: Mutex<Duration>,
    /// The packets as they arrived, each after its source.
    recording: Mutex<Vec<(SocketAddr, Vec<u8>)>>,
    is_stopped: AtomicBool,
}

impl Relay {
    fn new(ends: [SocketAddr; 2]) -> Self {
        let socket = socket();
        let link = Arc::new(Link {
            fault: Mutex::new(Box::new(|packet| vec![packet])),
            delay: Mutex::default(),
            recording: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let relay = Self {
            address: socket.local_addr().unwrap(),
            link: Arc::clone(&link),
        };
        thread::spawn(move || link.forward(&socket, ends));
        relay
    }

    pub(crate) fn set(&self, fault: impl FnMut(Vec<u8>) -> Vec<Vec<u8>> + Send + 'static) {
        *self.link.fault.lock().unwrap() = Box::new(fault);
    }

    /// Delays each packet, in either direction.
    pub(crate) fn delay(&self, delay: Duration) {
        *self.link.delay.lock().unwrap() = delay;
    }

    pub(crate) fn partition(&self) {
        self.set(|_| Vec::new());
    }

    pub(crate) fn heal(&self) {
        self.set(|packet| vec![packet]);
    }

    pub(crate) fn packets_of(&self, options: &Options) -> Vec<Vec<u8>> {
        let address = options.listen_address().unwrap();
        let recording = self.link.recording.lock().unwrap();
        let sent = recording.iter().filter(|(source, _)| *source == address);
        sent.map(|(_, packet)| packet.clone()).collect()
    }

    /// Stops a node as `kill -9` would: the packet that closes its session does not arrive.
    pub(crate) fn kill(&self, node: Node) {
        const MARK: &[u8] = b"all earlier packets are lost";
        let (sender, marks) = mpsc::channel();
        self.set(move |packet| {
            if packet == MARK {
                let _ = sender.send(());
            }
            Vec::new()
        });
        drop(node);
        let marker = socket();
        until(|| marker.send_to(MARK, self.address).is_ok() && marks.try_recv().is_ok());
        self.heal();
    }
}

impl Link {
    fn forward(&self, socket: &UdpSocket, [first, second]: [SocketAddr; 2]) {
        let poll = Duration::from_millis(100);
        socket.set_read_timeout(Some(poll)).unwrap();
        let (queue, queued) = mpsc::channel::<(Instant, Vec<u8>, SocketAddr)>();
        let output = socket.try_clone().unwrap();
        thread::spawn(move || {
            for (due, packet, to) in queued {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let _ = output.send_to(&packet, to);
            }
        });
        let mut buffer = [0; 2000];
        while !self.is_stopped.load(Ordering::Relaxed) {
            let Ok((length, source)) = socket.recv_from(&mut buffer) else {
                continue;
            };
            let packet = buffer[..length].to_vec();
            let record = (source, packet.clone());
            self.recording.lock().unwrap().push(record);
            for packet in self.fault.lock().unwrap()(packet) {
                let to = if source == second { first } else { second };
                let due = Instant::now() + *self.delay.lock().unwrap();
                queue.send((due, packet, to)).unwrap();
            }
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.link.is_stopped.store(true, Ordering::Relaxed);
    }
}
