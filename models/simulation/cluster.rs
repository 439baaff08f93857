//! A simulated cluster with clients, for directed and random tests alike.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, NodeId, NodeSet};

use crate::dice::Dice;
use crate::monitor::Monitor;
use crate::ms;
use crate::network::{FAST, Simulation};
use crate::subject::{Attempt, Observer as _, OperationOf, Promises, ReplyOf, Retries, Subject};
use crate::tally::Tally;
use crate::workload::{Record, Workload as _};

/// The time on a right clock when a simulation begins, in milliseconds. Wrong clocks can be behind.
const CLOCK_AT_START: u64 = 1_000_000;

/// The number of sessions among which the random calls are spread, if the workload has sessions.
const SESSIONS: u64 = 4;

/// An operation of a client, with all its attempts.
struct Request<R> {
    /// The node of the first attempt.
    node: NodeId,
    session: u64,
    since: u64,
    may_be_retried: bool,
    /// The number of attempts that were not refused.
    attempts: u32,
    /// The time of the first attempt.
    called: Duration,
    /// The first reply, with its time.
    reply: Option<(Duration, R)>,
    /// The attempt that got this reply.
    replied_to: Option<CallId>,
    is_final: bool,
}

/// A call without an answer.
struct Open {
    /// The number of its request, unless an operator has made the call.
    request: Option<usize>,
    node: NodeId,
    /// The node's boot. After a crash, the node owes no answer.
    boot: u64,
    since: Duration,
}

/// A simulated cluster of a [`Subject`], with clients.
///
/// Whatever a test does to the cluster, a [`Monitor`] checks every step. Besides, each call must
/// get at most one answer, at its own node and within the promised time, and a repeated operation
/// must get its first reply. The subject's observer sees each call and each event. When the
/// cluster is dropped, the workload's oracle checks all replies.
pub struct Cluster<'a, S: Subject> {
    /// The nodes and their links. Run them only through the methods of the cluster.
    pub simulation: Simulation<S::Machine>,
    /// The promises of this cluster.
    pub promises: Promises,
    /// The error of each wrong clock, in milliseconds.
    clock_errors: BTreeMap<NodeId, i64>,
    /// The least and the greatest error that any clock has had.
    clock_error_range: (i64, i64),
    pub(crate) observer: S::Observer,
    /// The calls and answers so far, each as a line, if they are to be kept.
    pub log: Option<Vec<String>>,
    pub(crate) subject: &'a S,
    pub(crate) workload: S::Workload,
    /// The operation of each request.
    pub(crate) operations: Vec<OperationOf<S>>,
    requests: Vec<Request<ReplyOf<S>>>,
    open: BTreeMap<CallId, Open>,
    /// The event that has answered each call.
    pub(crate) answers: BTreeMap<CallId, <S::Machine as Machine>::Event>,
    /// True if the history is to be checked when the cluster is dropped.
    is_checked_at_drop: bool,
    /// The number of calls so far, which is also the id of the last one.
    calls: CallId,
    /// The time of the last call or reply in the history.
    last_recorded: Duration,
}

impl<'a, S: Subject> Cluster<'a, S> {
    /// Boots these machines, as n0, n1 and so on. The seed decides the delays of their timers,
    /// and the workload.
    pub fn new(subject: &'a S, machines: Vec<S::Machine>, seed: u64) -> Self {
        let mut cluster = Self::unstarted(subject, &machines, seed);
        cluster.is_checked_at_drop = true;
        cluster.simulation.start_all(machines);
        cluster
    }

    /// A cluster for these machines, in which none has booted yet.
    pub(crate) fn unstarted(subject: &'a S, machines: &[S::Machine], seed: u64) -> Self {
        let promises = subject.promises(&machines[0]);
        let mut monitor = Monitor::new(NodeSet::first(machines.len()));
        monitor.oracle = subject.oracle();
        monitor.fits = S::fits;
        monitor.broken_promise = S::broken_promise;
        let mut simulation = Simulation::new([], FAST, seed);
        simulation.monitor = Some(monitor);
        Self {
            simulation,
            promises,
            clock_errors: BTreeMap::new(),
            clock_error_range: (0, 0),
            observer: S::Observer::default(),
            log: None,
            subject,
            workload: subject.workload(&mut Dice::of_run(!seed), &machines[0]),
            operations: Vec::new(),
            requests: Vec::new(),
            open: BTreeMap::new(),
            answers: BTreeMap::new(),
            is_checked_at_drop: false,
            calls: 0,
            last_recorded: Duration::ZERO,
        }
    }

    /// The checks of single steps.
    pub fn monitor(&mut self) -> &mut Monitor<S::Machine> {
        let monitor = self.simulation.monitor.as_mut();
        monitor.expect("a cluster has a monitor")
    }

    /// The counts of what has happened so far.
    pub fn tally(&self) -> &Tally {
        let monitor = self.simulation.monitor.as_ref();
        &monitor.expect("a cluster has a monitor").tally
    }

    /// Adds a line to the log, if there is one.
    pub(crate) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            let now = self.simulation.now.as_secs_f64() * 1000.0;
            log.push(format!("{now:9.1} ms  {}", line()));
        }
    }

    /// Sets the clock of a node ahead by so many milliseconds, or back.
    pub(crate) fn set_clock_error(&mut self, node: NodeId, error: i64) {
        self.clock_errors.insert(node, error);
        let (least, greatest) = self.clock_error_range;
        self.clock_error_range = (least.min(error), greatest.max(error));
    }

    /// The time at which a call or a reply enters the history. No two have the same time, so the
    /// history keeps their order, even if a node answers at once.
    fn record_time(&mut self, now: Duration) -> Duration {
        self.last_recorded = now.max(self.last_recorded + Duration::from_nanos(1));
        self.last_recorded
    }

    /// Makes a random call at a live node. If the workload has sessions, the call continues one in
    /// which no call is open.
    pub(crate) fn call_any(&mut self, node: NodeId, dice: &mut Dice) {
        let operation = self.workload.any(dice, &self.operations);
        let node = self.taker(node, &operation);
        let request = self.add_request(node, operation, dice.one_in(2));
        if self.workload.has_sessions() {
            let session = dice.below(SESSIONS);
            let mut open = self.owed().filter_map(|(_, call)| call.request);
            if !open.any(|it| self.requests[it].session == session) {
                drop(open);
                self.requests[request].session = session;
            }
        }
        self.attempt(node, request);
    }

    /// Makes a read that must see all that has been acknowledged, since the cluster is at rest.
    pub(crate) fn read_finally(&mut self, node: NodeId, read: OperationOf<S>) -> usize {
        let request = self.call(self.taker(node, &read), read, false);
        self.requests[request].is_final = true;
        request
    }

    /// The first live node from `node` on, in a circle, whose role accepts the operation. If there
    /// is none, `node` has to refuse it.
    fn taker(&self, node: NodeId, operation: &OperationOf<S>) -> NodeId {
        let members = &self.simulation.members;
        let mut circle = members.range(node..).chain(members.range(..node));
        let taker = circle.find(|(_, it)| self.subject.accepts(&it.machine, operation));
        taker.map_or(node, |(taker, _)| *taker)
    }

    /// Makes the first attempt at an operation, at a live node. Returns the number of the request.
    /// Only an operation that `may_be_retried` needs a request id.
    pub fn call(&mut self, node: NodeId, operation: OperationOf<S>, may_be_retried: bool) -> usize {
        let request = self.add_request(node, operation, may_be_retried);
        self.attempt(node, request);
        request
    }

    fn add_request(
        &mut self,
        node: NodeId,
        operation: OperationOf<S>,
        may_be_retried: bool,
    ) -> usize {
        let called = self.record_time(self.simulation.now);
        let member = &self.simulation.members[&node];
        self.requests.push(Request {
            node,
            session: SESSIONS + self.requests.len() as u64,
            since: self.subject.position(member, &operation),
            may_be_retried: may_be_retried
                && self.promises.retries != Retries::Never
                && !self.workload.only_reads(&operation),
            attempts: 0,
            called,
            reply: None,
            replied_to: None,
            is_final: false,
        });
        self.operations.push(operation);
        self.requests.len() - 1
    }

    /// Like [`Cluster::call`], for an operation that is attempted once. Returns the call's id.
    pub fn ask(&mut self, node: NodeId, operation: OperationOf<S>) -> CallId {
        let request = self.add_request(node, operation, false);
        self.attempt(node, request)
    }

    /// Makes a call that the test builds from its id, and returns that id. If the call is an
    /// `operation` of a client, its reply is checked like any other. A call of an operator has
    /// none.
    pub fn send(
        &mut self,
        node: NodeId,
        operation: Option<OperationOf<S>>,
        call: impl FnOnce(CallId) -> <S::Machine as Machine>::Call,
    ) -> CallId {
        let request = operation.map(|it| self.add_request(node, it, false));
        let call_id = self.open_call(node, request);
        self.hand_over(node, call(call_id));
        call_id
    }

    /// Makes a further attempt at a request, whether or not it has a reply. The attempt is made at
    /// `node` if the protocol allows that, and not at all if the request has no id. Returns the id
    /// of the call, if one is made.
    pub fn retry(&mut self, mut node: NodeId, request: usize) -> Option<CallId> {
        if self.promises.retries == Retries::AtSameNode {
            node = self.requests[request].node;
        }
        let is_live = self.simulation.members.contains_key(&node);
        (self.requests[request].may_be_retried && is_live).then(|| self.attempt(node, request))
    }

    fn attempt(&mut self, node: NodeId, number: usize) -> CallId {
        let call_id = self.open_call(node, Some(number));
        let elapsed = u64::try_from(self.simulation.now.as_millis()).unwrap_or(u64::MAX);
        let error = self.clock_errors.get(&node).copied().unwrap_or(0);
        let request = &self.requests[number];
        let earlier = self.operations.iter().zip(&self.requests[..number]);
        let earlier = earlier.filter(|(_, it)| it.session == request.session);
        let session =
            earlier.filter_map(|(asked, it)| Some((asked, self.answers.get(&it.replied_to?)?)));
        let call = self.subject.call(Attempt {
            session: session.collect(),
            call_id,
            now: (CLOCK_AT_START + elapsed).saturating_add_signed(error),
            operation: self.operations[number].clone(),
            client: number as u64,
            since: request.since,
            may_be_retried: request.may_be_retried,
        });
        self.observer
            .on_call(&self.simulation, request.session, &call);
        self.hand_over(node, call);
        call_id
    }

    /// Makes a random call of an operator at a live node, if the protocol has any.
    pub(crate) fn operate(&mut self, node: NodeId, dice: &mut Dice) {
        let member = &self.simulation.members[&node];
        if let Some(call) = self.subject.operate(dice, member, self.calls + 1) {
            self.send(node, None, |_| call);
        }
    }

    fn open_call(&mut self, node: NodeId, request: Option<usize>) -> CallId {
        self.calls += 1;
        if let Some(number) = request {
            self.requests[number].attempts += 1;
        }
        let call = Open {
            request,
            node,
            boot: self.simulation.members[&node].boot,
            since: self.simulation.now,
        };
        self.open.insert(self.calls, call);
        self.calls
    }

    fn hand_over(&mut self, node: NodeId, call: <S::Machine as Machine>::Call) {
        self.note(|| format!("{node} is called with {call:?}"));
        self.simulation.call(node, |_| call);
    }

    /// The calls whose nodes still owe an answer.
    fn owed(&self) -> impl Iterator<Item = (&CallId, &Open)> {
        self.open.iter().filter(|(_, call)| {
            let member = self.simulation.members.get(&call.node);
            member.is_some_and(|it| it.boot == call.boot)
        })
    }

    /// The ids of the calls that their nodes have yet to answer.
    pub fn unanswered(&self) -> Vec<CallId> {
        self.owed().map(|(id, _)| *id).collect()
    }

    /// True if a node has yet to answer an attempt at this request.
    pub fn is_waiting(&self, request: usize) -> bool {
        self.owed().any(|(_, call)| call.request == Some(request))
    }

    /// The first reply to a request, if it has any.
    pub fn reply(&self, request: usize) -> Option<&ReplyOf<S>> {
        self.requests[request].reply.as_ref().map(|(_, it)| it)
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        let mut events = Vec::new();
        let end = self.simulation.now + time;
        self.simulation.run_until(end, |simulation, node, event| {
            self.observer.on_event(simulation, node, &event);
            events.push((simulation.now, node, event));
        });
        for (time, node, event) in events {
            self.on_event(time, node, event);
        }
        let Some(deadline) = self.promises.deadline else {
            return;
        };
        for (id, call) in self.owed().filter(|(_, it)| it.request.is_some()) {
            assert!(
                self.simulation.now < call.since + deadline,
                "a node answers in time: {} has not answered call {id} within {deadline:?}",
                call.node
            );
        }
    }

    /// Runs until the goal is reached, or for the time `limit`. Returns true if it is reached.
    pub fn reaches(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) -> bool {
        let start = self.simulation.now;
        while !goal(self) {
            let elapsed = self.simulation.now.saturating_sub(start);
            if elapsed >= limit {
                return false;
            }
            // The goal is looked at less often the longer it takes.
            self.run((elapsed / 8).max(ms(1)).min(limit.saturating_sub(elapsed)));
        }
        true
    }

    fn on_event(&mut self, time: Duration, node: NodeId, event: <S::Machine as Machine>::Event) {
        let Some((call_id, answer)) = S::Machine::answered(&event) else {
            return;
        };
        self.note(|| format!("{node} has answered with {event:?}"));
        self.answers.insert(call_id, event.clone());
        let call = self.open.remove(&call_id).filter(|it| it.node == node);
        let Some(call) = call else {
            panic!("a call returns at most once, at its own node: {node} answers call {call_id}");
        };
        let Some(number) = call.request else {
            let is_done = answer == Answer::Reply(());
            return self.monitor().tally.count(if is_done {
                "operator's calls done"
            } else {
                "operator's calls failed"
            });
        };
        let answer = match answer {
            Answer::Reply(()) => self
                .subject
                .reply(event)
                .map_or(Answer::Unknown, Answer::Reply),
            Answer::Refused => Answer::Refused,
            Answer::Unknown => Answer::Unknown,
        };
        let time = self.record_time(time);
        let request = &mut self.requests[number];
        let kind = match (answer, &request.reply) {
            (Answer::Unknown, _) => "unknown outcomes",
            (Answer::Refused, _) => {
                request.attempts -= 1;
                "refusals"
            }
            (Answer::Reply(reply), Some((_, first))) => {
                assert!(
                    reply == *first,
                    "a retry gets the first reply: {:?} got {first:?}, and then {reply:?}",
                    self.operations[number]
                );
                "replies repeated"
            }
            (Answer::Reply(reply), None) => {
                request.reply = Some((time, reply));
                request.replied_to = Some(call_id);
                "replies"
            }
        };
        self.monitor().tally.count(kind);
    }

    /// Checks all replies so far by the workload's oracle, and that each journal restores its disk.
    pub fn assert_history_is_valid(&mut self) {
        self.simulation.check_journals();
        let requests = self.operations.iter().zip(&self.requests);
        let history = requests.filter_map(|(operation, it)| {
            let may_have_effect = it.attempts > 0 && !self.workload.only_reads(operation);
            (may_have_effect || it.reply.is_some()).then(|| Record {
                node: it.node,
                session: it.session,
                operation: operation.clone(),
                called: it.called,
                reply: it.reply.clone(),
                is_final: it.is_final,
            })
        });
        let history: Vec<_> = history.collect();
        let (least, greatest) = self.clock_error_range;
        // Clocks are read in whole milliseconds.
        let skew = ms(greatest.abs_diff(least) + 2);
        let is_decided = self
            .workload
            .check(&history, skew)
            .unwrap_or_else(|anomaly| {
                let lines = anomaly.evidence.iter().map(|at| {
                    format!(
                        "
  {}",
                        history[*at]
                    )
                });
                panic!(
                    "{}: nothing explains{}",
                    anomaly.promise,
                    lines.collect::<String>()
                )
            });
        self.monitor().tally.count(if is_decided {
            "histories valid"
        } else {
            "histories undecided"
        });
    }
}

/// No directed test can forget to check its history.
impl<S: Subject> Drop for Cluster<'_, S> {
    fn drop(&mut self) {
        if self.is_checked_at_drop && !std::thread::panicking() {
            self.assert_history_is_valid();
        }
    }
}
