//! Chain replication of one value: put at the head, get at the tail (van Renesse and Schneider,
//! OSDI 2004).

use quorate::prelude::*;

state! {
    struct Chain;
    enum Call { Put(String), Get }
    enum Reply { Done, Value(Option<String>) }
    enum Message { Write(Durable), Stored { version: u64 } }
    #[derive(Default)] struct Durable { version: u64, value: Option<String> }
}

const HEAD: NodeId = NodeId(0);

impl Protocol for Chain {
    type Call = Call;
    type Reply = Reply;
    type Message = Message;
    type Timer = ();
    type Durable = Durable;
    type Volatile = BTreeMap<u64, CallId>; // The puts that wait for the tail, by version.

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Call) {
        let is_tail = !node.members.contains(NodeId(node.id.0 + 1));
        match call {
            Call::Put(value) if node.id == HEAD => {
                node.durable.version += 1;
                node.durable.value = Some(value);
                node.volatile.insert(node.durable.version, id);
                self.on_timer(node, ());
            }
            Call::Get if is_tail => node.reply(id, Reply::Value(node.durable.value.clone())),
            Call::Put(_) | Call::Get => node.refuse(id),
        }
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
        let next = NodeId(node.id.0 + 1);
        match message {
            Message::Write(written @ Durable { version, .. }) => {
                node.durable = written.max(node.durable.clone()); // The write may be old.
                if node.members.contains(next) {
                    return node.send(next, Message::Write(node.durable.clone()));
                }
                node.send(HEAD, Message::Stored { version });
            }
            Message::Stored { version } => {
                let later = node.volatile.split_off(&(version + 1));
                let done = std::mem::replace(&mut node.volatile, later);
                done.values().for_each(|id| node.reply(*id, Reply::Done));
            }
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        if !node.volatile.is_empty() {
            node.send(NodeId(1), Message::Write(node.durable.clone()));
            node.set_timer(()); // Repeat the write, which may get lost.
        }
    }
}

fn register(value: &mut Option<String>, call: Call) -> Reply {
    match call {
        Call::Put(new) => {
            *value = Some(new);
            Reply::Done
        }
        Call::Get => Reply::Value(value.clone()),
    }
}

fn main() -> ExitCode {
    ClusterModel::of("chain", 3, Chain)
        .client_at(HEAD, [Call::Put("a".into()), Call::Put("b".into())])
        .client([Call::Get, Call::Put("c".into()), Call::Get])
        .crashes(0..3, 1)
        .linearizable(register)
        .main()
}

#[test]
fn a_read_follows_a_write_despite_two_crashes() {
    ClusterModel::of("two-crashes", 3, Chain)
        .client_at(HEAD, [Call::Put("a".into())])
        .client([Call::Get, Call::Get])
        .crashes(0..3, 2)
        .linearizable(register)
        .assert_holds();
}
