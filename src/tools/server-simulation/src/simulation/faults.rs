//! The course of a seeded run: random faults, then none, and at last a restart of all nodes.
//!
//! Each seed has only some kinds of faults, because one kind can hide another: a cluster that
//! crashes all the time never fills its journal. See Groce et al., *Swarm Testing*, ISSTA 2012.

use std::mem::take;
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::NodeId;

use super::cluster::{Cluster, Conditions};
use super::host::{Harm, Point, Trap};
use crate::partition::Partition;
use crate::totals::Count;
use crate::violation::Violation;

/// The time for which faults are injected.
const FAULTY_TIME: Duration = Duration::from_secs(10);
/// After the faults, each client must complete this many requests within this time.
const FINAL_REQUESTS: usize = 4;
const FINAL_TIME: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    CrashAtDisk,
    CrashAtSend,
    /// A crash, and another one during the recovery from it.
    CrashTwice,
    CrashAll,
    DiskError,
    SlowDisk,
    Pause,
    Partition,
}

const FAULTS: [Fault; 9] = [
    Fault::Crash,
    Fault::CrashAtDisk,
    Fault::CrashAtSend,
    Fault::CrashTwice,
    Fault::CrashAll,
    Fault::DiskError,
    Fault::SlowDisk,
    Fault::Pause,
    Fault::Partition,
];

/// Runs a cluster that has not begun, and checks it.
pub(super) fn run(cluster: &mut Cluster) -> Result<(), Violation> {
    let rng = &mut cluster.rng;
    let mut faults = FAULTS;
    rng.shuffle(&mut faults);
    let faults = &faults[..rng.usize(1..=FAULTS.len())];
    let interval = millis(rng, &[200, 600, 2000]);
    cluster.conditions = draw_conditions(rng);
    cluster.begin()?;

    while cluster.now < FAULTY_TIME {
        let pause = cluster.up_to(interval);
        cluster.run_for(pause)?;
        if cluster.rng.bool() && take(&mut cluster.conditions.partition) != Partition::default() {
            cluster.note("the partition ends".into());
        }
        let fault = pick(&mut cluster.rng, faults);
        inject(cluster, fault);
    }
    let has_replies = cluster.completed().iter().any(|count| *count > 0);
    let is_eventful = has_replies && cluster.totals.has_fault();

    end_faults(cluster)?;
    // A wrong reply explains more than the lack of replies that may follow from it.
    let served = await_replies(cluster);
    cluster.check_history()?;
    served?;

    // The last recovery shows that the journals hold all that the run has written. It is not among
    // the counted faults, since no client sees it.
    let totals = cluster.totals.clone();
    for id in cluster.ids() {
        cluster.crash(id, Harm::PowerLoss);
        cluster.restart(id)?;
    }
    cluster.totals = totals;
    cluster.totals.add(if is_eventful {
        Count::EventfulRun
    } else {
        Count::UneventfulRun
    });
    Ok(())
}

fn draw_conditions(rng: &mut Rng) -> Conditions {
    Conditions {
        partition: Partition::default(),
        loss_percent: pick(rng, &[0, 0, 2, 20]),
        duplication_percent: pick(rng, &[0, 0, 2, 20]),
        delay_percent: pick(rng, &[0, 0, 2, 20]),
        flush_micros: 0..=pick(rng, &[200, 2000, 20_000]),
        growth_bytes: pick(rng, &[0, 0, 4000, 1 << 20]),
        snapshot_delay: millis(rng, &[1, 100, 5000]),
        downtime: Some(millis(rng, &[10, 300, 2000])),
        client_pause: millis(rng, &[200, 600, 1500]),
        client_patience: Some(millis(rng, &[500, 1500, 10_000])),
    }
}

fn inject(cluster: &mut Cluster, fault: Fault) {
    let victim = choose_victim(cluster);
    let rng = &mut cluster.rng.fork();
    let harm = pick(rng, &[Harm::Kill, Harm::PowerLoss, Harm::PowerLoss]);
    let common = [
        Point::Write,
        Point::Flush,
        Point::LongFlush,
        Point::LongFlush,
    ];
    let rare = [Point::Create, Point::Resize, Point::Remove];
    let point = if rng.u8(..3) > 0 {
        pick(rng, &common)
    } else {
        pick(rng, &rare)
    };
    let skipped = pick(rng, &[0, 0, 1, 2]);
    let mut set_trap = |point, skipped, harm| {
        cluster.node(victim).host.lock().trap = Some(Trap {
            point,
            skipped,
            harm,
        });
    };
    match fault {
        Fault::Crash => cluster.crash(victim, harm),
        Fault::CrashAtDisk => set_trap(point, skipped, harm),
        Fault::CrashAtSend => set_trap(Point::Send, skipped, harm),
        Fault::CrashTwice => {
            set_trap(point, 0, harm);
            cluster.crash(victim, Harm::Kill);
        }
        Fault::CrashAll => cluster.ids().iter().for_each(|id| cluster.crash(id, harm)),
        Fault::DiskError => set_trap(point, skipped, Harm::DiskError),
        Fault::SlowDisk => {
            let time = millis(rng, &[500, 3000]);
            let longest_ms = pick(rng, &[50, 200, 1000]);
            cluster.node(victim).slow_disk = Some((cluster.now + time, longest_ms * 1000));
            cluster.totals.add(Count::SlowDisk);
            cluster.note(format!(
                "{victim} takes up to {longest_ms} ms a flush for {time:?}"
            ));
        }
        Fault::Pause => cluster.pause(victim, millis(rng, &[50, 500, 3000]).mul_f64(rng.f64())),
        Fault::Partition => {
            let partition = Partition::draw(cluster.ids(), victim, rng);
            cluster.conditions.partition = partition;
            cluster.totals.add(Count::Partition);
            cluster.note(partition.to_string());
        }
    }
}

/// Half of the faults hit the node that has sent the most since the last fault, which is usually
/// the leader.
fn choose_victim(cluster: &mut Cluster) -> NodeId {
    let ids: Vec<NodeId> = cluster.ids().iter().collect();
    let any = pick(&mut cluster.rng, &ids);
    let busiest = ids
        .into_iter()
        .max_by_key(|id| take(&mut cluster.node(*id).sent));
    busiest.filter(|_| cluster.rng.bool()).unwrap_or(any)
}

fn end_faults(cluster: &mut Cluster) -> Result<(), Violation> {
    cluster.note("the faults end".into());
    cluster.conditions = Conditions {
        growth_bytes: cluster.conditions.growth_bytes,
        client_pause: cluster.conditions.client_pause,
        ..Conditions::default()
    };
    for id in cluster.ids() {
        cluster.node(id).slow_disk = None;
        cluster.node(id).host.lock().trap = None;
        cluster.restart(id)?;
    }
    Ok(())
}

fn await_replies(cluster: &mut Cluster) -> Result<(), Violation> {
    let before = cluster.completed();
    let deadline = cluster.now + FINAL_TIME;
    loop {
        let completed = cluster.completed();
        let waits = |client: &usize| completed[*client] < before[*client] + FINAL_REQUESTS;
        match (0..before.len()).find(waits) {
            None => return Ok(()),
            Some(client) if cluster.now >= deadline => {
                return Err(Violation::NoReplies {
                    client,
                    within: FINAL_TIME,
                });
            }
            Some(_) => cluster.run_for(Duration::from_millis(50))?,
        }
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

fn millis(rng: &mut Rng, choices: &[u64]) -> Duration {
    Duration::from_millis(pick(rng, choices))
}
