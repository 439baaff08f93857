//! The leader's part in a change of the members. [`crate::roster`] explains why it is safe.

use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{MemberChange, Membership};
use quorate_udp::PublicKey;

use super::{MemberStep, Members, not_stored};
use crate::config::{Peer, resolve};
use crate::raft_error::{MemberError, RaftError};
use crate::roster::{Logged, Roster};

/// The time for which a membership change waits for a majority to store a hint.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);

impl Members {
    /// Takes a step as the leader. Returns true if it had been taken before.
    pub(super) fn lead(&self, step: &MemberStep) -> Result<bool, RaftError> {
        let (MemberStep::Add(Peer { id, .. })
        | MemberStep::Promote(id)
        | MemberStep::Remove(id)
        | MemberStep::Transfer(id)) = *step;
        if id >= 64 {
            return Err(MemberError::IdTooLarge.into());
        }
        let node = NodeId(id);
        let (members, commit) = self.committed_members()?;
        let is_member = members.everyone().contains(node);
        let roster = self.gossip.roster();
        let is_known = roster.retired.contains(&id) || self.gossip.peers().contains_key(&id);
        let change = match step {
            MemberStep::Add(peer) => {
                self.check_listing(peer, &roster)?;
                self.announce_listing(peer, members)?;
                (!is_member).then_some(MemberChange::AddLearner(node))
            }
            MemberStep::Promote(_) if !is_member => {
                return Err(MemberError::NotAMember(node).into());
            }
            MemberStep::Promote(_) => {
                (!members.has_voter(node)).then_some(MemberChange::Promote(node))
            }
            MemberStep::Remove(_) if !is_member && !is_known => {
                return Err(MemberError::NeverAMember(node).into());
            }
            MemberStep::Remove(_) if members.voters == node.into() => {
                return Err(MemberError::LastVoter(node).into());
            }
            MemberStep::Remove(_) => {
                if id >= self.gossip.founders() && !roster.retired.contains(&id) {
                    // A node whose log skips both changes needs this to know that the id is past.
                    let added_by = [(id, commit)].into();
                    let has_it = |other: &Roster| other.added_by.contains_key(&id);
                    self.announce(&Roster { added_by, ..roster }, members, has_it)?;
                }
                is_member.then_some(MemberChange::Remove(node))
            }
            MemberStep::Transfer(_) if node == self.me => None,
            MemberStep::Transfer(_) if !members.has_voter(node) => {
                return Err(MemberError::NotAVoter(node).into());
            }
            MemberStep::Transfer(_) => {
                self.raft.transfer(node)?;
                // Only the next leader can tell whether it is the one.
                return Err(RaftError::NotLeader { leader: None });
            }
        };
        if let Some(change) = change {
            self.raft.change(change)?;
        }
        Ok(change.is_none())
    }

    /// The members with the commit index, if this node leads and no change is under way.
    fn committed_members(&self) -> Result<(Membership, u64), RaftError> {
        let require_leadership = || match self.raft.leader()? {
            Some(leader) if leader == self.me => Ok(()),
            leader => Err(RaftError::NotLeader { leader }),
        };
        require_leadership()?;
        // A deposed leader may not know it yet. A linearizable read finds that out.
        self.raft.catch_up()?;
        require_leadership()?;
        let Logged { members, commit } = self.follow_log()?;
        Ok((members, commit.ok_or(MemberError::ChangeUnderWay)?))
    }

    fn announce_listing(&self, peer: &Peer, members: Membership) -> Result<(), RaftError> {
        let news = Roster {
            added: [(peer.id, peer.clone())].into(),
            ..Roster::default()
        };
        let has_it = |other: &Roster| other.added.get(&peer.id) == Some(peer);
        let has_rival = |other: &Roster| other.added.contains_key(&peer.id) && !has_it(other);
        let announced = self.announce(&news, members, has_it);
        self.follow_log()?;
        let is_contested = announced.is_err() && !self.gossip.nodes_where(has_rival).is_empty();
        if is_contested || self.gossip.roster().retired.contains(&peer.id) {
            return Err(MemberError::IdTaken(NodeId(peer.id)).into());
        }
        announced
    }

    /// Refuses a listing that no node could reach, or that clashes with another.
    fn check_listing(&self, new: &Peer, roster: &Roster) -> Result<(), MemberError> {
        let unreachable = |reason: &dyn ToString| MemberError::Unreachable(reason.to_string());
        let address = resolve(&new.address).map_err(|error| unreachable(&error))?;
        new.key
            .parse::<PublicKey>()
            .map_err(|error| unreachable(&error))?;
        if address.port() == 0 || address.ip().is_unspecified() {
            return Err(unreachable(&format!("no node can be reached at {address}")));
        }
        if roster.retired.contains(&new.id) || new.id < self.gossip.founders() {
            return Err(MemberError::IdTaken(NodeId(new.id)));
        }
        for (id, peer) in self.gossip.peers() {
            let has_address = resolve(&peer.address).ok() == Some(address);
            if id == new.id && peer.key != new.key {
                return Err(MemberError::IdTaken(NodeId(id)));
            } else if id != new.id && (has_address || peer.key == new.key) {
                return Err(MemberError::AddressTaken(NodeId(id)));
            }
        }
        Ok(())
    }

    /// Adds `news` to the roster, and waits until a majority of the voters `has_it`.
    fn announce(
        &self,
        news: &Roster,
        members: Membership,
        has_it: impl Fn(&Roster) -> bool,
    ) -> Result<(), RaftError> {
        self.gossip.learn(news).map_err(not_stored)?;
        let deadline = Instant::now() + AGREEMENT_TIMEOUT;
        while Instant::now() < deadline {
            if members.is_quorum(self.gossip.nodes_where(&has_it)) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Err(RaftError::Unknown)
    }
}
