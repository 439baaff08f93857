//! The commands that clients send about their connection.

use std::fs;

use crate::client_port::{exchange, pipeline, request};
use crate::cluster::Cluster;

#[test]
fn nothing_runs_in_another_mode_than_the_client_has_asked_for() {
    let cluster = Cluster::start(1, "");
    let modes = [
        (("MULTI", "+OK"), ("EXEC", "-EXECABORT")),
        (("multi", "+OK"), ("DISCARD", "+OK")),
        (("MULTI", "+OK"), ("RESET", "+RESET")),
        (("SELECT 1", "-ERR"), ("SELECT 0", "+OK")),
        (("CLIENT REPLY OFF", "-ERR"), ("client reply on", "+OK")),
        (
            ("CLIENT TRACKING ON BCAST", "-ERR"),
            ("CLIENT TRACKING OFF", "+OK"),
        ),
    ];
    for (enter, leave) in modes {
        let refused = ["INCR n", "CALL Increment n 1", "GET n"].map(|line| (line, "-ERR"));
        pipeline(
            &cluster,
            &[&[enter], &refused[..], &[leave, ("GET n", "$-1")]].concat(),
        );
    }
    pipeline(
        &cluster,
        &[
            ("SELECT 1", "-ERR"),
            ("MULTI", "+OK"),
            ("SELECT 0", "-ERR there are no transactions"),
            ("EXEC", "-EXECABORT"),
            ("INCR n", "-ERR there is only database 0"),
            ("SELECT 0", "+OK"),
            ("EXEC", "-ERR there are no transactions"),
            ("INCR n", ":1"),
        ],
    );
    let as_another_user = request("AUTH reader secret") + &request("INCR n");
    assert_eq!(
        exchange(&cluster, as_another_user),
        "-WRONGPASS invalid password\r\n"
    );
}

#[test]
fn hello_chooses_the_version_of_the_replies() {
    let cluster = Cluster::start(1, "");
    for (hello, start, end) in [
        ("HELLO", "*14\r\n", "$-1\r\n"),
        ("HELLO 2", "*14\r\n", "$-1\r\n"),
        ("HELLO 3", "%7\r\n", "_\r\n"),
        (
            "HELLO 3 AUTH default unneeded SETNAME me",
            "%7\r\n",
            "_\r\n",
        ),
        ("HELLO 4", "-NOPROTO", "$-1\r\n"),
        ("HELLO 3 AUTH default", "-ERR", "$-1\r\n"),
    ] {
        let output = exchange(&cluster, request(hello) + &request("GET a"));
        assert!(
            output.starts_with(start) && output.ends_with(end),
            "{output}"
        );
    }
}

#[test]
fn hello_authenticates_and_reset_undoes_that() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.password_file = Some("password".into()));
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    fs::write(cluster.path("password"), "secret").unwrap();
    cluster.serve(0);
    let lines = ["HELLO 3 AUTH default secret", "GET a", "RESET", "GET a"];
    let output = exchange(&cluster, lines.map(request).concat());
    assert!(
        output.ends_with("_\r\n+RESET\r\n-NOAUTH Authentication required.\r\n"),
        "{output}"
    );
    let guess = request("HELLO 3 AUTH default secre") + &request("AUTH secret");
    assert_eq!(exchange(&cluster, guess), "-WRONGPASS invalid password\r\n");
    pipeline(
        &cluster,
        &[
            ("SELECT 1", "-NOAUTH"),
            ("AUTH secret", "+OK"),
            ("SET a b", "-ERR"),
        ],
    );
}

#[test]
fn a_connection_has_a_name_and_ends_at_quit() {
    let cluster = Cluster::start(1, "");
    pipeline(
        &cluster,
        &[
            ("CLIENT GETNAME", "$-1"),
            ("CLIENT SETNAME me", "+OK"),
            ("CLIENT GETNAME", "me"),
            ("CLIENT SETINFO LIB-NAME any", "+OK"),
            ("CLIENT KILL ID 1", "-ERR unknown subcommand"),
            ("PING you", "you"),
            ("ECHO you", "you"),
        ],
    );
    assert!(exchange(&cluster, request("INFO")).contains("\r\nloading:0\r\n"));
    let input = format!("\r\n{}{}", request("QUIT"), request("SET a b"));
    assert_eq!(exchange(&cluster, input), "+OK\r\n");
    assert_eq!(cluster.request(0, "GET a"), Ok(None));
}
