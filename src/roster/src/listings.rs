//! The addresses and keys of the members that joined after `init`, and the ids that are retired.
//!
//! Raft's log says which ids are members, but not how to reach them. Nor could it: a node that was
//! down may have to accept a new leader's key before it can get that log. So the nodes
//! gossip their listings beside Raft's messages, and each stores them next to its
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

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::{NodeId, state};

use crate::{Event, Link, Logged, Message, Node};

state! {
    /// One node of the cluster. A host name in its `address` is looked up again and again.
    #[serde(deny_unknown_fields)]
    pub struct Peer {
        /// The node's id.
        pub id: u64,
        /// The UDP address at which other nodes reach it, as `HOST:PORT`.
        pub address: String,
        /// The TCP address of its client port, as `HOST:PORT`. It is empty if the node has none.
        pub clients: String,
        /// Its public key, in hexadecimal.
        pub key: String,
    }

    /// The changes to the founders.
    #[derive(Default)]
    pub struct Roster {
        /// The later members.
        pub added: BTreeMap<u64, Peer>,
        /// For a later member, an index of the log after which it is never added. A log that ends
        /// before that index may lack the member only because it is behind.
        #[serde(default)]
        pub added_by: BTreeMap<u64, u64>,
        /// The ids that are never used again, by this node's own log.
        pub retired: BTreeSet<u64>,
    }

    /// The part of a [`Roster`] that a peer is told.
    pub struct Hints {
        pub added: BTreeMap<u64, Peer>,
        pub added_by: BTreeMap<u64, u64>,
        /// The listings whose keys the sender has seen in use.
        pub proved: Vec<u64>,
    }
}

impl Roster {
    /// Takes the hints of another node.
    pub fn merge(&mut self, added: &BTreeMap<u64, Peer>, added_by: &BTreeMap<u64, u64>) {
        for (&id, peer) in added {
            self.added.entry(id).or_insert_with(|| peer.clone());
        }
        for (&id, &index) in added_by {
            let known = self.added_by.entry(id).or_default();
            *known = index.max(*known);
        }
    }

    /// Retires the ids that the log has removed, and no others.
    pub fn follow(&mut self, founders: u64, logged: Logged) {
        let everyone = logged.members.everyone();
        let is_member = |id| everyone.contains(NodeId(id));
        self.retired.retain(|id| !is_member(*id));
        let Some(commit) = logged.commit else { return };
        for NodeId(id) in everyone.iter().filter(|node| node.0 >= founders) {
            self.added_by.entry(id).or_insert(commit);
        }
        let later = self.added_by.iter().filter(|(_, index)| **index <= commit);
        let ever = (0..founders).chain(later.map(|(id, _)| *id));
        self.retired.extend(ever.filter(|id| !is_member(*id)));
    }

    /// The present nodes, by id. An entry in the config file overrides that in the roster.
    pub fn peers(&self, configured: &[Peer]) -> BTreeMap<u64, Peer> {
        let mut peers = self.added.clone();
        for peer in configured {
            peers.insert(peer.id, peer.clone());
        }
        peers.retain(|id, _| *id < 64 && !self.retired.contains(id));
        peers
    }
}

impl Link {
    pub(crate) fn to(peer: &Peer) -> Self {
        Self {
            listing: peer.clone(),
            health: None,
            is_proved: false,
            has_hints: false,
        }
    }
}

impl Node<'_> {
    /// Edits the roster, and acts on the result.
    pub(crate) fn edit_roster(&mut self, edit: impl FnOnce(&mut Roster)) {
        let before = self.roster.clone();
        edit(self.roster);
        if (&before.added, &before.added_by) != (&self.roster.added, &self.roster.added_by) {
            self.doubt_hints();
        }
        if before != *self.roster {
            self.update_peers();
        }
    }

    pub(crate) fn doubt_hints(&mut self) {
        let links = self.volatile.peers.values_mut();
        links.for_each(|link| link.has_hints = false);
    }

    pub(crate) fn follow_log(&mut self) {
        if let Some(logged) = self.volatile.view.log {
            let founders = self.settings.founders;
            self.edit_roster(|roster| roster.follow(founders, logged));
        }
    }

    pub(crate) fn update_peers(&mut self) {
        let wanted = self.roster.peers(&self.settings.configured);
        let peers = &mut self.volatile.peers;
        for (id, _) in peers.extract_if(.., |id, _| !wanted.contains_key(&id.0)) {
            self.out.emit(Event::Revoke(id));
        }
        for (id, peer) in wanted {
            if peers
                .get(&NodeId(id))
                .is_none_or(|link| link.listing != peer)
            {
                peers.insert(NodeId(id), Link::to(&peer));
                self.out.emit(Event::Admit(peer));
            }
        }
    }

    /// Even an empty roster is news, since a peer cannot know that this node has lost one.
    pub(crate) fn spread_hints(&mut self) {
        for peer in self.others() {
            if self.settings.has_log && !self.volatile.peers[&peer].has_hints {
                self.send_hints(peer, false);
            }
        }
    }

    pub(crate) fn on_hints(&mut self, from: NodeId, hints: &Hints, is_reply: bool) {
        let is_better = |(id, _): &(&u64, _)| hints.proved.contains(id) && !self.is_proved(**id);
        let better: Vec<_> = hints.added.iter().filter(is_better).collect();
        self.edit_roster(|roster| {
            roster.merge(&hints.added, &hints.added_by);
            for (id, peer) in better {
                roster.added.insert(*id, peer.clone());
            }
        });
        if let Some(link) = self.volatile.peers.get_mut(&from) {
            link.is_proved = true;
            link.has_hints =
                (&hints.added, &hints.added_by) == (&self.roster.added, &self.roster.added_by);
        }
        if !is_reply {
            self.send_hints(from, true);
        }
    }

    /// True if the node `id` has proved to this one that it has the key in the roster.
    fn is_proved(&self, id: u64) -> bool {
        let link = self.volatile.peers.get(&NodeId(id));
        link.zip(self.roster.added.get(&id))
            .is_some_and(|(link, listed)| {
                (id == self.me.0 || link.is_proved) && link.listing.key == listed.key
            })
    }

    pub(crate) fn hints(&self) -> Hints {
        let listed = self.roster.added.keys().copied();
        Hints {
            added: self.roster.added.clone(),
            added_by: self.roster.added_by.clone(),
            proved: listed.filter(|id| self.is_proved(*id)).collect(),
        }
    }

    fn send_hints(&mut self, to: NodeId, is_reply: bool) {
        let hints = self.hints();
        self.out.send(to, Message::Hints { hints, is_reply });
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocols::consensus::raft::Membership;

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
        let leader = None;
        roster.follow(
            3,
            Logged {
                leader,
                members,
                commit,
            },
        );
        roster.retired.iter().copied().collect()
    }

    #[test]
    fn no_hint_retires_a_member_or_replaces_its_key() {
        let mut roster = listing("a");
        roster.merge(&listing("b").added, &[(1, 0), (3, 0)].into());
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
        behind.merge(&informed.added, &informed.added_by);
        assert!(retired(&mut behind, &[0, 1, 2], Some(4)).is_empty());
        assert_eq!(retired(&mut behind, &[0, 2], Some(7)), [1, 3]);
    }
}
