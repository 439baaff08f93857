//! The file `catchers.json`: for each seeded bug of safety, the smallest world of the correct code
//! in which the bug was found to break its property. That world is the bug's *catcher*.
//!
//! [`graft`](super::graft) finds the catchers, which takes too long for every `cargo test`. So
//! `BLESS=1` writes them down, and nobody edits the file by hand. `cargo test` requires a line for
//! each bug, `cargo test-long` breaks the property in each catcher again, and the stage
//! `seeded-bugs` also looks for smaller catchers.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::sync::{Arc, Mutex};

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Suite};
use quorate_models::counts::name;

use super::graft::Bug;
use super::progress::trial;
use super::second_opinion::violates_safety;
use super::sizes::by_size;
use super::{SEARCHED_AGAIN, compare, long_if, root};

const FILE: &str = "tests/claims/catchers.json";

/// The name of each bug's catcher, by the full name of the bug. `None` means that none was found.
pub(super) struct Catchers(BTreeMap<String, Option<String>>);

impl Catchers {
    pub(super) fn read() -> Result<Self, Box<dyn Error>> {
        let text = fs::read_to_string(root().join(FILE))?;
        Ok(Self(serde_json::from_str(&text)?))
    }

    /// The name of the catcher of a seeded bug, if it has one.
    pub(super) fn of(&self, protocol: &Suite, bug: &Check) -> Option<&str> {
        self.0.get(&name(protocol.name, bug))?.as_deref()
    }
}

/// Compares the file with what `change` makes of it.
fn compare_after(change: impl FnOnce(&mut Catchers)) -> Result<(), Failed> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock()?;
    let mut catchers = Catchers::read()?;
    change(&mut catchers);
    let text = serde_json::to_string_pretty(&catchers.0)? + "\n";
    compare(&root().join(FILE), &text)
}

/// For each protocol, a test that its catchers are right.
pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!("{}::each seeded bug fails in its catcher", protocol.name);
        let shared = Arc::clone(registry);
        long_if(true, trial(name, move || confirm(&shared[at])))
    };
    registry.iter().enumerate().map(test).collect()
}

/// For each protocol, a test that searches for its catchers anew.
pub(super) fn searches(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!("{}::catchers{SEARCHED_AGAIN}", protocol.name);
        let shared = Arc::clone(registry);
        trial(name, move || search(&shared[at]))
    };
    registry.iter().enumerate().map(test).collect()
}

fn search(protocol: &Suite) -> Result<(), Failed> {
    let worlds = by_size(protocol);
    let mut found = Vec::new();
    for check in protocol.bugs.iter().filter(|it| violates_safety(it)) {
        let bug = Bug::new(protocol, check)?;
        let catcher = worlds.iter().find(|world| bug.breaks(world.check));
        found.push((
            name(protocol.name, check),
            catcher.map(|it| it.check.name()),
        ));
    }
    compare_after(|catchers| catchers.0.extend(found))
}

fn confirm(protocol: &Suite) -> Result<(), Failed> {
    let catchers = Catchers::read()?;
    for bug in &protocol.bugs {
        if let Some(catcher) = catchers.of(protocol, bug) {
            require_break(protocol, bug, protocol.check(catcher).ok_or("a catcher")?)?;
        }
    }
    Ok(())
}

/// Fails unless the seeded bug breaks its property in this world.
pub(super) fn require_break(protocol: &Suite, bug: &Check, world: &Check) -> Result<(), Failed> {
    if Bug::new(protocol, bug)?.breaks(world) {
        return Ok(());
    }
    let bug = name(protocol.name, bug);
    let world = name(protocol.name, world);
    Err(format!("{bug} no longer fails in {world}, so that world may have become too weak").into())
}

/// Requires a line for each seeded bug of safety, and no other line. Each catcher must be a world.
pub(super) fn match_the_bugs(registry: &[Suite]) -> Result<(), Failed> {
    let catchers = Catchers::read()?;
    let mut names = Vec::new();
    for protocol in registry {
        let worlds = by_size(protocol);
        let worlds: Vec<String> = worlds.iter().map(|it| it.check.name()).collect();
        for bug in protocol.bugs.iter().filter(|it| violates_safety(it)) {
            let name = name(protocol.name, bug);
            let catcher = catchers.0.get(&name);
            if !catcher.is_some_and(|catcher| catcher.iter().all(|it| worlds.contains(it))) {
                return Err(format!(
                    "{FILE} is out of date for {name}: run `BLESS=1 cargo test --test claims \
                     {}::catchers`",
                    protocol.name
                )
                .into());
            }
            names.push(name);
        }
    }
    compare_after(|catchers| catchers.0.retain(|name, _| names.contains(name)))
}
