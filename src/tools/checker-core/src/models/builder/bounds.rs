//! The bounds that make a model finite, and the declarations that narrow what it covers.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. Bounds are
//! *lifted* (switched off) there. The *ghost* is the model's history variable.

use std::sync::Arc;

use quorate_machine::{Machine, State};

#[cfg(doc)]
use crate::faults::network::Network;
use crate::models::prefix::PrefixStep;
use crate::models::{ClusterModel, DynModel};
use crate::nodes::bounds::TimerBound;
use crate::nodes::variant::{Mutation, Variant};
use crate::properties::property::Condition;
use crate::states::ghost::{DynGhost, Ghost};
use crate::states::state::{ModelState, Snapshot};
use crate::states::transition_kind::{TransitionKind, kind_of};
use crate::values::value::DynValue;

/// # Bounds
impl<M: Machine, G: Ghost<Variant<M>>> ClusterModel<Variant<M>, G> {
    /// Makes the model finite by letting a timer fire only if `may_fire` is true, for example while
    /// the term is below 3. Unlike [`ClusterModel::within`], this bound leaves the verdict PASS.
    /// The bound is lifted in fair suffixes. `words` states the bound as a clause, for the verdict.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = u64>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The durable state is the term, which each election timeout raises.
    /// model.timers_fire_if("terms end at 3", |state, _timer| state.durable < 3)
    /// # }
    /// ```
    #[must_use]
    pub fn timers_fire_if(
        self,
        words: &str,
        may_fire: impl Fn(&State<M>, &M::Timer) -> bool + Clone + Send + Sync + 'static,
    ) -> Self {
        let bound = TimerBound {
            words: words.to_owned(),
            may_fire,
        };
        self.vary(|machine| machine.within(bound.clone()))
    }

    /// Makes the model finite by a [`Mutation`] of every node, for a bound that must do more
    /// than hold timers back. Fair suffixes and random runs use the machines as they were before
    /// this call. `words` states the bound as a clause, for the verdict.
    #[must_use]
    pub fn restricted_by(self, words: &str, bound: impl Mutation<M> + Clone) -> Self {
        self.with(|model| {
            let unrestricted = &mut model.liveness.machines;
            unrestricted.get_or_insert_with(|| model.machines.clone());
        })
        .vary(|machine| machine.bounded(words, bound.clone()))
    }
}

impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Limits the number of messages in flight on each link. A protocol whose timers resend
    /// messages again and again needs this limit to have finitely many states. The verdict can
    /// still be PASS, and the report names the capacity. A bug that needs more messages in
    /// flight is missed.
    ///
    /// - [`Network::Ordered`]: a step waits while a link on which it sends holds `capacity`
    ///   messages or more. No message is lost.
    /// - [`Network::AtMostOnce`]: a link holds up to `capacity` copies of each distinct message,
    ///   and loses further copies. With 1, a resent message is never in flight beside its original.
    /// - [`Network::Repeating`] needs no capacity, and ignores it.
    ///
    /// Without a capacity, the search follows up to 4 messages on an ordered link, or up to 2
    /// copies of a message, and the verdict is INCONCLUSIVE if the protocol can exceed that.
    #[must_use]
    pub fn link_capacity(self, capacity: u8) -> Self {
        self.with(|model| model.faults.link_capacity = Some(capacity.into()))
    }

    /// Limits the search to states in which `boundary` is true. Transitions to other states are
    /// counted, and make the verdict INCONCLUSIVE. `words` states the condition, for the verdict.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.within("at most 10 messages are in flight", |state| state.messages().count() <= 10)
    /// # }
    /// ```
    #[must_use]
    pub fn within(
        self,
        words: &str,
        boundary: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with(|model| {
            model.bounds.boundary = Some(Condition::whole(boundary));
            model.bounds.boundary_words = Some(words.to_owned());
        })
    }

    /// Declares a bound that the checker cannot see, such as a highest term in the settings of the
    /// machines, or a wrapper that withholds inputs. `words` states the bound as a clause, which
    /// the verdict prints beside the [other bounds](DynModel::bounds).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.bounded_by("a node gives a call up after two attempts")
    /// # }
    /// ```
    #[must_use]
    pub fn bounded_by(self, words: &str) -> Self {
        self.with(|model| model.bounds.declared.push(words.to_owned()))
    }

    /// As [`ClusterModel::bounded_by`], for a setting that the machines of
    /// [`ClusterModel::fair_suffix_machines`] do not have. A simulation that runs those machines
    /// then does not name the bound.
    #[must_use]
    pub fn bounded_by_setting(self, words: &str) -> Self {
        self.bounded_by(words)
            .with(|model| model.bounds.of_settings.push(words.to_owned()))
    }

    /// Declares that the model's one node simulates a whole cluster, as a
    /// [`TimedCluster`](crate::clocks::TimedCluster) does. The verdict then prints `words`,
    /// which give the cluster's size and faults, instead of those of that node.
    #[must_use]
    pub fn simulates(self, words: &str) -> Self {
        self.with(|model| model.bounds.simulated = Some(words.to_owned()))
    }

    /// Exempts a kind of transition from the coverage check, by declaring that it never changes the
    /// state in this model. The check fails if this kind does change a state. Without such a
    /// declaration, a check with recorded counts fails if some kind in its
    /// [coverage](crate::engine::TransitionCount) never changes a state, since the model may then
    /// test less than intended.
    ///
    /// Name a call, a message or a timer with [`kind!`](crate::model::kind), and a fault with a
    /// constant such as [`TransitionKind::CRASH`].
    ///
    /// A model in which some timer never fires is a model about the runs without that timeout, and
    /// its goals and deadlines were chosen for those. So a random run, which lifts the bounds,
    /// checks the model's own liveness properties only until such a timer has fired, and some runs
    /// hold those timers back. Safety and the built-in [`RETURNS`](crate::calls::RETURNS) are
    /// checked in any case.
    ///
    /// A [search by subsumption](crate::subsumption) may overlook a step of this kind if the step
    /// only sends messages that other steps also send.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # enum Message { Conflict }
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // One client alone causes no conflict.
    /// model.never(kind!(deliver Message::Conflict))
    /// # }
    /// ```
    #[must_use]
    pub fn never(self, kind: TransitionKind) -> Self {
        self.with(|model| model.never.push(kind))
    }

    /// Starts the search after a fixed sequence of [steps](crate::prefix), the *prefix*. Use this
    /// for properties that hold only once something has happened. Other orders of these steps are
    /// not checked. `words` says what has happened by then, for the verdict, and traces print the
    /// steps. A second call replaces the prefix of the first.
    ///
    /// Each step must select exactly one of the actions that are possible at that point, and that
    /// action must change the state. Otherwise the check fails, and lists the candidates.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// use quorate_checker::prefix::{N0, N1, client_calls, crash, deliver, pattern};
    ///
    /// # state! { enum Message { Store { value: u8 }, Stored } }
    /// # fn example<P: Protocol<Message = Message>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.begins_after("a write reaches n1, and its coordinator crashes", &[
    ///     client_calls(0, N0),
    ///     deliver(N0, N1, pattern!(Message::Store { .. })),
    ///     crash(N0),
    /// ])
    /// # }
    /// ```
    #[must_use]
    pub fn begins_after(self, words: &str, steps: &[PrefixStep<M::Message, M::Timer>]) -> Self {
        self.with(|model| {
            model.prefix.steps = steps.iter().copied().map(PrefixStep::erase).collect();
            words.clone_into(&mut model.prefix.description);
        })
    }

    /// Lets random runs begin when the nodes boot, and not after the steps of
    /// [`ClusterModel::begins_after`]. Only then are the bounds inside the machines lifted for
    /// those runs. No property of the model may rely on the steps.
    #[must_use]
    pub fn simulated_from_boot(self) -> Self {
        self.with(|model| model.prefix.is_skipped_in_simulations = true)
    }

    /// Assumes a condition that the properties need but no machine can enforce, such as a bound on
    /// clock drift. `words` describes the assumption, and `holds` evaluates it on the ghost.
    ///
    /// Steps that would violate the assumption are not taken, except in a fair suffix. Once a
    /// fair suffix has taken one, it need no longer keep the safety properties, even if `holds` is
    /// true again.
    ///
    /// The verdict can still be PASS, so the assumption is part of the result, and traces
    /// print it. Assume only what is needed: without the assumption, some property should be
    /// violated.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # struct Clocks { drift: u8 }
    /// # fn example<M: Machine>(model: ClusterModel<M, Clocks>) -> ClusterModel<M, Clocks>
    /// # where Clocks: Ghost<M> {
    /// // The ghost counts by how many ticks the fastest clock is ahead of the slowest.
    /// model.assuming("clocks drift apart by at most one tick", |ghost| ghost.drift <= 1)
    /// # }
    /// ```
    #[must_use]
    pub fn assuming(
        self,
        words: &'static str,
        holds: impl Fn(&G) -> bool + Send + Sync + 'static,
    ) -> Self {
        let holds = Arc::new(move |ghost: &DynGhost| holds(ghost.typed::<M, G>()));
        self.with(|model| model.assumption = Some(Assumption { words, holds }))
    }

    /// Keeps the timers for which `late` is true from firing in the search. They fire only in
    /// fair suffixes, the runs that check liveness once faults end. `words` names these timers,
    /// for the verdict. A second call replaces the first.
    ///
    /// This removes schedules from the search. Use it only for timers at which a node resends a
    /// message, or asks for one to be resent. The network can repeat any message anyway, so no
    /// state of the nodes is lost.
    ///
    /// A random run treats these timers as it does those that [never](ClusterModel::never) fire.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Timer { Election, Resend } }
    /// # fn example<P: Protocol<Timer = Timer>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Elections start at any time, but nodes resend their messages only in fair suffixes.
    /// model.fires_only_in_fair_suffix("resending", |timer| *timer == Timer::Resend)
    /// # }
    /// ```
    #[must_use]
    pub fn fires_only_in_fair_suffix(
        self,
        words: &str,
        late: impl Fn(&M::Timer) -> bool + Send + Sync + 'static,
    ) -> Self {
        let late = LateTimers {
            words: words.to_owned(),
            contains: Arc::new(move |timer| late(timer.typed())),
        };
        self.with(|model| model.bounds.late = Some(late))
    }

    /// Undoes [`ClusterModel::fires_only_in_fair_suffix`], so that all timers fire in the search.
    #[must_use]
    pub fn fires_all_timers(self) -> Self {
        self.with(|model| model.bounds.late = None)
    }
}

/// The timers of [`ClusterModel::fires_only_in_fair_suffix`], as a description and as a test.
#[derive(Clone)]
pub(crate) struct LateTimers {
    pub(crate) words: String,
    contains: Arc<dyn Fn(&DynValue) -> bool + Send + Sync>,
}

/// An assumption, as a description and as a condition on the ghost: see [`ClusterModel::assuming`].
#[derive(Clone)]
pub struct Assumption {
    /// The description, which the verdict quotes.
    pub words: &'static str,
    pub(crate) holds: Arc<dyn Fn(&DynGhost) -> bool + Send + Sync>,
}

impl DynModel {
    /// True if the ghost satisfies the model's assumption, or if the model has none.
    pub(crate) fn is_assumed(&self, ghost: &DynGhost) -> bool {
        let assumption = self.assumption.as_ref();
        assumption.is_none_or(|assumption| (assumption.holds)(ghost))
    }

    /// True if some timers [fire only in fair suffixes](ClusterModel::fires_only_in_fair_suffix).
    pub fn defers_timers(&self) -> bool {
        self.bounds.late.is_some()
    }

    /// True if the timer may fire in the search itself, and not only in fair suffixes.
    pub(crate) fn may_fire(&self, timer: &DynValue) -> bool {
        self.bounds
            .late
            .as_ref()
            .is_none_or(|late| !(late.contains)(timer))
    }

    /// True if the model declares that such a timer [never](ClusterModel::never) fires. In a
    /// simulation model, also true if the model from which it was made fires the timer [only in
    /// fair suffixes](ClusterModel::fires_only_in_fair_suffix).
    pub fn excludes(&self, timer: &DynValue) -> bool {
        let is_kind = |never: &TransitionKind| never.name() == kind_of("fire", timer);
        self.bounds
            .formerly_late
            .iter()
            .any(|late| (late.contains)(timer))
            || self
                .never
                .iter()
                .filter(|kind| kind.is_timer())
                .any(is_kind)
    }

    /// The timers that the model [excludes](Self::excludes), each kind or group in quotes.
    pub(crate) fn excluded_timers(&self) -> Vec<String> {
        let never = self.never.iter().filter(|kind| kind.is_timer());
        let late = self
            .bounds
            .formerly_late
            .iter()
            .map(|late| format!("{:?}", late.words));
        never
            .map(|kind| format!("{:?}", kind.name()))
            .chain(late)
            .collect()
    }

    /// True if the model has a boundary: see [`ClusterModel::within`].
    pub fn is_bounded(&self) -> bool {
        self.bounds.boundary.is_some()
    }

    /// True if the state is within the model's boundary.
    pub fn is_within_boundary(&self, state: &ModelState) -> bool {
        let overflows = |longest| state.network.iter().any(|sent| longest <= sent.position);
        if self.queue_boundary().is_some_and(overflows) {
            return false;
        }
        let boundary = self
            .bounds
            .boundary
            .as_ref()
            .filter(|_| !state.environment.is_starting());
        boundary.is_none_or(|boundary| boundary.holds(&state.parts()))
    }
}
