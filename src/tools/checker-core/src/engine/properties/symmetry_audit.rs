//! Tests that the properties treat symmetric nodes alike.
//!
//! A symmetric search evaluates a property in one state of each class. If the property names a
//! node, it may be false only in the states that the search skips. Such a state can be very rare,
//! so no sample finds it. This audit evaluates the property in the skipped states too.

use quorate_machine::NodeId;

use crate::engine::symmetry_images::Images;
use crate::models::DynModel;
use crate::properties::property::DynProperty;
use crate::states::state::ModelState;
use crate::values::permutation::Permutation;

/// With more permutations than this, only those that swap two nodes are tried.
const PERMUTATIONS_MAX: usize = 24;

/// The permutations under which the audit compares a state, without the identity. The swaps are
/// enough to expose a property that names one node.
fn permutations(model: &DynModel) -> Vec<Permutation> {
    let swap = |[one, other]: [NodeId; 2]| Permutation::swap(model.len(), one, other);
    let swaps: Vec<Permutation> = model.symmetric_pairs().into_iter().map(swap).collect();
    let identity: Vec<NodeId> = (0..).map(NodeId).take(model.len()).collect();
    let mut all = vec![identity];
    let mut done = 0;
    while let Some(known) = all.get(done).cloned() {
        for swap in &swaps {
            let product: Vec<NodeId> = known.iter().map(|node| swap.node(*node)).collect();
            if !all.contains(&product) {
                all.push(product);
            }
        }
        if all.len() > PERMUTATIONS_MAX {
            return swaps;
        }
        done += 1;
    }
    all.into_iter().skip(1).map(Permutation::new).collect()
}

impl DynModel {
    /// Every pair of nodes that the model declares interchangeable.
    pub(crate) fn symmetric_pairs(&self) -> Vec<[NodeId; 2]> {
        let mut pairs = Vec::new();
        for &kind in &self.reductions.symmetric {
            for one in kind {
                let later = kind.iter().filter(|other| one < *other);
                pairs.extend(later.map(|other| [one, other]));
            }
        }
        pairs
    }

    /// The [`permutations`] of this model, computed once.
    pub(crate) fn audited_permutations(&self) -> &[Permutation] {
        self.caches.audited.get_or_init(|| permutations(self))
    }
}

/// Checks that `property` has the same value in `state` and in `image`, its image under the
/// permutation of `images`.
pub(crate) fn compare(
    images: &Images<'_>,
    property: &DynProperty,
    state: &ModelState,
    image: &ModelState,
) -> Result<(), String> {
    // For a `recovers` property, compare its goal, its `when` condition, and the second goal that
    // `then_reaches` sets.
    let values = |case: &DynProperty, state: &ModelState| {
        let second_goal = case
            .plan
            .new_call
            .as_ref()
            .and_then(|new_call| new_call.until.as_ref());
        [Some(&case.condition), case.plan.when.as_ref(), second_goal]
            .map(|condition| condition.map(|condition| condition.holds(&state.parts())))
    };
    let has_equal_image = |case: &DynProperty| {
        let expected = values(case, state);
        let counterparts = property.images_of(case, images.permutation);
        counterparts
            .iter()
            .any(|counterpart| values(counterpart, image) == expected)
    };
    if property.fair_suffixes().iter().all(has_equal_image) {
        return Ok(());
    }
    Err(format!(
        "{:?} has one value in {state:?} and another in its image",
        property.name
    ))
}
