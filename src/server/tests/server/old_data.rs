//! The clusters that earlier servers wrote open whole. `../old_data/README.md` describes them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, eventually, free_address};
use crate::peers::await_health;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/old_data");

/// The file `sample.json`.
#[derive(Deserialize)]
struct Sample {
    nodes: Vec<u64>,
    addresses: Vec<String>,
    reads: Vec<Read>,
}

/// A command, and a part of the earlier server's reply.
#[derive(Debug, Deserialize)]
struct Read {
    /// With `None`, only the leader answers.
    node: Option<u64>,
    command: String,
    reply: String,
}

/// Unpacks the samples of a commit that have these names, or all if there is no name.
fn unpack(commit: &str, names: &[&str]) -> TempDir {
    let directory = TempDir::new().unwrap();
    let mut tar = Command::new("tar");
    let archive = format!("{ARCHIVES}/{commit}.tar.xz");
    tar.args(["-xJf", &archive]).args(names);
    assert!(tar.current_dir(&directory).status().unwrap().success());
    directory
}

/// Starts the nodes of an unpacked sample at free addresses. Those are replaced as text, so that
/// the files keep their old form.
fn start(directory: &Path) -> (Cluster, Sample) {
    let mut cluster = Cluster::empty();
    fs::rename(directory, cluster.path("")).unwrap();
    let manifest = fs::read_to_string(cluster.path("sample.json")).unwrap();
    let sample: Sample = serde_json::from_str(&manifest).unwrap();
    for old in &sample.addresses {
        let (old, new) = (format!("{old:?}"), format!("{:?}", free_address()));
        for id in &sample.nodes {
            let files = [format!("n{id}.toml"), format!("n{id}/members.json")];
            let files = files.map(|name| cluster.path(&name));
            for file in files.iter().filter(|file| file.exists()) {
                let mut text = fs::read_to_string(file).unwrap();
                // The checksum would no longer fit. A unit test reads a file that has one.
                if let Ok(Value::Object(checked)) = serde_json::from_str(&text)
                    && let Some(roster) = checked.get("roster")
                {
                    text = roster.to_string();
                }
                fs::write(file, text.replace(&old, &new)).unwrap();
            }
        }
    }
    sample.nodes.iter().for_each(|id| cluster.serve(*id));
    (cluster, sample)
}

/// The second start reads what the first has migrated.
fn restart(cluster: &mut Cluster, sample: &Sample) {
    sample.nodes.iter().for_each(|id| cluster.kill(*id));
    sample.nodes.iter().for_each(|id| cluster.serve(*id));
}

fn assert_whole(name: &str, cluster: &Cluster, sample: &Sample) {
    for read in &sample.reads {
        let answers = |id: &u64| {
            let reply = match cluster.request(*id, &read.command) {
                Ok(reply) => reply.unwrap_or("nil".into()),
                Err(failure) => failure.to_string(),
            };
            reply.contains(&read.reply)
        };
        let nodes = read.node.map_or(sample.nodes.clone(), |id| vec![id]);
        eventually(&format!("{name} answers {read:?}"), || {
            nodes.iter().any(answers).then_some(())
        });
    }
}

/// Checks all samples of a commit, and returns their protocols.
fn read_back(commit: &str) -> BTreeSet<String> {
    let samples = unpack(commit, &[]);
    let entries: Vec<_> = fs::read_dir(&samples).unwrap().flatten().collect();
    let mut protocols = BTreeSet::new();
    for entry in entries {
        let name = entry.file_name().into_string().unwrap();
        let (mut cluster, sample) = start(&entry.path());
        protocols.insert(cluster.config(0).protocol);
        let had_no_log = ["vsr", "vsr-all-killed"].contains(&&*name);
        assert_eq!(sample.reads.is_empty(), had_no_log);
        for _ in 0..2 {
            assert_whole(&name, &cluster, &sample);
            if had_no_log {
                let words = |id| format!("n{id}: it lost its log");
                (0..3).for_each(|id| cluster.expect("status --config c/n0.toml", 1, &words(id)));
            } else if name == "vsr-one-killed" {
                await_health(&cluster);
            }
            restart(&mut cluster, &sample);
        }
    }
    protocols
}

#[test]
fn the_data_of_commit_59953e41_is_read_back() {
    let protocols = ["database", "pbft", "quorum_register", "raft", "vsr"];
    assert!(read_back("59953e41").iter().eq(protocols));
}

#[test]
fn the_data_of_every_protocol_is_read_back() {
    let protocols = read_back("42eea52e");
    let services = quorate::server::built_in::services();
    let served = services.iter().map(|service| service.name().to_owned());
    assert_eq!(protocols, served.collect());
}

/// n3 was added, and n1 was removed. The config files of n0 and n2 show neither change.
#[test]
fn the_changed_members_of_raft_are_kept() {
    let names = ["raft-members", "raft-members-snapshot"];
    let samples = unpack("42eea52e", &names);
    for name in names {
        let (mut cluster, sample) = start(&samples.path().join(name));
        assert!(cluster.config(2).peer(3).is_none());
        restart(&mut cluster, &sample);
        eventually(&format!("the status of {name} shows its voters"), || {
            let rows = cluster.status();
            let shown = rows.iter().map(|row| json!([row["node"], row["voters"]]));
            let expected = json!([[0, [0, 2, 3]], [2, [0, 2, 3]], [3, [0, 2, 3]]]);
            (shown.collect::<Value>() == expected).then_some(())
        });

        cluster.kill(0);
        eventually(&format!("n2 and n3 of {name} are a majority"), || {
            cluster.request(2, "SET new blue").ok()
        });
        eventually(&format!("n3 of {name} has the write"), || {
            (cluster.request(3, "GET new") == Ok(Some("blue".into()))).then_some(())
        });
    }
}
