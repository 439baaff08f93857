//! The commands `init`, `serve`, `call`, `status` and `completions`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use quorate::server::Failure;
use quorate::server::config::Config;

use crate::cluster::{Cluster, QUORATE, eventually, free_address};

#[test]
fn init_writes_private_keys_and_files_that_can_move() {
    let cluster = Cluster::empty();
    cluster.expect("init c --protocol raft", 0, "serve --config c/n2.toml");
    let config = cluster.config(1);
    assert_eq!(config.peers[1].clients, "127.0.0.1:6380");
    assert_eq!(
        fs::metadata(config.key_file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let text = fs::read_to_string(cluster.path("n1.toml")).unwrap();
    assert!(
        text.contains(r#"data = "n1""#) && !text.contains("password"),
        "{text}"
    );
    cluster.expect("init c", 2, "is not empty");
    assert_eq!(fs::read_to_string(cluster.path("n1.toml")).unwrap(), text);

    cluster.expect(
        "init far --host 192.0.2.1 --clients 192.0.2.1",
        0,
        "not encrypted",
    );
    let far = Config::read(&cluster.path("../far/n0.toml")).unwrap();
    assert_eq!(far.password().unwrap().unwrap().len(), 64);
}

#[test]
fn init_explains_a_bad_flag_and_leaves_nothing_behind() {
    let cluster = Cluster::empty();
    for (flags, words) in [
        ("--protocol rafts", "possible values"),
        ("--protocol pbft_paper --nodes 3", "needs 4 to 64 nodes"),
        ("--nodes 0", "1..=64"),
        ("--nodes 3 --host 127.0.0.1", "once for each of the 3 nodes"),
        (
            "--host 127.0.0.1:7 --host 127.0.0.1:7",
            "a host and port of its own",
        ),
        ("--host 127.0.0.1 --host ::1", "IPv4 or IPv6"),
        ("--clients 127.0.0.1:7 --clients 127.0.0.1:7", "client port"),
        ("--host 127.0.0.1:x", "cannot resolve"),
        ("--set snapshots=1", "there is no field `snapshots`"),
        ("--set snapshot_entries=many", "expected u32"),
        ("--set timeouts.election=1", "use election_ms"),
        ("--set timeouts.election_ms=1", "at least twice"),
        ("--protocol strong_store --set a=1", "there is no field `a`"),
    ] {
        cluster.expect(&format!("init c {flags}"), 2, words);
    }
    cluster.expect("init c --set timeouts.election_ms=500", 0, "Created");
}

#[test]
fn serve_refuses_a_bad_config_and_never_creates_a_journal() {
    let mut cluster = Cluster::init(2, "");
    let serve = "serve --config c/n0.toml";
    let good = cluster.config(0);
    let edits: [(fn(&mut Config), _, _); 7] = [
        (
            |config| config.protocol = "zab".into(),
            2,
            "this program serves raft,",
        ),
        (|config| config.node = 2, 2, "list n2 once"),
        (|config| config.peers[1].key.clear(), 2, "list n1 once"),
        (
            |config| config.listen_clients = Some("0.0.0.0:1".into()),
            2,
            "needs a password",
        ),
        (
            |config| config.key_file = "n1.key".into(),
            1,
            "does not match",
        ),
        (
            |config| config.data = "n1".into(),
            1,
            "belongs to another node",
        ),
        (
            |config| config.data = "lost".into(),
            1,
            "there is no journal",
        ),
    ];
    for (edit, status, words) in edits {
        cluster.edit(0, edit);
        cluster.expect(serve, status, words);
        good.write(&cluster.path("n0.toml")).unwrap();
    }
    assert!(!cluster.path("lost").exists());
    cluster.serve(0);
    cluster.expect(serve, 1, "in use by a running node");

    for (text, words) in [
        ("quota = 1", "unknown field `quota`"),
        ("[[", "TOML parse error"),
    ] {
        fs::write(cluster.path("n0.toml"), text).unwrap();
        cluster.expect(serve, 2, words);
    }
    cluster.expect("serve --config c/n7.toml", 2, "n7.toml");
}

#[test]
fn serve_names_the_setting_of_a_port_that_is_in_use() {
    let cluster = Cluster::init(2, "");
    let serve = "serve --config c/n0.toml";
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = tcp.local_addr().unwrap();
    cluster.expect(&format!("{serve} --metrics {busy}"), 1, "`--metrics`");

    cluster.edit(0, |config| config.peers[0].clients = busy.to_string());
    cluster.expect(serve, 1, "`clients`");
    drop(tcp);

    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let busy = udp.local_addr().unwrap();
    cluster.edit(0, |config| config.peers[0].address = busy.to_string());
    cluster.expect(serve, 1, "`address`");
}

#[test]
fn raft_keeps_its_writes_through_kills_and_reports_its_status() {
    let mut cluster = Cluster::start(3, "--set snapshot_entries=4");
    for count in 1..=10 {
        assert_eq!(
            cluster.request(count % 3, "INCR n"),
            Ok(Some(count.to_string()))
        );
    }
    cluster.expect("status --config c/n1.toml", 0, "[0,1,2]");
    (0..3).for_each(|id| cluster.kill(id));
    cluster.call("Get n", 1, "cannot reach n2");

    (1..3).for_each(|id| cluster.serve(id));
    cluster.call("Increment n -3", 0, r#"{"Value":"7"}"#);
    cluster.call("Get n --at n0", 1, "cannot reach n0");
    cluster.call("Get n --at 9", 2, "no node n9");
    cluster.call("CompareAndSwap n 6 8", 1, "Mismatched");
    cluster.call("", 2, "`Get`, `Put`");
    cluster.expect("status --config c/n1.toml", 1, "cannot reach n0");
    let rows = cluster.status();
    assert!(
        rows[0]["up"] == false && rows[1]["commit"].as_u64() > Some(4),
        "{rows:?}"
    );
}

#[test]
fn each_word_of_a_call_is_parsed_by_its_type() {
    let cluster = Cluster::start(1, "--protocol strong_store");
    cluster.call("CompareAndSwap n null 0", 0, "null");
    cluster.call("Get n", 0, r#""0""#);
    cluster.call("CompareAndSwap n null 1", 1, r#""0""#);
    cluster.call("CompareAndSwap n", 2, "the fields are: `key`, `expected`");
    let refusal = cluster.request(0, "GET n").unwrap_err();
    assert_eq!(
        refusal,
        Failure::invalid("this protocol has no keys: use CALL")
    );
    cluster.expect("member remove 0 --config c/n0.toml", 2, "no members to");
}

/// Without a majority, Paxos can neither choose a value nor rule it out.
#[test]
fn an_unknown_outcome_is_no_failure() {
    let mut cluster = Cluster::init(3, "--protocol paxos_paper");
    cluster.edit(0, |config| config.call_timeout_ms = 100);
    cluster.serve(0);
    assert!(matches!(
        cluster.request(0, "CALL Propose a"),
        Err(Failure::Unknown(_))
    ));
    cluster.call("Propose a", 3, "unknown");
}

#[test]
fn a_command_never_goes_to_a_node_of_another_cluster() {
    let other = Cluster::start(1, "");
    let cluster = Cluster::init(1, "");
    cluster.edit(0, |config| {
        config.peers[0].clients = other.config(0).peers.remove(0).clients;
    });
    cluster.call("Put a b", 1, "that is n0 of cluster");
    assert_eq!(other.request(0, "GET a"), Ok(None));
}

#[test]
fn a_signal_stops_a_node_cleanly_while_clients_are_connected() {
    let mut cluster = Cluster::init(1, "");
    for (count, signal) in [("1", "TERM"), ("2", "INT")] {
        cluster.serve(0);
        let _idle = TcpStream::connect(&cluster.config(0).peers[0].clients).unwrap();
        assert_eq!(cluster.request(0, "INCR n"), Ok(Some(count.into())));
        cluster.signal(0, signal);
        assert!(
            cluster
                .nodes
                .get_mut(&0)
                .unwrap()
                .0
                .wait()
                .unwrap()
                .success()
        );
        assert!(cluster.log(0).contains("stopping"));
    }
}

#[test]
fn a_node_whose_disk_fails_ends_the_process_with_the_reason() {
    let mut cluster = Cluster::init(1, "");
    let mut limited = Command::new("sh");
    let script = r#"ulimit -f 8192; exec "$0" serve --config "$1""#;
    limited
        .args(["-c", script, QUORATE])
        .arg(cluster.path("n0.toml"));
    cluster.spawn(0, limited);
    let write = format!("SET key {}", "x".repeat(1 << 20));
    let failure = eventually("a write fails", || cluster.request(0, &write).err());
    assert!(matches!(failure, Failure::Unknown(_)), "{failure}");
    let status = cluster.nodes.get_mut(&0).unwrap().0.wait().unwrap();
    assert_eq!(status.code(), Some(1));
    assert!(cluster.log(0).contains("raise `ulimit -f`"));
}

#[test]
fn metrics_are_served_over_http() {
    let mut cluster = Cluster::init(1, "");
    let address = free_address();
    cluster.edit(0, |config| config.metrics = Some(address.clone()));
    cluster.serve(0);
    cluster.request(0, "SET a b").unwrap();
    let get = |path| {
        let mut stream = TcpStream::connect(&address).ok()?;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())
            .ok()?;
        let mut page = String::new();
        stream
            .read_to_string(&mut page)
            .ok()
            .filter(|length| *length > 0)?;
        Some(page)
    };
    let _silent = TcpStream::connect(&address).unwrap();
    let page = eventually("the page is served", || get("/metrics"));
    for line in [
        "quorate_role{role=\"leader\"} 1",
        "quorate_commands_total 2",
        "quorate_voters 1",
    ] {
        assert!(page.lines().any(|other| other == line), "{line} in {page}");
    }
    assert!(eventually("the page is served", || get("/")).starts_with("HTTP/1.1 404"));
}

#[test]
fn help_and_completions_name_the_commands() {
    let cluster = Cluster::empty();
    cluster.expect("", 2, "Usage");
    cluster.expect("call --help", 0, "Exit status");
    cluster.expect("call Get a --timeout 0 --config x", 2, "expected seconds");
    cluster.expect("completions bash", 0, "--protocol");
}
