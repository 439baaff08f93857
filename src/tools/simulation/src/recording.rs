//! The run of a system under test as a path of a model, so that stateright's Explorer can show it.
//!
//! The model is made for that one run. Each call is a client of its own, and the Byzantine nodes
//! can send exactly the messages that they have sent. Everything else is possible in any model: its
//! network may deliver a message at any time, and its timers may fire at any time.

use std::sync::Arc;

use quorate_checker_core::action::Action;
use quorate_checker_core::ghost::NoGhost;
use quorate_checker_core::model::{Byzantine, ClusterModel};
use quorate_checker_core::refinement::Oracle;
use quorate_checker_core::state::Envelope;
use quorate_checker_core::tooling::{DynModel, Run};
use quorate_checker_core::variant::{Mutation, Variant};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::erased::{DynInput, DynSent};
use crate::plan::Path;

/// A step of a node, as a recording has it.
pub(crate) enum Happening {
    Boot,
    Crash,
    Input(DynInput),
}

/// The steps of the correct nodes of a run, in order.
pub(crate) struct Recording {
    /// The name of the run's model.
    name: String,
    byzantine: NodeSet,
    steps: Vec<(NodeId, Happening)>,
}

impl Recording {
    pub(crate) fn new(name: String, byzantine: NodeSet) -> Self {
        Self {
            name,
            byzantine,
            steps: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, node: NodeId, happening: Happening) {
        if !self.byzantine.contains(node) {
            self.steps.push((node, happening));
        }
    }

    /// The messages of Byzantine nodes that have arrived, sorted and each once.
    fn forgeries(&self) -> Forgeries {
        let mut forged = Vec::new();
        for (node, happening) in &self.steps {
            if let Happening::Input(DynInput::Message { from, message }) = happening
                && self.byzantine.contains(*from)
            {
                forged.push(DynSent {
                    from: *from,
                    to: *node,
                    message: message.clone(),
                });
            }
        }
        forged.sort_unstable();
        forged.dedup();
        Forgeries(forged)
    }

    /// A model of these machines in which the recorded run is possible.
    pub(crate) fn model<M: Machine>(
        &self,
        machines: &[M],
        bug: Option<&Arc<dyn Mutation<M>>>,
        oracle: Option<Arc<dyn Oracle<M>>>,
    ) -> DynModel {
        let variants = machines
            .iter()
            .map(|machine| Variant::with(machine.clone(), bug.cloned()));
        let correct = NodeSet::first(machines.len()).difference(self.byzantine);
        let mut model = ClusterModel::new(&self.name, variants.collect(), NoGhost)
            .describe("the calls and faults of one simulation")
            .crashes(correct, u32::MAX);
        for (node, happening) in &self.steps {
            if let Happening::Input(DynInput::Call(call)) = happening {
                model = model.client_at(*node, [call.typed::<M::Call>().clone()]);
            }
        }
        if !self.byzantine.is_empty() {
            model = model.byzantine(self.byzantine, self.forgeries());
        }
        if let Some(oracle) = oracle {
            model = model.refines::<M>(oracle);
        }
        model.into()
    }

    /// The path of the run in its [model](Recording::model). If a step violates refinement, an
    /// invariant, or panics, the path has only the steps that are needed for that.
    pub(crate) fn path(&self, model: DynModel) -> Box<Path> {
        let mut run = Run::new(model);
        let mut clients = 0..;
        for (node, happening) in &self.steps {
            let node = *node;
            let action = match happening {
                Happening::Boot => Action::Restart { node, lost: 0 },
                Happening::Crash => Action::Crash(node),
                Happening::Input(DynInput::Call(_)) => Action::Call {
                    client: clients.next().unwrap_or_default(),
                    node,
                },
                Happening::Input(DynInput::Timer(timer)) => Action::Fire {
                    node,
                    timer: timer.clone(),
                },
                Happening::Input(DynInput::Message { from, message }) => {
                    let is_forged = self.byzantine.contains(*from);
                    Action::arrival(*from, node, message.clone(), is_forged)
                }
            };
            // The first boots are not possible, since they have happened in the initial state.
            if run.is_possible(&action) {
                run.take(action, &mut |_| 0);
            }
        }
        Path::shrunk(&run)
    }
}

/// The messages that Byzantine nodes have sent in a run.
struct Forgeries(Vec<DynSent>);

impl<M: Machine> Byzantine<M> for Forgeries {
    fn forge(
        &self,
        me: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)> {
        let own = self.0.iter().filter(|envelope| envelope.from == me);
        own.map(|envelope| (envelope.to, envelope.message.typed::<M::Message>().clone()))
            .collect()
    }
}
