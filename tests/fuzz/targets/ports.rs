//! The parsers behind a member's two TCP ports.

use std::fs;
use std::path::Path;

use quorate_server::ports::{admin, redis::resp};

use super::{Case, Outcome};

/// The parser of Redis requests. An input is accepted if it consists of whole requests.
pub(crate) fn client(corpus: &Path) -> Vec<Case> {
    let is_valid = |mut input: &[u8]| {
        let mut parser = resp::Parser::default();
        let mut left = input.len();
        while let Ok(Some(words)) = parser.request(&mut input) {
            // A request never holds more bytes than the client has sent for it.
            let held: usize = words.iter().flatten().map(|word| word.len()).sum();
            assert!(held < left - input.len());
            left = input.len();
        }
        left == 0
    };
    vec![case(corpus, "client", is_valid)]
}

/// The router of the admin port. An input is accepted if it asks for the metrics.
pub(crate) fn admin(corpus: &Path) -> Vec<Case> {
    let is_valid = |input: &[u8]| admin::route(input) == Some(admin::Route::Metrics);
    vec![case(corpus, "admin", is_valid)]
}

/// The case whose seeds are the lines of `NAME.txt`, in which `|` stands for CRLF.
fn case(corpus: &Path, name: &str, is_valid: fn(&[u8]) -> bool) -> Case {
    let text = fs::read_to_string(corpus.join(format!("{name}.txt"))).unwrap();
    let seeds = text.lines().map(|line| line.replace('|', "\r\n").into());
    Case {
        name: name.into(),
        seeds: seeds.collect(),
        is_sealed: false,
        run: Box::new(move |input| Outcome::accepted_if(is_valid(input))),
    }
}
