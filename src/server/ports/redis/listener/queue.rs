//! The requests that wait for the node. The transactions of all connections are combined into
//! shared batches, each of which costs only one log entry or one read, one request id, and with
//! PBFT one signature.
//!
//! A request stays here until the moment at which the node takes it. Until then it can be refused
//! with the certainty that it was not executed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use quorate_protocols::values::transaction::{Batch, Transaction, Verdict, size, writes};
use tokio::sync::{Notify, oneshot};

use super::Random;
use super::patience::{Patience, Timekeeper};
use crate::clock;
use crate::member::Value;
use crate::member::requests::{Reply, Request, RequestKind, WAITING_MAX};
use crate::served::{Answer, Command};

/// The maximum size of a batch of several transactions, in bytes.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;
/// The maximum number of batches in progress. The limit applies separately to batches that go
/// through the log and to batches that only read. Later transactions wait, and form the next
/// batches.
const BATCHES_MAX: usize = 2;

/// The results of submitted transactions. If only the first few were executed, the list has only
/// their results. An error applies to all submitted transactions.
pub(super) type Verdicts = Result<Vec<Verdict>, Reply>;

/// A task that waits for an outcome, until it has been given one.
struct Waiter<T> {
    patience: Patience,
    task: Option<oneshot::Sender<T>>,
}

impl<T> Waiter<T> {
    fn finish(&mut self, outcome: T) {
        if let Some(task) = self.task.take() {
            // The task may be gone.
            let _ = task.send(outcome);
        }
    }

    fn is_waiting(&self) -> bool {
        self.task.is_some()
    }
}

/// A request outside the shared batches that the node has not taken yet.
struct Single {
    session: u64,
    kind: RequestKind,
    /// `None` for a notice to the node, such as the end of a session. A notice needs no reply, and
    /// is never dropped.
    waiter: Option<Waiter<Reply>>,
}

/// A request outside the shared batches that the node has taken.
struct Taken {
    session: u64,
    waiter: Waiter<Reply>,
    reply: Receiver<Reply>,
    /// The answer if the node gives none in time.
    otherwise: Answer,
}

/// Transactions of one connection.
struct Job {
    transactions: Vec<Transaction>,
    bytes: usize,
    waiter: Waiter<Verdicts>,
}

/// A batch under way.
struct Sent {
    session: u64,
    is_logged: bool,
    jobs: Vec<Job>,
    reply: Receiver<Reply>,
}

pub(super) struct Queue {
    /// Wakes the event loop.
    wake: Arc<Notify>,
    time: Timekeeper,
    singles: VecDeque<Single>,
    /// The number of notices among `singles`. They do not count towards its limit, so that clients
    /// are not refused because thousands of others have just left.
    notices: usize,
    taken: Vec<Taken>,
    /// The waiting jobs: at index 0 those that only read, and at index 1 those that go through the
    /// log.
    jobs: [VecDeque<Job>; 2],
    sent: Vec<Sent>,
    idle_sessions: Vec<u64>,
    random: Random,
}

impl Queue {
    /// Creates an empty queue. `timeout` is the longest time from a command's arrival to its
    /// answer.
    pub(super) fn new(wake: Arc<Notify>, timeout: Duration, random: Random) -> Self {
        Self {
            wake,
            time: Timekeeper::new(timeout),
            singles: VecDeque::new(),
            notices: 0,
            taken: Vec::new(),
            jobs: Default::default(),
            sent: Vec::new(),
            idle_sessions: Vec::new(),
            random,
        }
    }

    /// Queues a request of a session. The future resolves to the node's reply, or to an error
    /// answer if the request times out.
    pub(super) fn ask(
        &mut self,
        session: u64,
        kind: RequestKind,
        patience: Patience,
    ) -> impl Future<Output = Reply> + use<> {
        let (task, replied) = oneshot::channel();
        let task = Some(task);
        let mut waiter = Waiter { patience, task };
        if self.singles.len() - self.notices < WAITING_MAX {
            self.push(session, kind, Some(waiter));
        } else {
            waiter.finish(Reply::Answer(Answer::Busy));
        }
        async { replied.await.unwrap_or(Reply::Answer(Answer::Unknown)) }
    }

    /// Queues the end of a session.
    pub(super) fn end_session(&mut self, session: u64) {
        self.push(session, RequestKind::Disconnected, None);
    }

    fn push(&mut self, session: u64, kind: RequestKind, waiter: Option<Waiter<Reply>>) {
        self.notices += usize::from(waiter.is_none());
        self.singles.push_back(Single {
            session,
            kind,
            waiter,
        });
        self.wake.notify_one();
    }

    /// Queues transactions for a shared batch. The future resolves to their results.
    pub(super) fn submit(
        &mut self,
        transactions: Vec<Transaction>,
        patience: Patience,
    ) -> impl Future<Output = Verdicts> + use<> {
        let (task, verdicts) = oneshot::channel();
        let task = Some(task);
        self.jobs[usize::from(transactions.iter().any(|it| writes(it)))].push_back(Job {
            bytes: transactions.iter().map(|it| size(it)).sum(),
            transactions,
            waiter: Waiter { patience, task },
        });
        self.wake.notify_one();
        async {
            verdicts
                .await
                .unwrap_or(Err(Reply::Answer(Answer::Unknown)))
        }
    }

    /// True if the event loop would find a request, or a job that can be sent in a new batch.
    pub(super) fn has_requests(&self) -> bool {
        !self.singles.is_empty() || self.can_send(false) || self.can_send(true)
    }

    fn can_send(&self, is_logged: bool) -> bool {
        let under_way = self.sent.iter().filter(|it| it.is_logged == is_logged);
        !self.jobs[usize::from(is_logged)].is_empty() && under_way.count() < BATCHES_MAX
    }

    /// Refuses the waiting requests that are too late to start, or whose clients have left.
    pub(super) fn refuse_late(&mut self) {
        self.time.advance();
        let time = &self.time;
        self.singles.retain_mut(|single| match &mut single.waiter {
            Some(waiter) if time.is_too_late_to_start(&waiter.patience) => {
                waiter.finish(not_started(&waiter.patience));
                false
            }
            Some(_) | None => true,
        });
        for jobs in &mut self.jobs {
            jobs.retain_mut(|Job { waiter, .. }| {
                if time.is_too_late_to_start(&waiter.patience) {
                    waiter.finish(Err(not_started(&waiter.patience)));
                }
                waiter.is_waiting()
            });
        }
    }

    /// Hands the next request to the node. From now on it may be executed.
    pub(super) fn next_request(&mut self) -> Option<Request> {
        self.next_single()
            .or_else(|| self.next_batch(false))
            .or_else(|| self.next_batch(true))
    }

    fn next_single(&mut self) -> Option<Request> {
        let single = self.singles.pop_front()?;
        self.notices -= usize::from(single.waiter.is_none());
        let (reply_to, reply) = sync_channel(1);
        if let Some(waiter) = single.waiter {
            self.taken.push(Taken {
                session: single.session,
                waiter,
                reply,
                otherwise: without_reply(&single.kind),
            });
        }
        Some(Request {
            connection: single.session,
            kind: single.kind,
            reply_to,
        })
    }

    /// Makes a batch of the waiting jobs of one kind.
    fn next_batch(&mut self, is_logged: bool) -> Option<Request> {
        if !self.can_send(is_logged) {
            return None;
        }
        let session = self.idle_sessions.pop().or_else(|| (self.random)().ok())?;
        let waiting = &mut self.jobs[usize::from(is_logged)];
        let count = fitting(waiting.iter().map(|job| job.bytes));
        let jobs: Vec<Job> = waiting.drain(..count).collect();
        let transactions = jobs
            .iter()
            .flat_map(|job| &job.transactions)
            .cloned()
            .collect();
        let batch = Batch {
            is_logged,
            ..Batch::new(clock::now(), transactions)
        };
        let (reply_to, reply) = sync_channel(1);
        self.sent.push(Sent {
            session,
            is_logged,
            jobs,
            reply,
        });
        Some(Request {
            connection: session,
            kind: RequestKind::Command(Command::Batch(batch)),
            reply_to,
        })
    }

    /// Hands out the replies that have arrived, and answers the requests that are overdue.
    pub(super) fn collect(&mut self) {
        self.time.advance();
        for mut taken in std::mem::take(&mut self.taken) {
            let is_overdue = self.time.is_overdue(&taken.waiter.patience);
            match taken.reply.try_recv() {
                Ok(reply) => taken.waiter.finish(reply),
                Err(TryRecvError::Empty) if !is_overdue => self.taken.push(taken),
                Err(TryRecvError::Empty | TryRecvError::Disconnected) => {
                    self.push(taken.session, RequestKind::GaveUp, None);
                    taken.waiter.finish(Reply::Answer(taken.otherwise));
                }
            }
        }
        for sent in std::mem::take(&mut self.sent) {
            match sent.reply.try_recv() {
                Ok(Reply::Answer(Answer::Batch(verdicts))) => self.distribute(sent, &verdicts),
                Ok(failure) => self.fail(sent, &failure),
                Err(TryRecvError::Disconnected) => self.fail(sent, &Reply::Answer(Answer::Unknown)),
                Err(TryRecvError::Empty) => self.keep_waiting(sent),
            }
        }
    }

    fn fail(&mut self, sent: Sent, failure: &Reply) {
        // The machine may still be busy with this session.
        self.end_session(sent.session);
        for mut job in sent.jobs {
            job.waiter.finish(Err(failure.clone()));
        }
    }

    /// Keeps waiting for a batch, but answers its overdue jobs. Those jobs stay in the batch,
    /// because results are matched to jobs by position.
    fn keep_waiting(&mut self, mut sent: Sent) {
        for Job { waiter, .. } in &mut sent.jobs {
            if waiter.is_waiting() && self.time.is_overdue(&waiter.patience) {
                waiter.finish(Err(Reply::Answer(Answer::Unknown)));
            }
        }
        if sent.jobs.iter().any(|job| job.waiter.is_waiting()) {
            self.sent.push(sent);
        } else {
            self.end_session(sent.session);
        }
    }

    fn distribute(&mut self, sent: Sent, mut verdicts: &[Verdict]) {
        self.idle_sessions.push(sent.session);
        let waiting = &mut self.jobs[usize::from(sent.is_logged || verdicts.is_empty())];
        let mut jobs = sent.jobs.into_iter();
        while !verdicts.is_empty()
            && let Some(mut job) = jobs.next()
        {
            let (own, rest) = verdicts.split_at(job.transactions.len().min(verdicts.len()));
            job.waiter.finish(Ok(own.into()));
            verdicts = rest;
        }
        let unexecuted = jobs.rev().filter(|job| job.waiter.is_waiting());
        unexecuted.for_each(|job| waiting.push_front(job));
    }
}

/// The refusal of a request that the node never took.
fn not_started(patience: &Patience) -> Reply {
    match &patience.peer {
        Some(peer) if peer.has_left.get() => Reply::Value(Value::Error(
            "BUSY the connection was closed while the command waited; it was not executed".into(),
        )),
        Some(_) | None => Reply::Answer(Answer::Busy),
    }
}

/// The answer to a request that the node has taken, but not answered in time.
fn without_reply(kind: &RequestKind) -> Answer {
    if let RequestKind::Command(command) = kind {
        if command.is_read() {
            Answer::Unanswered
        } else {
            Answer::Unknown
        }
    } else if let RequestKind::Once(..) | RequestKind::Fence(..) | RequestKind::Forget(_) = kind {
        // The request may still take effect after its client has been answered.
        Answer::Unknown
    } else {
        Answer::Busy
    }
}

/// The number of leading items with these sizes that fit in one batch. It is at least 1, so that an
/// oversized item gets a batch of its own.
pub(super) fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let room = sizes.scan(BATCH_BYTES_MAX, |room, size| {
        room.checked_sub(size).map(|left| *room = left)
    });
    room.count().max(1)
}
