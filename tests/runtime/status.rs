//! A member's status as a value, and as the text of `INFO`.

use quorate_machine::{NodeId, NodeSet};
use quorate_server::member::{Readiness, Status, Value};

use crate::members::{Members, eventually};
use crate::operations::{acquainted, put};

fn status(members: &Members, id: usize) -> Status {
    Status::from_reply(members.connect(id).ask(&Status::COMMAND).unwrap()).unwrap()
}

#[test]
fn a_program_gets_as_values_what_info_prints() {
    let mut members = acquainted("raft", 3);
    put(&members, "colour green");
    let all = NodeSet::first(3);
    eventually("a ready member with the key", || {
        let status = status(&members, 0);
        status.readiness == Readiness::Ready
            && status.leader.is_some()
            && status.reachable == Some(all)
            && status.machine.keys == Some(1)
    });
    let known = status(&members, 0);
    assert_eq!(known.machine.voters, all);
    assert_eq!(known.known, [NodeId(1), NodeId(2)].into());
    for (name, text) in [
        ("keys", "1"),
        ("voters", "{n0, n1, n2}"),
        ("learners", "{}"),
        ("known", "{n1, n2}"),
        ("rejected", "{}"),
        ("differing", "{}"),
        ("membership", "committed"),
    ] {
        assert_eq!(members.info(0, name), text);
    }

    members.kill(1);
    members.kill(2);
    eventually("the loss of the quorum", || {
        matches!(status(&members, 0).readiness, Readiness::NoQuorum { .. })
    });
}

#[test]
fn a_status_may_have_the_fields_of_another_release_but_text_is_no_status() {
    let decode = |text: &str| Status::from_reply(Value::Bulk(text.into()));
    let status = decode(r#"{"leader":2,"added_later":true}"#).unwrap();
    assert_eq!(status.leader, Some(NodeId(2)));
    assert!(decode(&status.to_info()).is_err());
}
