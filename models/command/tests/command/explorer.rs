//! stateright's Explorer behind quorate's proxy, used in a browser as a reader uses it.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use quorate_models::ROOT;
use serde_json::{Value, json};

use super::browser::Browser;
use super::{between, files};

/// A running `explore`, which is killed when it is dropped.
pub(super) struct Explorer {
    process: Child,
    /// The address that it has printed.
    pub(super) url: String,
}

impl Explorer {
    pub(super) fn start(arguments: &str) -> Self {
        Self::start_at("127.0.0.1:0", arguments)
    }

    pub(super) fn start_at(address: &str, arguments: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_model"));
        command.args(["explore", "--address", address]);
        command.args(arguments.split(' ')).stdout(Stdio::piped());
        // This exists before anything can panic, so that the process is killed then too.
        let mut explorer = Self {
            process: command.spawn().unwrap(),
            url: String::new(),
        };
        let output = BufReader::new(explorer.process.stdout.as_mut().unwrap());
        let mut lines = output.lines().map(Result::unwrap);
        let line = lines
            .find(|line| line.starts_with("http"))
            .expect(arguments);
        explorer.url += line.split(' ').next().unwrap();
        explorer
    }
}

impl Drop for Explorer {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// Opens the address that `explore` prints for these arguments, and runs a script there.
#[track_caller]
pub(super) fn run_in(browser: &mut Browser, arguments: &str, script: &str) -> Value {
    visit(browser, arguments, |browser| browser.run(script))
}

/// Opens the address that `explore` prints for these arguments, and serves it while `act` runs.
pub(super) fn visit<T>(
    browser: &mut Browser,
    arguments: &str,
    act: impl FnOnce(&mut Browser) -> T,
) -> T {
    let explorer = Explorer::start(arguments);
    browser.open(&explorer.url);
    let result = act(browser);
    // The page polls its server, and must not see it go.
    browser.open("about:blank");
    result
}

#[track_caller]
fn explore_in(browser: &mut Browser, arguments: &str, script: &str) -> Value {
    let script = [include_str!("explorer/page.js"), script].concat();
    run_in(browser, arguments, &script)
}

#[track_caller]
fn explore(arguments: &str, script: &str) -> Value {
    explore_in(&mut Browser::start(), arguments, script)
}

#[test]
#[ignore = "needs Chromium"]
fn properties_are_evaluated_off_the_path_of_the_search_in_a_browser() {
    let script = include_str!("explorer/other_order.js");
    explore("pbft votes-without-digest", script);
}

#[test]
#[ignore = "needs Chromium"]
fn a_failing_schedule_is_drawn_folded_up_to_its_end_in_a_browser() {
    let script = include_str!("explorer/schedule.js");
    explore("pbft no-view-change", script);
    let script = include_str!("explorer/cycle.js");
    explore("backoff fair-but-not-random", script);
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_has_its_prefix_its_logs_and_its_changes_in_a_browser() {
    let script = include_str!("explorer/figure_8.js");
    explore(
        &format!("{ROOT}/tests/traces/raft/figure-8-counted.txt"),
        script,
    );
}

#[test]
#[ignore = "needs Chromium"]
fn the_controls_of_stateright_work_or_say_why_not_in_a_browser() {
    explore(
        "quorum_register no-write-back",
        include_str!("explorer/controls.js"),
    );
    const SAVED_BY_HAND: &str = "return (await fetch('.save/?from=start')).text();";
    let assertion = "expect(one('.main-flex button').closest('details').hidden, 'no search');";
    let mut browser = Browser::start();
    let saved = run_in(&mut browser, "quorum_register", SAVED_BY_HAND);
    let file = tempfile::Builder::new().suffix(".txt").tempfile().unwrap();
    std::fs::write(&file, saved.as_str().unwrap()).unwrap();
    explore_in(&mut browser, &file.path().to_string_lossy(), assertion);
}

/// Visits every eightieth trace, and with `DEEP=1` all of them.
#[test]
#[ignore = "needs Chromium"]
fn stored_traces_show_their_violation_and_nothing_blank_in_a_browser() {
    let script = include_str!("explorer/stored_trace.js");
    let stride = if std::env::var_os("DEEP").is_some() {
        1
    } else {
        80
    };
    let mut browser = Browser::start();
    let traces = files(format!("{ROOT}/tests/traces").as_ref(), "txt");
    assert!(traces.len() > 500);
    for (file, trace) in traces.iter().step_by(stride) {
        let property = between(trace, "\n# \"", '"').next().unwrap();
        let script = format!("const property = {};{script}", json!(property));
        let seen = explore_in(&mut browser, &file.to_string_lossy(), &script);
        assert_eq!(seen, json!({ "blank": [], "shown": true }), "{file:?}");
    }
}
