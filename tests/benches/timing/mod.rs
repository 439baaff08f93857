//! The arguments and the clock of the benchmarks of searches.

use std::time::{Duration, Instant};

/// The arguments of the benchmark, without the one that Cargo adds.
pub(crate) fn arguments() -> Vec<String> {
    let arguments = std::env::args().skip(1);
    arguments.filter(|argument| argument != "--bench").collect()
}

/// Does some work, and returns its result and the CPU seconds of all threads. Outside Linux, the
/// seconds are those of the clock.
pub(crate) fn cpu_seconds<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let began = Instant::now();
    let before = cpu_time();
    let result = work();
    let cpu = cpu_time()
        .zip(before)
        .map(|(after, before)| after.saturating_sub(before));
    (result, cpu.unwrap_or(began.elapsed()).as_secs_f64())
}

/// The CPU time of this process, where the system tells it in hundredths of a second.
fn cpu_time() -> Option<Duration> {
    let status = std::fs::read_to_string("/proc/self/stat").ok()?;
    let (_, fields) = status.rsplit_once(')')?;
    let ticks: Option<u64> = fields
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|field| field.parse::<u64>().ok())
        .sum();
    Some(Duration::from_millis(10 * ticks?))
}
