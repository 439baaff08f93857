//! A member that runs inside another program, on a thread of its own.

use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use tokio::sync::{mpsc, oneshot};

use super::registry::Registry;
use super::serve::{Control, Ready, ServeError, ServeOptions};
use crate::locked;
use crate::member::Value;
use crate::member::requests::{Reply, RequestKind};
use crate::ports::redis::listener::{LocalCall, LocalClients};
use crate::served::{Answer, Command};
use crate::settings::Settings;

/// The stack size of the member's thread, in bytes. It equals that of a main thread on Linux,
/// because `quorate serve` runs its member on the main thread.
const STACK_BYTES: usize = 8 << 20;

/// Starts a member on a new thread, and returns once it has recovered its journal and serves its
/// ports. It handles no signals and prints nothing; its log goes to [`tracing`]. The protocol
/// that the settings name must be in `registry`.
///
#[cfg_attr(feature = "built-in", doc = "```")]
#[cfg_attr(not(feature = "built-in"), doc = "```ignore")]
/// use quorate_server::command::{FaultInjection, Registry, ServeOptions, Start, start};
/// use quorate_server::served::{Answer, Command};
/// use quorate_server::settings::{Member, Settings};
///
/// # let directory = tempfile::tempdir()?;
/// # let address = quorate_server::command::loopback::free_addresses(1)?[0].0.to_string();
/// let settings = Settings {
///     cluster: Some(1),
///     protocol: Some("register".into()),
///     id: Some(0),
///     members: Some(vec![Member { id: 0, address, clients: None }]),
///     data: Some(directory.path().join("n0")),
///     insecure: Some(true),
///     ..Settings::default()
/// };
/// let options = ServeOptions {
///     start: Start::Bootstrap,
///     fault_injection: FaultInjection::Refused,
///     record: None,
/// };
/// let member = start(Registry::built_in(), settings, options)?;
/// member.call(Command::Set { key: "colour".into(), value: "red".into() })?;
/// let answer = member.call(Command::Get { key: "colour".into() })?;
/// assert_eq!(answer, Answer::Value(Some("red".into())));
/// member.shutdown()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// If the member cannot start. Its ports and its journal are then released. Unlike
/// `quorate serve`, this does not wait for a [passing](super::Cause::Passing) cause to pass.
pub fn start(
    registry: Registry,
    settings: Settings,
    options: ServeOptions,
) -> Result<RunningMember, ServeError> {
    let settings = Arc::new(Mutex::new(settings));
    let current = Arc::clone(&settings);
    let source = move || Ok(locked(&current).clone());
    let control = Control::default();
    let controlled = control.clone();
    let (report, ready) = channel();
    let on_ready = move |ready: Ready| report.send(ready).map_err(|_| io::ErrorKind::Other.into());
    let thread = thread::Builder::new()
        .name("member".into())
        .stack_size(STACK_BYTES)
        .spawn(move || registry.serve(source, &options, &controlled, on_ready))
        .map_err(ServeError::System)?;
    let Ok(ready) = ready.recv() else {
        let outcome = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        return Err(outcome.expect_err("a member reports that it is ready before it can succeed"));
    };
    Ok(RunningMember {
        settings,
        control,
        client: Client::new(&ready.clients),
        clients: ready.clients,
        checksum: ready.checksum,
        threads: Mutex::new(Some(Threads {
            member: thread,
            reloader: ready.reloader,
        })),
    })
}

/// A member that [`start`] has started. Dropping it shuts the member down, and discards any error.
#[derive(Debug)]
pub struct RunningMember {
    pub(super) settings: Arc<Mutex<Settings>>,
    pub(super) checksum: u32,
    control: Control,
    client: Client,
    clients: LocalClients,
    threads: Mutex<Option<Threads>>,
}

#[derive(Debug)]
struct Threads {
    member: JoinHandle<Result<(), ServeError>>,
    reloader: JoinHandle<()>,
}

impl RunningMember {
    /// A new client with a session of its own. Calls of different clients run concurrently.
    pub fn client(&self) -> Client {
        Client::new(&self.clients)
    }

    /// Like [`Client::call`], in one session that all callers of this handle share.
    ///
    /// # Errors
    ///
    /// If the member has stopped, or is excluded from the cluster.
    pub fn call(&self, command: Command) -> Result<Answer, CallError> {
        self.client.call(command)
    }

    /// Like [`Client::call_async`], in the session of [`RunningMember::call`].
    ///
    /// # Errors
    ///
    /// If the member has stopped, or is excluded from the cluster.
    pub async fn call_async(&self, command: Command) -> Result<Answer, CallError> {
        self.client.call_async(command).await
    }

    /// Asks the member to take the addresses and keys of the other members from `settings`, and to
    /// read its passwords and certificates again, as SIGHUP does for `quorate serve`. Returns at
    /// once; the log reports the outcome as the event `reloaded` or `reload_failed`.
    pub fn reload(&self, settings: Settings) {
        *locked(&self.settings) = settings;
        self.control.reload.store(true, Ordering::Relaxed);
    }

    /// Stops the member as SIGTERM stops `quorate serve`: a leader hands over, and the commands in
    /// progress are answered. Blocks until the ports and the journal are released and the member's
    /// threads have ended. That includes waiting for any DNS lookup in progress.
    ///
    /// # Errors
    ///
    /// If the member had to stop because of an error, now or earlier.
    pub fn shutdown(&self) -> Result<(), ServeError> {
        self.join().unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn join(&self) -> thread::Result<Result<(), ServeError>> {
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

impl Drop for RunningMember {
    fn drop(&mut self) {
        // A panic has printed its own message.
        let _ = self.join();
    }
}

/// The reason why a call has no [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The member has stopped. A command that was under way may or may not have taken effect.
    #[error("the member has stopped; the command may or may not have taken effect")]
    Stopped,
    /// The member was removed or rejected by the others. The command had no effect.
    #[error("{0}")]
    Excluded(String),
}

/// A client of a [`RunningMember`] with a session of its own, like one connection to the client
/// port. It has an operator's rights without a password. Its calls run one after the other.
#[derive(Debug)]
pub struct Client {
    calls: mpsc::Sender<LocalCall>,
}

impl Client {
    fn new(clients: &LocalClients) -> Self {
        let (calls, received) = mpsc::channel(1);
        // A channel that closes during a send may keep the message without delivering it, so the
        // channel is checked again after the send.
        if clients.send(received).is_err() || clients.is_closed() {
            // Without a receiver, each call reports that the member has stopped.
            let (calls, _) = mpsc::channel(1);
            return Self { calls };
        }
        Self { calls }
    }

    /// Executes a command, and blocks until it is answered. Refusals and timeouts are answers too:
    /// see [`Answer::NotLeader`] and [`Answer::Unknown`].
    ///
    /// # Errors
    ///
    /// If the member has stopped, or is excluded from the cluster.
    pub fn call(&self, command: Command) -> Result<Answer, CallError> {
        pollster::block_on(self.call_async(command))
    }

    /// Like [`Client::call`], but for any async executor. Dropping the future does not withdraw the
    /// command.
    ///
    /// # Errors
    ///
    /// If the member has stopped, or is excluded from the cluster.
    pub async fn call_async(&self, command: Command) -> Result<Answer, CallError> {
        match self.ask(RequestKind::Command(command)).await? {
            Reply::Answer(answer) => Ok(answer),
            // The member doubts its clock. Unlike an exclusion, that passes, so the caller may
            // retry.
            Reply::Value(Value::Error(why)) if why.starts_with("BUSY") => Ok(Answer::Busy),
            Reply::Value(Value::Error(why)) => Err(CallError::Excluded(why)),
            Reply::Value(other) => unreachable!("a command was answered by {other:?}"),
        }
    }

    pub(super) async fn ask(&self, kind: RequestKind) -> Result<Reply, CallError> {
        let (reply_to, reply) = oneshot::channel();
        let sent = self.calls.send(LocalCall { kind, reply_to }).await;
        // A channel that closes during a send may keep the call, which would then wait forever.
        if sent.is_err() || self.calls.is_closed() {
            return Err(CallError::Stopped);
        }
        reply.await.or(Err(CallError::Stopped))
    }
}
