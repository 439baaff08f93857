//! Clusters of the register without keys, and their clients.

use std::net::UdpSocket;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use quorate_checker::histories::{
    CasCall, CasReply, History, KeyValue, KeyValueCall, OperationId, linearizable,
};
use quorate_machine::{NodeId, Quorums};
use quorate_protocols::clients::service::Tenant;
use quorate_protocols::storage::register::Register;
use quorate_runtime::net::{Refusal, Wire};
use quorate_server::caller::{CallError, Caller, Client, Policy};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::display;
use quorate_server::served::FromSettings as _;

use crate::members::{Finished, Members, TIMEOUT, eventually};
use crate::plain::Plain as _;
use crate::{SetOnDrop, store};

fn start() -> Members {
    Members::start("register", 3, "--insecure")
}

/// A caller whose attempts are short, because a write through a killed member waits for its whole
/// attempt.
fn caller(members: &Members) -> Caller {
    let policy = Policy::of(members.cluster.protocol, Duration::from_secs(4));
    Caller::start(&members.cluster, policy).unwrap()
}

fn put(client: &mut Client<'_>, key: &str, value: &str) -> Result<(), CallError> {
    let reply = client.call(&["SET", key, value], TIMEOUT)?;
    assert_eq!(display(&reply), "OK");
    Ok(())
}

/// Reads a key. With a quorum up, retries succeed within the timeout.
fn get(client: &mut Client<'_>, key: &str) -> Option<String> {
    match client.call(&["GET", key], TIMEOUT) {
        Ok(Value::Nil) => None,
        Ok(Value::Bulk(value)) => Some(value),
        other => panic!("GET {key}: {other:?}"),
    }
}

type Call = KeyValueCall<String, String>;
type ClientHistory = History<Call, CasReply<Option<String>>>;

fn call(key: &str, call: CasCall<Option<String>>) -> Call {
    let key = key.into();
    KeyValueCall { key, call }
}

/// Writes and reads three keys until `stop` is set. Records each call before it starts and after it
/// returns.
fn run_client(
    number: u32,
    caller: &Caller,
    history: &Mutex<ClientHistory>,
    done: &AtomicU32,
    stop: &AtomicBool,
) {
    let mut rng = Rng::with_seed(number.into());
    let mut client = caller.client(Tenant(number)).unwrap();
    for operation in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let id = OperationId(number + 4 * operation);
        let key = ["red", "green", "blue"][rng.usize(..3)];
        let value = rng.bool().then(|| format!("{number}.{operation}"));
        let begun = value
            .clone()
            .map_or(CasCall::Get, |it| CasCall::Put(Some(it)));
        history
            .lock()
            .unwrap()
            .called(id, call(key, begun))
            .unwrap();
        let reply = match value.map(|value| put(&mut client, key, &value)) {
            None => CasReply::Value(get(&mut client, key)),
            Some(Ok(())) => CasReply::Done,
            // The member that took the write was killed. The write stays pending in the history.
            Some(Err(CallError::Unknown)) => continue,
            Some(Err(error)) => panic!("SET {key}: {error}"),
        };
        history.lock().unwrap().returned(id, reply).unwrap();
        done.fetch_add(1, Ordering::Relaxed);
        thread::sleep(Duration::from_micros(rng.u64(..2_000)));
    }
}

#[test]
fn the_register_is_linearizable_while_members_restart() {
    let mut members = start();
    let caller = caller(&members);
    let history = Mutex::default();
    let done = AtomicU32::new(0);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for number in 0..4 {
            let caller = &caller;
            let history = &history;
            let done = &done;
            let stop = &stop;
            scope.spawn(move || run_client(number, caller, history, done, stop));
        }
        let _stopper = SetOnDrop(&stop);
        let progress = || {
            let target = done.load(Ordering::Relaxed) + 60;
            eventually("progress", || done.load(Ordering::Relaxed) >= target);
        };
        progress();
        members.kill(2);
        progress();
        // Each restarted member is needed for the next quorum.
        members.serve(2, "");
        members.kill(0);
        progress();
        members.serve(0, "");
        members.kill(1);
        progress();
    });
    let history = history.into_inner().unwrap();
    assert!(history.len() >= 240);
    linearizable(&KeyValue::default(), &history).unwrap();
}

/// Members without their journals must not restart as new ones: only one that knew their disks
/// could notice.
#[test]
fn the_register_is_not_linearizable_if_a_majority_loses_its_journals() {
    let mut members = start();
    let caller = caller(&members);
    let mut client = caller.client(Tenant(0)).unwrap();
    let mut history = ClientHistory::default();
    members.kill(2);
    let write = call("key", CasCall::Put(Some("value".into())));
    history.called(OperationId(0), write).unwrap();
    put(&mut client, "key", "value").unwrap();
    history.returned(OperationId(0), CasReply::Done).unwrap();
    members.kill(0);
    members.kill(1);
    for member in [1, 2] {
        std::fs::remove_dir_all(members.settings[member].with_extension("")).unwrap();
        members.serve_anew(member);
    }
    let read = call("key", CasCall::Get);
    history.called(OperationId(1), read).unwrap();
    let value = CasReply::Value(get(&mut client, "key"));
    history.returned(OperationId(1), value).unwrap();
    let refutation = linearizable(&KeyValue::default(), &history).unwrap_err();
    assert_eq!(refutation.unexplained, OperationId(1));
}

#[test]
fn a_restarted_member_has_everything_that_it_acknowledged() {
    let mut members = start();
    members.kill(2); // Now both others are needed for each write.
    let caller = caller(&members);
    let mut client = caller.client(Tenant(0)).unwrap();
    for number in 0..20 {
        let key = format!("key-{number}");
        put(&mut client, &key, "value").unwrap();
    }
    members.kill(1);
    let ready = members.serve(1, "");
    assert!(
        ready.contains("(boot 2, journal commits 22, keys 20)"),
        "{ready}"
    );
}

#[test]
fn without_a_quorum_a_write_has_an_unknown_outcome() {
    let mut members = start();
    members.kill(0);
    members.kill(1);
    let short = Duration::from_millis(300);
    let caller = caller(&members);
    let mut client = caller.client(Tenant(0)).unwrap();
    let write = client.call(&["SET", "key", "value"], short);
    assert_eq!(write, Err(CallError::Unknown));
    let read = client.call(&["GET", "key"], short);
    let is_unanswered = matches!(read, Err(CallError::Unknown | CallError::NotDone(_)));
    assert!(is_unanswered, "{read:?}");
    members.serve(0, "");
    // Late replies to these calls are not taken for replies to the next ones.
    put(&mut client, "other", "value").unwrap();
    let value = get(&mut client, "other");
    assert_eq!(value.as_deref(), Some("value"));
}

#[test]
fn invalid_datagrams_are_counted_and_dropped() {
    let mut members = start();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let to = NodeId(1);
    let address = members.cluster.members[&to];
    let send = |bytes: &[u8]| assert_eq!(socket.send_to(bytes, address).unwrap(), bytes.len());
    let identity = Register::identity(&members.cluster, NodeId(70_000));
    let message = store(1, "key", "forged");
    let valid = Wire::new(&identity).seal(to, &message).unwrap();
    send(&valid[..6]);
    send(&[0; 1300]);
    send(&[0xc7; 300]);
    let mut other_version = valid.clone();
    other_version[4] = 9;
    send(&other_version);
    let mut other_cluster = identity.clone();
    other_cluster.cluster += 1;
    send(&Wire::new(&other_cluster).seal(to, &message).unwrap());
    send(&valid);
    send(&valid[..valid.len() - 1]);
    let caller = caller(&members);
    let mut client = caller.client(Tenant(0)).unwrap();
    assert_eq!(get(&mut client, "key"), None);
    put(&mut client, "key", "value").unwrap();
    members.signal(1, "TERM");
    let last = members.await_stop(1);
    for expected in [
        "n1 stopped as requested",
        "1 too short",
        "1 too long",
        "1 not from quorate",
        "1 sent by another version",
        "1 another cluster",
        "1 an unknown sender",
        "1 damaged",
    ] {
        assert!(last.contains(expected), "{expected}: {last}");
    }
    // Members that start together also drop some packets of the handshakes that they give up.
    let count_of = |what: &str| {
        let before = last.split_once(&format!(" {what}")).map(|it| it.0);
        before.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
    };
    let expected: u64 = 7 + count_of(&Refusal::NoSession.to_string());
    assert_eq!(count_of("datagrams dropped"), expected, "{last}");
    let sender = socket.local_addr().unwrap();
    let dropped = format!("dropped a datagram from {sender}: {}", Refusal::Damaged);
    assert!(members.log(1).contains(&dropped), "{}", members.log(1));
}

#[test]
fn nodes_with_other_quorum_sizes_are_ignored() {
    let members = start();
    let mut cluster = members.cluster.clone();
    cluster.quorums = Quorums::new(cluster.quorums.members(), 1, 3).unwrap();
    let other = Register::identity(&cluster, NodeId(1));
    let datagram = Wire::new(&other).seal(NodeId(0), &store(1, "key", "value"));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = members.cluster.members[&NodeId(0)];
    socket.send_to(&datagram.unwrap(), address).unwrap();
    eventually("a refusal", || {
        members.log(0).contains("other members, quorums")
    });
    assert_eq!(members.info(0, "keys"), "0");
}

#[test]
fn a_member_stops_on_each_signal_and_when_its_input_ends() {
    let mut members = start();
    for (id, signal) in [(0, "TERM"), (1, "INT"), (2, "")] {
        if signal.is_empty() {
            members.process(id).0.stdin = None;
        } else {
            members.signal(id, signal);
        }
        let last = members.await_stop(id);
        let expected = format!("n{id} stopped as requested: ");
        assert!(last.contains(&expected), "{last}");
    }
}

#[test]
fn the_client_command_reports_values_and_unknown_outcomes() {
    let mut members = start();
    let client =
        |members: &Members, arguments: &str| members.client(&format!("--insecure {arguments}"));
    let nothing = String::new;
    let write = client(&members, "put key -- -value");
    assert_eq!(
        write,
        Finished {
            status: 0,
            output: nothing(),
            errors: nothing()
        }
    );
    let read = client(&members, "get key");
    assert_eq!(
        read,
        Finished {
            status: 0,
            output: "-value\n".into(),
            errors: nothing()
        }
    );
    let absent = "quorate: the key \"nothing\" has no value\n";
    let read = client(&members, "get nothing");
    assert_eq!(
        read,
        Finished {
            status: 1,
            output: nothing(),
            errors: absent.into()
        }
    );
    let long = format!("put key {}", "v".repeat(769));
    let Finished { status, errors, .. } = client(&members, &long);
    assert_eq!(status, 2);
    assert!(errors.contains("and a value 768"), "{errors}");
    for command in ["cas key old new", "incr key"] {
        let Finished { status, errors, .. } = client(&members, command);
        assert_eq!(status, 2);
        assert!(errors.contains("(Herlihy 1991"), "{errors}");
    }
    members.kill(0);
    assert_eq!(client(&members, "get key").output, "-value\n");
    members.kill(1);
    let Finished { status, errors, .. } = client(&members, "--timeout=0.3 put key other");
    assert_eq!(status, 3);
    let expected = "quorate: unknown outcome: ";
    assert!(errors.starts_with(expected), "{errors}");
    let expected = "may or may not take effect, now or later";
    assert!(errors.contains(expected), "{errors}");
    let Finished {
        status,
        output,
        errors,
    } = client(&members, "--timeout=0.3 get key");
    assert_eq!((status, output), (3, nothing()));
    let expected = "quorate: unknown outcome: no reply in time";
    assert!(errors.starts_with(expected), "{errors}");
}
