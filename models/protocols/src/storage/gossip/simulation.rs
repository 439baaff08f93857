//! Gossip in a [simulation](quorate_simulation).

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::storage::gossip::{
    Call, Cell, Conflicts, Durable, Event, Exchange, Gossip, Message, Overwrites, SIBLINGS_MAX,
    Timeouts, Value,
};
use quorate_protocols::values::clock::Version;
use quorate_protocols::values::group::Group;
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Member, Observer, Rng, Simulation, SystemUnderTest,
    Tolerance, ms,
};

use super::abstraction::refinement;
use crate::common::prelude::*;
use crate::common::workload::ordered::{Observed, Order, Rule};
use crate::common::workload::{self, WeakStore};

/// Gossip, as a system under test.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedGossip;

impl SystemUnderTest for SimulatedGossip {
    type Machine = Gossip;
    type Workload = WeakStore;
    type Observer = Writes;

    const NAME: &'static str = "gossip";
    const RARE_EVENTS: &'static [&'static str] = &["message Poll", "message Sweep"];

    /// A client with a session overwrites what it has read, and not what its member has. So the
    /// member's own order binds only the others.
    fn workload(&self, rng: &mut Rng, _: &Gossip) -> WeakStore {
        let has_sessions = rng.one_in(2);
        let order = Order {
            by_member: !has_sessions,
            ..Order::LOCAL
        };
        let mut workload = WeakStore::any_mix(rng, Rule::of(order), true);
        workload.has_sessions = has_sessions;
        workload
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Gossip> {
        let members = Group::first(members.unwrap_or_else(|| rng.any_of(&[2, 3, 4, 5, 6])));
        let gossip = Gossip {
            conflicts: rng.any_of(&[Conflicts::Siblings, Conflicts::LastWriterWins]),
            exchange: Some(rng.any_of(&[Exchange::Push, Exchange::Pull, Exchange::PushPull])),
            batch_max: rng.any_of(&[1, 2, 1_024]),
            block_size: rng.any_of(&[1, 2, 32]),
            radix: rng.any_of(&[2, 3]),
            is_eager: !rng.one_in(4),
            retries_max: rng.any_of(&[1, 3]),
            is_partial: rng.one_in(3),
            bypassed_max: rng.any_of(&[0, 1, usize::MAX]),
            // Tombstones are removed by sweeps along a tree, with polls as a fallback. The polls
            // would hide bugs in the sweeps.
            has_polls: !rng.one_in(3),
            siblings_max: rng.any_of(&[1, 2, SIBLINGS_MAX]),
            timeouts: Timeouts {
                bypass_ms: 50,
                repair_ms: 50,
                gossip_ms: 100,
                visit_ms: 200,
                sweep_ms: 100,
                overdue_ms: 400,
                overdue_partial_ms: 600,
            },
            ..Gossip::new(NodeId(0), members.clone())
        };
        let member = |me: &NodeId| Gossip {
            me: *me,
            ..gossip.clone()
        };
        members.ids().iter().map(member).collect()
    }

    fn guarantees(&self, gossip: &Gossip) -> Guarantees {
        let count = u32::try_from(gossip.members.ids().len()).unwrap_or(u32::MAX);
        let interval = ms(gossip.timeouts.gossip_ms.into());
        // A tour is the time in which a member exchanges digests with every other member. A visit
        // may take twice as long.
        let tour = 2 * count * ms(gossip.timeouts.visit_ms.into());
        // One tour spreads the writes, and two more the knowledge that all have them.
        let collection = 3 * tour + ms(gossip.timeouts.overdue_partial_ms.into());
        Guarantees {
            // An exchange between equal members is one message, and a visit is one more.
            idle_interval: Some(interval / 2),
            repair: Some(2 * tour),
            collection: Some(Collection {
                within: tour,
                frees_deleted_keys: true,
                survives_a_broken_link: gossip.has_polls,
            }),
            // No client request waits.
            deadline: Some(ms(1)),
            ..Guarantees::new(collection, interval)
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Gossip>>> {
        Some(Arc::new(refinement()))
    }

    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let operation = attempt.operation.operation;
        let on_key = attempt
            .session
            .iter()
            .filter(|(call, _)| call.operation.key() == operation.key());
        let read = on_key.rev().find_map(|(_, event)| match event {
            Event::Got { context, .. } => Some(Overwrites::Read(context.clone())),
            Event::Done { .. } | Event::Refused { .. } => None,
        });
        let overwrites = read.unwrap_or(Overwrites::Local);
        workload::call(attempt.call_id, operation, overwrites)
    }

    fn reply(reply: <Gossip as Calls>::Reply, _: &Event) -> Option<Observed> {
        Some(Observed::of(reply.ok()?.map_or_default(|got| got.values)))
    }

    fn tolerance(&self, cluster: &Simulation<Gossip>) -> Tolerance {
        match cluster.live() {
            members if members.len() >= 3 => Tolerance::Partition(members),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Gossip>) -> Option<String> {
        let (_, first) = cluster.members.first_key_value()?;
        cluster.members.iter().find_map(|(node, member)| {
            let State { durable, volatile } = &member.state;
            let mut versions = durable.cells.values().flat_map(Cell::versions);
            let is_at_rest = durable.seen == first.state.durable.seen
                && values(member) == values(first)
                && versions.all(|version| version.value.is_some())
                && volatile.unacknowledged.is_empty()
                && volatile.repairs.is_empty()
                && volatile.sweep.wanted <= volatile.sweep.stable;
            (!is_at_rest).then(|| format!("{node} has {:?}", member.state))
        })
    }

    fn unrepaired(&self, cluster: &Simulation<Gossip>) -> Option<String> {
        let (one, first) = cluster.members.first_key_value()?;
        let mut members = cluster.members.iter();
        let (other, _) = members.find(|(_, member)| values(member) != values(first))?;
        Some(format!("{one} and {other} have different values"))
    }

    fn fits(gossip: &Gossip, message: &Message) -> bool {
        !matches!(message, Message::Delta(update, _) if update.cells.len() > gossip.batch_max)
    }

    fn violated_property(
        gossip: &Gossip,
        _: &Durable,
        state: &State<Gossip>,
    ) -> Option<&'static str> {
        let is_bounded = state.volatile.bypassed.len() <= gossip.bypassed_max
            && state.volatile.sweep.tally.entries() <= 2 * gossip.members.ids().len();
        (!is_bounded).then_some("a member keeps little about its peers")
    }

    fn bugs(&self) -> Vec<Bug<Gossip>> {
        let suite = super::protocol();
        vec![
            Bug::new(
                "forgets-everything",
                "a restart empties the disk",
                suite.seeded("nothing-persisted"),
            ),
            Bug::new(
                "skips-gaps",
                "a member takes a push for all that came before it",
                suite.seeded("skips-gaps"),
            ),
            Bug::new(
                "bypasses-all",
                "a member bypasses any number of children",
                suite.seeded("bypasses-all"),
            ),
        ]
    }
}

/// The values of a member, each with its key.
fn values(member: &Member<Gossip>) -> BTreeSet<(&String, &String)> {
    let cells = member.state.durable.cells.iter();
    cells
        .flat_map(|(key, cell)| cell.values().flatten().map(move |value| (key, value)))
        .collect()
}

/// All writes so far. At rest, each member must have exactly those that no other has superseded.
#[derive(Debug, Default)]
pub struct Writes {
    called: BTreeMap<CallId, (String, Value)>,
    done: BTreeMap<String, Vec<Version<Value>>>,
}

impl Observer<Gossip> for Writes {
    fn on_call(&mut self, _: &Simulation<Gossip>, _: u64, call: &Call) {
        self.called.extend(match call.clone() {
            Call::Put {
                call_id,
                key,
                value,
                ..
            } => Some((call_id, (key, Some(value)))),
            Call::Delete { call_id, key, .. } => Some((call_id, (key, None))),
            Call::Get { .. } => None,
        });
    }

    fn on_event(&mut self, _: &Simulation<Gossip>, _: NodeId, event: &Event) {
        if let Event::Done { call_id, dot, past } = event.clone()
            && let Some((key, value)) = self.called.remove(&call_id)
        {
            self.done
                .entry(key)
                .or_default()
                .push(Version { dot, past, value });
        }
    }

    fn at_rest(&self, cluster: &Simulation<Gossip>) {
        for (node, member) in &cluster.members {
            let supersedes =
                |new: &Version<Value>, old: &Version<Value>| match member.machine.conflicts {
                    Conflicts::LastWriterWins => {
                        (old.dot.counter, old.dot.node) < (new.dot.counter, new.dot.node)
                    }
                    Conflicts::Siblings => new.past.covers(old.dot),
                };
            let mut expected = BTreeSet::new();
            for (key, writes) in &self.done {
                let left = writes
                    .iter()
                    .filter(|old| !writes.iter().any(|new| supersedes(new, old)));
                expected.extend(left.filter_map(|write| Some((key, write.value.as_ref()?))));
            }
            let stored = values(member);
            let wrong: Vec<_> = stored.symmetric_difference(&expected).collect();
            assert!(
                wrong.is_empty(),
                "nothing is lost or comes back: {node} is wrong about {wrong:?}"
            );
        }
    }
}
