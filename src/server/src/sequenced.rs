//! Runs a [`Sequencer`] on a node's thread, and carries jobs and answers to and from it.

use std::collections::BTreeMap;
use std::future::pending;
use std::iter::from_fn;
use std::mem::{replace, take};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use quorate_machine::State;
use quorate_machine::protocol::Calls;
use quorate_sequencer::{Answer, Limits, Outcome, Output, Sequencer, Ticket, Work};
use quorate_udp::{Batch, Batcher, CallError, Handle};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::{runtime, select};

/// The limits on an entry of Raft with several commands. The replies to this many increments fit
/// one group.
pub(crate) const RAFT_LIMITS: Limits = Limits {
    commands: 1024,
    bytes: 256 << 10,
};
/// With this many write requests under way, or this many bytes, further jobs wait in the inbox.
/// There a job that times out is known to have no effect, and one whose caller has gone is freed.
const REQUESTS_MAX: usize = 1024;
const BYTES_MAX: usize = 12 << 20;
/// The number of jobs that leave the inbox under one lock.
const JOBS_PER_LOCK: usize = 32;

/// A protocol with one log and with request ids, whose entries can hold several commands.
pub(crate) trait Batched: Calls<Request: Send, Reply: Send> {
    type Command: Send;
    /// The reply to one command.
    type Result: Send;
    type Error: From<CallError> + Send;

    const LIMITS: Limits;
    /// The request for a read index, if the protocol has one.
    const READ_INDEX: Option<Self::Request>;

    /// The size of a command in an entry.
    fn bytes(command: &Self::Command) -> usize;
    /// Keeps the first commands, at least one, that can make one job, and tells its kind.
    fn plan(state: &State<Self>, commands: &mut Vec<Self::Command>) -> Result<Plan, Self::Error>;
    /// The request that executes the commands of these jobs, which it may take. There may be none.
    fn request(jobs: Vec<&mut Vec<Self::Command>>) -> Self::Request;
    /// The index of the request's entry, or 0 if the protocol does not tell it, with the replies to
    /// its first commands. Returns `None` if the outcome is unknown.
    fn results(reply: Self::Reply) -> Option<(u64, Vec<Self::Result>)>;
}

/// The result of [`Batched::plan`].
#[derive(PartialEq, Eq)]
pub(crate) enum Plan {
    Read,
    Write,
    WriteAlone,
}

/// The purpose of a job.
pub(crate) enum Task<C> {
    /// Executes or reads the first of these.
    Commands(Vec<C>),
    /// The same for a command that was logged in vain, because the replies before it were long.
    Retry(C),
    Read,
    Settle,
}

/// The successful end of a job.
pub(crate) enum Done<'a, M: Batched> {
    /// The first commands were executed, or perhaps none was.
    Executed {
        /// The index of the entry, and the offset of the job in it.
        position: (u64, usize),
        replies: Vec<M::Result>,
        /// What [`Batched::request`] has left of the commands.
        commands: Vec<M::Command>,
    },
    /// The state is recent enough to answer these commands, or the caller's own read.
    Ready(&'a State<M>, Vec<M::Command>),
}

type Respond<M> = Box<dyn FnOnce(Result<Done<'_, M>, <M as Batched>::Error>) + Send>;

struct Job<M: Batched> {
    commands: Vec<M::Command>,
    respond: Respond<M>,
}

struct Inbox<M: Batched> {
    /// By their numbers, each with the time of its arrival.
    jobs: BTreeMap<u64, (Instant, Task<M::Command>, Respond<M>)>,
    next_number: u64,
    is_woken: bool,
    is_closed: bool,
}

fn lock<M: Batched>(inbox: &Mutex<Inbox<M>>) -> MutexGuard<'_, Inbox<M>> {
    inbox.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The callers' end of a node's sequencer.
pub(crate) struct Sequenced<M: Batched> {
    inbox: Arc<Mutex<Inbox<M>>>,
    waker: Waker,
}

/// Takes a job out of the inbox if its caller stops waiting.
struct Waiting<'a, M: Batched>(&'a Sequenced<M>, Option<u64>);

impl<M: Batched> Waiting<'_, M> {
    /// Returns false if the node has taken the job.
    fn withdraw(&mut self) -> bool {
        let remove = |number| lock(&self.0.inbox).jobs.remove(&number);
        self.1.take().and_then(remove).is_some()
    }
}

impl<M: Batched> Drop for Waiting<'_, M> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Wakes the node even if the caller's future is dropped, since other callers rely on that.
struct WakeOnDrop<'a>(&'a Waker);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

impl<M: Batched> Sequenced<M> {
    /// If all callers run on one runtime, pass it as `callers`.
    pub(crate) fn attach(node: &Handle<M>, callers: Option<runtime::Handle>) -> Self {
        let inbox = Arc::new(Mutex::new(Inbox {
            jobs: BTreeMap::new(),
            next_number: 0,
            is_woken: false,
            is_closed: false,
        }));
        let waker = node.batch(Driver {
            inbox: Arc::clone(&inbox),
            sequencer: Sequencer::new(M::LIMITS),
            first_client: fastrand::u64(..),
            wait_max: node.wait_max(),
            callers,
        });
        Self { inbox, waker }
    }

    /// Runs a job, and then `end`. If that gets the state, it runs on the node's thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: Task<M::Command>,
        end: impl FnOnce(Done<'_, M>) -> T + Send + 'static,
    ) -> Result<T, M::Error> {
        self.run_until(pending(), task, end).await
    }

    /// Runs a job of commands. If `end` finds that none was executed, this runs the first one
    /// alone, which `first` gets from what [`Batched::request`] has left of them.
    pub(crate) async fn execute<T: Send + 'static>(
        &self,
        deadline: impl Future<Output = ()>,
        commands: Vec<M::Command>,
        first: impl FnOnce(Vec<M::Command>) -> Result<M::Command, M::Error>,
        end: impl Fn(Done<'_, M>) -> (Option<T>, Vec<M::Command>) + Copy + Send + 'static,
    ) -> Result<Option<T>, M::Error> {
        let mut deadline = pin!(deadline);
        let all = self.run_until(&mut deadline, Task::Commands(commands), end);
        let retry = match all.await? {
            (None, left) => Task::Retry(first(left)?),
            (executed, _) => return Ok(executed),
        };
        Ok(self.run_until(deadline, retry, end).await?.0)
    }

    /// Like [`Sequenced::run`], but gives up at the `deadline`, even if the node's disk hangs.
    pub(crate) async fn run_until<T: Send + 'static>(
        &self,
        deadline: impl Future<Output = ()>,
        task: Task<M::Command>,
        end: impl FnOnce(Done<'_, M>) -> T + Send + 'static,
    ) -> Result<T, M::Error> {
        let (sender, outcome) = oneshot::channel();
        let respond: Respond<M> = Box::new(|done| drop(sender.send(done.map(end))));
        let (number, must_wake) = self.enqueue(task, respond)?;
        let mut waiting = Waiting(self, Some(number));
        if must_wake {
            // The other callers that are ready submit first, so that all share a turn and a flush.
            let _wake = WakeOnDrop(&self.waker);
            yield_now().await;
        }
        select! {
            biased;
            outcome = outcome => {
                waiting.1 = None;
                outcome.unwrap_or_else(|_| Err(CallError::Unknown.into()))
            }
            () = deadline => {
                let error = if waiting.withdraw() { CallError::Busy } else { CallError::Unknown };
                Err(error.into())
            }
        }
    }

    /// Returns the number of the job, and true if the caller must wake the node.
    fn enqueue(
        &self,
        task: Task<M::Command>,
        respond: Respond<M>,
    ) -> Result<(u64, bool), CallError> {
        let now = Instant::now();
        let mut inbox = lock(&self.inbox);
        if inbox.is_closed {
            return Err(CallError::Stopped);
        }
        let number = inbox.next_number;
        inbox.next_number += 1;
        inbox.jobs.insert(number, (now, task, respond));
        Ok((number, !replace(&mut inbox.is_woken, true)))
    }
}

struct Driver<M: Batched> {
    inbox: Arc<Mutex<Inbox<M>>>,
    sequencer: Sequencer<Job<M>>,
    /// The id of session 0. Random ids differ between nodes and restarts without coordination.
    first_client: u64,
    /// A job that has waited in the inbox for longer is refused.
    wait_max: Duration,
    /// The runtime that answers the jobs of a log entry. Each answer from the node's thread would
    /// take a system call, and would wake that runtime before the others are ready.
    callers: Option<runtime::Handle>,
}

impl<M: Batched> Driver<M> {
    fn has_room(&self) -> bool {
        let (requests, bytes) = self.sequencer.load();
        requests < REQUESTS_MAX && bytes < BYTES_MAX
    }

    fn take_jobs(&mut self, state: &State<M>) {
        let mut inbox = lock(&self.inbox);
        inbox.is_woken = false;
        // The jobs that arrive from now on wait for the next turn, so that this one ends.
        let mut left = inbox.jobs.len();
        drop(inbox);
        while left > 0 && self.has_room() {
            let count = left.min(JOBS_PER_LOCK);
            left -= count;
            let mut inbox = lock(&self.inbox);
            let jobs: Vec<_> = from_fn(|| inbox.jobs.pop_first()).take(count).collect();
            drop(inbox);
            let now = Instant::now();
            for (_, (arrived_at, task, respond)) in jobs {
                let work = if now - arrived_at < self.wait_max {
                    plan(state, task)
                } else {
                    Err(CallError::Busy.into())
                };
                match work {
                    Ok((commands, work)) => self.sequencer.submit(Job { commands, respond }, work),
                    Err(error) => respond(Err(error)),
                }
            }
        }
    }

    fn batch(&mut self, ticket: Ticket) -> Batch<Ticket, M::Request> {
        let (session, request) = match ticket {
            Ticket::ReadIndex => (None, M::READ_INDEX.expect("this protocol plans no read")),
            Ticket::Write { session, serial } => {
                let jobs = self.sequencer.jobs_of(session);
                let request = M::request(jobs.map(|job| &mut job.commands).collect());
                let client = self.first_client.wrapping_add(session as u64);
                (Some((client, serial)), request)
            }
        };
        Batch {
            tag: ticket,
            session,
            request,
        }
    }
}

/// The commands of a task that fit one request, and what is to be done with them.
fn plan<M: Batched>(
    state: &State<M>,
    task: Task<M::Command>,
) -> Result<(Vec<M::Command>, Work), M::Error> {
    let (mut commands, is_retry) = match task {
        Task::Read => return Ok((Vec::new(), Work::Read)),
        Task::Settle => return Ok((Vec::new(), Work::Settle)),
        Task::Commands(commands) => (commands, false),
        Task::Retry(command) => (vec![command], true),
    };
    let plan = M::plan(state, &mut commands)?;
    if plan == Plan::Read {
        return Ok((commands, Work::Read));
    }
    let sums = commands.iter().scan(0, |sum, command| {
        *sum += M::bytes(command);
        Some(*sum)
    });
    let sums = (1..=M::LIMITS.commands).zip(sums);
    let fitting = sums.take_while(|(count, bytes)| *count == 1 || *bytes <= M::LIMITS.bytes);
    let (count, bytes) = fitting.last().unwrap_or_default();
    commands.truncate(count);
    let work = Work::Write {
        commands: count,
        bytes,
        is_alone: is_retry || plan == Plan::WriteAlone,
    };
    Ok((commands, work))
}

impl<M: Batched> Batcher<M> for Driver<M> {
    type Tag = Ticket;

    fn take_requests(&mut self, state: &State<M>) -> Vec<Batch<Ticket, M::Request>> {
        self.take_jobs(state);
        let mut batches = Vec::new();
        for output in self.sequencer.take_requests() {
            match output {
                Output::Send(ticket) => batches.push(self.batch(ticket)),
                Output::Settled(job) => (job.respond)(Ok(Done::Ready(state, job.commands))),
            }
        }
        batches
    }

    fn on_outcome(
        &mut self,
        state: &State<M>,
        ticket: Ticket,
        reply: Result<M::Reply, CallError>,
    ) -> bool {
        let had_room = self.has_room();
        let results = reply.and_then(|reply| M::results(reply).ok_or(CallError::Unknown));
        let (outcome, refusal, (index, results)) = match results {
            Ok(results) => (Outcome::Done(results.1.len()), CallError::Refused, results),
            Err(CallError::Unknown) => (Outcome::Unknown, CallError::Refused, (0, Vec::new())),
            Err(refusal) => (Outcome::Refused, refusal, (0, Vec::new())),
        };
        let answers = self.sequencer.on_outcome(ticket, outcome);
        let is_shared_entry = ticket != Ticket::ReadIndex && answers.len() > 1;
        let respond = move |state: Option<&State<M>>| {
            let mut results = results.into_iter();
            for (job, answer) in answers {
                (job.respond)(match answer {
                    Answer::Executed(start, end) => Ok(Done::Executed {
                        position: (index, start),
                        replies: results.by_ref().take(end - start).collect(),
                        commands: job.commands,
                    }),
                    Answer::Ready => {
                        let state = state.expect("only a read index makes a job ready");
                        Ok(Done::Ready(state, job.commands))
                    }
                    Answer::Refused => Err(refusal.into()),
                    Answer::Unknown => Err(CallError::Unknown.into()),
                });
            }
        };
        match &self.callers {
            Some(callers) if is_shared_entry => drop(callers.spawn(async { respond(None) })),
            _ => respond(Some(state)),
        }
        !had_room || self.sequencer.has_waiting_jobs()
    }
}

impl<M: Batched> Drop for Driver<M> {
    fn drop(&mut self) {
        let mut inbox = lock(&self.inbox);
        inbox.is_closed = true;
        let waiting = take(&mut inbox.jobs).into_values();
        drop(inbox);
        let reads = take(&mut self.sequencer.next_reads).into_iter();
        let responds = waiting.map(|(.., respond)| respond);
        for respond in responds.chain(reads.map(|job| job.respond)) {
            respond(Err(CallError::Stopped.into()));
        }
    }
}
