//! The served store in a [simulation](quorate_simulation).

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_simulation::{
    Attempt, Collection, Dice, Member, Promises, Retries, Simulation, Subject, Tolerance, ms,
};
use quorate_storage::store::server::Server;
use quorate_storage::store::{Call, Event, Role, Store, Timeouts};
use quorate_values::kv::{Operation, Reply};

use super::refinement;
use crate::prelude::*;
use crate::workload::{self, KeyValues};

/// The served store, as a subject of simulations.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedStore;

impl Subject for SimulatedStore {
    type Machine = Server;
    type Workload = KeyValues;
    type Observer = ();

    const NAME: &'static str = "store";
    const RARE_EVENTS: &'static [&'static str] = &["message Report", "unknown outcomes"];

    fn workload(&self, dice: &mut Dice, _: &Server) -> KeyValues {
        KeyValues::any_mix(dice)
    }

    fn machines(&self, dice: &mut Dice, members: Option<usize>) -> Vec<Server> {
        let count = members.unwrap_or_else(|| dice.any_of(&[1, 2, 3, 3, 3, 3, 4, 5]));
        let members = NodeSet::first(count);
        let store = Store {
            me: NodeId(0),
            members,
            clients_max: dice.any_of(&[1, 2, 16]),
            election_doublings_max: dice.any_of(&[0, 1, 2]),
            timeouts: Timeouts {
                election_reset_ms: 1_000,
                quorum_check_ms: 300,
                give_up_ms: 400,
                ..Timeouts::DEFAULT
            },
        };
        members
            .iter()
            .map(|me| Server(Store { me, ..store }))
            .collect()
    }

    fn promises(&self, Server(store): &Server) -> Promises {
        let timeouts = &store.timeouts;
        // A timeout is up to twice its setting.
        let election = 2 * ms(timeouts.election_ms.into()) * (1 << store.election_doublings_max);
        let quorum_check = 2 * ms(timeouts.quorum_check_ms.into());
        Promises {
            // A deaf leader steps down at its second check, and then votes may split a few times.
            recovery: 2 * quorum_check + 4 * election,
            // No call waits for a timer.
            latency: ms(timeouts.heartbeat_ms.into()) / 2,
            idle_interval: Some(ms(timeouts.heartbeat_ms.into())),
            retries: Retries::AtAnyNode,
            repair: None,
            collection: Some(Collection {
                within: 4 * ms(timeouts.heartbeat_ms.into()),
                frees_deleted_keys: false,
                survives_a_broken_link: false,
            }),
            deadline: None,
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Server>>> {
        Some(Arc::new(refinement::<Server>()))
    }

    fn position(&self, member: &Member<Server>, operation: &Operation) -> u64 {
        member.state.durable.decided_version(operation.key())
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let request_id = attempt
            .may_be_retried
            .then(|| workload::request_id(&attempt));
        workload::call(attempt.call_id, attempt.operation, request_id)
    }

    fn reply(&self, event: Event) -> Option<Reply> {
        workload::reply(event)
    }

    fn tolerance(&self, cluster: &Simulation<Server>) -> Tolerance {
        match cluster.live() {
            members if members.len() >= 3 => Tolerance::Cut(members),
            _ => Tolerance::Nothing,
        }
    }

    /// Only the leader may keep answers, in case that it has to send them again.
    fn unfinished(&self, cluster: &Simulation<Server>) -> Option<String> {
        cluster.members.iter().find_map(|(node, member)| {
            let memory = &member.state.volatile;
            let is_idle = match &memory.role {
                Role::Leader(leader) => leader.work.is_empty(),
                Role::Follower { leader } => leader.is_some() && memory.slots.is_empty(),
                Role::Candidate { .. } => false,
            };
            (!is_idle || !memory.pending.is_empty()).then(|| format!("{node} has {memory:?}"))
        })
    }
}
