//! Runs libFuzzer on the journals of each protocol.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("journals"), |input| run(input));
