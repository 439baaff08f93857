//! The bounds of several models, as the last columns of a table and the legend below it.
//!
//! Each bound of each model appears in one of three places. A bound that all rows share is in the
//! legend. A long bound that several rows share has a letter in those rows, which the legend
//! explains. Any other bound is written out in its row.

use quorate_checker_core::tooling::{BoundsSummary, DynModel, guarded};
use quorate_drawing::terminal::{Column, labelled};

/// A longer bound gets a letter, if several rows have it.
const REPEATED_BOUND_MAX: usize = 40;
/// The cell of a number that the model does not state.
const UNKNOWN: &str = "-";

/// The bounds of the models of one table.
pub(crate) struct BoundColumns {
    rows: Vec<BoundsSummary>,
    /// The bounds that all rows have.
    shared: Vec<String>,
    /// The long bounds that several rows have, each with its letter.
    lettered: Vec<(char, String)>,
}

/// The bounds of a model. An invalid model gets none, since its check only reports the mistake.
pub(crate) fn bounds_of(model: &DynModel) -> BoundsSummary {
    let summary = guarded(|| model.validate().ok().map(|()| model.bounds_summary()));
    summary.ok().flatten().unwrap_or_default()
}

/// The other bounds of a row.
fn clauses(row: &BoundsSummary) -> impl Iterator<Item = &String> {
    row.other.iter().map(|bound| &bound.words)
}

fn has(row: &BoundsSummary, bound: &String) -> bool {
    clauses(row).any(|own| own == bound)
}

fn faults_cell(row: &BoundsSummary) -> String {
    if row.simulates_cluster {
        "see other bounds".to_owned()
    } else {
        row.faults.join("\n")
    }
}

impl BoundColumns {
    pub(crate) fn new(mut rows: Vec<BoundsSummary>) -> Self {
        for row in rows.iter_mut().filter(|row| row.clients > 1) {
            row.other
                .insert(0, format!("{} clients", row.clients).into());
        }
        let mut shared = Vec::new();
        let mut repeated = Vec::new();
        for bound in rows.iter().flat_map(clauses) {
            if shared.contains(bound) || repeated.contains(bound) {
                continue;
            }
            let count = rows.iter().filter(|row| has(row, bound)).count();
            if count == rows.len() {
                shared.push(bound.clone());
            } else if count > 1 && bound.len() > REPEATED_BOUND_MAX {
                repeated.push(bound.clone());
            }
        }
        if rows.iter().all(|row| row.clients == 1) {
            shared.insert(0, "1 client".to_owned());
        } else if rows.iter().any(|row| row.clients == 1) {
            shared.insert(0, "1 client makes the requests, unless noted".to_owned());
        }
        Self {
            rows,
            shared,
            lettered: ('a'..='z').zip(repeated).collect(),
        }
    }

    pub(crate) fn columns(&self) -> [Column; 4] {
        let has_other = self.rows.iter().any(|row| !self.other(row).is_empty());
        [
            Column::right("nodes"),
            Column::right("requests"),
            Column::left("faults").fitting(self.rows.iter().map(faults_cell)),
            Column::left(if has_other { "other bounds" } else { "" }),
        ]
    }

    /// The cells of the row with this index.
    pub(crate) fn cells(&self, index: usize) -> [String; 4] {
        let row = &self.rows[index];
        [
            row.nodes
                .map_or(UNKNOWN.to_owned(), |count| count.to_string()),
            match row.requests {
                Some(count) => count.to_string(),
                None if row.simulates_cluster => UNKNOWN.to_owned(),
                None => "drawn".to_owned(),
            },
            faults_cell(row),
            self.other(row),
        ]
    }

    fn other(&self, row: &BoundsSummary) -> String {
        let is_lettered = |bound: &String| self.lettered.iter().any(|(_, long)| long == bound);
        let written: Vec<&str> = clauses(row)
            .filter(|bound| !self.shared.contains(bound) && !is_lettered(bound))
            .map(String::as_str)
            .collect();
        let letters: Vec<String> = self
            .lettered
            .iter()
            .filter(|(_, bound)| has(row, bound))
            .map(|(letter, _)| letter.to_string())
            .collect();
        if letters.is_empty() {
            return written.join("; ");
        }
        format!("{} [{}]", written.join("; "), letters.join(","))
    }

    /// The lines below the table, with the shared bounds and the meaning of each letter.
    pub(crate) fn legend(&self) -> String {
        let mut legend = String::new();
        let mut label = "all models: ".to_owned();
        for bound in &self.shared {
            legend += &labelled(&label, bound);
            label = " ".repeat(label.len());
        }
        for (letter, bound) in &self.lettered {
            legend += &labelled(&format!("[{letter}] "), bound);
        }
        legend
    }
}

#[cfg(test)]
mod tests {
    use quorate_drawing::text::with_single_spaces;

    use super::*;

    const NETWORK: &str = "any message may be lost, repeated or late";
    const RETRIES: &str = "a refused request is retried at most once";

    fn row(clients: usize, other: &[&str]) -> BoundsSummary {
        BoundsSummary {
            nodes: Some(3),
            clients,
            requests: Some(clients),
            other: other.iter().map(|&bound| bound.to_owned().into()).collect(),
            ..BoundsSummary::default()
        }
    }

    #[test]
    fn each_bound_is_in_its_row_or_in_the_legend() {
        let columns = BoundColumns::new(vec![
            row(1, &["2 terms", NETWORK, RETRIES]),
            row(2, &["1 term", NETWORK, RETRIES]),
            row(0, &["2 terms", NETWORK]),
        ]);
        let other = [0, 1, 2].map(|index| columns.cells(index)[3].clone());
        assert_eq!(other, ["2 terms [a]", "2 clients; 1 term [a]", "2 terms"]);
        assert_eq!(
            with_single_spaces(&columns.legend()),
            format!(
                "all models: 1 client makes the requests, unless noted {NETWORK} [a] {RETRIES}"
            )
        );
    }

    #[test]
    fn a_simulated_cluster_has_its_faults_among_the_other_bounds() {
        let columns = BoundColumns::new(vec![BoundsSummary {
            simulates_cluster: true,
            other: vec!["3 members, 1 crash".to_owned().into()],
            ..BoundsSummary::default()
        }]);
        assert_eq!(columns.cells(0), ["-", "-", "see other bounds", ""]);
        assert_eq!(columns.legend(), "all models: 3 members, 1 crash\n");
    }

    #[test]
    fn a_long_bound_of_one_row_is_written_out() {
        let columns = BoundColumns::new(vec![row(0, &[RETRIES]), row(0, &[])]);
        assert_eq!(columns.cells(0)[3], RETRIES);
        assert_eq!(columns.legend(), "");
    }

    #[test]
    fn a_single_model_has_its_other_bounds_below_the_table() {
        let columns = BoundColumns::new(vec![row(2, &["2 terms"])]);
        assert_eq!(columns.cells(0), ["3", "2", "", ""]);
        assert_eq!(
            columns.legend(),
            "all models: 2 clients\n            2 terms\n"
        );
    }
}
