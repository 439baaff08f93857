//! The words for what tests show: the heading of each protocol, and the lines with which a
//! successful run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::property::Kind;
use quorate_checker::refinement::REFINES;
use quorate_checker::tooling::thousands;
use quorate_models::specifications;

use super::{MATRIX, PLAIN, SEARCHED_AGAIN};

/// Summarises a run. `passed` has the names of its tests, and `left_out` those of the tests that it
/// has left to `cargo test -- --ignored`.
pub(super) fn of(
    registry: &[Suite],
    passed: &BTreeSet<String>,
    left_out: &BTreeSet<String>,
) -> String {
    let mut text = lines(registry, passed);
    if text.contains(EXHAUSTED) {
        text += "Code is checked only within the bounds of its models: see \
                 src/book/concepts/limits.md.\n";
    }
    if !left_out.is_empty() {
        text += "\n`cargo test -- --ignored` adds:\n";
        text += &lines(registry, left_out);
    }
    text
}

const EXHAUSTED: &str = "models searched completely by stateright";

/// The numbers of models and seeded bugs that some tests cover.
#[derive(Default)]
struct Tally {
    models: usize,
    states: usize,
    refining_models: usize,
    compared_models: usize,
    found_bugs: usize,
    replayed_bugs: usize,
    /// The refuted cells of the CAP matrix. They are checked like seeded bugs, in correct code.
    cells: usize,
    audits: usize,
    /// The properties that the exhausted models must keep.
    properties: BTreeSet<&'static str>,
    /// The specifications that those models must refine.
    specifications: BTreeSet<String>,
}

impl Tally {
    fn of(registry: &[Suite], tests: &BTreeSet<String>) -> Self {
        let mut tally = Self::default();
        for protocol in registry {
            for check in protocol.checks() {
                tally.add(protocol, check, tests);
            }
        }
        let is_audit =
            |name: &&String| name.ends_with(" audited") || name.contains("::soundness check: ");
        tally.audits = tests.iter().filter(is_audit).count();
        tally
    }

    fn add(&mut self, protocol: &Suite, check: &Check, tests: &BTreeSet<String>) {
        let name = format!("{}::{}", protocol.name, check.name());
        let by_search = tests.contains(&name) || tests.contains(&format!("{name}{SEARCHED_AGAIN}"));
        let by_replay = tests.contains(&format!("{name} replayed"));
        match check.expected {
            Expected::Holds(size) => {
                self.compared_models += usize::from(tests.contains(&format!("{name}{PLAIN}")));
                if !by_search {
                    return;
                }
                self.models += 1;
                self.states += size.states();
                let model = check.model();
                let properties = model.properties().iter();
                let properties = properties.filter(|property| property.kind != Kind::Sometimes);
                self.properties
                    .extend(properties.map(|property| property.name));
                if let Some(specification) = model.refined_specification() {
                    self.refining_models += 1;
                    // A model that refines several specifications joins their names.
                    let names = specification.split(" and ");
                    self.specifications.extend(names.map(str::to_owned));
                }
            }
            Expected::Violates { .. } if protocol.name == MATRIX => {
                self.cells += usize::from(by_search || by_replay);
            }
            Expected::Violates { .. } => {
                self.found_bugs += usize::from(by_search);
                self.replayed_bugs += usize::from(by_replay);
            }
            Expected::Unpinned => {}
        }
    }
}

/// Counts the tests with these names, in a line for each kind of check that is among them.
fn lines(registry: &[Suite], tests: &BTreeSet<String>) -> String {
    let specifications = specifications();
    let names = specifications
        .iter()
        .map(|built_in| built_in.specification.name());
    let proved = names.filter(|name| tests.contains(&format!("proofs::{name} is proved")));
    let tally = Tally::of(registry, tests);
    let exhausted = format!("{EXHAUSTED}, with {} states", thousands(tally.states));
    let lines = [
        (proved.count(), "specifications proved for any size"),
        (tally.models, &exhausted),
        (
            tally.refining_models,
            "of those refine a specification at each step",
        ),
        (
            tally.compared_models,
            "models compared with the plain definition of a step",
        ),
        (tally.found_bugs, "seeded bugs found by a search"),
        (
            tally.replayed_bugs,
            "more seeded bugs shown by their stored traces",
        ),
        (
            tally.cells,
            "cells of the CAP matrix shown to lack their guarantee",
        ),
        (tally.audits, "audits and soundness checks"),
    ];
    let shown = lines.iter().filter(|(count, _)| *count > 0);
    shown
        .map(|(count, words)| format!("{count:>6} {words}\n"))
        .collect()
}

/// The lines of a heading, which say what the `tests` of one subject check, and against what.
pub(super) fn of_subject(
    registry: &[Suite],
    subject: &str,
    tests: &BTreeSet<String>,
) -> Vec<String> {
    let Some(protocol) = registry.iter().find(|suite| suite.name == subject) else {
        let words = match subject {
            "registry" => "the rules for all models, and the evidence for each claim of the book",
            "proofs" => "each specification is proved for any size, and fails with a mistake",
            "faults" => "the plain and the compiled steps agree under each pair of kinds of fault",
            _ => "further tests",
        };
        return vec![words.to_owned()];
    };
    let tally = Tally::of(slice::from_ref(protocol), tests);
    // The table of claims counts all of a protocol's models, and some of them are long tests.
    let all = protocol
        .models
        .iter()
        .filter(|check| check.depth == Depth::Default)
        .count();
    let of_all = if tally.models == all {
        String::new()
    } else {
        format!(" of {all}")
    };
    let amounts = [
        (tally.models, "model", of_all.as_str()),
        (tally.found_bugs + tally.replayed_bugs, "seeded bug", ""),
        (
            tally.compared_models,
            "comparison",
            " of plain and compiled steps",
        ),
        (tally.cells, "cell", " of the CAP matrix to refute"),
        (tally.audits, "audit", ""),
    ]
    .into_iter()
    .filter_map(|(count, noun, rest)| match count {
        0 => None,
        1 => Some(format!("1 {noun}{rest}")),
        _ => Some(format!("{count} {noun}s{rest}")),
    });
    let mut lines = vec![amounts.collect::<Vec<_>>().join(", ")];
    if let Some(example) = most_violated(protocol, &tally.properties) {
        let count = tally.properties.len();
        lines.push(format!("against {count} properties, such as {example:?}"));
    }
    if !tally.specifications.is_empty() {
        let files = tally
            .specifications
            .iter()
            .map(|name| format!("{name}.spec"))
            .collect::<Vec<_>>()
            .join(", ");
        lines.push(format!("against {files}, step by step"));
    }
    lines
}

/// The one of these properties that the most seeded bugs violate, apart from refinement.
fn most_violated(protocol: &Suite, properties: &BTreeSet<&str>) -> Option<&'static str> {
    let mut bugs: BTreeMap<&'static str, usize> = BTreeMap::new();
    for bug in &protocol.bugs {
        if let Expected::Violates { property, .. } = bug.expected
            && property != REFINES
            && properties.contains(property)
        {
            *bugs.entry(property).or_default() += 1;
        }
    }
    bugs.keys().copied().max_by_key(|property| bugs[property])
}
