//! Redis clients: commands, passwords, injected faults, and limits.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::thread;

use quorate_server::served::IssuedId;

use crate::members::{AGREED, Members, TIMEOUT, ask, quorate, request_id, run};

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
