//! Everything around one event loop: its clock, its socket, its disk and its callers.
//!
//! A turn of the loop cannot be interrupted, so a crash inside it is set up in advance as a
//! [`Trap`]. Once the trap has sprung, the host is dead: the rest of the turn still runs, but
//! nothing that it writes, sends or replies has any effect.

use std::io;
use std::mem::take;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use fastrand::Rng;
use quorate_journal::{FileName, Fill, ReadSeek, Storage};
use quorate_machine::NodeId;
use quorate_machine::protocol::Answer;
use quorate_udp::{Clock, Received, Transport, Unsendable};

use super::disk::{Disk, SECTOR_BYTES, sector_starts};
use crate::totals::{Count, Totals};
use crate::workload::RequestKey;

/// The number of messages that a socket's buffer holds.
const INBOX_MAX: usize = 512;

/// A client's request that is under way.
pub(super) type Request = Pin<Box<dyn Future<Output = Answer<String>> + Send>>;

/// An operation during which a fault can hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Point {
    Write,
    /// Any flush.
    Flush,
    /// The flush of several sectors, which a power loss can tear.
    LongFlush,
    /// The creation of a file.
    Create,
    /// The growth or truncation of a file.
    Resize,
    Remove,
    Send,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    /// The process ends, and the operating system keeps what it has written.
    Kill,
    PowerLoss,
    /// The operation returns an error, and may have had any part of its effect.
    DiskError,
}

/// A fault that hits at a `point`, after `skipped` such operations have passed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trap {
    pub(super) point: Point,
    pub(super) skipped: u8,
    pub(super) harm: Harm,
}

pub(super) struct Host {
    rng: Rng,
    /// The simulated time. During a turn it runs ahead of the cluster's, by the time of flushes.
    pub(super) now: Duration,
    pub(super) flush_micros: RangeInclusive<u64>,
    pub(super) trap: Option<Trap>,
    /// The trap that has sprung in this turn.
    pub(super) sprung: Option<Trap>,
    pub(super) is_dead: bool,
    /// True if a message or a reply has left in this turn.
    pub(super) has_output: bool,
    inbox: Vec<(NodeId, Vec<u8>)>,
    /// The messages of this turn, each with the time at which it left and its receiver.
    pub(super) outbox: Vec<(Duration, NodeId, Vec<u8>)>,
    pub(super) waiting: Vec<(RequestKey, Request)>,
    pub(super) answers: Vec<(RequestKey, Answer<String>)>,
    /// The journal's snapshot that has yet to run.
    pub(super) job: Option<Box<dyn FnOnce() + Send>>,
    pub(super) totals: Totals,
    disk: Disk,
    /// The seeded bug: a flush returns at once, and takes effect only at the end of the turn.
    pub(super) flushes_late: bool,
    late_flush: Option<FileName>,
}

impl Host {
    /// Makes the answers of this turn visible to their clients, and completes a late flush.
    pub(super) fn end_turn(&mut self) {
        self.collect_answers();
        self.complete_late_flush();
    }

    /// Ends the process, if there is one. Its open requests get an unknown outcome.
    pub(super) fn crash(&mut self, harm: Harm) {
        // An answer that was given before this moment may have reached its client.
        self.collect_answers();
        for (key, _) in take(&mut self.waiting) {
            self.answers.push((key, Answer::Unknown));
        }
        if self.job.take().is_some() {
            self.totals.add(Count::AbandonedSnapshot);
        }
        match harm {
            Harm::Kill if !self.is_dead => self.totals.add(Count::Kill),
            Harm::Kill | Harm::DiskError => {}
            Harm::PowerLoss => {
                self.totals.add(Count::PowerLoss);
                self.disk.lose_power(&mut self.rng, &mut self.totals);
            }
        }
        self.inbox.clear();
        self.late_flush = None;
        self.is_dead = true;
    }

    /// Lets each request make progress, and takes the answers.
    pub(super) fn collect_answers(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        self.waiting.retain_mut(|(key, request)| {
            let Poll::Ready(answer) = request.as_mut().poll(&mut context) else {
                return true;
            };
            // Another answer may come from the adapter itself, and depend on no state.
            self.has_output |= matches!(answer, Answer::Reply(_));
            self.answers.push((*key, answer));
            false
        });
    }

    fn complete_late_flush(&mut self) {
        if let Some(Ok(file)) = self.late_flush.take().map(|name| self.disk.file(name)) {
            file.flush();
        }
    }

    /// Returns the harm of the trap, if it springs at this operation.
    fn reach(&mut self, point: Point) -> Option<Harm> {
        let fits = |wanted| wanted == point || (wanted, point) == (Point::Flush, Point::LongFlush);
        let trap = self.trap.as_mut().filter(|trap| fits(trap.point))?;
        if trap.skipped > 0 {
            trap.skipped -= 1;
            return None;
        }
        self.sprung = self.trap.take();
        self.sprung.map(|trap| trap.harm)
    }
}

/// Set by a message that arrives, or by the node's handle. As in a deployed node, a request for
/// which the handle does not wake the loop has to wait.
#[derive(Default)]
pub(super) struct Flag(AtomicBool);

impl Flag {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A handle of a [`Host`], which is the node's clock, transport and storage.
#[derive(Clone)]
pub(super) struct SharedHost {
    host: Arc<Mutex<Host>>,
    pub(super) has_input: Arc<Flag>,
    /// True for the storage of a background snapshot, whose flushes do not hold up the node.
    is_background: bool,
}

impl SharedHost {
    pub(super) fn new(seed: u64) -> Self {
        let host = Host {
            rng: Rng::with_seed(seed),
            now: Duration::ZERO,
            flush_micros: 0..=0,
            trap: None,
            sprung: None,
            is_dead: false,
            has_output: false,
            inbox: Vec::new(),
            outbox: Vec::new(),
            waiting: Vec::new(),
            answers: Vec::new(),
            job: None,
            totals: Totals::default(),
            disk: Disk::default(),
            flushes_late: false,
            late_flush: None,
        };
        Self {
            host: Arc::new(Mutex::new(host)),
            has_input: Arc::default(),
            is_background: false,
        }
    }

    /// A run has one thread. The lock is there only because the adapter's traits require `Send`.
    pub(super) fn lock(&self) -> MutexGuard<'_, Host> {
        self.host.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts a message into the socket's buffer, unless that is full or the node is down.
    pub(super) fn deliver(&self, from: NodeId, bytes: Vec<u8>) {
        let mut host = self.lock();
        if !host.is_dead && host.inbox.len() < INBOX_MAX {
            host.inbox.push((from, bytes));
            self.has_input.wake_by_ref();
        }
    }

    /// Performs an operation of the disk. `change` gets a random number generator if a fault
    /// interrupts the operation, and then makes any part of its change.
    fn operate(
        &self,
        point: Point,
        change: impl FnOnce(&mut Disk, Option<&mut Rng>) -> io::Result<()>,
    ) -> io::Result<()> {
        let host = &mut *self.lock();
        if host.is_dead {
            return Err(io::Error::other("the node has crashed"));
        }
        host.complete_late_flush();
        if !self.is_background && !matches!(point, Point::Write | Point::Remove) {
            host.now += Duration::from_micros(host.rng.u64(host.flush_micros.clone()));
        }
        let Some(harm) = host.reach(point) else {
            return change(&mut host.disk, None);
        };
        change(&mut host.disk, Some(&mut host.rng))?;
        if harm == Harm::DiskError {
            host.totals.add(Count::DiskError);
        } else {
            host.totals.add(Count::CrashAtDisk);
            host.crash(harm);
        }
        Err(io::Error::other("the simulated disk has failed"))
    }

    /// Performs an operation that takes effect completely or not at all.
    fn operate_atomically(
        &self,
        point: Point,
        change: impl FnOnce(&mut Disk) -> io::Result<()>,
    ) -> io::Result<()> {
        self.operate(point, |disk, interrupted| {
            if interrupted.is_some_and(Rng::bool) {
                return Ok(());
            }
            change(disk)
        })
    }
}

impl Clock for SharedHost {
    fn now(&self) -> Duration {
        self.lock().now
    }
}

impl Transport for SharedHost {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        let host = &mut *self.lock();
        if !host.is_dead {
            host.has_output = true;
            host.outbox.push((host.now, to, message.to_vec()));
            if let Some(harm) = host.reach(Point::Send) {
                host.totals.add(Count::CrashAtSend);
                host.crash(harm);
            }
        }
        Ok(())
    }

    fn flush(&mut self) {}

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        self.has_input.0.store(false, Ordering::Relaxed);
        let inbox = take(&mut self.lock().inbox);
        for (from, bytes) in inbox {
            deliver(Received::Message(from, &bytes));
        }
        Ok(())
    }

    fn wait(&mut self, _: Option<Duration>) -> io::Result<()> {
        Ok(())
    }

    fn waker(&self) -> Waker {
        Arc::clone(&self.has_input).into()
    }
}

impl Storage for SharedHost {
    fn place(&self) -> PathBuf {
        "simulated".into()
    }

    fn share(&self) -> Box<dyn Storage> {
        Box::new(Self {
            is_background: true,
            ..self.clone()
        })
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.lock().job = Some(job);
        Ok(())
    }

    fn take_over(&mut self) -> io::Result<()> {
        self.operate_atomically(Point::Flush, |disk| {
            disk.flush_all();
            Ok(())
        })
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.lock().disk.names())
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        let bytes = self.lock().disk.file(name)?.bytes.clone();
        Ok(Box::new(io::Cursor::new(bytes)))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let start = position(offset)?;
        self.operate(Point::Write, |disk, interrupted| {
            let mut end = start + bytes.len();
            if let Some(rng) = interrupted {
                let sectors: Vec<usize> = sector_starts(start..end).collect();
                end = rng
                    .choice(sectors)
                    .map_or(end, |last| end.min(last + SECTOR_BYTES));
            }
            disk.file(name)?.write(start, &bytes[..end - start])
        })
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        if self.lock().flushes_late {
            self.lock().late_flush = Some(name);
            return Ok(());
        }
        let is_long = self.lock().disk.file(name)?.unflushed_sectors() > 1;
        let point = if is_long {
            Point::LongFlush
        } else {
            Point::Flush
        };
        let flushed = self.operate_atomically(point, |disk| {
            disk.file(name)?.flush();
            Ok(())
        });
        let mut host = self.lock();
        if flushed.is_err() && !host.is_dead {
            host.disk.file(name)?.fail_flush();
        }
        flushed
    }

    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()> {
        let added = position(from)?..=position(to)?;
        self.operate(Point::Resize, |disk, interrupted| {
            let length = interrupted.map_or(*added.end(), |rng| rng.usize(added.clone()));
            let file = disk.file(name)?;
            file.set_length(*added.start());
            file.set_length(length);
            Ok(())
        })
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        fill(&mut bytes)?;
        self.operate_atomically(Point::Create, |disk| {
            disk.create(name, bytes);
            Ok(())
        })
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        self.operate_atomically(Point::Resize, |disk| {
            disk.file(name)?.set_length(position(length)?);
            Ok(())
        })
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.operate_atomically(Point::Remove, |disk| {
            disk.remove(name);
            Ok(())
        })
    }
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}
