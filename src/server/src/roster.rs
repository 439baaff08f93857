//! The addresses and keys of the members that joined after `init`, and the ids that are retired.
//!
//! Raft's log says which ids are members, but not how to reach them. Nor could it: a node that was
//! down may have to accept a new leader's key before it can get that log. So the nodes
//! [gossip](gossip) their listings beside Raft's messages, and each stores them next to its
//! journal.
//!
//! What a node hears is only a hint. It *retires* a peer, and so revokes its key, only if its own
//! committed log shows that the peer is no member, and it accepts every member that its log has.
//!
//! The leader adds a learner only after a majority of the voters has reported its listing, and
//! `member add` creates the new node's journal only after that, once. A node keeps the first
//! listing of an id, so at most one key for an id ever gets a journal. It takes another listing
//! only from a peer that has heard a node with that key, which must therefore be the one.
//!
//! The limit: a node learns only from peers that it knows. If all of them were removed while it was
//! down, add a present member to the `[[peers]]` of its config file.

pub(crate) mod gossip;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::Membership;
use serde::{Deserialize, Serialize};

use crate::config::{self, ConfigError, Peer};

/// The name of the roster's file in the data directory.
const FILE: &str = "members.json";

/// The changes to the founders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// The later members.
    pub(crate) added: BTreeMap<u64, Peer>,
    /// For a later member, an index of the log after which it is never added. A log that ends
    /// before that index may lack the member only because it is behind.
    #[serde(default)]
    pub(crate) added_by: BTreeMap<u64, u64>,
    /// The ids that are never used again, by this node's own log.
    pub(crate) retired: BTreeSet<u64>,
}

/// A cluster as a node's config file or options describe it.
#[derive(Clone)]
pub(crate) struct Configured {
    pub(crate) node: u64,
    pub(crate) founders: u64,
    pub(crate) data: PathBuf,
    pub(crate) peers: Vec<Peer>,
}

/// The members by one node's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Logged {
    /// The latest membership.
    pub(crate) members: Membership,
    /// The commit index, if that membership is known to be committed.
    pub(crate) commit: Option<u64>,
}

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

impl Roster {
    /// Takes the hints of another node.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (&id, peer) in &other.added {
            self.added.entry(id).or_insert_with(|| peer.clone());
        }
        for (&id, &index) in &other.added_by {
            let known = self.added_by.entry(id).or_default();
            *known = index.max(*known);
        }
    }

    fn has_same_hints(&self, other: &Self) -> bool {
        (&self.added, &self.added_by) == (&other.added, &other.added_by)
    }

    /// Retires the ids that the log has removed, and no others.
    fn follow(&mut self, founders: u64, Logged { members, commit }: Logged) {
        let is_member = |id| members.everyone().contains(NodeId(id));
        self.retired.retain(|id| !is_member(*id));
        let Some(commit) = commit else { return };
        for NodeId(id) in members.everyone().iter().filter(|node| node.0 >= founders) {
            self.added_by.entry(id).or_insert(commit);
        }
        let later = self.added_by.iter().filter(|(_, index)| **index <= commit);
        let ever = (0..founders).chain(later.map(|(id, _)| *id));
        self.retired.extend(ever.filter(|id| !is_member(*id)));
    }

    /// The present nodes, by id. An entry in the config file overrides that in the roster.
    pub(crate) fn peers(&self, configured: &[Peer]) -> BTreeMap<u64, Peer> {
        let mut peers = self.added.clone();
        peers.extend(configured.iter().map(|peer| (peer.id, peer.clone())));
        peers.retain(|id, _| *id < 64 && !self.retired.contains(id));
        peers
    }

    fn checksum(&self) -> u32 {
        crc32fast::hash(&serde_json::to_vec(self).expect("a roster has an encoding"))
    }

    pub(crate) fn load(data: &Path) -> Result<Self, ConfigError> {
        let path = data.join(FILE);
        if path.try_exists().is_ok_and(|exists| !exists) {
            return Ok(Self::default());
        }
        Self::parse(&config::read(&path)?).ok_or_else(|| {
            let mistake = "the file is damaged: replace it with that of another node, or delete \
                           it, and this node learns the later members from its peers";
            ConfigError::Content(path, mistake.into())
        })
    }

    fn parse(text: &str) -> Option<Self> {
        match serde_json::from_str(text).ok()? {
            File::Checked { crc32, roster } => {
                let roster: Self = serde_json::from_value(roster).ok()?;
                (roster.checksum() == crc32).then_some(roster)
            }
            File::Unchecked(roster) => serde_json::from_value(roster).ok(),
        }
    }

    fn text(&self) -> String {
        let file = serde_json::json!({ "crc32": self.checksum(), "roster": self });
        format!("{file:#}\n")
    }

    pub(crate) fn store(&self, data: &Path) -> Result<(), ConfigError> {
        config::replace(&data.join(FILE), &self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(key: &str) -> Roster {
        let peer = Peer {
            id: 3,
            address: "127.0.0.1:7003".into(),
            clients: "127.0.0.1:6382".into(),
            key: key.into(),
        };
        Roster {
            added: [(3, peer)].into(),
            ..Roster::default()
        }
    }

    fn retired(roster: &mut Roster, voters: &[u64], commit: Option<u64>) -> Vec<u64> {
        let members = Membership::of(voters.iter().copied().map(NodeId).collect());
        roster.follow(3, Logged { members, commit });
        roster.retired.iter().copied().collect()
    }

    #[test]
    fn no_hint_retires_a_member_or_replaces_its_key() {
        let mut roster = listing("a");
        roster.merge(&Roster {
            added_by: [(1, 0), (3, 0)].into(),
            retired: [1, 3].into(),
            ..listing("b")
        });
        assert!(retired(&mut roster, &[0, 1, 2, 3], Some(9)).is_empty());
        assert_eq!(roster.added, listing("a").added);
    }

    #[test]
    fn only_a_committed_removal_retires() {
        let mut informed = listing("a");
        assert!(retired(&mut informed, &[0, 1, 2], Some(4)).is_empty());
        assert!(retired(&mut informed, &[0, 1, 2, 3], Some(5)).is_empty());
        assert!(retired(&mut informed, &[0, 2, 3], None).is_empty());
        assert_eq!(retired(&mut informed, &[0, 2, 3], Some(6)), [1]);
        assert_eq!(retired(&mut informed, &[0, 2], Some(7)), [1, 3]);

        // This node gets both the addition and the removal of n3 in one snapshot.
        let mut behind = Roster::default();
        behind.merge(&informed);
        assert!(retired(&mut behind, &[0, 1, 2], Some(4)).is_empty());
        assert_eq!(retired(&mut behind, &[0, 2], Some(7)), [1, 3]);
    }

    #[test]
    fn no_flipped_bit_changes_what_is_read() {
        let mut roster = listing("a");
        retired(&mut roster, &[0, 2, 3], Some(6));
        let text = roster.text().into_bytes();
        for bit in 0..8 * text.len() {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = Roster::parse(&String::from_utf8_lossy(&damaged));
            assert!(read.is_none_or(|read| read == roster), "bit {bit}");
        }
        assert_eq!(Roster::parse(&roster.text()), Some(roster));
    }
}
