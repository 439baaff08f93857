//! Traces a real journal from another process, and checks that it never relies on something that a
//! power loss could undo:
//!
//! - An open, a commit or a close relies on all that it has written.
//! - A write at an offset relies on the length of its file.
//! - A rename relies on the content of its file.
//! - The truncation or removal of a journal's file relies on all the files that take its place.
//! - Recovery relies on the files that it finds, which a killed process may not have flushed.
//!
//! Each thread must flush its own changes, so the verdict does not depend on the scheduler. Only
//! `fsync` and `fdatasync` count as flushes, since the journal does not use `O_DSYNC`.

mod trace;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use quorate_journal::{FileName, Start};

use crate::Node;
use crate::directory::open;
use trace::Call;

const TEST: &str = "durability::all_that_an_operation_relies_on_is_durable_when_it_returns";
/// The variable that makes the test act as the child, and names its directory.
const ROOT: &str = "QUORATE_TRACED_DIRECTORY";

/// The child. It reports to the parent by creating empty files, which show in the trace:
/// `returned` after each operation, and `found/NAME` for each file that recovery will find.
fn use_journal(root: &Path) {
    let path = root.join("cluster/node");
    let mark = |name: &Path| fs::write(root.join(name), "").unwrap();
    let returned = || mark("returned".as_ref());
    let start = |start| {
        for entry in fs::read_dir(&path).into_iter().flatten() {
            mark(&Path::new("found").join(entry.unwrap().file_name()));
        }
        let node = Node::new(open(&path, start));
        returned();
        node
    };
    let commit = |node: &mut Node, length, growth| {
        node.journal.set_growth(growth);
        node.add(length);
        returned();
    };
    fs::create_dir(root.join("found")).unwrap();
    trace::begin();

    // Commits that fit, that grow the segment by zeros and by a hole, and that begin a new one.
    let mut node = start(Start::Bootstrap);
    for length in [1, 100_000, 200_000, 1, 9 << 20, 1] {
        commit(&mut node, length, u64::MAX);
    }
    drop(node);

    // A snapshot replaces both segments, and another commit runs beside it.
    fs::hard_link(path.join("journal.1"), root.join("kept")).unwrap();
    let mut node = start(Start::Recover);
    commit(&mut node, 1, 0);
    commit(&mut node, 1, u64::MAX);
    node.journal.close().unwrap();
    returned();
    drop(node);

    // A removed file may reappear after a crash, and recovery then removes it again.
    fs::hard_link(root.join("kept"), path.join("journal.1")).unwrap();
    commit(&mut start(Start::Recover), 1, u64::MAX);
}

/// The changes of one thread that a power loss could undo.
#[derive(Default)]
struct Unflushed {
    /// The files with new content, and the directories with new entries.
    paths: BTreeSet<PathBuf>,
    /// The files among those with a new length.
    resized: BTreeSet<PathBuf>,
    /// True if the present operation has written to a file.
    has_written: bool,
}

impl Unflushed {
    /// Checks and applies a call. Returns its kind, if it is one that the test must see.
    fn on_call(&mut self, call: Call, path: &Path) -> Option<&'static str> {
        let parent = path.parent().unwrap();
        let name = path.file_name().unwrap().to_str().unwrap();
        let require_durable = || {
            let paths = &self.paths;
            assert!(paths.is_empty(), "{call:?} {name}: not flushed: {paths:?}");
        };
        match call {
            Call::Create if name == "returned" => {
                require_durable();
                assert!(self.has_written, "an operation has written nothing");
                self.has_written = false;
                Some("return")
            }
            Call::Create if parent.ends_with("found") => {
                let directory = parent.with_file_name("cluster/node");
                self.paths
                    .extend(FileName::parse(name).map(|_| directory.join(name)));
                self.paths.insert(directory);
                Some("recover")
            }
            // Nothing relies on the name of the lock or of a temporary file.
            Call::Create | Call::Remove if FileName::parse(name).is_none() => None,
            Call::Create | Call::MakeDirectory => {
                self.paths.insert(parent.into());
                (call == Call::MakeDirectory).then_some("make directory")
            }
            Call::Write { resizes } => {
                self.change(path, resizes);
                FileName::parse(name).map(|_| "grow by zeros")
            }
            Call::WriteAt { resizes } => {
                self.change(path, resizes);
                let is_resized = self.resized.contains(path);
                assert!(!is_resized, "{call:?} {name}: its length is not flushed");
                Some("append")
            }
            Call::SetLength { .. } if name.ends_with(" (deleted)") => {
                require_durable();
                Some("free")
            }
            Call::SetLength { grows } => {
                require_durable();
                self.change(path, true);
                Some(if grows { "grow by a hole" } else { "trim" })
            }
            // `fdatasync` flushes the length too, since reading the data needs it.
            Call::Flush => {
                self.paths.remove(path);
                self.resized.remove(path);
                Some("flush")
            }
            Call::Rename => {
                require_durable();
                self.paths.insert(parent.into());
                Some("rename")
            }
            // Recovery copes with a file that reappears, so a removal needs no flush.
            Call::Remove => {
                require_durable();
                Some("remove")
            }
        }
    }

    fn change(&mut self, path: &Path, resizes: bool) {
        self.has_written = true;
        self.paths.insert(path.into());
        self.resized.extend(resizes.then(|| path.into()));
    }
}

#[test]
fn all_that_an_operation_relies_on_is_durable_when_it_returns() {
    if let Some(root) = env::var_os(ROOT) {
        return use_journal(root.as_ref());
    }
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path().canonicalize().unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args([TEST, "--exact", "--no-capture"]);
    let calls = trace::run(child.env(ROOT, &root).stdout(Stdio::null()));

    let (main, ..) = calls.first().expect("the child has made no calls");
    let mut threads = HashMap::<_, Unflushed>::new();
    let mut seen = [const { BTreeSet::new() }; 2];
    for (thread, call, path) in calls.iter().filter(|(.., path)| path.starts_with(&root)) {
        let kind = threads.entry(thread).or_default().on_call(*call, path);
        seen[usize::from(thread != main)].extend(kind);
    }
    let [foreground, background] = seen;
    let expected = "append, flush, grow by a hole, grow by zeros, make directory, recover, remove, \
                    rename, return, trim";
    assert_eq!(foreground, expected.split(", ").collect());
    assert_eq!(background, ["flush", "free", "remove", "rename"].into());
}
