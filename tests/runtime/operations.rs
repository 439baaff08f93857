//! The operations guide, lost disks, readiness and exports.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_runtime::net::PEERS_MAX;
use quorate_server::command::loopback::free_addresses;
use quorate_server::served::BuiltIn;
use tempfile::TempDir;

use crate::members::{AGREED, Finished, Members, ask, eventually, http, quorate, request_id, run};

#[test]
fn the_commands_of_the_guide_work() {
    // Each page continues with the cluster that the page before it has left.
    let pages = [
        include_str!("../../models/book/operations/README.md"),
        include_str!("../../models/book/operations/members.md"),
        include_str!("../../models/book/operations/lost-disk.md"),
        include_str!("../../models/book/operations/restarts.md"),
        include_str!("../../models/book/operations/backups.md"),
        include_str!("../../models/book/operations/lost-majority.md"),
    ];
    assert!(pages.concat().contains("quorate replace"));
    run_guide(&pages);
}

/// Runs the `bash` blocks of these pages of the book in one shell.
pub(crate) fn run_guide(pages: &[&str]) {
    // Members end with the script, and clients are patient on a busy machine.
    let mut script = String::from("trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n");
    let guide = pages
        .concat()
        .replace("quorate client", "quorate client --timeout=60");
    let blocks = guide.split("```bash\n").skip(1);
    for line in blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")) {
        script += &match line.split_once("# prints ") {
            Some((command, output)) => format!("test \"$({command})\" = '{output}'\n"),
            None => format!("{line}\n"),
        };
    }
    assert!(script.contains("quorate init"));
    let directory = TempDir::new().unwrap();
    let log = directory.path().join("log");
    let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    let mut shell = Command::new("timeout");
    shell
        .args(["300", "bash", "-euxc", &script])
        .process_group(0);
    shell.env(
        "PATH",
        format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()),
    );
    for host in ["A", "B", "C", "D", "E", "F"] {
        shell.env(host, free_addresses(1).unwrap()[0].0.ip().to_string());
    }
    shell
        .current_dir(&directory)
        .stderr(File::create(&log).unwrap());
    assert_eq!(
        run(&mut shell).status,
        0,
        "{}",
        fs::read_to_string(log).unwrap()
    );
}

pub(crate) fn journal(members: &Members, id: usize) -> PathBuf {
    members.settings[id].with_extension("")
}

/// Runs `quorate` in the cluster's directory, with the settings of n1, or of its only member.
pub(crate) fn operate(members: &Members, arguments: &str) -> (i32, String) {
    let mut command = quorate(arguments);
    command
        .arg("--config")
        .args(members.settings.iter().take(2).next_back());
    let Finished {
        status,
        output,
        errors,
    } = run(command.current_dir(&members.directory));
    (status, output + &errors)
}

pub(crate) fn succeeds(members: &Members, arguments: &str) -> String {
    let (status, output) = operate(members, arguments);
    assert_eq!(status, 0, "{arguments}: {output}");
    output
}

pub(crate) fn put(members: &Members, key_and_value: &str) {
    eventually("a write", || {
        members.client(&format!("put {key_and_value}")).status == 0
    });
}

pub(crate) fn get(members: &Members, key: &str) -> String {
    succeeds(members, &format!("client --timeout=60 get {key}"))
        .trim()
        .into()
}

/// Starts a cluster, and waits until all members have met. Options may follow the protocol.
pub(crate) fn acquainted(protocol: &str, count: usize) -> Members {
    let (protocol, options) = protocol.split_once(' ').unwrap_or((protocol, ""));
    await_acquaintance(Members::start(protocol, count, options))
}

/// Waits until each of these running members reaches all others.
pub(crate) fn await_acquaintance(members: Members) -> Members {
    let count = members.settings.len();
    let knows_all = |id| members.info(id, "reachable").matches('n').count() == count;
    eventually("all reports", || (0..count).all(knows_all));
    members
}

pub(crate) fn await_rejection(members: &Members, id: usize) {
    eventually("a rejection", || {
        members.info(id, "ready").contains("less on its disk")
    });
    let reply = members.ask(id, "GET colour");
    assert!(
        reply.starts_with("UNANSWERED") && reply.contains("quorate replace"),
        "{reply}"
    );
}

fn copy(from: &Path, to: &Path) {
    assert_eq!(
        run(Command::new("cp").arg("-rT").args([from, to])).status,
        0
    );
}

/// Only n0 and n1 have a write. n1 loses it, and meets n2 while n0 is down.
#[test]
fn a_member_with_a_new_or_restored_journal_counts_only_once_it_is_replaced() {
    for (protocol, is_restored) in [("raft", false), ("raft", true), ("raft --insecure", false)] {
        let mut members = acquainted(protocol, 3);
        members.kill(2);
        members.kill(1);
        succeeds(&members, "backup copy");
        members.serve(1, "");
        put(&members, "colour green");
        members.kill(0);
        members.kill(1);
        fs::remove_file(journal(&members, 1).join("journal.1")).unwrap();
        if is_restored {
            succeeds(&members, "restore copy");
        } else {
            members.bootstrap(1).unwrap();
        }
        members.serve(1, "");
        members.serve(2, "");
        assert_eq!(
            members.client("--timeout=1 get colour").status,
            3,
            "no quorum"
        );
        await_rejection(&members, 1);
        assert!(members.log(2).contains("n1 came back with another journal"));
        members.check_replies("n2: MEMBERS FORGET 1 -> BUSY the removal of n1 is not committed");
        assert_eq!(operate(&members, "replace 1 --timeout=0.2").0, 3);
        members.serve(0, "");
        succeeds(&members, "replace 1");
        members.kill(0);
        assert_eq!(get(&members, "colour"), "green");
    }
}

#[test]
fn a_member_with_an_older_copy_of_its_files_is_rejected() {
    let mut members = acquainted("register", 2);
    let old = members.directory.path().join("old");
    members.kill(1);
    copy(&journal(&members, 1), &old);
    members.serve(1, "");
    put(&members, "colour green");
    // A new session begins with a report.
    members.kill(1);
    members.serve(1, "");
    put(&members, "colour blue");
    members.kill(1);
    fs::remove_dir_all(journal(&members, 1)).unwrap();
    copy(&old, &journal(&members, 1));
    // Each boot is a commit, so the old copy ends up with more commits than the member had before.
    for _ in 0..6 {
        members.serve(1, "");
        await_rejection(&members, 1);
        members.kill(1);
    }
    assert_eq!(members.info(0, "rejected"), "{n1}");
    members.serve(1, "");
    await_rejection(&members, 1);
    let sent = members.info(0, "messages_out");
    members.ask(0, "SET colour red");
    assert_eq!(members.info(0, "messages_out"), sent);
    // The member remembers its rejection, although no other member is there to repeat it.
    members.kill(0);
    members.signal(1, "TERM");
    members.await_stop(1);
    members.serve(1, "");
    await_rejection(&members, 1);
}

/// Prepares three members and two spares.
fn with_spares(protocol: &str) -> Members {
    Members::prepare(protocol, 5, "").with_settings("spares = [3, 4]")
}

#[test]
fn no_disk_is_fenced_while_the_ring_changes() {
    let mut members = with_spares("database");
    (0..3).for_each(|id| drop(members.serve(id, "")));
    let meet = |members: &Members| {
        eventually("all reports", || {
            (0..3).all(|id| members.info(id, "reachable") == "{n0, n1, n2}")
        });
    };
    let change = |members: &Members, command, stage| {
        eventually(stage, || {
            members.ask(0, command);
            members.ask(0, "INFO").contains(stage)
        });
    };
    meet(&members);
    change(&members, "MEMBERS ADD 3", "announced");
    members.kill(1);
    let lost = members.directory.path().join("lost");
    fs::rename(journal(&members, 1), &lost).unwrap();
    eventually("a refusal", || {
        operate(&members, "replace 1 --gone 3 --gone 4 --timeout=0")
            .1
            .contains("the ring is changing")
    });
    members.serve(1, &format!("--data={}", lost.display()));
    meet(&members);
    members.kill(1);
    change(&members, "MEMBERS REMOVE 3", "settled");
    succeeds(&members, "replace 1 --gone 3 --gone 4");
}

#[test]
fn a_spare_that_missed_a_replacement_does_not_join() {
    let mut members = with_spares("raft");
    members.serve_all("");
    eventually("all reports", || {
        members.info(1, "reachable").matches('n').count() == 5
    });
    let replace = |members: &mut Members, id| {
        members.kill(id);
        fs::remove_dir_all(journal(members, id)).unwrap();
        members.serve_anew(id);
        succeeds(members, &format!("replace {id}"));
    };
    members.kill(4);
    replace(&mut members, 1);
    succeeds(&members, "join 3");
    members.serve(4, "");
    eventually("a verdict", || members.info(4, "rejected") == "{n1}");
    let (status, why) = operate(&members, "join 4");
    assert!(status == 2 && why.contains("quorate replace 4"), "{why}");
    // Every member has had the next report by then.
    thread::sleep(Duration::from_secs(2));
    eventually("a refusal", || {
        let reply = members.ask(members.leader(), "MEMBERS ADD 4");
        assert_ne!(reply, "OK");
        reply.starts_with("REFUSED n4 knew earlier journals of {n1}")
    });
    replace(&mut members, 4);
}

#[test]
fn an_export_waits_for_agreement_and_names_absent_members() {
    for protocol in ["gossip", "causal"] {
        let mut members = Members::start(protocol, 3, "--chaos");
        members.check_replies("n0: SET colour green -> OK");
        eventually("a copy", || members.ask(2, "GET colour") == "green");
        members.check_replies("n0: CHAOS CUT 1 2 -> OK\nn0: SET colour blue -> OK");
        let (status, why) = operate(&members, "export all --timeout=0");
        assert!(status == 3 && why.contains("disagree"), "{protocol}: {why}");
        members.ask(0, "CHAOS HEAL");
        assert!(!succeeds(&members, "export all").contains("WARNING"));
        let all = fs::read_to_string(members.directory.path().join("all")).unwrap();
        assert!(all.contains("blue"), "{protocol}: {all}");
        members.kill(0);
        assert!(succeeds(&members, "export most").contains("only at {n0}"));
        members.kill(1);
        let (status, why) = operate(&members, "export few --timeout=0");
        assert!(status == 3 && why.contains("A lost majority"), "{why}");
        assert!(succeeds(&members, "export few --minority").contains("only at {n0, n1}"));
        let few = fs::read_to_string(members.directory.path().join("few")).unwrap();
        assert!(few.contains("blue"), "{protocol}: {few}");
    }
}

#[test]
fn a_replica_of_pbft_is_replaced() {
    let mut members = acquainted("pbft", 4);
    put(&members, "colour green");
    members.kill(3);
    fs::remove_dir_all(journal(&members, 3)).unwrap();
    members.serve_anew(3);
    await_rejection(&members, 3);
    succeeds(&members, "replace 3");
    eventually("its state", || {
        put(&members, "shape round");
        members.info(3, "keys") == "2"
    });
    members.kill(2);
    put(&members, "shape square");
    assert_eq!(get(&members, "colour"), "green");
}

/// Every disk is lost in turn, so that in the end only rebuilt disks have the keys.
#[test]
fn every_store_rebuilds_its_disks_and_keeps_the_lost_ones_out() {
    let check = |protocol| {
        let mut members = acquainted(protocol, 3);
        put(&members, "colour green");
        // An export waits until the write has spread.
        succeeds(&members, "export all");
        assert!(operate(&members, "replace 1").1.contains("is not empty"));
        assert!(operate(&members, "replace 0").1.contains("settings of n0"));
        let lost = |members: &Members, id| journal(members, id).with_extension("lost");
        for id in 0..3 {
            members.kill(id);
            fs::rename(journal(&members, id), lost(&members, id)).unwrap();
            if id == 1 {
                let running = format!("--data={}", lost(&members, id).display());
                members.serve(1, &running);
                assert!(operate(&members, "replace 1").1.contains("stop it first"));
                members.kill(1);
                assert!(
                    operate(&members, "replace 1 --gone 2")
                        .1
                        .contains("are replicas")
                );
                members.kill(2);
                assert_eq!(operate(&members, "replace 1 --timeout=0").0, 3);
                members.serve(2, "");
                // No refusal has barred the old disk.
                members.serve(1, &running);
                eventually("its admission", || {
                    members.info(1, "reachable") == "{n0, n1, n2}"
                });
                members.kill(1);
            }
            let replaced =
                run(quorate(&format!("replace {id} --config")).arg(&members.settings[id]));
            assert_eq!(replaced.status, 0, "{protocol}: {replaced:?}");
            members.serve(id, "");
            assert_eq!(members.info(id, "keys"), "1", "{protocol}");
        }
        assert_eq!(get(&members, "colour"), "green", "{protocol}");
        put(&members, "colour blue");
        members.kill(2);
        fs::remove_dir_all(journal(&members, 2)).unwrap();
        copy(&lost(&members, 2), &journal(&members, 2));
        members.serve(2, "");
        await_rejection(&members, 2);
    };
    thread::scope(|scope| {
        for protocol in "register database gossip causal".split(' ') {
            scope.spawn(move || check(protocol));
        }
        check("register --insecure");
    });
}

struct LargeCluster {
    /// Keeps the other tests of large clusters waiting.
    turn: MutexGuard<'static, ()>,
    members: Members,
    count: usize,
}

/// Starts a cluster that is too large for a `NodeSet`: 72 processes, or as many as `MEMBERS` says.
fn large(protocol: &str) -> LargeCluster {
    // The handshakes of one such cluster keep two cores busy, so these tests take turns.
    static TURN: Mutex<()> = Mutex::new(());
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let count = std::env::var("MEMBERS").map_or(72, |it| it.parse().unwrap());
    let mut members = Members::prepare(protocol, count, "");
    (0..count).for_each(|id| drop(members.serve(id, "")));
    LargeCluster {
        turn,
        members,
        count,
    }
}

/// Waits until a condition holds of each member, and checks that each has few sessions.
fn everywhere(members: &Members, ids: &[usize], what: &str, holds: impl Fn(usize) -> bool) {
    let started = Instant::now();
    for id in ids {
        eventually(&format!("{what} at n{id}"), || holds(*id));
    }
    let elapsed = started.elapsed();
    let sessions = ids
        .iter()
        .map(|id| members.info(*id, "channels").parse::<usize>().unwrap());
    let most = sessions.max().unwrap();
    println!(
        "{what} at {} members: {elapsed:.1?}, at most {most} sessions",
        ids.len()
    );
    assert!((1..=PEERS_MAX).contains(&most));
}

#[test]
fn a_large_gossip_cluster_replaces_a_disk_and_survives_the_death_of_half() {
    let LargeCluster {
        turn: _turn,
        mut members,
        count,
    } = large("gossip");
    let all = (0..count).collect::<Vec<_>>();
    let last = count - 1;
    members.ask(last, "SET colour green");
    everywhere(&members, &all, "a write", |id| {
        members.ask(id, "GET colour") == "green"
    });
    members.ask(last, "DEL colour");
    members.ask(last, "SET size large");
    everywhere(&members, &all, "a sweep", |id| {
        members.ask(id, "GET size") == "large" && members.info(id, "tombstones") == "0"
    });
    for is_rejected in [true, false] {
        members.kill(last);
        fs::remove_dir_all(journal(&members, last)).unwrap();
        if is_rejected {
            members.serve_anew(last);
            await_rejection(&members, last);
        }
    }
    let replaced = run(quorate(&format!("replace {last} --config")).arg(&members.settings[last]));
    assert_eq!(replaced.status, 0, "{replaced:?}");
    members.serve(last, "");
    members.kill(last - 1);
    assert!(succeeds(&members, "export all").contains(&format!("only at {{n{}}}", last - 1)));
    // All regular peers of the writer but the first are among the dead.
    let (dead, left): (Vec<_>, Vec<_>) =
        (0..last - 1).partition(|id| id % 2 == 1 || [2, 4].contains(id));
    dead.into_iter().for_each(|id| members.kill(id));
    members.ask(last, "SET colour blue");
    everywhere(&members, &left, "a write", |id| {
        members.ask(id, "GET colour") == "blue"
    });
}

#[test]
fn a_large_membership_cluster_detects_deaths_and_replaces_a_worker() {
    let LargeCluster {
        turn: _turn,
        mut members,
        count,
    } = large("membership");
    let workers = (1..count - 3).collect::<Vec<_>>();
    let last = count - 3;
    let holds = |members: &Members, id, status: &str| {
        let view = members.info(id, "view");
        [0, last]
            .iter()
            .all(|it| view.contains(&format!("n{it} {status}")))
    };
    eventually("a write", || {
        (0..last).any(|id| members.ask(id, "SET colour green") == "OK")
    });
    members.kill(0);
    members.kill(last);
    everywhere(&members, &workers, "two deaths", |id| {
        holds(&members, id, "dead")
    });
    eventually("a write at a survivor", || {
        (1..last).any(|id| members.ask(id, "SET colour blue") == "OK")
    });
    assert_eq!(members.info(count - 1, "written"), "colour=blue");
    fs::remove_dir_all(journal(&members, last)).unwrap();
    members.serve(0, "");
    members.serve_anew(last);
    await_rejection(&members, last);
    succeeds(&members, &format!("replace {last}"));
    everywhere(&members, &workers, "two returns", |id| {
        holds(&members, id, "alive")
    });
}

#[test]
fn only_members_without_the_one_copy_of_the_data_are_replaced() {
    for (protocol, write) in [("cache", "SET colour green"), ("log", "RPUSH log item")] {
        let mut members = acquainted(protocol, 2);
        members.ask(1, write);
        members.kill(1);
        fs::remove_dir_all(journal(&members, 1)).unwrap();
        members.serve_anew(1);
        succeeds(&members, "replace 1");
        eventually("a write", || members.ask(1, write).len() <= "OK".len());
        assert_eq!(operate(&members, "replace 0").0, 2);
    }
}

#[test]
fn a_command_that_is_retried_after_an_import_takes_effect_once() {
    let mut export = None;
    let mut ids = Vec::<[String; 2]>::new();
    for protocol in ["raft", AGREED, "pbft", "gossip"] {
        let members = Members::start(protocol, if protocol == "pbft" { 4 } else { 1 }, "");
        let file = |name| members.directory.path().join(name);
        if let Some(export) = &export {
            fs::write(file("old"), export).unwrap();
            succeeds(&members, "import old");
        }
        let mut client = members.connect(members.leader());
        for (sum, [executed, unused]) in (1..).zip(&ids) {
            for (id, command, reply) in [
                (executed, "INCR n", sum.to_string().as_str()),
                (executed, "DEL n", "UNKNOWN forgotten"),
                (unused, "INCR n", "UNKNOWN forgotten"),
            ] {
                let answer = ask(&mut client, &format!("ONCE {id} {command}"));
                assert!(answer.starts_with(reply), "{protocol}, {sum}: {answer}");
                assert_eq!(ask(&mut client, "GET n"), ids.len().to_string());
            }
        }
        if protocol == "gossip" {
            // It has no request ids of its own.
            break;
        }
        let [executed, unused] = [(); 2].map(|()| request_id(&mut client, "n"));
        ask(&mut client, &format!("ONCE {executed} INCR n"));
        ids.push([executed, unused]);
        succeeds(&members, "export new");
        export = fs::read(file("new")).ok();
    }
}

#[test]
fn keys_move_through_every_store_though_a_disk_is_lost() {
    let first = Members::start("raft", 2, "");
    let mut client = first.connect(first.leader());
    let keys = (0..60).map(|it| it.to_string());
    for key in keys.chain(["", "a@ONE", "\"ü\n"].map(String::from)) {
        eventually("a write", || {
            let is_written = ask(&mut client, &format!("SET {key} {key}!")) == "OK";
            if !is_written {
                client = first.connect(first.leader());
            }
            is_written
        });
    }
    assert!(succeeds(&first, "export all").starts_with("63 keys"));
    assert_eq!(operate(&first, "export all").0, 2, "no file is replaced");
    let file = |members: &Members, name| members.directory.path().join(name);
    let all = fs::read_to_string(file(&first, "all")).unwrap();
    for damaged in [
        &all[..all.rfind('{').unwrap()],
        &all.replace("7!", "8!"),
        &all[..21],
        "",
    ] {
        fs::write(file(&first, "damaged"), damaged).unwrap();
        assert!(
            operate(&first, "import damaged")
                .1
                .contains("cannot import")
        );
    }
    put(&first, "7 newer");
    assert!(
        operate(&first, "import all")
            .1
            .contains("another value for \"7\"")
    );
    drop(first);
    for protocol in ["register", "database", AGREED, "pbft", "gossip", "causal"] {
        let mut members = acquainted(protocol, 3 + usize::from(protocol == "pbft"));
        fs::write(file(&members, "all"), &all).unwrap();
        succeeds(&members, "import all");
        members.kill(0);
        fs::remove_dir_all(journal(&members, 0)).unwrap();
        members.serve_anew(0);
        await_rejection(&members, 0);
        succeeds(&members, "export again");
        // The import's own request ids come on top.
        let again = fs::read_to_string(file(&members, "again")).unwrap();
        let is_old = |line: &&str| !line.contains("quorate:request:") || all.contains(line);
        assert!(
            again
                .lines()
                .rev()
                .skip(1)
                .filter(is_old)
                .eq(all.lines().rev().skip(1)),
            "{protocol}: {again}"
        );
        members.kill(1);
        assert_eq!(
            operate(&members, "export none --timeout=0").0,
            3,
            "{protocol}"
        );
    }
}

#[test]
fn a_member_is_ready_only_with_a_quorum() {
    let check = |protocol, count, quorum| {
        let mut members = Members::prepare(protocol, count, "");
        let admin = free_addresses(1).unwrap()[0].1;
        let answers = |status| http(admin, "GET /readyz").contains(status);
        members.serve(0, &format!("--admin={admin}"));
        assert!(answers(" 503 "), "{protocol}");
        (1..quorum).for_each(|id| drop(members.serve(id, "")));
        eventually(protocol, || answers(" 200 "));
        members.kill(1);
        eventually(protocol, || answers("too few members"));
    };
    thread::scope(|scope| {
        for protocol in ["register", "raft", "database"] {
            scope.spawn(move || check(protocol, 3, 2));
        }
        check("pbft", 4, 3);
    });
}

#[test]
fn a_removed_member_says_so_and_stops_asking() {
    let members = acquainted("raft", 3);
    let removed = (members.leader() + 1) % 3;
    eventually("its notice", || {
        members.client(&format!("members remove {removed}"));
        members.log(removed).contains("may be switched off")
    });
    assert!(members.info(removed, "ready").contains("is not a member"));
    let sent = members.info(removed, "messages_out");
    thread::sleep(Duration::from_millis(700));
    assert_eq!(members.info(removed, "messages_out"), sent);
    succeeds(&members, &format!("join {removed}"));
}

#[test]
fn members_have_host_names_and_reload_only_what_may_change() {
    let mut members = Members::prepare("register", 3, "");
    let hosts = ["localhost", "localhost", "nowhere.invalid"];
    for file in &members.settings {
        let mut text = fs::read_to_string(file).unwrap();
        for (at, host) in members.cluster.members.values().zip(hosts) {
            text = text.replace(
                &format!("address = \"{at}"),
                &format!("address = \"{host}:{}", at.port()),
            );
        }
        fs::write(file, text).unwrap();
    }
    members.serve(0, "");
    members.serve(1, "");
    assert!(members.log(0).contains("a host name of n2 has no address"));
    let text = fs::read_to_string(&members.settings[1]).unwrap();
    let changes = [
        text.replace("cluster = 7", "cluster = 8"),
        text.replace("\"register\"", "\"raft\""),
    ];
    for (refusals, changed) in (1..).zip(changes) {
        fs::write(&members.settings[1], changed).unwrap();
        members.signal(1, "HUP");
        eventually("a refusal", || {
            members.log(1).matches("event=reload_failed").count() == refusals
        });
    }
    put(&members, "colour green");
}

#[test]
fn the_journals_of_the_fuzz_corpus_are_valid() {
    for protocol in crate::fuzz::JOURNALS.map(BuiltIn::name) {
        let mut members = Members::prepare(protocol, 1, "");
        copy(&crate::fuzz::corpus(protocol), &journal(&members, 0));
        members.serve(0, "");
        assert_eq!(
            members.ask(members.leader(), "GET colour"),
            "green",
            "{protocol}"
        );
    }
}

#[test]
fn an_import_beyond_the_quota_writes_nothing() {
    let source = Members::start("raft", 1, "");
    let value = "v".repeat(600_000);
    for key in ["a", "b"] {
        eventually("a write", || {
            source.ask(0, &format!("SET {key} {value}")) == "OK"
        });
    }
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("export");
    succeeds(&source, &format!("export {}", file.display()));

    let target = Members::start("raft", 1, "--quota-bytes=1100000");
    eventually("the quota", || target.info(0, "maxmemory") == "1100000");
    let (status, why) = operate(&target, &format!("import {}", file.display()));
    assert!(status == 2 && why.contains("raise `quota_bytes`"), "{why}");
    assert_eq!(target.ask(0, "DBSIZE"), "0");
}
