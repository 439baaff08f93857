//! The page, its address, the saved file and `replay` have one run, and one verdict on it.

use std::fs;

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use quorate_checker::model::Rng;
use serde_json::Value;

use super::server::{Server, frames, items, protocols, replay};
use super::{between, model};

/// The folder of files that a user has saved.
const SAVED: &str = "tests/command/saved";

/// The property that a drawing shows as violated.
fn violated(drawing: &Value) -> Option<String> {
    let mut names = between(drawing["html"].as_str()?, "<small>Violated</small> ", '<');
    names.next().map(str::to_lowercase)
}

/// Each step of a drawing, without the places in the code.
fn steps(drawing: &Value) -> Vec<Value> {
    let mut steps = items(&frames(drawing)["frames"]).to_vec();
    steps.iter_mut().for_each(|step| _ = step["quotes"].take());
    steps
}

fn id(step: &Value) -> &str {
    step["id"].as_str().unwrap()
}

/// Takes over at a random step of the run in `folder`, makes random moves, and returns the query.
fn play(server: &Server, folder: &str, bug: &str, rng: &mut Rng) -> String {
    let whole = server.ask(&format!("{folder}/.run/?bug={bug}"));
    let recorded = steps(&whole);
    // A prefix may have to be taken whole.
    let given = recorded.iter().rposition(|step| id(step).starts_with('p'));
    let from = rng.pick(&recorded[given.unwrap_or(0)..]).unwrap();
    let mut query = format!("bug={bug}&from={}&moves=", id(&from));
    let nodes = items(&frames(&whole)["names"]).len();
    let mut sent = Vec::new();
    for _ in 0..20 {
        let word = match rng.any_index(8) {
            0 => Some(format!("x0-{}", nodes - 1)),
            1 => rng.pick(&sent).map(|key| format!("l{key}")),
            2 => rng.pick(&sent).map(|key| format!("t{key}")),
            3 | 4 => rng.pick(&sent),
            _ => {
                let next = server.ask(&format!("{folder}/.next/?{query}"));
                let group = rng.pick(items(&next["groups"]));
                let step = group.and_then(|group| rng.pick(items(&group[1])));
                let coin = rng.any_index(100);
                step.map(|step| format!("{}_{coin}", step["move"].as_str().unwrap()))
            }
        };
        let answer =
            word.and_then(|word| server.try_ask(&format!("{folder}/.step/?{query}{word}")));
        let Some(answer) = answer else { continue };
        let answer: Value = serde_json::from_str(&answer).unwrap();
        query += &format!("{}.", answer["move"].as_str().unwrap());
        let keys = items(&answer["run"]["frames"][1]["sent"]).iter();
        sent.extend(keys.map(|key| key.as_str().unwrap().to_owned()));
    }
    query.trim_end_matches('.').to_owned()
}

#[track_caller]
fn assert_one_run(server: &Server, folder: &str, query: &str) {
    let ask = |question: &str| server.ask(&format!("{folder}/.{question}/?{query}"));
    let (page, verdicts) = (ask("run"), ask("properties"));
    // The server forgets its run, and follows the address anew.
    let bug = query.split('&').next().unwrap();
    server.ask(&format!("{folder}/.offer/?{bug}"));
    assert_eq!(ask("run"), page, "{folder}?{query}");

    let saved = server.try_ask(&format!("{folder}/.save/?{query}")).unwrap();
    let file = tempfile::Builder::new().suffix(".txt").tempfile().unwrap();
    fs::write(&file, &saved).unwrap();
    let other = Server::start(file.path().to_str().unwrap());
    let first = &other.first;
    let opened = other.ask(&format!("{first}/.run/"));
    let (played, read) = (steps(&page), steps(&opened));
    for (played, read) in played.iter().zip(&read) {
        assert_eq!(played, read, "{saved}");
    }
    assert_eq!(played.len(), read.len(), "{saved}");
    assert_eq!(violated(&page), violated(&opened), "{saved}");
    assert_eq!(other.ask(&format!("{first}/.properties/")), verdicts);
    assert_eq!(other.try_ask(&format!("{first}/.save/")).unwrap(), saved);
    // Its reader can take over at its end.
    let last = id(read.last().unwrap());
    let taken_over = other.ask(&format!("{first}/.run/?from={last}"));
    assert_eq!(steps(&taken_over), read, "{saved}");

    let (status, verdict) = replay(&saved.as_str().into());
    assert_eq!(status, Some(violated(&page).is_some().into()), "{saved}");
    assert!(!verdict.contains("another effect"), "{verdict}{saved}");
    let is_unsafe = items(&verdicts).iter().any(|one| one["verdict"] != "holds");
    assert!(!is_unsafe || violated(&page).is_some(), "{saved}");
}

#[test]
fn random_played_runs_of_every_protocol_are_saved_opened_and_replayed_as_they_were() {
    let cases = if std::env::var_os("DEEP").is_some() {
        20
    } else {
        1
    };
    for protocol in protocols() {
        let server = Server::start(protocol);
        let catalogue = server.ask(&format!("{}/.catalogue", server.first));
        let bugs = items(&catalogue).iter().filter(|one| one["is_bug"] == true);
        let bugs: Vec<_> = bugs.map(|bug| bug["folder"].as_str().unwrap()).collect();
        let config = Config {
            cases,
            max_shrink_iters: 0,
            failure_persistence: None,
            ..Config::default()
        };
        let result = TestRunner::new(config).run(&any::<u64>(), |seed| {
            let mut rng = Rng::of_run(seed);
            let bug = rng.pick(&bugs).unwrap();
            for (folder, position) in [(server.first.as_str(), "on"), (bug, "on"), (bug, "off")] {
                assert_one_run(&server, folder, &play(&server, folder, position, &mut rng));
            }
            Ok(())
        });
        assert!(result.is_ok(), "{protocol}: {result:?}");
    }
}

/// Opens a saved file, and returns its drawing and what `replay` says.
fn open(name: &str) -> (Server, Value, String) {
    let file = format!("{SAVED}/{name}.txt");
    let server = Server::start(&file);
    let drawing = server.ask(&format!("{}/.run/", server.first));
    let verdict = String::from_utf8(model(&format!("replay {file}")).stdout).unwrap();
    (server, drawing, verdict)
}

#[test]
fn a_run_goes_on_after_its_violation() {
    for (name, count) in [
        ("goes-on-after-violation", 31),
        ("leader-crashes-after-commit", 65),
    ] {
        let (_, drawing, verdict) = open(name);
        assert_eq!(steps(&drawing).len(), 1 + count);
        assert_eq!(violated(&drawing).unwrap(), "state machine safety");
        let claim = "\"State Machine Safety\" is violated after step";
        assert!(verdict.contains(claim), "{verdict}");
        assert!(!verdict.contains("not possible"), "{verdict}");
    }
}

#[test]
fn a_bug_that_was_saved_off_can_be_switched_on() {
    let (server, drawing, verdict) = open("saved-with-bug-off");
    assert!(verdict.contains("The run passes"), "{verdict}");
    assert!(drawing["is_bug_on"] == false && violated(&drawing).is_none());
    let with_bug = server.ask(&format!("{}/.run/?bug=on", server.first));
    assert!(with_bug["is_bug_on"] == true && violated(&with_bug).is_some());
}

#[test]
fn a_played_run_is_judged_by_safety_alone() {
    let (_, drawing, verdict) = open("liveness-bug");
    assert!(verdict.contains("The run passes"), "{verdict}");
    assert_eq!(violated(&drawing), None);
}
