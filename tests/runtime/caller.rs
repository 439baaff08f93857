//! The caller: retries, circuit breaker, budgets, connections, errors and transactions. Most tests
//! use members that reply as the test tells them.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use crate::members::{AGREED, Members, eventually, profile, quorate};
use crate::observed::{Breaker, ObservedCaller};
use crate::resp::request;
use quorate_protocols::clients::service::{BreakerLimits, RetryLimits, Tenant};
use quorate_server::caller::{CallError, Policy, ServerError, ServerErrorKind, Unsupported};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::Remote;
use quorate_server::ports::redis::resp::Version;
use quorate_server::ports::redis::simulated::FORGOTTEN;
use quorate_server::served::BuiltIn;
use quorate_server::settings::profile::Deduplication;
use quorate_server::settings::{Member, Settings};
use tempfile::TempDir;

/// The timeout of a call that is not meant to reach it.
const LONG: Duration = Duration::from_secs(60);

/// The reply to a command, or `None` to close the connection.
type Handler = dyn FnMut(&str) -> Option<Value> + Send;

/// A fake member, and the commands that it received.
struct FakeMember {
    address: SocketAddr,
    received: Arc<Mutex<Vec<String>>>,
    /// All connections that the member has accepted.
    accepted: Arc<Mutex<Vec<TcpStream>>>,
    /// Until this is set, the member holds back its reply to each command that ends with `slow`.
    released: Arc<OnceLock<()>>,
}

impl FakeMember {
    fn new(handler: impl FnMut(&str) -> Option<Value> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let received = Arc::default();
        let handler: Arc<Mutex<Handler>> = Arc::new(Mutex::new(handler));
        let log = Arc::clone(&received);
        let accepted: Arc<Mutex<Vec<TcpStream>>> = Arc::default();
        let streams = Arc::clone(&accepted);
        let released = Arc::default();
        let release = Arc::clone(&released);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                streams.lock().unwrap().push(stream.try_clone().unwrap());
                let handler = Arc::clone(&handler);
                let log = Arc::clone(&log);
                let release = Arc::clone(&release);
                thread::spawn(move || {
                    serve(&stream, &handler, &log, &release);
                    let _ = stream.shutdown(Shutdown::Both);
                });
            }
        });
        Self {
            address,
            received,
            accepted,
            released,
        }
    }

    fn release_slow_replies(&self) {
        self.released.set(()).unwrap();
    }

    fn connections(&self) -> usize {
        self.accepted.lock().unwrap().len()
    }

    fn close_connections(&self) {
        for stream in self.accepted.lock().unwrap().iter() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// A member that issues request ids: `prefix` and a number, which counts from 0.
    fn with_ids(
        prefix: &'static str,
        mut handler: impl FnMut(&str) -> Option<Value> + Send + 'static,
    ) -> Self {
        let mut ids = (0..).map(move |count: u32| bulk(&format!("{prefix}{count}")));
        Self::new(move |command| {
            if command.starts_with("REQUESTID") {
                ids.next()
            } else {
                handler(command)
            }
        })
    }

    fn received(&self) -> Vec<String> {
        self.received.lock().unwrap().clone()
    }

    /// The commands on keys that the member received, without their request ids.
    fn commands(&self) -> Vec<String> {
        let mut commands = self.received();
        commands.retain(|command| !command.starts_with("REQUESTID") && command != "PING");
        let bare = |command: &String| match command.strip_prefix("ONCE ") {
            Some(rest) => rest.split_once(' ').unwrap().1.to_owned(),
            None => command.clone(),
        };
        commands.iter().map(bare).collect()
    }
}

fn serve(
    mut stream: &TcpStream,
    handler: &Mutex<Handler>,
    log: &Mutex<Vec<String>>,
    release: &OnceLock<()>,
) {
    let mut bytes = Vec::new();
    let mut buffer = [0; 1024];
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        bytes.extend(&buffer[..count]);
        while let Ok(Some((words, taken))) = request(&bytes) {
            bytes.drain(..taken);
            let command = words.join(" ");
            log.lock().unwrap().push(command.clone());
            if command.ends_with("slow") {
                release.wait();
            }
            let Some(reply) = (handler.lock().unwrap())(&command) else {
                return;
            };
            let mut encoded = Vec::new();
            reply.write(Version::Two, &mut encoded);
            if stream.write_all(&encoded).is_err() {
                return;
            }
        }
    }
}

/// A policy whose attempts take two to four seconds to time out, so that a member which replies at
/// once is heard even on a busy machine.
fn policy(deduplication: Deduplication) -> Policy {
    policy_with_wait(deduplication, 2_000)
}

/// A policy for tests that wait for many attempts to time out. On a busy machine any attempt may do
/// so, even if its member replies at once, and the test must pass all the same.
fn hasty(deduplication: Deduplication) -> Policy {
    policy_with_wait(deduplication, 60)
}

fn policy_with_wait(deduplication: Deduplication, wait_ms: u64) -> Policy {
    let has_ids = deduplication != Deduplication::None;
    Policy {
        retry: RetryLimits {
            attempts_max: if has_ids { 3 } else { 1 },
            earned_percent: 0,
            saved_percent_max: 200,
            granted_percent: 0,
            wait_ms,
            wait_ms_max: wait_ms,
        },
        breaker: BreakerLimits {
            failures_max: 3,
            probes_max: 1,
            cool_ms: 1_000,
        },
        share: 1,
        deduplication,
        has_transactions: true,
    }
}

/// Runs the cases of a test at the same time, since each mostly waits for timers.
fn concurrently<Case: Send>(cases: impl IntoIterator<Item = Case>, test: impl Fn(Case) + Sync) {
    let test = &test;
    thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || test(case));
        }
    });
}

fn caller(members: &[&FakeMember], policy: Policy) -> ObservedCaller {
    let members = (0..).zip(members).map(|(id, member)| Member {
        id,
        address: format!("127.0.0.1:{}", 1 + id),
        clients: Some(member.address.to_string()),
    });
    let settings = Settings {
        cluster: Some(7),
        protocol: Some("raft".into()),
        members: Some(members.collect()),
        ..Settings::default()
    };
    ObservedCaller::start(&settings.cluster(&BuiltIn::profiles()).unwrap(), policy)
}

/// Makes a call as a client of its own.
fn call(caller: &ObservedCaller, command: &str, timeout: Duration) -> Result<Value, CallError> {
    let words: Vec<&str> = command.split(' ').collect();
    caller.client(Tenant(0)).call(&words, timeout)
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn error(text: &str) -> Value {
    Value::Error(text.into())
}

/// The member closes the connection at the first increment, whose outcome is then unknown.
#[test]
fn a_command_with_a_request_id_is_retried_with_the_same_id() {
    let mut increments = 0;
    let member = FakeMember::with_ids("a", move |_| {
        increments += 1;
        (increments > 1).then_some(Value::Number(1))
    });
    let caller = caller(&[&member], policy(Deduplication::AtAnyMember));
    let mut client = caller.client(Tenant(0));
    for _ in 0..2 {
        let sum = client.call(&["INCR", "n"], LONG);
        assert_eq!(sum, Ok(Value::Number(1)));
    }
    let mut received = member.received();
    received.retain(|it| it != "REQUESTID");
    assert_eq!(
        received,
        ["ONCE a0 INCR n", "ONCE a0 INCR n", "ONCE a1 INCR n"]
    );
    assert_eq!(caller.counts().retries, 1);
}

/// The member closes the connection at the first attempt, and answers the retry with an error.
#[test]
fn a_refused_retry_of_a_write_leaves_its_outcome_unknown() {
    let cases = [
        ("INCR n", "REFUSED not now", true),
        ("INCR n", "NOAUTH give the password", true),
        ("INCR n", "ERR value is not an integer", false),
        ("GET n", "REFUSED not now", false),
    ];
    // With one attempt at a time the client retries, and with more the machine does.
    for attempts_max in [1, 3] {
        concurrently(cases, |(command, text, is_unknown)| {
            let mut attempts = 0;
            let member = FakeMember::with_ids("a", move |_| {
                attempts += 1;
                (attempts > 1).then(|| error(text))
            });
            let mut policy = policy(Deduplication::AtAnyMember);
            policy.retry.attempts_max = attempts_max;
            policy.retry.granted_percent = 200;
            let failure = call(&caller(&[&member], policy), command, LONG).unwrap_err();
            assert!(member.commands().len() > 1, "{command} was retried");
            if is_unknown {
                assert_eq!(failure, CallError::Unknown, "{text}");
            } else {
                assert_eq!(failure.to_string(), text);
            }
        });
    }
}

#[test]
fn a_command_without_a_request_id_is_sent_once() {
    let cases = [
        (Deduplication::None, "SET colour green", 1),
        (Deduplication::AtAnyMember, "MEMBERS REMOVE 3", 1),
        // These have one, or change nothing.
        (Deduplication::AtAnyMember, "INCR n", 3),
        (Deduplication::AtAnyMember, "GETSET colour green", 3),
        (Deduplication::AtAnyMember, "GET colour", 3),
    ];
    concurrently(cases, |(deduplication, command, times)| {
        let member = FakeMember::with_ids("a", |_| None);
        let caller = caller(&[&member], policy(deduplication));
        // The third attempt begins within eight seconds, and the budget allows no fourth.
        let reply = call(&caller, command, Duration::from_secs(10));
        assert_eq!(reply, Err(CallError::Unknown), "{command}");
        assert_eq!(member.commands(), vec![command; times], "{deduplication:?}");
    });
}

#[test]
fn retries_are_limited_by_a_budget() {
    let member = FakeMember::new(|_| None);
    let mut policy = hasty(Deduplication::AtAnyMember);
    policy.retry.granted_percent = 200;
    policy.breaker.failures_max = 1_000;
    let caller = caller(&[&member], policy);
    // A write would first have to get a request id in time.
    let reply = call(&caller, "GET n", Duration::from_millis(2_500));
    assert_eq!(reply, Err(CallError::Unknown));
    let counts = caller.counts();
    // Two saved ones, and two for each full second. The timer may be late, but not early.
    assert!((4..=6).contains(&counts.retries), "{counts:?}");
    assert!(counts.refused_no_budget > 0, "{counts:?}");
    let attempts = || u64::try_from(member.commands().len()).unwrap();
    // A retry that is due only after the deadline is counted, but not sent.
    eventually("the attempts", || attempts() >= counts.retries);
    assert!(attempts() <= counts.retries + 1, "{counts:?}");
}

#[test]
fn a_command_that_was_not_executed_is_sent_to_another_member() {
    let leader = FakeMember::new(|_| Some(ok()));
    let follower = FakeMember::new(|_| Some(error("NOTLEADER n1 127.0.0.1:1")));
    let caller = caller(&[&follower, &leader], policy(Deduplication::None));
    let mut client = caller.client(Tenant(0));
    for _ in 0..2 {
        assert_eq!(client.call(&["SET", "colour", "green"], LONG), Ok(ok()));
    }
    assert_eq!(follower.commands().len(), 1, "then the leader is known");
    assert_eq!(leader.commands().len(), 2);
}

#[test]
fn a_command_that_no_member_executed_fails_with_the_last_error() {
    let member = FakeMember::new(|_| Some(error("NOTLEADER nobody leads")));
    // On a busy machine the attempt can outlast its timer, and the outcome is then rightly unknown.
    let mut failure = CallError::Unknown;
    eventually("an attempt that ends in time", || {
        let caller = caller(&[&member], hasty(Deduplication::None));
        failure = call(&caller, "SET colour green", Duration::ZERO).unwrap_err();
        failure != CallError::Unknown
    });
    let expected = CallError::NotDone("NOTLEADER nobody leads".into());
    assert_eq!(failure, expected);
    assert_eq!(
        failure.to_string(),
        "no member executed it in time; the last error: NOTLEADER nobody leads"
    );
}

/// The member has no leader during the first attempts, and has then forgotten the request id.
#[test]
fn a_forgotten_id_is_replaced_unless_an_attempt_may_have_taken_effect() {
    let increment = |is_first_reply_lost: bool| {
        let mut received = 0;
        let mut first = None;
        let member = FakeMember::with_ids("a", move |command| {
            received += 1;
            // On a busy machine `REQUESTID` may be repeated, so the first id need not be `a0`.
            let has_new_id = *first.get_or_insert_with(|| command.to_owned()) != command;
            match received {
                _ if has_new_id => Some(Value::Number(1)),
                1 if is_first_reply_lost => None,
                // One attempt of this policy asks at most four times.
                ..=4 => Some(error("NOTLEADER nobody leads")),
                _ => Some(error(FORGOTTEN)),
            }
        });
        let mut policy = hasty(Deduplication::AtAnyMember);
        policy.retry.attempts_max = 1;
        policy.retry.granted_percent = 200;
        call(&caller(&[&member], policy), "INCR n", LONG)
    };
    assert_eq!(increment(true), Err(CallError::Unknown));
    // On a busy machine an attempt can outlast its timer, and the outcome is then rightly unknown.
    eventually("a new id", || increment(false) == Ok(Value::Number(1)));
}

/// The breaker opens after three failures, lets one attempt through, and closes when that succeeds.
#[test]
fn the_circuit_breaker_opens_and_closes() {
    let works = Arc::new(AtomicBool::new(false));
    let is_up = Arc::clone(&works);
    let member = FakeMember::new(move |_| is_up.load(Ordering::Relaxed).then(|| bulk("green")));
    let caller = caller(&[&member], policy(Deduplication::None));
    for _ in 0..3 {
        assert_eq!(caller.counts().breaker, []);
        let reply = call(&caller, "GET colour", Duration::ZERO);
        assert_eq!(reply, Err(CallError::Unknown));
    }
    assert_eq!(member.commands().len(), 3);
    let refused = call(&caller, "GET colour", Duration::ZERO);
    assert_eq!(refused, Err(CallError::BreakerOpen));
    assert_eq!(
        member.commands().len(),
        3,
        "an open breaker lets nothing through"
    );
    works.store(true, Ordering::Relaxed);
    assert_eq!(call(&caller, "GET colour", LONG), Ok(bulk("green")));
    let expected = [Breaker::Open, Breaker::HalfOpen, Breaker::Closed];
    assert_eq!(caller.counts().breaker, expected);
}

#[test]
fn a_tenant_that_exceeds_its_share_does_not_affect_others() {
    let member = FakeMember::new(|_| Some(bulk("green")));
    let caller = caller(&[&member], policy(Deduplication::None));
    let get = |tenant, key| {
        let mut client = caller.client(Tenant(tenant));
        client.call(&["GET", key], Duration::ZERO)
    };
    thread::scope(|scope| {
        let first = scope.spawn(|| get(0, "slow"));
        eventually("the first call", || !member.commands().is_empty());
        assert_eq!(get(0, "quick"), Err(CallError::Shed));
        assert_eq!(caller.counts().shed, 1);
        assert_eq!(get(1, "quick"), Ok(bulk("green")));
        member.release_slow_replies();
        assert_eq!(first.join().unwrap(), Ok(bulk("green")));
    });
}

#[test]
fn a_request_id_that_only_one_member_knows_is_retried_there() {
    let mut increments = 0;
    let first = FakeMember::with_ids("a", move |_| {
        increments += 1;
        match increments {
            1 => None,
            2 => Some(error("BUSY it is under way")),
            _ => Some(Value::Number(1)),
        }
    });
    let other = FakeMember::new(|_| Some(Value::Number(2)));
    let caller = caller(&[&first, &other], policy(Deduplication::AtIssuer));
    assert_eq!(call(&caller, "INCR n", LONG), Ok(Value::Number(1)));
    assert_eq!(first.commands(), ["INCR n"; 3]);
    assert_eq!(other.commands(), [""; 0]);
}

#[test]
fn a_command_that_its_member_did_not_execute_gets_a_new_id_at_another() {
    let busy = error("BUSY too much is under way");
    let first = FakeMember::with_ids("a", move |_| Some(busy.clone()));
    let other = FakeMember::with_ids("b", |_| Some(Value::Number(1)));
    // Each attempt keeps asking for one second. The timers double, so that the last attempt ends
    // well before its timer. Otherwise the outcome would be unknown.
    let mut policy = policy_with_wait(Deduplication::AtIssuer, 1_000);
    policy.retry.wait_ms_max = 4_000;
    let caller = caller(&[&first, &other], policy);
    assert_eq!(call(&caller, "INCR n", LONG), Ok(Value::Number(1)));
    assert_eq!(other.received(), ["REQUESTID", "ONCE b0 INCR n"]);
}

#[test]
fn a_member_that_never_replies_is_left_for_another() {
    let silent = FakeMember::new(|_| {
        thread::sleep(LONG);
        None
    });
    let works = FakeMember::new(|_| Some(bulk("green")));
    let caller = caller(&[&silent, &works], policy(Deduplication::None));
    assert_eq!(call(&caller, "GET colour", LONG), Ok(bulk("green")));
}

#[test]
fn many_calls_of_many_clients_use_one_connection() {
    let member = FakeMember::with_ids("a", |_| Some(ok()));
    let caller = caller(&[&member], policy(Deduplication::AtAnyMember));
    for _ in 0..50 {
        assert_eq!(call(&caller, "SET colour green", LONG), Ok(ok()));
        assert_eq!(call(&caller, "GET colour", LONG), Ok(ok()));
    }
    assert_eq!(member.connections(), 1);
}

#[test]
fn a_connection_that_may_remember_reads_serves_one_client() {
    let member = FakeMember::new(|_| Some(ok()));
    let caller = caller(&[&member], policy(Deduplication::None));
    let mut clients = [0, 1].map(|_| caller.client(Tenant(0)));
    for _ in 0..20 {
        for client in &mut clients {
            assert_eq!(client.call(&["GET", "colour"], LONG), Ok(ok()));
            assert_eq!(client.call(&["SET", "colour", "green"], LONG), Ok(ok()));
        }
    }
    assert_eq!(member.connections(), 2);
}

#[test]
fn a_closed_idle_connection_does_not_make_an_outcome_unknown() {
    let member = FakeMember::new(|_| Some(ok()));
    let caller = caller(&[&member], policy(Deduplication::None));
    let mut client = caller.client(Tenant(0));
    for _ in 0..3 {
        assert_eq!(client.call(&["SET", "colour", "green"], LONG), Ok(ok()));
        member.close_connections();
    }
    assert_eq!(member.commands(), ["SET colour green"; 3]);
}

#[test]
fn a_late_reply_is_not_taken_for_that_of_the_next_command() {
    let member = FakeMember::new(|command| Some(bulk(command)));
    let caller = caller(&[&member], policy(Deduplication::None));
    let mut client = caller.client(Tenant(0));
    let slow = client.call(&["SET", "colour", "slow"], LONG);
    assert_eq!(slow, Err(CallError::Unknown));
    let mut remote = Remote::connect(member.address, Duration::from_millis(50)).unwrap();
    assert!(remote.ask(&["GET", "slow"]).is_err());
    // The attempt reads from its connection for four seconds, of which at least two have passed.
    thread::sleep(Duration::from_secs(3));
    member.release_slow_replies();
    // This gives both late replies time to arrive.
    thread::sleep(Duration::from_millis(500));
    assert_eq!(client.call(&["GET", "next"], LONG), Ok(bulk("GET next")));
    assert!(remote.ask(&["GET", "next"]).is_err());
}

/// A write to `register` is never sent twice, so no retry can hide a connection that was given up.
#[test]
fn a_client_that_is_suspended_and_resumed_gets_its_reply() {
    let member = FakeMember::new(|_| Some(ok()));
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("client.toml");
    let address = member.address;
    let entry = format!(r#"{{ id = 0, address = "127.0.0.1:1", clients = "{address}" }}"#);
    fs::write(&file, format!("cluster = 7\nmembers = [{entry}]")).unwrap();
    let mut client = quorate("client put colour slow --protocol register --timeout 60 --config");
    let client = client.arg(&file).stdout(Stdio::piped()).spawn().unwrap();
    eventually("the command", || !member.commands().is_empty());
    let mut shell = Command::new("sh");
    shell.args(["-c", "kill -STOP $0 && sleep 1 && kill -CONT $0"]);
    shell.arg(client.id().to_string());
    assert!(shell.status().unwrap().success());
    // The client must notice the interruption before the reply comes.
    thread::sleep(Duration::from_millis(200));
    member.release_slow_replies();
    let output = client.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn an_error_reply_is_an_error() {
    for (text, kind) in [
        ("ERR syntax error", ServerErrorKind::Invalid),
        ("REFUSED use raft", ServerErrorKind::Refused),
        ("NOPERM for operators", ServerErrorKind::Unauthorized),
        ("NOSCRIPT No matching script", ServerErrorKind::Other),
    ] {
        let member = FakeMember::with_ids("a", move |_| Some(error(text)));
        let caller = caller(&[&member], policy(Deduplication::AtAnyMember));
        for command in ["GET n", "INCR n"] {
            let text = text.into();
            let expected = CallError::Server(ServerError { kind, text });
            assert_eq!(call(&caller, command, LONG), Err(expected));
        }
        assert_eq!(member.commands(), ["GET n", "INCR n"]);
    }
}

#[test]
fn a_member_without_room_for_a_client_is_passed_over() {
    let full = FakeMember::new(|_| Some(error("ERR max number of clients reached")));
    let healthy = FakeMember::with_ids("a", |_| Some(Value::Number(1)));
    for command in ["GET n", "INCR n"] {
        let caller = caller(&[&full, &healthy], policy(Deduplication::AtAnyMember));
        assert_eq!(call(&caller, command, LONG), Ok(Value::Number(1)));
    }
    assert!(!full.received().is_empty());
}

#[test]
fn a_write_is_not_sent_if_it_gets_no_request_id() {
    let member = FakeMember::new(|_| Some(error("ERR unknown command")));
    let caller = caller(&[&member], policy(Deduplication::AtAnyMember));
    let reply = call(&caller, "INCR n", LONG);
    assert!(matches!(reply, Err(CallError::Server(_))), "{reply:?}");
    assert_eq!(member.received(), ["REQUESTID"]);
}

#[test]
fn unsupported_calls_are_refused_without_a_connection() {
    let member = FakeMember::new(|_| Some(ok()));
    let raft = caller(&[&member], policy(Deduplication::AtAnyMember));
    let mut client = raft.client(Tenant(0));
    for name in ["WATCH", "SELECT", "HELLO", "SESSION", "CONSISTENCY"] {
        let expected = CallError::from(Unsupported::ConnectionState { name: name.into() });
        let words = [name.to_lowercase(), "0".into()];
        assert_eq!(client.call(&words, LONG), Err(expected.clone()));
        assert_eq!(client.transaction(&[words], LONG), Err(expected));
    }
    let own_id = client.call(&["ONCE", "a0", "INCR", "n"], LONG);
    assert_eq!(own_id, Err(Unsupported::OwnRequestId.into()));
    for name in ["MULTI", "EXEC", "DISCARD"] {
        let expected = Unsupported::PartOfTransaction { name: name.into() };
        assert_eq!(client.call(&[name], LONG), Err(expected.into()));
    }
    assert_eq!(client.call(&[""; 0], LONG), Err(Unsupported::Empty.into()));
    let policy = Policy::of(profile(AGREED), LONG);
    let store = caller(&[&member], policy);
    let replies = store.client(Tenant(0)).transaction(&[["INCR", "n"]], LONG);
    assert_eq!(replies, Err(Unsupported::NoTransactions.into()));
    assert_eq!(member.connections(), 0);
}

/// A proxy passes everything to a real member, but closes the connection in place of the first
/// reply to `EXEC`.
#[test]
fn a_transaction_whose_reply_is_lost_takes_effect_once() {
    for (protocol, count) in [("raft", 1), ("pbft", 4)] {
        let members = Members::start(protocol, count, "");
        // The proxy has one connection to the member, so attempts must not overlap.
        eventually("a first write", || members.ask(0, "SET bob 0") == "OK");
        let mut remote = members.connect(0);
        let mut is_lost = false;
        let proxy = FakeMember::new(move |command| {
            let words: Vec<&str> = command.split(' ').collect();
            let reply = remote.ask(&words).unwrap();
            if !is_lost && matches!(reply, Value::Array(_)) {
                is_lost = true;
                return None;
            }
            Some(reply)
        });
        let timeout = Duration::from_secs(60);
        let deduplication = Policy::of(members.cluster.protocol, timeout).deduplication;
        let caller = caller(&[&proxy], policy(deduplication));
        let transfer = [["DECRBY", "alice", "5"], ["INCRBY", "bob", "5"]];
        let replies = caller.client(Tenant(0)).transaction(&transfer, timeout);
        let expected = vec![Ok(Value::Number(-5)), Ok(Value::Number(5))];
        assert_eq!(replies, Ok(expected), "{protocol}");
        assert!(caller.counts().retries > 0, "{protocol}");
        assert_eq!(members.ask(0, "GET bob"), "5", "{protocol}");
    }
}

#[test]
fn raft_takes_bytes_and_reports_the_errors_of_a_transaction() {
    let members = Members::start("raft", 1, "");
    let timeout = Duration::from_secs(60);
    let policy = Policy::of(members.cluster.protocol, timeout);
    let caller = ObservedCaller::start(&members.cluster, policy);
    let mut client = caller.client(Tenant(0));
    let key: &[u8] = b"\xff\0\r\n";
    let value: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    let set = [b"SET".as_slice(), key, value.as_slice()];
    assert_eq!(client.call(&set, timeout), Ok(ok()));
    let stored = client.call(&[b"GET".as_slice(), key], timeout).unwrap();
    assert_eq!(stored.bytes().as_deref(), Some(value.as_slice()));

    // A command that fails during the execution leaves the others in effect.
    let commands = [[b"INCR".as_slice(), key], [b"INCR".as_slice(), b"n"]];
    let replies = client.transaction(&commands, timeout).unwrap();
    assert!(matches!(replies[..], [Err(_), Ok(Value::Number(1))]));
    // A command that is rejected before it discards them all.
    let discarded = client.transaction(&[["INCR", "n"], ["NONSENSE", "n"]], timeout);
    let Err(CallError::Server(cause)) = discarded else {
        panic!("{discarded:?}");
    };
    assert!(cause.text.contains("'NONSENSE'"), "{cause}");
    assert_eq!(client.call(&["INCR", "n"], timeout), Ok(Value::Number(2)));
}
