//! A state machine of one's own behind a `Handle`, and members that come to differ.

mod failures;
mod in_process;
mod releases;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use pollster::block_on;
use quorate_machine::{Data, state};
use quorate_protocols::consensus::raft::{Previous, StateMachine};
use quorate_server::command::local_cluster::LocalCluster;
use quorate_server::command::loopback::free_addresses;
use quorate_server::command::{Handle, HandleError};
use quorate_server::served::{self, IssuedId};
use quorate_server::settings::Settings;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::members::{LONG_DEADLINE, Members, ask, eventually, quorate, run};
use failures::Note;

state! {
    enum Command {
        Put(u64), Count, Copies, PutAnything,
        Keep(Note), Has(Note),
        Forgetful { #[serde(skip)] skipped: u64 },
        Hide(u64), Hidden,
        PanicInRead, PanicInApply,
    }
    enum NewCommand { Old(Command), Puts }
    #[derive(Default)] struct Counted { numbers: Numbers, puts: u64 }
}

/// Sets of numbers and of notes, which count how often each thread has cloned them.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Numbers {
    set: BTreeSet<u64>,
    notes: BTreeSet<Note>,
    /// A mistake, unless it is 0: no snapshot has this field.
    #[serde(skip)]
    hidden: u64,
}

/// Stands for a program in which `PanicInApply` no longer panics.
static IS_CORRECTED: AtomicBool = AtomicBool::new(false);

thread_local!(static COPIES: Cell<u64> = const { Cell::new(0) });

impl Data for Numbers {}

impl Clone for Numbers {
    fn clone(&self) -> Self {
        COPIES.set(COPIES.get() + 1);
        Self {
            set: self.set.clone(),
            notes: self.notes.clone(),
            hidden: self.hidden,
        }
    }
}

impl StateMachine for Numbers {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, command: Command) -> u64 {
        static ANYTHING: AtomicU64 = AtomicU64::new(1 << 32);
        match command {
            Command::Put(number) => drop(self.set.insert(number)),
            // Each member stores another number, and all reply alike.
            Command::PutAnything => self.set.extend([ANYTHING.fetch_add(1, Ordering::Relaxed)]),
            Command::Keep(note) => drop(self.notes.insert(note)),
            Command::Has(note) => return self.notes.contains(&note).into(),
            Command::Hide(number) => self.hidden = number,
            Command::PanicInApply => assert!(IS_CORRECTED.load(Ordering::Relaxed), "in apply"),
            Command::Count
            | Command::Copies
            | Command::Hidden
            | Command::Forgetful { .. }
            | Command::PanicInRead => {}
        }
        self.set.len() as u64
    }

    fn read(&self, command: &Command) -> Option<u64> {
        assert!(*command != Command::PanicInRead, "in read");
        let reads = [
            (Command::Count, self.set.len() as u64),
            (Command::Copies, COPIES.get()),
            (Command::Hidden, self.hidden),
        ];
        let (_, reply) = reads.into_iter().find(|(read, _)| read == command)?;
        Some(reply)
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
    cluster_of(3)
}

fn cluster_of(count: usize) -> (TempDir, Vec<Settings>) {
    let directory = TempDir::new().unwrap();
    let profile = served::state::factory::<Numbers>("numbers").profile();
    let addresses = free_addresses(count).unwrap();
    let local = LocalCluster::create(Path::new(""), directory.path(), 7, profile, &addresses);
    let files = local.unwrap().settings.clone();
    let settings = files.iter().map(|file| Settings::read(file).unwrap());
    (directory, settings.collect())
}

fn start<S: StateMachine>(settings: &Settings) -> Handle<S> {
    Handle::start("numbers", settings.clone()).unwrap()
}

fn request_id<S: StateMachine>(handle: &Handle<S>) -> IssuedId {
    let mut id = None;
    eventually("a request id", || {
        id = block_on(handle.request_id()).ok();
        id.is_some()
    });
    id.unwrap()
}

/// Executes a command exactly once.
fn execute<S: StateMachine>(handle: &Handle<S>, command: &S::Command) -> S::Reply {
    let id = request_id(handle);
    let mut reply = None;
    eventually("a reply", || {
        reply = block_on(handle.call_once(id, command)).ok();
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

    let id = request_id(&handles[0]);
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
    let first_id = request_id(&old[0]);
    eventually("the first reply", || {
        block_on(old[0].call_once(first_id, &Command::Put(1))) == Ok(1)
    });
    // The new program encodes this command in other bytes than the old one did.
    let assert_repeats = |member: &Handle<Counted>| {
        let retry = NewCommand::Old(Command::Put(1));
        eventually("the first reply again", || {
            let reply = block_on(member.call_once(first_id, &retry));
            assert!(!matches!(reply, Err(HandleError::Refused(_))), "{reply:?}");
            reply == Ok(1)
        });
    };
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
        assert_repeats(new.last().unwrap());
    }
    assert_eq!(execute(&new[0], &NewCommand::Puts), 0);
    assert_eq!(execute(&new[1], &NewCommand::Old(Command::Put(9))), 4);
    assert_repeats(&new[1]);
    let other = NewCommand::Old(Command::Put(2));
    eventually("the refusal of another command", || {
        let reply = block_on(new[0].call_once(first_id, &other));
        matches!(reply, Err(HandleError::Refused(_)))
    });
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
            let readiness = block_on(handle.status()).readiness;
            let why = readiness.obstacle();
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

/// Writes `lost` keys, and then puts the disks of n0 and n1 back to before those. The two elect a
/// leader `elections` times and take writes, while n2 is down. Then n2 returns, and must notice.
fn put_two_disks_back(settings: &str, lost: u32, elections: usize) {
    let mut members = Members::start("raft", 3, LONG_DEADLINE).with_settings(settings);
    let folder = members.settings[0].parent().unwrap().to_owned();
    let disk = |id| folder.join(format!("n{id}"));
    let backup = |id| folder.join(format!("copy{id}"));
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
    (0..2).for_each(|id| copy(&disk(id), &backup(id)));
    members.serve_all("");
    eventually("the third member", || members.info(2, "ready") == "yes");
    write(&members, "lost", lost);
    eventually("all writes at the third member", || {
        members.info(2, "keys") == (5 + lost).to_string()
    });
    if lost == 1 {
        // No later entry carries the commit index to the journal, so the pause has to.
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
    members.kill(2);
    for election in 0..elections {
        for id in 0..2 {
            members.kill(id);
            if election == 0 {
                copy(&backup(id), &disk(id));
            }
        }
        (0..2).for_each(|id| drop(members.serve(id, "")));
        members.leader();
    }
    // So few that the leader still has its log, and sends no snapshot that would erase the third's.
    write(&members, "new", lost + 10);
    members.serve(2, "");
    eventually("the third member's notice", || {
        members.info(2, "ready").contains("Members that differ")
    });
    assert!(members.ask(2, "GET lost0").starts_with("UNANSWERED"));
    write(&members, "later", 1);

    // It remembers that, and the writes that only it has can be saved, although the others serve.
    members.kill(2);
    members.serve(2, "");
    assert!(members.info(2, "ready").contains("before a restart"));
    members.kill(2);
    let mut salvage = quorate("salvage rescued --config");
    let salvaged = run(salvage.arg(&members.settings[2]).current_dir(&folder));
    assert_eq!(salvaged.status, 0, "{}", salvaged.errors);
    let export = fs::read(folder.join("rescued")).unwrap();
    let last = format!("lost{}", lost - 1);
    assert!(export.windows(last.len()).any(|it| it == last.as_bytes()));
}

/// Whether the members' terms collide, so that Raft takes two histories for one, depends on their
/// elections. In any case they must not all stay ready with different data.
#[test]
fn members_whose_disks_were_put_back_are_noticed() {
    put_two_disks_back("snapshot_entries = 20", 100, 1);
}

/// The third member has no snapshot, so only its journal's commit index tells it what is committed.
#[test]
fn a_restarted_member_keeps_what_a_leader_of_a_later_term_lacks() {
    std::thread::scope(|scope| {
        for lost in [50, 1] {
            scope.spawn(move || put_two_disks_back("", lost, 4));
        }
    });
}
