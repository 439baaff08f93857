//! The playground, used in a browser as a reader uses it.

use std::fs;

use serde_json::Value;

use super::browser::Browser;
use super::explorer::run_in;
use super::model;

/// Opens the playground of Raft as in its paper, and runs a script there.
#[track_caller]
fn play(script: &str) -> Value {
    let script = [include_str!("playground/page.js"), script].concat();
    run_in(&mut Browser::start(), "raft_paper", &script)
}

/// Replays a saved path, and returns the exit status with the printed verdict.
fn replay(saved: &Value) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("played.txt");
    fs::write(&file, saved.as_str().unwrap()).unwrap();
    let output = model(&format!("replay {}", file.display()));
    let verdict = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), verdict)
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_is_played_by_clicks_saved_and_replayed_in_a_browser() {
    let saved = play(include_str!("playground/figure_8.js"));

    let (status, verdict) = replay(&saved["with_bug"]);
    assert_eq!(status, Some(1), "{verdict}");
    assert!(verdict.contains("State Machine Safety"), "{verdict}");

    let (status, verdict) = replay(&saved["without_bug"]);
    assert_eq!(status, Some(0), "{verdict}");
}

#[test]
#[ignore = "needs Chromium"]
fn a_crashed_leader_is_replaced_while_the_play_runs_in_a_browser() {
    play(include_str!("playground/failover.js"));
}
