//! The life of a member that runs inside the test's own process.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pollster::block_on;
use quorate_server::command::loopback::free_addresses;
use quorate_server::command::{Handle, HandleError, ServeError};
use quorate_server::settings::Settings;

use super::{Command, Numbers, cluster_of, execute, read, start};
use crate::members::{eventually, http};

fn with_admin_port(settings: &Settings) -> (Settings, SocketAddr) {
    let admin = free_addresses(1).unwrap()[0].1;
    let settings = Settings {
        admin: Some(admin.to_string()),
        ..settings.clone()
    };
    (settings, admin)
}

#[test]
fn shutdown_frees_the_ports_and_the_journal() {
    let (_directory, settings) = cluster_of(1);
    let (settings, admin) = with_admin_port(&settings[0]);
    let own = &settings.members.as_ref().unwrap()[0];
    let clients: SocketAddr = own.clients.as_ref().unwrap().parse().unwrap();
    let member = start::<Numbers>(&settings);
    let twice = Handle::<Numbers>::start("numbers", settings.clone());
    assert!(matches!(twice, Err(ServeError::Listen(..))), "{twice:?}");

    let silent = [clients, admin].map(|port| TcpStream::connect(port).unwrap());
    execute(&member, &Command::Put(1));
    assert!(http(admin, "GET /healthz").contains("200 OK"));

    member.shutdown().unwrap();
    let stopped = HandleError::Stopped("the member was shut down".into());
    assert_eq!(block_on(member.call(&Command::Count)), Err(stopped));
    for mut stream in silent {
        // Shorter than the time after which the admin port closes a silent connection anyway.
        let patience = Duration::from_secs(2);
        stream.set_read_timeout(Some(patience)).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    }
    // A child process of another test holds copies of our descriptors until its `exec`.
    eventually("free ports", || {
        UdpSocket::bind(&own.address).is_ok()
            && TcpListener::bind(clients).is_ok()
            && TcpListener::bind(admin).is_ok()
    });
    eventually("a restart with the value", || {
        let member = Handle::start("numbers", settings.clone());
        member.is_ok_and(|member| read(&member, &Command::Count) == 1)
    });
}

#[test]
fn a_call_needs_no_executor() {
    let (_directory, settings) = cluster_of(1);
    let member = start::<Numbers>(&settings[0]);
    execute(&member, &Command::Put(1));
    let mut call = pin!(member.call(&Command::Put(2)));
    let mut context = Context::from_waker(Waker::noop());
    eventually("an answer", || match call.as_mut().poll(&mut context) {
        Poll::Ready(answer) => {
            assert_eq!(answer, Ok(2));
            true
        }
        Poll::Pending => false,
    });
}

#[test]
fn a_reload_corrects_the_address_of_another_member() {
    let (_directory, right) = cluster_of(2);
    let nowhere = free_addresses(2).unwrap();
    // Either member can open the session, so neither may know the other's address.
    let misled = [0, 1].map(|id| {
        let mut settings = right[id].clone();
        settings.members.as_mut().unwrap()[1 - id].address = nowhere[id].0.to_string();
        settings
    });
    let (settings, admin) = with_admin_port(&misled[0]);
    let first = start::<Numbers>(&settings);
    let _second = start::<Numbers>(&misled[1]);
    assert!(http(admin, "GET /readyz").contains("503"));

    first.reload(right[0].clone());
    eventually("readiness", || {
        http(admin, "GET /readyz").contains("200 OK")
    });
    assert_eq!(execute(&first, &Command::Put(1)), 1);
}
