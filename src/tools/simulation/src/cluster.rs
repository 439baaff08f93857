//! A simulated cluster with clients, for directed and random tests alike.
//!
//! This file is compiled once for each system under test, so it only converts values: see
//! [`crate::clients`].

use std::fmt::Debug;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;
use std::time::Duration;

use quorate_checker_core::tooling::DynModel;
use quorate_checker_core::value::DynValue;
use quorate_machine::protocol::{Answer, Calls as _};
use quorate_machine::{CallId, Machine, NodeId, NodeSet};

use crate::Rng;
use crate::clients::{Clients, DynAttempt, DynCluster};
use crate::monitor::Monitor;
use crate::nemesis::DynAdversary;
use crate::network::{DynSimulation, FAST};
use crate::recording::Recording;
use crate::simulation::{Rules, Simulation};
use crate::system_under_test::{
    Adversary, Attempt, Observer as _, OperationOf, ReplyOf, SystemUnderTest, Tolerance,
};
use crate::tally::Tally;
use crate::wait::Wait;
use crate::workload;

/// A simulated cluster of a [`SystemUnderTest`], with [`Clients`].
///
/// Whatever a test does to the cluster, a [`Monitor`] checks every step. Besides, each call must
/// get at most one answer, at its own node and within the guaranteed time, and a repeated operation
/// must get its first reply. The system's observer sees each call and each event. When the
/// cluster is dropped, the workload checks the history of all replies, for linearizability for
/// example.
pub struct Cluster<'a, S: SystemUnderTest> {
    /// The nodes and their links. Run them only through the methods of the cluster.
    pub simulation: Simulation<S::Machine>,
    pub(crate) system: &'a S,
    observer: S::Observer,
    /// The machines with which the nodes first boot.
    machines: Vec<S::Machine>,
    clients: Clients,
    /// True if the history is to be checked when the cluster is dropped.
    is_checked_at_drop: bool,
}

impl<S: SystemUnderTest> Deref for Cluster<'_, S> {
    type Target = Clients;

    fn deref(&self) -> &Clients {
        &self.clients
    }
}

impl<S: SystemUnderTest> DerefMut for Cluster<'_, S> {
    fn deref_mut(&mut self) -> &mut Clients {
        &mut self.clients
    }
}

impl<'a, S: SystemUnderTest> Cluster<'a, S> {
    /// Boots these machines, as n0, n1 and so on. The seed decides the delays of their timers,
    /// and the workload.
    pub fn new(system: &'a S, machines: Vec<S::Machine>, seed: u64) -> Self {
        let mut cluster = Self::unstarted(system, machines, seed);
        cluster.is_checked_at_drop = true;
        cluster.start_all();
        cluster
    }

    /// A cluster for these machines, in which none has booted yet.
    pub(crate) fn unstarted(system: &'a S, machines: Vec<S::Machine>, seed: u64) -> Self {
        let mut simulation = Simulation::new([], FAST, seed);
        simulation.monitor = Some(Monitor::new(NodeSet::first(machines.len())));
        simulation.rules = Rules {
            oracle: system.oracle(),
            fits: S::fits,
            violated_property: S::violated_property,
        };
        let workload = system.workload(&mut Rng::of_run(!seed), &machines[0]);
        Self {
            simulation,
            system,
            observer: S::Observer::default(),
            clients: Clients::new(system.guarantees(&machines[0]), workload::erase(workload)),
            machines,
            is_checked_at_drop: false,
        }
    }

    pub(crate) fn erased(&mut self) -> &mut (dyn DynCluster + 'a) {
        self
    }

    /// The checks of single steps.
    pub fn monitor(&mut self) -> &mut Monitor {
        self.erased().monitor()
    }

    /// The counts of what has happened so far.
    pub fn tally(&self) -> &Tally {
        let monitor = self.simulation.monitor.as_ref();
        &monitor.expect("a cluster has a monitor").tally
    }

    /// Makes the first attempt at an operation, at a live node. Returns the number of the request.
    /// Only an operation that `may_be_retried` needs a request id.
    pub fn call(&mut self, node: NodeId, operation: OperationOf<S>, may_be_retried: bool) -> usize {
        self.erased()
            .call(node, DynValue::new(operation), may_be_retried)
    }

    /// Like [`Cluster::call`], for an operation that is attempted once. Returns the call's id.
    pub fn ask(&mut self, node: NodeId, operation: OperationOf<S>) -> CallId {
        self.erased().ask(node, DynValue::new(operation))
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
        let call_id = self.erased().next_call_id();
        let call = DynValue::new(call(call_id));
        self.erased().send(node, operation.map(DynValue::new), call);
        call_id
    }

    /// Makes a further attempt at a request, whether or not it has a reply. The attempt is made at
    /// `node` if the protocol allows that, and not at all if the request has no id. Returns the id
    /// of the call, if one is made.
    pub fn retry(&mut self, node: NodeId, request: usize) -> Option<CallId> {
        self.erased().retry(node, request)
    }

    /// The ids of the calls that their nodes have yet to answer.
    pub fn unanswered(&self) -> Vec<CallId> {
        <dyn DynCluster>::unanswered(self)
    }

    /// True if a node has yet to answer an attempt at this request.
    pub fn is_waiting(&self, request: usize) -> bool {
        <dyn DynCluster>::is_waiting(self, request)
    }

    /// The first reply to a request, if it has any.
    pub fn reply(&self, request: usize) -> Option<&ReplyOf<S>> {
        self.first_reply(request).map(DynValue::typed)
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        self.erased().run(time);
    }

    /// Runs until the goal is reached, or for the time `limit`. Returns true if it is reached.
    pub fn reaches(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) -> bool {
        Wait::at_most(limit).until(self, Self::run, goal).is_some()
    }

    /// Checks all replies so far by the workload's oracle, and that each journal restores its disk.
    pub fn assert_history_is_valid(&mut self) {
        self.erased().assert_history_is_valid();
    }
}

/// No directed test can forget to check its history.
impl<S: SystemUnderTest> Drop for Cluster<'_, S> {
    fn drop(&mut self) {
        if self.is_checked_at_drop && !std::thread::panicking() {
            self.assert_history_is_valid();
        }
    }
}

impl<S: SystemUnderTest> DynCluster for Cluster<'_, S> {
    fn simulation(&self) -> &(dyn DynSimulation + 'static) {
        &self.simulation
    }

    fn simulation_mut(&mut self) -> &mut (dyn DynSimulation + 'static) {
        &mut self.simulation
    }

    fn start_all(&mut self) {
        self.simulation.start_all(self.machines.iter().cloned());
    }

    fn first_machine(&self) -> &dyn Debug {
        &self.machines[0]
    }

    fn has_oracle(&self) -> bool {
        self.simulation.rules.oracle.is_some()
    }

    fn model(&self, recording: &Recording) -> DynModel {
        let bug = self.simulation.bug.as_ref();
        recording.model(&self.machines, bug, self.system.oracle())
    }

    fn answered(&self, event: &DynValue) -> Option<(CallId, Answer<()>)> {
        S::Machine::answered(event.typed())
    }

    fn accepts(&self, node: NodeId, operation: &DynValue) -> bool {
        let machine = &self.simulation.members[&node].machine;
        self.system.accepts(machine, operation.typed())
    }

    fn position(&self, node: NodeId, operation: &DynValue) -> u64 {
        let member = &self.simulation.members[&node];
        self.system.position(member, operation.typed())
    }

    fn call_of(&self, attempt: &DynAttempt) -> DynValue {
        let mut session = Vec::new();
        for (operation, event) in &attempt.session {
            session.push((operation.typed(), event.typed()));
        }
        DynValue::new(self.system.call(Attempt {
            call_id: attempt.call_id,
            now: attempt.now,
            operation: attempt.operation.typed::<OperationOf<S>>().clone(),
            session,
            client: attempt.client,
            since: attempt.since,
            may_be_retried: attempt.may_be_retried,
        }))
    }

    fn reply_in(&self, event: &DynValue) -> Option<DynValue> {
        reply_in::<S>(event.typed()).map(DynValue::new)
    }

    fn operators_call(&self, rng: &mut Rng, node: NodeId, call_id: CallId) -> Option<DynValue> {
        let member = &self.simulation.members[&node];
        self.system.operate(rng, member, call_id).map(DynValue::new)
    }

    fn replaceable(&self) -> NodeSet {
        self.system.replaceable(&self.simulation)
    }

    fn serving(&self) -> NodeSet {
        self.system.serving(&self.simulation)
    }

    fn tolerance(&self) -> Tolerance {
        self.system.tolerance(&self.simulation)
    }

    fn unfinished(&self) -> Option<String> {
        self.system.unfinished(&self.simulation)
    }

    fn unrepaired(&self) -> Option<String> {
        self.system.unrepaired(&self.simulation)
    }

    fn adversary(&self) -> Option<DynAdversary> {
        self.system
            .adversary(&self.machines[0])
            .as_ref()
            .map(erase_adversary)
    }

    fn observe_call(&mut self, session: u64, call: &DynValue) {
        self.observer
            .on_call(&self.simulation, session, call.typed());
    }

    fn observe_event(&mut self, node: NodeId, event: &DynValue) {
        self.observer
            .on_event(&self.simulation, node, event.typed());
    }

    fn observe_rest(&self) {
        self.observer.at_rest(&self.simulation);
    }
}

/// The reply in an event that [answers](Machine::answered) a call with one, unless it leaves the
/// outcome unknown.
pub(crate) fn reply_in<S: SystemUnderTest>(
    event: &<S::Machine as Machine>::Event,
) -> Option<ReplyOf<S>> {
    match S::Machine::answer(event.clone()) {
        Answer::Reply(reply) => S::reply(reply, event),
        Answer::Unknown => None,
        // Only a request that reuses an id is refused by its reply, and no client here does.
        Answer::Refused => panic!("a reply is no refusal: {event:?}"),
    }
}

fn erase_adversary<M: Machine>(adversary: &Adversary<M>) -> DynAdversary {
    let Adversary { lie, invent, .. } = *adversary;
    DynAdversary {
        candidates: adversary.candidates,
        count: adversary.count,
        lie: Rc::new(move |from, message| {
            DynValue::new(lie(from, message.typed::<M::Message>().clone()))
        }),
        invent: Rc::new(move |rng, from| DynValue::new(invent(rng, from))),
    }
}
