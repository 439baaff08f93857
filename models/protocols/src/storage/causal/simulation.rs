//! The causal store in a [simulation](quorate_simulation), with clients that move between members.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::storage::causal::{Call, Causal, Event, Timeouts, WAITING_MAX};
use quorate_protocols::values::clock::Vector;
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Observer, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::abstraction::refinement;
use crate::common::prelude::*;
use crate::common::workload::ordered::{Observed, Order, Rule};
use crate::common::workload::{self, WeakStore};

/// The causal store, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedCausal;

impl SystemUnderTest for SimulatedCausal {
    type Machine = Causal;
    type Workload = WeakStore;
    type Observer = Causes;

    const NAME: &'static str = "causal";
    const RARE_EVENTS: &'static [&'static str] = &["message Inquire", "refusals"];

    fn workload(&self, rng: &mut Rng, _: &Causal) -> WeakStore {
        WeakStore::any_mix(rng, Rule::of(Order::CAUSAL), false)
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Causal> {
        let members = NodeSet::first(members.unwrap_or_else(|| rng.any_of(&[1, 2, 3, 3, 4, 4])));
        let held_max = rng.any_of(&[0, 2, 1_024]);
        let pushed_max = rng.any_of(&[1, 2, 32]);
        let waiting_max = rng.any_of(&[1, 2, WAITING_MAX]);
        let member = |me| Causal {
            held_max,
            pushed_max,
            catch_up_max: 4 * pushed_max,
            waiting_max,
            timeouts: Timeouts {
                push_ms: 40,
                inquire_ms: 200,
                give_up_ms: 300,
            },
            ..Causal::new(me, members)
        };
        members.iter().map(member).collect()
    }

    fn guarantees(&self, causal: &Causal) -> Guarantees {
        let timeouts = &causal.timeouts;
        let count = u32::try_from(causal.members.len()).unwrap_or(u32::MAX);
        // A timeout is up to twice its setting.
        let push = 2 * ms(timeouts.push_ms.into());
        let inquiry = 2 * ms(timeouts.inquire_ms.into());
        let give_up = 2 * ms(timeouts.give_up_ms.into());
        // Without room to hold updates back, a push may deliver only those of one more member.
        let spread = 2 * count * push;
        Guarantees {
            deadline: Some(give_up),
            repair: Some(spread),
            collection: Some(Collection {
                within: inquiry + push,
                frees_deleted_keys: false,
                survives_a_broken_link: true,
            }),
            ..Guarantees::new(give_up + spread + inquiry, push)
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Causal>>> {
        Some(Arc::new(refinement::<Causal>()))
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let mut token = Vector::new();
        for seen in attempt
            .session
            .iter()
            .filter_map(|(_, reply)| reply.token())
        {
            token.merge(seen);
        }
        workload::call(attempt.call_id, attempt.operation.operation, token)
    }

    fn reply(reply: <Causal as Calls>::Reply, _: &Event) -> Option<Observed> {
        // A delete has left the empty value.
        Some(Observed::of(
            reply.ok()?.value.filter(|value| !value.is_empty()),
        ))
    }

    fn tolerance(&self, cluster: &Simulation<Causal>) -> Tolerance {
        match cluster.live() {
            members if members.len() >= 3 => Tolerance::Partition(members),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Causal>) -> Option<String> {
        let keeps = cluster.members.iter().find_map(|(node, member)| {
            let State { durable, volatile } = &member.state;
            let is_empty = durable.log.is_empty()
                && volatile.held.is_empty()
                && volatile.waiting.is_empty()
                && volatile.backlogs.is_empty();
            (!is_empty).then(|| format!("{node} has {:?}", member.state))
        });
        keeps.or_else(|| self.unrepaired(cluster))
    }

    fn unrepaired(&self, cluster: &Simulation<Causal>) -> Option<String> {
        let mut disks = cluster
            .members
            .iter()
            .map(|(node, member)| (node, &member.state.durable));
        let (one, first) = disks.next()?;
        let (other, _) =
            disks.find(|(_, disk)| (&disk.clock, &disk.store) != (&first.clock, &first.store))?;
        Some(format!(
            "{one} and {other} have delivered different updates"
        ))
    }

    fn bugs(&self) -> Vec<Bug<Causal>> {
        let suite = super::protocol();
        let one_batch = quorate_checker::check::Bug::<Causal>::new(
            "one-batch-per-tick",
            "only the timer resends updates, however far a member is behind",
        )
        .after_step(|node| node.state.volatile.backlogs = Map::new());
        vec![
            Bug::new(
                "merged-first",
                "a member merges a stamp into its clock before it tests that stamp",
                suite.seeded("merged-first"),
            ),
            Bug::new(
                "delivers-past-gaps",
                "an update is delivered although an earlier one of its origin is missing",
                suite.seeded("delivers-past-gaps"),
            ),
            Bug::new(
                "rank-by-own-count",
                "a version is ranked by the count of its origin alone",
                suite.seeded("rank-by-own-count"),
            ),
            Bug::new(
                "resends-only-own-updates",
                "a member does not pass on the updates of others",
                suite.seeded("resends-only-own-updates"),
            ),
            Bug::new(one_batch.name(), one_batch.about(), one_batch),
        ]
    }
}

/// A set of updates, each as its key and its value.
type Updates = BTreeSet<(String, String)>;

/// Causality across keys, judged by sets of updates and never by the stamps of the protocol.
#[derive(Debug, Default)]
pub struct Causes {
    /// The updates that the member of each update had delivered before it.
    of_update: BTreeMap<(String, String), Updates>,
    delivered: BTreeMap<NodeId, Updates>,
    /// The updates that each session has made or read, and their causes.
    seen: BTreeMap<u64, Updates>,
    /// Each client request, with its session.
    calls: BTreeMap<CallId, (u64, Call)>,
}

impl Causes {
    fn on_reply(&mut self, node: NodeId, call_id: CallId, read: Option<&String>) {
        let (session, call) = &self.calls[&call_id];
        let seen = self.seen.entry(*session).or_default();
        let delivered = self.delivered.entry(node).or_default();
        let missed = seen.difference(delivered).next();
        assert!(
            missed.is_none(),
            "a session never goes back: {node} answers {call:?} without {missed:?}"
        );
        let update = match call {
            Call::Put { key, value, .. } => Some((key.clone(), value.clone())),
            Call::Get { key, .. } => read.map(|value| (key.clone(), value.clone())),
        };
        if let Some(update) = update {
            seen.extend(self.of_update.get(&update).into_iter().flatten().cloned());
            seen.insert(update);
        }
    }
}

impl Observer<Causal> for Causes {
    fn on_call(&mut self, _: &Simulation<Causal>, session: u64, call: &Call) {
        self.calls.insert(call.call_id(), (session, call.clone()));
    }

    fn on_event(&mut self, _: &Simulation<Causal>, node: NodeId, event: &Event) {
        match event {
            // Probes repeat their values, and nobody reads them.
            Event::Sent(update) | Event::Delivered(update) if update.key.starts_with("probe") => {}
            Event::Sent(update) | Event::Delivered(update) => {
                let update = (update.key.clone(), update.version.value.clone());
                let delivered = self.delivered.entry(node).or_default();
                let causes = self
                    .of_update
                    .entry(update.clone())
                    .or_insert_with(|| delivered.clone());
                let missed = causes.difference(delivered).next();
                assert!(
                    missed.is_none(),
                    "no effect comes before its cause: {node} has {update:?} without {missed:?}"
                );
                assert!(
                    delivered.insert(update.clone()),
                    "an update is delivered once: {node} delivers {update:?} again"
                );
            }
            Event::Done { call_id, .. } => self.on_reply(node, *call_id, None),
            Event::Got { call_id, value, .. } => self.on_reply(node, *call_id, value.as_ref()),
            Event::Refused { .. } => {}
        }
    }
}
