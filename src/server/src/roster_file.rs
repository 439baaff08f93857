//! The file beside a node's journal that has its [`Roster`].

use std::path::Path;

use quorate_roster::Roster;
use serde::{Deserialize, Serialize};

use crate::config::{self, ConfigError};

const FILE: &str = "members.json";

/// The content of the roster's file.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum File {
    Checked {
        /// The checksum of the roster as compact JSON.
        crc32: u32,
        roster: serde_json::Value,
    },
    /// The format of commit 42eea52e, which a node replaces when it starts.
    Unchecked(serde_json::Value),
}

pub(crate) fn load(data: &Path) -> Result<Roster, ConfigError> {
    let path = data.join(FILE);
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Ok(Roster::default());
    }
    parse(&config::read(&path)?).ok_or_else(|| {
        let mistake = "the file is damaged: replace it with that of another node, or delete it, \
                       and this node learns the later members from its peers";
        ConfigError::Content(path, mistake.into())
    })
}

pub(crate) fn store(roster: &Roster, data: &Path) -> Result<(), ConfigError> {
    config::replace(&data.join(FILE), &text(roster))
}

fn checksum(roster: &Roster) -> u32 {
    crc32fast::hash(&serde_json::to_vec(roster).expect("a roster has an encoding"))
}

fn parse(text: &str) -> Option<Roster> {
    match serde_json::from_str(text).ok()? {
        File::Checked { crc32, roster } => {
            let roster = serde_json::from_value(roster).ok()?;
            (checksum(&roster) == crc32).then_some(roster)
        }
        File::Unchecked(roster) => serde_json::from_value(roster).ok(),
    }
}

fn text(roster: &Roster) -> String {
    let file = serde_json::json!({ "crc32": checksum(roster), "roster": roster });
    format!("{file:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Peer;

    #[test]
    fn a_file_of_commit_59953e41_is_read() {
        let text = r#"{"crc32": 432642118, "roster": {
            "added": {"3": {"id": 3, "address": "127.148.216.1:21003",
                "clients": "127.148.216.1:21003",
                "key": "2127d3a467bd066726b760d1286872dfed404080a36de13602145d6c4b4d3857"}},
            "added_by": {"3": 16}, "retired": [1]}}"#;
        assert_eq!(parse(text).unwrap().retired, [1].into());
    }

    #[test]
    fn no_flipped_bit_changes_what_is_read() {
        let peer = Peer {
            id: 3,
            address: "127.0.0.1:7003".into(),
            clients: "127.0.0.1:6382".into(),
            key: "a".into(),
        };
        let roster = Roster {
            added: [(3, peer)].into(),
            added_by: [(3, 6)].into(),
            retired: [1].into(),
        };
        let bytes = text(&roster).into_bytes();
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = parse(&String::from_utf8_lossy(&damaged));
            assert!(read.is_none_or(|read| read == roster), "bit {bit}");
        }
        assert_eq!(parse(&text(&roster)), Some(roster));
    }
}
