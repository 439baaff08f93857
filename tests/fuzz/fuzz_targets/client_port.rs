//! Runs libFuzzer on the parsers of Redis requests and of quorate's own client requests.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("client_port"), |input| run(input));
