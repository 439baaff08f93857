//! Flushes, conditions of expiry, slices of expired keys and the quota, at real members.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use crate::members::{Members, ask, eventually};

/// Repeats a command that a busy machine did not finish in time.
fn patiently(members: &Members, id: usize, command: &str) -> String {
    let mut reply = String::new();
    eventually("an answer", || {
        reply = members.ask(id, command);
        let failures = ["UNKNOWN", "UNANSWERED", "NOTLEADER", "BUSY"];
        !failures.iter().any(|code| reply.starts_with(code))
    });
    reply
}

#[test]
fn expire_takes_the_conditions_that_redis_takes() {
    let members = Members::start("raft", 1, "");
    members.leader();
    members.check_replies(
        "n0: SET k v -> OK
         n0: EXPIRE k 200 XX GT -> 0
         n0: EXPIRE k 200 XX LT -> 0
         n0: EXPIRE k 1000 NX nx -> 1
         n0: EXPIRE k 200 XX GT -> 0
         n0: EXPIRE k 2000 GT XX -> 1
         n0: EXPIRE k 3000 XX LT -> 0
         n0: EXPIREAT k 1 LT XX -> 1
         n0: EXISTS k -> 0
         n0: EXPIRE k 200 NX XX -> ERR NX and XX, GT or LT options
         n0: EXPIRE k x GT NX -> ERR NX and XX, GT or LT options
         n0: EXPIRE k 200 GT LT -> ERR GT and LT options
         n0: EXPIRE k 200 XX soon -> ERR Unsupported option",
    );
}

#[test]
fn a_flush_deletes_all_keys_and_aborts_the_watchers_of_those_that_existed() {
    let members = Members::start("raft", 1, "");
    members.leader();
    for flush in ["FLUSHDB", "FLUSHALL async"] {
        members.check_replies("n0: SET present 1 EX 1000 -> OK");
        let watchers = ["present", "absent"].map(|key| {
            let mut client = members.connect(0);
            for command in [&format!("WATCH {key}"), "MULTI", "DBSIZE"] {
                ask(&mut client, command);
            }
            client
        });
        members.check_replies("n0: FLUSHDB soon -> ERR syntax error\nn0: DBSIZE -> 1");
        assert_eq!(members.ask(0, flush), "OK");
        let replies = watchers.map(|mut client| ask(&mut client, "EXEC"));
        assert_eq!(replies, ["(nothing)", "0"]);
        assert_eq!(members.info(0, "data_bytes"), "0");
    }
}

#[test]
fn expired_keys_are_freed_although_no_client_sends_anything() {
    for (protocol, count) in [("raft", 3), ("pbft", 4)] {
        let members = Members::start(protocol, count, "");
        let leader = members.leader();
        assert_eq!(patiently(&members, leader, "SET stays 1"), "OK");
        // One transaction gives all keys one deadline, and they need three slices.
        let sets = (0..3000).map(|key| format!("SET {key} v PX 50\r\n"));
        let request = format!("MULTI\r\n{}EXEC\r\n", sets.collect::<String>());
        eventually("the keys are written", || {
            let mut stream = TcpStream::connect(members.addresses()[leader]).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            BufReader::new(stream).lines().nth(3001).unwrap().unwrap() == "*3000"
        });
        for id in (0..count).map(|offset| (leader + offset) % count) {
            eventually("only one key is left", || {
                members.info(id, "data_bytes") == "22"
            });
        }
    }
}

#[test]
fn members_with_different_settings_agree_on_the_quota_and_refuse_only_growth() {
    for (protocol, count) in [("raft", 3), ("pbft", 4)] {
        let mut members = Members::prepare(protocol, count, "");
        for id in 0..count {
            members.serve(id, &format!("--quota-bytes={}", (1 << 20) + id));
        }
        eventually("one quota", || {
            let quota = members.info(0, "maxmemory");
            quota.starts_with("10485")
                && (1..count).all(|id| members.info(id, "maxmemory") == quota)
        });
        let value = "v".repeat(400_000);
        let set = |id, key: &str| patiently(&members, id, &format!("SET {key} {value}"));
        assert_eq!([set(0, "a"), set(1, "b")], ["OK", "OK"]);
        for id in 0..count {
            let reply = set(id, "c");
            assert!(reply.starts_with("OOM "), "{reply}");
        }
        assert_eq!(set(2, "a"), "OK", "an overwrite does not grow");
        assert_eq!(patiently(&members, 1, "EXISTS a b c"), "2");
        patiently(&members, 2, "DEL a");
        assert_eq!(set(0, "c"), "OK");
        eventually("two values", || members.info(0, "used_memory") == "800034");
        assert_ne!(members.info(0, "used_memory_rss"), "0");
    }
}
