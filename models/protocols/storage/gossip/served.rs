//! The worlds whose machines come from [`Gossip::new`], as those of `quorate serve` do.
//!
//! Only sizes are scaled down to keep the worlds small. The number of members is such a size: a
//! world with partial views has few members, but takes the settings of a cluster of [`LARGE`]
//! members.
//!
//! A *recovery* is the fair run without further faults that the checker starts from each reachable
//! state, to check progress. An *exchange* is one round of anti-entropy between two nodes. *Sweeps*
//! over a tree, and *polls* if the sweeps stall, find the *stable* logical time, up to which all
//! members have seen all writes. Tombstones up to that time are removed.

use std::collections::VecDeque;

use quorate_checker::bounded::Bound;
use quorate_checker::prefix::{N0, N1, N2, N3, client_calls, deliver, fire, pattern};
use quorate_storage::gossip::{Call, Digest, Gossip, Message, Timer, Update, VALUE_BYTES_MAX};
use quorate_values::group::Group;

use super::bugs::Bug;
use super::history::History;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{
    self, BOUNDED_VIEWS, CLIENT_NOT_BACK, COEXIST, COLLECTED, FREED, RECOVERY, SERVES, SPREADS,
};
use super::rules::{self, FETCHES, IGNORED, PUSHES, RULES, SWEEPS, TIMERS, TRUTHFUL, latest};
use super::script::Op::{BlindPut, Delete, Get, Put, PutOwnKey};
use super::script::Script;
use super::{Model, call, late_exchanges};
use crate::prelude::*;
use crate::trials::steps::{CutOff, Inputs, Step, VariantState, unbounded, with_rules};

/// After one exchange without a loss, two nodes have seen the same writes.
const ONE_EXCHANGE: &str = "one exchange suffices";
/// If some node considers a time stable, every member has indeed seen all writes up to that time.
///
/// Also, a node may consider the members behind one of its neighbours in the sweep tree *closed* up
/// to some time. It must then have seen every write up to that time that those members will ever
/// make.
const STABLE: &str = "stable times are true";
/// Without a loss, a write reaches all N members by N − 1 pushes.
const ONE_PUSH_EACH: &str = "a write takes one push for each member";

/// The size of the smallest cluster in which each node has only a partial view of the members.
const LARGE: usize = 65;

/// The machines and the clients of a world.
#[derive(Clone, Copy)]
struct Scenario {
    machine: fn(NodeId) -> Gossip,
    /// The [calls](call) of the client at n0, of the client at n1, and so on. May be empty.
    scripts: &'static [Script],
    /// The length of each written value, which repeats the letter from the script that many times.
    value_bytes: usize,
    /// True if the rules for single steps are checked for the messages in the network too, and not
    /// only for timers and extra inputs.
    has_message_rules: bool,
}

/// Two members that give up on a peer after one retry.
const TWO: Scenario = Scenario {
    machine: |me| Gossip {
        retries_max: 1,
        ..Gossip::new(me, Group::first(2))
    },
    scripts: &[&[Put("A")], &[Put("B")]],
    value_bytes: 1,
    has_message_rules: true,
};

/// Three members with two blocks in their digest, and one key in a batch.
const THREE: Scenario = Scenario {
    machine: |me| Gossip {
        batch_max: 1,
        block_size: 2,
        retries_max: 1,
        ..Gossip::new(me, Group::first(3))
    },
    ..TWO
};

/// Four members with partial views. Each has the next two members in its view, and meets the
/// remaining one only in its occasional visits to the whole group.
const PARTIAL: Scenario = Scenario {
    machine: |me| {
        let large = Gossip::new(me, Group::first(LARGE));
        Gossip {
            members: Group::first(4),
            radix: 2,
            retries_max: 0,
            // A node may bypass one child instead of the deployed four.
            bypassed_max: large.bypassed_max / 4,
            ..large
        }
    },
    ..TWO
};

/// Eight members in trees of three levels, so that a node has two children to bypass.
const DEEP_TREE: Scenario = Scenario {
    machine: |me| Gossip {
        members: Group::first(8),
        ..(PARTIAL.machine)(me)
    },
    scripts: &[&[Put("A"), Put("B")]],
    ..TWO
};

/// A script that reaches the limits: seventeen concurrent puts of one key, puts of four other keys,
/// then a put that replaces the concurrent values, and a delete.
const MANY_WRITES: Script = &[
    BlindPut("a"),
    BlindPut("b"),
    BlindPut("c"),
    BlindPut("d"),
    BlindPut("e"),
    BlindPut("f"),
    BlindPut("g"),
    BlindPut("h"),
    BlindPut("i"),
    BlindPut("j"),
    BlindPut("k"),
    BlindPut("l"),
    BlindPut("m"),
    BlindPut("n"),
    BlindPut("o"),
    BlindPut("p"),
    BlindPut("q"),
    PutOwnKey("1"),
    PutOwnKey("2"),
    PutOwnKey("3"),
    PutOwnKey("4"),
    Put("A"),
    Delete,
];

/// A world with all properties.
fn world(name: &str, scenario: Scenario, make: Make<'_, Gossip>) -> Model {
    let first = (scenario.machine)(NodeId(0));
    let members = first.members.ids().iter();
    let machines = members.map(|me| make((scenario.machine)(*me))).collect();
    let mut world = World::new(name, machines, History::new(first.conflicts));
    let mut call_ids = 0..;
    for (contact, script) in (0..).map(NodeId).zip(scenario.scripts) {
        let calls = script.iter().copied().zip(call_ids.by_ref());
        let mut calls: Vec<Call> = calls.map(|(op, id)| call(op, id)).collect();
        for call in &mut calls {
            if let Call::Put { value, .. } = call {
                *value = value.repeat(scenario.value_bytes);
            }
        }
        if !calls.is_empty() {
            world = world.client_at(contact, calls);
        }
    }
    let inputs = Inputs {
        has_messages: scenario.has_message_rules,
        extra: rules::extra_inputs,
        follow_ups: rules::follow_ups,
    };
    let world = properties::all(world, first.conflicts, scenario.scripts);
    let bypassed_max = if first.is_partial { 1 } else { usize::MAX };
    with_rules(world, RULES, inputs)
        .fires_only_in_recovery("TODO", |timer| *timer == Timer::Overdue)
        .always(of_nodes(BOUNDED_VIEWS), move |nodes| {
            let mut states = nodes.iter().filter_map(|node| node.up());
            states.all(|state| state.volatile.bypassed.len() <= bypassed_max)
        })
        .always(STABLE, move |state| {
            state.running().all(|(id, node)| {
                let sweep = &node.volatile.sweep;
                state.durable_states().all(|(member, durable)| {
                    let closed = sweep.side(towards(&first, id, member)).closed;
                    let mut dots = state.ghost.writes.iter().map(|write| write.dot);
                    sweep.stable.max(closed) <= latest(&durable.seen)
                        && dots.all(|dot| {
                            let is_closed = dot.node == member && dot.counter <= closed;
                            (sweep.stable < dot.counter || durable.seen.covers(dot))
                                && (!is_closed || node.durable.seen.covers(dot))
                        })
                })
            })
        })
}

/// The neighbour of `from` that lies on the path to `to`, in the tree that sweeps use. Returns
/// `from` if the two nodes are the same.
fn towards(gossip: &Gossip, from: NodeId, to: NodeId) -> NodeId {
    let parent = |node: &NodeId| gossip.members.parent(gossip.radix, NodeId(0), *node);
    let mut ancestors = std::iter::successors(Some(to), parent);
    let below = ancestors.find(|node| *node == from || parent(node) == Some(from));
    below.or(parent(&from)).unwrap_or(from)
}

/// A world of the correct machine, with up to `crashes` crashes of any nodes.
fn correct(name: &str, scenario: Scenario, crashes: u32) -> Model {
    let gossip = (scenario.machine)(NodeId(0));
    let nodes = NodeSet::first(gossip.members.ids().len());
    world(name, scenario, &Variant::correct)
        .crashes(nodes, crashes)
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            obsolete_at_receiver(sent, to, &gossip, crashes)
        })
        .except(CLIENT_NOT_BACK)
}

/// A world in which all messages before the recovery are lost. It can have many members or many
/// writes, which the recoveries and the [exchanges](with_exchanges) then have to carry.
fn cut_off(name: &str, scenario: Scenario) -> Model {
    let make = |gossip| Variant::correct(gossip).within(CutOff);
    world(name, scenario, &make)
        .except(SPREADS)
        .except(COLLECTED)
        .never(kind!(deliver Message::Push, Update))
}

/// Gives the input `first` to its node, and then delivers every resulting message for which
/// `arrives` is true, until none is left. Returns the steps taken. `states` holds the states of all
/// nodes, and is updated by each step.
fn settle<'a>(
    machines: &'a [Variant<Gossip>],
    states: &mut [VariantState<Gossip>],
    first: (NodeId, Input<Variant<Gossip>>),
    arrives: impl Fn(&Message) -> bool,
) -> Vec<Step<'a, Gossip>> {
    /// More steps than any correct run here has, so that the run of a seeded bug ends.
    const STEPS_MAX: usize = 200;
    let mut inputs = VecDeque::from([first]);
    let mut steps = Vec::new();
    while let Some((from, input)) = inputs.pop_front().filter(|_| steps.len() < STEPS_MAX) {
        let index = usize::try_from(from.0).expect("a node of the world");
        let step = Step::take(&machines[index], &states[index], &[], input);
        states[index] = step.after.clone();
        for (to, message) in step.sent.iter().filter(|(_, it)| arrives(it)).cloned() {
            inputs.push_back((to, Input::Message { from, message }));
        }
        steps.push(step);
    }
    steps
}

/// The states of all nodes, if all run.
fn states_of(nodes: &[&NodeState<Variant<Gossip>>]) -> Option<Vec<VariantState<Gossip>>> {
    nodes.iter().map(|node| node.up().cloned()).collect()
}

/// Adds [`ONE_EXCHANGE`], for each pair of these nodes.
fn with_exchanges(world: Model, among: &'static [usize]) -> Model {
    let machines = unbounded(&world);
    world.always(of_nodes(ONE_EXCHANGE), move |nodes| {
        states_of(nodes).is_none_or(|states| {
            among.iter().all(|one| {
                let mut others = among.iter().filter(|other| *other != one);
                others.all(|other| exchange_suffices(&machines, &states, *one, *other))
            })
        })
    })
}

fn exchange_suffices(
    machines: &[Variant<Gossip>],
    before: &[VariantState<Gossip>],
    one: usize,
    other: usize,
) -> bool {
    let is_receiving = |states: &[VariantState<Gossip>]| {
        let pair = [&states[one], &states[other]].into_iter();
        let mut repairs = pair.flat_map(|state| state.volatile.repairs.values());
        repairs.any(|repair| repair.cursor.is_some())
    };
    if is_receiving(before) {
        return true; // The node follows an earlier answer until it abandons that answer.
    }
    let mut after = before.to_vec();
    let timer = Input::Timer(Timer::Gossip(NodeId(other as u64)));
    let steps = settle(
        machines,
        &mut after,
        (NodeId(one as u64), timer),
        |message| !matches!(message, Message::Push(_)),
    );
    let mut all_seen = before[one].durable.seen.clone();
    all_seen.merge(&before[other].durable.seen);
    let values = |node: usize, key: &str| after[node].durable.values(key);
    let keys_of_one = after[one].durable.cells.keys();
    let mut keys = keys_of_one.chain(after[other].durable.cells.keys());
    // An exchange compares strays (writes that arrived ahead of a gap) only if both nodes have seen
    // the same writes. So only then must their values be equal afterwards.
    let has_same_values = before[one].durable.seen != before[other].durable.seen
        || keys.all(|key| values(one, key) == values(other, key));
    let messages = steps.len() - 1;
    after[one].durable.seen == all_seen
        && after[other].durable.seen == all_seen
        && has_same_values
        && !is_receiving(&after)
        && (before[one].durable != before[other].durable || messages == 1)
        && steps.iter().all(rules::fetches_what_is_missing)
}

/// Adds [`ONE_PUSH_EACH`], for a new write at the last node, which has not written before.
fn with_broadcast(world: Model) -> Model {
    let machines = unbounded(&world);
    let origin = NodeId(machines.len() as u64 - 1);
    world.always(of_nodes(ONE_PUSH_EACH), move |nodes| {
        states_of(nodes).is_none_or(|mut states| {
            let put = Input::Call(call(PutOwnKey("9"), 0));
            let steps = settle(&machines, &mut states, (origin, put), |_| true);
            let is_push =
                |step: &&Step<'_, Gossip>| matches!(step.message(), Some((_, Message::Push(_))));
            let pushes = steps.iter().filter(is_push).count();
            let acknowledgements = steps.len() - 1 - pushes;
            let radix = usize::from(machines[0].machine().radix);
            pushes == states.len() - 1
                && acknowledgements <= states.len() / radix
                && states.iter().all(|it| it.durable.values("9") == ["9"])
        })
    })
}

/// Replaces the recovery property by one that is cheaper in a large world: at most one node, from
/// `may_fail`, stays down. The recovery may fire up to `timers` timers.
fn recovers_despite(world: Model, timers: u32, may_fail: &[u64]) -> Model {
    let may_fail = may_fail.iter().copied().map(NodeId).collect();
    properties::recovers(world.except(RECOVERY), timers, 1, may_fail)
}

fn only_writes(world: Model) -> Model {
    world.fires_only_in_recovery("TODO", |_| true)
}

fn without_sweeps(world: Model) -> Model {
    world
        .fires_only_in_recovery("TODO", |it| {
            matches!(
                it,
                Timer::Gossip(_) | Timer::Visit(_) | Timer::Sweep | Timer::Overdue
            )
        })
        .except(COLLECTED)
}

/// Requires progress under lasting cuts, with time limits that suit members with full views.
fn under_cuts(world: Model) -> Model {
    properties::under_cuts(world, Duration::from_secs(3), Duration::from_secs(10))
}

/// The bound of a node that loses the digests of exchanges, and gets polls only from the nodes with
/// adjacent ids. Among three nodes, the one in the middle must then pass on what the other two
/// know.
#[derive(Debug)]
struct AdjacentPolls(NodeId);

impl Bound<Gossip> for AdjacentPolls {
    fn describe(&self) -> String {
        "TODO".to_owned()
    }

    fn is_beyond(&self, _: &State<Gossip>, _: &Timer) -> bool {
        false
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        let is_distant = from.0.abs_diff(self.0.0) > 1;
        matches!(message, Message::Digest(_) | Message::Summary(_))
            || (is_distant && matches!(message, Message::Poll { .. }))
    }
}

/// A world in which only polls remove tombstones before the recovery.
fn polling(name: &str, scenario: Scenario, make: Make<'_, Gossip>) -> Model {
    let bounded = |gossip: Gossip| {
        let bound = AdjacentPolls(gossip.me);
        make(gossip).within(bound)
    };
    world(name, scenario, &bounded)
        .fires_only_in_recovery("TODO", |timer| {
            !matches!(timer, Timer::Gossip(_) | Timer::Overdue)
        })
        .except(COEXIST)
}

/// A [`polling`] world of the correct machine.
fn correct_polling(name: &str, scenario: Scenario) -> Model {
    polling(name, scenario, &Variant::correct).drop_obsolete(
        |_, _| true,
        |sent, _| AdjacentPolls(sent.to).is_lost(sent.from, sent.message),
    )
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let gossip = Gossip::new(NodeId(0), Group::first(1));
            let history = History::new(gossip.conflicts);
            let world = World::new(
                "served-alone",
                vec![Variant::correct(gossip.clone())],
                history,
            )
            .client(
                [Put("A"), Get, Delete, Get]
                    .into_iter()
                    .zip(0..)
                    .map(|(op, id)| call(op, id)),
            )
            .fires_only_in_recovery("TODO", |timer| *timer == Timer::Overdue)
            .crashes(NodeId(0), 1);
            // The rules for single steps are left out, because they need a peer.
            properties::all(world, gossip.conflicts, &[&[Put("A"), Get, Delete, Get]])
                .except(SPREADS)
                .except(COEXIST)
                .describe("a cluster of one member, one crash; a client puts, deletes and gets")
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A"), Delete], &[Put("B")]],
                has_message_rules: false,
                ..TWO
            };
            correct("served-two", scenario, 0)
                .describe("two members as served; one puts and deletes while the other puts")
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Delete, Get], &[Put("B")]],
                has_message_rules: false,
                ..TWO
            };
            late_exchanges(correct("served-crash", scenario, 1))
                .except(COEXIST)
                .describe(
                    "two members as served, one crash; one deletes and gets while the other puts; \
                     exchanges wait for the recovery",
                )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Delete], &[Put("B")]],
                ..TWO
            };
            late_exchanges(correct("served-reports", scenario, 0))
                .except(COEXIST)
                .describe(
                    "two members as served; the sweep of one's delete waits for the other's put; \
                     exchanges wait for the recovery",
                )
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A")], &[Put("B")]],
                has_message_rules: false,
                ..THREE
            };
            correct("served-three", scenario, 0)
                .describe("three members as served; two concurrent puts")
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Delete]],
                ..THREE
            };
            under_cuts(late_exchanges(correct("served-sweep", scenario, 0)))
                .except(COEXIST)
                .describe(
                    "three members as served sweep a tombstone; exchanges wait for the recovery",
                )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A"), Delete]],
                has_message_rules: false,
                ..THREE
            };
            under_cuts(only_writes(correct("served-cut", scenario, 1)))
                .except(COEXIST)
                .except(COLLECTED)
                .describe(
                    "three members as served, one crash; any pushes of a put and its delete are \
                     lost, and then a cut lasts",
                )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A"), Delete]],
                has_message_rules: false,
                ..PARTIAL
            };
            let world = only_writes(cut_off("served-partial-cut", scenario)).except(COEXIST);
            properties::under_cuts(world, Duration::from_secs(5), Duration::from_secs(45)).describe(
                "four members with partial views; a put and its delete spread, and the \
                     tombstone is removed, while a cut lasts",
            )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Delete]],
                ..TWO
            };
            correct_polling("served-polls", scenario)
                .never(kind!(deliver Message::Digest, Digest))
                .describe("two members as served; polls remove a tombstone")
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Delete], &[Put("B")]],
                has_message_rules: false,
                ..TWO
            };
            correct_polling("served-polls-crash", scenario)
                .never(kind!(deliver Message::Digest, Digest))
                .crashes(NodeSet::first(2), 1)
                .describe("two members as served, one crash; polls race with a delete and a put")
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Delete], &[], &[Put("B")]],
                has_message_rules: false,
                ..THREE
            };
            correct_polling("served-polls-relayed", scenario)
                .never(kind!(call Call::Put))
                .never(kind!(call Call::Delete))
                .never(kind!(deliver Message::Summary))
                .except(COLLECTED)
                .sometimes("polls make a time stable everywhere", |state| {
                    let mut nodes = state.running();
                    nodes.all(|(_, node)| node.volatile.sweep.stable > 0)
                })
                .begins_after(
                    "TODO",
                    &[
                        client_calls(0, N0),
                        client_calls(1, N2),
                        deliver(N0, N1, pattern!(Message::Push(..))),
                        deliver(N2, N1, pattern!(Message::Push(..))),
                        deliver(N0, N2, pattern!(Message::Push(..))),
                        fire(N0, pattern!(Timer::Overdue)),
                        fire(N1, pattern!(Timer::Overdue)),
                        fire(N2, pattern!(Timer::Overdue)),
                    ],
                )
                .describe(
                    "three members as served pass on each other's acknowledgements of a delete, \
                     while a concurrent put is still on its way",
                )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[], &[], &[PutOwnKey("1"), Put("A"), PutOwnKey("2")]],
                ..THREE
            };
            let world = correct("served-strays", scenario, 0).except(COEXIST);
            with_exchanges(only_writes(world), &[0, 1, 2]).describe(
                "three members as served; any pushes of three puts are lost; timers wait for the \
                 recovery",
            )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                machine: |me| Gossip {
                    batch_max: 1,
                    ..(TWO.machine)(me)
                },
                scripts: &[&[PutOwnKey("1"), Put("A"), PutOwnKey("2")]],
                ..TWO
            };
            late_exchanges(correct("served-batches", scenario, 0))
                .except(COEXIST)
                .describe(
                    "two members as served repair the gaps between three puts, a key at a time; \
                     exchanges wait for the recovery",
                )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[MANY_WRITES],
                value_bytes: VALUE_BYTES_MAX,
                ..TWO
            };
            with_exchanges(only_writes(cut_off("served-limits", scenario)), &[0, 1]).describe(
                "two members as served; one writes the longest values and too many siblings, which \
                 the other fetches in the recovery",
            )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                machine: |me| Gossip::new(me, Group::first(43)),
                scripts: &[&[Delete]],
                ..TWO
            };
            let world = only_writes(cut_off("served-forty-three", scenario)).except(COEXIST);
            let world = with_broadcast(with_exchanges(world, &[0, 42]));
            recovers_despite(world, 3_000, &[6]).describe(
                "43 members with nothing scaled down; a delete spreads, and is swept, in the \
                 recovery",
            )
        }),
        Check::holds(|| {
            let world = without_sweeps(cut_off("served-partial-bypass", DEEP_TREE)).except(COEXIST);
            recovers_despite(world, 300, &[4]).describe(
                "eight members with partial views; the pushes of two puts are lost, and their \
                 origin has room to bypass one child",
            )
        }),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A")], &[], &[], &[Put("B"), Delete]],
                ..PARTIAL
            };
            without_sweeps(correct("served-partial", scenario, 1))
                .never(kind!(call Call::Put))
                .begins_after(
                    "TODO",
                    &[
                        client_calls(0, N0),
                        client_calls(1, N3),
                        deliver(N0, N1, pattern!(Message::Push(..))),
                        deliver(N3, N1, pattern!(Message::Push(..))),
                        deliver(N1, N3, pattern!(Message::Ack(..))),
                        deliver(N1, N2, pattern!(Message::Push(..))),
                        deliver(N3, N0, pattern!(Message::Push(..))),
                    ],
                )
                .describe(
                    "four members with partial views, one crash; after two concurrent puts, a \
                     delete of one or both; exchanges and sweeps wait for the recovery",
                )
        }),
        Check::holds_by_subsumption(|| {
            let scenario = Scenario {
                scripts: &[&[Put("A")], &[], &[], &[Delete]],
                has_message_rules: false,
                ..PARTIAL
            };
            late_exchanges(correct("served-partial-race", scenario, 0))
                .except(COEXIST)
                .describe(
                    "four members with partial views; one puts while another deletes, and all \
                     sweep; exchanges wait for the recovery",
                )
        })
        .deep(),
        Check::holds(|| {
            let scenario = Scenario {
                scripts: &[&[Delete]],
                has_message_rules: false,
                ..PARTIAL
            };
            late_exchanges(correct("served-partial-sweep", scenario, 0))
                .except(COEXIST)
                .describe(
                    "four members with partial views sweep a tombstone; exchanges wait for the \
                     recovery",
                )
        }),
    ]
}

fn buggy(name: &str, bug: Bug, scenario: Scenario, scripts: &'static [Script]) -> Model {
    let scenario = Scenario {
        scripts,
        ..scenario
    };
    world(name, scenario, &with(bug))
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(TRUTHFUL, || {
            buggy("cuts-long-values", Bug::CutsLongValues, TWO, &[&[Put("A")]])
                .describe("a value that is too long is cut short and acknowledged")
        }),
        Check::violates(IGNORED, || {
            buggy(
                "trusts-outsiders",
                Bug::TrustsOutsiders,
                TWO,
                &[&[Put("A")]],
            )
            .describe("a push of a node that is no member is stored")
        }),
        Check::violates(TIMERS, || {
            buggy(
                "repair-stalls",
                Bug::NoLazyRepair,
                TWO,
                &[&[Put("A"), PutOwnKey("1")]],
            )
            .describe("a repair stays in progress after its timer has done nothing")
        }),
        Check::violates(PUSHES, || {
            buggy(
                "gap-not-noticed",
                Bug::SkipsGaps,
                TWO,
                &[&[Put("A"), PutOwnKey("1")]],
            )
            .describe("a push that skips a write starts no repair")
        }),
        Check::violates(FETCHES, || {
            buggy(
                "retries-not-counted",
                Bug::NeverGivesUp,
                TWO,
                &[&[Put("A"), PutOwnKey("1")]],
            )
            .describe("the retries of a repair are not counted")
        }),
        Check::violates(SWEEPS, || {
            buggy("sweep-not-joined", Bug::SweepsOwnOnly, TWO, &[&[Delete]])
                .describe("a node ignores the tombstone that its neighbour waits for")
        }),
        Check::violates(STABLE, || {
            let scripts: &[Script] = &[&[Delete], &[Put("B")]];
            late_exchanges(buggy("stable-too-early", Bug::TrustsReports, TWO, scripts))
                .describe("a time is stable before a write of that time has arrived")
        }),
        Check::violates(FREED, || {
            let world = buggy(
                "sweeps-by-tree-alone",
                Bug::SweepsByTreeAlone,
                THREE,
                &[&[Delete]],
            );
            // The rules would notice that the timer has no effect.
            under_cuts(only_writes(world)).except(TIMERS).describe(
                "acknowledgements travel only along one tree, so one cut link keeps all tombstones",
            )
        }),
        Check::violates(SERVES, || {
            let world = buggy(
                "serves-own-writes-only",
                Bug::ServesOwnWritesOnly,
                THREE,
                &[&[Put("A")]],
            );
            under_cuts(only_writes(world))
                .except(FETCHES)
                .except(RECOVERY)
                .describe("a node passes on no write of another origin in an exchange")
        }),
        Check::violates(STABLE, || {
            let scenario = Scenario {
                scripts: &[&[Delete], &[Put("B")]],
                ..TWO
            };
            polling("trusts-tallies", scenario, &with(Bug::TrustsTallies))
                .describe("a member counts as closed before its writes have arrived")
        }),
        Check::violates(ONE_EXCHANGE, || {
            let scripts: &[Script] = &[&[], &[], &[Put("A")]];
            let world = buggy("second-block-skipped", Bug::FirstBlockOnly, THREE, scripts);
            with_exchanges(world, &[0, 2]).describe("an exchange leaves out the second block")
        }),
        Check::violates(ONE_PUSH_EACH, || {
            with_broadcast(buggy(
                "no-forwarding",
                Bug::NoForwarding,
                PARTIAL,
                &[&[Put("A")]],
            ))
            .describe("a node stores a push, and does not pass it on to its children")
        }),
    ]
}
