//! The leader's part in a change of the members. `listings.rs` explains why it is safe.

use quorate_machine::{NodeId, NodeSet, state};
use quorate_protocols::consensus::raft::{MemberChange, Membership};

use crate::{
    Change, Event, Failure, Hints, Logged, MemberError, Message, Node, Peer, Purpose, RaftCall,
    Step, Ticket, Timer,
};

/// The number of changes that wait at a leader. Further ones are refused.
const JOBS_MAX: usize = 16;
/// The number of changes that a leader remembers.
const TAKEN_MAX: usize = 64;

state! {
    pub struct Job {
        pub ticket: Ticket,
        pub change: Change,
        pub stage: Stage,
    }

    pub enum Stage {
        /// A deposed leader may not know it yet. A linearizable read finds that out.
        Confirming,
        /// Waits until a majority of `members` has stored the hint that the step needs.
        Announcing {
            members: Membership,
            stored_by: NodeSet,
            /// True if some node has listed another key under the id.
            is_contested: bool,
        },
        /// Raft has the change.
        Changing,
    }
}

impl Step {
    fn node(&self) -> NodeId {
        let (Self::Add(Peer { id, .. })
        | Self::Promote(id)
        | Self::Remove(id)
        | Self::Transfer(id)) = *self;
        NodeId(id)
    }
}

impl Node<'_> {
    pub(crate) fn on_ask(&mut self, ticket: Ticket, change: Change) {
        let taken = &mut self.volatile.taken;
        if taken.contains(&ticket) {
            return;
        }
        taken.truncate(TAKEN_MAX - 1);
        taken.push_front(ticket);
        let jobs = &mut self.volatile.jobs;
        if jobs.len() >= JOBS_MAX {
            return self.reply(ticket, Err(MemberError::ChangeUnderWay.into()));
        }
        let stage = Stage::Confirming;
        jobs.push_back(Job {
            ticket,
            change,
            stage,
        });
        if jobs.len() == 1 {
            self.begin_job();
        }
    }

    fn begin_job(&mut self) {
        match self.volatile.jobs.front() {
            None => {}
            Some(job) if job.change.step.node().0 >= 64 => {
                self.end_job(Err(MemberError::IdTooLarge.into()));
            }
            Some(_) if self.leader() != Some(self.me) => self.end_job(Err(Failure::NotLeader)),
            Some(_) => self.ask_raft(Stage::Confirming, RaftCall::CatchUp),
        }
    }

    fn ask_raft(&mut self, stage: Stage, call: RaftCall) {
        let job = &mut self.volatile.jobs[0];
        job.stage = stage;
        self.out.cancel_timer(Timer::NoAgreement);
        self.out.set_timer(Timer::NoOutcome);
        self.out.emit(Event::Raft(Purpose::Job(job.ticket), call));
    }

    pub(crate) fn on_outcome(&mut self, ticket: Ticket, outcome: Result<(), Failure>) {
        let Some(job) = self
            .volatile
            .jobs
            .front()
            .filter(|job| job.ticket == ticket)
        else {
            return;
        };
        match (&job.stage, outcome) {
            (Stage::Confirming, Ok(())) => {
                let change = job.change.clone();
                if let Err(failure) = self.check(&change) {
                    self.end_job(Err(failure));
                }
            }
            (Stage::Confirming, Err(_)) => self.end_job(Err(Failure::NotLeader)),
            (Stage::Announcing { .. }, _) => {}
            // Only the next leader can tell whether it is the one.
            (Stage::Changing, Ok(())) if matches!(job.change.step, Step::Transfer(_)) => {
                self.end_job(Err(Failure::NotLeader));
            }
            (Stage::Changing, outcome) => self.end_job(outcome.map(|()| false)),
        }
    }

    /// Refuses the first job, or moves it on.
    fn check(&mut self, change: &Change) -> Result<(), Failure> {
        let logged = self
            .volatile
            .view
            .log
            .filter(|log| log.leader == Some(self.me));
        let Logged {
            members, commit, ..
        } = logged.ok_or(Failure::NotLeader)?;
        self.follow_log();
        let commit = commit.ok_or(MemberError::ChangeUnderWay)?;
        let node = change.step.node();
        let is_member = members.everyone().contains(node);
        let is_retired = self.roster.retired.contains(&node.0);
        let is_known = is_retired || self.volatile.peers.contains_key(&node);
        match &change.step {
            Step::Add(peer) => {
                self.check_listing(peer, change.at_same_address)?;
                self.edit_roster(|roster| {
                    roster.merge(&[(node.0, peer.clone())].into(), &[].into());
                });
                self.announce(members);
            }
            Step::Promote(_) if !is_member => Err(MemberError::NotAMember(node))?,
            Step::Promote(_) if members.has_voter(node) => self.end_job(Ok(true)),
            Step::Promote(_) => self.change(MemberChange::Promote(node)),
            Step::Remove(_) if !is_member && !is_known => Err(MemberError::NeverAMember(node))?,
            Step::Remove(_) if members.voters == node.into() => Err(MemberError::LastVoter(node))?,
            Step::Remove(_) if node.0 >= self.settings.founders && !is_retired => {
                // A node whose log skips both changes needs this to know that the id is past.
                self.edit_roster(|roster| roster.merge(&[].into(), &[(node.0, commit)].into()));
                self.announce(members);
            }
            Step::Remove(_) if is_member => self.change(MemberChange::Remove(node)),
            Step::Remove(_) => self.end_job(Ok(true)),
            Step::Transfer(_) if node == self.me => self.end_job(Ok(true)),
            Step::Transfer(_) if !members.has_voter(node) => Err(MemberError::NotAVoter(node))?,
            Step::Transfer(_) => self.ask_raft(Stage::Changing, RaftCall::Transfer(node)),
        }
        Ok(())
    }

    /// Refuses a listing that clashes with another.
    fn check_listing(&self, new: &Peer, at_same_address: NodeSet) -> Result<(), MemberError> {
        if self.roster.retired.contains(&new.id) || new.id < self.settings.founders {
            return Err(MemberError::IdTaken(NodeId(new.id)));
        }
        for (&id, link) in &self.volatile.peers {
            let peer = &link.listing;
            let has_address = peer.address == new.address || at_same_address.contains(id);
            if id.0 == new.id && peer.key != new.key {
                return Err(MemberError::IdTaken(id));
            } else if id.0 != new.id && (has_address || peer.key == new.key) {
                return Err(MemberError::AddressTaken(id));
            }
        }
        Ok(())
    }

    fn announce(&mut self, members: Membership) {
        self.volatile.jobs[0].stage = Stage::Announcing {
            members,
            stored_by: NodeSet::EMPTY,
            is_contested: false,
        };
        self.out.cancel_timer(Timer::NoOutcome);
        self.out.set_timer(Timer::NoAgreement);
        self.doubt_hints();
        self.spread_hints();
        self.count_hints(self.me, &self.hints());
    }

    /// Counts the hints that a node has stored, for the job that waits for a majority.
    pub(crate) fn count_hints(&mut self, from: NodeId, hints: &Hints) {
        let Some(Job {
            change: Change { step, .. },
            stage:
                Stage::Announcing {
                    members,
                    stored_by,
                    is_contested,
                },
            ..
        }) = self.volatile.jobs.front_mut()
        else {
            return;
        };
        let node = step.node();
        let is_member = members.everyone().contains(node);
        let (has_it, change) = if let Step::Add(peer) = step {
            let listed = hints.added.get(&node.0);
            *is_contested |= listed.is_some_and(|listed| listed != peer);
            let change = (!is_member).then_some(MemberChange::AddLearner(node));
            (listed == Some(peer), change)
        } else {
            let change = is_member.then_some(MemberChange::Remove(node));
            (hints.added_by.contains_key(&node.0), change)
        };
        if has_it {
            stored_by.insert(from);
        }
        if !members.is_quorum(*stored_by) {
            return;
        }
        let is_addition = matches!(step, Step::Add(_));
        self.follow_log();
        match change {
            _ if is_addition && self.roster.retired.contains(&node.0) => {
                self.end_job(Err(MemberError::IdTaken(node).into()));
            }
            Some(change) => self.change(change),
            None => self.end_job(Ok(true)),
        }
    }

    fn change(&mut self, change: MemberChange) {
        self.ask_raft(Stage::Changing, RaftCall::Members(change));
    }

    pub(crate) fn on_job_timeout(&mut self) {
        let Some(job) = self.volatile.jobs.front() else {
            return;
        };
        self.end_job(Err(match job.stage {
            Stage::Confirming => Failure::NotLeader,
            Stage::Announcing {
                is_contested: true, ..
            } => MemberError::IdTaken(job.change.step.node()).into(),
            Stage::Announcing { .. } | Stage::Changing => Failure::Unknown,
        }));
    }

    fn end_job(&mut self, outcome: Result<bool, Failure>) {
        self.out.cancel_timer(Timer::NoAgreement);
        self.out.cancel_timer(Timer::NoOutcome);
        if let Some(job) = self.volatile.jobs.pop_front() {
            self.reply(job.ticket, outcome);
            self.begin_job();
        }
    }

    fn reply(&mut self, ticket: Ticket, outcome: Result<bool, Failure>) {
        if ticket.origin == self.me {
            self.on_answer(ticket, outcome);
        } else {
            self.volatile.has_just_answered = true;
            self.out
                .send(ticket.origin, Message::Answer(ticket, outcome));
        }
    }
}
