//! Changes of Raft's members and of its leader, for the command `member` and for an embedded node.
//!
//! Any node takes a change, and [relays](relay) it to the leader. Each [step](MemberStep) can be
//! repeated, so the node simply asks again until it has an answer or its time is up.

mod leader;
pub(crate) mod relay;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::MemberChange;
use serde::{Deserialize, Serialize};

use crate::config::Peer;
use crate::raft_error::{MemberError, RaftError};
use crate::roster::Logged;
use crate::roster::gossip::Gossip;
use relay::{Asked, Relay};

/// The time between two looks at the log, for members that it has removed.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before a step is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The time for which a node waits for a leader's answer, unless it learns of another leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// A change that only the leader can make.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MemberStep {
    /// Lists a new node in the roster, and makes it a learner.
    Add(Peer),
    Promote(u64),
    /// Removes a member, or a node that was listed and never became one.
    Remove(u64),
    /// Makes a voter the leader.
    Transfer(u64),
}

/// A running node of Raft with any application. Its methods block.
pub(crate) trait Raft: Send + Sync {
    /// The leader, as far as this node knows.
    fn leader(&self) -> Result<Option<NodeId>, RaftError>;
    fn logged(&self) -> Result<Logged, RaftError>;
    /// Waits until this node has applied all that is committed by now.
    fn catch_up(&self) -> Result<(), RaftError>;
    /// Makes a change as the leader, and waits until it is committed.
    fn change(&self, change: MemberChange) -> Result<(), RaftError>;
    /// Gives up the leadership in favour of a voter.
    fn transfer(&self, to: NodeId) -> Result<(), RaftError>;
}

pub(crate) struct Members {
    me: NodeId,
    raft: Arc<dyn Raft>,
    pub(crate) gossip: Gossip,
    relay: Arc<Relay>,
}

/// The parts of [`Members`] that come from the node's transport.
pub(crate) struct Links {
    pub(crate) gossip: Gossip,
    pub(crate) relay: Arc<Relay>,
    pub(crate) asked: Receiver<Asked>,
}

/// The reason why a node that has booted does not take its place among the members.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("{0} was removed from the cluster")]
    Removed(NodeId),
    #[error(transparent)]
    Roster(#[from] crate::config::ConfigError),
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

impl Members {
    /// Starts the thread that answers other nodes and follows the log. It ends with the node.
    pub(crate) fn start(
        me: NodeId,
        raft: Arc<dyn Raft>,
        links: Links,
    ) -> Result<Arc<Self>, JoinError> {
        let Links {
            gossip,
            relay,
            asked,
        } = links;
        gossip.store()?;
        let members = Arc::new(Self {
            me,
            raft,
            gossip,
            relay,
        });
        // If this fails, the node has stopped, and reports why.
        if members.follow_log().is_ok() && members.gossip.roster().retired.contains(&me.0) {
            return Err(JoinError::Removed(me));
        }
        let own = Arc::clone(&members);
        let builder = thread::Builder::new().name(format!("members {me}"));
        builder.spawn(move || own.serve(&asked))?;
        Ok(members)
    }

    /// The log is followed only after a pause, so that a member that has asked for its own removal
    /// gets the answer before its key is revoked.
    fn serve(&self, asked: &Receiver<Asked>) {
        loop {
            match asked.recv_timeout(FOLLOW_INTERVAL) {
                Ok(asked) => self.relay.answer(&asked, self.lead(&asked.step)),
                // After a failure, the next round tries again.
                Err(RecvTimeoutError::Timeout) => _ = self.follow_log(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Lets the roster follow this node's log.
    fn follow_log(&self) -> Result<Logged, RaftError> {
        let logged = self.raft.logged()?;
        self.gossip.follow(logged).map_err(not_stored)?;
        Ok(logged)
    }

    /// Has the leader take a step. Tries again for as long as `goes_on` is true of an obstacle that
    /// may pass. Returns true if the step had been taken before.
    pub(crate) fn take(
        &self,
        step: &MemberStep,
        goes_on: impl Fn(&RaftError) -> bool,
    ) -> Result<bool, RaftError> {
        let mut is_uncertain = false;
        loop {
            let error = match self.attempt(step) {
                Ok(was_taken) => {
                    // So the node's own status shows the change. A node that is removed never
                    // learns that from its log.
                    if !matches!(step, MemberStep::Remove(id) if *id == self.me.0) {
                        let _ = self.raft.catch_up().and_then(|()| self.follow_log());
                    }
                    return Ok(was_taken && !is_uncertain);
                }
                Err(error) => error,
            };
            is_uncertain |= error == RaftError::Unknown;
            let may_pass = matches!(
                error,
                RaftError::Busy
                    | RaftError::NotLeader { .. }
                    | RaftError::Unknown
                    | RaftError::Member(
                        MemberError::ChangeUnderWay | MemberError::LearnerBehind(_)
                    )
            );
            if !(may_pass && goes_on(&error)) {
                // An earlier attempt may yet succeed, unless the leader has judged the step itself.
                let is_judged = !may_pass && matches!(error, RaftError::Member(_));
                return Err(if is_uncertain && !is_judged {
                    RaftError::Unknown
                } else {
                    error
                });
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn attempt(&self, step: &MemberStep) -> Result<bool, RaftError> {
        let outcome = match self.raft.leader()? {
            None => Err(RaftError::NotLeader { leader: None }),
            Some(leader) if leader == self.me => self.lead(step),
            Some(leader) => {
                let deadline = Instant::now() + ANSWER_TIMEOUT;
                let is_worth_waiting =
                    || Instant::now() < deadline && self.raft.leader() == Ok(Some(leader));
                self.relay.ask(leader, step, is_worth_waiting)
            }
        };
        match outcome {
            Err(RaftError::NotLeader { .. }) => Err(RaftError::NotLeader {
                leader: self.raft.leader()?,
            }),
            other => other,
        }
    }
}

fn not_stored(error: impl ToString) -> RaftError {
    MemberError::NotStored(error.to_string()).into()
}
