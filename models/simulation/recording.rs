//! The run of a subject as a path of a world, so that the Explorer can show it.
//!
//! The world is made for that one run. Each call is a client of its own, and the Byzantine nodes
//! can send exactly the messages that they have sent. Everything else is possible in any world: its
//! network may deliver a message at any time, and its timers may fire at any time.

use std::sync::Arc;

use quorate_checker_core::action::Action;
use quorate_checker_core::ghost::NoGhost;
use quorate_checker_core::refinement::Oracle;
use quorate_checker_core::state::Envelope;
use quorate_checker_core::value::AnyValue;
use quorate_checker_core::variant::{Modification, Variant};
use quorate_checker_core::world::run::Run;
use quorate_checker_core::world::{Byzantine, World};
use quorate_machine::{Input, Machine, NodeId, NodeSet};

use crate::network::{Happening, Sent};
use crate::plan::Path;

/// The messages that Byzantine nodes have sent in a run.
struct Forgeries<M: Machine>(Vec<Sent<M>>);

impl<M: Machine> Byzantine<Variant<M>> for Forgeries<M> {
    fn forge(
        &self,
        me: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)> {
        let own = self.0.iter().filter(|(from, ..)| *from == me);
        own.map(|(_, to, message)| (*to, message.clone())).collect()
    }
}

/// The path of a recorded run. If a step violates refinement, an invariant, or panics, the path
/// has only the steps that are needed for that.
pub(crate) fn path<M: Machine>(
    name: &str,
    machines: &[M],
    bug: Option<Arc<dyn Modification<M>>>,
    oracle: Option<Arc<dyn Oracle<M>>>,
    byzantine: NodeSet,
    recording: &[(NodeId, Happening<M>)],
) -> Box<Path> {
    let correct = || recording.iter().filter(|it| !byzantine.contains(it.0));
    let variants = machines
        .iter()
        .map(|it| Variant::with(it.clone(), bug.clone()));
    let mut world = World::new(name, variants.collect(), NoGhost)
        .describe("the calls and faults of one simulation")
        .crashes(
            NodeSet::first(machines.len()).difference(byzantine),
            u32::MAX,
        );
    let mut forged = Vec::new();
    for (node, happening) in correct() {
        match happening {
            Happening::Input(Input::Call(call)) => world = world.client_at(*node, [call.clone()]),
            Happening::Input(Input::Message { from, message }) if byzantine.contains(*from) => {
                forged.push((*from, *node, message.clone()));
            }
            Happening::Input(_) | Happening::Boot | Happening::Crash => {}
        }
    }
    if !byzantine.is_empty() {
        forged.sort_unstable();
        forged.dedup();
        world = world.byzantine(byzantine, Forgeries::<M>(forged));
    }
    if let Some(oracle) = oracle {
        world = world.refines::<M>(oracle);
    }

    let mut run = Run::new(world.into());
    let mut clients = 0..;
    for (node, happening) in correct() {
        let node = *node;
        let action = match happening {
            Happening::Boot => Action::Restart { node, lost: 0 },
            Happening::Crash => Action::Crash(node),
            Happening::Input(Input::Call(_)) => Action::Call {
                client: clients.next().unwrap_or_default(),
                node,
            },
            Happening::Input(Input::Timer(timer)) => Action::Fire {
                node,
                timer: AnyValue::new(timer.clone()),
            },
            Happening::Input(Input::Message { from, message }) => {
                let is_forged = byzantine.contains(*from);
                Action::arrival(*from, node, AnyValue::new(message.clone()), is_forged)
            }
        };
        // The first boots are not possible, since they have happened in the initial state.
        if run.is_possible(&action) {
            run.take(action, &mut |_| 0);
        }
    }
    Path::shrunk(&run)
}
