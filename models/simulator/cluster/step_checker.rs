//! Checks the steps of a simulated member against the specification of its protocol, as
//! `World::refines` does in a world.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_checker::refinement::{Oracle, StateRef, Step};
use quorate_machine::{Coins, Input, Machine, NodeId, NodeSet, Outbox, Output, State};

/// The verdicts on the steps of all members of one run.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    /// The number of steps that were checked.
    pub(super) steps: u64,
    /// The first step that does not refine, and why.
    pub(super) refusal: Option<String>,
    /// True while steps are to be checked. Checking a step takes time in proportion to the member's
    /// state, which a load makes large.
    pub(super) is_open: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SharedVerdicts(Arc<Mutex<Verdicts>>);

impl SharedVerdicts {
    pub(super) fn lock(&self) -> MutexGuard<'_, Verdicts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The oracle of a served machine, if its protocol has a specification.
#[cfg(feature = "built-in")]
fn oracle_of<M: Machine>() -> Option<Box<dyn Oracle<M>>> {
    use std::any::Any;

    use quorate_models::raft::abstraction::{self as raft, Voters};
    use quorate_models::{pbft, rebalance, register, store};
    use quorate_protocols::consensus::raft::server::Server as RaftServer;
    use quorate_protocols::storage::store::server::Server as StoreServer;

    fn erased<M: Machine>(oracle: impl Oracle<M>) -> Box<dyn Any> {
        Box::new(Box::new(oracle) as Box<dyn Oracle<M>>)
    }
    let all = [
        erased(register::refinement()),
        erased(raft::refinement::<RaftServer>(Voters::Changing).and(raft::reads::refinement())),
        erased(pbft::refinement::<super::keys::HashKeys>()),
        erased(store::refinement::<StoreServer>()),
        erased(rebalance::refinement()),
    ];
    let mut found = all.into_iter().filter_map(|it| it.downcast().ok());
    found.next().map(|oracle| *oracle)
}

#[cfg(not(feature = "built-in"))]
fn oracle_of<M: Machine>() -> Option<Box<dyn Oracle<M>>> {
    None
}

/// The checker of one member's steps.
pub(super) struct StepChecker<M: Machine> {
    oracle: Box<dyn Oracle<M>>,
    node: NodeId,
    nodes: NodeSet,
    verdicts: SharedVerdicts,
}

impl<M: Machine> fmt::Debug for StepChecker<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.node, self.oracle.specification())
    }
}

fn running<M: Machine>(state: &State<M>) -> StateRef<'_, M> {
    StateRef {
        durable: &state.durable,
        volatile: Some(&state.volatile),
    }
}

impl<M: Machine> StepChecker<M> {
    /// The checker of a node in a cluster of `nodes`, or `None` if the protocol has no
    /// specification.
    pub(super) fn new(node: NodeId, nodes: NodeSet, verdicts: &SharedVerdicts) -> Option<Self> {
        Some(Self {
            oracle: oracle_of()?,
            node,
            nodes,
            verdicts: verdicts.clone(),
        })
    }

    pub(super) fn specification(&self) -> &str {
        self.oracle.specification()
    }

    /// Boots the machine from this disk, and checks that step. Returns the state and the outputs.
    pub(super) fn boot(
        &self,
        machine: &M,
        disk: &M::Durable,
        coins: &Coins,
    ) -> (State<M>, Vec<Output<M>>) {
        let (mut durable, mut out) = (disk.clone(), coins.outbox());
        let volatile = machine.boot(&mut durable, &mut out);
        let (state, outputs) = (State { durable, volatile }, out.drain().collect::<Vec<_>>());
        let before = StateRef {
            durable: disk,
            volatile: None,
        };
        self.check(machine, before, None, &state, &outputs);
        (state, outputs)
    }

    /// Lets `handler` take a step, and checks it.
    pub(super) fn step(
        &self,
        machine: &M,
        state: &mut State<M>,
        input: Input<M>,
        out: &mut Outbox<M>,
        handler: impl FnOnce(&mut State<M>, Input<M>, &mut Outbox<M>),
    ) {
        if !self.verdicts.lock().is_open {
            return handler(state, input, out);
        }
        let (before, mut own) = (state.clone(), out.nested());
        handler(state, input.clone(), &mut own);
        let outputs: Vec<Output<M>> = own.drain().collect();
        self.check(machine, running(&before), Some(&input), state, &outputs);
        outputs.into_iter().for_each(|output| out.push(output));
    }

    fn check(
        &self,
        machine: &M,
        before: StateRef<'_, M>,
        input: Option<&Input<M>>,
        after: &State<M>,
        outputs: &[Output<M>],
    ) {
        let has_written = *before.durable != after.durable;
        let mut step = Step {
            machine,
            node: self.node,
            nodes: self.nodes,
            byzantine: NodeSet::EMPTY,
            may_crash: has_written || before.volatile != Some(&after.volatile),
            before,
            after: running(after),
            call: None,
            received: None,
            sent: Vec::new(),
            events: Vec::new(),
        };
        match input {
            Some(Input::Call(call)) => step.call = Some(call),
            Some(Input::Message { from, message }) => step.received = Some((*from, message)),
            Some(Input::Timer(_)) | None => {}
        }
        for output in outputs {
            match output {
                Output::Send { to, message } => step.sent.push((*to, message)),
                Output::Event(event) => step.events.push(event),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
        let is_idle = !step.may_crash && step.sent.is_empty() && step.events.is_empty();
        let verdict = if is_idle {
            Ok(())
        } else {
            self.oracle.check(&step)
        };
        let mut verdicts = self.verdicts.lock();
        verdicts.steps += 1;
        if let (Err(reason), true) = (verdict, verdicts.is_open) {
            let cause = match input {
                Some(Input::Call(call)) => format!("is called with {call:?}"),
                Some(Input::Message { from, message }) => {
                    format!("receives {message:?} from {from}")
                }
                Some(Input::Timer(timer)) => format!("handles its timer {timer:?}"),
                None => "starts".into(),
            };
            verdicts.refusal = Some(format!("when {} {cause}, {reason}", self.node));
            verdicts.is_open = false;
        }
    }
}
