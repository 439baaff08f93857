//! Runs that a reader plays and continues, in a browser and by the questions that the page asks.

use std::collections::BTreeSet;

use quorate_checker::model::Rng;
use serde_json::Value;

use super::between;
use super::browser::Browser;
use super::explorer::{Explorer, run_in, visit};
use super::server::{Server, frames, items, protocols, replay};

/// The protocols whose playgrounds have no choice of client requests, each with the reason.
const WITHOUT_CHOICE: [(&str, &str); 3] = [
    ("backoff", "it has one call, without arguments"),
    ("clock", "its nodes act by timers"),
    ("failure_detector", "it has one call, without arguments"),
];

/// The counterexample of Figure 8 of the Raft paper. A test runs in the folder of its package.
pub(super) const FIGURE_8: &str = "../../tests/traces/raft_paper/figure-8-counted.txt";
const HELPERS: &str = include_str!("playground/helpers.js");

/// Opens the page that `explore` has for these arguments, and runs a script there.
#[track_caller]
fn play(arguments: &str, script: &str) -> Value {
    run_in(
        &mut Browser::start(),
        arguments,
        &[HELPERS, script].concat(),
    )
}

/// Takes every eighth seeded bug of each protocol, and with `DEEP=1` all of them.
#[test]
fn a_counterexample_can_be_taken_over_at_its_end_and_its_bug_switched_off() {
    let stride = if std::env::var_os("DEEP").is_some() {
        1
    } else {
        8
    };
    let mut faults = Vec::new();
    for protocol in protocols() {
        let server = Server::start(protocol);
        let catalogue = server.ask(&format!("{}/.catalogue", server.first));
        let bugs = items(&catalogue).iter().filter(|one| one["is_bug"] == true);
        for bug in bugs.step_by(stride) {
            let folder = bug["folder"].as_str().unwrap();
            let name = format!("{protocol}/{folder}");
            let ask = |query: &str| server.ask(&format!("{folder}/.run/?{query}"));
            let found = ask("");
            let recorded = frames(&found);
            let last = items(&recorded["frames"]).last().unwrap()["id"].as_str();
            // This is refused unless the playground can take all those steps.
            let played = frames(&ask(&format!("from={}", last.unwrap())));
            let ids = |run: &Value| -> BTreeSet<String> {
                let all = items(&run["frames"]).iter();
                all.map(|frame| frame["id"].to_string()).collect()
            };
            assert!(ids(&recorded).is_subset(&ids(&played)), "{name}");

            let without = ask("bug=off");
            // The first note says that the correct code runs in another model.
            let is_same_model = without["notes"][0].is_null();
            let is_alike = frames(&without)["names"] == recorded["names"];
            assert!(is_alike || !is_same_model, "{name}");
            let blames_bug = without["notes"].to_string().contains("without the bug");
            assert!(is_same_model || !blames_bug, "{name}");
            let verdict = |drawing: &Value| {
                let html = drawing["html"].as_str().unwrap();
                let mut violated = between(html, "<small>Violated</small>", '<');
                violated.next().map(str::to_owned)
            };
            if verdict(&without) == verdict(&found) {
                faults.push(format!("{name} is still there when it is switched off"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// No search makes these client requests, so one could break a convention of a ghost.
#[test]
fn each_protocol_offers_a_choice_of_calls_that_raise_no_false_alarm() {
    for protocol in protocols() {
        let server = Server::start(protocol);
        let first = &server.first;
        let run = frames(&server.ask(&format!("{first}/.run/")));
        let mut offer = server.ask(&format!("{first}/.offer/"));
        let of_kind = |offer: &Value, kind: &str| -> Vec<Value> {
            let actions = items(&offer["actions"]).iter();
            actions
                .filter(|action| action["kind"] == kind)
                .cloned()
                .collect()
        };
        let calls = of_kind(&offer, "new_call");
        let texts: BTreeSet<_> = calls.iter().map(|call| call["text"].as_str()).collect();
        let is_excused = WITHOUT_CHOICE.iter().any(|(name, _)| *name == protocol);
        assert_eq!(texts.len() < 2, is_excused, "{protocol}: {texts:?}");

        // The timers of a timed cluster may fire only in their time, which the page sees to.
        let timers = if offer["is_timed"] == true {
            ""
        } else {
            "fire"
        };
        let mut rng = Rng::of_run(1);
        let sent_in = |run: &Value| -> Vec<Value> {
            let all = items(&run["frames"]).iter();
            all.flat_map(|frame| items(&frame["sent"]).to_vec())
                .collect()
        };
        let mut in_flight = sent_in(&run);
        let mut moves = String::new();
        for _ in 0..100 {
            let key_of = |mut action: Value| action["key"].take();
            let chosen = if rng.one_in(8) {
                rng.pick(&of_kind(&offer, "new_call")).map(key_of)
            } else if in_flight.is_empty() || rng.one_in(30) {
                rng.pick(&of_kind(&offer, timers)).map(key_of)
            } else {
                Some(in_flight.remove(0))
            };
            let step = chosen.and_then(|key| {
                let key = key.as_str().unwrap();
                server.try_ask(&format!("{first}/.step/?moves={moves}{key}"))
            });
            let Some(step) = step else { continue };
            let mut answer: Value = serde_json::from_str(&step).unwrap();
            moves += &format!("{}.", answer["move"].as_str().unwrap());
            in_flight.extend(sent_in(&answer["run"]));
            offer = answer["offer"].take();
            for property in items(&answer["properties"]) {
                assert_eq!(property["verdict"], "holds", "{protocol}: {property}");
            }
        }
        // A replay must draw the same client requests again.
        if protocol == "raft" {
            let saved = server.try_ask(&format!("{first}/.save/?moves={moves}"));
            let (status, verdict) = replay(&saved.into());
            assert_eq!(status, Some(0), "{verdict}");
        }
    }
}

/// Plays Figure 8 of the Raft paper by a script, which returns its paths with and without the bug.
#[track_caller]
fn play_figure_8(script: &str) {
    let saved = play(FIGURE_8, script);

    let (status, verdict) = replay(&saved["with_bug"]);
    assert_eq!(status, Some(1), "{verdict}");
    assert!(verdict.contains("State Machine Safety"), "{verdict}");

    let (status, verdict) = replay(&saved["without_bug"]);
    assert_eq!(status, Some(0), "{verdict}");
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_is_played_taken_over_switched_off_saved_and_replayed_in_a_browser() {
    play_figure_8(include_str!("playground/figure_8_played.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_is_played_by_clicks_saved_and_replayed_in_a_browser() {
    play_figure_8(include_str!("playground/figure_8.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn a_reload_restores_every_screen_in_a_browser() {
    let prelude = [HELPERS, include_str!("playground/screens.js")].concat();
    visit(&mut Browser::start(), FIGURE_8, |browser| {
        let count = browser.run(&format!("{prelude} return changes.length;"));
        let mut screens = BTreeSet::new();
        for at in 0..count.as_u64().unwrap() {
            let before = browser.run(&format!("await changes[{at}](); return screenNow();"));
            let address = browser.run("return location.href;");
            browser.open("about:blank");
            browser.open(address.as_str().unwrap());
            let after = browser.run(&format!("{prelude} return screenNow();"));
            assert_eq!(before, after, "{address}");
            screens.insert(after.to_string());
        }
        assert_eq!(screens.len(), count, "each change has an effect");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn both_halves_show_one_run_after_each_kind_of_move_in_a_browser() {
    play(FIGURE_8, include_str!("playground/halves.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn a_refusal_says_whom_to_ask_and_a_reply_stays_in_a_browser() {
    play("raft_paper", include_str!("playground/replies.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_waits_for_a_server_that_has_stopped_in_a_browser() {
    let mut browser = Browser::start();
    let first = Explorer::start(FIGURE_8);
    let address = first.url.split('/').nth(2).unwrap().to_owned();
    browser.open(&first.url);
    let mut run = |script: &str| browser.run(&[HELPERS, script].concat());
    run("");
    drop(first);
    run("one('#step-3').click(); one('#n2').click();
        await until('it says so', () => text('#offline').includes('has stopped'));
        expect(text('#notice') === '', 'and only once');
        window.isStopped = true;");
    let _second = Explorer::start_at(&address, FIGURE_8);
    run(
        "expect(isStopped && text('#offline') === '', 'the same page has recovered');
        await click('#menu button', 'Crash');
        expect(text('#step-4 .label') === 'n2 crashes', 'and goes on');",
    );
    browser.open("about:blank");
}

#[test]
#[ignore = "needs Chromium"]
fn the_proposers_of_paxos_duel_in_a_browser() {
    let saved = play("paxos_paper", include_str!("playground/duel.js"));
    let (status, verdict) = replay(&saved);
    assert_eq!(status, Some(0), "{verdict}");
}

#[test]
#[ignore = "needs Chromium"]
fn a_crashed_leader_is_replaced_while_the_play_runs_in_a_browser() {
    play("raft_paper", include_str!("playground/failover.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn two_cut_links_make_the_minority_step_aside_in_a_browser() {
    let saved = play("split_brain", include_str!("playground/minority.js"));
    let (status, verdict) = replay(&saved);
    assert_eq!(status, Some(0), "{verdict}");
}

#[test]
#[ignore = "needs Chromium"]
fn a_crashed_node_is_suspected_once_its_heartbeats_end_in_a_browser() {
    play("failure_detector", include_str!("playground/suspicion.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn a_comparison_marks_the_path_to_the_leaf_that_differs_in_a_browser() {
    play("merkle", include_str!("playground/trees.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn a_read_at_one_is_stale_and_one_at_quorum_is_fresh_in_a_browser() {
    play("database", include_str!("playground/levels.js"));
}
