//! This build reads what every release wrote: journals, exports, handshakes and messages.
//!
//! The files of each release are in `formats/RELEASE`, and never change. "Changing a format" in the
//! book says what to do when one of these tests fails.

mod samples;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use quorate_machine::{Durable, NodeId};
use quorate_runtime::Identity;
use quorate_runtime::journal::{FileName, Journal};
use quorate_runtime::net::{self, Received, SecretKey, Socket, Transport};
use quorate_server::member::notes::Note;
use quorate_server::served::{BuiltIn, Factory, FromSettings, Visitor};
use quorate_server::settings::{Cluster, Settings};

use crate::members::{Members, eventually, quorate, run};
use crate::operations::{operate, succeeds};
use samples::{Decoder, decoder};

/// Each release, with the [`seal`] of its files. Never change a line of a version that has been
/// released: its users have such files, whatever this list says.
const RELEASES: [(&str, u32); 1] = [("0.1", 0x9182_4e48)];

const ADVICE: &str = "see \"Changing a format\" in the book";

fn folder(release: &str) -> PathBuf {
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runtime/formats");
    formats.join(release)
}

/// The folders of a protocol in all releases that have it. The latest release must.
fn folders(name: &str) -> Vec<PathBuf> {
    let all = RELEASES.map(|(release, _)| folder(release).join(name));
    assert!(all[all.len() - 1].exists(), "{name} has no files: {ADVICE}");
    all.into_iter().filter(|it| it.exists()).collect()
}

/// The names and paths of the entries of a directory, in order.
fn entries(directory: &Path) -> BTreeMap<String, PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let named = entries.map(|it| (it.file_name().into_string().unwrap(), it.path()));
    named.collect()
}

/// A checksum of all files below `path`. Of samples it covers only the bytes, so that their
/// meanings can follow the renaming of a field.
fn seal(path: &Path) -> u32 {
    let content = if path.is_dir() {
        let line = |(name, path): (String, PathBuf)| format!("{name} {}\n", seal(&path));
        entries(path)
            .into_iter()
            .map(line)
            .collect::<String>()
            .into_bytes()
    } else if path.extension().is_some_and(|it| it == "txt") {
        let text = fs::read_to_string(path).unwrap();
        let lines = text.lines().map(|line| line.split_once(' ').unwrap().0);
        lines.collect::<Vec<_>>().join("\n").into_bytes()
    } else {
        fs::read(path).unwrap()
    };
    crc32fast::hash(&content)
}

/// The operations that need the machine of a protocol.
struct Formats {
    /// The names of the files of samples, each with the decoder of its type.
    decoders: [(&'static str, Decoder); 2],
    identity: fn(&Cluster, NodeId) -> Identity,
    /// Replaces the segments of a journal by a snapshot.
    compact: fn(&Path, &Identity),
}

struct FormatsOf;

impl Visitor for FormatsOf {
    type Output = Formats;

    fn visit<M: FromSettings>(self, _: Factory<M>) -> Formats {
        Formats {
            decoders: [
                ("messages.txt", decoder::<M::Message>),
                ("changes.txt", decoder::<<M::Durable as Durable>::Change>),
            ],
            identity: M::identity,
            compact: |data, identity| {
                let mut opened = Journal::open::<M::Durable>(data, identity).unwrap();
                opened.journal.compact(&opened.durable).unwrap();
            },
        }
    }
}

/// The folder, the name and the decoder of each file of samples.
fn sampled() -> Vec<(&'static str, &'static str, Decoder)> {
    let mut all = vec![
        (
            "transport",
            "reports.txt",
            decoder::<net::Report> as Decoder,
        ),
        ("transport", "notes.txt", decoder::<Note>),
    ];
    for protocol in BuiltIn::ALL {
        let decoders = protocol.visit(FormatsOf).decoders;
        all.extend(decoders.map(|(file, decode)| (protocol.name(), file, decode)));
    }
    all
}

fn secret(id: usize) -> SecretKey {
    SecretKey::from_seed(&[u8::try_from(id).unwrap() + 1; 32])
}

/// A new cluster, not yet started, whose keys are always the same: journals may hold signatures.
fn prepare(protocol: BuiltIn) -> Members {
    let count = match protocol {
        BuiltIn::Pbft | BuiltIn::Membership => 4,
        _ => 3,
    };
    let mut members = Members::prepare(protocol.name(), count, "");
    for (id, file) in members.settings.iter().enumerate() {
        let mut text = fs::read_to_string(file).unwrap();
        for (other, key) in members.cluster.public_keys.values().enumerate() {
            text = text.replace(&key.to_string(), &secret(other).public().to_string());
        }
        fs::write(file, text).unwrap();
        let digits = format!("{:02x}", id + 1).repeat(32);
        fs::write(
            file.with_extension("key"),
            format!("secret = \"{digits}\"\n"),
        )
        .unwrap();
    }
    let settings = Settings::read(&members.settings[0]).unwrap();
    members.cluster = settings.cluster(&BuiltIn::profiles()).unwrap();
    members
}

fn data(members: &Members, id: usize) -> PathBuf {
    let settings = Settings::read(&members.settings[id]).unwrap();
    settings.local_member(&members.cluster).unwrap().data
}

/// Repeats a command at each member in turn, until a reply has the expected text in it.
fn expect(members: &Members, command: &str, expected: &str) {
    let name = members.cluster.protocol.name;
    eventually(&format!("{name}: {command} -> {expected}"), || {
        let mut running = members.running().into_iter();
        running.any(|id| members.ask(id, command).contains(expected))
    });
}

fn put(members: &Members, key: &str, value: &str) {
    match members.cluster.protocol.name {
        "log" => eventually("an item", || {
            members
                .ask(1, &format!("RPUSH log {value}"))
                .parse::<u64>()
                .is_ok()
        }),
        _ => expect(members, &format!("SET {key} {value}"), "OK"),
    }
}

/// Checks that a cluster has the data that [`record`] wrote.
fn expect_data(members: &Members) {
    match members.cluster.protocol.name {
        "log" => expect(members, "LRANGE log 0 -1", "round\ngreen"),
        "membership" => expect(members, "INFO", "written:colour=green"),
        _ => {
            expect(members, "GET shape", "round");
            expect(members, "GET colour", "green");
        }
    }
    if members.cluster.protocol.has_keyspace() {
        expect(members, "PEXPIRETIME brief", "99999999999999");
    }
}

/// A socket that has at most one datagram, and keeps those that are sent.
#[derive(Default)]
struct Mailbox {
    received: Option<Vec<u8>>,
    sent: Vec<Vec<u8>>,
}

impl Socket for Mailbox {
    fn receive(&mut self, mut buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let datagram = self.received.take().ok_or(io::ErrorKind::WouldBlock)?;
        Ok((buffer.write(&datagram)?, ([10, 0, 0, 1], 7000).into()))
    }

    fn send(&mut self, datagram: &[u8], _: SocketAddr) -> io::Result<()> {
        self.sent.push(datagram.to_vec());
        Ok(())
    }
}

fn transport(protocol: BuiltIn, cluster: &Cluster, id: usize) -> Transport {
    let identity = (protocol.visit(FormatsOf).identity)(cluster, NodeId(id as u64));
    Transport::with_socket(
        Box::new(Mailbox::default()),
        &identity,
        cluster.members.clone(),
        0,
    )
    .with_keys(secret(id), cluster.public_keys.clone())
}

#[test]
fn the_files_of_each_release_are_unchanged() {
    for (release, expected) in RELEASES {
        let is_unchanged = seal(&folder(release)) == expected;
        assert!(is_unchanged, "restore the files of {release}: {ADVICE}");
    }
}

#[test]
fn every_message_and_change_keeps_its_meaning() {
    for (name, file, decode) in sampled() {
        let read = |folder: PathBuf| fs::read_to_string(folder.join(file)).unwrap();
        let files: Vec<String> = folders(name).into_iter().map(read).collect();
        if let Err(why) = samples::check(decode, &files) {
            panic!("{name}/{file}: {why}\n{ADVICE}");
        }
    }
}

#[test]
fn the_handshake_of_the_last_releases_is_answered() {
    for protocol in BuiltIn::ALL {
        let cluster = prepare(protocol).cluster.clone();
        // The latest folder may be that of this very version.
        for folder in folders(protocol.name()).iter().rev().take(2) {
            let mut transport = transport(protocol, &cluster, 0);
            transport.socket_mut::<Mailbox>().received =
                Some(fs::read(folder.join("handshake")).unwrap());
            let received = transport.receive::<()>().unwrap();
            let why = transport.first_drops();
            assert_eq!(received, Received::Part, "{}: {why:?}", folder.display());
            transport.flush();
            assert!(!transport.socket_mut::<Mailbox>().sent.is_empty());
        }
    }
}

#[test]
fn a_cluster_continues_from_the_journals_of_each_release() {
    for protocol in BuiltIn::ALL {
        for folder in folders(protocol.name()) {
            let mut members = prepare(protocol);
            for id in 0..members.settings.len() {
                let data = data(&members, id);
                // The directory may hold the permission for a first start.
                let _ = fs::remove_dir_all(&data);
                fs::create_dir_all(&data).unwrap();
                for (name, file) in entries(&folder.join(format!("n{id}"))) {
                    fs::copy(file, data.join(name)).unwrap();
                }
            }
            members.serve_all("");
            expect_data(&members);
            put(&members, "colour", "blue");
        }
    }
}

#[test]
fn the_exports_of_each_release_are_imported() {
    for protocol in BuiltIn::ALL.into_iter().filter(|it| has_export(*it)) {
        for folder in folders(protocol.name()) {
            let members = prepare(protocol).bootstrapped();
            succeeds(
                &members,
                &format!("import {}", folder.join("export").display()),
            );
            expect_data(&members);
        }
    }
}

/// A file of the `store` that took Redis commands. Another protocol now has its name.
fn of_old_store(name: &str) -> PathBuf {
    folder("removed").join("store").join(name)
}

#[test]
fn a_journal_of_the_old_store_is_refused_with_advice_and_left_as_it_is() {
    let members = Members::prepare("store", 3, "");
    let data = data(&members, 0);
    // The directory may hold the permission for a first start.
    let _ = fs::remove_dir_all(&data);
    fs::create_dir_all(&data).unwrap();
    for (name, file) in entries(&of_old_store("n0")) {
        fs::copy(file, data.join(name)).unwrap();
    }
    let refusal = run(quorate("serve --config").arg(&members.settings[0]));
    assert_eq!(refusal.status, 2, "{refusal:?}");
    for part in [
        "is of an earlier format",
        "quorate that wrote it",
        "`quorate export`",
    ] {
        assert!(refusal.errors.contains(part), "{refusal:?}");
    }
    fs::remove_file(data.join("lock")).unwrap();
    assert_eq!(seal(&data), seal(&of_old_store("n0")));
}

#[test]
fn a_member_of_the_old_store_is_refused() {
    let mut members = Members::prepare("store", 3, "");
    members.serve(0, "");
    let handshake = fs::read(of_old_store("handshake")).unwrap();
    let addresses = &members.cluster.members;
    let old_member = UdpSocket::bind(addresses[&NodeId(1)]).unwrap();
    eventually("a refusal", || {
        old_member
            .send_to(&handshake, addresses[&NodeId(0)])
            .unwrap();
        members.log(0).contains("another protocol")
    });
}

#[test]
fn an_export_of_the_old_store_is_refused_by_the_new_one_and_imported_by_raft() {
    let import = format!("import {}", of_old_store("export").display());
    let (status, output) = operate(&Members::start("store", 1, ""), &import);
    assert_eq!(status, 2, "{output}");
    assert!(output.contains("such as raft"), "{output}");

    let members = Members::start("raft", 1, "");
    succeeds(&members, &import);
    members.check_replies("n0: GET shape -> round\nn0: GET colour -> green");
}

fn has_export(protocol: BuiltIn) -> bool {
    !matches!(
        protocol,
        BuiltIn::Cache | BuiltIn::Log | BuiltIn::Membership
    )
}

/// Writes the folder of a new release, and never touches one that exists.
#[test]
#[ignore = "run once for each release that adds to a format"]
fn record_a_new_release() {
    let release = std::env::var("RELEASE").expect("name the release, as in RELEASE=0.2");
    let root = folder(&release);
    fs::create_dir(&root).expect("the files of a release are written only once");
    for (name, file, decode) in sampled() {
        fs::create_dir_all(root.join(name)).unwrap();
        fs::write(root.join(name).join(file), samples::write(decode)).unwrap();
    }
    for protocol in BuiltIn::ALL {
        record(protocol, &root.join(protocol.name()));
    }
    println!("add to RELEASES: ({release:?}, {:#010x})", seal(&root));
}

/// Runs a cluster, and keeps its journals. The key `shape` is in their snapshots, and the others
/// are in their segments.
fn record(protocol: BuiltIn, folder: &Path) {
    let Formats {
        identity, compact, ..
    } = protocol.visit(FormatsOf);
    let mut members = prepare(protocol).bootstrapped();
    let ids = members.running();
    put(&members, "shape", "round");
    for &id in &ids {
        members.kill(id);
        compact(
            &data(&members, id),
            &identity(&members.cluster, NodeId(id as u64)),
        );
    }
    members.serve_all("");
    if protocol.profile().has_keyspace() {
        expect(&members, "SET brief moment PXAT 99999999999999", "OK");
    }
    put(&members, "colour", "green");
    expect_data(&members);
    if has_export(protocol) {
        succeeds(
            &members,
            &format!("export {}", folder.join("export").display()),
        );
    }
    for id in ids {
        members.signal(id, "TERM");
        members.await_stop(id);
        let copy = folder.join(format!("n{id}"));
        fs::create_dir(&copy).unwrap();
        for (name, file) in entries(&data(&members, id)) {
            let mut bytes = fs::read(file).unwrap();
            if let Some(FileName::Segment(_)) = FileName::parse(&name) {
                // A segment needs only a few of the zeros that follow its records.
                let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
                bytes.truncate(end.next_multiple_of(8) + 64);
            }
            if name != "lock" {
                fs::write(copy.join(name), bytes).unwrap();
            }
        }
    }
    let mut opener = transport(protocol, &members.cluster, 1);
    opener.send(NodeId(0), &());
    opener.flush();
    fs::write(
        folder.join("handshake"),
        &opener.socket_mut::<Mailbox>().sent[0],
    )
    .unwrap();
}
