//! A simulated cluster with clients, for directed and random tests alike.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker_core::histories::{Operation, OperationId, Verdict};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, NodeId, NodeSet};

use crate::dice::Dice;
use crate::monitor::Monitor;
use crate::ms;
use crate::network::{FAST, Simulation};
use crate::subject::{Attempt, OperationOf, Promises, ReplyOf, Retries, Subject, Workload as _};
use crate::tally::Tally;

/// The time on a right clock when a simulation begins, in milliseconds. Wrong clocks can be behind.
const CLOCK_AT_START: u64 = 1_000_000;

/// An operation of a client, with all its attempts.
struct Request<R> {
    /// The node of the first attempt.
    node: NodeId,
    since: u64,
    may_be_retried: bool,
    /// The number of attempts that were not refused.
    attempts: u32,
    /// The position of the first attempt among all calls and replies.
    called_at: usize,
    /// The first reply, with its position.
    reply: Option<(usize, R)>,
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
/// must get its first reply. When the cluster is dropped, all replies must be linearizable.
pub struct Cluster<'a, S: Subject> {
    /// The nodes and their links. Run them only through the methods of the cluster.
    pub simulation: Simulation<S::Machine>,
    /// The promises of this cluster.
    pub promises: Promises,
    /// The error of each wrong clock, in milliseconds.
    pub clock_errors: BTreeMap<NodeId, i64>,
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
    /// The number of calls and replies so far, which also gives each call its id.
    time: usize,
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
            log: None,
            subject,
            workload: subject.workload(&mut Dice::new(seed)),
            operations: Vec::new(),
            requests: Vec::new(),
            open: BTreeMap::new(),
            answers: BTreeMap::new(),
            is_checked_at_drop: false,
            time: 0,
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
        let member = &self.simulation.members[&node];
        self.requests.push(Request {
            node,
            since: self.subject.position(member, &operation),
            may_be_retried: may_be_retried
                && self.promises.retries != Retries::Never
                && !self.workload.only_reads(&operation),
            attempts: 0,
            called_at: self.time + 1,
            reply: None,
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
        let call = self.subject.call(Attempt {
            call_id,
            now: (CLOCK_AT_START + elapsed).saturating_add_signed(error),
            operation: self.operations[number].clone(),
            client: number as u64,
            since: request.since,
            may_be_retried: request.may_be_retried,
        });
        self.hand_over(node, call);
        call_id
    }

    /// Makes a random call of an operator at a live node, if the protocol has any.
    pub(crate) fn operate(&mut self, node: NodeId, dice: &mut Dice) {
        let member = &self.simulation.members[&node];
        if let Some(call) = self.subject.operate(dice, member, self.time as u64 + 1) {
            self.send(node, None, |_| call);
        }
    }

    fn open_call(&mut self, node: NodeId, request: Option<usize>) -> CallId {
        self.time += 1;
        if let Some(number) = request {
            self.requests[number].attempts += 1;
        }
        let call = Open {
            request,
            node,
            boot: self.simulation.members[&node].boot,
            since: self.simulation.now,
        };
        self.open.insert(self.time as u64, call);
        self.time as u64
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
        for (node, event) in self.simulation.run_for(time) {
            if let Some((call_id, answer)) = self.subject.answer(event.clone()) {
                self.on_answer(node, call_id, answer);
                self.answers.insert(call_id, event);
            }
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

    fn on_answer(&mut self, node: NodeId, call_id: CallId, answer: Answer<ReplyOf<S>>) {
        self.note(|| format!("{node} has answered call {call_id}: {answer:?}"));
        let call = self.open.remove(&call_id).filter(|it| it.node == node);
        let Some(call) = call else {
            panic!("a call returns at most once, at its own node: {node} answers call {call_id}");
        };
        let Some(number) = call.request else {
            let is_done = matches!(answer, Answer::Reply(_));
            return self.monitor().tally.count(if is_done {
                "operator's calls done"
            } else {
                "operator's calls failed"
            });
        };
        self.time += 1;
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
                request.reply = Some((self.time, reply));
                "replies"
            }
        };
        self.monitor().tally.count(kind);
    }

    /// Checks that one object without faults could have given all replies so far, and that each
    /// journal restores its disk.
    pub fn assert_linearizable(&mut self) {
        self.simulation.check_journals();
        let numbered = (0..).map(OperationId).zip(&self.operations);
        let history = numbered.zip(&self.requests).filter_map(|((id, call), it)| {
            let may_have_effect = it.attempts > 0 && !self.workload.only_reads(call);
            let reply = it.reply.as_ref().map(|(time, reply)| (*time, reply));
            (may_have_effect || reply.is_some())
                .then(|| Operation::new(id, (it.called_at, call), reply))
        });
        let history: Vec<_> = history.collect();
        let report = self.workload.check(&history);
        if let Some(violation) = report.violations.first() {
            let conflict = history
                .iter()
                .filter(|it| violation.conflict.contains(&it.id));
            let lines = conflict.map(|it| format!("\n  {:?} -> {:?}", it.call, it.reply));
            panic!(
                "linearizable: no order explains{}",
                lines.collect::<String>()
            );
        }
        let is_decided = report.verdict() == Verdict::Valid;
        self.monitor().tally.count(if is_decided {
            "histories linearizable"
        } else {
            "histories undecided"
        });
    }
}

/// No directed test can forget to check its history.
impl<S: Subject> Drop for Cluster<'_, S> {
    fn drop(&mut self) {
        if self.is_checked_at_drop && !std::thread::panicking() {
            self.assert_linearizable();
        }
    }
}
