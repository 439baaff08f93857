//! A leader election with terms. Its specification, `election.spec`, is proved for any number of
//! nodes and terms. That this code follows the specification is checked, in a small model.

use quorate::prelude::*;

state! {
    struct Election { ignores_term_of_votes: bool }
    enum Call { Campaign }
    enum Reply { Won { leader: NodeId, term: u64 }, Lost }
    enum Message { Ask { term: u64 }, Vote { term: u64 } }
    #[derive(Default)] struct Durable { term: u64 }
    struct Campaign { call: CallId, voters: NodeSet }
}

impl Protocol for Election {
    type Call = Call;
    type Reply = Reply;
    type Message = Message;
    type Timer = ();
    type Durable = Durable;
    type Volatile = Option<Campaign>; // This node's campaign for its current term.

    fn on_call(&self, node: &mut Node<Self>, call: CallId, _: Call) {
        end_campaign(node, Reply::Lost);
        node.durable.term += 1;
        let (term, voters) = (node.durable.term, NodeSet::EMPTY);
        node.volatile = Some(Campaign { call, voters });
        node.broadcast(Message::Ask { term });
        node.set_timer(());
        count_vote(node, node.id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask { term } if term > node.durable.term => {
                end_campaign(node, Reply::Lost);
                node.durable.term = term;
                node.send(from, Message::Vote { term });
            }
            Message::Vote { term } if term == node.durable.term || self.ignores_term_of_votes => {
                count_vote(node, from);
            }
            Message::Ask { .. } | Message::Vote { .. } => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        end_campaign(node, Reply::Lost);
    }
}

fn count_vote(node: &mut Node<Election>, voter: NodeId) {
    let Some(campaign) = &mut node.volatile else {
        return;
    };
    campaign.voters.insert(voter);
    if campaign.voters.len() >= node.members.majority() {
        let (leader, term) = (node.id, node.durable.term);
        end_campaign(node, Reply::Won { leader, term });
    }
}

fn end_campaign(node: &mut Node<Election>, reply: Reply) {
    if let Some(campaign) = node.volatile.take() {
        node.cancel_timer(());
        node.reply(campaign.call, reply);
    }
}

static SPECIFICATION: Specification = specification!("election");

/// The meaning of one node's states, messages and replies in the terms of `election.spec`.
#[derive(Hash)]
struct Meaning {
    me: NodeId,
    members: NodeSet,
}

impl Abstraction for Meaning {
    type Machine = Member<Election>;

    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>) {
        let term = state.durable.term;
        view.local("term", term);
        if let Some(Some(campaign)) = state.volatile {
            for voter in campaign.voters.iter() {
                view.fact("vote", (voter, term, self.me));
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match *message {
            Message::Vote { term } => view.fact("vote", (from, term, to)),
            Message::Ask { .. } => {} // It is safe to vote for a node that has not asked.
        }
    }

    fn event(
        &self,
        Numbered(_, answer): &Numbered<Answer<Reply>>,
        _: &Step<'_, Self::Machine>,
        view: &mut View<'_>,
    ) {
        if let Answer::Reply(Reply::Won { leader, term }) = *answer {
            view.fact("leader", (leader, term));
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "majority").then(|| Quorum::at_least(self.members.majority(), self.members))
    }
}

fn meaning(step: &Step<'_, Member<Election>>) -> [Meaning; 1] {
    let (me, members) = (step.node, step.machine.members);
    [Meaning { me, members }]
}

const ONE_LEADER: &str = "a term has at most one leader";

fn model(name: &str, election: Election) -> ModelOf<Election> {
    ClusterModel::of(name, 3, election)
        .client([Call::Campaign])
        .client([Call::Campaign])
        .crashes(0..3, 1)
        .always(ONE_LEADER, |model| {
            let mut leaders = BTreeMap::new();
            let calls = model.ghost.operations();
            calls.iter().all(|call| match call.reply {
                Some(Reply::Won { leader, term }) => {
                    *leaders.entry(term).or_insert(leader) == leader
                }
                Some(Reply::Lost) | None => true,
            })
        })
        .refines(Refinement::new(&SPECIFICATION, meaning))
}

fn main() -> ExitCode {
    const CORRECT: Election = Election {
        ignores_term_of_votes: false,
    };
    const BUGGY: Election = Election {
        ignores_term_of_votes: true,
    };
    let others = [
        // Two campaigns are too few for the bug to do harm, so every other property holds.
        Check::holds(|| model("unnoticed", BUGGY).except(REFINES)),
        Check::violates(REFINES, || model("stale-vote", BUGGY)),
        Check::violates(ONE_LEADER, || {
            model("two-leaders", BUGGY).client([Call::Campaign])
        }),
    ];
    model("election", CORRECT).main_with_proofs(&[&SPECIFICATION], others)
}
