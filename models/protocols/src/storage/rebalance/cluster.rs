//! The machines of a row, their limits, and the model that has the properties of every ring change.
//!
//! The rings follow from the scripts: the first one has all members but the node that joins.

use quorate_checker::bounds::Bound;
use quorate_protocols::storage::database::{Conflicts, Database, Level};
use quorate_protocols::storage::rebalance::client::Request;
use quorate_protocols::storage::rebalance::{
    Call, Durable, Event, Log, Message, Proposal, Rebalance, Stage, Step, Timeouts, Timer, View,
    Volatile, WriteQuorum,
};
use quorate_protocols::values::ring::{Member, Rack, Ring};

use super::{
    ENDS, History, IN_ORDER, Model, ROUNDS, call_at, is_quiescent, new_call, ring_change, stage_on,
    state_view,
};
use crate::common::prelude::*;
use crate::common::properties::CALLS_RETURN;
use crate::storage::database::KEY;
use crate::storage::database::cluster::{self as database, is_served, retries_bound};
use crate::storage::database::properties::SERVED;

/// The id of the first client request that proposes a change.
pub(super) const FIRST_CHANGE: u64 = 1_000;
/// A `sometimes` property: all nodes know that the last change has ended.
pub(super) const OVER: &str = "all know that the last change is over";

pub(super) type RingBounds = Bounds<Rebalance, Request, Limits>;

#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The replication factor. One node more than this is or becomes a member.
    factor: u32,
    /// The nodes that clients call, unless they have their own.
    contacts: NodeSet,
    /// The ballots of the log that a contact may begin in each stage. Other nodes may begin one.
    ballots: Option<u64>,
    /// See [`ReadyIsLost`].
    is_ready_lost: bool,
    /// A node that never starts.
    dead: Option<NodeId>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            factor: 3,
            contacts: NodeSet::first(2),
            ballots: None,
            is_ready_lost: false,
            dead: None,
        }
    }
}

pub(super) fn factor(factor: u32) -> impl FnOnce(&mut Limits) {
    move |limits| limits.factor = factor
}

pub(super) fn calls_at(contact: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.contacts = NodeId(contact).into()
}

pub(super) fn ballots(count: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.ballots = Some(count)
}

pub(super) fn ready_is_lost(limits: &mut Limits) {
    limits.is_ready_lost = true;
}

pub(super) fn dead(node: NodeId) -> impl FnOnce(&mut Limits) {
    move |limits| limits.dead = Some(node)
}

/// By default the last node keeps the log, and is no member.
pub(super) fn log(log: Log) -> impl Fn(&mut Rebalance) {
    move |machine| machine.log = log
}

/// By default a client request fails at its first timeout.
pub(super) fn retrying(machine: &mut Rebalance) {
    machine.database.retries_max = None;
}

/// A write at QUORUM.
pub(super) fn put() -> Request {
    let (key, value) = (KEY.into(), "0".into());
    Request::Put { key, value }
}

pub(super) fn put_at_one() -> Request {
    let (writes, level) = (vec![(KEY.into(), Some("0".into()))], Level::One);
    Request::Write { writes, level }
}

/// A read at QUORUM or, with agreement, by a transaction.
pub(super) fn get() -> Request {
    Request::Get { key: KEY.into() }
}

/// The change that a request asks for. Each node has one token, and not as many as when deployed.
pub(super) fn proposal(request: &Request) -> Option<Proposal> {
    if let Request::Join { node } = *request {
        let (rack, virtual_nodes) = (Rack(0), 1);
        Some(Proposal::Join {
            node,
            rack,
            virtual_nodes,
        })
    } else if let Request::Leave { node } = *request {
        Some(Proposal::Leave { node })
    } else {
        None
    }
}

/// All nodes that are or become members.
fn members(bounds: &RingBounds) -> NodeSet {
    NodeSet::first(bounds.limits.factor as usize + 1)
}

fn first_ring(bounds: &RingBounds) -> Ring {
    let joins = |node| bounds.requests().any(|one| *one == Request::Join { node });
    let first = members(bounds).iter().filter(|node| !joins(*node));
    let member = |node| (node, Member::new(node, Rack(0), 1));
    Ring::new(bounds.limits.factor, first.map(member)).expect("a ring")
}

/// The view after all changes.
pub(super) fn last_view(bounds: &RingBounds) -> View {
    let proposals = bounds.requests().filter_map(proposal);
    let after = |ring, proposal: Proposal| proposal.after(&ring).expect("a ring");
    View::Settled(proposals.fold(first_ring(bounds), after))
}

/// The machine of a node, within the limits.
fn variant(bounds: &RingBounds, me: NodeId) -> Variant<Rebalance> {
    let (limits, first) = (&bounds.limits, first_ring(bounds));
    let mut variant = bounds.variant(Rebalance {
        log: Log::Node(NodeId(bounds.nodes as u64 - 1)),
        nodes: bounds.all(),
        racks: vec![bounds.all()],
        write_quorum: WriteQuorum::BothRings,
        missed_polls_max: None,
        database: Database {
            retries_max: Some(0),
            ..database::machine(me, first.clone().into())
        },
        first,
        timeouts: Timeouts::DEFAULT,
    });
    if limits.is_ready_lost {
        variant = variant.within(ReadyIsLost);
    }
    if limits.dead == Some(me) {
        variant = variant.bounded("the node never starts, not even once faults end", Dead);
    }
    match limits.ballots {
        Some(count) if limits.contacts.contains(me) => variant.within(Ballots(count)),
        Some(_) => variant.within(Ballots(1)),
        None => variant,
    }
}

/// The model of a row. `calls` is the history of the client requests to the database. A second
/// change needs a client of its own, since it may be refused until the first one has ended.
pub(super) fn changing<G: Ghost<Variant<Database>>>(bounds: &RingBounds, calls: G) -> Model<G> {
    let first = variant(bounds, NodeId(0)).machine().clone();
    let conflicts = first.database.conflicts;
    let now = if conflicts == Conflicts::Agreement {
        10
    } else {
        0
    };
    let (mut ids, mut changes) = (0.., FIRST_CHANGE..);
    let mut call = |request: &Request| match proposal(request) {
        Some(proposal) => changes
            .next()
            .map(|call_id| Call::Change { call_id, proposal }),
        None => ids
            .next()
            .map(|id| call_at(&first, id, now, request.clone())),
    };
    let script = |_, script: &[Request]| script.iter().filter_map(&mut call).collect();
    let may_abort = bounds.requests().filter_map(proposal).count() > 1;
    let history = History::new(bounds.nodes, may_abort, calls);
    let mut model = bounds
        .model(history, |me| variant(bounds, me), script)
        .state_view(state_view::of_keys([KEY.into()].into()))
        .refines(ring_change::refinement(vec![KEY.into()]))
        .contacts(bounds.limits.contacts)
        // A poll asks for messages that may arrive anyway, and hands over the keys that a node has
        // lost. Most models leave that until faults end.
        .fires_only_in_fair_suffix("polls", |timer| *timer == Timer::Poll);
    if let Some(retries) = first.database.retries_max {
        model = model.bounded_by(&retries_bound(retries));
    }
    let members = members(bounds);
    let may_fail = match first.log {
        Log::Node(log) => members.difference(log.into()),
        Log::Members => members,
    };
    let first_replicas = View::Settled(first.first).readers(KEY);
    let last = last_view(bounds).stage();
    model
        .always(observed(IN_ORDER), |seen| {
            !seen.ghost.violations.of(IN_ORDER)
        })
        .recovers(ENDS, ROUNDS, move |state| {
            // The proposal may have been lost, so any settled ring will do.
            is_settled(state) && only_replicas_have_it(state, first_replicas)
        })
        .recovers(of_clients(CALLS_RETURN), ROUNDS, nobody_waits)
        .recovers_with(SERVED, ROUNDS, is_quiescent, |suffix| {
            suffix
                .without_history()
                .without_calls()
                .without_messages()
                .despite_if_any((bounds.limits.factor as usize - 1) / 2, may_fail)
                .then_serves(
                    members,
                    Call::Database(new_call(conflicts)),
                    |event| matches!(event, Event::Database(event) if is_served(event)),
                )
        })
        .sometimes(OVER, move |state| stages(state).all(|stage| stage == last))
}

pub(super) fn stages<G: Ghost<Variant<Database>>>(
    snapshot: &super::State<'_, G>,
) -> impl Iterator<Item = Stage> {
    snapshot
        .durable_states()
        .map(|(_, durable)| stage_on(durable))
}

/// True if all nodes know the same settled ring.
fn is_settled<G: Ghost<Variant<Database>>>(snapshot: &super::State<'_, G>) -> bool {
    let mut stages = stages(snapshot);
    let first = stages.next();
    first.is_some_and(|first| first.step == Step::Settled && stages.all(|stage| stage == first))
}

/// True if every node that stores the key is a replica of it in that node's own view.
fn only_replicas_have_it<G: Ghost<Variant<Database>>>(
    snapshot: &super::State<'_, G>,
    first_replicas: NodeSet,
) -> bool {
    snapshot.durable_states().all(|(node, durable)| {
        let replicas = durable
            .view
            .as_ref()
            .map_or(first_replicas, |view| view.readers(KEY));
        replicas.contains(node) || durable.database.table.cells.is_empty()
    })
}

/// A bound on the ballot numbers that a timer may begin.
#[derive(Debug)]
struct Ballots(u64);

impl Bound<Rebalance> for Ballots {
    fn describe(&self) -> String {
        format!(
            "no timer begins a ballot of the log beyond number {}",
            self.0
        )
    }

    fn is_beyond(&self, state: &State<Rebalance>, timer: &Timer) -> bool {
        let promised = state.durable.vote.promised;
        *timer == Timer::Ballot && promised.is_some_and(|(number, _)| self.0 <= number)
    }
}

/// A bound that loses all `Ready` messages, so that the steps which wait for them happen only after
/// faults end, when liveness is checked.
#[derive(Debug)]
struct ReadyIsLost;

impl Bound<Rebalance> for ReadyIsLost {
    fn describe(&self) -> String {
        "reports that a node is ready are lost, so no new ring is settled".to_owned()
    }

    fn is_beyond(&self, _: &State<Rebalance>, _: &Timer) -> bool {
        false
    }

    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        matches!(message, Message::Ready { .. })
    }
}

/// A node that never starts, not even after faults end.
#[derive(Debug)]
struct Dead;

impl Mutation<Rebalance> for Dead {
    fn boot(
        &self,
        _: &dyn Fn(&mut Durable, &mut Outbox<Rebalance>) -> Volatile,
        _: &mut Durable,
        _: &mut Outbox<Rebalance>,
    ) -> Volatile {
        Volatile::default()
    }

    fn modify_input(
        &self,
        _: &Rebalance,
        _: &mut State<Rebalance>,
        _: Input<Rebalance>,
        _: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        None
    }
}
