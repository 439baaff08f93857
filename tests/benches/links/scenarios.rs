//! The measurements, one function for each row of the table. The rows about restarts are in
//! [`crate::restarts`], and those on loopback in [`crate::loopback`].

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::Writer;
use crate::cluster::{Cluster, Setup, System};
use crate::network::{ADDRESSES, Bottleneck, Bytes, COMPETITOR_PORT, Links, MEMBERS, Network};
use crate::ports::Hosts;

/// The round trip to the far member.
const FAR: Duration = Duration::from_millis(20);

pub(crate) struct Settings {
    /// The longest wait for a leader, a write, or a member that catches up.
    pub(crate) limit: Duration,
    /// The algorithm of the competing TCP connection, and of etcd's connections beside it.
    pub(crate) congestion_control: String,
    /// The length of the queue that the members share with that connection.
    pub(crate) queue: Duration,
}

/// The result of one system in one row.
pub(crate) struct Outcome {
    pub(crate) text: String,
    /// The number that is compared with the target. A time is infinite if the limit passed first.
    pub(crate) figure: f64,
    /// The words that follow the figure in the list below the table.
    pub(crate) remark: Option<String>,
    /// The share of the members' bytes that the link dropped, in the row that has a queue.
    pub(crate) dropped_percent: Option<f64>,
    /// The longest gap in service in seconds, in the row whose figure is the median gap.
    pub(crate) longest_gap: Option<f64>,
    /// The number of failed commands, in the rows that have a steady load.
    pub(crate) failed: Option<u32>,
}

impl Outcome {
    pub(crate) fn new(figure: f64, text: String) -> Self {
        Self {
            text,
            figure,
            remark: None,
            dropped_percent: None,
            longest_gap: None,
            failed: None,
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
pub(crate) fn float(count: u64) -> f64 {
    count as f64
}

/// A working cluster in which one follower is 20 ms away from the other two members.
pub(crate) struct Sites<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) leader: usize,
    pub(crate) near: usize,
    pub(crate) far: usize,
}

impl<'a> Sites<'a> {
    pub(crate) fn start(
        system: &'a System,
        network: &'a Network,
        bottleneck: Option<Bottleneck>,
        setup: Setup,
    ) -> io::Result<Self> {
        let mut cluster = Cluster::start(system, Hosts::Sites(network), setup)?;
        let leader = cluster.settled_leader()?;
        // Any member may win the election, so the far one is chosen afterwards.
        let near = (leader + 1) % MEMBERS;
        let far = (leader + 2) % MEMBERS;
        network.set(Links {
            far: Some(far),
            round_trip: FAR,
            bottleneck,
        });
        Ok(Self {
            cluster,
            leader,
            near,
            far,
        })
    }
}

/// A client that writes random values under new keys, and repeats a write that fails.
struct Load {
    member: usize,
    writer: Option<Writer>,
    value: Vec<u8>,
}

impl Load {
    fn new(member: usize, value_bytes: usize) -> Self {
        Self {
            member,
            writer: None,
            value: vec![0; value_bytes],
        }
    }

    /// Makes one write. Returns the time that it took, or `None` if the limit passed first.
    fn write(&mut self, cluster: &Cluster<'_>) -> Option<Duration> {
        let key = format!("{:016x}", fastrand::u64(..));
        fastrand::fill(&mut self.value);
        let started = Instant::now();
        cluster.wait_for(|| {
            // After a failure, a late reply could still arrive, so the connection is not kept.
            let mut writer = self
                .writer
                .take()
                .or_else(|| cluster.writer(self.member).ok())?;
            writer.set(&key, &self.value).ok()?;
            self.writer = Some(writer);
            Some(started.elapsed())
        })
    }

    /// Writes at a steady rate, or as fast as the cluster allows if that is less. Returns the time
    /// that each write took, or `None` if one passed the limit.
    fn pace(
        &mut self,
        cluster: &Cluster<'_>,
        per_second: u32,
        time: Duration,
    ) -> Option<Vec<Duration>> {
        let started = Instant::now();
        let mut due = started;
        let mut latencies = Vec::new();
        while started.elapsed() < time {
            latencies.push(self.write(cluster)?);
            due += Duration::from_secs(1) / per_second;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        Some(latencies)
    }
}

/// Kills the near follower after 15 s of writes, so that a majority needs the far one. The figure
/// is the time of the slowest write that begins in the next two seconds, in seconds.
pub(crate) fn lag(system: &System, settings: &Settings) -> io::Result<Outcome> {
    let network = Network::new()?;
    let Sites {
        mut cluster,
        leader,
        near,
        far,
    } = Sites::start(system, &network, None, Setup::new(settings.limit))?;
    let mut load = Load::new(leader, 10_000);
    let before = load.pace(&cluster, 100, Duration::from_secs(15));
    cluster.check_processes()?;
    let writes = before
        .ok_or_else(|| cluster.error("writes stopped before the kill"))?
        .len();
    let applied = cluster.status(leader)?.applied;
    let behind = applied.saturating_sub(cluster.status(far)?.applied);
    cluster.kill(near);
    let after = load.pace(&cluster, 100, Duration::from_secs(2));
    cluster.check_processes()?;
    let text = format!("{behind} entries behind after {writes} writes; no write for");
    Ok(
        match after.into_iter().flatten().max().map(|it| it.as_secs_f64()) {
            Some(seconds) => Outcome::new(seconds, format!("{text} {seconds:.2} s")),
            None => Outcome::new(
                f64::INFINITY,
                format!("{text} over {} s", settings.limit.as_secs()),
            ),
        },
    )
}

/// Writes some megabytes in values of 10 kB, while one member is down.
pub(crate) fn fill(cluster: &mut Cluster<'_>, leader: usize, megabytes: usize) -> io::Result<()> {
    const CLIENTS: usize = 20;
    let filled = in_parallel(CLIENTS, |_| {
        let mut load = Load::new(leader, 10_000);
        (0..100 * megabytes / CLIENTS).all(|_| load.write(cluster).is_some())
    });
    cluster.check_processes()?;
    if filled.contains(&false) {
        return Err(cluster.error("writes stopped while one member was down"));
    }
    Ok(())
}

/// Writes 100 MB while the far member is down. The figure is the time from the start of that
/// member's process until it has applied all of the writes, in seconds.
pub(crate) fn catch_up(system: &System, settings: &Settings) -> io::Result<Outcome> {
    let network = Network::new()?;
    let Sites {
        mut cluster,
        leader,
        far,
        ..
    } = Sites::start(system, &network, None, Setup::new(settings.limit))?;
    cluster.kill(far);
    fill(&mut cluster, leader, 100)?;
    // Work that the writes left behind, such as a snapshot, is not part of catching up.
    thread::sleep(Duration::from_secs(2));
    let leader = cluster
        .wait_for_leader()
        .ok_or_else(|| cluster.error("no leader"))?;
    let index = cluster.status(leader.id)?.applied;
    network.take_traffic(far);
    let started = Instant::now();
    cluster.start_member(far)?;
    let is_done = cluster.wait_for_entry(far, index);
    let seconds = started.elapsed().as_secs_f64();
    let sent = float(network.take_traffic(far).members.sent) / 1e6;
    cluster.check_processes()?;
    Ok(if is_done {
        Outcome::new(seconds, format!("{seconds:.1} s; {sent:.0} MB sent"))
    } else {
        Outcome::new(
            f64::INFINITY,
            format!("not in {seconds:.0} s; {sent:.0} MB sent by then"),
        )
    })
}

pub(crate) fn slow_flush(system: &System, settings: &Settings) -> io::Result<Outcome> {
    failover(system, Duration::from_millis(200), Duration::ZERO, settings)
}

pub(crate) fn long_trip(system: &System, settings: &Settings) -> io::Result<Outcome> {
    failover(system, Duration::ZERO, Duration::from_millis(320), settings)
}

/// Kills the leader three times, in a cluster whose disks or links are slow from its first start.
/// The figure is the longest time from a kill to a working leader, in seconds.
fn failover(
    system: &System,
    flush_delay: Duration,
    round_trip: Duration,
    settings: &Settings,
) -> io::Result<Outcome> {
    const KILLS: usize = 3;
    let network = Network::new()?;
    network.set(Links {
        round_trip,
        ..Links::default()
    });
    let setup = Setup {
        flush_delay,
        ..Setup::new(settings.limit)
    };
    let mut cluster = Cluster::start(system, Hosts::Sites(&network), setup)?;
    let no_leader = |when: String| {
        let text = format!("no leader in {} s {when}", settings.limit.as_secs());
        Ok(Outcome::new(f64::INFINITY, text))
    };
    let mut elections = Vec::new();
    let mut writes = Vec::new();
    for kill in 1..=KILLS {
        let Some(old) = cluster.settle()? else {
            return no_leader(format!("even before kill {kill}"));
        };
        let killed = Instant::now();
        cluster.kill(old);
        let new = cluster.wait_for_leader();
        writes.push(killed.elapsed().as_secs_f64());
        cluster.check_processes()?;
        let Some(new) = new else {
            return no_leader(format!("after kill {kill}"));
        };
        elections.push((new.seen - killed).as_secs_f64());
        cluster.start_member(old)?;
    }
    let list = |times: &[f64]| {
        let times: Vec<String> = times.iter().map(|it| format!("{it:.1}")).collect();
        times.join(", ")
    };
    let text = format!(
        "a leader after {} s; a write after {} s",
        list(&elections),
        list(&writes)
    );
    Ok(Outcome::new(
        elections.into_iter().fold(0.0, f64::max),
        text,
    ))
}

/// Writes twice as much as the link to the far member carries, while a TCP connection sends from
/// the leader's host to the far member's. The figure is the rate of that connection, in Mbit/s.
pub(crate) fn fairness(system: &System, settings: &Settings) -> io::Result<Outcome> {
    const WARM_UP: Duration = Duration::from_secs(3);
    const MEASURED: Duration = Duration::from_secs(20);
    let bottleneck = Bottleneck {
        bits_per_second: 10_000_000,
        queue: settings.queue,
    };
    let network = Network::new()?;
    network.set_congestion_control(&settings.congestion_control)?;
    let Sites {
        mut cluster,
        leader,
        far,
        ..
    } = Sites::start(
        system,
        &network,
        Some(bottleneck),
        Setup::new(settings.limit),
    )?;
    let address = (ADDRESSES[far], COMPETITOR_PORT);
    let listener = network.namespaces[far].enter(|| TcpListener::bind(address))?;
    let sender = network.namespaces[leader].enter(|| TcpStream::connect(address))?;
    let algorithm = rustix::net::sockopt::tcp_congestion(&sender)?;
    let (receiver, _) = listener.accept()?;
    let (received, traffic, writes) = thread::scope(|scope| {
        scope.spawn(|| while (&sender).write_all(&[0; 16_384]).is_ok() {});
        let load =
            scope.spawn(|| Load::new(leader, 250_000).pace(&cluster, 10, WARM_UP + MEASURED));
        let received = receive(&receiver, WARM_UP).and_then(|_| {
            network.take_traffic(far);
            receive(&receiver, MEASURED)
        });
        let traffic = network.take_traffic(far);
        // This ends the sending thread. It fails only if the connection has ended already.
        let _ = sender.shutdown(Shutdown::Both);
        (
            received,
            traffic,
            load.join().expect("the client does not panic"),
        )
    });
    cluster.check_processes()?;
    let writes = writes.ok_or_else(|| cluster.error("writes stopped"))?.len();
    let megabits = |bytes| float(bytes) * 8.0 / 1e6 / MEASURED.as_secs_f64();
    let percent = |bytes: Bytes| 100.0 * float(bytes.dropped) / float(bytes.sent);
    let rate = megabits(received?);
    let text = format!(
        "TCP ({algorithm}) gets {rate:.1} Mbit/s and loses {:.1} %; the members get {:.1} Mbit/s, \
         and {:.1} % of their bytes are dropped; {writes} writes of 250 kB",
        percent(traffic.competitor),
        megabits(traffic.members.sent - traffic.members.dropped),
        percent(traffic.members),
    );
    Ok(Outcome {
        dropped_percent: Some(percent(traffic.members)),
        ..Outcome::new(rate, text)
    })
}

/// Reads from a connection for some time. Returns the number of bytes.
fn receive(mut socket: &TcpStream, time: Duration) -> io::Result<u64> {
    socket.set_read_timeout(Some(Duration::from_millis(50)))?;
    let started = Instant::now();
    let mut buffer = [0; 16_384];
    let mut total = 0;
    while started.elapsed() < time {
        match socket.read(&mut buffer) {
            Ok(length) => total += length as u64,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(total)
}

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs each client on a thread of its own, and returns their results.
pub(crate) fn in_parallel<T: Send>(clients: usize, client: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let client = &client;
    thread::scope(|scope| {
        let threads: Vec<_> = (0..clients)
            .map(|id| scope.spawn(move || client(id)))
            .collect();
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.map(|it| it.expect("no client panics")).collect()
    })
}
