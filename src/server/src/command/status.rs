//! The command `status`.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use clap::Args;
use serde_json::{Map, Value};

use super::{Cluster, ConfigFile, print_result};
use crate::client::Client;
use crate::config::Peer;
use crate::failure::Failure;
use crate::node::Status;

pub(super) const HELP: &str = "\
The exit status is 1 if a node does not answer, does not hear another, or cannot serve its \
clients. The standard error then says why.";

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
        let mut clients = Cluster::open(&self.config)?.connect_all();
        let mut broken_links = check(&mut clients);
        for (peer, client) in clients {
            let status = client.and_then(|mut client| client.request_json(&["STATUS"], TIMEOUT));
            let mut row: Row = vec![
                ("node".into(), peer.id.into()),
                ("clients".into(), peer.clients.into()),
                ("up".into(), status.is_ok().into()),
            ];
            let mut reasons = Vec::from_iter(broken_links.remove(&peer.id));
            match status {
                Ok(Status {
                    protocol,
                    mut adapter,
                    obstacle,
                }) => {
                    adapter.retain(|(name, _)| self.json || name == "silent_peers");
                    row.extend(protocol.into_iter().chain(adapter));
                    reasons.extend(obstacle);
                }
                Err(failure) => reasons.push(failure.reason().into()),
            }
            if self.json && !reasons.is_empty() {
                row.push(("error".into(), reasons.join("; ").into()));
            }
            errors.extend(
                reasons
                    .iter()
                    .map(|text| format!("\n  n{}: {text}", peer.id)),
            );
            rows.push(row);
        }
        let text = if self.json {
            let objects: Value = rows.into_iter().map(Map::from_iter).collect();
            format!("{objects:#}")
        } else {
            table(&rows)
        };
        print_result(&text).map_err(Failure::invalid)?;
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

/// Lets all nodes try their links at once, and describes the broken ones of each. That takes
/// seconds if a node is down, and the command fails then anyway, so it is left out.
fn check(clients: &mut [(Peer, Result<Client, Failure>)]) -> BTreeMap<u64, String> {
    if clients.iter().any(|(_, client)| client.is_err()) {
        return BTreeMap::new();
    }
    let ids: Vec<u64> = clients.iter().map(|(peer, _)| peer.id).collect();
    let check_one = |(peer, client): &mut (Peer, Result<Client, Failure>)| {
        // If this fails, so does `STATUS`, unless the node runs a release without the command.
        let unheard: Vec<u64> = client
            .as_mut()
            .ok()?
            .request_json(&["CHECK"], TIMEOUT)
            .ok()?;
        let present = unheard.iter().filter(|id| ids.contains(id));
        let names: Vec<_> = present.map(|id| format!("n{id}")).collect();
        let advice = "see the nodes' logs, and check their addresses and firewalls";
        let text = format!("does not hear {}: {advice}", names.join(", "));
        (!names.is_empty()).then_some((peer.id, text))
    };
    thread::scope(|scope| {
        let spawn = |client| scope.spawn(|| check_one(client));
        let threads: Vec<_> = clients.iter_mut().map(spawn).collect();
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        joined
            .filter_map(|outcome| outcome.expect("a request does not panic"))
            .collect()
    })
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
