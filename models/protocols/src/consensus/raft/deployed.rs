//! Raft as `quorate serve` runs it: a [`Server`] from [`Server::new`], with smaller sizes. These
//! are the *deployed settings*.
//!
//! Pre-votes, quorum checks, no-ops, pipelining, snapshots, membership changes, forwarding of
//! client requests to the leader, and sending entries before they are on the leader's disk are on
//! in every model here. An exhaustive search of all these features at once is too large, so a
//! model withholds some inputs, and the checker's report names them. `feature_combinations.rs`
//! builds models for every pair of [`Feature`]s, and `models.rs`, `forwarding.rs` and
//! `pipelines.rs` have those for what those models cannot reach.
//!
//! Liveness is checked by a *fair suffix*: one fair run without further faults, which the checker
//! starts from every reachable state. The bounds of a model do not apply in a fair suffix.

mod bounds;
mod bugs;
mod feature_combinations;
mod features;
mod forwarding;
mod handover;
mod history;
mod invalid_messages;
mod liveness;
mod models;
mod partitions;
mod pipelines;
mod prefixes;
mod promotion;
mod properties;
mod refused_requests;
mod slow_networks;
mod transition_kinds;

use quorate_checker::clocks::{Timed, TimedEvent};
use quorate_checker::prefix::N0;
use quorate_checker::tooling::DynModel;
use quorate_protocols::consensus::raft::MemberChange::Remove;
use quorate_protocols::consensus::raft::server::{Call, Server, Timer};
use quorate_protocols::consensus::raft::{self, Log, Reads, Volatile};

use super::abstraction::{commands, reads};
use super::clients::{NEW_CLIENT, Op, each_script, first_put, is_new_reply};
use super::leases::{self, HasTimers, LeaseHistory, Timeouts};
use super::model::{COMMITTED, settings};
use super::properties::{
    A_LEADER_COMMITS, HasHistory, HasRaft, SECOND_MAJORITY, STORES, is_unviolated, lacks_quorum,
    linearizable, no_second_majority, stores, up, with_safety,
};
use super::state_view::of_server;
use crate::common::prelude::*;
use bounds::{ServerBounds, small_server};
pub use feature_combinations::{DURING_CHANGE, REELECTED};
pub use features::Feature;
use features::{HasReads, triggering};
use history::{ANSWERS, ServerHistory};
use properties::HasServer;
pub(super) use properties::message_fits;

const READ: &str = "a read returns";

/// The beginning of a model's description.
const DEPLOYED: &str = "deployed settings";

/// The usual time within which a cluster must make progress once faults end. The limit is below the
/// three seconds after which a member abandons a client request, so abandoning does not count as
/// progress. Only a removed member may have to wait that long.
const SOON: Duration = Duration::from_secs(2);

type Member = Variant<Server>;
type Model = ClusterModel<Member, ServerHistory>;
type TimedModel = ClusterModel<Timed<Member, Timeouts>, LeaseHistory>;

pub(super) fn add_models(suite: &mut Suite) {
    feature_combinations::add(suite);
    models::add(suite);
    forwarding::add_models(suite);
    pipelines::add_models(suite);
}

pub(super) fn add_bugs(suite: &mut Suite) {
    bugs::add(suite);
    forwarding::add_bugs(suite);
    pipelines::add_bugs(suite);
}

impl HasRaft for Member {
    fn raft(volatile: &Self::Volatile) -> &Volatile {
        &volatile.raft
    }

    fn unwritten(volatile: &Self::Volatile) -> Option<&Log> {
        volatile.unwritten.as_ref()
    }
}

impl HasTimers for Member {
    fn raft_timer(timer: &Timer) -> Option<raft::Timer> {
        match timer {
            Timer::Raft(timer) => Some(*timer),
            Timer::Resend(_)
            | Timer::LongResend(..)
            | Timer::GiveUp(_)
            | Timer::Write
            | Timer::Poll
            | Timer::Pause
            | Timer::Stop => None,
        }
    }
}

/// A model with the properties that all models with the deployed settings have.
fn model(bounds: &ServerBounds) -> Model {
    let model = with_properties(
        bounds,
        ServerHistory::default(),
        |member| member,
        is_new_reply,
    )
    .state_view(|node| of_server(node.durable, node.volatile))
    .refines(commands::refinement::<Server>())
    .always(observed(ANSWERS), is_unviolated(ANSWERS));
    linearizable(model, |history| &history.clients)
}

/// As [`model`], but the nodes have the clocks that leases rely on. See [`leases`].
fn timed_model(bounds: &ServerBounds) -> TimedModel {
    let with_clock = |machine: Member| {
        let campaigns = bounds.limits.campaigns_again(machine.machine().raft.me);
        let timing = Timeouts { campaigns };
        Timed { machine, timing }
    };
    let is_reply = |event: &_| matches!(event, TimedEvent::Event(event) if is_new_reply(event));
    let history = LeaseHistory::new(leases::DRIFT);
    let model = with_properties(bounds, history, with_clock, is_reply)
        .state_view(|node| of_server(node.durable, node.volatile.map(|timed| &timed.volatile)))
        .refines(commands::refinement::<Server>());
    linearizable(leases::with_leases(model), |history| &history.clients)
}

/// `wrap` makes the machine of a node of its member.
fn with_properties<M, G>(
    bounds: &ServerBounds,
    history: G,
    wrap: impl Fn(Member) -> M,
    is_reply: fn(&M::Event) -> bool,
) -> ClusterModel<M, G>
where
    M: HasServer + Machine<Call = Call>,
    G: HasHistory<M> + HasReads,
{
    let (all, limits) = (bounds.all(), bounds.limits);
    let server = bounds.configured(small_server(bounds, N0));
    let (first, clients_max) = (server.raft.members, server.raft.clients_max);
    let is_removal = |op: &&Op| matches!(op, Op::Change(Remove(_)));
    let keeps_three_voters = first.len() >= 3 + bounds.requests().filter(is_removal).count();

    let member = |me| bounds.variant(small_server(bounds, me));
    let bounded = |me| wrap(limits.applied_to(member(me), all.len()));
    let model = bounds
        .model(history, bounded, each_script())
        .fair_suffix_machines(all.iter().map(member).map(&wrap).collect());
    let model = triggering(limits.withholding(&server, model), &server, limits.features);
    with_safety(model, first)
        .always(STORES, move |state| stores(state, clients_max))
        .always(of_nodes(SECOND_MAJORITY), no_second_majority)
        .always(properties::SNAPSHOTS, move |state| {
            properties::snapshots_match_the_log(state, first, clients_max)
        })
        .always(of_nodes(properties::BOUNDED), move |nodes| {
            up(nodes).try_for_each(|(id, state)| properties::is_bounded(&server, id, state))
        })
        .sometimes(observed(COMMITTED), |seen| {
            !seen.ghost.as_ref().committed.is_empty()
        })
        .recovers_with(
            A_LEADER_COMMITS,
            SOON,
            |state| properties::is_at_rest(state) || lacks_quorum(state),
            |suffix| {
                let suffix = suffix
                    .without_history()
                    .without_calls()
                    .without_messages()
                    .despite(1, all);
                // With only two voters, the node that stays down in the fair suffix may leave no
                // quorum to serve a client request.
                if keeps_three_voters {
                    suffix.then_serves(all, first_put(NEW_CLIENT), is_reply)
                } else {
                    suffix
                }
            },
        )
}

/// The first member of a model with clocks. A test compares its settings with those of
/// `quorate serve`.
pub fn timed_server(model: &DynModel) -> Option<&Server> {
    let timed = model.first_machine::<Timed<Member, Timeouts>>()?;
    Some(timed.machine.machine())
}

/// Declares the kinds of steps that never change the state in a model, which exempts them from the
/// coverage check.
fn without<M: Machine, G: Ghost<M>>(
    kinds: &[TransitionKind],
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    kinds.iter().copied().fold(model, ClusterModel::never)
}

/// Adds the `sometimes` property that a read returns, which shows that the model exercises reads.
/// Without leases, the reads must also refine their specification until the voters change.
fn reading(model: Model) -> Model {
    let model = model.sometimes(observed(READ), |seen| seen.ghost.clients.calls.has_read());
    if settings(&model).raft.reads == Reads::ReadIndex {
        model.refines(commands::refinement::<Server>().and(reads::refinement()))
    } else {
        model
    }
}
