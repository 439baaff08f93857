//! The results of a check that a repository stores: its counts, and the text of its trace.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_checker::action::Action;
use quorate_checker::calls::Calls;
use quorate_checker::check::{Counts, Settings};
use quorate_checker::engine::ignore_progress;
use quorate_checker::prelude::*;
use quorate_checker::saved_trace::{Ending, follow, parse, replay};
use quorate_checker::state::Snapshot;
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::{Source, page};
use quorate_checker::variant::Variant;
use quorate_machine::protocol::Member;

const ONE_AT_MOST: &str = "at most one node has the token";

state! {
    /// n0 sends a token and some noise to n1 and n2. With `forgets`, those ignore the token.
    #[derive(Copy)]
    struct Tokens { forgets: bool }
    enum Message { Noise { round: u8 }, Token { round: u8 } }
}

impl Protocol for Tokens {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = bool;

    fn on_start(&self, node: &mut Node<Self>) {
        if node.id == NodeId(0) {
            for to in [NodeId(1), NodeId(2)] {
                node.send(to, Message::Noise { round: 1 });
                node.send(to, Message::Token { round: 1 });
            }
        }
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
        node.volatile |= matches!(message, Message::Token { .. }) && !self.forgets;
    }
}

fn holders(state: &Snapshot<'_, Variant<Member<Tokens>>, Calls<Tokens>>) -> usize {
    state.running().filter(|(_, node)| node.volatile).count()
}

fn model(forgets: bool) -> ModelOf<Tokens> {
    ClusterModel::of("tokens", 3, Tokens { forgets })
        .always(ONE_AT_MOST, |state| holders(state) <= 1)
}

/// The two shortest counterexamples, each with its text: n1 gets its token first, or n2 does.
fn both_orders(model: &DynModel) -> [(Vec<Action>, String); 2] {
    let initial = model.initial();
    let mut forwards = model.actions(&initial);
    forwards.retain(|action| model.apply(&initial, action).is_some());
    let backwards = forwards.iter().rev().cloned().collect();
    assert_eq!(forwards.len(), 2);
    [forwards, backwards].map(|path: Vec<Action>| {
        let text = page("tokens", model, ONE_AT_MOST, &path, Source::Search);
        (path, text)
    })
}

#[test]
fn a_stored_trace_is_followed_whichever_one_the_search_finds() {
    let model = model(false).into();
    for (path, text) in both_orders(&model) {
        assert_eq!(follow(&model, ONE_AT_MOST, &text).as_ref(), Some(&path));
        assert_eq!(parse("tokens", &model, ONE_AT_MOST, &text), Some(path));
    }
}

#[test]
fn a_stored_trace_keeps_its_steps_when_a_message_prints_differently() {
    let model = model(false).into();
    for (path, text) in both_orders(&model) {
        for older in ["Token", "Token { term: 1 }", "Lease { round: 1 }"] {
            let text = text.replace("Token { round: 1 }", older);
            assert_eq!(follow(&model, ONE_AT_MOST, &text).as_ref(), Some(&path));
            assert_eq!(parse("tokens", &model, ONE_AT_MOST, &text), None);
        }
    }
}

#[test]
fn a_stored_trace_is_dropped_once_it_is_no_counterexample() {
    let [(_, text), _] = both_orders(&model(false).into());
    let fixed = model(true).into();
    assert_eq!(follow(&fixed, ONE_AT_MOST, &text), None);
    let bounded = model(false)
        .within("nobody holds the lock", |state| holders(state) == 0)
        .into();
    assert_eq!(follow(&bounded, ONE_AT_MOST, &text), None);
    let (first_step, _) = text.split_once("\n 2  ").unwrap();
    for damaged in [first_step, "", "\n 1  "] {
        assert_eq!(follow(&model(false).into(), ONE_AT_MOST, damaged), None);
    }
}

#[test]
fn a_replay_says_whether_the_run_still_fails() {
    let broken = model(false).into();
    let [(_, text), _] = both_orders(&broken);
    let replayed = |model: &DynModel, text: &str| {
        let replayed = replay("tokens", model, text).unwrap();
        (replayed.ending, replayed.first_change)
    };
    assert_eq!(replayed(&broken, &text), (Ending::Fails, None));
    let renamed = text.replace("Token { round: 1 }", "Lease { term: 1 }");
    assert_eq!(replayed(&broken, &renamed), (Ending::Fails, Some(1)));
    assert_eq!(
        replayed(&broken, &text.replace('\n', "\r\n")),
        (Ending::Fails, None)
    );
    let included = format!("\u{feff}{text}");
    assert_eq!(replayed(&broken, &included), (Ending::Fails, None));
    let renumbered = text.replace("\n 2  ", "\n 7  ");
    assert_eq!(replayed(&broken, &renumbered), (Ending::Fails, None));
    let fixed = model(true).into();
    assert_eq!(replayed(&fixed, &text), (Ending::Passes, Some(1)));
    let sentence = "n2 receives from n1: Token { round: 1 }".to_owned();
    let other = text.replace("n2 receives from n0", "n2 receives from n1");
    assert_eq!(
        replayed(&broken, &other),
        (Ending::Differs { step: 2, sentence }, None)
    );
}

#[test]
fn a_saved_counterexample_is_a_test_that_fails_until_the_bug_is_fixed() {
    let [(_, text), _] = both_orders(&model(false).into());
    let failure = |model: ModelOf<Tokens>, text: &str| {
        let test = AssertUnwindSafe(|| model.assert_replay_passes(text));
        catch_unwind(test)
            .err()
            .map(|panic| *panic.downcast::<String>().unwrap())
    };
    assert!(
        failure(model(false), &text)
            .unwrap()
            .contains("still fails")
    );
    assert_eq!(failure(model(true), &text), None);
    let (beginning, _) = text.split_once("\n 2  ").unwrap();
    assert!(
        failure(model(false), beginning)
            .unwrap()
            .contains("has 1 steps")
    );
    let foreign = text.replace("n1 receives", "n5 receives");
    assert!(
        failure(model(true), &foreign)
            .unwrap()
            .contains("tests nothing")
    );
    assert!(
        failure(model(true), "")
            .unwrap()
            .contains("no saved counterexample")
    );
}

#[test]
fn other_counts_fail_a_check_and_a_recount_gives_the_right_ones() {
    let holds = || {
        ClusterModel::of("tokens", 3, Tokens { forgets: false })
            .never(kind!(deliver Message::Noise))
    };
    let states = |states, transitions| Counts::States {
        states,
        transitions,
    };
    let subsumed = |cores, maximal| Counts::Subsumed { cores, maximal };
    let steps = |steps| Counts::Trace { steps };
    let cases = [
        (Check::holds(holds), states(4, 6), states(4, 5)),
        (
            Check::holds_by_subsumption(holds),
            subsumed(4, 5),
            subsumed(4, 4),
        ),
        (
            Check::violates(ONE_AT_MOST, || model(false)),
            steps(3),
            steps(2),
        ),
    ];
    let settings = Settings::default();
    let run = |check: &Check| {
        check
            .run("tokens", &settings, &mut ignore_progress)
            .unwrap()
    };
    for (check, wrong, right) in cases {
        let check = check.pinned(wrong);
        assert!(run(&check).mismatch.is_some(), "{wrong:?}");
        let (report, found) = check.recount("tokens", &settings).unwrap();
        assert_eq!((report.mismatch, found), (None, right));
        assert_eq!(run(&check.pinned(found)).mismatch, None);
    }
}

#[test]
fn counts_of_another_kind_of_check_fail_it() {
    let report = Check::violates(ONE_AT_MOST, || model(false))
        .pinned(Counts::Subsumed {
            cores: 4,
            maximal: 4,
        })
        .run("tokens", &Settings::default(), &mut ignore_progress);
    let mismatch = report.unwrap().mismatch.unwrap();
    assert!(
        mismatch.contains("Check::holds_by_subsumption"),
        "{mismatch}"
    );
}
