//! Randomised consensus on one bit, while a minority of the nodes is down (Ben-Or, *Another
//! Advantage of Free Choice: Completely Asynchronous Agreement Protocols*, PODC 1983, protocol A).
//! See "Coins" in the book.
//!
//! The paper's links lose nothing, and its processes never restart. Here a node keeps its latest
//! vote on disk and repeats it, and a node that has fallen behind copies a later vote.

use quorate::prelude::*;

state! {
    /// Without `adopts`, a node tosses its coin although it has seen a bit proposed: a seeded bug.
    struct BenOr { adopts: bool }
    /// The two halves of a round: the paper's messages of type 1 and of type 2.
    #[derive(Copy)]
    enum Phase { Report, Proposal }
    /// A proposal without a bit is the paper's "?". A report always has a bit.
    #[derive(Copy)]
    struct Vote { round: u64, phase: Phase, bit: Option<bool> }
    enum Message { Vote(Vote), Decided(bool) }
    #[derive(Default)]
    enum Status { #[default] Idle, Voting(Vote), Decided(bool) }
    #[derive(Default)]
    struct Volatile {
        /// The bits of the other nodes in the round and phase of this node's own vote.
        heard: BTreeMap<NodeId, Option<bool>>,
        waiting: BTreeSet<CallId>,
    }
}

impl Protocol for BenOr {
    type Call = bool; // Offers a bit.
    type Reply = bool; // The decided bit.
    type Message = Message;
    type Timer = ();
    type Durable = Status;
    type Volatile = Volatile;

    fn on_start(&self, node: &mut Node<Self>) {
        send_vote(node);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, bit: bool) {
        node.volatile.waiting.insert(id);
        match node.durable {
            Status::Idle => {
                begin_round(node, 1, bit);
                send_vote(node);
                self.advance(node);
            }
            Status::Voting(_) => {}
            Status::Decided(bit) => decide(node, bit),
        }
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        let vote = match message {
            Message::Vote(vote) => vote,
            Message::Decided(bit) => return decide(node, bit),
        };
        match node.durable {
            Status::Decided(bit) => return node.send(from, Message::Decided(bit)),
            Status::Voting(own) if own.stage() > vote.stage() => return,
            Status::Voting(own) if own.stage() == vote.stage() => {}
            // The node has fallen behind. It could have cast the same vote, had it received the
            // same messages as the sender and tossed the same coins.
            Status::Voting(_) | Status::Idle => {
                cast(node, vote);
                send_vote(node);
            }
        }
        node.volatile.heard.insert(from, vote.bit);
        self.advance(node);
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        send_vote(node);
    }
}

impl BenOr {
    /// Ends each phase for which the node has the votes of all but `t` nodes. Its own vote counts.
    fn advance(&self, node: &mut Node<Self>) {
        let n = node.members.len();
        let t = (n - 1) / 2;
        while let Status::Voting(own) = node.durable
            && node.volatile.heard.len() + 1 >= n - t
        {
            let bits: Vec<_> = node.volatile.heard.values().chain([&own.bit]).collect();
            let count = |bit| bits.iter().filter(|heard| ***heard == Some(bit)).count();
            let with_more_than = |votes| [false, true].into_iter().find(|bit| count(*bit) > votes);
            match own.phase {
                // Step 2. Two majorities overlap, so a round proposes at most one of the bits.
                Phase::Report => {
                    let (phase, bit) = (Phase::Proposal, with_more_than(n / 2));
                    cast(node, Vote { phase, bit, ..own });
                    send_vote(node);
                }
                // Step 3. If one node sees more than `t` proposals, every node sees at least one.
                Phase::Proposal => match (with_more_than(t), with_more_than(0)) {
                    (Some(bit), _) => decide(node, bit),
                    (None, Some(bit)) if self.adopts => begin_round(node, own.round + 1, bit),
                    (None, _) => {
                        let bit = node.choose(2) == 1;
                        begin_round(node, own.round + 1, bit);
                    }
                },
            }
        }
    }
}

impl Vote {
    fn stage(self) -> (u64, Phase) {
        (self.round, self.phase)
    }
}

/// Step 1. After the first round, the report waits for the timer. A model can then bound the
/// rounds by holding that timer back.
fn begin_round(node: &mut Node<BenOr>, round: u64, bit: bool) {
    let (phase, bit) = (Phase::Report, Some(bit));
    cast(node, Vote { round, phase, bit });
}

fn cast(node: &mut Node<BenOr>, vote: Vote) {
    node.durable = Status::Voting(vote);
    node.volatile.heard.clear();
}

fn send_vote(node: &mut Node<BenOr>) {
    if let Status::Voting(vote) = node.durable {
        node.broadcast(Message::Vote(vote));
        node.set_timer(());
    }
}

fn decide(node: &mut Node<BenOr>, bit: bool) {
    node.durable = Status::Decided(bit);
    node.cancel_timer(());
    for id in std::mem::take(&mut node.volatile).waiting {
        node.reply(id, bit);
    }
}

const AGREEMENT: &str = "no two nodes decide differently";

/// Three nodes, of which n0 and n1 are offered these bits. No vote is sent after `rounds` rounds.
fn model(name: &str, protocol: BenOr, bits: [bool; 2], rounds: u64) -> ModelOf<BenOr> {
    let last_round = format!("no vote is sent after round {rounds}");
    ClusterModel::of(name, 3, protocol)
        .describe(&format!("{rounds} rounds on the bits {bits:?}"))
        .client_at(NodeId(0), [bits[0]])
        .client_at(NodeId(1), [bits[1]])
        .timers_fire_if(&last_round, move |state, ()| match state.durable {
            Status::Voting(vote) => vote.round <= rounds,
            Status::Idle | Status::Decided(_) => true,
        })
        .always(AGREEMENT, |model| {
            let has_decided = |bit| {
                let mut nodes = model.durable_states();
                nodes.any(|(_, status)| *status == Status::Decided(bit))
            };
            !(has_decided(false) && has_decided(true))
        })
        // To its clients, consensus is a register that keeps the first bit that it is offered.
        .linearizable(|decision: &mut Option<bool>, bit| *decision.get_or_insert(bit))
        .tolerates(0..3, 1)
}

fn main() -> ExitCode {
    const BEN_OR: BenOr = BenOr { adopts: true };
    const SPLIT: [bool; 2] = [false, true];
    let split = model("ben-or", BEN_OR, SPLIT, 2).sometimes("two rounds do not suffice", |model| {
        let mut nodes = model.durable_states();
        nodes.all(|(_, status)| matches!(status, Status::Voting(Vote { round: 3, .. })))
    });
    split.main_with([
        Check::holds(|| model("unanimous", BEN_OR, [true, true], 2)),
        Check::holds_by_subsumption(|| model("crash", BEN_OR, SPLIT, 2).crashes(0..3, 1)),
        Check::violates(AGREEMENT, || {
            model("always-tosses", BenOr { adopts: false }, SPLIT, 2)
        }),
    ])
}
