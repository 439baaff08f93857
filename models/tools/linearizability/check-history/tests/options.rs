//! The answers of `check-history` to bad options, and to outputs that cannot be written.

use std::io;
use std::process::Command;

use crate::command::{Finished, run};

#[test]
fn an_error_names_the_option_and_what_it_takes() {
    for (options, message) in [
        (
            "--memory 2G",
            "--memory \"2G\": expected a whole number of MiB",
        ),
        ("--clock-error 1ms", "a whole number of microseconds"),
        ("--timeout -1", "--timeout \"-1\": expected seconds"),
        (
            "--format xml",
            "--format \"xml\": expected one of text, json",
        ),
        ("--html no/page", "cannot write the page no/page"),
    ] {
        let Finished { status, output, .. } = run("0 :ok :read nil", options);
        assert!(status == 2 && output.contains(message), "{output}");
    }
}

#[test]
fn an_error_keeps_its_status_if_nobody_reads_it() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_check-history"));
    assert_eq!(command.stderr(writer).status().unwrap().code(), Some(2));
}
