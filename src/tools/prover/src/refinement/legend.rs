//! Prints the values of a refinement violation as the diagram of the run prints them.
//!
//! An abstraction (a refinement mapping) encodes ballots, ids and keys as numbers, which occur in
//! no state or message. So while a step is explained for a trace, the functions that encode a value
//! record its `Debug` text in a *legend*. Until a step fails, a search only tests a flag.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;

thread_local! {
    /// Apart from the legend, since a variable without a destructor is cheaper to read.
    static IS_RECORDING: Cell<bool> = const { Cell::new(false) };
    static LEGEND: RefCell<Legend> = RefCell::default();
}

#[derive(Default)]
struct Legend {
    /// For each sort, by its name, the `Debug` texts of the values that have one.
    sorts: BTreeMap<&'static str, BTreeMap<u128, String>>,
    /// The `Debug` texts of hashed values. One table serves all sorts, since a hash depends only on
    /// its content.
    hashes: BTreeMap<u128, String>,
}

/// Notes that `value` stands for `original` in the sort with this name.
#[inline]
pub(super) fn note(sort: &'static str, value: u128, original: &dyn Debug) {
    if IS_RECORDING.get() {
        record(Some(sort), value, original);
    }
}

/// Notes that this sort's numbers are encodings, so that one without an original is not printed.
#[inline]
pub(super) fn note_sort(sort: &'static str) {
    if IS_RECORDING.get() {
        LEGEND.with_borrow_mut(|legend| _ = legend.sorts.entry(sort).or_default());
    }
}

/// Notes that `hash` stands for `original`, in any sort.
#[inline]
pub(super) fn note_hash(hash: u128, original: &dyn Debug) {
    if IS_RECORDING.get() {
        record(None, hash, original);
    }
}

#[cold]
fn record(sort: Option<&'static str>, value: u128, original: &dyn Debug) {
    let text = format!("{original:?}");
    LEGEND.with_borrow_mut(|legend| {
        let texts = match sort {
            Some(sort) => legend.sorts.entry(sort).or_default(),
            None => &mut legend.hashes,
        };
        texts.entry(value).or_insert(text);
    });
}

/// Keeps a legend on this thread while `explain` runs.
pub(super) fn recording<T>(explain: impl FnOnce() -> T) -> T {
    /// Ends the recording even if the abstraction panics.
    struct Recording;

    impl Drop for Recording {
        fn drop(&mut self) {
            IS_RECORDING.set(false);
            LEGEND.take();
        }
    }

    IS_RECORDING.set(true);
    let _recording = Recording;
    explain()
}

/// The meaning of a value, according to the legend.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// The value encodes this one, which is in the notation of the diagram.
    Original(String),
    /// The value is an encoding of nothing that the step shows.
    Auxiliary,
    /// The value stands for itself, or no legend is kept.
    Literal,
}

/// Looks up a value of the sort with this name.
pub(super) fn look_up(sort: &str, value: u128, is_hash: bool) -> Entry {
    if !IS_RECORDING.get() {
        return Entry::Literal;
    }
    LEGEND.with_borrow(|legend| {
        let of_sort = legend.sorts.get(sort);
        let text = of_sort.and_then(|texts| texts.get(&value));
        match text.or_else(|| legend.hashes.get(&value)) {
            Some(text) => Entry::Original(quorate_drawing::compact(text)),
            // The guards themselves write 0 for the least value of a sort.
            None if is_hash || of_sort.is_some() && value != 0 => Entry::Auxiliary,
            None => Entry::Literal,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{auxiliary, encoded, hashed, pair};

    fn original(text: &str) -> Entry {
        Entry::Original(text.to_owned())
    }

    #[test]
    fn equal_numbers_of_different_sorts_keep_their_own_originals() {
        recording(|| {
            encoded("ballot", 1, "first");
            encoded("request", 1, &Some(7));
            assert_eq!(look_up("ballot", 1, false), original("first"));
            assert_eq!(look_up("request", 1, false), original("7"));
            assert_eq!(look_up("term", 1, false), Entry::Literal);
            assert_eq!(look_up("key", hashed("x"), true), original("x"));
        });
    }

    #[test]
    fn a_value_without_an_original_is_left_out_unless_it_is_zero() {
        recording(|| {
            let bound = auxiliary("request", pair(2, 0));
            assert_eq!(look_up("request", bound, false), Entry::Auxiliary);
            assert_eq!(look_up("request", 0, false), Entry::Literal);
        });
    }

    #[test]
    fn nothing_is_formatted_or_kept_outside_a_recording() {
        struct Unprintable;

        impl Debug for Unprintable {
            fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                panic!("a search formats no value")
            }
        }

        recording(|| encoded("ballot", 1, "first"));
        encoded("ballot", 1, &Unprintable);
        assert_eq!(recording(|| look_up("ballot", 1, false)), Entry::Literal);
    }
}
