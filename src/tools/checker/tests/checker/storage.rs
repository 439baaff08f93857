//! The storage of the engine: sets of fingerprints, state vectors on disk, and names of variants.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::tooling::{Level, Table};
use quorate_checker::value::fingerprint;
use quorate_checker::value::variant;

proptest! {
    #[test]
    fn a_table_is_a_set_of_72_bits(
        batches in vec(
            vec((0..3_u128, prop_oneof![1_u64.., 1..40_u64, u64::MAX - 40..]), 0..400),
            0..10,
        ),
    ) {
        let table = Table::default();
        let mut model = BTreeSet::new();
        for batch in batches {
            let keys: Vec<u128> =
                batch.iter().map(|(high, low)| high << 70 | u128::from(*low)).collect();
            let new: Vec<usize> = (0..keys.len()).filter(|at| model.insert(keys[*at])).collect();
            prop_assert_eq!(table.insert(&keys), new);
        }
    }

    #[test]
    fn states_come_back_from_memory_and_disk_in_order(
        vectors in vec(vec(any::<u32>(), 0..9), 0..300), shift in 0..32_u32, room in 0..2_000_usize,
    ) {
        let vectors: Vec<Vec<u32>> =
            vectors.iter().map(|all| all.iter().map(|n| n >> shift).collect()).collect();
        let mut level = Level::new(room);
        let mut back = Vec::new();
        vectors.iter().for_each(|vector| level.push(vector));
        level.seal();
        for chunk in level.chunks() {
            back.extend(chunk.expect("a temporary file").vectors().map(<[u32]>::to_vec));
        }
        prop_assert_eq!((level.states(), back), (vectors.len(), vectors));
    }
}

#[test]
fn each_fingerprint_is_new_to_one_thread_alone_and_takes_less_than_14_bytes() {
    let table = Table::default();
    let hash = |number: u64| u128::from(fingerprint(&number));
    let keys: Vec<u128> = (0..2_000_000)
        .map(|at| hash(at) << 64 | hash(!at))
        .collect();
    let add = || {
        keys.chunks(1_000)
            .map(|batch| table.insert(batch).len())
            .sum::<usize>()
    };
    let added = std::thread::scope(|scope| {
        [(); 3]
            .map(|()| scope.spawn(add))
            .map(|thread| thread.join().expect("no thread panics"))
    });
    assert_eq!(added.iter().sum::<usize>(), keys.len());
    assert!(table.bytes() < 14 * keys.len());
}

#[derive(Debug)]
#[expect(dead_code, reason = "it is printed")]
enum Outer {
    Plain,
    Inner(Inner),
    Number(u8),
    Named { inner: Inner },
}

#[derive(Debug)]
#[expect(dead_code, reason = "it is printed")]
enum Inner {
    Deep { with: u8 },
}

#[test]
fn variants_have_the_names_of_their_debug_output() {
    let inner = || Inner::Deep { with: 1 };
    assert_eq!(variant(&Outer::Plain), "Plain");
    assert_eq!(variant(&Outer::Inner(inner())), "Inner Deep");
    assert_eq!(variant(&Outer::Number(3)), "Number");
    assert_eq!(variant(&Outer::Named { inner: inner() }), "Named");
    assert_eq!(variant(&()), "");
    assert_eq!(variant(&7_u8), "");
    assert_eq!(variant(&(Outer::Plain, 7)), "");
}
