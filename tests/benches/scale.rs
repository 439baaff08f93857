//! The cost of many keys: 64 clients write new keys at three members, first with few keys and then
//! with many. It shows steps that take time in proportion to the state, and snapshots that block
//! clients.
//!
//! ```sh
//! cargo bench -p quorate --bench scale                  # all protocols of the list
//! cargo bench -p quorate --bench scale -- raft store    # some
//! ```

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

use measure::members::Members;
use measure::{COLUMNS, Latencies, succeed};

const PROTOCOLS: [&str; 8] = [
    "register", "raft", "store", "cap-cp", "cap-ap", "gossip", "causal", "database",
];
const CLIENTS: usize = 64;
const MEASURED: Duration = Duration::from_secs(4);
/// The number of keys before the second measurement.
const MANY: u64 = 100_000;
/// The time after which the second measurement starts, even with fewer keys.
const FILLING_MAX: Duration = Duration::from_secs(60);

/// Writes new keys for some time.
fn write(members: &Members, keys: &Arc<AtomicU64>, time: Duration) -> Latencies {
    let mut serving = members.serving();
    if members.cluster.protocol.name() == "cap-cp" {
        // Each member that is asked becomes the leader.
        serving.truncate(1);
    }
    Latencies::measure(CLIENTS, time, |client| {
        let mut remote = members.connect(serving[client % serving.len()]);
        let keys = Arc::clone(keys);
        let value = "v".repeat(100);
        move || {
            let key = format!("key {}", keys.fetch_add(1, Ordering::Relaxed));
            succeed(&mut remote, &["SET", &key, &value]);
        }
    })
}

fn main() {
    let arguments = std::env::args().skip(1);
    let selected: Vec<String> = arguments.filter(|it| !it.starts_with('-')).collect();
    println!("{:10} {:>9} {COLUMNS}       max", "", "keys");
    for protocol in PROTOCOLS {
        if !selected.is_empty() && !selected.iter().any(|name| name == protocol) {
            continue;
        }
        let members = Members::start(protocol, 3, "");
        let keys = Arc::new(AtomicU64::new(0));
        let measure = || {
            let before = keys.load(Ordering::Relaxed);
            let latencies = write(&members, &keys, MEASURED);
            let columns = latencies.columns();
            let max = latencies.max();
            println!("{protocol:10} {before:>9} {columns} {max:>9.1?}");
        };
        measure();
        let started = Instant::now();
        while keys.load(Ordering::Relaxed) < MANY && started.elapsed() < FILLING_MAX {
            write(&members, &keys, Duration::from_secs(1));
        }
        measure();
        drop(members);
        // The next cluster must not wait for the writes of this one.
        let synced = Command::new("sync").status();
        assert!(synced.is_ok_and(|status| status.success()), "sync runs");
    }
}
