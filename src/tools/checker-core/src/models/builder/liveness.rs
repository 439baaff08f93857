//! Liveness properties: goals that a fair schedule, or every fair run, must reach.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. Its *plan*
//! holds the property's options.

use std::marker::PhantomData;
use std::sync::Arc;

use quorate_machine::Machine;

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::erase_machines;
use crate::properties::property::{
    Condition, DynProperty, FairSuffix, Kind, Plan, Property, Within, precondition_of,
};
use crate::properties::scope::Name;
use crate::states::action::Partition;
use crate::states::ghost::Ghost;
use crate::states::state::Snapshot;
use crate::values::value::DynValue;

/// # Liveness
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Adds a liveness property: from every reachable state, once all faults end, a fair schedule
    /// must reach `goal`. The bound `within` is a time, or a number of timers that fire. See
    /// [`crate::fair_suffix`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.recovers("all nodes decide", Duration::from_secs(5), |state| {
    ///     state.durable_states().all(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    ///
    /// The name may have a [scope](crate::scope). A goal [`of_clients`](crate::scope::of_clients)
    /// is much cheaper to check, since its fair suffix depends neither on the ghost nor on the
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

    /// As [`ClusterModel::recovers`], with options. For example, they can keep some nodes down, or
    /// require that a new call is answered once the goal is reached.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The running nodes decide even if any one of the three nodes stays down.
    /// model.recovers_with(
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
        property: impl Into<Property>,
        within: impl Into<Within>,
        goal: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
        options: impl FnOnce(FairSuffix<M, G>) -> FairSuffix<M, G>,
    ) -> Self {
        let suffix = options(FairSuffix {
            plan: Plan::default(),
            new_calls: self.liveness.new_calls.clone(),
            types: PhantomData,
        });
        self.recovers(property.into(), within, goal)
            .with(|model| model.set_plan(suffix.plan, suffix.new_calls))
    }

    /// Adds a liveness property: from every reachable state, a fair schedule must reach `goal`
    /// within the bound, although one of `partitions` begins in that state and never heals. Each
    /// partition is tried, whatever the budget of faults. During that schedule all nodes run, the
    /// messages that were in flight are lost, and the clients make no further scripted calls.
    /// [Ordered links](crate::Network::Ordered) lose only the messages that the partition blocks.
    ///
    /// The functions `goal` and `options` receive the partition, so that they can require progress
    /// only where it is possible, such as at the nodes that are [well
    /// connected](Partition::well_connected). Use [`FairSuffix::then_serves`] to ask that a call is
    /// served there, and [`FairSuffix::then_keeps`] to ask that leaders do not change without end.
    ///
    /// For each partition, the schedule is run from every distinct combination of node states, so
    /// use this only in small models. [`ClusterModel::serves_despite`] is a shorthand for protocols
    /// of calls and replies.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// let members = NodeSet::first(3);
    /// model.tolerates_partitions(
    ///     "the well-connected nodes decide",
    ///     Duration::from_secs(5),
    ///     Partition::partial(members),
    ///     move |state, partition| {
    ///         let connected = partition.well_connected(members);
    ///         state.running().all(|(id, node)| !connected.contains(id) || node.durable.is_some())
    ///     },
    ///     |suffix, _partition| suffix.without_history(),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn tolerates_partitions(
        self,
        property: impl Into<Property>,
        within: impl Into<Within>,
        partitions: Vec<Partition>,
        goal: impl Fn(&Snapshot<'_, M, G>, &Partition) -> bool + Send + Sync + 'static,
        options: impl Fn(FairSuffix<M, G>, &Partition) -> FairSuffix<M, G>,
    ) -> Self {
        let goal = Arc::new(goal);
        let case = |partition: Partition, plan, new_calls| {
            let suffix = FairSuffix {
                plan,
                new_calls,
                types: PhantomData,
            };
            let FairSuffix {
                plan, new_calls, ..
            } = options(suffix, &partition);
            let goal = Arc::clone(&goal);
            let goal = Condition::whole(move |state| goal(state, &partition));
            PartitionFairSuffix {
                goal,
                plan,
                new_calls,
            }
        };
        let within = within.into();
        self.with(|model| {
            model.add_permanent_partitions(property.into(), within, partitions, &case);
        })
    }

    /// Runs fair suffixes with these machines, one for each node, instead of the model's own.
    /// Liveness must be checked without the bounds that make a model finite, such as a highest
    /// term. Use this method if such a bound is a setting of the machines, which the checker cannot
    /// lift by itself, and name the bound with [`ClusterModel::bounded_by_setting`]. Call it before
    /// [`ClusterModel::with_bug`], or else these machines will not have the bug.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<M: Machine, G: Ghost<M>>(machine: fn(NodeId, u64) -> M, ghost: G)
    /// # -> ClusterModel<M, G> {
    /// // The search stops at term 2, but a fair suffix may need further elections.
    /// let members = NodeSet::first(3);
    /// let machines = |term_max| members.iter().map(|id| machine(id, term_max)).collect();
    /// ClusterModel::new("two-terms", machines(2), ghost)
    ///     .bounded_by_setting("terms end at 2")
    ///     .fair_suffix_machines(machines(u64::MAX))
    /// # }
    /// ```
    #[must_use]
    pub fn fair_suffix_machines(self, machines: Vec<M>) -> Self {
        self.with(|model| model.liveness.machines = Some(erase_machines(machines)))
    }

    /// Adds a liveness property: on every weakly fair run, `goal` is reached, and is reached again
    /// whenever it stops being true. See [`Kind::Eventually`]. Timers that [fire only in
    /// fair suffixes](ClusterModel::fires_only_in_fair_suffix) never fire in such a run. The name
    /// may have a [scope](crate::scope).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Unlike `recovers`, this covers every fair schedule, and sets no bound on the time.
    /// model.eventually("all nodes decide", |state| {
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

/// A function that builds the fair suffix for one partition, by applying the user's options. Its
/// arguments are the partition, the default options, and the model's `new_calls` so far.
type UnderPartition<'a> = dyn Fn(Partition, Plan, Vec<DynValue>) -> PartitionFairSuffix + 'a;

/// The fair suffix that [`ClusterModel::tolerates_partitions`] requires under one partition.
struct PartitionFairSuffix {
    goal: Condition,
    plan: Plan,
    /// The new value of the model's `new_calls`, including any call that this fair suffix has
    /// added.
    new_calls: Vec<DynValue>,
}

impl DynModel {
    /// Adds the property of [`ClusterModel::tolerates_partitions`].
    fn add_permanent_partitions(
        &mut self,
        Property { name, meaning }: Property,
        within: Within,
        partitions: Vec<Partition>,
        case: &UnderPartition<'_>,
    ) {
        let kind = Kind::Recovers { within };
        let common = Plan {
            has_calls: false,
            delivers: false,
            ..Plan::default()
        };
        if partitions.is_empty() {
            self.mistakes.push(format!(
                "{name:?} lists no partition to tolerate: give it some, such as \
                 `Partition::partial(nodes)`"
            ));
        }
        let mut cases = Vec::new();
        let mut preconditions = Vec::new();
        for partition in partitions {
            let plan = Plan {
                partition: Some(partition.clone()),
                ..common.clone()
            };
            let precondition = precondition_of(name, Some(&partition));
            let PartitionFairSuffix {
                goal,
                plan,
                new_calls,
            } = case(
                partition,
                plan,
                std::mem::take(&mut self.liveness.new_calls),
            );
            self.liveness.new_calls = new_calls;
            // A list may name a partition twice.
            if preconditions
                .iter()
                .all(|(known, _)| *known != precondition)
            {
                preconditions.extend(plan.when.clone().map(|when| (precondition, when)));
            }
            let under_partition = DynProperty {
                name,
                meaning,
                kind,
                condition: goal,
                plan,
                cases: Vec::new(),
            };
            cases.extend(under_partition.into_cases());
        }
        let goals = cases.iter().map(|case| case.condition.clone());
        let condition = Condition::any_of(goals.collect());
        self.properties.push(DynProperty {
            name,
            meaning,
            kind,
            condition,
            plan: common,
            cases,
        });
        // Under a partition whose `when` is never true, the property would hold vacuously.
        for (precondition, when) in preconditions {
            self.add_property(&*precondition.leak(), Kind::Sometimes, when);
        }
    }

    /// Sets the options of the `recovers` property that was added last.
    fn set_plan(&mut self, plan: Plan, new_calls: Vec<DynValue>) {
        self.liveness.new_calls = new_calls;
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
    pub fn without_liveness(mut self) -> Self {
        self.properties
            .retain(|property| matches!(property.kind, Kind::Always | Kind::Sometimes));
        self.set_aside
            .retain(|property| !matches!(property.kind, Kind::Recovers { .. }));
        self
    }
}
