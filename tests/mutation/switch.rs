//! The switches of the mutations. `cargo mutation-test` adds this file to its copy of the
//! protocols, followed by the constant `COUNT`.
//!
//! The environment variable `MUTANT` holds the number of the switch that is on, if any. Each switch
//! reports the first time that its position makes a difference. In a run without such a report, the
//! mutant would have done exactly what the correct protocol did.

extern crate std;

use core::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::io::Write as _;

const UNREAD: u8 = 0;
const OFF: u8 = 1;
const ON: u8 = 2;

static SWITCHES: [AtomicU8; COUNT] = [const { AtomicU8::new(UNREAD) }; COUNT];

/// True if this switch is on. Each call is assumed to make a difference.
#[inline]
pub fn is_on(number: usize) -> bool {
    match SWITCHES[number].load(Relaxed) {
        UNREAD => read(number),
        state => state == ON,
    }
}

/// One of two values that are both known. The switch is read only if they differ.
#[inline]
pub fn choose(number: usize, original: bool, mutated: bool) -> bool {
    if original != mutated && is_on(number) {
        mutated
    } else {
        original
    }
}

#[cold]
fn read(number: usize) -> bool {
    let is_on = std::env::var("MUTANT").is_ok_and(|chosen| chosen.parse() == Ok(number));
    SWITCHES[number].store(if is_on { ON } else { OFF }, Relaxed);
    // Not `eprintln!`, which the test harness would capture. The line is written at once,
    // and after a line break, since the program may be in the middle of a line of its own.
    let report = std::format!("\nswitch matters: {number}\n");
    let written = std::io::stderr().write_all(report.as_bytes());
    written.expect("the standard error is a pipe that is being read");
    is_on
}
