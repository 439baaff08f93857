//! The loads of the client port, for an application that embeds its nodes.

use std::time::{Duration, Instant};

use quorate_machine::{Map, state};
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::raft::Settings;
use quorate_server::{RaftError, RaftNode, Role};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;

use crate::common::{key, value};
use crate::embedded::{Outcome, options};

const KEYS: u32 = 100_000;
const VALUE_BYTES: usize = 100;
const CALLERS: [usize; 3] = [1, 64, 1024];
const TIME: Duration = Duration::from_secs(4);

state! { #[derive(Default)] struct Store(Map<String, String>); }

impl StateMachine for Store {
    type Command = (String, String);
    type Reply = ();

    fn apply(&mut self, (key, value): Self::Command) {
        self.0.insert(key, value);
    }
}

/// Prints the rate of each load at the leader. The CPU time includes that of the callers.
pub(crate) fn measure() -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for options in options(3, folder.path())? {
        RaftNode::<Store>::bootstrap("store", &options, Settings::default())?;
        nodes.push(RaftNode::start("store", &options, Settings::default())?);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async {
        load(&nodes[0], true, 1024).await?;
        let leader = nodes.iter().find(|node| node.status().role == Role::Leader);
        let leader = leader.ok_or("there is no leader")?;
        for (name, is_write) in [("writes", true), ("reads", false)] {
            for callers in CALLERS {
                let cpu_before = cpu_time();
                let done = f64::from(load(leader, is_write, callers).await?);
                let rate = done / TIME.as_secs_f64();
                let microseconds = 1e6 * (cpu_time() - cpu_before) / done;
                println!(
                    "embedded {name}-{callers}: {rate:.0} requests a second, {microseconds:.1} µs \
                     of CPU time each"
                );
            }
        }
        Ok(())
    })
}

/// Returns the number of requests that the callers complete.
async fn load(node: &RaftNode<Store>, is_write: bool, callers: usize) -> Outcome<u32> {
    let end = Instant::now() + TIME;
    let caller = |node: RaftNode<Store>| async move {
        let value = value(VALUE_BYTES);
        let mut done = 0;
        while Instant::now() < end {
            let key = key(fastrand::u32(..KEYS));
            if is_write {
                node.call(&(key, value.clone())).await?;
            } else {
                node.read(move |store| store.0.get(&key).cloned()).await?;
            }
            done += 1;
        }
        Ok::<u32, RaftError>(done)
    };
    let tasks: JoinSet<_> = (0..callers).map(|_| caller(node.clone())).collect();
    Ok(tasks.join_all().await.into_iter().sum::<Result<_, _>>()?)
}

fn cpu_time() -> f64 {
    let time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    time.unwrap_or_default().as_secs_f64()
}
