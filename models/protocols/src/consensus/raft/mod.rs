//! The models of [`quorate_protocols::consensus::raft`].
//!
//! Terms are unbounded, so each model has a last term: an election timer that would begin a later
//! term does not fire. This also bounds the logs, because entries come only from a finite number of
//! client requests and from one no-op per term. The search is exhaustive within
//! that bound.
//!
//! Liveness is checked by a *fair suffix*: one fair run without further faults, which the checker
//! starts from every reachable state. A fair suffix may continue beyond the last term.

use std::ops::RangeInclusive;

use quorate_checker::action::Partition;
use quorate_checker::bounds::Bound;
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::{ClusterModel, Draw, kind};
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::scope::observed;
use quorate_checker::state::{NodeState, Snapshot};
use quorate_checker::variant::{Make, Variant};
use quorate_machine::{Machine, NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::obsolete::{Rules, View};
use quorate_protocols::consensus::raft::{
    Call, Elections, Event, FirstEntry, Flow, KeyValues, Leadership, MemberChanges, Message,
    NO_WINDOW, Operation, PENDING_MAX, Raft, Reads, RequestId, Snapshots, Timeouts, Timer,
};

pub mod abstraction;
mod bugs;
mod byzantine;
pub mod deployed;
mod fault_effects;
mod healthy_leader;
mod history;
mod leases;
mod members;
mod pipelining;
mod properties;
mod request_ids;
mod script;
mod simulation;
mod snapshots;
mod stale_acknowledgement;
pub(crate) mod state_view;
mod transfer;
mod write_behind;

use abstraction::{Voters, reads, refinement};
use fault_effects::{
    crashing_a_majority, reading_at_a_deposed_leader, replacing_a_crashed_leader,
    replacing_a_cut_off_leader, restarting_a_leader,
};
use history::{ClientHistory, History, call_id};
use properties::{A_LEADER_COMMITS, FAIR_RUNS, LINEARIZABLE};
use script::Op::{Get, Increment, Put, Retry, ReuseRequestId, Since};
use script::Script;
pub use simulation::SimulatedRaft;
pub use stale_acknowledgement::CountsStaleAcknowledgements;

const TWO_LEADERS: &str = "two leaders of different terms at once";
const COMMITTED: &str = "an entry is committed";
const OVERWRITTEN: &str = "a leader's entry is overwritten";
const INDIRECTLY: &str = "an entry is committed in a later term than its own";

/// A member, with or without a seeded bug, that stays within the bounds of its model.
type Member = Variant<Raft>;
type Model<G = History> = ClusterModel<Member, G>;

/// The settings and the bounds of a cluster.
#[derive(Clone, Copy)]
struct Cluster {
    members: usize,
    /// The number of nodes that may become members.
    spares: usize,
    /// The last term that an election timer may begin.
    terms: u64,
    crashes: u32,
    candidates: Candidates,
    elections: Elections,
    first_entry: FirstEntry,
    leadership: Leadership,
    reads: Reads,
    /// The maximum number of entries in one message.
    batch: u32,
    flow: Flow,
    snapshots: Snapshots,
    changes: MemberChanges,
    clients_max: u32,
}

/// The nodes that may campaign, and for which terms.
#[derive(Clone, Copy)]
enum Candidates {
    Anyone,
    /// Node 0 campaigns for the first term, node 1 for the second, and so on.
    InTurn,
    /// Node 0 campaigns for the first term, and the last node for any term.
    FirstAndLast,
}

/// Three members and two terms, with all optional features off.
const THREE: Cluster = Cluster {
    members: 3,
    spares: 0,
    terms: 2,
    crashes: 0,
    candidates: Candidates::Anyone,
    elections: Elections::Direct,
    first_entry: FirstEntry::Client,
    leadership: Leadership::UntilDeposed,
    reads: Reads::Log,
    batch: 2,
    flow: Flow::StopAndWait,
    snapshots: Snapshots::Never,
    changes: MemberChanges::Never,
    clients_max: u32::MAX,
};

const TWO: Cluster = Cluster {
    members: 2,
    ..THREE
};

const ONE_TERM: Cluster = Cluster { terms: 1, ..THREE };

/// Two members, one term.
const PAIR: Cluster = Cluster { terms: 1, ..TWO };

const NO_OPS: Cluster = Cluster {
    first_entry: FirstEntry::NoOp,
    ..THREE
};

const READS: Cluster = Cluster {
    reads: Reads::ReadIndex,
    ..NO_OPS
};

const TWO_READ: Cluster = Cluster {
    members: 2,
    ..READS
};

const FOUR_TERMS: Cluster = Cluster { terms: 4, ..THREE };

/// Once faults end, a leader must commit before more than this many timers have fired. The number
/// covers an election, a second election if another log is more up to date, and the heartbeats in
/// between.
const TIMER_FIRINGS_MAX: u32 = 24;

impl Cluster {
    fn raft(self, me: NodeId) -> Raft {
        let members = NodeSet::first(self.members);
        Raft {
            me,
            members,
            spares: self.nodes().difference(members),
            elections: self.elections,
            first_entry: self.first_entry,
            leadership: self.leadership,
            reads: self.reads,
            application: std::marker::PhantomData,
            batch_entries_max: self.batch,
            batch_bytes_max: u32::MAX,
            window_bytes_max: NO_WINDOW,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
            flow: self.flow,
            snapshots: self.snapshots,
            changes: self.changes,
            small_snapshot_bytes: usize::MAX,
            clients_max: self.clients_max,
            pending_max: PENDING_MAX,
        }
    }

    fn nodes(self) -> NodeSet {
        NodeSet::first(self.members + self.spares)
    }

    /// The terms that a node may begin when its election timer fires.
    fn terms_of(self, me: NodeId) -> Terms {
        let is_last = self.nodes().iter().last() == Some(me);
        Terms(match self.candidates {
            Candidates::Anyone => 1..=self.terms,
            Candidates::InTurn => me.0 + 1..=self.terms.min(me.0 + 1),
            Candidates::FirstAndLast if me.0 == 0 => 1..=1,
            Candidates::FirstAndLast if is_last => 1..=self.terms,
            // This range allows no election, because the next term is never 0.
            Candidates::FirstAndLast => 0..=0,
        })
    }

    fn machines(self, make: Make<'_, Raft>) -> Vec<Member> {
        let nodes = self.nodes().iter();
        nodes
            .map(|me| make(self.raft(me)).within(self.terms_of(me)))
            .collect()
    }
}

/// The terms that a node may begin when its election timer fires. A transfer of the leadership may
/// begin a later term. Terms are still bounded, because a model has only a finite number of
/// transfer requests.
#[derive(Debug)]
struct Terms(RangeInclusive<u64>);

impl Bound<Raft> for Terms {
    fn describe(&self) -> String {
        match (*self.0.start(), *self.0.end()) {
            (first, last) if last == 0 || last < first => "no election timer fires".to_owned(),
            (1, last) => format!("no election timer begins a term after {last}"),
            (first, last) if first == last => format!("an election timer begins only term {last}"),
            (first, last) => format!("an election timer begins only the terms {first} to {last}"),
        }
    }

    fn is_beyond(&self, state: &State<Raft>, timer: &Timer) -> bool {
        *timer == Timer::Election && !self.0.contains(&(state.durable.term.0 + 1))
    }
}

/// Translates a script into the requests of a client.
fn calls(client: u64, script: Script) -> Vec<Call> {
    let mut request_id = RequestId::new(client, 0);
    let mut number = 0;
    let mut attempt = 0;
    let mut calls: Vec<Call> = Vec::new();
    for &op in script {
        match op {
            Since(since) => {
                request_id.since = since;
                continue;
            }
            ReuseRequestId => {
                request_id.serial -= 1;
                continue;
            }
            Retry => attempt += 1,
            Put(_) | Get | Increment => {
                request_id.serial += 1;
                number += 1;
                attempt = 0;
            }
        }
        let call_id = call_id(client, number, attempt);
        let key = "x".to_owned();
        let operation = match (op, calls.last()) {
            (Get, _) => {
                calls.push(Call::Read { call_id, key });
                continue;
            }
            (Retry, Some(Call::Command { operation, .. })) => operation.clone(),
            (Increment, _) => Operation::Increment { key, by: 1 },
            (Put(value), _) => Operation::Put {
                key,
                value: value.into(),
            },
            (Retry, _) => unreachable!("a retry follows a command"),
            (Since(_) | ReuseRequestId, _) => unreachable!("{op:?} makes no call"),
        };
        calls.push(Call::Command {
            call_id,
            request_id,
            operation,
        });
    }
    calls
}

/// A random command or read. Each is the first request of a session of its own.
fn any_call(draw: &mut Draw, cluster: Cluster) -> Call {
    let client = NEW_CLIENT + draw.id;
    let call_id = call_id(client, 1, 0);
    let operation = crate::common::kv::any_operation(draw);
    if operation.is_read() && cluster.reads == Reads::ReadIndex {
        let key = operation.key().clone();
        return Call::Read { call_id, key };
    }
    Call::Command {
        call_id,
        request_id: RequestId::new(client, 1),
        operation,
    }
}

/// A model with the properties of Figure 3 of the Raft paper. `make` wraps each correct machine in
/// a `Variant`, with or without a seeded bug. Its only faults are network faults and the crashes
/// that `cluster` allows.
fn model<G: Ghost<Member> + AsRef<History> + Default>(
    name: &str,
    cluster: Cluster,
    clients: &[Script],
    make: Make<'_, Raft>,
) -> Model<G> {
    let first = NodeSet::first(cluster.members);
    let mut operations = clients.iter().copied().flatten();
    let has_sessions = operations
        .any(|operation| matches!(operation, Retry | ReuseRequestId | Since(_) | Increment));
    let draw = if has_sessions {
        state_view::of_member_with_sessions
    } else {
        state_view::of_member
    };
    let mut model = ClusterModel::new(name, cluster.machines(make), G::default())
        .state_view(move |node| draw(node.durable, node.volatile));
    // Random requests would outrun the few entries that a leader keeps while it sends a snapshot.
    if !matches!(cluster.snapshots, Snapshots::Every { .. }) {
        model = model.random_calls(move |draw| any_call(draw, cluster));
    }
    let model = if cluster.changes == MemberChanges::Never {
        recovering(
            model.refines(refinement::<Raft>(Voters::Fixed)),
            cluster.first_entry == FirstEntry::NoOp,
            properties::a_leader_committed,
            is_new_reply,
        )
    } else {
        model.refines(refinement::<Raft>(Voters::Changing))
    };
    let clients = (0..).zip(clients);
    let model = clients
        .fold(model, |model, (id, script)| model.client(calls(id, script)))
        .crashes(cluster.nodes(), cluster.crashes);
    properties::with_safety(model, first)
        .sometimes(TWO_LEADERS, properties::two_leaders)
        .sometimes(observed(COMMITTED), |seen| {
            !seen.ghost.as_ref().committed.is_empty()
        })
        .sometimes(observed(OVERWRITTEN), |seen| {
            seen.ghost.as_ref().has_overwritten()
        })
        .sometimes(observed(INDIRECTLY), |seen| {
            seen.ghost.as_ref().has_committed_indirectly()
        })
}

/// A model whose clients wait for replies.
fn serving(
    name: &str,
    cluster: Cluster,
    clients: &[Script],
    make: Make<'_, Raft>,
) -> Model<ClientHistory> {
    let model = model::<ClientHistory>(name, cluster, clients, make)
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.calls.is_linearizable()
        });
    if cluster.reads == Reads::ReadIndex && cluster.changes == MemberChanges::Never {
        model.refines(refinement::<Raft>(Voters::Fixed).and(reads::refinement()))
    } else {
        model
    }
}

fn drop_obsolete<G: Ghost<Member>>(model: Model<G>, cluster: Cluster) -> Model<G> {
    fn view(node: &NodeState<Member>) -> View<'_, KeyValues> {
        (node.durable(), node.up().map(|state| &state.volatile))
    }
    let rules = Rules::new(&cluster.raft(NodeId(0)), cluster.crashes);
    model.drop_obsolete(
        move |sent, from| rules.obsolete_at_sender(sent.message, sent.to, view(from)),
        move |sent, to| rules.obsolete_at_receiver(sent.message, sent.from, view(to)),
    )
}

/// Adds all reductions to a model: obsolete messages are dropped, and the members are symmetric.
fn reduced<G: Ghost<Member>>(model: Model<G>, cluster: Cluster) -> Model<G> {
    drop_obsolete(model, cluster).symmetric(NodeSet::first(cluster.members))
}

fn correct(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    reduced(model(name, cluster, clients, &Variant::correct), cluster)
}

fn correct_serving(name: &str, cluster: Cluster, clients: &[Script]) -> Model<ClientHistory> {
    reduced(serving(name, cluster, clients, &Variant::correct), cluster)
}

/// Adds [`A_LEADER_COMMITS`] for a fixed membership. The cluster must recover even with a minority
/// down, and must then serve a new command.
///
/// The fair suffix loses the messages in flight. If `delivers` is set, a fair suffix that
/// delivers those messages is checked as well; this is too slow for large models.
fn recovering<M: Machine<Call = Call>, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    delivers: bool,
    has_converged: fn(&Snapshot<'_, M, G>) -> bool,
    is_reply: fn(&M::Event) -> bool,
) -> ClusterModel<M, G> {
    let all = NodeSet::first(model.len());
    model.recovers_with(
        A_LEADER_COMMITS,
        TIMER_FIRINGS_MAX,
        has_converged,
        |suffix| {
            let suffix = if delivers {
                suffix
            } else {
                suffix.without_messages()
            };
            suffix
                .without_history()
                .without_calls()
                .despite_if_any(all.len() - all.majority(), all)
                .then_serves(all, calls(NEW_CLIENT, &[Put("Z")]).remove(0), is_reply)
        },
    )
}

/// The id of the client that makes a new request once faults have ended, to show that the cluster
/// still serves.
const NEW_CLIENT: u64 = 9;

fn is_new_reply(event: &Event) -> bool {
    matches!(event, Event::Replied { call_id: id, .. } if *id == call_id(NEW_CLIENT, 1, 0))
}

/// Raft, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: [
            core_models(),
            option_models(),
            deployed::models(),
            request_ids::models(),
            pipelining::models(),
            snapshots::models(),
            transfer::models(),
            members::models(),
            write_behind::models(),
            healthy_leader::models(),
            leases::models(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        bugs: [
            bugs::checks(),
            byzantine::bugs(),
            stale_acknowledgement::bugs(),
            request_ids::bugs(),
            pipelining::bugs(),
            snapshots::bugs(),
            transfer::bugs(),
            members::bugs(),
            write_behind::bugs(),
            healthy_leader::bugs(),
            leases::bugs(),
            deployed::bugs(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        soundness_checks: [
            soundness_checks(),
            pipelining::soundness_checks(),
            snapshots::soundness_checks(),
            transfer::soundness_checks(),
            members::soundness_checks(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        ..Suite::named(
            "raft",
            "Raft: a replicated log, and the key-value store that it makes",
        )
    }
    .narrated(include_str!("narrations.md"))
}

/// Models with only elections and replication. Their sizes are those that published models of Raft
/// use, so that results can be compared.
fn core_models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(
                "one-by-one",
                Cluster { batch: 1, ..THREE },
                &[&[Put("A"), Put("B"), Put("C")]],
            )
            .describe("three members, two terms; three commands, one entry per message")
        }),
        Check::holds_by_subsumption(|| {
            correct(
                "three-terms",
                Cluster { terms: 3, ..THREE },
                &[&[Put("A"), Put("B"), Put("C")]],
            )
            .describe("three members, three terms; three commands, one for each leader")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let cluster = Cluster {
                crashes: 2,
                ..THREE
            };
            crashing_a_majority(correct("two-crashes", cluster, &[&[Put("A"), Put("B")]]))
                .describe("three members, two terms, two crashes of any; two commands")
        })
        .deep(),
        Check::holds(|| {
            let isolations = NodeSet::first(3).iter().map(Partition::Isolate).collect();
            let model = correct("partition", THREE, &[&[Put("A")]]).partitions(isolations, 1);
            replacing_a_cut_off_leader(model)
                .describe("three members, two terms; any one is cut off for a while; one command")
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        }),
        Check::holds(|| {
            let cluster = Cluster {
                crashes: 1,
                ..THREE
            };
            let model = correct("crash", cluster, &[&[Put("A")]]);
            replacing_a_crashed_leader(restarting_a_leader(model))
                .describe("three members, two terms, one crash of any; one command")
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        }),
        Check::holds_by_subsumption(|| {
            let model: Model = model(
                "figure-8",
                FOUR_TERMS,
                &[&[Put("A"), Put("B"), Put("C")]],
                &Variant::correct,
            );
            drop_obsolete(model, FOUR_TERMS)
                .begins_after(DIVERGED, &FIGURE_8)
                .describe(
                    "three members, four terms, from the beginning of Figure 8; three commands",
                )
        }),
        Check::holds_by_subsumption(|| {
            let cluster = Cluster {
                members: 5,
                ..THREE
            };
            correct("five-members", cluster, &[&[Put("A")]])
                .describe("five members, two terms; one command")
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        })
        .deep(),
    ]
}

/// The description of [`FIGURE_8`] for the checker's report.
const DIVERGED: &str =
    "n0 and n1 lead the terms 1 and 2, and each appends an entry that nobody else has";

/// A prefix (scripted steps after which the search begins): the first half of Figure 8 of the
/// paper, with three members. Node 0 leads, and appends an entry that no other node has. Node 1
/// leads the next term, and appends a different entry. Then node 0 learns of the later term.
const FIGURE_8: [PrefixStep<Message, Timer>; 9] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    client_calls(0, N0),
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::Vote { .. })),
    client_calls(0, N1),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
];

/// The steps in which node 1 elects node 0, and node 0 commits its no-op.
const FIRST_COMMIT: [PrefixStep<Message, Timer>; 5] = [
    FIGURE_8[0],
    FIGURE_8[1],
    FIGURE_8[2],
    deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
    deliver(N1, N0, pattern!(Message::Appended { .. })),
];

/// A model with two reads at a leader, which may be deposed between them while acknowledgements for
/// the first read are still in flight.
fn reading_twice(name: &str, make: Make<'_, Raft>) -> Model<ClientHistory> {
    let cluster = Cluster {
        candidates: Candidates::InTurn,
        ..READS
    };
    serving(name, cluster, &[], make)
        .client_at(NodeSet::first(1), calls(0, &[Get, Get]))
        .client_at(NodeSet::from_iter([NodeId(1)]), calls(1, &[Put("A")]))
        .begins_after(
            "n1 elects n0, and the two commit its first entry",
            &FIRST_COMMIT,
        )
}

/// A model with [`FAIR_RUNS`]. No protocol can guarantee that elections end on every fair run
/// (Fischer, Lynch and Paterson, 1985), so the model begins with the leader of the last term, which
/// does not crash.
fn fair_runs(name: &str, make: Make<'_, Raft>) -> Model {
    model(
        name,
        Cluster { batch: 1, ..THREE },
        &[&[Put("A"), Put("B"), Put("C")]],
        make,
    )
    .crashes(NodeSet::from_iter([0, 2].map(NodeId)), 1)
    .begins_after(DIVERGED, &FIGURE_8)
    .eventually(FAIR_RUNS, properties::a_leader_committed)
}

/// Models that each enable one more option.
fn option_models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let cluster = Cluster { terms: 3, ..NO_OPS };
            correct("no-ops", cluster, &[])
                .describe("three members, three terms, each begun with a no-op")
        }),
        Check::holds(|| {
            let cluster = Cluster {
                members: 2,
                elections: Elections::PreVote,
                ..NO_OPS
            };
            correct("pre-vote", cluster, &[])
                .describe("two members, two terms, elections with pre-votes")
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
        }),
        Check::holds_by_subsumption(|| {
            let cluster = Cluster {
                elections: Elections::PreVote,
                ..NO_OPS
            };
            correct("pre-vote-three", cluster, &[])
                .describe("three members, two terms begun with no-ops, elections with pre-votes")
        }),
        Check::holds(|| {
            correct_serving("sessions", THREE, &[&[Increment, Retry]])
                .describe("three members, two terms; a client sends an increment twice")
        }),
        Check::holds(|| {
            let cluster = Cluster {
                first_entry: FirstEntry::Client,
                ..READS
            };
            correct_serving("reads", cluster, &[&[Put("A"), Get]])
                .describe("three members, two terms; a client puts, and reads by ReadIndex")
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        })
        .for_playground(),
        Check::holds_by_subsumption(|| {
            let model = reading_twice("reads-at-a-deposed-leader", &Variant::correct);
            drop_obsolete(reading_at_a_deposed_leader(model), READS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
                .describe(
                    "three members; a client reads twice at the first leader, another puts at the \
                     second",
                )
        }),
        Check::holds(|| {
            fair_runs("fair-runs", &Variant::correct)
                .except(TWO_LEADERS)
                .except(INDIRECTLY)
                // `never` exempts a kind of step from the check that each kind changes some state.
                .never(kind!(fire Timer::Election))
                .never(kind!(deliver Message::RequestVote))
                .never(kind!(deliver Message::Vote))
                .describe(
                    "three members with divergent logs, in the last term; one more command, and a \
                     follower crashes",
                )
        }),
    ]
}

fn obsolete(name: &'static str, cluster: Cluster, clients: &'static [Script]) -> SoundnessCheck {
    SoundnessCheck::obsolete(name, move || correct(name, cluster, clients))
}

fn symmetric(name: &'static str, cluster: Cluster, clients: &'static [Script]) -> SoundnessCheck {
    SoundnessCheck::symmetric(name, move || correct(name, cluster, clients))
}

/// Checks that the reductions (dropping obsolete messages, and symmetry) are sound. There is one
/// small model for each option that the reductions depend on.
fn soundness_checks() -> Vec<SoundnessCheck> {
    let crash = Cluster { crashes: 1, ..TWO };
    let pre_vote = Cluster {
        elections: Elections::PreVote,
        ..TWO
    };
    let check_quorum = Cluster {
        leadership: Leadership::CheckQuorum,
        ..TWO
    };
    let both = Cluster {
        leadership: Leadership::CheckQuorum,
        ..pre_vote
    };
    let one_term = |cluster| Cluster {
        terms: 1,
        ..cluster
    };
    vec![
        obsolete("obsolete", TWO, &[&[Put("A")]]),
        obsolete("obsolete with three members", ONE_TERM, &[]),
        obsolete("obsolete with a crash", crash, &[]),
        obsolete(
            "obsolete with pre-votes",
            one_term(pre_vote),
            &[&[Put("A")]],
        ),
        obsolete(
            "obsolete with quorum checks",
            one_term(check_quorum),
            &[&[Put("A")]],
        ),
        // A follower that has moved to a later term answers even an entry that it already has.
        obsolete(
            "obsolete with quorum checks and two terms",
            check_quorum,
            &[],
        ),
        SoundnessCheck::obsolete("obsolete with reads", move || {
            correct_serving("", one_term(TWO_READ), &[&[Get]])
        }),
        // A crash loses the commit index, so messages that advance the commit index are not
        // obsolete. This model drops them anyway, and its soundness check must fail.
        SoundnessCheck::obsolete("obsolete despite a crash", move || {
            let model: Model = model("", one_term(crash), &[&[Put("A")]], &Variant::correct);
            drop_obsolete(model, PAIR)
        })
        .refuted(),
        symmetric("symmetric", ONE_TERM, &[&[Put("A")]]),
        symmetric("symmetric with two terms", THREE, &[]),
        symmetric("symmetric with a crash", crash, &[&[Put("A")]]),
        symmetric(
            "symmetric with pre-votes and quorum checks",
            both,
            &[&[Put("A")]],
        ),
        SoundnessCheck::symmetric("symmetric with reads", || {
            correct_serving("", TWO_READ, &[&[Put("A"), Get]])
        }),
    ]
}
