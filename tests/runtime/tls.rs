//! TLS at the clients' port, and changes of certificates and passwords while members run.
//!
//! The certificates are made by the program `openssl`, of version 3.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use quorate_machine::NodeId;
use quorate_protocols::clients::service::Tenant;
use quorate_server::caller::{Caller, Policy};
use quorate_server::command::loopback::{Host, free_addresses};
use quorate_server::ports::redis::remote::{Remote, RemoteError};
use quorate_server::served::BuiltIn;
use quorate_server::settings::credentials::Credentials;
use quorate_server::settings::{Cluster, Settings};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::members::{LONG_DEADLINE, Members, TIMEOUT, ask, eventually, http, run};
use crate::operations::{get, operate, put, run_guide, succeeds};

const SERVER: &str = "[tls]\nca = 'ca.crt'\ncertificate = 'member.crt'\nkey = 'member.pem'\n";
const MUTUAL: &str =
    "client_ca = 'clients.crt'\nclient_certificate = 'client.crt'\nclient_key = 'client.pem'\n";

fn file(members: &Members, name: &str) -> PathBuf {
    members.settings[0].with_file_name(name)
}

fn write_secret(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn openssl(members: &Members, name: &str, options: &str) {
    let arguments = format!(
        "req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc \
         -subj /CN={name} -keyout {name}.pem -out {name}.crt {options}"
    );
    let mut command = Command::new("openssl");
    command.args(arguments.split_whitespace());
    let finished = run(command.current_dir(members.settings[0].parent().unwrap()));
    assert_eq!(finished.status, 0, "{}", finished.errors);
}

/// Writes `NAME.crt` and `NAME.pem` of an authority.
fn authority(members: &Members, name: &str) {
    openssl(members, name, "-addext basicConstraints=critical,CA:TRUE");
}

/// Writes `NAME.crt` and `NAME.pem` for a host.
fn issue(members: &Members, name: &str, authority: &str, host: &str) {
    let options =
        format!("-CA {authority}.crt -CAkey {authority}.pem -addext subjectAltName=DNS:{host}");
    openssl(members, name, &options);
}

fn edit_settings(members: &Members, edit: impl Fn(String) -> String) {
    for path in &members.settings {
        fs::write(path, edit(fs::read_to_string(path).unwrap())).unwrap();
    }
}

/// The cluster as a client sees it whose settings are changed in this way.
fn cluster_with(members: &Members, change: impl FnOnce(&mut Settings)) -> Cluster {
    let mut settings = Settings::read(&members.settings[0]).unwrap();
    change(&mut settings);
    settings.cluster(&BuiltIn::profiles()).unwrap()
}

/// Connects to n0 as a client.
fn open(cluster: &Cluster) -> Result<Remote, RemoteError> {
    let credentials = Credentials::read(cluster).unwrap();
    Remote::open(cluster, &credentials, NodeId(0), TIMEOUT)
}

/// Prepares a cluster whose members serve clients at the name `localhost`, with this table `[tls]`.
fn prepare(protocol: &str, count: usize, options: &str, table: &str) -> Members {
    let mut members = Members::prepare(protocol, count, options);
    authority(&members, "ca");
    authority(&members, "clients");
    issue(&members, "member", "ca", "localhost");
    issue(&members, "client", "clients", "client");
    let bind = |at: std::net::SocketAddr| TcpListener::bind(("127.0.0.1", at.port()));
    let ports: Vec<_> = (0..count)
        .map(|_| Host::draw().unwrap().bind(bind).unwrap())
        .collect();
    edit_settings(&members, |mut text| {
        for (old, new) in members.addresses().iter().zip(&ports) {
            let new = format!(
                "clients = \"localhost:{}\"",
                new.local_addr().unwrap().port()
            );
            text = text.replace(&format!("clients = \"{old}\""), &new);
        }
        text + table
    });
    members.cluster = cluster_with(&members, |_| {});
    members
}

/// Sends SIGHUP to a member, and returns the line in which it logs the outcome.
fn reload(members: &mut Members, id: usize) -> String {
    let outcomes = |members: &Members| -> Vec<String> {
        let log = members.log(id);
        let lines = log.lines().filter(|line| line.contains("event=reload"));
        lines.map(String::from).collect()
    };
    let before = outcomes(members).len();
    members.signal(id, "HUP");
    eventually("a reload", || outcomes(members).len() > before);
    outcomes(members).swap_remove(before)
}

#[track_caller]
fn assert_contains(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "no `{part}` in: {text}");
}

#[test]
fn the_guide_to_certificates_and_passwords_works() {
    run_guide(&[
        include_str!("../../models/book/operations/README.md"),
        include_str!("../../models/book/operations/tls.md"),
    ]);
}

#[test]
fn commands_and_callers_use_tls_and_are_redirected_by_name() {
    let members = prepare("raft", 3, LONG_DEADLINE, &format!("{SERVER}{MUTUAL}")).bootstrapped();
    put(&members, "colour green");
    assert_eq!(get(&members, "colour"), "green");
    succeeds(&members, "status --timeout=60");
    succeeds(&members, "export all.jsonl");
    eventually("a redirection", || {
        let leader = members.leader();
        let port = members.addresses()[leader].port();
        let reply = members.ask((leader + 1) % 3, &format!("TRANSFER {leader}"));
        reply == format!("NOTLEADER n{leader} localhost:{port}")
    });
    let policy = Policy::of(members.cluster.protocol, TIMEOUT);
    let caller = Caller::start(&members.cluster, policy).unwrap();
    let mut client = caller.client(Tenant(0)).unwrap();
    eventually("a call", || {
        client.call(&["SET", "a", "b"], TIMEOUT).is_ok()
    });
}

#[test]
fn long_values_and_pipelines_cross_the_bounds_of_records() {
    let members = prepare("raft", 1, LONG_DEADLINE, SERVER).bootstrapped();
    let mut remote = members.connect_patiently(members.leader());
    // The requests end just before, at and just after the ends of buffers and records.
    let lengths = (4040..4080).chain(16_350..16_370).chain([2 << 20]);
    for length in lengths {
        let value: Vec<u8> = (0..=250).cycle().take(length).collect();
        let echoed = remote.ask(&[b"ECHO".as_slice(), &value]).unwrap();
        assert!(echoed.bytes().as_deref() == Some(&value[..]), "{length}");
    }
    // The replies exceed the buffers of the socket.
    let value = "v".repeat(10_000);
    remote.ask(&["SET", "key", &value]).unwrap();
    let gets = [["GET", "key"].as_slice(); 2000];
    let replies = remote.ask_all(&gets).unwrap();
    assert!(replies.iter().all(|it| it.bytes().unwrap().len() == 10_000));
}

/// With TLS 1.3, the end of the handshake, the commands and the end of input arrive in one read.
#[test]
fn commands_just_before_the_end_of_input_are_answered_in_both_versions() {
    let members = prepare("register", 1, "", SERVER).bootstrapped();
    for version in [&rustls::version::TLS13, &rustls::version::TLS12] {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(file(&members, "ca.crt"));
        roots.add(ca.unwrap()).unwrap();
        #[allow(deprecated, reason = "ring has no post-quantum key exchange")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let host = "localhost".try_into().unwrap();
        let mut tls = ClientConnection::new(Arc::new(config), host).unwrap();
        let mut socket = TcpStream::connect(members.addresses()[0]).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        while tls.is_handshaking() {
            tls.write_tls(&mut socket).unwrap();
            assert_ne!(tls.read_tls(&mut socket).unwrap(), 0);
            tls.process_new_packets().unwrap();
        }
        tls.writer().write_all(b"SET a b\r\nGET a\r\n").unwrap();
        tls.send_close_notify();
        // This fails unless the member ends its replies properly too.
        let mut replies = String::new();
        let mut stream = StreamOwned::new(tls, socket);
        stream.read_to_string(&mut replies).unwrap();
        assert_eq!(replies, "+OK\r\n$1\r\nb\r\n");
    }
}

#[test]
fn a_client_that_does_not_fit_the_port_is_told_why() {
    let members = prepare("register", 1, "", &format!("{SERVER}{MUTUAL}")).bootstrapped();
    let plain = ask(&mut members.connect_anonymously(0), "SET colour red");
    assert_contains(plain, "ERR this port requires TLS");
    eventually("a warning", || members.log(0).contains("event=tls_failed"));
    let refusal =
        |change: &dyn Fn(&mut Settings)| open(&cluster_with(&members, change)).unwrap_err();
    let with_certificate = |name: Option<&str>| {
        refusal(&|settings| {
            let files = settings.tls.as_mut().unwrap();
            files.client_certificate = name.map(|it| file(&members, &format!("{it}.crt")));
            files.client_key = name.map(|it| file(&members, &format!("{it}.pem")));
        })
    };
    assert_contains(with_certificate(None), "set `client_certificate`");
    assert_contains(with_certificate(Some("member")), "UnknownCA");
    let other_ca = Some(file(&members, "clients.crt"));
    let distrusted = refusal(&|it| it.tls.as_mut().unwrap().ca.clone_from(&other_ca));
    assert_contains(distrusted, "UnknownIssuer");
    let number = Some(members.addresses()[0].to_string());
    let misnamed = refusal(&|it| it.members.as_mut().unwrap()[0].clients.clone_from(&number));
    assert_contains(misnamed, "not valid for name");
    assert_eq!(members.ask(0, "GET colour"), "(nothing)");

    let without = Members::start("register", 1, "");
    let ca = file(&members, "ca.crt");
    let (status, output) = operate(
        &without,
        &format!("export x --timeout=0 --tls-ca={}", ca.display()),
    );
    assert_ne!(status, 0);
    assert_contains(output, "the port does not use TLS");
}

#[test]
fn stalled_handshakes_block_nobody_and_end() {
    let members = prepare("register", 1, "--connections-max=2", SERVER).bootstrapped();
    // There are more of them than slots. Some send nothing, and some the beginning of a record.
    let stall = |number: usize| {
        let mut stream = TcpStream::connect(members.addresses()[0]).unwrap();
        stream.set_read_timeout(Some(6 * TIMEOUT)).unwrap();
        let beginning = [22, 3, 1, 2, 0, 1];
        stream.write_all(&beginning[..number % 7]).unwrap();
        stream
    };
    let stalled: Vec<_> = (0..100).map(stall).collect();
    let mut client = open(&members.cluster).unwrap();
    assert_eq!(ask(&mut client, "SET a b"), "OK");
    for mut stream in stalled {
        let end = stream.read(&mut [0]).map_err(|error| error.kind());
        let is_closed = matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset));
        assert!(is_closed, "{end:?}");
    }
    assert_eq!(ask(&mut client, "GET a"), "b");
}

#[test]
fn certificates_and_authorities_are_reloaded() {
    let mut members = prepare("register", 1, "", &format!("{SERVER}{MUTUAL}")).bootstrapped();
    let cluster = members.cluster.clone();
    let old = Credentials::read(&cluster).unwrap();
    let mut earlier = open(&cluster).unwrap();
    authority(&members, "clients");
    issue(&members, "client", "clients", "client");
    assert!(open(&cluster).is_err());
    assert_contains(reload(&mut members, 0), "event=reloaded");
    open(&cluster).unwrap();
    assert!(Remote::open(&cluster, &old, NodeId(0), TIMEOUT).is_err());
    authority(&members, "ca");
    issue(&members, "member", "ca", "localhost");
    assert!(open(&cluster).is_err());
    assert_contains(reload(&mut members, 0), "event=reloaded");
    open(&cluster).unwrap();
    assert_eq!(ask(&mut earlier, "PING"), "PONG");
}

#[test]
fn a_bad_file_is_named_and_leaves_the_old_ones_in_use() {
    let mut members = prepare("register", 1, "", &format!("{SERVER}{MUTUAL}")).bootstrapped();
    let cluster = members.cluster.clone();
    let credentials = Credentials::read(&cluster.for_operators()).unwrap();
    let text = |name: &str| fs::read_to_string(file(&members, name)).unwrap();
    let for_member = "-CA ca.crt -CAkey ca.pem -key member.pem -addext subjectAltName=DNS:other";
    openssl(&members, "misnamed", for_member);
    let settings = text("n0.toml");
    let cases = [
        ("member.crt", text("member.crt")[..200].into(), "PEM format"),
        ("member.crt", text("misnamed.crt"), "clients would reject"),
        ("member.pem", text("client.pem"), "is not the key of"),
        ("member.pem", text("member.crt"), "give a private key"),
        ("clients.crt", String::new(), "clients.crt for TLS"),
        ("operators.password", String::new(), "has no password"),
        (
            "operators.password",
            "a\nb\nc".into(),
            "more than two lines",
        ),
        (
            "n0.toml",
            settings.replace("key = 'member.pem'", ""),
            "--tls-key",
        ),
        ("n0.toml", settings.replace(MUTUAL, ""), "restart"),
        (
            "n0.toml",
            settings.replace(MUTUAL, "").replace(SERVER, ""),
            "restart",
        ),
    ];
    for (name, bad, expected) in cases {
        let path = file(&members, name);
        let good = fs::read(&path).unwrap();
        fs::write(&path, bad).unwrap();
        let line = reload(&mut members, 0);
        assert_contains(&line, "the old passwords and certificates stay in use");
        assert_contains(&line, expected);
        Remote::open(&cluster, &credentials, NodeId(0), TIMEOUT).unwrap();
        if expected != "restart" {
            let (status, output) = operate(&members, "serve --check-config");
            assert_eq!(status, 2);
            assert_contains(output, expected);
        }
        fs::write(&path, good).unwrap();
    }
    // The other members may need this one, so it starts even with a certificate that is not valid.
    members.kill(0);
    fs::copy(file(&members, "misnamed.crt"), file(&members, "member.crt")).unwrap();
    members.serve(0, "");
    eventually("an error", || {
        members.log(0).contains("certificate_invalid")
    });
}

/// Gives n0 alone the files `own.crt` and `own.pem`, which name another host.
fn misname_n0(members: &Members) {
    issue(members, "own", "ca", "other");
    let text = fs::read_to_string(&members.settings[0]).unwrap();
    fs::write(&members.settings[0], text.replace("'member.", "'own.")).unwrap();
}

#[test]
fn a_member_with_an_invalid_certificate_is_counted_but_not_ready() {
    let mut members = prepare("raft", 3, "", SERVER);
    misname_n0(&members);
    let admin = free_addresses(1).unwrap()[0].1;
    members.serve(0, &format!("--admin={admin}"));
    members.serve(1, "");
    eventually("a quorum with n0", || members.info(1, "ready") == "yes");
    let response = http(admin, "GET /readyz");
    assert_contains(&response, " 503 ");
    assert_contains(&response, "clients would reject");
    issue(&members, "own", "ca", "localhost");
    assert_contains(reload(&mut members, 0), "event=reloaded");
    eventually("readiness", || {
        http(admin, "GET /readyz").contains("200 OK")
    });
}

#[test]
fn an_export_passes_over_a_member_with_an_invalid_certificate() {
    let mut members = prepare("register", 3, "", SERVER);
    misname_n0(&members);
    members.serve_all("");
    eventually("a write", || members.ask(1, "SET colour green") == "OK");
    succeeds(&members, "export all.jsonl");
    let export = fs::read_to_string(members.directory.path().join("all.jsonl"));
    assert_contains(export.unwrap(), "green");
}

#[test]
fn a_member_that_cannot_be_asked_is_not_taken_for_down() {
    let mut members = prepare("raft", 3, "", SERVER);
    members.serve(0, "");
    let all_refuse = |reason: &str| {
        for command in ["bootstrap", "restore copy", "salvage rescued"] {
            // On a busy machine n0 may answer too late, and then does count as down.
            eventually(&format!("{command}: {reason}"), || {
                let (status, why) = operate(&members, command);
                status == 2 && why.contains("n0 runs but cannot be asked") && why.contains(reason)
            });
        }
    };
    let password = file(&members, "operators.password");
    write_secret(&password, "wrong\n");
    all_refuse("WRONGPASS");
    authority(&members, "ca");
    all_refuse("no TLS with");
    fs::remove_file(&password).unwrap();
    all_refuse("operators.password");
    members.kill(0);
    succeeds(&members, "bootstrap");
}

#[test]
fn a_password_is_changed_without_refusing_a_client() {
    let mut members = Members::prepare("register", 1, "");
    edit_settings(&members, |text| format!("password = 'password'\n{text}"));
    let accepted = file(&members, "password");
    let sent = file(&members, "application");
    write_secret(&accepted, "old\n");
    write_secret(&sent, "old\n");
    members = members.bootstrapped();
    let cluster = cluster_with(&members, |it| it.password = Some(sent.clone()));
    let caller = Caller::start(&cluster, Policy::of(cluster.protocol, TIMEOUT)).unwrap();
    let mut client = caller.client(Tenant(0)).unwrap();
    let mut earlier = open(&cluster).unwrap();
    let admitted = |members: &Members| {
        ["old", "new", ""]
            .map(|it| members.connect_anonymously(0).ask(&["AUTH", it]).unwrap())
            .map(|reply| !matches!(reply, quorate_server::member::Value::Error(_)))
    };
    assert_eq!(admitted(&members), [true, false, false]);

    write_secret(&accepted, "old\nnew\n\n");
    assert_contains(reload(&mut members, 0), "event=reloaded");
    assert_eq!(admitted(&members), [true, true, false]);
    write_secret(&sent, "new\n");
    write_secret(&accepted, "new\n");
    assert_contains(reload(&mut members, 0), "event=reloaded");
    assert_eq!(admitted(&members), [false, true, false]);
    assert_eq!(ask(&mut earlier, "SET a b"), "OK");
    // The caller was started with the old password, and makes its first connection only now.
    eventually("a call", || client.call(&["GET", "a"], TIMEOUT).is_ok());
}

#[test]
fn a_member_is_not_ready_once_its_certificate_has_expired() {
    let mut members = prepare("register", 1, "", SERVER);
    // Before version 3.4, only `openssl ca` can choose the end to the second.
    let script = "set -e; : >index; echo 01 >serial
        printf '[ca]\\ndefault_ca=it\\n[it]\\ndatabase=index\\nserial=serial\\nnew_certs_dir=.\\n\
            default_md=sha256\\npolicy=any\\ncopy_extensions=copy\\n[any]\\nCN=optional\\n' >ca.cnf
        openssl req -new -config /dev/null -key member.pem -subj /CN=member -out member.csr \
            -addext subjectAltName=DNS:localhost
        openssl ca -batch -notext -config ca.cnf -cert ca.crt -keyfile ca.pem -in member.csr \
            -out member.crt -enddate $(date -u -d '+8 seconds' +%y%m%d%H%M%SZ)";
    let mut shell = Command::new("sh");
    let issued = run(shell.args(["-c", script]).current_dir(file(&members, ".")));
    assert_eq!(issued.status, 0, "{}", issued.errors);
    let admin = free_addresses(1).unwrap()[0].1;
    members.serve(0, &format!("--admin={admin}"));
    eventually("readiness", || http(admin, "GET /readyz").contains(" 200 "));
    eventually("the expiry", || {
        http(admin, "GET /readyz").contains("it has expired")
    });
}
