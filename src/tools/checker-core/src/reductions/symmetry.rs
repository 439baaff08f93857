//! Symmetry reduction: states that differ only by a renaming of interchangeable nodes count as one.
//!
//! If a model treats some nodes alike, renaming those nodes in a state gives an equivalent state,
//! called its *image*. It is enough to visit one state of each equivalence class. A model declares
//! its interchangeable nodes with
//! [`ClusterModel::symmetric`](crate::model::ClusterModel::symmetric). The reduction is sound if
//! renaming commutes with every action, which [`check_soundness`] checks exhaustively, in the same
//! model without the reduction.
//!
//! The idea is Ip and Dill's, *Better Verification Through Symmetry* (CHDL 1993), with node ids in
//! the role of their *scalarsets*. The symmetry of stateright 0.31's actors is not used, because it
//! ignores the ids inside timers, and so takes different states for one.

use std::collections::HashSet;

use fastrand::Rng;

use crate::engine::not_replayable;
use crate::engine::properties::symmetry_audit;
use crate::engine::symmetry_images::{Images, class, swaps};
use crate::engine::{Options, WALK, ignore_progress, search};
use crate::error::SoundnessError;
use crate::models::DynModel;
use crate::oracles::brute_force::{successors, visit};
use crate::properties::property::Kind;
use crate::states::action::Action;
use crate::states::state::ModelState;
pub use crate::values::permutation::Permutation;

/// The number of cases in which each condition of soundness was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of states without the reduction.
    pub states: usize,
    /// The number of times that a transition from a state had a matching transition from the
    /// state's image.
    pub permuted: usize,
    /// The number of times that a property had the same value in a state and in its image.
    pub evaluated: usize,
    /// The number of equivalence classes, which equals the number of states with the reduction.
    pub reduced: usize,
}

/// Checks the soundness of [`ClusterModel::symmetric`](crate::model::ClusterModel::symmetric) in
/// every state of the model without the reduction: swapping two symmetric nodes commutes with every
/// action, and changes the value of no property. Swaps of neighbours are enough, since all
/// permutations are made of them.
///
/// Two cases are checked less strictly. A Byzantine node need not be able to forge the exact image
/// of a forged message, if it can forge another message with the same effect. For a `recovers`
/// property, only the goals and the `when` condition are compared. The run towards a goal is not,
/// because its schedule breaks ties by node id and so is not symmetric. Nor is the value that
/// `then_keeps` watches, which may rightly contain node ids.
///
/// # Errors
///
/// Describes the condition that fails, with the state or the counts that show it.
pub fn check_soundness<W: Into<DynModel>>(make: impl Fn() -> W) -> Result<Checked, SoundnessError> {
    check(&make().into(), &make().into().without_symmetry()).map_err(SoundnessError::Refuted)
}

fn check(reduced: &DynModel, model: &DynModel) -> Result<Checked, String> {
    let swaps = swaps(model.len(), &reduced.reductions.symmetric);
    let mut images = Images::all(model, &swaps);
    let mut done = Checked::default();
    begins_alike(model, &mut images)?;
    let seen = visit::<String>(model, |state, successors| {
        for image in &mut images {
            commutes(image, state, successors, &mut done)?;
        }
        Ok(())
    })?;
    done.states = seen.len();
    let mut counted = HashSet::new();
    for state in &seen {
        if !counted.contains(state) {
            done.reduced += 1;
            counted.extend(class(&mut images, state));
        }
    }
    let found = search(reduced, Options::default(), &mut ignore_progress).unique;
    if found == done.reduced {
        Ok(done)
    } else {
        Err(format!(
            "{} states are no permutations of each other, but the reduced model has {found}",
            done.reduced
        ))
    }
}

fn begins_alike(model: &DynModel, images: &mut [Images<'_>]) -> Result<(), String> {
    let initial = model.initial();
    let is_alike = images
        .iter_mut()
        .all(|image| image.state(&initial) == initial);
    is_alike
        .then_some(())
        .ok_or_else(|| "the initial state is not its own image".to_owned())
}

/// Checks that a permutation commutes with each of the `transitions` from `state`, and changes
/// neither the value of a property nor that of the boundary.
fn commutes(
    images: &mut Images<'_>,
    state: &ModelState,
    transitions: &[(Action, ModelState)],
    done: &mut Checked,
) -> Result<(), String> {
    let model = images.model;
    let image = images.state(state);
    let found = successors(model, &image);
    // Several outcomes of a choice may lead to one state, and their number need not be symmetric.
    let distinct = |transitions: &[(Action, ModelState)]| {
        let plain = transitions
            .iter()
            .map(|(action, next)| (action.plain(), next));
        plain.collect::<HashSet<_>>().len()
    };
    if distinct(&found) != distinct(transitions) {
        return Err(format!(
            "{} actions are possible in {state:?}, and {} in its image",
            distinct(transitions),
            distinct(&found)
        ));
    }
    for (action, next) in transitions {
        let expected = (images.action(action), images.state(next));
        // Among forged messages with the same effect, a Byzantine node may send any one. For those
        // actions, compare only the resulting state.
        let is_forged = matches!(action.plain(), Action::Forge(_));
        if !found.iter().any(|successor| {
            successor.1 == expected.1 && (is_forged || *successor.0.plain() == expected.0)
        }) {
            return Err(format!(
                "{action:?} in {state:?} has no image that ends in that of {next:?}"
            ));
        }
        done.permuted += 1;
    }
    for property in model.properties() {
        symmetry_audit::compare(images, property, state, &image)?;
        done.evaluated += 1;
    }
    if model.is_within_boundary(state) != model.is_within_boundary(&image) {
        return Err(format!(
            "{state:?} is on one side of the boundary, and its image on the other"
        ));
    }
    Ok(())
}

impl DynModel {
    /// Checks the same conditions as [`check_soundness`] in `states` states of random walks. This
    /// works in a model of any size.
    ///
    /// # Errors
    ///
    /// [`SoundnessError::Refuted`], if the nodes are not symmetric.
    pub fn check_symmetry_on_walks(&self, states: usize) -> Result<(), SoundnessError> {
        let swaps = swaps(self.len(), &self.reductions.symmetric);
        let mut images = Images::all(self, &swaps);
        begins_alike(self, &mut images).map_err(SoundnessError::Refuted)?;
        let mut rng = Rng::with_seed(1);
        let mut state = self.initial();
        for _ in 0..states {
            let mut next = successors(self, &state);
            for image in &mut images {
                commutes(image, &state, &next, &mut Checked::default())
                    .map_err(SoundnessError::Refuted)?;
            }
            next.retain(|(_, next)| self.is_within_boundary(next));
            let next = rng.choice(next).filter(|_| rng.usize(..WALK) != 0);
            state = next.map_or_else(|| self.initial(), |(_, next)| next);
        }
        Ok(())
    }

    /// Renames the nodes in `path` so that it is a counterexample to the property named `property`.
    /// A fair suffix breaks ties by node id, so it may fail from only some states of an
    /// equivalence class. For a `sometimes` or `eventually` property, returns `path` unchanged.
    ///
    /// This replays the path by the plain definition of a step, and evaluates the property anew.
    /// Call it within [`guarded`](crate::tooling::guarded), which returns an error if the property
    /// then holds.
    pub fn violating_path(&self, property: &str, path: &[Action]) -> Vec<Action> {
        let mut properties = self.properties().iter();
        let refuted = properties.find(|candidate| {
            candidate.name == property
                && matches!(candidate.kind, Kind::Always | Kind::Recovers { .. })
        });
        let swaps = swaps(self.len(), &self.reductions.symmetric);
        let mut images = Images::all(self, &swaps);
        let mut seen = HashSet::new();
        let mut waiting = vec![path.to_vec()];
        while let Some((refuted, path)) = refuted.zip(waiting.pop()) {
            let end = path
                .iter()
                .try_fold(self.initial(), |state, action| self.apply(&state, action));
            if end.is_some_and(|end| self.is_refuted_in(refuted, &end)) {
                return path;
            }
            if seen.insert(path.clone()) {
                waiting.extend(
                    images
                        .iter_mut()
                        .filter_map(|image| image_of_path(image, &path)),
                );
            }
        }
        if refuted.is_some() {
            not_replayable(self);
        }
        path.to_vec()
    }
}

/// The path that leads through the images of the states of `path`. Renaming its actions would not
/// be enough: the outcome of a choice may be an index into a list of nodes, and a renamed forgery
/// may be one that no Byzantine node would send. Returns `None` if the nodes are not symmetric.
fn image_of_path(images: &mut Images<'_>, path: &[Action]) -> Option<Vec<Action>> {
    let model = images.model;
    let mut state = model.initial();
    let mut image = Vec::new();
    for action in path {
        let mut candidates = successors(model, &images.state(&state));
        state = model.apply(&state, action)?;
        let next = images.state(&state);
        candidates.retain(|(_, after)| *after == next);
        let renamed = images.action(action);
        let same = candidates
            .iter()
            .find(|(candidate, _)| *candidate.plain() == renamed);
        image.push(same.or(candidates.first())?.0.clone());
    }
    Some(image)
}
