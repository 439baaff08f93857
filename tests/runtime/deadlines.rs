//! One deadline for each command from its arrival, and the commands of clients that have left.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::members::{Members, eventually};

/// A connection that sends without waiting for replies.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(members: &Members) -> Self {
        let stream = TcpStream::connect(members.addresses()[0]).unwrap();
        let timeout = Duration::from_secs(60);
        stream.set_read_timeout(Some(timeout)).unwrap();
        Self(BufReader::new(stream))
    }

    fn send(&mut self, commands: &str) {
        self.0.get_mut().write_all(commands.as_bytes()).unwrap();
    }

    fn stop_sending(&self) {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().into()
    }
}

/// A cluster whose member n0 is cut off from the others.
fn cut_off(protocol: &str, count: usize, options: &str) -> Members {
    let members = Members::start(protocol, count, &format!("--chaos {options}"));
    members.leader();
    let others: Vec<String> = (1..count).map(|id| id.to_string()).collect();
    let cut = format!("CHAOS CUT {}", others.join(" "));
    assert_eq!(members.ask(0, &cut), "OK");
    members
}

/// Occupies both of the write batches that a member may have in progress, so that later writes
/// queue.
fn occupy_batches(members: &Members) -> [Client; 2] {
    let name = match members.cluster.protocol.name {
        "raft" => "stored_pending_calls",
        _ => "stored_calls",
    };
    ["1", "2"].map(|count| {
        let mut client = Client::connect(members);
        client.send("INCR early\n");
        eventually("a batch", || members.info(0, name) == count);
        client
    })
}

/// Ends the cut, and waits until n0 has executed a write that follows all earlier ones.
fn heal(members: &Members) {
    assert_eq!(members.ask(0, "CHAOS HEAL"), "OK");
    eventually("a write", || members.ask(0, "SET last 1") == "OK");
}

#[test]
fn a_command_that_queues_until_its_deadline_is_refused_and_never_executed() {
    // The deadline is long enough for a busy machine to queue the command in its first sixth.
    let members = cut_off("pbft", 4, "--timeout=command_ms=12000");
    let early = occupy_batches(&members);
    let mut queued = Client::connect(&members);
    queued.send("INCR queued\n");
    let reply = queued.line();
    assert!(
        reply.starts_with("-BUSY ") && reply.contains("not executed"),
        "{reply}"
    );
    for mut client in early {
        assert!(client.line().starts_with("-UNKNOWN "));
    }
    heal(&members);
    assert_eq!(members.ask(0, "GET queued"), "(nothing)");
}

#[test]
fn commands_behind_an_unanswered_one_do_not_get_a_deadline_of_their_own() {
    for (protocol, count) in [("pbft", 4), ("register", 3)] {
        let members = cut_off(protocol, count, "--timeout=command_ms=6000");
        let mut client = Client::connect(&members);
        // The reply to PING shows that the member has read the first write, and not the others.
        client.send("PING\nSET first 1\n");
        assert_eq!(client.line(), "+PONG");
        client.send("SET second 1\nSET third 1\n");
        assert!(client.line().starts_with("-UNKNOWN "), "{protocol}");
        for _ in 0..2 {
            let reply = client.line();
            assert!(reply.starts_with("-BUSY "), "{protocol}: {reply}");
        }
        heal(&members);
        members.check_replies("n0: EXISTS second -> 0\nn0: EXISTS third -> 0");
    }
}

#[test]
fn a_queued_command_of_a_closed_connection_is_dropped() {
    let options = "--timeout=command_ms=600000 --timeout=give_up_ms=500000";
    let members = cut_off("raft", 3, options);
    let _early = occupy_batches(&members);
    let [mut staying, mut leaving] = [(); 2].map(|()| Client::connect(&members));
    staying.send("INCR staying\n");
    leaving.send("INCR leaving\n");
    // To the member this looks like any other close, but the reply can still be read.
    leaving.stop_sending();
    assert!(leaving.line().contains("the connection was closed"));
    heal(&members);
    assert_eq!(staying.line(), ":1");
    assert_eq!(members.ask(0, "GET leaving"), "(nothing)");
}

#[test]
fn a_command_whose_client_left_while_the_member_was_paused_is_dropped() {
    let mut members = Members::start("raft", 1, "");
    members.leader();
    let mut client = Client::connect(&members);
    client.send("PING\n");
    assert_eq!(client.line(), "+PONG");
    members.signal(0, "STOP");
    thread::sleep(Duration::from_millis(1_200));
    client.send("INCR n\n");
    client.stop_sending();
    members.signal(0, "CONT");
    assert!(client.line().contains("the connection was closed"));
    eventually("a write", || members.ask(0, "SET last 1") == "OK");
    assert_eq!(members.ask(0, "GET n"), "(nothing)");
}

#[test]
fn a_client_may_close_its_side_right_after_its_last_command() {
    let members = Members::start("raft", 1, "");
    members.leader();
    let mut client = Client::connect(&members);
    client.send("INCR n\nINCR n\n");
    client.stop_sending();
    assert_eq!([client.line(), client.line()], [":1", ":2"]);
}

#[test]
fn a_pipeline_that_makes_progress_may_take_longer_than_the_deadline() {
    let members = Members::start("register", 3, "--chaos");
    members.leader();
    assert_eq!(members.ask(0, "CHAOS DELAY 100"), "OK");
    let mut client = Client::connect(&members);
    let started = Instant::now();
    client.send(&"SET key value\n".repeat(80));
    for _ in 0..80 {
        assert_eq!(client.line(), "+OK");
    }
    assert!(Duration::from_secs(3) < started.elapsed());
}
