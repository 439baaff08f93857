//! The story of a run: as much of it as fits one screen, in at most 200 words.
//!
//! A story is a table with a column for each node, and a line for each step that matters. A line
//! has words only for what has changed at the node that acts. The Explorer, the atlas, the book and
//! the terminal all show this one selection.
//!
//! A long run does not fit. So each part of it has a [weight](Weight), and the parts are added,
//! the heaviest first, for as long as the words and the height allow.

mod cell;
mod mistake;
pub(crate) mod svg;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::counterexample::{Counterexample, QuietSuffix, Status, Step, StepKind, WitnessKind};
use crate::picture::{Painter, Picture};
use crate::words::{count, cut, name, plain, without_digests};
pub(crate) use cell::Piece;

/// The most words of a story, without its title and its narration. The page adds a few of its own.
const WORDS_MAX: usize = 184;
/// The most characters of a call, an event or a message.
const VALUE_MAX: usize = 56;
/// The most characters of the input to which a node reacts wrongly.
const MISTAKEN_INPUT_MAX: usize = 110;
/// The most characters of a value that conflicts.
const WITNESS_MAX: usize = 76;
/// The most characters of a sentence of the ending, and of all of them.
const SENTENCE_MAX: usize = 180;
const ENDING_MAX: usize = 440;
/// The most sentences of each kind in the ending.
const SENTENCES_MAX: usize = 4;
/// The most events of one step that are shown.
const EVENTS_MAX: usize = 2;
/// In a world of up to so many nodes, even a node that does nothing has a column.
const COLUMNS_MIN: usize = 5;
/// The selection ends once so many parts have not fitted.
const MISFITS_MAX: usize = 24;

/// A run, cut down to one screen.
pub(crate) struct Story {
    /// The nodes that have a column.
    pub(crate) columns: Vec<Column>,
    pub(crate) lines: Vec<Line>,
    /// Sentences that say what is wrong in the end.
    pub(crate) ending: Vec<String>,
}

pub(crate) struct Column {
    pub(crate) name: String,
    /// The kind of the node, or nothing.
    pub(crate) kind: String,
}

/// A line of the table.
pub(crate) enum Line {
    Step(Row),
    /// The mistake in the step above.
    Mistake(String),
    /// A change of the conditions under which the run goes on.
    Phase(String),
}

#[derive(Default)]
pub(crate) struct Row {
    /// The id of the step. Empty for the first and the last state.
    pub(crate) id: String,
    pub(crate) sentence: String,
    pub(crate) events: Vec<String>,
    /// True if the first event is one of the values that conflict.
    pub(crate) conflicts: bool,
    /// The content of each column.
    pub(crate) cells: Vec<Vec<Piece>>,
    pub(crate) tone: Tone,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tone {
    #[default]
    Plain,
    /// A crash, a cut or a forgery.
    Fault,
    /// The seeded bug acts, or the specification forbids the step.
    Mistake,
    /// The first or the last state.
    State,
}

/// A part that a story may have. Steps are named by their place in the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Start,
    /// The words for the tiles that a step leaves as they are, in the rows that it changes.
    UnchangedTiles,
    /// The content of the message that a step receives, and the events that answer no call.
    Content(usize),
    Step(usize),
    /// The explanation of a mistake.
    Mistake(usize),
    /// The changes in the last state that no line has told.
    End,
    /// The rest of the last state.
    WholeEnd,
}

/// The importance of a part, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Detail,
    /// A step that changes no picture, or in a fair schedule only numbers.
    Idle,
    /// A step that changes only numbers in a caption, such as a term.
    Count,
    /// A step of a fair schedule that changes a picture.
    Late,
    Start,
    /// A step that changes a tile or a role, or emits an event.
    Change,
    End,
    /// A call, a fault, or a step that leads to the mistake.
    Cause,
    /// A mistake, a step with a conflicting value, or the step that violates the property.
    Needed,
}

/// The nodes before the run, or after one of its steps.
#[derive(Clone)]
struct Frame {
    pictures: Vec<Picture>,
    statuses: Vec<Status>,
}

/// The material from which a story is selected.
struct Material<'a> {
    run: &'a Counterexample,
    steps: Vec<&'a Step>,
    /// The first frame, and then one for each step.
    frames: Vec<Frame>,
    /// The places of the explained mistakes, the main one first, each with its explanation.
    mistakes: Vec<(usize, String)>,
    /// The nodes that have a column.
    shown: Vec<usize>,
    /// For each step, its sentence without and with the content of its message.
    sentences: Vec<[String; 2]>,
    /// For each step, its main events, and those that are shown with the content.
    events: Vec<[Vec<String>; 2]>,
    /// The facts that every picture has throughout the run, such as settings.
    constants: Vec<String>,
    ending: Vec<String>,
}

impl Story {
    pub(crate) fn of(run: &Counterexample) -> Self {
        let material = Material::new(run);
        let property = run.property.iter().filter(|_| run.is_violation());
        let heading: usize = property
            .map(|it| count(&it.name) + count(&it.meaning))
            .sum();
        let mut chosen = BTreeSet::new();
        let mut misfits = 0;
        for (weight, part) in material.parts() {
            let is_orphan = matches!(part, Part::Content(at) if !chosen.contains(&Part::Step(at)));
            if is_orphan || !chosen.insert(part) {
                continue;
            }
            let story = material.story(&chosen);
            let fits = heading + story.words() <= WORDS_MAX && svg::fits(&story);
            // A story without any step would tell nothing.
            if !fits && (chosen.len() > 1 || weight < Weight::Needed) {
                chosen.remove(&part);
                misfits += 1;
            }
            if misfits == MISFITS_MAX {
                break;
            }
        }
        material.story(&chosen)
    }

    fn words(&self) -> usize {
        let of_lines = self.lines.iter().map(|line| match line {
            Line::Mistake(text) | Line::Phase(text) => count(text),
            Line::Step(row) => {
                let texts = [&row.id, &row.sentence].into_iter().chain(&row.events);
                let pieces = row.cells.iter().flatten().map(Piece::words);
                texts.map(|text| count(text)).chain(pieces).sum()
            }
        });
        let of_columns = self
            .columns
            .iter()
            .map(|it| count(&it.name) + count(&it.kind));
        let of_ending = self.ending.iter().map(|sentence| count(sentence));
        of_lines.chain(of_columns).chain(of_ending).sum()
    }
}

impl<'a> Material<'a> {
    fn new(run: &'a Counterexample) -> Self {
        let steps: Vec<&Step> = run.all_steps().collect();
        let painter = Painter::new(run.all_states());
        let frames = frames(run, &painter);
        let mistakes = mistake::explained(run, &steps, &painter);
        let is_shown = |node: &usize| {
            let mut pictures = frames.iter().map(|frame| &frame.pictures[*node]);
            let first = &frames[0].pictures[*node];
            let is_named = |step: &&Step| [step.node, step.from].contains(&Some(*node as u64));
            let has_name = !run.kind_of(*node).is_empty() && steps.iter().any(is_named)
                || run.nodes[*node].status == Status::Byzantine;
            has_name
                || pictures.any(|it| it != first)
                || first.has_tiles()
                || run.nodes.len() <= COLUMNS_MIN
        };
        let sentences = steps.iter().enumerate().map(|(place, step)| {
            // Without a known mistake, the step that violates the property is the nearest to one.
            let last = run.is_violation().then(|| steps.len() - 1);
            let is_mistaken = mistakes.first().map(|(at, _)| *at).or(last) == Some(place);
            let limit = if is_mistaken {
                MISTAKEN_INPUT_MAX
            } else {
                VALUE_MAX
            };
            let full = sentence(run, step, |input| plain(input, limit));
            let needs_content = is_mistaken || step.kind != StepKind::Deliver;
            let short = if needs_content {
                full.clone()
            } else {
                sentence(run, step, name)
            };
            [short, full].map(|sentence| sentence + &lateness(run, &steps, place))
        });
        Self {
            run,
            shown: (0..run.nodes.len()).filter(is_shown).collect(),
            sentences: sentences.collect(),
            events: steps.iter().map(|step| events(run, step)).collect(),
            ending: ending(run),
            constants: constants(&frames),
            steps,
            frames,
            mistakes,
        }
    }

    /// All parts, the heaviest first. Of two steps of equal weight, the later one comes first,
    /// since it is nearer to the violation. In a fair schedule, and in a run that violates nothing,
    /// the later steps mostly repeat the earlier ones.
    fn parts(&self) -> Vec<(Weight, Part)> {
        let mut parts = Vec::new();
        for (rank, (place, _)) in self.mistakes.iter().enumerate() {
            let weight = if rank == 0 {
                Weight::Needed
            } else {
                Weight::Count
            };
            parts.push((weight, Part::Mistake(*place)));
        }
        let searched = self.searched();
        let mut places: Vec<usize> = (0..self.steps.len()).collect();
        if self.fails_in_last_step() {
            places.reverse();
        } else if self.run.is_violation() {
            places[..searched].reverse();
        }
        for &place in &places {
            parts.extend(self.weight(place).map(|weight| (weight, Part::Step(place))));
        }
        parts.push((Weight::End, Part::End));
        // Without a mistake in any step, the cause may well lie in the settings.
        let start = if self.mistakes.is_empty() {
            Weight::Cause
        } else {
            Weight::Start
        };
        parts.push((start, Part::Start));
        parts.push((Weight::Detail, Part::UnchangedTiles));
        parts.extend(
            places
                .iter()
                .map(|place| (Weight::Detail, Part::Content(*place))),
        );
        parts.push((Weight::Detail, Part::WholeEnd));
        parts.sort_by_key(|(weight, _)| Reverse(*weight));
        parts
    }

    /// The number of steps before a fair schedule begins.
    fn searched(&self) -> usize {
        self.run.prefix.len() + self.run.steps.len()
    }

    /// True if the run violates a property. False if it only has a quiet suffix that misses its
    /// goal, since no single step is to blame then.
    fn fails_in_last_step(&self) -> bool {
        let suffix = self.run.quiet_suffix.as_ref();
        self.run.is_violation() && suffix.is_none_or(|suffix| suffix.failure.is_some())
    }

    fn is_witness(&self, step: &Step) -> bool {
        let mut witnesses = self.run.witnesses.iter();
        witnesses.any(|it| it.step.as_ref() == Some(&step.id))
    }

    /// The weight of a step, or `None` if the step is not worth a line.
    fn weight(&self, place: usize) -> Option<Weight> {
        let step = self.steps[place];
        let is_last = place + 1 == self.steps.len() && self.fails_in_last_step();
        if is_last || self.is_witness(step) {
            return Some(Weight::Needed);
        }
        let main = self.mistakes.first().map(|(place, _)| *place);
        let leads_to_mistake = main.is_some_and(|it| self.run.sender_of(it) == Some(place));
        let is_ordinary = matches!(step.kind, StepKind::Deliver | StepKind::Timer);
        let is_late = step.id.starts_with('r') && !self.fails_in_last_step();
        let is_retry = is_late && {
            let mut earlier = self.steps[..place].iter();
            earlier.any(|other| other.kind == StepKind::Call && other.input == step.input)
        };
        let is_duplicate = !is_late && self.run.is_duplicate(place);
        if leads_to_mistake || is_duplicate || !is_ordinary && !is_retry {
            return Some(Weight::Cause);
        }
        let before = &self.frames[place].pictures;
        let after = &self.frames[place + 1].pictures;
        let changes = before.iter().zip(after).filter(|(old, new)| old != new);
        let mut changes = changes
            .map(|(old, new)| cell::is_more_than_counting(old, new))
            .peekable();
        let is_changed = changes.peek().is_some();
        let is_notable = changes.any(|it| it) || !self.events[place][0].is_empty();
        match (is_late, is_notable || step.correct.is_some()) {
            (false, true) => Some(Weight::Change),
            (true, true) => Some(Weight::Late),
            (true, false) => {
                let earlier = &self.sentences[self.searched()..place];
                let is_new = earlier.iter().all(|it| it[0] != self.sentences[place][0]);
                is_new.then_some(Weight::Idle)
            }
            (false, false) if is_changed => Some(Weight::Count),
            // Unless the mistake is known, it may be just that this step changes nothing.
            (false, false) => {
                (self.mistakes.is_empty() && self.run.is_violation()).then_some(Weight::Idle)
            }
        }
    }

    /// The story that consists of these parts.
    fn story(&self, parts: &BTreeSet<Part>) -> Story {
        let mut table = cell::Table::new(&self.frames[0], &self.shown, &self.constants);
        table.spells_unchanged = parts.contains(&Part::UnchangedTiles);
        let mut lines = Vec::new();
        if parts.contains(&Part::Start) {
            let cells = table.start();
            if !self.constants.is_empty() {
                lines.push(state_row(
                    &format!("all: {}", self.constants.join(", ")),
                    cells,
                ));
            } else if cells.iter().any(|cell| !cell.is_empty()) {
                lines.push(state_row("at first", cells));
            }
        }
        let searched = self.searched();
        let cycle = self.run.cycle.map(|step| self.run.prefix.len() + step - 1);
        for place in 0..=self.steps.len() {
            if let Some(suffix) = self.run.quiet_suffix.as_ref().filter(|_| place == searched) {
                lines.push(Line::Phase(conditions(self.run, suffix)));
            }
            if cycle == Some(place) {
                lines.push(Line::Phase(
                    "The steps from here on repeat forever.".to_owned(),
                ));
            }
            let is_explained = parts.contains(&Part::Mistake(place));
            if is_explained || parts.contains(&Part::Step(place)) {
                let has_content = parts.contains(&Part::Content(place));
                lines.push(Line::Step(self.row(place, has_content, &mut table)));
            }
            let explanations = self
                .mistakes
                .iter()
                .filter(|(at, _)| is_explained && *at == place);
            lines.extend(explanations.map(|(_, text)| Line::Mistake(text.clone())));
        }
        let is_whole = parts.contains(&Part::WholeEnd);
        if let Some(last) = self
            .frames
            .last()
            .filter(|_| is_whole || parts.contains(&Part::End))
        {
            lines.extend(
                table
                    .end(last, is_whole)
                    .map(|cells| state_row("in the end", cells)),
            );
        }
        let columns = self.shown.iter().map(|node| Column {
            name: if self.run.is_cluster() {
                String::new()
            } else {
                format!("n{node}")
            },
            kind: self.run.kind_of(*node).to_owned(),
        });
        Story {
            columns: columns.collect(),
            lines,
            ending: self.ending.clone(),
        }
    }

    fn row(&self, place: usize, has_content: bool, table: &mut cell::Table<'_>) -> Row {
        let step = self.steps[place];
        let is_last = place + 1 == self.steps.len();
        let tone = match step.kind {
            _ if step.correct.is_some() || step.refusal.is_some() => Tone::Mistake,
            StepKind::Crash | StepKind::Cut | StepKind::Reset | StepKind::Forge => Tone::Fault,
            StepKind::Call
            | StepKind::Deliver
            | StepKind::Timer
            | StepKind::Restart
            | StepKind::Heal => Tone::Plain,
        };
        Row {
            id: step.id.clone(),
            sentence: self.sentences[place][usize::from(has_content)].clone(),
            events: self.events[place][usize::from(has_content || is_last)].clone(),
            conflicts: self.is_witness(step),
            cells: table.step(&self.frames[place + 1], step.node),
            tone,
        }
    }
}

fn state_row(sentence: &str, cells: Vec<Vec<Piece>>) -> Line {
    Line::Step(Row {
        sentence: sentence.to_owned(),
        cells,
        tone: Tone::State,
        ..Row::default()
    })
}

fn frames(run: &Counterexample, painter: &Painter) -> Vec<Frame> {
    let mut frame = Frame {
        pictures: run.nodes.iter().map(|it| painter.picture(it)).collect(),
        statuses: run.nodes.iter().map(|it| it.status).collect(),
    };
    let mut frames = vec![frame.clone()];
    for step in run.all_steps() {
        let folded = step.fold.iter().flat_map(|it| &it.updated);
        let own = step.node.zip(step.result.as_ref().map(|it| &it.state));
        for (node, state) in folded.map(|it| (it.node, &it.state)).chain(own) {
            let place = usize::try_from(node)
                .ok()
                .filter(|it| *it < run.nodes.len());
            if let Some(place) = place {
                frame.pictures[place] = painter.picture(state);
                frame.statuses[place] = state.status;
            }
        }
        frames.push(frame.clone());
    }
    frames
}

/// A step in a few words. `print` formats its input.
pub(crate) fn sentence(
    run: &Counterexample,
    step: &Step,
    print: impl Fn(&str) -> String,
) -> String {
    let Some((node, input)) = step.node.zip(step.input.as_deref()) else {
        let text = step.text.trim_start_matches("the network is ");
        return text
            .replace(" from its disk", "")
            .replace(" it acknowledged", "");
    };
    let input = print(input);
    match (step.kind, step.from) {
        _ if run.is_cluster() => input,
        (StepKind::Forge, Some(from)) => format!("n{from}→n{node} forged {input}"),
        (_, Some(from)) => format!("n{from}→n{node} {input}"),
        (StepKind::Call, None) => {
            let client = step
                .client
                .map_or("new-client".to_owned(), |it| format!("client{it}"));
            format!("{client}→n{node} {input}")
        }
        (_, None) => format!("n{node} timer {input}"),
    }
}

/// The words that mark a message as a duplicate, or as one from before its sender's crash or a
/// later message of that sender.
fn lateness(run: &Counterexample, steps: &[&Step], place: usize) -> String {
    if run.is_duplicate(place) {
        return " (duplicate)".to_owned();
    }
    let step = steps[place];
    let Some(sender) = run.sender_of(place) else {
        return String::new();
    };
    // If a node sends A, B and A again, then an A that arrives before B has not overtaken B: it may
    // be the first A, although `sender_of` names the last send.
    let was_sent_before = |other: &Step| steps[..=sender].iter().any(|it| it.sends_input_of(other));
    let is_overtaken = (sender + 1..place).any(|at| {
        let other = steps[at];
        let is_on_link = other.from == step.from && other.node == step.node;
        other.kind == StepKind::Crash && other.node == step.from
            || is_on_link && run.sender_of(at) > Some(sender) && !was_sent_before(other)
    });
    if is_overtaken {
        format!(" (late, from {})", steps[sender].id)
    } else {
        String::new()
    }
}

/// The facts that every running node has in every frame.
fn constants(frames: &[Frame]) -> Vec<String> {
    let nodes = frames
        .iter()
        .flat_map(|frame| frame.pictures.iter().zip(&frame.statuses));
    let drawn = nodes
        .filter(|(_, status)| **status == Status::Up)
        .map(|(picture, _)| picture);
    let facts = drawn.clone().take(1).flat_map(Picture::facts);
    let facts = facts.filter(|fact| drawn.clone().all(|it| it.facts().any(|own| own == *fact)));
    facts.map(str::to_owned).collect()
}

/// The events of a step that conflict or answer a call, and then also the others.
fn events(run: &Counterexample, step: &Step) -> [Vec<String>; 2] {
    let rank = |event: &&String| {
        let mut witnesses = run.witnesses.iter();
        let conflicts =
            witnesses.any(|it| it.step.as_ref() == Some(&step.id) && it.value == **event);
        let answers = event.contains("[call ") || event.contains("call_id");
        (!conflicts, !answers)
    };
    let mut events: Vec<&String> = step.result.iter().flat_map(|it| &it.events).collect();
    events.sort_by_key(rank);
    events.truncate(EVENTS_MAX);
    let main = events
        .iter()
        .filter(|event| rank(event) != (true, true))
        .count();
    let all: Vec<String> = events.iter().map(|it| plain(it, VALUE_MAX)).collect();
    [all[..main].to_vec(), all]
}

/// The conditions of a fair schedule, in few words.
fn conditions(run: &Counterexample, suffix: &QuietSuffix) -> String {
    let mut clauses = Vec::from_iter(suffix.cut.clone());
    if !suffix.down.is_empty() {
        let down: Vec<String> = suffix.down.iter().map(|it| format!("n{it}")).collect();
        let verb = if down.len() == 1 { "stays" } else { "stay" };
        clauses.push(format!("{} {verb} down", down.join(", ")));
    }
    let nodes = run.nodes.iter().enumerate();
    let byzantine = nodes.filter(|(_, node)| node.status == Status::Byzantine);
    clauses.extend(byzantine.map(|(node, _)| format!("n{node} is silent")));
    let rest = if clauses.is_empty() {
        "nothing fails"
    } else {
        "nothing else fails"
    };
    clauses.push(rest.to_owned());
    let earlier = if suffix.delivers || run.prefix.is_empty() && run.steps.is_empty() {
        ""
    } else {
        "Messages in flight are lost. "
    };
    format!("{earlier}From here on, {}.", clauses.join("; "))
}

/// The sentences that say what is wrong in the end.
fn ending(run: &Counterexample) -> Vec<String> {
    let mut sentences = Vec::new();
    // For a step that the specification forbids, the mistake has given the reason already.
    let others = run.all_steps().filter(|step| step.refusal.is_none());
    sentences.extend(others.filter_map(|step| step.result.as_ref()?.failure.clone()));
    // The last witnesses are the nearest to the violation.
    let skipped = run.witnesses.len().saturating_sub(SENTENCES_MAX);
    for same in run.witnesses[skipped..].chunk_by(|one, next| {
        one.node == next.node && [one.kind, next.kind] == [WitnessKind::Field; 2]
    }) {
        let clauses = same
            .iter()
            .map(|it| it.clause(|value| plain(value, WITNESS_MAX)));
        let clauses = clauses
            .collect::<Vec<_>>()
            .join(", ")
            .replace(", has ", ", ");
        let subject = if run.is_cluster() {
            "It".to_owned()
        } else {
            format!("n{}", same[0].node)
        };
        let step = same[0].step.as_ref().map(|id| format!("{id}: "));
        sentences.push(format!("{}{subject} {clauses}", step.unwrap_or_default()));
    }
    let suffix = run
        .quiet_suffix
        .iter()
        .filter(|it| it.failure.is_none() || sentences.is_empty());
    // Advice on the world's bounds may follow the first sentence.
    let ends = suffix.filter_map(|it| it.end.split_inclusive(". ").next());
    let ends: Vec<String> = ends.map(str::to_owned).collect();
    let skipped = run.findings.len().saturating_sub(SENTENCES_MAX - 1).max(1);
    let findings = run
        .findings
        .iter()
        .take(1)
        .chain(run.findings.iter().skip(skipped));
    sentences.extend(findings.cloned().chain(ends));
    let limit = SENTENCE_MAX.min(ENDING_MAX / sentences.len().max(1));
    sentences
        .iter()
        .map(|it| cut(&without_digests(it.trim()), limit))
        .collect()
}
