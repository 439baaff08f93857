//! The rate of each protocol as more and more clients call it, and its recovery after them.
//!
//! ```sh
//! cargo bench -p quorate-server --bench overload
//! cargo bench -p quorate-server --bench overload -- pbft long-reads --quorate PATH
//! ```
//!
//! The benchmark needs Linux and `setpriv`. Each number of clients gets a new cluster of real
//! processes on loopback, since some protocols slow down as their history grows.
//! `tests/benches/README.md` explains the figures.

#![expect(dead_code, reason = "the shared modules also serve `growth`")]

mod common;
mod growth {
    pub(crate) mod cluster;
    pub(crate) mod stores;
    pub(crate) mod user_defined;
}

use std::process::ExitCode;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Barrier, OnceLock};
use std::time::{Duration, Instant};
use std::{env, io};

use common::redis::Redis;
use common::{in_parallel, key, value};
use growth::cluster::Cluster;
use growth::stores::{STORES, Store};
use growth::user_defined;

const USAGE: &str = "\
Usage: cargo bench -p quorate-server --bench overload -- [LOAD...] [OPTION...]

Options:
  --clients N,N...   the numbers of clients [default: 8,64,256,1000]
  --seconds N        the time for each number [default: 3]
  --quorate PATH     the program to measure [default: the one that cargo has built]
Loads, all by default:";

/// Further clients call the next node.
const CLIENTS_PER_NODE: usize = 1000;
const KEYS: u32 = 1000;
/// A cluster has recovered once it completes five requests in a row, each within this time.
const PROMPT: Duration = Duration::from_millis(200);
const RECOVERY_MAX: Duration = Duration::from_secs(10);

/// The command line.
struct Options {
    loads: Vec<Load>,
    clients: Vec<usize>,
    time: Duration,
    quorate: Option<String>,
}

impl Options {
    /// Returns `None` if an argument is unknown, or lacks a valid value.
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let count = |text: &str| text.parse::<u16>().ok().filter(|count| *count > 0);
        let mut options = Self {
            loads: Vec::new(),
            clients: vec![8, 64, 256, 1000],
            time: Duration::from_secs(3),
            quorate: None,
        };
        while let Some(word) = arguments.next() {
            match word.as_str() {
                "--clients" => {
                    let list = arguments.next()?;
                    let counts = list.split(',').map(|text| count(text).map(usize::from));
                    options.clients = counts.collect::<Option<_>>()?;
                }
                "--seconds" => {
                    options.time = Duration::from_secs(count(&arguments.next()?)?.into());
                }
                "--quorate" => options.quorate = Some(arguments.next()?),
                name => options
                    .loads
                    .push(Load::all().find(|load| load.name == name)?),
            }
        }
        if options.loads.is_empty() {
            options.loads.extend(Load::all());
        }
        Some(options)
    }
}

#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    store: Store,
    request: Request,
}

impl Load {
    fn all() -> impl Iterator<Item = Self> {
        let raft = STORES[0];
        let long = [
            ("long-writes", raft, Request::LongWrite),
            ("long-reads", raft, Request::LongRead(&["GET", "long"])),
            (
                "long-calls",
                raft,
                Request::LongRead(&["CALL", "Get", "long"]),
            ),
        ];
        let usual = STORES
            .iter()
            .map(|store| (store.name, *store, Request::Write));
        usual.chain(long).map(|(name, store, request)| Self {
            name,
            store,
            request,
        })
    }
}

/// The request that each client repeats.
#[derive(Clone, Copy)]
enum Request {
    /// The store's usual write.
    Write,
    /// `SET` of 100 kB.
    LongWrite,
    /// These words, which read a value of 2 MB.
    LongRead(&'static [&'static str]),
}

impl Request {
    fn make(self, store: Store, redis: &mut Redis, number: u32) -> io::Result<()> {
        static LONG: OnceLock<String> = OnceLock::new();
        match self {
            Self::Write => store.write(redis, number % KEYS),
            Self::LongWrite => {
                let long = LONG.get_or_init(|| value(100_000));
                redis.ask(&["SET", &key(number % KEYS), long]).map(drop)
            }
            Self::LongRead(words) => redis.ask(words).map(drop),
        }
    }
}

#[derive(Default)]
struct Outcomes {
    done: u32,
    refused: u32,
    /// The requests that have failed, or whose outcome is unknown.
    others: u32,
    longest: Duration,
}

/// Runs clients that each have one request in flight, and make the next at once.
fn apply_load(
    cluster: &Cluster,
    Load { store, request, .. }: Load,
    first: u16,
    clients: usize,
    time: Duration,
) -> io::Result<Outcomes> {
    let connected = Barrier::new(clients);
    let (next_client, next_number) = (AtomicU32::new(0), AtomicU32::new(0));
    let began = OnceLock::new();
    let each = in_parallel(clients, || {
        let offset = next_client.fetch_add(1, Ordering::Relaxed) as usize / CLIENTS_PER_NODE;
        let redis =
            cluster.connect((first + u16::try_from(offset).unwrap_or(0)) % store.node_count);
        connected.wait();
        let mut redis = redis?;
        let end = *began.get_or_init(Instant::now) + time;
        let mut outcomes = Outcomes::default();
        while Instant::now() < end {
            let sent = Instant::now();
            match request.make(
                store,
                &mut redis,
                next_number.fetch_add(1, Ordering::Relaxed),
            ) {
                Ok(()) => outcomes.done += u32::from(Instant::now() < end),
                Err(error) if error.to_string().starts_with("-TRYAGAIN") => outcomes.refused += 1,
                Err(_) => outcomes.others += 1,
            }
            outcomes.longest = outcomes.longest.max(sent.elapsed());
        }
        Ok(outcomes)
    })?;
    let add = |sum: Outcomes, one: Outcomes| Outcomes {
        done: sum.done + one.done,
        refused: sum.refused + one.refused,
        others: sum.others + one.others,
        longest: sum.longest.max(one.longest),
    };
    Ok(each.into_iter().fold(Outcomes::default(), add))
}

/// The time until the cluster is prompt again, if it is within [`RECOVERY_MAX`].
fn recovery(cluster: &Cluster, store: Store, node: u16) -> io::Result<Option<Duration>> {
    let began = Instant::now();
    while began.elapsed() < RECOVERY_MAX {
        let waited = began.elapsed();
        let mut redis = cluster.connect(node)?;
        let mut is_prompt = |number| {
            let sent = Instant::now();
            store.write(&mut redis, number).is_ok() && sent.elapsed() < PROMPT
        };
        if (KEYS..KEYS + 5).all(&mut is_prompt) {
            return Ok(Some(waited));
        }
    }
    Ok(None)
}

fn run(options: &Options, program: &str, load: Load) -> io::Result<()> {
    let Load {
        name,
        store,
        request,
    } = load;
    let mut best = 0.0_f64;
    for &clients in &options.clients {
        let mut cluster = Cluster::start(program, store)?;
        let node = cluster.find_writable_node()?;
        if let Request::LongRead(_) = request {
            cluster
                .connect(node)?
                .ask(&["SET", "long", &value(2_000_000)])?;
        }
        let Outcomes {
            done,
            refused,
            others,
            longest,
        } = apply_load(&cluster, load, node, clients, options.time)?;
        let recovery = recovery(&cluster, store, node)?;
        let recovery = recovery.map_or("never".into(), |time| {
            format!("{:.1} s", time.as_secs_f64())
        });
        let rate = f64::from(done) / options.time.as_secs_f64();
        best = best.max(rate);
        println!(
            "{name}, {clients} clients: {rate:.0} a second, {:.0}% of the best, {refused} refused, \
             {others} failed, longest wait {longest:.1?}, recovery {recovery}, peak {:.0} MB",
            100.0 * rate / best,
            cluster.peak_bytes()? / 1e6,
        );
    }
    Ok(())
}

fn main() -> io::Result<ExitCode> {
    if matches!(env::args().nth(1).as_deref(), Some("init" | "serve")) {
        return Ok(user_defined::main());
    }
    // Cargo adds `--bench`.
    let arguments = env::args().skip(1).filter(|word| word != "--bench");
    let Some(options) = Options::parse(arguments) else {
        eprintln!("{USAGE}");
        Load::all().for_each(|load| eprintln!("  {}", load.name));
        return Ok(ExitCode::from(2));
    };
    let quorate = options
        .quorate
        .clone()
        .map_or_else(common::program::measured, Ok)?;
    let own = env::current_exe()?.display().to_string();
    rlimit::increase_nofile_limit(u64::MAX)?;
    for &load in &options.loads {
        run(
            &options,
            if load.store.is_own() { &own } else { &quorate },
            load,
        )?;
    }
    Ok(ExitCode::SUCCESS)
}
