//! The long tests: those that a plain `cargo test` leaves to `cargo test-long`, and so to CI.
//! They are the audits of the reductions, and the tests in `long.txt`.

use std::collections::BTreeSet;

use libtest_mimic::{Arguments, Trial};

use super::is_set;

/// The names of tests, one on each line.
const LIST: &str = include_str!("long.txt");

/// Marks the long tests as ignored, unless a filter or `DEEP` asks for more than a plain run. Adds
/// a test that the list names only tests that exist.
pub(super) fn set_aside(trials: Vec<Trial>, arguments: &Arguments) -> Vec<Trial> {
    let mut listed: BTreeSet<&str> = LIST.lines().filter(|it| !it.starts_with('#')).collect();
    let is_plain_run = arguments.filter.is_none() && !is_set("DEEP");
    let ignores = is_plain_run || arguments.ignored;
    let mark = |trial: Trial| {
        let is_long = listed.remove(trial.name()) || trial.name().ends_with(" audited");
        trial.with_ignored_flag(is_long && ignores)
    };
    let mut trials: Vec<Trial> = trials.into_iter().map(mark).collect();
    trials.push(Trial::test(
        "documents::every long test exists",
        move || match listed.first() {
            Some(name) => Err(format!("remove `{name}` from tests/claims/long.txt").into()),
            None => Ok(()),
        },
    ));
    trials
}
