//! A counterexample as text: a [diagram](counterexample()) for the terminal, and a [`page`] with
//! all effects of its steps for files.
//!
//! ```text
//! # raft/late-vote: a vote of an earlier term is counted
//! # "Election Safety" is violated; 7 steps, the fewest possible
//!
//!  1  n0's timer fires: Election
//!       n0 sends n1, n2: RequestVote { term: t1, last: 0@t0 }
//!       n0's state: term: t0 -> t1; vote: None -> Some(n0)
//! ```
//!
//! A file can be [read](steps) again. Only its head and the sentences of its numbered steps
//! matter for that.

mod counterexample;

use crate::bug_effects::without_the_bug;
use crate::counterexample::{Counterexample, Node, Nodes, Status, Step};
use crate::value::{changes, summary};
pub use counterexample::counterexample;

/// Lines are wrapped at this column.
const WIDTH: usize = 120;
/// The indentation of the effects of a step.
const DETAIL: &str = "      ";
/// The indentation of a line that continues the one before it.
const CONTINUED: &str = "        ";
/// The beginnings of the lines that comment on a step, and are no effects of it.
const COMMENTS: [&str; 3] = ["actions of ", "! ", "* "];

/// Wraps `text` at spaces into lines of at most `width` characters. The first line begins with
/// `first`, and the others with `indent`.
pub fn wrap(first: &str, indent: &str, text: &str, width: usize) -> String {
    let mut words = text.split([' ', '\n']);
    let head = format!("{first}{}", words.next().unwrap_or_default());
    let mut wrapped = String::new();
    for line in lines_of([head.as_str()].into_iter().chain(words), indent, width) {
        wrapped += line.trim_end();
        wrapped.push('\n');
    }
    wrapped
}

/// Joins pieces by spaces into lines of at most `width` characters. A piece is never broken, even
/// if it is too long. Each line but the first begins with `indent`.
///
/// ```
/// use quorate_drawing::text::lines_of;
///
/// let lines = lines_of(["emit", "vote(n, c)", "elected(n)"], "  ", 15);
/// assert_eq!(lines, ["emit vote(n, c)", "  elected(n)"]);
/// ```
pub fn lines_of(
    pieces: impl IntoIterator<Item: AsRef<str>>,
    indent: &str,
    width: usize,
) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for piece in pieces {
        let piece = piece.as_ref();
        match lines.last_mut() {
            Some(line) if line.chars().count() + piece.chars().count() < width => {
                line.push(' ');
                line.push_str(piece);
            }
            Some(_) => lines.push(format!("{indent}{piece}")),
            None => lines.push(piece.to_owned()),
        }
    }
    lines
}

#[derive(Default)]
struct Page(String);

impl Page {
    fn line(&mut self, first: &str, text: &str) {
        self.0 += &wrap(first, CONTINUED, text, WIDTH);
    }

    /// Adds text that has an empty line before and after it.
    fn paragraph(&mut self, text: &str) {
        if !self.0.ends_with("\n\n") {
            self.0.push('\n');
        }
        self.0 += &wrap("", "  ", text, WIDTH);
        self.0.push('\n');
    }
}

/// Lays all steps of a counterexample out, each with all its effects.
pub fn page(run: &Counterexample) -> String {
    let mut page = Page::default();
    let title = format!("{}/{}: {}", run.protocol, run.model, run.summary);
    for line in [&title, &run.headline] {
        page.0 += &wrap("# ", "#   ", line, WIDTH);
    }
    if let Some(command) = &run.command {
        page.0 += &format!("# {command}\n");
    }
    page.0.push('\n');
    if let Some(network) = &run.network {
        page.paragraph(&format!("It runs on {network}."));
    }
    if let Some(assumption) = &run.assumption {
        page.paragraph(&format!("It assumes that {assumption}."));
    }
    let mut nodes = Nodes::new(&run.nodes);
    for (place, step) in run.prefix.iter().chain(&run.steps).enumerate() {
        for (title, sentences) in run.headings(place) {
            page.paragraph(&format!("{title} {sentences}"));
        }
        add_step(&mut page, run, step, &mut nodes);
    }
    if let Some(suffix) = &run.fair_suffix {
        page.paragraph(&suffix.conditions);
        for step in &suffix.steps {
            add_step(&mut page, run, step, &mut nodes);
        }
        page.paragraph(&suffix.end);
    }
    page.paragraph("The last state:");
    page.0.pop();
    for (id, node) in (0..).zip(&nodes.now) {
        add_node(&mut page, &run.name_of(id), node);
    }
    if !run.history.is_empty() {
        page.line("  history: ", &run.history);
    }
    for finding in &run.findings {
        page.paragraph(finding);
    }
    if !run.witnesses.is_empty() {
        page.paragraph("The property is false because of this:");
        page.0.pop();
    }
    for witness in &run.witnesses {
        let step = witness.step.as_ref().map(|id| format!(" (step {id})"));
        let clause = witness.clause() + &step.unwrap_or_default();
        page.line("  - ", &format!("{} {clause}", run.name_of(witness.node)));
    }
    add_forgeries(&mut page, &run.forgeries);
    page.0.trim_end().to_owned() + "\n"
}

/// The heading of the last part of a page, if the run has [forgeries](Counterexample::forgeries).
const FORGERIES: &str = "The messages of the Byzantine nodes, encoded for a replay:";

fn add_forgeries(page: &mut Page, forgeries: &[Vec<u8>]) {
    if forgeries.is_empty() {
        return;
    }
    page.paragraph(FORGERIES);
    page.0.pop();
    let in_hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    for message in forgeries {
        let words: Vec<String> = message.chunks(8).map(in_hex).collect();
        page.line("  - ", &words.join(" "));
    }
}

/// The [forgeries](Counterexample::forgeries) of a [`page`]. One that is not in hexadecimal is left
/// out.
pub fn forgeries(page: &str) -> Vec<Vec<u8>> {
    let decode = |message: &str| {
        let digits: Vec<char> = message
            .chars()
            .filter(|character| !character.is_whitespace())
            .collect();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(&String::from_iter(pair), 16).ok())
            .collect::<Option<Vec<u8>>>()
    };
    let (_, list) = page.split_once(FORGERIES).unwrap_or_default();
    list.split('-').skip(1).filter_map(decode).collect()
}

fn add_step<'a>(page: &mut Page, run: &Counterexample, step: &'a Step, nodes: &mut Nodes<'a>) {
    if let Some(fold) = &step.fold {
        page.line("... ", &fold.text);
        for updated in &fold.updated {
            let before = nodes.update(updated.node, &updated.state);
            let line = before
                .and_then(|before| changed(&run.name_of(updated.node), before, &updated.state));
            line.inspect(|line| page.line(DETAIL, line));
        }
    }
    page.line(&format!("{:>2}  ", step.id), &step.text);
    let state = step.node.zip(step.result.as_ref());
    let before = state.and_then(|(node, result)| nodes.update(node, &result.state));
    let name = step.node.map_or_default(|node| run.name_of(node));
    for line in effects(step, &name, before) {
        page.line(DETAIL, &line);
    }
    if let Some(specification) = &run.specification {
        if !step.actions.is_empty() {
            let actions = step.actions.join(", ");
            page.line(DETAIL, &format!("actions of {specification}: {actions}"));
        }
        if let Some(refusal) = &step.refusal {
            let refusal = with_single_spaces(&refusal.diagnosis);
            page.line(
                DETAIL,
                &format!("! The specification forbids this: {refusal}"),
            );
        }
    }
    let first_deviation = run.all_steps().find(|step| step.correct.is_some());
    if first_deviation.is_some_and(|first| first.id == step.id)
        && let Some((actual, correct)) = step.result.as_ref().zip(step.correct.as_ref())
    {
        let instead = without_the_bug(actual, correct).join("; ");
        let line = format!("* The bug acts here. Without it there would be {instead}.");
        page.line(DETAIL, &line);
    }
}

/// The effects of a step, one line for each: its events, its messages, the fields in which the node
/// now differs from `before`, and a failure. `node` is the name of the step's node.
pub fn effects(step: &Step, node: &str, before: Option<&Node>) -> Vec<String> {
    let mut lines = step.remarks.clone();
    let Some(result) = &step.result else {
        return lines;
    };
    for event in &result.events {
        lines.push(format!("{node} emits {event}"));
    }
    for sent in &result.sent {
        lines.push(format!(
            "{node} sends {}: {}",
            sent.receivers(),
            sent.message
        ));
    }
    lines.extend(before.and_then(|before| changed(node, before, &result.state)));
    lines.extend(
        result
            .failure
            .iter()
            .flat_map(|failure| failure.lines().map(String::from)),
    );
    lines
}

fn changed(node: &str, before: &Node, after: &Node) -> Option<String> {
    let changes = changes(before, after);
    let words: Vec<String> = changes.iter().map(ToString::to_string).collect();
    (!words.is_empty()).then(|| format!("{node}'s state: {}", words.join("; ")))
}

fn add_node(page: &mut Page, name: &str, node: &Node) {
    let status = match node.status {
        Status::Up => "",
        Status::Down => " is down",
        Status::Byzantine => " is Byzantine",
    };
    let state_view = node
        .state_view
        .as_ref()
        .filter(|_| node.durable.is_some())
        .map(|view| format!(": {view}"));
    page.line(
        "  ",
        &format!("{name}{status}{}", state_view.unwrap_or_default()),
    );
    for (part, text) in node.parts() {
        let fields = text.map_or_default(summary);
        if !["", "()", "[]"].contains(&fields.as_str()) {
            page.line(DETAIL, &format!("{part}: {fields}"));
        }
    }
}

/// The numbered steps of a [`page`]. Each is a list of unwrapped lines: the step's sentence, and
/// then its [`effects`].
pub fn steps(page: &str) -> Vec<Vec<String>> {
    let all = steps_with_ids(page).into_iter();
    let numbered = all.filter(|(id, _)| id.parse::<usize>().is_ok());
    numbered.map(|(_, lines)| lines).collect()
}

/// As [`steps`], with the id of each, and with those whose ids are such as `p3`, `r13`, `5.2` or a
/// dash.
pub fn steps_with_ids(page: &str) -> Vec<(String, Vec<String>)> {
    let is_id = |id: &str| {
        let mut numbers = id.strip_prefix(['p', 'r']).unwrap_or(id).split('.');
        id == "-" || numbers.all(|number| number.parse::<usize>().is_ok())
    };
    let mut found = Vec::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        let numbered = line.trim_start().split_once("  ");
        let Some((id, first)) = numbered.filter(|(id, _)| is_id(id)) else {
            continue;
        };
        let mut step = vec![first.to_owned()];
        while let Some(line) = lines.next_if(|line| line.starts_with(DETAIL)) {
            match step.last_mut().filter(|_| line.starts_with(CONTINUED)) {
                Some(last) => *last += line,
                None => step.push(line.to_owned()),
            }
        }
        let mut step: Vec<String> = step.iter().map(|line| with_single_spaces(line)).collect();
        step.retain(|line| !COMMENTS.iter().any(|start| line.starts_with(start)));
        found.push((id.to_owned(), step));
    }
    found
}

/// The comment at the top of a [`page`], with single spaces between its words. It begins with
/// `PROTOCOL/MODEL: `, and holds the headline.
pub fn head(page: &str) -> String {
    let lines = page.trim_start().lines();
    let comments = lines.map_while(|line| line.strip_prefix("# "));
    // A reader may have put notes above it.
    let comments = comments.skip_while(|line| !line.contains('/'));
    with_single_spaces(&comments.collect::<Vec<_>>().join(" "))
}

/// Replaces each run of spaces and line breaks by one space, which undoes the wrapping of lines.
pub fn with_single_spaces(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Joins items as a sentence does: "a, b and c". Without any item, the result is "nothing".
pub fn enumeration(items: &[impl AsRef<str>]) -> String {
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    match items.split_last() {
        None => "nothing".to_owned(),
        Some((only, [])) => (*only).to_owned(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}
