//! Members that run inside the test's own process.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_protocols::values::transaction::Batch;
use quorate_server::command::loopback::free_addresses;
use quorate_server::command::{
    CallError, FaultInjection, Registry, ServeError, ServeOptions, Start, start,
};
use quorate_server::ports::redis::remote::Remote;
use quorate_server::served::{Answer, Command};
use quorate_server::settings::{Member, Settings};

use crate::members::{ask, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a member of a register, whose members have these UDP and client addresses.
fn settings(id: u64, addresses: &[(SocketAddr, SocketAddr)], directory: &Path) -> Settings {
    let members = (0..).zip(addresses).map(|(id, (address, clients))| Member {
        id,
        address: address.to_string(),
        clients: Some(clients.to_string()),
    });
    Settings {
        cluster: Some(7),
        protocol: Some("register".into()),
        id: Some(id),
        members: Some(members.collect()),
        data: Some(directory.join(format!("n{id}"))),
        insecure: Some(true),
        ..Settings::default()
    }
}

fn options(start: Start) -> ServeOptions {
    ServeOptions {
        start,
        fault_injection: FaultInjection::Refused,
        record: None,
    }
}

fn set(value: &str) -> Command {
    Command::Set {
        key: "key".into(),
        value: value.into(),
    }
}

fn get() -> Command {
    Command::Get { key: "key".into() }
}

#[test]
fn shutdown_frees_the_ports_and_the_journal() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free_addresses(2).unwrap();
    let (address, clients) = addresses[0];
    let admin = addresses[1].1;
    let settings = Settings {
        admin: Some(admin.to_string()),
        ..settings(0, &addresses[..1], directory.path())
    };
    let member = start(
        Registry::built_in(),
        settings.clone(),
        options(Start::Bootstrap),
    )
    .unwrap();
    let twice = start(
        Registry::built_in(),
        settings.clone(),
        options(Start::Recover),
    );
    assert!(matches!(twice, Err(ServeError::Listen(..))), "{twice:?}");

    let silent = [clients, admin].map(|port| TcpStream::connect(port).unwrap());
    let client = member.client();
    assert_eq!(client.call(set("red")), Ok(Answer::Done));
    let mut remote = Remote::connect(clients, TIMEOUT).unwrap();
    assert_eq!(ask(&mut remote, "GET key"), "red");
    assert!(http(admin, "GET /healthz").contains("200 OK"));

    member.shutdown().unwrap();
    assert_eq!(client.call(get()), Err(CallError::Stopped));
    for mut stream in silent {
        // Shorter than the time after which the admin port closes a silent connection anyway.
        let patience = Duration::from_secs(2);
        stream.set_read_timeout(Some(patience)).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    }
    // A child process of another test holds copies of our descriptors until its `exec`.
    eventually("free ports", || {
        UdpSocket::bind(address).is_ok()
            && TcpListener::bind(clients).is_ok()
            && TcpListener::bind(admin).is_ok()
    });
    eventually("a restart with the value", || {
        start(
            Registry::built_in(),
            settings.clone(),
            options(Start::Recover),
        )
        .is_ok_and(|member| member.call(get()) == Ok(Answer::Value(Some("red".into()))))
    });
}

#[test]
fn an_asynchronous_call_needs_no_tokio_runtime() {
    let directory = tempfile::tempdir().unwrap();
    let settings = settings(0, &free_addresses(1).unwrap(), directory.path());
    let member = start(Registry::built_in(), settings, options(Start::Bootstrap)).unwrap();
    let client = member.client();
    let mut call = pin!(client.call_async(set("green")));
    let mut context = Context::from_waker(Waker::noop());
    eventually("an answer", || match call.as_mut().poll(&mut context) {
        Poll::Ready(answer) => {
            assert_eq!(answer, Ok(Answer::Done));
            true
        }
        Poll::Pending => false,
    });
    assert_eq!(member.call(get()), Ok(Answer::Value(Some("green".into()))));
}

#[test]
fn a_member_that_doubts_its_clock_is_busy_and_not_excluded() {
    let directory = tempfile::tempdir().unwrap();
    let settings = Settings {
        protocol: Some("raft".into()),
        ..settings(0, &free_addresses(3).unwrap(), directory.path())
    };
    // The other two members never start, so this one cannot compare its clock with theirs.
    let member = start(Registry::built_in(), settings, options(Start::Bootstrap)).unwrap();
    let batch = Batch {
        now: 0,
        is_time_trusted: true,
        is_logged: true,
        transactions: Arc::new([Arc::from([])]),
    };
    assert_eq!(member.call(Command::Batch(batch)), Ok(Answer::Busy));
}

#[test]
fn a_reload_corrects_the_address_of_another_member() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free_addresses(4).unwrap();
    let right = [addresses[0], addresses[1]];
    let wrong = [addresses[0], addresses[2]];
    let admin = addresses[3].1;
    let misled = Settings {
        admin: Some(admin.to_string()),
        ..settings(0, &wrong, directory.path())
    };
    let first = start(Registry::built_in(), misled, options(Start::Bootstrap)).unwrap();
    // Either member can open the session, so neither may know the other's address.
    let second = settings(1, &[addresses[3], addresses[1]], directory.path());
    let _second = start(Registry::built_in(), second, options(Start::Bootstrap)).unwrap();
    assert!(http(admin, "GET /readyz").contains("503"));

    first.reload(settings(0, &right, directory.path()));
    eventually("readiness", || {
        http(admin, "GET /readyz").contains("200 OK")
    });
    assert_eq!(first.call(set("blue")), Ok(Answer::Done));
}
