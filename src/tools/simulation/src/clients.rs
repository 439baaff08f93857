//! The clients of a cluster of any system under test, and the checks of their requests and answers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::DerefMut;
use std::time::Duration;

use quorate_checker_core::tooling::DynModel;
use quorate_checker_core::value::DynValue;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, NodeId, NodeSet};

use crate::Rng;
use crate::erased::DynInput;
use crate::monitor::Monitor;
use crate::ms;
use crate::nemesis::DynAdversary;
use crate::network::DynSimulation;
use crate::recording::Recording;
use crate::system_under_test::{Guarantees, Retries, Tolerance};
use crate::wait::Wait;
use crate::workload::{DynWorkload, Record};

/// The time on a right clock when a simulation begins, in milliseconds. Wrong clocks can be behind.
const CLOCK_AT_START: u64 = 1_000_000;

/// The number of sessions among which the random calls are spread, if the workload has sessions.
const SESSIONS: u64 = 4;

/// An operation of a client, with all its attempts.
struct Request {
    operation: DynValue,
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
    reply: Option<(Duration, DynValue)>,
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

/// An [`Attempt`](crate::Attempt) of any system under test.
pub(crate) struct DynAttempt {
    pub(crate) call_id: CallId,
    pub(crate) now: u64,
    pub(crate) operation: DynValue,
    pub(crate) session: Vec<(DynValue, DynValue)>,
    pub(crate) client: u64,
    pub(crate) since: u64,
    pub(crate) may_be_retried: bool,
}

/// The clients of a [`Cluster`](crate::Cluster), which dereferences to them.
pub struct Clients {
    /// The guarantees of the cluster.
    pub guarantees: Guarantees,
    /// The calls and answers so far, each as a line, if they are to be kept.
    pub log: Option<Vec<String>>,
    pub(crate) workload: Box<dyn DynWorkload>,
    /// The event that has answered each call.
    pub(crate) answers: BTreeMap<CallId, DynValue>,
    /// The error of each wrong clock, in milliseconds.
    clock_errors: BTreeMap<NodeId, i64>,
    /// The least and the greatest error that any clock has had.
    clock_error_range: (i64, i64),
    requests: Vec<Request>,
    open: BTreeMap<CallId, Open>,
    /// The number of calls so far, which is also the id of the last one.
    calls: CallId,
    /// The time of the last call or reply in the history.
    last_recorded: Duration,
}

impl Clients {
    pub(crate) fn new(guarantees: Guarantees, workload: Box<dyn DynWorkload>) -> Self {
        Self {
            guarantees,
            log: None,
            workload,
            answers: BTreeMap::new(),
            clock_errors: BTreeMap::new(),
            clock_error_range: (0, 0),
            requests: Vec::new(),
            open: BTreeMap::new(),
            calls: 0,
            last_recorded: Duration::ZERO,
        }
    }

    /// The number of requests so far.
    pub(crate) fn request_count(&self) -> usize {
        self.requests.len()
    }

    /// The first reply to a request, if it has any.
    pub(crate) fn first_reply(&self, request: usize) -> Option<&DynValue> {
        self.requests[request]
            .reply
            .as_ref()
            .map(|(_, reply)| reply)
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
}

/// A [`Cluster`](crate::Cluster) of any system under test. The required methods are those that need
/// the system's types. Those without a description ask the
/// [`SystemUnderTest`](crate::SystemUnderTest) or its [`Observer`](crate::Observer), and a node
/// that they are given must be up.
pub(crate) trait DynCluster: DerefMut<Target = Clients> {
    fn simulation(&self) -> &(dyn DynSimulation + 'static);
    fn simulation_mut(&mut self) -> &mut (dyn DynSimulation + 'static);

    /// Boots all machines, on empty disks.
    fn start_all(&mut self);
    /// The machine with which the first node boots.
    fn first_machine(&self) -> &dyn Debug;
    /// True if the steps are checked against a specification.
    fn has_oracle(&self) -> bool;
    /// The [model](Recording::model) of a run of this cluster.
    fn model(&self, recording: &Recording) -> DynModel;
    /// The call that an event [answers](quorate_machine::Machine::answered), and how.
    fn answered(&self, event: &DynValue) -> Option<(CallId, Answer<()>)>;

    fn accepts(&self, node: NodeId, operation: &DynValue) -> bool;
    fn position(&self, node: NodeId, operation: &DynValue) -> u64;
    fn call_of(&self, attempt: &DynAttempt) -> DynValue;
    fn reply_in(&self, event: &DynValue) -> Option<DynValue>;
    fn operators_call(&self, rng: &mut Rng, node: NodeId, call_id: CallId) -> Option<DynValue>;
    fn replaceable(&self) -> NodeSet;
    fn serving(&self) -> NodeSet;
    fn tolerance(&self) -> Tolerance;
    fn unfinished(&self) -> Option<String>;
    fn unrepaired(&self) -> Option<String>;
    fn adversary(&self) -> Option<DynAdversary>;
    fn observe_call(&mut self, session: u64, call: &DynValue);
    fn observe_event(&mut self, node: NodeId, event: &DynValue);
    fn observe_rest(&self);
}

/// The methods of [`Cluster`](crate::Cluster) with the same names are described there.
impl dyn DynCluster + '_ {
    pub(crate) fn now(&self) -> Duration {
        self.simulation().now
    }

    pub(crate) fn monitor(&mut self) -> &mut Monitor {
        let monitor = self.simulation_mut().monitor.as_mut();
        monitor.expect("a cluster has a monitor")
    }

    /// Adds a line to the log, if there is one.
    pub(crate) fn note(&mut self, line: impl FnOnce() -> String) {
        let now = self.now();
        if let Some(log) = &mut self.log {
            let now = now.as_secs_f64() * 1000.0;
            log.push(format!("{now:9.1} ms  {}", line()));
        }
    }

    /// Makes a random call at a live node. If the workload has sessions, the call continues one in
    /// which no call is open.
    pub(crate) fn call_any(&mut self, node: NodeId, rng: &mut Rng) {
        let operation = self.workload.any(rng);
        let node = self.taker(node, &operation);
        let request = self.add_request(node, operation, rng.one_in(2));
        if self.workload.has_sessions() {
            let session = rng.below(SESSIONS);
            let mut open = self.owed().filter_map(|(_, call)| call.request);
            if !open.any(|request| self.requests[request].session == session) {
                drop(open);
                self.requests[request].session = session;
            }
        }
        self.attempt(node, request);
    }

    /// Makes a read that must see all that has been acknowledged, since the cluster is at rest.
    pub(crate) fn read_finally(&mut self, node: NodeId, read: DynValue) -> usize {
        let request = self.call(self.taker(node, &read), read, false);
        self.requests[request].is_final = true;
        request
    }

    /// The first live node from `node` on, in a circle, whose role accepts the operation. If there
    /// is none, `node` has to refuse it.
    fn taker(&self, node: NodeId, operation: &DynValue) -> NodeId {
        let mut circle = self.simulation().live_nodes();
        let before = circle.partition_point(|other| *other < node);
        circle.rotate_left(before);
        let taker = circle
            .into_iter()
            .find(|candidate| self.accepts(*candidate, operation));
        taker.unwrap_or(node)
    }

    pub(crate) fn call(
        &mut self,
        node: NodeId,
        operation: DynValue,
        may_be_retried: bool,
    ) -> usize {
        let request = self.add_request(node, operation, may_be_retried);
        self.attempt(node, request);
        request
    }

    fn add_request(&mut self, node: NodeId, operation: DynValue, may_be_retried: bool) -> usize {
        let now = self.now();
        let number = self.requests.len();
        self.workload.remember(&operation);
        let request = Request {
            node,
            session: SESSIONS + number as u64,
            since: self.position(node, &operation),
            may_be_retried: may_be_retried
                && self.guarantees.retries != Retries::Never
                && !self.workload.only_reads(&operation),
            operation,
            attempts: 0,
            called: self.record_time(now),
            reply: None,
            replied_to: None,
            is_final: false,
        };
        self.requests.push(request);
        number
    }

    pub(crate) fn ask(&mut self, node: NodeId, operation: DynValue) -> CallId {
        let request = self.add_request(node, operation, false);
        self.attempt(node, request)
    }

    /// The id that the next call gets.
    pub(crate) fn next_call_id(&self) -> CallId {
        self.calls + 1
    }

    /// The call must have the id that `next_call_id` returns.
    pub(crate) fn send(&mut self, node: NodeId, operation: Option<DynValue>, call: DynValue) {
        let request = operation.map(|operation| self.add_request(node, operation, false));
        self.open_call(node, request);
        self.hand_over(node, call);
    }

    pub(crate) fn retry(&mut self, mut node: NodeId, request: usize) -> Option<CallId> {
        if self.guarantees.retries == Retries::AtSameNode {
            node = self.requests[request].node;
        }
        let is_live = self.simulation().is_live(node);
        (self.requests[request].may_be_retried && is_live).then(|| self.attempt(node, request))
    }

    fn attempt(&mut self, node: NodeId, number: usize) -> CallId {
        let call_id = self.open_call(node, Some(number));
        let elapsed = u64::try_from(self.now().as_millis()).unwrap_or(u64::MAX);
        let error = self.clock_errors.get(&node).copied().unwrap_or(0);
        let request = &self.requests[number];
        let session = request.session;
        let earlier = self.requests[..number]
            .iter()
            .filter(|request| request.session == session);
        let answered = earlier.filter_map(|request| {
            let answer = self.answers.get(&request.replied_to?)?;
            Some((request.operation.clone(), answer.clone()))
        });
        let call = self.call_of(&DynAttempt {
            session: answered.collect(),
            call_id,
            now: (CLOCK_AT_START + elapsed).saturating_add_signed(error),
            operation: request.operation.clone(),
            client: number as u64,
            since: request.since,
            may_be_retried: request.may_be_retried,
        });
        self.observe_call(session, &call);
        self.hand_over(node, call);
        call_id
    }

    /// Makes a random call of an operator at a live node, if the protocol has any.
    pub(crate) fn operate(&mut self, node: NodeId, rng: &mut Rng) {
        if let Some(call) = self.operators_call(rng, node, self.next_call_id()) {
            self.send(node, None, call);
        }
    }

    fn open_call(&mut self, node: NodeId, request: Option<usize>) -> CallId {
        let call_id = self.next_call_id();
        self.calls = call_id;
        if let Some(number) = request {
            self.requests[number].attempts += 1;
        }
        let call = Open {
            request,
            node,
            boot: self.simulation().boot_number(node).expect("a live node"),
            since: self.now(),
        };
        self.open.insert(call_id, call);
        call_id
    }

    fn hand_over(&mut self, node: NodeId, call: DynValue) {
        self.note(|| format!("{node} is called with {call:?}"));
        self.simulation_mut().give(node, DynInput::Call(call));
    }

    /// The calls whose nodes still owe an answer.
    fn owed(&self) -> impl Iterator<Item = (&CallId, &Open)> {
        let simulation = self.simulation();
        let open = self.open.iter();
        open.filter(|(_, call)| simulation.boot_number(call.node) == Some(call.boot))
    }

    pub(crate) fn unanswered(&self) -> Vec<CallId> {
        self.owed().map(|(id, _)| *id).collect()
    }

    pub(crate) fn is_waiting(&self, request: usize) -> bool {
        self.owed().any(|(_, call)| call.request == Some(request))
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let mut events = Vec::new();
        let end = self.now() + time;
        while let Some(emitted) = self.simulation_mut().next_events(end) {
            for event in emitted.events {
                self.observe_event(emitted.node, &event);
                events.push((self.now(), emitted.node, event));
            }
        }
        for (time, node, event) in &events {
            self.on_event(*time, *node, event);
        }
        let Some(deadline) = self.guarantees.deadline else {
            return;
        };
        for (id, call) in self.owed().filter(|(_, call)| call.request.is_some()) {
            assert!(
                self.now() < call.since + deadline,
                "a node answers in time: {} has not answered call {id} within {deadline:?}",
                call.node
            );
        }
    }

    pub(crate) fn reaches(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) -> bool {
        Wait::at_most(limit).until(self, Self::run, goal).is_some()
    }

    fn on_event(&mut self, time: Duration, node: NodeId, event: &DynValue) {
        let Some((call_id, answer)) = self.answered(event) else {
            return;
        };
        self.note(|| format!("{node} has answered with {event:?}"));
        self.answers.insert(call_id, event.clone());
        let call = self.open.remove(&call_id).filter(|call| call.node == node);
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
            Answer::Reply(()) => self.reply_in(event).map_or(Answer::Unknown, Answer::Reply),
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
                    request.operation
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

    pub(crate) fn assert_history_is_valid(&mut self) {
        for node in self.simulation().live_nodes() {
            self.simulation().check_journal(node);
        }
        let history: Vec<_> = self
            .requests
            .iter()
            .filter_map(|request| {
                let may_have_effect =
                    request.attempts > 0 && !self.workload.only_reads(&request.operation);
                (may_have_effect || request.reply.is_some()).then(|| Record {
                    node: request.node,
                    session: request.session,
                    operation: request.operation.clone(),
                    called: request.called,
                    reply: request.reply.clone(),
                    is_final: request.is_final,
                })
            })
            .collect();
        let (least, greatest) = self.clock_error_range;
        // Clocks are read in whole milliseconds.
        let skew = ms(greatest.abs_diff(least) + 2);
        let is_decided = self
            .workload
            .check(&history, skew)
            .unwrap_or_else(|anomaly| {
                let lines = anomaly
                    .evidence
                    .iter()
                    .map(|at| format!("\n  {}", history[*at]));
                panic!(
                    "{}: nothing explains{}",
                    anomaly.property,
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
