//! The output and the exit status of `quorate-prove`.

use std::fs;
use std::process::Command;

use crate::{ELECTION, ELECTION_PROOF, ENDLESS, edited};

/// Runs the program in a folder of examples. Returns its exit status, and all that it printed.
fn run(arguments: &str) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let polite = edited(ELECTION, "require majority", "require voted(n) & majority");
    let unguarded = edited(ELECTION, "require !voted(n)", "");
    let careless = edited(&unguarded, "require majority M. vote(M, n)", "");
    let idle = edited(ELECTION, "require !voted(n)", "require false");
    for (name, text) in [
        ("election.spec", ELECTION),
        ("election.proof", ELECTION_PROOF),
        ("unproved.spec", ELECTION),
        ("polite.spec", &polite),
        ("polite.proof", ELECTION_PROOF),
        ("careless.spec", &careless),
        ("careless.proof", ELECTION_PROOF),
        ("half.spec", ELECTION),
        (
            "half.proof",
            "invariant [one_vote] vote(N, C) & vote(N, D) -> C = D",
        ),
        ("idle.spec", &idle),
        ("idle.proof", ELECTION_PROOF),
        ("endless.spec", ENDLESS),
        ("wrong.spec", "sort node\nsort Value"),
    ] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    fs::write(folder.path().join("binary.spec"), [0xff, 0xfe]).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-prove"))
        .args(arguments.split_whitespace())
        .current_dir(&folder)
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().expect("no signal ends it"), printed)
}

#[test]
fn the_exit_status_tells_the_verdicts_apart() {
    for (arguments, status, words) in [
        ("election.spec", 0, "PROVED for any size: one_leader"),
        ("election.proof", 0, "PROVED"),
        ("election", 0, "PROVED"),
        ("election --guards", 0, "without it, `grant` breaks"),
        ("election --smtlib", 0, "(check-sat)"),
        ("election --runs", 0, "A run for `win`"),
        ("careless", 1, "UNSAFE"),
        ("idle", 1, "VACUOUS"),
        ("polite", 0, "PROVED"),
        ("polite --guards", 1, "before win { unneeded \"voted(n)\""),
        ("unproved", 1, "NOT PROVED"),
        ("unproved election", 1, "PROVED for any size"),
        ("wrong", 2, "--> wrong.spec:2:6"),
        ("wrong --smtlib", 2, "--> wrong.spec:2:6"),
        ("missing", 2, "cannot read missing.spec"),
        ("binary", 2, "cannot read binary.spec"),
        ("", 2, "name a file"),
        ("election --smtlib --guards", 2, "cannot be used with"),
        ("election --limit 1", 0, "PROVED"),
        ("election --limit 0", 2, "invalid value '0' for '--limit"),
        ("election endless", 3, "GAVE UP"),
    ] {
        let (found, printed) = run(arguments);
        assert_eq!(found, status, "{arguments}: {printed}");
        assert!(printed.contains(words), "{arguments}: {printed}");
    }
}

#[test]
fn only_the_first_counterexample_is_printed() {
    assert_eq!(run("half").1.matches(") is false").count(), 1);
}
