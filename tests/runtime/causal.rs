//! The causal store: sessions that move between members, and the histories of clients under faults.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use quorate_checker::causality::{Operation, Pattern, Place, causal, convergent};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::Remote;

use crate::SetOnDrop;
use crate::members::{Members, TIMEOUT, ask};

#[test]
fn a_session_reads_its_writes_at_every_member_or_is_not_answered() {
    let members = Members::start("causal", 2, "--chaos");
    assert_eq!(members.ask(0, "CHAOS CUT 1"), "OK");
    let mut client = members.connect(0);
    assert_eq!(ask(&mut client, "SET colour green"), "OK");
    assert_eq!(ask(&mut client, "GET colour"), "green");
    let session = ask(&mut client, "SESSION");
    assert_eq!(members.ask(1, "GET colour"), "(nothing)");
    let mut client = members.connect(1);
    assert_eq!(ask(&mut client, &format!("SESSION {session}")), "OK");
    let reply = ask(&mut client, "GET colour");
    assert!(reply.starts_with("UNANSWERED "), "{reply}");
    assert_eq!(members.ask(0, "CHAOS HEAL"), "OK");
    assert_eq!(ask(&mut client, "GET colour"), "green");
    assert_eq!(ask(&mut client, "DEL colour"), "1");
    assert_eq!(ask(&mut client, "GET colour"), "(nothing)");
    let refusal = ask(&mut client, "INCR n");
    let expected = "REFUSED causal has no increment: ";
    assert!(refusal.starts_with(expected), "{refusal}");
}

type Session = Vec<Operation<String, String>>;

/// A client that moves between members with its session.
struct Client<'a> {
    members: &'a [SocketAddr],
    name: usize,
    rng: Rng,
    writes: usize,
    stop: &'a AtomicBool,
}

impl Client<'_> {
    /// Runs sessions until `stop` is set, and returns their operations.
    fn run(mut self) -> Vec<Session> {
        let mut sessions = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let mut session = Session::new();
            self.run_session(&mut session);
            sessions.push(session);
        }
        sessions
    }

    /// Runs a session until a lost connection loses its token.
    fn run_session(&mut self, session: &mut Session) {
        let mut token: Option<String> = None;
        while !self.stop.load(Ordering::Relaxed) {
            let address = self.members[self.rng.usize(..3)];
            let Ok(mut remote) = Remote::connect(address, TIMEOUT) else {
                thread::sleep(Duration::from_millis(5));
                continue;
            };
            if let Some(token) = &token
                && !matches!(remote.ask(&["SESSION", token]), Ok(Value::Simple(_)))
            {
                continue;
            }
            for _ in 0..self.rng.u8(1..5) {
                if !self.run_operation(&mut remote, session) {
                    return;
                }
            }
            let Ok(Value::Bulk(text)) = remote.ask(&["SESSION"]) else {
                return;
            };
            token = Some(text);
        }
    }

    /// Runs an operation. Returns false if the connection is lost.
    fn run_operation(&mut self, remote: &mut Remote, session: &mut Session) -> bool {
        let key = format!("key-{}", self.rng.u8(..3));
        if self.rng.bool() {
            self.writes += 1;
            let value = format!("{}-{}", self.name, self.writes);
            let reply = remote.ask(&["SET", &key, &value]);
            let returned = match &reply {
                Ok(Value::Simple(_)) => true,
                Ok(Value::Error(error)) if !error.starts_with("UNKNOWN") => return true,
                Ok(_) | Err(_) => false,
            };
            session.push(Operation::Put {
                key,
                value,
                returned,
            });
            return reply.is_ok();
        }
        let value = match remote.ask(&["GET", &key]) {
            Ok(Value::Bulk(value)) => Some(value),
            Ok(Value::Nil) => None,
            Ok(_) => return true,
            Err(_) => return false,
        };
        session.push(Operation::Get { key, value });
        true
    }
}

#[test]
fn histories_are_causally_convergent_while_members_are_partitioned_and_restart() {
    let mut members = Members::start("causal", 3, "--chaos");
    let addresses = members.addresses();
    let stop = AtomicBool::new(false);
    let sessions: Vec<Session> = thread::scope(|scope| {
        let start = |name: usize| {
            let client = Client {
                members: &addresses,
                name,
                rng: Rng::with_seed(name as u64),
                writes: 0,
                stop: &stop,
            };
            scope.spawn(move || client.run())
        };
        let clients: Vec<_> = (0..6).map(start).collect();
        let stopper = SetOnDrop(&stop);
        for round in 0..3 {
            let [near, far, down] = [0, 1, 2].map(|offset| (round + offset) % 3);
            assert_eq!(members.ask(near, &format!("CHAOS CUT {far}")), "OK");
            thread::sleep(Duration::from_millis(300));
            members.kill(down);
            thread::sleep(Duration::from_millis(200));
            members.serve(down, "");
            assert_eq!(members.ask(near, "CHAOS HEAL"), "OK");
            thread::sleep(Duration::from_millis(200));
        }
        drop(stopper);
        let sessions = clients.into_iter().map(|client| client.join().unwrap());
        sessions.flatten().collect()
    });
    let count: usize = sessions.iter().map(Vec::len).sum();
    assert!(count > 200, "{count} operations");
    let is_read = |it: &&Operation<_, String>| matches!(it, Operation::Get { value: Some(_), .. });
    let reads = sessions.iter().flatten().filter(is_read).count();
    assert!(reads > 50, "{reads} of {count} read a value");
    convergent(&sessions).unwrap_or_else(|why| panic!("{why}: {sessions:?}"));
}

/// A client that changes members without its session can read older values, and the check finds it.
#[test]
fn a_client_without_its_session_is_not_causally_consistent() {
    let members = Members::start("causal", 2, "--chaos");
    assert_eq!(members.ask(0, "CHAOS CUT 1"), "OK");
    assert_eq!(members.ask(0, "SET key value"), "OK");
    assert_eq!(members.ask(1, "GET key"), "(nothing)");
    let put = Operation::Put {
        key: "key",
        value: "value",
        returned: true,
    };
    let get = Operation::Get {
        key: "key",
        value: None,
    };
    let place = |operation| Place {
        session: 0,
        operation,
    };
    let violation = Pattern::PutBeforeNothing {
        put: place(0),
        get: place(1),
    };
    assert_eq!(causal(&[vec![put, get]]), Err(violation));
}
