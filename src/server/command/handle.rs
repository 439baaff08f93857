//! A member that replicates a state machine of your own, inside your program.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Mutex;
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_runtime::Start;

use super::running::{Client, RunningMember, start};
use super::{FaultInjection, Registry, ServeError, ServeOptions};
use crate::member::Value;
use crate::member::requests::{Reply, RequestKind};
use crate::operations::operator::{Operator, OperatorError};
use crate::served::state::{self, StateMachine};
use crate::served::{Answer, IssuedId};
use crate::settings::Settings;
use crate::settings::profile::Profile;
use crate::{locked, random};

/// The time after which [`Handle::join`] and [`Handle::replace`] give up a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A running member of a cluster that replicates `S` with Raft. Any member takes any call.
///
/// It is the member that `serve` runs, so the commands `status`, `call`, `join`, `replace` and
/// `export` work on it too. Share it between tasks by reference or in an `Arc`. Its futures run on
/// any executor, and dropping one does not withdraw its call. `models/examples/teller.rs` is a
/// whole program.
#[derive(Debug)]
pub struct Handle<S> {
    member: RunningMember,
    profile: Profile,
    /// The sessions that no call uses now. A session has one call at a time.
    idle: Mutex<Vec<Client>>,
    state_machine: PhantomData<S>,
}

/// The reason why a call of a [`Handle`] has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandleError {
    /// This attempt had no effect, for a reason that may pass. Try again, or at another member.
    #[error("this attempt had no effect: {0}")]
    Declined(String),
    /// The call had no effect, and another attempt would be refused too.
    #[error("the call was refused: {0}")]
    Refused(String),
    /// The call may have taken effect, may do so later, or never.
    #[error("the outcome of the call is unknown")]
    Unknown,
    /// The cluster no longer knows the request id. The call may have taken effect, but no later
    /// attempt will.
    #[error("the request id is forgotten, and the outcome of its call is unknown")]
    Forgotten,
}

/// A member's view of itself and of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The reason why clients should use another member now, or `None` if this one is ready.
    pub unreadiness: Option<String>,
    /// The leader, if this member knows one.
    pub leader: Option<NodeId>,
    /// All that the command `status` shows, such as `may_stop` and `state_version`.
    pub fields: BTreeMap<String, String>,
}

impl<S: StateMachine> Handle<S> {
    /// Starts the member with these settings on threads of its own, and returns once it has read
    /// its journal. `name` is the protocol that the settings name. A first start needs the permit
    /// of `init` or `bootstrap`.
    ///
    /// # Errors
    ///
    /// As [`start`].
    pub fn start(name: &'static str, settings: Settings) -> Result<Self, ServeError> {
        let factory = state::factory::<S>(name);
        let options = ServeOptions {
            start: Start::Recover,
            fault_injection: FaultInjection::Refused,
            record: None,
        };
        Ok(Self {
            profile: factory.profile(),
            member: start(Registry::of(factory), settings, options)?,
            idle: Mutex::default(),
            state_machine: PhantomData,
        })
    }

    /// Executes a command, and returns its reply within `command_ms`.
    ///
    /// # Errors
    ///
    /// See [`HandleError`]. To repeat a command after `Unknown`, use [`Handle::call_once`].
    pub async fn call(&self, command: &S::Command) -> Result<S::Reply, HandleError> {
        let command = state::call::<S>(command);
        reply(self.ask(RequestKind::Command(command)).await?)
    }

    /// Returns a new request id for one command. It holds at every member, and after restarts.
    ///
    /// # Errors
    ///
    /// `Declined`, unless the member is ready.
    pub async fn request_id(&self) -> Result<IssuedId, HandleError> {
        let client = random().map_err(|error| HandleError::Declined(error.to_string()))?;
        let draft = IssuedId::draft(client, self.member.checksum, 0);
        // A member that has not caught up would issue an id that is forgotten already.
        self.text(RequestKind::Ready).await?;
        let id = self
            .text(RequestKind::RequestId(draft, String::new()))
            .await?;
        id.parse().or(Err(HandleError::Declined(id)))
    }

    /// Executes a command unless it was executed under this id before, and returns its first reply.
    /// After `Declined` and `Unknown`, repeat the call with the same id, at any member.
    ///
    /// # Errors
    ///
    /// See [`HandleError`]. `Declined` says nothing about other attempts.
    pub async fn call_once(
        &self,
        id: IssuedId,
        command: &S::Command,
    ) -> Result<S::Reply, HandleError> {
        if id.cluster != self.member.checksum {
            return Err(HandleError::Forgotten);
        }
        let command = state::call::<S>(command);
        reply(self.ask(RequestKind::Once(id, command)).await?)
    }

    /// Says whether the member is ready, and who leads.
    pub async fn status(&self) -> Status {
        let text = self.text(RequestKind::Status).await;
        let text = text.unwrap_or("ready:the member has stopped, or waits for its disk".into());
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        let fields: BTreeMap<String, String> = fields.map(|(a, b)| (a.into(), b.into())).collect();
        let leader = fields
            .get("leader")
            .and_then(|it| it.get(1..)?.parse().ok());
        Status {
            unreadiness: fields.get("ready").filter(|it| *it != "yes").cloned(),
            leader: leader.map(NodeId),
            fields,
        }
    }

    /// Makes a running node a voter, as the command `join` does. Blocks until it votes.
    ///
    /// # Errors
    ///
    /// If the settings do not list the node, or a step fails for a minute.
    pub fn join(&self, node: NodeId) -> Result<String, OperatorError> {
        self.operate(|operator| operator.join(node))
    }

    /// Readmits a member that runs with an empty disk, as the command `replace` does. Blocks until
    /// it votes.
    ///
    /// # Errors
    ///
    /// If another member is down, or a step fails for a minute.
    pub fn replace(&self, node: NodeId) -> Result<String, OperatorError> {
        self.operate(|operator| operator.readmit(node))
    }

    /// Takes the addresses and keys of new members: see [`RunningMember::reload`].
    pub fn reload(&self, settings: Settings) {
        self.member.reload(settings);
    }

    /// Hands over the leadership, answers the calls in progress, and stops. Blocks until then.
    ///
    /// # Errors
    ///
    /// If the member had to stop because of an error, now or earlier.
    pub fn shutdown(&self) -> Result<(), ServeError> {
        self.member.shutdown()
    }

    fn operate(
        &self,
        procedure: impl FnOnce(&mut Operator<'_>) -> Result<String, OperatorError>,
    ) -> Result<String, OperatorError> {
        let cluster = locked(&self.member.settings).cluster(&[self.profile]);
        let cluster = cluster.map_err(|error| OperatorError::Invalid(error.to_string()))?;
        procedure(&mut Operator::new(&cluster, STEP_TIMEOUT))
    }

    async fn ask(&self, kind: RequestKind) -> Result<Reply, HandleError> {
        let client = locked(&self.idle).pop();
        let client = client.unwrap_or_else(|| self.member.client());
        let reply = client.ask(kind).await;
        locked(&self.idle).push(client);
        reply.or(Err(HandleError::Unknown))
    }

    async fn text(&self, kind: RequestKind) -> Result<String, HandleError> {
        match self.ask(kind).await {
            Ok(Reply::Value(Value::Bulk(text))) => Ok(text),
            Ok(Reply::Value(Value::Error(why))) => Err(HandleError::Declined(why)),
            Ok(_) | Err(_) => Err(HandleError::Declined("the member does not answer".into())),
        }
    }
}

fn reply<R: serde::de::DeserializeOwned>(reply: Reply) -> Result<R, HandleError> {
    Err(match reply {
        Reply::Answer(Answer::Encoded(bytes)) => {
            return postcard::from_bytes(&bytes).or(Err(HandleError::Unknown));
        }
        Reply::Answer(Answer::Refused(why)) => HandleError::Refused(why),
        Reply::Answer(Answer::Declined(why)) | Reply::Value(Value::Error(why)) => {
            HandleError::Declined(why)
        }
        Reply::Answer(Answer::Busy) => HandleError::Declined("the member is busy".into()),
        Reply::Answer(Answer::NotLeader(_)) => HandleError::Declined("no leader answers".into()),
        Reply::Answer(Answer::Forgotten | Answer::UnknownForGood) => HandleError::Forgotten,
        Reply::Answer(_) | Reply::Value(_) => HandleError::Unknown,
    })
}
