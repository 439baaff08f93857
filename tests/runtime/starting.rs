//! A member that starts: what it waits for, what it gives up on, and its first start.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;

use quorate_machine::NodeId;
use quorate_server::command::Registry;
use quorate_server::command::local_cluster::Process;
use quorate_server::command::loopback::free_addresses;
use quorate_server::ports::redis::remote::Remote;
use tempfile::TempDir;

use crate::members::{Members, TIMEOUT, ask, eventually, quorate, run};
use crate::operations::{acquainted, get, journal, operate, put, succeeds};

/// A member that waits to start.
struct Waiting {
    process: Process,
    log: PathBuf,
}

impl Waiting {
    /// Starts a member, and waits until it has logged that it waits because of `reason`.
    fn start(members: &Members, id: usize, options: &str, reason: &str) -> Self {
        let log = members.directory.path().join(format!("n{id}.waiting"));
        let mut command = quorate(&format!("serve --until-input-ends {options} --config"));
        command.arg(&members.settings[id]);
        let process = Process::spawn(command.stderr(File::create(&log).unwrap())).unwrap();
        let mut waiting = Self { process, log };
        waiting.await_reason(reason);
        waiting
    }

    fn await_reason(&mut self, reason: &str) {
        eventually(reason, || {
            let log = fs::read_to_string(&self.log).unwrap();
            assert_eq!(self.process.0.try_wait().unwrap(), None, "{log}");
            let mut lines = log.lines();
            lines.any(|line| line.contains("event=waiting") && line.contains(reason))
        });
    }

    /// Sends SIGTERM, and checks that the member ends well without ever having served.
    fn terminate(mut self) {
        self.process.signal("TERM").unwrap();
        let mut output = String::new();
        let mut stream = self.process.0.stdout.take().unwrap();
        stream.read_to_string(&mut output).unwrap();
        assert_eq!(output, "");
        assert_eq!(self.process.0.wait().unwrap().code(), Some(0));
    }
}

fn await_port(address: SocketAddr) {
    eventually("an answer", || {
        let reply = Remote::connect(address, TIMEOUT).and_then(|mut it| it.ask(&["PING"]));
        reply.is_ok()
    });
}

/// Replaces a file in one step, so that a member never reads half of it.
fn rewrite(file: &PathBuf, text: &str) {
    fs::write(file.with_extension("new"), text).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

fn bootstrap(members: &Members, id: usize, options: &str) -> (i32, String) {
    let mut command = quorate(&format!("bootstrap {options} --config"));
    let finished = run(command.arg(&members.settings[id]));
    (finished.status, finished.output + &finished.errors)
}

fn lose_disk(members: &mut Members, id: usize) {
    members.kill(id);
    fs::remove_dir_all(journal(members, id)).unwrap();
}

/// A test cannot change the name service, so the settings change instead. Each attempt reads both.
#[test]
fn a_member_waits_for_its_name_and_its_address() {
    let members = Members::prepare("register", 1, "");
    let file = &members.settings[0];
    let text = fs::read_to_string(file).unwrap();
    let address = members.cluster.members[&NodeId(0)];
    let at = |other: &str| {
        text.replace(
            &format!("address = \"{address}"),
            &format!("address = \"{other}"),
        )
    };

    rewrite(file, &at("nowhere.invalid:7000"));
    let mut member = Waiting::start(&members, 0, "", "a host name of n0 has no address");
    // This address is reserved for documentation.
    rewrite(file, &at("192.0.2.1:7000"));
    member.await_reason("cannot listen on 192.0.2.1:7000");
    let socket = UdpSocket::bind(address).unwrap();
    rewrite(file, &text);
    member.await_reason(&format!("{address} is in use"));
    assert!(!journal(&members, 0).join("journal.1").exists());
    drop(socket);
    await_port(members.addresses()[0]);
}

#[test]
fn a_member_waits_while_two_names_have_one_address_and_obeys_sigterm() {
    let members = Members::prepare("register", 2, "");
    for (id, name) in [(0, "localhost"), (1, "LOCALHOST")] {
        let old = format!("address = \"{}\"", members.cluster.members[&NodeId(id)]);
        members.edit_settings(0, &old, &format!("address = '{name}:7000'"));
    }
    Waiting::start(&members, 0, "", "that the host names have now").terminate();
}

/// Nothing here needs a route to 192.0.2.2, which is reserved for documentation.
#[test]
fn a_member_on_loopback_names_that_cause_if_another_is_on_another_host() {
    let mut members = Members::prepare("register", 2, "");
    members.serve(0, "");
    let other = members.cluster.members[&NodeId(1)];
    members.edit_settings(
        0,
        &format!("address = \"{other}"),
        "address = \"192.0.2.2:7000",
    );
    members.signal(0, "HUP");
    eventually("the cause", || members.log(0).contains("event=loopback"));
    members.kill(0);

    let serve = |options: &str| {
        let mut command = quorate(&format!("serve --until-input-ends {options} --config"));
        run(command.arg(&members.settings[0]))
    };
    let everywhere = "--check-config --listen=0.0.0.0:7000";
    assert_eq!(
        serve(&format!("{everywhere} --admin=localhost:9100")).status,
        0
    );
    // The resolver reads the name 0x7f000101 as 127.0.1.1, which Debian gives a host's own name.
    let name = "0x7f000101:7000";
    for (options, setting, status) in [
        (String::new(), "listen", 2),
        ("--check-config --listen=127.0.1.1:7000".into(), "listen", 2),
        (format!("--check-config --listen={name}"), "listen", 1),
        (
            format!("{everywhere} --listen-clients={name}"),
            "listen_clients",
            1,
        ),
        (format!("{everywhere} --admin={name}"), "admin", 1),
    ] {
        let finished = serve(&options);
        let cause = format!("`{setting}` is the loopback address 127.");
        assert!(finished.errors.contains(&cause), "{options}: {finished:?}");
        assert_eq!(finished.status, status, "{options}");
    }
}

#[test]
fn a_member_that_listens_on_all_addresses_needs_no_name_of_its_own() {
    let mut members = Members::prepare("register", 1, "");
    let (address, clients) = free_addresses(1).unwrap()[0];
    let host = members.cluster.members[&NodeId(0)].ip();
    members.edit_settings(0, &format!("\"{host}:"), "\"nowhere.invalid:");
    // Other tests have the same ports on other addresses, so this one names a single address.
    let options = format!("--listen={address} --listen-clients={clients}");
    members.serve(0, &options);
    let mut client = Remote::connect(clients, TIMEOUT).unwrap();
    assert_eq!(ask(&mut client, "SET colour green"), "OK");
}

#[test]
fn a_member_waits_for_the_process_that_has_its_journal() {
    let mut members = Members::start("register", 1, "");
    let (address, clients) = free_addresses(1).unwrap()[0];
    let options = format!("--listen={address} --listen-clients={clients}");
    let _second = Waiting::start(&members, 0, &options, "is in use by another process");
    members.kill(0);
    await_port(clients);
}

#[test]
fn a_member_on_another_host_needs_a_permit_for_its_first_start() {
    let directory = TempDir::new().unwrap();
    let init = run(quorate("init far --host=192.0.2.1").current_dir(&directory));
    assert!(
        init.output
            .contains("quorate bootstrap --config far/n0.toml")
    );
    let settings = vec![directory.path().join("far/n0.toml")];
    let members = Members::configured(directory, settings, "");
    let (address, clients) = free_addresses(1).unwrap()[0];
    let here = format!("--listen={address} --listen-clients={clients}");
    let advice = format!(
        "run `quorate bootstrap --data {}`",
        journal(&members, 0).display()
    );
    let _member = Waiting::start(&members, 0, &here, &advice);
    assert_eq!(bootstrap(&members, 0, "").0, 0);
    await_port(clients);
    let (status, why) = bootstrap(&members, 0, "--replacing");
    assert!(status == 2 && why.contains("has a journal"), "{why}");
}

/// No other member is left that could tell.
#[test]
fn lost_disks_do_not_pass_for_a_first_start_even_if_all_are_lost() {
    for count in [1, 3] {
        let mut members = Members::start("raft", count, "");
        put(&members, "colour green");
        (0..count).for_each(|id| lose_disk(&mut members, id));
        let wait = |id| Waiting::start(&members, id, "", "there is no journal");
        let waiting: Vec<_> = (0..count).map(wait).collect();
        waiting.into_iter().for_each(Waiting::terminate);
        assert!((0..count).all(|id| !journal(&members, id).exists()));
    }
}

#[test]
fn a_permit_is_used_up_even_if_a_crash_left_it_beside_the_journal() {
    let mut members = Members::start("register", 1, "");
    put(&members, "colour green");
    members.kill(0);
    members.bootstrap(0).unwrap();
    members.serve(0, "");
    assert_eq!(get(&members, "colour"), "green");
    members.kill(0);
    fs::remove_file(journal(&members, 0).join("journal.1")).unwrap();
    Waiting::start(&members, 0, "", "there is no journal").terminate();
}

#[test]
fn a_late_member_is_new_until_another_has_met_it() {
    let mut members = Members::prepare("raft", 3, "");
    fs::remove_dir_all(journal(&members, 2)).unwrap();
    members.serve(0, "");
    members.serve(1, "");
    put(&members, "colour green");
    assert_eq!(bootstrap(&members, 2, "").0, 0);
    members.serve(2, "");
    eventually("its readiness", || members.info(2, "ready") == "yes");

    lose_disk(&mut members, 2);
    eventually("a refusal", || {
        let (status, why) = bootstrap(&members, 2, "");
        // On a busy machine the others may answer too late to object.
        let _ = fs::remove_dir_all(journal(&members, 2));
        status == 2 && why.contains("n2 is not new")
    });
    assert_eq!(bootstrap(&members, 2, "--replacing").0, 0);
    members.serve(2, "");
    succeeds(&members, "replace 2");
}

#[test]
fn an_empty_disk_is_permitted_only_where_the_protocol_takes_it_back() {
    let irreplaceable = Some("restore all members");
    for (protocol, count, id, advice) in [
        ("commit", 3, 1, irreplaceable),
        ("paxos_commit", 3, 1, irreplaceable),
        // This is a `Protocol`, which is served as a user's own is.
        ("raft_paper", 3, 1, irreplaceable),
        ("cache", 3, 0, irreplaceable),
        ("log", 3, 0, irreplaceable),
        ("membership", 3, 2, irreplaceable),
        ("gossip", 3, 1, Some("run `quorate replace 1`")),
        ("database", 3, 1, Some("run `quorate replace 1`")),
        ("raft", 1, 0, Some("restore a backup")),
        ("raft", 3, 0, None),
        ("pbft", 4, 1, None),
        ("cache", 3, 1, None),
        ("log", 3, 1, None),
        ("membership", 3, 0, None),
    ] {
        let members = Members::prepare(protocol, count, "");
        fs::remove_dir_all(journal(&members, id)).unwrap();
        let (status, why) = bootstrap(&members, id, "--replacing");
        assert_eq!(status, advice.map_or(0, |_| 2), "{protocol}: {why}");
        assert!(advice.is_none_or(|it| why.contains(it)), "{why}");
        assert_eq!(journal(&members, id).exists(), advice.is_none());
        if advice == irreplaceable {
            // No member runs, so `replace` gives this answer without asking any.
            assert_eq!(operate(&members, &format!("replace {id}")), (status, why));
        }
    }
}

#[test]
fn the_page_on_lost_disks_names_every_protocol() {
    let page = include_str!("../../models/book/operations/lost-disk.md");
    for protocol in Registry::built_in().profiles() {
        let name = format!("`{}`", protocol.name);
        assert!(page.contains(&name), "{name}");
    }
}

#[test]
fn a_waiting_member_takes_the_journal_that_is_rebuilt_for_it() {
    let mut members = acquainted("register", 3);
    put(&members, "colour green");
    lose_disk(&mut members, 1);
    let _member = Waiting::start(&members, 1, "", "there is no journal");
    succeeds(&members, "replace 1");
    await_port(members.addresses()[1]);
    eventually("its admission", || members.info(1, "ready") == "yes");
    assert_eq!(members.info(1, "keys"), "1");
}

#[test]
fn bootstrap_says_if_it_could_ask_nobody() {
    let mut members = Members::prepare("raft", 3, "");
    let warning = "no other member answered";
    assert!(bootstrap(&members, 1, "").1.contains(warning));
    members.serve(0, "");
    assert!(!bootstrap(&members, 1, "").1.contains(warning));
}

#[test]
fn a_member_tells_systemd_when_it_has_started() {
    let mut members = Members::prepare("raft", 3, "");
    let path = members.directory.path().join("notify");
    let systemd = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    members.wrapper = vec!["env".into(), format!("NOTIFY_SOCKET={}", path.display())];
    members.serve(0, "");
    let mut notice = [0; 64];
    systemd.recv(&mut notice).unwrap();
    assert!(notice.starts_with(b"READY=1"));
}
