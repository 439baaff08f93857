//! The interface of sequential specifications.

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
/// [`effect`](Self::effect), [`may_lead_to`](Self::may_lead_to) and
/// [`precedences`](Self::precedences) are optional hints that shorten the search. A false hint
/// gives false verdicts: test them with [`verdicts_by_strategy`](crate::verdicts_by_strategy).
pub trait Specification {
    /// A call of a client.
    type Call: Eq + Hash;
    /// A reply of the object.
    type Reply: Eq;
    /// The key of a part; `()` if there is one part.
    type Key: Ord;
    /// The state of one part.
    type Part: Clone + Eq + Hash;

    /// The bytes that a state allocates and its `Hash` does not visit, for the memory limit.
    const UNHASHED_BYTES: usize = 0;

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
            Effect::ANY
        }
    }

    /// Whether the call may give `reply` in this state, or in any state that is reachable from it
    /// by [`Effect::Updates`] of these `kinds`. For a call without a reply, whether the call may
    /// change one of those states. Returning true is always safe.
    fn may_lead_to(
        _part: &Self::Part,
        _kinds: u8,
        _call: &Self::Call,
        _reply: Option<&Self::Reply>,
    ) -> bool {
        true
    }

    /// Reports facts about all valid orders that contain the `required` operations and any of the
    /// others. `before(a, b)` says that in every such order that contains operation `b`, operation
    /// `a` comes before it. `before(b, b)` says that if there is a valid order, there is one
    /// without `b`. `a` and `b` are indices into `operations`, which has the operations of one
    /// part, sorted by time of call.
    fn precedences(
        &self,
        _operations: &[OperationOf<'_, Self>],
        _required: &[bool],
        _before: &mut dyn FnMut(usize, usize),
    ) {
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
    /// Results in a state that depends on the previous one.
    Updates {
        /// One or more bits, whose meaning is up to [`Specification::may_lead_to`].
        kinds: u8,
        /// True if the operation is possible in every state.
        is_blind: bool,
    },
}

impl<P> Effect<P> {
    /// An effect of which nothing is known.
    pub const ANY: Self = Self::Updates {
        kinds: u8::MAX,
        is_blind: false,
    };
}
