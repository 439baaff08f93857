//! Members that come back at another address.

use std::fs;

use quorate_machine::NodeId;
use quorate_server::command::loopback::free_addresses;

use crate::members::{Members, eventually};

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
}
