//! The number of a member's clients, and the memory of their buffers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate_server::ports::redis::remote::{Remote, display};

use crate::members::{LONG_DEADLINE, Members, TIMEOUT, ask, eventually};
use crate::operations::{operate, succeeds};

/// The size of each shared pool with [`with_small_buffers`].
const POOL_BYTES: usize = 8 << 20;
const VALUE_BYTES: usize = 2 << 20;

fn send(members: &Members, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(members.addresses()[0]).unwrap();
    stream.set_read_timeout(Some(6 * TIMEOUT)).unwrap();
    stream.write_all(bytes).unwrap();
    stream
}

fn number(members: &Members, name: &str) -> usize {
    members.info(0, name).parse().unwrap()
}

fn with_small_buffers() -> Members {
    let options = format!("--buffer-bytes={} {LONG_DEADLINE}", 4 * POOL_BYTES);
    let members = Members::start("raft", 1, &options);
    members.leader();
    members
}

/// Needs a hard limit of 10,002 file descriptors: by default a member gives half of them to its
/// clients, and this test has 5,001.
#[cfg(target_os = "linux")]
#[test]
fn five_thousand_idle_clients_take_little_memory_while_another_is_served() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();

    let mut members = Members::prepare("raft", 1, LONG_DEADLINE);
    // The member has to raise its soft limit.
    members.limit = Some("-S -n 1024");
    let members = members.bootstrapped();
    let mut active = members.connect_patiently(members.leader());
    let before = number(&members, "used_memory_rss");
    let assert_pong = |mut stream: &TcpStream| {
        let mut reply = [0; 7];
        stream.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+PONG\r\n");
    };
    let mut idle = Vec::new();
    for _ in 0..50 {
        let more: Vec<_> = (0..100).map(|_| send(&members, b"PING\r\n")).collect();
        more.iter().for_each(assert_pong);
        idle.extend(more);
    }
    assert!(number(&members, "client_connections") > 5000);
    let each = number(&members, "used_memory_rss").saturating_sub(before) / 5000;
    println!("{each} bytes for each idle connection");
    assert!(each < 8 << 10, "{each} bytes for each");
    for count in 1..=100 {
        assert_eq!(ask(&mut active, "INCR count"), count.to_string());
    }
    for mut stream in &idle {
        stream.write_all(b"PING\r\n").unwrap();
    }
    idle.iter().for_each(assert_pong);
    // The member finds all of them gone at once, and a request behind them.
    let mut members = members;
    members.signal(0, "STOP");
    drop(idle);
    let mut late = send(&members, b"GET count\r\n");
    members.signal(0, "CONT");
    let mut sign = [0];
    late.read_exact(&mut sign).unwrap();
    assert_eq!(&sign, b"$");
    eventually("free slots", || number(&members, "client_connections") < 10);
}

#[test]
fn the_number_of_clients_is_bounded_by_memory_and_by_descriptors() {
    let mut members = Members::prepare("register", 1, "--connections-max=300");
    for (options, expected) in [
        ("--connections-max=0", "`connections_max` is 0"),
        ("--connections-max=20000", "give at least 1966080000"),
        ("--buffer-bytes=1000", "give at least 33554432"),
    ] {
        let (status, output) = operate(&members, &format!("serve --check-config {options}"));
        assert!(status == 2 && output.contains(expected), "{output}");
    }
    let enough = "--connections-max=20000 --buffer-bytes=1966080000";
    succeeds(&members, &format!("serve --check-config {enough}"));
    members.limit = Some("-n 400");
    let members = members.bootstrapped();
    assert_eq!(number(&members, "client_connections_max"), 272);
    eventually("a warning", || {
        let log = members.log(0);
        log.contains("allow 272 clients, not 300") && log.contains("to 428")
    });
    assert_eq!(number(&with_small_buffers(), "client_connections_max"), 341);
}

fn set_long_value(client: &mut Remote) -> String {
    let value = "v".repeat(VALUE_BYTES);
    display(&client.ask(&["SET", "long", &value]).unwrap())
}

#[test]
fn unfinished_requests_fill_only_their_pool_and_are_closed_for_others() {
    let members = with_small_buffers();
    let mut client = members.connect_patiently(0);
    let unfinished = format!(
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES}\r\n{}",
        "v".repeat(1 << 20)
    );
    let _stalled: Vec<_> = (0..24)
        .map(|_| send(&members, unfinished.as_bytes()))
        .collect();
    eventually("a refusal", || {
        set_long_value(&mut client).starts_with("BUSY")
    });
    assert!(number(&members, "shared_request_bytes") < POOL_BYTES + (1 << 20));
    // A refusal ends neither the connection nor short commands.
    assert_eq!(ask(&mut client, "SET short value"), "OK");
    eventually("the end of the stalled connections", || {
        std::thread::sleep(std::time::Duration::from_millis(500));
        set_long_value(&mut client) == "OK" && members.log(0).contains("buffers_reclaimed")
    });
}

#[test]
fn open_transactions_count_as_requests() {
    let members = with_small_buffers();
    // Each command is short, so only the transaction can be refused.
    let set = ["SET", "key", &"v".repeat(8000)];
    let open = || {
        let mut client = members.connect_patiently(0);
        assert_eq!(ask(&mut client, "MULTI"), "OK");
        let replies = client.ask_all(&[set.as_slice(); 400]).unwrap();
        let mut replies = replies.iter().map(display);
        (client, replies.find(|reply| reply != "QUEUED"))
    };
    let mut all = [open(), open(), open()];
    assert_eq!([&all[0].1, &all[1].1], [&None, &None]);
    // A command after the first refusal may still be queued, if it fits into the rest of the pool.
    let refusal = all[2].1.as_ref().expect("the pool holds only two");
    assert!(refusal.starts_with("BUSY"), "{refusal}");
    assert!(number(&members, "shared_request_bytes") < POOL_BYTES + (64 << 10));
    assert!(ask(&mut all[2].0, "EXEC").starts_with("EXECABORT"));
    assert_eq!(members.ask(0, "EXISTS key"), "0");
    assert!(ask(&mut all[1].0, "EXEC").starts_with("OK"));
    drop(all);
    eventually("an empty pool", || {
        number(&members, "shared_request_bytes") == 0
    });
}

#[test]
fn unread_replies_fill_only_their_pool_and_are_dropped_for_others() {
    let members = with_small_buffers();
    let mut client = members.connect_patiently(0);
    assert_eq!(set_long_value(&mut client), "OK");
    let gets = b"GET long\r\n".repeat(12);
    let deaf: Vec<_> = (0..16).map(|_| send(&members, &gets)).collect();
    eventually("a full pool", || {
        number(&members, "shared_reply_bytes") >= POOL_BYTES
    });
    for _ in 0..20 {
        assert_eq!(ask(&mut client, "SET short value"), "OK");
        assert!(number(&members, "shared_reply_bytes") <= POOL_BYTES + VALUE_BYTES + 16);
    }
    drop(deaf);
    eventually("an empty pool", || {
        number(&members, "shared_reply_bytes") == 0
    });
    // This client stays, and never reads.
    let _deaf = send(&members, &gets);
    eventually("a full pool", || {
        number(&members, "shared_reply_bytes") >= POOL_BYTES
    });
    assert_eq!(ask(&mut client, "GET long").len(), VALUE_BYTES);
}
