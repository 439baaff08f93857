//! What a verdict says, and how a command ends if it is stopped or cannot write.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use quorate_checker::drawing::text::with_single_spaces;
use serde_json::Value;

use super::commands::{errors_of, printed, words_of};

fn command(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_model"));
    command.args(arguments.split(' '));
    command
}

#[test]
fn a_verdict_keeps_what_a_reader_needs_in_order_not_to_overrate_it() {
    for (check, expected) in [
        (
            "raft_paper figure-8",
            "begin with the model's 9 fixed steps",
        ),
        ("raft_paper figure-8", "of its actions did not occur"),
        ("vsr four-replicas", "none sends heartbeats"),
        ("merkle fork", "Byzantine nodes can send only"),
        ("cap_store ap", "Left out"),
    ] {
        let verdict = printed(&format!("check {check}"), 0);
        assert!(with_single_spaces(&verdict).contains(expected), "{verdict}");
        assert!(verdict.lines().count() <= 12, "{verdict}");
    }
}

#[test]
fn details_have_each_bound_and_assumption_of_the_json_on_a_line_of_its_own() {
    let reports: Value = printed("check raft pre-vote --format json", 0)
        .parse()
        .unwrap();
    let details = printed("check raft pre-vote --details", 0);
    for field in ["bounds", "premises"] {
        let items = reports[0][field].as_array().unwrap();
        assert!(!items.is_empty());
        for item in items {
            let start: String = item.as_str().unwrap().chars().take(40).collect();
            let begins = |line: &str| line.get(13..).is_some_and(|rest| rest.starts_with(&start));
            assert!(details.lines().any(begins), "{start}\n{details}");
        }
    }
}

#[test]
fn a_verdict_says_who_has_chosen_the_states() {
    let skipped = "quorate has skipped the states that others cover";
    assert!(words_of("check vsr full-log").contains(skipped));
    assert!(words_of("check raft pre-vote").contains("quorate has merged the states"));
    assert!(words_of("check paxos_paper").contains(skipped));
    assert!(words_of("check backoff crash").ends_with("Search stateright"));
}

#[test]
fn a_verdict_says_which_search_has_given_it_and_why() {
    for (options, reason) in [
        ("", None),
        (" --workers 1", None),
        (" --workers 2 --engine stateright", None),
        (" --engine quorate", Some("on request")),
        (" --workers 2", Some("to share a model among threads")),
        (" --exact", Some("to compare whole states")),
    ] {
        let words = words_of(&format!("check raft pre-vote{options}"));
        assert!(words.contains("872 states"), "{words}");
        assert_eq!(words.contains("Search stateright"), reason.is_none());
        let (words, _) = words.split_once(" Note the bounds leave few").unwrap();
        let said = words.split_once("quorate's own search was used ");
        assert_eq!(said.map(|(_, reason)| reason), reason, "{words}");
    }
}

#[test]
fn a_search_that_ends_early_is_inconclusive_and_has_not_failed() {
    for check in ["raft sessions", "raft late-vote", "quorum_register"] {
        let words = printed(&format!("check {check} --states 1"), 3);
        assert!(words.contains("INCONCLUSIVE"), "{words}");
        assert!(!words.contains("Failed") && !words.contains("NOT CAUGHT"));
    }
}

/// The search announces its progress long before its end. `timeout` sends its signal twice.
#[test]
fn sigterm_keeps_the_reports_so_far() {
    let mut command = command("check raft three-terms --no-subsumption --format json");
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    let mut progress = BufReader::new(child.stderr.take().unwrap());
    progress.read_line(&mut String::new()).unwrap();
    let id = child.id().to_string();
    let twice = Command::new("sh").args(["-c", "kill $0 $0", &id]).status();
    assert!(twice.unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    let reports: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(reports[0]["verdict"], "INCONCLUSIVE");
}

#[test]
fn a_full_disk_is_an_error_that_names_the_cause() {
    let full = || File::create("/dev/full").unwrap();
    for arguments in [
        "check cap_store ap",
        "check cap_store ap --format json",
        "list",
        "schema",
        "trace cap_store ap --fault-free",
        "simulate cap_store ap --seeds 1",
        "audit cap_store ap",
        "reductions cap_store ap",
        "prove lamport",
    ] {
        let output = command(arguments).stdout(full()).output().unwrap();
        let errors = errors_of(&output);
        assert!(errors.contains("No space left on device"), "{errors}");
        assert!(!errors.contains("panic"), "{errors}");
        assert_eq!(output.status.code(), Some(2), "{arguments}");
        let silent = command(arguments).stdout(full()).stderr(full()).status();
        assert_eq!(silent.unwrap().code(), Some(2), "{arguments}");
    }
}
