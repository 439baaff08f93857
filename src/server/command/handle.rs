//! A member that replicates a state machine of your own, inside your program.

use std::io;
use std::marker::PhantomData;
use std::panic::resume_unwind;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_machine::encoding::Unencodable;
use tokio::sync::{mpsc, oneshot, watch};

use super::serve::{Control, FaultInjection, Ready, ServeOptions};
use super::{Registry, ServeError};
use crate::member::requests::{Reply, RequestKind};
use crate::member::{Readiness, Status, Value};
use crate::operations::operator::{Operator, OperatorError};
use crate::ports::redis::listener::{LocalCall, LocalClients};
use crate::served::state::{self, StateMachine};
use crate::served::{Answer, IssuedId};
use crate::settings::Settings;
use crate::settings::profile::Profile;
use crate::{locked, random};

/// The stack size of the member's thread, in bytes. It equals that of a main thread on Linux,
/// because `quorate serve` runs its member on the main thread.
const STACK_BYTES: usize = 8 << 20;
/// The time after which [`Handle::join`] and [`Handle::replace`] give up a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A running member of a cluster that replicates `S` with Raft. Any member takes any call.
///
/// It is the member that `serve` runs, so the commands `status`, `call`, `join`, `replace` and
/// `export` work on it too. Share it between tasks by reference or in an `Arc`. Its futures run on
/// any executor, and dropping one does not withdraw its call. `models/examples/teller.rs` is a
/// whole program.
///
/// The member handles no signals and prints nothing; its log goes to [`tracing`]. Dropping the
/// handle shuts the member down, and discards any error.
#[derive(Debug)]
pub struct Handle<S> {
    profile: Profile,
    settings: Arc<Mutex<Settings>>,
    /// The [checksum](crate::settings::Cluster::checksum) of the cluster.
    checksum: u32,
    control: Control,
    clients: LocalClients,
    /// The sessions that no call uses now. A session has one call at a time.
    idle: Mutex<Vec<mpsc::Sender<LocalCall>>>,
    /// The reason why the member has stopped, once it has.
    end: watch::Receiver<Option<String>>,
    threads: Mutex<Option<Threads>>,
    state_machine: PhantomData<S>,
}

#[derive(Debug)]
struct Threads {
    member: JoinHandle<Result<(), ServeError>>,
    reloader: JoinHandle<()>,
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
    /// The command has taken effect, but its reply cannot be encoded. Do not repeat it.
    #[error("the command has taken effect, but its reply cannot be encoded")]
    ReplyLost,
    /// The member has stopped, for this reason, and takes no further call. A call that was under
    /// way may have taken effect, or may do so later.
    #[error("{0}")]
    Stopped(String),
}

impl<S: StateMachine> Handle<S> {
    /// Starts the member with these settings on threads of its own, and returns once it has read
    /// its journal. `name` is the protocol that the settings name. A first start needs the permit
    /// of `init` or `bootstrap`.
    ///
    /// # Errors
    ///
    /// If the member cannot start. Its ports and its journal are then released. Unlike
    /// `quorate serve`, this does not wait for a [passing](super::Cause::Passing) cause to pass.
    pub fn start(name: &'static str, settings: Settings) -> Result<Self, ServeError> {
        let factory = state::factory::<S>(name);
        let profile = factory.profile();
        let options = ServeOptions {
            fault_injection: FaultInjection::Refused,
            record: None,
        };
        let settings = Arc::new(Mutex::new(settings));
        let current = Arc::clone(&settings);
        let source = move || Ok(locked(&current).clone());
        let control = Control::default();
        let controlled = control.clone();
        let (report, ready) = channel();
        let on_ready = move |it: Ready| report.send(it).or(Err(io::ErrorKind::Other.into()));
        let (report_end, end) = watch::channel(None);
        let serve = move || {
            let outcome = Registry::of(factory).serve(source, &options, &controlled, on_ready);
            let reason = match &outcome {
                Ok(()) => "the member was shut down".into(),
                Err(error) => error.to_string(),
            };
            if let Err(ServeError::Stopped(node, _)) = &outcome {
                tracing::error!(%node, event = "failed", "{reason}");
            }
            report_end.send_replace(Some(reason));
            outcome
        };
        let thread = thread::Builder::new().name("member".into());
        let member = thread.stack_size(STACK_BYTES).spawn(serve);
        let member = member.map_err(ServeError::System)?;
        let Ok(ready) = ready.recv() else {
            let outcome = member.join().unwrap_or_else(|panic| resume_unwind(panic));
            return Err(outcome.expect_err("a member is ready before it can succeed"));
        };
        let reloader = ready.reloader;
        Ok(Self {
            profile,
            settings,
            checksum: ready.checksum,
            control,
            clients: ready.clients,
            idle: Mutex::default(),
            end,
            threads: Mutex::new(Some(Threads { member, reloader })),
            state_machine: PhantomData,
        })
    }

    /// Executes a command, and returns its reply within `command_ms`.
    ///
    /// # Errors
    ///
    /// See [`HandleError`]. To repeat a command after `Unknown`, use [`Handle::call_once`].
    pub async fn call(&self, command: &S::Command) -> Result<S::Reply, HandleError> {
        let command = state::call::<S>(command).map_err(|error| refused(&error))?;
        reply::<S>(self.ask(RequestKind::Command(command)).await?)
    }

    /// Returns a new request id for one command. It holds at every member, and after restarts.
    ///
    /// # Errors
    ///
    /// `Declined`, unless the member is ready and reaches its leader, or `Stopped`.
    pub async fn request_id(&self) -> Result<IssuedId, HandleError> {
        let client = random().map_err(|error| HandleError::Declined(error.to_string()))?;
        let draft = IssuedId::draft(client, self.checksum, 0);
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
        if id.cluster != self.checksum {
            return Err(HandleError::Forgotten);
        }
        let command = state::call::<S>(command).map_err(|error| refused(&error))?;
        reply::<S>(self.ask(RequestKind::Once(id, command)).await?)
    }

    /// Says whether the member is ready, and who leads.
    pub async fn status(&self) -> Status {
        let reason = match self.ask(RequestKind::Status).await {
            Ok(Reply::Status(status)) => return *status,
            Ok(Reply::Value(_) | Reply::Answer(_)) => "the member waits for its disk".into(),
            Err(error) => error.to_string(),
        };
        Status {
            readiness: Readiness::NotReady { reason },
            ..Status::default()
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

    /// Asks the member to take the addresses and keys of the other members from `settings`, and to
    /// read its passwords and certificates again, as SIGHUP does for `quorate serve`. Returns at
    /// once; the log reports the outcome as the event `reloaded` or `reload_failed`.
    pub fn reload(&self, settings: Settings) {
        *locked(&self.settings) = settings;
        self.control.reload.store(true, Ordering::Relaxed);
    }

    /// Waits until the member has stopped, and returns the reason. A member stops by itself if its
    /// disk fails, or if `apply` panics. Await this beside your other work, or an idle program will
    /// not notice.
    pub async fn stopped(&self) -> String {
        let mut end = self.end.clone();
        let reason = end.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|it| it.clone());
        reason.unwrap_or_else(|| "the member's thread panicked".into())
    }

    /// Hands over the leadership, answers the calls in progress, and stops. Blocks until the ports
    /// and the journal are released, which includes waiting for any DNS lookup in progress.
    ///
    /// # Errors
    ///
    /// If the member had to stop because of an error, now or earlier.
    pub fn shutdown(&self) -> Result<(), ServeError> {
        self.end().unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn operate(
        &self,
        procedure: impl FnOnce(&mut Operator<'_>) -> Result<String, OperatorError>,
    ) -> Result<String, OperatorError> {
        let cluster = locked(&self.settings).cluster(&[self.profile]);
        let cluster = cluster.map_err(|error| OperatorError::Invalid(error.to_string()))?;
        procedure(&mut Operator::new(&cluster, STEP_TIMEOUT))
    }

    async fn ask(&self, kind: RequestKind) -> Result<Reply, HandleError> {
        let session = locked(&self.idle).pop();
        let session = session.unwrap_or_else(|| {
            let (session, calls) = mpsc::channel(1);
            // A member that has stopped takes no session, which is noticed below.
            let _ = self.clients.send(calls);
            session
        });
        let (reply_to, reply) = oneshot::channel();
        let asked = async {
            session.send(LocalCall { kind, reply_to }).await.ok()?;
            reply.await.ok()
        };
        // A channel that closes during a send may keep the call, which would then wait forever.
        let reply = tokio::select! {
            biased;
            Some(reply) = asked => reply,
            reason = self.stopped() => return Err(HandleError::Stopped(reason)),
        };
        locked(&self.idle).push(session);
        Ok(reply)
    }

    async fn text(&self, kind: RequestKind) -> Result<String, HandleError> {
        match self.ask(kind).await? {
            Reply::Value(Value::Bulk(text)) => Ok(text),
            Reply::Value(Value::Error(why)) => Err(HandleError::Declined(why)),
            Reply::Value(_) | Reply::Status(_) | Reply::Answer(_) => Err(HandleError::Declined(
                "the member waits for its disk, or for its leader".into(),
            )),
        }
    }
}

impl<S> Handle<S> {
    fn end(&self) -> thread::Result<Result<(), ServeError>> {
        let mut running = locked(&self.threads);
        let Some(threads) = running.take() else {
            return Ok(Ok(()));
        };
        self.control.stop.store(true, Ordering::Relaxed);
        self.control.wake.notify_one();
        let outcome = threads.member.join();
        threads.reloader.join().and(outcome)
    }
}

impl<S> Drop for Handle<S> {
    fn drop(&mut self) {
        // The member has logged its error.
        let _ = self.end();
    }
}

fn refused(error: &Unencodable) -> HandleError {
    HandleError::Refused(error.to_string())
}

fn reply<S: StateMachine>(reply: Reply) -> Result<S::Reply, HandleError> {
    Err(match reply {
        Reply::Answer(Answer::Encoded(bytes)) => {
            return state::reply::<S>(&bytes).ok_or(HandleError::ReplyLost);
        }
        Reply::Answer(Answer::ReplyLost) => HandleError::ReplyLost,
        Reply::Answer(Answer::Refused(why)) => HandleError::Refused(why),
        Reply::Answer(Answer::Declined(why)) | Reply::Value(Value::Error(why)) => {
            HandleError::Declined(why)
        }
        Reply::Answer(Answer::Busy) => HandleError::Declined("the member is busy".into()),
        Reply::Answer(Answer::NotLeader(_)) => HandleError::Declined("no leader answers".into()),
        Reply::Answer(Answer::Forgotten | Answer::UnknownForGood) => HandleError::Forgotten,
        Reply::Answer(_) | Reply::Status(_) | Reply::Value(_) => HandleError::Unknown,
    })
}
