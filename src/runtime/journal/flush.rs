//! The commit queue between the event loop and the disk. Batches of the machine's steps go in
//! *sealed*: their outputs cannot be read yet. The outputs come out, in order, once the batches'
//! changes are durable.
//!
//! [`Writer`] has a thread of its own, so that the event loop keeps running while the disk is busy.
//! All batches sealed meanwhile are written and flushed together, which is *group commit*.

use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::{Journal, JournalError, Problem, WrittenSnapshot};
use crate::locked;
use crate::statistics::Histogram;
use quorate_machine::{Machine, Output, Sealed};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

/// The maximum number of batches that wait for the disk. At this limit, the event loop takes no new
/// input: datagrams wait in the operating system, which drops the excess, and calls are refused.
pub const BATCHES_IN_FLIGHT_MAX: usize = 64;

/// Makes batches durable.
pub trait Flush<M: Machine>: Any + Send {
    /// Queues a batch to be written. `durable` is the durable state after the batch.
    ///
    /// # Errors
    ///
    /// If the node must stop: the content of the disk is unknown.
    fn submit(&mut self, sealed: Sealed<M>, durable: &M::Durable) -> Result<(), JournalError>;

    /// The outputs of the batches that became durable since the last call, in order.
    ///
    /// # Errors
    ///
    /// If the node must stop. Outputs not returned by then are never returned.
    fn finished(&mut self) -> Result<Vec<Output<M>>, JournalError>;

    /// The number of submitted batches that still wait for the disk.
    fn in_flight(&self) -> usize;

    /// The number of durable commits since the journal was created, if they are counted.
    fn commits(&self) -> Option<u64> {
        None
    }

    /// The measurements of the journal, if there are any.
    fn statistics(&self) -> Option<JournalStatistics> {
        None
    }
}

impl<M: Machine> fmt::Debug for dyn Flush<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Flush({} in flight)", self.in_flight())
    }
}

/// The measurements of a journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalStatistics {
    /// The commits since the journal was created.
    pub commits: u64,
    /// The length of the journal's segments, in bytes.
    pub bytes: u64,
    /// The snapshots that could not be written since the node started.
    pub failed_snapshots: u64,
    /// The batches that wait for the disk.
    pub batches_in_flight: usize,
    /// The time to write and flush each group of batches.
    pub flush_times: Histogram,
    /// The number of batches in each group.
    pub group_sizes: Histogram,
}

/// Counters of a journal that another thread writes.
#[derive(Debug, Default)]
struct JournalStats {
    commits: AtomicU64,
    bytes: AtomicU64,
    failed_snapshots: AtomicU64,
    needs_snapshot: AtomicBool,
    measured: Mutex<Measured>,
}

/// Durations and sizes of commit groups.
#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    times: Histogram,
    batches: Histogram,
}

impl JournalStats {
    fn measured(&self) -> MutexGuard<'_, Measured> {
        locked(&self.measured)
    }

    fn measure(&self, took: Duration, count: usize) {
        let mut measured = self.measured();
        measured.times.time(took);
        measured.batches.count(count as u64);
    }

    fn update(&self, journal: &Journal) {
        self.commits.store(journal.commits(), Ordering::Relaxed);
        self.bytes.store(journal.bytes(), Ordering::Relaxed);
        self.needs_snapshot
            .store(journal.needs_snapshot(), Ordering::Relaxed);
    }
}

/// A batch that waits for the disk.
#[derive(Debug)]
pub struct PendingBatch<M: Machine> {
    sealed: Sealed<M>,
    /// The durable state after this batch, if a snapshot is to be taken of it.
    snapshot: Option<M::Durable>,
}

/// The event loop's side of the queue: the number of batches that wait for the disk, and the
/// outputs that are ready to be sent.
#[derive(Debug)]
pub struct CommitQueue<M: Machine> {
    in_flight: usize,
    outputs: Vec<Output<M>>,
    is_compacting: bool,
}

impl<M: Machine> Default for CommitQueue<M> {
    fn default() -> Self {
        Self {
            in_flight: 0,
            outputs: Vec::new(),
            is_compacting: false,
        }
    }
}

impl<M: Machine> CommitQueue<M> {
    /// Adds a batch, after which the durable state is `durable`. Returns the batch if it has to be
    /// written; the caller must write such batches in order. A batch without changes needs no write
    /// if no earlier batch is waiting, so its outputs may leave at once. `needs_snapshot` is the
    /// result of [`Journal::needs_snapshot`].
    ///
    /// # Errors
    ///
    /// Never: persisting nothing cannot fail.
    pub fn push(
        &mut self,
        sealed: Sealed<M>,
        durable: &M::Durable,
        needs_snapshot: bool,
    ) -> Result<Option<PendingBatch<M>>, JournalError> {
        if self.in_flight == 0 && sealed.is_clean() {
            self.outputs
                .extend(sealed.persist(|_| Ok::<(), JournalError>(()))?);
            return Ok(None);
        }
        // `needs_snapshot` stays true until the snapshot has begun. Only the first batch that sees
        // it carries a copy of the state.
        let begins = needs_snapshot && !self.is_compacting;
        self.is_compacting = needs_snapshot;
        self.in_flight += 1;
        Ok(Some(PendingBatch {
            sealed,
            snapshot: begins.then(|| durable.clone()),
        }))
    }

    /// Marks the next `count` batches as durable, and adds their outputs.
    pub fn complete(&mut self, count: usize, outputs: Vec<Output<M>>) {
        self.in_flight -= count;
        self.outputs.extend(outputs);
    }

    /// Takes the outputs that may leave.
    pub fn take(&mut self) -> Vec<Output<M>> {
        std::mem::take(&mut self.outputs)
    }

    /// The number of batches that wait for the disk.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }
}

/// Batches that became durable with one flush.
#[derive(Debug)]
pub struct Group<M: Machine> {
    /// The number of batches.
    pub count: usize,
    /// The outputs of these batches, in order.
    pub outputs: Vec<Output<M>>,
    /// The state to take a snapshot of, before anything else is written.
    pub snapshot: Option<M::Durable>,
}

/// Writes `first` and the waiting batches that `next` yields as one commit, with one flush.
///
/// # Errors
///
/// If the disk fails. The node must stop.
pub fn write_group<M: Machine>(
    journal: &mut Journal,
    first: PendingBatch<M>,
    next: &mut dyn FnMut() -> Option<PendingBatch<M>>,
) -> Result<Group<M>, JournalError> {
    let PendingBatch {
        mut sealed,
        mut snapshot,
    } = first;
    let mut count = 1;
    // A group ends at a batch with a snapshot, because the snapshot must hold exactly the state at
    // the end of the segment.
    while snapshot.is_none()
        && let Some(later) = next()
    {
        sealed.join(later.sealed);
        snapshot = later.snapshot;
        count += 1;
    }
    let outputs = sealed.persist(|changes| journal.commit(changes))?;
    Ok(Group {
        count,
        outputs,
        snapshot,
    })
}

/// A value on its way between the event loop and the journal's thread. Its type is erased, because
/// the code of a channel is long, and would be compiled twice for each machine.
struct Parcel(Box<dyn Any + Send>);

impl Parcel {
    fn of(content: impl Any + Send) -> Self {
        Self(Box::new(content))
    }

    fn open<T: Any>(self) -> T {
        *self.0.downcast().expect("each channel carries one type")
    }
}

/// The [`Group`] that has become durable, without its snapshot, or the reason why none will.
type Finished = Result<Parcel, JournalError>;

/// Starts a thread. `run` is boxed, so that the code for this is not compiled for each machine.
fn spawn<T: Send + 'static>(
    name: &str,
    run: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new().name(name.into()).spawn(run)
}

/// A journal written by a thread of its own, with a second thread while a snapshot is written.
pub struct Writer<M: Machine> {
    place: PathBuf,
    stats: Arc<JournalStats>,
    /// The channel that carries each [`PendingBatch`] to the thread. Dropping the writer sets it to
    /// `None`, which ends the thread.
    batches: Option<SyncSender<Parcel>>,
    finished: Receiver<Finished>,
    thread: Option<JoinHandle<()>>,
    queue: CommitQueue<M>,
    /// The latest batches, if they change nothing and only wait for earlier writes. They are kept
    /// here to avoid waking the thread, until a later batch has to be written.
    behind: Vec<Sealed<M>>,
}

impl<M: Machine> fmt::Debug for Writer<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer")
            .field("place", &self.place)
            .field("in_flight", &self.queue.in_flight)
            .finish_non_exhaustive()
    }
}

impl<M: Machine> Writer<M> {
    /// Starts the thread, which calls `wake` after each flush.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn start(journal: Journal, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let stats = Arc::new(JournalStats::default());
        stats.update(&journal);
        let place = journal.place().into();
        let (batches, received) = sync_channel(BATCHES_IN_FLIGHT_MAX);
        let (done, finished) = sync_channel(BATCHES_IN_FLIGHT_MAX);
        let shared = Arc::clone(&stats);
        let write = move || {
            let outcome = write_all::<M>(journal, &received, &done, &shared, &wake);
            if let Err(error) = outcome {
                // Sending fails only if the writer was dropped, and then nobody needs the error.
                let _ = done.send(Err(error));
                wake();
            }
        };
        let thread = spawn("journal", Box::new(write))?;
        Ok(Self {
            place,
            stats,
            batches: Some(batches),
            finished,
            thread: Some(thread),
            queue: CommitQueue::default(),
            behind: Vec::new(),
        })
    }

    /// Adds a batch with [`CommitQueue::push`], and hands it to the thread if it has to be written.
    fn send(
        &mut self,
        sealed: Sealed<M>,
        durable: &M::Durable,
        needs_snapshot: bool,
    ) -> Result<(), JournalError> {
        let Some(batch) = self.queue.push(sealed, durable, needs_snapshot)? else {
            return Ok(());
        };
        let batch = Parcel::of(batch);
        if let Some(Ok(())) = self.batches.as_ref().map(|batches| batches.send(batch)) {
            return Ok(());
        }
        // The thread sent its error before it ended.
        self.finished()?;
        Err(failed(
            &self.place,
            io::Error::other("its thread has ended"),
        ))
    }
}

impl<M: Machine> Flush<M> for Writer<M> {
    fn submit(&mut self, sealed: Sealed<M>, durable: &M::Durable) -> Result<(), JournalError> {
        if sealed.is_clean() && 0 < self.queue.in_flight() {
            self.behind.push(sealed);
            return Ok(());
        }
        for clean in std::mem::take(&mut self.behind) {
            // `durable` is the state after a later batch, so this one must not begin a snapshot.
            // Passing the queue's own flag guarantees that.
            self.send(clean, durable, self.queue.is_compacting)?;
        }
        let needs_snapshot = self.stats.needs_snapshot.load(Ordering::Relaxed);
        self.send(sealed, durable, needs_snapshot)
    }

    fn finished(&mut self) -> Result<Vec<Output<M>>, JournalError> {
        while let Ok(finished) = self.finished.try_recv() {
            let group: Group<M> = finished?.open();
            self.queue.complete(group.count, group.outputs);
        }
        if self.queue.in_flight() == 0 {
            for clean in self.behind.drain(..) {
                let outputs = clean.persist(|_| Ok::<(), JournalError>(()))?;
                self.queue.complete(0, outputs);
            }
        }
        Ok(self.queue.take())
    }

    fn in_flight(&self) -> usize {
        self.queue.in_flight() + self.behind.len()
    }

    fn commits(&self) -> Option<u64> {
        Some(self.stats.commits.load(Ordering::Relaxed))
    }

    fn statistics(&self) -> Option<JournalStatistics> {
        let measured = *self.stats.measured();
        Some(JournalStatistics {
            commits: self.commits()?,
            bytes: self.stats.bytes.load(Ordering::Relaxed),
            failed_snapshots: self.stats.failed_snapshots.load(Ordering::Relaxed),
            batches_in_flight: self.in_flight(),
            flush_times: measured.times,
            group_sizes: measured.batches,
        })
    }
}

impl<M: Machine> Drop for Writer<M> {
    fn drop(&mut self) {
        self.batches = None;
        if let Some(thread) = self.thread.take() {
            // A panic has printed its own message.
            let _ = thread.join();
        }
    }
}

/// Writes group after group until the sender is dropped or the disk fails.
fn write_all<M: Machine>(
    mut journal: Journal,
    batches: &Receiver<Parcel>,
    done: &SyncSender<Finished>,
    stats: &JournalStats,
    wake: &(impl Fn() + Send),
) -> Result<(), JournalError> {
    let mut snapshot: Option<JoinHandle<Result<WrittenSnapshot, JournalError>>> = None;
    while let Ok(first) = batches.recv() {
        if let Some(taken) = snapshot.take_if(|thread| thread.is_finished()) {
            end_snapshot(&mut journal, join_snapshot(taken), stats);
        }
        let began = Instant::now();
        let mut next = || batches.try_recv().ok().map(Parcel::open);
        let mut group = write_group::<M>(&mut journal, first.open(), &mut next)?;
        let to_snapshot = group.snapshot.take();
        stats.measure(began.elapsed(), group.count);
        stats.update(&journal);
        let is_dropped = done.send(Ok(Parcel::of(group))).is_err();
        wake();
        if is_dropped {
            break;
        }
        if let Some(durable) = to_snapshot {
            let begun = journal.begin_snapshot(durable)?;
            match spawn("snapshot", Box::new(move || begun.write())) {
                Ok(thread) => snapshot = Some(thread),
                Err(error) => end_snapshot(&mut journal, Err(error.to_string()), stats),
            }
            stats.update(&journal);
        }
    }
    // The directory stays locked until the snapshot's thread has ended.
    if let Some(thread) = snapshot {
        end_snapshot(&mut journal, join_snapshot(thread), stats);
    }
    Ok(())
}

fn join_snapshot(
    thread: JoinHandle<Result<WrittenSnapshot, JournalError>>,
) -> Result<WrittenSnapshot, String> {
    let written = thread.join().map_err(|_| "its thread panicked")?;
    written.map_err(|error| {
        if let Problem::Unwritable(cause) = &error.problem {
            format!("{}: {cause}", error.path.display())
        } else {
            error.to_string()
        }
    })
}

/// Notes the outcome of a snapshot. The member keeps running after a failure, because the segments
/// still hold every commit.
fn end_snapshot(
    journal: &mut Journal,
    outcome: Result<WrittenSnapshot, String>,
    stats: &JournalStats,
) {
    match outcome {
        Ok(written) => journal.snapshot_written(written),
        Err(why) => {
            journal.snapshot_failed();
            stats.failed_snapshots.fetch_add(1, Ordering::Relaxed);
            tracing::error!(
                node = %journal.node(),
                event = "snapshot_failed",
                "a snapshot failed ({why}): nothing is lost, but the journal grows until one \
                 succeeds; make room"
            );
        }
    }
}

fn failed(path: &Path, error: io::Error) -> JournalError {
    JournalError {
        path: path.into(),
        problem: Problem::Unwritable(error),
    }
}
