//! Members at the limits of their connections, file descriptors and files.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use quorate_server::command::loopback::free_addresses;

use crate::members::{Finished, Members, ask, eventually, http, quorate, run};

/// Writes new keys of about 1 kB each to n0, until the condition holds.
fn write_until(members: &Members, holds: impl Fn() -> bool + Sync) {
    let write = |writer| {
        let mut client = members.connect(0);
        for number in (0..).take_while(|_| !holds()) {
            assert!(number < 2000, "{}", members.log(0));
            let set = format!("SET {writer}{number:0>120} {}", "v".repeat(768));
            assert_eq!(ask(&mut client, &set), "OK");
        }
    };
    std::thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || write(writer));
        }
    });
}

#[test]
fn silent_connections_take_neither_places_nor_the_descriptors_of_the_journal() {
    let mut members = Members::prepare("register", 1, "");
    let admin = free_addresses(1).unwrap()[0].1;
    members.limit = Some("-n 140");
    members.serve(0, &format!("--admin={admin}"));
    let connect = |address| TcpStream::connect(address).unwrap();
    let ports = [admin, members.addresses()[0]];
    let _silent: Vec<_> = (0..100).map(|_| ports.map(connect)).collect();
    let mut unfinished = connect(admin);
    let post = b"POST /metrics HTTP/1.1\r\nContent-Length: 100000\r\n\r\n";
    unfinished.write_all(post).unwrap();
    assert!(http(admin, "GET /healthz").contains("200 OK"));
    let page = http(admin, "GET /metrics");
    assert!(
        page.contains("quorate_client_connections_max 12\n"),
        "{page}"
    );
    assert_eq!(ask(&mut members.connect_anonymously(0), "PING"), "PONG");
    let snapshot = members.settings[0].with_extension("").join("snapshot.2");
    write_until(&members, || snapshot.exists());
    assert!(members.log(0).contains("event=connections_evicted"));
}

#[test]
fn operators_have_places_when_clients_have_none() {
    let members = Members::start("register", 1, "--connections-max=50");
    let ping = || {
        let mut client = members.connect_anonymously(0);
        (ask(&mut client, "PING"), client)
    };
    let open: Vec<_> = (0..50).map(|_| ping()).collect();
    assert!(open.iter().all(|(reply, _)| reply == "PONG"));
    assert_eq!(ping().0, "ERR max number of clients reached");
    assert!(members.log(0).contains("event=connections_refused"));
    let Finished { status, output, .. } = run(quorate("status --config").arg(&members.settings[0]));
    assert!(
        status == 0 && output.contains("client_connections 5"),
        "{output}"
    );
    drop(open);
    eventually("a free place", || ping().0 == "PONG");
}

#[test]
fn a_member_keeps_running_after_a_failed_snapshot() {
    let mut members = Members::start("register", 1, "");
    let journal = members.settings[0].with_extension("");
    // The snapshot is written, and cannot get its name.
    fs::create_dir(journal.join("snapshot.2")).unwrap();
    write_until(&members, || {
        members.log(0).contains("event=snapshot_failed")
    });
    assert_eq!(members.info(0, "failed_snapshots"), "1");
    assert!(!journal.join("snapshot.new").exists());
    fs::remove_dir(journal.join("snapshot.2")).unwrap();
    write_until(&members, || !journal.join("journal.1").exists());
    let keys = members.info(0, "keys");
    members.kill(0);
    members.serve(0, "");
    assert_eq!(members.info(0, "keys"), keys);
}

#[test]
fn a_member_at_the_limit_of_a_file_says_so() {
    let mut members = Members::prepare("register", 1, "");
    members.limit = Some("-f 160");
    members.serve(0, "");
    let mut client = members.connect(0);
    let value = "v".repeat(768);
    eventually("a stop", || client.ask(&["SET", "key", &value]).is_err());
    assert_eq!(members.process(0).0.wait().unwrap().code(), Some(1));
    assert!(members.log(0).contains("raise `ulimit -f`"));
    members.limit = None;
    members.serve(0, "");
    assert_eq!(members.ask(0, "GET key"), value);
}

/// The kernel lists each socket with its pending timer: 2 is keepalive, in hundredths of a second.
#[cfg(target_os = "linux")]
#[test]
fn a_silent_connection_is_probed_within_ten_seconds() {
    let members = Members::start("register", 1, "");
    let client = TcpStream::connect(members.addresses()[0]).unwrap();
    let ports =
        [client.peer_addr(), client.local_addr()].map(|it| format!(":{:04X}", it.unwrap().port()));
    eventually("a keepalive timer", || {
        fs::read_to_string("/proc/net/tcp")
            .unwrap()
            .lines()
            .any(|line| {
                let fields: Vec<&str> = line.split_whitespace().collect();
                fields[1].ends_with(&ports[0])
                    && fields[2].ends_with(&ports[1])
                    && ("02:"..="02:000003E8").contains(&fields[5])
            })
    });
}

#[cfg(target_os = "linux")]
#[test]
fn without_descriptors_accepting_backs_off_and_the_journal_names_the_cause() {
    let mut members = Members::start("register", 1, "");
    let pid = members.process(0).0.id();
    let mut client = members.connect(0);
    let limit = |count: u32| {
        let arguments = [format!("--pid={pid}"), format!("--nofile={count}:")];
        assert_eq!(
            run(std::process::Command::new("prlimit").args(arguments)).status,
            0
        );
    };
    let processor_ticks = || -> u64 {
        let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        status
            .split(' ')
            .skip(13)
            .take(2)
            .map(|it| it.parse::<u64>().unwrap())
            .sum()
    };
    limit(3);
    // A waiting `accept` has already reserved its file descriptor.
    let mut waiting = [0; 2].map(|id| members.connect_anonymously(id));
    eventually("a failure", || members.log(0).contains("accept_failed"));
    let before = processor_ticks();
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(processor_ticks() - before < 10, "it spins");
    limit(200);
    assert_eq!(ask(&mut waiting[1], "PING"), "PONG");
    limit(3);
    let value = "v".repeat(768);
    assert!((0..20_000).any(|_| client.ask(&["SET", "key", &value]).is_err()));
    assert_eq!(members.process(0).0.wait().unwrap().code(), Some(1));
    let log = members.log(0);
    assert!(
        log.contains("no file descriptor left") && log.contains("`ulimit -n`"),
        "{log}"
    );
    members.serve(0, "");
    assert_eq!(members.ask(0, "GET key"), value);
}
