//! Model of [`quorate_protocols::storage::rebalance`].
//!
//! A node joins or leaves the hash ring in three *steps*: the change is announced, reads switch to
//! the new ring, and the new ring is *settled*: the old ring is given up. A log orders the steps. A
//! node's *stage* is the ring's epoch together with the last step that the node has learned.
//!
//! There is one key, and the ring change moves that key. One of the first three nodes stops
//! replicating the key, the joining node starts to, and the other replicas keep it. [`ablation`]
//! tries leaving out each subset of the rules of a change. In most models a single node stands in
//! for the log of steps. The models in `log` use the replicated log that `quorate serve` runs. The
//! models in `deployed` have the server's settings, and several keys.

use quorate_checker::model::Draw;
use quorate_protocols::storage::database::{
    self, Conflicts, Database, Hints, Level, Limits, Placement, Promises, QuorumMode, ReadRepair,
    Tombstones,
};
use quorate_protocols::storage::rebalance::{
    self, Call, Durable, Event, Log, Message, Proposal, Rebalance, Stage, Step, Timer, View,
    WriteQuorum,
};
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_protocols::values::ring::{Epoch, Member, Rack, Ring, Token};

use crate::common::prelude::*;
use crate::storage::database::properties::SERVED;
use crate::storage::database::properties::{CONVERGE, HINTED, MONOTONIC, REGULAR, VISIBLE};
use crate::storage::database::transactions::new_transaction;
use crate::storage::database::{KEY, is_served, new_write};

/// Builds the pattern of a step's message from a variant of the database's messages, such as
/// `Prepare { .. }`. The message may have been sent at any stage.
macro_rules! database {
    ($variant:ident $fields:tt $(if $guard:expr)?) => {
        quorate_checker::prefix::pattern!(
            Message::Database { message: database::Message::$variant $fields, .. } $(if $guard)?
        )
    };
}

pub mod ablation;
mod abstraction;
mod bugs;
mod deployed;
mod history;
mod log;
mod models;
mod obsolete;
mod ring_change;
mod script;
mod simulation;
pub(crate) mod state_view;
mod transactions;

pub use abstraction::refinement;
use bugs::Bug;
pub use deployed::Regression;
use history::History;
use obsolete::Droppable;
pub use ring_change::RING_CHANGE;
use script::Script;
pub use simulation::{SimulatedDatabase, SimulatedLastWriteWins};

const IN_ORDER: Property = Property {
    name: "steps are learned in order",
    meaning: "Every node learns the steps in their order, even across crashes.",
};
const ENDS: Property = Property {
    name: "a change ends",
    meaning: "Once faults end, the ring settles everywhere, and no node keeps a key that it does \
        not replicate.",
};
const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a live node returns.",
};

/// A model of ring changes. `G` is the history variable that records the client requests to the
/// database.
type Model<G> = ClusterModel<Variant<Rebalance>, History<G>>;

/// The initial stage of all nodes.
const FIRST: Stage = Stage {
    epoch: Epoch(1),
    step: Step::Settled,
};

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each node polls for each step, and for everything else that it waits for.
const ROUNDS: u32 = 60;

/// The id of the first client request that proposes a change.
const FIRST_CHANGE: u64 = 1_000;
/// A `sometimes` property: all nodes know that the last change has ended.
const OVER: &str = "all know that the last change is over";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Join,
    /// A replica of the key leaves.
    Leave,
    /// A node joins and leaves again, which may abort the join.
    JoinAndLeave,
}

/// A ring change, the client requests during it, and the faults.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The replication factor. The number of nodes that are or become members is one more than
    /// this.
    factor: u32,
    change: Change,
    conflicts: Conflicts,
    /// The requests of each client. The first client proposes the first change before its own
    /// requests.
    clients: &'static [Script],
    retries_max: Option<u32>,
    level: Level,
    hints: bool,
    anti_entropy: bool,
    /// The location of the log of steps. `None` means a separate node that is not a member.
    log: Option<Log>,
    contacts: NodeSet,
    /// The node that the first client calls, if that differs from `contacts`.
    first_contact: Option<NodeId>,
    can_crash: NodeSet,
    crashes: u32,
    write_quorum: WriteQuorum,
}

const fn scenario(change: Change, clients: &'static [Script]) -> Scenario {
    Scenario {
        factor: 3,
        change,
        conflicts: Conflicts::LastWriterWins,
        clients,
        retries_max: Some(0),
        level: Level::Quorum,
        hints: false,
        anti_entropy: false,
        log: None,
        contacts: NodeSet::first(2),
        first_contact: None,
        can_crash: NodeSet::EMPTY,
        crashes: 0,
        write_quorum: WriteQuorum::BothRings,
    }
}

impl Scenario {
    fn with_retries(self) -> Self {
        Self {
            retries_max: None,
            ..self
        }
    }

    /// Directs all client requests to one node.
    fn at(self, contact: u64) -> Self {
        Self {
            contacts: NodeSet::from_iter([NodeId(contact)]),
            ..self
        }
    }

    /// Allows one crash of any of these nodes.
    fn with_crash(self, can_crash: NodeSet) -> Self {
        Self {
            can_crash,
            crashes: 1,
            ..self
        }
    }

    /// All nodes that are or become members.
    fn members(self) -> NodeSet {
        NodeSet::first(self.factor as usize + 1)
    }

    fn joiner(self) -> NodeId {
        NodeId(u64::from(self.factor))
    }

    fn log(self) -> Log {
        self.log
            .unwrap_or(Log::Node(NodeId(u64::from(self.factor) + 1)))
    }

    /// The node that keeps the log by itself. The set is empty if the members replicate the log.
    fn single_log(self) -> NodeSet {
        match self.log() {
            Log::Node(node) => NodeSet::from_iter([node]),
            Log::Members => NodeSet::EMPTY,
        }
    }

    fn nodes(self) -> NodeSet {
        self.members().union(self.single_log())
    }

    /// The initial ring. Each node has one token.
    fn first(self) -> Ring {
        let joins = self.change != Change::Leave;
        let members = self
            .members()
            .iter()
            .filter(|node| !joins || *node != self.joiner());
        let member = |node| (node, Member::new(node, Rack(0), 1));
        Ring::new(self.factor, members.map(member)).expect("a ring")
    }

    fn proposals(self) -> Vec<Proposal> {
        let node = self.joiner();
        let join = Proposal::Join {
            node,
            rack: Rack(0),
            virtual_nodes: 1,
        };
        match self.change {
            Change::Join => vec![join],
            Change::Leave => vec![Proposal::Leave { node: NodeId(0) }],
            Change::JoinAndLeave => vec![join, Proposal::Leave { node }],
        }
    }

    /// A random read or write, or one of the scenario's changes.
    fn any_call(self, draw: &mut Draw) -> Call {
        if draw.rng.one_in(4) {
            return Call::Change {
                call_id: draw.id,
                proposal: draw.rng.any_of(&self.proposals()),
            };
        }
        Call::Database(crate::storage::database::any_call(
            draw, self.level, self.level,
        ))
    }

    /// All rings, in order.
    fn rings(self) -> Vec<Ring> {
        let mut rings = vec![self.first()];
        for proposal in self.proposals() {
            let next = proposal.after(&rings[rings.len() - 1]).expect("a ring");
            rings.push(next);
        }
        rings
    }

    /// The stage after the last change.
    fn last(self) -> Stage {
        let rings = self.rings();
        Stage {
            epoch: rings[rings.len() - 1].epoch(),
            step: Step::Settled,
        }
    }

    /// The replicas of the key in the ring of this stage's epoch.
    fn replicas(self, stage: Stage) -> NodeSet {
        let rings = self.rings();
        let ring = rings.iter().find(|ring| ring.epoch() == stage.epoch);
        ring.map_or(NodeSet::EMPTY, |ring| {
            ring.replica_set(Token::of(KEY.as_bytes()))
        })
    }

    fn database(self, me: NodeId) -> Database {
        Database {
            me,
            placement: Placement::from(self.first()),
            conflicts: self.conflicts,
            read_repair: ReadRepair::Blocking,
            hints: if self.hints {
                Hints::Kept { max: 2 }
            } else {
                Hints::Off
            },
            quorum_mode: QuorumMode::Strict,
            anti_entropy: self.anti_entropy.then_some(Shape {
                fan_bits: 1,
                bucket_max: 1,
            }),
            tombstones: Tombstones::Kept,
            promises: Promises::Kept,
            turns: database::Turns::Off,
            retries_max: self.retries_max,
            clients_max: 0,
            limits: Limits::default(),
            timeouts: database::Timeouts::DEFAULT,
        }
    }

    fn machines(self, make: Make<'_, Rebalance>) -> Vec<Variant<Rebalance>> {
        let machine = |me| {
            make(Rebalance {
                log: self.log(),
                nodes: self.nodes(),
                first: self.first(),
                racks: vec![self.nodes()],
                write_quorum: self.write_quorum,
                missed_polls_max: None,
                database: self.database(me),
                timeouts: rebalance::Timeouts::DEFAULT,
            })
        };
        self.nodes().iter().map(machine).collect()
    }

    /// Drops obsolete messages in a model of the correct machine.
    fn reduce<G: Ghost<Variant<Database>>>(self, model: Model<G>) -> Model<G> {
        let droppable = Droppable::with_crashes(self.crashes);
        // Polls and retries only repeat messages that are already in the network.
        let model = droppable
            .drop_from(model, true)
            // `never`: this kind of step is expected never to change the state.
            .never(kind!(deliver Message::Poll));
        match self.retries_max {
            None => model.never(kind!(fire Timer::Database, database::Timer::Retry)),
            // With limited retries the retry timer has an effect: it ends the client request.
            Some(_) => model,
        }
    }

    /// Drops obsolete messages in a model with a seeded bug.
    fn reduce_bug<G: Ghost<Variant<Database>>>(self, model: Model<G>, bug: Bug) -> Model<G> {
        let droppable = match bug {
            Bug::OlderStep => Droppable::Database,
            Bug::Without(_)
            | Bug::NoAbort
            | Bug::AnsweredAtOnce
            | Bug::AcceptedIgnored
            | Bug::NothingStreamed
            | Bug::PromisesNotStreamed
            | Bug::UnfencedBallots
            | Bug::OldMajorityAlone
            | Bug::HintsNotRedirected
            | Bug::NotHandedOver
            | Bug::DropsOnlyCopy
            | Bug::NoPolls
            | Bug::NoRetries => Droppable::with_crashes(self.crashes),
        };
        droppable.drop_from(model, false)
    }
}

/// A model in which the ring changes while clients make these requests. Each change after the first
/// has a client of its own, since a change may be refused until the previous change has ended.
fn changing<G: Ghost<Variant<Database>>>(
    name: &str,
    scenario: Scenario,
    scripts: Vec<Vec<database::Call>>,
    ghost: G,
    make: Make<'_, Rebalance>,
) -> Model<G> {
    let may_abort = scenario.change == Change::JoinAndLeave;
    let history = History::new(scenario.nodes().len(), may_abort, ghost);
    let new_call = new_call(scenario.conflicts);
    let mut model = ClusterModel::new(name, scenario.machines(make), history)
        .state_view(state_view::of_keys([KEY.into()].into()))
        .refines(ring_change::refinement(vec![KEY.into()]))
        .contacts(scenario.contacts)
        .crashes(scenario.can_crash, scenario.crashes)
        // A poll only asks for messages that may arrive anyway, so polls are left out until faults
        // end.
        .fires_only_in_fair_suffix("polls", |timer| *timer == Timer::Poll);
    let mut changes = scenario
        .proposals()
        .into_iter()
        .zip(FIRST_CHANGE..)
        .map(|(proposal, call_id)| Call::Change { call_id, proposal });
    let mut scripts: Vec<Vec<Call>> = scripts
        .into_iter()
        .map(|calls| calls.into_iter().map(Call::Database).collect())
        .collect();
    if let (Some(first), Some(change)) = (scripts.first_mut(), changes.next()) {
        first.insert(0, change);
    }
    let scripts = scripts
        .into_iter()
        .chain(changes.map(|change| vec![change]));
    for (client, script) in scripts.enumerate() {
        model = match scenario.first_contact.filter(|_| client == 0) {
            Some(contact) => model.client_at(NodeSet::from_iter([contact]), script),
            None => model.client(script),
        };
    }
    if let Some(retries) = scenario.retries_max {
        model = model.bounded_by(&crate::storage::database::retries_bound(retries));
    }
    let last = scenario.last();
    model
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(IN_ORDER), |seen| {
            !seen.ghost.violations.of(IN_ORDER)
        })
        .recovers(ENDS, ROUNDS, move |snapshot| {
            // The proposal may have been lost, so any settled ring will do.
            is_settled(snapshot) && only_replicas_have_it(snapshot, scenario)
        })
        // `of_clients`: the property reads only the clients.
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
        .recovers_with(SERVED, ROUNDS, is_quiescent, |suffix| {
            let may_fail = scenario.members().difference(scenario.single_log());
            suffix
                .without_history()
                .without_calls()
                .without_messages()
                .despite_if_any((scenario.factor as usize - 1) / 2, may_fail)
                .then_serves(
                    scenario.members(),
                    Call::Database(new_call),
                    |event| matches!(event, Event::Database(event) if is_served(event)),
                )
        })
        .sometimes(OVER, move |snapshot| {
            stages(snapshot).all(|stage| stage == last)
        })
}

/// The client request that is made once faults end, to check that the cluster serves again.
fn new_call(conflicts: Conflicts) -> database::Call {
    match conflicts {
        Conflicts::Agreement => new_transaction(),
        Conflicts::LastWriterWins | Conflicts::Siblings => new_write(),
    }
}

/// The stage of a node with this disk.
fn stage_on(durable: &Durable) -> Stage {
    durable.view.as_ref().map_or(FIRST, View::stage)
}

type State<'a, G> = Snapshot<'a, Variant<Rebalance>, History<G>>;

fn stages<G: Ghost<Variant<Database>>>(snapshot: &State<'_, G>) -> impl Iterator<Item = Stage> {
    snapshot
        .durable_states()
        .map(|(_, durable)| stage_on(durable))
}

/// True if no client request or ballot is in progress, and all nodes that take part are in the same
/// stage.
fn is_quiescent<G: Ghost<Variant<Database>>>(snapshot: &State<'_, G>) -> bool {
    let nodes = || {
        snapshot
            .running()
            .map(|(_, state)| state)
            .filter(|state| state.durable.database.incarnation > 0)
    };
    let latest = nodes().map(|state| stage_on(&state.durable)).max();
    nobody_waits(snapshot.clients)
        && nodes().all(|state| {
            Some(stage_on(&state.durable)) == latest
                && state.durable.vote.accepted.is_none()
                && (state.volatile.call, state.volatile.round) == (None, None)
        })
}

/// True if all nodes know the same settled ring.
fn is_settled<G: Ghost<Variant<Database>>>(snapshot: &State<'_, G>) -> bool {
    let mut stages = stages(snapshot);
    let first = stages.next();
    first.is_some_and(|first| first.step == Step::Settled && stages.all(|stage| stage == first))
}

/// True if every node that stores the key is a replica of it in that node's own view.
fn only_replicas_have_it<G: Ghost<Variant<Database>>>(
    snapshot: &State<'_, G>,
    scenario: Scenario,
) -> bool {
    snapshot.durable_states().all(|(node, durable)| {
        let replicas = durable
            .view
            .as_ref()
            .map_or_else(|| scenario.replicas(FIRST), |view| view.readers(KEY));
        replicas.contains(node) || durable.database.table.cells.is_empty()
    })
}

/// Ring changes, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let bugs = [
        models::bugs(),
        transactions::bugs(),
        log::bugs(),
        deployed::bugs(),
    ];
    Suite {
        models: [
            models::models(),
            transactions::models(),
            log::models(),
            deployed::models(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        bugs: bugs.into_iter().flatten().collect(),
        soundness_checks: vec![
            models::soundness_check(),
            transactions::soundness_check(),
            log::soundness_check(),
            deployed::soundness_check(),
        ],
        ..Suite::named(
            "rebalance",
            "ring changes: a node joins or leaves the database, which keeps its guarantees",
        )
    }
    .narrated(include_str!("narrations.md"))
}
