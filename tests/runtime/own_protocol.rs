//! A user's protocol behaves the same on the bare adapter and under `serve`.
//!
//! Each test runs once for each [`Host`], with real processes. A member is this test program, which
//! then runs only [`member`].

use std::collections::BTreeMap;
use std::convert::identity;
use std::env;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::sync::Arc;
use std::thread;

use clap::{FromArgMatches as _, Subcommand as _};
use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, state};
use quorate_runtime::{Options, Security, start_protocol};
use quorate_server::command::local_cluster::{LocalCluster, Process};
use quorate_server::command::loopback::free_addresses;
use quorate_server::command::{MemberCommand, Registry};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::{Remote, display};
use quorate_server::served::own;
use quorate_server::settings::Settings;
use quorate_server::settings::profile::Profile;
use tempfile::TempDir;

use crate::members::{TIMEOUT, eventually};

const NAME: &str = "ledger";
/// The variable that tells a child process its host, its release and its settings file.
const MEMBER: &str = "QUORATE_TEST_MEMBER";

/// Declares one release of a ledger that sends each deposit to the other members.
macro_rules! release {
    ($module:ident, version $version:literal, $($types:tt)*) => {
        mod $module {
            use super::*;

            state! { pub(super) struct Ledger; $($types)* }

            impl Protocol for Ledger {
                type Call = Call;
                type Reply = u64;
                type Message = Message;
                type Timer = ();
                type Durable = Disk;
                type Volatile = ();
                const VERSION: u32 = $version;

                fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Call) {
                    match call {
                        Call::Balance => {}
                        Call::Set(cents) => {
                            node.durable.accounts.insert("ann".into(), cents);
                            node.broadcast(Message::Set(Amount { cents, ..<_>::default() }));
                        }
                        Call::SendSomeNone => node.broadcast(Message::Odd(Some(None))),
                        Call::StoreSomeNone => node.durable.odd = Some(None),
                        Call::Panic => panic!("as the test asked"),
                    }
                    node.reply(id, node.durable.accounts.get("ann").copied().unwrap_or(0));
                }

                fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
                    if let Message::Set(amount) = message {
                        node.durable.accounts.insert("ann".into(), amount.cents);
                    }
                }
            }
        }
    };
}

state! { enum Call { Set(u64), Balance, SendSomeNone, StoreSomeNone, Panic } }

type Odd = Option<Option<u8>>;

release! { first, version 1,
    #[derive(Default)] pub(super) struct Amount { cents: u64, note: String }
    pub(super) enum Message { Set(Amount), Odd(Odd) }
    #[derive(Default)] pub(super) struct Disk { accounts: BTreeMap<String, u64>, odd: Odd }
}

// A new message, a new field, another order, and a `Map` for what grows.
release! { second, version 2,
    #[derive(Default)] pub(super) struct Amount { note: String, cents: u64 }
    pub(super) enum Message { Charge(u32), Set(Amount), Odd(Odd) }
    #[derive(Default)]
    pub(super) struct Disk { #[serde(default)] fees: u64, odd: Odd, accounts: Map<String, u64> }
}

// Its types fit neither the messages nor the journals of the first release.
release! { misfit, version 1,
    #[derive(Default)] pub(super) struct Amount { cents: u64, currency: String }
    pub(super) enum Message { Set(Amount), Odd(Odd) }
    #[derive(Default)]
    pub(super) struct Disk { accounts: Map<String, u64>, odd: Odd, overdraft: u64 }
}

#[derive(Clone, Copy, Debug)]
enum Host {
    Adapter,
    Server,
}

const HOSTS: [Host; 2] = [Host::Adapter, Host::Server];

fn profile() -> Profile {
    own::protocol(NAME, 1..=2, first::Ledger, identity).profile()
}

/// The `main` of a child process. As a test, it does nothing.
#[test]
fn member() {
    let Ok(order) = env::var(MEMBER) else { return };
    let [host, release, settings] = order.splitn(3, ' ').collect::<Vec<_>>()[..] else {
        panic!("{order}");
    };
    match release {
        "first" => run(host, first::Ledger, settings),
        "second" => run(host, second::Ledger, settings),
        _ => run(host, misfit::Ledger, settings),
    }
    process::exit(1);
}

/// Runs a member until it stops by itself, or the test that has started it ends.
fn run<P: Protocol<Call = Call, Reply = u64>>(host: &str, protocol: P, settings: &str) {
    if host == "Server" {
        let words = [NAME, "serve", "--until-input-ends", "--config", settings];
        let parser = MemberCommand::augment_subcommands(clap::Command::new(NAME));
        let command = MemberCommand::from_arg_matches(&parser.get_matches_from(words));
        let factory = own::protocol(NAME, 1..=2, protocol, identity);
        command.unwrap().run(&Registry::of(factory));
        return;
    }
    thread::spawn(|| {
        let _ = io::stdin().read(&mut [0]);
        process::exit(0);
    });
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let (options, clients) = options_of(settings.as_ref());
    let node = match start_protocol(NAME, protocol, options) {
        Ok(node) => Arc::new(node),
        Err(error) => return eprintln!("{error}"),
    };
    let called = Arc::clone(&node);
    thread::spawn(move || {
        for mut client in TcpListener::bind(clients).unwrap().incoming().flatten() {
            let text = io::read_to_string(&client).unwrap();
            if let Ok(reply) = called.call(own::parse(&text).unwrap()) {
                let _ = write!(client, "{reply}");
            }
        }
    });
    pollster::block_on(node.stopped());
}

/// The options that mean the same as a server's settings, and the address for clients.
fn options_of(settings: &Path) -> (Options, SocketAddr) {
    let settings = Settings::read(settings).unwrap();
    let cluster = settings.cluster(&[profile()]).unwrap();
    let local = settings.local_member(&cluster).unwrap();
    let security = Security::Keys {
        secret: local.secret(&cluster).unwrap(),
        public: cluster.public_keys.clone(),
    };
    let addresses = cluster.members.values().copied();
    let mut options = Options::new(local.node, addresses, &local.data, security);
    options.cluster = cluster.id;
    if journal(&local.data).is_empty() {
        options = options.bootstrap();
    }
    (options, local.clients.unwrap())
}

/// The names and the contents of the files of a journal.
fn journal(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let names = quorate_runtime::journal::names(data).unwrap_or_default();
    names
        .iter()
        .map(|name| data.join(name.to_string()))
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

/// The settings and the keys of a cluster.
struct Cluster {
    settings: Vec<PathBuf>,
    directory: TempDir,
}

/// A running member, which is killed when this is dropped.
struct Member {
    host: Host,
    process: Process,
    clients: SocketAddr,
    data: PathBuf,
    log: PathBuf,
}

impl Cluster {
    fn of(count: usize) -> Self {
        let directory = TempDir::new().unwrap();
        let addresses = free_addresses(count).unwrap();
        let local = LocalCluster::create(Path::new(""), directory.path(), 7, profile(), &addresses);
        let settings = local.unwrap().settings.clone();
        Self {
            settings,
            directory,
        }
    }

    fn start(&self, id: usize, host: Host, release: &str) -> Member {
        let settings = &self.settings[id];
        let log = self.directory.path().join(format!("{id}.log"));
        let child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "own_protocol::member", "--nocapture"])
            .env(MEMBER, format!("{host:?} {release} {}", settings.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn();
        let (options, clients) = options_of(settings);
        Member {
            host,
            process: Process(child.unwrap()),
            clients,
            data: options.data,
            log,
        }
    }
}

impl Member {
    /// The reply to one attempt, if there is one.
    fn try_call(&self, call: &str) -> Option<u64> {
        let reply = match self.host {
            Host::Adapter => {
                let mut stream = TcpStream::connect(self.clients).ok()?;
                stream.write_all(call.as_bytes()).ok()?;
                stream.shutdown(Shutdown::Write).ok()?;
                io::read_to_string(stream).ok()?
            }
            Host::Server => {
                let mut remote = Remote::connect(self.clients, TIMEOUT).ok()?;
                let reply: Value = remote.ask(&["CALL", call]).ok()?;
                display(&reply)
            }
        };
        reply.parse().ok()
    }

    /// Makes a call that may be repeated.
    fn call(&self, call: &str) -> u64 {
        let mut reply = None;
        eventually(&format!("{call} on {:?}", self.host), || {
            reply = self.try_call(call);
            reply.is_some()
        });
        reply.unwrap()
    }

    /// Waits for a text in the log, and calls `meanwhile` again and again.
    fn await_log(&self, text: &str, meanwhile: impl Fn()) {
        eventually(&format!("`{text}` in the log of {:?}", self.host), || {
            meanwhile();
            fs::read_to_string(&self.log).unwrap().contains(text)
        });
    }

    /// Waits until the member has ended by itself, and requires a text in its log.
    fn assert_stops(mut self, text: &str) {
        eventually("the member's end", || {
            self.process.0.try_wait().unwrap().is_some()
        });
        let log = fs::read_to_string(&self.log).unwrap();
        assert!(log.contains(text), "{:?}: {log}", self.host);
    }
}

/// Sets the balance at one member until the other has it too.
fn assert_talks(from: &Member, to: &Member, cents: u64) {
    eventually("a message's arrival", || {
        from.call(&format!("Set {cents}"));
        to.call("Balance") == cents
    });
}

#[test]
fn a_second_release_keeps_the_data_and_does_not_talk_to_the_first() {
    for host in HOSTS {
        let cluster = Cluster::of(2);
        let [n0, n1] = [0, 1].map(|id| cluster.start(id, host, "first"));
        assert_talks(&n0, &n1, 70);

        drop(n1);
        let n1 = cluster.start(1, host, "second");
        assert_eq!(n1.call("Balance"), 70);
        n1.await_log("another version", || _ = n0.call("Set 5"));
        assert_eq!(n1.call("Balance"), 70);

        drop(n0);
        let n0 = cluster.start(0, host, "second");
        assert_talks(&n0, &n1, 80);
        drop(n1);
        assert_eq!(cluster.start(1, host, "second").call("Balance"), 80);
    }
}

#[test]
fn a_release_that_does_not_fit_the_journal_names_the_field_and_changes_nothing() {
    for host in HOSTS {
        let cluster = Cluster::of(1);
        let first = cluster.start(0, host, "first");
        first.call("Set 70");
        let data = first.data.clone();
        drop(first);
        let before = journal(&data);

        let misfit = cluster.start(0, host, "misfit");
        misfit.assert_stops("missing field `overdraft`");
        assert!(journal(&data) == before);
        assert_eq!(cluster.start(0, host, "first").call("Balance"), 70);
    }
}

#[test]
fn a_message_that_does_not_fit_is_dropped_and_its_field_is_named() {
    for host in HOSTS {
        let cluster = Cluster::of(2);
        let n0 = cluster.start(0, host, "first");
        let n1 = cluster.start(1, host, "misfit");
        n1.await_log("missing field `currency`", || _ = n0.call("Set 70"));
        assert_eq!(n1.call("Balance"), 0);
    }
}

#[test]
fn a_step_that_cannot_be_encoded_or_panics_stops_the_member_and_loses_nothing() {
    for host in HOSTS {
        let cluster = Cluster::of(2);
        cluster.start(0, host, "first").call("Set 70");
        for (call, reason) in [
            ("SendSomeNone", "Message` is decoded as another value"),
            ("StoreSomeNone", "is decoded as another value"),
            ("Panic", "panicked (as the test asked)"),
        ] {
            let member = cluster.start(0, host, "first");
            assert_eq!(member.call("Balance"), 70);
            assert_eq!(member.try_call(call), None);
            member.assert_stops(reason);
        }
    }
}

#[test]
fn a_member_that_does_not_answer_is_named() {
    let clusters = HOSTS.map(|_| Cluster::of(2));
    let members = [0, 1].map(|at| clusters[at].start(0, HOSTS[at], "first"));
    for (cluster, n0) in clusters.iter().zip(members) {
        n0.await_log("n1 does not answer", || {});
        let _n1 = cluster.start(1, n0.host, "first");
        n0.await_log("n1 answers again", || {});
    }
}

#[test]
fn the_two_hosts_form_one_cluster_and_take_over_each_others_journals() {
    let cluster = Cluster::of(2);
    let n0 = cluster.start(0, Host::Adapter, "first");
    let n1 = cluster.start(1, Host::Server, "first");
    assert_talks(&n0, &n1, 70);
    drop([n0, n1]);

    let n0 = cluster.start(0, Host::Server, "first");
    let n1 = cluster.start(1, Host::Adapter, "first");
    assert_eq!([n0.call("Balance"), n1.call("Balance")], [70, 70]);
    assert_talks(&n0, &n1, 80);
}
