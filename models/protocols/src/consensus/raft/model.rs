//! Makes a model, with its properties and its reductions, of the bounds of a row.

use quorate_protocols::consensus::raft::obsolete::{Rules, View};
use quorate_protocols::consensus::raft::{
    Call, FirstEntry, KeyValues, MemberChanges, Raft, Reads, Snapshots,
};

use super::abstraction::{Voters, commands, reads, refinement};
use super::bounds::{RaftBounds, member};
use super::clients::{
    NEW_CLIENT, Op, any_call, each_script, first_put, is_new_reply, operators_from,
};
use super::history::ClientHistory;
use super::properties::{self, A_LEADER_COMMITS, HasHistory};
use super::{Member, Model, state_view};
use crate::common::prelude::*;

pub(super) const TWO_LEADERS: &str = "two leaders of different terms at once";
pub(super) const COMMITTED: &str = "an entry is committed";
pub(super) const OVERWRITTEN: &str = "a leader's entry is overwritten";
pub(super) const INDIRECTLY: &str = "an entry is committed in a later term than its own";

/// Once faults end, a leader must commit before more than this many timers have fired. The number
/// covers an election, a second election if another log is more up to date, and the heartbeats in
/// between.
pub(super) const TIMER_FIRINGS_MAX: u32 = 24;

/// A model with the properties of Figure 3 of the Raft paper. Its clients do not wait for replies.
pub(super) fn model(bounds: &RaftBounds) -> Model {
    with_history(bounds, operators_from(100))
}

/// As [`model`], but the clients wait for replies, which must be linearizable.
pub(super) fn serving(bounds: &RaftBounds) -> Model<ClientHistory> {
    let model = with_history::<ClientHistory>(bounds, each_script());
    let model = properties::linearizable(model, |history| history);
    let raft = settings(&model);
    if raft.reads == Reads::ReadIndex && raft.changes == MemberChanges::Never {
        model.refines(refinement::<Raft>(Voters::Fixed).and(reads::refinement()))
    } else {
        model.refines(commands::refinement::<Raft>())
    }
}

fn with_history<G: HasHistory<Member> + Default>(
    bounds: &RaftBounds,
    calls: impl FnMut(usize, &[Op]) -> Vec<Call>,
) -> Model<G> {
    let has_sessions = bounds.requests().any(|op| {
        matches!(
            op,
            Op::Retry | Op::ReuseRequestId | Op::Since(_) | Op::Increment
        )
    });
    let draw = if has_sessions {
        state_view::of_member_with_sessions
    } else {
        state_view::of_member
    };
    let mut model = bounds
        .model(G::default(), |me| member(bounds, me), calls)
        .state_view(move |node| draw(node.durable, node.volatile));
    let raft = settings(&model);
    // Random requests would outrun the few entries that a leader keeps while it sends a snapshot.
    if raft.snapshots == Snapshots::Never {
        model = model.random_calls(move |draw| any_call(draw, raft.reads));
    }
    let model = if raft.changes == MemberChanges::Never {
        recovering(
            model.refines(refinement::<Raft>(Voters::Fixed)),
            raft.first_entry == FirstEntry::NoOp,
            properties::a_leader_committed,
            is_new_reply,
        )
    } else {
        model.refines(refinement::<Raft>(Voters::Changing))
    };
    properties::with_safety(model, raft.members)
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

/// The settings of the first node.
pub(super) fn settings<M: Machine, G: Ghost<Variant<M>>>(model: &ClusterModel<Variant<M>, G>) -> M {
    let first = model.machines().next().expect("a model has a node");
    first.machine().clone()
}

/// Declares that the model is too small for a leader to deal with an entry of an earlier term.
pub(super) fn without_old_entries<G: Ghost<Member>>(model: Model<G>) -> Model<G> {
    model.except(OVERWRITTEN).except(INDIRECTLY)
}

/// Declares that no run has a second leader.
pub(super) fn with_one_leader<G: Ghost<Member>>(model: Model<G>) -> Model<G> {
    without_old_entries(model).except(TWO_LEADERS)
}

/// Drops the messages that the correct machine would ignore. The rules depend on the settings, and
/// on whether nodes may crash.
pub(super) fn drop_obsolete<G: Ghost<Member>>(model: Model<G>) -> Model<G> {
    fn view(node: &NodeState<Member>) -> View<'_, KeyValues> {
        (node.durable(), node.up().map(|state| &state.volatile))
    }
    let rules = Rules::new(&settings(&model), model.fault_budget().crashes);
    model.drop_obsolete(
        move |sent, from| rules.obsolete_at_sender(sent.message, sent.to, view(from)),
        move |sent, to| rules.obsolete_at_receiver(sent.message, sent.from, view(to)),
    )
}

/// Adds all reductions to a model: obsolete messages are dropped, and the members are symmetric.
pub(super) fn reduced<G: Ghost<Member>>(model: Model<G>) -> Model<G> {
    let members = settings(&model).members;
    drop_obsolete(model).symmetric(members)
}

/// Adds [`A_LEADER_COMMITS`] for a fixed membership. The cluster must recover even with a minority
/// down, and must then serve a new command.
///
/// The fair suffix loses the messages in flight. If `delivers` is set, a fair suffix that
/// delivers those messages is checked as well; this is too slow for large models.
pub(super) fn recovering<M: Machine<Call = Call>, G: Ghost<M>>(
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
                .then_serves(all, first_put(NEW_CLIENT), is_reply)
        },
    )
}
