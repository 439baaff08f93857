//! The contract that every machine must obey, for property tests. It can be checked on any machine
//! and any sequence of inputs.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Durable, Input, Machine, Output, State, Step, Value, boot, step};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// One thing that happens to a lone node in a property test.
#[derive(Clone, Debug)]
pub enum Move<M: Machine> {
    /// An input, which may be a forged message. A timer fires only if it is set.
    Input(Input<M>),
    /// A crash, and a restart from the disk.
    Restart,
}

/// Runs `moves` through `machine`, and asserts the rules of the contract:
///
/// - Equal states and inputs give equal results, and nothing panics.
/// - [`Machine::holds`] is true of every state, and [`Machine::still_holds`] after every step.
/// - Every value is unchanged after it is encoded and decoded. For messages and durable changes,
///   that also holds in the [encoding that real nodes use](quorate_machine::encoding).
/// - Applying the changes of a step to the old durable state gives the new one.
///
/// # Panics
///
/// If a rule is violated.
pub fn check<M: Machine>(machine: &M, moves: Vec<Move<M>>) {
    let mut journal = M::Durable::default();
    let mut timers = BTreeSet::new();
    let mut state = take(
        machine,
        boot(machine, journal.clone()),
        &mut journal,
        &mut timers,
    );
    for one in moves {
        match one {
            Move::Restart => {
                timers.clear();
                let booted = boot(machine, journal.clone());
                state = take(machine, booted, &mut journal, &mut timers);
            }
            Move::Input(input) => {
                if let Input::Timer(timer) = &input
                    && !timers.remove(timer)
                {
                    continue;
                }
                encoded(&input);
                if let Input::Message { message, .. } = &input {
                    encoded_by_name(message);
                }
                let before = state.clone();
                let twice = step(machine, state.clone(), input.clone());
                let once = step(machine, state, input);
                assert_eq!(once, twice, "equal arguments give equal results");
                let still = machine.still_holds(&before.durable, &once.state);
                assert!(
                    still,
                    "the local invariant of {:?}, after {before:?}",
                    once.state
                );
                state = take(machine, once, &mut journal, &mut timers);
            }
        }
    }
}

fn take<M: Machine>(
    machine: &M,
    taken: Step<M>,
    journal: &mut M::Durable,
    timers: &mut BTreeSet<M::Timer>,
) -> State<M> {
    let Step { state, sealed } = taken;
    assert!(machine.holds(&state), "the local invariant of {state:?}");
    let clean = sealed.is_clean();
    let before = journal.clone();
    let outputs = sealed.persist(|changes| {
        for change in changes {
            encoded(change);
            encoded_by_name(change);
            journal.apply(change.clone());
        }
        Ok::<(), ()>(())
    });
    assert_eq!(
        *journal, state.durable,
        "the changes, applied, give the durable state"
    );
    assert_eq!(
        clean,
        before == state.durable,
        "clean if and only if nothing changed"
    );
    encoded(&state.durable);
    encoded(&state.volatile);
    for output in outputs.expect("this disk does not fail") {
        encoded(&output);
        match output {
            Output::SetTimer(timer) => {
                let range = machine.delay(&timer);
                assert!(range.start < range.end, "some delay is possible");
                timers.insert(timer);
            }
            Output::CancelTimer(timer) => {
                timers.remove(&timer);
            }
            Output::Send { message, .. } => encoded_by_name(&message),
            Output::Event(_) => {}
        }
    }
    state
}

/// A real node stops if it cannot encode a message or a change.
fn encoded_by_name<T: Value>(value: &T) {
    let bytes = encode(value).unwrap_or_else(|error| panic!("{error}: {value:?}"));
    assert_eq!(
        decode(&bytes).as_ref(),
        Ok(value),
        "a value survives its encoding"
    );
}

fn encoded<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let bytes = postcard::to_vec(value).expect("plain data can be encoded");
    let back = postcard::from_bytes::<T>(&bytes).expect("what was encoded can be decoded");
    assert_eq!(*value, back, "a value survives its encoding");
}
