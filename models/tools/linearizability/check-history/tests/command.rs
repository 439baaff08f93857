//! `check-history`: formats, models, errors, exit statuses, and its page in a browser.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use fastrand::Rng;
use quorate_check_history::specifications::Store;
use quorate_check_history::{Options, check, parse};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::generate::{self, Size, make_stale, store_call};

/// The result of a command that has ended.
pub(crate) struct Finished {
    pub(crate) status: i32,
    /// The standard output, followed by the standard error.
    pub(crate) output: String,
    pub(crate) folder: TempDir,
}

/// Writes `content` to the file `history` in a new folder, and runs `check-history` on that file.
pub(crate) fn run(content: impl AsRef<[u8]>, options: &str) -> Finished {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("history"), content).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_check-history"));
    let output = command
        .current_dir(&folder)
        .arg("history")
        .args(options.split_whitespace())
        .output()
        .unwrap();
    Finished {
        status: output.status.code().unwrap(),
        output: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        folder,
    }
}

/// A write of 1 followed by a read, in each format. Tests replace `?` by the result of the read.
const FORMATS: [&str; 6] = [
    "{:type :invoke, :f :write, :value 1, :process 0}\r\n\
     {:type :ok, :f :write, :value 1, :process 0}
     {:type :invoke, :f :read, :value nil, :process 1}\n\
     {:type :ok, :f :read, :value ?, :process 1}",
    concat!(
        "[#jepsen.history.Op{:type :invoke :f :write :value [:x 1] :process 0 :time 5} ",
        "; a comment",
        "\n",
        "        {:type :info :f :start :process :nemesis :time 6 ",
        r#":value [:isolated {"n1" #{"n2"}} -2.5E-3 1/3]}"#,
        "\n",
        "        {:type :ok :f :write :value [:x 1] :process 0 :time 7 ",
        r#":note "\b\f\u00e9 \\b" :big 123456789012345678901N :sum 1.5M"#,
        "\n",
        r#"         :at #inst "2020-01-01T00:00:00Z" :node #object[a.B$C 0x1f "n1"] "#,
        r#":data #:a{:b ##NaN :c #'a/b :d #"\d+\"}" :e 18446744073709551615}}"#,
        "\n",
        "        {:type :invoke :f :read :value [:x nil] :process 1 :time 8} ",
        "{:type :ok :f :read :value [:x ?] :process 1 :time 9}]"
    ),
    concat!(
        r#"[{"type": "invoke", "f": "write", "value": 1, "process": 0}, "#,
        r#"{"type": "ok", "f": "write", "process": 0},"#,
        "\n",
        r#"        {"type": "invoke", "f": "read", "process": 0}, "#,
        r#"{"type": "ok", "f": "read", "value": ?, "process": 0}]"#
    ),
    concat!(
        r#"{"process": "é", "f": "get", "key": "x", "result": ?, "#,
        r#""start": 1700000000000000003, "end": 1700000000000000004}"#,
        "\n",
        r#"       {"process": "b", "f": "put", "key": "x", "value": 1, "#,
        r#""start": 1700000000000000001, "end": 1700000000000000002}"#
    ),
    "INFO  jepsen.util - 0\t:invoke\t:write\t1\nINFO  jepsen.util - 0\t:info\t:write\t:timed-out
     INFO  jepsen.util - 1  :invoke :read   nil\nINFO  jepsen.util - 1  :ok     :read   ?\n",
    "0 :invoke :append 1\n0 :ok :append 1\n1 :invoke :read nil\n1 :ok :read [?]",
];

#[test]
fn every_format_is_told_by_its_content_with_or_without_gzip() {
    for (format, (read, status)) in FORMATS
        .iter()
        .flat_map(|format| [(format, ("1", 0)), (format, ("2", 1))])
    {
        let text = format.replace('?', read);
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(text.as_bytes()).unwrap();
        let packed = packed.finish().unwrap();
        let plain = run(&text, "--initial nil");
        assert_eq!(plain.status, status, "{text}: {}", plain.output);
        assert_eq!(run(&packed, "--initial nil").output, plain.output);
        assert_eq!(run(&packed[..packed.len() - 3], "").status, 2);
    }
}

/// Builds a Jepsen log of operations that run one after the other. Operations are separated by `; `
/// and written as `process function argument>result`. The result defaults to the argument, and
/// `fail` or `info` in its place gives the operation that outcome.
pub(crate) fn log(operations: &str) -> String {
    let lines = |operation: &str| {
        let [process, function, values] = operation.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{operation}")
        };
        let (argument, result) = values.split_once('>').unwrap_or((values, values));
        let (kind, result) = if matches!(result, "fail" | "info") {
            (result, argument)
        } else {
            ("ok", result)
        };
        format!(
            "{process} :invoke :{function} {argument}\n{process} :{kind} :{function} {result}\n"
        )
    };
    operations.split("; ").map(lines).collect()
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of short cases")]
fn every_model_accepts_the_right_result_and_refuses_a_wrong_one() {
    for (model, options, operations, right, wrong) in [
        (
            "register",
            "",
            "0 write 1; 0 write 2>fail; 0 cas [1 3]>fail; 0 cas [2 4]>false; 0 read nil>?",
            "1",
            "2",
        ),
        ("register", "--initial 7", "0 cas [? 1]", "7", "nil"),
        (
            "register",
            "--independent --initial nil",
            "0 write [:x 1]; 0 cas [? [1 2]]",
            ":x",
            ":y",
        ),
        (
            "kv",
            "",
            "0 put 1; 0 append 2; 0 increment 3>15; 0 add 1; 0 get nil>16; 0 delete nil; \
             0 get nil>?",
            "\"\"",
            "16",
        ),
        ("kv", "", "0 put \"\"; 0 get nil>?", "\"\"", "nil"),
        (
            "set",
            "",
            "0 add 1; 0 add 2>info; 0 add 3; 0 remove 3; 0 read nil>?",
            "#{2 1}",
            "[1 1]",
        ),
        (
            "counter",
            "",
            "0 add 2; 0 add 3>info; 0 increment 1>3; 0 read nil>?",
            "6",
            "5",
        ),
        (
            "queue",
            "",
            "0 dequeue nil; 0 enqueue :a; 0 enqueue :b; 1 dequeue nil>?",
            ":a",
            ":b",
        ),
        (
            "lock",
            "",
            "0 acquire nil>5; 1 acquire nil>false; 0 release nil; 1 acquire nil>?",
            "9",
            "5",
        ),
        (
            "lock",
            "--model lock",
            "0 acquire nil; ? release nil",
            "0",
            "1",
        ),
        (
            "mutex",
            "--model mutex",
            "0 acquire nil; 1 ? nil",
            "release",
            "acquire",
        ),
        (
            "log",
            "",
            "0 append 7; 0 append 8; 0 read nil>?",
            "[7 8]",
            "[8 7]",
        ),
        (
            "log",
            "",
            "0 append :a>0; 0 append :b>?; 0 read 1>[:b]",
            "1",
            "2",
        ),
    ] {
        for (value, expected) in [(right, 0), (wrong, 1)] {
            let Finished { status, output, .. } =
                run(log(&operations.replace('?', value)), options);
            let guessed = if options.contains("--model") {
                ""
            } else {
                " (guessed)"
            };
            assert!(
                status == expected && output.contains(&format!("model {model}{guessed}\n")),
                "{operations}, {value}: {output}"
            );
        }
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of short cases")]
fn bad_input_is_named_by_line_with_what_was_expected() {
    let write = log("0 write 1");
    for (text, options, expected) in [
        ("\nhello", "", "line 2: expected a map in EDN or JSON"),
        (
            "[{:process 0 :type :invoke :f :read}\n",
            "",
            "line 2: expected ]",
        ),
        ("[]\n{}", "", "line 2: expected the end of the file"),
        (
            "\n\n{:process 0 :type :invoke",
            "",
            "line 3: expected a map in EDN",
        ),
        (
            "\n{\"process\": 0,,}",
            "",
            "line 2: expected an object in JSON",
        ),
        (
            "{:type :invoke :f :read :process 0}\n{:type :invoke :f :read}",
            "",
            "line 2: expected a field process",
        ),
        ("0 :done :read 1", "", "line 1: expected a field type"),
        (
            "0 :invoke :read nil\n0 :info :read nil\n0 :ok :read 1",
            "",
            "line 3: expected an invoke of process 0",
        ),
        (
            "0 :invoke :read nil\n0 :invoke :read nil",
            "",
            "line 2: expected the outcome of line 1",
        ),
        (
            "0 :invoke :read nil\n0 :ok :write 1",
            "",
            "line 2: expected the function of line 1",
        ),
        (
            "{:process 0 :f :read :start 5 :end 4}",
            "",
            "line 1: expected an end that is not before",
        ),
        (
            "{:process 0 :f :read :start 5 :result 4}",
            "",
            "line 1: expected an end",
        ),
        (
            "{:process 0 :f :read :start 5 :ende 6}",
            "",
            "line 1: expected an end",
        ),
        (
            "{:process 0 :f :read :value 1 :start 5 :end 6}\n{:process 0 :type :invoke :f :read}",
            "",
            "line 2: expected a whole operation",
        ),
        (
            "0 :invoke :cas 1",
            "",
            "line 1: expected [expected new], found 1",
        ),
        ("qrtrec\0\x09", "", "expected a recording of this version"),
        (
            &write,
            "--model queue",
            "lines 1 and 2: expected enqueue, dequeue or drain, found :write",
        ),
        (&write, "--model stack", "expected one of register"),
        (&write, "--timeout -1", "expected seconds"),
        (
            &write,
            "--model kv --initial 1",
            "--initial is for register and counter",
        ),
        (&write, "--html history", "would overwrite"),
        (&write, "history", "one at a time"),
    ] {
        let Finished { status, output, .. } = run(text, options);
        assert!(status == 2 && output.contains(expected), "{text}: {output}");
    }
}

#[track_caller]
pub(crate) fn expect(text: &str, options: &str, status: i32, part: &str) {
    let Finished {
        status: found,
        output,
        ..
    } = run(text, options);
    assert!(found == status && output.contains(part), "{text}: {output}");
}

#[test]
fn only_the_value_of_an_event_is_taken_for_an_echo_and_with_a_note() {
    let events = |field| {
        format!(
            "{{:process 0 :type :invoke :f :append :value 1}} {{:process 0 :type :ok :f :append \
             :{field} 1}}"
        )
    };
    let whole = "{:process 0 :f :append :value 1 :result 1 :start 0 :end 1}";
    for (text, status, part) in [
        (whole.into(), 1, "append 1 -> 1"),
        (events("result"), 1, "append 1 -> 1"),
        (events("value"), 3, "note: appends"),
        (log("0 append 0; 0 append 0>1"), 0, "model log"),
    ] {
        expect(&text, "--model log", status, part);
    }
}

#[test]
fn no_result_is_rounded_dropped_or_made_up() {
    for (fields, status, part) in [
        (r#""result":18446744073709551615"#, 1, "551615"),
        (r#""result":18446744073709551616"#, 2, "64 bits"),
        (r#""result":[{"a":-9223372036854775809}]"#, 2, "64 bits"),
        (r#""result":"\":18446744073709551616""#, 1, "551616"),
        (r#""result":1,"id":{"f":18446744073709551616}"#, 0, ""),
        (r#""result":1.0"#, 1, "1.0"),
        (r#""value":1"#, 0, ""),
        (r#""output":1"#, 2, "line 2: expected a field result"),
        (r#""result":5,"r\u0065sult" :1"#, 2, "twice"),
        (r#""result":{"a":1,"a":2}"#, 2, "twice"),
    ] {
        let text = format!(r#"{{"process":0,"f":"read",{fields},"start":0,"end":1}}"#);
        expect(&format!("\n{text}"), "--initial 1", status, part);
    }
    for (fields, part) in [
        (":output 1", "line 2: expected a field result"),
        (":value nil :value 1", "twice"),
    ] {
        let call = "{:process 0 :type :invoke :f :read}";
        expect(
            &format!("{call}\n{{:process 0 :type :ok :f :read {fields}}}"),
            "",
            2,
            part,
        );
    }
}

#[test]
fn numbers_in_edn_are_told_apart_at_any_depth() {
    for (written, other) in [("1", "1.0"), ("{:a [#b 1]}", "{:a [#b 1.0]}")] {
        for (read, status) in [(written, 0), (other, 1)] {
            expect(
                &log(&format!("0 put {written}; 0 get nil>{read}")),
                "",
                status,
                "",
            );
        }
    }
}

#[test]
fn nesting_is_refused_just_past_the_limit() {
    for (open, close) in [
        ("[", "]"),
        ("#{", "}"),
        ("{:a ", "}"),
        ("#a ", ""),
        ("#_", " 1"),
        (r#"("\")" \) "#, ")"),
    ] {
        for (depth, status, part) in [(128, 3, "nothing to check"), (129, 2, "128 levels")] {
            let value = format!("{}1{}", open.repeat(depth), close.repeat(depth));
            let map = format!("{{:process 0 :type :invoke :f :write :value {value}}}");
            expect(&map, "", status, part);
            expect(&format!("0 :invoke :write {value}"), "", status, part);
        }
    }
}

#[test]
fn damaged_text_never_panics() {
    let mut accepted = 0;
    for seed in crate::seeds(5000) {
        let rng = &mut Rng::with_seed(seed);
        let [mut text, other] =
            [(); 2].map(|()| rng.choice(FORMATS).unwrap().replace('?', "1").into_bytes());
        for _ in 0..rng.usize(1..4) {
            let at = rng.usize(..text.len() - 8);
            let from = rng.usize(..other.len() - 8);
            text.splice(
                at..at + rng.usize(..8),
                other[from..from + rng.usize(..8)].iter().copied(),
            );
        }
        match parse(&text).and_then(|history| {
            check(&history, &Options::default()).map(|report| report.html() + &report.to_string())
        }) {
            Ok(_) => accepted += 1,
            Err(error) => {
                let why = error.to_string();
                assert!(why.starts_with("line") && why.contains("expected"), "{why}");
            }
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn json_has_the_conflict_and_the_longest_order() {
    let stale = log("0 write 1; 1 read nil>1; 0 write 2; 1 read nil>1; 0 write 3");
    let report: Value = serde_json::from_str(&run(&stale, "--format json").output).unwrap();
    let finding = &report["findings"][0];
    let lines: Value = finding["operations"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["lines"].clone())
        .collect();
    assert_eq!(
        json!([report["verdict"], finding["order"], lines]),
        json!(["invalid", [0, 1, 2], [[5, 6], [7, 8]]])
    );
    let Finished { status, output, .. } = run(&stale, "--timeout 0");
    assert!(status == 3 && output.contains("the time limit"), "{output}");
}

#[test]
fn the_example_of_the_book_is_true() {
    let blocks: Vec<_> = include_str!("../../../../book/reference/histories.md")
        .split("```")
        .collect();
    let output = run(blocks[1].trim_start_matches("json\n"), "").output;
    assert!(blocks[3].ends_with(&output), "{output}");
}

/// Needs `chromium` on the path, or a browser in `CHROMIUM`.
#[test]
#[ignore = "needs Chromium"]
fn the_page_of_ten_thousand_operations_works_in_a_browser() {
    let rng = &mut Rng::with_seed(2);
    let size = Size {
        operations: 10_000,
        clients: 10,
        unknown_percent: 2,
    };
    let mut history = generate::run(&Store::default(), rng, size, |rng, number| {
        (rng.usize(..3), store_call(rng, number))
    });
    make_stale(rng, &mut history);
    let fault =
        "{:process :nemesis :type :info :f :cut :value \"</script> n1\" :time 0}\n".to_owned();
    let Finished { status, folder, .. } = run(fault + &generate::edn(&history), "--html page.html");
    assert_eq!(status, 1);
    let page = folder.path().join("page.html");
    let html = fs::read_to_string(&page).unwrap();
    assert!(!html.contains("http") && !html.contains("src="));
    fs::write(
        &page,
        format!("{html}<script>{}</script>", include_str!("page.js")),
    )
    .unwrap();
    let named = std::env::var("CHROMIUM");
    let mut browser = Command::new(named.as_deref().unwrap_or("chromium"));
    browser.args(
        "--headless --disable-gpu --no-first-run --disable-background-networking \
         --disable-component-update --window-size=1400,900 --dump-dom"
            .split(' '),
    );
    browser.args((page.metadata().unwrap().uid() == 0).then_some("--no-sandbox"));
    let output = browser
        .arg(format!("--user-data-dir={}", folder.path().display()))
        .arg(&page)
        .output()
        .expect("Chromium is on the path, or CHROMIUM names a browser");
    let document = String::from_utf8(output.stdout).unwrap();
    let title = document
        .lines()
        .find(|line| line.contains("<title>"))
        .unwrap();
    println!("{title}");
    assert!(title.contains("<title>passed"));
}
