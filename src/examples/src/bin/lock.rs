//! A lock server that grants leases, each with a fencing token that is larger than all before it.

use quorate::prelude::*;

state! {
    struct Lock { expires: bool }
    enum Call { Acquire }
    enum Message { Acquire(CallId), Granted(CallId, usize) }
    enum Timer { Retry(CallId), Expire }
    // `granted` has the token of each client request. Tokens count from 0.
    #[derive(Default)] struct Durable { granted: Map<CallId, usize>, is_held: bool }
}

impl Protocol for Lock {
    type Call = Call;
    type Reply = usize;
    type Message = Message;
    type Timer = Timer;
    type Durable = Durable;
    type Volatile = BTreeSet<CallId>; // The client requests that wait.

    fn on_start(&self, node: &mut Node<Self>) {
        if node.durable.is_held && self.expires {
            node.set_timer(Timer::Expire);
        }
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Call) {
        node.volatile.insert(id);
        self.on_timer(node, Timer::Retry(id));
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Acquire(id) => {
                if !node.durable.is_held && !node.durable.granted.contains_key(&id) {
                    node.durable.granted.insert(id, node.durable.granted.len());
                    node.durable.is_held = true;
                    self.on_start(node);
                }
                if let Some(&token) = node.durable.granted.get(&id) {
                    node.send(from, Message::Granted(id, token));
                }
            }
            Message::Granted(id, token) if node.volatile.remove(&id) => node.reply(id, token),
            Message::Granted(..) => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, timer: Timer) {
        match timer {
            Timer::Retry(id) if node.volatile.contains(&id) => {
                node.send(NodeId(0), Message::Acquire(id));
                node.set_timer(timer);
            }
            Timer::Retry(_) => {}
            Timer::Expire => node.durable.is_held = false,
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let ms = if *timer == Timer::Expire { 500 } else { 100 };
        Duration::from_millis(ms)..Duration::from_millis(ms + 10)
    }
}

fn model(name: &str, expires: bool) -> ModelOf<Lock> {
    ClusterModel::of(name, 3, Lock { expires })
        .client_at(NodeId(1), [Call::Acquire, Call::Acquire])
        .client([Call::Acquire, Call::Acquire])
        .crashes(0..3, 1)
        .linearizable(|token: &mut usize, _| std::mem::replace(token, *token + 1))
}

fn main() -> ExitCode {
    let bug = Check::violates(RETURNS, || model("no-expiry", false));
    model("lock", true).main_with([bug])
}
