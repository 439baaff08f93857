//! A protocol that is right only on a network that repeats no message.

use quorate_checker::prelude::*;

state! {
    struct Counter;
}

impl Protocol for Counter {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = u8;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.durable += 1;
        node.send(NodeId(1), ());
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, (): ()) {
        node.durable += 1;
    }
}

fn main() -> ExitCode {
    ClusterModel::of("counter", 2, Counter)
        .network(Network::AtMostOnce)
        .client_at(0..1, [(), ()])
        .always(of_nodes("the copy is never ahead"), |nodes| {
            nodes[1].durable() <= nodes[0].durable()
        })
        .main()
}
