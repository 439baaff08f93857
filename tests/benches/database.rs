//! The database: the cost of consistency levels, of placing a key, and of repairing two replicas.
//!
//! ```sh
//! cargo bench -p quorate --bench database     # report the load of the machine with the results
//! ```
//!
//! The first part measures the latency of clients that talk to real processes on loopback. The
//! second part times the function that places a key. The last part counts the messages that two
//! machines exchange, and their encoded bytes without the frames of datagrams.

use std::collections::VecDeque;
use std::hint::black_box;
use std::time::{Duration, Instant};

use quorate_machine::{Input, NodeId, NodeSet, Output, State};
use quorate_protocols::storage::database::{
    Cell, Conflicts, Database, Durable, Hints, Limits, Message, Placement, Promises, QuorumMode,
    ReadRepair, Stamp, Table, Timeouts, Timer, Tombstones, Version,
};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_protocols::values::ring::{Member, Rack, Ring, Token};

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

use measure::members::Members;
use measure::{COLUMNS, Latencies, succeed};

const MEASURED: Duration = Duration::from_secs(3);
const CLIENTS: usize = 16;
const KEYS: usize = 10_000;
const DIFFERING: [usize; 4] = [0, 1, 10, 1_000];

fn main() {
    levels();
    placement();
    repair();
}

fn levels() {
    println!("{CLIENTS} clients, spread over the members\n");
    println!("{:24} {COLUMNS}", "");
    for count in [3, 5] {
        let members = Members::start("database", count, "");
        for level in ["ONE", "QUORUM", "ALL"] {
            for command in ["SET", "GET"] {
                let latencies = Latencies::measure(CLIENTS, MEASURED, |client| {
                    let mut remote = members.connect(client % count);
                    let key = format!("key {client}@{level}");
                    let length = if command == "SET" { 3 } else { 2 };
                    move || {
                        let words = [command, &key, "0123456789abcdef"];
                        succeed(&mut remote, &words[..length]);
                    }
                });
                let label = format!("{count} members, {command} {level}");
                println!("{label:24} {}", latencies.columns());
            }
        }
    }
}

fn placement() {
    const LOOKUPS: u32 = 1_000_000;
    println!("\nplacements of a key, with its hash\n");
    for (members, places) in [(5, 16), (64, 16), (64, 256)] {
        let member = |node| (NodeId(node), Member::new(NodeId(node), Rack(0), places));
        let ring = Ring::new(3, (0..members).map(member)).expect("a ring");
        let keys: Vec<String> = (0..LOOKUPS).map(|key| format!("key {key}")).collect();
        let started = Instant::now();
        for key in &keys {
            black_box(ring.replica_set(Token::of(key.as_bytes())));
        }
        let each = started.elapsed() / LOOKUPS;
        let per_second = 1.0 / each.as_secs_f64();
        println!(
            "{members:>3} members, {places:>3} virtual nodes each: {per_second:>10.0} a second"
        );
    }
}

fn repair() {
    println!("\ntwo replicas of {KEYS} keys, of which some are newer at one replica\n");
    println!(
        "{:>9} {:>9} {:>9} {:>12}",
        "differing", "compares", "messages", "bytes"
    );
    let machines = [0, 1].map(|me| database(NodeId(me)));
    let behind = table((0..KEYS).map(|key| (key, 1)));
    for differing in DIFFERING {
        let spread = KEYS / differing.max(1);
        let newer =
            |key: usize| differing > 0 && key.is_multiple_of(spread) && key / spread < differing;
        let ahead = table((0..KEYS).map(|key| (key, if newer(key) { 2 } else { 1 })));
        let cost = reconcile(&machines, [ahead, behind.clone()]);
        let [compares, messages, bytes] = cost;
        println!("{differing:>9} {compares:>9} {messages:>9} {bytes:>12}");
    }
    let all: usize = (behind.cells.iter())
        .map(|cell| {
            postcard::to_stdvec(&cell)
                .expect("a cell has an encoding")
                .len()
        })
        .sum();
    println!("{:>9} {:>9} {:>9} {all:>12}", "all", "", "");
}

fn database(me: NodeId) -> Database {
    Database {
        me,
        placement: Placement::Full(NodeSet::first(2)),
        nearby: NodeSet::first(2),
        conflicts: Conflicts::LastWriterWins,
        read_repair: ReadRepair::Blocking,
        hints: Hints::Off,
        quorum_mode: QuorumMode::Strict,
        anti_entropy: Some(Shape {
            fan_bits: 4,
            bucket_max: 8,
        }),
        tombstones: Tombstones::Kept,
        retries_max: None,
        promises: Promises::Kept,
        clients_max: 0,
        limits: Limits::default(),
        timeouts: Timeouts::DEFAULT,
    }
}

/// A table with these keys and times of writing.
fn table(writes: impl Iterator<Item = (usize, u64)>) -> Table {
    let cell = |(key, physical): (usize, u64)| {
        let time = HybridTime {
            physical,
            counter: 0,
        };
        let writer = NodeId(0);
        let version = Version {
            stamp: Stamp { time, writer },
            value: Some(format!("{key:064}")),
            completions: None,
        };
        (format!("key-{key:07}"), Cell::Last(version))
    };
    Table {
        cells: writes.map(cell).collect(),
    }
}

/// Lets the second replica compare its table with the first until both are equal. Returns the
/// numbers of comparisons, messages and bytes.
fn reconcile(machines: &[Database; 2], tables: [Table; 2]) -> [usize; 3] {
    let mut tables = tables.into_iter();
    let mut replicas = [0, 1].map(|at: usize| {
        let durable = Durable {
            table: tables.next().unwrap_or_default(),
            ..Durable::default()
        };
        quorate_machine::boot(&machines[at], durable).state
    });
    let mut compares = 0;
    let mut messages = 0;
    let mut bytes = 0;
    loop {
        compares += 1;
        let compare = Input::Timer(Timer::Compare(NodeId(0)));
        let mut waiting: VecDeque<_> = step(machines, &mut replicas, 1, compare).into();
        while let Some(Sent { from, to, message }) = waiting.pop_front() {
            messages += 1;
            let encoded = postcard::to_stdvec(&message).expect("a message has an encoding");
            bytes += encoded.len();
            let input = Input::Message { from, message };
            let at = usize::from(to == NodeId(1));
            waiting.extend(step(machines, &mut replicas, at, input));
        }
        if replicas[0].durable.table == replicas[1].durable.table {
            return [compares, messages, bytes];
        }
        assert!(compares < 1_000, "the replicas converge");
    }
}

struct Sent {
    from: NodeId,
    to: NodeId,
    message: Message,
}

/// Runs a step of one replica. Returns its messages, with sender and receiver.
fn step(
    machines: &[Database; 2],
    replicas: &mut [State<Database>; 2],
    at: usize,
    input: Input<Database>,
) -> Vec<Sent> {
    let step = quorate_machine::step(&machines[at], replicas[at].clone(), input);
    replicas[at] = step.state;
    let Ok(outputs) = step
        .sealed
        .persist(|_| Ok::<(), std::convert::Infallible>(()));
    let sent = outputs.into_iter().filter_map(|output| match output {
        Output::Send { to, message } => Some(Sent {
            from: machines[at].me,
            to,
            message,
        }),
        Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => None,
    });
    sent.collect()
}
