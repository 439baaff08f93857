//! The models whose machines come from [`Gossip::new`], as those of `quorate serve` do.
//!
//! Sizes are scaled down to keep the models small. The number of members is such a size: a model
//! with partial views has few members, but takes the settings of a cluster of [`LARGE`] members.
//! Each model also holds some timers back until faults end, and its verdict names them.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness. An *exchange* is one round of anti-entropy between two
//! nodes. *Sweeps* over a tree, and *polls* if the sweeps stall, find the *stable* logical time, up
//! to which all members have seen all writes. Tombstones up to that time are removed.

use quorate_checker::bounds::Bound;
use quorate_checker::prefix::{N0, N1, N2, N3, client_calls, deliver, fire, pattern};
use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::gossip::{
    Call, Digest, Gossip, Message, Timer, Update, VALUE_BYTES_MAX,
};
use quorate_protocols::values::group::Group;

use super::bugs::Bug;
use super::history::History;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{
    self, BOUNDED_VIEWS, CLIENT_NOT_BACK, COEXIST, COLLECTED, CONVERGENCE, FREED, SERVES, SPREADS,
};
use super::script::Op::{BlindPut, Delete, Get, Put, PutOwnKey};
use super::script::Script;
use super::{Model, call, late_exchanges};
use crate::common::prelude::*;

/// The size of the smallest cluster in which each node has only a partial view of the members.
const LARGE: usize = 65;

/// The machines and the clients of a model.
#[derive(Clone, Copy)]
struct Setup {
    machine: fn(NodeId) -> Gossip,
    /// The [calls](call) of the client at n0, of the client at n1, and so on. May be empty.
    scripts: &'static [Script],
    /// The length of each written value, which repeats the letter from the script that many times.
    value_bytes: usize,
}

/// Two members that give up on a peer after one retry.
const TWO: Setup = Setup {
    machine: |me| Gossip {
        retries_max: 1,
        ..Gossip::new(me, Group::first(2))
    },
    scripts: &[&[Put("A")], &[Put("B")]],
    value_bytes: 1,
};

/// Three members with two blocks in their digest, and one key in a batch.
const THREE: Setup = Setup {
    machine: |me| Gossip {
        batch_max: 1,
        block_size: 2,
        retries_max: 1,
        ..Gossip::new(me, Group::first(3))
    },
    ..TWO
};

/// Four members with partial views. Each has the next two members in its view, and exchanges with
/// the remaining one only when it occasionally picks a peer from the whole group.
const PARTIAL: Setup = Setup {
    machine: |me| {
        let large = Gossip::new(me, Group::first(LARGE));
        Gossip {
            members: Group::first(4),
            radix: 2,
            retries_max: 0,
            // A node may bypass (push past) one silent child in the tree, instead of the server's
            // four.
            bypassed_max: large.bypassed_max / 4,
            ..large
        }
    },
    ..TWO
};

/// Eight members in trees of three levels, so that a node has two children to bypass.
const DEEP_TREE: Setup = Setup {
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

/// A model with all properties.
fn model(name: &str, setup: Setup, make: Make<'_, Gossip>) -> Model {
    let first = (setup.machine)(NodeId(0));
    let members = first.members.ids().iter();
    let machines = members.map(|me| make((setup.machine)(*me))).collect();
    let mut model = ClusterModel::new(name, machines, History::new(first.conflicts))
        .state_view(super::state_view::draw);
    let mut call_ids = 0..;
    for (contact, script) in (0..).map(NodeId).zip(setup.scripts) {
        let mut calls: Vec<Call> = script
            .iter()
            .copied()
            .zip(call_ids.by_ref())
            .map(|(op, id)| call(op, id))
            .collect();
        for call in &mut calls {
            if let Call::Put { value, .. } = call {
                *value = value.repeat(setup.value_bytes);
            }
        }
        if !calls.is_empty() {
            model = model.client_at(contact, calls);
        }
    }
    let model = properties::all(model, first.conflicts, setup.scripts);
    let bypassed_max = if first.is_partial { 1 } else { usize::MAX };
    model
        .fires_only_in_fair_suffix("polls", |timer| *timer == Timer::Overdue)
        .always(of_nodes(BOUNDED_VIEWS), move |nodes| {
            let mut states = nodes.iter().filter_map(|node| node.up());
            states.all(|state| state.volatile.bypassed.len() <= bypassed_max)
        })
}

/// A model of the correct machine, with up to `crashes` crashes of any nodes.
fn correct(name: &str, setup: Setup, crashes: u32) -> Model {
    let gossip = (setup.machine)(NodeId(0));
    let nodes = NodeSet::first(gossip.members.ids().len());
    model(name, setup, &Variant::correct)
        .crashes(nodes, crashes)
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            obsolete_at_receiver(sent, to, &gossip, crashes)
        })
        .except(CLIENT_NOT_BACK)
}

/// The bound of a node that loses every message until the fair suffix.
#[derive(Debug)]
struct CutOff;

impl Bound<Gossip> for CutOff {
    fn describe(&self) -> String {
        "no message arrives until faults end".to_owned()
    }

    fn is_beyond(&self, _: &State<Gossip>, _: &Timer) -> bool {
        false
    }

    fn is_lost(&self, _: NodeId, _: &Message) -> bool {
        true
    }
}

/// A scenario in which all messages before the fair suffix are lost. It can have many members or
/// many writes, which the fair suffixes then have to carry.
fn cut_off(name: &str, setup: Setup) -> Model {
    let make = |gossip| Variant::correct(gossip).within(CutOff);
    model(name, setup, &make)
        .except(SPREADS)
        .except(COLLECTED)
        .never(kind!(deliver Message::Push, Update))
}

/// Replaces the property of convergence by one that is cheaper in a large model: at most one node,
/// from `may_fail`, stays down. The fair suffix may fire up to `timers` timers.
fn recovers_despite(model: Model, timers: u32, may_fail: &[u64]) -> Model {
    let may_fail = may_fail.iter().copied().map(NodeId).collect();
    properties::recovers(model.except(CONVERGENCE), timers, 1, may_fail)
}

fn only_writes(model: Model) -> Model {
    model.fires_only_in_fair_suffix("all timers", |_| true)
}

fn without_sweeps(model: Model) -> Model {
    model
        .fires_only_in_fair_suffix("exchanges, visits, sweeps and polls", |timer| {
            matches!(
                timer,
                Timer::Gossip(_) | Timer::Visit(_) | Timer::Sweep | Timer::Overdue
            )
        })
        .except(COLLECTED)
}

/// Requires liveness under permanent partitions, with time limits that suit members with full
/// views.
fn under_partitions(model: Model) -> Model {
    properties::under_partitions(model, Duration::from_secs(3), Duration::from_secs(10))
}

/// The bound of a node that loses the digests of exchanges, and gets polls only from the nodes with
/// adjacent ids. Among three nodes, the one in the middle must then pass on what the other two
/// know.
#[derive(Debug)]
struct AdjacentPolls(NodeId);

impl Bound<Gossip> for AdjacentPolls {
    fn describe(&self) -> String {
        "no digest arrives, and polls arrive only from nodes with adjacent ids".to_owned()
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

/// A model in which only polls remove tombstones before the fair suffix.
fn polling(name: &str, setup: Setup, make: Make<'_, Gossip>) -> Model {
    let bounded = |gossip: Gossip| {
        let bound = AdjacentPolls(gossip.me);
        make(gossip).within(bound)
    };
    model(name, setup, &bounded)
        .fires_only_in_fair_suffix("visits, sweeps, repairs and bypasses", |timer| {
            !matches!(timer, Timer::Gossip(_) | Timer::Overdue)
        })
        .except(COEXIST)
}

/// A [`polling`] model of the correct machine.
fn correct_polling(name: &str, setup: Setup) -> Model {
    polling(name, setup, &Variant::correct).drop_obsolete(
        |_, _| true,
        |sent, _| AdjacentPolls(sent.to).is_lost(sent.from, sent.message),
    )
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let setup = Setup {
                machine: |me| Gossip::new(me, Group::first(1)),
                scripts: &[&[Put("A"), Get, Delete, Get]],
                ..TWO
            };
            model("deployed-alone", setup, &Variant::correct)
                .crashes(NodeId(0), 1)
                .except(SPREADS)
                .except(COEXIST)
                .describe("a cluster of one member, one crash; a client puts, deletes and gets")
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Put("A"), Delete], &[Put("B")]],
                ..TWO
            };
            correct("deployed-two", setup, 0).describe(
                "two members with the deployed settings; one puts and deletes while the other \
                     puts",
            )
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Delete, Get], &[Put("B")]],
                ..TWO
            };

            let model = late_exchanges(correct("deployed-crash", setup, 1))
                .except(COEXIST)
                .describe(
                    "two members with the deployed settings, one crash; one deletes and gets while \
                     the other puts; exchanges wait for the fair suffix",
                );
            properties::with_crashed_origin(model)
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Put("A")], &[Put("B")]],
                ..THREE
            };
            correct("deployed-three", setup, 0)
                .describe("three members with the deployed settings; two concurrent puts")
        }),
        Check::holds(|| {
            let setup = Setup {
                scripts: &[&[Delete]],
                ..THREE
            };
            under_partitions(late_exchanges(correct("deployed-sweep", setup, 0)))
                .except(COEXIST)
                .describe(
                    "three members with the deployed settings sweep a tombstone; \
                     exchanges wait for the fair suffix",
                )
        }),
        Check::holds(|| {
            let setup = Setup {
                scripts: &[&[Put("A"), Delete]],
                ..THREE
            };
            under_partitions(only_writes(correct("deployed-partition", setup, 1)))
                .except(COEXIST)
                .except(COLLECTED)
                .describe(
                    "three members with the deployed settings, one crash; any pushes of a put and \
                     its delete are lost, and then a partition lasts",
                )
        }),
        Check::holds(|| {
            let setup = Setup {
                scripts: &[&[Put("A"), Delete]],
                ..PARTIAL
            };
            let model = only_writes(cut_off("deployed-partial-partition", setup)).except(COEXIST);
            properties::under_partitions(model, Duration::from_secs(5), Duration::from_secs(45))
                .describe(
                    "four members with partial views; a put and its delete spread, and the \
                     tombstone is removed, while a partition lasts",
                )
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Delete], &[Put("B")]],
                ..TWO
            };

            let model = correct_polling("deployed-polls-crash", setup)
                .never(kind!(deliver Message::Digest, Digest))
                .crashes(NodeSet::first(2), 1)
                .describe(
                    "two members with the deployed settings, one crash; polls race with a delete \
                     and a put",
                );
            properties::with_crashed_origin(model)
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Delete], &[], &[Put("B")]],
                ..THREE
            };
            correct_polling("deployed-polls-relayed", setup)
                .never(kind!(call Call::Put))
                .never(kind!(call Call::Delete))
                .never(kind!(deliver Message::Summary))
                .except(COLLECTED)
                .sometimes("polls make a time stable everywhere", |state| {
                    let mut nodes = state.running();
                    nodes.all(|(_, node)| node.volatile.sweep.stable > 0)
                })
                .begins_after(
                    "n0 deletes and n2 puts, all pushes arrive but that of the put at n0, and \
                     all three begin to poll",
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
                    "three members with the deployed settings pass on each other's \
                     acknowledgements of a delete, while a concurrent put is still on its way",
                )
        }),
        Check::holds(|| {
            let setup = Setup {
                machine: |me| Gossip {
                    batch_max: 1,
                    ..(TWO.machine)(me)
                },
                scripts: &[&[PutOwnKey("1"), Put("A"), PutOwnKey("2")]],
                ..TWO
            };
            late_exchanges(correct("deployed-batches", setup, 0))
                .except(COEXIST)
                .describe(
                    "two members with the deployed settings repair the gaps between three puts, a \
                     key at a time; exchanges wait for the fair suffix",
                )
        }),
        Check::holds(|| {
            let setup = Setup {
                scripts: &[MANY_WRITES],
                value_bytes: VALUE_BYTES_MAX,
                ..TWO
            };
            only_writes(cut_off("deployed-limits", setup)).describe(
                "two members with the deployed settings; one writes the longest values and too \
                 many siblings, which the other fetches in the fair suffix",
            )
        }),
        Check::holds(|| {
            let setup = Setup {
                machine: |me| Gossip::new(me, Group::first(43)),
                scripts: &[&[Delete]],
                ..TWO
            };
            let model = only_writes(cut_off("deployed-forty-three", setup)).except(COEXIST);
            recovers_despite(model, 3_000, &[6]).describe(
                "43 members with nothing scaled down; a delete spreads, and is swept, in the \
                 fair suffix",
            )
        }),
        Check::holds(|| {
            let model =
                without_sweeps(cut_off("deployed-partial-bypass", DEEP_TREE)).except(COEXIST);
            recovers_despite(model, 300, &[4]).describe(
                "eight members with partial views; the pushes of two puts are lost, and their \
                 origin has room to bypass one child",
            )
        }),
        Check::holds(|| {
            let setup = Setup {
                scripts: &[&[Put("A")], &[], &[], &[Put("B"), Delete]],
                ..PARTIAL
            };
            without_sweeps(correct("deployed-partial", setup, 1))
                .never(kind!(call Call::Put))
                .begins_after(
                    "n0 and n3 put, the put of n0 reaches n1, and that of n3 reaches all",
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
                     delete of one or both; exchanges and sweeps wait for the fair suffix",
                )
        }),
        Check::holds_by_subsumption(|| {
            let setup = Setup {
                scripts: &[&[Put("A")], &[], &[], &[Delete]],
                ..PARTIAL
            };
            late_exchanges(correct("deployed-partial-race", setup, 0))
                .except(COEXIST)
                .describe(
                    "four members with partial views; one puts while another deletes, and all \
                     sweep; exchanges wait for the fair suffix",
                )
        })
        .deep(),
    ]
}

fn buggy(name: &str, bug: Bug, setup: Setup, scripts: &'static [Script]) -> Model {
    let setup = Setup { scripts, ..setup };
    model(name, setup, &with(bug))
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(REFINES, || {
            let scripts: &[Script] = &[&[Delete], &[Put("B")]];
            late_exchanges(buggy("stable-too-early", Bug::TrustsReports, TWO, scripts))
                .describe("a time is stable before a write of that time has arrived")
        }),
        Check::violates(FREED, || {
            let model = buggy(
                "sweeps-by-tree-alone",
                Bug::SweepsByTreeAlone,
                THREE,
                &[&[Delete]],
            );
            under_partitions(only_writes(model)).describe(
                "acknowledgements travel only along one tree, so one cut link keeps all tombstones",
            )
        }),
        Check::violates(SERVES, || {
            let model = buggy(
                "serves-own-writes-only",
                Bug::ServesOwnWritesOnly,
                THREE,
                &[&[Put("A")]],
            );
            under_partitions(only_writes(model))
                .except(CONVERGENCE)
                .describe("a node passes on no write of another origin in an exchange")
        }),
        Check::violates(REFINES, || {
            let setup = Setup {
                scripts: &[&[Delete], &[Put("B")]],
                ..TWO
            };
            polling("trusts-tallies", setup, &with(Bug::TrustsTallies))
                .describe("a member counts as closed before its writes have arrived")
        }),
    ]
}
