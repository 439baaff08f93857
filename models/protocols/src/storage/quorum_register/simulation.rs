//! The full register in a [simulation](quorate_simulation).

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_machine::Quorums;
use quorate_protocols::storage::quorum_register::{Call, Event, PENDING_MAX, Register};
use quorate_protocols::values::kv::Reply;
use quorate_simulation::{
    Attempt, Collection, Guarantees, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::refinement;
use crate::common::prelude::*;
use crate::common::workload::{self, KeyValues};

/// The full register, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedRegister;

impl SystemUnderTest for SimulatedRegister {
    type Machine = Register;
    type Workload = KeyValues;
    type Observer = ();

    const NAME: &'static str = "quorum_register";

    fn workload(&self, rng: &mut Rng, _: &Register) -> KeyValues {
        KeyValues::gets_and_puts(rng)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Register> {
        let members = NodeSet::first(members.unwrap_or_else(|| rng.any_of(&[1, 2, 3, 3, 4, 5])));
        let quorums = Quorums::majority(members).expect("there are members");
        let pending_max = rng.any_of(&[2, PENDING_MAX]);
        let member = |me| Register {
            pending_max,
            ..Register::new(me, quorums)
        };
        members.iter().map(member).collect()
    }

    fn guarantees(&self, register: &Register) -> Guarantees {
        let retry = ms(register.timeouts.retry_ms.into());
        Guarantees {
            collection: Some(Collection {
                within: retry,
                frees_deleted_keys: false,
                survives_a_broken_link: true,
            }),
            // One retry, which may wait twice as long, and then no further timer.
            ..Guarantees::new(3 * retry, retry / 2)
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Register>>> {
        Some(Arc::new(refinement()))
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        workload::call(attempt.call_id, attempt.operation, ())
    }

    fn reply(reply: <Register as Calls>::Reply, event: &Event) -> Option<Reply> {
        let is_put = matches!(event, Event::Done { .. });
        reply.ok().map(|value| {
            if is_put {
                Reply::Done
            } else {
                Reply::Value(value)
            }
        })
    }

    fn tolerance(&self, cluster: &Simulation<Register>) -> Tolerance {
        match cluster.live() {
            members if members.len() >= 3 => Tolerance::Partition(members),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Register>) -> Option<String> {
        let mut members = cluster.members.iter();
        let (node, busy) = members.find(|(_, member)| !member.state.volatile.pending.is_empty())?;
        Some(format!("{node} has {:?}", busy.state.volatile))
    }
}
