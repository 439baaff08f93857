//! The diagram with which the page of each counterexample opens.

use std::collections::BTreeSet;

use quorate_checker::drawing::diagram::{Cell, Diagram, Line, Piece};
use quorate_checker::drawing::{BrokenRule, Counterexample, Node, PropertyKind, Status, Step};
use quorate_models::ROOT;
use serde_json::{Value, json};

use super::browser::Browser;
use super::{SITE, between, files};

/// The counterexamples of all seeded bugs, as their diagrams show them.
pub(super) fn runs() -> Vec<Counterexample> {
    let all = files(&SITE, "json").into_iter();
    let of_protocols = all.filter(|(path, _)| path.parent() != Some(SITE.as_path()));
    of_protocols
        .map(|(_, text)| serde_json::from_str::<Counterexample>(&text).unwrap())
        .map(|run| run.drawn().clone())
        .collect()
}

#[test]
fn every_trace_has_state_views_and_says_what_its_property_means() {
    let mut lacking = Vec::new();
    for run in runs() {
        let name = format!("{}/{}", run.protocol, run.model);
        let property = run.property.as_ref().unwrap();
        if property.meaning.is_empty() {
            lacking.push(format!("{name}: the meaning of {:?}", property.name));
        }
        let outcomes = run.all_steps().filter_map(|step| step.result.as_ref());
        let mut states = run
            .nodes
            .iter()
            .chain(outcomes.map(|outcome| &outcome.state));
        let is_drawn = states.all(|state| match &state.state_view {
            Some(state_view) => !state_view.to_string().contains("the state view panics"),
            None => state.status == Status::Byzantine,
        });
        if !is_drawn {
            lacking.push(format!("{name}: a state view"));
        }
    }
    assert!(lacking.is_empty(), "{lacking:#?}");
}

/// The long runs in which the code is right, and does not guarantee the property in that model.
const WITHOUT_A_BUG: [&str; 6] = [
    "backoff/fair-but-not-random",
    "database/last-writer-wins",
    "pbft/retry-signed-by-another",
    "pbft/three-need-three",
    "two_phase_commit/coordinator-stays-down",
    "vsr/majority-forgets",
];

#[test]
fn a_long_trace_marks_a_step_or_names_a_setting_unless_it_has_no_bug() {
    let mut runs = runs();
    runs.retain(|run| {
        let is_marked = |step: &Step| step.correct.is_some() || step.refusal.is_some();
        let names_setting = run
            .findings
            .iter()
            .any(|finding| finding.contains("These settings"));
        run.all_steps().count() >= 16 && !run.all_steps().any(is_marked) && !names_setting
    });
    let names = runs
        .iter()
        .map(|run| format!("{}/{}", run.protocol, run.model));
    assert_eq!(names.collect::<Vec<_>>(), WITHOUT_A_BUG);
}

#[test]
fn no_guard_is_quoted_of_an_action_that_would_help_only_by_a_side_effect() {
    let runs = runs();
    for (protocol, bug, meant) in [
        ("pbft_paper", "second-pre-prepare", None),
        ("raft_paper", "no-consistency-check", Some("acknowledge")),
        ("raft", "never-steps-down", Some("advance")),
        ("cache", "age-from-answer", None),
        ("paxos_commit", "counted-twice", None),
        ("paxos_paper", "accepts-without-promising", None),
        ("rebalance", "promise-across-collection", None),
        ("raft", "counts-from-commit", None),
        ("rebalance", "open-proposal-collected", Some("report")),
        ("batch", "no-serials", Some("append")),
    ] {
        let run = runs
            .iter()
            .find(|run| run.protocol == protocol && run.model == bug);
        let refusal = run
            .unwrap()
            .all_steps()
            .find_map(|step| step.refusal.as_ref());
        let quoted = match &refusal.unwrap().rule {
            Some(BrokenRule::Guard { action, .. }) => Some(action.as_str()),
            Some(BrokenRule::Axiom { .. } | BrokenRule::Forgotten { .. }) | None => None,
        };
        assert_eq!(quoted, meant, "{protocol}/{bug}");
    }
}

/// The numbers in a text, such as `3` and `10.0`, and its hashes, such as `#1f12`. The numbers in
/// an abbreviated digest are left out.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let hashes = text
        .split(|letter: char| !letter.is_alphanumeric() && letter != '#')
        .filter(|word| word.starts_with('#'));
    text.split([' ', ','])
        .filter(|word| !word.contains('…'))
        .flat_map(|word| word.split(|letter: char| !letter.is_ascii_digit() && letter != '.'))
        .map(|number| number.trim_matches('.'))
        .filter(|number| !number.is_empty())
        .chain(hashes)
}

/// Adds the numbers in the texts of a run, apart from those of its refinement violations.
fn add_numbers<'a>(part: &'a Value, known: &mut BTreeSet<&'a str>) {
    match part {
        Value::String(text) => known.extend(numbers(text)),
        Value::Array(parts) => parts.iter().for_each(|part| add_numbers(part, known)),
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| !["refusal", "failure"].contains(&name.as_str()))
            .for_each(|(_, part)| add_numbers(part, known)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A small number may occur in the run by chance, so this finds only pairs, hashes and large codes.
#[test]
fn no_broken_rule_shows_a_number_or_a_hash_that_its_run_lacks() {
    let mut codes = Vec::new();
    for run in runs() {
        let whole = json!(run);
        // The specifications write 0 for the least value of a sort.
        let mut known = BTreeSet::from(["0"]);
        add_numbers(&whole, &mut known);
        let rules = run
            .all_steps()
            .filter_map(|step| step.refusal.as_ref()?.rule.as_ref());
        for rule in rules {
            let (BrokenRule::Guard { values, .. }
            | BrokenRule::Axiom { values, .. }
            | BrokenRule::Forgotten { facts: values, .. }) = rule;
            for value in values {
                if numbers(value).any(|number| !known.contains(number)) {
                    codes.push(format!("{}/{}: {value}", run.protocol, run.model));
                }
            }
        }
    }
    assert!(codes.is_empty(), "{codes:#?}");
}

/// The facts of a node's state view, and its tiles with the labels of their rows.
fn content(node: &Node) -> Vec<Value> {
    let state_view = json!(node.state_view);
    let mut content: Vec<Value> = state_view["caption"]
        .as_str()
        .unwrap_or_default()
        .split(", ")
        .filter(|fact| !fact.is_empty())
        .map(|fact| json!(fact))
        .collect();
    for row in state_view["rows"].as_array().into_iter().flatten() {
        let tiles = row["tiles"].as_array().unwrap().iter();
        content.extend(tiles.map(|tile| json!([row["label"], tile])));
    }
    content
}

/// Asserts that `pieces` show all that a node has gained, and call nothing else new or lost.
#[track_caller]
fn assert_is_change(before: &Node, after: &Node, pieces: &[Piece], at: &str) {
    let mut lost = content(before);
    let mut gained = Vec::new();
    for item in content(after) {
        match lost.iter().position(|old| *old == item) {
            Some(place) => drop(lost.remove(place)),
            None => gained.push(item),
        }
    }
    let mut label = "";
    let mut shown = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Label(text) => label = text,
            Piece::Fact(fact) => shown.push(json!(fact)),
            Piece::Tile(tile) => shown.push(json!([label, tile])),
            Piece::LostFact(fact) => assert!(lost.contains(&json!(fact)), "{at}: {fact}"),
            Piece::LostTile(tile) => assert!(lost.contains(&json!([label, tile])), "{at}: {tile}"),
            Piece::KeptTile(tile) => {
                let has = |node| content(node).contains(&json!([label, tile]));
                assert!(has(before) && has(after), "{at}: {tile}");
            }
            Piece::Fields(fields) => panic!("{at}: a node with a state view has {}", fields.text()),
        }
    }
    assert_eq!(shown, gained, "{at}");
}

#[track_caller]
fn assert_are_changes(before: &[Node], after: &[Node], cells: &[Cell], at: &str) {
    for node in 0..before.len() {
        let cell = cells.iter().find(|cell| cell.nodes.contains(&node));
        let pieces = cell.map_or(&[][..], |cell| &cell.pieces);
        assert_is_change(&before[node], &after[node], pieces, at);
    }
}

/// Follows a run beside its diagram, and knows the nodes only from the steps themselves.
struct Reader<'a> {
    name: String,
    /// True for the members of a timed cluster, whose steps have the ids of the cluster's.
    is_timed: bool,
    steps: Vec<&'a Step>,
    nodes: Vec<Node>,
    /// The number of steps that the diagram has shown so far.
    shown: usize,
    /// The number of steps that it has marked as omitted since the last of those.
    omitted: usize,
}

impl Reader<'_> {
    fn step(&mut self, diagram: &Diagram, place: usize) {
        let step = self.steps[place];
        let at = format!("{}, step {}", self.name, step.id);
        assert_eq!(place, self.shown, "{at}");
        // The ids of each part of a run count from 1.
        let number = |step: &Step| step.id.trim_start_matches(['p', 'r']).parse::<usize>();
        let part = |step: &Step| step.id.replace(char::is_numeric, "");
        let previous = place
            .checked_sub(1)
            .map(|index| self.steps[index])
            .filter(|previous| part(previous) == part(step));
        if !self.is_timed {
            let expected = previous.map_or(0, |step| number(step).unwrap()) + self.omitted + 1;
            assert_eq!(number(step), Ok(expected), "{at}");
        }
        self.shown += 1;
        self.omitted = 0;

        let row = &diagram.rows[place];
        assert_eq!(row.id, step.id, "{at}");
        let is_wrong = step.correct.is_some() || step.refusal.is_some();
        assert_eq!(!row.mistake.is_empty(), is_wrong, "{at}");
        let Some((node, result)) = step.node.zip(step.result.as_ref()) else {
            return assert!(row.change.is_empty() && row.events.is_empty(), "{at}");
        };
        let node = usize::try_from(node).unwrap();
        assert_eq!(
            (row.node, row.events.len()),
            (Some(node), result.events.len()),
            "{at}"
        );
        assert_is_change(&self.nodes[node], &result.state, &row.change, &at);
        self.nodes[node] = result.state.clone();
    }

    fn line(&mut self, diagram: &Diagram, line: &Line) {
        let earlier = self.nodes.clone();
        match line {
            Line::Step(place) => self.step(diagram, *place),
            Line::Folded {
                places, changes, ..
            } => {
                places.clone().for_each(|place| self.step(diagram, place));
                let mut rows = diagram.rows[places.clone()].iter();
                assert!(rows.all(|row| row.mistake.is_empty()), "{}", self.name);
                assert_are_changes(&earlier, &self.nodes, changes, &self.name);
            }
            Line::Omitted { changes, .. } => {
                let fold = self.steps[self.shown].fold.as_ref().unwrap();
                for updated in &fold.updated {
                    self.nodes[usize::try_from(updated.node).unwrap()] = updated.state.clone();
                }
                self.omitted = fold.steps;
                assert_are_changes(&earlier, &self.nodes, changes, &self.name);
            }
            Line::Heading { .. } | Line::State { .. } => {}
        }
    }
}

#[test]
fn each_change_stands_at_its_own_step_and_no_step_is_missing_unmarked() {
    let mut folds = 0;
    for run in runs() {
        let diagram = Diagram::of(&run);
        let mut reader = Reader {
            name: format!("{}/{}", run.protocol, run.model),
            is_timed: run.is_timed,
            steps: run.all_steps().collect(),
            nodes: run.nodes.clone(),
            shown: 0,
            omitted: 0,
        };
        for line in &diagram.lines {
            reader.line(&diagram, line);
            folds += usize::from(matches!(line, Line::Folded { .. }));
        }
        assert_eq!(reader.shown, reader.steps.len(), "{}", reader.name);
    }
    assert!(folds > 0);
}

#[test]
fn each_step_of_correct_code_names_the_lines_that_send_its_outputs() {
    let mut unnamed = BTreeSet::new();
    for run in runs() {
        for step in run.drawn().all_steps() {
            let mut results = step.result.iter();
            let has_outputs = results.any(|one| !one.sent.is_empty() || !one.events.is_empty());
            if has_outputs && step.correct.is_none() && step.sources.is_empty() {
                unnamed.insert(format!("{}/{}", run.protocol, run.model));
            }
        }
    }
    // This bug takes some steps with coins of its own, and so with an outbox of its own.
    assert_eq!(Vec::from_iter(unnamed), ["epidemics_paper/fixed-partner"]);
}

#[test]
fn a_history_that_is_not_linearizable_has_a_wrong_reply_and_the_allowed_ones() {
    let mut unexplained = Vec::new();
    for run in runs() {
        let mut property = run.property.iter();
        if !property.any(|property| property.name.contains("linearizable")) {
            continue;
        }
        let mut answers = run.requests.iter().flat_map(|request| &request.answer);
        match answers.find_map(|answer| answer.wrong_reply.as_ref()) {
            Some(reply) => assert!(!reply.allowed.contains(&reply.actual), "{}", run.model),
            None => unexplained.push(format!("{}/{}", run.protocol, run.model)),
        }
    }
    let without_refuted_order = [
        // A request gets no answer.
        "cap_store/cp-is-not-both",
        // A retry gets another reply than the first attempt.
        "pbft/retry-signed-by-another",
        "raft/expired-session-accepted",
        "raft/forgets-sessions",
        "raft/snapshot-forgets-sessions",
        // A request is refused after it has been read.
        "strong_store/unknown-reported-as-failed",
    ];
    assert_eq!(unexplained, without_refuted_order);
}

#[test]
fn a_history_names_its_retries_and_the_property_that_marks_a_reply() {
    for (page, words) in [
        ("raft/forgets-sessions", "a retry of step 4"),
        ("raft/forgets-sessions", "attempt got Replied(Value(1))."),
        ("raft/id-conflict-ignored", "with the request id of step 4"),
        ("database/commit-forgets-ballot", "the property forbids"),
        ("database/commit-forgets-ballot", "“strictly linearizable”"),
        ("database/accepts-lower-ballot", "return Done. Allowed"),
    ] {
        let html = std::fs::read_to_string(SITE.join(format!("{page}.html"))).unwrap();
        assert!(html.contains(words), "{page}: {words}");
    }
}

#[test]
fn a_missed_goal_names_the_nodes_that_stay_down_and_those_that_it_concerns() {
    let mut with_nodes_down = 0;
    for run in runs() {
        let Some(suffix) = &run.fair_suffix else {
            continue;
        };
        let kind = run.property.as_ref().unwrap().kind;
        if kind != PropertyKind::Recovers || suffix.failure.is_some() || run.is_timed {
            continue;
        }
        let name = format!("{}/{}", run.protocol, run.model);
        for node in &suffix.down {
            assert!(run.headline.contains(&format!(" n{node}")), "{name}");
            assert!(!run.headline.contains("all faults end"), "{name}");
        }
        with_nodes_down += usize::from(!suffix.down.is_empty());
        let evidence = format!(" {}", Diagram::of(&run).evidence.join(" "));
        let is_named = |node| evidence.contains(&format!(" n{node}"));
        assert!((0..run.nodes.len()).any(is_named), "{name}:{evidence}");
    }
    assert!(with_nodes_down > 30, "{with_nodes_down}");
}

/// In Figure 8 the bug acts once more at the end, when the entry is lost already.
#[test]
fn the_cause_of_a_run_is_one_of_its_mistakes_and_often_not_the_first() {
    let mut later = 0;
    for run in runs() {
        let Some(cause) = &run.cause else { continue };
        let mut mistakes = run.all_steps().filter(|step| step.correct.is_some());
        let place = mistakes.position(|step| step.id == *cause);
        later += usize::from(place.expect(&run.model) > 0);
        if (run.protocol.as_str(), run.model.as_str()) == ("raft_paper", "figure-8-counted") {
            assert_eq!(cause, "7");
        }
    }
    assert!(later > 50, "{later}");
}

#[test]
fn a_timed_cluster_is_drawn_as_its_members_with_their_heartbeats() {
    let mut runs = runs();
    runs.retain(|run| ["split_brain", "failure_detector"].contains(&run.protocol.as_str()));
    assert!(runs.len() > 20);
    for run in runs {
        let diagram = Diagram::of(&run);
        assert!(diagram.lanes.len() >= 2, "{}", run.model);
        let has_heartbeat = diagram.arrows.iter().any(|arrow| arrow.name == "Heartbeat");
        assert!(has_heartbeat || run.steps.is_empty(), "{}", run.model);
    }
}

#[test]
fn every_narration_fits_the_steps_of_its_trace() {
    let runs = runs();
    let documents = files(format!("{ROOT}/models/protocols").as_ref(), "md");
    for (path, text) in documents
        .iter()
        .filter(|(path, _)| path.ends_with("narrations.md"))
    {
        let protocol = between(text, "# Narrations of `", '`').next().unwrap();
        for bug in between(text, "\n## `", '`') {
            let run = runs
                .iter()
                .find(|run| run.protocol == protocol && run.model == bug);
            let narration = run.and_then(|run| run.narration.as_ref());
            let fits = narration.is_some_and(|narration| {
                !narration.remarks.is_empty() && !narration.source.is_empty()
            });
            assert!(
                fits,
                "{path:?}: {bug} is no seeded bug, or lacks a quoted step"
            );
        }
    }
}

/// Visits every fortieth page, and with `DEEP=1` all of them.
#[test]
#[ignore = "needs Chromium"]
fn a_page_opens_at_its_mistake_and_its_folds_unfold_in_a_browser() {
    let stride = if std::env::var_os("DEEP").is_some() {
        1
    } else {
        40
    };
    let mut pages = files(&SITE, "html");
    pages.retain(|_, html| html.contains("<section class=counterexample>"));
    assert!(pages.len() > 500);
    let mut browser = Browser::start();
    for path in pages.keys().step_by(stride) {
        browser.open(&format!("file://{}", path.display()));
        let seen = browser.run(include_str!("first_screen.js"));
        assert_eq!(seen, json!([]), "{path:?}");
    }
}
