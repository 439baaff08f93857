//! The switches of all mutations. `cargo adequacy mutants` adds this file to its copy of the
//! protocols, followed by the constant `COUNT`.

extern crate std;

use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

const UNREAD: u8 = 0;
const OFF: u8 = 1;
const ON: u8 = 2;

static SWITCHES: [AtomicU8; COUNT] = [const { AtomicU8::new(UNREAD) }; COUNT];

/// True if the environment variable `MUTANT` is this number. The first call for each number prints
/// it, which tells the caller the mutations that a world reaches.
pub fn is_on(number: usize) -> bool {
    match SWITCHES[number].load(Relaxed) {
        UNREAD => read(number),
        state => state == ON,
    }
}

#[cold]
fn read(number: usize) -> bool {
    let is_on = std::env::var("MUTANT").is_ok_and(|chosen| chosen.parse() == Ok(number));
    SWITCHES[number].store(if is_on { ON } else { OFF }, Relaxed);
    std::println!("reached {number}");
    is_on
}
