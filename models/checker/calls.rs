//! Worlds of a [`Protocol`]: call ids, the history of the clients, and the properties of every protocol.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_histories::{
    Event, History, Limits, Operation, OperationId, Report, Verdict, check_function,
};
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, Value};

use crate::action::Cut;
use crate::ghost::Ghost;
use crate::mutant::Variant;
use crate::permutation::Permutation;
use crate::property::Within;
use crate::state::nobody_waits;
use crate::value::AnyValue;
use crate::world::World;

/// Once faults end, each call gets a reply or is given up, unless its node has crashed; one that is refused is made again. See
/// [`World::returns_within`].
pub const RETURNS: &str = "every call returns";
/// No call gets two answers, or one from a node that was not called.
pub const RETURNS_ONCE: &str = "a call returns at most once, at its own node";
/// Some call gets a reply, so [`World::linearizable`] has something to judge. Each call also adds a
/// property of its own: that this call gets a reply in some state.
pub const REPLIES: &str = "some call gets a reply";
/// See [`World::linearizable`].
pub const LINEARIZABLE: &str = "linearizable";
/// See [`World::tolerates`].
pub const TOLERATES: &str = "every call returns though nodes stay down";
/// See [`World::serves_despite`].
pub const SERVES_WHILE_CUT: &str = "serves while a cut lasts";

/// The id of the call of [`World::serves_despite`]. The calls of scripts count from 1.
const NEW_CALL: CallId = 1_000_000;

/// The time in which calls return unless a world says otherwise.
const PATIENCE: Duration = Duration::from_secs(60);

/// The type of [`World::of`].
pub type WorldOf<P> = World<Variant<Member<P>>, Calls<P>>;

/// An operation of a protocol's client.
pub type OperationOf<'a, P> = Operation<'a, <P as Protocol>::Call, <P as Protocol>::Reply>;

/// Checks a history against the function that [`World::linearizable`] was given. Replies are compared in any form, which
/// the second argument makes of them.
pub type Specification<P> = Arc<
    dyn Fn(
            &[Operation<'_, <P as Protocol>::Call, AnyValue>],
            fn(<P as Protocol>::Reply) -> AnyValue,
            Limits,
        ) -> Report
        + Send
        + Sync,
>;

/// The ghost of [`World::of`]: all calls and answers, in their order.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Calls<P: Protocol> {
    history: History<P::Call, Answer<P::Reply>>,
    /// The calls without an answer, by id, each with its node unless that has crashed since.
    open: Vec<(CallId, Option<NodeId>)>,
    has_stray_answer: bool,
}

impl<P: Protocol> Calls<P> {
    /// The calls that were not refused, with their replies so far. A call whose outcome is unknown
    /// stays without a reply: it may take effect at any later time, or never.
    pub fn operations(&self) -> Vec<OperationOf<'_, P>> {
        let all = self.history.operations().into_iter();
        let accepted = all.filter_map(|one| {
            let reply = match one.reply {
                Some(Answer::Refused) => return None,
                Some(Answer::Reply(reply)) => Some(reply),
                Some(Answer::Unknown) | None => None,
            };
            Some(Operation::new(
                one.id,
                (one.called_at, one.call),
                one.returned_at.zip(reply),
            ))
        });
        accepted.collect()
    }
}

impl<P: Protocol> fmt::Debug for Calls<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}

fn operation_id(id: CallId) -> OperationId {
    OperationId(u32::try_from(id.saturating_sub(1)).unwrap_or(u32::MAX))
}

impl<P: Protocol> Ghost<Variant<Member<P>>> for Calls<P> {
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = Some(|calls, id| {
        let mut events = calls.history.events().iter();
        events.any(|event| matches!(event, Event::Returned(of, Answer::Reply(_)) if *of == operation_id(id)))
    });

    fn is_refusal(answer: &Numbered<Answer<P::Reply>>) -> bool {
        answer.1 == Answer::Refused
    }

    fn assign_id(call: &mut Numbered<P::Call>, id: CallId) {
        call.0 = id;
    }

    fn call_id(call: &Numbered<P::Call>) -> Option<CallId> {
        Some(call.0)
    }

    fn finished(answer: &Numbered<Answer<P::Reply>>) -> Option<CallId> {
        Some(answer.0)
    }

    fn on_call(&mut self, _: usize, node: NodeId, Numbered(id, call): &Numbered<P::Call>) {
        let (operation, before) = (operation_id(*id), std::mem::take(&mut self.history));
        // Without an attempt that was refused.
        let others = before
            .events()
            .iter()
            .filter(|event| event.id() != operation);
        for event in others
            .cloned()
            .chain([Event::Called(operation, call.clone())])
        {
            self.history
                .record(event)
                .expect("each call has an id of its own");
        }
        self.open.push((*id, Some(node)));
        self.open.sort_unstable();
    }

    fn on_event(&mut self, node: NodeId, Numbered(id, answer): &Numbered<Answer<P::Reply>>) {
        if let Ok(at) = self.open.binary_search(&(*id, Some(node))) {
            self.open.remove(at);
            let returned = self.history.returned(operation_id(*id), answer.clone());
            returned.expect("an open call has not returned");
        } else {
            // After a crash no client listens.
            self.has_stray_answer |= !self.open.contains(&(*id, None));
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        for (_, called) in &mut self.open {
            called.take_if(|called| *called == node);
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        let mut calls = self.clone();
        for (_, called) in &mut calls.open {
            *called = called.map(|node| permutation.node(node));
        }
        calls
    }
}

impl<P: Protocol> WorldOf<P> {
    /// A world of `count` nodes that run `protocol`, with the properties [`RETURNS`] and
    /// [`RETURNS_ONCE`]. Its network loses, repeats and reorders messages; add clients and other faults.
    pub fn of(name: &str, count: usize, protocol: P) -> Self {
        let members = NodeSet::first(count);
        let member = |id| {
            Variant::correct(Member {
                protocol: protocol.clone(),
                id: NodeId(id),
                members,
            })
        };
        let calls = Calls {
            history: History::default(),
            open: Vec::new(),
            has_stray_answer: false,
        };
        // One node too many is enough to be told so.
        Self::new(name, (0..=64).take(count).map(member).collect(), calls)
            .describe(&format!("{count} nodes of {protocol:?}"))
            .always_observed(RETURNS_ONCE, |world| !world.ghost.has_stray_answer)
            .returns_within(PATIENCE)
    }

    /// Sets the time after the last fault, or the number of timers, by which all clients have finished.
    /// Default: a minute.
    #[must_use]
    pub fn returns_within(self, bound: impl Into<Within>) -> Self {
        self.except(RETURNS)
            .recovers_for_clients(RETURNS, bound, nobody_waits)
    }

    /// Asks that calls return within a minute also while any `count` of these nodes are down for good. A client
    /// whose contacts are all down is down with them.
    #[must_use]
    pub fn tolerates(self, nodes: impl Into<NodeSet>, count: usize) -> Self {
        let nodes = nodes.into();
        let world = self.with(|world| {
            if nodes.is_empty() || count == 0 {
                world.note_mistake("`.tolerates(..)` lets no node fail: name at least one".into());
            }
        });
        world.recovers_with(
            TOLERATES,
            PATIENCE,
            |world| nobody_waits(world.clients),
            |recovery| {
                recovery
                    .despite(count, nodes)
                    .without_history()
                    .without_messages()
            },
        )
    }

    /// Asks that the protocol serves while any one of these `cuts` lasts, such as those of
    /// [`Cut::partial`]. From every reachable state, the cut begins, and the nodes get the time
    /// `to_settle`. Then a new client makes this `call` at each node that is still
    /// [connected to a majority](Cut::with_majority), and one of them must reply within a minute.
    /// A refusal is no reply, nor is giving up.
    ///
    /// [`World::tolerates_cuts`] asks for other goals, such as a leader that stays the same.
    #[must_use]
    pub fn serves_despite(self, cuts: Vec<Cut>, to_settle: Duration, call: P::Call) -> Self {
        let all = NodeSet::first(self.len());
        let world = self.with(|world| {
            if let Some(cut) = cuts.iter().find(|cut| cut.with_majority(all).is_empty()) {
                world.note_mistake(format!(
                    "{cut:?} leaves no node with a majority: remove it from `.serves_despite(..)`"
                ));
            }
        });
        let is_reply = |Numbered(id, answer): &Numbered<Answer<P::Reply>>| {
            *id == NEW_CALL && matches!(answer, Answer::Reply(_))
        };
        world.tolerates_cuts(
            SERVES_WHILE_CUT,
            PATIENCE,
            cuts,
            |_, _| true,
            |recovery, cut| {
                let call = Numbered(NEW_CALL, call.clone());
                recovery
                    .without_history()
                    .then_keeps(to_settle, |_| ())
                    .then_serves(cut.with_majority(all), call, is_reply)
            },
        )
    }

    /// Asks that the replies are those of one object that starts as its default and executes each call with
    /// `apply`, at some instant between the call and its return (Herlihy and Wing, TOPLAS 12(3), 1990).
    ///
    /// Derive `Eq` and `Hash` for the object. If they ignore a field, a correct history may be refuted.
    #[must_use]
    pub fn linearizable<S: Value + Default>(
        self,
        apply: impl Fn(&mut S, P::Call) -> P::Reply + Send + Sync + 'static,
    ) -> Self {
        let check: Specification<P> = Arc::new(move |operations, form, limits| {
            let apply = |object: &mut S, call: &P::Call| form(apply(object, call.clone()));
            check_function(S::default(), apply, |_| (), operations, limits)
        });
        self.with(|world| world.specification = Some(Arc::new(Arc::clone(&check))))
            .except(REPLIES)
            .sometimes_observed(REPLIES, |world| {
                let operations = world.ghost.operations();
                operations.iter().any(|one| one.reply.is_some())
            })
            .always_observed(LINEARIZABLE, move |world| {
                let operations = world.ghost.operations();
                let replies: Vec<_> = operations
                    .iter()
                    .map(|one| one.reply.cloned().map(AnyValue::new))
                    .collect();
                let erased = operations
                    .iter()
                    .zip(&replies)
                    .map(|(one, reply)| one.with(one.call, reply.as_ref()));
                check(
                    &erased.collect::<Vec<_>>(),
                    AnyValue::new,
                    Limits::default(),
                )
                .verdict()
                    == Verdict::Valid
            })
    }

    /// The check of [`World::linearizable`], for histories of deployed members.
    pub fn specification(&self) -> Option<Specification<P>> {
        self.specification.as_ref()?.downcast_ref().cloned()
    }
}
