//! A user's protocol and a user's state machine, written as the tutorial teaches: each keeps a
//! `Map` in a `state!` struct, and does nothing for its journal. The benchmark's own executable
//! serves them.

use std::process::ExitCode;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, NodeSet, state};
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::{Service, command, state_machine};

use super::stores::{OWN, OWN_STATE};

state! {
    /// Copies each write to all members, and then replies. It tolerates no fault.
    struct Mirror;

    enum Call { Put(String, String) }

    enum Message {
        Store { id: CallId, key: String, value: String },
        Stored { id: CallId },
    }

    #[derive(Default)]
    struct Durable { values: Map<String, String> }
}

impl Protocol for Mirror {
    type Call = Call;
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = Durable;
    /// For each unanswered client request, the members that have stored its write.
    type Volatile = Map<CallId, NodeSet>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, Call::Put(key, value): Call) {
        node.durable.values.insert(key.clone(), value.clone());
        node.volatile.insert(id, node.id.into());
        node.broadcast(Message::Store { id, key, value });
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Store { id, key, value } => {
                node.durable.values.insert(key, value);
                node.send(from, Message::Stored { id });
            }
            Message::Stored { id } => {
                let Some(copies) = node.volatile.get_mut(&id) else {
                    return;
                };
                copies.insert(from);
                if *copies == node.members {
                    node.volatile.remove(&id);
                    node.reply(id, ());
                }
            }
        }
    }
}

impl StateMachine for Durable {
    type Command = Call;
    /// True if the key had a value.
    type Reply = bool;

    fn apply(&mut self, Call::Put(key, value): Call) -> bool {
        self.values.insert(key, value).is_some()
    }
}

/// Runs this process as the server's command line for both.
pub(crate) fn main() -> ExitCode {
    let services = [
        Service::protocol(OWN, 2..=64, Mirror),
        state_machine::service::<Durable>(OWN_STATE),
    ];
    command::main("growth", &services)
}
