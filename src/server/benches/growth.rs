//! The cost of a write, as the data in a cluster grows.
//!
//! ```sh
//! cargo bench -p quorate-server --bench growth
//! cargo bench -p quorate-server --bench growth -- pbft --sizes 1000,300000
//! ```
//!
//! The benchmark needs Linux and `setpriv`. For each protocol it starts real processes on loopback,
//! fills them to one size after the other, and overwrites keys at each size.
//! `tests/benches/README.md` explains the figures.

mod common;
mod growth {
    pub(crate) mod cluster;
    pub(crate) mod stores;
    pub(crate) mod user_defined;
}

use std::process::ExitCode;
use std::time::Duration;
use std::{env, io};

use growth::cluster::Cluster;
use growth::stores::{STORES, Store};
use growth::user_defined;

const USAGE: &str = "\
Usage: cargo bench -p quorate-server --bench growth -- [PROTOCOL...] [OPTION...]

Options:
  --sizes N,N...     ascending counts of keys or past calls [default: mostly 1000,100000]
  --fill-seconds N   the longest time for reaching one size [default: 120]
  --writes N         the writes to measure at each size [default: five times the first size]
  --seconds N        the longest time for those writes [default: 15]
  --value-bytes N    the length of the values [default: 100]
  --quorate PATH     the program to measure [default: the one that cargo has built]
Protocols, all by default:";

const FILLING_CLIENTS: usize = 64;
const MEASURED_CLIENTS: usize = 8;

/// The command line.
struct Options {
    stores: Vec<Store>,
    sizes: Option<Vec<u32>>,
    filling_max: Duration,
    write_count: Option<u32>,
    writing_max: Duration,
    quorate: Option<String>,
}

impl Options {
    /// Returns `None` if an argument is unknown, or lacks a valid value.
    fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Self> {
        let count = |text: &str| text.parse::<u32>().ok().filter(|count| *count > 0);
        let seconds = |text: &str| Some(Duration::from_secs(count(text)?.into()));
        let mut options = Self {
            stores: Vec::new(),
            sizes: None,
            filling_max: Duration::from_secs(120),
            write_count: None,
            writing_max: Duration::from_secs(15),
            quorate: None,
        };
        let mut value_bytes = None;
        while let Some(argument) = arguments.next() {
            if let Some(store) = STORES.iter().find(|store| store.name == argument) {
                options.stores.push(*store);
                continue;
            }
            let value = arguments.next()?;
            match argument.as_str() {
                "--sizes" => {
                    let sizes: Option<Vec<u32>> = value.split(',').map(count).collect();
                    options.sizes = Some(sizes.filter(|sizes| sizes.is_sorted())?);
                }
                "--fill-seconds" => options.filling_max = seconds(&value)?,
                "--writes" => options.write_count = Some(count(&value)?),
                "--seconds" => options.writing_max = seconds(&value)?,
                "--value-bytes" => value_bytes = Some(count(&value)? as usize),
                "--quorate" => options.quorate = Some(value),
                _ => return None,
            }
        }
        if options.stores.is_empty() {
            options.stores = STORES.to_vec();
        }
        for store in &mut options.stores {
            store.value_bytes = value_bytes.unwrap_or(store.value_bytes);
        }
        Some(options)
    }

    fn program(&self, store: Store) -> io::Result<String> {
        if store.is_own() {
            return Ok(env::current_exe()?.display().to_string());
        }
        self.quorate
            .clone()
            .map_or_else(common::program::measured, Ok)
    }
}

/// Measures a store at each size, and prints the figures.
fn run(options: &Options, store: Store) -> io::Result<()> {
    let mut cluster = Cluster::start(&options.program(store)?, store)?;
    let sizes = options.sizes.as_deref().unwrap_or(&store.sizes);
    let write_count = options.write_count.unwrap_or(sizes[0].saturating_mul(5));
    let mut reached = 0;
    let mut first_microseconds = None;
    for &size in sizes {
        reached += cluster
            .write(FILLING_CLIENTS, reached..size, options.filling_max)?
            .done;
        let keys = (0..write_count).map(|write| scattered(write, reached));
        let cost = cluster.write(MEASURED_CLIENTS, keys, options.writing_max)?;
        if cost.done == 0 {
            let failure = format!("every write has failed: {}", cost.last_error);
            return Err(io::Error::other(failure));
        }
        let microseconds = 1e6 * cost.cpu_seconds / f64::from(cost.done);
        let bytes = cost.written_bytes / f64::from(cost.done);
        let megabytes = cluster.peak_bytes()? / 1e6;
        let row = format!("{}, {size}", store.name);
        println!("{row}, size reached: {reached} keys or calls");
        println!("{row}, CPU time: {microseconds:.0} µs a write");
        println!("{row}, journal: {bytes:.0} bytes a write");
        println!("{row}, peak memory of a node: {megabytes:.0} MB");
        println!("{row}, failed: {} writes", cost.failed);
        if let Some(first) = first_microseconds {
            println!(
                "{row}, growth of the CPU time: {:.2} times",
                microseconds / first
            );
        }
        first_microseconds.get_or_insert(microseconds);
    }
    Ok(())
}

/// Maps consecutive writes to keys all over a store of this size. Unlike random keys, these repeat
/// only after all have been used, so that concurrent transactions do not conflict.
fn scattered(write: u32, size: u32) -> u32 {
    const PRIME: u64 = 2_654_435_761;
    let key = u64::from(write) * PRIME % u64::from(size.max(1));
    u32::try_from(key).expect("it is below the size")
}

fn main() -> ExitCode {
    if matches!(env::args().nth(1).as_deref(), Some("init" | "serve")) {
        return user_defined::main();
    }
    // Cargo adds `--bench`.
    let arguments = env::args().skip(1).filter(|word| word != "--bench");
    let Some(options) = Options::parse(arguments) else {
        eprintln!("{USAGE}");
        STORES
            .iter()
            .for_each(|store| eprintln!("  {}", store.name));
        return ExitCode::from(2);
    };
    let mut status = ExitCode::SUCCESS;
    for &store in &options.stores {
        if let Err(error) = run(&options, store) {
            eprintln!("{} failed: {error}", store.name);
            status = ExitCode::FAILURE;
        }
    }
    status
}
