//! Redis clients: commands, scripts, passwords, injected faults, and limits.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::thread;

use quorate_server::ports::redis::remote::{Remote, display};
use quorate_server::served::IssuedId;

use crate::members::{
    AGREED, LONG_DEADLINE, Members, TIMEOUT, ask, eventually, quorate, request_id, run,
};

fn stream(members: &Members) -> TcpStream {
    let stream = TcpStream::connect(members.addresses()[0]).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

#[test]
fn commands_are_executed_or_refused_with_a_reason() {
    let members = Members::start("register", 3, "");
    members.check_replies(
        "n1: SET colour green -> OK
         n1: GET colour -> green
         n1: MGET colour -> green
         n1: MGET colour shape -> REFUSED only raft and pbft read several keys
         n1: get -> ERR wrong number of arguments for 'GET'
         n1: INCR colour -> REFUSED register has no increment:
         n1: SET colour red NX -> REFUSED register has no compare-and-swap:
         n1: LPUSH x y -> ERR unknown command 'LPUSH'
         n1: RPUSH x y -> REFUSED register has no log: that needs the protocol `log`
         n1: EXISTS colour -> 1
         n1: SET colour red EX -> ERR SET supports
         n1: SESSION zz -> ERR this cluster has no sessions
         n1: CHAOS CUT 1 -> ERR fault injection is disabled:
         n1: STRLEN colour -> 5
         n1: TYPE shape -> none
         n1: DEL colour shape -> ERR wrong number of arguments for 'DEL' with register
         n1: ECHO x -> x
         n1: CLIENT SETNAME x -> OK
         n1: SELECT 1 -> ERR the only database is number 0
         n1: HELLO 4 -> NOPROTO",
    );
    let reply = members.ask(0, &format!("SET key {}", "v".repeat(4000)));
    let expected = "REFUSED a key has at most 128 bytes";
    assert!(reply.starts_with(expected), "{reply}");
}

#[test]
fn without_a_quorum_reads_are_unanswered_and_writes_have_an_unknown_outcome() {
    let mut members = Members::start("register", 3, "");
    members.kill(1);
    members.kill(2);
    thread::scope(|scope| {
        let set = scope.spawn(|| members.ask(0, "SET key value"));
        let get = scope.spawn(|| members.ask(0, "MGET key"));
        // Other clients do not wait for them.
        assert_eq!(members.ask(0, "PING"), "PONG");
        assert!(!set.is_finished() && !get.is_finished());
        let set = set.join().unwrap();
        let get = get.join().unwrap();
        assert!(get.starts_with("UNANSWERED "), "{get}");
        assert!(set.starts_with("UNKNOWN outcome: "), "{set}");
    });
}

#[test]
fn a_client_without_the_password_is_refused() {
    let mut members = Members::prepare("register", 1, "");
    let file = members.directory.path().join("password");
    fs::write(&file, "open-sesame\n").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let without_password = members.settings[0].with_file_name("anonymous.toml");
    fs::copy(&members.settings[0], &without_password).unwrap();
    members.add_settings(0, &format!("password = '{}'", file.display()));
    members.serve(0, "");
    let mut client = members.connect_anonymously(0);
    for (command, expected) in [
        ("GET colour", "NOAUTH Authentication required."),
        ("CHAOS HEAL", "NOAUTH "),
        ("HELLO 3", "NOAUTH HELLO must be called"),
        ("AUTH open", "WRONGPASS "),
        ("HELLO 3 AUTH default no", "WRONGPASS "),
        ("INFO", "NOAUTH "),
        ("AUTH default open-sesame", "OK"),
        ("GET colour", "(nothing)"),
        ("MEMBERS REMOVE 0", "NOPERM "),
    ] {
        let reply = ask(&mut client, command);
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
    let hello = ask(
        &mut members.connect_anonymously(0),
        "HELLO 3 AUTH default open-sesame SETNAME me",
    );
    assert!(hello.contains("server quorate"), "{hello}");
    let mut anonymous = quorate("client --timeout=1 put colour green --config");
    assert_eq!(run(anonymous.arg(&without_password)).status, 2);
    let put = members.client("--timeout=60 put colour green");
    assert_eq!(put.status, 0);
    let silent = stream(&members).read(&mut [0]);
    assert_eq!(silent.unwrap(), 0, "the time to authenticate is limited");
    assert_eq!(ask(&mut client, "GET colour"), "green");
}

#[test]
fn a_client_without_the_password_gets_only_a_few_short_replies() {
    let mut members = Members::prepare("register", 1, "");
    let file = members.directory.path().join("password");
    fs::write(&file, "open-sesame\n").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    members.add_settings(0, &format!("password = '{}'", file.display()));
    members.serve(0, "");
    let mut client = stream(&members);
    // The member takes all of this in one read, so it closes the connection without a reset.
    client.write_all(&b"a \xff\n".repeat(200)).unwrap();
    let mut replies = String::new();
    client.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, "-NOAUTH Authentication required.\r\n".repeat(64));
}

#[test]
fn members_serve_with_lost_and_late_datagrams_and_a_wrong_clock() {
    let members = Members::start("database", 3, "--chaos");
    for id in 0..3 {
        assert_eq!(members.ask(id, "CHAOS LOSE 30"), "OK");
        assert_eq!(members.ask(id, "CHAOS DELAY 20"), "OK");
    }
    assert_eq!(members.ask(0, "CHAOS CLOCK 600"), "OK");
    for number in 0..10 {
        let set = format!("SET k{number} {number}");
        assert_eq!(members.ask(0, &set), "OK");
        assert_eq!(
            members.ask(1, &format!("GET k{number}")),
            number.to_string()
        );
    }
    members.check_replies(
        "n0: CHAOS LOSE 101 -> ERR give a percentage
         n0: CHAOS DELAY x -> ERR give milliseconds
         n0: CHAOS CUT 9 -> ERR give the numbers of members
         n0: CHAOS HEAL -> OK",
    );
}

#[test]
fn an_invalid_request_closes_only_its_own_connection() {
    let members = Members::start("register", 1, "");
    let mut client = members.connect(0);
    for bytes in [
        b"*1\r\n".repeat(5000).as_slice(),
        b"*1000000000\r\n",
        b"*1\r\n$1000000000\r\n",
        &[0xff; 70_000],
        b"*1\r\n$3\r\nGETxx",
    ] {
        let mut stream = stream(&members);
        // The member may close the connection before it has read everything.
        let _ = stream.write_all(bytes);
        let mut reply = Vec::new();
        let _ = stream.read_to_end(&mut reply);
        let reply = String::from_utf8_lossy(&reply);
        let is_expected = reply.is_empty() || reply.starts_with("-ERR Protocol error");
        assert!(is_expected, "{reply}");
    }
    assert_eq!(ask(&mut client, "SET a b"), "OK");
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let members = Members::start("register", 1, "");
    let mut stream = stream(&members);
    let mut requests = String::new();
    let mut expected = String::new();
    for number in 10..60 {
        requests += &format!("SET key {number}\r\nGET key\r\nECHO {number}\r\n");
        expected += &format!("+OK\r\n$2\r\n{number}\r\n$2\r\n{number}\r\n");
    }
    stream.write_all(requests.as_bytes()).unwrap();
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).unwrap();
    assert_eq!(String::from_utf8(replies).unwrap(), expected);
}

#[test]
fn the_body_of_an_http_request_is_not_executed() {
    let members = Members::start("register", 1, "");
    for head in ["POST / HTTP/1.1", "SET /key HTTP/1.0", "host: here"] {
        let mut stream = stream(&members);
        let request = format!("{head}\r\n\r\nSET /key value\r\nQUIT\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.ends_with("not HTTP\r\n"), "{reply}");
        assert_eq!(members.ask(0, "GET /key"), "(nothing)");
    }
    assert_eq!(members.ask(0, "SET version HTTP/1.1"), "OK");
}

#[test]
fn clients_execute_neither_commands_of_operators_nor_parts_of_transactions() {
    let members = Members::start(AGREED, 1, "--chaos");
    let mut client = members.connect_anonymously(members.leader());
    for (command, expected) in [
        ("members remove 0", "NOPERM MEMBERS is for operators"),
        ("TRANSFER 0", "NOPERM "),
        ("AUTH guess", "WRONGPASS "),
        ("CHAOS HEAL", "NOPERM "),
        ("MULTI", "ERR there are no transactions"),
        ("INCRBY balance -10", "ERR there are no transactions"),
        ("EXEC", "EXECABORT "),
        ("EXEC", "ERR EXEC without MULTI"),
        ("multi", "ERR "),
        ("SET balance 5", "ERR "),
        ("DISCARD", "OK"),
        ("INCR balance", "1"),
    ] {
        let reply = ask(&mut client, command);
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

#[test]
fn a_request_id_says_nothing_about_the_next() {
    let members = Members::start("raft", 1, "");
    let id = || {
        let id = request_id(&mut members.connect(0), "any");
        id.parse::<IssuedId>().unwrap().client
    };
    let first = id();
    let changed = (0..64).fold(0, |changed, _| changed | (id() ^ first));
    assert_eq!(changed, u64::MAX, "every bit varies");
}

/// The usual script that releases a lock, and its id as `sha1sum` prints it.
const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then \
    return redis.call('del', KEYS[1]) else return 0 end";
const RELEASE_ID: &str = "e9f69f2beb755be68b5e456ee2ce9aadfbc4ebf4";
/// Another spelling of that script, which has an id of its own.
const RESPELLED: &str = "if redis.call(\"GET\",KEYS[1])==ARGV[1] then \
    return redis.call(\"DEL\",KEYS[1]) else return 0 end";
const RESPELLED_ID: &str = "3c2cfd635e333cbc9f20f02833fe2ad4ad845778";

/// Sends commands in one write. Returns the replies as text.
fn pipelined(client: &mut Remote, commands: &[&[&str]]) -> Vec<String> {
    let replies = client.ask_all(commands).unwrap();
    replies.iter().map(display).collect()
}

#[test]
fn the_id_of_a_script_is_its_sha1() {
    let members = Members::start("raft", 1, LONG_DEADLINE);
    let mut client = members.connect_patiently(members.leader());
    let exists = format!("SCRIPT EXISTS {RELEASE_ID} {RESPELLED_ID}");
    assert_eq!(ask(&mut client, &exists), "0\n0");
    let loaded = pipelined(&mut client, &[&["SCRIPT", "LOAD", RELEASE]]);
    assert_eq!(loaded, [RELEASE_ID]);
    assert_eq!(ask(&mut client, &exists), "1\n0");

    let mut other = members.connect_patiently(0);
    for id in [RELEASE_ID, &RELEASE_ID.to_uppercase()] {
        assert_eq!(ask(&mut other, &format!("SCRIPT EXISTS {id}")), "1");
        assert_eq!(ask(&mut other, "SET lock mine"), "OK");
        assert_eq!(ask(&mut other, &format!("EVALSHA {id} 1 lock yours")), "0");
        assert_eq!(ask(&mut other, &format!("EVALSHA {id} 1 lock mine")), "1");
    }

    // ioredis sends a script's text only once on each connection, even within a transaction.
    let transaction: [&[&str]; 5] = [
        &["MULTI"],
        &["MSET", "a", "mine", "b", "mine"],
        &["EVAL", RESPELLED, "1", "a", "mine"],
        &["EVALSHA", RESPELLED_ID, "1", "b", "mine"],
        &["EXEC"],
    ];
    assert_eq!(pipelined(&mut client, &transaction)[4], "OK\n1\n1");

    // A script that is refused does not get an id. This one is the SHA-1 of `return 1`.
    let refusal = pipelined(&mut client, &[&["SCRIPT", "LOAD", "return 1"]]);
    assert!(refusal[0].starts_with("ERR there is no Lua"), "{refusal:?}");
    let exists = "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    assert_eq!(ask(&mut client, exists), "0");
}

#[test]
fn a_restarted_member_asks_for_a_script_again_unless_it_is_of_redis_py() {
    let mut members = Members::start("raft", 1, LONG_DEADLINE);
    let load: [&[&str]; 1] = [&["SCRIPT", "LOAD", RELEASE]];
    pipelined(&mut members.connect_patiently(members.leader()), &load);
    members.kill(0);
    members.serve(0, "");
    let mut client = members.connect_patiently(members.leader());
    assert_eq!(ask(&mut client, "MSET a mine b mine"), "OK");
    let release = format!("EVALSHA {RELEASE_ID} 1 a mine");
    let refusal = ask(&mut client, &release);
    assert!(refusal.starts_with("NOSCRIPT "), "{refusal}");
    pipelined(&mut client, &load);
    assert_eq!(ask(&mut client, &release), "1");
    let of_redis_py = "EVALSHA c3f8721cbb97f72bc19e972846bd7aaf91901658 1 b mine";
    assert_eq!(ask(&mut client, of_redis_py), "1");
}

/// `NOSCRIPT` or `EXECABORT` would tell the client that no attempt has run.
#[test]
fn a_repetition_at_a_member_without_the_script_gets_no_final_reply() {
    let members = Members::start("raft", 3, LONG_DEADLINE);
    members.leader();
    let [mut first, mut second] = [0, 1].map(|id| members.connect_patiently(id));
    let [setup_id, single_id, exec_id] = [(); 3].map(|()| request_id(&mut first, "any"));
    let setup: [&[&str]; 2] = [
        &["SCRIPT", "LOAD", RELEASE],
        &["ONCE", &setup_id, "MSET", "a", "mine", "b", "mine"],
    ];
    let single: [&[&str]; 1] = [&["ONCE", &single_id, "EVALSHA", RELEASE_ID, "1", "a", "mine"]];
    let transaction: [&[&str]; 3] = [
        &["MULTI"],
        &["EVALSHA", RELEASE_ID, "1", "b", "mine"],
        &["ONCE", &exec_id, "EXEC"],
    ];
    let attempt =
        |client: &mut Remote, commands: &[&[&str]]| pipelined(client, commands).pop().unwrap();
    let final_reply = |client: &mut Remote, commands: &[&[&str]]| {
        let mut reply = String::new();
        eventually("a final reply", || {
            reply = attempt(client, commands);
            !reply.starts_with("UNKNOWN")
        });
        reply
    };
    assert_eq!(final_reply(&mut first, &setup), "OK");
    for commands in [single.as_slice(), &transaction] {
        assert_eq!(final_reply(&mut first, commands), "1");
        let reply = attempt(&mut second, commands);
        assert!(reply.starts_with("UNKNOWN this attempt had no"), "{reply}");
    }
    pipelined(&mut second, &setup[..1]);
    for commands in [single.as_slice(), &transaction] {
        assert_eq!(final_reply(&mut second, commands), "1");
    }
}

#[test]
fn hello_and_info_state_a_version_of_redis_beside_our_own() {
    let members = Members::start("raft", 1, "");
    let ours = env!("CARGO_PKG_VERSION");
    for command in ["HELLO 2", "HELLO 3"] {
        let hello = members.ask(0, command).replace('\n', " ");
        assert!(hello.contains("server quorate version 7.0.0 "), "{hello}");
        assert!(
            hello.contains(&format!("quorate_version {ours}")),
            "{hello}"
        );
    }
    // Symfony with Predis finds the version only under this heading.
    let section = format!("\n# Server\r\nredis_version:7.0.0\r\nquorate_version:{ours}\r\n");
    for command in ["INFO", "INFO Server"] {
        let info = members.ask(0, command);
        assert!(info.contains(&section), "{info}");
    }
}

/// The book warns of this: a request id covers a transaction only if all of it is sent again.
#[test]
fn a_scan_may_begin_with_an_empty_cursor() {
    let members = Members::start("raft", 1, LONG_DEADLINE);
    eventually("a write", || members.ask(0, "SET colour green") == "OK");
    let replies = pipelined(&mut members.connect(0), &[&["SCAN", ""], &["SCAN", "0"]]);
    assert!(replies[0].contains("colour"), "{replies:?}");
    assert_eq!(replies[0], replies[1]);
}

#[test]
fn the_second_half_of_a_transaction_runs_twice_if_it_is_resent_alone() {
    let members = Members::start("raft", 1, LONG_DEADLINE);
    let mut client = members.connect_patiently(members.leader());
    let id = request_id(&mut client, "any");
    let transaction: [&[&str]; 4] = [
        &["MULTI"],
        &["INCR", "a"],
        &["INCR", "b"],
        &["ONCE", &id, "EXEC"],
    ];
    let send_anew = |commands: &[&[&str]]| pipelined(&mut members.connect_patiently(0), commands);
    for _ in 0..2 {
        assert_eq!(send_anew(&transaction)[3], "1\n1");
    }
    let replies = send_anew(&transaction[2..]);
    assert_eq!(replies, ["2", "ERR EXEC without MULTI"]);
    assert_eq!(ask(&mut client, "MGET a b"), "1\n2");
}
