//! Each recorded run of a deep check names a commit, and a check that exists.

use libtest_mimic::Failed;
use quorate_checker::check::Suite;
use quorate_checker::tooling::record::{self, Run};
use quorate_workspace_tests::registry::DEEP_RUNS;

use super::root;

pub(super) fn can_be_repeated(registry: &[Suite]) -> Result<(), Failed> {
    let runs = record::read(&root().join(DEEP_RUNS))?;
    require_commits(&runs)?;
    require_checks(registry, &runs)?;
    Ok(())
}

/// Requires each run to name a plain commit hash, as `--record` writes it. Whether the commit
/// exists is not tested, since a shallow clone or an archive lacks the history.
fn require_commits(runs: &[Run]) -> Result<(), String> {
    let is_hash =
        |text: &str| text.len() >= 7 && text.chars().all(|digit| digit.is_ascii_hexdigit());
    match runs.iter().find(|run| !is_hash(&run.commit)) {
        Some(run) => Err(format!(
            "the run of {}/{} names {:?}, which nobody can check out: record it again",
            run.protocol, run.model, run.commit
        )),
        None => Ok(()),
    }
}

/// Requires each run to be of a check that exists, so that a rename does not silently drop it.
fn require_checks(registry: &[Suite], runs: &[Run]) -> Result<(), String> {
    let has_check = |run: &Run| {
        registry
            .iter()
            .any(|protocol| protocol.name == run.protocol && protocol.check(&run.model).is_some())
    };
    match runs.iter().find(|run| !has_check(run)) {
        Some(run) => Err(format!(
            "there is no check {}/{}: rename or remove its run",
            run.protocol, run.model
        )),
        None => Ok(()),
    }
}
