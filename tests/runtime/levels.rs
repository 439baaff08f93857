//! Every command on a key, at every consistency level of every store that has levels.

use std::collections::BTreeSet;

use quorate_server::served::BuiltIn;
use quorate_server::settings::profile::Writes;

use crate::members::{AGREED, LONG_DEADLINE, Members, ask, eventually};
use crate::operations::acquainted;

/// The way in which a command uses its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Reads,
    Overwrites,
    /// The command writes, and depends on the previous value.
    Depends,
}

/// A command on the key `KEY`, its kind, the value before it, its reply, and the value after it.
type Row = (&'static str, Kind, &'static str, &'static str, &'static str);

pub(crate) const NIL: &str = "(nothing)";

pub(crate) const COMMANDS: [Row; 24] = [
    ("GET KEY", Kind::Reads, "10", "10", "10"),
    ("MGET KEY", Kind::Reads, "10", "10", "10"),
    ("EXISTS KEY", Kind::Reads, "10", "1", "10"),
    ("TYPE KEY", Kind::Reads, "10", "string", "10"),
    ("STRLEN KEY", Kind::Reads, "10", "2", "10"),
    ("SET KEY 5", Kind::Overwrites, "10", "OK", "5"),
    ("DEL KEY", Kind::Overwrites, "10", "1", NIL),
    ("DEL KEY", Kind::Overwrites, NIL, "0", NIL),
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
    ("GETSET KEY 5", Kind::Depends, NIL, NIL, "5"),
    ("SET KEY 5 XX", Kind::Depends, NIL, NIL, NIL),
    ("SET KEY 5 NX", Kind::Depends, "10", NIL, "10"),
    ("SET KEY 5 NX GET", Kind::Depends, "10", "10", "10"),
    ("SET KEY 5 XX GET", Kind::Depends, "10", "10", "5"),
];

/// The other commands of a store of texts, none of which names a key of a key-value store.
const WITHOUT_KEY: &str = "RPUSH LRANGE CALL PING ECHO";

/// Sends every command with this suffix of its key, and checks the reply and the value that another
/// member then reads. The commands for which `refusal` has a text must be refused with it.
fn try_all(members: &Members, suffix: &str, refusal: fn(Kind) -> Option<&'static str>) {
    let mut client = members.connect_patiently(0);
    let mut other = members.connect_patiently(1);
    // Where the last write wins, a read at `ONE` sees only what all replicas have.
    let is_agreed = members.cluster.protocol.writes == Some(Writes::Agreed);
    let all = if is_agreed { "" } else { "@ALL" };
    for (row, (command, kind, before, reply, after)) in COMMANDS.into_iter().enumerate() {
        let key = format!("k{}.{row}", suffix.replace('@', ""));
        let command = command.replace("KEY", &format!("{key}{suffix}"));
        if before != NIL {
            assert_eq!(ask(&mut client, &format!("SET {key}{all} {before}")), "OK");
        }
        let answer = ask(&mut client, &command);
        let value = ask(&mut other, &format!("GET {key}{all}"));
        if let Some(advice) = refusal(kind) {
            let is_refused = answer.starts_with("REFUSED") && answer.contains(advice);
            assert!(is_refused, "{command}: {answer}");
            assert_eq!(value, before, "{command}");
        } else {
            // Only agreement can tell that a deleted key had no value.
            let is_guess = !is_agreed && command.starts_with("DEL");
            let reply = if is_guess { "1" } else { reply };
            assert_eq!((&*answer, &*value), (reply, after), "{command}");
        }
    }
}

#[test]
fn the_table_has_every_command_and_every_store_with_levels() {
    // A profile names only the suffixes that quorate's own tools append. They ask a cache for no
    // freshness, so the cache has its test below, but no suffix in its profile.
    let profiles = BuiltIn::profiles().into_iter();
    let with_levels = profiles.filter(|it| !it.default_level.is_empty());
    assert!(with_levels.map(|it| it.name).eq(["database"]));

    // The error lists the commands on data first, and ends them with ECHO.
    let error = Members::start("database", 1, "").ask(0, "NOTHING");
    let (_, listed) = error.split_once(": use ").unwrap();
    let (listed, _) = listed.split_at(listed.find("ECHO").unwrap() + "ECHO".len());
    let tried = COMMANDS.iter().filter_map(|row| row.0.split(' ').next());
    let tried: BTreeSet<&str> = tried.chain(WITHOUT_KEY.split(' ')).collect();
    assert_eq!(tried, listed.split(' ').collect());
}

#[test]
fn where_the_last_write_wins_no_command_depends_on_the_previous_value() {
    let members = acquainted(&format!("database {LONG_DEADLINE}"), 3);
    for suffix in ["", "@ONE", "@TWO", "@QUORUM", "@ALL"] {
        try_all(&members, suffix, |kind| {
            (kind == Kind::Depends).then_some("--writes agreed")
        });
    }
    let refusal = members.ask(0, "GET key@SERIAL");
    assert!(refusal.ends_with("QUORUM ALL"), "{refusal}");
}

#[test]
fn where_writes_are_agreed_every_command_is_taken_at_one_level() {
    let members = acquainted(&format!("{AGREED} {LONG_DEADLINE}"), 3);
    for suffix in ["", "@QUORUM"] {
        try_all(&members, suffix, |_| None);
    }
    for suffix in ["@ONE", "@ALL"] {
        try_all(&members, suffix, |_| Some("leave out the level"));
    }
    members.check_replies("n0: CONSISTENCY ONE -> ERR a majority agrees");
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
