//! Runs the fuzz targets of `tests/fuzz` without feedback from coverage: on their seeds, on inputs
//! that once failed, and on random edits of the seeds. `FUZZ_INPUTS` sets the number of edited
//! inputs for each target.

#[path = "../fuzz/targets/mod.rs"]
mod targets;

use std::cell::Cell;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use quorate_server::command::loopback::free_addresses;
use quorate_server::ports::admin;

use crate::members::{Members, TIMEOUT};
pub(crate) use targets::journals::JOURNALS;
use targets::{Case, Outcome, ports};

pub(crate) fn corpus(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/runtime/corpus")
        .join(name)
}

/// A strategy for inputs close to the seeds: a seed in which up to three ranges are replaced.
fn near(seeds: &[Vec<u8>]) -> impl Strategy<Value = Vec<u8>> + use<> {
    let seed = select(seeds.to_vec());
    let tail = (seed.clone(), any::<Index>())
        .prop_map(|(seed, start)| seed[start.index(seed.len())..].to_vec());
    let inserted = prop_oneof![
        2 => Just(Vec::new()),
        2 => vec(any::<u8>(), 1),
        // Tags of variants and lengths are small numbers.
        1 => vec(0..16_u8, 1),
        // Runs make numbers zero or huge, in binary and in decimal.
        1 => (select(&[0, 0xff, b'9']), 1..16_usize).prop_map(|(byte, count)| vec![byte; count]),
        1 => tail,
    ];
    // `None` removes as many bytes as are inserted, which keeps all later fields in position.
    let removed = prop_oneof![
        3 => Just(None),
        1 => Just(Some(0)),
        1 => (1..16_usize).prop_map(Some),
        1 => Just(Some(usize::MAX)),
    ];
    let edit = (any::<Index>(), removed, inserted)
        .prop_filter("an edit has an effect", |(_, removed, inserted)| {
            removed.unwrap_or(0) > 0 || !inserted.is_empty()
        });
    (seed, vec(edit, 1..=3)).prop_map(|(mut input, edits)| {
        for (start, removed, inserted) in edits {
            let start = start.index(input.len() + 1);
            let removed = removed.unwrap_or(inserted.len()).min(input.len() - start);
            input.splice(start..start + removed, inserted);
        }
        input
    })
}

/// Runs a target. The seeds, and one edited input in 200, are also given to `sample`.
fn fuzz(target: &str, cases: &[Case], sample: impl Fn(&[u8])) {
    // A target has this folder only if libFuzzer has ever found a fault with it.
    let failures = fs::read_dir(corpus("failures").join(target));
    for file in failures.into_iter().flatten() {
        targets::run_selected(cases, &fs::read(file.unwrap().path()).unwrap());
    }
    let inputs: u64 = std::env::var("FUZZ_INPUTS").map_or(24_000, |count| count.parse().unwrap());
    // Edits of sealed inputs rarely pass the first check, so most inputs go to the other cases.
    let weight = |case: &Case| if case.is_sealed { 1 } else { 4 };
    let weights: u64 = cases.iter().map(weight).sum();
    for case in cases {
        for seed in &case.seeds {
            assert_ne!((case.run)(seed), Outcome::Forged, "{}", case.name);
            sample(seed);
        }
        let count = (inputs * weight(case)).div_ceil(weights);
        fuzz_case(case, count.try_into().unwrap(), &sample);
    }
}

/// Runs a case on `count` edited inputs. The random numbers are the same in each run.
fn fuzz_case(case: &Case, count: u32, sample: impl Fn(&[u8])) {
    let config = ProptestConfig {
        cases: count,
        max_local_rejects: u32::MAX,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let rng = TestRng::deterministic_rng(RngAlgorithm::XorShift);
    let tried = Cell::new(0_u32);
    let valid = Cell::new(0);
    let result = TestRunner::new_with_rng(config, rng).run(&near(&case.seeds), |input| {
        let outcome = (case.run)(&input);
        prop_assert_ne!(outcome, Outcome::Forged);
        if tried.get().is_multiple_of(200) {
            sample(&input);
        }
        tried.set(tried.get() + 1);
        valid.set(valid.get() + u32::from(outcome == Outcome::Accepted));
        Ok(())
    });
    let name = &case.name;
    result.unwrap_or_else(|failure| panic!("{name}: {failure}"));
    let valid = valid.get();
    println!("{name}: {valid} of {count} inputs were valid");
    assert!(
        case.is_sealed || valid > count / 100,
        "{name}: too few inputs were valid"
    );
}

/// Sends the input on a new connection, which the member has to close in time.
fn send(port: SocketAddr, input: &[u8]) {
    let mut stream = TcpStream::connect(port).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The member may close the connection first.
    let _ = stream
        .write_all(input)
        .and_then(|()| stream.shutdown(Shutdown::Write));
    let read = stream.read_to_end(&mut Vec::new());
    assert!(
        !read.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock),
        "{input:?}"
    );
}

fn assert_unharmed(members: &mut Members) {
    assert!(!members.log(0).contains("panicked"), "{}", members.log(0));
    assert_eq!(members.ask(0, "SET still here"), "OK");
    // On Linux, the peak memory of the member can be checked too.
    if let Ok(status) = fs::read_to_string(format!("/proc/{}/status", members.process(0).0.id())) {
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
        assert!(
            words.nth(1).unwrap().parse::<u64>().unwrap() < 100_000,
            "{status}"
        );
    }
}

#[test]
fn the_client_port() {
    let mut members = Members::start("raft", 1, "");
    let port = members.addresses()[members.leader()];
    fuzz("client_port", &ports::client(&corpus("")), |input| {
        send(port, input);
    });
    assert_unharmed(&mut members);
}

#[test]
fn the_admin_port() {
    let port = free_addresses(1).unwrap()[0].1;
    let mut members = Members::start("raft", 1, &format!("--admin={port}"));
    // Waits until the member is ready.
    members.leader();
    fuzz("admin_port", &ports::admin(&corpus("")), |input| {
        send(port, input);
    });
    assert_unharmed(&mut members);
    let endless = format!("GET /{}", "a".repeat(admin::HEAD_BYTES_MAX));
    assert!(admin::route(endless.as_bytes()).is_some());
}

#[test]
fn datagrams() {
    fuzz("datagrams", &targets::datagrams::cases(), |_| {});
}

#[test]
fn journals() {
    fuzz("journals", &targets::journals::cases(&corpus("")), |_| {});
}
