//! The cost of finding the differences of two replicas, in messages and bytes, compared with
//! sending everything.
//!
//! ```sh
//! cargo bench -p quorate --bench sync            # a million keys
//! cargo bench -p quorate --bench sync -- 100000  # fewer
//! ```
//!
//! The results do not depend on time or load: two machines exchange messages, whose encoded bytes
//! are counted without the frames of datagrams.

use std::collections::VecDeque;
use std::env;

use quorate_machine::{Machine, Map, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::storage::sync::{
    BUCKET_MAX, Durable, Entry, Message, Sync, Timeouts, Timer,
};
use quorate_protocols::values::clock::Stamp;
use quorate_protocols::values::merkle::keyed::{Place, Shape};
use quorate_protocols::values::merkle::{Sha256, Sha256Digest};

const KEYS: usize = 1_000_000;
const DIFFERING: [usize; 3] = [1, 10, 1_000];
/// The widest tree of which a level fits a datagram.
const SHAPE: Shape = Shape {
    fan_bits: 4,
    bucket_max: BUCKET_MAX,
};
const ONE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);

type Replica = State<Sync<Sha256>>;

/// The messages that were exchanged.
#[derive(Clone, Copy, Default)]
struct Cost {
    messages: usize,
    bytes: usize,
    /// The length of the longest chain of messages and replies.
    depth: usize,
}

fn main() {
    let keys = env::args().find_map(|argument| argument.parse().ok());
    let keys: usize = keys.unwrap_or(KEYS);
    let equal: Map<String, Entry> = (0..keys).map(|key| (name(key), entry(key, 1))).collect();
    let machines = [ONE, OTHER].map(|me| Sync {
        me,
        peers: [ONE, OTHER]
            .into_iter()
            .filter(|peer| *peer != me)
            .collect::<NodeSet>(),
        shape: SHAPE,
        hasher: Sha256,
        timeouts: Timeouts::DEFAULT,
    });
    let everything = everything(&equal);
    let booted = replica(&machines[0], equal);
    println!("two replicas of {keys} keys, of which some are newer at either replica\n");
    println!(
        "{:>9} {:>9} {:>12} {:>13} {:>6}",
        "differing", "messages", "bytes", "per key", "depth"
    );
    let mut costs = vec![(
        "none".to_owned(),
        reconcile(&machines, [booted.clone(), booted.clone()]),
    )];
    for differing in DIFFERING.into_iter().filter(|differing| *differing <= keys) {
        let mut replicas = [booted.clone(), booted.clone()];
        // The differences are spread over all keys, and the value is newer at either replica in
        // turn.
        for place in 0..differing {
            let key = place * (keys / differing);
            push(&machines[place % 2], &mut replicas[place % 2], key);
        }
        costs.push((differing.to_string(), reconcile(&machines, replicas)));
    }
    for (differing, cost) in &costs {
        let per_key = differing
            .parse::<usize>()
            .map_or(0, |count| cost.bytes / count);
        println!(
            "{differing:>9} {:>9} {:>12} {per_key:>13} {:>6}",
            cost.messages, cost.bytes, cost.depth
        );
    }
    println!(
        "{:>9} {:>9} {:>12}",
        "all", everything.messages, everything.bytes
    );
    println!("\nbytes, each column ten times the one before\n");
    for (differing, cost) in &costs {
        bar(differing, cost.bytes);
    }
    bar("all", everything.bytes);
}

fn name(key: usize) -> String {
    format!("key-{key:07}")
}

fn entry(key: usize, time: u64) -> Entry {
    let version = Stamp { time, node: ONE };
    let value = Some(format!("{key:064}"));
    Entry { version, value }
}

fn replica(machine: &Sync<Sha256>, entries: Map<String, Entry>) -> Replica {
    let mut durable = Durable { entries, time: 1 };
    let volatile = machine.boot(&mut durable, &mut Outbox::default());
    State { durable, volatile }
}

/// Gives the replica a newer value.
fn push(machine: &Sync<Sha256>, replica: &mut Replica, key: usize) {
    let entry = entry(key, 2);
    let key = name(key);
    let message = Message::Push { key, entry };
    machine.on_message(replica, OTHER, message, &mut Outbox::default());
}

/// The cost of sending every entry.
fn everything(entries: &Map<String, Entry>) -> Cost {
    let mut cost = Cost::default();
    for (key, entry) in entries {
        let key = key.clone();
        let entry = entry.clone();
        count(&Message::Push { key, entry }, &mut cost);
    }
    cost
}

fn count(message: &Message<Sha256Digest>, cost: &mut Cost) {
    let bytes = postcard::to_stdvec(message).expect("a message has an encoding");
    cost.messages += 1;
    cost.bytes += bytes.len();
}

/// Lets the first replica compare its tree with the second until no message is left. The replicas
/// are then equal.
fn reconcile(machines: &[Sync<Sha256>; 2], mut replicas: [Replica; 2]) -> Cost {
    let mut cost = Cost::default();
    let mut out = Outbox::default();
    machines[0].on_timer(&mut replicas[0], Timer::Compare(OTHER), &mut out);
    let mut waiting: VecDeque<_> = sent(&mut out, 1).collect();
    while let Some(Sent { to, message, depth }) = waiting.pop_front() {
        count(&message, &mut cost);
        cost.depth = cost.depth.max(depth);
        let (at, from) = if to == ONE { (0, OTHER) } else { (1, ONE) };
        machines[at].on_message(&mut replicas[at], from, message, &mut out);
        waiting.extend(sent(&mut out, depth + 1));
    }
    let root = |at: usize| {
        let tree = &replicas[at].volatile.tree;
        tree.digest(&Sha256, SHAPE, Place::ROOT)
    };
    assert_eq!(root(0), root(1), "the replicas are equal");
    cost
}

struct Sent {
    to: NodeId,
    message: Message<Sha256Digest>,
    depth: usize,
}

/// The messages in the outbox, with their receivers and depth.
fn sent(out: &mut Outbox<Sync<Sha256>>, depth: usize) -> impl Iterator<Item = Sent> + use<> {
    let outputs: Vec<_> = out.drain().collect();
    outputs.into_iter().filter_map(move |output| match output {
        Output::Send { to, message } => Some(Sent { to, message, depth }),
        Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => None,
    })
}

/// Prints a bar of logarithmic length: eight marks for each factor of ten.
fn bar(what: &str, bytes: usize) {
    let tenfold = bytes.max(1).ilog10() as usize;
    let rest = bytes.max(1) / 10_usize.pow(bytes.max(1).ilog10());
    // The marks are at 1, 1.3, 1.8, 2.4, 3.2, 4.2, 5.6 and 7.5.
    let within = [0, 0, 2, 4, 5, 6, 6, 7, 7, 8]
        .get(rest)
        .copied()
        .unwrap_or(0);
    println!("{what:>9} {} {bytes}", "█".repeat(8 * tenfold + within));
}
