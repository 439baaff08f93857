//! The task that runs a member's event loop.
//!
//! It shares one thread with the connections of the clients, so a command crosses no thread on its
//! way to the machine. Tasks run in the order in which they were woken: all connections with new
//! commands have their turn before the loop does, and those commands form one batch.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::task::Poll;
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_runtime::Stop;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Sleep;

use super::reload::Reloads;
use super::socket::MemberSocket;
use crate::member::requests::Request;
use crate::member::summary;
use crate::member::{Exclusion, Hosted};
use crate::operations::verdict;
use crate::ports::connections::Connections;
use crate::ports::redis::listener::{Listener, WAIT_MAX};

/// The maximum time that a starting member waits for encrypted sessions with the others.
const SESSION_WAIT_MAX: Duration = Duration::from_millis(50);

/// The interval at which the connections are told why the member is not ready.
const OBSTACLE_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which the member verifies its own certificate, which may expire while it runs.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(1);

/// A member, and the sources of its input.
pub(super) struct Driver {
    pub(super) node: NodeId,
    pub(super) member: Box<dyn Hosted>,
    /// The directory of the journal.
    pub(super) data: PathBuf,
    /// The exclusion that was last logged.
    pub(super) exclusion: Option<Exclusion>,
    pub(super) started: Instant,
    pub(super) listener: Listener,
    pub(super) connections: Arc<Connections>,
    pub(super) admin_requests: Receiver<Request>,
    pub(super) reloads: Reloads,
    pub(super) stop: Arc<AtomicBool>,
    pub(super) alarm: Alarm,
    /// Notified after each iteration, so that the admin port can collect its replies and can tell
    /// that the loop is running.
    pub(super) iterated: Arc<Notify>,
}

impl Driver {
    /// Opens encrypted sessions with the running members, before this member reports that it is
    /// ready. Until then they may send in the sessions of its previous process, which it cannot
    /// decrypt. The wait is short, because some members may be down.
    pub(super) async fn await_sessions(&mut self) -> Result<(), Stop> {
        let started = self.started;
        self.settle().await?;
        let until = started.elapsed() + SESSION_WAIT_MAX;
        loop {
            let clock = || started.elapsed();
            self.member
                .run_batch(clock(), &mut std::iter::empty(), &clock)?;
            let transport = self.member.transport();
            if until <= started.elapsed() || transport.all_connected() {
                return Ok(());
            }
            self.wait(Some(until)).await?;
        }
    }

    /// Runs batches until the member is asked to stop, has handed over and answered its commands,
    /// and everything pending is durable and sent.
    pub(super) async fn run(mut self) -> Result<(), Stop> {
        let node = self.node;
        let mut obstacle_due = Duration::ZERO;
        let mut certificate_due = Duration::ZERO;
        loop {
            let now = self.started.elapsed();
            if self.stop.load(Ordering::Relaxed) {
                self.member.leave(now);
            }
            if certificate_due <= now {
                certificate_due = now + CERTIFICATE_INTERVAL;
                self.member
                    .set_port_fault(self.listener.certificate_fault());
            }
            if obstacle_due <= now {
                obstacle_due = now + OBSTACLE_INTERVAL;
                self.listener.set_obstacle(self.member.unreadiness());
            }
            self.run_batch()?;
            self.note_exclusion();
            if self.member.is_draining() {
                self.listener.close();
            }
            let has_clients = 0 < self.connections.count() || self.listener.has_requests();
            if self.member.has_left(now, has_clients) {
                break;
            }
            self.maintain_transport();
            self.wait(self.member.wakes_at()).await?;
        }
        self.settle().await?;
        self.listener.deliver_replies();
        // The connections send their last answers.
        yield_now().await;
        let counters = summary(&self.member.transport().counters);
        tracing::info!(node = %node, event = "stopped", "{node} stopped as requested: {counters}");
        Ok(())
    }

    fn run_batch(&mut self) -> Result<(), Stop> {
        let member = &mut *self.member;
        let batches = member.transport().counters.batches;
        let now = self.started.elapsed();
        let requests = self.admin_requests.try_iter();
        let clock = || self.started.elapsed();
        let chaos = member.run_batch(now, &mut requests.chain(self.listener.requests()), &clock)?;
        if let Some(chaos) = chaos {
            tracing::warn!(node = %self.node, event = "chaos", "a client asked to {chaos}");
            let transport = member.transport_mut();
            let faults = &mut transport.socket_mut::<MemberSocket>().faults;
            faults.inject(chaos);
            let (to, from) = faults.cuts();
            transport.cut(to, from);
        }
        if batches < member.transport().counters.batches {
            member.record_batch_time(self.started.elapsed().saturating_sub(now));
        }
        self.listener.follow(member, now);
        self.iterated.notify_waiters();
        Ok(())
    }

    /// Logs a change of the member's exclusion, and saves a verdict that it differs.
    fn note_exclusion(&mut self) {
        let node = self.node;
        let before = std::mem::replace(&mut self.exclusion, self.member.exclusion());
        if before == self.exclusion {
            return;
        }
        if let Some(why @ Exclusion::Contradicted(_, leader, _)) = &self.exclusion {
            tracing::error!(%node, event = "differs", other = %leader, "{why}");
        }
        if let Some(why) = &self.exclusion {
            tracing::warn!(%node, event = "excluded", "{why}");
        } else {
            tracing::info!(%node, event = "included", "{node} takes part");
        }
        let verdict = self.exclusion.as_ref().and_then(Exclusion::new_verdict);
        if verdict != before.as_ref().and_then(Exclusion::new_verdict)
            && let Err(error) = verdict::write(&self.data, verdict.as_deref())
        {
            tracing::error!(
                %node, event = "verdict_unsaved",
                "cannot write to {} ({error}): do not restart {node}", self.data.display()
            );
        }
    }

    /// Applies new addresses and keys, and logs new reasons for dropped datagrams.
    fn maintain_transport(&mut self) {
        let node = self.node;
        let reloaded = self.reloads.due(
            |nodes| self.member.depends_on(nodes),
            |other| self.member.reaches(other),
        );
        if let Some(cluster) = reloaded {
            self.member
                .set_listed(cluster.members.keys().copied().collect());
        }
        let transport = self.member.transport_mut();
        if let Some(cluster) = reloaded {
            transport.set_members(&cluster.members, &cluster.public_keys);
        }
        for (refusal, address) in transport.first_drops() {
            tracing::warn!(
                node = %node,
                event = "dropped",
                "{node} dropped a datagram from {address}: {refusal}; further ones are only counted"
            );
        }
    }

    /// Lets the connections' tasks run until there is input, or until `due`, which counts from the
    /// member's start.
    async fn wait(&mut self, due: Option<Duration>) -> io::Result<()> {
        let transport = self.member.transport_mut();
        let delayed = transport
            .socket_mut::<MemberSocket>()
            .send_delayed()
            .unwrap_or(WAIT_MAX);
        if self.member.waits_for_disk() {
            // Only the disk can help: no input would be taken, and no timer would fire.
            return self.alarm.wait(delayed, None).await;
        }
        let transport = self.member.transport_mut();
        let longest = if transport.has_messages() || self.listener.has_requests() {
            Duration::ZERO
        } else {
            due.map_or(WAIT_MAX, |due| due.saturating_sub(self.started.elapsed()))
        };
        let longest = longest.min(delayed);
        self.alarm.wait(longest, Some(transport.socket_mut())).await
    }

    /// Waits until everything so far is durable and sent.
    async fn settle(&mut self) -> Result<(), Stop> {
        while !self.member.drain(&|| self.started.elapsed())? {
            self.alarm.wait(WAIT_MAX, None).await?;
        }
        Ok(())
    }
}

/// The ways to end a wait of the event loop, besides a datagram.
pub(super) struct Alarm {
    /// Notified by connections, the admin port, the journal's thread and a request to stop.
    wake: Arc<Notify>,
    timer: Pin<Box<Sleep>>,
}

impl Alarm {
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        let timer = Box::pin(tokio::time::sleep(WAIT_MAX));
        Self { wake, timer }
    }

    /// Waits for a notification or a datagram, at most for `longest`. Other tasks get a turn even
    /// if there is no need to wait.
    async fn wait(&mut self, longest: Duration, socket: Option<&MemberSocket>) -> io::Result<()> {
        let mut has_waited = false;
        // Tokio rounds a deadline up to the next millisecond, so a timer would only delay a wait of
        // zero.
        if !longest.is_zero() {
            let deadline = tokio::time::Instant::now() + longest.min(WAIT_MAX);
            // A timer that fires early costs one empty iteration, which is cheaper than setting the
            // timer in every iteration.
            if self.timer.is_elapsed() || deadline < self.timer.deadline() {
                self.timer.as_mut().reset(deadline);
            }
            let mut woken = pin!(self.wake.notified());
            poll_fn(|context| {
                if woken.as_mut().poll(context).is_ready()
                    || self.timer.as_mut().poll(context).is_ready()
                {
                    return Poll::Ready(Ok(()));
                }
                let readable = socket.map_or(Poll::Pending, |it| it.poll_readable(context));
                has_waited |= readable.is_pending();
                readable
            })
            .await?;
        }
        if !has_waited {
            // Tokio polls its sockets before it resumes a task that has yielded, so a loop that is
            // always busy still hears its clients.
            yield_now().await;
        }
        Ok(())
    }
}
