//! The command `raft-kit`, with the Raft in Python and with programs that misbehave.

use std::process::Command;

#[track_caller]
fn assert_prints(arguments: &[&str], code: i32, expected: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kit"));
    let output = command.args(arguments).output().expect("it starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{}\n{text}",
        output.status
    );
}

#[test]
#[ignore = "needs python3"]
fn the_example_in_python_is_immune() {
    assert_prints(
        &["--skip=truncates-always", "python3", "examples/raft.py"],
        0,
        "31 immune, 0 exposed",
    );
}

#[test]
#[ignore = "needs python3"]
fn the_example_in_python_with_a_bug_is_exposed() {
    let arguments = [
        "--json",
        "--bug=figure-8-counted",
        "python3",
        "examples/raft.py",
        "figure-8",
    ];
    assert_prints(&arguments, 1, r#""verdict":"exposed""#);
    let violation = "Leader Completeness: n1 leads without the committed entry 1";
    assert_prints(&arguments[1..], 1, violation);
}

#[test]
fn mistakes_are_explained() {
    assert_prints(&["--list"], 0, "Figure 8");
    assert_prints(&["--bug=figure-9", "true"], 2, "see --list");
    assert_prints(&["./missing"], 2, "cannot start");
    assert_prints(&["true"], 2, "the program ended");
    assert_prints(&["--timeout=1", "cat"], 2, "flush");
    assert_prints(&["echo", "starting"], 2, "standard error");
    let idle = concat!(
        r#"{"state":{"term":0,"leads":false,"log":[],"commit":0,"sum":0,"voters":[0,1]},"#,
        r#""sent":[]}"#
    );
    let append = r#"[{"to":1,"kind":"append","term":0,"body":0}]}"#;
    for (answer, expected) in [
        (idle.into(), "nothing could be played"),
        (idle.replace("0,1", "1,2"), "there is no node 2"),
        (idle.replace("false", "true"), "`matched`"),
        (idle.replace("sum", "total"), "unknown field `total`"),
        (idle.replace("[]}", append), "`span`"),
    ] {
        let program =
            format!(r#"echo '{{"features":[]}}'; while read -r _; do echo '{answer}'; done"#);
        assert_prints(&["--bug=half-elects", "sh", "-c", &program], 2, expected);
    }
}
