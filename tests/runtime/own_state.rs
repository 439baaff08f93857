//! A state machine of one's own behind a `Handle`, and members that come to differ.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use pollster::block_on;
use quorate_machine::{Data, state};
use quorate_protocols::consensus::raft::{Previous, StateMachine};
use quorate_server::command::local_cluster::LocalCluster;
use quorate_server::command::loopback::free_addresses;
use quorate_server::command::{Handle, HandleError};
use quorate_server::served;
use quorate_server::settings::Settings;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::members::{LONG_DEADLINE, Members, ask, eventually, quorate, run};

state! {
    enum Command { Put(u64), Count, Copies, PutAnything }
    enum NewCommand { Old(Command), Puts }
    #[derive(Default)] struct Counted { numbers: Numbers, puts: u64 }
}

/// A set that counts how often each thread has cloned it.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Numbers(BTreeSet<u64>);

thread_local!(static COPIES: Cell<u64> = const { Cell::new(0) });

impl Data for Numbers {}

impl Clone for Numbers {
    fn clone(&self) -> Self {
        COPIES.set(COPIES.get() + 1);
        Self(self.0.clone())
    }
}

impl StateMachine for Numbers {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, command: Command) -> u64 {
        static ANYTHING: AtomicU64 = AtomicU64::new(1 << 32);
        match command {
            Command::Put(number) => self.0.insert(number),
            // Each member stores another number, and all reply alike.
            Command::PutAnything => self.0.insert(ANYTHING.fetch_add(1, Ordering::Relaxed)),
            Command::Count | Command::Copies => false,
        };
        self.0.len() as u64
    }

    fn read(&self, command: &Command) -> Option<u64> {
        match command {
            Command::Count => Some(self.0.len() as u64),
            Command::Copies => Some(COPIES.get()),
            Command::Put(_) | Command::PutAnything => None,
        }
    }
}

impl From<Numbers> for Counted {
    fn from(numbers: Numbers) -> Self {
        Self { numbers, puts: 0 }
    }
}

impl TryFrom<NewCommand> for Command {
    type Error = ();

    fn try_from(command: NewCommand) -> Result<Self, ()> {
        match command {
            NewCommand::Old(command) => Ok(command),
            NewCommand::Puts => Err(()),
        }
    }
}

impl StateMachine for Counted {
    type Command = NewCommand;
    type Reply = u64;
    const VERSION: u32 = 2;
    const PREVIOUS: Option<Previous<Self>> = Some(Previous::of::<Numbers>());

    fn apply(&mut self, command: NewCommand) -> u64 {
        let NewCommand::Old(command) = command else {
            return self.puts;
        };
        self.puts += u64::from(matches!(command, Command::Put(_)));
        self.numbers.apply(command)
    }
}

/// The settings of three members, and their directory.
fn cluster() -> (TempDir, Vec<Settings>) {
    let directory = TempDir::new().unwrap();
    let profile = served::state::factory::<Numbers>("numbers").profile();
    let addresses = free_addresses(3).unwrap();
    let local = LocalCluster::create(Path::new(""), directory.path(), 7, profile, &addresses);
    let files = local.unwrap().settings.clone();
    let settings = files.iter().map(|file| Settings::read(file).unwrap());
    (directory, settings.collect())
}

fn start<S: StateMachine>(settings: &Settings) -> Handle<S> {
    Handle::start("numbers", settings.clone()).unwrap()
}

/// Executes a command exactly once.
fn execute<S: StateMachine>(handle: &Handle<S>, command: &S::Command) -> S::Reply {
    let mut id = None;
    let mut reply = None;
    eventually("a reply", || {
        id = id.or_else(|| block_on(handle.request_id()).ok());
        reply = id.and_then(|id| block_on(handle.call_once(id, command)).ok());
        reply.is_some()
    });
    reply.unwrap()
}

fn read(handle: &Handle<Numbers>, command: &Command) -> u64 {
    let mut reply = Err(HandleError::Unknown);
    eventually("a reply", || {
        reply = block_on(handle.call(command));
        reply.is_ok()
    });
    reply.unwrap()
}

#[test]
fn any_member_takes_calls_which_take_effect_once_and_copy_nothing() {
    let (_directory, settings) = cluster();
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    for (number, handle) in (1..=30).zip(handles.iter().cycle()) {
        assert_eq!(execute(handle, &Command::Put(number)), number);
        assert_eq!(read(handle, &Command::Count), number);
    }
    assert_eq!(read(&handles[0], &Command::Copies), 0);

    let id = block_on(handles[0].request_id()).unwrap();
    for (number, handle) in (40..).zip(&handles) {
        let repeated = || block_on(handle.call_once(id, &Command::Put(31)));
        eventually("the first reply", || repeated() == Ok(31));
        execute(handle, &Command::Put(number));
    }
    let other = block_on(handles[1].call_once(id, &Command::Put(32)));
    assert!(matches!(other, Err(HandleError::Refused(_))), "{other:?}");
    let status = block_on(handles[2].status());
    assert!(status.leader.is_some(), "{status:?}");
}

#[test]
fn an_upgrade_waits_for_all_members_and_converts_the_same_state_at_each() {
    let (_directory, settings) = cluster();
    let mut old: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    let mut new: Vec<Handle<Counted>> = Vec::new();
    for (number, settings) in (1..).zip(&settings) {
        if let Some(upgraded) = new.last() {
            let declined = block_on(upgraded.call(&NewCommand::Puts));
            assert!(matches!(declined, Err(HandleError::Declined(_))));
        }
        assert_eq!(execute(&old[0], &Command::Put(number)), number);
        old.remove(0).shutdown().unwrap();
        new.push(start(settings));
        let count = NewCommand::Old(Command::Count);
        assert_eq!(execute(new.last().unwrap(), &count), number);
    }
    assert_eq!(execute(&new[0], &NewCommand::Puts), 0);
    assert_eq!(execute(&new[1], &NewCommand::Old(Command::Put(9))), 4);
    assert_eq!(execute(&new[2], &NewCommand::Puts), 1);

    new.clear();
    let refusal = Handle::<Numbers>::start("numbers", settings[1].clone());
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains("start the new program"), "{refusal}");
}

#[test]
fn an_apply_that_is_not_deterministic_stops_all_members() {
    let (_directory, settings) = cluster();
    let handles: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    execute(&handles[0], &Command::PutAnything);
    for handle in &handles {
        eventually("the member's notice", || {
            let why = block_on(handle.status()).unreadiness;
            why.is_some_and(|why| why.contains("`apply` is not deterministic"))
        });
    }
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Whether the members' terms collide, so that Raft takes two histories for one, depends on their
/// elections. In any case they must not all stay ready with different data.
#[test]
fn members_whose_disks_were_put_back_are_noticed() {
    let mut members =
        Members::start("raft", 3, LONG_DEADLINE).with_settings("snapshot_entries = 20");
    let folder = members.settings[0].parent().unwrap().to_owned();
    let write = |members: &Members, prefix: &str, count: u32| {
        let mut remote = members.connect_patiently(members.leader());
        for number in 0..count {
            eventually("a write", || {
                ask(&mut remote, &format!("SET {prefix}{number} a")) == "OK"
            });
        }
    };
    write(&members, "shared", 5);
    (0..3).for_each(|id| members.kill(id));
    for id in 0..2 {
        copy(
            &folder.join(format!("n{id}")),
            &folder.join(format!("copy{id}")),
        );
    }
    members.serve_all("");
    write(&members, "lost", 100);
    eventually("a snapshot", || {
        members.info(2, "snapshot").parse::<u32>().unwrap() > 50
    });
    (0..3).for_each(|id| members.kill(id));
    for id in 0..2 {
        copy(
            &folder.join(format!("copy{id}")),
            &folder.join(format!("n{id}")),
        );
        members.serve(id, "");
    }
    // So few that the leader still has its log, and sends no snapshot that would erase the third's.
    write(&members, "new", 110);
    members.serve(2, "");
    eventually("the third member's notice", || {
        members.info(2, "ready").contains("Members that differ")
    });
    assert!(members.ask(2, "GET lost0").starts_with("UNANSWERED"));
    write(&members, "later", 1);

    // The writes that only the third has can be saved, although the others serve.
    eventually("its name", || members.info(0, "differing") == "{n2}");
    members.kill(2);
    let mut salvage = quorate("salvage rescued --config");
    let salvaged = run(salvage.arg(&members.settings[2]).current_dir(&folder));
    assert_eq!(salvaged.status, 0, "{}", salvaged.errors);
    let export = fs::read(folder.join("rescued")).unwrap();
    assert!(export.windows(6).any(|bytes| bytes == b"lost99"));
}
