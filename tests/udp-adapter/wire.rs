//! The frame of a plain datagram, and the compression of messages.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorate_machine::NodeId;
use quorate_protocols::storage::register::{
    KEY_BYTES_MAX, Message, Operation, Tag, VALUE_BYTES_MAX, Version,
};
use quorate_runtime::net::{DATAGRAM_BYTES_MAX, FRAME_BYTES, Form, Refusal, Unsendable, Wire};

use crate::network::{identity, text};
use crate::plain::Plain as _;

const RECEIVER: NodeId = NodeId(1);
/// The length up to which messages are never compressed, and the length up to which they may be
/// compressed, in bytes.
const PLAIN_BYTES_MAX: usize = 256;
const EXPANDED_BYTES_MAX: usize = 4096;

fn version(number: u64, writer: u64, value: &str) -> Version {
    let writer = Some(NodeId(writer));
    Version {
        tag: Tag { number, writer },
        value: Some(value.into()),
    }
}

/// The codecs of a client and of a member.
fn wires() -> (Wire, Wire) {
    (Wire::new(&identity(70_000)), Wire::new(&identity(1)))
}

fn sealed(message: &Message) -> Vec<u8> {
    wires().0.seal(RECEIVER, message).unwrap()
}

/// Changes a datagram, and corrects its checksum.
fn resealed(datagram: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut changed = datagram[..datagram.len().saturating_sub(4)].to_vec();
    change(&mut changed);
    changed.extend(crc32fast::hash(&changed).to_le_bytes());
    changed
}

/// A message of each type.
fn examples() -> [Message; 4] {
    let operation = Operation {
        incarnation: 1,
        number: 300,
    };
    let key = || "colour".into();
    [
        Message::Query {
            operation,
            key: key(),
        },
        Message::Answer {
            operation,
            version: version(5, 70_000, "green"),
        },
        Message::Store {
            operation,
            key: key(),
            version: version(6, 70_000, "blue"),
        },
        Message::Stored { operation },
    ]
}

#[test]
fn a_datagram_decodes_to_its_message() {
    for message in examples() {
        let opened = wires().1.open::<Message>(&sealed(&message));
        assert_eq!(opened, Ok((NodeId(70_000), message)));
    }
}

/// Nodes of different versions cannot communicate if these bytes change: raise the protocol's
/// version too.
#[test]
fn the_encoding_is_stable() {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let frame = "7172746d 0401 0700000000000000 01020304 7011010000000000 0100000000000000";
    let frame = frame.replace(' ', "");
    let expected = [
        "0001ac0206636f6c6f7572",
        "0101ac020501f0a2040105677265656e",
        "0201ac0206636f6c6f75720601f0a2040104626c7565",
        "0301ac02",
    ];
    for (message, expected) in examples().iter().zip(expected) {
        let datagram = sealed(message);
        let (framed, checksum) = datagram.split_at(datagram.len() - 4);
        assert_eq!(hex(framed), format!("{frame}{expected}"));
        assert_eq!(checksum, crc32fast::hash(framed).to_le_bytes());
    }
    // One datagram is compared in full, which pins the checksum as well.
    let whole = hex(&sealed(&examples()[3]));
    assert_eq!(whole, format!("{frame}0301ac02f698f05a"));
}

#[test]
fn the_longest_message_of_the_register_fits_a_datagram() {
    let longest = Message::Store {
        operation: Operation {
            incarnation: u64::MAX,
            number: u64::MAX,
        },
        key: "k".repeat(KEY_BYTES_MAX),
        version: version(u64::MAX, u64::MAX, &"v".repeat(VALUE_BYTES_MAX)),
    };
    // The margin is for the packets of a session, whose overhead differs.
    assert!(sealed(&longest).len() + 24 <= DATAGRAM_BYTES_MAX);
}

#[test]
fn a_message_longer_than_a_datagram_is_not_sent() {
    let (client, member) = wires();
    // The length takes two bytes. Random text does not compress.
    let fits = text(1, DATAGRAM_BYTES_MAX - FRAME_BYTES - 2);
    let datagram = client.seal(RECEIVER, &fits).unwrap();
    assert_eq!(datagram.len(), DATAGRAM_BYTES_MAX);
    let opened = member.open::<String>(&datagram);
    assert_eq!(opened, Ok((NodeId(70_000), fits.clone())));
    let longer = fits + "x";
    assert_eq!(client.seal(RECEIVER, &longer), Err(Unsendable::TooLong));
}

#[test]
fn each_invalid_datagram_is_refused_for_its_reason() {
    let (_, member) = wires();
    let valid = sealed(&Message::Store {
        operation: Operation {
            incarnation: 1,
            number: 1,
        },
        key: "key".into(),
        version: version(2, 70_000, "value"),
    });
    let set = |at: usize, byte: u8| resealed(&valid, |bytes| bytes[at] = byte);
    let mut flipped = valid.clone();
    flipped[40] ^= 1;
    // The incarnation, 1, as two bytes. postcard alone accepts it.
    let overlong = resealed(&valid, |bytes| drop(bytes.splice(35..36, [0x81, 0])));
    for (refusal, datagram) in [
        (Refusal::TooShort, vec![]),
        (Refusal::TooShort, valid[..FRAME_BYTES - 1].to_vec()),
        (Refusal::TooLong, vec![0; DATAGRAM_BYTES_MAX + 1]),
        (Refusal::WrongMagic, vec![0; 100]),
        (Refusal::WrongVersion, set(4, 3)),
        (Refusal::WrongVersion, set(5, 4)),
        (Refusal::TooShort, set(5, 3)),    // Claims several messages.
        (Refusal::Undecodable, set(5, 2)), // Claims to be compressed.
        (Refusal::Damaged, flipped),
        (Refusal::Damaged, valid[..valid.len() - 1].to_vec()),
        (Refusal::Damaged, [&valid[..], &[0]].concat()),
        (Refusal::WrongCluster, set(6, 8)),
        (Refusal::WrongParameters, set(14, 9)),
        (Refusal::NotForUs, set(26, 2)),
        (Refusal::Undecodable, set(34, 99)),
        (Refusal::Undecodable, set(37, 0xff)), // A key longer than the datagram.
        (Refusal::Trailing, resealed(&valid, |bytes| bytes.push(0))),
        (Refusal::NotCanonical, overlong),
    ] {
        let opened = member.open::<Message>(&datagram);
        assert_eq!(opened, Err(refusal), "{datagram:?}");
    }
}

/// Datagrams: random, mutated, cut, extended, and with a valid checksum all the same.
#[test]
fn hostile_datagrams_are_refused_and_never_panic() {
    let (_, member) = wires();
    let mut rng = Rng::with_seed(1);
    let valid = examples().map(|message| sealed(&message));
    let mut outcomes: BTreeMap<Result<(), Refusal>, u32> = BTreeMap::new();
    for number in 0..200_000 {
        let mut datagram = valid[rng.usize(..4)].clone();
        match number % 5 {
            0 => datagram = random_bytes(&mut rng),
            1 => datagram.truncate(rng.usize(..datagram.len())),
            2 => datagram.extend(random_bytes(&mut rng)),
            3 => mutate(&mut rng, &mut datagram),
            _ => datagram = resealed(&datagram, |bytes| mutate(&mut rng, bytes)),
        }
        let opened = member.open::<Message>(&datagram);
        if let Ok((sender, message)) = &opened {
            // Only the canonical encoding of a message is accepted.
            let again = Wire::new(&identity(sender.0)).seal(RECEIVER, message);
            assert_eq!(again.as_ref(), Ok(&datagram));
        }
        *outcomes.entry(opened.map(drop)).or_default() += 1;
    }
    // Every reason of the codec occurred. The others belong to the transport and to sessions.
    let elsewhere = [
        Refusal::UnknownSender,
        Refusal::Duplicate,
        Refusal::Unprotected,
        Refusal::Protected,
        Refusal::NoSession,
        Refusal::Forged,
        Refusal::WrongKey,
        Refusal::TooMany,
        Refusal::NotAdmitted,
    ];
    for refusal in Refusal::ALL.iter().filter(|it| !elsewhere.contains(it)) {
        let is_found = outcomes.contains_key(&Err(*refusal));
        assert!(is_found, "{refusal}: {outcomes:?}");
    }
    assert!(outcomes.contains_key(&Ok(())), "{outcomes:?}");
}

#[test]
fn only_messages_of_middling_length_that_shrink_are_compressed() {
    let (client, member) = wires();
    let is_compressed = |message: String| {
        let datagram = client.seal(RECEIVER, &message)?;
        assert_eq!(member.open(&datagram), Ok((NodeId(70_000), message)));
        Ok(datagram[5] == Form::Compressed as u8)
    };
    // The length of each text takes two bytes.
    assert_eq!(is_compressed(text(1, 900)), Ok(false));
    assert_eq!(is_compressed("a".repeat(PLAIN_BYTES_MAX - 2)), Ok(false));
    assert_eq!(is_compressed("a".repeat(PLAIN_BYTES_MAX - 1)), Ok(true));
    assert_eq!(is_compressed("a".repeat(EXPANDED_BYTES_MAX - 2)), Ok(true));
    let longer = "a".repeat(EXPANDED_BYTES_MAX - 1);
    assert_eq!(is_compressed(longer), Err(Unsendable::TooLong));
    let lines = (0..100).map(|number| format!("user:{number:04} visited /index.html"));
    assert_eq!(is_compressed(lines.collect::<Vec<_>>().concat()), Ok(true));
}

#[test]
fn expansion_is_bounded() {
    let (client, member) = wires();
    let open =
        |block: &[u8]| member.open::<String>(&client.frame(Form::Compressed, RECEIVER, block));
    let block = |length: usize| {
        let encoded = postcard::to_stdvec(&"a".repeat(length - 2)).unwrap();
        let mut block = vec![0; lz4_flex::block::get_maximum_output_size(encoded.len())];
        let length = lz4_flex::block::compress_into(&encoded, &mut block).unwrap();
        block[..length].to_vec()
    };
    assert_eq!(open(&block(65_536)), Err(Refusal::TooLong));
    assert_eq!(open(&block(EXPANDED_BYTES_MAX + 1)), Err(Refusal::TooLong));
    assert_eq!(open(&block(PLAIN_BYTES_MAX)), Err(Refusal::NotCanonical));
    let mut rng = Rng::with_seed(1);
    let valid = block(EXPANDED_BYTES_MAX);
    assert!(open(&valid).is_ok());
    for _ in 0..5000 {
        if let Ok((_, message)) = open(&mutated(&mut rng, &valid)) {
            assert!(message.len() < EXPANDED_BYTES_MAX);
        }
    }
}

/// A copy of the bytes that is truncated, extended, or changed anywhere or in its header.
pub(crate) fn mutated(rng: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    match rng.u8(..4) {
        0 => changed.truncate(rng.usize(..bytes.len())),
        1 => changed.extend(random_bytes(rng)),
        2 => mutate(rng, &mut changed[..bytes.len().min(28)]),
        _ => mutate(rng, &mut changed),
    }
    changed
}

fn random_bytes(rng: &mut Rng) -> Vec<u8> {
    let mut bytes = vec![0; rng.usize(..1300)];
    rng.fill(&mut bytes);
    bytes
}

fn mutate(rng: &mut Rng, bytes: &mut [u8]) {
    for _ in 0..rng.usize(1..4) {
        bytes[rng.usize(..bytes.len())] = rng.u8(..);
    }
}
