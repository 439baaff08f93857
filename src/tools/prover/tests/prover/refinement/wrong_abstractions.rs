//! Plausible mistakes with which each step alone refines the specification. Each must fail the
//! check.

use std::sync::Arc;

use quorate_checker::check::{Report, Sampling};
use quorate_checker::engine::Verdict;
use quorate_checker::error::{CheckError, Rule};
use quorate_checker::prelude::*;
use quorate_checker::refinement::{Oracle, StateRef, Step};
use quorate_checker::tooling::DynModel;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Specification, Suggestions, Trusted, Value, View,
};

use super::assert_says;

const TEXT: &str = "\
sort node
quorum majority
axiom [quorums_meet] any majority meets any majority

local relation voted(node)
local relation won(node)
fact vote(node, node)
fact elected(node)

safety [one_leader] elected(N) & elected(M) -> N = M

action grant(n, c: node) { require !voted(n)  voted(n) := true  emit vote(n, c) }
action win(n: node) { require majority M. vote(M, n)  won(n) := true  emit elected(n) }
";

const PROOF: &str = "
    invariant [remembered] vote(N, C) -> voted(N)
    invariant [one_vote] vote(N, C) & vote(N, D) -> C = D
    invariant [counted] elected(N) -> majority M. vote(M, N)";

static MAJORITIES: Specification = Specification::new("poll", TEXT, PROOF);

/// The specification with some parts of its text and of its proof replaced.
fn edited(edits: &[(&str, &str)]) -> &'static Specification {
    let [text, proof] = [TEXT, PROOF].map(|text| {
        let edits = edits.iter();
        edits.fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
    });
    Box::leak(Box::new(Specification::from_text("poll", &text, &proof)))
}

/// The specification with quorums as named sets, as Ivy has them.
fn named_sets() -> &'static Specification {
    edited(&[
        (
            "quorum majority",
            "sort nodeset  immutable relation member(node, nodeset)",
        ),
        (
            "any majority meets any majority",
            "exists N. member(N, A) & member(N, B)",
        ),
        (
            "win(n: node) { require majority M. vote(M, n)",
            "win(n: node, q: nodeset) { require member(M, q) -> vote(M, n)",
        ),
        (
            "majority M. vote(M, N)",
            "exists Q. forall M. member(M, Q) -> vote(M, N)",
        ),
    ])
}

state! {
    /// An election in which each node votes once, with a mistake in its code and in its
    /// abstraction.
    #[derive(Copy)]
    enum Poll {
        Correct,
        /// The code broadcasts its vote, and `message` has `self.me` for `to`.
        BroadcastsVote,
        /// The code takes a request for a vote, and only the receiver's `message` does so too.
        ReadsRequestAsVote,
        /// The code votes again and again, and a step in which it does so has no instance.
        SkipsSecondVote,
        /// The code takes a request for a vote, and `state` has the voters of the step's end.
        ReadsVotersOfStep,
        /// The code wins with its own vote, and each node calls that vote a majority.
        WinsAlone,
        /// As the last, but each node knows only the members of the set that it has collected.
        KnowsOwnSet,
        MapsNothing,
        ForgetsReply,
        /// As the last, but the state of the winner claims the same fact.
        ClaimsOnlyInState,
        /// As `WinsAlone`, but each node has an instance of its own.
        WinsInOwnInstance,
    }
    enum Message { Ask, Vote }
    #[derive(Default)]
    struct Durable { has_voted: bool, has_won: bool }
    #[derive(Default)]
    struct Volatile { call: Option<CallId>, voters: NodeSet }
}

impl Poll {
    fn wins_alone(self) -> bool {
        matches!(
            self,
            Self::WinsAlone | Self::KnowsOwnSet | Self::WinsInOwnInstance
        )
    }

    fn count(self, node: &mut Node<Self>, voter: NodeId) {
        let Some(call) = node.volatile.call else {
            return;
        };
        node.volatile.voters.insert(voter);
        if self.wins_alone() || node.volatile.voters.len() >= node.members.majority() {
            node.volatile.call = None;
            node.durable.has_won = true;
            node.reply(call, ());
        }
    }
}

impl Protocol for Poll {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = Durable;
    type Volatile = Volatile;

    fn on_call(&self, node: &mut Node<Self>, call: CallId, (): ()) {
        if node.durable.has_voted {
            return node.refuse(call);
        }
        node.durable.has_voted = true;
        node.volatile.call = Some(call);
        node.broadcast(Message::Ask);
        self.count(node, node.id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match (message, self) {
            (Message::Ask, _) if !node.durable.has_voted || *self == Self::SkipsSecondVote => {
                node.durable.has_voted = true;
                if *self == Self::BroadcastsVote {
                    node.broadcast(Message::Vote);
                } else {
                    node.send(from, Message::Vote);
                }
            }
            (Message::Vote, _)
            | (Message::Ask, Self::ReadsRequestAsVote | Self::ReadsVotersOfStep) => {
                self.count(node, from);
            }
            (Message::Ask, _) => {}
        }
    }
}

/// The abstraction of one step. With `TRUSTS`, it asks to be trusted for the votes in messages.
#[derive(Hash)]
struct Meaning<const TRUSTS: bool> {
    poll: Poll,
    me: NodeId,
    members: NodeSet,
    /// The voters at the end of the step.
    voters: NodeSet,
    has_named_sets: bool,
}

fn bits(nodes: NodeSet) -> Value {
    nodes.iter().map(|node| 1 << node.0).sum()
}

impl<const TRUSTS: bool> Abstraction for Meaning<TRUSTS> {
    type Machine = Member<Poll>;

    const TRUSTED: &'static [Trusted] = if TRUSTS {
        &[Trusted::Name("vote")]
    } else {
        &[]
    };

    fn instance(&self) -> Value {
        if self.poll == Poll::WinsInOwnInstance {
            self.me.0.into()
        } else {
            0
        }
    }

    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>) {
        if self.poll == Poll::MapsNothing {
            return;
        }
        if state.durable.has_voted {
            view.local("voted", ());
        }
        if state.durable.has_won {
            view.local("won", ());
            if self.poll == Poll::ClaimsOnlyInState {
                view.fact("elected", self.me);
            }
        }
        let mut voters = state
            .volatile
            .map_or(NodeSet::EMPTY, |volatile| volatile.voters);
        if self.poll == Poll::ReadsVotersOfStep && !voters.is_empty() {
            voters = self.voters;
        }
        for voter in voters {
            view.fact("vote", (voter, self.me));
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match (message, self.poll) {
            (Message::Ask, Poll::ReadsRequestAsVote) if to == self.me => {
                view.fact("vote", (from, to));
            }
            (Message::Ask, _) | (_, Poll::MapsNothing) => {}
            (Message::Vote, Poll::BroadcastsVote) => view.fact("vote", (from, self.me)),
            (Message::Vote, _) => view.fact("vote", (from, to)),
        }
    }

    fn event(
        &self,
        Numbered(_, answer): &Numbered<Answer<()>>,
        _: &Step<'_, Self::Machine>,
        view: &mut View<'_>,
    ) {
        let is_mapped = !matches!(
            self.poll,
            Poll::MapsNothing | Poll::ForgetsReply | Poll::ClaimsOnlyInState
        );
        if *answer == Answer::Reply(()) && is_mapped {
            view.fact("elected", self.me);
        }
    }

    fn quorum(&self, _: &str, _: &[Value]) -> Option<Quorum> {
        Some(if self.poll.wins_alone() {
            Quorum::at_least(1, self.me.into())
        } else {
            Quorum::at_least(self.members.majority(), self.members)
        })
    }

    fn relation(&self, _: &str, arguments: &[Value]) -> Option<bool> {
        let &[node, set] = arguments else {
            return None;
        };
        // Any one node's answers alone satisfy the axiom, since all sets are the same to it.
        let is_own = self.poll == Poll::KnowsOwnSet;
        let set = if is_own { bits(self.me.into()) } else { set };
        Some((set >> node) & 1 == 1)
    }

    fn suggest(&self, step: &Step<'_, Self::Machine>, suggestions: &mut Suggestions<'_>) {
        if self.has_named_sets && step.after.durable.has_won {
            if !step.before.durable.has_voted {
                suggestions.action("grant", self.me);
            }
            suggestions.action("win", bits(self.voters));
        }
    }
}

fn refinement<const TRUSTS: bool>(
    specification: &'static Specification,
) -> Refinement<Meaning<TRUSTS>> {
    Refinement::new(specification, |step: &Step<'_, Member<Poll>>| {
        let poll = step.machine.protocol;
        let votes_again = step.before.durable.has_voted && !step.sent.is_empty();
        let is_skipped = poll == Poll::SkipsSecondVote && votes_again;
        (!is_skipped).then(|| Meaning {
            poll,
            me: step.node,
            members: step.machine.members,
            voters: step
                .after
                .volatile
                .map_or(NodeSet::EMPTY, |volatile| volatile.voters),
            has_named_sets: specification.text().contains("nodeset"),
        })
    })
}

/// Three nodes without a client. No property but refinement says that only one may win.
fn idle(poll: Poll, specification: &'static Specification) -> ModelOf<Poll> {
    ClusterModel::of("poll", 3, poll)
        .except(RETURNS)
        .refines(refinement::<false>(specification))
}

fn model(poll: Poll, specification: &'static Specification) -> ModelOf<Poll> {
    idle(poll, specification).client([()]).client([()])
}

#[track_caller]
fn passing_report(model: &ModelOf<Poll>) -> Report {
    let report = model.report().unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.verdict, Verdict::Pass, "{:?}", report.trace);
    report
}

fn simulate(model: &DynModel) -> Result<Report, CheckError> {
    let model = model.clone();
    Check::holds(move || model.clone()).simulate("poll", &Sampling::of(0..60))
}

/// Requires that a search and random runs both find the rule broken.
#[track_caller]
fn assert_breaks(model: &ModelOf<Poll>, expected: Rule, words: &str) {
    match model.report() {
        Err(CheckError::Broken { rule, evidence }) if rule == expected => {
            assert_says(&evidence, words);
        }
        other => panic!("expected that {expected:?} is broken: {other:?}"),
    }
    let sampled = simulate(model);
    assert!(
        matches!(sampled, Err(CheckError::Broken { rule, .. }) if rule == expected),
        "expected that runs find {expected:?} broken: {sampled:?}"
    );
}

#[test]
fn the_verdict_on_correct_code_names_the_proved_specification() {
    for specification in [&MAJORITIES, named_sets()] {
        let report = passing_report(&model(Poll::Correct, specification).crashes(0..3, 1));
        assert_eq!(report.mismatch, None);
        assert_eq!(
            report.refines,
            [
                "poll.spec; the specification is proved to satisfy `one_leader` at any size that \
              its axioms allow"
            ]
        );
    }
}

#[test]
fn the_verdict_cites_no_property_about_what_never_happens() {
    let additions = "local relation tired(node)
        fact retired(node)
        ghost relation retired_early
        action tire(n: node) { require voted(n)  tired(n) := true }
        action retire(n: node) { require tired(n) & voted(n)  emit retired(n) }
        before retire { retired_early := retired_early | !voted(n) }
        safety [of_a_fact] retired(N) -> voted(N)
        safety [of_local_state] tired(N) -> voted(N)
        safety [of_a_ghost] !retired_early
        safety [of_either] retired(N) | elected(N) -> voted(N) | exists M. vote(M, N)
        action grant";
    let specification = edited(&[("action grant", additions)]);
    let shared = || refinement::<false>(specification).allow_untaken_actions();
    let verdict = |poll| passing_report(&model(poll, specification).refines(shared())).refines;
    let cited = verdict(Poll::Correct).concat();
    assert!(
        cited.contains("to satisfy `one_leader` and `of_either` at any size"),
        "{cited}"
    );
    assert_says(
        &verdict(Poll::MapsNothing).concat(),
        "none of its properties applies, since no step does what they speak of",
    );
}

#[test]
fn a_receiver_gets_only_the_facts_that_the_sender_has_justified() {
    for (poll, message) in [
        (Poll::BroadcastsVote, "in the message Vote from"),
        (Poll::ReadsRequestAsVote, "in the message Ask from"),
        (Poll::SkipsSecondVote, "in the message Vote from"),
    ] {
        let plain = model(poll, &MAJORITIES);
        assert_breaks(&plain, Rule::OneMeaning, message);
        assert_breaks(
            &plain.symmetric(NodeSet::first(3)),
            Rule::OneMeaning,
            message,
        );
    }
}

#[test]
fn the_verdict_names_what_the_abstraction_is_trusted_for() {
    let trusting = refinement::<true>(&MAJORITIES);
    let report = passing_report(&model(Poll::BroadcastsVote, &MAJORITIES).refines(trusting));
    assert_says(
        &report.refines[0],
        "an abstraction that is trusted for `vote`",
    );

    let trusting = refinement::<true>(edited(&[("vote(", "ballot(")]));
    let error = idle(Poll::Correct, &MAJORITIES).refines(trusting).report();
    assert_says(
        &error.unwrap_err().to_string(),
        "`Abstraction::TRUSTED` lists `vote`, but poll.spec has no such symbol",
    );
}

#[test]
fn a_state_keeps_its_meaning_from_step_to_step() {
    assert_breaks(
        &model(Poll::ReadsVotersOfStep, &MAJORITIES),
        Rule::OneMeaning,
        "gives two meanings to one state",
    );
}

#[test]
fn all_nodes_have_the_same_quorums() {
    assert_breaks(
        &model(Poll::WinsAlone, &MAJORITIES),
        Rule::OneMeaning,
        "`majority` is 1 of {n0} in a step of n0, but that `majority` is 1 of {n1} in a step of n1",
    );
}

#[test]
fn an_axiom_is_tested_on_the_values_and_answers_of_all_nodes() {
    for poll in [Poll::WinsAlone, Poll::KnowsOwnSet] {
        assert_breaks(
            &model(poll, named_sets()),
            Rule::TrueAxioms,
            "the axiom `quorums_meet` (poll.spec:3) is false here for A = 1, B = 2",
        );
    }
}

#[test]
fn an_axiom_that_cannot_be_tested_fails() {
    let axiom = "sort round  immutable relation leads(node, round)
        axiom [each_leads] exists R. leads(N, R)
        local relation voted";
    assert_breaks(
        &model(Poll::Correct, edited(&[("local relation voted", axiom)])),
        Rule::TrueAxioms,
        "the axiom `each_leads` (poll.spec:6) cannot be tested, since `R` may be any",
    );
}

#[test]
fn an_axiom_that_is_never_tested_fails() {
    let axiom = "sort round  immutable relation leads(node, round)
        axiom [one_leads] leads(N, R) & leads(M, R) -> N = M
        local relation voted";
    let report = passing_report(&model(
        Poll::Correct,
        edited(&[("local relation voted", axiom)]),
    ));
    assert_says(
        &report.mismatch.unwrap(),
        "no step has values on which to test the axiom `one_leads`",
    );
}

#[test]
fn an_abstraction_that_leaves_out_an_action_or_a_safety_fact_fails() {
    let mismatch = |poll| {
        let model = model(poll, &MAJORITIES);
        let mismatch = passing_report(&model).mismatch;
        assert_eq!(simulate(&model).unwrap().mismatch, mismatch);
        mismatch.unwrap()
    };
    assert_says(
        &mismatch(Poll::MapsNothing),
        "since no step takes the action `grant`, and no step takes the action `win`",
    );
    assert_says(
        &mismatch(Poll::ForgetsReply),
        "since no step claims the fact `elected` of a safety property,",
    );
    assert_says(
        &mismatch(Poll::ClaimsOnlyInState),
        "since no event claims a fact",
    );
    assert_says(
        &mismatch(Poll::WinsInOwnInstance),
        "since no two nodes share an instance",
    );
}

/// The actions emit such a fact whether or not the code remembers it.
#[test]
fn a_fact_that_a_property_only_concludes_need_not_be_claimed() {
    let specification = edited(&[
        ("fact elected(node)", "fact elected(node)  fact known(node)"),
        ("emit vote(n, c)", "emit vote(n, c)  emit known(c)"),
        (
            "safety [one_leader]",
            "safety [is_known] vote(N, C) -> known(C) by construction  safety [one_leader]",
        ),
    ]);
    let report = passing_report(&model(Poll::Correct, specification));
    assert_eq!(report.mismatch, None);
}

#[test]
fn a_small_model_declares_exactly_what_it_never_reaches() {
    let action = "local relation tired(node)
        action tire(n: node) { require voted(n)  tired(n) := true }
        action grant";
    let specification = edited(&[("action grant", action)]);
    let small = || model(Poll::Correct, specification);
    let mismatch = passing_report(&small()).mismatch.unwrap();
    assert_says(&mismatch, r#"declare `.never_reaches(&["tire"])`"#);

    let shared = refinement::<false>(specification).allow_untaken_actions();
    for model in [small().never_reaches(&["tire"]), small().refines(shared)] {
        let report = passing_report(&model);
        assert_eq!(report.mismatch, None);
        assert_says(&report.refines[0], "without reaching `tire`");
    }
    for wrong in ["win", "tyre"] {
        let report = passing_report(&small().never_reaches(&["tire", wrong]));
        assert_says(&report.mismatch.unwrap(), &format!("remove {wrong:?}"));
    }
    let misplaced = ClusterModel::of("poll", 3, Poll::Correct).never_reaches(&["tire"]);
    let error = misplaced.report().unwrap_err();
    assert_says(&error.to_string(), "put it after `.refines(..)`");
}

#[test]
fn the_steps_of_one_check_do_not_count_for_another() {
    let oracle: Arc<dyn Oracle<Member<Poll>>> = Arc::new(refinement::<false>(&MAJORITIES));
    let model = |poll| model(poll, &MAJORITIES).refines(Arc::clone(&oracle));
    assert_eq!(passing_report(&model(Poll::Correct)).mismatch, None);
    assert_eq!(passing_report(&model(Poll::Correct)).mismatch, None);
    assert!(passing_report(&model(Poll::MapsNothing)).mismatch.is_some());
}

#[test]
fn a_check_fails_unless_each_specification_is_proved() {
    let unguarded = edited(&[("require !voted(n)", "")]);
    let alone = model(Poll::Correct, unguarded);
    assert_breaks(&alone, Rule::ProvedSpecification, "poll.spec: ");
    let both = refinement::<false>(&MAJORITIES).and(refinement::<false>(unguarded));
    assert_breaks(
        &alone.refines(both),
        Rule::ProvedSpecification,
        "poll.spec: ",
    );
}
