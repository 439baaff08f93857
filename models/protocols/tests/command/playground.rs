//! The playground, used in a browser as a reader uses it, and asked as its page asks it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use quorate_checker::model::Rng;
use serde_json::Value;

use super::browser::Browser;
use super::explorer::run_in;
use super::model;

/// The protocols whose playgrounds have no choice of client requests, each with the reason.
const WITHOUT_CHOICE: [(&str, &str); 3] = [
    ("backoff", "it has one call, without arguments"),
    ("clock", "its nodes act by timers"),
    ("failure_detector", "it has one call, without arguments"),
];

/// A running `explore`, which is killed when it is dropped.
struct Server {
    process: Child,
    address: String,
}

impl Server {
    fn start(protocol: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_model"));
        command.args(["explore", "--address", "127.0.0.1:0", protocol]);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.as_mut().unwrap())
            .lines()
            .map(Result::unwrap);
        let line = lines.find(|line| line.starts_with("http")).expect(protocol);
        let address = line.split('/').nth(2).unwrap().to_owned();
        Self { process, address }
    }

    /// The answer at `/play/PATH`, or `None` if it says that a step is not possible.
    fn try_ask(&self, path: &str) -> Option<String> {
        let mut connection = TcpStream::connect(&self.address).unwrap();
        let request = format!("GET /play/{path} HTTP/1.0\r\n\r\n");
        connection.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        if head.starts_with("HTTP/1.0 409") {
            return None;
        }
        assert!(head.starts_with("HTTP/1.0 200"), "{path}: {answer}");
        Some(body.to_owned())
    }

    fn ask(&self, path: &str) -> Value {
        serde_json::from_str(&self.try_ask(path).expect(path)).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

fn protocols() -> impl Iterator<Item = &'static str> {
    let registry = quorate_models::unpinned_registry().into_iter();
    registry.map(|protocol| protocol.name)
}

/// Opens the playground of a protocol, and runs a script there.
#[track_caller]
fn play(protocol: &str, script: &str) -> Value {
    let script = [include_str!("playground/page.js"), script].concat();
    run_in(&mut Browser::start(), protocol, &script)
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

/// Shows every eighth seeded bug of each protocol, and with `DEEP=1` all of them.
#[test]
fn a_seeded_bug_is_shown_to_its_end_and_can_be_switched_off() {
    let stride = if std::env::var_os("DEEP").is_some() {
        1
    } else {
        8
    };
    let mut faults = Vec::new();
    for protocol in protocols() {
        let server = Server::start(protocol);
        for bug in items(&server.ask("catalogue")["bugs"])
            .iter()
            .step_by(stride)
        {
            let name = format!("{protocol}/{}", bug["name"].as_str().unwrap());
            let with = server.ask(&format!("show/{}", bug["model"]));
            if with["show"]["is_whole"] != true {
                faults.push(format!("{name}: {}", with["show"]["ending"]));
            }
            let without = server.ask(&format!("show/{}", bug["without"]));
            // A note says that the correct code runs in another model.
            let count = |answer: &Value| items(&answer["view"]["nodes"]).len();
            assert!(
                !without["note"].is_null() || count(&with) == count(&without),
                "{name}"
            );
            let blames_bug = without["show"]["ending"]
                .to_string()
                .contains("cannot happen without the bug");
            assert!(without["note"].is_null() || !blames_bug, "{name}");
            if items(&without["show"]["violated"]).contains(&bug["violates"]) {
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
        let model = server.ask("catalogue")["usual"]["model"].take();
        let mut answer = server.ask(&format!("start/{model}"));
        let of_kind = |view: &Value, kind: &str| -> Vec<Value> {
            let actions = items(&view["actions"]).iter();
            actions
                .filter(|action| action["kind"] == kind)
                .cloned()
                .collect()
        };
        let calls = of_kind(&answer["view"], "new_call");
        let texts: BTreeSet<_> = calls.iter().map(|call| call["text"].as_str()).collect();
        let is_excused = WITHOUT_CHOICE.iter().any(|(name, _)| *name == protocol);
        assert_eq!(texts.len() < 2, is_excused, "{protocol}: {texts:?}");

        // The timers of a timed cluster may fire only in their time, which the page sees to.
        let timers = if answer["is_timed"] == true {
            ""
        } else {
            "fire"
        };
        let mut rng = Rng::of_run(1);
        let mut in_flight = items(&answer["sent"]).to_vec();
        for _ in 0..100 {
            let view = &answer["view"];
            let chosen = if rng.one_in(8) {
                rng.pick(&of_kind(view, "new_call"))
            } else if in_flight.is_empty() || rng.one_in(30) {
                rng.pick(&of_kind(view, timers))
            } else {
                Some(in_flight.remove(0))
            };
            let step = chosen.and_then(|action| {
                let key = action["key"].as_str().unwrap();
                server.try_ask(&format!("step/{model}/{}/{key}/0", view["position"]))
            });
            let Some(step) = step else { continue };
            answer = serde_json::from_str(&step).unwrap();
            in_flight.extend_from_slice(items(&answer["sent"]));
            for property in items(&answer["view"]["properties"]) {
                assert_eq!(property["holds"], true, "{protocol}: {property}");
            }
        }
        // A replay must draw the same client requests again.
        if protocol == "raft" {
            let saved = server.try_ask(&format!("save/{model}/{}", answer["view"]["position"]));
            let (status, verdict) = replay(&saved.into());
            assert_eq!(status, Some(0), "{verdict}");
        }
    }
}

/// Plays Figure 8 of the Raft paper by a script, which returns its paths with and without the bug.
#[track_caller]
fn play_figure_8(script: &str) {
    let saved = play("raft_paper", script);

    let (status, verdict) = replay(&saved["with_bug"]);
    assert_eq!(status, Some(1), "{verdict}");
    assert!(verdict.contains("State Machine Safety"), "{verdict}");

    let (status, verdict) = replay(&saved["without_bug"]);
    assert_eq!(status, Some(0), "{verdict}");
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_is_shown_switched_off_saved_and_replayed_in_a_browser() {
    play_figure_8(include_str!("playground/figure_8_shown.js"));
}

#[test]
#[ignore = "needs Chromium"]
fn figure_8_is_played_by_clicks_saved_and_replayed_in_a_browser() {
    play_figure_8(include_str!("playground/figure_8.js"));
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
