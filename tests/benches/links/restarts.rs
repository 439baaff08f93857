//! The rows in which members restart under a [steady load](crate::steady): by the operator's
//! guide, before their names resolve, and at new addresses.
//!
//! A *gap* is a time in which no write is acknowledged. Unless a function says otherwise, its
//! figure is the longest gap, in seconds.

use std::io;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Setup, System};
use crate::network::{ADDRESSES, Bottleneck, MEMBERS, NEW_ADDRESSES, Network};
use crate::ports::Hosts;
use crate::scenarios::{Outcome, Settings, Sites, fill, median};
use crate::steady::{self, History, Placement};

const ALL: [usize; MEMBERS] = [0, 1, 2];
/// The length of a value, in the rows in which the load only has to show the gaps.
const SMALL: usize = 16;
/// The time for which the clients go on after service has returned, in case it ends again.
const AFTERMATH: Duration = Duration::from_secs(1);

/// Starts a cluster whose far member is behind a link of 10 Mbit/s.
fn slow_sites<'a>(
    system: &'a System,
    network: &'a Network,
    limit: Duration,
    settings: &Settings,
) -> io::Result<Sites<'a>> {
    let bottleneck = Bottleneck {
        bits_per_second: 10_000_000,
        queue: settings.queue,
    };
    network.set_congestion_control(&settings.congestion_control)?;
    Sites::start(system, network, Some(bottleneck), Setup::new(limit))
}

/// Steps 1 and 2 of "Restarting without an outage" in the guide: waits until a member may be
/// stopped, and sends it SIGTERM. Returns the time of the signal once the process has ended.
fn stop_by_the_guide(cluster: &mut Cluster<'_>, id: usize) -> io::Result<Instant> {
    cluster.require(&format!("n{id} may never be stopped"), |ports| {
        ports.is_ready(id) && ports.may_stop(id)
    })?;
    let signalled = Instant::now();
    cluster.stop(id)?;
    Ok(signalled)
}

/// Steps 2 and 3: starts a member, and waits until it is ready. Returns the seconds that it took.
fn start_by_the_guide(cluster: &mut Cluster<'_>, id: usize) -> io::Result<f64> {
    let started = Instant::now();
    cluster.start_member(id)?;
    cluster.require(&format!("n{id} does not become ready"), |it| {
        it.is_ready(id)
    })?;
    Ok(started.elapsed().as_secs_f64())
}

/// Waits until one of `members` acknowledges a new write, and then for `aftermath`. If the limit
/// passes first, the history shows a gap of that length.
fn await_service(cluster: &Cluster<'_>, history: &History, members: &[usize], aftermath: Duration) {
    let since = Instant::now();
    cluster.wait_for(|| history.has_served(members, since).then_some(()));
    thread::sleep(aftermath);
}

fn gap_outcome(gap: f64, history: &History, period: &Range<Instant>) -> Outcome {
    let tally = history.tally(period);
    Outcome {
        failed: Some(tally.failed),
        ..Outcome::new(gap, format!("gap {gap:.2} s; {}", tally.text))
    }
}

/// Starts the far follower when it lacks 20 MB, which its link carries in 16 s. As soon as the
/// guide allows it, the near follower is stopped, and stays down.
pub(crate) fn behind(system: &System, settings: &Settings) -> io::Result<Outcome> {
    let network = Network::new()?;
    let limit = settings.limit + Duration::from_secs(16);
    let Sites {
        mut cluster,
        leader,
        near,
        far,
    } = slow_sites(system, &network, limit, settings)?;
    stop_by_the_guide(&mut cluster, far)?;
    fill(&mut cluster, leader, 20)?;
    let ports = cluster.ports.clone();
    let ((period, steps), history) =
        steady::during(&ports, Placement::Anywhere, SMALL, |history| {
            let started = Instant::now();
            let ready = start_by_the_guide(&mut cluster, far)?;
            let stopped = (stop_by_the_guide(&mut cluster, near)? - started).as_secs_f64();
            await_service(&cluster, history, &ALL, AFTERMATH);
            let steps =
                format!("; ready after {ready:.1} s, the next stopped after {stopped:.1} s");
            Ok((started..Instant::now(), steps))
        })?;
    cluster.check_processes()?;
    let mut outcome = gap_outcome(history.longest_gap(&ALL, &period), &history, &period);
    outcome.text += &steps;
    Ok(outcome)
}

/// Restarts the far follower, the leader and the near follower by the guide, while the writes take
/// a fifth of the slow link. Each stays down for three seconds, and so misses 750 kB.
pub(crate) fn rolling(system: &System, settings: &Settings) -> io::Result<Outcome> {
    const DOWN: Duration = Duration::from_secs(3);
    let network = Network::new()?;
    // On this link, a member of etcd can take more than the usual limit to become ready.
    let limit = 3 * settings.limit;
    let Sites {
        mut cluster,
        leader,
        near,
        far,
    } = slow_sites(system, &network, limit, settings)?;
    let ports = cluster.ports.clone();
    let mut waits = Vec::new();
    let (period, history) = steady::during(&ports, Placement::Anywhere, 1_250, |history| {
        let started = Instant::now();
        for id in [far, leader, near] {
            stop_by_the_guide(&mut cluster, id)?;
            thread::sleep(DOWN);
            waits.push(format!("{:.1}", start_by_the_guide(&mut cluster, id)?));
        }
        await_service(&cluster, history, &ALL, AFTERMATH);
        Ok(started..Instant::now())
    })?;
    cluster.check_processes()?;
    let gap = history.longest_gap(&ALL, &period);
    let mut outcome = gap_outcome(gap, &history, &period);
    outcome.text += &format!("; ready after {} s", waits.join(", "));
    Ok(outcome)
}

/// Sends SIGTERM to the leader seven times, on links without delay. The figure is the median of
/// the longest gaps of the seven stops.
pub(crate) fn sigterm(system: &System, settings: &Settings) -> io::Result<Outcome> {
    const STOPS: usize = 7;
    let network = Network::new()?;
    let mut cluster = Cluster::start(system, Hosts::Sites(&network), Setup::new(settings.limit))?;
    cluster.settled_leader()?;
    let ports = cluster.ports.clone();
    let (periods, history) = steady::during(&ports, Placement::Anywhere, SMALL, |history| {
        let mut periods = Vec::new();
        for _ in 0..STOPS {
            let leader = cluster.settled_leader()?;
            let signalled = stop_by_the_guide(&mut cluster, leader)?;
            await_service(&cluster, history, &ALL, Duration::from_millis(200));
            periods.push(signalled..Instant::now());
            start_by_the_guide(&mut cluster, leader)?;
        }
        Ok(periods)
    })?;
    cluster.check_processes()?;
    let gaps = periods.iter().map(|it| history.longest_gap(&ALL, it));
    let gaps: Vec<f64> = gaps.collect();
    let longest = gaps.iter().copied().fold(0.0, f64::max);
    let median = median(gaps);
    let tally = history.tally(&(periods[0].start..periods[STOPS - 1].end));
    let text = format!(
        "median gap {median:.3} s, longest {longest:.3} s; {}",
        tally.text
    );
    Ok(Outcome {
        longest_gap: Some(longest),
        failed: Some(tally.failed),
        ..Outcome::new(median, text)
    })
}

/// Starts a cluster whose settings name hosts instead of addresses. Also returns its leader.
fn named_cluster<'a>(
    system: &'a System,
    network: &'a Network,
    settings: &Settings,
) -> io::Result<(Cluster<'a>, usize)> {
    let setup = Setup {
        has_names: true,
        ..Setup::new(settings.limit)
    };
    let mut cluster = Cluster::start(system, Hosts::Sites(network), setup)?;
    let leader = cluster.settled_leader()?;
    Ok((cluster, leader))
}

/// The answer that a member gets for its own name while it boots.
#[derive(Clone, Copy)]
enum OwnName {
    Missing,
    OldAddress,
}

pub(crate) fn no_name(system: &System, settings: &Settings) -> io::Result<Outcome> {
    boot(system, OwnName::Missing, settings)
}

pub(crate) fn old_name(system: &System, settings: &Settings) -> io::Result<Outcome> {
    boot(system, OwnName::OldAddress, settings)
}

/// Kills all members, and starts them at new addresses. For three seconds, each gets a wrong answer
/// for its own name. The gap is that of the worst member, and counts from the end of those seconds.
/// Nothing restarts a member that exits.
fn boot(system: &System, own_name: OwnName, settings: &Settings) -> io::Result<Outcome> {
    const WRONG: Duration = Duration::from_secs(3);
    let network = Network::new()?;
    let (mut cluster, _) = named_cluster(system, &network, settings)?;
    for id in ALL {
        cluster.kill(id);
    }
    for id in ALL {
        network.move_member(id)?;
        let mut answers = NEW_ADDRESSES.map(Some);
        answers[id] = match own_name {
            OwnName::Missing => None,
            OwnName::OldAddress => Some(ADDRESSES[id]),
        };
        cluster.resolvers.set(id, answers)?;
    }
    for id in ALL {
        cluster.start_member(id)?;
    }
    thread::sleep(WRONG.saturating_sub(steady::WARM_UP));
    let ports = cluster.ports.clone();
    let (period, history) = steady::during(&ports, Placement::Fixed(&ALL), SMALL, |history| {
        for id in ALL {
            cluster.resolvers.set(id, NEW_ADDRESSES.map(Some))?;
        }
        let corrected = Instant::now();
        if cluster.ended_member()?.is_none() {
            cluster.wait_for(|| {
                let has_served = |id| history.has_served(&[id], corrected);
                ALL.into_iter().all(has_served).then_some(())
            });
            thread::sleep(AFTERMATH);
        }
        Ok(corrected..Instant::now())
    })?;
    if let Some((id, status)) = cluster.ended_member()? {
        let text = format!("never serves: n{id} ended with {status}");
        return Ok(Outcome::new(f64::INFINITY, text));
    }
    let gaps = ALL.map(|id| history.longest_gap(&[id], &period));
    let gap = gaps.into_iter().fold(0.0, f64::max);
    Ok(gap_outcome(gap, &history, &period))
}

pub(crate) fn moved(system: &System, settings: &Settings) -> io::Result<Outcome> {
    move_follower(system, Duration::ZERO, settings)
}

pub(crate) fn moved_stale(system: &System, settings: &Settings) -> io::Result<Outcome> {
    move_follower(system, Duration::from_secs(30), settings)
}

/// Kills a follower, and starts it at a new address, while the others' resolvers keep the old one
/// for the time `stale`. All clients ask that follower, and the gap counts from its start.
fn move_follower(system: &System, stale: Duration, settings: &Settings) -> io::Result<Outcome> {
    /// Both systems notice a changed answer within five seconds. Neither the stale answer nor its
    /// correction may interrupt a member that has returned, so the clients go on beyond both.
    const NOTICED: Duration = Duration::from_secs(6);
    let network = Network::new()?;
    let (mut cluster, leader) = named_cluster(system, &network, settings)?;
    let mover = (leader + 1) % MEMBERS;
    let mut answers = ADDRESSES.map(Some);
    answers[mover] = Some(NEW_ADDRESSES[mover]);
    let ports = cluster.ports.clone();
    let (period, history) = steady::during(&ports, Placement::Fixed(&[mover]), SMALL, |history| {
        cluster.kill(mover);
        network.move_member(mover)?;
        cluster.resolvers.set(mover, answers)?;
        let started = Instant::now();
        cluster.start_member(mover)?;
        thread::sleep(stale);
        for id in ALL {
            cluster.resolvers.set(id, answers)?;
        }
        thread::sleep(NOTICED);
        await_service(&cluster, history, &[mover], Duration::ZERO);
        Ok(started..Instant::now())
    })?;
    cluster.check_processes()?;
    let gap = history.longest_gap(&[mover], &period);
    Ok(gap_outcome(gap, &history, &period))
}
