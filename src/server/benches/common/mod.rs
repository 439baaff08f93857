//! The parts that the benchmarks of the server share.

pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod redis;

use std::{io, thread};

/// Runs each client on a thread of its own. Returns their results, or the first error.
pub(crate) fn in_parallel<T: Send>(
    count: usize,
    client: impl Fn() -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(&client)).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("no client panics"))
            .collect()
    })
}

/// A key of 16 bytes.
pub(crate) fn key(number: u32) -> String {
    format!("key:{number:012}")
}

/// Random letters. They are new each time, since a write that changes nothing may cost less.
pub(crate) fn value(bytes: usize) -> String {
    let mut letters = vec![0; bytes];
    fastrand::fill(&mut letters);
    for letter in &mut letters {
        *letter = b'a' + *letter % 26;
    }
    String::from_utf8(letters).expect("letters are UTF-8")
}
