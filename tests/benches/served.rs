//! The cost of tolerating Byzantine members: the same requests to four members of PBFT and to three
//! of Raft, alternately, on loopback.
//!
//! ```sh
//! cargo bench -p quorate --bench served      # report the load of the machine with the results
//! ```

use std::time::Duration;

use quorate_server::configuration::ServedProtocol;

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

use measure::members::Members;
use measure::{COLUMNS, Latencies, median, succeed};

const MEASURED: Duration = Duration::from_secs(4);
const ROUNDS: usize = 3;

/// The time that all members of PBFT have spent on signatures and digests.
fn crypto_time(members: &Members) -> Duration {
    if members.cluster.protocol != ServedProtocol::Pbft {
        return Duration::ZERO;
    }
    let micros = (0..members.settings.len()).map(|id| members.info(id, "crypto_micros"));
    Duration::from_micros(micros.map(|it| it.parse::<u64>().expect("a number")).sum())
}

/// Measures clients that read or write, spread over the members. Returns the columns and the
/// throughput.
fn measure(members: &Members, clients: usize, reads: bool) -> (String, f64) {
    let serving = members.serving();
    let before = crypto_time(members);
    let latencies = Latencies::measure(clients, MEASURED, |client| {
        let mut remote = members.connect(serving[client % serving.len()]);
        let key = format!("key {client}");
        move || {
            if reads {
                succeed(&mut remote, &["GET", &key]);
            } else {
                succeed(&mut remote, &["SET", &key, "0123456789abcdef"]);
            }
        }
    });
    let crypto = crypto_time(members).saturating_sub(before);
    let mut columns = latencies.columns();
    if !crypto.is_zero() {
        let count = f64::from(u32::try_from(members.settings.len()).expect("few members"));
        let percent = crypto.as_secs_f64() / (latencies.elapsed.as_secs_f64() * count) * 100.0;
        let each = crypto / latencies.count();
        columns += &format!("   {percent:.0} % of a member's time, {each:.0?} a request");
    }
    (columns, latencies.per_second())
}

fn main() {
    let clusters = [
        ("raft", Members::start("raft", 3, "")),
        ("pbft", Members::start("pbft", 4, "")),
    ];
    println!("{:24} {COLUMNS}   signatures and digests", "");
    for (clients, reads) in [(1, false), (16, false), (64, false), (16, true)] {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for ((name, members), rates) in clusters.iter().zip(&mut rates) {
                let (columns, rate) = measure(members, clients, reads);
                rates.push(rate);
                let command = if reads { "GET" } else { "SET" };
                let label = format!("{name}, {clients} clients, {command}");
                println!("{label:24} {columns}");
            }
        }
        let [raft, pbft] = rates.map(median);
        println!("{:24} {:.2} of raft's\n", "pbft's median rate", pbft / raft);
    }
}
