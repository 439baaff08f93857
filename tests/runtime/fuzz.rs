//! Random mutations of valid inputs, for both ports, datagrams and journals. `FUZZ_INPUTS` sets their number.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::{Durable, Input, NodeId};
use quorate_runtime::channel::Channels;
use quorate_runtime::configuration::{Protocol, Settings};
use quorate_runtime::journal::{FileName, Journal, Storage};
use quorate_runtime::loopback::free_addresses;
use quorate_runtime::node::{Effect, Node};
use quorate_runtime::served::{Command, Served, ServedVisitor, visit};
use quorate_runtime::transport::{Received, Socket, Transport};
use quorate_runtime::wire::{self, Form, Wire};
use quorate_runtime::{admin, resp};

use crate::members::{Members, TIMEOUT};

/// The protocols that have a journal in the corpus.
pub(crate) const JOURNALS: [&str; 8] = [
    "register", "raft", "store", "cap-cp", "cap-ap", "gossip", "causal", "database",
];

pub(crate) fn corpus(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/runtime/corpus")
        .join(name)
}

fn inputs() -> usize {
    std::env::var("FUZZ_INPUTS").map_or(24_000, |count| count.parse().unwrap())
}

/// Up to three mutations of `original`: of a bit, a byte, the length, or by a part of `other`.
fn mutate(rng: &mut Rng, original: &[u8], other: &[u8]) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for _ in 0..rng.usize(1..=3) {
        let at = rng.usize(..=bytes.len());
        let end = bytes.len().min(at + rng.usize(..16));
        match (rng.u8(..7), bytes.get_mut(at)) {
            (0, Some(byte)) => *byte ^= 1 << rng.u8(..8),
            (1, Some(byte)) => *byte = rng.u8(..),
            (2, _) => bytes.truncate(at),
            (3, _) => drop(bytes.drain(at..end)),
            (4, _) => bytes[at..end].fill([0, 0xff, b'9'][rng.usize(..3)]),
            (5, _) => bytes.insert(at, rng.u8(..)),
            _ => bytes = [&bytes[..at], &other[rng.usize(..=other.len())..]].concat(),
        }
    }
    bytes
}

/// Gives each input to `parse`. The corpus, and one input in 200, also go to a port of a member.
fn fuzz_port(file: &str, is_admin: bool, parse: impl Fn(&[u8]) -> bool) {
    let admin = free_addresses(1).unwrap()[0].1;
    let mut members = Members::start("raft", 1, &format!("--admin={admin}"));
    let clients = members.addresses()[members.leader()];
    let send = |input: &[u8]| {
        let mut stream = TcpStream::connect(if is_admin { admin } else { clients }).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The member may close the connection first.
        let _ = stream
            .write_all(input)
            .and_then(|()| stream.shutdown(Shutdown::Write));
        let read = stream.read_to_end(&mut Vec::new());
        assert!(
            !read.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock),
            "{input:?}"
        );
    };
    let text = fs::read_to_string(corpus(file)).unwrap();
    let seeds: Vec<Vec<u8>> = text
        .lines()
        .map(|it| it.replace('|', "\r\n").into())
        .collect();
    seeds.iter().for_each(|seed| send(seed));
    let (mut rng, mut valid) = (Rng::with_seed(1), 0);
    for number in 0..inputs() {
        let [seed, other] = [(); 2].map(|()| &seeds[rng.usize(..seeds.len())]);
        let input = mutate(&mut rng, seed, other);
        valid += usize::from(parse(&input));
        if number % 200 == 0 {
            send(&input);
        }
    }
    assert!(valid > inputs() / 100, "only {valid} inputs were valid");
    assert!(!members.log(0).contains("panicked"), "{}", members.log(0));
    assert_eq!(members.ask(0, "SET still here"), "OK");
    // Linux tells the peak of its memory.
    if let Ok(status) = fs::read_to_string(format!("/proc/{}/status", members.process(0).0.id())) {
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
        assert!(
            words.nth(1).unwrap().parse::<u64>().unwrap() < 100_000,
            "{status}"
        );
    }
}

#[test]
fn the_client_port() {
    fuzz_port("client.txt", false, |mut input| {
        let (mut parser, mut left) = (resp::Parser::default(), input.len());
        while let Ok(Some(words)) = parser.request(&mut input) {
            assert!(words.iter().flatten().map(|it| it.len()).sum::<usize>() < left - input.len());
            left = input.len();
        }
        left == 0
    });
}

#[test]
fn the_admin_port() {
    fuzz_port("admin.txt", true, |input| {
        admin::route(input) == Some(admin::Route::Metrics)
    });
    let endless = format!("GET /{}", "a".repeat(admin::HEAD_BYTES_MAX));
    assert!(admin::route(endless.as_bytes()).is_some());
}

/// A socket with at most one datagram.
struct Inbox(Option<Vec<u8>>, SocketAddr);

impl Socket for Inbox {
    fn receive(&mut self, mut buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let datagram = self.0.take().ok_or(io::ErrorKind::WouldBlock)?;
        Ok((buffer.write(&datagram)?, self.1))
    }

    fn send(&mut self, _: &[u8], _: SocketAddr) -> io::Result<()> {
        Ok(())
    }
}

/// The payloads that members send in two simulated seconds, whole and in parts.
fn payloads<M: Served>(machines: Vec<M>) -> Vec<(Form, Vec<u8>)> {
    let boot = |(id, machine)| {
        Node::boot(machine, NodeId(id), M::Durable::default(), id)
            .unwrap()
            .0
    };
    let mut nodes: Vec<Node<M>> = (0..).zip(machines).map(boot).collect();
    let mut inboxes = vec![Vec::new(); nodes.len()];
    let mut payloads = BTreeSet::new();
    for tick in 0..100 {
        for (id, node) in nodes.iter_mut().enumerate() {
            let (key, value) = (String::from("log"), "v".repeat(1 + 200 * id));
            let command = match tick {
                30 => Some(Command::Set { key, value }),
                45 => Some(Command::Get { key }),
                60 => Some(Command::Add { key, by: 1 }),
                75 => Some(Command::Append { key, value }),
                _ => None,
            };
            let call = command.and_then(|it| {
                node.machine()
                    .call(tick, &mut M::session(tick), node.state(), it)
                    .ok()
            });
            let mut inputs: Vec<Input<M>> = std::mem::take(&mut inboxes[id]);
            inputs.extend(call.map(Input::Call));
            let sealed = node
                .run_batch(Duration::from_millis(20 * tick), inputs)
                .unwrap();
            let outputs = sealed.map(|it| it.persist(|_| Ok::<(), ()>(())).unwrap());
            for effect in node.release(outputs.unwrap_or_default()) {
                if let Effect::Send { to, message } = effect {
                    payloads.extend(wire::pack(&message));
                    let parts = wire::pack_parts(tick, &message).unwrap();
                    payloads.insert((Form::Part, parts[0].clone()));
                    let from = node.id();
                    inboxes[usize::try_from(to.0).unwrap()].push(Input::Message { from, message });
                }
            }
        }
    }
    payloads.into_iter().collect()
}

struct Datagrams(Members);

impl ServedVisitor for Datagrams {
    type Output = ();

    /// Most mutations get a valid frame, so that they reach the decoder. The others hit frames and handshakes.
    fn visit<M: Served>(self) {
        let members = self.0;
        let cluster = &members.cluster;
        let settings = &members.settings;
        let local = |id: usize| {
            Settings::read(&settings[id])
                .unwrap()
                .local_member(cluster)
                .unwrap()
        };
        let identity = |id| M::identity(cluster, local(id).node);
        let channels =
            |id| Channels::new(&identity(id), cluster, &local(id).secret(cluster).unwrap());
        let machines = (0..4).map(|id| M::machine_with_keys(cluster, &local(id)).unwrap());
        let seeds = payloads(machines.collect());
        let [mut plain, protected] = [(); 2].map(|()| {
            Transport::with_socket(
                Inbox(None, local(1).listen),
                &identity(0),
                cluster.members.clone(),
            )
        });
        let (mut protected, mut sender) = (protected.protected(channels(0)), channels(1));
        sender.advance(Duration::ZERO);
        let (wire, handshake) = (Wire::new(&identity(1)), sender.outgoing().remove(0).1);
        let frame = |form, payload: &[u8]| wire.frame(form, NodeId(0), payload);
        let mut rng = Rng::with_seed(1);
        for _ in 0..inputs().div_ceil(Protocol::ALL.len()) {
            let [(form, seed), (_, other)] = [(); 2].map(|()| &seeds[rng.usize(..seeds.len())]);
            let (transport, datagram) = match rng.u8(..8) {
                0 => (&mut protected, mutate(&mut rng, &handshake, other)),
                1 => (&mut plain, mutate(&mut rng, &frame(*form, seed), other)),
                2 => {
                    let one = [&seed.len().to_le_bytes()[..2], seed].concat();
                    (
                        &mut plain,
                        frame(Form::Several, &mutate(&mut rng, &one.repeat(2), other)),
                    )
                }
                _ => (&mut plain, frame(*form, &mutate(&mut rng, seed, other))),
            };
            transport.socket_mut().0 = Some(datagram);
            while !matches!(
                transport.receive::<M::Message>().unwrap(),
                Received::Nothing
            ) {}
        }
        assert!(
            plain.counters.messages_in > 10,
            "{}: {}",
            M::NAME,
            plain.counters
        );
        assert_eq!(protected.counters.messages_in, 0);
    }
}

#[test]
fn datagrams() {
    for protocol in Protocol::ALL {
        visit(
            protocol,
            Datagrams(Members::prepare(protocol.name(), 4, "")),
        );
    }
}

/// Files that ignore writes.
#[derive(Clone)]
struct Files(BTreeMap<FileName, Vec<u8>>);

impl Storage for Files {
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.0.keys().copied().collect())
    }
    fn read(&self, name: FileName) -> io::Result<Vec<u8>> {
        Ok(self.0[&name].clone())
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
    fn create(
        &mut self,
        _: FileName,
        _: impl IntoIterator<Item = io::Result<Vec<u8>>>,
        _: u64,
    ) -> io::Result<u64> {
        unreachable!("recovery creates nothing")
    }
    fn remove(&mut self, _: FileName) -> io::Result<()> {
        unreachable!("the only segment stays")
    }
}

struct Journals(Members);

impl ServedVisitor for Journals {
    type Output = ();

    /// A journal is refused or whole, unless zeros took the place of its last records: it then is an earlier
    /// journal. Checksums stop nearly all mutations, so the changes in a record are also decoded without them.
    fn visit<M: Served>(self) {
        let identity = M::identity(&self.0.cluster, NodeId(0));
        let open = |files: &[(FileName, &[u8])]| {
            let files = files.iter().map(|(name, bytes)| (*name, bytes.to_vec()));
            Journal::open_on::<M::Durable>(Files(files.collect()), PathBuf::new(), &identity)
        };
        let seed = fs::read(corpus(self.0.cluster.protocol.name()).join("journal.1")).unwrap();
        let whole = open(&[(FileName::Segment(1), &seed)]).unwrap().durable;
        let directory = self.0.directory.path().join("compacted");
        Journal::create(&directory, &identity)
            .unwrap()
            .compact(&whole)
            .unwrap();
        let [snapshot, segment] =
            ["snapshot.2", "journal.2"].map(|name| fs::read(directory.join(name)).unwrap());
        let opens = |snapshot: &[u8]| {
            open(&[
                (FileName::Snapshot(2), snapshot),
                (FileName::Segment(2), &segment[..128]),
            ])
            .is_ok()
        };
        assert!(opens(&snapshot));
        let changes = postcard::to_stdvec(&whole.changes_since(&M::Durable::default())).unwrap();
        let mut rng = Rng::with_seed(1);
        for _ in 0..inputs().div_ceil(3 * JOURNALS.len()) {
            let input = mutate(&mut rng, &seed, &seed);
            if let Ok(recovered) = open(&[(FileName::Segment(1), &input)]) {
                let end = usize::try_from(recovered.journal.bytes()).unwrap();
                assert_eq!(input[..end], seed[..end]);
                assert!(
                    recovered.durable == whole || input[end..].starts_with(&[0; 8]),
                    "{input:?}"
                );
            }
            let input = mutate(&mut rng, &snapshot, &seed);
            assert_eq!(opens(&input), input == snapshot, "{input:?}");
            let (input, mut disk) = (mutate(&mut rng, &changes, &changes), whole.clone());
            for change in postcard::from_bytes::<Vec<_>>(&input).unwrap_or_default() {
                disk.apply(change);
            }
        }
    }
}

#[test]
fn journals() {
    for members in JOURNALS.map(|protocol| Members::prepare(protocol, 1, "")) {
        visit(members.cluster.protocol, Journals(members));
    }
}
