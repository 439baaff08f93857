//! Models, properties and seeded bugs of [`quorate_protocols::storage::gossip`].
//!
//! A write is *pushed* along a spanning tree that is rooted at the node that made it, and a node
//! *bypasses* a child that does not acknowledge. Nodes also compare digests in periodic *exchanges*
//! (anti-entropy). A node with a *partial view* exchanges mostly with a few members, and now and
//! then *visits* any other.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness.

use quorate_machine::{CallId, NodeId, NodeSet, State};
use quorate_protocols::storage::gossip::{
    Call, Conflicts, Exchange, Gossip, Message, Overwrites, SIBLINGS_MAX, Timeouts, Timer,
};
use quorate_protocols::values::clock::Vector;

use quorate_checker::action::Partition;
use quorate_checker::bounds::Bound;
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::model::{ClusterModel, DiskModel, Draw};
use quorate_checker::refinement::REFINES;
use quorate_checker::scope::of_nodes;
use quorate_checker::variant::{Make, Variant};

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod obsolete;
mod properties;
mod script;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::SimulatedGossip;

use bugs::Bug;
use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{
    AT_ONCE, BOUNDED_VIEWS, CLIENT_NOT_BACK, CONVERGENCE, EFFECTS_WIN, NO_RESURRECTION, NOT_BACK,
    NOTHING_LOST, REPAIRS, SAME_STATE, repairs, with_crashed_origin, with_divergence,
};
use script::Op::{BlindPut, Delete, Get, Put, PutOwnKey};
use script::{Op, Script};

/// The key that the history observes.
const KEY: &str = "x";

/// The maximum number of timers that fire in a fair suffix of up to three nodes: a few for each
/// pair of nodes.
///
/// Larger models use multiples of this number. Four nodes have twice as many pairs as three. Six
/// nodes have partial views, where visiting all five other nodes takes as long as forty exchanges
/// of each node.
const ROUNDS: u32 = 30;

type Model = ClusterModel<Variant<Gossip>, History>;

/// The settings of a model.
#[derive(Clone, Copy, Debug)]
struct Setting {
    nodes: usize,
    conflicts: Conflicts,
    exchange: Option<Exchange>,
    batch_max: usize,
    block_size: usize,
    is_eager: bool,
    retries_max: u8,
    /// True if views are partial, and a node bypasses only one child.
    is_partial: bool,
    /// True if the first node can begin an exchange with the second before the fair suffix.
    meets: fn(NodeId, NodeId) -> bool,
}

impl Setting {
    fn machine(self, me: NodeId) -> Gossip {
        Gossip {
            me,
            members: NodeSet::first(self.nodes).into(),
            conflicts: self.conflicts,
            siblings_max: SIBLINGS_MAX,
            exchange: self.exchange,
            batch_max: self.batch_max,
            block_size: self.block_size,
            radix: 2,
            is_eager: self.is_eager,
            retries_max: self.retries_max,
            is_partial: self.is_partial,
            bypassed_max: if self.is_partial { 1 } else { usize::MAX },
            has_polls: false,
            timeouts: Timeouts::DEFAULT,
        }
    }
}

/// Restricts the exchanges of one node, to keep the model small. The node loses the digests of
/// exchanges that [`Setting::meets`] does not allow, and begins no exchange if it has no allowed
/// partner.
#[derive(Debug)]
struct Receiver(Setting, NodeId);

impl Bound<Gossip> for Receiver {
    fn describe(&self) -> String {
        let me = self.1;
        let peers = NodeSet::first(self.0.nodes).difference(me.into());
        let met: NodeSet = peers
            .iter()
            .filter(|peer| (self.0.meets)(me, *peer))
            .collect();
        if met.is_empty() {
            "no exchange begins".to_owned()
        } else {
            format!("exchanges begin only with {met}")
        }
    }

    fn is_beyond(&self, _: &State<Gossip>, timer: &Timer) -> bool {
        let mut peers = NodeSet::first(self.0.nodes)
            .difference(self.1.into())
            .iter();
        matches!(timer, Timer::Gossip(_)) && !peers.any(|peer| (self.0.meets)(self.1, peer))
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        matches!(message, Message::Digest(digest) if Some(digest.exchange) == self.0.exchange)
            && !(self.0.meets)(from, self.1)
    }
}

const TWO: Setting = Setting {
    nodes: 2,
    conflicts: Conflicts::LastWriterWins,
    exchange: Some(Exchange::Push),
    batch_max: 8,
    block_size: 4,
    is_eager: false,
    retries_max: 0,
    is_partial: false,
    meets: |_, _| true,
};
const THREE: Setting = Setting { nodes: 3, ..TWO };
const PUSH_PULL: Setting = Setting {
    exchange: Some(Exchange::PushPull),
    ..TWO
};
const SIBLINGS: Setting = Setting {
    conflicts: Conflicts::Siblings,
    ..TWO
};
const SMALL_BATCHES: Setting = Setting {
    batch_max: 1,
    ..SIBLINGS
};
/// Three nodes that push and pull. Before the fair suffix, they begin exchanges only with the
/// first node.
const STAR: Setting = Setting {
    nodes: 3,
    meets: |_, to| to.0 == 0,
    ..PUSH_PULL
};
const PULL: Setting = Setting {
    exchange: Some(Exchange::Pull),
    ..TWO
};
/// Four nodes with pushes and no exchanges. Each node pushes its writes to two of the three others,
/// so one node is two hops away: in the tree of n0, n3 is a child of n2.
const TREE: Setting = Setting {
    nodes: 4,
    exchange: None,
    is_eager: true,
    ..TWO
};
/// Like [`TREE`], with anti-entropy once faults have ended.
const TREE_AND_EXCHANGE: Setting = Setting {
    exchange: Some(Exchange::PushPull),
    ..TREE
};
/// Six nodes on a ring. Each node's view has the nodes 1, 2 and 4 positions ahead, so only visits
/// link opposite nodes.
const PARTIAL: Setting = Setting {
    nodes: 6,
    is_partial: true,
    ..TREE_AND_EXCHANGE
};
const THREE_IN_BATCHES: Setting = Setting {
    nodes: 3,
    meets: |from, to| from < to,
    batch_max: 1,
    ..TWO
};

/// Translates one operation of a script into a client request.
fn call(op: Op, call_id: CallId) -> Call {
    let put = |key: &str, value: &str, overwrites| Call::Put {
        call_id,
        key: key.to_owned(),
        value: value.to_owned(),
        overwrites,
    };
    let key = KEY.to_owned();
    match op {
        Get => Call::Get { call_id, key },
        Delete => Call::Delete {
            call_id,
            key,
            overwrites: Overwrites::Local,
        },
        Put(value) => put(KEY, value, Overwrites::Local),
        BlindPut(value) => put(KEY, value, Overwrites::Read(Vector::new())),
        PutOwnKey(value) => put(value, value, Overwrites::Local),
    }
}

/// A random client request like one of these operations.
fn any_call(draw: &mut Draw, ops: &[Op]) -> Call {
    let mut call = call(draw.rng.any_of(ops), draw.id);
    // The history tells writes apart by their values.
    if let Call::Put { value, .. } = &mut call {
        *value = draw.id.to_string();
    }
    call
}

/// A model with all properties.
fn model(setting: Setting, scripts: &[Script], make: Make<'_, Gossip>) -> Model {
    let conflicts = setting.conflicts;
    let all = NodeSet::first(setting.nodes);
    let all_meet = all
        .iter()
        .all(|from| all.iter().all(|to| (setting.meets)(from, to)));
    let machine = |me| {
        let machine = make(setting.machine(me));
        if all_meet {
            machine
        } else {
            machine.within(Receiver(setting, me))
        }
    };
    let machines = all.iter().map(machine).collect();
    let mut model =
        ClusterModel::new("", machines, History::new(conflicts)).state_view(state_view::draw);
    let mut call_ids = 0..;
    for script in scripts {
        let calls: Vec<Call> = script
            .iter()
            .copied()
            .zip(call_ids.by_ref())
            .map(|(op, id)| call(op, id))
            .collect();
        model = model.client(calls);
    }
    // With siblings, a write does not name a tombstone that was garbage-collected before it. The
    // history knows of no collections, and would take that for a violation of "effects win".
    if conflicts == Conflicts::LastWriterWins {
        let ops = [vec![Put("A"), Get, Delete], scripts.concat()].concat();
        model = model.random_calls(move |draw| any_call(draw, &ops));
    }
    properties::all(model, conflicts, scripts)
}

/// A model of the correct machine. To save states, it drops obsolete messages: those that can no
/// longer have any effect.
fn correct(setting: Setting, scripts: &[Script], crashes: u32) -> Model {
    let nodes = setting.nodes;
    let gossip = setting.machine(NodeId(0));
    model(setting, scripts, &Variant::correct)
        .crashes(NodeSet::first(nodes), crashes)
        .drop_obsolete(obsolete_at_sender, move |sent, to| {
            Receiver(setting, sent.to).is_lost(sent.from, sent.message)
                || obsolete_at_receiver(sent, to, &gossip, crashes)
        })
        // `except` removes a property from the model.
        .except(CLIENT_NOT_BACK)
}

/// A model with a seeded bug. No message is dropped, because a message that is obsolete for the
/// correct machine may still affect the buggy one.
fn buggy(bug: Bug, setting: Setting, scripts: &[Script]) -> Model {
    model(setting, scripts, &|correct| Variant::buggy(correct, bug))
}

/// Restricts clients to the first node.
fn one_contact(model: Model) -> Model {
    model.contacts(NodeSet::first(1))
}

/// Postpones anti-entropy until the fair suffix, so that writes first travel only along the trees.
fn late_exchanges(model: Model) -> Model {
    model.fires_only_in_fair_suffix("exchanges, visits and polls", |timer| {
        matches!(timer, Timer::Gossip(_) | Timer::Visit(_) | Timer::Overdue)
    })
}

/// A model with partial views, in which a client calls the first node.
fn partial(model: Model) -> Model {
    // `of_nodes`: the property reads only the nodes.
    late_exchanges(one_contact(model)).always(of_nodes(BOUNDED_VIEWS), |nodes| {
        let mut states = nodes.iter().filter_map(|node| node.up());
        states.all(|state| state.volatile.bypassed.len() <= 1)
    })
}

/// Gossip, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models().into_iter().chain(deployed::models()).collect(),
        bugs: [bugs(), deployed::bugs(), weakened()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "gossip",
            "gossip: every node answers at once, and all converge",
        )
    }
    .narrated(include_str!("narrations.md"))
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let model = one_contact(correct(THREE, &[&[Put("A")]], 0))
                .partitions(vec![Partition::Isolate(NodeId(0))], 1)
                .named("three-partition")
                .describe("three nodes that push, the first isolated once; a client puts there");
            with_divergence(model)
        }),
        Check::holds(|| {
            correct(TWO, &[&[Put("A")], &[Put("B")]], 0)
                .named("two-writers")
                .describe("two nodes that push; two clients put at any of them")
        }),
        Check::holds_by_subsumption(|| {
            correct(THREE, &[&[Put("A")], &[Put("B")]], 0)
                .contacts(TWO_NODES)
                .named("three-writers")
                .describe("three nodes that push; two clients put at the first two")
        }),
        Check::holds_by_subsumption(|| {
            correct(STAR, &[&[Put("A")], &[Delete]], 0)
                .named("star-delete")
                .describe("three nodes in a star of push and pull; one put, one delete")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let model = correct(TWO, &[&[Put("A"), Delete, Get]], 1)
                .named("crash")
                .describe("two nodes that push, one crash; a client puts, deletes and gets");
            with_crashed_origin(model)
        }),
        Check::holds_by_subsumption(|| {
            correct(PULL, &[&[Put("A"), Delete], &[Put("B")]], 0)
                .named("pull")
                .describe("two nodes that pull; two clients put, one deletes")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                Setting {
                    is_eager: true,
                    ..PUSH_PULL
                },
                &[&[Put("A"), Delete]],
                0,
            )
            .named("eager")
            .describe("two nodes with eager push and anti-entropy; a client puts and deletes")
        }),
        Check::holds(|| {
            correct(
                SMALL_BATCHES,
                &[&[BlindPut("a"), PutOwnKey("1"), BlindPut("b")]],
                0,
            )
            .named("small-batches")
            .describe("two nodes with siblings, one key a batch; three puts of two keys")
        }),
        Check::holds(|| {
            one_contact(correct(THREE_IN_BATCHES, &[&[PutOwnKey("1"), Put("A")]], 0))
                .named("three-batches")
                .describe("three nodes that push to higher ones, a key a batch; two puts")
        }),
        Check::holds(|| {
            repairs(one_contact(correct(
                TREE,
                &[&[Put("A"), PutOwnKey("1")]],
                1,
            )))
            .named("tree")
            .describe("four nodes in a tree without anti-entropy, one crash; two puts")
        }),
        Check::holds(|| {
            let setting = Setting {
                batch_max: 1,
                ..TREE_AND_EXCHANGE
            };
            late_exchanges(one_contact(correct(
                setting,
                &[&[Put("A"), PutOwnKey("1")]],
                0,
            )))
            .named("tree-batches")
            .describe("four nodes in a tree that repair one key at a time; two puts")
        }),
        Check::holds(|| {
            let model = late_exchanges(correct(TREE_AND_EXCHANGE, &[&[Put("A")]], 0))
                .partitions(Partition::all(4), 1)
                .named("tree-partition")
                .describe("four nodes in a tree, any one partition; a put at any node");
            with_divergence(model)
        }),
        Check::holds(|| {
            let setting = Setting {
                conflicts: Conflicts::Siblings,
                retries_max: 1,
                ..TREE
            };
            repairs(one_contact(correct(
                setting,
                &[&[BlindPut("a"), BlindPut("b")]],
                0,
            )))
            .named("tree-siblings")
            .describe("four nodes in a tree that keep siblings and retry; two blind puts")
        }),
        Check::holds(|| {
            partial(correct(PARTIAL, &[&[Put("A")]], 0))
                .named("partial")
                .describe("six nodes with views of three, of which any four may die; one put")
        }),
    ]
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SAME_STATE, || {
            buggy(Bug::NoTieBreak, TWO, &[&[Put("A")], &[Put("B")]])
                .named("no-tie-break")
                .describe("of two writes of one time each node keeps the one that it has")
        }),
        Check::violates(NOTHING_LOST, || {
            buggy(Bug::LastArrivalWins, TWO, &[&[Put("A")], &[Put("B")]])
                .named("arrival-wins")
                .describe("the last version to arrive wins, whatever its time")
        }),
        Check::violates(EFFECTS_WIN, || {
            buggy(
                Bug::CountsOwnWrites,
                TWO,
                &[&[Put("A"), Put("B")], &[Get, Put("C")]],
            )
            .named("counts-own-writes")
            .describe("the time of a write is the number of its node's own writes")
        }),
        Check::violates(NO_RESURRECTION, || {
            buggy(Bug::NoTombstones, TWO, &[&[Put("A"), Delete]])
                .named("no-tombstones")
                .describe("a delete removes the key and leaves no tombstone")
        }),
        Check::violates(NO_RESURRECTION, || {
            buggy(Bug::TakesLateCopies, TWO, &[&[Put("A"), Delete]])
                .named("takes-late-copies")
                .describe("once a tombstone is removed, a late copy of what it deleted is new")
        }),
        Check::violates(NOT_BACK, || {
            buggy(Bug::ForgetsEverything, TWO, &[&[Put("A"), Get]])
                .crashes(TWO_NODES, 1)
                .named("nothing-persisted")
                .describe("nothing is persisted")
        }),
        Check::violates(NOTHING_LOST, || {
            buggy(
                Bug::TakesBatchForAll,
                SMALL_BATCHES,
                &[&[BlindPut("a"), PutOwnKey("1"), BlindPut("b")]],
            )
            .named("takes-batch-for-all")
            .describe("the first batch of an answer is taken for all of it")
        }),
        Check::violates(AT_ONCE, || {
            buggy(Bug::AnswersWithMajority, THREE, &[&[Put("A")]])
                .named("answers-with-a-majority")
                .describe("a node answers once it has reports from a majority")
        }),
        Check::violates(NOTHING_LOST, || {
            one_contact(buggy(Bug::SkipsGaps, TREE, &[&[Put("A"), PutOwnKey("1")]]))
                .named("skips-gaps")
                .describe("a push counts for all earlier writes of its origin")
        }),
        Check::violates(NOTHING_LOST, || {
            one_contact(buggy(
                Bug::ForwardsLastBatch,
                Setting {
                    batch_max: 1,
                    ..TREE
                },
                &[&[Put("A"), PutOwnKey("1")]],
            ))
            .named("forwards-last-batch")
            .describe("the last batch of a repair is pushed on as if it were all of it")
        }),
        Check::violates(REPAIRS, || {
            repairs(one_contact(buggy(Bug::NoLazyRepair, TREE, &[&[Put("A")]])))
                .named("no-lazy-repair")
                .describe("writes that a push has skipped are not fetched")
        }),
        Check::violates(REPAIRS, || {
            repairs(one_contact(buggy(Bug::NoBypass, TREE, &[&[Put("A")]])))
                .named("no-bypass")
                .describe("a dead node keeps its place in the tree")
        }),
        Check::violates(NOTHING_LOST, || {
            buggy(Bug::ForgetsLosers, THREE, &[&[Put("A")], &[Put("B")]])
                .named("forgets-losers")
                .describe("a superseded write is passed on as seen, without its successor")
        }),
        Check::violates(CONVERGENCE, || {
            one_contact(buggy(
                Bug::NeverGivesUp,
                THREE_IN_BATCHES,
                &[&[PutOwnKey("1"), BlindPut("a")]],
            ))
            .named("never-gives-up")
            .describe("a node waits for the next batch of a dead peer, and asks no other")
        }),
        Check::violates(CONVERGENCE, || {
            buggy(Bug::TrustsReports, TWO, &[&[Put("A")], &[Delete]])
                .named("trusts-reports")
                .describe("a report counts before the writes that it names have arrived")
        }),
        Check::violates(CONVERGENCE, || {
            buggy(Bug::SweepsOwnOnly, TWO, &[&[Delete]])
                .crashes(TWO_NODES, 1)
                .named("sweeps-own-only")
                .describe("a node that restarts without tombstones takes no part in a sweep")
        }),
        Check::violates(CONVERGENCE, || {
            buggy(Bug::HidesStrays, THREE, &[&[Put("A")], &[Put("B")]])
                .contacts(TWO_NODES)
                .named("strays-hidden")
                .describe("a write that came early is in no digest, and its origin dies")
        }),
        Check::violates(CONVERGENCE, || {
            partial(buggy(Bug::NoVisits, PARTIAL, &[&[Put("A")]]))
                .named("no-visits")
                .describe("a node meets only its partial view, whose members may all die")
        }),
        Check::violates(BOUNDED_VIEWS, || {
            partial(buggy(Bug::BypassesAll, PARTIAL, &[&[Put("A")]]))
                .named("bypasses-all")
                .describe("a node adopts the children of every child that does not answer")
        }),
    ]
}

const TWO_NODES: NodeSet = NodeSet::first(2);

/// Models in which the correct machine fails, because one of its assumptions does not hold, or
/// because the property is one that it does not guarantee.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(CONVERGENCE, || {
            model(TREE, &[&[Put("A")]], &Variant::correct)
                .named("tree-alone")
                .compared_with(model(TREE_AND_EXCHANGE, &[], &Variant::correct))
                .describe(
                    "eager push without anti-entropy: nothing reveals the loss of a last write",
                )
        }),
        Check::violates(CLIENT_NOT_BACK, || {
            model(TWO, &[&[Put("A"), Get]], &Variant::correct)
                .named("moving-client")
                .describe("a client writes at one node and reads at another")
        }),
        Check::violates(NOT_BACK, || {
            model(TWO, &[&[Put("A"), Get]], &Variant::correct)
                .crashes(TWO_NODES, 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses acknowledged writes")
                .named("lying-disk")
                .describe("a disk loses acknowledged writes")
        }),
    ]
}

fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete put and delete", || {
            correct(TWO, &[&[Put("A"), Delete]], 0)
                .fires_only_in_fair_suffix("sweeps", |timer| *timer == Timer::Sweep)
        }),
        SoundnessCheck::obsolete("obsolete sweeps", || {
            one_contact(correct(TWO, &[&[Delete]], 0))
        }),
        SoundnessCheck::obsolete("obsolete with a crash", || correct(TWO, &[&[Put("A")]], 1)),
        SoundnessCheck::obsolete("obsolete push and pull", || {
            correct(PUSH_PULL, &[&[Put("A")]], 0)
        }),
        SoundnessCheck::obsolete("obsolete pushes", || {
            one_contact(correct(TREE, &[&[Put("A")]], 0))
        }),
        SoundnessCheck::obsolete("obsolete batches and strays", || {
            one_contact(correct(
                SMALL_BATCHES,
                &[&[PutOwnKey("1"), BlindPut("a")]],
                0,
            ))
        }),
        // A node with this bug can learn from any answer, however late, so this test of the rules
        // for obsolete messages must fail.
        SoundnessCheck::obsolete("late copies are obsolete", || {
            let model = one_contact(buggy(Bug::TakesLateCopies, TWO, &[&[Delete]])).except(REFINES);
            model.drop_obsolete(obsolete_at_sender, |sent, to| {
                obsolete_at_receiver(sent, to, &TWO.machine(sent.to), 0)
            })
        })
        .refuted(),
    ]
}
