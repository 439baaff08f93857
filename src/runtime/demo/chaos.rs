//! Raft under faults: a fifth of the datagrams are lost, a member is killed every few seconds, and eight
//! clients increment a number. Every increment is retried until it is acknowledged, and takes effect once.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::{DemoCluster, Result, cannot, wrong};
use crate::caller::counters::Log;
use crate::caller::{Caller, Policy};
use crate::configuration::Protocol;
use crate::loopback::free_addresses;
use crate::random;
use crate::resp::Value;
use crate::wire::DATAGRAM_BYTES_MAX;
use quorate_machine::NodeId;
use quorate_protocols::clients::service::Tenant;
use std::io;
use std::thread;

/// The number of clients.
const CLIENTS: u64 = 8;
/// The number of tenants that the clients belong to.
const TENANTS: u64 = 4;
/// The share of datagrams that are lost.
const LOSS_PERCENT: u64 = 20;
/// The time between two kills, and the time that a killed member stays down.
const RECOVERY: Duration = Duration::from_millis(1_500);
const DEAD: Duration = Duration::from_millis(500);
/// The time without a majority, once.
const OUTAGE: Duration = Duration::from_millis(2_500);
/// The pause of a client between increments. Without it, all are done before a member is killed.
const THINKS: Duration = Duration::from_millis(40);
/// The time after which an unacknowledged increment fails the demonstration.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn show(cluster: &mut DemoCluster, increments: u64) -> Result {
    say!(
        "Three processes of Raft, each with its own journal in {}. {LOSS_PERCENT}% of the datagrams between \
         them are lost.",
        cluster.directory.display()
    );
    let network = Network::between(cluster).map_err(cannot("start a lossy network"))?;
    cluster.start_all()?;

    say!(
        "\n{CLIENTS} clients of {TENANTS} tenants increment one number {increments} times. Members are \
         killed and restarted one after the other, and once two at a time, so that no majority is left for \
         a while."
    );
    let caller = Caller::start(
        &cluster.configuration,
        Policy::of(Protocol::Raft, CALL_TIMEOUT),
        Log::Off,
    );
    let caller = Arc::new(caller.map_err(cannot("start a caller"))?);
    let started = Instant::now();
    let left = Arc::new(AtomicU64::new(increments));
    let done = Arc::new(AtomicU64::new(0));
    let counting: Vec<_> = (0..CLIENTS)
        .map(|client| {
            let (caller, left, done) = (Arc::clone(&caller), Arc::clone(&left), Arc::clone(&done));
            thread::spawn(move || count(&caller, client, &left, &done))
        })
        .collect();
    let disturbed = disturb(cluster, &done, increments, || {
        counting.iter().all(thread::JoinHandle::is_finished)
    });
    // After a failure, no client starts another increment.
    if disturbed.is_err() {
        left.store(0, Ordering::Relaxed);
    }
    let counted: Vec<_> = counting
        .into_iter()
        .map(|client| {
            client
                .join()
                .unwrap_or_else(|_| Err("a client panicked".into()))
        })
        .collect();
    let kills = disturbed?;
    let mut numbers = BTreeSet::new();
    for client in counted {
        numbers.extend(client.map_err(|why| wrong("each increment", "done", &why))?);
    }
    report!(
        started,
        "{increments} increments acknowledged, members killed {kills} times"
    );
    verify(&caller, &numbers, increments)?;
    say!(
        "\nThe clients' circuit breaker and retry budget:\n{}",
        caller.counters()
    );
    say!("{}", caller.counters().metrics());
    drop(network);
    cluster.terminate_all()
}

/// Checks that each acknowledged increment returned a different number, and that the last one is their count.
fn verify(caller: &Caller, numbers: &BTreeSet<i64>, increments: u64) -> Result {
    let started = Instant::now();
    let client = caller.client(Tenant(0));
    let mut client = client.map_err(cannot("generate a random number"))?;
    let value = client.call(&["GET", "n"], CALL_TIMEOUT);
    let value = value.map_err(cannot("GET n"))?;
    if value != Value::Bulk(increments.to_string()) {
        return Err(wrong(
            "GET n",
            &increments.to_string(),
            &format!("{value:?}"),
        ));
    }
    let distinct = u64::try_from(numbers.len()).unwrap_or(u64::MAX);
    let last = numbers.last().copied().unwrap_or(0);
    if distinct != increments || u64::try_from(last) != Ok(increments) {
        let were = format!("{distinct} numbers up to {last}");
        let expected = format!("{increments} numbers, each once");
        return Err(wrong("the increments", &expected, &were));
    }
    report!(
        started,
        "GET n -> {increments}: every increment took effect exactly once"
    );
    Ok(())
}

/// Increments until none are left, and returns the numbers from the replies.
fn count(
    caller: &Caller,
    number: u64,
    left: &AtomicU64,
    done: &AtomicU64,
) -> Result<Vec<i64>, String> {
    let tenant = Tenant(u32::try_from(number % TENANTS).unwrap_or(0));
    let mut client = caller.client(tenant).map_err(|error| error.to_string())?;
    let mut numbers = Vec::new();
    let take = |left: u64| left.checked_sub(1);
    while left
        .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
        .is_ok()
    {
        match client.call(&["INCR", "n"], CALL_TIMEOUT) {
            Ok(Value::Number(number)) => numbers.push(number),
            Ok(other) => return Err(format!("{other:?}")),
            Err(error) => return Err(error.to_string()),
        }
        done.fetch_add(1, Ordering::Relaxed);
        thread::sleep(THINKS);
    }
    Ok(numbers)
}

/// Kills and restarts members until the clients are finished, and returns the number of kills.
fn disturb(
    cluster: &mut DemoCluster,
    done: &AtomicU64,
    increments: u64,
    is_over: impl Fn() -> bool,
) -> Result<u32> {
    let nodes = cluster.nodes();
    let mut kills = 0;
    let mut outage = false;
    let rest = |cluster: &DemoCluster, longest: Duration| -> Result {
        let began = Instant::now();
        while began.elapsed() < longest && !is_over() {
            cluster.check()?;
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    };
    for turn in (0..nodes.len()).cycle() {
        rest(cluster, RECOVERY)?;
        if is_over() {
            return Ok(kills);
        }
        let mut victims: Vec<NodeId> = nodes[turn..=turn].to_vec();
        let is_time = done.load(Ordering::Relaxed) * 4 >= increments;
        if is_time && !outage {
            victims.push(nodes[(turn + 1) % nodes.len()]);
            outage = true;
        }
        for node in &victims {
            cluster.kill(*node)?;
            kills += 1;
        }
        // The outage always has its full length, so that every client notices it.
        if victims.len() > 1 {
            thread::sleep(OUTAGE);
        } else {
            rest(cluster, DEAD)?;
        }
        for node in victims {
            cluster.start(node, None)?;
        }
    }
    Ok(kills)
}

/// A lossy network. Each member listens on an address that the others do not know. They know the address of a
/// socket of this network, which forwards datagrams or drops them.
struct Network {
    stop: Arc<AtomicBool>,
    carriers: Vec<thread::JoinHandle<()>>,
}

impl Network {
    fn between(cluster: &mut DemoCluster) -> io::Result<Self> {
        let hidden = free_addresses(cluster.configuration.members.len())?;
        let mut known = Vec::new();
        for ((node, address), (listen, _)) in cluster.configuration.members.iter().zip(hidden) {
            known.push((UdpSocket::bind(address)?, listen));
            cluster.listen.insert(*node, listen);
        }
        let known = Arc::new(known);
        let stop = Arc::new(AtomicBool::new(false));
        let mut carriers = Vec::new();
        for number in 0..known.len() {
            let (known, stop) = (Arc::clone(&known), Arc::clone(&stop));
            let mut chance = Chance(random()?);
            known[number]
                .0
                .set_read_timeout(Some(Duration::from_millis(50)))?;
            carriers.push(thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    carry(&known, number, &mut chance);
                }
            }));
        }
        Ok(Self { stop, carriers })
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for carrier in self.carriers.drain(..) {
            // A thread that panicked forwards nothing more.
            let _ = carrier.join();
        }
    }
}

/// Forwards one datagram to member number `to`, from the address at which the others know its sender, or
/// drops it.
fn carry(known: &[(UdpSocket, SocketAddr)], to: usize, chance: &mut Chance) {
    // One byte more than the longest datagram of a member.
    let mut datagram = [0; DATAGRAM_BYTES_MAX + 1];
    let Ok((length, source)) = known[to].0.recv_from(&mut datagram) else {
        return; // Nothing came, or a member is not there.
    };
    let Some((from, _)) = known.iter().find(|(_, listen)| *listen == source) else {
        return; // It is from no member.
    };
    if chance.percent() >= LOSS_PERCENT {
        // An error only loses the datagram.
        let _ = from.send_to(&datagram[..length], known[to].1);
    }
}

/// SplitMix64: good enough to choose lost datagrams.
struct Chance(u64);

impl Chance {
    fn percent(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % 100
    }
}
