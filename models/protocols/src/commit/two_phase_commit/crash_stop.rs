//! The crash-stop fault model: a node that crashes never restarts.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine, Outbox, State};

/// The incarnation of a node that has not crashed.
pub(crate) const NEVER_CRASHED: u64 = 1;
const STOPPED: u64 = 2;

/// Makes a machine do nothing once it has crashed, as in the crash model of Babaoğlu and Toueg. The
/// field is a function that finds the machine's incarnation (its count of starts) in its durable
/// state.
#[derive(Debug)]
pub(crate) struct CrashStop<M: Machine>(pub(crate) fn(&mut M::Durable) -> &mut u64);

impl<M: Machine<Volatile: Default>> Mutation<M> for CrashStop<M> {
    fn boot(
        &self,
        correct: &dyn Fn(&mut M::Durable, &mut Outbox<M>) -> M::Volatile,
        durable: &mut M::Durable,
        out: &mut Outbox<M>,
    ) -> M::Volatile {
        let incarnation = (self.0)(durable);
        if *incarnation == 0 {
            return correct(durable, out);
        }
        *incarnation = STOPPED;
        M::Volatile::default()
    }

    fn modify_input(
        &self,
        _: &M,
        state: &mut State<M>,
        input: Input<M>,
        _: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        (*(self.0)(&mut state.durable) == NEVER_CRASHED).then_some(input)
    }

    fn holds(&self, _: &M, state: &State<M>) -> Option<bool> {
        (*(self.0)(&mut state.durable.clone()) == STOPPED).then_some(true)
    }
}
