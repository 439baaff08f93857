//! Traces of the model checker, replayed by real processes.

use std::process::Command;

use quorate_checker::cli::{find, find_check};
use quorate_checker::tooling::script_of;
use quorate_server_simulation::tooling::trace_replay::{NodeArguments, replay};

const SIMULATOR: &str = env!("CARGO_BIN_EXE_servers");

#[test]
fn processes_replay_traces() {
    for trace in [
        "register/no-write-back", // Messages arrive in an adversarial order.
        "raft/vote-forgotten",    // Timers fire, and a killed node restarts from its journal.
        "register/lying-disk",    // A journal loses acknowledged writes.
        "pbft/two-byzantine",     // Some nodes are Byzantine.
    ] {
        let output = Command::new(SIMULATOR)
            .args(["replay", "--live", trace])
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{trace}: {printed}{errors}");
        assert!(
            printed.contains("is violated here, too"),
            "{trace}: {printed}"
        );
    }
}

#[test]
fn a_process_that_differs_from_the_trace_is_found() {
    let registry = quorate_models::registry();
    let register = find(&registry, "register").unwrap();
    let script = script_of(find_check(register, "no-write-back").unwrap()).unwrap();
    let command = |arguments: &NodeArguments| {
        let mut command = Command::new(SIMULATOR);
        command
            .args(["run-node", "register", "no-retries"])
            .arg(arguments.node.to_string())
            .arg(arguments.controller.to_string())
            .arg(&arguments.data);
        command
    };
    let problem = replay(&script.unwrap(), &command, &mut |_| ())
        .unwrap_err()
        .to_string();
    assert!(problem.contains("from the trace"), "{problem}");
}
