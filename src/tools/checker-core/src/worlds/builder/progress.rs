//! The properties of progress: goals that a fair schedule, or every fair run, must reach.

use std::marker::PhantomData;
use std::sync::Arc;

use quorate_machine::Machine;

use crate::nodes::node::erase_machines;
use crate::properties::promise::Promise;
use crate::properties::property::{
    Condition, Kind, Plan, Property, QuietSuffix, Within, precondition_of,
};
use crate::properties::scope::Name;
use crate::states::action::Cut;
use crate::states::ghost::Ghost;
use crate::states::state::Snapshot;
use crate::values::value::AnyValue;
use crate::worlds::{AnyWorld, World};

/// # Progress
impl<M: Machine, G: Ghost<M>> World<M, G> {
    /// Adds a progress property: from every reachable state, once all faults end, a fair schedule
    /// must reach `goal`. The bound `within` is a time, or a number of timers that fire. See
    /// [`crate::quiet_suffix`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.recovers("all nodes decide", Duration::from_secs(5), |state| {
    ///     state.durable_states().all(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    ///
    /// The name may have a [scope](crate::scope). A goal [`of_clients`](crate::scope::of_clients)
    /// is much cheaper to check, since its quiet suffix depends neither on the ghost nor on the
    /// remaining faults.
    #[must_use]
    pub fn recovers<N: Name<M, G>>(
        self,
        name: N,
        within: impl Into<Within>,
        goal: impl Fn(&N::View<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let within = within.into();
        self.property(Kind::Recovers { within }, name.with_condition(goal))
    }

    /// As [`World::recovers`], with options. For example, they can keep some nodes down, or require
    /// that a new call is answered once the goal is reached.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The running nodes decide even if any one of the three nodes stays down.
    /// world.recovers_with(
    ///     "the others decide",
    ///     Duration::from_secs(5),
    ///     |state| state.running().all(|(_, node)| node.durable.is_some()),
    ///     |suffix| suffix.despite(1, NodeSet::first(3)),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn recovers_with(
        self,
        promise: impl Into<Promise>,
        within: impl Into<Within>,
        goal: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
        options: impl FnOnce(QuietSuffix<M, G>) -> QuietSuffix<M, G>,
    ) -> Self {
        let suffix = options(QuietSuffix {
            plan: Plan::default(),
            new_calls: self.new_calls.clone(),
            types: PhantomData,
        });
        self.recovers(promise.into(), within, goal)
            .with(|world| world.set_plan(suffix.plan, suffix.new_calls))
    }

    /// Adds a progress property: from every reachable state, a fair schedule must reach `goal`
    /// within the bound, although one of `cuts` begins in that state and never heals. Each cut is
    /// tried, whatever the budget of faults. During that schedule all nodes run, the messages that
    /// were in flight are lost, and the clients make no further scripted calls. [Ordered
    /// links](crate::Network::Ordered) lose only the messages that the cut blocks.
    ///
    /// The functions `goal` and `options` receive the cut, so that they can require progress only
    /// where it is possible, such as at the nodes that are [well connected](Cut::well_connected).
    /// Use [`QuietSuffix::then_serves`] to ask that a call is served there, and
    /// [`QuietSuffix::then_keeps`] to ask that leaders do not change without end.
    ///
    /// For each cut, the schedule is run from every distinct combination of node states, so use
    /// this only in small worlds. [`World::serves_despite`] is a shorthand for protocols of calls
    /// and replies.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// let members = NodeSet::first(3);
    /// world.tolerates_cuts(
    ///     "the well-connected nodes decide",
    ///     Duration::from_secs(5),
    ///     Cut::partial(members),
    ///     move |state, cut| {
    ///         let connected = cut.well_connected(members);
    ///         state.running().all(|(id, node)| !connected.contains(id) || node.durable.is_some())
    ///     },
    ///     |suffix, _cut| suffix.without_history(),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn tolerates_cuts(
        self,
        promise: impl Into<Promise>,
        within: impl Into<Within>,
        cuts: Vec<Cut>,
        goal: impl Fn(&Snapshot<'_, M, G>, &Cut) -> bool + Send + Sync + 'static,
        options: impl Fn(QuietSuffix<M, G>, &Cut) -> QuietSuffix<M, G>,
    ) -> Self {
        let goal = Arc::new(goal);
        let case = |cut: Cut, plan, new_calls| {
            let suffix = QuietSuffix {
                plan,
                new_calls,
                types: PhantomData,
            };
            let QuietSuffix {
                plan, new_calls, ..
            } = options(suffix, &cut);
            let goal = Arc::clone(&goal);
            let goal = Condition::whole(move |state| goal(state, &cut));
            CutQuietSuffix {
                goal,
                plan,
                new_calls,
            }
        };
        let within = within.into();
        self.with(|world| world.add_lasting_cuts(promise.into(), within, cuts, &case))
    }

    /// Runs quiet suffixes with these machines, one for each node, instead of the world's own.
    /// Progress must be checked without the bounds that make a world finite, such as a highest
    /// term. Use this method if such a bound is a setting of the machines, which the checker cannot
    /// lift by itself, and name the bound with [`World::bounded_by_setting`]. Call it before
    /// [`World::with_bug`], or else these machines will not have the bug.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<M: Machine, G: Ghost<M>>(machine: fn(NodeId, u64) -> M, ghost: G)
    /// # -> World<M, G> {
    /// // The search stops at term 2, but a quiet suffix may need further elections.
    /// let members = NodeSet::first(3);
    /// let machines = |term_max| members.iter().map(|id| machine(id, term_max)).collect();
    /// World::new("two-terms", machines(2), ghost)
    ///     .bounded_by_setting("terms end at 2")
    ///     .quiet_suffix_machines(machines(u64::MAX))
    /// # }
    /// ```
    #[must_use]
    pub fn quiet_suffix_machines(self, machines: Vec<M>) -> Self {
        self.with(|world| world.quiet_suffix_machines = Some(erase_machines(machines)))
    }

    /// Adds a liveness property: on every weakly fair run, `goal` is reached, and is reached again
    /// whenever it stops being true. See [`Kind::Eventually`]. Timers that [fire only in
    /// quiet suffixes](World::fires_only_in_quiet_suffix) never fire in such a run. The name may
    /// have a [scope](crate::scope).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Unlike `recovers`, this covers every fair schedule, and sets no bound on the time.
    /// world.eventually("all nodes decide", |state| {
    ///     state.durable_states().all(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn eventually<N: Name<M, G>>(
        self,
        name: N,
        goal: impl Fn(&N::View<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(Kind::Eventually, name.with_condition(goal))
    }
}

/// A function that builds the quiet suffix for one cut, by applying the user's options. Its
/// arguments are the cut, the default options, and the world's `new_calls` so far.
type UnderCut<'a> = dyn Fn(Cut, Plan, Vec<AnyValue>) -> CutQuietSuffix + 'a;

/// The quiet suffix that [`World::tolerates_cuts`] requires under one cut.
struct CutQuietSuffix {
    goal: Condition,
    plan: Plan,
    /// The new value of the world's `new_calls`, including any call that this quiet suffix has
    /// added.
    new_calls: Vec<AnyValue>,
}

impl AnyWorld {
    /// Adds the property of [`World::tolerates_cuts`].
    fn add_lasting_cuts(
        &mut self,
        Promise { name, meaning }: Promise,
        within: Within,
        cuts: Vec<Cut>,
        case: &UnderCut<'_>,
    ) {
        let kind = Kind::Recovers { within };
        let common = Plan {
            has_calls: false,
            delivers: false,
            ..Plan::default()
        };
        if cuts.is_empty() {
            self.mistakes.push(format!(
                "{name:?} lists no cut to tolerate: give it some, such as `Cut::partial(nodes)`"
            ));
        }
        let mut cases = Vec::new();
        let mut preconditions = Vec::new();
        for cut in cuts {
            let plan = Plan {
                cut: Some(cut.clone()),
                ..common.clone()
            };
            let precondition = precondition_of(name, Some(&cut));
            let CutQuietSuffix {
                goal,
                plan,
                new_calls,
            } = case(cut, plan, std::mem::take(&mut self.new_calls));
            self.new_calls = new_calls;
            // A list may name a cut twice.
            if preconditions
                .iter()
                .all(|(known, _)| *known != precondition)
            {
                preconditions.extend(plan.when.clone().map(|when| (precondition, when)));
            }
            let under_cut = Property {
                name,
                meaning,
                kind,
                condition: goal,
                plan,
                cases: Vec::new(),
            };
            cases.extend(under_cut.into_cases());
        }
        let goals = cases.iter().map(|case| case.condition.clone());
        let condition = Condition::any_of(goals.collect());
        self.properties.push(Property {
            name,
            meaning,
            kind,
            condition,
            plan: common,
            cases,
        });
        // Under a cut whose `when` is never true, the property would hold vacuously.
        for (precondition, when) in preconditions {
            self.add_property(&*precondition.leak(), Kind::Sometimes, when);
        }
    }

    /// Sets the options of the `recovers` property that was added last.
    fn set_plan(&mut self, plan: Plan, new_calls: Vec<AnyValue>) {
        self.new_calls = new_calls;
        let when = plan.when.clone();
        let property = self.properties.last_mut().expect("a `recovers` property");
        property.plan = plan;
        property.cases = property.clone().into_cases();
        // If the `when` condition were never true, the property would hold vacuously.
        if let Some(when) = when {
            let name: &str = precondition_of(property.name, None).leak();
            self.add_property(name, Kind::Sometimes, when);
        }
    }

    /// Keeps only the `always` and `sometimes` properties.
    #[must_use]
    pub fn without_progress(mut self) -> Self {
        self.properties
            .retain(|property| matches!(property.kind, Kind::Always | Kind::Sometimes));
        self.set_aside
            .retain(|it| !matches!(it.kind, Kind::Recovers { .. }));
        self
    }
}
