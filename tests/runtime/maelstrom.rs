//! `quorate maelstrom`, with a small Maelstrom that injects faults and checks the histories of
//! clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_checker::histories::{
    CasCall, CasReply, Event, History, KeyValue, KeyValueCall, OperationId, linearizable,
};
use quorate_checker::histories::{Limits, Verdict, check_function};
use quorate_server::ports::maelstrom::LINE_BYTES_MAX;
use serde_json::{Value, json};

use network::{
    Faults, Network, NodeProcess, Operation, Outcome, TIMEOUT, many, name, run_clients, text,
};

mod network;

type ClientHistory = History<KeyValueCall<i64, i64>, CasReply<Option<i64>>>;

/// The history of the key-value store's clients. It leaves out operations without an effect or an
/// answer. A compare-and-swap of an absent key is a read that returned nothing.
fn history(operations: &[Operation]) -> ClientHistory {
    let mut events = Vec::new();
    for (id, operation) in (0..).map(OperationId).zip(operations) {
        let request = &operation.request;
        let number = |field: &str| request[field].as_i64().unwrap();
        let call = match text(request, "type") {
            "write" => CasCall::Put(Some(number("value"))),
            "cas" => CasCall::CompareAndSwap {
                expected: Some(number("from")),
                new: Some(number("to")),
            },
            _ => CasCall::Get,
        };
        let (call, reply) = match (&operation.outcome, call) {
            (Outcome::Unknown, CasCall::Get) | (Outcome::Failed(11), _) => continue,
            (Outcome::Unknown, call) => (call, None),
            (Outcome::Failed(20), _) => (CasCall::Get, Some(CasReply::Value(None))),
            (Outcome::Failed(22), call) => (call, Some(CasReply::Mismatched)),
            (Outcome::Failed(_), _) => panic!("{operation:?}"),
            (Outcome::Done(body), CasCall::Get) => {
                let value = Some(body["value"].as_i64().unwrap());
                (CasCall::Get, Some(CasReply::Value(value)))
            }
            (Outcome::Done(_), call @ CasCall::Put(_)) => (call, Some(CasReply::Done)),
            (Outcome::Done(_), call @ CasCall::CompareAndSwap { .. }) => {
                (call, Some(CasReply::Swapped))
            }
        };
        let key = number("key");
        let called = Event::Called(id, KeyValueCall { key, call });
        events.push((operation.called, called));
        let returned = reply.map(|reply| (operation.returned, Event::Returned(id, reply)));
        events.extend(returned);
    }
    events.sort_by_key(|(moment, _)| *moment);
    let mut history = ClientHistory::default();
    for (_, event) in events {
        history.record(event).unwrap();
    }
    history
}

/// The goal of the key-value store's test: every kind of operation succeeded and failed, at every
/// node.
fn every_outcome(operations: &[Operation]) -> Option<String> {
    let count = |is: &dyn Fn(&&Operation) -> bool| operations.iter().filter(is).count();
    let done = |it: &Operation| matches!(it.outcome, Outcome::Done(_));
    for kind in ["read", "write", "cas"] {
        if count(&|it| it.request["type"] == kind && done(it)) <= 10 {
            return Some(format!("more successful {kind} operations"));
        }
    }
    for node in 0..3 {
        if count(&|it| it.node == node && done(it)) <= 10 {
            return Some(format!("more successful operations at {}", name(node)));
        }
    }
    for (kind, code, least) in [("cas", 22, 11), ("read", 20, 1)] {
        let failed = |it: &&Operation| matches!(it.outcome, Outcome::Failed(it) if it == code);
        if count(&|it| it.request["type"] == kind && failed(it)) < least {
            return Some(format!("{kind} operations that fail with {code}"));
        }
    }
    None
}

/// In each round all nodes are killed, then the leader receives nothing, then the leader is
/// partitioned.
#[test]
fn lin_kv_is_linearizable_under_faults() {
    const ROUND_MS: u128 = 1500;
    let faults = Faults {
        loss: 3,
        client_loss: 3,
        delay_ms: 6,
    };
    let mut network = Network::durable("lin-kv", 3, faults);
    let request = |rng: &mut Rng, at: Duration| {
        // New keys in every round, so that each has few operations with an unknown outcome. They
        // change in the middle of a round, so that they have values when all nodes are killed.
        let round = (at.as_millis() + ROUND_MS / 2) / ROUND_MS;
        let key = u64::try_from(round).unwrap() * 3 + rng.u64(..3);
        let one = rng.u8(..4);
        let other = rng.u8(..4);
        match rng.u8(..4) {
            0 | 1 => json!({ "type": "read", "key": key }),
            2 => json!({ "type": "write", "key": key, "value": one }),
            _ => json!({ "type": "cas", "key": key, "from": one, "to": other }),
        }
    };
    let chaos = |network: &mut Network, at: Duration| match at.as_millis() % ROUND_MS {
        0..400 => {
            network.partition.clear();
            let rounds = usize::try_from(at.as_millis() / ROUND_MS).unwrap();
            while network.killed < 3 * rounds {
                network.kill(network.killed % 3);
            }
        }
        400..800 if network.deaf.is_none() => network.deaf = network.leader.clone(),
        400..800 => {}
        _ => {
            network.deaf = None;
            if network.partition.is_empty() {
                network.partition = network.leader.clone().into_iter().collect();
            }
        }
    };
    let time = Duration::from_millis(5500);
    let operations = run_clients(&mut network, time, request, chaos, every_outcome);
    assert!(network.lost > 100, "{} messages were lost", network.lost);
    assert!(network.killed >= 6, "{} were killed", network.killed);
    network.end();

    let mut history = history(&operations);
    assert_eq!(linearizable(&KeyValue::default(), &history).err(), None);
    // The check must detect a read of a value that nobody wrote.
    let id = OperationId(u32::MAX);
    let call = CasCall::Get;
    history.called(id, KeyValueCall { key: 0, call }).unwrap();
    history.returned(id, CasReply::Value(Some(99))).unwrap();
    assert!(linearizable(&KeyValue::default(), &history).is_err());
}

/// Runs clients through a partition, with a few lost messages.
fn partitioned(
    workload: &'static str,
    request: impl FnMut(&mut Rng, Duration) -> Value,
) -> Vec<Operation> {
    let faults = Faults {
        loss: 1,
        delay_ms: 1,
        ..FAULTS
    };
    let mut network = Network::start(
        workload,
        if workload.ends_with("pbft") { 4 } else { 5 },
        faults,
    );
    run_clients(
        &mut network,
        Duration::from_secs(3),
        request,
        partition,
        many,
    )
}

#[test]
fn lin_kv_is_linearizable_with_other_protocols() {
    let request = |rng: &mut Rng, at: Duration| {
        let kind = ["read", "write", "cas"][rng.usize(..3)];
        let key = at.as_secs() + rng.u64(..4);
        json!({
            "type": kind,
            "key": key,
            "value": rng.u8(..3),
            "from": rng.u8(..3),
            "to": rng.u8(..3),
        })
    };
    for workload in ["lin-kv --protocol pbft", "lin-kv --protocol database"] {
        let history = history(&partitioned(workload, request));
        assert_eq!(
            linearizable(&KeyValue::default(), &history).err(),
            None,
            "{workload}"
        );
    }
}

/// A step of a transaction, with its key and the value that it writes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Read(u64),
    Write(u64, u64),
    Append(u64, u64),
}

/// The state of a key. A register is a list of at most one value.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Key {
    list: Vec<u64>,
    reads_since_write: usize,
}

type Store = BTreeMap<u64, Key>;

/// The evidence in the replies about a value. Each value is written only once.
#[derive(Default)]
struct Seen {
    /// The position of the value in its list.
    position: usize,
    /// The number of reads that found the value.
    reads: usize,
}

/// Executes a transaction, and returns what each of its reads found.
///
/// A transaction has no effect and no result if some reply would be impossible after it: because it
/// overwrites a value that has yet to be read, or appends a value at another position than where it
/// was seen. The search would otherwise notice that much later, and take exponential time.
fn execute(store: &mut Store, steps: &[Step], seen: &BTreeMap<u64, Seen>) -> Option<Vec<Vec<u64>>> {
    let mut next = store.clone();
    let mut reads = Vec::new();
    for step in steps {
        let (Step::Read(key) | Step::Write(key, _) | Step::Append(key, _)) = *step;
        let key = next.entry(key).or_default();
        match *step {
            Step::Read(_) => {
                key.reads_since_write += 1;
                reads.push(key.list.clone());
            }
            Step::Write(_, value) => {
                let old = key.list.first().and_then(|old| seen.get(old));
                if old.is_some_and(|old| key.reads_since_write < old.reads) {
                    return None;
                }
                key.list = vec![value];
                key.reads_since_write = 0;
            }
            Step::Append(_, value) => {
                let new = seen.get(&value);
                if new.is_some_and(|new| new.position != key.list.len()) {
                    return None;
                }
                key.list.push(value);
            }
        }
    }
    *store = next;
    Some(reads)
}

struct Transaction {
    steps: Vec<Step>,
    called: usize,
    /// The time of the reply, and what each read found. None if the outcome is unknown.
    reply: Option<(usize, Vec<Vec<u64>>)>,
}

/// The transaction of an operation. None if it failed, and so must have had no effect.
fn transaction(operation: &Operation) -> Option<Transaction> {
    let number = |value: &Value| value.as_u64().unwrap();
    let step = |step: &Value| match step[0].as_str().unwrap() {
        "w" => Step::Write(number(&step[1]), number(&step[2])),
        "append" => Step::Append(number(&step[1]), number(&step[2])),
        _ => Step::Read(number(&step[1])),
    };
    let steps =
        |body: &Value| -> Vec<Step> { body["txn"].as_array().unwrap().iter().map(step).collect() };
    let found = |read: &Value| match read[2].as_array() {
        Some(list) => list.iter().map(number).collect(),
        None if read[2].is_null() => Vec::new(),
        None => vec![number(&read[2])],
    };
    let reply = match &operation.outcome {
        Outcome::Failed(_) => return None,
        Outcome::Unknown => None,
        Outcome::Done(body) => {
            assert!(steps(body) == steps(&operation.request), "{operation:?}");
            let all = body["txn"].as_array().unwrap().iter();
            let reads = all.filter(|step| step[0] == "r");
            Some((operation.returned, reads.map(found).collect()))
        }
    };
    Some(Transaction {
        steps: steps(&operation.request),
        called: operation.called,
        reply,
    })
}

/// Transactions are strictly serializable exactly if they are linearizable as operations on one
/// object, which is the whole store.
fn strictly_serializable(transactions: &[Transaction]) -> Verdict {
    let mut seen: BTreeMap<u64, Seen> = BTreeMap::new();
    for (_, reads) in transactions.iter().filter_map(|it| it.reply.as_ref()) {
        for (position, value) in reads.iter().flat_map(|list| list.iter().enumerate()) {
            let value = seen.entry(*value).or_default();
            value.position = position;
            value.reads += 1;
        }
    }
    let is_seen = |step: &Step| match step {
        Step::Read(_) => false,
        Step::Write(_, value) | Step::Append(_, value) => seen.contains_key(value),
    };
    // A transaction of unknown outcome whose values nobody read may as well have had no effect. It
    // is left out, or the search would try it at every point.
    let relevant = transactions
        .iter()
        .filter(|it| it.reply.is_some() || it.steps.iter().any(is_seen));
    let mut history = History::default();
    let mut events = Vec::new();
    for (transaction, id) in relevant.zip((0..).map(OperationId)) {
        let Transaction {
            steps,
            called,
            reply,
        } = transaction;
        events.push((*called, Event::Called(id, steps.clone())));
        if let Some((returned, reads)) = reply {
            events.push((*returned, Event::Returned(id, Some(reads.clone()))));
        }
    }
    events.sort_by_key(|(moment, _)| *moment);
    for (_, event) in events {
        history.record(event).unwrap();
    }
    let apply = |store: &mut Store, steps: &Vec<Step>| execute(store, steps, &seen);
    // An order is found quickly, but to show that there is none can take very long.
    let limits = Limits {
        time: Some(Duration::from_secs(60)),
        ..Limits::default()
    };
    check_function(Store::new(), apply, |_| (), &history.operations(), limits).verdict()
}

#[test]
fn transactions_are_strictly_serializable() {
    for (workload, write) in [
        ("txn-list-append", "append"),
        ("txn-rw-register --protocol pbft", "w"),
    ] {
        let mut values = 1..;
        let operations = partitioned(workload, |rng, at| {
            let steps = [(); 3].map(|()| {
                let key = at.as_secs() + rng.u64(..4);
                let value = values.next().filter(|_| rng.bool());
                json!([value.map_or("r", |_| write), key, value])
            });
            json!({ "type": "txn", "txn": steps })
        });
        let all: Vec<_> = operations.iter().filter_map(transaction).collect();
        assert_eq!(strictly_serializable(&all), Verdict::Valid, "{workload}");
    }
}

/// Each of two concurrent transactions misses the write of the other. Either key alone is
/// linearizable.
#[test]
fn the_check_of_transactions_detects_write_skew() {
    let skew = [(1, 2), (2, 1)].map(|(read, written)| Transaction {
        steps: vec![Step::Read(read), Step::Write(written, written)],
        called: 0,
        reply: Some((1, vec![Vec::new()])),
    });
    assert_eq!(strictly_serializable(&skew[..1]), Verdict::Valid);
    assert_eq!(strictly_serializable(&skew), Verdict::Invalid);
}

#[test]
fn the_first_request_waits_for_an_election_on_a_slow_network() {
    for (workload, latency_ms) in [
        ("lin-kv --timer-factor 5", 200),
        ("lin-kv --timer-factor 2", 0),
    ] {
        let mut network = Network::start(workload, 3, Faults { loss: 0, ..FAULTS });
        network.latency_ms = latency_ms;
        assert_eq!(
            network.ask(1, json!({ "type": "write", "key": 1, "value": 2 }))["type"],
            "write_ok",
            "{workload}"
        );
    }
}

const FAULTS: Faults = Faults {
    loss: 10,
    client_loss: 10,
    delay_ms: 10,
};

/// Partitions the network for one and a half seconds.
fn partition(network: &mut Network, at: Duration) {
    let is_cut = (500..2000).contains(&at.as_millis());
    let side = if is_cut { &["n1", "n4"][..] } else { &[] };
    network.partition = side.iter().map(|name| (*name).into()).collect();
}

/// Repeats a read at each node until its result is as expected.
fn await_reads(network: &mut Network, field: &str, is_expected: impl Fn(&Value) -> bool) {
    let started = Instant::now();
    for index in 0..network.nodes.len() {
        loop {
            let read = network.ask(index, json!({ "type": "read" }));
            assert_eq!(read["type"], "read_ok");
            if is_expected(&read[field]) {
                break;
            }
            let is_in_time = started.elapsed() < TIMEOUT;
            assert!(is_in_time, "{} reads {}", name(index), read[field]);
            thread::sleep(Duration::from_millis(20));
        }
    }
}

fn elements(value: &Value) -> BTreeSet<String> {
    let elements = value.as_array().unwrap();
    let set: BTreeSet<String> = elements.iter().map(Value::to_string).collect();
    assert_eq!(set.len(), elements.len(), "no element is repeated");
    set
}

/// Adds elements during a partition. Then all nodes have every acknowledged element, and no other.
fn check_set(workload: &'static str, add: &str, element: &str, all: &str) {
    let mut network = Network::start(workload, 5, FAULTS);
    if workload == "broadcast" {
        for index in 0..5 {
            let body = json!({ "type": "topology", "topology": { "n1": ["n2"] } });
            assert_eq!(network.ask(index, body)["type"], "topology_ok");
        }
    }
    let mut next = 0;
    let request = |rng: &mut Rng, _: Duration| {
        if rng.u8(..4) == 0 {
            return json!({ "type": "read" });
        }
        next += 1;
        let value = match next % 3 {
            0 => json!(next),
            1 => json!(format!("text {next}")),
            _ => json!({ "b": [next, null], "a": 1.5 }),
        };
        json!({ "type": add, element: value })
    };
    let time = Duration::from_millis(2500);
    let operations = run_clients(&mut network, time, request, partition, many);
    network.partition.clear();
    let element_of = |it: &Operation| it.request[element].to_string();
    let adds = operations.iter().filter(|it| it.request["type"] == add);
    let requested: BTreeSet<String> = adds.clone().map(element_of).collect();
    let done = adds.filter(|it| matches!(it.outcome, Outcome::Done(_)));
    let acknowledged: BTreeSet<String> = done.clone().map(element_of).collect();
    let count = acknowledged.len();
    assert!(50 < count && count < requested.len(), "{count} adds");
    // Each node has what it acknowledged.
    let mut reads = 0;
    for read in operations.iter().filter(|it| it.request["type"] == "read") {
        let Outcome::Done(body) = &read.outcome else {
            continue;
        };
        reads += 1;
        let found = elements(&body[all]);
        assert!(found.is_subset(&requested));
        let before = |add: &&Operation| add.node == read.node && add.returned < read.called;
        for add in done.clone().filter(before) {
            assert!(found.contains(&element_of(add)));
        }
    }
    assert!(reads > 20, "{reads} reads");
    await_reads(&mut network, all, |value| {
        let found = elements(value);
        assert!(found.is_subset(&requested));
        acknowledged.is_subset(&found)
    });
    network.end();
}

/// Runs all cases at once, because they mostly wait.
#[test]
fn sets_and_counters_converge_after_a_partition() {
    thread::scope(|scope| {
        scope.spawn(|| check_set("broadcast", "broadcast", "message", "messages"));
        scope.spawn(|| check_set("g-set", "add", "element", "value"));
        scope.spawn(check_counter);
    });
}

/// Prints figures that depend on the load of the machine. `tests/protocols/large_groups.rs` asserts
/// them.
#[test]
fn broadcasts_reach_25_nodes() {
    for rate in [100, 10] {
        let faults = Faults {
            loss: 0,
            client_loss: 0,
            delay_ms: 0,
        };
        let mut network = Network::start("broadcast", 25, faults);
        let (messages, mut stale) = network.broadcast(rate);
        stale.sort_unstable();
        let median = stale[stale.len() / 2];
        let worst = stale[stale.len() - 1];
        let each = f64::from(messages) / f64::from(5 * rate);
        println!("{rate} operations a second: {each} messages each; {median:.0?}, {worst:.0?}");
        await_reads(&mut network, "messages", |read| {
            elements(read).len() == stale.len()
        });
        network.end();
    }
}

/// Adds to a counter while nodes are killed. Then all nodes have the sum.
fn check_counter() {
    let mut network = Network::durable("pn-counter", 5, FAULTS);
    let request = |rng: &mut Rng, _: Duration| match rng.u8(..4) {
        0 => json!({ "type": "read" }),
        _ => json!({ "type": "add", "delta": rng.i64(-8..13) }),
    };
    let chaos = |network: &mut Network, at: Duration| {
        partition(network, at);
        if network.killed < usize::try_from(at.as_millis() / 300).unwrap() {
            network.kill(network.killed % 5);
        }
    };
    let time = Duration::from_millis(2500);
    let operations = run_clients(&mut network, time, request, chaos, many);
    network.partition.clear();
    let mut least = 0;
    let mut most = 0;
    let mut unknown = 0;
    for operation in operations.iter().filter(|it| it.request["type"] == "add") {
        let delta = operation.request["delta"].as_i64().unwrap();
        match operation.outcome {
            Outcome::Done(_) => {
                least += delta;
                most += delta;
            }
            // The node had just started, and was not initialised.
            Outcome::Failed(11) => {}
            Outcome::Failed(code) => panic!("{code}"),
            Outcome::Unknown => {
                unknown += 1;
                least += delta.min(0);
                most += delta.max(0);
            }
        }
    }
    assert!(unknown > 0 && operations.len() > 100);
    let started = Instant::now();
    let sum = loop {
        let sums = (0..5).map(|index| network.ask(index, json!({ "type": "read" })));
        let sums: BTreeSet<i64> = sums.map(|it| it["value"].as_i64().unwrap()).collect();
        let sum = *sums.first().unwrap();
        if sums.len() == 1 && (least..=most).contains(&sum) {
            break sum;
        }
        assert!(started.elapsed() < TIMEOUT, "{sums:?}");
        thread::sleep(Duration::from_millis(20));
    };
    await_reads(&mut network, "value", |value| *value == sum);
    network.end();
}

#[test]
fn generated_ids_are_unique() {
    let mut network = Network::start("unique-ids", 3, FAULTS);
    let generate = |_: &mut Rng, _: Duration| json!({ "type": "generate" });
    let time = Duration::from_secs(1);
    let operations = run_clients(&mut network, time, generate, |_, _| {}, many);
    let ids = operations.iter().filter_map(|it| match &it.outcome {
        Outcome::Done(body) => Some(body["id"].to_string()),
        Outcome::Failed(_) | Outcome::Unknown => None,
    });
    let ids: Vec<String> = ids.collect();
    let nodes = ids.iter().filter_map(|id| id.split('@').next_back());
    assert_eq!(nodes.collect::<BTreeSet<_>>().len(), 3);
    assert!(ids.len() > 100, "{} ids", ids.len());
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
    network.end();
}

#[test]
fn an_echo_returns_its_content() {
    let mut network = Network::start("echo", 1, FAULTS);
    for content in [
        json!("Please echo 35"),
        json!(null),
        json!({ "z": [1, -2.5, "\n\u{0}"], "a": {} }),
        json!(u64::MAX),
    ] {
        let reply = network.ask(0, json!({ "type": "echo", "echo": content }));
        assert_eq!(reply["type"], "echo_ok");
        assert_eq!(reply["echo"], content);
    }
    network.end();
}

/// Sends these lines to a node, and returns everything that it prints.
fn replies(workload: &str, lines: &[Vec<u8>]) -> Vec<Value> {
    let (sender, output) = channel();
    let mut node = NodeProcess::start(workload, None, 0, sender);
    lines.iter().for_each(|line| node.send(line));
    node.end();
    let lines = output.iter().map(|(_, line)| line);
    lines
        .map(|line| serde_json::from_str(&line).unwrap())
        .collect()
}

fn message(src: &str, body: Value) -> Vec<u8> {
    let message = json!({ "src": src, "dest": "n1", "body": body });
    message.to_string().into_bytes()
}

fn init(names: Value) -> Vec<u8> {
    let body = json!({ "type": "init", "msg_id": 1, "node_id": "n1", "node_ids": names });
    message("c0", body)
}

#[test]
fn invalid_messages_are_dropped_and_invalid_requests_refused() {
    let request = |body| message("c1", body);
    let long = "x".repeat(LINE_BYTES_MAX);
    let lines = [
        b"".to_vec(),
        b"{".to_vec(),
        b"7".to_vec(),
        b"\xff\xfe\x00".to_vec(),
        [b"[".repeat(5000), b"]".repeat(5000)].concat(),
        request(json!({ "type": "echo", "msg_id": 9, "echo": long })),
        br#"{"src": "c1", "dest": "n1"}"#.to_vec(),
        br#"{"src": "c1", "dest": "n1", "body": {}}"#.to_vec(),
        br#"{"src": 1, "dest": "n1", "body": {"type": "echo", "msg_id": 1}}"#.to_vec(),
        // Not requests, or without a valid id.
        request(json!({ "type": "echo", "echo": 1 })),
        request(json!({ "type": "echo", "msg_id": "1", "echo": 1 })),
        request(json!({ "type": "echo", "msg_id": 1.5, "echo": 1 })),
        request(json!({ "type": "echo", "msg_id": 1, "echo": 1, "in_reply_to": 3 })),
        request(json!({ "type": "quorate", "datagram": "00" })),
        // Before and after the node is initialised.
        request(json!({ "type": "echo", "msg_id": 10, "echo": 1 })),
        init(json!(["n1"])),
        init(json!(["n1"])),
        br#"{"src": "c1", "dest": "n2", "body": {"type": "echo", "msg_id": 11, "echo": 1}}"#
            .to_vec(),
        request(json!({ "type": "echo", "msg_id": 12 })),
        request(json!({ "type": "generate", "msg_id": 13 })),
        request(json!({ "type": "echo", "msg_id": 14, "echo": 1 })),
    ];
    let replies = replies("echo", &lines);
    let replies = replies.iter().map(|message| {
        assert_eq!(message["src"], "n1");
        let body = &message["body"];
        let request = body["in_reply_to"].as_i64().unwrap();
        (request, text(body, "type"), body["code"].as_i64())
    });
    let expected = [
        (10, "error", Some(11)),
        (1, "init_ok", None),
        (1, "error", Some(22)),
        (12, "error", Some(12)),
        (13, "error", Some(10)),
        (14, "echo_ok", None),
    ];
    assert_eq!(replies.collect::<Vec<_>>(), expected);
}

/// Sends requests to the only node of a cluster, and checks the error code of each reply; 0 is
/// success.
fn check_codes(workload: &'static str, requests: &[(i64, Value)]) {
    let mut network = Network::start(workload, 1, FAULTS);
    for (expected, body) in requests {
        let code = loop {
            let reply = network.ask(0, body.clone());
            // The node has no leader yet.
            if reply["code"] != 11 {
                break reply["code"].as_i64().unwrap_or(0);
            }
        };
        assert_eq!(code, *expected, "{workload}: {body}");
    }
    network.end();
}

#[test]
fn errors_have_maelstroms_codes() {
    let long = "x".repeat(2000);
    let value = json!([1, { "b": null }]);
    let lin_kv = [
        (20, json!({ "type": "read", "key": "a" })),
        (20, json!({ "type": "cas", "key": "a", "from": 1, "to": 2 })),
        (0, json!({ "type": "write", "key": "a", "value": value })),
        (22, json!({ "type": "cas", "key": "a", "from": 1, "to": 2 })),
        (
            0,
            json!({ "type": "cas", "key": "a", "from": value, "to": 2 }),
        ),
        (0, json!({ "type": "read", "key": "a" })),
        (20, json!({ "type": "read", "key": ["a"] })), // Keys are JSON values.
        (12, json!({ "type": "write", "key": "a" })),
        (0, json!({ "type": "write", "key": "a", "value": long })),
        (10, json!({ "type": "txn", "txn": [] })),
    ];
    let g_set = [
        (0, json!({ "type": "add", "element": 1 })),
        (12, json!({ "type": "add" })),
        (10, json!({ "type": "add", "element": long })),
        (10, json!({ "type": "broadcast", "message": 1 })),
    ];
    let pn_counter = [
        (0, json!({ "type": "add", "delta": i64::MIN })),
        (0, json!({ "type": "read" })),
        (0, json!({ "type": "add", "delta": -1 })),
        (10, json!({ "type": "read" })), // The sum does not fit 64 bits.
        (0, json!({ "type": "add", "delta": i64::MAX })),
        (0, json!({ "type": "read" })),
        (12, json!({ "type": "add", "delta": 1.5 })),
        (12, json!({ "type": "add", "delta": u64::MAX })),
        (10, json!({ "type": "add", "delta": i64::MIN })), // Nor does the count.
    ];
    check_codes("lin-kv", &lin_kv);
    check_codes("g-set", &g_set);
    check_codes("pn-counter", &pn_counter);
}

#[test]
fn invalid_clusters_are_refused_and_invalid_datagrams_dropped() {
    let names = |count| (0..count).map(name).collect::<Vec<_>>();
    let inits = [
        json!([]),
        json!(["n2"]),
        json!(["n1", "n2", "n1"]),
        json!(["n1", 2]),
        json!("n1"),
        json!(names(1_001)),
        json!(["n1", "n2"]),
    ];
    let datagrams = ["", "0", "xx", "7172746d", &"00".repeat(3000)];
    let datagrams = datagrams.iter().flat_map(|digits| {
        let body = json!({ "type": "quorate", "datagram": digits });
        ["n1", "n2", "n3", "c1"].map(|src| message(src, body.clone()))
    });
    let add = message("c1", json!({ "type": "add", "msg_id": 2, "element": 1 }));
    let inits = inits.into_iter().map(init);
    let lines: Vec<Vec<u8>> = inits.chain(datagrams).chain([add]).collect();
    let replies = replies("g-set", &lines).into_iter();
    let replies = replies.filter(|it| it["body"]["type"] != "quorate");
    let codes: Vec<i64> = replies
        .map(|it| it["body"]["code"].as_i64().unwrap_or(0))
        .collect();
    assert_eq!(codes, [12, 12, 12, 12, 12, 10, 0, 0]);
}
