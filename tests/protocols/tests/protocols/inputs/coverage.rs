//! Repeats the random runs of a system under test, and watches each input of each node.

use std::fmt;
use std::sync::{Arc, Mutex};

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::Calls;
use quorate_machine::{CallId, Input, Machine, NodeSet, Outbox, State, handle};
use quorate_simulation::{
    Adversary, Attempt, Bug, Guarantees, Member, Options, Rng, Simulated, Simulation,
    SystemUnderTest, Tolerance, Workload,
};

use super::kinds::{self, Kinds};
use super::limit::Limit;
use super::{Exceptions, assert_met, without};
use crate::simulated::first_seeds_of;

/// The kinds of client requests and the limits that no run of a machine has met yet.
pub(super) struct Watch<M> {
    limits: Vec<Limit<M>>,
    missing: Mutex<Kinds>,
}

impl<M: Machine> Watch<M> {
    /// A watch for all kinds of client requests, and for [all limits](Limit::kinds) of this system.
    pub(super) fn new<S: SystemUnderTest<Machine = M>>(
        system: &S,
        limits: Vec<Limit<M>>,
        exceptions: Exceptions,
    ) -> Arc<Self> {
        let mut wanted = kinds::of_type::<M::Call>();
        let machines = system.machines(&mut Rng::new(0), None);
        wanted.extend(Limit::kinds(&limits, &machines[0]));
        let missing = Mutex::new(without(wanted, exceptions));
        Arc::new(Self { limits, missing })
    }

    /// The system under this watch.
    pub(super) fn on<S: SystemUnderTest<Machine = M>>(self: &Arc<Self>, system: S) -> Watched<S> {
        let watcher = Watcher(Arc::clone(self));
        Watched { system, watcher }
    }

    /// Runs the first seeds of the watched systems in turn, until nothing is missing.
    pub(super) fn assert_met_by(&self, systems: &[&dyn Simulated]) {
        assert_met_by(&self.missing, systems);
    }
}

fn assert_met_by(missing: &Mutex<Kinds>, systems: &[&dyn Simulated]) {
    let options = Options {
        bug: Some(WATCHER),
        ..Options::default()
    };
    let mut runs = Vec::new();
    for system in systems {
        runs.extend(first_seeds_of(system.name()).map(|seed| (seed, system)));
    }
    runs.sort_by_key(|(seed, _)| *seed);
    for (seed, system) in runs {
        if missing.lock().unwrap().is_empty() {
            break;
        }
        if let Err(failure) = system.plan(options).run(seed) {
            panic!("{failure}");
        }
    }
    assert_met(systems[0].name(), &missing.lock().unwrap());
}

/// The name under which a [`Watcher`] is seeded into the nodes. It changes nothing, but only a
/// seeded bug gets to see each input together with the state before it.
const WATCHER: &str = "watcher";

#[derive(Clone)]
struct Watcher<M>(Arc<Watch<M>>);

impl<M> fmt::Debug for Watcher<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(WATCHER)
    }
}

impl<M: Machine> Mutation<M> for Watcher<M> {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        machine: &M,
        state: &mut State<M>,
        input: Input<M>,
        _: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        let mut missing = self.0.missing.lock().unwrap();
        if let Input::Call(call) = &input {
            for kind in kinds::of_value(call) {
                missing.remove(&kind);
            }
        }
        let step = |machine: &M| {
            let mut after = state.clone();
            let mut out = Outbox::default();
            handle(machine, &mut after, input.clone(), &mut out);
            (out, after)
        };
        Limit::remove_reached(&self.0.limits, &mut missing, machine, step);
        Some(input)
    }
}

/// A system with the same runs as another. It leaves out the checks of single steps, which take
/// most of the time and have no influence on a run.
pub(super) struct Watched<S: SystemUnderTest> {
    system: S,
    watcher: Watcher<S::Machine>,
}

type OperationOf<S> = <<S as SystemUnderTest>::Workload as Workload>::Operation;
type ReplyOf<S> = <<S as SystemUnderTest>::Workload as Workload>::Reply;

impl<S: SystemUnderTest<Machine = M>, M: Calls> SystemUnderTest for Watched<S> {
    type Machine = M;
    type Workload = S::Workload;
    type Observer = ();

    const NAME: &'static str = S::NAME;

    fn bugs(&self) -> Vec<Bug<M>> {
        vec![Bug::new(WATCHER, "nothing changes", self.watcher.clone())]
    }

    fn workload(&self, rng: &mut Rng, machine: &M) -> S::Workload {
        self.system.workload(rng, machine)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<M> {
        self.system.machines(rng, members)
    }

    fn guarantees(&self, machine: &M) -> Guarantees {
        self.system.guarantees(machine)
    }

    fn accepts(&self, machine: &M, operation: &OperationOf<S>) -> bool {
        self.system.accepts(machine, operation)
    }

    fn position(&self, member: &Member<M>, operation: &OperationOf<S>) -> u64 {
        self.system.position(member, operation)
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> M::Call {
        self.system.call(Attempt {
            call_id: attempt.call_id,
            now: attempt.now,
            operation: attempt.operation,
            session: attempt.session,
            client: attempt.client,
            since: attempt.since,
            may_be_retried: attempt.may_be_retried,
        })
    }

    fn reply(reply: M::Reply, event: &M::Event) -> Option<ReplyOf<S>> {
        S::reply(reply, event)
    }

    fn operate(&self, rng: &mut Rng, member: &Member<M>, call_id: CallId) -> Option<M::Call> {
        self.system.operate(rng, member, call_id)
    }

    fn replaceable(&self, cluster: &Simulation<M>) -> NodeSet {
        self.system.replaceable(cluster)
    }

    fn serving(&self, cluster: &Simulation<M>) -> NodeSet {
        self.system.serving(cluster)
    }

    fn tolerance(&self, cluster: &Simulation<M>) -> Tolerance {
        self.system.tolerance(cluster)
    }

    fn unfinished(&self, cluster: &Simulation<M>) -> Option<String> {
        self.system.unfinished(cluster)
    }

    fn unrepaired(&self, cluster: &Simulation<M>) -> Option<String> {
        self.system.unrepaired(cluster)
    }

    fn adversary(&self, machine: &M) -> Option<Adversary<M>> {
        self.system.adversary(machine)
    }
}
