//! Runs libFuzzer on the router of the admin port.
#![no_main]

use quorate_fuzz::{prepare, run};

libfuzzer_sys::fuzz_target!(init: prepare("admin_port"), |input| run(input));
