//! Reliable broadcast of one bit from n0, while one node is Byzantine (Bracha, *Asynchronous
//! Byzantine Agreement Protocols*, Information and Computation 75(2), 1987).
//! See "Byzantine nodes" in the book.

use quorate::prelude::*;

/// The number of Byzantine nodes that the thresholds allow for.
const F: usize = 1;
const SENDER: NodeId = NodeId(0);

state! {
    /// With `forgets`, a node discards the votes that it no longer needs, which saves states.
    struct Bracha { forgets: bool }
    enum Message { Initial(bool), Echo(bool), Ready(bool) }
    #[derive(Default)]
    struct Volatile {
        echo: Option<bool>,
        ready: Option<bool>,
        delivered: Option<bool>,
        /// The first vote of each node, in each of the two rounds.
        echoes: BTreeMap<NodeId, bool>,
        readies: BTreeMap<NodeId, bool>,
    }
}

impl Protocol for Bracha {
    type Call = (); // Asks for the delivered bit.
    type Reply = Option<bool>;
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Volatile;

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == SENDER {
            node.volatile.echo = Some(true);
            self.advance(node);
        }
        self.on_timer(node, ());
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, node.volatile.delivered);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        let votes = &mut node.volatile;
        let votes_before = (votes.echo, votes.ready);
        match message {
            Message::Initial(bit) if from == SENDER => _ = votes.echo.get_or_insert(bit),
            Message::Initial(_) => {}
            Message::Echo(bit) => _ = votes.echoes.entry(from).or_insert(bit),
            Message::Ready(bit) => _ = votes.readies.entry(from).or_insert(bit),
        }
        self.advance(node);
        if (node.volatile.echo, node.volatile.ready) != votes_before {
            send_votes(node);
        }
    }

    /// The paper assumes links that lose nothing. Ours do lose messages, so nodes repeat theirs.
    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        send_votes(node);
        node.set_timer(());
    }
}

impl Bracha {
    /// Takes each step of the protocol for which the node has enough votes. Its own votes count.
    fn advance(&self, node: &mut Node<Self>) {
        let quorum = node.members.len() - F;
        let votes = &mut node.volatile;
        let count = |votes: &BTreeMap<NodeId, bool>, own: Option<bool>, bit| {
            votes
                .values()
                .chain(&own)
                .filter(|vote| **vote == bit)
                .count()
        };
        for bit in [false, true] {
            // More than F votes include a correct node's, so some correct node has seen a quorum.
            if count(&votes.echoes, votes.echo, bit) >= quorum
                || count(&votes.readies, None, bit) > F
            {
                votes.ready.get_or_insert(bit);
            }
            if count(&votes.readies, votes.ready, bit) >= quorum {
                votes.delivered.get_or_insert(bit);
            }
        }
        if self.forgets && votes.ready.is_some() {
            votes.echoes.clear();
        }
        if self.forgets && votes.delivered.is_some() {
            votes.readies.clear();
        }
    }
}

fn send_votes(node: &mut Node<Bracha>) {
    if let Some(bit) = node.volatile.echo {
        if node.id == SENDER {
            node.broadcast(Message::Initial(bit));
        }
        node.broadcast(Message::Echo(bit));
    }
    if let Some(bit) = node.volatile.ready {
        node.broadcast(Message::Ready(bit));
    }
}

const AGREEMENT: &str = "no two correct nodes deliver different bits";

/// A model in which one node may send any message to any other, at any time.
fn model(name: &str, count: usize, byzantine: NodeId, protocol: Bracha) -> ModelOf<Bracha> {
    let messages = [false, true].map(|bit| {
        [
            Message::Initial(bit),
            Message::Echo(bit),
            Message::Ready(bit),
        ]
    });
    ClusterModel::of(name, count, protocol)
        .describe(&format!("{count} nodes, of which {byzantine} is Byzantine"))
        .byzantine_any_of(byzantine, messages.concat())
        .always(AGREEMENT, |model| {
            let bits = model
                .running()
                .filter_map(|(_, node)| node.volatile.delivered);
            bits.collect::<BTreeSet<_>>().len() <= 1
        })
        .sometimes("all correct nodes deliver", |model| {
            model
                .running()
                .all(|(_, node)| node.volatile.delivered.is_some())
        })
}

/// The sender is Byzantine. Nobody has to deliver then, but if one correct node does, all must.
fn byzantine_sender(name: &str, count: usize, protocol: Bracha) -> ModelOf<Bracha> {
    model(name, count, SENDER, protocol).recovers_with(
        "if one correct node delivers, all do",
        Duration::from_secs(1),
        |model| {
            model
                .running()
                .all(|(_, node)| node.volatile.delivered.is_some())
        },
        |suffix| {
            suffix.when(|model| {
                model
                    .running()
                    .any(|(_, node)| node.volatile.delivered.is_some())
            })
        },
    )
}

/// The sender is correct, so every correct node must deliver its bit, and no other.
fn correct_sender(protocol: Bracha) -> ModelOf<Bracha> {
    model("correct-sender", 4, NodeId(3), protocol)
        .always("only the sender's bit is delivered", |model| {
            model
                .running()
                .all(|(_, node)| node.volatile.delivered != Some(false))
        })
        .recovers(
            "every correct node delivers",
            Duration::from_secs(1),
            |model| {
                model
                    .running()
                    .all(|(_, node)| node.volatile.delivered.is_some())
            },
        )
}

fn main() -> ExitCode {
    const BRACHA: Bracha = Bracha { forgets: true };
    let receivers = NodeSet::from(1..4);
    byzantine_sender("bracha", 4, BRACHA).main_with([
        Check::holds(|| correct_sender(BRACHA)),
        Check::violates(AGREEMENT, || byzantine_sender("three-nodes", 3, BRACHA)),
        // The first model again, in the other sizes that the book compares.
        Check::holds(|| byzantine_sender("keeps-votes", 4, Bracha { forgets: false })).deep(),
        Check::holds(move || byzantine_sender("symmetric", 4, BRACHA).symmetric(receivers)),
    ])
}
