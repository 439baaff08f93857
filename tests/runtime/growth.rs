//! The bytes that a write adds to the journals do not grow with the data of a cluster. The
//! benchmark `growth` measures the time too, at much larger sizes.

#[path = "../benches/growth/stores.rs"]
#[expect(
    dead_code,
    reason = "the sizes and the numbers of clients are for the benchmark"
)]
mod stores;

use std::ops::Range;

use quorate_server::member::Value;

use crate::members::{AGREED, Members, eventually};
use stores::{STORES, Store};

/// Makes a write of each key, and returns the median of the bytes that one adds to the journal of
/// the member that takes it. The median leaves out the writes that an election has disturbed.
fn bytes_per_write(members: &Members, store: &Store, keys: Range<u32>) -> u64 {
    let journal_bytes = |id| members.info(id, "journal_bytes").parse::<u64>().unwrap();
    let mut serving = 0;
    let mut lengths = Vec::new();
    for key in keys {
        eventually(store.name, || {
            // In these two, only n0 stores anything, and the others pass each write on to it.
            let holder = match store.name {
                "cache" | "log" => 0,
                _ => serving,
            };
            let before = journal_bytes(holder);
            let words = store.write(key);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            if let Err(_) | Ok(Value::Error(_)) = members.connect(serving).ask(&words) {
                serving = (serving + 1) % store.member_count;
                return false;
            }
            lengths.push(journal_bytes(holder).saturating_sub(before));
            true
        });
    }
    lengths.sort_unstable();
    lengths[lengths.len() / 2]
}

#[test]
fn a_write_adds_at_most_twice_as_much_to_a_journal_with_ten_times_the_data() {
    for store in STORES.iter().filter(|it| !it.is_own()) {
        let name = store.name;
        let protocol = if name == "agreed" { AGREED } else { name };
        let members = Members::start(protocol, store.member_count, "");
        let early = bytes_per_write(&members, store, 0..11);
        bytes_per_write(&members, store, 11..50);
        let late = bytes_per_write(&members, store, 50..61);
        assert!(late <= 2 * early, "{name}: {early} bytes, and later {late}");
        assert!(late > 0 || name == "vsr", "{name} has stored nothing");
    }
}
