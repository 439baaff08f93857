//! The interface of sequential specifications.

use std::fmt::Debug;
use std::hash::Hash;

use crate::history::Operation;

/// An operation on the object that `S` specifies.
pub type OperationOf<'a, S> =
    Operation<'a, <S as Specification>::Call, <S as Specification>::Reply>;

/// A sequential specification: an initial state and a transition function.
///
/// An object may consist of independent parts, each with its own state, such as the keys of a
/// store. A history is then linearizable if and only if that of each part is (Herlihy & Wing,
/// theorem 1), so no state of the whole object is needed.
///
/// [`effect`](Self::effect) is an optional hint that shortens the search. A false hint gives false
/// verdicts.
pub trait Specification {
    /// A call of a client.
    type Call: Eq + Hash;
    /// A reply of the object.
    type Reply: Debug + Eq;
    /// The key of a part; `()` if there is one part.
    type Key: Ord;
    /// The state of one part.
    type Part: Clone + Eq + Hash;

    /// The part that a call concerns.
    fn key_of(call: &Self::Call) -> &Self::Key;

    /// The initial state of one part.
    fn part(&self, key: &Self::Key) -> Self::Part;

    /// The next state, and the reply.
    fn apply(part: &Self::Part, call: &Self::Call) -> (Self::Part, Self::Reply);

    /// True if a call never changes the state.
    fn only_reads(call: &Self::Call) -> bool;

    /// The next state, or none if the call cannot give `reply` in this state. An unknown reply
    /// (`None`) is always possible.
    fn allows(
        part: &Self::Part,
        call: &Self::Call,
        reply: Option<&Self::Reply>,
    ) -> Option<Self::Part> {
        let (next, given) = Self::apply(part, call);
        reply.is_none_or(|reply| *reply == given).then_some(next)
    }

    /// The effect of an operation, in every state that allows it.
    fn effect(call: &Self::Call, _reply: Option<&Self::Reply>) -> Effect<Self::Part> {
        if Self::only_reads(call) {
            Effect::Reads
        } else {
            Effect::Updates
        }
    }
}

/// The effect of an operation on a state of type `P`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect<P> {
    /// Changes nothing.
    Reads,
    /// Results in this state, and is possible in every state, as a write is.
    Overwrites(P),
    /// Results in this state, but is possible only in some states, as a successful compare-and-swap
    /// is. If the operation has no reply, it is possible in the remaining states too, and leaves
    /// them unchanged.
    Replaces(P),
    /// Results in a state that depends on the previous one. This is true of any operation.
    Updates,
}
