//! The command `reductions`: a table of what each reduction saves in each model.

use std::process::ExitCode;

use quorate_drawing::terminal::{Column, Table};
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, Count, Depth, Expected, Reductions, Suite};
use crate::cli::printing::name_column;
use crate::cli::selection::Selection;

/// Follows the name of a model that is checked by subsumption.
const SUBSUMPTION_MARK: &str = " *";

pub(super) fn reductions(
    registry: &[Suite],
    selection: &Selection,
    states_max: usize,
) -> Result<ExitCode, String> {
    let is_wanted = |check: &Check| {
        check.depth == Depth::Default && !matches!(check.expected, Expected::Violates { .. })
    };
    for (protocol, checks) in selection.checks(registry, is_wanted)? {
        outln!("\n{}", protocol.name);
        let table = table(&checks);
        print(table.header());
        for check in checks {
            check.model().validate()?;
            print(table.row(&cells(&check.reductions(states_max))));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn table(checks: &[&Check]) -> Table {
    let names = checks.iter().map(|check| check.name() + SUBSUMPTION_MARK);
    let numbers = |title| Column::right(title).fitting([">2000000"]);
    Table::new([
        name_column("model", names),
        numbers("states"),
        numbers("maximal"),
        numbers("no symmetry"),
        numbers("keep obsolete"),
        numbers("neither"),
        numbers("fused steps"),
        // The last column of a table is for text that may be wrapped, and this one has none.
        Column::left(""),
    ])
}

/// The row of a model in the table of reductions.
fn cells(counts: &Reductions) -> [String; 8] {
    let number = |count| match count {
        Count::Exactly(count) => count.to_string(),
        Count::MoreThan(count) => format!(">{count}"),
    };
    let (mark, own) = match counts.maximal {
        Some(maximal) if counts.subsumes => (SUBSUMPTION_MARK, maximal),
        Some(_) | None => ("", counts.reduced),
    };
    [
        format!("{}{mark}", counts.model),
        number(counts.reduced),
        counts.maximal.map_or_default(number),
        factor(counts.without_symmetry, own),
        factor(counts.with_obsolete, own),
        factor(counts.with_neither, own),
        factor(counts.fused, counts.reduced),
        String::new(),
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
