//! Procedures of several steps on a running cluster: `quorate join` and `quorate replace`.
//!
//! Each step is an ordinary command to a member, chosen from the state that the members report. The
//! procedure keeps no state of its own, so it can be run again after an interruption.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::group::Group;

use crate::member::{Status, Value};
use crate::ports::redis::remote::{Remote, RemoteError};
use crate::settings::Cluster;
use crate::settings::credentials::Credentials;
use crate::settings::profile::{MemberChanges, Replication};
use crate::settings::timeouts::command_timeout;

/// The pause between the attempts of a step.
const PAUSE: Duration = Duration::from_millis(50);
/// The time after which a person at a terminal is told why a step waits.
const PATIENCE: Duration = Duration::from_secs(3);

/// The time that a [`survey`] waits for a member.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// The advice for a procedure that finds no quorum.
pub(crate) const NO_QUORUM: &str =
    "start the members that are down, or see \"A lost majority\" in quorate's book";

/// The reason why a procedure did not finish.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperatorError {
    /// The request is not valid. Repeating it does not help.
    #[error("{0}")]
    Invalid(String),
    /// Members did not answer, or a step did not finish in time. The procedure can be run again.
    #[error("{0}")]
    Unavailable(String),
}

use OperatorError::{Invalid, Unavailable};

/// Checks that the member with this status reaches `nodes`. In a cluster of more than 64, a member
/// is connected to only some nodes, so it is only required to be ready and to reject the journal of
/// none of `nodes`.
pub(super) fn check_reach(status: &Status, nodes: &Group) -> Result<(), OperatorError> {
    let missing = match (status.reachable, status.readiness.obstacle()) {
        (Some(reachable), _) => nodes.without(&reachable.into()),
        (None, None) => status
            .rejected
            .iter()
            .copied()
            .filter(|it| nodes.contains(*it))
            .collect(),
        (None, Some(why)) => return Err(Unavailable(why.into())),
    };
    if missing.ids().is_empty() {
        return Ok(());
    }
    Err(Unavailable(format!("it does not reach {missing}")))
}

/// The voters and the learners in a status.
fn members(status: &Status) -> NodeSet {
    status.machine.voters.union(status.machine.learners)
}

/// Asks all members except `absent` for their status, and returns the replies of those that are not
/// down. In a larger cluster, only the first 64 members are asked.
///
/// # Errors
///
/// If a member runs but cannot be asked, for example because of a certificate or a password.
pub(crate) fn survey(
    cluster: &Cluster,
    absent: NodeId,
) -> Result<Vec<(NodeId, Status)>, OperatorError> {
    let ask = |node: NodeId| match status_unless_down(cluster, node) {
        Ok(status) => status.map(|status| Ok((node, status))),
        Err(why) => Some(Err(Invalid(format!(
            "{node} runs but cannot be asked, and nothing was changed: correct the passwords or \
             certificates, here or at {node}, or stop {node} ({why})"
        )))),
    };
    let others = cluster.clients.keys().filter(|it| **it != absent).take(64);
    thread::scope(|scope| {
        let asking: Vec<_> = others.map(|node| scope.spawn(move || ask(*node))).collect();
        let answers = asking.into_iter();
        answers
            .filter_map(|it| it.join().expect("asking does not panic"))
            .collect()
    })
}

/// The status of a member, or `None` if it is down: it accepts no TCP connection, or is silent for
/// a second.
fn status_unless_down(cluster: &Cluster, node: NodeId) -> Result<Option<Status>, String> {
    // A cluster may have a password for clients only, and that is enough for `INFO`.
    let credentials = if cluster.operator_password.is_some() {
        Credentials::read(&cluster.for_operators())
    } else {
        Credentials::read(cluster)
    };
    let reply = credentials.map(|credentials| {
        Remote::open(cluster, &credentials, node, SURVEY_TIMEOUT)?.ask(&Status::COMMAND)
    });
    let why = match reply {
        Ok(Ok(reply)) => {
            return Status::from_reply(reply)
                .map(Some)
                .map_err(|error| error.to_string());
        }
        Ok(Err(RemoteError::Unreachable(_, error) | RemoteError::Lost(error)))
            if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) =>
        {
            return Ok(None);
        }
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    // A bare connection needs no credentials. It also fails if the member has just ended.
    match Remote::connect(cluster.clients[&node], SURVEY_TIMEOUT) {
        Ok(_) => Err(why),
        Err(_) => Ok(None),
    }
}

/// Connections to the members of a cluster, with the operators' password.
#[derive(Debug)]
pub struct Operator<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) timeout: Duration,
    /// The member that [`Operator::at_any`] tries first.
    pub(crate) preferred: NodeId,
    connections: BTreeMap<NodeId, Remote>,
}

impl<'a> Operator<'a> {
    /// Creates an operator that retries each step until `timeout` has passed.
    pub fn new(cluster: &'a Cluster, timeout: Duration) -> Self {
        Self {
            cluster,
            timeout,
            preferred: NodeId(0),
            connections: BTreeMap::new(),
        }
    }

    /// Makes a running node a voter: adds it as a learner, and promotes it once it has
    /// caught up with the log.
    ///
    /// # Errors
    ///
    /// If the protocol has no voters, the node rejects a member, or a step fails.
    pub(crate) fn join(&mut self, node: NodeId) -> Result<String, OperatorError> {
        if self.cluster.protocol.member_changes != MemberChanges::Voters {
            return Err(Invalid(
                "only raft has voters to join; database has `quorate client members add`".into(),
            ));
        }
        self.await_running(node)?;
        self.retry(&format!("connecting {node}"), |it| it.check_admission(node))?;
        self.change(node, |leader| {
            if leader.machine.voters.contains(node) {
                None
            } else if leader.machine.learners.contains(node) {
                Some("PROMOTE")
            } else {
                Some("ADD")
            }
        })?;
        Ok(format!("{node} has the log, and votes"))
    }

    /// Readmits a member that is running with a new, empty journal.
    ///
    /// With Raft, the member is first removed from the membership. Each other member admits the new
    /// journal only once it knows that the removal is committed. So no vote that is cast with the
    /// empty journal counts under a membership that relied on the old journal. Then the node joins
    /// as any new one does (thesis §4.2.1).
    ///
    /// # Errors
    ///
    /// If the protocol does not tolerate an empty journal, if a member is down, or if a step fails.
    pub(crate) fn readmit(&mut self, node: NodeId) -> Result<String, OperatorError> {
        let has_voters = self.cluster.protocol.member_changes == MemberChanges::Voters;
        self.await_running(node)?;
        let group = if has_voters {
            members(&self.retry("finding the leader", Self::leader)?).into()
        } else {
            self.cluster.group()
        };
        let others = group.without(&Group::from_iter([node]));
        // All other members must be running, or the removal might leave no quorum.
        others
            .ids()
            .iter()
            .try_for_each(|other| self.await_running(*other))?;
        if self.cluster.protocol.replication == Replication::Byzantine {
            self.check_lost_disks(node, &others)?;
        }
        if has_voters {
            let step = format!("nothing was changed: preparing the removal of {node}");
            self.retry(&step, |it| it.check_removal(node))?;
            self.change(node, |leader| {
                members(leader).contains(node).then_some("REMOVE")
            })?;
        }
        let forget = ["MEMBERS", "FORGET", &node.0.to_string()];
        for &other in others.ids() {
            self.retry(&format!("admitting {node}"), |it| it.ask(other, &forget))?;
        }
        if has_voters {
            for spare in self.cluster.clients.keys().copied() {
                if spare != node && !others.contains(spare) {
                    // An error is ignored, because a spare may be down. `join` later refuses a
                    // spare that still rejects the new journal.
                    let _ = self.ask(spare, &forget);
                }
            }
            return self.join(node);
        }
        self.retry(&format!("connecting {node}"), |it| {
            check_reach(&it.status(node)?, &others)
        })?;
        Ok(format!("{node} takes part again"))
    }

    /// Checks that the leader reaches a majority of the voters without `node`. A voter may answer
    /// the operator, and still be cut off from the leader or rejected by it.
    fn check_removal(&mut self, node: NodeId) -> Result<(), OperatorError> {
        let leader = self.leader()?;
        let mut voters = leader.machine.voters;
        voters.remove(node);
        if voters.is_empty() {
            return Err(Invalid(
                "it is the only voter, so no other member has its data: restore a backup".into(),
            ));
        }
        let missing = voters.difference(leader.reachable.unwrap_or_default());
        if voters.len() - missing.len() < voters.majority() {
            return Err(Unavailable(format!(
                "the other voters would have no majority: first bring back or replace {missing}, \
                 which the leader does not reach"
            )));
        }
        Ok(())
    }

    /// Checks that at most f replicas of PBFT have lost their disks, `node` included. Each counts
    /// as faulty once it is admitted, and more than f of them can undo an acknowledged write.
    fn check_lost_disks(&mut self, node: NodeId, others: &Group) -> Result<(), OperatorError> {
        let faulty_max = others.ids().len() / 3;
        let mut rejections = Vec::new();
        for &other in others.ids() {
            rejections.push(self.status(other)?.rejected);
        }
        // Up to f rejections may come from Byzantine replicas, so a disk counts as lost only with
        // more than f.
        let is_lost = |replica: &NodeId| {
            faulty_max < rejections.iter().filter(|it| it.contains(replica)).count()
        };
        let lost = others.ids().iter().copied().filter(is_lost);
        let lost: NodeSet = lost.chain([node]).collect();
        if faulty_max < lost.len() {
            return Err(Invalid(format!(
                "{lost} have lost their disks, pbft tolerates {faulty_max}, and nothing was \
                 changed: see \"A lost majority\" in quorate's book"
            )));
        }
        Ok(())
    }

    /// Checks that `node` accepts the journals of the members that the leader reaches. If it
    /// rejected one as outdated, that member would stop taking part once `node` had joined.
    fn check_admission(&mut self, node: NodeId) -> Result<(), OperatorError> {
        let leader = self.leader()?;
        let own = self.status(node)?;
        let members = members(&leader).difference(leader.rejected.into_iter().collect());
        let rejected = members.intersection(own.rejected.iter().copied().collect());
        if !rejected.is_empty() {
            return Err(Invalid(format!(
                "it knew earlier journals of {rejected}: stop {node}, delete its data directory, \
                 run `quorate bootstrap --replacing`, start it, and run `quorate replace {}`",
                node.0
            )));
        }
        let running = members.intersection(leader.reachable.unwrap_or_default());
        check_reach(&own, &running.into())
    }

    fn await_running(&mut self, node: NodeId) -> Result<(), OperatorError> {
        if !self.cluster.members.contains_key(&node) {
            return Err(Invalid(format!(
                "the settings do not list {node}: see `quorate extend`"
            )));
        }
        let step = format!("reaching {node}, which has to run,");
        self.retry(&step, |it| it.status(node).map(drop))
    }

    /// Changes the membership step by step. `next` chooses the next `MEMBERS` subcommand for `node`
    /// from the leader's status. Returns once `next` gives `None` and the last change is committed.
    fn change(
        &mut self,
        node: NodeId,
        next: impl Fn(&Status) -> Option<&'static str>,
    ) -> Result<(), OperatorError> {
        self.retry(&format!("changing the membership of {node}"), |it| {
            let leader = it.leader()?;
            match next(&leader) {
                None if leader.is_membership_committed == Some(true) => return Ok(()),
                None => {}
                Some(change) => {
                    // A refusal may be temporary, so the step is retried: the node may catch up, or
                    // the leader may reload its settings.
                    let changed = it.ask(it.preferred, &["MEMBERS", change, &node.0.to_string()]);
                    changed.map_err(|error| Unavailable(error.to_string()))?;
                }
            }
            Err(Unavailable("it is not committed yet".into()))
        })
    }

    /// Finds Raft's leader, makes it the preferred member, and returns its status. The member must
    /// lead in the same term before and after a read, which proves that it has all acknowledged
    /// writes.
    pub(crate) fn leader(&mut self) -> Result<Status, OperatorError> {
        let clients = &self.cluster.clients;
        let first = self.preferred;
        let mut reasons = vec![format!("no member leads ({NO_QUORUM})")];
        for (&node, _) in clients.range(first..).chain(clients.range(..first)) {
            let term_led = |status: &Status| status.term.filter(|_| status.leader == Some(node));
            match self.status(node).map(|status| term_led(&status)) {
                Ok(None) => {}
                Ok(before) => {
                    self.ask(node, &["EXISTS", ""])?;
                    let status = self.status(node)?;
                    if term_led(&status) == before {
                        self.preferred = node;
                        return Ok(status);
                    }
                }
                Err(Unavailable(why)) => reasons.push(why),
                Err(invalid) => return Err(invalid),
            }
        }
        Err(Unavailable(reasons.join("; ")))
    }

    pub(crate) fn status(&mut self, node: NodeId) -> Result<Status, OperatorError> {
        let reply = self.ask(node, &Status::COMMAND)?;
        Status::from_reply(reply).map_err(|why| Invalid(format!("{node}: {why}")))
    }

    /// The bytes that the quota still allows, or `None` if the protocol has no quota.
    pub(crate) fn free_quota(&mut self) -> Result<Option<u64>, OperatorError> {
        let reply = self.retry("reading the quota", |it| it.at_any(&Status::COMMAND))?;
        let memory = Status::from_reply(reply)
            .map_err(|error| Invalid(error.to_string()))?
            .memory;
        Ok(memory.map(|it| it.quota.saturating_sub(it.used)))
    }

    /// Sends a `FETCH` command, and then `FETCH NEXT` until no page is left. Returns the bytes of
    /// all pages.
    pub(crate) fn fetch(&mut self, node: NodeId, words: &[&str]) -> Result<Vec<u8>, OperatorError> {
        let mut bytes = Vec::new();
        let mut reply = self.ask(node, words)?;
        while let Value::Bulk(page) = reply {
            bytes.extend(hex::decode(page).map_err(|error| Invalid(format!("{node}: {error}")))?);
            reply = self.ask(node, &["FETCH", "NEXT"])?;
        }
        Ok(bytes)
    }

    /// Repeats a step while members are unavailable, until the timeout.
    pub(crate) fn retry<T>(
        &mut self,
        step: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T, OperatorError>,
    ) -> Result<T, OperatorError> {
        let started = Instant::now();
        let mut must_explain = io::stderr().is_terminal();
        loop {
            match attempt(self) {
                Ok(result) => return Ok(result),
                Err(Unavailable(why)) if started.elapsed() < self.timeout => {
                    if must_explain && started.elapsed() > PATIENCE {
                        must_explain = false;
                        // The procedure must go on even if the terminal has gone.
                        let _ = writeln!(io::stderr(), "waiting: {why}");
                    }
                    thread::sleep(PAUSE);
                }
                Err(Unavailable(why)) => {
                    return Err(Unavailable(format!("{step} timed out: {why}")));
                }
                Err(Invalid(why)) => return Err(Invalid(format!("{step} failed: {why}"))),
            }
        }
    }

    /// Sends a command to one member after the other until one answers, and makes that member the
    /// preferred one. The command must be safe to repeat.
    pub(crate) fn at_any(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, OperatorError> {
        let clients = &self.cluster.clients;
        let first = self.preferred;
        let mut reasons = Vec::new();
        for (node, _) in clients.range(first..).chain(clients.range(..first)) {
            match self.ask(*node, words) {
                Err(Unavailable(why)) => reasons.push(why),
                answered => {
                    self.preferred = *node;
                    return answered;
                }
            }
        }
        Err(Unavailable(reasons.join("; ")))
    }

    /// Closes the connection to a member.
    pub(crate) fn disconnect(&mut self, node: NodeId) {
        self.connections.remove(&node);
    }

    /// Sends a command to one member.
    pub(crate) fn ask(
        &mut self,
        node: NodeId,
        words: &[impl AsRef<[u8]>],
    ) -> Result<Value, OperatorError> {
        let failed = |error| match error {
            RemoteError::Refused(why) => Invalid(format!("{node}: {why}")),
            // A bad certificate may be this member's alone, so the others are worth trying.
            RemoteError::Tls(..)
            | RemoteError::Unreachable(..)
            | RemoteError::Lost(_)
            | RemoteError::Malformed(_) => Unavailable(format!("{node}: {error}")),
        };
        // A member that runs answers within the timeout, unless one long step holds it up.
        let timeout = 2 * command_timeout(&self.cluster.timeouts);
        let connect = || Remote::operator(self.cluster, node, timeout);
        let mut remote = self
            .connections
            .remove(&node)
            .map_or_else(connect, Ok)
            .map_err(failed)?;
        let reply = remote.ask(words).map_err(failed)?;
        self.connections.insert(node, remote);
        let Value::Error(why) = reply else {
            return Ok(reply);
        };
        Err(match why.split(' ').next() {
            Some("NOTLEADER" | "BUSY" | "UNANSWERED" | "UNKNOWN") => {
                Unavailable(format!("{node}: {why}"))
            }
            _ => Invalid(format!("{node}: {why}")),
        })
    }
}
