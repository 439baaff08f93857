//! In random runs, a Byzantine node damages the messages of the real protocol.

use quorate_checker::check::{Report, Sampling};
use quorate_checker::prelude::*;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::tooling::DynModel;

const LEADER: NodeId = NodeId(0);
const CERTIFIED: &str = "a decision has the votes of a quorum";
const SEEDS: Range<u64> = 0..20;

state! {
    /// Every node votes for 7 in round 1. The leader collects a quorum, and announces the decision.
    #[derive(Copy)]
    enum Certify { Correct, DynValue, AnyRound, CountsSignatures, OneVoteShort, FirstVoteOnly }
    #[derive(Copy)]
    struct Vote { round: u32, value: u8 }
    struct Decision { vote: Vote, votes: BTreeSet<Signed<Vote>> }
    enum Message { Vote(Signed<Vote>), Decide(Signed<Decision>) }
    #[derive(Default)]
    struct Volatile { votes: BTreeMap<NodeId, Signed<Vote>>, decision: Option<Decision> }
}

const VOTE: Vote = Vote { round: 1, value: 7 };

fn quorum(members: usize) -> usize {
    members - (members - 1) / 3
}

impl Certify {
    fn accepts(self, decision: &Decision, members: usize) -> bool {
        let Decision { vote, votes } = decision;
        let matches = |signed: &Signed<Vote>| {
            (signed.value.round == vote.round || self == Self::AnyRound)
                && (signed.value.value == vote.value || self == Self::DynValue)
        };
        let compared = if self == Self::FirstVoteOnly {
            1
        } else {
            members
        };
        let signers: NodeSet = votes.iter().map(|signed| signed.by).collect();
        let count = match self {
            Self::CountsSignatures => votes.len(),
            Self::OneVoteShort => signers.len() + 1,
            Self::Correct | Self::DynValue | Self::AnyRound | Self::FirstVoteOnly => signers.len(),
        };
        votes.iter().take(compared).all(matches) && count >= quorum(members)
    }
}

impl Protocol for Certify {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Volatile;

    const SIGNS: bool = true;

    fn on_start(&self, node: &mut Node<Self>) {
        let vote = node.sign(VOTE);
        if node.id == LEADER {
            node.volatile.votes.insert(LEADER, vote);
        } else {
            node.send(LEADER, Message::Vote(vote));
        }
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
        match message {
            Message::Vote(vote) if node.id == LEADER && vote.value == VOTE => {
                node.volatile.votes.insert(vote.by, vote);
                if node.volatile.votes.len() == quorum(node.members.len()) {
                    let votes = node.volatile.votes.values().cloned().collect();
                    let decision = node.sign(Decision { vote: VOTE, votes });
                    node.broadcast(Message::Decide(decision));
                }
            }
            Message::Decide(decision) if self.accepts(&decision.value, node.members.len()) => {
                node.volatile.decision.get_or_insert(decision.value);
            }
            Message::Vote(_) | Message::Decide(_) => {}
        }
    }
}

/// The search of this model is blind: its leader builds only decisions without any vote.
fn blind() -> Domains<Message> {
    Domains::new()
        .values([VOTE])
        .lengths::<BTreeSet<Signed<Vote>>>(0..=0)
}

fn model(protocol: Certify, domains: Domains<Message>) -> DynModel {
    ClusterModel::of("certify", 4, protocol)
        .byzantine_from(LEADER, domains)
        .always(of_nodes(CERTIFIED), |nodes| {
            let running = nodes.iter().filter_map(|node| node.up());
            let mut decisions = running.filter_map(|node| node.volatile.decision.as_ref());
            decisions.all(|Decision { vote, votes }| {
                let matching = votes.iter().filter(|signed| signed.value == *vote);
                let voters: NodeSet = matching.map(|signed| signed.by).collect();
                *vote == VOTE && voters.len() >= quorum(nodes.len())
            })
        })
        .into()
}

fn simulate(model: &DynModel, nodes: usize) -> Report {
    let mut sampling = Sampling::of(SEEDS);
    sampling.size.nodes = Some(nodes);
    let model = model.clone();
    let check = Check::holds(move || model.clone());
    check.simulate("test", &sampling).unwrap()
}

#[test]
fn each_missing_condition_is_found_and_its_run_can_be_replayed() {
    use Certify::{AnyRound, CountsSignatures, DynValue, FirstVoteOnly, OneVoteShort};
    for mistake in [
        DynValue,
        AnyRound,
        CountsSignatures,
        OneVoteShort,
        FirstVoteOnly,
    ] {
        // The first vote is the leader's. If no other node is Byzantine, that mistake needs the
        // same change in the vote and in the decision, which damage hardly ever makes.
        let sizes: &[usize] = if mistake == FirstVoteOnly {
            &[13]
        } else {
            &[4, 13]
        };
        for &nodes in sizes {
            let wrong = model(mistake, blind());
            let report = simulate(&wrong, nodes);
            assert_eq!(
                report.refuted,
                Some(CERTIFIED),
                "{mistake:?}, {nodes} nodes"
            );
            let text = report.trace.unwrap();
            let replay = |model| saved_trace::replay("test", model, &text).unwrap().ending;
            assert_eq!(replay(&wrong), Ending::Fails, "{text}");
            assert_eq!(replay(&model(Certify::Correct, blind())), Ending::Passes);
        }
    }
}

/// A copy with a signature that its sender never had would refute the correct protocol.
#[test]
fn the_correct_protocol_passes_although_it_accepts_messages_of_the_byzantine_node() {
    for nodes in [4, 5, 13] {
        let report = simulate(&model(Certify::Correct, blind()), nodes);
        assert_eq!(report.refuted, None, "{}", report.trace.unwrap_or_default());
        let mut coverage = report.coverage.iter();
        assert!(coverage.any(|count| count.kind == "forge" && count.times > 0));
        assert!(report.bounds.concat().contains("damaged copies"));
    }
}

#[test]
fn a_statement_that_is_assumed_away_is_never_signed() {
    let is_for_another_value = |decision: &Decision| {
        let mut votes = decision
            .votes
            .iter()
            .map(|signed| signed.value)
            .chain([decision.vote]);
        votes.any(|signed| signed.value != VOTE.value)
    };
    let domains = || blind().never_signs("n0 proposes only 7", is_for_another_value);
    assert_eq!(
        simulate(&model(Certify::DynValue, domains()), 4).refuted,
        None
    );
    let other_mistake = simulate(&model(Certify::AnyRound, domains()), 4);
    assert_eq!(other_mistake.refuted, Some(CERTIFIED));

    let no_statement = blind().never_signs("nothing", |_: &u8| true);
    let error = model(Certify::Correct, no_statement)
        .validate()
        .unwrap_err();
    assert!(error.to_string().contains("`Signed<u8>`"), "{error}");
}

#[test]
fn a_saved_run_whose_encoded_messages_are_damaged_says_which_step_it_lacks() {
    let wrong = model(Certify::AnyRound, blind());
    let text = simulate(&wrong, 4).trace.unwrap();
    let (steps, _) = text.rsplit_once("  - ").unwrap();
    for end in ["", "  - zz", "  - ff ff f", "  - é"] {
        let replayed = saved_trace::replay("test", &wrong, &format!("{steps}{end}")).unwrap();
        assert!(matches!(replayed.ending, Ending::Differs { .. }), "{end}");
    }
}
