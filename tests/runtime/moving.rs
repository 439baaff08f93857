//! Members that come back at another address, and copies that run beside their originals.

use std::fs;
use std::process::Stdio;
use std::time::Instant;

use quorate_machine::NodeId;
use quorate_runtime::net::Refusal;
use quorate_server::command::local_cluster::Process;
use quorate_server::command::loopback::free_addresses;

use crate::members::{Members, eventually, http, quorate};
use crate::operations::{await_acquaintance, journal};

const DUPLICATE: &str = "event=duplicate_member";

#[test]
fn a_member_serves_at_a_new_address_that_the_other_never_learns() {
    // With two members, each command needs messages in both directions.
    let mut members = Members::start("register", 2, "");
    eventually("a write", || members.ask(0, "SET colour red") == "OK");
    members.kill(1);
    let old = members.cluster.members[&NodeId(1)];
    let new = free_addresses(1).unwrap()[0].0;
    let settings = fs::read_to_string(&members.settings[1]).unwrap();
    let moved = settings.replace(&format!("\"{old}\""), &format!("\"{new}\""));
    fs::write(&members.settings[1], moved).unwrap();
    assert!(members.serve(1, "").contains(&new.to_string()));
    eventually("a write", || members.ask(0, "SET colour green") == "OK");
    eventually("a read", || members.ask(1, "GET colour") == "green");

    members.kill(1);
    eventually("a warning", || {
        members.log(0).contains("n1 does not answer")
    });
    members.serve(1, "");
    eventually("its end", || members.log(0).contains("n1 answers again"));
    assert!(!members.log(0).contains(DUPLICATE), "{}", members.log(0));
}

#[test]
fn a_copy_beside_its_original_is_logged_with_both_addresses_and_only_once_a_minute() {
    let started = Instant::now();
    let mut members = Members::prepare("register", 2, "");
    let admin = free_addresses(1).unwrap()[0].1;
    members.serve(0, &format!("--admin={admin}"));
    members.serve(1, "");
    let mut members = await_acquaintance(members);
    members.kill(1);
    let data = members.directory.path().join("copy");
    fs::create_dir(&data).unwrap();
    for file in fs::read_dir(journal(&members, 1)).unwrap().flatten() {
        fs::copy(file.path(), data.join(file.file_name())).unwrap();
    }
    members.serve(1, "");

    let (elsewhere, clients) = free_addresses(1).unwrap()[0];
    let mut command = quorate(&format!(
        "serve --until-input-ends --listen={elsewhere} --listen-clients={clients} --config"
    ));
    command.arg(&members.settings[1]).arg("--data").arg(&data);
    let _copy = Process::spawn(command.stderr(Stdio::null())).unwrap();
    let metric = format!("{{reason=\"{}\"}} ", Refusal::Duplicate);
    eventually("several refused calls and a warning", || {
        let page = http(admin, "GET /metrics");
        let count = page.lines().find_map(|line| line.split_once(&metric));
        count.is_some_and(|it| it.1.parse::<u64>().unwrap() >= 5)
            && members.log(0).contains(DUPLICATE)
    });

    let log = members.log(0);
    let lines: Vec<&str> = log.lines().filter(|it| it.contains(DUPLICATE)).collect();
    for address in [members.cluster.members[&NodeId(1)], elsewhere] {
        assert!(lines[0].contains(&address.to_string()), "{log}");
    }
    assert!(
        lines.len() as u64 <= 1 + started.elapsed().as_secs() / 60,
        "{log}"
    );
}
