//! `--memory` and `--timeout` hold for the whole process. GNU time measures its peak memory.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use tempfile::TempDir;

const LIMIT_MIB: usize = 64;

struct Run {
    status: i32,
    output: String,
    peak_mib: usize,
    has_page: bool,
}

fn run(content: &[u8], memory_mib: usize, options: &str) -> Run {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("history"), content).unwrap();
    // GNU time starts the command, because the peak memory of a direct child of this test would
    // include the test's own memory from before the `exec`.
    let output = Command::new("time")
        .current_dir(&folder)
        .args(["-f", "%M", env!("CARGO_BIN_EXE_check-history"), "history"])
        .args(["--memory", &memory_mib.to_string()])
        .args(options.split_whitespace())
        .output()
        .expect("GNU time is installed");
    let errors = String::from_utf8(output.stderr).unwrap();
    let peak_kib: usize = errors.lines().last().unwrap().parse().unwrap();
    Run {
        status: output.status.code().unwrap(),
        output: String::from_utf8(output.stdout).unwrap(),
        peak_mib: peak_kib.div_ceil(1024),
        has_page: folder.path().join("page.html").exists(),
    }
}

#[track_caller]
fn expect_unknown(content: &[u8], options: &str, work: &str) -> Run {
    let run = run(content, LIMIT_MIB, options);
    let message = format!("the memory limit of {LIMIT_MIB} MiB was reached while {work}");
    let output = &run.output;
    assert!(run.status == 3 && output.contains(&message), "{output}");
    assert!(output.contains("raise --memory"), "{output}");
    assert!(run.peak_mib <= LIMIT_MIB, "{} MiB", run.peak_mib);
    run
}

/// A file in gzip that unpacks to `head` and then a gigabyte of `body`, over and over.
fn gigabyte(head: &[u8], body: &[u8]) -> Vec<u8> {
    let member = |content: &[u8]| {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(content).unwrap();
        packed.finish().unwrap()
    };
    let mebibyte = member(&body.repeat((1 << 20) / body.len()));
    [member(head), mebibyte.repeat(1024)].concat()
}

#[test]
#[ignore = "needs GNU time"]
fn reading_ends_at_the_memory_limit_in_every_format() {
    for (head, body) in [
        ("", "{:process 0 :type :ok :f :read :value [:a :b :c :d]}\n"),
        (
            "",
            r#"{"process":0,"f":"add","value":[0.5,1.5],"start":1,"end":2}"#,
        ),
        ("", "0 :invoke :enqueue 1\n0 :ok :enqueue 1\n"),
        ("{:process 0 :type :ok :f :read :value [", "[] "),
        (r#"{"process": 0, "value": ""#, "x"),
        ("0 :invoke :write ", "x"),
    ] {
        expect_unknown(&gigabyte(head.as_bytes(), body.as_bytes()), "", "reading");
    }
}

#[test]
#[ignore = "needs GNU time"]
fn reading_a_recording_ends_at_the_memory_limit() {
    let frame = |content: &[u8]| {
        let length = u32::try_from(content.len()).unwrap().to_le_bytes();
        [&length, &crc32fast::hash(content).to_le_bytes(), content].concat()
    };
    // A header without settings, and the request to get the key `k`.
    let head = [b"qrtrec\0\x02", &frame(&[0, 0])[..]].concat();
    let request = frame(&[3, 0, 0, 0, 1, b'k']);
    expect_unknown(&gigabyte(&head, &request), "", "reading");
}

#[test]
#[ignore = "needs GNU time"]
fn checking_ends_at_the_memory_limit() {
    // The parsed history fits within the memory limit, until the check adds its own tables.
    let writes = (0..200_000).map(|value| format!("0 :ok :write {value}\n"));
    let text: String = writes.collect();
    let run = expect_unknown(text.as_bytes(), "--format json", "checking");
    let report: serde_json::Value = serde_json::from_str(&run.output).unwrap();
    assert_eq!(report["verdict"], "unknown");

    // A program that reads the report finds the same fields as after a complete check.
    let complete = self::run(b"0 :ok :read nil", LIMIT_MIB, "--format json");
    let complete: serde_json::Value = serde_json::from_str(&complete.output).unwrap();
    let fields = complete.as_object().unwrap().keys();
    assert!(fields.eq(report.as_object().unwrap().keys()), "{report}");
}

#[test]
#[ignore = "needs GNU time"]
fn making_the_page_ends_at_the_memory_limit() {
    // The page has to write each `<` as six bytes.
    let key = "<".repeat(600);
    let operation = |f| format!("{{:process 0 :type :ok :f :{f} :key \"{key}\" :value 1}}");
    let text = operation("write").repeat(15_000) + &operation("read");
    assert_eq!(run(text.as_bytes(), LIMIT_MIB, "").status, 0);
    let run = expect_unknown(text.as_bytes(), "--html page.html", "making the report");
    assert!(!run.has_page);
}

#[test]
fn the_time_limit_holds_for_input_that_never_ends() {
    let mut child = Command::new(env!("CARGO_BIN_EXE_check-history"))
        .args(["-", "--timeout", "0.1"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let _open_input = child.stdin.take();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(3));
    let message = "the time limit of 0.1 s was reached while reading";
    assert!(text.contains(message), "{text}");
}
