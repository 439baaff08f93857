//! The time for which three members of Raft execute no write, after the leader is killed and after
//! a partition of all members ends.
//!
//! ```sh
//! cargo bench -p quorate --bench failover
//! ```

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::redis::remote::Remote;
use quorate_server::redis::resp::Value;

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

use measure::members::Members;

const KILLS: usize = 50;
const PARTITIONS: usize = 20;
/// The time after which a client tries the next member.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(400);
/// The length of a partition, in which every leader resigns.
const PARTITION: Duration = Duration::from_secs(2);

/// Tries one member after the other until a write succeeds. Returns the member and the time.
fn write(addresses: &[SocketAddr]) -> (usize, Duration) {
    let started = Instant::now();
    loop {
        for (id, address) in addresses.iter().enumerate() {
            let reply = Remote::connect(*address, CLIENT_TIMEOUT)
                .and_then(|mut remote| remote.ask(&["SET", "key", "value"]));
            if let Ok(Value::Simple(_)) = reply {
                return (id, started.elapsed());
            }
        }
        thread::sleep(Duration::from_millis(5));
    }
}

fn report(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let percentile = |percent: usize| times[(times.len() - 1) * percent / 100].as_millis();
    let [half, tail, max] = [50, 99, 100].map(percentile);
    let count = times.len();
    println!("{what}, {count} times: p50 {half} ms, p99 {tail} ms, max {max} ms");
}

fn main() {
    let mut members = Members::start("raft", 3, "--chaos");
    let addresses = members.addresses();
    let (mut leader, _) = write(&addresses);
    let outages = (0..KILLS).map(|_| {
        members.kill(leader);
        let (_, outage) = write(&addresses);
        members.serve(leader, "");
        // The restarted member receives the entries that it missed, so that the next kill hits a
        // stable leader.
        thread::sleep(PARTITION / 8);
        leader = write(&addresses).0;
        outage
    });
    report("no write after the leader was killed", outages.collect());
    let outages = (0..PARTITIONS).map(|_| {
        for (id, others) in [(0, "1 2"), (1, "0 2"), (2, "0 1")] {
            assert_eq!(members.ask(id, &format!("CHAOS CUT {others}")), "OK");
        }
        thread::sleep(PARTITION);
        for id in 0..3 {
            members.ask(id, "CHAOS HEAL");
        }
        write(&addresses).1
    });
    report(
        "no write after a partition of all members",
        outages.collect(),
    );
}
