//! Checks that the machine of `quorate serve` refines `database.spec` or `quorums.spec`, which
//! apply as long as the ring has not changed. [`ring_change`](super::ring_change) takes over from
//! there.

use std::sync::Arc;

use quorate_checker::refinement::{Oracle, StateRef, Step};
use quorate_protocols::storage::database::{self, Conflicts, Database};
use quorate_protocols::storage::rebalance::{Call, Durable, Event, Message, Rebalance};
use quorate_prover::{Abstraction, Refinement, Specification};

use crate::storage::database::abstraction::{instances, quorums};
use crate::storage::database::{HasDatabase, KeyAbstraction, QUORUMS, SPECIFICATION};

/// The refinement check for the full database, if all writes go through Paxos. It checks a node
/// only until that node learns of a change of the ring.
pub fn refinement() -> Refinement<KeyAbstraction<Rebalance>> {
    crate::storage::database::refinement()
}

/// The refinement check for a model that fills the disks at the first boot. It takes for granted
/// that earlier client requests could have left those disks.
pub(super) fn refinement_after_first_boot(conflicts: Conflicts) -> Arc<dyn Oracle<Rebalance>> {
    if conflicts == Conflicts::Agreement {
        Arc::new(after_first_boot(&SPECIFICATION, instances::of_step))
    } else {
        Arc::new(after_first_boot(&QUORUMS, quorums::of_step))
    }
}

fn after_first_boot<A: Abstraction<Machine = Rebalance>>(
    specification: &'static Specification,
    instances: fn(&Step<'_, Rebalance>) -> Vec<A>,
) -> Refinement<A> {
    Refinement::new(specification, move |step: &Step<'_, Rebalance>| match step
        .before
        .durable
        .database
        .incarnation
    {
        0 => Vec::new(),
        _ => instances(step),
    })
    .allow_untaken_actions()
}

impl HasDatabase for Rebalance {
    fn database(&self, durable: &Durable) -> Option<&Database> {
        durable.view.is_none().then_some(&self.database)
    }

    fn state<'a>(state: &StateRef<'a, Self>) -> StateRef<'a, Database> {
        StateRef {
            durable: &state.durable.database,
            volatile: state.volatile.map(|volatile| &volatile.database),
        }
    }

    fn call(call: &Call) -> Option<&database::Call> {
        match call {
            Call::Database(call) => Some(call),
            Call::Change { .. } => None,
        }
    }

    fn message(message: &Message) -> Option<&database::Message> {
        let Message::Database { message, .. } = message else {
            return None;
        };
        Some(message)
    }

    fn event(event: &Event) -> Option<&database::Event> {
        let Event::Database(event) = event else {
            return None;
        };
        Some(event)
    }
}
