//! The command `status`.

use std::time::Duration;

use clap::Args;
use serde_json::{Map, Value};

use super::{Cluster, ConfigFile, print};
use crate::failure::Failure;
use crate::node::Status;

/// The time for which a node that has accepted the connection may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(super) struct ShowStatus {
    #[command(flatten)]
    config: ConfigFile,
    /// Prints a JSON array with an object for each node, which also has the adapter's counters
    #[arg(long)]
    json: bool,
}

type Row = Vec<(String, Value)>;

impl ShowStatus {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut rows = Vec::new();
        let mut errors = Vec::new();
        for (peer, client) in Cluster::open(&self.config)?.connect_all() {
            let status = client.and_then(|mut client| client.request_json(&["STATUS"], TIMEOUT));
            let mut row: Row = vec![
                ("node".into(), peer.id.into()),
                ("clients".into(), peer.clients.into()),
                ("up".into(), status.is_ok().into()),
            ];
            match status {
                Ok(Status {
                    protocol,
                    mut adapter,
                    obstacle,
                }) => {
                    errors.extend(obstacle.map(|text| format!("\n  n{}: {text}", peer.id)));
                    adapter.retain(|(name, _)| self.json || name == "silent_peers");
                    row.extend(protocol.into_iter().chain(adapter));
                }
                Err(failure) => {
                    row.extend(self.json.then(|| ("error".into(), failure.reason().into())));
                    errors.push(format!("\n  n{}: {}", peer.id, failure.reason()));
                }
            }
            rows.push(row);
        }
        if self.json {
            let objects: Value = rows.into_iter().map(Map::from_iter).collect();
            print(&format!("{objects:#}"));
        } else {
            print(&table(&rows));
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(Failure::Failed(format!(
                "not all nodes serve:{}",
                errors.concat()
            )))
        }
    }
}

/// Lays out a column for each field that any row has.
fn table(rows: &[Row]) -> String {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in rows.iter().flatten() {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let mut lines = vec![String::new(); rows.len() + 1];
    for name in names {
        let cell = |row: &Row| match row.iter().find(|(field, _)| field == name) {
            Some((_, Value::String(text))) => text.clone(),
            Some((_, Value::Null)) | None => "-".into(),
            Some((_, value)) => value.to_string(),
        };
        let cells: Vec<_> = [name.to_uppercase()]
            .into_iter()
            .chain(rows.iter().map(cell))
            .collect();
        let width = cells
            .iter()
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line += &format!("{cell:width$}  ");
        }
    }
    let trimmed: Vec<_> = lines.iter().map(|line| line.trim_end()).collect();
    trimmed.join("\n")
}
