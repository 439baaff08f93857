//! The detection time and the false positives of SWIM when datagrams are lost.
//!
//! ```sh
//! cargo bench -p quorate --bench detection        # three minutes, on an idle machine
//! cargo bench -p quorate --bench detection -- 20  # with 20 trials for each rate of loss
//! ```
//!
//! Five members run the machine of `quorate serve --protocol membership` on loopback. Relays
//! between them lose some datagrams. In each trial all members run for a while, during which every
//! suspicion is a false positive. Then one member stops, and the others detect it.

use std::collections::BTreeMap;
use std::env;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_machine::NodeId;
use quorate_protocols::membership::Membership;
use quorate_protocols::membership::swim::{Durable, Event, Status, Swim};
use quorate_runtime::Identity;
use quorate_runtime::net::Transport;
use quorate_server::configuration::{Member, Settings};
use quorate_server::inline_disk::NoDisk;
use quorate_server::served::Served as _;

use blocking::BlockingNode;

#[expect(dead_code, reason = "the tests use the other methods")]
#[path = "../runtime/blocking.rs"]
mod blocking;

const MEMBERS: u64 = 5;
const LOSSES_PERCENT: [u64; 3] = [1, 5, 20];
const TRIALS: u64 = 6;
/// The time in a trial during which all members run.
const STABLE: Duration = Duration::from_secs(6);
/// The interval at which threads check whether to stop.
const POLL: Duration = Duration::from_millis(20);

/// An event with its time and member.
struct Observed {
    when: Instant,
    observer: NodeId,
    event: Event,
}

/// The results of all trials with one rate of loss.
#[derive(Default)]
struct Results {
    /// Milliseconds until each remaining member declared the stopped one dead.
    detected: Vec<u128>,
    /// For each trial, the milliseconds until any member suspected the stopped one.
    suspected: Vec<u128>,
    /// Probes while all members ran.
    probes: u64,
    /// Suspicions of running members.
    false_suspicions: usize,
    /// Declarations that a running member is dead.
    false_deaths: usize,
}

fn main() -> io::Result<()> {
    let trials = env::args().find_map(|argument| argument.parse().ok());
    let trials: u64 = trials.unwrap_or(TRIALS);
    let machine = machine(NodeId(0));
    let bound = machine.detection_ms_max(MEMBERS - 1);
    println!(
        "{MEMBERS} members, a period of {} ms, a suspicion of {} periods, {} helpers; {trials} \
         trials each;",
        machine.period_ms, machine.suspicion_periods, machine.helpers
    );
    println!("without loss every member detects a failure within {bound} ms\n");
    let mut all = Vec::new();
    for loss in LOSSES_PERCENT {
        let mut results = Results::default();
        for trial in 0..trials {
            run_trial(loss, trial, &mut results)?;
        }
        results.detected.sort_unstable();
        results.suspected.sort_unstable();
        all.push((loss, results));
    }
    println!(
        "time to detection by each remaining member: minimum to maximum, and the middle half as ▓"
    );
    let longest = all
        .iter()
        .filter_map(|(_, results)| results.detected.last().copied());
    let longest = longest.max().unwrap_or(1).max(u128::from(bound));
    for (loss, results) in &all {
        println!("{loss:>4} %  {}", spread(&results.detected, longest));
    }
    println!(
        "  bound  {}│ {bound} ms\n",
        " ".repeat(WIDTH.saturating_sub(1))
    );
    println!("per 1,000 probes of running members:");
    println!(
        "{:>7} {:>8} {:>12} {:>7}  first suspicion, median ms",
        "loss", "probes", "suspected", "dead"
    );
    for (loss, results) in &all {
        let per_thousand = |count: usize| {
            let count = u64::try_from(count).unwrap_or(u64::MAX);
            let tenths = count.saturating_mul(10_000) / results.probes.max(1);
            format!("{}.{}", tenths / 10, tenths % 10)
        };
        let median = results.suspected.get(results.suspected.len() / 2);
        println!(
            "{loss:>5} % {:>8} {:>12} {:>7}  {}",
            results.probes,
            per_thousand(results.false_suspicions),
            per_thousand(results.false_deaths),
            median.map_or_else(|| "never".to_owned(), u128::to_string)
        );
    }
    println!();
    for (loss, results) in &all {
        let count = u64::try_from(results.false_suspicions).unwrap_or(u64::MAX);
        let marks = usize::try_from(count.saturating_mul(1_000) / results.probes.max(1));
        println!(
            "{loss:>5} % {} suspected",
            "█".repeat(marks.unwrap_or(WIDTH).min(WIDTH))
        );
    }
    Ok(())
}

/// The deployed machine, with half the period.
fn machine(me: NodeId) -> Swim {
    let member = |id| Member {
        id,
        address: format!("127.0.0.1:{}", 7_000 + id),
        clients: None,
    };
    let settings = Settings {
        cluster: Some(1),
        protocol: Some(Membership::NAME.into()),
        // The two extra members are the lease authority and the resource.
        members: Some((0..MEMBERS + 2).map(member).collect()),
        ..Settings::default()
    };
    let cluster = settings.cluster().expect("a cluster");
    Swim {
        period_ms: 100,
        ..Membership::machine(&cluster, me).swim
    }
}

fn run_trial(loss: u64, trial: u64, results: &mut Results) -> io::Result<()> {
    let over = Arc::new(AtomicBool::new(false));
    let sockets: Vec<UdpSocket> = (0..MEMBERS).map(|_| bind()).collect::<io::Result<_>>()?;
    let listening: Vec<SocketAddr> = sockets
        .iter()
        .map(UdpSocket::local_addr)
        .collect::<io::Result<_>>()?;
    let (addresses, relays) = relays(&listening, loss, trial, &over)?;
    let (sender, observed) = channel();
    let mut members = Vec::new();
    for (me, socket) in (0..).map(NodeId).zip(sockets) {
        let stop = Arc::new(AtomicBool::new(false));
        let node = run(me, socket, &addresses[&me], trial, sender.clone(), &stop);
        members.push((stop, node));
    }
    thread::sleep(STABLE);
    let victim = usize::try_from(trial % MEMBERS).unwrap_or(0);
    let stopped_at = Instant::now();
    let (stop, node) = members.remove(victim);
    stop.store(true, Ordering::Relaxed);
    results.probes += join(node)?;
    let bound = machine(NodeId(0)).detection_ms_max(MEMBERS - 1);
    thread::sleep(Duration::from_millis(bound));
    let expected = NodeId(trial % MEMBERS);
    for (stop, _) in &members {
        stop.store(true, Ordering::Relaxed);
    }
    let mut probes = 0;
    for (_, node) in members {
        probes += join(node)?;
    }
    over.store(true, Ordering::Relaxed);
    for relay in relays {
        // A relay ends at its next poll, now that `over` is set.
        let _ = relay.join();
    }
    drop(sender);
    let observed: Vec<Observed> = observed.into_iter().collect();
    // Only the probes before the victim stopped should count, but the other members continued to
    // probe. So their total is scaled to the stable share of the time.
    let stable = STABLE.as_millis();
    let whole = stable + u128::from(bound);
    let share = u128::from(probes) * stable / whole;
    results.probes += u64::try_from(share).unwrap_or(u64::MAX);
    evaluate(&observed, stopped_at, expected, results);
    Ok(())
}

fn evaluate(observed: &[Observed], stopped_at: Instant, victim: NodeId, results: &mut Results) {
    let mut dead: BTreeMap<NodeId, Instant> = BTreeMap::new();
    let mut first = None;
    for Observed {
        when,
        observer,
        event,
    } in observed
    {
        match event {
            Event::Suspected { .. } if *when < stopped_at => results.false_suspicions += 1,
            Event::Suspected { node, .. } if *node == victim => {
                first.get_or_insert(*when);
            }
            Event::Changed { node, member_state } if member_state.status == Status::Dead => {
                if *when < stopped_at {
                    results.false_deaths += 1;
                } else if *node == victim {
                    dead.entry(*observer).or_insert(*when);
                }
            }
            Event::Suspected { .. }
            | Event::Changed { .. }
            | Event::Began { .. }
            | Event::Refuted { .. }
            | Event::Members { .. }
            | Event::Left { .. } => {}
        }
    }
    let since = |when: &Instant| when.duration_since(stopped_at).as_millis();
    results.detected.extend(dead.values().map(since));
    results.suspected.extend(first.iter().map(since));
}

fn bind() -> io::Result<UdpSocket> {
    UdpSocket::bind("127.0.0.1:0")
}

fn join(node: JoinHandle<io::Result<u64>>) -> io::Result<u64> {
    node.join().expect("a member does not panic")
}

/// For each member, the addresses at which it reaches the other members. These are the addresses of
/// relays.
type Addresses = BTreeMap<NodeId, BTreeMap<NodeId, SocketAddr>>;

fn relays(
    listening: &[SocketAddr],
    loss: u64,
    trial: u64,
    over: &Arc<AtomicBool>,
) -> io::Result<(Addresses, Vec<JoinHandle<()>>)> {
    let ids = || (0..MEMBERS).map(NodeId);
    let mut sockets = BTreeMap::new();
    let mut addresses = Addresses::new();
    for (me, receiver) in ids().zip(listening) {
        let known = addresses.entry(me).or_default();
        known.insert(me, *receiver);
        for other in ids().filter(|other| *other != me) {
            let socket = bind()?;
            socket.set_read_timeout(Some(POLL))?;
            known.insert(other, socket.local_addr()?);
            sockets.insert((me, other), socket);
        }
    }
    let mut threads = Vec::new();
    for ((from, to), socket) in &sockets {
        let socket = socket.try_clone()?;
        let back = sockets[&(*to, *from)].try_clone()?;
        let receiver = listening[usize::try_from(to.0).unwrap_or(0)];
        let over = Arc::clone(over);
        let mut rng = Rng::with_seed(trial << 32 | loss << 16 | from.0 << 8 | to.0);
        threads.push(thread::spawn(move || {
            let mut buffer = [0; 2_048];
            while !over.load(Ordering::Relaxed) {
                // An error only loses the datagram.
                if let Ok((length, _)) = socket.recv_from(&mut buffer)
                    && loss <= rng.u64(..100)
                {
                    let _ = back.send_to(&buffer[..length], receiver);
                }
            }
        }));
    }
    Ok((addresses, threads))
}

/// Runs a member until `stop` is set. Returns the number of its probes.
fn run(
    me: NodeId,
    socket: UdpSocket,
    addresses: &BTreeMap<NodeId, SocketAddr>,
    seed: u64,
    observed: Sender<Observed>,
    stop: &Arc<AtomicBool>,
) -> JoinHandle<io::Result<u64>> {
    let addresses = addresses.clone();
    let stop = Arc::clone(stop);
    thread::spawn(move || {
        let identity = Identity::new(1, "swim/1", &MEMBERS, me);
        let transport = Transport::new(socket, &identity, addresses)?;
        let machine = machine(me);
        let durable = Durable::default();
        let booted = BlockingNode::boot(machine, me, durable, NoDisk, transport, seed << 8 | me.0);
        let (mut node, _) = booted.map_err(io::Error::other)?;
        while !stop.load(Ordering::Relaxed) {
            for event in node.run_batch([], POLL).map_err(io::Error::other)? {
                // The receiver may have stopped.
                let _ = observed.send(Observed {
                    when: Instant::now(),
                    observer: me,
                    event,
                });
            }
        }
        Ok(node.state().volatile.number)
    })
}

/// The width of a plot.
const WIDTH: usize = 60;

/// Plots minimum, maximum and the middle half, and adds the numbers.
fn spread(sorted: &[u128], longest: u128) -> String {
    let Some((first, last)) = sorted.first().zip(sorted.last()) else {
        return "no member detected it".to_owned();
    };
    let at = |millis: u128| usize::try_from(millis * WIDTH as u128 / longest).unwrap_or(WIDTH);
    let quartile = |quarters: usize| sorted[(sorted.len() - 1) * quarters / 4];
    let line: String = (0..=WIDTH)
        .map(|column| match column {
            column if (at(quartile(1))..=at(quartile(3))).contains(&column) => '▓',
            column if (at(*first)..=at(*last)).contains(&column) => '─',
            _ => ' ',
        })
        .collect();
    format!(
        "{line} {first} to {last} ms, median {} of {}",
        quartile(2),
        sorted.len()
    )
}
