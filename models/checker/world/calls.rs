//! Worlds for a [`Protocol`]: the numbering of calls, the history of the clients' calls and
//! answers, and the properties that apply to every protocol.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_histories::{
    Event, History, Limits, Operation, OperationId, Report, Verdict, check_function,
};
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, Value};

use crate::reductions::permutation::Permutation;
use crate::world::World;
use crate::world::action::Cut;
use crate::world::ghost::Ghost;
use crate::world::property::Within;
use crate::world::scope::{observed, of_clients};
use crate::world::state::nobody_waits;
use crate::world::symbolic::Symbolic;
use crate::world::value::AnyValue;
use crate::world::variant::Variant;

/// The name of the property that, once faults end, each call gets a reply or is given up, unless
/// its node has crashed. A refused call is retried. See [`World::returns_within`].
pub const RETURNS: &str = "every call returns";
/// The name of the property that no call is answered twice, or by a node that was not called.
pub const RETURNS_ONCE: &str = "a call returns at most once, at its own node";
/// The name of the property that some call gets a reply, so that [`World::linearizable`] does not
/// hold vacuously. In addition, each of the first 32 scripted calls has a property of its own,
/// which says that the call gets a reply in some state.
pub const REPLIES: &str = "some call gets a reply";
/// The name of the property that [`World::linearizable`] adds.
pub const LINEARIZABLE: &str = "linearizable";
/// The name of the property that [`World::tolerates`] adds.
pub const TOLERATES: &str = "every call returns though nodes stay down";
/// The name of the property that [`World::serves_despite`] adds.
pub const SERVES_WHILE_CUT: &str = "serves while a cut lasts";

/// The id of the call that [`World::serves_despite`] makes. It is far above the ids of scripted
/// calls, which count from 1.
const NEW_CALL: CallId = 1_000_000;

/// The default time within which calls must return once faults end.
const PATIENCE: Duration = Duration::from_secs(60);

/// The type of world that [`World::of`] returns.
pub type WorldOf<P> = World<MachineOf<P>, Calls<P>>;

/// The type of the machines in a [`WorldOf`]. A forger of your own implements
/// [`Byzantine<MachineOf<P>>`](crate::world::Byzantine).
pub type MachineOf<P> = Variant<Member<P>>;

/// An operation of a protocol's client.
pub type OperationOf<'a, P> = Operation<'a, <P as Protocol>::Call, <P as Protocol>::Reply>;

/// A function that checks a history for linearizability against the sequential specification that
/// [`World::linearizable`] was given. The second argument converts each reply of the specification
/// into an `AnyValue`, so that it can be compared with the replies in the history.
pub type Specification<P> = Arc<
    dyn Fn(
            &[Operation<'_, <P as Protocol>::Call, AnyValue>],
            fn(<P as Protocol>::Reply) -> AnyValue,
            Limits,
        ) -> Report
        + Send
        + Sync,
>;

/// The ghost (history variable) of [`World::of`]: all calls and answers, in their order.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Calls<P: Protocol> {
    history: History<P::Call, Answer<P::Reply>>,
    /// The unanswered calls, sorted by id, each with the node that was called. The node is `None`
    /// if it has crashed since the call.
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
        let id = operation_id(id);
        events.any(|event| matches!(event, Event::Returned(of, Answer::Reply(_)) if *of == id))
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
        let operation = operation_id(*id);
        let before = std::mem::take(&mut self.history);
        // A refused call is retried under the same id, so remove its earlier attempt from the
        // history.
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
            // An answer to a call whose node has crashed is ignored, since no client waits for it.
            // Any other unexpected answer violates `RETURNS_ONCE`.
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
    /// [`RETURNS_ONCE`]. Its network loses, repeats and reorders messages; add clients and other
    /// faults.
    pub fn of(name: &str, count: usize, protocol: P) -> Self {
        let members = NodeSet::first(count);
        let member = |id| {
            let member = Member::new(protocol.clone(), NodeId(id), members);
            Variant::correct(member.with_signer(Symbolic(NodeId(id))))
        };
        let calls = Calls {
            history: History::default(),
            open: Vec::new(),
            has_stray_answer: false,
        };
        // A world has at most 64 nodes. Building at most 65 is enough for validation to report a
        // larger `count`, however large it is.
        Self::new(name, (0..=64).take(count).map(member).collect(), calls)
            .with(|world| world.faults.has_signatures = P::SIGNS)
            .describe(&format!("{count} nodes of {protocol:?}"))
            .always(observed(RETURNS_ONCE), |world| {
                !world.ghost.has_stray_answer
            })
            .returns_within(PATIENCE)
    }

    /// Sets how soon after the last fault all clients must have finished, as a time or as a number
    /// of timers that fire. Default: a minute.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Two seconds leave time for one election and one round of replication.
    /// world.returns_within(Duration::from_secs(2))
    /// # }
    /// ```
    #[must_use]
    pub fn returns_within(self, bound: impl Into<Within>) -> Self {
        self.except(RETURNS)
            .recovers(of_clients(RETURNS), bound, nobody_waits)
    }

    /// Requires that calls return within a minute even while any `count` of `nodes` are permanently
    /// down. If all nodes that a client may call are down, the client makes no further calls.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Calls return even if any one of the three nodes never restarts.
    /// world.tolerates(0..3, 1)
    /// # }
    /// ```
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

    /// Requires the protocol to serve clients while any one of `cuts` lasts, such as those of
    /// [`Cut::partial`]. From every reachable state, the cut begins, and the nodes run for the time
    /// `to_settle`. Then a new client makes `call` at each node that is still [connected to a
    /// majority](Cut::with_majority), and one of those nodes must reply within a minute. Neither a
    /// refusal nor an unknown outcome counts as a reply.
    ///
    /// To require other goals, such as a leader that stays the same, use [`World::tolerates_cuts`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// # fn example<P: Protocol<Call = Call>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The nodes get two seconds to elect a leader under the cut. Then a write must get a reply.
    /// let cuts = Cut::partial(NodeSet::first(3));
    /// world.serves_despite(cuts, Duration::from_secs(2), Call::Put(1))
    /// # }
    /// ```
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

    /// Requires the history to be linearizable: the replies must be those of a single object that
    /// starts as `S::default()` and executes each call with `apply`, at some instant between the
    /// call and its return (Herlihy and Wing, TOPLAS 12(3), 1990).
    ///
    /// Derive `Eq` and `Hash` for the object. If they ignore a field, a correct history may be
    /// refuted.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// # fn example<P: Protocol<Call = Call, Reply = u8>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The object is a register that starts at 0. Each call returns the register's new value.
    /// world.linearizable(|register: &mut u8, call| {
    ///     if let Call::Put(value) = call {
    ///         *register = value;
    ///     }
    ///     *register
    /// })
    /// # }
    /// ```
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
            .sometimes(observed(REPLIES), |world| {
                let operations = world.ghost.operations();
                operations.iter().any(|one| one.reply.is_some())
            })
            .always(observed(LINEARIZABLE), move |world| {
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

    /// The linearizability check that [`World::linearizable`] installed, if any, so that it can
    /// also be applied to the history of a deployed cluster.
    pub fn specification(&self) -> Option<Specification<P>> {
        self.specification.as_ref()?.downcast_ref().cloned()
    }
}
