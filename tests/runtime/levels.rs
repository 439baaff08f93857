//! Every command on a key, at every consistency level of every store that has levels.

use std::collections::BTreeSet;

use quorate_server::ports::redis::remote::Remote;
use quorate_server::served::BuiltIn;
use quorate_server::settings::profile::KeySuffixes;

use crate::members::{LONG_DEADLINE, Members, ask, eventually};
use crate::operations::{acquainted, succeeds};

/// The way in which a command uses its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Reads,
    Overwrites,
    /// The command writes, and depends on the previous value.
    Depends,
}

/// A command on the key `KEY`, its kind, the value before it, its reply, and the value after it.
type Row = (&'static str, Kind, &'static str, &'static str, &'static str);

const NIL: &str = "(nothing)";

const COMMANDS: [Row; 19] = [
    ("GET KEY", Kind::Reads, "10", "10", "10"),
    ("MGET KEY KEY", Kind::Reads, "10", "10\n10", "10"),
    ("EXISTS KEY", Kind::Reads, "10", "1", "10"),
    ("TYPE KEY", Kind::Reads, "10", "string", "10"),
    ("STRLEN KEY", Kind::Reads, "10", "2", "10"),
    ("SET KEY 5", Kind::Overwrites, "10", "OK", "5"),
    ("DEL KEY", Kind::Overwrites, "10", "1", NIL),
    ("DEL KEY", Kind::Overwrites, NIL, "1", NIL),
    ("UNLINK KEY", Kind::Overwrites, "10", "1", NIL),
    ("SET KEY 5 NX", Kind::Depends, NIL, "OK", "5"),
    ("SETNX KEY 5", Kind::Depends, NIL, "1", "5"),
    ("CAS KEY 10 5", Kind::Depends, "10", "1", "5"),
    ("INCR KEY", Kind::Depends, "10", "11", "11"),
    ("DECR KEY", Kind::Depends, "10", "9", "9"),
    ("INCRBY KEY 3", Kind::Depends, "10", "13", "13"),
    ("DECRBY KEY 3", Kind::Depends, "10", "7", "7"),
    ("SET KEY 5 XX", Kind::Depends, "10", "OK", "5"),
    ("SET KEY 5 GET", Kind::Depends, "10", "10", "5"),
    ("GETSET KEY 5", Kind::Depends, "10", "10", "5"),
];

/// The other commands of a store of texts, none of which names a key of a key-value store.
const WITHOUT_KEY: &str = "RPUSH LRANGE CALL PING ECHO";

/// A database of one member. Its key has one replica, so every level but `TWO` is met at once.
fn single_database() -> Members {
    Members::start("database", 1, LONG_DEADLINE)
}

/// Gives a new key the value that a row begins with.
fn prepare(client: &mut Remote, key: &str, value: &str) {
    if value != NIL {
        assert_eq!(ask(client, &format!("SET {key}@ALL {value}")), "OK");
    }
}

#[test]
fn the_table_has_every_command_and_every_store_with_levels() {
    // A profile names only the suffixes that quorate's own tools append. They ask a cache for no
    // freshness, so the cache has its test below, but no suffix in its profile.
    let profiles = BuiltIn::profiles().into_iter();
    let with_levels = profiles.filter(|it| it.suffixes != KeySuffixes::NONE);
    assert!(with_levels.map(|it| it.name).eq(["database"]));

    // The error lists the commands on data first, and ends them with ECHO.
    let error = single_database().ask(0, "NOTHING");
    let (_, listed) = error.split_once(": use ").unwrap();
    let (listed, _) = listed.split_at(listed.find("ECHO").unwrap() + "ECHO".len());
    let tried = COMMANDS.iter().filter_map(|row| row.0.split(' ').next());
    let tried: BTreeSet<&str> = tried.chain(WITHOUT_KEY.split(' ')).collect();
    assert_eq!(tried, listed.split(' ').collect());
}

#[test]
fn the_database_takes_every_command_at_serial_and_plain_ones_at_every_level() {
    let members = acquainted(&format!("database {LONG_DEADLINE}"), 3);
    let mut client = members.connect_patiently(0);
    let mut other = members.connect_patiently(1);
    let levels = ["@ONE", "@TWO", "@QUORUM", "@ALL"];
    for (column, suffix) in ["", "@SERIAL"].iter().chain(&levels).enumerate() {
        for (row, (command, kind, before, reply, after)) in COMMANDS.into_iter().enumerate() {
            let key = format!("k{column}.{row}");
            let command = command.replace("KEY", &format!("{key}{suffix}"));
            prepare(&mut client, &key, before);
            let answer = ask(&mut client, &command);
            let value = ask(&mut other, &format!("GET {key}@ALL"));
            if kind == Kind::Depends && levels.contains(suffix) {
                assert!(answer.starts_with("REFUSED a majority agrees"), "{command}");
                assert_eq!(value, before, "{command}");
            } else {
                assert_eq!((&*answer, &*value), (reply, after), "{command}");
            }
        }
    }
    let refusal = ask(&mut client, "GET key@SERAIL");
    assert!(refusal.ends_with("ALL SERIAL"), "{refusal}");
}

/// The writes that one request id covers. The others take several rounds.
fn retriable() -> impl Iterator<Item = Row> {
    let takes_rounds = |command: &str| command.contains("GET") || command.contains("XX");
    let rows = COMMANDS.into_iter();
    rows.filter(move |row| row.1 != Kind::Reads && !takes_rounds(row.0))
}

#[test]
fn a_retry_takes_effect_once_wherever_serial_is_written() {
    let members = single_database();
    let suffixes = [
        ("", ""),
        ("", "@SERIAL"),
        ("@SERIAL", ""),
        ("@SERIAL", "@SERIAL"),
    ];
    for (column, (of_session, of_command)) in suffixes.into_iter().enumerate() {
        for (row, (command, _, before, reply, _)) in retriable().enumerate() {
            let key = format!("k{column}.{row}");
            let command = command.replace("KEY", &format!("{key}{of_command}"));
            let mut other = members.connect_patiently(0);
            prepare(&mut other, &key, before);
            let token = members.ask(0, &format!("SESSION KEY {key}{of_session}"));
            for attempt in ["first", "second"] {
                let mut client = members.connect_patiently(0);
                assert_eq!(ask(&mut client, &format!("SESSION {token}")), "OK");
                assert_eq!(ask(&mut client, &command), reply, "{attempt} {command}");
                if attempt == "first" {
                    assert_eq!(ask(&mut other, &format!("SET {key}@SERIAL 77")), "OK");
                }
            }
            let value = ask(&mut other, &format!("GET {key}@SERIAL"));
            assert_eq!(value, "77", "{command} after SESSION KEY {key}{of_session}");
        }
    }
}

#[test]
fn a_retry_at_serial_takes_effect_once_after_an_export_and_an_import() {
    let old = single_database();
    let token = old.ask(0, "SESSION KEY visits@SERIAL");
    let increment = |members: &Members| {
        let mut client = members.connect_patiently(0);
        assert_eq!(ask(&mut client, &format!("SESSION {token}")), "OK");
        ask(&mut client, "INCR visits@SERIAL")
    };
    assert_eq!(increment(&old), "1");
    succeeds(&old, "export all");
    let mut new = Members::prepare("database", 1, LONG_DEADLINE);
    new.edit_settings(0, "cluster = 7", "cluster = 8");
    new.serve_all("");
    let file = old.directory.path().join("all");
    succeeds(&new, &format!("import {}", file.display()));
    assert_eq!(increment(&new), "1");
    assert_eq!(new.ask(0, "GET visits@SERIAL"), "1");
}

#[test]
fn a_cache_takes_every_read_at_every_freshness() {
    // A cache resends nothing, so its calls must outlast the handshakes on a busy machine.
    let members = Members::start("cache", 2, "--timeout=call_ms=1000");
    eventually("a write", || members.ask(1, "SET key 10") == "OK");
    for suffix in ["", "@CURRENT", "@CACHED", "@STALE"] {
        for (command, kind, _, reply, _) in COMMANDS {
            let command = command.replace("KEY", &format!("key{suffix}"));
            let answer = || members.ask(1, &command);
            if kind != Kind::Reads {
                // The guide asks for a freshness only in reads.
                assert!(
                    suffix.is_empty() || answer().starts_with("REFUSED"),
                    "{command}"
                );
            } else if suffix.is_empty() || !command.contains("GET") {
                assert_eq!(answer(), reply, "{command}");
            } else {
                // Each value is followed by its age.
                let answer = answer();
                assert!(
                    answer.lines().step_by(2).eq(reply.lines()),
                    "{command}: {answer}"
                );
            }
        }
    }
    members.check_replies(
        "n1: EXISTS absent@CURRENT -> 0
         n1: TYPE absent@CURRENT -> none
         n1: STRLEN absent@CURRENT -> 0",
    );
}
