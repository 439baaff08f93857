//! The tables that `check` and `simulate` print: one row for each model or seeded bug.
//!
//! A row is printed as soon as its check ends, so the layout depends only on what the checks
//! declare. With `--details`, or if there is only one row, `verdict.rs` prints each verdict
//! instead.

pub(super) mod bound_columns;

use std::path::Path;

use quorate_checker_core::tooling::{BoundsSummary, Scaling};
use quorate_drawing::terminal::{Column, INDENT, Table};
use quorate_drawing::text;
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, Report};
use crate::cli::printing::{
    SUBSUMPTION_NOTE, name_column, print_wrapped, states_cell, states_column, thousands,
};
use crate::cli::results::bound_columns::{BoundColumns, bounds_of};
use crate::cli::saved_traces::print_next_commands;
use crate::cli::verdict::{Shown, is_bug, print_failure, print_notes, print_verdict, result, size};
use crate::engine::Verdict;

/// The index of the column `result`.
const RESULT_COLUMN: usize = 1;

/// The way in which the checks of a table get their verdicts.
#[derive(Clone, Copy)]
pub(super) enum Method {
    Search,
    /// Random runs of the models at this size.
    Simulation(Scaling),
}

/// A table of results, either of models or of seeded bugs.
pub(super) struct Results<'a> {
    checks: Vec<&'a Check>,
    method: Method,
    shown: Shown,
    table: Table,
    /// The bounds of the models. A table of seeded bugs has none.
    bounds: Option<BoundColumns>,
    /// True before the first row, and after a counterexample has interrupted the table.
    needs_header: bool,
    rows: Vec<Row>,
}

/// The facts about a printed row that the notes below the table depend on.
struct Row {
    name: String,
    is_subsumed: bool,
    is_scenario: bool,
    /// The name of the specification that the model refines.
    specification: Option<String>,
}

impl<'a> Results<'a> {
    pub(super) fn new(checks: Vec<&'a Check>, method: Method, shown: Shown) -> Self {
        let names = checks.iter().map(|check| check.name());
        let (columns, bounds) = if checks.iter().all(|check| is_bug(check.expected)) {
            let columns = vec![
                Column::left("seeded bug").fitting(names),
                Column::left("result"),
                Column::right("steps"),
                Column::left("violated property"),
            ];
            (columns, None)
        } else {
            let rows = checks.iter().map(|check| method.bounds(check));
            let bounds = BoundColumns::new(rows.collect());
            let mut columns = vec![name_column("model", names)];
            columns.extend(method.columns(&checks));
            columns.extend(bounds.columns());
            (columns, Some(bounds))
        };
        Self {
            checks,
            method,
            shown,
            table: Table::new(columns),
            bounds,
            needs_header: true,
            rows: Vec::new(),
        }
    }

    /// True if every check has its row.
    pub(super) fn is_complete(&self) -> bool {
        self.rows.len() == self.checks.len()
    }

    fn is_table(&self) -> bool {
        self.checks.len() > 1 && !self.shown.details
    }

    /// Prints the result of the next check. `saved` is the file of its counterexample.
    pub(super) fn print(&mut self, report: &Report, saved: Option<&Path>) {
        let check = self.checks[self.rows.len()];
        if self.is_table() {
            if self.needs_header {
                self.table.widen(RESULT_COLUMN, &result(report));
                let gap = if self.rows.is_empty() { "" } else { "\n" };
                print(format_args!("{gap}{}", self.table.header()));
            }
            print(self.table.row(&self.cells(check, report)));
            if let Some(reason) = &report.mismatch {
                print_wrapped(INDENT, reason);
            }
            if is_bug(report.expected) && report.refuted.is_none() {
                print_wrapped(INDENT, &format!("no violation in {}", size(report)));
            }
        } else {
            if !self.rows.is_empty() {
                outln!();
            }
            print_verdict(check, report, self.shown);
        }
        print_notes(report, self.shown);
        print_failure(report);
        // `check` has many seeded bugs, and prints only unexpected counterexamples. `simulate` runs
        // a seeded bug only if the user has named it.
        let is_told = report.mismatch.is_some() || matches!(self.method, Method::Simulation(_));
        let counterexample = report.counterexample.as_ref().filter(|_| is_told);
        if let Some(counterexample) = counterexample {
            print(format_args!("\n{}", text::counterexample(counterexample)));
            saved.inspect(|file| print_next_commands(file));
        }
        self.needs_header = counterexample.is_some();
        let specification = check.model().refined_specification().map(str::to_owned);
        self.rows.push(Row {
            name: check.name(),
            is_subsumed: report.cores.is_some(),
            is_scenario: report.is_scenario,
            specification: specification.filter(|_| !report.refines.is_empty()),
        });
    }

    fn cells(&self, check: &Check, report: &Report) -> Vec<String> {
        let mut cells = vec![check.name(), result(report)];
        let Some(bounds) = &self.bounds else {
            let counterexample = report.counterexample.as_ref();
            let steps = counterexample.map(|found| found.steps.len().to_string());
            cells.push(steps.unwrap_or_default());
            cells.push(report.refuted.unwrap_or_default().to_owned());
            return cells;
        };
        cells.push(match (self.method, &report.runs) {
            (Method::Simulation(_), Some(runs)) => {
                thousands(usize::try_from(runs.count).unwrap_or(usize::MAX))
            }
            _ => states_cell(report.unique, report.cores.is_some()),
        });
        cells.extend(bounds.cells(self.rows.len()));
        cells
    }

    /// Prints the notes below the table, for the rows that it has so far.
    pub(super) fn finish(self) {
        let is_printed = self.is_table() && !self.rows.is_empty();
        let Some(bounds) = self.bounds.as_ref().filter(|_| is_printed) else {
            return;
        };
        print(format_args!("\n{}", bounds.legend()));
        if self.rows.iter().any(|row| row.is_subsumed) {
            print_wrapped("", SUBSUMPTION_NOTE);
        }
        let scenarios = self.names(|row| row.is_scenario);
        if !scenarios.is_empty() {
            print_wrapped("scenarios (scripts with few choices): ", &scenarios);
        }
        self.print_specifications();
    }

    fn print_specifications(&self) {
        let mut specifications: Vec<&String> = self
            .rows
            .iter()
            .flat_map(|row| &row.specification)
            .collect();
        specifications.sort();
        specifications.dedup();
        for name in specifications {
            let refines_it = |row: &Row| row.specification.as_ref() == Some(name);
            let count = self.rows.iter().filter(|row| refines_it(row)).count();
            let models = if count == self.rows.len() {
                "every model".to_owned()
            } else if count > self.rows.len() / 2 {
                format!("every model but {}", self.names(|row| !refines_it(row)))
            } else {
                self.names(refines_it)
            };
            let claim = format!("{name}.spec, in {models}, with the limits that --details names");
            print_wrapped("the code follows ", &claim);
        }
    }

    fn names(&self, is_wanted: impl Fn(&Row) -> bool) -> String {
        let wanted = self.rows.iter().filter(|row| is_wanted(row));
        let names: Vec<&str> = wanted.map(|row| row.name.as_str()).collect();
        names.join(", ")
    }
}

impl Method {
    /// The columns for the verdict, and for the work behind it.
    fn columns(self, checks: &[&Check]) -> [Column; 2] {
        match self {
            Self::Search => [Column::left("result"), states_column(checks)],
            Self::Simulation(_) => [
                Column::left("result").fitting([Verdict::PassRandomRuns { runs: 0 }.to_string()]),
                Column::right("runs").fitting(["99,999"]),
            ],
        }
    }

    /// The bounds of the model that this method checks.
    fn bounds(self, check: &Check) -> BoundsSummary {
        match self {
            Self::Search => bounds_of(&check.model()),
            // The simulation itself reports a size that the model cannot have.
            Self::Simulation(size) => check.simulated_bounds(size).unwrap_or_default(),
        }
    }
}
