//! A lock server that grants leases, each with a fencing token that is larger than all before it.

use quorate::prelude::*;

state! {
    struct Lock { lease_ms: u64, #[serde(skip)] expires: bool }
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
        let ms = match timer {
            Timer::Expire => self.lease_ms,
            Timer::Retry(_) => 100,
        };
        Duration::from_millis(ms)..Duration::from_millis(ms + 10)
    }

    fn status(
        &self,
        _: NodeId,
        durable: &Durable,
        _: &Self::Volatile,
    ) -> Vec<(&'static str, StatusValue)> {
        vec![
            ("tokens", durable.granted.len().into()),
            ("is_held", durable.is_held.into()),
        ]
    }
}

fn model(name: &str, expires: bool) -> ModelOf<Lock> {
    let lease_ms = 500;
    ClusterModel::of(name, 3, Lock { lease_ms, expires })
        .client_at(NodeId(1), [Call::Acquire, Call::Acquire])
        .client([Call::Acquire, Call::Acquire])
        .crashes(0..3, 1)
        .linearizable(|token: &mut usize, _| std::mem::replace(token, *token + 1))
        .always("each token is on a disk", |model| {
            let granted = model.durable_states().map(|(_, disk)| disk.granted.len());
            let count: usize = granted.sum();
            let operations = model.ghost.operations();
            operations.iter().all(|one| one.reply < Some(&count))
        })
        .each_step("no token is forgotten", |before, after| {
            before.durable.granted.len() <= after.durable.granted.len()
        })
}

fn main() -> ExitCode {
    let bug = Check::violates(RETURNS, || model("no-expiry", false));
    model("lock", true).main_with([bug])
}
