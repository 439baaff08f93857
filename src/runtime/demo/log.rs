//! The log: two members send items to a third in batches. The third is killed meanwhile, and each item is
//! appended once.

use std::collections::BTreeSet;

use super::{DemoCluster, Result, TIMEOUT, wrong};
use crate::remote::{Remote, display};
use crate::resp::Value;
use quorate_machine::NodeId;
use std::thread;
use std::time::Instant;

const LOG: NodeId = NodeId(0);
/// The number of clients of each of the other members, and of items per client.
const CLIENTS: usize = 8;
const ITEMS: usize = 50;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. n0 keeps a log; n1 and n2 collect items and send \
         them to it in batches.",
        cluster.directory.display()
    );
    cluster.start_all()?;
    let one = NodeId(1);
    cluster.expect(one, "RPUSH log hello", "1")?;
    cluster.expect(LOG, "LRANGE log 0 -1", "hello")?;

    let clients = 2 * CLIENTS;
    say!(
        "\n{clients} clients append {ITEMS} items each, one after the other. Meanwhile n0 is killed and \
         restarts."
    );
    let started = Instant::now();
    let contacts = [one, NodeId(2)].map(|node| cluster.configuration.clients.get(&node).copied());
    let appending: Vec<_> = (contacts.into_iter().flatten())
        .flat_map(|contact| (0..CLIENTS).map(move |client| (contact, client)))
        .map(|(contact, client)| {
            thread::spawn(move || {
                let mut remote =
                    Remote::connect(contact, TIMEOUT).map_err(|error| format!("{error}"))?;
                (0..ITEMS).try_for_each(|item| {
                    let item = format!("{}-{client}-{item}", contact.port());
                    match remote.ask(&["RPUSH", "log", &item]) {
                        Ok(Value::Number(_)) => Ok(()),
                        Ok(other) => Err(display(&other)),
                        Err(error) => Err(format!("{error}")),
                    }
                })
            })
        })
        .collect();
    cluster.kill(LOG)?;
    cluster.start(LOG, None)?;
    for appended in appending {
        let appended = appended
            .join()
            .unwrap_or_else(|_| Err("a client panicked".into()));
        appended.map_err(|reply: String| wrong("RPUSH log", "its position", &reply))?;
    }
    let items = clients * ITEMS;
    report!(started, "{items} items acknowledged");
    verify(cluster, items)?;
    cluster.terminate_all()
}

/// Checks that the log has each item once.
fn verify(cluster: &mut DemoCluster, items: usize) -> Result {
    let started = Instant::now();
    let reply = cluster.text(LOG, "LRANGE log 1 -1")?;
    let log: Vec<&str> = reply.lines().collect();
    let distinct: BTreeSet<_> = log.iter().collect();
    for (what, counted) in [("items", log.len()), ("different items", distinct.len())] {
        if counted != items {
            return Err(format!("{counted} {what} instead of {items}"));
        }
    }
    report!(started, "LRANGE log 1 -1 -> {items} items, each once");
    Ok(())
}
