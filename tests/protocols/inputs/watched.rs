//! Repeats the random runs of a subject, and watches each input of each node.

use std::fmt;
use std::sync::{Arc, Mutex};

use quorate_checker::variant::Modification;
use quorate_machine::{CallId, Input, Machine, NodeSet, Outbox, State, handle};
use quorate_simulation::{
    Adversary, Attempt, Bug, Dice, Member, Options, Promises, Simulated, Simulation, Subject,
    Tolerance, Workload,
};

use super::kinds::{self, Kinds};
use super::limit::Limit;
use super::{Exceptions, assert_met, without};
use crate::simulated::first_seeds_of;

/// The kinds of calls and the limits that no run of a machine has met yet.
pub(super) struct Watch<M> {
    limits: Vec<Limit<M>>,
    missing: Mutex<Kinds>,
}

impl<M: Machine> Watch<M> {
    /// A watch for all kinds of calls, and for [all limits](Limit::kinds) of this subject.
    pub(super) fn new<S: Subject<Machine = M>>(
        subject: &S,
        limits: Vec<Limit<M>>,
        exceptions: Exceptions,
    ) -> Arc<Self> {
        let mut wanted = kinds::of_type::<M::Call>();
        let machines = subject.machines(&mut Dice::new(0), None);
        wanted.extend(Limit::kinds(&limits, &machines[0]));
        let missing = Mutex::new(without(wanted, exceptions));
        Arc::new(Self { limits, missing })
    }

    /// The subject under this watch.
    pub(super) fn on<S: Subject<Machine = M>>(self: &Arc<Self>, subject: S) -> Watched<S> {
        let watcher = Watcher(Arc::clone(self));
        Watched { subject, watcher }
    }

    /// Runs the first seeds of the watched subjects in turn, until nothing is missing.
    pub(super) fn assert_met_by(&self, subjects: &[&dyn Simulated]) {
        assert_met_by(&self.missing, subjects);
    }
}

fn assert_met_by(missing: &Mutex<Kinds>, subjects: &[&dyn Simulated]) {
    let options = Options {
        bug: Some(WATCHER),
        ..Options::default()
    };
    let mut runs = Vec::new();
    for subject in subjects {
        runs.extend(first_seeds_of(subject.name()).map(|seed| (seed, subject)));
    }
    runs.sort_by_key(|(seed, _)| *seed);
    for (seed, subject) in runs {
        if missing.lock().unwrap().is_empty() {
            break;
        }
        if let Err(failure) = subject.plan(options).run(seed) {
            panic!("{failure}");
        }
    }
    assert_met(subjects[0].name(), &missing.lock().unwrap());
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

impl<M: Machine> Modification<M> for Watcher<M> {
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

/// A subject with the same runs as another. It leaves out the checks of single steps, which take
/// most of the time and have no influence on a run.
pub(super) struct Watched<S: Subject> {
    subject: S,
    watcher: Watcher<S::Machine>,
}

type OperationOf<S> = <<S as Subject>::Workload as Workload>::Operation;
type ReplyOf<S> = <<S as Subject>::Workload as Workload>::Reply;

impl<S: Subject<Machine = M>, M: Machine> Subject for Watched<S> {
    type Machine = M;
    type Workload = S::Workload;
    type Observer = ();

    const NAME: &'static str = S::NAME;

    fn bugs(&self) -> Vec<Bug<M>> {
        vec![Bug::new(WATCHER, "nothing changes", self.watcher.clone())]
    }

    fn workload(&self, dice: &mut Dice, machine: &M) -> S::Workload {
        self.subject.workload(dice, machine)
    }

    fn machines(&self, dice: &mut Dice, members: Option<usize>) -> Vec<M> {
        self.subject.machines(dice, members)
    }

    fn promises(&self, machine: &M) -> Promises {
        self.subject.promises(machine)
    }

    fn accepts(&self, machine: &M, operation: &OperationOf<S>) -> bool {
        self.subject.accepts(machine, operation)
    }

    fn position(&self, member: &Member<M>, operation: &OperationOf<S>) -> u64 {
        self.subject.position(member, operation)
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> M::Call {
        self.subject.call(Attempt {
            call_id: attempt.call_id,
            now: attempt.now,
            operation: attempt.operation,
            session: attempt.session,
            client: attempt.client,
            since: attempt.since,
            may_be_retried: attempt.may_be_retried,
        })
    }

    fn reply(&self, event: M::Event) -> Option<ReplyOf<S>> {
        self.subject.reply(event)
    }

    fn operate(&self, dice: &mut Dice, member: &Member<M>, call_id: CallId) -> Option<M::Call> {
        self.subject.operate(dice, member, call_id)
    }

    fn replaceable(&self, cluster: &Simulation<M>) -> NodeSet {
        self.subject.replaceable(cluster)
    }

    fn serving(&self, cluster: &Simulation<M>) -> NodeSet {
        self.subject.serving(cluster)
    }

    fn tolerance(&self, cluster: &Simulation<M>) -> Tolerance {
        self.subject.tolerance(cluster)
    }

    fn unfinished(&self, cluster: &Simulation<M>) -> Option<String> {
        self.subject.unfinished(cluster)
    }

    fn unrepaired(&self, cluster: &Simulation<M>) -> Option<String> {
        self.subject.unrepaired(cluster)
    }

    fn adversary(&self, machine: &M) -> Option<Adversary<M>> {
        self.subject.adversary(machine)
    }
}
