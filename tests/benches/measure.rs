//! Latency and throughput of clients that wait for each reply.

#[path = "../runtime/members.rs"]
pub(crate) mod members;

use std::thread;
use std::time::{Duration, Instant};

use quorate_server::redis::remote::Remote;
use quorate_server::redis::resp::Value;

/// Sends a command that has to succeed.
pub(crate) fn succeed(remote: &mut Remote, words: &[&str]) {
    let reply = remote.ask(words).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
}

/// The latencies of requests.
pub(crate) struct Latencies {
    sorted: Vec<Duration>,
    pub(crate) elapsed: Duration,
}

impl Latencies {
    /// Measures clients that repeat a request for some time. `client` connects a client, and
    /// returns a function that makes one request.
    pub(crate) fn measure<F>(clients: usize, time: Duration, client: impl Fn(usize) -> F) -> Self
    where
        F: FnMut() + Send + 'static,
    {
        let started = Instant::now();
        let run = |number| {
            let mut request = client(number);
            thread::spawn(move || {
                let mut latencies = Vec::new();
                while started.elapsed() < time {
                    let sent = Instant::now();
                    request();
                    latencies.push(sent.elapsed());
                }
                latencies
            })
        };
        let clients: Vec<_> = (0..clients).map(run).collect();
        let latencies = clients.into_iter().map(|it| it.join().expect("no failure"));
        let mut sorted: Vec<Duration> = latencies.flatten().collect();
        let elapsed = started.elapsed();
        sorted.sort_unstable();
        Self { sorted, elapsed }
    }

    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.sorted.len()).expect("fewer than 2^32 requests")
    }

    pub(crate) fn per_second(&self) -> f64 {
        f64::from(self.count()) / self.elapsed.as_secs_f64()
    }

    pub(crate) fn max(&self) -> Duration {
        self.sorted[self.sorted.len() - 1]
    }

    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        self.sorted[self.sorted.len() * percent / 100]
    }

    /// Throughput, median and 99th percentile, as columns.
    pub(crate) fn columns(&self) -> String {
        let half = self.percentile(50);
        let tail = self.percentile(99);
        format!("{:>9.0} {half:>9.1?} {tail:>9.1?}", self.per_second())
    }
}

/// The headings of [`Latencies::columns`].
pub(crate) const COLUMNS: &str = "    per s       p50       p99";

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
