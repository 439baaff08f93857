//! The parsers behind a node's client port.

use quorate_protocols::values::kv::Operation;
use quorate_server::{Words, resp};
use quorate_workspace_tests::fuzz::{Case, Outcome};

/// Small, so that inputs reach the limit.
const REQUEST_BYTES_MAX: usize = 256;

/// In these, `|` stands for CRLF.
const REQUESTS: [&str; 4] = [
    "*3|$3|SET|$3|key|$5|value|",
    "*2|$3|GET|$3|key|*0|",
    "*4|$4|CALL|$3|Put|$0||$2|ü|",
    "GET / HTTP/1.1|Host: here||",
];
const CALLS: [&str; 4] = [
    "CompareAndSwap n null 0",
    "Increment n -9223372036854775808",
    r#"Put {"key":"a","value":"b"}"#,
    r#"@json {"Get":{"key":"a"}}"#,
];

/// Two cases: the bytes of a connection, and the words of `CALL`.
pub(crate) fn cases() -> Vec<Case> {
    vec![
        case("requests", &REQUESTS, are_requests),
        case("calls", &CALLS, is_call),
    ]
}

fn case(name: &str, seeds: &[&str], is_valid: fn(&[u8]) -> bool) -> Case {
    let seeds = seeds.iter().map(|seed| seed.replace('|', "\r\n").into());
    Case {
        name: name.into(),
        seeds: seeds.collect(),
        is_sealed: false,
        run: Box::new(move |input| Outcome::accepted_if(is_valid(input))),
    }
}

fn are_requests(mut input: &[u8]) -> bool {
    loop {
        match resp::parse_request(input, REQUEST_BYTES_MAX) {
            Ok(Some(request)) => {
                let held: usize = request.words.iter().map(|word| word.len()).sum();
                assert!(held < request.length && request.length <= REQUEST_BYTES_MAX);
                input = &input[request.length..];
            }
            Ok(None) => {
                // A connection keeps an incomplete request in memory.
                assert!(input.len() < 2 * REQUEST_BYTES_MAX);
                return input.is_empty();
            }
            Err(_) => return false,
        }
    }
}

fn is_call(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let words: Vec<&str> = text.split(' ').collect();
    Words::new(&words).parse::<Operation>().is_ok()
}
