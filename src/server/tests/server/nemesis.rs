//! Runs the nemesis on the command `quorate`. `NEMESIS_SECONDS` makes the run on Raft longer.

use std::time::Duration;
use std::{env, fs};

use quorate::machine::NodeSet;
use quorate_server_simulation::{Count, Nemesis, NemesisError, Violation, Workload};
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Command {
    Get,
    Set(u64),
    Incr,
}

fn words((key, command): &(u64, Command)) -> Vec<String> {
    let line = match command {
        Command::Get => format!("GET k{key}"),
        Command::Set(value) => format!("SET k{key} {value}"),
        Command::Incr => format!("INCR k{key}"),
    };
    line.split(' ').map(String::from).collect()
}

/// All values are numbers, so the text of a value is also its JSON.
fn apply(value: &mut Option<u64>, (_, command): &(u64, Command)) -> Value {
    match command {
        Command::Get => {}
        Command::Set(new) => {
            *value = Some(*new);
            return json!("OK");
        }
        Command::Incr => *value.get_or_insert(0) += 1,
    }
    json!(value)
}

fn nemesis(init_arguments: &[&str], clients: Workload<(u64, Command)>) -> Nemesis {
    let workload = clients.linearizable(|(key, _)| *key, apply);
    Nemesis::new(env!("CARGO_BIN_EXE_quorate"), 3, workload, words).init_arguments(init_arguments)
}

#[test]
fn raft_is_linearizable_under_kills_pauses_and_partitions() {
    let request = |number| {
        let command = match number % 3 {
            0 => Command::Set(number * 1000),
            1 => Command::Incr,
            _ => Command::Get,
        };
        // Most pipelines stay on one key, since their order is checked for each key.
        (number / 8 % 8, command)
    };
    // Each client has a connection to each node, where they share entries and read indices.
    let clients = Workload::default().clients(24, NodeSet::first(3), request);
    let seconds = env::var("NEMESIS_SECONDS").map_or(10, |text| text.parse().unwrap());
    let totals = nemesis(&["--protocol=raft", "--set=snapshot_entries=20"], clients)
        .configure(|config| {
            // One node gives up before its clients do, so that they see refusals and go on.
            if config.node == 1 {
                config.call_timeout_ms = 250;
            }
        })
        .run(Duration::from_secs(seconds))
        .unwrap_or_else(|error| panic!("\n{error}"));
    println!("{totals}");
    for count in [
        Count::Kill,
        Count::Pause,
        Count::DroppedMessage,
        Count::Pipeline,
    ] {
        assert!(totals[count] > 0, "{totals}");
    }
}

/// Gossip acknowledges a write before the other nodes have it, and never claims otherwise.
#[test]
fn the_stale_reads_of_gossip_are_caught() {
    // With a single writer there are no conflicting values, which `GET` would refuse.
    let clients = Workload::default()
        .clients(1, NodeSet::first(1), |number| (0, Command::Set(number)))
        .clients(3, NodeSet::first(3), |_| (0, Command::Get));
    let outcome = nemesis(&["--protocol=gossip"], clients).run(Duration::from_secs(120));
    let Err(NemesisError::Failed {
        violation, kept, ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    println!("{violation}");
    assert!(
        matches!(violation, Violation::NotLinearizable { .. }),
        "{violation}"
    );
    assert!(kept.join("history.txt").exists() && kept.join("n0.log").exists());
    fs::remove_dir_all(kept).unwrap();
}
