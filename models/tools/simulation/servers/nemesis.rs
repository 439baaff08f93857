//! The nemesis: injects faults into clusters of real processes.
//!
//! Each round starts a new cluster. While clients write and read, members are killed (one, a
//! majority or all) and paused, and clocks jump. Datagrams between members are lost, duplicated and
//! reordered. The network is partitioned: into two halves, into a ring of neighbours, into halves
//! that one member bridges, in one direction only, or so that one member is isolated. Several
//! faults, drawn from a seed, happen at once.
//!
//! After the last fault every member has to serve again, and must still have the keys that were
//! written exactly once, whatever the consistency model of the store. Then a link or one direction
//! of a link is cut, and the cluster has to serve within five seconds while the cut lasts. After
//! the link heals, all keys are deleted, and every member has to free its storage. Finally the
//! [recordings](crate::recordings) of all members are checked.
//!
//! [Hosts](hosts) fail too: journals are truncated, swapped and lost, and connections exhaust the
//! file descriptors. No member may exit by itself, or be down for more than ten seconds.
//!
//! This tests the runtime on a real system. It cannot test power cuts and failed writes, as the
//! kernel keeps what a killed process wrote: the [simulated cluster](crate::cluster) tests those
//! faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_machine::NodeId;
use quorate_server::command::local_cluster::LocalCluster;
use quorate_server::command::loopback::free_addresses;
use quorate_server::member::{Readiness, Status, Value};
use quorate_server::ports::redis::remote::{Remote, display};
use quorate_server::served::BuiltIn;
use quorate_server::settings::profile::Writes;
use tempfile::TempDir;

use crate::cluster::Subject;
use crate::recordings::{Protocols, check_history};
use crate::workload::Workload;

mod endings;
mod faults;
mod hosts;
mod namespaces;
mod proxies;

pub use endings::{cuts, outage};
use faults::NetworkFaults;
use namespaces::Namespaces;
use proxies::Proxies;

const KEYS: usize = 40;
/// The largest clock error, in milliseconds.
const CLOCK_ERROR_MS: i64 = 10_000;
/// The time after the last fault by which every member has to serve.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// The longest allowed downtime of a killed member.
const DOWNTIME_MAX: Duration = Duration::from_secs(10);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause of a client after a failed command.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The parameters of a round.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The protocol that the members run.
    pub protocol: Subject,
    /// The number of members.
    pub members: usize,
    /// The number of clients.
    pub clients: usize,
    /// The pause of a client after an answer.
    pub pause: Duration,
    /// The seed of the faults. With an odd seed, the writes of `database` are agreed.
    pub seed: u64,
    /// The length of the fault phase.
    pub fault_phase: Duration,
    /// Each member runs in a network namespace of its own, and the kernel's packet filter drops
    /// datagrams. This needs root, `ip` and `nft`.
    pub namespaces: bool,
}

/// The reason why a round did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A guarantee was violated. The text names the directory of the recordings.
    #[error("{0}")]
    Violation(String),
    /// The round could not run on this system.
    #[error("the nemesis cannot run here: {0}")]
    Environment(String),
}

fn environment(error: impl fmt::Display) -> Failure {
    Failure::Environment(error.to_string())
}

/// The counts and times of one round, or of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Commands that were answered.
    pub answered: usize,
    /// Commands that failed or got no answer.
    pub failed: usize,
    /// The longest time from the kill of a member until it ran again.
    pub downtime: Duration,
    /// The longest time from the last fault until all members served.
    pub recovery: Duration,
    /// The longest time without service while a cut lasted.
    pub outage: Duration,
    /// The longest time from the first delete until all members had freed their storage.
    pub cleanup: Duration,
    /// Keys that were written once, and read back after the faults.
    pub kept: usize,
    /// Injected faults by kind.
    pub faults: BTreeMap<&'static str, usize>,
}

impl Tally {
    /// Adds the counts of another round.
    pub(crate) fn add(&mut self, other: &Self) {
        self.answered += other.answered;
        self.failed += other.failed;
        self.kept += other.kept;
        self.recovery = self.recovery.max(other.recovery);
        self.outage = self.outage.max(other.outage);
        self.cleanup = self.cleanup.max(other.cleanup);
        self.downtime = self.downtime.max(other.downtime);
        for (fault, count) in &other.faults {
            *self.faults.entry(fault).or_default() += count;
        }
    }

    fn fault(&mut self, what: &'static str) {
        *self.faults.entry(what).or_default() += 1;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answered = self.answered;
        let failed = self.failed;
        write!(
            f,
            "{answered} commands answered, {failed} failed, {} keys read back, down for at most \
             {:.1?}, recovered within {:.1?}, served under a lasting cut within {:.1?}, cleaned \
             up within {:.1?}",
            self.kept, self.downtime, self.recovery, self.outage, self.cleanup
        )?;
        self.faults
            .iter()
            .try_for_each(|(fault, count)| write!(f, ", {count} {fault}"))
    }
}

/// Runs one round, with `program` as the `quorate` command of the members. Their recordings are
/// replayed with `protocols`.
///
/// # Errors
///
/// If a guarantee is violated, or the round cannot run here.
pub fn round(program: &Path, plan: &Plan, protocols: &Protocols) -> Result<Tally, Failure> {
    let directory = TempDir::new().map_err(environment)?;
    let mut members = Members::new(program, directory.path(), plan)?;
    for id in 0..plan.members {
        members.start(id, true).map_err(Failure::Environment)?;
    }
    let answered = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let stop = AtomicBool::new(false);
    let mut tally = Tally::default();
    let servers = members.client_addresses.clone();
    let served = thread::scope(|scope| {
        let workload = plan.protocol.workload().map(Arc::as_ref);
        let keeps_last = plan.protocol == BuiltIn::Membership;
        let clients = if keeps_last { 0 } else { plan.clients };
        for client in 0..workload.map_or(clients, |it| it.scripts.len()) {
            let servers = &servers;
            let answered = &answered;
            let failed = &failed;
            let stop = &stop;
            scope
                .spawn(move || run_client(servers, workload, client, plan, answered, failed, stop));
        }
        let overwritten = keeps_last
            .then(|| scope.spawn(|| overwrite(&servers, plan, &answered, &failed, &stop)));
        let written =
            (!keeps_last).then(|| scope.spawn(|| write_once(&servers, &plan.protocol, &stop)));
        let served = members
            .inject_faults(&mut tally)
            .and_then(|()| members.recover(&answered));
        stop.store(true, Ordering::Relaxed);
        if let Some(client) = overwritten {
            tally.kept = client.join().expect("a client does not panic")?;
        }
        tally.recovery = served?;
        let mut keys: Vec<String> = (0..KEYS).map(|number| format!("k{number}")).collect();
        keys.extend(["recovered", "endured"].map(String::from));
        if let Some(client) = written {
            let (attempts, written) = client.join().expect("a client does not panic");
            tally.kept = members.read_back(written)?;
            keys.extend((0..attempts).map(key_written_once));
        }
        Ok(keys)
    });
    let served = served.and_then(|keys| {
        members.endure_any_cut(&mut tally)?;
        tally.cleanup = members.clean_up(&keys)?;
        Ok(())
    });
    tally.answered = answered.into_inner();
    tally.failed = failed.into_inner();
    let recordings = members.local.recordings.take().unwrap_or_default();
    drop(members);
    let checked = served.and_then(|()| {
        check_history(&recordings, 0, protocols)
            .map(drop)
            .map_err(|error| error.to_string())
    });
    if let Err(why) = checked {
        let kept = directory.keep();
        return Err(Failure::Violation(format!(
            "{why}\n{tally}\nthe recordings are in {}",
            kept.display()
        )));
    }
    Ok(tally)
}

/// Writes and reads at one member until a command fails, then at the next.
fn run_client(
    servers: &[SocketAddr],
    workload: Option<&Workload>,
    client: usize,
    plan: &Plan,
    answered: &AtomicUsize,
    failed: &AtomicUsize,
    stop: &AtomicBool,
) {
    let mut rng = Rng::with_seed(plan.seed * 1000 + client as u64);
    let contacts = workload.map_or((0..servers.len()).collect(), |it| it.contacts(client));
    let mut servers = contacts.iter().map(|id| &servers[*id]).cycle().skip(client);
    let mut replies = 0;
    let mut remote: Option<Remote> = None;
    for count in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        if remote.is_none() {
            remote = servers.next().and_then(|server| {
                Remote::connect(*server, workload.map_or(CLIENT_TIMEOUT, |_| RECOVERY_MAX)).ok()
            });
        }
        let key = format!("k{}", rng.usize(..KEYS));
        let reply = remote.as_mut().map(|remote| {
            if let Some(workload) = workload {
                remote.ask(&["CALL", workload.call(client, replies)])
            } else if rng.bool() || plan.protocol == BuiltIn::Log {
                remote.ask(&write(&plan.protocol, &key, &format!("{client}-{count}")))
            } else {
                remote.ask(&["GET", &key])
            }
        });
        let is_answered = match reply {
            Some(Ok(Value::Error(_)) | Err(_)) | None => false,
            Some(Ok(_)) => true,
        };
        if !is_answered {
            remote = None;
        }
        replies += usize::from(is_answered);
        let counter = if is_answered { answered } else { failed };
        counter.fetch_add(1, Ordering::Relaxed);
        thread::sleep(if is_answered { plan.pause } else { RETRY_PAUSE });
    }
}

fn ask(server: SocketAddr, words: &[&str]) -> Value {
    let reply = Remote::connect(server, CLIENT_TIMEOUT).and_then(|mut remote| remote.ask(words));
    reply.unwrap_or_else(|error| Value::Error(error.to_string()))
}

/// The status of a member, or `None` if it does not answer.
fn status(server: SocketAddr) -> Option<Status> {
    Status::from_reply(ask(server, &Status::COMMAND)).ok()
}

/// The command that writes a value. The log has no keys.
fn write<'a>(protocol: &Subject, key: &'a str, value: &'a str) -> [&'a str; 3] {
    if *protocol == BuiltIn::Log {
        ["RPUSH", "log", value]
    } else {
        ["SET", key, value]
    }
}

/// An acknowledged write. Its value equals its key.
struct Written {
    key: String,
    member: usize,
    began: Instant,
    reply: Value,
}

/// Runs the only client of the protocol `membership`, which writes one key over and over. The
/// writes end up at the resource, which is the last member. The resource must never show a value
/// that an acknowledged write has replaced. Returns the number of writes that were read back.
fn overwrite(
    servers: &[SocketAddr],
    plan: &Plan,
    answered: &AtomicUsize,
    failed: &AtomicUsize,
    stop: &AtomicBool,
) -> Result<usize, String> {
    let mut replaced = BTreeSet::new();
    let mut last = String::new();
    let mut worker = 0;
    let mut kept = 0;
    for count in (0..usize::MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let is_answered = matches!(
            ask(servers[worker], &["SET", "k", &count.to_string()]),
            Value::Simple(_)
        );
        if is_answered {
            replaced.insert(std::mem::replace(&mut last, format!("k={count}")));
        } else {
            // The last two members are the lease authority and the resource, not workers.
            worker = (worker + 1) % (servers.len() - 2);
        }
        (if is_answered { answered } else { failed }).fetch_add(1, Ordering::Relaxed);
        thread::sleep(if is_answered { plan.pause } else { RETRY_PAUSE });
        let Some(resource) = status(servers[servers.len() - 1]) else {
            continue;
        };
        let written = resource.machine.written.unwrap_or_default();
        // A resource that has lost its disk does not participate, and reports that it is not ready.
        if resource.readiness == Readiness::Ready && replaced.contains(&written) {
            return Err(format!(
                "the resource has {written:?} after {last:?} was acknowledged"
            ));
        }
        kept += usize::from(is_answered && written == last);
    }
    Ok(kept)
}

fn key_written_once(number: usize) -> String {
    format!("once{number}")
}

/// Writes new keys, each at the next member in turn. Returns the number of keys that it tried to
/// write, and the writes that were acknowledged.
fn write_once(
    servers: &[SocketAddr],
    protocol: &Subject,
    stop: &AtomicBool,
) -> (usize, Vec<Written>) {
    let mut attempts = 0;
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(10 * RETRY_PAUSE);
        let key = key_written_once(attempts);
        let member = attempts % servers.len();
        attempts += 1;
        let began = Instant::now();
        let reply = ask(servers[member], &write(protocol, &key, &key));
        if !matches!(reply, Value::Error(_)) {
            written.push(Written {
                key,
                member,
                began,
                reply,
            });
        }
    }
    (attempts, written)
}

enum Network {
    Proxies(Proxies),
    Namespaces(Namespaces),
}

/// The members' processes and the network between them. Dropping this value kills the processes and
/// removes the network.
struct Members<'a> {
    /// Declared before the network, so that the members are killed before their network is removed.
    local: LocalCluster,
    plan: &'a Plan,
    directory: &'a Path,
    rng: Rng,
    client_addresses: Vec<SocketAddr>,
    network: Network,
    /// The member that lost its disk, and the time of its replacement.
    replaced: Option<(usize, Instant)>,
}

impl<'a> Members<'a> {
    fn new(program: &Path, directory: &'a Path, plan: &'a Plan) -> Result<Self, Failure> {
        let mut rng = Rng::with_seed(plan.seed);
        let count = plan.members;
        let (network, addresses, client_addresses) = if plan.namespaces {
            let namespaces = Namespaces::new(count).map_err(Failure::Environment)?;
            let addresses: Vec<SocketAddr> = (0..count).map(|id| namespaces.member(id)).collect();
            let client_addresses = (0..count).map(|id| namespaces.clients(id)).collect();
            (Network::Namespaces(namespaces), addresses, client_addresses)
        } else {
            let proxies = Proxies::start(count, rng.u64(..)).map_err(environment)?;
            let addresses = proxies.addresses().to_vec();
            let free = free_addresses(count).map_err(environment)?.into_iter();
            let client_addresses: Vec<SocketAddr> = free.map(|(_, clients)| clients).collect();
            (Network::Proxies(proxies), addresses, client_addresses)
        };
        let addresses: Vec<_> = addresses
            .into_iter()
            .zip(client_addresses.clone())
            .collect();
        let cluster_id = rng.u64(..1 << 62);
        let mut protocol = plan.protocol.profile();
        if plan.seed % 2 == 1 {
            protocol = protocol.with_writes(Writes::Agreed).unwrap_or(protocol);
        }
        let mut local = LocalCluster::create(program, directory, cluster_id, protocol, &addresses)
            .map_err(environment)?;
        local.recordings = Some(Vec::new());
        Ok(Self {
            local,
            plan,
            directory,
            rng,
            client_addresses,
            network,
            replaced: None,
        })
    }

    /// Starts a member, and waits until it is ready.
    fn start(&mut self, id: usize, is_new: bool) -> Result<(), String> {
        if is_new {
            let permitted = self.local.bootstrap(id);
            permitted.map_err(|error| error.to_string())?;
        }
        let mut launch = self.local.launch(id, ["--chaos"]);
        launch.ulimit = Some(format!("-n {}", hosts::DESCRIPTORS));
        match &self.network {
            Network::Proxies(proxies) => {
                launch
                    .options
                    .push(format!("--listen={}", proxies.member(id)));
            }
            Network::Namespaces(namespaces) => launch.wrapper = namespaces.wrapper(id),
        }
        let started = self.local.start(&launch);
        started.map(drop).map_err(|error| error.to_string())
    }

    fn restart(&mut self, id: usize, tally: &mut Tally) -> Result<(), String> {
        if self.rng.u32(..3) == 0 {
            self.damage_journal(id, tally)?;
        }
        self.start(id, false)
    }

    /// Fails if a member has exited by itself.
    fn check_running(&mut self) -> Result<(), String> {
        match self.local.ended() {
            Some((id, status)) => Err(format!("n{id} ended by itself, with {status}")),
            None => Ok(()),
        }
    }

    /// Repeatedly injects several short faults at once, until the fault phase ends.
    fn inject_faults(&mut self, tally: &mut Tally) -> Result<(), String> {
        let began = Instant::now();
        let count = self.plan.members;
        while began.elapsed() < self.plan.fault_phase {
            let lost = self.lose_disk(tally)?;
            // The connections stay open until the end of this iteration.
            let _silent = self.flood(tally);
            let has_proxies = matches!(self.network, Network::Proxies(_));
            let faults = NetworkFaults::draw(&mut self.rng, count, has_proxies, tally);
            self.set_network(faults)?;
            let mut order: Vec<usize> = (0..count).collect();
            self.rng.shuffle(&mut order);
            let (what, killed) = match self.rng.u32(..10) {
                0..4 => (None, 0),
                4..8 => (Some("kills of one"), 1),
                8 => (Some("kills of a majority"), count / 2 + 1),
                _ => (Some("kills of all"), count),
            };
            if let Some(what) = what {
                tally.fault(what);
            }
            if self.rng.u32(..4) == 0 {
                tally.fault("clock jumps");
                let error = self.rng.i64(-CLOCK_ERROR_MS..=CLOCK_ERROR_MS);
                let id = self.rng.usize(..count);
                self.set_clock_error(id, error);
            }
            let paused = (killed < count && self.rng.u32(..4) == 0).then(|| order[killed]);
            order.truncate(killed);
            self.check_running()?;
            let killed_at = Instant::now();
            for id in &order {
                self.local.kill(*id);
            }
            if let Some(id) = paused {
                tally.fault("pauses");
                // If the signal cannot be sent, this fault is skipped.
                let _ = self.local.signal(id, "STOP");
            }
            thread::sleep(Duration::from_millis(self.rng.u64(100..1500)));
            if let Some(id) = paused {
                let _ = self.local.signal(id, "CONT");
            }
            for id in order {
                self.restart(id, tally)?;
                tally.downtime = tally.downtime.max(killed_at.elapsed());
                if tally.downtime > DOWNTIME_MAX {
                    return Err(format!("n{id} was down for {:.1?}", tally.downtime));
                }
            }
            if let Some(id) = lost {
                self.replace_disk(id, tally)?;
            }
            if self.rng.bool() {
                self.set_network(NetworkFaults::default())?;
                thread::sleep(Duration::from_millis(self.rng.u64(..500)));
            }
        }
        self.set_network(NetworkFaults::default())?;
        (0..count).for_each(|id| self.set_clock_error(id, 0));
        Ok(())
    }

    fn set_network(&self, faults: NetworkFaults) -> Result<(), String> {
        match &self.network {
            Network::Proxies(proxies) => proxies.set(faults),
            Network::Namespaces(namespaces) => namespaces.set(&faults)?,
        }
        Ok(())
    }

    /// Sets the error of a member's clock. Does nothing if the member is down.
    fn set_clock_error(&self, id: usize, ms: i64) {
        let _ = Remote::operator(&self.local.cluster, NodeId(id as u64), CLIENT_TIMEOUT)
            .and_then(|mut remote| remote.ask(&["CHAOS", "CLOCK", &ms.to_string()]));
    }

    /// Waits until every member accepts a write or redirects to a leader, and until the clients are
    /// answered again. Returns the time until service resumed.
    fn recover(&self, answered: &AtomicUsize) -> Result<Duration, String> {
        let began = Instant::now();
        let before = answered.load(Ordering::Relaxed);
        let workload = self.plan.protocol.workload();
        let wanted = workload.map_or(100, |it| {
            it.scripts.iter().map(|script| script.1.len()).sum()
        });
        if workload.is_none() && self.plan.protocol != BuiltIn::Membership {
            self.await_reply(
                began,
                &write(&self.plan.protocol, "recovered", "yes"),
                |reply| matches!(reply, Value::Number(_)) || display(reply) == "OK",
            )?;
        }
        let mut recovery = began.elapsed();
        while answered.load(Ordering::Relaxed) < before + wanted {
            if answered.load(Ordering::Relaxed) == before {
                recovery = began.elapsed();
            }
            if began.elapsed() > RECOVERY_MAX {
                return Err(format!(
                    "clients are hardly served {RECOVERY_MAX:?} after the last fault"
                ));
            }
            thread::sleep(RETRY_PAUSE);
        }
        Ok(recovery)
    }

    /// Checks that the keys which were written once can still be read, and returns their number. In
    /// a protocol that acknowledges writes without a quorum, writes at a member that then lost its
    /// disk may be gone, and are skipped.
    fn read_back(&self, mut written: Vec<Written>) -> Result<usize, String> {
        if let Some((lost, until)) = self.replaced
            && self.plan.protocol.profile().answers_alone()
        {
            written.retain(|it| it.member != lost || until < it.began);
        }
        for Written { key, reply, .. } in &written {
            let is_kept = |reply: &Value| display(reply) == *key;
            if let Value::Number(length) = reply {
                let at = (length - 1).to_string();
                self.await_reply(Instant::now(), &["LRANGE", "log", &at, &at], is_kept)?;
            } else {
                self.await_reply(Instant::now(), &["GET", key], is_kept)?;
            }
        }
        Ok(written.len())
    }

    /// Repeats a command until every member has given the expected reply. Once one member has, the
    /// others may redirect to a leader instead.
    fn await_reply(
        &self,
        began: Instant,
        words: &[&str],
        is_expected: impl Fn(&Value) -> bool,
    ) -> Result<(), String> {
        let mut waiting: VecDeque<usize> = (0..self.plan.members).collect();
        while let Some(id) = waiting.pop_front() {
            let reply = ask(self.client_addresses[id], words);
            let is_referred = display(&reply).starts_with("NOTLEADER n");
            if is_expected(&reply) || is_referred && waiting.len() + 1 < self.plan.members {
                continue;
            }
            if began.elapsed() > RECOVERY_MAX {
                let all = self.all_info();
                return Err(format!(
                    "after {RECOVERY_MAX:?} without faults n{id} answers {words:?} with {reply:?}\n\
                     {all}"
                ));
            }
            waiting.push_back(id);
            thread::sleep(RETRY_PAUSE / 4);
        }
        Ok(())
    }
}
