//! Random models: machines, history variables and faults that are functions of a seed.

use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use quorate_checker::action::Partition;
use quorate_checker::brute_force::states_up_to;
use quorate_checker::engine::{Choice, Options, Reason};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{Byzantine, ClusterModel, DiskModel};
use quorate_checker::scope::{observed, of_clients, of_nodes};
use quorate_checker::state::{Envelope, Snapshot, nobody_waits};
use quorate_checker::tooling::DynModel;
use quorate_checker::value::fingerprint;
use quorate_machine::{CallId, Machine, NodeId, NodeSet, Outbox, State};
use serde::{Deserialize, Serialize};

/// A machine whose behaviour is a hash of its seed, its state and its input.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RandomMachine {
    seed: u64,
    me: u64,
    nodes: u64,
}

quorate_machine::state! {
    #[derive(Default)]
    pub(crate) struct Stored(u64);
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Volatile {
    value: u64,
    pending: Vec<CallId>,
}

impl RandomMachine {
    /// A number below `below`. The label is part of the hash: another label is another model for
    /// every seed.
    fn draw(&self, label: &str, state: &State<Self>, input: u64, below: u64) -> u64 {
        fingerprint(&(self.seed, self.me, label, state, input)) % below
    }

    fn react(&self, state: &mut State<Self>, input: u64, out: &mut Outbox<Self>) {
        let before = state.clone();
        let draw = |label: &str, below: u64| self.draw(label, &before, input, below);
        assert_ne!(draw("panics", 150), 0, "a random panic");
        if draw("keeps", 3) == 0 {
            state.durable.0 = draw("kept", 2);
        }
        if draw("changes", 2) == 0 {
            state.volatile.value = draw("mood", 3);
        }
        for one in 0..draw("talks", 4).saturating_sub(1) {
            // One id more than there are nodes.
            let to = NodeId(draw(&format!("to {one}"), self.nodes + 1));
            out.send(to, draw(&format!("says {one}"), 2));
        }
        match draw("alarm", 5) {
            0 => out.set_timer(draw("which", 2)),
            1 => out.cancel_timer(draw("which", 2)),
            _ => {}
        }
        if draw("answers", 2) == 0
            && let Some(call_id) = state.volatile.pending.pop()
        {
            out.emit(call_id);
        }
    }
}

impl Machine for RandomMachine {
    type Call = CallId;
    type Message = u64;
    type Timer = u64;
    type Event = CallId;
    type Durable = Stored;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Stored, out: &mut Outbox<Self>) -> Volatile {
        let mut state = State {
            durable: durable.clone(),
            volatile: Volatile::default(),
        };
        if self.draw("wakes", &state, 0, 2) == 0 {
            out.set_timer(0);
        }
        if self.seed % 2 == 1 && self.draw("greets", &state, 0, 2) == 0 {
            out.send(
                NodeId(self.draw("whom", &state, 0, self.nodes)),
                state.durable.0,
            );
        }
        state.durable.0 = self.draw("boots", &state, 0, 2);
        *durable = state.durable;
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call_id: CallId, out: &mut Outbox<Self>) {
        state.volatile.pending.push(call_id);
        self.react(state, call_id, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: u64,
        out: &mut Outbox<Self>,
    ) {
        self.react(state, 100 + 10 * from.0 + message, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: u64, out: &mut Outbox<Self>) {
        self.react(state, 200 + timer, out);
    }

    fn delay(&self, timer: &u64) -> Range<Duration> {
        Duration::from_millis(5 + timer * 20)..Duration::from_millis(30)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        // A violation at the first boot would end the model before anything happens.
        state.volatile == Volatile::default() || self.draw("holds", state, 0, 200) != 0
    }
}

/// A digest of the history: a number below 3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Digest(u64);

impl Ghost<RandomMachine> for Digest {
    fn call_id(call: &CallId) -> Option<CallId> {
        // Some client requests have no reply.
        (!call.is_multiple_of(3)).then_some(*call)
    }

    fn finished(event: &CallId) -> Option<CallId> {
        Some(*event)
    }

    fn on_call(&mut self, client: usize, node: NodeId, call: &CallId) {
        self.0 = fingerprint(&(self.0, client as u64, node, call)) % 3;
    }

    fn on_event(&mut self, node: NodeId, event: &CallId) {
        self.0 = fingerprint(&(self.0, node, event)) % 3;
    }

    fn on_crash(&mut self, node: NodeId) {
        self.0 = fingerprint(&(self.0, node)) % 3;
    }
}

/// Forges two messages, and two more for each message that it received.
struct Adversary {
    seed: u64,
    nodes: u64,
    /// If false, it forges only the last two of those: it may lose a forgery by receiving more.
    is_monotone: bool,
}

impl Byzantine<RandomMachine> for Adversary {
    fn forge(
        &self,
        me: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, u64>>,
    ) -> Vec<(NodeId, u64)> {
        let more = seen.map(|sent| fingerprint(&(self.seed, me, content(&sent))));
        let hashes = std::iter::once(fingerprint(&(self.seed, me))).chain(more);
        let mut forged: Vec<_> = hashes
            .flat_map(|hash| {
                [
                    (NodeId(hash % (self.nodes + 1)), hash / 7 % 3),
                    (NodeId(hash / 3 % self.nodes), hash / 11 % 3),
                ]
            })
            .collect();
        if !self.is_monotone {
            forged.drain(..forged.len() - 2);
        }
        forged
    }
}

/// The receiver, the sender and the message, as input for a hash.
fn content(sent: &Envelope<'_, u64>) -> impl std::hash::Hash + use<> {
    (sent.to, sent.from, *sent.message)
}

/// The parameters of a random model.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is drawn by itself")]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) nodes: u64,
    pub(crate) clients: Vec<Vec<CallId>>,
    pub(crate) crashes: u32,
    pub(crate) has_lying_disks: bool,
    pub(crate) partitions: u32,
    pub(crate) has_byzantine_node: bool,
    pub(crate) drops_obsolete: bool,
    pub(crate) has_assumption: bool,
    pub(crate) messages_max: usize,
}

pub(crate) fn plan() -> impl Strategy<Value = Plan> {
    let clients = prop_oneof![
        Just(vec![]),
        Just(vec![vec![1, 2]]),
        Just(vec![vec![1], vec![3, 4]]),
    ];
    let faults = (0..2_u32, any::<bool>(), 0..2_u32, any::<bool>());
    let rest = (any::<bool>(), any::<bool>(), 2..6_usize);
    (any::<u64>(), 1..4_u64, clients, faults, rest).prop_map(
        |(seed, nodes, clients, faults, (drops_obsolete, has_assumption, messages_max))| {
            let (crashes, has_lying_disks, partitions, has_byzantine_node) = faults;
            Plan {
                seed,
                nodes,
                clients,
                crashes,
                has_lying_disks,
                partitions,
                has_byzantine_node: has_byzantine_node && 1 < nodes,
                drops_obsolete,
                has_assumption,
                messages_max,
            }
        },
    )
}

/// The settings of a test that must compare `cases` random models. The test discards a model with
/// `prop_assume!` if brute force finds it too large. Such a model does not count as a case, and the
/// test fails if it discards several times as many models as it has to compare.
pub(crate) fn comparing(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        max_global_rejects: 3 * cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// True if brute force finds at most `states_max` states. The engine has no say in this, so that it
/// cannot escape a comparison by counting too many.
pub(crate) fn is_within(model: &DynModel, states_max: usize) -> bool {
    states_up_to(model, states_max).is_some()
}

/// quorate's own search, which has one thread unless a test gives it more.
pub(crate) const OWN_SEARCH: Choice = Choice::Quorate(Reason::Requested);

/// The default, which is stateright's search, and quorate's own.
pub(crate) const ENGINES: [Choice; 2] = [Choice::Automatic, OWN_SEARCH];

impl Plan {
    /// One of the two searches, for a test that need not run both on each model.
    pub(crate) fn engine(&self) -> Choice {
        ENGINES[usize::from(self.seed.is_multiple_of(2))]
    }

    /// True if [`Plan::model`] is small enough to be compared with brute force.
    pub(crate) fn is_small(&self) -> bool {
        is_within(&self.model(), 4_000)
    }

    /// The model without properties of its own, and without a boundary.
    fn bare(&self, is_adversary_monotone: bool) -> ClusterModel<RandomMachine, Digest> {
        let Self { seed, nodes, .. } = *self;
        let machines = (0..nodes).map(|me| RandomMachine { seed, me, nodes });
        let disk = if self.has_lying_disks {
            DiskModel::Lying
        } else {
            DiskModel::Honest
        };
        let mut model = ClusterModel::new("random", machines.collect(), Digest::default())
            .crashes(NodeSet::first(2), self.crashes)
            .partitions(
                Partition::all(nodes),
                if 1 < nodes { self.partitions } else { 0 },
            )
            .disk(disk);
        for (client, script) in self.clients.iter().enumerate() {
            model = if client == 0 {
                model.client(script.iter().copied())
            } else {
                let contact = NodeSet::from_iter([NodeId(seed % nodes)]);
                model.client_at(contact, script.iter().copied())
            };
        }
        if self.has_byzantine_node {
            let last = NodeSet::from_iter([NodeId(nodes - 1)]);
            model = model.byzantine(
                last,
                Adversary {
                    seed,
                    nodes,
                    is_monotone: is_adversary_monotone,
                },
            );
        }
        if self.drops_obsolete {
            // Unsound as a reduction, but the engine must do as the model does.
            model = model.drop_obsolete(
                move |sent, node| !fingerprint(&(seed, content(sent), node)).is_multiple_of(3),
                move |sent, node| !fingerprint(&(content(sent), seed, node)).is_multiple_of(3),
            );
        }
        if self.has_assumption {
            let first = model.view(&model.initial(), |state| state.ghost.0);
            model = model.assuming("the digest is another", move |digest| {
                digest.0 != (first + 1) % 3
            });
        }
        model
    }

    /// The model with properties of the environment alone, and every message kept: what fused steps
    /// allow.
    pub(crate) fn observed(&self) -> ClusterModel<RandomMachine, Digest> {
        let plan = Self {
            drops_obsolete: false,
            ..self.clone()
        };
        plan.bare(true)
            .always(observed("digest is not 2"), |seen| seen.ghost.0 != 2)
            .sometimes(observed("digest is 1"), |seen| seen.ghost.0 == 1)
    }

    /// The model with a boundary and properties of every kind but `eventually`.
    pub(crate) fn model(&self) -> ClusterModel<RandomMachine, Digest> {
        let most = self.messages_max;
        let model = self
            .bare(true)
            .within("few messages are in flight", move |state| {
                state.messages().count() <= most
            });
        let model = Self::with_invariants(model)
            .always("few messages", move |state| state.messages().count() < most);
        Self::with_fair_suffixes(model, |state| state.messages().count() != 0)
    }

    /// The model with every feature that subsumption allows: no condition reads the messages but
    /// that of `always_one_value`, and the adversary need not be monotone.
    pub(crate) fn monotone(&self) -> ClusterModel<RandomMachine, Digest> {
        let model = self.bare(self.messages_max.is_multiple_of(2));
        let model = if self.messages_max == 5 {
            model.within("no value is 2", |state| {
                state.running().all(|(_, node)| node.volatile.value != 2)
            })
        } else {
            model
        };
        let model = Self::with_invariants(model).always_one_value(
            "all messages say the same",
            |_| Vec::new(),
            |message| vec![((), *message)],
        );
        Self::with_fair_suffixes(model, |state| state.ghost.0 != 0)
    }

    fn with_invariants(
        model: ClusterModel<RandomMachine, Digest>,
    ) -> ClusterModel<RandomMachine, Digest> {
        model
            .always(observed("digest is not 2"), |seen| seen.ghost.0 != 2)
            .sometimes(observed("digest is 1"), |seen| seen.ghost.0 == 1)
            .always(of_nodes("some value is not 2"), |nodes| {
                let running = nodes.iter().filter_map(|node| node.up());
                let are_2 = running.filter(|state| state.volatile.value == 2);
                are_2.count() < nodes.len()
            })
    }

    /// Adds a goal that must last, and where there are links, one under partitions.
    fn with_permanent_partitions(
        model: ClusterModel<RandomMachine, Digest>,
    ) -> ClusterModel<RandomMachine, Digest> {
        let all = NodeSet::first(model.len());
        let first_value = |state: &Snapshot<'_, RandomMachine, Digest>| {
            state.running().next().map(|(_, node)| node.volatile.value)
        };
        let model = model.recovers_with(
            "the goal lasts",
            3,
            |state| state.ghost.0 != 2,
            |suffix| suffix.then_keeps(2, first_value),
        );
        if all.len() < 2 {
            return model;
        }
        let one_way = Partition::OneWay {
            from: NodeId(1),
            to: NodeId(0),
        };
        model.tolerates_partitions(
            "while a partition lasts",
            4,
            vec![Partition::Deaf(NodeId(1)), one_way],
            |state, partition| state.ghost.0 != u64::from(partition.blocks(NodeId(0), NodeId(1))),
            |suffix, _| {
                suffix
                    .then_keeps(1, first_value)
                    .then_serves(all, 0, |_| true)
            },
        )
    }

    fn with_fair_suffixes(
        model: ClusterModel<RandomMachine, Digest>,
        when: fn(&Snapshot<'_, RandomMachine, Digest>) -> bool,
    ) -> ClusterModel<RandomMachine, Digest> {
        let all = NodeSet::first(model.len());
        Self::with_permanent_partitions(model)
            .recovers(of_clients(RETURNS), 2, nobody_waits)
            .recovers(RETURNS_BY_SNAPSHOT, 2, |state| nobody_waits(state.clients))
            .recovers_with(
                "despite a failure",
                2,
                |state| state.ghost.0 != 2,
                |suffix| suffix.despite(1, all).when(when),
            )
            .recovers_with(
                "the disk of a failed node counts",
                2,
                |state| {
                    state
                        .durable_states()
                        .any(|(id, durable)| durable.0 != id.0 % 2)
                        || state.running().count() == state.nodes().len()
                },
                |suffix| suffix.without_history().without_messages().despite(1, all),
            )
            .recovers_with(
                "a new call is served",
                2,
                |state| nobody_waits(state.clients),
                |suffix| {
                    suffix
                        .without_history()
                        .despite(1, NodeSet::first(1))
                        .then_serves(all, 0, |_| true)
                },
            )
            .recovers_with(
                "from the disks",
                2,
                |state| state.ghost.0 != 1,
                |suffix| {
                    suffix
                        .from_durable_states()
                        .without_calls()
                        .then_reaches(all, 0, |nodes| {
                            nodes[0].up().is_some_and(|state| state.volatile.value != 1)
                        })
                },
            )
    }
}

/// A goal of the clients, evaluated on the clients alone.
pub(crate) const RETURNS: &str = "calls return";
/// The same goal, evaluated on whole states.
pub(crate) const RETURNS_BY_SNAPSHOT: &str = "calls return, by snapshot";

/// The options with which the findings of a search are those of brute force.
pub(crate) fn as_brute_force(engine: Choice) -> Options {
    Options {
        engine,
        blames_fair_suffixes: true,
        ..Options::default()
    }
}

/// The options of each search whose counts must be those of brute force: stateright's, and
/// quorate's own with fingerprints and with whole states.
pub(crate) fn each_search() -> [Options; 3] {
    let [stateright, own] = ENGINES.map(as_brute_force);
    [stateright, own, Options { exact: true, ..own }]
}
