//! Commands that a client sends before it reads their replies.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use crate::client_port::{connect_to, request, served_connection};
use crate::cluster::{Cluster, eventually};

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(cluster: &Cluster, id: u64) -> Self {
        Self(BufReader::new(connect_to(cluster, id)))
    }

    fn send(&mut self, lines: &[impl AsRef<str>]) {
        let input: String = lines.iter().map(|line| request(line.as_ref())).collect();
        self.0.get_mut().write_all(input.as_bytes()).unwrap();
    }

    /// The next reply, without the length of a text.
    fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        if line.starts_with('$') && line != "$-1\r\n" {
            return self.reply();
        }
        line.trim_end().into()
    }

    fn exchange(&mut self, lines: &[impl AsRef<str>]) -> Vec<String> {
        self.send(lines);
        lines.iter().map(|_| self.reply()).collect()
    }
}

fn is_retryable(reply: &str) -> bool {
    reply.starts_with("-TRYAGAIN") || reply.starts_with("-UNKNOWN")
}

/// Commands on a few new keys, with the replies of a store that executes them in order.
fn any_dialogue(prefix: u32, value_bytes_max: usize, counts: bool) -> (Vec<String>, Vec<String>) {
    let mut random = fastrand::Rng::with_seed(1);
    let mut store = BTreeMap::new();
    let mut count = 0;
    let command = |number| {
        let key = format!("{prefix}:{}", random.u8(..3));
        match random.u8(..10) {
            0..3 => {
                let value = format!("{number}{}", "v".repeat(value_bytes_max >> random.u8(..12)));
                let line = format!("SET {key} {value}");
                store.insert(key, value);
                (line, "+OK".into())
            }
            3 => (
                format!("DEL {key}"),
                format!(":{}", u8::from(store.remove(&key).is_some())),
            ),
            4 => (format!("ECHO {number}"), format!("{number}")),
            5 | 6 if counts => {
                count += 1;
                (format!("INCR {prefix}"), format!(":{count}"))
            }
            _ => (
                format!("GET {key}"),
                store.get(&key).map_or("$-1".into(), String::clone),
            ),
        }
    };
    (0..400).map(command).unzip()
}

#[test]
fn every_store_executes_a_pipeline_in_order() {
    for (flags, nodes, value_bytes_max, counts) in [
        ("raft", 3, 300_000, true),
        ("pbft", 4, 4080, true),
        ("gossip", 2, 380, false),
        ("quorum_register", 3, 760, false),
        ("database", 3, 760, false),
        ("database --set writes=last-write-wins", 3, 760, false),
    ] {
        let cluster = Cluster::start(nodes, &format!("--protocol {flags}"));
        let mut prefix = 0;
        for id in 0..2 {
            let (lines, expected, replies) = eventually("no command is refused", || {
                prefix += 1;
                let (lines, expected) = any_dialogue(prefix, value_bytes_max, counts);
                let replies = Connection::open(&cluster, id).exchange(&lines);
                let is_whole = !replies.iter().any(|reply| is_retryable(reply));
                is_whole.then_some((lines, expected, replies))
            });
            for ((line, expected), reply) in lines.iter().zip(expected).zip(replies) {
                assert!(reply == expected, "{flags}: {line:.30}: {reply:.80}");
            }
        }
    }
}

#[test]
fn the_commands_of_a_pipeline_share_their_places_in_the_log() {
    for (protocol, nodes, field) in [("raft", 1, "commit"), ("pbft", 4, "executed")] {
        let cluster = Cluster::start(nodes, &format!("--protocol {protocol}"));
        eventually("a write succeeds", || cluster.request(0, "SET n 0").ok());
        let replies =
            Connection::open(&cluster, 0).exchange(&["INCR n", "CALL Increment n 1"].repeat(750));
        assert_eq!(replies[1498..], [":1499", r#"{"Value":"1500"}"#]);
        let entries = cluster.status()[0][field].as_u64().unwrap();
        assert!(entries < 150, "{protocol}: {entries}");
    }
}

#[test]
fn a_pipeline_counts_once_and_in_order_while_the_leader_is_killed() {
    const COUNT: usize = 50_000;
    let mut cluster = Cluster::start(3, "");
    let leader = eventually("there is a leader", || {
        let rows = cluster.status();
        (0..)
            .zip(rows)
            .find_map(|(id, row)| (row["role"] == "leader").then_some(id))
    });
    let follower = (leader + 1) % 3;
    let mut connection = Connection::open(&cluster, follower);
    connection.send(&vec!["INCR n"; COUNT]);
    let (mut least, mut most) = (0, 0);
    for position in 0..COUNT {
        let reply = connection.reply();
        if position == 0 {
            cluster.kill(leader);
        }
        if let Some(count) = reply.strip_prefix(':') {
            let count: usize = count.parse().unwrap();
            assert!(
                least < count && count <= most + 1,
                "{count} after {least} to {most}"
            );
            (least, most) = (count, count);
        } else {
            assert!(is_retryable(&reply), "{reply}");
            most += usize::from(reply.starts_with("-UNKNOWN"));
        }
    }
    let count = eventually("a read succeeds", || {
        cluster.request(follower, "GET n").ok()
    });
    assert!((least..=most).contains(&count.map_or(0, |text| text.parse().unwrap())));
}

#[test]
fn the_rest_of_a_pipeline_is_refused_after_an_unknown_outcome() {
    for (protocol, nodes) in [("quorum_register", 3), ("pbft", 4)] {
        let mut cluster = Cluster::init(nodes, &format!("--protocol {protocol}"));
        cluster.edit(0, |config| config.call_timeout_ms = 2000);
        cluster.serve(0);
        let mut connection = Connection::open(&cluster, 0);
        let replies = connection.exchange(&["SET a first", "PING", "SET a second", "GET a"]);
        let words = replies.iter().map(|reply| reply.split(' ').next().unwrap());
        assert!(
            words.eq(["-UNKNOWN", "+PONG", "-TRYAGAIN", "-TRYAGAIN"]),
            "{replies:?}"
        );

        (1..nodes).for_each(|id| cluster.serve(id));
        let value = eventually("the same connection is served", || {
            connection
                .exchange(&["GET a"])
                .pop()
                .filter(|reply| !is_retryable(reply))
        });
        assert!(["first", "$-1"].contains(&&*value), "{value}");
    }
}

#[test]
fn a_client_that_has_gone_frees_its_place_while_its_commands_wait() {
    let mut cluster = Cluster::init(3, "--protocol quorum_register");
    cluster.edit(0, |config| config.connections_max = 2);
    // The commands outlast the test's patience.
    cluster.edit(0, |config| config.call_timeout_ms = 600_000);
    cluster.serve(0);
    for _ in 0..10 {
        let mut stream = served_connection(&cluster);
        stream
            .write_all(request("GET a").repeat(100).as_bytes())
            .unwrap();
    }
}

#[test]
fn a_request_that_the_node_will_not_hold_is_answered_and_the_connection_goes_on() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    cluster.serve(0);
    eventually("a write succeeds", || cluster.request(0, "SET n 0").ok());
    let mut connection = Connection::open(&cluster, 0);
    let too_long = format!("SET a {}", "x".repeat(3 << 20));
    let too_many = format!("DEL{}", " a".repeat(2000));
    let replies = connection.exchange(&["INCR n", &too_long, "INCR n", &too_many, "INCR n"]);
    let starts = [
        ":1",
        "-ERR protocol error",
        ":2",
        "-ERR protocol error",
        ":3",
    ];
    assert!(
        replies
            .iter()
            .zip(starts)
            .all(|(reply, start)| reply.starts_with(start)),
        "{replies:?}"
    );

    let long = format!("SET a {}", "x".repeat(100_000));
    let stall = |_| {
        let mut stream = connect_to(&cluster, 0);
        stream
            .write_all(&request(&long).as_bytes()[..50_000])
            .unwrap();
        stream
    };
    let stalled: Vec<_> = (0..32).map(stall).collect();
    eventually(
        "the stalled requests leave no room for another long one",
        || {
            connection.exchange(&[&long])[0]
                .starts_with("-TRYAGAIN")
                .then_some(())
        },
    );
    assert_eq!(connection.exchange(&["INCR n"]), [":4"]);
    drop(stalled);
    eventually("there is room again", || {
        (connection.exchange(&[&long]) == ["+OK"]).then_some(())
    });
}

#[test]
fn a_client_may_send_all_before_it_reads_up_to_the_limit_on_unread_replies() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    cluster.serve(0);
    // Neither the requests nor the replies fit the buffers of the sockets.
    let text = "x".repeat(20_000);
    let line = format!("ECHO {text}");
    let replies = Connection::open(&cluster, 0).exchange(&vec![&line; 3000]);
    assert!(replies.iter().all(|reply| *reply == text));

    let mut stream = connect_to(&cluster, 0);
    let line = request(&line);
    let sent = (0..10_000).take_while(|_| stream.write_all(line.as_bytes()).is_ok());
    assert!((3300..10_000).contains(&sent.count()));
    assert!(stream.read_to_end(&mut Vec::new()).unwrap_or(0) < 64 << 20);
}

/// Client libraries send a pipeline again if its first reply is `TRYAGAIN`.
#[test]
fn a_pipeline_that_is_still_arriving_does_not_begin_with_tryagain() {
    let mut cluster = Cluster::init(3, "--set timeouts.give_up_ms=150");
    cluster.edit(0, |config| config.call_timeout_ms = 1000);
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    cluster.serve(0);
    let mut connection = Connection::open(&cluster, 0);
    let second = request("INCR n");
    let (begun, rest) = second.split_at(9);
    let input = request("INCR n") + begun;
    connection.0.get_mut().write_all(input.as_bytes()).unwrap();
    let first = connection.reply();
    assert!(first.starts_with("-UNKNOWN"), "{first}");

    (1..3).for_each(|id| cluster.serve(id));
    eventually("there is a leader", || cluster.request(0, "SET m 0").ok());
    connection.0.get_mut().write_all(rest.as_bytes()).unwrap();
    let second = connection.reply();
    assert!(second == ":1" || is_retryable(&second), "{second}");
}

/// Redis clients resend a whole pipeline if the connection is closed, or if a send blocks.
#[test]
fn a_client_that_sends_without_reading_is_neither_blocked_nor_closed() {
    let mut cluster = Cluster::init(1, "");
    cluster.edit(0, |config| config.client_timeout_ms = 600_000);
    cluster.serve(0);
    let value = "v".repeat(1 << 20);
    let set = format!("SET long {value}");
    eventually("a write succeeds", || cluster.request(0, &set).ok());
    let write = format!("SET other {}", "w".repeat(10_000));
    for (count, writes, is_whole) in [(1, 1200, true), (2, 12_000, false)] {
        let mut lines = vec!["INCR n"];
        lines.extend(["GET long"; 200]);
        for _ in 0..writes / 100 {
            lines.extend([&*write; 100].into_iter().chain(["PING"]));
        }
        let replies = Connection::open(&cluster, 0).exchange(&lines);
        assert_eq!(replies[0], format!(":{count}"));
        for (line, reply) in lines.iter().zip(&replies).skip(1) {
            let expected = match &line[..3] {
                "GET" => &value,
                "SET" => "+OK",
                _ => "+PONG",
            };
            let may_fail = !is_whole && *line != "PING";
            assert!(
                reply == expected || may_fail && is_retryable(reply),
                "{reply:.80}"
            );
        }
        assert_eq!(replies.iter().any(|reply| is_retryable(reply)), !is_whole);
    }
}

#[test]
fn a_long_pipeline_takes_few_entries() {
    let cluster = Cluster::start(1, "");
    eventually("a write succeeds", || cluster.request(0, "SET n 0").ok());
    let replies = Connection::open(&cluster, 0).exchange(&vec!["INCR n"; 60_000]);
    assert!(
        (1..)
            .zip(replies)
            .all(|(count, reply)| reply == format!(":{count}"))
    );
    let entries = cluster.status()[0]["commit"].as_u64().unwrap();
    assert!(entries < 200, "{entries}");
}
