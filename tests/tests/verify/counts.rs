//! Compares measured counts with `models/counts.json`, or writes them there.

use std::collections::BTreeSet;
use std::sync::Mutex;

use libtest_mimic::Failed;
use quorate_checker::check::{Check, Counts, Suite};
use quorate_papers_models::counts::{FILE, Table, name};

use super::{compare, root};

/// Compares the file with what `change` makes of it. Each test changes only its own lines, so a run
/// of some of the tests keeps the counts of all others.
fn compare_after(change: impl FnOnce(&mut Table)) -> Result<(), Failed> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock()?;
    let mut table = Table::read()?;
    change(&mut table);
    compare(&root().join(FILE), &table.to_string())
}

pub(super) fn compare_line(protocol: &str, check: &Check, found: Counts) -> Result<(), Failed> {
    if check.counts() == Some(found) {
        return Ok(());
    }
    compare_after(|table| {
        table.0.insert(name(protocol, check), found);
    })
}

/// Requires a line for each check, and no other line. This covers the deep checks, too, which only
/// run with `DEEP=1`.
pub(super) fn match_the_checks(registry: &[Suite]) -> Result<(), Failed> {
    let mut names = BTreeSet::new();
    let mut unpinned = Vec::new();
    for protocol in registry {
        for check in protocol.checks() {
            let name = name(protocol.name, check);
            if check.counts().is_none() {
                unpinned.push(name.clone());
            }
            if let Some(name) = names.replace(name) {
                return Err(format!("two checks are called {name}: rename one").into());
            }
        }
    }
    // This comes first, so that the counts of a renamed deep model are not thrown away.
    if !unpinned.is_empty() {
        return Err(format!(
            "{FILE} has no counts for {unpinned:?}: run their tests with BLESS=1, and with DEEP=1 \
             if they are deep"
        )
        .into());
    }
    compare_after(|table| table.0.retain(|name, _| names.contains(name)))
}
