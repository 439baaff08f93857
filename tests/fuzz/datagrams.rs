//! Runs libFuzzer on the datagrams of each protocol.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("datagrams"), |input| run(input));
