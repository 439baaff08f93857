//! The places of keyed trees. The tests of `sync` compare whole trees.

use quorate_protocols::values::merkle::keyed::{KeyedTree, Place, Shape};
use quorate_protocols::values::merkle::{Hasher as _, Sha256};

const SHAPE: Shape = Shape {
    fan_bits: 4,
    bucket_max: 3,
};

/// Replicas rely on this test before they compute with a place from a message.
#[test]
fn a_place_is_valid_if_its_prefix_fits_its_depth_and_its_depth_fits_a_position() {
    let is_valid = |depth, prefix| Place { depth, prefix }.is_in(SHAPE);
    assert!(is_valid(0, 0) && is_valid(1, 15) && is_valid(16, u64::MAX));
    assert!(!is_valid(0, 1) && !is_valid(1, 16) && !is_valid(17, 0));
}

#[test]
fn a_place_has_children_only_if_its_keys_do_not_fit_in_a_bucket() {
    for count in 0..=SHAPE.bucket_max + 1 {
        let entries = (0..count).map(|key| (key.to_string(), Sha256.leaf(&key.to_be_bytes())));
        let tree = KeyedTree::of(&Sha256, SHAPE, entries);
        assert_eq!(tree.branches(SHAPE, Place::ROOT), count > SHAPE.bucket_max);
    }
}
