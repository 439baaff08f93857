//! Full Raft: every pair of its features is triggered in one run of three members.

use std::fmt::Write as _;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::Depth;
use quorate_checker::property::Kind;
use quorate_checker::tooling::{DynModel, DynProperty};
use quorate_models::consensus::raft;
use quorate_models::consensus::raft::deployed::{DURING_CHANGE, Feature, REELECTED};

use super::progress::trial;
use super::{between, root};

pub(super) fn tests() -> Vec<Trial> {
    vec![
        trial("documents::src/book/concepts/deployed-settings.md", || {
            between(
                &root().join("src/book/concepts/deployed-settings.md"),
                &pairs()?,
            )
        }),
        trial("raft::the models trigger every pair of features", || {
            pairs().map(drop)
        }),
    ]
}

/// The table of the default models of three members in which each pair of features is triggered.
///
/// A model counts only if it has the `sometimes` property that one run has both features. The check
/// of that model fails unless the property is reached.
fn pairs() -> Result<String, Failed> {
    let checks = raft::protocol().models.into_iter();
    let models: Vec<DynModel> = checks
        .filter(|check| check.depth == Depth::Default)
        .map(|check| check.model())
        .filter(|model| model.name().starts_with("deployed-") && model.len() == 3)
        .collect();
    let mut situations = Vec::new();
    for (place, feature) in Feature::ALL.into_iter().enumerate() {
        let others = Feature::ALL[place + 1..].iter();
        situations.extend(others.map(|other| feature.together_with(*other)));
    }
    situations.extend([REELECTED, DURING_CHANGE].map(str::to_owned));

    let mut table = String::from("| reached | in the models `raft/deployed-*` |\n|---|---|\n");
    for situation in situations {
        let is_situation =
            |property: &DynProperty| property.kind == Kind::Sometimes && property.name == situation;
        let names: Vec<String> = models
            .iter()
            .filter(|model| model.properties().iter().any(is_situation))
            .map(|model| format!("`{}`", model.name().trim_start_matches("deployed-")))
            .collect();
        if names.is_empty() {
            return Err(
                format!("no deployed model of three members shows that {situation}").into(),
            );
        }
        let _ = writeln!(table, "| {situation} | {} |", names.join(", "));
    }
    Ok(table)
}
