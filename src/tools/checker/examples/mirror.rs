//! A tiny protocol that is wrong: a node replies before the others have its value.

use quorate_checker::prelude::*;

state! {
    struct Mirror;
    enum Call { Put(u8), Get }
}

impl Protocol for Mirror {
    type Call = Call;
    type Reply = u8;
    type Message = u8;
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Call) {
        if let Call::Put(value) = call {
            node.durable = value;
            node.broadcast(value);
        }
        node.reply(id, node.durable);
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, value: u8) {
        node.durable = value;
    }
}

fn main() -> ExitCode {
    ClusterModel::of("mirror", 3, Mirror)
        .client([Call::Put(1), Call::Get])
        .crashes(0..3, 1)
        .linearizable(|register: &mut u8, call| {
            if let Call::Put(value) = call {
                *register = value;
            }
            *register
        })
        .main()
}
