//! Metrics, health and logs.

use std::env;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_server::command::loopback::free_addresses;
use quorate_server::member::CommandMetrics;
use quorate_server_simulation::recordings::{Protocols, check_history, replay};

use crate::members::{Finished, Members, eventually, http, profile};

/// Runs Prometheus's linter on a page. The variable `PROMTOOL` may name the program.
fn lint(page: &str) {
    let named = env::var("PROMTOOL").ok();
    let mut promtool = Command::new(named.as_deref().unwrap_or("promtool"))
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool is on the path, or PROMTOOL names it");
    let mut input = promtool.stdin.take().unwrap();
    input.write_all(page.as_bytes()).unwrap();
    drop(input);
    let output = promtool.wait_with_output().unwrap();
    let findings = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{findings}\n{page}");
}

/// The metrics after three commands, of which two failed.
fn page_of_commands() -> String {
    let metrics = CommandMetrics::default();
    let shared = metrics.clone();
    shared.observe("get", None, Duration::from_micros(700));
    shared.observe("get", Some("BUSY try again"), Duration::from_secs(9));
    shared.observe("set", Some("a text without a code"), Duration::ZERO);
    metrics.page(3, 12)
}

#[test]
fn commands_are_counted_with_their_errors_and_durations() {
    let page = page_of_commands();
    for line in [
        r#"quorate_commands_total{command="get"} 2"#,
        r#"quorate_command_errors_total{code="BUSY",command="get"} 1"#,
        r#"quorate_command_errors_total{code="ERR",command="set"} 1"#,
        r#"quorate_command_duration_seconds_bucket{command="get",le="0.0005"} 0"#,
        r#"quorate_command_duration_seconds_bucket{command="get",le="0.001"} 1"#,
        r#"quorate_command_duration_seconds_bucket{command="get",le="+Inf"} 2"#,
        "quorate_client_connections 3",
        "quorate_client_connections_max 12",
    ] {
        assert!(page.lines().any(|it| it == line), "no {line} in\n{page}");
    }
}

const PROTOCOLS: [&str; 4] = ["raft", "pbft", "database", "membership"];

/// The metrics of one member of a new cluster, after a write.
fn page_of_live_member(protocol: &str) -> String {
    let count = profile(protocol).usual_size;
    let mut members = Members::prepare(protocol, count, "");
    let admin = free_addresses(1).unwrap()[0].1;
    members.serve(0, &format!("--admin={admin}"));
    for id in 1..count {
        members.serve(id, "");
    }
    eventually("readiness", || {
        http(admin, "GET /readyz").contains("200 OK")
    });
    members.ask(0, "SET colour green");
    let response = http(admin, "GET /metrics");
    let (_, page) = response.split_once("\r\n\r\n").unwrap();
    page.to_owned()
}

#[test]
fn a_live_member_counts_what_it_sends() {
    for protocol in PROTOCOLS {
        let page = page_of_live_member(protocol);
        for name in ["quorate_datagrams_sent_total ", "quorate_sent_bytes_total "] {
            let value = page.lines().find_map(|line| line.strip_prefix(name));
            assert!(value.is_some_and(|it| it != "0"), "no {name} in\n{page}");
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn the_metrics_pass_the_linter_of_prometheus() {
    lint(&page_of_commands());
    for protocol in PROTOCOLS {
        lint(&page_of_live_member(protocol));
    }
}

#[test]
fn a_cluster_reports_metrics_and_its_recordings_are_replayed() {
    let mut members = Members::prepare("raft", 3, "").recorded();
    let admin = free_addresses(1).unwrap()[0].1;
    members.serve(0, &format!("--admin={admin}"));
    members.serve(1, "");
    members.serve(2, "");
    members.leader();
    let mut acknowledged = 0;
    for number in 0..60 {
        for id in 0..3 {
            let reply = members.ask(id, &format!("SET colour {number}"));
            acknowledged += usize::from(reply == "OK");
            members.ask(id, "GET colour");
            members.ask(id, "INCR count");
        }
        if number == 30 {
            members.kill(2);
            members.serve(2, "");
        }
    }
    assert!(acknowledged > 10, "{acknowledged} writes");

    let page = http(admin, "GET /metrics");
    for line in [
        " 200 OK",
        "quorate_info{protocol=\"raft\",version=\"",
        "quorate_messages_received_total{type=\"",
        "quorate_datagrams_dropped_total{reason=\"damaged\"} 0",
        "quorate_events_total{type=\"",
        "quorate_flush_seconds_count",
        "quorate_loop_batch_seconds_bucket{le=\"+Inf\"}",
        "quorate_timer_lateness_seconds_count",
        "quorate_batches_in_flight",
        "quorate_journal_commits",
        "quorate_state{what=\"term\"}",
        "quorate_state_info{what=\"role\",value=\"",
    ] {
        assert!(page.contains(line), "no {line} in\n{page}");
    }
    assert!(http(admin, "GET /healthz").contains("200 OK"));
    assert!(http(admin, "GET /readyz").contains("200 OK"));
    assert!(http(admin, "GET /nothing").contains("404"));
    assert!(http(admin, "POST /metrics").contains("405"));

    // A killed member's recording is complete up to its last output.
    let recordings = members.stop_recording();
    for recording in &recordings {
        let replayed = replay(recording, &Protocols::built_in()).unwrap();
        assert!(replayed.contains("recorded outputs"), "{replayed}");
    }
    let verdict = check_history(&recordings, 0, &Protocols::built_in()).unwrap();
    assert!(verdict.ends_with("are linearizable"), "{verdict}");
}

#[test]
fn events_are_logged_on_request() {
    let mut members = Members::start("raft", 1, "--log=events");
    for (arguments, sum) in [
        ("incr n", "1\n"),
        ("incr n 5", "6\n"),
        ("incr n -7", "-1\n"),
    ] {
        assert_eq!(
            members.client(arguments),
            Finished {
                status: 0,
                output: sum.into(),
                errors: String::new()
            }
        );
    }
    drop(members.process(0).0.stdin.take());
    let last = members.await_stop(0);
    assert!(last.contains(" node=n0 event=stopped "), "{last}");
    let log = members.log(0);
    for event in [
        " node=n0 event=Elected message=\"Elected { term: t1, ",
        " node=n0 event=Committed message=\"Committed { ",
        " node=n0 event=Replied message=\"Replied { ",
    ] {
        assert!(log.contains(event), "no {event} in\n{log}");
    }
    assert!(log.lines().all(|line| line.starts_with("time=")), "{log}");
}
