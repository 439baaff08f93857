//! Runs of a single machine, and random inputs for it.

use std::convert::Infallible;

use proptest::prelude::*;
use quorate_checker::contract::Move;
use quorate_machine::{
    Input, Machine, NodeId, Output, Sealed, Signature, Signed, State, boot, step,
};

/// The outputs of a step, on a disk that never fails.
pub(crate) fn released<M: Machine>(sealed: Sealed<M>) -> Vec<Output<M>> {
    let Ok(outputs) = sealed.persist(|_| Ok::<(), Infallible>(()));
    outputs
}

/// Gives an input to a node whose disk never fails.
pub(crate) fn give<M: Machine>(
    machine: &M,
    state: &mut State<M>,
    input: Input<M>,
) -> Vec<Output<M>> {
    let taken = step(machine, state.clone(), input);
    *state = taken.state;
    released(taken.sealed)
}

/// True if the message changes nothing at a node in this state, and has no outputs.
pub(crate) fn is_ignored<M: Machine>(
    machine: &M,
    state: &State<M>,
    from: NodeId,
    message: M::Message,
) -> bool {
    let mut after = state.clone();
    give(machine, &mut after, Input::Message { from, message }).is_empty() && after == *state
}

/// The outputs of a new node for these inputs, without those of its boot.
pub(crate) fn outputs_of<M: Machine>(
    machine: &M,
    inputs: impl IntoIterator<Item = Input<M>>,
) -> Vec<Output<M>> {
    let mut state = boot(machine, M::Durable::default()).state;
    let outputs = |input| give(machine, &mut state, input);
    inputs.into_iter().flat_map(outputs).collect()
}

pub(crate) fn events_in<M: Machine>(outputs: Vec<Output<M>>) -> Vec<M::Event> {
    pick!(outputs, Output::Event(event) => event)
}

/// A statement with an empty signature, for a machine whose keys accept that.
pub(crate) fn in_name_of<T>(by: u64, value: T) -> Signed<T> {
    Signed {
        by: NodeId(by),
        value,
        signature: Signature::default(),
    }
}

/// A datagram has 1,200 bytes, of which a frame takes less than a tenth.
pub(crate) fn assert_fits(message: &impl serde::Serialize) {
    let bytes = postcard::to_vec(message).expect("it can be encoded");
    assert!(bytes.len() <= 1_100, "{} bytes", bytes.len());
}

/// Collects a value for each item that matches a pattern.
macro_rules! pick {
    ($items:expr, $pattern:pat => $value:expr) => {
        Vec::from_iter($items.into_iter().filter_map(|item| match item {
            $pattern => Some($value),
            _ => None,
        }))
    };
}

/// A strategy for one of several constructors, with optional weights. Their arguments are
/// strategies; a field without one takes the function of its name, and `from(strategy)` stands for
/// any other strategy.
macro_rules! any_of {
    (@case from($strategy:expr)) => { $strategy };
    (@case $($path:ident)::+) => { Just($($path)::+) };
    (@case $($path:ident)::+($one:expr)) => { $one.prop_map($($path)::+) };
    (@case $($path:ident)::+($one:expr, $two:expr)) => {
        ($one, $two).prop_map(|(one, two)| $($path)::+(one, two))
    };
    (@case $($path:ident)::+ { $($field:ident $(: $strategy:expr)?),+ $(,)? }) => {
        ($(any_of!(@first $($strategy,)? $field()),)+)
            .prop_map(|($($field,)+)| $($path)::+ { $($field),+ })
    };
    (@first $first:expr $(, $default:expr)?) => { $first };
    (
        $($($weight:literal =>)? $($path:ident)::+ $(($($items:tt)*))? $({ $($fields:tt)* })?),+
        $(,)?
    ) => {
        proptest::strategy::Union::new_weighted(vec![$((
            any_of!(@first $($weight,)? 1),
            any_of!(@case $($path)::+ $(($($items)*))? $({ $($fields)* })?).boxed(),
        )),+])
        .boxed()
    };
}

pub(crate) use {any_of, pick};

pub(crate) fn call_id() -> impl Strategy<Value = u64> {
    any::<u64>()
}

pub(crate) fn node_below(end: u64) -> impl Strategy<Value = NodeId> {
    (0..end).prop_map(NodeId)
}

/// Mostly a member, and sometimes an id that no `NodeSet` holds.
pub(crate) fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![8 => 0..4_u64, 1 => Just(64_u64), 1 => any::<u64>()].prop_map(NodeId)
}

/// A client request, a message or a timer, with these weights against one restart.
pub(crate) fn any_move<M: Machine>(
    [calls, messages, timers]: [u32; 3],
    call: impl Strategy<Value = M::Call>,
    from: impl Strategy<Value = NodeId>,
    message: impl Strategy<Value = M::Message>,
    timer: impl Strategy<Value = M::Timer>,
) -> impl Strategy<Value = Move<M>> {
    prop_oneof![
        calls => call.prop_map(|call| Move::Input(Input::Call(call))),
        messages => (from, message)
            .prop_map(|(from, message)| Move::Input(Input::Message { from, message })),
        timers => timer.prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}
