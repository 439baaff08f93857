//! The leader's part in `member add` and `member remove`.

use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{MemberChange, Membership};
use quorate_udp::PublicKey;
use serde::{Deserialize, Serialize};

use super::Node;
use crate::config::{Peer, resolve};
use crate::failure::Failure;
use crate::roster::Roster;
use crate::roster::gossip::Gossip;

/// The time for which a membership change waits for a majority to store a hint.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The steps of `member add` and `member remove`. Only the leader takes them, and each can be
/// repeated. The reply is true if the step had been taken before.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MemberStep {
    /// Lists a new node in the roster, and makes it a learner.
    Add(Peer),
    Promote(u64),
    /// Removes a member, or a node that was listed and never became one.
    Remove(u64),
}

impl Node {
    /// Lets the roster follow this node's log, and returns the commit index if the latest
    /// membership is committed.
    pub(crate) fn follow_log(&self) -> Result<Option<u64>, Failure> {
        let Some(gossip) = &self.gossip else {
            return Ok(None);
        };
        let logged = self.running.logged_members()?;
        gossip.follow(logged).map_err(not_stored)?;
        Ok(logged.commit)
    }

    pub(super) fn take_step(&self, step: MemberStep) -> Result<bool, Failure> {
        let Some(gossip) = &self.gossip else {
            return Err(Failure::invalid(
                "this protocol has no members to add or remove",
            ));
        };
        let (MemberStep::Add(Peer { id, .. }) | MemberStep::Promote(id) | MemberStep::Remove(id)) =
            step;
        if id >= 64 {
            return Err(Failure::invalid("ids end at 63, and are never used again"));
        }
        let node = NodeId(id);
        let members = self.running.members()?;
        let is_member = members.everyone().contains(node);
        let commit = self.follow_log()?;
        let roster = gossip.roster();
        let is_known = roster.retired.contains(&id) || roster.peers(&self.config).contains_key(&id);
        let change = match step {
            MemberStep::Add(peer) => {
                self.check_listing(&peer, &roster)?;
                self.announce_listing(gossip, peer, members)?;
                (!is_member).then_some(MemberChange::AddLearner(node))
            }
            MemberStep::Promote(_) if !is_member => {
                let advice = "run `member remove` for it, and add a new node";
                return Err(Failure::invalid(format!("{node} is no member: {advice}")));
            }
            MemberStep::Promote(_) => {
                (!members.has_voter(node)).then_some(MemberChange::Promote(node))
            }
            MemberStep::Remove(_) if !is_member && !is_known => {
                return Err(Failure::invalid(format!("{node} has never been a member")));
            }
            MemberStep::Remove(_) if members.voters == node.into() => {
                return Err(Failure::invalid(format!("{node} is the last voter")));
            }
            MemberStep::Remove(_) => {
                if id >= self.config.founders as u64 && !roster.retired.contains(&id) {
                    // A node whose log skips both changes needs this to know that the id is past.
                    let under_way = || Failure::Refused("another change is under way".into());
                    let added_by = [(id, commit.ok_or_else(under_way)?)].into();
                    let has_it = |other: &Roster| other.added_by.contains_key(&id);
                    announce(gossip, &Roster { added_by, ..roster }, members, has_it)?;
                }
                is_member.then_some(MemberChange::Remove(node))
            }
        };
        if let Some(change) = change {
            self.running.change_members(change)?;
        }
        self.follow_log()?;
        Ok(change.is_none())
    }

    fn announce_listing(
        &self,
        gossip: &Gossip,
        peer: Peer,
        members: Membership,
    ) -> Result<(), Failure> {
        let news = Roster {
            added: [(peer.id, peer.clone())].into(),
            ..Roster::default()
        };
        let has_it = |other: &Roster| other.added.get(&peer.id) == Some(&peer);
        let has_rival = |other: &Roster| other.added.contains_key(&peer.id) && !has_it(other);
        let announced = announce(gossip, &news, members, has_it);
        self.follow_log()?;
        let is_contested = announced.is_err() && !gossip.nodes_where(has_rival).is_empty();
        if is_contested || gossip.roster().retired.contains(&peer.id) {
            return Err(taken(peer.id));
        }
        announced
    }

    /// Refuses a listing that no node could reach, or that clashes with another.
    fn check_listing(&self, new: &Peer, roster: &Roster) -> Result<(), Failure> {
        let address = resolve(&new.address)?;
        new.key.parse::<PublicKey>().map_err(Failure::invalid)?;
        if address.port() == 0 || address.ip().is_unspecified() {
            return Err(Failure::invalid(format!(
                "no node can be reached at {address}"
            )));
        }
        if roster.retired.contains(&new.id) || new.id < self.config.founders as u64 {
            return Err(taken(new.id));
        }
        for (id, peer) in roster.peers(&self.config) {
            let has_address = resolve(&peer.address).ok() == Some(address);
            if id == new.id && peer.key != new.key {
                return Err(taken(id));
            } else if id != new.id && (has_address || peer.key == new.key) {
                let mistake = format!("n{id} has that address or key: remove n{id} first");
                return Err(Failure::Invalid(mistake));
            }
        }
        Ok(())
    }
}

fn taken(id: u64) -> Failure {
    Failure::Failed(format!(
        "the id {id} was given to another node, or is retired"
    ))
}

fn not_stored(error: impl ToString) -> Failure {
    Failure::Refused(error.to_string())
}

/// Adds `news` to the roster, and waits until a majority of the voters `has_it`.
fn announce(
    gossip: &Gossip,
    news: &Roster,
    members: Membership,
    has_it: impl Fn(&Roster) -> bool,
) -> Result<(), Failure> {
    gossip.learn(news).map_err(not_stored)?;
    let deadline = Instant::now() + AGREEMENT_TIMEOUT;
    while Instant::now() < deadline {
        if members.is_quorum(gossip.nodes_where(&has_it)) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Err(Failure::Unknown(
        "no majority of the voters has stored the new list of nodes yet".into(),
    ))
}
