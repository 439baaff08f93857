//! Bytes that no honest member writes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::encoding::{decode, encode, encode_unchecked};
use quorate_machine::{NodeId, NodeSet, Signature, Signed, state};

use crate::assert_refused;

state! {
    enum Chain { End, Link(Box<Chain>) }
    struct Nest(Vec<Nest>);
    struct Endless(Option<Box<Endless>>);
    #[serde(untagged)] enum Buffered { List(Vec<Buffered>), Number(u8) }
    struct Sum { sum: u8 }
}

#[test]
fn deep_values_are_refused() {
    let chain = |length| (0..length).fold(Chain::End, |inner, _| Chain::Link(inner.into()));
    assert_eq!(decode(&encode(&chain(200)).unwrap()), Ok(chain(200)));
    assert!(encode(&chain(300)).is_err());
    assert!(decode::<Chain>(&encode_unchecked(&chain(300))).is_err());
    assert!(decode::<Chain>(&b"\x81\xa4Link".repeat(1_000_000)).is_err());
    assert!(decode::<Nest>(&vec![0x91; 1_000_000]).is_err());
    assert!(decode::<Buffered>(&vec![0x91; 1_000_000]).is_err());
    assert!(decode::<Endless>(&[1]).is_err());
}

#[test]
fn a_loss_is_found_at_any_depth() {
    state! {
        enum Old { Leaf(Vec<u8>), Node(Vec<Old>) }
        enum New { Leaf(BTreeSet<u8>), Node(Vec<New>) }
    }
    let nested = (0..120).fold(Old::Leaf(vec![1, 1]), |inner, _| Old::Node(vec![inner]));
    assert_refused::<New>(&nested, "Node.#0.Leaf");
}

#[test]
fn a_claimed_length_is_not_trusted() {
    let billions = [0xdd, 0xff, 0xff, 0xff, 0xff];
    assert!(decode::<Nest>(&billions.repeat(200)).is_err());
    assert!(decode::<Vec<()>>(&billions).is_err());
    assert!(decode::<String>(&[0xdb, 0xff, 0xff, 0xff, 0xff, b'a']).is_err());
}

#[test]
fn trailing_bytes_and_duplicate_keys_are_refused() {
    assert_eq!(decode(b"\x81\xa3sum\x01"), Ok(Sum { sum: 1 }));
    assert!(decode::<Sum>(b"\x81\xa3sum\x01\xc0").is_err());
    assert!(decode::<Sum>(b"\x82\xa3sum\x01\xa3sum\x01").is_err());
    // serde would take these for the first field and the first variant.
    assert!(decode::<Sum>(b"\x81\x00\x01").is_err());
    assert!(decode::<Chain>(b"\x00").is_err());

    type Table = BTreeMap<u8, Option<u8>>;
    let table = Table::from([(1, None), (2, Some(5))]);
    assert_eq!(decode(b"\xc1\x82\x02\x05\x01\xc0"), Ok(table));
    assert!(decode::<Table>(b"\xc1\x82\x01\x04\x01\x05").is_err());
    assert!(decode::<Table>(b"\xc1\x82\x01\xc0\x01\x05").is_err());
}

#[test]
fn a_node_that_no_set_can_hold_is_refused() {
    assert_refused::<NodeSet>(&BTreeSet::from([NodeId(1), NodeId(64)]), "no place");
}

#[test]
fn no_change_of_one_byte_panics_and_no_prefix_is_a_value() {
    type All = (Signed<Sum>, BTreeMap<(i128, char), Chain>, Buffered);
    let signed = Signed {
        by: NodeId(300),
        value: Sum { sum: 200 },
        signature: Signature(vec![0xff; 4]),
    };
    let map = [((i128::MIN, 'é'), Chain::Link(Chain::End.into()))].into();
    let all: All = (signed, map, Buffered::List(vec![Buffered::Number(1)]));
    let bytes = encode(&all).unwrap();
    for position in 0..bytes.len() {
        assert!(decode::<All>(&bytes[..position]).is_err());
        for byte in 0..=u8::MAX {
            let mut changed = bytes.clone();
            changed[position] = byte;
            _ = decode::<All>(&changed);
        }
    }
}
