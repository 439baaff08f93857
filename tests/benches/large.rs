//! The cost of one member in a large cluster of real processes that know each other by their keys.
//!
//! ```sh
//! cargo bench --bench large -- gossip 200
//! cargo bench --bench large -- membership 72
//! ```
//!
//! The benchmark needs Linux, root and `ip`: the members run in a network namespace of their own,
//! whose counters give the traffic. After all have started and had time to meet, it measures for
//! twenty seconds, in which a cluster of `gossip` takes one write a second. It then prints the
//! averages of a member, and the share of the processors that the cluster used. Figures from a
//! cluster that uses nearly all of them say little, and 1,000 members bring two cores to a halt.

use std::error::Error;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::command::local_cluster::Process;

#[path = "common/namespace.rs"]
mod namespace;
#[path = "common/program.rs"]
mod program;

use namespace::{Namespace, run};

const USAGE: &str = "usage: cargo bench --bench large -- gossip|membership MEMBERS";
const SETTLING: Duration = Duration::from_secs(30);
const MEASURED_SECONDS: u32 = 20;

/// A running member, whose use of resources is read from `/proc`.
struct Member(Process);

impl Member {
    fn process_id(&self) -> u32 {
        let Process(child) = &self.0;
        child.id()
    }

    /// The numbers after `label` in one of the files in which Linux describes the process.
    fn numbers(&self, file: &str, label: &str) -> io::Result<Vec<f64>> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.process_id()))?;
        let found = text.split_once(label).and_then(|it| it.1.lines().next());
        let line = found.ok_or_else(|| io::Error::other("a member has ended"))?;
        Ok(line.split_whitespace().flat_map(str::parse).collect())
    }

    /// The processor time of all threads so far, in seconds.
    fn processor_seconds(&self) -> io::Result<f64> {
        let mut nanoseconds = 0.0;
        for task in fs::read_dir(format!("/proc/{}/task", self.process_id()))? {
            let file = format!("task/{}/schedstat", task?.file_name().display());
            // A thread may end at any time.
            nanoseconds += self.numbers(&file, "").map_or(0.0, |numbers| numbers[0]);
        }
        Ok(nanoseconds / 1e9)
    }
}

/// Counters of the whole cluster.
struct Totals {
    at: Instant,
    processor_seconds: f64,
    bytes: f64,
    packets: f64,
}

impl Totals {
    fn read(members: &[Member]) -> io::Result<Self> {
        let loopback = members[0].numbers("net/dev", "lo:")?;
        let seconds = members.iter().map(Member::processor_seconds);
        Ok(Self {
            at: Instant::now(),
            processor_seconds: seconds.sum::<io::Result<_>>()?,
            bytes: loopback[0],
            packets: loopback[1],
        })
    }
}

/// Writes a key at the first member, on the port that `quorate init` gives it.
fn write(value: u32) -> io::Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", 6379))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(format!("SET second {value}\r\n").as_bytes())?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    if reply.trim_end() == "+OK" {
        Ok(())
    } else {
        Err(io::Error::other(format!("a write failed: {reply}")))
    }
}

/// Runs a cluster, and prints its figures.
fn measure(protocol: &str, count: u32) -> Result<(), Box<dyn Error>> {
    let program = &program::measured(env!("CARGO_BIN_EXE_quorate"))?;
    let directory = tempfile::tempdir()?;
    let cluster = directory.path().join("cluster");
    let mut init = Command::new(program);
    init.args(["init", "--protocol", protocol, "--members"]);
    run(init.arg(count.to_string()).arg(&cluster))?;
    let namespace = Namespace::new()?;
    let mut members = Vec::new();
    for id in 0..count {
        let mut serve = Command::new(program);
        serve.args(["serve", "--config"]);
        serve
            .arg(cluster.join(format!("n{id}.toml")))
            .stdin(Stdio::null());
        serve.stdout(Stdio::null()).stderr(Stdio::null());
        members.push(Member(Process(namespace.enter(|| serve.spawn())?)));
    }
    thread::sleep(SETTLING);

    let before = Totals::read(&members)?;
    for second in 1..=MEASURED_SECONDS {
        if protocol == "gossip" {
            namespace.enter(|| write(second))?;
        }
        let due = before.at + Duration::from_secs(second.into());
        thread::sleep(due.saturating_duration_since(Instant::now()));
    }
    let after = Totals::read(&members)?;

    let mut kibibytes = 0.0;
    for member in &members {
        kibibytes += member.numbers("status", "RssAnon:")?[0];
    }
    let seconds = (after.at - before.at).as_secs_f64();
    let member_seconds = seconds * f64::from(count);
    let used = after.processor_seconds - before.processor_seconds;
    let processors = u32::try_from(thread::available_parallelism()?.get())?;
    let milliseconds = 1e3 * used / member_seconds;
    let mebibytes = kibibytes / 1024.0 / f64::from(count);
    let packets = (after.packets - before.packets) / member_seconds;
    let bytes = (after.bytes - before.bytes) / member_seconds;
    let percent = 100.0 * used / seconds / f64::from(processors);
    println!("CPU time of a member: {milliseconds:.2} ms a second");
    println!("memory of a member: {mebibytes:.1} MiB");
    println!("packets of a member: {packets:.0} a second");
    println!("bytes of a member, with headers: {bytes:.0} a second");
    println!("load of the machine: {percent:.0} %");
    Ok(())
}

fn main() -> ExitCode {
    // Cargo adds `--bench`.
    let arguments = std::env::args().skip(1).filter(|it| it != "--bench");
    let arguments: Vec<String> = arguments.collect();
    let count = arguments.get(1).and_then(|count| count.parse().ok());
    let Some(count) = count.filter(|count| *count > 0 && arguments.len() == 2) else {
        eprintln!("{USAGE}");
        // A plain `cargo bench` runs every benchmark, and this one has no default arguments.
        return ExitCode::from(u8::from(!arguments.is_empty()));
    };
    if let Err(error) = measure(&arguments[0], count) {
        eprintln!("the benchmark failed: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
