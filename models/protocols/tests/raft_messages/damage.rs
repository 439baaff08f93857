//! Seeded damage to logs: a correct log is never refused, and a wrong one that keeps its evidence
//! is never passed.

use quorate_conform::Verdict;
use quorate_conform::messages::Rule;
use quorate_simulation::Rng;
use serde_json::{Value as Json, json};

use crate::recorder::NodeLog;
use crate::{FULL_RUNS, PAPER_RUNS, judge};

/// The lines of each node.
type Files = Vec<Vec<Json>>;

/// The fewest lines whose loss from the middle of a log is sure to show in the other logs.
const STRETCH_LINES_MIN: usize = 20;

fn unnumbered(logs: &[NodeLog]) -> Files {
    logs.iter().map(|log| log.lines.clone()).collect()
}

pub(crate) fn numbered(logs: &[NodeLog]) -> Files {
    let mut files = unnumbered(logs);
    for (seq, line) in files.iter_mut().flat_map(|lines| (1..).zip(lines)) {
        line["seq"] = json!(seq);
    }
    files
}

fn written(files: &Files, mut write: impl FnMut(&Json) -> String) -> Vec<String> {
    let text = |lines: &Vec<Json>| lines.iter().map(|line| write(line) + "\n").collect();
    files.iter().map(text).collect()
}

pub(crate) fn texts(files: &Files) -> Vec<String> {
    written(files, Json::to_string)
}

/// A name as it is, as Go would write it, or in snake case.
fn respelled(name: &str, style: u64) -> String {
    let letter = |(at, letter): (usize, char)| match style {
        1 if at == 0 => letter.to_uppercase().to_string(),
        2 if at > 0 && letter.is_uppercase() => format!("_{}", letter.to_lowercase()),
        _ => letter.to_string(),
    };
    name.char_indices().map(letter).collect()
}

/// The same line in other spellings. Each command becomes a number of more than 64 bits, which
/// differs from the others only in its last digits.
fn rewritten(json: &Json, rng: &mut Rng, commands: &mut Vec<Json>) -> String {
    if let Some(items) = json.as_array() {
        let items: Vec<_> = items
            .iter()
            .map(|it| rewritten(it, rng, commands))
            .collect();
        return format!("[{}]", items.join(", "));
    }
    let Some(fields) = json.as_object() else {
        return json.to_string();
    };
    let field = |(key, value): (&String, &Json)| {
        let value = match (key.as_str(), value.as_str()) {
            ("type", Some(name)) => format!("\"{}\"", respelled(name, rng.below(3))),
            ("command", Some(_)) => {
                commands.extend((!commands.contains(value)).then(|| value.clone()));
                let place = commands.iter().position(|known| known == value).unwrap();
                ((1_u128 << 70) + place as u128).to_string()
            }
            _ => rewritten(value, rng, commands),
        };
        format!("\"{}\": {value}", respelled(key, rng.below(3)))
    };
    format!(
        "{{{}}}",
        fields.iter().map(field).collect::<Vec<_>>().join(", ")
    )
}

/// The files with all the damage that loses nothing: other spellings, large numbers, a logger's
/// additions, plain text, and torn lines.
fn disguised(files: &Files, rng: &mut Rng) -> Vec<String> {
    let frames = [
        ("", ""),
        ("2027-01-05T10:00:00Z INFO raft ", ""),
        ("\x1b[32mINFO\x1b[0m span{id=1}: \x1b[2m", "\x1b[0m"),
        ("n1-1  | {\"thread\": 7} ", " caller=tap.go:12\r"),
        ("listening on port 80\nJan 05 host raft[7]: ", " {}"),
    ];
    let mut commands = Vec::new();
    written(files, |line| {
        let (prefix, suffix) = rng.any_of(&frames);
        let text = rewritten(line, rng, &mut commands);
        let is_torn = line["type"] == "Start" && rng.one_in(2);
        let torn = if is_torn {
            rng.any_index(text.len())
        } else {
            0
        };
        format!("{}{prefix}{text}{suffix}", &text[..torn])
    })
}

/// The files with a comma too many in one line.
fn malformed(files: &Files, rng: &mut Rng) -> Vec<String> {
    let mut left = rng.any_index(files.iter().map(Vec::len).sum());
    written(files, |line| {
        let text = line.to_string();
        left = left.wrapping_sub(1);
        if left == usize::MAX {
            format!("{},}}", &text[..text.len() - 1])
        } else {
            text
        }
    })
}

/// The files with one more message, to a node that does not exist.
fn with_stray(files: &Files, rng: &mut Rng) -> Vec<String> {
    let mut files = files.clone();
    let node = rng.any_index(files.len());
    let lines = &mut files[node];
    let is_request = |line: &&Json| line["from"] == node && line["type"] == "AppendEntries";
    let other = json!({"node": node, "type": "Other", "from": node, "term": 1});
    let mut stray = lines.iter().rfind(is_request).cloned().unwrap_or(other);
    stray["to"] = json!("nobody");
    stray["seq"] = json!(lines.len() + 1);
    lines.push(stray);
    texts(&files)
}

/// The ways in which files lose lines. Each comes with false if only `seq` is sure to show it.
fn losses(files: &Files, rng: &mut Rng) -> Vec<(String, bool, Vec<Vec<String>>)> {
    let write = |lines: &Vec<Json>| lines.iter().map(Json::to_string).collect();
    let files: Vec<Vec<String>> = files.iter().map(write).collect();
    let node = rng.any_index(files.len());
    let length = files[node].len();
    let cut = rng.any_index(length);
    let mut ranges = vec![0..length, 0..cut, 0..1, cut..length, cut..cut + 1];
    if let Some(spare) = length.checked_sub(STRETCH_LINES_MIN) {
        let first = rng.any_index(spare);
        ranges.push(first..first + STRETCH_LINES_MIN + rng.any_index(spare - first));
    }
    let mut losses = Vec::new();
    for lost in ranges {
        let mut damaged = files.clone();
        let is_message = |line: &String| line.contains("\"from\"");
        let is_long =
            lost.len() >= STRETCH_LINES_MIN && files[node][lost.clone()].iter().any(is_message);
        let shows = lost.start == 0 || lost.end == length || is_long;
        damaged[node].drain(lost.clone());
        losses.push((format!("without {lost:?} of n{node}"), shows, damaged));
    }
    let cuts: Vec<_> = files
        .iter()
        .map(|lines| rng.any_index(lines.len()))
        .collect();
    let (heads, tails) = (files.iter().zip(&cuts))
        .map(|(lines, cut)| (lines[..*cut].to_vec(), lines[*cut..].to_vec()))
        .unzip();
    losses.push((format!("ending at {cuts:?}"), true, heads));
    losses.push((format!("beginning at {cuts:?}"), true, tails));
    losses
}

/// Damages logs that break `rule`, in each way that keeps the evidence or shows its loss.
pub(crate) fn assert_never_passed(logs: &[NodeLog], rule: Rule) {
    let files = numbered(logs);
    for seed in 0..4 {
        let mut rng = Rng::of_run(seed);
        let summary = judge(&disguised(&files, &mut rng));
        assert!(summary.broken_rules().eq([rule]), "{rule}: {summary}");
        let twice = texts(&files).iter().map(|text| text.repeat(2)).collect();
        for damaged in [
            malformed(&files, &mut rng),
            with_stray(&files, &mut rng),
            twice,
        ] {
            let summary = judge(&damaged);
            assert_ne!(summary.verdict(), Verdict::Pass, "{rule}: {summary}");
        }
    }
}

/// Runs `false_alarms` on each correct run, with a seed of its own.
fn assert_none(false_alarms: impl Fn(&[NodeLog], &mut Rng) -> Vec<String>) {
    let mut all = Vec::new();
    for (seed, run) in (0..).zip(PAPER_RUNS.iter().chain(&*FULL_RUNS)) {
        let found = false_alarms(&run.logs, &mut Rng::of_run(seed));
        all.extend(found.iter().map(|words| format!("{}, {words}", run.name)));
    }
    assert!(all.is_empty(), "{}", all.join("\n"));
}

#[test]
fn damage_that_loses_nothing_changes_no_verdict() {
    assert_none(|logs, rng| {
        let files = numbered(logs);
        let summary = judge(&disguised(&files, rng));
        let is_changed = summary.verdict() != judge(&texts(&files)).verdict();
        Vec::from_iter(is_changed.then(|| summary.to_string()))
    });
}

#[test]
fn a_malformed_line_or_a_stray_name_causes_no_refusal() {
    assert_none(|logs, rng| {
        let files = numbered(logs);
        let unreadable = judge(&malformed(&files, rng));
        let stray = judge(&with_stray(&files, rng));
        let wrong = [
            (unreadable.verdict() != Verdict::Inconclusive).then_some(unreadable),
            (stray.verdict() == Verdict::Violation).then_some(stray),
        ];
        wrong.iter().flatten().map(ToString::to_string).collect()
    });
}

#[test]
fn lost_lines_cause_no_refusal_that_does_not_warn_of_them() {
    assert_none(|logs, rng| {
        let mut false_alarms = Vec::new();
        for (has_seq, files) in [(true, numbered(logs)), (false, unnumbered(logs))] {
            for (name, shows, damaged) in losses(&files, rng) {
                let texts: Vec<_> = damaged.iter().map(|lines| lines.join("\n")).collect();
                let summary = judge(&texts);
                let warns = || {
                    summary
                        .to_string()
                        .contains("A lost line could explain this")
                };
                if summary.verdict() == Verdict::Violation && (has_seq || shows || !warns()) {
                    false_alarms.push(format!("{name}, with seq: {has_seq}:\n{summary}"));
                }
            }
        }
        false_alarms
    });
}
