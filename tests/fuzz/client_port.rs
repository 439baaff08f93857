//! Runs libFuzzer on the parser of Redis requests.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("client_port"), |input| run(input));
