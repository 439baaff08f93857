//! The reduction that drops obsolete messages, and its soundness check.
//!
//! The network of a model keeps every message, so the answer to a request that completed long ago
//! stays in the state forever. States that differ only in such answers multiply the size of the
//! search. A message is *obsolete* if delivering it changes nothing, now or in any later state.
//!
//! A model may drop obsolete messages
//! ([`ClusterModel::drop_obsolete`](crate::model::ClusterModel::drop_obsolete)). That is sound if
//! the messages that the model declares obsolete really are. This module checks that exhaustively,
//! in the same model with every message kept, and so suits only small models.
//! [`check_dropped`](crate::engine::check_dropped) does the same for models of millions of states.

use std::convert::Infallible;

use crate::error::SoundnessError;
use crate::models::DynModel;
use crate::oracles::brute_force::{States, visit};
use crate::states::action::Action;
use crate::states::state::ModelState;
use crate::values::value::Shared;

/// The number of cases in which each condition of soundness was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of states with every message kept.
    pub states: usize,
    /// The number of deliveries of an obsolete message. Each changed nothing, except that it may
    /// have sent other obsolete messages.
    pub inert: usize,
    /// The number of times that an obsolete message was still obsolete after a transition.
    pub stays: usize,
    /// The number of states with obsolete messages dropped.
    pub reduced: usize,
}

/// Checks the soundness of
/// [`ClusterModel::drop_obsolete`](crate::model::ClusterModel::drop_obsolete), in every state of
/// the model with every message kept.
///
/// # Errors
///
/// Describes the condition that fails, with the state or the counts that show it.
pub fn check_soundness<W: Into<DynModel>>(make: impl Fn() -> W) -> Result<Checked, SoundnessError> {
    check(&make().into(), &make().into().with_obsolete()).map_err(SoundnessError::Refuted)
}

fn check(reduced: &DynModel, model: &DynModel) -> Result<Checked, String> {
    let mut done = Checked::default();
    let seen = visit(model, |last, successors| {
        let obsolete: Vec<_> = last
            .network
            .iter()
            .filter(|envelope| reduced.is_obsolete(last, envelope))
            .cloned()
            .collect();
        for envelope in &obsolete {
            done.inert += 1;
            let delivery = Action::Deliver(envelope.clone());
            let mut delivered = model
                .branches(last, delivery)
                .into_iter()
                .filter_map(|action| model.apply(last, &action));
            if delivered.any(|next| relevant(reduced, &next) != relevant(reduced, last)) {
                return Err(format!(
                    "{envelope:?} was called obsolete, and changed {last:?}"
                ));
            }
        }
        for (action, next) in successors {
            let mut again = obsolete.iter();
            if let Some(again) = again.find(|envelope| !reduced.is_obsolete(next, envelope)) {
                return Err(format!(
                    "{again:?} was obsolete, and is so no more after {action:?} in {last:?}"
                ));
            }
            done.stays += obsolete.len();
        }
        Ok(())
    })?;
    done.states = seen.len();
    let expected: States = seen.iter().map(|state| relevant(reduced, state)).collect();
    let Ok(found) = visit::<Infallible>(reduced, |_, _| Ok(()));
    done.reduced = found.len();
    if expected == found {
        Ok(done)
    } else {
        Err(format!(
            "{} states differ in more than obsolete messages, but the reduced model has {}",
            expected.len(),
            found.len()
        ))
    }
}

/// The state without its obsolete messages.
fn relevant(reduced: &DynModel, state: &ModelState) -> ModelState {
    let kept = state
        .network
        .iter()
        .filter(|envelope| !reduced.is_obsolete(state, envelope));
    ModelState {
        network: Shared::new(kept.cloned().collect()),
        ..state.clone()
    }
}
