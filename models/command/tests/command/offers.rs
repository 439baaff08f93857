//! The client requests that the playgrounds offer.

use std::collections::BTreeSet;

use serde_json::Value;

use super::server::{Server, items, protocols, replay};

const READS: [&str; 2] = ["Get", "Read"];
const WRITES: [&str; 5] = ["Put", "Set", "Write", "Update", "Begin"];
/// The number of protocols whose requests name a key.
const WITH_KEYS: usize = 16;

/// The text of each request of a new client, with the word for that move in an address.
fn requests(offer: &Value) -> Vec<(&str, &str)> {
    let actions = items(&offer["actions"]).iter();
    let calls = actions.filter(|action| action["kind"] == "new_call");
    calls
        .filter_map(|call| call["text"].as_str().zip(call["key"].as_str()))
        .collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric())
}

/// The keys of the requests that have a wanted word. A key is the first lone small letter.
fn keys(offer: &Value, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let is_key = |word: &&str| matches!(word.as_bytes(), [b'a'..=b'z']);
    let texts = requests(offer).into_iter().map(|(text, _)| text);
    texts
        .filter(|text| words(text).any(&is_wanted))
        .filter_map(|text| words(text).find(is_key).map(str::to_owned))
        .collect()
}

/// The choices depend on the id of the next request, so they are also checked after two requests.
#[test]
fn each_key_that_a_request_names_can_be_written_and_read() {
    let mut with_keys = BTreeSet::new();
    // The letters in the requests of `merkle` are values.
    for protocol in protocols().filter(|protocol| *protocol != "merkle") {
        let server = Server::start(protocol);
        let first = &server.first;
        let mut offer = server.ask(&format!("{first}/.offer/"));
        let mut moves = String::new();
        for _ in 0..3 {
            let named = keys(&offer, |_| true);
            if named.is_empty() {
                break;
            }
            with_keys.insert(protocol);
            let written = keys(&offer, |word| WRITES.contains(&word));
            assert_eq!(written, named, "{protocol}: the written keys");
            let read = keys(&offer, |word| READS.contains(&word));
            assert_eq!(read, named, "{protocol}: the read keys");

            let (_, key) = requests(&offer)[0];
            let mut answer = server.ask(&format!("{first}/.step/?moves={moves}{key}"));
            moves += answer["move"].as_str().unwrap();
            moves.push('.');
            offer = answer["offer"].take();
        }
    }
    assert_eq!(with_keys.len(), WITH_KEYS, "{with_keys:?}");
}

#[test]
fn the_key_of_a_transaction_can_be_vetoed() {
    for protocol in ["two_phase_commit", "paxos_commit"] {
        let server = Server::start(protocol);
        let offer = server.ask(&format!("{}/.offer/", server.first));
        for verb in ["Begin", "Veto", "Allow"] {
            let named = Vec::from_iter(keys(&offer, |word| word == verb));
            assert_eq!(named, ["x"], "{protocol}: {verb}");
        }
    }
}

#[test]
fn a_saved_run_may_make_a_random_call_that_the_menu_does_not_list() {
    let server = Server::start("two_phase_commit");
    let first = &server.first;
    let offer = server.ask(&format!("{first}/.offer/"));
    let mut all = requests(&offer).into_iter();
    let (_, key) = all.find(|(text, _)| *text == "Veto(x)").unwrap();
    let answer = server.ask(&format!("{first}/.step/?moves={key}"));
    let made = answer["move"].as_str().unwrap();
    let saved = server.try_ask(&format!("{first}/.save/?moves={made}."));
    let saved = saved.unwrap().replace("\"x\"", "\"z\"");
    assert!(saved.contains("key: \"z\""), "{saved}");

    let (status, verdict) = replay(&saved.into());
    assert_eq!(status, Some(0), "{verdict}");
    assert!(!verdict.contains("not possible"), "{verdict}");
}
