//! The client port, byte by byte.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::cluster::{Cluster, PATIENCE, QUORATE, eventually};

pub(crate) fn connect_to(cluster: &Cluster, id: u64) -> TcpStream {
    let stream = TcpStream::connect(&cluster.config(id).peer(id).unwrap().clients).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

fn connect(cluster: &Cluster) -> TcpStream {
    connect_to(cluster, 0)
}

pub(crate) fn request(line: &str) -> String {
    let words: Vec<_> = line.split(' ').collect();
    let bulk = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), bulk.collect::<String>())
}

/// Sends `input` on a new connection, and returns all that the node answers.
pub(crate) fn exchange(cluster: &Cluster, input: impl AsRef<[u8]>) -> String {
    let mut stream = connect(cluster);
    stream.write_all(input.as_ref()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut output = String::new();
    stream.read_to_string(&mut output).unwrap();
    output
}

/// Sends all requests at once, and compares the start of each reply.
#[track_caller]
pub(crate) fn pipeline(cluster: &Cluster, dialogue: &[(&str, &str)]) {
    let input: String = dialogue.iter().map(|(line, _)| request(line)).collect();
    let output = exchange(cluster, input);
    let replies: Vec<_> = output
        .lines()
        .filter(|line| line == &"$-1" || !line.starts_with('$'))
        .collect();
    assert_eq!(replies.len(), dialogue.len(), "{output}");
    for ((line, expected), reply) in dialogue.iter().zip(replies) {
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

fn is_served(stream: &mut TcpStream) -> bool {
    let mut reply = [0; 7];
    let sent = stream.write_all(request("PING").as_bytes());
    sent.and_then(|()| stream.read_exact(&mut reply)).is_ok() && reply == *b"+PONG\r\n"
}

pub(crate) fn served_connection(cluster: &Cluster) -> TcpStream {
    eventually("a connection is served", || {
        let mut stream = connect(cluster);
        is_served(&mut stream).then_some(stream)
    })
}

#[test]
fn a_pipeline_is_executed_in_order_and_all_else_is_an_error() {
    let cluster = Cluster::start(1, "");
    pipeline(
        &cluster,
        &[
            ("ping", "+PONG"),
            ("GET a", "$-1"),
            ("SET a 41", "+OK"),
            ("INCR a", ":42"),
            ("INCRBY a 1", ":43"),
            ("INCRBY a 2", "-ERR"),
            ("SET a 1 NX", "-ERR SET takes"),
            ("DEL a b", "-ERR DEL takes"),
            ("EXPIRE a 1", "-ERR unknown command 'EXPIRE'"),
            ("CALL Batch []", "-ERR"),
            ("x\r\n+OK", "-ERR unknown command 'X  +OK'"),
            ("AUTH secret", "-ERR this node has no password"),
            ("CALL Get a", r#"{"Value":"43"}"#),
            ("SET a é", "+OK"),
            ("INCR a", "-ERR value is not an integer"),
            ("GET a", "é"),
            ("DEL a", ":1"),
            ("DEL a", ":0"),
        ],
    );
    assert_eq!(exchange(&cluster, "*0\r\n\r\n"), "");
}

#[test]
fn a_value_is_stored_unchanged_or_not_at_all() {
    let cluster = Cluster::start(3, "");
    let binary = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n\xff\r\n";
    assert!(exchange(&cluster, binary).contains("must be UTF-8"));
    let too_long = request(&format!("SET a {}", "x".repeat(2 << 20)));
    assert!(exchange(&cluster, too_long).contains("at most 2097152 bytes"));
    assert_eq!(cluster.request(0, "GET a"), Ok(None));

    let longest = "x".repeat((2 << 20) - 100);
    cluster.request(1, &format!("SET a {longest}")).unwrap();
    assert!(cluster.request(2, "GET a") == Ok(Some(longest)));
}

#[test]
fn nothing_after_malformed_input_is_obeyed() {
    let cluster = Cluster::start(1, "");
    let nested = "*1\r\n".repeat(100_000);
    for start in [
        "POST / HTTP/1.1\r\nHost: a\r\n\r\n",
        "SET a b\r\n",
        &nested,
        "*9999999999\r\n",
    ] {
        let output = exchange(&cluster, format!("{start}{}", request("SET a b")));
        assert!(output.starts_with("-ERR protocol error") && output.lines().count() == 1);
    }
    assert_eq!(cluster.request(0, "GET a"), Ok(None));
}

#[test]
fn a_password_is_required_if_there_is_one() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.password_file = Some("password".into()));
    fs::write(cluster.path("password"), "\n").unwrap();
    cluster.expect("serve --config c/n0.toml", 2, "the password is empty");
    fs::write(cluster.path("password"), "secret\n").unwrap();
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    cluster.serve(0);
    pipeline(
        &cluster,
        &[
            ("SET a b", "-NOAUTH"),
            ("NODE", "-NOAUTH"),
            ("HELLO 3", "-NOAUTH"),
            ("AUTH default secret", "+OK"),
            ("GET a", "$-1"),
        ],
    );
    let guesses = request("AUTH secre") + &request("AUTH secret");
    assert_eq!(
        exchange(&cluster, guesses),
        "-WRONGPASS invalid password\r\n"
    );
    assert!(exchange(&cluster, "*1\r\n$5000\r\n").contains("at most 4096 bytes"));
    cluster.call("Put a b", 0, "Done");

    cluster.kill(0);
    cluster.edit(0, |config| config.client_timeout_ms = 300);
    cluster.serve(0);
    let mut stream = connect(&cluster);
    eventually("a talkative stranger is dropped", || {
        stream.write_all(request("PING").as_bytes()).err()
    });
}

#[test]
fn a_slow_client_loses_its_slot_and_an_idle_one_keeps_it() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.connections_max = 2);
    cluster.serve(0);
    cluster
        .request(0, &format!("SET a {}", "x".repeat(1 << 20)))
        .unwrap();
    cluster.kill(0);
    cluster.edit(0, |config| config.client_timeout_ms = 300);
    cluster.serve(0);
    let mut idle = served_connection(&cluster);

    let mut dripping = served_connection(&cluster);
    let mut rejection = String::new();
    connect(&cluster).read_to_string(&mut rejection).unwrap();
    assert_eq!(rejection, "-TRYAGAIN max number of clients reached\r\n");
    dripping.write_all(b"*1\r\n$100000\r\n").unwrap();
    eventually("the dripping client is dropped", || {
        dripping.write_all(b"x").err()
    });

    let mut deaf = served_connection(&cluster);
    deaf.write_all(request("GET a").repeat(500).as_bytes())
        .unwrap();
    served_connection(&cluster);
    thread::sleep(Duration::from_millis(600));
    assert!(is_served(&mut idle));
}

#[test]
fn clients_cannot_take_the_descriptors_that_the_journal_needs() {
    let mut cluster = Cluster::init(1, "");
    let mut limited = Command::new("sh");
    let script = r#"ulimit -n 64; exec "$0" serve --config "$1""#;
    limited
        .args(["-c", script, QUORATE])
        .arg(cluster.path("n0.toml"));
    cluster.spawn(0, limited);
    let mut crowd: Vec<_> = (0..100).map(|_| connect(&cluster)).collect();
    let served: Vec<_> = crowd.iter_mut().map(is_served).collect();
    assert_eq!(served.iter().filter(|is_served| **is_served).count(), 16);
    drop(crowd);
    eventually("a write succeeds", || cluster.request(0, "SET a b").ok());
    assert!(cluster.log(0).contains("raise `ulimit -n`"));
}
