//! Models, properties and seeded bugs of [`quorate_protocols::consensus::pbft`].
//!
//! There are two kinds of models. In the models about safety ([`properties`]) up to f replicas and
//! all clients are Byzantine, and send everything that they can sign ([`byzantine`]). In the others
//! (`clients.rs`) correct clients wait for replies, so linearizability and the return of every call
//! are checked too.
//!
//! The models of [`deployed`] check the properties of both kinds, with the settings of
//! `quorate serve` (the *deployed settings*). There Byzantine replicas also send invalid messages
//! ([`forgeries`]).
//!
//! In every model, each step of a correct node must also refine [`SPECIFICATION`].
//!
//! A model has a last view, in which nobody suspects the primary, and a few sequence numbers
//! ([`bounds`]).
//!
//! In these modules, an *order* is a pre-prepare: the primary's assignment of a batch to a sequence
//! number. A *vote* is a prepare, a commit or a checkpoint message. An *answer* is a replica's
//! reply to an ordered request, and a *reading* is its reply to an optimistic read. A *fair
//! suffix* is a fair run without further faults, which the checker starts from every reachable
//! state to check liveness.

use quorate_checker::action::Partition;
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::ClusterModel;
use quorate_checker::obsolete_messages as reduction;
use quorate_checker::property::Property;
use quorate_checker::scope::{observed, of_clients};
use quorate_checker::state::nobody_waits;
use quorate_checker::tooling::DynModel;
use quorate_checker::variant::Variant;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Batch, Call, Event, Pbft, Reads, Request, Sequence, Signature, Signed, Sizes, TimeoutReset,
    View, Watermarks,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

mod abstraction;
mod bounds;
mod bugs;
mod byzantine;
mod clients;
mod deployed;
mod fault_effects;
mod forgeries;
mod history;
mod obsolete;
mod properties;
mod reads;
mod replies;
mod script;
mod simulation;
pub(crate) mod state_view;
mod symbolic;
mod violations;

pub use abstraction::{PbftAbstraction, SPECIFICATION, refinement};
use bounds::{Bounds, Scope};
use bugs::Bug;
use byzantine::Adversary;
use clients::{Behaviour, clients, optimistic_reader, outvoting};
use fault_effects::leaving_a_replica_behind;
use obsolete::Obsolete;
use properties::{check, reduced, safety};
pub use reads::READS;
pub use replies::REPLIES;
use script::Op;
use script::Op::{Get, Increment, Put};
pub use simulation::SimulatedPbft;
pub use symbolic::{Symbolic, empty_view_change, signed};

pub const AGREEMENT: Property = Property {
    name: "Agreement",
    meaning: "No two correct replicas execute different batches at one sequence number.",
};
pub const UNIQUE: Property = Property {
    name: "prepared certificates are unique",
    meaning: "In one view, no two correct replicas prepare different batches at one sequence \
        number.",
};
pub const IN_ORDER: Property = Property {
    name: "exactly once, in order",
    meaning: "A replica skips no sequence number, and no request takes effect at two sequence \
        numbers.",
};
pub const VALIDITY: Property = Property {
    name: "validity",
    meaning: "Every executed request was signed by its client.",
};
pub const ONE_STATE: Property = Property {
    name: "one state",
    meaning: "Correct replicas that executed up to the same sequence number have equal stores.",
};
pub const STABLE: Property = Property {
    name: "stable checkpoints are correct",
    meaning: "Enough correct replicas have executed up to a stable checkpoint.",
};
pub const BOUNDED: Property = Property {
    name: "the log is bounded",
    meaning: "A replica keeps no pre-prepare beyond its high watermark.",
};
pub const LINEARIZABLE: Property = Property {
    name: "linearizable",
    meaning: "Clients see one store, on which each command takes effect once.",
};
pub const EXECUTED: Property = Property {
    name: "requests are executed",
    meaning: "Once faults end, every call returns.",
};
pub const SERVES: Property = Property {
    name: "a quorum serves",
    meaning: "Once faults end, a new request is executed, even with as many replicas down as are \
        tolerated.",
};
pub const FAIR_RUNS: Property = Property {
    name: "requests are executed on every fair run",
    meaning: "If the last primary is correct, every call returns, in whatever order messages \
        arrive and timers fire.",
};
pub const OUTLASTS: Property = Property {
    name: "a state outlasts its transfer",
    meaning: "A correct replica that stays up can finish sending any state that it has begun to \
        send.",
};
pub const CERTIFIED: Property = Property {
    name: "only certified states are stored",
    meaning: "A replica installs exactly the state that a quorum has signed, and keeps no false \
        part of it meanwhile.",
};
pub const FETCHES_DIFFERENCES: Property = Property {
    name: "only differences are fetched",
    meaning: "A replica asks for no part of a state that its own latest checkpoint has too.",
};
pub const TRANSFER_ENDS: Property = Property {
    name: "a stalled transfer ends",
    meaning: "Once messages arrive, a replica gets the latest stable state, even if a Byzantine \
        replica goes on stalling.",
};
pub const KEEPS_TURN: Property = Property {
    name: "a correct source is not interrupted",
    meaning: "While a correct replica answers before its second timeout, each answer advances the \
        transfer, and no other message sets it back.",
};
pub const MEMORY: Property = Property {
    name: "memory is bounded",
    meaning: "A replica stores no more requests, batches, votes and states than its settings \
        allow.",
    // No item is larger than the settings allow, and a stable checkpoint garbage-collects the log
    // up to it.
};
pub const SPARES_LINKS: Property = Property {
    name: "a primary does not flood its links",
    meaning: "A primary limits the bytes of its batches in flight, and rarely repeats a long \
        batch.",
    // The primary does not repeat a long batch each time that its resend timer fires.
};
pub const NOT_DEPOSED: Property = Property {
    name: "no client deposes a correct primary",
    meaning: "Whatever a client sends, correct replicas keep their view, and no request stays \
        pending.",
};
pub const SERVES_DESPITE_PARTITION: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While some links stay down, replicas that still reach a quorum serve, and their \
        views stop changing.",
};
pub const TIMEOUTS_SHRINK: Property = Property {
    name: "timeouts shrink again",
    meaning: "Under a working primary, each replica returns to the shortest timeout, even if no \
        client calls.",
};
pub const CATCHES_UP: Property = Property {
    name: "a replica catches up in an idle cluster",
    meaning: "Once faults end, a replica that has missed batches or views gets them, even if no \
        client calls.",
};
pub const OUTVOTED: Property = Property {
    name: "f replicas cannot depose a correct primary",
    meaning: "While only f replicas ask for later views, all others stay in their view.",
};

const REPLACED: &str = "another batch is prepared in a later view";

/// The number of timers that fire in a fair suffix of about seven seconds, in which two primaries
/// are replaced. Most of these timers are retransmissions.
const TIMER_FIRINGS_OF_TWO_VIEWS: u32 = 220;

/// The replica that the client calls in a model with the deployed settings. This replica is the
/// second primary, so that the other two backups remain interchangeable.
const DEPLOYED_CONTACT: NodeId = NodeId(1);

/// The replica that alone suspects the primary, in the model `isolated-replica`.
const ISOLATED: NodeId = NodeId(3);

type Replica = Pbft<Symbolic>;

/// A cluster, its Byzantine nodes and its bounds.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
struct Cluster {
    sizes: Sizes,
    /// The Byzantine replicas.
    byzantine: NodeSet,
    last_view: View,
    /// The only replica that may suspect a primary before the fair suffix. `None` means that every
    /// replica may.
    isolated: Option<NodeId>,
    last_sequence: Sequence,
    watermarks: Watermarks,
    crashes: u32,
    clients_max: u32,
    reads: Reads,
    keys: Symbolic,
    bug: Option<Bug>,
    /// The requests of Byzantine clients.
    requests: Vec<Signed<Request>>,
    /// True if Byzantine replicas also send messages that correct replicas refuse. See
    /// [`Adversary::forges`].
    forges: bool,
    /// The messages that Byzantine replicas send in a model with correct clients.
    behaviour: Behaviour,
    /// The replies that Byzantine replicas give to ordered requests.
    replies: Vec<Reply>,
    /// The replies that Byzantine replicas give to optimistic reads.
    readings: Vec<Reply>,
    request_ids: RequestIds,
    /// True if a correct client may retry at another node, which signs the request as its own.
    changes_contact: bool,
    /// True if the model has a sequence number for each read.
    orders_reads: bool,
    /// True if the replicas have the settings of a deployment, and retransmit at any time.
    is_deployed: bool,
}

/// The request ids that a correct client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestIds {
    Distinct,
    /// Different requests have one id, which is a bug of the client.
    Shared,
    /// Every call retries the same request.
    Retried,
}

/// A request of a Byzantine client, which puts `value` under the key `x`.
fn put(client: u64, value: &str) -> Signed<Request> {
    let key = "x".into();
    let value = value.into();
    Signed {
        by: NodeId(client),
        value: Request {
            request_id: RequestId::new(0, 1),
            operation: Operation::Put { key, value },
        },
        signature: Signature::default(),
    }
}

/// The reply to an increment.
fn sum(sum: i64) -> Reply {
    Reply::Value(Some(sum.to_string()))
}

fn nodes(nodes: &[u64]) -> NodeSet {
    nodes.iter().copied().map(NodeId).collect()
}

impl Cluster {
    /// Four replicas in `views` views. The replica with the id `byzantine` is Byzantine.
    fn four(byzantine: u64, views: u64) -> Self {
        Self::new(Sizes::of(4), &[byzantine], views)
    }

    /// A cluster with one sequence number, for which the requests of two clients compete.
    fn new(sizes: Sizes, byzantine: &[u64], views: u64) -> Self {
        let client = sizes.replicas.len() as u64;
        Self {
            sizes,
            byzantine: nodes(byzantine),
            last_view: View(views - 1),
            isolated: None,
            last_sequence: Sequence(1),
            watermarks: Watermarks {
                interval: 1_000,
                window: 1,
            },
            crashes: 0,
            clients_max: u32::MAX,
            reads: Reads::Ordered,
            keys: Symbolic::Checked,
            bug: None,
            requests: vec![put(client, "A"), put(client + 1, "B")],
            forges: false,
            behaviour: Behaviour::All,
            replies: Vec::new(),
            readings: Vec::new(),
            request_ids: RequestIds::Distinct,
            changes_contact: false,
            orders_reads: true,
            is_deployed: false,
        }
    }

    /// Two replicas that keep the session of one client only, and clients that retry.
    fn one_session() -> Self {
        let mut cluster = Self::new(Sizes::with_quorum(2, 0, 2), &[], 1);
        cluster.request_ids = RequestIds::Retried;
        cluster.clients_max = 1;
        // A retry may also come after a checkpoint has discarded its first batch.
        cluster.watermarks.interval = 2;
        cluster
    }

    /// Allows `count` sequence numbers, all within the watermarks.
    fn sequences(mut self, count: u64) -> Self {
        self.last_sequence = Sequence(count);
        self.watermarks.window = count;
        self
    }

    /// Allows `count` sequence numbers, with a checkpoint at each.
    fn checkpoints(mut self, count: u64) -> Self {
        self.last_sequence = Sequence(count);
        self.watermarks.interval = 1;
        self
    }

    fn one_request(mut self) -> Self {
        self.requests.truncate(1);
        self
    }

    fn with(self, bug: Bug) -> Self {
        Self {
            bug: Some(bug),
            ..self
        }
    }

    fn replica(&self, me: NodeId) -> Replica {
        let deployed = Pbft::new(me, self.sizes, self.watermarks, self.keys);
        if self.is_deployed {
            return deployed;
        }
        Pbft {
            batch_requests_max: 1,
            orders_max: u64::MAX,
            clients_max: self.clients_max,
            reads: self.reads,
            timeout_reset: TimeoutReset::AfterExecution,
            ..deployed
        }
    }

    /// The machines of all nodes: first the replicas, then the nodes of the clients.
    fn machines(&self, scope: Scope, clients: NodeSet) -> Vec<Variant<Replica>> {
        let nodes = self.sizes.replicas.union(clients);
        let machine = |me| {
            let suspects = self.isolated.is_none_or(|isolated| isolated == me);
            let last_view = if suspects { self.last_view } else { View(0) };
            let bounds = Bounds { last_view, scope };
            self.machine(me).bounded(&bounds.describe(), bounds)
        };
        nodes.iter().map(machine).collect()
    }

    fn machine(&self, me: NodeId) -> Variant<Replica> {
        match self.bug {
            Some(bug) => Variant::buggy(self.replica(me), bug),
            None => Variant::correct(self.replica(me)),
        }
    }

    /// Adds [`SERVES`].
    ///
    /// Its fair suffixes run the whole replica, without a last view. If the model has no
    /// checkpoints to free sequence numbers, fair suffixes also get a wider window between the
    /// watermarks. Models of [`Scope::Safety`] leave out the replica's timers, so there all
    /// replicas restart first, which sets the timers.
    fn recovering<G: Ghost<Variant<Replica>>>(
        &self,
        model: ClusterModel<Variant<Replica>, G>,
        scope: Scope,
    ) -> ClusterModel<Variant<Replica>, G> {
        let mut unbounded = self.clone();
        if !self.has_checkpoints() {
            unbounded.watermarks.window += 4;
        }
        let nodes = NodeSet::first(model.len());
        let correct = self.sizes.replicas.difference(self.byzantine);
        let spare = correct.len().saturating_sub(self.sizes.commits);
        let (contacts, rounds) = match scope {
            Scope::Whole if self.is_deployed => {
                (DEPLOYED_CONTACT.into(), TIMER_FIRINGS_OF_TWO_VIEWS)
            }
            Scope::Whole => (
                nodes.difference(self.sizes.replicas),
                TIMER_FIRINGS_OF_TWO_VIEWS,
            ),
            Scope::Safety => (
                correct.iter().take(spare + 1).collect(),
                4 * TIMER_FIRINGS_OF_TWO_VIEWS,
            ),
        };
        let call = Call {
            call_id: 999,
            request_id: RequestId::new(9, 1),
            operation: put(0, "Z").value.operation,
        };
        let machines = nodes.iter().map(|me| unbounded.machine(me)).collect();
        model.fair_suffix_machines(machines).recovers_with(
            SERVES,
            rounds,
            |state| nobody_waits(state.clients),
            |suffix| {
                let scoped = match scope {
                    Scope::Whole => suffix.without_messages(),
                    Scope::Safety => suffix.from_durable_states(),
                };
                let mut suffix = scoped.without_history().despite_if_any(spare, correct);
                for contacts in self.symmetric_images(contacts) {
                    suffix = suffix.then_serves(contacts, call.clone(), |event| {
                        matches!(event, Event::Replied { .. })
                    });
                }
                suffix
            },
        )
    }

    /// The limits of the sequence numbers and of the Byzantine nodes, as a clause for the checker's
    /// report.
    fn describe_lies(&self) -> String {
        let last = self.last_sequence.0;
        let numbers = format!("sequence numbers end at {last}");
        let lies = match self.behaviour {
            _ if self.byzantine.is_empty() => return numbers,
            Behaviour::Silent => "nothing",
            Behaviour::Replies => "only listed replies",
            Behaviour::Votes => "only valid orders and votes for the model's requests",
            Behaviour::All if self.forges => "valid messages and a few kinds of invalid ones",
            Behaviour::All => "only valid signed messages about the model's requests",
        };
        format!("{numbers}, and Byzantine nodes send {lies}")
    }

    fn adversary(&self) -> Adversary {
        let batches = self.requests.iter().map(|one| Batch(vec![one.clone()]));
        Adversary {
            correct: self.replica(NodeId(0)),
            byzantine: self.byzantine,
            last_view: self.last_view,
            last_sequence: self.last_sequence,
            requests: self.requests.clone(),
            batches: batches.collect(),
            ordered: Vec::new(),
            replies: self.replies.clone(),
            reads: Vec::new(),
            readings: self.readings.clone(),
            forges: self.forges,
            changes_views: true,
        }
    }

    fn obsolete(&self, scope: Scope) -> Obsolete {
        let mut primaries = (0..=self.last_view.0).map(|view| self.sizes.primary(View(view)));
        let orders_early = matches!(self.behaviour, Behaviour::Votes | Behaviour::All)
            && primaries.any(|primary| self.byzantine.contains(primary));
        Obsolete {
            sizes: self.sizes,
            byzantine: self.byzantine,
            last_view: self.last_view,
            has_checkpoints: self.has_checkpoints(),
            follows: scope == Scope::Whole,
            keeps_votes: self.crashes == 0,
            answers_follow_calls: self.request_ids == RequestIds::Distinct && !orders_early,
        }
    }

    fn has_checkpoints(&self) -> bool {
        self.watermarks.interval <= self.last_sequence.0
    }

    /// True if the request for this operation gets a sequence number.
    fn orders(&self, op: Op) -> bool {
        self.orders_reads || op != Get
    }

    /// The correct replicas that are never primary, and have no client.
    fn symmetric(&self) -> NodeSet {
        let primaries = (0..=self.last_view.0).map(|view| self.sizes.primary(View(view)));
        let correct = self.sizes.replicas.difference(self.byzantine);
        let mut distinct: NodeSet = primaries.collect();
        if self.is_deployed {
            distinct.insert(DEPLOYED_CONTACT);
        }
        correct.difference(distinct)
    }

    /// All sets that result from permuting the symmetric replicas in `nodes`. A search keeps only
    /// one permutation of each state, so a question about `nodes` must be asked of all these sets.
    fn symmetric_images(&self, nodes: NodeSet) -> Vec<NodeSet> {
        let mut sets = vec![nodes.difference(self.symmetric())];
        for node in self.symmetric() {
            sets.extend(sets.clone().iter().map(|set| set.union(node.into())));
        }
        sets.retain(|set| set.len() == nodes.len());
        sets
    }
}

/// PBFT, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let models = [
        safety_models(),
        client_models(),
        one_request_models(),
        deployed::models(),
        large_models(),
    ];
    Suite {
        models: models.into_iter().flatten().collect(),
        bugs: violations::checks()
            .into_iter()
            .chain(deployed::bugs())
            .collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "pbft",
            "Practical Byzantine fault tolerance: a replicated store with Byzantine replicas",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn safety_models() -> Vec<Check> {
    let four = Cluster::four;
    let one_request_id = Cluster {
        requests: vec![put(4, "A"), put(4, "B")],
        ..four(0, 1).sequences(2)
    };
    vec![
        check("byzantine-first-primary", four(0, 2))
            .describe("4 replicas, 2 views, 2 requests, Byzantine first primary")
            .holds(),
        check("byzantine-second-primary", four(1, 2))
            .describe("4 replicas, 2 views, 2 requests, Byzantine second primary")
            .holds(),
        check("byzantine-backup", four(2, 2))
            .describe("4 replicas, 2 views, 2 requests, Byzantine backup")
            .holds(),
        check("one-id-two-requests", one_request_id)
            .describe("4 replicas, 2 requests with one id, Byzantine primary")
            .holds(),
        check(
            "checkpoint-byzantine-primary",
            four(0, 1).checkpoints(2).one_request(),
        )
        .describe("4 replicas, 1 view, 2 checkpoints, Byzantine primary")
        .holds(),
        check(
            "five-replicas-need-four",
            Cluster::new(Sizes::of(5), &[0], 1),
        )
        .describe("5 replicas with quorums of 4, 1 view, Byzantine primary")
        .holds(),
        Check::holds(|| {
            reduced("three-replicas-need-three", &three(0, 2))
                .describe("3 replicas with quorums of 3, 2 views, Byzantine first primary")
                // A new view needs the view change of every replica, so it carries every
                // certificate, and no batch is replaced.
                .except(REPLACED)
                .except(SERVES)
        }),
        check("crash", crash())
            .describe("4 replicas, 1 view, 2 requests, Byzantine backup, 1 crash")
            .holds(),
        check(
            "crash-byzantine-primary",
            Cluster {
                crashes: 1,
                ..four(0, 1)
            },
        )
        .describe("4 replicas, 1 view, 2 requests, Byzantine primary, 1 crash")
        .holds(),
        Check::holds(move || {
            let isolations = NodeSet::first(4).iter().map(Partition::Isolate).collect();
            leaving_a_replica_behind(reduced("partition", &four(0, 1)).partitions(isolations, 1))
                .describe("4 replicas, 1 view, 2 requests, Byzantine primary, 1 partition")
        }),
    ]
}

/// Three replicas, one of them Byzantine, with quorums of three.
fn three(byzantine: u64, views: u64) -> Cluster {
    Cluster::new(Sizes::with_quorum(3, 1, 3), &[byzantine], views)
}

fn crash() -> Cluster {
    Cluster {
        crashes: 1,
        ..Cluster::four(3, 1)
    }
}

fn client_models() -> Vec<Check> {
    let mut all = request_models();
    all.extend(faulty_replica_models());
    all
}

fn request_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            clients("one-client", &replying(sum(5)), &[&[Increment, Get]])
                .describe("1 view, a write and a read; a backup sends false replies")
        }),
        Check::holds(|| {
            optimistic_reader("reads", &replying(sum(1)), &[Increment, Get])
                .describe("1 view, a write and an optimistic read; a backup sends false replies")
        }),
        Check::holds(|| {
            let cluster = Cluster {
                request_ids: RequestIds::Shared,
                ..replying(Reply::Done)
            };
            clients("id-conflict", &cluster, &[&[Increment, Put("A")]])
                .sometimes(observed("a conflicting request id is refused"), |seen| {
                    seen.ghost.0.has_conflict()
                })
                .describe("1 view, 2 requests with one id; a backup confirms both")
        }),
        Check::holds(|| {
            clients(
                "session-expiry",
                &Cluster::one_session(),
                &[&[Increment, Increment], &[Increment]],
            )
            .sometimes(observed("a client retries in an expired session"), |seen| {
                seen.ghost.0.forgotten
            })
            .describe("2 correct replicas that keep one session; 2 clients, one retries")
        }),
    ]
}

fn faulty_replica_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            clients(
                "silent-primary",
                &first_primary(Behaviour::Silent),
                &[&[Increment]],
            )
            .eventually(of_clients(FAIR_RUNS), nobody_waits)
            .describe("2 views, 1 request; the first primary is silent")
        }),
        Check::holds_by_subsumption(|| {
            let mut cluster = isolated();
            // The search ends before a checkpoint, but random calls would fill the window.
            cluster.watermarks.interval = 4;
            let name = "a replica leaves the view as if cut off, and the others serve without it";
            let model = outvoting("isolated-replica", &cluster).sometimes(name, |now| {
                let mut replicas = now.durable_states().take(4);
                nobody_waits(now.clients)
                    && replicas.all(|(node, durable)| {
                        (durable.view > View(0)) == (node == ISOLATED)
                            && (durable.service.executed == Sequence(0)) == (node == ISOLATED)
                    })
            });
            model.random_calls(clients::any_call).describe(
                "4 correct replicas, 1 request; one alone suspects the primary, as often as it \
                 will",
            )
        })
        .for_playground(),
    ]
}

/// Models that follow one request from empty disks to its reply, with the settings of a deployment
/// and a Byzantine primary. No input is withheld, except the suspicion of the last primary. The
/// window between the watermarks is scaled down to one sequence number.
fn one_request_models() -> Vec<Check> {
    let deployed = |cluster| Cluster {
        is_deployed: true,
        requests: Vec::new(),
        ..cluster
    };
    let model = |name, cluster: &Cluster| {
        clients(name, cluster, &[&[Increment]]).sometimes("the call returns", |now| {
            !now.ghost.0.is_empty() && nobody_waits(now.clients)
        })
    };
    vec![
        Check::holds_by_subsumption(move || {
            let mut rival = put(0, "A");
            rival.value.operation = Operation::Get { key: "x".into() };
            let cluster = Cluster {
                requests: vec![rival],
                replies: vec![sum(5)],
                ..deployed(Cluster::four(0, 1))
            };
            model("deployed-one-request-one-view", &cluster).describe(
                "deployed settings, 1 view, 1 request; the primary sends all that it can sign, \
                 also for a request of its own, and a false reply",
            )
        }),
        Check::holds_by_subsumption(move || {
            let cluster = deployed(first_primary(Behaviour::Votes));
            model("deployed-one-request-votes", &cluster).describe(
                "deployed settings, 2 views, 1 request; the first primary sends any orders and \
                 votes",
            )
        }),
        Check::holds_by_subsumption(move || {
            let cluster = deployed(first_primary(Behaviour::All));
            model("deployed-one-request", &cluster).describe(
                "deployed settings, 2 views, 1 request; the first primary sends any orders, votes \
                 and view changes",
            )
        })
        .deep(),
    ]
}

/// Four replicas in one view, the last of them Byzantine.
fn last_backup(behaviour: Behaviour) -> Cluster {
    Cluster {
        behaviour,
        ..Cluster::four(3, 1)
    }
}

/// Four replicas in one view. The last replica is Byzantine, and sends this reply to clients.
fn replying(reply: Reply) -> Cluster {
    Cluster {
        replies: vec![reply],
        ..last_backup(Behaviour::Replies)
    }
}

/// Four replicas in two views, the first primary Byzantine.
fn first_primary(behaviour: Behaviour) -> Cluster {
    Cluster {
        behaviour,
        ..Cluster::four(0, 2)
    }
}

/// Four correct replicas, the last of which may time out five times.
fn isolated() -> Cluster {
    Cluster {
        isolated: Some(ISOLATED),
        ..Cluster::new(Sizes::of(4), &[], 6)
    }
}

/// Models that have millions of states, unless each step that sends and emits nothing is fused with
/// the visible step that it leads to.
fn large_models() -> Vec<Check> {
    let three_views = |byzantine| Cluster::four(byzantine, 3);
    let checkpoints = |byzantine| Cluster::four(byzantine, 2).checkpoints(2).one_request();
    vec![
        check("three-views-byzantine-first", three_views(0))
            .describe("4 replicas, 3 views, 2 requests, Byzantine first primary")
            .holds_fused(),
        check("three-views-byzantine-second", three_views(1))
            .describe("4 replicas, 3 views, 2 requests, Byzantine second primary")
            .holds_fused()
            .deep(),
        check("three-views-byzantine-third", three_views(2))
            .describe("4 replicas, 3 views, 2 requests, Byzantine third primary")
            .holds_fused()
            .deep(),
        check("checkpoint-correct-primaries", checkpoints(2))
            .describe("4 replicas, 2 views, 2 checkpoints, Byzantine backup")
            .holds_fused(),
        check("checkpoint-byzantine-first", checkpoints(0))
            .describe("4 replicas, 2 views, 2 checkpoints, Byzantine first primary")
            .holds_fused()
            .deep(),
        check("checkpoint-byzantine-second", checkpoints(1))
            .describe("4 replicas, 2 views, 2 checkpoints, Byzantine second primary")
            .holds_fused()
            .deep(),
        check("seven-replicas", Cluster::new(Sizes::of(7), &[0, 1], 1))
            .describe("7 replicas, 1 view, 2 requests, Byzantine primary and backup")
            .holds_fused(),
        check("four-views", Cluster::four(3, 4))
            .describe("4 replicas, 4 views, 2 requests, Byzantine fourth primary")
            .holds_fused()
            .deep(),
        check(
            "two-sequence-numbers",
            Cluster::four(0, 2).sequences(2).one_request(),
        )
        .describe("4 replicas, 2 views, 2 sequence numbers, 1 request, Byzantine first primary")
        .holds_fused()
        .deep(),
        check(
            "crash-two-views",
            Cluster {
                crashes: 1,
                ..Cluster::four(0, 2)
            },
        )
        .describe("4 replicas, 2 views, 2 requests, Byzantine first primary, 1 crash")
        .holds_fused(),
    ]
}

/// Checks that dropping obsolete messages is sound in a model with one view. Unlike
/// `SoundnessCheck::obsolete`, this does not require that dropping saves states. It saves none in
/// such a model, where the messages in flight follow from the states of the replicas.
fn obsolete_in_one_view<W: Into<DynModel>>(
    name: &'static str,
    make: impl Fn() -> W + Send + Sync + 'static,
) -> SoundnessCheck {
    SoundnessCheck::new(name, move || {
        let done = reduction::check_soundness(&make)?;
        if 0 < done.inert && 0 < done.stays {
            return Ok(());
        }
        Err(format!("nothing was checked: {done:?}").into())
    })
}

fn soundness_checks() -> Vec<SoundnessCheck> {
    let one_view =
        |name, cluster: Cluster| obsolete_in_one_view(name, move || reduced(name, &cluster));
    let obsolete =
        |name, cluster: Cluster| SoundnessCheck::obsolete(name, move || reduced(name, &cluster));
    let symmetric =
        |name, cluster: Cluster| SoundnessCheck::symmetric(name, move || reduced(name, &cluster));
    let fused = |name, cluster: Cluster| {
        SoundnessCheck::fused(name, move || {
            reduced(name, &cluster)
                .only_observed()
                .fuse_invisible_steps()
        })
    };
    let silent = || clients("silent", &first_primary(Behaviour::Silent), &[&[Increment]]);
    vec![
        one_view("obsolete with a Byzantine primary", Cluster::four(0, 1)),
        one_view("obsolete with a Byzantine backup", Cluster::four(3, 1)),
        obsolete("obsolete after a Byzantine primary", three(0, 2)),
        obsolete("obsolete before a Byzantine primary", three(1, 2)),
        one_view("obsolete with a checkpoint", three(0, 1).checkpoints(1)),
        one_view("obsolete with a crash", crash()),
        SoundnessCheck::obsolete("obsolete with a client", silent),
        obsolete_in_one_view("obsolete with one request id", || {
            let cluster = Cluster {
                request_ids: RequestIds::Shared,
                ..Cluster::one_session()
            };
            clients("shared", &cluster, &[&[Increment, Put("A")]])
        }),
        SoundnessCheck::new("counted votes are obsolete despite a crash", || {
            let obsolete = Obsolete {
                keeps_votes: true,
                ..crash().obsolete(Scope::Safety)
            };
            let model = || {
                safety("crash", &crash()).drop_obsolete(
                    |_, _| true,
                    move |envelope, to| obsolete.holds(envelope, to),
                )
            };
            reduction::check_soundness(model)?;
            Ok(())
        })
        .refuted(),
        symmetric("symmetric backups", Cluster::four(0, 1)),
        symmetric("symmetric correct backups", Cluster::four(3, 1)),
        symmetric("symmetric with a checkpoint", three(0, 1).checkpoints(1)),
        SoundnessCheck::symmetric("symmetric with a client", silent),
        fused("fused with a Byzantine primary", Cluster::four(0, 1)),
        fused("fused after a Byzantine primary", three(0, 2)),
        fused("fused before a Byzantine primary", three(1, 2)),
        fused("fused with a checkpoint", three(0, 1).checkpoints(1)),
        fused("fused with a crash", crash()),
        SoundnessCheck::new("fused steps hide no seeded bug", || {
            Ok(violations::are_found_fused()?)
        }),
        SoundnessCheck::new("every pair of deployed features shares a model", || {
            Ok(deployed::has_every_pair()?)
        }),
    ]
}
