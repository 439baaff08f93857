//! A member that serves clients: an event loop and a request table, on any socket, disk and clock.
//!
//! "Batch" has two meanings here. A batch *of the event loop* is a group of the machine's steps
//! that are persisted together. A `Batch` *of transactions* is a client command that enters the
//! replicated log with a timestamp.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Bound;
use std::time::Duration;

use crate::served::{Answer, Command, IssuedId, Line, MemberChange, RequestIds, Served, Stored};
use changes::ChangeLog;
use clock_guard::ClockGuard;
use comparison::Comparison;
use departure::Departure;
use held::Held;
use metrics::Scrape;
use notes::Note;
use quorate_machine::{NodeId, NodeSet, State};
use quorate_protocols::values::wall_clock::{Doubt, Proposal, Witnesses};
use quorate_protocols::values::{bytes::Bytes, keyspace::Keyspace};
use quorate_runtime::Histogram;
use quorate_runtime::net::Roster;
use quorate_runtime::net::{MEMBERS_MAX, Membership, Transport};
use quorate_runtime::{EventLoop, InvariantBudget, Io, Stop};
use recording::Recorder;
use requests::{IssueError, Order, REQUESTS_MAX, Reply, Request, RequestKind, RequestTable};
use standing::{Facts, Standing};
use std::sync::mpsc::sync_channel;

mod changes;
mod chaos;
mod clock_guard;
mod comparison;
mod departure;
mod held;
mod hosted;
pub mod inline_disk;
pub(crate) mod metrics;
pub mod notes;
pub mod pace;
mod projection;
pub mod recording;
pub mod requests;
mod standing;
mod status;
mod value;
mod watch;

pub use chaos::Chaos;
pub(crate) use hosted::Hosted;
pub use metrics::{CommandMetrics, summary};
pub use status::{Memory, Readiness, Status, StatusError};
pub use value::Value;
pub use watch::{TypeCounts, Watch};

/// The size of one page, in bytes, when `FETCH` or `EXPORT` sends state to an operator. A page of
/// `FETCH` fits in one reply even in hexadecimal.
const PAGE_BYTES: usize = 30_000;

/// The connection in whose name a member gives itself commands. Those of clients are random.
const OWN_CONNECTION: u64 = 0;

/// The time between two attempts of a leader to upgrade the state.
const UPGRADE_INTERVAL: Duration = Duration::from_millis(500);

/// A member of a cluster.
///
/// A copy of this code takes seconds to compile. So the machine is the only type parameter, here
/// and in the methods: `quorate serve` and the simulator then share one copy for each machine.
pub struct Member<M: Served> {
    event_loop: EventLoop<M, Watch>,
    requests: RequestTable<M>,
    batches: Histogram,
    changes: ChangeLog,
    /// The copy of the state that each connection is exporting, with its keys if that is all data.
    /// Nothing depends on their order, and a `BTreeMap` for each machine is slow to compile.
    exports: HashMap<u64, (State<M>, Option<Keyspace>)>,
    /// For each connection with a `FETCH` in progress, the bytes that it has not been sent yet.
    fetches: BTreeMap<u64, std::vec::IntoIter<u8>>,
    /// A request that may run only when all earlier batches are durable: a step of `quorate
    /// replace`, or the start of an export. All other input waits behind it.
    barrier: Option<Request>,
    clock_guard: Option<ClockGuard>,
    held: Vec<Held>,
    /// The members that the settings list, if the caller has [said so](Hosted::set_listed).
    listed: NodeSet,
    /// The reason why clients cannot use this member's port, if there is one.
    port_fault: Option<String>,
    /// The verdict of an earlier process that this member differs, if there is one.
    verdict: Option<String>,
    standing: Standing,
    comparison: Comparison,
    /// The time of the latest batch.
    now: Duration,
    /// The time before which a leader does not try another upgrade of the state.
    next_upgrade: Duration,
    /// `Some` once the member was asked to stop.
    departure: Option<Departure>,
}

/// The reason why a member takes no part: it sends no messages, and executes no commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exclusion {
    /// Other members have detected that this member's journal has lost data.
    Rejected(NodeId),
    /// Other members have committed a membership that does not include this member.
    Removed(NodeId),
    /// This member has applied other data than these, and no quorum has applied the same.
    Differs(NodeId, NodeSet),
    /// A leader, the second node, has another entry at this position than this member has
    /// committed.
    Contradicted(NodeId, NodeId, u64),
    /// An earlier process of this member was excluded for one of the last two reasons.
    Remembered(String),
}

impl Exclusion {
    /// The text to remember across a restart, if this process has found that the member differs.
    pub(crate) fn new_verdict(&self) -> Option<String> {
        matches!(self, Self::Differs(..) | Self::Contradicted(..)).then(|| self.to_string())
    }
}

const DIFFERING: &str = "see \"Members that differ\" in quorate's book";

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(node) => write!(
                f,
                "{node} has less on its disk than it had and takes no part: run `quorate replace \
                 {}`. If most members say this, as they do after snapshots of their volumes were \
                 put back, see \"A lost majority\" in quorate's book, and `quorate salvage`",
                node.0
            ),
            Self::Differs(node, others) => write!(
                f,
                "{node} has applied other data than {others}, and takes no part. A disk has lost \
                 data, or `apply` is not deterministic. Stop this member, save what only it has \
                 with `quorate salvage`, and then `quorate replace` it: {DIFFERING}"
            ),
            Self::Contradicted(node, leader, position) => write!(
                f,
                "{node} has committed an entry at position {position} that the leader {leader} \
                 lacks, and takes no part. A disk has lost data. Stop this member, and save what \
                 only it has with `quorate salvage`: {DIFFERING}"
            ),
            Self::Remembered(verdict) => f.write_str(verdict),
            Self::Removed(node) => write!(
                f,
                "{node} is not a member: it may be switched off unless it is about to join"
            ),
        }
    }
}

/// Random numbers that a member boots with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// Seeds the generator that draws each timer's delay from the range that the machine gives,
    /// and a second one for the machine's random choices.
    pub timer_delays: u64,
    /// The base of the client ids that this boot assigns. It must differ for every boot of every
    /// member.
    pub client_ids: u64,
}

impl<M: Served> Member<M> {
    /// Boots the member `node` from `durable`, the content of its disk, at time zero.
    ///
    /// # Errors
    ///
    /// If the node must stop at once.
    pub fn with_machine(
        machine: M,
        node: NodeId,
        mut durable: M::Durable,
        io: Io<M, Option<Recorder>>,
        seeds: Seeds,
    ) -> Result<Self, Stop> {
        // The boot count of a new disk starts at the current time, so that it exceeds the count of
        // any disk that this member has lost.
        let members = machine.as_members();
        if let Some(boots @ 0) = members.and_then(|it| it.boots(&mut durable)) {
            *boots = crate::clock::now();
        }
        let io = Io {
            transport: io.transport,
            flush: io.flush,
            recorder: Watch::new(node, io.recorder),
        };
        let mut event_loop = EventLoop::boot(machine, node, durable, io, seeds.timer_delays)?;
        event_loop.revision_of = M::revision_of;
        let changes = ChangeLog::new(
            node,
            describe_members(event_loop.machine(), event_loop.state()),
        );
        let has_progress = event_loop.machine().progress(event_loop.state()).is_some();
        Ok(Self {
            event_loop,
            requests: RequestTable::new(seeds.client_ids),
            batches: Histogram::default(),
            changes,
            exports: HashMap::new(),
            fetches: BTreeMap::new(),
            barrier: None,
            clock_guard: None,
            held: Vec::new(),
            listed: NodeSet::EMPTY,
            port_fault: None,
            verdict: None,
            standing: Standing::new(node, has_progress),
            comparison: Comparison::default(),
            now: Duration::ZERO,
            next_upgrade: Duration::ZERO,
            departure: None,
        })
    }

    /// Makes the member stamp commands with its clock, and trust the stamp only if the clocks of
    /// the others agree within `tolerance_ms`. This has no effect unless the protocol uses
    /// timestamps.
    #[must_use]
    pub fn comparing_clocks(mut self, tolerance_ms: u32) -> Self {
        let node = self.event_loop.node_id();
        let witnesses = self.clock_witnesses();
        self.clock_guard = witnesses.map(|it| ClockGuard::new(node, tolerance_ms, it));
        self
    }

    /// Bounds the time that the member spends on its invariant, as a deployment must.
    #[must_use]
    pub fn with_invariant_budget(mut self) -> Self {
        self.event_loop
            .set_invariant_budget(InvariantBudget::default());
        self
    }

    /// The time at which the member has something to do without any input, if there is one.
    pub fn wakes_at(&self) -> Option<Duration> {
        let held = self.held.iter().filter(|_| !self.waits_for_disk());
        let guard = self.clock_guard.as_ref();
        let probe = guard.map(|guard| guard.next_probe(self.awaited_round()));
        let for_standing = self.facts().map(|_| self.standing.due());
        let own = held.map(|it| self.due(it)).chain(probe).chain(for_standing);
        own.chain(self.event_loop.wakes_at()).min()
    }

    /// Takes the next step of stopping. Returns the call that transfers the leadership, if one is
    /// due.
    fn depart(&mut self, now: Duration) -> Result<Option<M::Call>, Stop> {
        let roster = self.event_loop.io().transport.roster();
        let Some(departure) = &mut self.departure else {
            return Ok(None);
        };
        let machine = self.event_loop.machine();
        let state = self.event_loop.state();
        let leader = machine.leadership(state).and_then(|it| it.leader);
        let candidates = roster.map_or(NodeSet::EMPTY, |it| self.standing.counted(it));
        let successor = |among| machine.successor(state, among);
        let Some((to, reply_to)) = departure.advance(now, leader, candidates, successor) else {
            return Ok(None);
        };
        let transfer = Command::TransferLeadership(to);
        self.call(now, Order::new(OWN_CONNECTION, transfer, reply_to))
    }

    /// At a leader, returns the call that upgrades the state, once all members can.
    fn upgrade(&mut self, now: Duration) -> Result<Option<M::Call>, Stop> {
        if now < self.next_upgrade {
            return Ok(None);
        }
        self.next_upgrade = now + UPGRADE_INTERVAL;
        let me = self.event_loop.node_id();
        let command = self
            .membership()
            .filter(|_| self.leader() == Some(me))
            .and_then(|it| {
                let transport = &self.event_loop.io().transport;
                let revisions = it.nodes.iter().map(|node| transport.revision_with(node));
                // The minimum is `None` if some member is not connected.
                let members = self.event_loop.machine().as_members()?;
                members.upgrade(self.state(), revisions.min()??)
            });
        command.map_or(Ok(None), |it| {
            self.call(now, Order::new(OWN_CONNECTION, it, sync_channel(1).0))
        })
    }

    /// The members that this one has found to have applied other data.
    pub fn differing(&self) -> NodeSet {
        let contradiction = self.event_loop.machine().contradiction(self.state());
        let leader = contradiction.map(|(leader, _)| leader);
        self.comparison.differing().iter().chain(leader).collect()
    }

    /// Runs one batch of the event loop without blocking. Takes no requests while too many batches
    /// wait for the disk. Returns the fault that a client asks the caller to inject, if any.
    ///
    /// Inputs are recorded with the time `now`. Replies are recorded with the later time that
    /// `clock` returns, because clients may send further requests while the batch runs.
    ///
    /// # Errors
    ///
    /// If the node must stop. Do not run another batch after an error.
    pub fn run_batch(
        &mut self,
        now: Duration,
        requests: &mut dyn Iterator<Item = Request>,
        clock: &dyn Fn() -> Duration,
    ) -> Result<Option<Chaos>, Stop> {
        self.now = now;
        let exclusion = self.exclusion();
        let membership = self.membership();
        let transport = &mut self.event_loop.io_mut().transport;
        transport.is_muted = exclusion.is_some();
        transport.is_rejected = matches!(exclusion, Some(Exclusion::Rejected(_)));
        if let (Some(roster), Some(membership)) = (transport.roster_mut(), membership) {
            roster.set_membership(membership);
        }
        self.exchange_notes(clock);
        self.report_standing(now, exclusion.is_none());
        let is_stranded = self.awaits_the_future();
        if (self.barrier.is_some() || is_stranded) && !self.drain(clock)? {
            return Ok(None);
        }
        if is_stranded {
            self.drop_stranded_requests(now)?;
        }
        if let Some(request) = self.barrier.take() {
            self.handle(now, request)?;
        }
        let mut calls = Vec::new();
        let mut chaos = None;
        if self.event_loop.has_room() {
            calls.extend(self.depart(now)?);
            calls.extend(self.upgrade(now)?);
            for held in std::mem::take(&mut self.held) {
                calls.extend(self.release(now, held)?);
            }
            for request in requests.take(REQUESTS_MAX) {
                if let RequestKind::Chaos(asked) = &request.kind {
                    // The caller injects one fault after each batch.
                    chaos = Some(*asked);
                    self.handle(now, request)?;
                    break;
                }
                if let RequestKind::Fence(..)
                | RequestKind::FetchDisk(..)
                | RequestKind::Export(None) = request.kind
                {
                    self.barrier = Some(request);
                    break;
                }
                calls.extend(self.handle(now, request)?);
            }
        }
        let guard = self.clock_guard.as_ref();
        let admits = |machine: &M, state: &State<M>, message: &M::Message| {
            let proposal = machine
                .as_transactions()
                .and_then(|it| it.proposal(state, message));
            guard
                .zip(proposal)
                .is_none_or(|(guard, it)| guard.admits(it))
        };
        let events = self.event_loop.run_batch_admitting(now, calls, admits)?;
        if let Some(applied) = self.event_loop.machine().applied(self.state()) {
            self.comparison
                .record(now, self.event_loop.node_id(), applied);
        }
        // Clock probes from other members are answered at once, because any delay makes the
        // comparison of clocks less precise. The probes for a new batch leave at once too.
        let has_notes = self.event_loop.io().transport.has_notes();
        let is_urgent = has_notes || self.awaited_round().is_some();
        if is_urgent && self.exchange_notes(clock) {
            self.event_loop.io_mut().transport.flush();
        }
        self.answer(clock, events)?;
        self.log_changes(now);
        Ok(chaos)
    }

    fn drop_stranded_requests(&mut self, now: Duration) -> Result<(), Stop> {
        let node = self.event_loop.node_id();
        tracing::warn!(
            node = %node,
            event = "clock_set_back",
            "{node} drops its waiting requests, because the clocks were set back"
        );
        self.restart_machine(now)
    }

    /// True if the machine waits for a request whose timestamp is now too far in the future to be
    /// accepted, as happens after the clocks were set back.
    fn awaits_the_future(&self) -> bool {
        self.clock_guard.as_ref().is_some_and(|guard| {
            let transactions = self.event_loop.machine().as_transactions();
            let time = transactions.and_then(|it| it.latest_awaited_time(self.state()));
            time.is_some_and(|time| !guard.admits(Proposal::Ordered(time)))
        })
    }

    /// Erases the machine's volatile state. To the protocol this is a crash, which it tolerates.
    fn restart_machine(&mut self, now: Duration) -> Result<(), Stop> {
        self.requests.abandon();
        self.event_loop.restart(now)
    }

    /// Takes the notes of the other members, exchanges clock probes with them, and checks whether
    /// this member's clock can be trusted. Returns false if the member has no clock guard.
    fn exchange_notes(&mut self, uptime: &dyn Fn() -> Duration) -> bool {
        let witnesses = self.clock_witnesses();
        let awaited = self.awaited_round();
        let me = self.event_loop.node_id();
        let transport = &mut self.event_loop.io_mut().transport;
        let mut on_clocks = Vec::new();
        for (from, note) in transport.take_notes() {
            match note {
                Note::Clock(message) => on_clocks.push((from, message)),
                Note::Standing(report) => self.standing.on_report(uptime(), from, report),
                Note::Applied(theirs) => self.comparison.on_report(uptime(), (me, from), theirs),
            }
        }
        let (Some(guard), Some(witnesses)) = (&mut self.clock_guard, witnesses) else {
            return false;
        };
        guard.advance(transport, on_clocks, witnesses, awaited, uptime);
        true
    }

    /// Tells the other members whether they can count on this one, if that is due.
    fn report_standing(&mut self, now: Duration, takes_part: bool) {
        let is_available = takes_part && self.departure.is_none();
        let facts = facts_of(&self.event_loop);
        let Some(report) = facts.and_then(|it| self.standing.advance(now, &it, is_available))
        else {
            return;
        };
        let others = self.listed.difference(self.event_loop.node_id().into());
        let applied = self.event_loop.machine().applied(self.state());
        let transport = &mut self.event_loop.io_mut().transport;
        for other in others {
            transport.send_note(other, &Note::Standing(report));
            if let Some(applied) = applied {
                transport.send_note(other, &Note::Applied(applied));
            }
        }
    }

    fn facts(&self) -> Option<Facts<'_, M>> {
        facts_of(&self.event_loop)
    }

    fn log_changes(&mut self, now: Duration) {
        // The simulator runs many members without a log.
        if !tracing::enabled!(tracing::Level::WARN) {
            return;
        }
        if let Some(leadership) = self.event_loop.machine().leadership(self.state()) {
            self.changes.note_leadership(leadership);
        }
        if self.changes.is_sample_due(now) {
            let members = describe_members(self.event_loop.machine(), self.state());
            self.changes.note_members(members);
            let fault = self.event_loop.machine().snapshot_fault(self.state());
            self.changes.note_snapshot_fault(fault);
            self.changes.note_readiness(now, self.readiness());
        }
    }

    fn readiness(&self) -> Readiness {
        let Some(reason) = self.unreadiness() else {
            return if M::KNOWS_ITS_QUORUMS {
                Readiness::Ready
            } else {
                Readiness::Unknown
            };
        };
        let lacks_quorum = self.exclusion().is_none() && !self.has_quorum_without(NodeSet::EMPTY);
        match self.roster().filter(|_| lacks_quorum) {
            Some(roster) => Readiness::NoQuorum {
                reachable: roster.reachable(),
                reason,
            },
            None => Readiness::NotReady { reason },
        }
    }

    /// Sends the outputs that have become durable, without taking new input. Returns true once no
    /// batch waits for the disk.
    ///
    /// # Errors
    ///
    /// If the node must stop.
    pub fn drain(&mut self, clock: &dyn Fn() -> Duration) -> Result<bool, Stop> {
        let events = self.event_loop.release(clock())?;
        self.answer(clock, events)?;
        Ok(self.event_loop.io().flush.in_flight() == 0)
    }

    fn answer(&mut self, clock: &dyn Fn() -> Duration, events: Vec<M::Event>) -> Result<(), Stop> {
        for event in events {
            let machine = self.event_loop.machine();
            let state = self.event_loop.state();
            let Some(due) = self.requests.on_event(machine, event, state) else {
                continue;
            };
            if let Some(draft) = due.issue.filter(|_| due.has_value()) {
                due.send_instead(match self.issue(draft) {
                    Ok(id) => Value::Bulk(id.to_string()),
                    Err(error) => Value::Error(error.to_string()),
                });
                continue;
            }
            let recorder = self.event_loop.io_mut().recorder.file.as_mut();
            if let Some(recorder) = recorder.filter(|_| due.issue.is_none()) {
                for (id, answer) in projection::replies(due.call_id, &due.command, &due.answer) {
                    recorder
                        .reply::<M>(clock(), id, answer)
                        .map_err(Stop::Recording)?;
                }
            }
            due.send();
        }
        Ok(())
    }

    /// The event loop that runs this member's machine, and owns its transport and its disk.
    pub fn event_loop(&self) -> &EventLoop<M, Watch> {
        &self.event_loop
    }

    /// The event loop, mutably.
    pub fn event_loop_mut(&mut self) -> &mut EventLoop<M, Watch> {
        &mut self.event_loop
    }

    /// The state in memory.
    pub fn state(&self) -> &State<M> {
        self.event_loop.state()
    }

    fn clock_witnesses(&self) -> Option<Witnesses> {
        let machine = self.event_loop.machine();
        match machine.as_timestamps() {
            Some(timestamps) => Some(timestamps.clock_witnesses(self.state())),
            None => Some(machine.as_transactions()?.clock_witnesses(self.state())),
        }
    }

    fn membership(&self) -> Option<Membership> {
        let members = self.event_loop.machine().as_members()?;
        members.membership(self.state())
    }

    fn roster(&self) -> Option<&Roster> {
        self.event_loop.io().transport.roster()
    }

    /// True if the member reaches enough others to serve a command. If the transport has no roster,
    /// which tracks who is reachable, all members count as reachable.
    fn can_serve(&self) -> bool {
        let all = (0..MEMBERS_MAX).map(NodeId).collect();
        let machine = self.event_loop.machine();
        let state = self.state();
        match self.roster() {
            Some(roster) => Facts {
                machine,
                state,
                roster,
            }
            .serves_with(all),
            None => machine.is_ready(state, all),
        }
    }

    /// Clauses that name the members that this one does not reach.
    fn missing_links(&self) -> Option<String> {
        let me = self.event_loop.node_id();
        let roster = self.facts()?.roster;
        let missing = self.listed.difference(roster.reachable());
        let strangers = missing.difference(roster.known().collect());
        let lost = missing.difference(strangers);
        let mut clauses = String::new();
        if !lost.is_empty() {
            clauses += &format!("; {me} does not reach {lost}");
        }
        if !strangers.is_empty() {
            clauses += &format!(
                "; {me} has never reached {strangers} (check that they run, that all have the same \
                 settings, and that UDP gets through)"
            );
        }
        Some(clauses)
    }

    /// True if the reachable members are a quorum without `absent`. In a cluster of more than 64, a
    /// member does not know which members are reachable, and assumes that they form a quorum.
    fn has_quorum_without(&self, absent: NodeSet) -> bool {
        let is_on_demand = self.event_loop.io().transport.is_on_demand();
        self.roster()
            .filter(|_| !is_on_demand)
            .is_none_or(|roster| {
                let left = roster.reachable().difference(absent);
                self.event_loop.machine().is_quorum(self.state(), left)
            })
    }

    /// Returns a refusal if `command` would add a node that rejects the current journal of some
    /// member as outdated. Once the node had joined, its rejection would exclude that member. This
    /// can only happen in a protocol with a [membership](crate::served::Members::membership) that
    /// changes, where nodes run outside the cluster.
    fn refusal_to_add(&self, command: &Command) -> Option<Answer> {
        let Command::Members(MemberChange::AddLearner(node)) = command else {
            return None;
        };
        let roster = self.roster()?;
        let members = self.membership()?.nodes;
        let rejected = roster.rejected_by(*node).intersection(members);
        let silenced: NodeSet = rejected.iter().filter(|it| !roster.rejects(*it)).collect();
        (!silenced.is_empty()).then(|| {
            Answer::Refused(format!(
                "{node} knew earlier journals of {silenced}, and would silence them: stop it, \
                 delete its data directory, run `quorate bootstrap --replacing`, start it, and run \
                 `quorate replace {}`",
                node.0
            ))
        })
    }

    fn forget(&mut self, node: NodeId) -> Value {
        let me = self.event_loop.node_id();
        let members = self.event_loop.machine().as_members();
        // A spare (a node outside the membership) counts no votes, so it may always forget a
        // journal. It is then like a new node that never saw the old journal.
        let is_outside = |node| {
            let membership = self.membership();
            membership.map(|it| it.is_committed && !it.nodes.contains(node))
        };
        let is_spare = is_outside(me) == Some(true);
        let is_tolerated = members.is_some_and(|it| it.tolerates_empty_disk(node));
        if is_spare || is_tolerated && is_outside(node) != Some(false) {
            let forgotten = self.event_loop.io_mut().transport.forget(node, None);
            return done(forgotten.map_err(|error| format!("cannot write the roster: {error}")));
        }
        Value::Error(match self.membership() {
            Some(_) => format!("BUSY the removal of {node} is not committed here"),
            None => format!(
                "ERR {} cannot take {node} back with an empty disk: see \"A lost disk\" in \
                 quorate's book",
                self.event_loop.machine().name()
            ),
        })
    }

    fn fence(&mut self, now: Duration, node: NodeId, journal: u64) -> Result<Value, Stop> {
        if M::REBUILD.is_none() || self.roster().is_none() || node == self.event_loop.node_id() {
            return Ok(done(Err(format!(
                "{node} cannot be fenced here: use `quorate replace`"
            ))));
        }
        // A member that has just stopped is reachable for a few more seconds, so this refusal may
        // be temporary.
        if self.depends_on([node].into_iter().collect()) {
            return Ok(Value::Error(format!(
                "BUSY {node} still answers, and there is no quorum without it: start the members \
                 that are down, and stop {node}"
            )));
        }
        let saved = self
            .event_loop
            .io_mut()
            .transport
            .forget(node, Some(journal));
        self.restart_machine(now)?;
        Ok(done(saved.map_err(|error| {
            format!("cannot write the roster: {error}")
        })))
    }

    fn fetch_disk(&mut self, connection: u64, node: NodeId, journal: u64) -> Value {
        let mark = self
            .roster()
            .and_then(|it| it.mark_if_fenced(node, journal));
        let Some(mark) = mark.filter(|_| M::REBUILD.is_some()) else {
            return done(Err(format!("another replacement of {node} has begun")));
        };
        self.event_loop.io_mut().transport.end_sessions(|_| true);
        self.fetch(connection, &(mark, self.state().durable.clone()))
    }

    fn fetch_requests(&mut self, connection: u64) -> Value {
        let Some((state, _)) = self.exports.get(&connection) else {
            return done(Err("begin with EXPORT without a key"));
        };
        let ids = self.event_loop.machine().as_request_ids();
        let requests = ids.map(|it| it.remembered(state)).unwrap_or_default();
        self.fetch(connection, &requests)
    }

    fn fetch(&mut self, connection: u64, content: &impl serde::Serialize) -> Value {
        let bytes =
            postcard::to_stdvec(content).expect("plain data in memory always has an encoding");
        self.fetches.insert(connection, bytes.into_iter());
        self.fetch_next(connection)
    }

    fn fetch_next(&mut self, connection: u64) -> Value {
        let rest = self
            .fetches
            .get_mut(&connection)
            .filter(|rest| rest.len() > 0);
        rest.map_or(Value::Nil, |rest| {
            Value::Bulk(hex::encode(rest.take(PAGE_BYTES).collect::<Vec<_>>()))
        })
    }

    /// Returns the page of an export that follows the key `after`. The first page copies the state,
    /// so that all pages show the same moment. The copy is cheap, because it shares the memory of
    /// the state's persistent collections.
    fn export(&mut self, connection: u64, after: Option<Bytes>) -> Value {
        let machine = self.event_loop.machine();
        if after.is_none() {
            let state = self.state().clone();
            let all = match machine
                .as_full_copy()
                .map(|it| it.export(&state))
                .transpose()
            {
                Ok(all) => all,
                Err(why) => return done(Err(why)),
            };
            self.exports.insert(connection, (state, all));
        }
        let state = match self.exports.get(&connection) {
            None => return done(Err("begin with EXPORT without a key")),
            Some((_, Some(keyspace))) => return page(keyspace, after),
            Some((state, None)) => state,
        };
        let Some(export) = machine.as_export() else {
            return done(Err(format!(
                "{} has no export and no import: copy its journals with `quorate backup`, and \
                 import files into a protocol such as raft",
                self.event_loop.machine().name()
            )));
        };
        let after = after.map(|key| String::from_utf8_lossy(&key).into());
        let keys = export.keys(state, after.map_or(Bound::Unbounded, Bound::Excluded));
        let pair = |key| [Value::Bulk(key), Value::Nil];
        Value::Array(keys.into_iter().flat_map(pair).collect())
    }

    fn status(&self) -> Status {
        let machine = self.event_loop.machine();
        let state = self.state();
        let Io {
            transport, flush, ..
        } = self.event_loop.io();
        let roster = self.roster();
        let facts = self.facts();
        let stored = machine.stored(state);
        Status {
            protocol: machine.name().into(),
            readiness: self.readiness(),
            machine: M::status(state),
            leader: self.leader(),
            term: machine.leadership(state).map(|it| it.term),
            differing: machine.applied(state).map(|_| self.differing()),
            is_membership_committed: self.membership().map(|it| it.is_committed),
            memory: self.keyspace().map(|keyspace| {
                let usage = keyspace.usage();
                Memory {
                    used: usage.data_bytes.saturating_add(usage.reply_bytes),
                    quota: keyspace.quota(),
                }
            }),
            reachable: facts.as_ref().map(|it| it.roster.reachable()),
            known: roster.into_iter().flat_map(Roster::known).collect(),
            rejected: roster.into_iter().flat_map(Roster::rejected).collect(),
            may_stop: facts
                .filter(|_| M::KNOWS_ITS_QUORUMS)
                .map(|it| self.standing.may_stop(&it)),
            uncollected: stored.iter().map(Stored::uncollected).sum(),
            details: self.details(),
            counts: metrics::counts(transport, flush.statistics().as_ref(), &stored),
        }
    }

    /// The figures of the member's state that only people read.
    fn details(&self) -> Vec<Line> {
        let machine = self.event_loop.machine();
        let mut details = machine.counters();
        if let Some(keyspace) = self.keyspace() {
            let usage = keyspace.usage();
            details.extend([
                Line::number("data_bytes", usage.data_bytes),
                Line::number("reply_bytes", usage.reply_bytes),
                Line::number("watch_bytes", usage.watch_bytes),
                Line::number("expiry_backlog", keyspace.backlog().keys),
            ]);
        }
        let memory = memory_stats::memory_stats();
        details.extend(memory.map(|it| Line::count("used_memory_rss", it.physical_mem)));
        let fault = machine.snapshot_fault(self.state());
        details.extend(fault.map(|why| Line::text("snapshot_fault", why)));
        if let Some(guard) = &self.clock_guard {
            let clock = match guard.doubt() {
                None => "agrees",
                Some(Doubt::Uncompared) => "uncompared",
                Some(Doubt::FarOff { .. }) => "far_off",
            };
            details.push(Line::text("clock", clock));
        }
        if let Some(facts) = self.facts().filter(|_| M::KNOWS_ITS_QUORUMS) {
            details.push(Line::text("caught_up", self.standing.counted(facts.roster)));
        }
        details
    }

    /// Turns a request into a call of the machine, or replies at once.
    fn handle(&mut self, now: Duration, request: Request) -> Result<Option<M::Call>, Stop> {
        let Request {
            connection,
            kind,
            reply_to,
        } = request;
        let is_command = matches!(kind, RequestKind::Command(_) | RequestKind::Once(..));
        let is_copy = matches!(kind, RequestKind::Export(_) | RequestKind::FetchDisk(..));
        if (is_command || is_copy)
            && let Some(exclusion) = self.exclusion()
        {
            let refusal = Value::Error(format!("UNANSWERED {exclusion}"));
            let _ = reply_to.try_send(Reply::Value(refusal));
            return Ok(None);
        }
        let machine = self.event_loop.machine();
        let value = match kind {
            RequestKind::Command(command) => {
                return self.take_command(now, Order::new(connection, command, reply_to));
            }
            RequestKind::Once(id, command) => {
                let mut order = Order::new(connection, command, reply_to);
                order.request_id = Some(id);
                return self.take_command(now, order);
            }
            RequestKind::GaveUp => {
                self.held.retain(|held| held.order.connection != connection);
                self.requests.give_up(connection);
                return Ok(None);
            }
            RequestKind::Disconnected => {
                self.disconnect(connection);
                return Ok(None);
            }
            RequestKind::RequestId(draft, key) => match self.issue(draft) {
                Ok(id)
                    if machine
                        .as_request_ids()
                        .is_some_and(RequestIds::reads_first) =>
                {
                    return self.take_command(now, Order::to_issue(connection, id, key, reply_to));
                }
                Ok(id) => Value::Bulk(id.to_string()),
                Err(error) => Value::Error(error.to_string()),
            },
            RequestKind::Session => {
                let token = self.requests.session_token(machine, connection);
                token.map_or_else(|why| done(Err(why)), Value::Bulk)
            }
            RequestKind::Resume(token) => done(self.requests.resume(machine, connection, &token)),
            RequestKind::Consistency(level) => {
                done(self.requests.set_consistency(machine, connection, &level))
            }
            RequestKind::Status => {
                let _ = reply_to.try_send(Reply::Status(Box::new(self.status())));
                return Ok(None);
            }
            RequestKind::Metrics => Value::Bulk(self.metrics()),
            RequestKind::Ready => self
                .unreadiness()
                .map_or_else(|| Value::Bulk("ready".into()), Value::Error),
            RequestKind::Forget(node) => self.forget(node),
            RequestKind::Fence(node, journal) => self.fence(now, node, journal)?,
            RequestKind::FetchDisk(node, journal) => self.fetch_disk(connection, node, journal),
            RequestKind::FetchRequests => self.fetch_requests(connection),
            RequestKind::FetchNext => self.fetch_next(connection),
            RequestKind::Export(after) => self.export(connection, after),
            RequestKind::Chaos(_) => Value::Simple("OK".into()),
        };
        // The receiver may be gone.
        let _ = reply_to.try_send(Reply::Value(value));
        Ok(None)
    }

    /// Frees all that the member keeps for a connection.
    fn disconnect(&mut self, connection: u64) {
        self.held.retain(|held| held.order.connection != connection);
        self.requests.disconnect(connection);
        self.exports.remove(&connection);
        self.fetches.remove(&connection);
    }

    /// Completes a request id.
    fn issue(&self, draft: IssuedId) -> Result<IssuedId, IssueError> {
        let machine = self.event_loop.machine();
        let ids = machine.as_request_ids().ok_or(IssueError::NoRequestIds)?;
        if let Some(reason) = self.unreadiness() {
            return Err(IssueError::NotReady { reason });
        }
        // The position of a protocol with timestamps is the time of this member's clock.
        let guard = machine.as_timestamps().and(self.clock_guard.as_ref());
        if let Some(doubt) = guard.and_then(ClockGuard::fault) {
            return Err(IssueError::WrongClock(doubt));
        }
        Ok(IssuedId {
            since: ids.position(self.state()),
            issuer: self.event_loop.node_id(),
            ..draft
        })
    }

    fn call(&mut self, now: Duration, order: Order) -> Result<Option<M::Call>, Stop> {
        if let Some(refusal) = self.refusal_to_add(&order.command) {
            let _ = order.reply_to.try_send(Reply::Answer(refusal));
            return Ok(None);
        }
        let recorded = self.event_loop.io().recorder.file.is_some() && order.issue.is_none();
        let asked = recorded.then(|| order.command.clone());
        let machine = self.event_loop.machine();
        let call = self
            .requests
            .begin(machine, self.event_loop.state(), now, order);
        let recorder = self.event_loop.io_mut().recorder.file.as_mut();
        if let (Some(recorder), Some(command), Some(_)) = (recorder, asked, &call) {
            for (id, command) in projection::requests(self.requests.last_call_id(), &command) {
                recorder
                    .request::<M>(now, id, command)
                    .map_err(Stop::Recording)?;
            }
        }
        Ok(call)
    }

    /// The metrics page: see [`crate::member::metrics`].
    fn metrics(&self) -> String {
        let Io {
            transport, flush, ..
        } = self.event_loop.io();
        let scrape = Scrape {
            node: self.event_loop.node_id(),
            has_keys: transport.has_keys(),
            channels: transport.connected(),
            counters: &transport.counters,
            watch: &self.event_loop.io().recorder,
            batch_times: &self.batches,
            timer_lateness: self.event_loop.timer_lateness(),
            journal: flush.statistics(),
            calls_waiting: self.requests.waiting(),
            status: &self.status(),
            stored: &self.event_loop.machine().stored(self.state()),
        };
        scrape.page()
    }
}

impl<M: Served> Hosted for Member<M> {
    fn run_batch(
        &mut self,
        now: Duration,
        requests: &mut dyn Iterator<Item = Request>,
        clock: &dyn Fn() -> Duration,
    ) -> Result<Option<Chaos>, Stop> {
        Member::run_batch(self, now, requests, clock)
    }

    fn drain(&mut self, clock: &dyn Fn() -> Duration) -> Result<bool, Stop> {
        Member::drain(self, clock)
    }

    fn wakes_at(&self) -> Option<Duration> {
        Member::wakes_at(self)
    }

    fn node_id(&self) -> NodeId {
        self.event_loop.node_id()
    }

    fn transport(&self) -> &Transport {
        &self.event_loop.io().transport
    }

    fn transport_mut(&mut self) -> &mut Transport {
        &mut self.event_loop.io_mut().transport
    }

    fn commits(&self) -> Option<u64> {
        self.event_loop.io().flush.commits()
    }

    fn machine_status(&self) -> Vec<Line> {
        M::status(self.state()).lines()
    }

    fn set_listed(&mut self, listed: NodeSet) {
        self.listed = listed;
    }

    fn set_port_fault(&mut self, fault: Option<String>) {
        if let (None, Some(why)) = (&self.port_fault, &fault) {
            let node = self.event_loop.node_id();
            tracing::error!(%node, event = "certificate_invalid", "{why}");
        }
        self.port_fault = fault;
    }

    fn set_verdict(&mut self, verdict: Option<String>) {
        self.verdict = verdict;
    }

    fn set_call_timeout(&mut self, timeout: Duration) {
        self.requests.timeout = timeout;
    }

    fn record_batch_time(&mut self, time: Duration) {
        self.batches.time(time);
    }

    fn leave(&mut self, now: Duration) {
        let node = self.event_loop.node_id();
        self.departure.get_or_insert_with(|| {
            tracing::info!(%node, event = "stopping", "{node} was asked to stop");
            Departure::new(node, now)
        });
    }

    fn is_draining(&self) -> bool {
        self.departure.as_ref().is_some_and(Departure::is_draining)
    }

    fn has_left(&self, now: Duration, has_clients: bool) -> bool {
        let is_idle = !has_clients && self.requests.waiting() == 0 && self.held.is_empty();
        let departure = self.departure.as_ref();
        departure.is_some_and(|it| it.is_over(now, is_idle, self.requests.timeout))
    }

    fn waits_for_disk(&self) -> bool {
        let is_held = self.barrier.is_some() && 0 < self.event_loop.io().flush.in_flight();
        is_held || !self.event_loop.has_room()
    }

    fn knows_its_quorums(&self) -> bool {
        M::KNOWS_ITS_QUORUMS
    }

    fn unreadiness(&self) -> Option<String> {
        if let Some(exclusion) = self.exclusion() {
            Some(exclusion.to_string())
        } else if self.departure.is_some() {
            Some(format!("{} is stopping", self.event_loop.node_id()))
        } else if self.port_fault.is_some() {
            self.port_fault.clone()
        } else if self.can_serve() {
            self.standing.lag(&self.facts()?)
        } else {
            let links = self.missing_links().unwrap_or_default();
            Some(format!("too few members answer or none leads{links}"))
        }
    }

    fn exclusion(&self) -> Option<Exclusion> {
        let me = self.event_loop.node_id();
        let machine = self.event_loop.machine();
        let is_quorum = |members| machine.is_quorum(self.state(), members);
        if let Some(verdict) = &self.verdict {
            return Some(Exclusion::Remembered(verdict.clone()));
        } else if let Some((leader, position)) = machine.contradiction(self.state()) {
            return Some(Exclusion::Contradicted(me, leader, position));
        } else if self.comparison.must_stop(self.now, me, is_quorum) {
            return Some(Exclusion::Differs(me, self.differing()));
        }
        let roster = self.roster()?;
        let own = self.membership();
        let reported = roster
            .reported_membership()
            .filter(|it| own.is_some_and(|own| own.index <= it.index));
        let counts = |node: &NodeId| reported.or(own).is_none_or(|it| it.nodes.contains(*node));
        if roster.rejecting().filter(counts).count() > machine.byzantine_max() {
            return Some(Exclusion::Rejected(me));
        }
        (!reported?.nodes.contains(me)).then_some(Exclusion::Removed(me))
    }

    fn leader(&self) -> Option<NodeId> {
        self.event_loop.machine().leadership(self.state())?.leader
    }

    fn keyspace(&self) -> Option<&Keyspace> {
        let transactions = self.event_loop.machine().as_transactions()?;
        Some(transactions.keyspace(self.state()))
    }

    fn clock_doubt(&self) -> Option<Doubt> {
        self.clock_guard.as_ref()?.doubt()
    }

    fn needs_a_write(&self, now: Duration) -> bool {
        M::NEEDS_WRITES_TO_CATCH_UP && self.standing.has_idle_laggard(now)
    }

    fn depends_on(&self, nodes: NodeSet) -> bool {
        self.has_quorum_without(NodeSet::EMPTY) && !self.has_quorum_without(nodes)
    }

    fn reaches(&self, node: NodeId) -> bool {
        self.roster()
            .is_some_and(|it| it.reachable().contains(node))
    }
}

/// The facts that determine a member's standing. Returns `None` if the member does not know who
/// is reachable: without a roster, and in a cluster of more than 64.
fn facts_of<M: Served>(event_loop: &EventLoop<M, Watch>) -> Option<Facts<'_, M>> {
    let transport = &event_loop.io().transport;
    Some(Facts {
        machine: event_loop.machine(),
        state: event_loop.state(),
        roster: transport.roster().filter(|_| !transport.is_on_demand())?,
    })
}

fn describe_members<M: Served>(machine: &M, state: &State<M>) -> Option<String> {
    machine.as_members()?.describe(state)
}

/// Returns a page of the keys that follow `after`. Each key is followed by its value or, if the key
/// expires, by a pair of its value and its deadline.
fn page(keyspace: &Keyspace, after: Option<Bytes>) -> Value {
    let mut page = Vec::new();
    let mut bytes = 0;
    // Appending a zero byte gives the smallest key that is greater than `after`.
    let first = after.map_or_else(Bytes::default, |key| Bytes::from(&[&*key, &[0]].concat()));
    for (key, value) in keyspace.entries(&first) {
        bytes += key.len() + value.len() + 64;
        let mut value = Value::Bytes(value);
        if let Some(deadline) = keyspace.deadline(&key) {
            value = Value::Array(vec![
                value,
                Value::Number(deadline.try_into().unwrap_or(i64::MAX)),
            ]);
        }
        page.extend([Value::Bytes(key), value]);
        if PAGE_BYTES < bytes {
            break;
        }
    }
    Value::Array(page)
}

fn done(outcome: Result<(), impl fmt::Display>) -> Value {
    match outcome {
        Ok(()) => Value::Simple("OK".into()),
        Err(why) => Value::Error(format!("ERR {why}")),
    }
}
