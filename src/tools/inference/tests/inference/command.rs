//! The output and the exit status of `quorate-prove`.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{ELECTION, ELECTION_PROOF, ENDLESS, edited};

fn examples() -> TempDir {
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
    fs::write(folder.path().join("binary.spec"), [0xff, 0xff]).unwrap();
    folder
}

fn run(arguments: &str) -> (i32, String) {
    run_in(examples().path(), arguments)
}

/// Runs the program. Returns its exit status, and all that it printed.
fn run_in(folder: &Path, arguments: &str) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-prove"))
        .args(arguments.split_whitespace())
        .current_dir(folder)
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().expect("no signal ends it"), printed)
}

#[test]
fn the_exit_status_tells_the_verdicts_apart() {
    for (arguments, status, words) in [
        ("election.spec", 0, "PROVED for any size: 1 of 1"),
        ("election --details", 0, "PROVED for any size: one_leader"),
        ("election.proof", 0, "PROVED"),
        ("election", 0, "PROVED"),
        ("election --guards", 0, "without it, `grant` breaks"),
        ("election --smtlib", 0, "(check-sat)"),
        ("election --runs", 0, "A run for `win`"),
        ("careless", 1, "VIOLATION"),
        ("idle", 1, "VACUOUS"),
        ("polite", 0, "--details prints the remarks"),
        ("polite --details", 0, "guards not needed"),
        ("polite --guards", 1, "before win { unneeded \"voted(n)\""),
        ("unproved", 0, "`prove unproved.spec --write` adds"),
        ("unproved --guards", 0, "without it, `grant` breaks"),
        ("unproved --search-limit 0", 1, "NOT PROVED"),
        ("unproved --search-limit soon", 2, "invalid value"),
        ("unproved --search-limit 4294967295", 0, "PROVED"),
        (
            "unproved election --search-limit 0",
            1,
            "PROVED for any size",
        ),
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
        let unwrapped = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(unwrapped.contains(words), "{arguments}: {printed}");
    }
}

#[test]
fn only_the_first_counterexample_is_printed() {
    assert_eq!(
        run("half --search-limit 0").1.matches(") is false").count(),
        1
    );
}

#[test]
fn files_from_windows_give_the_result_of_clean_ones() {
    let folder = examples();
    let save = |name, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    let marked = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf_16 = |text| -> Vec<u8> {
        marked(text)
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    let error = run_in(folder.path(), "wrong");
    save("wrong.spec", &utf_16("sort node\nsort Value"));
    assert_eq!(run_in(folder.path(), "wrong"), error);

    save("election.spec", marked(ELECTION).as_bytes());
    save("election.proof", &utf_16(ELECTION_PROOF));
    assert_eq!(run_in(folder.path(), "election --search-limit 0").0, 0);

    // Lines of UTF-8 cannot be added to UTF-16.
    let proof = utf_16("# Nothing yet.\n");
    save("unproved.proof", &proof);
    let (status, printed) = run_in(folder.path(), "unproved --write");
    assert!(status == 2 && printed.contains("UTF-8"), "{printed}");
    assert_eq!(
        fs::read(folder.path().join("unproved.proof")).unwrap(),
        proof
    );
}

#[test]
fn an_included_specification_may_begin_with_a_byte_order_mark() {
    let [text, proof] = [ELECTION, ELECTION_PROOF].map(|text| &*format!("\u{feff}{text}").leak());
    let included = quorate_prover::Specification::new("election", text, proof);
    assert_eq!(
        [included.text(), included.proof()],
        [ELECTION, ELECTION_PROOF]
    );
    included.properties().unwrap();
}

#[test]
fn a_proof_is_written_only_on_request_and_then_only_checked() {
    let folder = examples();
    let run = |arguments| run_in(folder.path(), arguments);
    let read = |file| fs::read_to_string(folder.path().join(file));
    assert_eq!(run("unproved.spec").0, 0);
    assert!(read("unproved.proof").is_err());

    assert_eq!(run("unproved.spec unproved.proof ./unproved --write").0, 0);
    let written = read("unproved.proof").unwrap();
    assert_eq!(run("unproved.spec --search-limit 0").0, 0);
    let (status, printed) = run("unproved.spec --write");
    assert!(status == 0 && !printed.contains("invariant"), "{printed}");
    assert_eq!(read("unproved.proof").unwrap(), written);
    assert_eq!(read("unproved.spec").unwrap(), ELECTION);
}

#[test]
fn writing_keeps_what_the_author_wrote() {
    let folder = examples();
    let read = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    let half = read("half.proof");
    assert_eq!(run_in(folder.path(), "half careless --write").0, 1);
    assert!(read("half.proof").starts_with(&format!("{half}\n\n#")));
    assert_eq!(run_in(folder.path(), "half --search-limit 0").0, 0);
    assert_eq!(read("careless.proof"), ELECTION_PROOF);
}

#[cfg(unix)]
#[test]
fn a_proof_that_cannot_be_written_is_still_printed() {
    let folder = examples();
    std::os::unix::fs::symlink("missing/folder", folder.path().join("unproved.proof")).unwrap();
    let (status, printed) = run_in(folder.path(), "unproved --write");
    assert_eq!(status, 2, "{printed}");
    assert!(
        printed.contains("invariant [one_vote]") && printed.contains("cannot write unproved.proof")
    );
}
