//! The command `reductions`: a table of what each reduction saves in each model.

use std::process::ExitCode;

use crate::check::{Check, Count, Depth, Expected, Reductions, Suite};
use crate::cli::selection::Selection;

pub(super) fn reductions(
    registry: &[Suite],
    selection: &Selection,
    states_max: usize,
) -> Result<ExitCode, String> {
    let is_wanted = |check: &Check| {
        check.depth == Depth::Default && !matches!(check.expected, Expected::Violates { .. })
    };
    for (protocol, checks) in selection.checks(registry, is_wanted)? {
        println!("\n{}", protocol.name);
        let titles = [
            "",
            "states",
            "maximal",
            "no symmetry",
            "keep obsolete",
            "neither",
            "fused steps",
        ];
        print_reductions(titles.map(String::from));
        for check in checks {
            check.model().validate()?;
            print_reductions(cells(&check.reductions(states_max)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_reductions([model, states, maximal, symmetry, obsolete, neither, fused]: [String; 7]) {
    println!(
        "{model:34} {states:>9} {maximal:>9} {symmetry:>11} {obsolete:>13} {neither:>8} {fused:>11}"
    );
}

/// The row of a model in the table of reductions.
fn cells(counts: &Reductions) -> [String; 7] {
    let number = |count| match count {
        Count::Exactly(count) => count.to_string(),
        Count::MoreThan(count) => format!(">{count}"),
    };
    let (mark, own) = match counts.maximal {
        Some(maximal) if counts.subsumes => (" *", maximal),
        Some(_) | None => ("", counts.reduced),
    };
    [
        format!("{}{mark}", counts.model),
        number(counts.reduced),
        counts.maximal.map(number).unwrap_or_default(),
        factor(counts.without_symmetry, own),
        factor(counts.with_obsolete, own),
        factor(counts.with_neither, own),
        factor(counts.fused, counts.reduced),
    ]
}

/// Formats `count` as a multiple of `base`, or as a question mark if the search for `base` stopped
/// at its limit.
fn factor(count: Option<Count>, base: Count) -> String {
    let Some(count) = count else {
        return String::new();
    };
    let Count::Exactly(reduced) = base else {
        return "?".to_owned();
    };
    let (sign, count) = match count {
        Count::Exactly(count) => ("", count),
        Count::MoreThan(count) => (">", count),
    };
    #[expect(clippy::cast_precision_loss, reason = "a ratio for people")]
    let times = count as f64 / reduced.max(1) as f64;
    format!("{sign}{times:.2}x")
}
