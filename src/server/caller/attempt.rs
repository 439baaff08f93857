//! One attempt of a call: finds the member that can execute the command.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::pool::{Pool, Usage};
use super::{ClusterReply, ClusterRequest, Commands, Policy};
use crate::locked;
use crate::member::Value;
use crate::ports::redis::listener::{FORGOTTEN, FULL, NOT_THIS_ATTEMPT, REFUSED_HERE};
use crate::ports::redis::remote::{Remote, RemoteError};
use crate::ports::redis::resp::Version;
use crate::settings::Cluster;
use crate::settings::credentials::Credentials;
use crate::settings::profile::Deduplication;
use quorate_machine::NodeId;
use quorate_protocols::values::bytes::Bytes;
use std::sync::Mutex;
use std::thread;

/// The pause after every member has refused.
const PAUSE: Duration = Duration::from_millis(15);

/// The members and their connections, shared by all attempts.
#[derive(Debug)]
pub(super) struct Router {
    cluster: Cluster,
    /// The credentials as they could last be read.
    credentials: Mutex<Credentials>,
    /// The time that an attempt may spend on finding a member.
    search_time: Duration,
    /// The maximum wait for the reply of one member.
    reply_timeout: Duration,
    /// The member that executed the last command, or that another member named as leader.
    leader: AtomicU64,
    pub(super) pool: Pool,
    /// True if a connection may be passed on from one client to the next. The stores that have
    /// request ids are linearizable, and so need not know what a client has seen.
    shares_connections: bool,
    last_refusal: Mutex<String>,
}

/// The outcome of an attempt, which may have contacted several members.
pub(super) enum AttemptOutcome {
    /// A member executed the command, or refused it permanently.
    Replied(ClusterReply),
    /// No member executed the command.
    NotExecuted,
    /// The command may or may not have been executed.
    Unknown,
    /// This attempt had no effect, and the store no longer remembers the request id.
    Forgotten,
}

/// The outcome at one member.
enum MemberOutcome {
    /// The member executed the command, or refused it permanently.
    Replied(ClusterReply),
    /// The member's machine refused a call without a reason. Only another member may be asked.
    Elsewhere(ClusterReply),
    /// The member did not execute the command, but another member may. The fields are the leader
    /// that the member named, if any, and the error text.
    NotExecuted(Option<NodeId>, String),
    /// The command may or may not have been executed.
    Unknown,
    /// The member did not execute the command, and no member remembers its request id.
    Forgotten,
}

impl Router {
    /// Creates a router for the members of `cluster`.
    ///
    /// The timeouts are chosen so that an attempt that no member accepts ends before the retry
    /// machine's timer fires. The caller then knows that the attempt had no effect. A member that
    /// accepted the command gets as long to reply as the client waits.
    pub(super) fn new(cluster: &Cluster, credentials: Credentials, policy: Policy) -> Self {
        let retry = policy.retry;
        let first = cluster.clients.keys().next().map_or(0, |node| node.0);
        Self {
            cluster: cluster.clone(),
            credentials: Mutex::new(credentials),
            search_time: Duration::from_millis(retry.wait_ms),
            reply_timeout: Duration::from_millis(retry.wait_ms_max.saturating_mul(2)),
            leader: AtomicU64::new(first),
            pool: Pool::default(),
            shares_connections: policy.deduplication != Deduplication::None,
            last_refusal: Mutex::new("no member was contacted".into()),
        }
    }

    pub(super) fn last_refusal(&self) -> String {
        locked(&self.last_refusal).clone()
    }

    /// The member to contact first.
    pub(super) fn first(&self) -> NodeId {
        NodeId(self.leader.load(Ordering::Relaxed))
    }

    /// Records that `node`, which was contacted first, did not execute or answer a command. The
    /// problem may persist, so the next attempt begins with the next member, unless the preferred
    /// member has changed in the meantime.
    pub(super) fn suspect(&self, node: NodeId) {
        let after = self.cluster.clients.keys().find(|other| node < **other);
        if let Some(next) = after.or(self.cluster.clients.keys().next()) {
            let order = Ordering::Relaxed;
            // An error means that the preference has already changed.
            let _ = self.leader.compare_exchange(node.0, next.0, order, order);
        }
    }

    /// Contacts one member after another, until one executes the command or the search time is
    /// over. A member that refuses the command has not executed it. If a member does not answer,
    /// the outcome is unknown and the attempt ends. A call that a machine has refused is never sent
    /// to it again: the refusal may be for good, and the call may mean something else later.
    pub(super) fn run(&self, request: &ClusterRequest) -> AttemptOutcome {
        let started = Instant::now();
        let allowed: Vec<NodeId> = match request.at {
            Some(only) => std::vec![only],
            None => self.cluster.clients.keys().copied().collect(),
        };
        loop {
            let mut next = Some(self.first());
            let mut left = allowed.clone();
            let mut refusal = None;
            while let Some(node) = next
                .filter(|node| left.contains(node))
                .or(left.first().copied())
            {
                left.retain(|other| *other != node);
                match self.send(node, request) {
                    MemberOutcome::Replied(reply) => {
                        self.leader.store(node.0, Ordering::Relaxed);
                        return AttemptOutcome::Replied(reply);
                    }
                    MemberOutcome::Elsewhere(reply) => refusal = Some(reply),
                    MemberOutcome::Unknown => return AttemptOutcome::Unknown,
                    MemberOutcome::Forgotten => return AttemptOutcome::Forgotten,
                    MemberOutcome::NotExecuted(leader, why) => {
                        *locked(&self.last_refusal) = why;
                        next = leader;
                    }
                }
                if started.elapsed() + PAUSE >= self.search_time {
                    return refusal.map_or(AttemptOutcome::NotExecuted, AttemptOutcome::Replied);
                }
            }
            if let Some(refusal) = refusal {
                return AttemptOutcome::Replied(refusal);
            } else if allowed.is_empty() {
                return AttemptOutcome::NotExecuted;
            }
            thread::sleep(PAUSE);
        }
    }

    fn send(&self, node: NodeId, request: &ClusterRequest) -> MemberOutcome {
        let usage = if self.shares_connections {
            Usage::Shared
        } else {
            Usage::Private(request.client)
        };
        let mut remote = match self.connection(node, usage, request) {
            Ok(remote) => remote,
            Err(error) => {
                self.pool.close_member(node);
                return MemberOutcome::NotExecuted(None, error.to_string());
            }
        };
        let Ok(outcome) = Self::command(&mut remote, node, request) else {
            self.pool.close_member(node);
            return MemberOutcome::Unknown;
        };
        match outcome {
            // The member may still be executing the command for this connection.
            MemberOutcome::Unknown => {}
            // A member that has reached its connection limit closes the connection.
            MemberOutcome::NotExecuted(_, ref error) if error == FULL => {}
            MemberOutcome::Replied(_)
            | MemberOutcome::Elsewhere(_)
            | MemberOutcome::NotExecuted(..)
            | MemberOutcome::Forgotten => self.pool.put(node, usage, remote),
        }
        outcome
    }

    /// Returns an idle or new connection to `node`. The command itself is not sent yet.
    fn connection(
        &self,
        node: NodeId,
        usage: Usage,
        request: &ClusterRequest,
    ) -> Result<Remote, RemoteError> {
        let Some(mut remote) = self.pool.take(node, usage) else {
            return Remote::open(&self.cluster, &self.credentials(), node, self.reply_timeout);
        };
        // An idle connection can be dead without any sign. A `PING` detects that, whereas a failure
        // of the command, which cannot be retried, would leave its outcome unknown.
        if request.once {
            remote.ask(&["PING"])?;
        }
        Ok(remote)
    }

    /// Reads the credentials again for a new connection, so that a program outlives a change of
    /// its password or certificate. While the files are not valid, the last valid ones are used.
    fn credentials(&self) -> Credentials {
        let current = Credentials::read(&self.cluster);
        let mut last = locked(&self.credentials);
        if let Ok(current) = current {
            *last = current;
        }
        last.clone()
    }

    fn command(
        remote: &mut Remote,
        by: NodeId,
        request: &ClusterRequest,
    ) -> Result<MemberOutcome, RemoteError> {
        let once = request.request_id.iter().flat_map(|id| ["ONCE", id]);
        let once: Vec<Bytes> = once.map(Bytes::from).collect();
        let value = match &request.commands {
            Commands::Single(words) => remote.ask(&[once.as_slice(), words].concat())?,
            Commands::Transaction(commands) => transaction(remote, commands, &once)?,
        };
        let mut reply = Vec::new();
        value.write(Version::Two, &mut reply);
        let reply = ClusterReply { reply, by };
        if let Value::Error(error) = &value {
            // The caller keeps track of the other attempts itself.
            let error = error.strip_prefix(NOT_THIS_ATTEMPT).unwrap_or(error);
            // A `CALL` without a request id is never repeated, so its client gets the very words.
            let is_final = request.once && request.commands.is_call();
            if is_not_executed(error) {
                return Ok(MemberOutcome::NotExecuted(leader(error), error.into()));
            } else if error.starts_with(FORGOTTEN) {
                return Ok(MemberOutcome::Forgotten);
            } else if error.starts_with(REFUSED_HERE) {
                return Ok(MemberOutcome::Elsewhere(reply));
            } else if error.starts_with("UNKNOWN") && !is_final {
                return Ok(MemberOutcome::Unknown);
            }
        }
        Ok(MemberOutcome::Replied(reply))
    }
}

/// Sends `MULTI`, the commands and `EXEC` together, the latter after the words of `once`. Returns
/// the reply to `EXEC`, or the error that made the member discard the transaction.
fn transaction(
    remote: &mut Remote,
    commands: &[Vec<Bytes>],
    once: &[Bytes],
) -> Result<Value, RemoteError> {
    let multi = [Bytes::from("MULTI")];
    let exec = [once, &[Bytes::from("EXEC")]].concat();
    let mut all = vec![multi.as_slice()];
    all.extend(commands.iter().map(Vec::as_slice));
    all.push(&exec);
    let mut replies = remote.ask_all(&all)?;
    let last = replies.pop().expect("each command has a reply");
    let is_discarded = matches!(&last, Value::Error(error) if error.starts_with("EXECABORT"));
    let cause = replies.into_iter().find(|it| matches!(it, Value::Error(_)));
    Ok(cause.filter(|_| is_discarded).unwrap_or(last))
}

/// True if the member did not execute the command, and another might.
fn is_not_executed(error: &str) -> bool {
    let word = error.split(' ').next();
    error == FULL || matches!(word, Some("NOTLEADER" | "BUSY" | "UNANSWERED"))
}

/// The leader that an error names, if any.
fn leader(error: &str) -> Option<NodeId> {
    let name = error.strip_prefix("NOTLEADER n")?.split(' ').next()?;
    name.parse().ok().map(NodeId)
}
