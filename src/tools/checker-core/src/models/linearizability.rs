//! The property that the history of the clients' calls is linearizable.
//!
//! `calls/history.rs` records that history, and the crate `quorate-linearizability` searches for an
//! order.

use std::hash::Hash;
use std::sync::Arc;

use quorate_linearizability::{Limits, check_function};
use quorate_machine::Machine;

use crate::models::ClusterModel;
use crate::models::calls::{HistoryCheck, LINEARIZABLE, OfCalls, REPLIES};
use crate::properties::explanation::Evidence;
use crate::properties::scope::observed;
use crate::states::ghost::Ghost;
use crate::values::value::DynValue;

/// # Linearizability
impl<M: Machine, G: Ghost<M> + OfCalls> ClusterModel<M, G> {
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
    /// # fn example<P: Protocol<Call = Call, Reply = u8>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // The object is a register that starts at 0. Each call returns the register's new value.
    /// model.linearizable(|register: &mut u8, call| {
    ///     if let Call::Put(value) = call {
    ///         *register = value;
    ///     }
    ///     *register
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn linearizable<S: Clone + Default + Eq + Hash>(
        self,
        apply: impl Fn(&mut S, G::Call) -> G::Reply + Send + Sync + 'static,
    ) -> Self {
        let check: HistoryCheck<G::Call, G::Reply> = Arc::new(move |operations, form, limits| {
            let apply = |object: &mut S, call: &G::Call| form(apply(object, call.clone()));
            check_function(S::default(), apply, |_| (), operations, limits)
        });
        self.with(|model| model.specification = Some(Arc::new(Arc::clone(&check))))
            .except(REPLIES)
            .sometimes(observed(REPLIES), |model| {
                let operations = model.ghost.calls().operations();
                operations.iter().any(|one| one.reply.is_some())
            })
            .always(observed(LINEARIZABLE), move |model| {
                let operations = model.ghost.calls().operations();
                let replies: Vec<_> = operations
                    .iter()
                    .map(|one| one.reply.cloned().map(DynValue::new))
                    .collect();
                let erased: Vec<_> = operations
                    .iter()
                    .zip(&replies)
                    .map(|(one, reply)| one.with(one.call, reply.as_ref()))
                    .collect();
                let report = check(&erased, DynValue::new, Limits::default());
                if let Some(violation) = report.violations.first() {
                    let calls = violation.conflict.iter().copied().map(G::id_of);
                    let sentence = "No order of the calls explains these replies.";
                    return Err(Evidence::from(sentence.to_owned()).with_calls(calls));
                }
                crate::require!(
                    report.undecided.is_none(),
                    "The history is too hard to decide, so it may be correct."
                )
            })
    }
}
