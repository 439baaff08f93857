//! The same history must get the same verdict in every accepted input form, or *spelling*: for
//! example without processes, without invocations, or in the folder of a Jepsen run.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use quorate_check_history::MODELS;
use tempfile::TempDir;

/// The exit status and all output of the command in this folder.
fn run_in(folder: &Path, arguments: &str) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_check-history"))
        .current_dir(folder)
        .args(arguments.split_whitespace())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[track_caller]
fn expect(text: &str, options: &str, status: i32, part: &str) {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("history"), text).unwrap();
    let (found, output) = run_in(folder.path(), &format!("history {options}"));
    assert!(found == status && output.contains(part), "{text}\n{output}");
}

/// Maps of EDN without a process, from events written as `type function value`.
fn anonymous(events: &str) -> String {
    let map = |event: &str| {
        let [kind, function, value] = event.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{event}")
        };
        format!("{{:type :{kind} :f :{function} :value {value}}}\n")
    };
    events.split("; ").map(map).collect()
}

/// Writes the sequential operations of one client in eight input forms. Each operation is given as
/// `function argument>result`.
fn spellings(operations: &str) -> [String; 8] {
    let mut texts = [const { String::new() }; 8];
    for (index, operation) in operations.split("; ").enumerate() {
        let (f, values) = operation.split_once(' ').unwrap();
        let (argument, result) = values.split_once('>').unwrap_or((values, values));
        let event = |kind, value| format!("{{:process 0 :type :{kind} :f :{f} :value {value}}}\n");
        let events = event("invoke", argument) + &event("ok", result);
        let start = 2 * index;
        let end = 2 * index + 1;
        let whole = format!(":f :{f} :value {argument} :result {result} :start {start} :end {end}");
        let object = |kind, value: &str| {
            let value = value.replace(' ', ",").replace("nil", "null");
            format!(r#"{{"process": 0, "type": "{kind}", "f": "{f}", "value": {value}}}"#)
        };
        let lines = [
            events.replace(":process 0 ", ""),
            events.replace("{:process", "#jepsen.history.Op{:process"),
            events,
            event("ok", result),
            format!("{{:process 0 {whole}}}\n"),
            format!("{{{whole}}}\n"),
            format!("0\t:invoke\t:{f}\t{argument}\n0\t:ok\t:{f}\t{result}\n"),
            object("invoke", argument) + &object("ok", result),
        ];
        for (text, line) in texts.iter_mut().zip(lines) {
            *text += &line;
        }
    }
    texts
}

#[test]
fn every_spelling_of_a_history_has_the_same_verdict() {
    for (operations, options, right, wrong) in [
        ("write 1; write 2; cas [2 3]; read nil>?", "", "3", "1"),
        ("add 1; add 2; read nil>?", "", "[1 2]", "[2]"),
        ("enqueue 1; enqueue 2; dequeue nil>?", "", "1", "2"),
        (
            "write [1 1]; write [2 2]; read [1 nil]>[1 ?]",
            "--independent",
            "1",
            "2",
        ),
    ] {
        for (value, status) in [(right, 0), (wrong, 1)] {
            for text in spellings(&operations.replace('?', value)) {
                expect(&text, options, status, "");
            }
        }
    }
}

#[test]
fn no_order_is_invented_for_completions_without_processes() {
    let text = anonymous("ok read 1; ok write 1");
    expect(&text, "", 0, "note: completions without");
    expect(&text, "", 0, "note: operations without a process");
    expect(
        &anonymous("ok read 2; ok write 1"),
        "--model register",
        1,
        "",
    );
}

#[test]
fn a_completion_without_a_process_finds_its_call_or_asks() {
    let writes = "invoke write 1; invoke write 2; ok write 2; fail write 1; invoke read nil";
    let reads = "invoke read nil; invoke write 1; ok write 1; invoke read nil; ok read 1";
    for (events, status, part) in [
        (format!("{writes}; ok read 2"), 0, ""),
        (format!("{writes}; ok read 1"), 1, ""),
        // The read that returns last may be the one that was called first.
        (format!("{reads}; ok read nil"), 0, "note: equal calls"),
        (format!("{reads}; ok read 2"), 1, ""),
        (
            "invoke write 1; invoke write 2; info write :timeout".into(),
            2,
            "line 3: expected a field process, to tell whether this completes line 1 or line 2",
        ),
        (
            "invoke write 1; ok write 1; ok write 1".into(),
            2,
            "line 3: expected an invoke",
        ),
        ("ok increment 5".into(), 2, "the amount of this increment"),
    ] {
        expect(&anonymous(&events), "--model register", status, part);
    }
}

#[test]
fn a_lock_without_processes_has_no_holder_to_check() {
    let text = anonymous("invoke acquire nil; ok acquire nil; invoke release nil; ok release nil");
    expect(&text, "--model lock", 2, "--model mutex");
    expect(&text, "--model mutex", 0, "");
}

#[test]
fn the_folder_of_a_jepsen_run_stands_for_its_history() {
    let root = TempDir::new().unwrap();
    let run = root.path().join("store/etcd/20240101T000000.000Z");
    fs::create_dir_all(&run).unwrap();
    symlink(
        "etcd/20240101T000000.000Z",
        root.path().join("store/latest"),
    )
    .unwrap();
    let expect_all = |status, part: &str| {
        for path in ["store", "store/latest", "store/etcd/20240101T000000.000Z/"] {
            let (found, output) = run_in(root.path(), &format!("{path} --model register"));
            assert!(found == status && output.contains(part), "{path}: {output}");
        }
    };
    expect_all(2, "expected the folder of a Jepsen run");
    for binary in ["test.fressian", "test.jepsen"] {
        fs::write(run.join(binary), b"JEPSEN\0\0\0\x01").unwrap();
        expect_all(2, &format!("{binary}: expected history.edn"));
    }

    // The files are added from the least to the most preferred, so the newest is always read.
    let log = ":nemesis\t:info\t:start\tnil\n0\t:invoke\t:write\t1\n\
        0\t:info\t:write\t1\tindeterminate: at jepsen.util$timeout\n\
        1\t:invoke\t:read\tnil\n1\t:ok\t:read\t1\n";
    fs::write(run.join("history.txt"), log).unwrap();
    expect_all(0, "2 operations");
    let file = fs::File::create(run.join("history.edn.gz")).unwrap();
    let mut packed = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
    write!(packed, "{}", anonymous("ok write 1; ok read 2")).unwrap();
    packed.finish().unwrap();
    expect_all(1, "read -> 2");
    fs::write(run.join("history.edn"), "\n{:type").unwrap();
    expect_all(2, "history.edn: line 2");
    let (_, output) = run_in(root.path(), "store --html store/latest/history.edn");
    assert!(output.contains("would overwrite"), "{output}");
}

#[test]
fn the_initial_value_may_be_any_value() {
    for (option, value) in [
        (":a", ":a"),
        ("/a", "\"/a\""),
        ("\"1\"", "\"1\""),
        ("true", "true"),
        ("[1,null]", "[1 nil]"),
    ] {
        let text = anonymous(&format!("invoke read nil; ok read {value}"));
        expect(
            &text,
            &format!("--model register --initial {option}"),
            0,
            "",
        );
    }
}

#[test]
fn the_help_names_every_model_in_short_lines() {
    let (_, help) = run_in(Path::new("."), "--help");
    let words: Vec<&str> = help.split([' ', ',', '\n']).collect();
    for (name, _) in MODELS {
        assert!(words.contains(name), "{name}");
    }
    assert!(help.lines().all(|line| line.len() <= 100), "{help}");
}
