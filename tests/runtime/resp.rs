//! The Redis protocol: requests and replies.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_protocols::values::transaction::VALUE_BYTES_MAX;
use quorate_server::member::Value;
use quorate_server::ports::redis::resp::{
    LINE_BYTES_MAX, Malformed, Parser, Read, Version, reply, write_request,
};

/// The first request as text, and its length.
pub(crate) fn request(bytes: &[u8]) -> Read<Vec<String>> {
    let mut rest = bytes;
    let words = Parser::default().request(&mut rest)?.flatten();
    Ok(words.map(|words| {
        (
            words
                .iter()
                .map(|it| String::from_utf8_lossy(it).into())
                .collect(),
            bytes.len() - rest.len(),
        )
    }))
}

fn written(words: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_request(words, &mut bytes);
    bytes
}

#[test]
fn a_request_is_read_once_it_is_complete() {
    let words = ["SET", "colour", "gr\r\nün", ""];
    let bytes = written(&words);
    for end in 0..bytes.len() {
        assert_eq!(request(&bytes[..end]), Ok(None), "{end} bytes");
    }
    let followed = [bytes.as_slice(), b"*1\r\n"].concat();
    let words = words.map(String::from).into();
    assert_eq!(request(&followed), Ok(Some((words, bytes.len()))));
}

#[test]
fn a_line_is_a_request_too() {
    let words = vec!["GET".to_owned(), "key".to_owned()];
    assert_eq!(request(b"  GET  key\r\nrest"), Ok(Some((words, 12))));
    assert_eq!(request(b"\r\n"), Ok(Some((Vec::new(), 2))));
    assert_eq!(request(b"PING"), Ok(None));
}

#[test]
fn invalid_requests_are_refused_before_they_are_complete() {
    for (bytes, why) in [
        (b"*x\r\n".as_slice(), Malformed::Length),
        (b"*-2\r\n", Malformed::Length),
        (b"*1000000000\r\n", Malformed::Length),
        (b"*99999999999999999999\r\n", Malformed::Length),
        (b"*1111111111111111111111111111", Malformed::Length),
        (b"*1\n$1\r\n", Malformed::End),
        (b"*1\r\n*1\r\n*1\r\n", Malformed::Sign),
        (b"*1\r\n:1\r\n", Malformed::Sign),
        (b"*1\r\n$1000000000\r\n", Malformed::Length),
        (b"*1\r\n$-1\r\n", Malformed::Length),
        (b"*1\r\n$1\r\nabc", Malformed::End),
        (b"GET 'a\r\n", Malformed::Quotes),
        (b"GET 'a'b\r\n", Malformed::Quotes),
        (&[b'x'; LINE_BYTES_MAX], Malformed::TooLong),
    ] {
        let text = String::from_utf8_lossy(bytes);
        assert_eq!(request(bytes), Err(why), "{text}");
    }
}

#[test]
fn a_long_request_is_skipped_without_being_kept() {
    let word = "x".repeat(VALUE_BYTES_MAX + 1);
    let bytes = [
        written(&["a", &word, "b"]),
        written(&[&word[1..]; 3]),
        written(&["PING"]),
    ]
    .concat();
    let mut parser = Parser::default();
    let mut kept = Vec::new();
    let mut requests = Vec::new();
    for piece in bytes.chunks(999) {
        kept.extend(piece);
        let mut rest = &kept[..];
        requests.extend(std::iter::from_fn(|| parser.request(&mut rest).unwrap()));
        kept.drain(..kept.len() - rest.len());
        assert!(!requests.is_empty() || kept.is_empty());
    }
    assert_eq!(requests, [None, None, Some(vec!["PING".into()])]);
}

#[test]
fn a_deeply_nested_reply_is_refused() {
    assert_eq!(reply(&b"*1\r\n".repeat(10_000)), Err(Malformed::Nested));
    assert_eq!(reply(b"*2\r\n:1\r\n"), Ok(None));
    let pair = Value::Array(vec![Value::Nil, Value::Bulk("x".into())]);
    assert_eq!(reply(b"*2\r\n_\r\n$1\r\nx\r\n"), Ok(Some((pair, 14))));
}

fn values() -> impl Strategy<Value = Value> {
    let line = "[a-zA-Z ]{0,9}";
    let leaf = prop_oneof![
        line.prop_map(Value::Simple),
        line.prop_map(Value::Error),
        any::<i64>().prop_map(Value::Number),
        any::<String>().prop_map(Value::Bulk),
        Just(Value::Nil),
    ];
    leaf.prop_recursive(2, 12, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::Array),
            vec((inner.clone(), inner), 0..3).prop_map(Value::Map),
        ]
    })
}

proptest! {
    #[test]
    fn a_reply_is_read_once_it_is_complete(value in values()) {
        let mut bytes = Vec::new();
        value.write(Version::Three, &mut bytes);
        prop_assert_eq!(reply(&bytes), Ok(Some((value, bytes.len()))));
        for end in 0..bytes.len() {
            prop_assert_eq!(reply(&bytes[..end]), Ok(None));
        }
    }

    #[test]
    fn no_bytes_cause_a_panic(bytes in vec(prop_oneof![
        Just(b'*'),
        Just(b'$'),
        Just(b':'),
        Just(b'%'),
        Just(b'\r'),
        Just(b'\n'),
        Just(b'1'),
        any::<u8>(),
    ], 0..64)) {
        if let Ok(Some((_, taken))) = request(&bytes) {
            prop_assert!((1..=bytes.len()).contains(&taken));
        }
        if let Ok(Some((_, taken))) = reply(&bytes) {
            prop_assert!((1..=bytes.len()).contains(&taken));
        }
    }
}
