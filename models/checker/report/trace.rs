//! Traces: a path through a world as a page that a person can read.

use std::fmt::Write as _;
use std::sync::OnceLock;

use similar::{Algorithm, ChangeTag, capture_diff_slices};

use crate::report::narration::{consequences, deviation, failure, sentence_in};
use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::property::{Kind, Property, Within};
use crate::world::recovery;
use crate::world::state::WorldState;

/// Lines are wrapped at this column.
const WIDTH: usize = 120;
/// The trace of a `recovers` property ends with the run that fails to reach the goal. At most this
/// many lines of that run are printed, followed by its last line.
const SCHEDULE_MAX: usize = 40;

static PROGRAM: OnceLock<String> = OnceLock::new();

/// Sets the command that starts this program, such as `cargo model`, so that a trace can say how to
/// reproduce it. Only the first call has an effect. Returns the command in force.
pub fn set_program(command: &str) -> &'static str {
    PROGRAM.get_or_init(|| command.to_owned())
}

/// The command that prints a trace again, if there is one.
pub(crate) fn command(
    protocol: &str,
    world: &str,
    property: &str,
    source: Source,
) -> Option<String> {
    let command = format!(
        "{} trace {} {}",
        PROGRAM.get()?,
        quoted(protocol),
        quoted(world)
    );
    match source {
        Source::Search => Some(command),
        Source::Property => Some(format!("{command} --property {}", quoted(property))),
        Source::Walk => None,
    }
}

/// Quotes `word`, if necessary, as one argument for a POSIX shell.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// A path: each state with the action that leaves it.
pub(crate) type Steps = [(WorldState, Option<Action>)];

/// The states along `path`, with the action that leaves each: the form that stateright's paths
/// have.
pub fn replay(world: &AnyWorld, path: &[Action]) -> Vec<(WorldState, Option<Action>)> {
    let mut state = world.initial();
    let mut steps = Vec::with_capacity(path.len() + 1);
    for action in path {
        let next = world.apply(&state, action);
        steps.push((state.clone(), Some(action.clone())));
        state = next.unwrap_or(state);
    }
    steps.push((state, None));
    steps
}

/// Encodes a path as in the URLs of stateright's Explorer: the index of each action among the
/// possible actions, separated by slashes.
#[cfg(feature = "cli")]
pub(crate) fn link(world: &AnyWorld, path: &[Action]) -> String {
    let mut link = "0".to_owned();
    for (state, action) in replay(world, path) {
        let actions = world.actions(&state);
        if let Some(place) = actions
            .iter()
            .position(|other| Some(other) == action.as_ref())
        {
            let _ = write!(link, "/{place}");
        }
    }
    link
}

/// A diff of the `Debug` texts of two states: the lines removed and added, marked `-` and `+`.
pub(crate) fn difference(last: &WorldState, next: &WorldState) -> String {
    let old = format!("{last:?}");
    let new = format!("{next:?}");
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    let mut text = String::new();
    for operation in capture_diff_slices(Algorithm::Myers, &old, &new) {
        for change in operation.iter_changes(&old, &new) {
            if change.tag() != ChangeTag::Equal {
                let _ = writeln!(text, "{} {}", change.tag(), change.value());
            }
        }
    }
    text
}

/// The origin of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An exhaustive search, level by level: the path is a shortest one.
    Search,
    /// A breadth-first search for one property that was requested by name: the path is a shortest
    /// one.
    Property,
    /// A random walk, or a search by subsumption, which is not breadth-first. Every step of the
    /// path is needed, but another path may be shorter.
    Walk,
}

/// Wraps `text` at spaces into lines of at most `width` characters. The first line begins with
/// `first`, and the others with `indent`.
pub(crate) fn wrap(first: &str, indent: &str, text: &str, width: usize) -> String {
    let mut lines = String::new();
    let mut line = first.to_owned();
    for (at, word) in text.split(' ').enumerate() {
        if 0 < at && width < line.chars().count() + word.chars().count() {
            let _ = writeln!(lines, "{}", line.trim_end());
            indent.clone_into(&mut line);
        }
        let _ = write!(line, "{word} ");
    }
    lines + line.trim_end() + "\n"
}

/// Text that is wrapped, with a hanging indent.
#[derive(Default)]
struct Page(String);

impl Page {
    /// Adds `text` after the prefix `first`, and indents its continuation lines.
    fn line(&mut self, first: &str, text: &str) {
        let indent = " ".repeat(first.chars().count() + 2);
        self.0 += &wrap(first, &indent, text, WIDTH);
    }

    fn blank(&mut self) {
        self.0.push('\n');
    }
}

/// Formats a path that violates `property`, or reaches a `sometimes` property, as text. The text is
/// identical in every run. `protocol` is the name under which the world is registered.
pub fn page(
    protocol: &str,
    world: &AnyWorld,
    property: &str,
    path: &[Action],
    source: Source,
) -> String {
    let found = world.properties().iter().find(|p| p.name == property);
    let kind = found.map_or(Kind::Always, |property| property.kind);
    let steps = replay(world, path);
    let cycle = (kind == Kind::Eventually).then(|| cycle(&steps)).flatten();
    let mut page = Page::default();
    head(
        &mut page,
        protocol,
        world,
        (property, kind),
        path.len(),
        source,
        cycle,
    );
    // A failure in a node's first boot belongs to no step of the path.
    if let Some(failed) = &steps[0].0.environment.failure {
        for line in failure(failed).lines() {
            page.line("      ", line);
        }
    }
    let mut deviates = false;
    for (number, pair) in (1..).zip(steps.windows(2)) {
        let [(last, Some(action)), (next, _)] = pair else {
            continue;
        };
        if Some(number) == cycle {
            page.blank();
            page.line("", "From here on, again and again:");
            page.blank();
        }
        page.line(&format!("{number:>2}  "), &sentence_in(world, last, action));
        for line in consequences(world, last, action, next) {
            page.line("      ", &line);
        }
        if !deviates && let Some(line) = deviation(world, last, action) {
            deviates = true;
            page.line("      * ", &line);
        }
    }
    let (end, _) = steps.last().expect("a path has at least its first state");
    let ghost = format!("{:?}", end.environment.ghost);
    if !ghost.is_empty() || kind == Kind::Eventually {
        page.blank();
    }
    match (kind, cycle) {
        (Kind::Eventually, Some(number)) => {
            page.line("", &format!("That is where step {number} began: {ghost}"));
        }
        (Kind::Eventually, None) => {
            page.line("", &format!("Nothing more is bound to happen: {ghost}"));
        }
        (Kind::Always | Kind::Sometimes | Kind::Recovers { .. }, _) if ghost.is_empty() => {}
        (Kind::Always | Kind::Sometimes | Kind::Recovers { .. }, _) => {
            page.line("", &format!("Then: {ghost}"));
        }
    }
    if let Some((within, progress)) = found.and_then(|it| recovery::ending(world, end, it)) {
        page.0 += &schedule(world, end, within, progress);
    }
    page.0
}

fn head(
    page: &mut Page,
    protocol: &str,
    world: &AnyWorld,
    (property, kind): (&str, Kind),
    length: usize,
    source: Source,
    cycle: Option<usize>,
) {
    let name = world.name();
    let summary = world.summary();
    page.line("# ", &format!("{protocol}/{name}: {summary}"));
    let mut properties = world.properties().iter();
    let is_under_cuts = properties.any(|it| it.name == property && !it.lasting_cuts().is_empty());
    let outcome = match kind {
        Kind::Always => "violated",
        Kind::Sometimes => "reached",
        Kind::Recovers { within } if is_under_cuts => {
            &format!("violated: while a cut lasts, not {within}")
        }
        Kind::Recovers { within } => &format!("violated: once all faults end, not {within}"),
        Kind::Eventually => "violated by a fair run",
    };
    let count = match length {
        1 => "1 step".to_owned(),
        count => format!("{count} steps"),
    };
    let least = match source {
        Source::Search | Source::Property if cycle.is_some() => {
            "no way into such a cycle is shorter"
        }
        Source::Search | Source::Property => "none is shorter",
        Source::Walk => "all of them needed, but others may be shorter",
    };
    page.line(
        "# ",
        &format!("\"{property}\" is {outcome}; {count}, {least}"),
    );
    if let Some(command) = command(protocol, name, property, source) {
        let _ = writeln!(page.0, "# {command}");
    }
    page.blank();
    if let Some(network) = world.describe_network() {
        page.line("", &format!("It runs on {network}."));
        page.blank();
    }
    if let Some(assumption) = &world.assumption {
        page.line("", &format!("It assumes that {}.", assumption.words));
        page.blank();
    }
    if !world.prefix.is_empty() {
        page.line("", "It begins after:");
        for action in world.begin().1 {
            page.line("  - ", &action.sentence(world.listed_cuts()));
        }
        page.blank();
    }
}

/// Formats the run that begins in the state `end` when faults end, and fails to reach the goal of
/// the `recovers` property.
fn schedule(world: &AnyWorld, end: &WorldState, within: Within, property: &Property) -> String {
    let mut page = Page::default();
    let Some(start) = recovery::failing(world, end, within, property) else {
        return page.0;
    };
    let lines = recovery::lines(world, end, within, start);
    let heading = if let Some(cut) = &start.case.plan.cut {
        let down = if start.failed.is_empty() {
            "Every node runs".to_owned()
        } else {
            format!("Every node but {} runs", start.failed)
        };
        format!("From here on, {cut}. {down}, and every other message arrives. Still:")
    } else if start.failed.is_empty() {
        "All faults end here: the network is whole, every node runs, every message arrives. Still:"
            .to_owned()
    } else {
        format!(
            "Permanently down from here on: {}. The other nodes run, and every message between \
             them arrives. Still:",
            start.failed
        )
    };
    page.blank();
    page.line("", &heading);
    page.blank();
    let (last, rest) = lines.split_last().expect("a schedule has an end");
    for line in rest.iter().take(SCHEDULE_MAX) {
        let text = line.trim_start();
        page.line(&" ".repeat(4 + line.len() - text.len()), text);
    }
    if let Some(more) = rest
        .len()
        .checked_sub(SCHEDULE_MAX)
        .filter(|more| 0 < *more)
    {
        page.line("    ", &format!("... {more} lines more ..."));
    }
    page.line("    ", last);
    page.0
}

/// If the last state of a path also occurs earlier, returns the number of the step, counted from 1,
/// with which that cycle begins.
pub(crate) fn cycle(steps: &Steps) -> Option<usize> {
    let ((end, _), before) = steps.split_last()?;
    let at = before.iter().position(|(state, _)| state == end)?;
    Some(at + 1)
}
