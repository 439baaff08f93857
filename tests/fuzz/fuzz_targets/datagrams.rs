//! Runs libFuzzer on the datagrams of plain UDP and of QUIC.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("datagrams"), |input| run(input));
