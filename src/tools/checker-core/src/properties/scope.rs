//! The part of a state that a property reads.
//!
//! [`ClusterModel::always`], [`ClusterModel::sometimes`], [`ClusterModel::recovers`] and
//! [`ClusterModel::eventually`] take a name and a condition. The form of the name decides what the
//! condition gets:
//!
//! | name | the condition gets |
//! |---|---|
//! | `"name"` | a [`Snapshot`] of the whole state |
//! | [`observed("name")`](observed) | the ghost (history variable), the clients and the remaining faults: [`Observed`] |
//! | [`of_nodes("name")`](of_nodes) | the state of each node, with the methods of [`NodeStates`](crate::state::NodeStates) |
//! | [`of_clients("name")`](of_clients) | the progress of each client |
//!
//! A [`Property`] can stand wherever a name does, and gives the property its meaning too.
//!
//! A plain name is always right. A narrower scope can make the check cheaper, because the search
//! need not evaluate a condition again while the part that it reads stays the same. Some reductions
//! also [need a narrow scope](ClusterModel::fuse_invisible_steps). A condition cannot read beyond
//! its scope, since it gets nothing else.

use quorate_machine::Machine;

#[cfg(doc)]
use crate::models::ClusterModel;
use crate::nodes::node::NodeState;
use crate::properties::property::dyn_property::NamedCondition;
use crate::properties::property::{Condition, Property};
use crate::states::ghost::Ghost;
use crate::states::state::{Client, Observed, Snapshot};

/// Names a property that reads only the ghost, the clients and the remaining faults.
///
/// ```
/// # use quorate_checker::prelude::*;
/// # fn example<P: Protocol<Reply = u64>>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always(observed("no id is issued twice"), |state| {
///     let operations = state.ghost.operations();
///     let mut issued = BTreeSet::new();
///     operations.iter().filter_map(|one| one.reply).all(|id| issued.insert(*id))
/// })
/// # }
/// ```
///
/// The compiler rejects a condition that reads more:
///
/// ```compile_fail,E0599
/// # use quorate_checker::prelude::*;
/// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always(observed("a node runs"), |state| state.running().count() > 0)
/// # }
/// ```
pub fn observed(property: impl Into<Property>) -> OfObserved {
    OfObserved(property.into())
}

/// Names a property that reads only the nodes.
///
/// ```
/// # use quorate_checker::prelude::*;
/// # fn example<P: Protocol<Volatile = bool>>(model: ModelOf<P>) -> ModelOf<P> {
/// // The volatile state says whether the node holds the lock.
/// model.always(of_nodes("mutual exclusion"), |nodes| {
///     nodes.running().filter(|(_, state)| state.volatile).count() <= 1
/// })
/// # }
/// ```
pub fn of_nodes(property: impl Into<Property>) -> OfNodes {
    OfNodes(property.into())
}

/// Names a property that reads only the clients.
///
/// ```
/// # use quorate_checker::prelude::*;
/// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
/// model.recovers(of_clients("client 0 is answered"), Duration::from_secs(1), |clients| {
///     clients[0].waiting.is_none()
/// })
/// # }
/// ```
pub fn of_clients(property: impl Into<Property>) -> OfClients {
    OfClients(property.into())
}

/// The result of [`observed`].
#[derive(Clone, Copy, Debug)]
pub struct OfObserved(Property);

/// The result of [`of_nodes`].
#[derive(Clone, Copy, Debug)]
pub struct OfNodes(Property);

/// The result of [`of_clients`].
#[derive(Clone, Copy, Debug)]
pub struct OfClients(Property);

/// The name of a property, whose type decides [which part of a state](self) the property reads.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the name of a property",
    note = "give a `&'static str` or a `Property`, or `observed(..)`, `of_nodes(..)` or \
        `of_clients(..)` of one"
)]
pub trait Name<M: Machine, G: Ghost<M>> {
    /// The part of a state that the property's condition gets.
    type View<'a>: ?Sized;

    /// Erases the types of a condition, and records its scope.
    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition;
}

impl<M: Machine, G: Ghost<M>> Name<M, G> for Property {
    type View<'a> = Snapshot<'a, M, G>;

    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition {
        NamedCondition {
            property: self,
            condition: Condition::whole(condition),
        }
    }
}

impl<M: Machine, G: Ghost<M>> Name<M, G> for &'static str {
    type View<'a> = Snapshot<'a, M, G>;

    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition {
        NamedCondition {
            property: self.into(),
            condition: Condition::whole(condition),
        }
    }
}

impl<M: Machine, G: Ghost<M>> Name<M, G> for OfObserved {
    type View<'a> = Observed<'a, G>;

    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition {
        NamedCondition {
            property: self.0,
            condition: Condition::observed::<M, G>(condition),
        }
    }
}

impl<M: Machine, G: Ghost<M>> Name<M, G> for OfNodes {
    type View<'a> = [&'a NodeState<M>];

    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition {
        NamedCondition {
            property: self.0,
            condition: Condition::nodes(condition),
        }
    }
}

impl<M: Machine, G: Ghost<M>> Name<M, G> for OfClients {
    type View<'a> = [Client];

    fn with_condition(
        self,
        condition: impl Fn(&Self::View<'_>) -> bool + Send + Sync + 'static,
    ) -> NamedCondition {
        NamedCondition {
            property: self.0,
            condition: Condition::clients(condition),
        }
    }
}
