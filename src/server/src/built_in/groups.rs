//! Lets the writes of several connections share a request, and so a place in the log.
//!
//! A *group* is one batch of the writes that have arrived together. It waits for no other group, so
//! it adds no latency. It has a session of its own, which each of its connections remembers until
//! the outcome is known: nothing later of that connection may overtake the group.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_protocols::values::kv::{Operation, Reply};
use quorate_udp::CallError;
use tokio::sync::watch;
use tokio::task::yield_now;

use super::key_value;
use crate::failure::Failure;
use crate::pipeline::{BATCH_COMMANDS_MAX, Command, Replies, Session, SharedSession};
use crate::service::KeyCommand;

type Outcome = Result<Reply, Failure>;

pub(super) struct Groups {
    /// The limit on the [size](Operation::bytes) of a batch.
    bytes_max: usize,
    /// The group that takes further writes. The connection that began it owns it, and sends it.
    open: Mutex<Weak<Mutex<Group>>>,
    /// A store remembers only so many sessions, so these are used again.
    idle_sessions: Mutex<Vec<Session>>,
}

struct Group {
    operations: Vec<Operation>,
    bytes: usize,
    session: SharedSession,
    outcome: watch::Receiver<Option<Outcome>>,
}

/// A connection's share of a group.
struct Share {
    places: Range<usize>,
    outcome: watch::Receiver<Option<Outcome>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Groups {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            open: Mutex::default(),
            idle_sessions: Mutex::default(),
        }
    }

    /// Executes the first commands of a connection, by giving `call` an operation.
    pub(super) async fn execute(
        &self,
        session: &mut Session,
        commands: &[Command],
        call: impl AsyncFn(&mut Session, Operation) -> Outcome,
    ) -> Replies {
        if let Err(failure) = settle(session, &call).await {
            return vec![Err(failure)];
        }
        let Some(mut writes) = self.writes(commands).filter(|_| !session.is_in_doubt()) else {
            return key_value::execute(session, commands, self.bytes_max, call).await;
        };
        let open = lock(&self.open).upgrade();
        let joined = open.and_then(|group| self.join(&group, session, &mut writes));
        let mut share = match joined {
            Some(share) => share,
            None => self.send_new(session, writes, call).await,
        };
        let outcome = share.outcome.wait_for(Option::is_some).await;
        let failure = match outcome.as_deref() {
            Ok(Some(Ok(Reply::Batch(replies)))) if let Some(own) = replies.get(share.places) => {
                session.group = None;
                let answer =
                    |(command, reply): (_, &Reply)| key_value::answer(command, reply.clone());
                return commands.iter().zip(own).map(answer).collect();
            }
            Ok(Some(Err(failure))) => failure.clone(),
            // The connection that was to send the group may have given up.
            Ok(_) | Err(_) => CallError::Unknown.into(),
        };
        vec![Err(failure); commands.len()]
    }

    /// The operations of the commands, if all are writes and fit one group. Their replies are
    /// short, so such a batch is always executed whole.
    fn writes(&self, commands: &[Command]) -> Option<Vec<Operation>> {
        let write = |command: &Command| match command {
            Command::Key(KeyCommand::Get(_)) | Command::Call(_) => None,
            Command::Key(_) if command.bytes() > self.bytes_max => None,
            Command::Key(_) => key_value::operation(command).ok(),
        };
        let writes: Vec<_> = commands.iter().map(write).collect::<Option<_>>()?;
        self.has_room(0, 0, &writes).then_some(writes)
    }

    fn has_room(&self, count: usize, bytes: usize, writes: &[Operation]) -> bool {
        count + writes.len() <= BATCH_COMMANDS_MAX
            && bytes + Operation::batch_bytes(writes) <= self.bytes_max
    }

    /// Moves the writes into the group, if that has room.
    fn join(
        &self,
        group: &Mutex<Group>,
        session: &mut Session,
        writes: &mut Vec<Operation>,
    ) -> Option<Share> {
        let mut group = lock(group);
        let start = group.operations.len();
        self.has_room(start, group.bytes, writes).then(|| {
            group.bytes += Operation::batch_bytes(writes);
            group.operations.append(writes);
            session.group = Some(Arc::clone(&group.session));
            Share {
                places: start..group.operations.len(),
                outcome: group.outcome.clone(),
            }
        })
    }

    /// Begins a group with these writes, lets the other connections join it, and sends it.
    async fn send_new(
        &self,
        session: &mut Session,
        writes: Vec<Operation>,
        call: impl AsyncFn(&mut Session, Operation) -> Outcome,
    ) -> Share {
        let idle = lock(&self.idle_sessions).pop().unwrap_or_default();
        let shared = SharedSession::new(idle.into());
        let mut sender = shared.lock().await;
        session.group = Some(Arc::clone(&shared));
        let (publisher, outcome) = watch::channel(None);
        let share = Share {
            places: 0..writes.len(),
            outcome: outcome.clone(),
        };
        let group = Arc::new(Mutex::new(Group {
            bytes: Operation::batch_bytes(&writes),
            operations: writes,
            session: Arc::clone(&shared),
            outcome,
        }));
        *lock(&self.open) = Arc::downgrade(&group);
        yield_now().await;
        let operations = std::mem::take(&mut lock(&group).operations);
        // All connections run on one thread, so none has the group at this moment.
        drop(group);
        publisher.send_replace(Some(
            call(&mut sender, Operation::Batch(operations.into())).await,
        ));
        if !sender.is_in_doubt() {
            lock(&self.idle_sessions).push(std::mem::take(&mut sender));
        }
        share
    }
}

/// Makes sure that the connection's last group takes no effect from now on. Any later request of
/// the group's session does that.
pub(super) async fn settle(
    session: &mut Session,
    call: impl AsyncFn(&mut Session, Operation) -> Outcome,
) -> Result<(), Failure> {
    if let Some(group) = &session.group {
        let call_nothing =
            async |sender: &mut Session| call(sender, Operation::Batch([].into())).await;
        group.lock().await.settle(call_nothing).await?;
    }
    session.group = None;
    Ok(())
}
