//! Each protocol is checked for liveness while a partition lasts, or says why not.

use std::fmt::Write as _;

use libtest_mimic::Failed;
use quorate_checker::check::Suite;
use quorate_workspace_tests::registry::partitions::{asked_models, exception};

/// Fails if a protocol lacks a model or an exception, or has an exception in vain.
pub(super) fn are_tolerated(registry: &[Suite]) -> Result<(), Failed> {
    let mut wrong = String::new();
    for protocol in super::in_book(registry) {
        let name = protocol.name;
        let models = asked_models(protocol);
        let has_all_partitions = models.iter().any(|model| model.listed == model.all);
        if has_all_partitions == exception(name).is_some() {
            let _ = writeln!(
                wrong,
                "{name} needs either a model with all partial partitions or an exception, in \
                 tests/src/registry/partitions.rs"
            );
        }
        let is_deployed = |name: &str| name.starts_with("deployed");
        if protocol
            .models
            .iter()
            .any(|check| is_deployed(check.model().name()))
            && !models.iter().any(|model| is_deployed(&model.name))
        {
            let _ = writeln!(
                wrong,
                "no deployed model of {name} is asked under partitions"
            );
        }
    }
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(wrong.into())
    }
}
