//! The pauses and the memory of nodes whose state machine grows large.
//!
//! ```sh
//! cargo bench -p quorate-server --bench snapshots            # 300 MB
//! cargo bench -p quorate-server --bench snapshots -- 1000
//! ```
//!
//! Three nodes run in this process, with the default settings. Eight clients fill a `Map` with
//! values of 10 kB. Then a follower is down while a third of them are written again, and catches up
//! from a snapshot. The benchmark needs Linux.

mod embedded;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use embedded::Outcome;
use quorate_machine::{Map, NodeId, state};
use quorate_protocols::consensus::raft::{Role, StateMachine};
use quorate_quic::Quic;
use quorate_server::raft::Settings;
use quorate_server::state_machine::{Replicated, call, deployment};
use quorate_udp::Handle;

const VALUE_BYTES: usize = 10_000;
const CLIENTS: usize = 8;

type Node = Handle<Replicated<Values>>;

state! {
    #[derive(Default)]
    struct Values(Map<usize, String>);
}

impl StateMachine for Values {
    type Command = (usize, String);
    type Reply = ();

    fn apply(&mut self, (key, value): (usize, String)) {
        self.0.insert(key, value);
    }
}

fn main() -> Outcome {
    let argument = env::args().skip(1).find(|word| word != "--bench"); // Cargo adds this.
    let megabytes: usize = argument.map_or(Ok(300), |word| word.parse())?;
    let keys = megabytes * 1_000_000 / VALUE_BYTES;

    let folder = tempfile::tempdir()?;
    let options = embedded::options(3, folder.path())?;
    let deployment = deployment::<Values>("values", Settings::default())?;
    let mut nodes = Vec::new();
    for options in &options {
        deployment.bootstrap(options)?;
        nodes.push(deployment.start(options, Quic::bind)?);
    }

    call(&nodes[0], &(0, String::new()))?;
    let leader = leader(&nodes)?;
    watch("filling", &nodes, || write(&nodes[leader], 0..keys))?;

    let lagging = (leader + 1) % 3;
    nodes[lagging].shutdown()?;
    write(&nodes[leader], 0..keys / 3)?;
    drop(nodes.remove(lagging));
    nodes.insert(lagging, deployment.start(&options[lagging], Quic::bind)?);
    let commit = |node: &Node| node.inspect(|state, _| state.volatile.raft.commit).wait();
    watch("catching up", &nodes, || {
        while commit(&nodes[lagging])? < commit(&nodes[leader])? {
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    })?;
    println!(
        "{} led, and {} lagged",
        nodes[leader].id(),
        nodes[lagging].id()
    );
    Ok(())
}

fn leader(nodes: &[Node]) -> Outcome<usize> {
    let leads = |node: &Node| {
        let role = node.inspect(|state, _| matches!(state.volatile.raft.role, Role::Leader(_)));
        role.wait() == Ok(true)
    };
    Ok(nodes.iter().position(leads).ok_or("no node leads")?)
}

fn write(node: &Node, keys: Range<usize>) -> Outcome {
    let client = |first| {
        let mut own = keys.clone().skip(first).step_by(CLIENTS);
        own.try_for_each(|key| call(node, &(key, "x".repeat(VALUE_BYTES))))
    };
    thread::scope(|scope| {
        let spawn = |first| scope.spawn(move || client(first));
        let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
        let mut clients = clients.into_iter();
        Ok(clients.try_for_each(|client| client.join().expect("no client panics"))?)
    })
}

/// Does `work`, and prints what the nodes went through.
fn watch(name: &str, nodes: &[Node], work: impl FnOnce() -> Outcome) -> Outcome {
    let is_done = &AtomicBool::new(false);
    let started = Instant::now();
    let pauses: Vec<Outcome<(NodeId, Duration)>> = thread::scope(|scope| {
        let watchers: Vec<_> = nodes
            .iter()
            .map(|node| scope.spawn(move || Ok((node.id(), longest_turn(node, is_done)?))))
            .collect();
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        let joined = watchers.into_iter().map(thread::ScopedJoinHandle::join);
        outcome.map(|()| joined.flatten().collect())
    })?;
    println!("{name}, time: {:.1} s", started.elapsed().as_secs_f64());
    for pause in pauses {
        let (id, pause) = pause?;
        println!("{name}, longest work of {id}: {} ms", pause.as_millis());
    }
    let term = nodes[0].inspect(|state, _| state.durable.term).wait()?;
    println!("{name}, term: {}", term.0);
    let status = fs::read_to_string("/proc/self/status")?;
    let mut words = status.split_whitespace();
    let peak = words.find(|word| *word == "VmHWM:").and(words.next());
    let kibibytes: u64 = peak.ok_or("no peak memory")?.parse()?;
    println!(
        "{name}, peak memory of all nodes: {} MB",
        kibibytes * 1024 / 1_000_000
    );
    Ok(())
}

/// The most CPU time that a node's own thread has taken between two looks, 5 ms apart.
fn longest_turn(node: &Node, is_done: &AtomicBool) -> Outcome<Duration> {
    let cpu_time = || -> Outcome<Duration> {
        let look = node.inspect(|_, _| fs::read_to_string("/proc/thread-self/schedstat"));
        let text = look.wait()??;
        let nanoseconds = text.split(' ').next().unwrap_or_default();
        Ok(Duration::from_nanos(nanoseconds.parse()?))
    };
    let mut longest = Duration::ZERO;
    let mut before = cpu_time()?;
    while !is_done.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(5));
        let now = cpu_time()?;
        longest = longest.max(now.saturating_sub(before));
        before = now;
    }
    Ok(longest)
}
