//! A machine whose states, inputs and outputs are encoded as bytes, so that a process can run it
//! without knowing its types. This is used to replay traces in real processes.

use quorate_machine::{Coins, Durable, Input, Machine, NodeId, Output, State, Step};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::values::value::encode;

/// An encoded value.
pub type Bytes = Vec<u8>;

/// An input that a process gets from the controller of the replay, rather than from the network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LocalInput {
    /// A client calls.
    Call(Bytes),
    /// A timer fires.
    Timer(Bytes),
    /// A message arrives that the node sent to itself.
    Own(Bytes),
}

/// The machine of one node, with encoded states, inputs and outputs.
pub trait EncodedMachine: Send + Sync {
    /// Boots the node from a disk that is rebuilt by applying `changes` to an empty disk.
    fn boot(&self, changes: &[Bytes], coins: &Coins) -> Stepped;
    /// Handles one input. `from` is the sender of a message.
    fn step(&self, state: &[u8], from: NodeId, input: &LocalInput, coins: &Coins) -> Stepped;
    /// True if the machine's local invariant holds in the encoded `state`.
    fn holds(&self, state: &[u8]) -> bool;
}

/// The result of one step, in bytes.
pub struct Stepped {
    /// The changes for the disk.
    pub changes: Vec<Bytes>,
    /// The state after the step.
    pub state: Bytes,
    /// The outputs, in order.
    pub outputs: Vec<EncodedOutput>,
}

/// A message or an event that a step produced. Requests to set or cancel timers are left out,
/// because the replay's script decides when timers fire.
pub enum EncodedOutput {
    /// A message to a node.
    Send(NodeId, Bytes),
    /// An event for the node's application, such as the answer to a call.
    Event(Bytes),
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("both sides are one program")
}

impl<M: Machine> EncodedMachine for M {
    fn boot(&self, changes: &[Bytes], coins: &Coins) -> Stepped {
        let mut durable = M::Durable::default();
        for change in changes {
            durable.apply(decode(change));
        }
        stepped(coins.boot(self, durable))
    }

    fn step(&self, state: &[u8], from: NodeId, input: &LocalInput, coins: &Coins) -> Stepped {
        let input = match input {
            LocalInput::Call(call) => Input::Call(decode(call)),
            LocalInput::Timer(timer) => Input::Timer(decode(timer)),
            LocalInput::Own(message) => Input::Message {
                from,
                message: decode(message),
            },
        };
        stepped(coins.step(self, state_of::<M>(state), input))
    }

    fn holds(&self, state: &[u8]) -> bool {
        Machine::holds(self, &state_of::<M>(state))
    }
}

fn state_of<M: Machine>(state: &[u8]) -> State<M> {
    let (durable, volatile) = decode(state);
    State { durable, volatile }
}

fn stepped<M: Machine>(step: Step<M>) -> Stepped {
    let Step { state, sealed } = step;
    let mut changes = Vec::new();
    let outputs = sealed.persist(|all| {
        changes = all.iter().map(encode).collect();
        Ok::<(), std::convert::Infallible>(())
    });
    let Ok(outputs) = outputs;
    let outputs = outputs.into_iter().filter_map(|output| match output {
        Output::Send { to, message } => Some(EncodedOutput::Send(to, encode(&message))),
        Output::Event(event) => Some(EncodedOutput::Event(encode(&event))),
        Output::SetTimer(_) | Output::CancelTimer(_) => None,
    });
    Stepped {
        changes,
        state: encode(&(&state.durable, &state.volatile)),
        outputs: outputs.collect(),
    }
}
