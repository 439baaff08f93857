//! A node whose event loop, socket and disk run in the calling thread.
//!
//! It lets a test step a node itself.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_machine::{Durable, Machine, NodeId, State};
use quorate_runtime::journal::JournalError;
use quorate_runtime::net::{Counters, Refusal, Transport};
use quorate_runtime::{EventLoop, Io, Stop};
use quorate_server::member::inline_disk::{Disk, Inline};

/// A node on a UDP socket and a disk.
#[derive(Debug)]
pub(crate) struct BlockingNode<M: Machine, D> {
    event_loop: EventLoop<M>,
    disk: PhantomData<D>,
    started: Instant,
}

impl<M: Machine, D: Disk<M::Durable>> BlockingNode<M, D> {
    /// Boots `machine` as `me` from `durable`, the content of `disk`.
    ///
    /// # Errors
    ///
    /// If the changes made by booting cannot be persisted, or the machine violated its own
    /// invariant.
    pub(crate) fn boot(
        machine: M,
        me: NodeId,
        durable: M::Durable,
        disk: D,
        transport: Transport,
        seed: u64,
    ) -> Result<(Self, Vec<M::Event>), Stop> {
        let io = Io {
            transport,
            flush: Box::new(Inline::new(disk)),
            recorder: (),
        };
        let started = Instant::now();
        let mut event_loop = EventLoop::boot(machine, me, durable, io, seed)?;
        let events = event_loop.release(Duration::ZERO)?;
        Ok((
            Self {
                event_loop,
                disk: PhantomData,
                started,
            },
            events,
        ))
    }

    /// Runs one batch: `calls`, waiting datagrams and due timers, each a step; then one flush if
    /// anything durable changed; then their outputs. With nothing to do it first waits for a
    /// datagram, a timer, a signal or the time `longest`.
    ///
    /// # Errors
    ///
    /// If the node must stop. Do not call it again.
    pub(crate) fn run_batch(
        &mut self,
        calls: impl IntoIterator<Item = M::Call>,
        longest: Duration,
    ) -> Result<Vec<M::Event>, Stop> {
        let calls: Vec<M::Call> = calls.into_iter().collect();
        let wait = self.until_timer().map_or(longest, |due| due.min(longest));
        if calls.is_empty() && !wait.is_zero() {
            self.event_loop.io_mut().transport.wait(wait)?;
        }
        self.event_loop.run_batch(self.started.elapsed(), calls)
    }

    /// The state in memory.
    pub(crate) fn state(&self) -> &State<M> {
        self.event_loop.state()
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.event_loop.io().transport.counters
    }

    /// The first datagram dropped for each reason since the last call.
    pub(crate) fn first_drops(&mut self) -> Vec<(Refusal, SocketAddr)> {
        self.event_loop.io_mut().transport.first_drops()
    }

    pub(crate) fn disk(&mut self) -> &D {
        self.event_loop.io_mut().flush_mut::<Inline<M, D>>().disk()
    }

    fn until_timer(&self) -> Option<Duration> {
        let due = self.event_loop.wakes_at()?;
        Some(due.saturating_sub(self.started.elapsed()))
    }
}

/// A disk that discards everything, for a node that never restarts.
pub(crate) struct NoDisk;

impl<D: Durable> Disk<D> for NoDisk {
    fn commit(&mut self, _: &[D::Change]) -> Result<(), JournalError> {
        Ok(())
    }

    fn tidy(&mut self, _: &D) -> Result<(), JournalError> {
        Ok(())
    }
}
