//! The properties of single states, and the methods that keep or remove some of a model's
//! properties.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property.

use std::sync::Arc;

use quorate_machine::{Machine, Value};

use crate::models::ClusterModel;
use crate::models::dyn_model::{DynModel, INVARIANTS, NO_PANIC};
use crate::properties::explanation::Holds;
use crate::properties::property::dyn_property::NamedCondition;
use crate::properties::property::{Condition, DynProperty, Kind, Pairs, Property};
use crate::properties::scope::Name;
use crate::states::ghost::Ghost;
use crate::values::value::DynValue;

/// # Safety
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Adds a safety property: `condition` must be true in every reachable state. It returns a
    /// `bool`, or the result of [`require!`](crate::require), which tells the reader of a
    /// counterexample what is wrong.
    ///
    /// With a plain name, the condition gets a [`Snapshot`](crate::state::Snapshot) of the whole
    /// state. Reading its messages rules out a [search by subsumption](crate::subsumption).
    /// A name with a [scope](crate::scope), such as `of_nodes("mutual exclusion")`, gives the
    /// condition only a part of the state, which is cheaper to check.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.always("agreement", |state| {
    ///     let decisions: BTreeSet<u8> =
    ///         state.durable_states().filter_map(|(_, durable)| *durable).collect();
    ///     decisions.len() <= 1
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn always<N: Name<M, G>, H: Holds>(
        self,
        name: N,
        condition: impl Fn(&N::View<'_>) -> H + Send + Sync + 'static,
    ) -> Self {
        let named = name.with_condition(move |view| condition(view).holds());
        self.property(Kind::Always, named)
    }

    /// Adds the safety property that no key has two different values across all disks and messages,
    /// such as "a version names one value". `on_disk` and `in_message` extract the key-value pairs.
    /// The property is evaluated once for each distinct set of pairs, whereas
    /// [`ClusterModel::always`] would be evaluated for each state.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Message { Store { version: u64, value: u8 }, Stored } }
    /// # fn example<P>(model: ModelOf<P>) -> ModelOf<P>
    /// # where P: Protocol<Durable = BTreeMap<u64, u8>, Message = Message> {
    /// // The durable state maps each version to its value.
    /// model.always_one_value(
    ///     "a version names one value",
    ///     |durable| durable.iter().map(|(version, value)| (*version, *value)).collect(),
    ///     |message| match message {
    ///         Message::Store { version, value } => vec![(*version, *value)],
    ///         Message::Stored => Vec::new(),
    ///     },
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn always_one_value<K: Value, V: Value>(
        self,
        property: impl Into<Property>,
        on_disk: fn(&M::Durable) -> Vec<(K, V)>,
        in_message: fn(&M::Message) -> Vec<(K, V)>,
    ) -> Self {
        let erased = |pairs: Vec<(K, V)>| {
            pairs
                .into_iter()
                .map(|(key, value)| [DynValue::new(key), DynValue::new(value)])
                .collect()
        };
        let pairs = Pairs {
            of_node: Box::new(move |node| {
                erased(node.typed::<M>().durable().map_or_default(on_disk))
            }),
            of_message: Box::new(move |sent| erased(in_message(sent.message.typed()))),
        };
        let condition = Condition::OneValue(Arc::new(pairs));
        self.with(|model| model.add_property(property, Kind::Always, condition))
    }

    /// Adds a reachability property: `condition` must be true in some reachable state. Use it to
    /// show that the other properties do not hold vacuously. The name may have a
    /// [scope](crate::scope).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.sometimes("a node decides", |state| {
    ///     state.durable_states().any(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn sometimes<N: Name<M, G>>(
        self,
        name: N,
        condition: impl Fn(&N::View<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(Kind::Sometimes, name.with_condition(condition))
    }

    /// Says in one sentence what the last safety or liveness property guarantees. A counterexample
    /// shows the sentence under the property's name. For a name that is used in several places,
    /// write a [`Property`] instead.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = u32>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model
    ///     .always("conservation", |state| {
    ///         state.durable_states().map(|(_, balance)| balance).sum::<u32>() == 300
    ///     })
    ///     .means("The balances always add up to the same sum.")
    /// # }
    /// ```
    #[must_use]
    pub fn means(self, sentence: &'static str) -> Self {
        let mut properties = self.properties().iter();
        let last = properties.rposition(|property| {
            property.kind != Kind::Sometimes && !self.is_built_in(property.name)
        });
        self.with(|model| match last {
            Some(last) => model.properties[last].meaning = sentence,
            None => model.note_mistake("`.means(..)` must follow a property of your own".into()),
        })
    }

    /// Declares that `property` must hold only within the model's bounds. A verdict
    /// that leaves it out says so.
    ///
    /// A [fair suffix](crate::fair_suffix) lifts the bounds, and must otherwise keep every
    /// safety property. Exempt a property that reads the bounds themselves, or the remaining budget
    /// of faults, which a fair suffix does not keep. Random runs, and the search in which the ids
    /// of calls descend, leave the property out too. So also exempt one that counts the scripted
    /// calls, or names their ids.
    ///
    /// A `recovers` property is still checked from each state of the search. One that assumes that
    /// some timer does not fire needs no exemption: see [`ClusterModel::never`].
    #[must_use]
    pub fn only_within_bounds(self, property: impl Into<Property>) -> Self {
        let name = property.into().name;
        self.with(|model| {
            if !model
                .properties
                .iter()
                .any(|property| property.name == name)
            {
                model.note_mistake(format!(
                    "no property is called {name:?}: add it before `.only_within_bounds(..)`"
                ));
            }
            model.only_within_bounds.push(name);
        })
    }

    pub(super) fn property(self, kind: Kind, named: NamedCondition) -> Self {
        self.with(|model| model.add_property(named.property, kind, named.condition))
    }

    /// Keeps only the properties with these names, and the properties that no node panics or breaks
    /// its local invariant. An unknown name is reported when the model is checked.
    #[must_use]
    pub fn only(mut self, names: &[&str]) -> Self {
        // A kept property would hold vacuously without the test that its `when` is ever true.
        let guards = self.preconditions_of(names);
        let known = self.properties.iter().map(|property| property.name);
        let mut kept = names.to_vec();
        for name in known {
            // A panic ends a run, so it would hide every violation that should have followed.
            let is_failure = [NO_PANIC.name, INVARIANTS.name].contains(&name);
            if is_failure || guards.iter().any(|guard| guard == name) {
                kept.push(name);
            }
        }
        *self.any = self.any.only(&kept);
        self
    }

    /// Removes the property with this name, if the model has one.
    #[must_use]
    pub fn except(self, property: impl AsRef<str>) -> Self {
        let name = property.as_ref();
        let guards = self.preconditions_of(&[name]);
        let is_kept = |property: &DynProperty| {
            property.name != name && guards.iter().all(|guard| guard != property.name)
        };
        self.with(|model| model.properties.retain(is_kept))
    }
}

impl DynModel {
    /// The names of the `sometimes` properties which check that the `when` of one of the named
    /// properties is ever true.
    fn preconditions_of(&self, names: &[&str]) -> Vec<String> {
        let named = self
            .properties
            .iter()
            .filter(|property| names.contains(&property.name));
        named.flat_map(DynProperty::preconditions).collect()
    }

    pub(crate) fn is_built_in(&self, name: &str) -> bool {
        self.property_names.built_in.contains(&name)
    }

    /// True if the model has a property beyond the built-in ones, which say that no node
    /// panics and that calls return. A `sometimes` property does not count.
    pub fn has_own_property(&self) -> bool {
        let mut properties = self.properties.iter();
        properties
            .any(|property| property.kind != Kind::Sometimes && !self.is_built_in(property.name))
    }

    /// True if the model has a `recovers` property.
    pub(crate) fn has_fair_suffixes(&self) -> bool {
        self.properties
            .iter()
            .any(|property| matches!(property.kind, Kind::Recovers { .. }))
    }

    /// The properties to check, in the order in which a search reports its findings.
    pub fn properties(&self) -> &[DynProperty] {
        &self.properties
    }

    /// Adds a property whose fair suffix, if it has one, has the default options.
    pub fn add_property(
        &mut self,
        property: impl Into<Property>,
        kind: Kind,
        condition: Condition,
    ) {
        let property = property.into();
        let name = property.name;
        if kind != Kind::Sometimes && !self.property_names.ever_added.contains(&name) {
            self.property_names.ever_added.push(name);
        }
        self.properties
            .push(DynProperty::new(property, kind, condition));
    }

    /// Keeps only the properties with these names. Unlike [`ClusterModel::only`], this method also
    /// drops the test that the `when` of a kept property is ever true, unless that test is named
    /// too.
    #[must_use]
    pub fn only(mut self, names: &[&str]) -> Self {
        let known: Vec<&str> = self
            .properties
            .iter()
            .map(|property| property.name)
            .collect();
        for name in names.iter().filter(|name| !known.contains(name)) {
            let mistake = format!("no property is called {name:?}: choose from {known:?}");
            self.mistakes.push(mistake);
        }
        self.properties
            .retain(|property| names.contains(&property.name));
        self.set_aside.clear();
        self
    }

    /// Keeps only the property that a seeded bug must violate, and sets the others aside.
    #[must_use]
    pub fn only_to_violate(self, name: &str) -> Self {
        let mut others = self.properties.clone();
        others.retain(|other| other.name != name);
        let mut model = self.only(&[name]);
        model.changing().set_aside = others;
        model
    }

    /// A copy of this model that checks `property` too.
    #[must_use]
    pub fn with_property(&self, property: &DynProperty) -> Self {
        let mut model = self.clone();
        if !model
            .properties
            .iter()
            .any(|known| known.name == property.name)
        {
            model.properties.push(property.clone());
        }
        model
    }

    /// The `recovers` properties that were removed so that only one safety property is checked.
    /// That property may be violated only during their fair suffixes.
    pub(crate) fn spare_fair_suffixes(&self) -> impl Iterator<Item = &DynProperty> {
        let kept = self.properties.first();
        let is_safety = kept.is_some_and(|property| property.kind == Kind::Always);
        let others = self.set_aside.iter();
        others.filter(move |other| is_safety && matches!(other.kind, Kind::Recovers { .. }))
    }

    /// For each `recovers` property that was [set aside](Self::only_to_violate), a copy of this
    /// model that checks it too. Leaves out the copies that are invalid, or check no fair suffix.
    pub(crate) fn with_each_spare_fair_suffix(&self) -> impl Iterator<Item = Self> {
        let models = self
            .spare_fair_suffixes()
            .map(|property| self.with_property(property));
        models.filter(|model| model.validate().is_ok() && model.checks_fair_suffixes())
    }
}
