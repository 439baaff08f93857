//! A run as a sequence diagram: a lane for each node, and a line for each step.
//!
//! The terminal, the Explorer, the gallery and the book all draw this one [`Diagram`]. It keeps
//! three rules, so that a reader can trust it:
//!
//! - A line shows the change that its own steps make, and no other.
//! - No step is missing without a mark. In a long run, consecutive routine steps are *folded* into
//!   one line, which says so and shows their joint change.
//! - Long values are shortened last, and two that differ are never shortened to the same words.

mod arrows;
mod change;
pub(crate) mod fields;
mod sentences;

use std::collections::HashSet;
use std::ops::Range;

use crate::compact_debug::{KEY_VALUE_MAX, abbreviate};
use crate::counterexample::{AnswerKind, Counterexample, Node, Place, Status, Step, StepKind};
pub use change::Piece;
pub use fields::{Clause, Fields};
use sentences::Values;
pub(crate) use sentences::wrong_reply;

/// A run of up to so many steps is never folded.
const UNFOLDED_MAX: usize = 16;
/// The fewest steps that are worth a fold.
const FOLDED_MIN: usize = 3;

/// A run, laid out from top to bottom.
#[derive(Debug)]
pub struct Diagram {
    /// A lane for each node.
    pub lanes: Vec<Lane>,
    /// A row for each step of [`Counterexample::all_steps`]. The index of a step is its *place*.
    pub rows: Vec<Row>,
    /// The lines, in which each place occurs exactly once.
    pub lines: Vec<Line>,
    /// The messages between different nodes.
    pub arrows: Vec<Arrow>,
    /// Sentences that say what is wrong in the end.
    pub evidence: Vec<String>,
}

/// The heading of a lane.
#[derive(Debug)]
pub struct Lane {
    /// Such as `n0`.
    pub name: String,
    /// The kind of the node, such as "client". Empty if it is like the others.
    pub kind: String,
}

/// A line of the diagram.
#[derive(Debug)]
pub enum Line {
    /// The step at this place.
    Step(usize),
    /// Consecutive routine steps, which a page can unfold.
    Folded {
        /// Their places.
        places: Range<usize>,
        /// A sentence that names them.
        text: String,
        /// Their joint change.
        changes: Vec<Cell>,
    },
    /// Repeated steps of a fair suffix, which the run itself only counts.
    Omitted {
        /// The place of the step that follows them.
        before: usize,
        /// A sentence that counts them.
        text: String,
        /// Their joint change.
        changes: Vec<Cell>,
    },
    /// The beginning of a part of the run, such as the prefix or a cycle.
    Heading {
        /// A few words, with their full stop.
        title: &'static str,
        /// The conditions of that part.
        text: String,
    },
    /// The whole state views of the first or the last state.
    State {
        /// A few words, with their full stop.
        title: &'static str,
        /// The state views. Nodes that look alike share one.
        cells: Vec<Cell>,
    },
}

/// A state view of some nodes, or a change of it.
#[derive(Debug)]
pub struct Cell {
    /// The numbers of the nodes.
    pub nodes: Vec<usize>,
    /// The content.
    pub pieces: Vec<Piece>,
}

/// One step.
#[derive(Debug)]
pub struct Row {
    /// As [`Step::id`].
    pub id: String,
    /// As [`Step::kind`].
    pub kind: StepKind,
    /// The lane of the node that acts. `None` for a step of the network.
    pub node: Option<usize>,
    /// The lane from which a message comes.
    pub from: Option<usize>,
    /// The name of the message or of the timer, or a word such as "crash", for the lane.
    pub label: String,
    /// The client request, the message or the timer, as [`Row::sentence`] has it.
    pub input: Option<String>,
    /// The step in full, such as `n0→n1 Vote(term=2)`.
    pub sentence: String,
    /// The events that the node emits.
    pub events: Vec<String>,
    /// As [`Step::answers`].
    pub answers: Vec<Option<AnswerKind>>,
    /// As [`Step::sources`].
    pub sources: Vec<Place>,
    /// The difference between the states of the node before and after this step.
    pub change: Vec<Piece>,
    /// The status of each node after the step.
    pub statuses: Vec<Status>,
    /// The things that are wrong with this step. Empty unless the seeded bug acts, or the
    /// specification forbids it.
    pub mistake: Vec<Charge>,
    /// The hand-written remarks on this step.
    pub remarks: Vec<String>,
    /// True if the step emits one of the values that violate the property.
    pub is_witness: bool,
}

/// One thing that is wrong with a step.
#[derive(Debug)]
pub struct Charge {
    /// A sentence, in which backticks mark code.
    pub text: String,
    /// The state view that a correct node would have, in so far as it differs from the actual one.
    pub state_view: Vec<Piece>,
    /// The further differences of a correct node, each as a noun phrase.
    pub items: Vec<String>,
}

/// A message from one lane to another.
#[derive(Debug)]
pub struct Arrow {
    /// The sender's lane.
    pub from: usize,
    /// The receiver's lane.
    pub to: usize,
    /// The place of the step that sends the message. If the run lists none, as for a forged message
    /// or a message of the first boot, this is the place of the step that receives it.
    pub sent: usize,
    /// The place of the step that receives the message. `None` if it never arrives.
    pub received: Option<usize>,
    /// The name of the message.
    pub name: String,
}

impl Arrow {
    /// True if a straight line could meet the dot of another step, and seem to be relayed there.
    /// Such an arrow first crosses the lanes, and then runs down beside that of its receiver.
    pub(crate) fn passes_other_steps(&self) -> bool {
        self.received.is_some_and(|at| at > self.sent + 1) && self.from.abs_diff(self.to) > 1
    }
}

/// The nodes at one moment.
type Frame<'a> = Vec<&'a Node>;

/// The nodes around one step.
struct Frames<'a> {
    /// After the steps that are omitted right before this one.
    before: Frame<'a>,
    after: Frame<'a>,
}

impl Diagram {
    /// Lays a run out, or the run of its [members](Counterexample::members) if it has one.
    pub fn of(run: &Counterexample) -> Self {
        let run = run.drawn();
        let steps: Vec<&Step> = run.all_steps().collect();
        let first: Frame<'_> = run.nodes.iter().collect();
        let frames = frames(run, &first);
        let words = sentences::values(run)
            .into_iter()
            .zip(sentences::mistakes(run));
        let rows: Vec<Row> = words
            .enumerate()
            .map(|(place, (values, mistake))| row(run, place, &frames[place], values, mistake))
            .collect();
        let lanes = (0..run.nodes.len()).map(|node| Lane {
            name: run.name_of(node as u64),
            kind: run.kind_of(node),
        });
        let marked = (0..rows.len()).filter(|row| !rows[*row].mistake.is_empty());
        let layout = Layout {
            run,
            steps: &steps,
            rows: &rows,
            first: &first,
            frames: &frames,
            causes: marked.map(|row| run.sender_of(row)).collect(),
        };
        let mut diagram = Self {
            lanes: lanes.collect(),
            lines: layout.lines(),
            arrows: arrows::of(run, &steps),
            evidence: sentences::evidence(run),
            rows,
        };
        diagram.abbreviate_fields();
        diagram
    }

    /// Shortens the values of all fields together, so that those which differ stay different.
    fn abbreviate_fields(&mut self) {
        let cells = self.lines.iter_mut().flat_map(|line| match line {
            Line::Folded { changes: cells, .. }
            | Line::Omitted { changes: cells, .. }
            | Line::State { cells, .. } => cells.as_mut_slice(),
            Line::Step(_) | Line::Heading { .. } => &mut [],
        });
        let of_rows = self.rows.iter_mut().flat_map(|row| &mut row.change);
        let mut values = Vec::new();
        for piece in cells.flat_map(|cell| &mut cell.pieces).chain(of_rows) {
            if let Piece::Fields(fields) = piece {
                values.extend(fields.values().map(|value| (value, KEY_VALUE_MAX)));
            }
        }
        abbreviate(values);
    }

    /// The most characters of the id of a step.
    pub(crate) fn id_width(&self) -> usize {
        self.rows.iter().map(|row| row.id.len()).max().unwrap_or(0)
    }

    /// The kinds of the nodes, as in `n0 client, n3 Byzantine`. Empty if all are of one kind.
    pub(crate) fn kinds(&self) -> String {
        if self
            .lanes
            .windows(2)
            .all(|pair| pair[0].kind == pair[1].kind)
        {
            return String::new();
        }
        let named = self.lanes.iter().filter(|lane| !lane.kind.is_empty());
        let kinds: Vec<String> = named
            .map(|lane| format!("{} {}", lane.name, lane.kind))
            .collect();
        kinds.join(", ")
    }

    /// The names of the nodes of a cell, as in `n0, n2`.
    pub(crate) fn names(&self, cell: &Cell) -> String {
        let names = cell
            .nodes
            .iter()
            .map(|lane| self.lanes[*lane].name.as_str());
        names.collect::<Vec<_>>().join(", ")
    }
}

/// The lane of a node, if the run has that node.
fn lane(run: &Counterexample, node: u64) -> Option<usize> {
    let node = usize::try_from(node).ok();
    node.filter(|node| *node < run.nodes.len())
}

/// The frames around each step.
fn frames<'a>(run: &'a Counterexample, first: &Frame<'a>) -> Vec<Frames<'a>> {
    let update = |frame: &mut Frame<'a>, node, state| {
        if let Some(lane) = lane(run, node) {
            frame[lane] = state;
        }
    };
    let mut now = first.clone();
    let mut all = Vec::new();
    for step in run.all_steps() {
        for updated in step.fold.iter().flat_map(|fold| &fold.updated) {
            update(&mut now, updated.node, &updated.state);
        }
        let before = now.clone();
        if let Some((node, result)) = step.node.zip(step.result.as_ref()) {
            update(&mut now, node, &result.state);
        }
        let after = now.clone();
        all.push(Frames { before, after });
    }
    all
}

fn row(
    run: &Counterexample,
    place: usize,
    Frames { before, after }: &Frames<'_>,
    Values { input, events }: Values,
    mistake: Vec<Charge>,
) -> Row {
    let step = run.step(place);
    let node = step.node.and_then(|node| lane(run, node));
    let change = node.map(|node| change::between(before[node], after[node]));
    let remarks = run
        .narration
        .iter()
        .flat_map(|narration| &narration.remarks)
        .filter(|remark| remark.step == step.id);
    Row {
        id: step.id.clone(),
        kind: step.kind,
        node,
        from: step.sender().and_then(|from| lane(run, from)),
        label: sentences::label(step),
        sentence: sentences::of_step(run, place, input.as_deref()),
        input,
        events,
        answers: step.answers.clone(),
        sources: step.sources.clone(),
        change: change.unwrap_or_default(),
        statuses: after.iter().map(|node| node.status).collect(),
        mistake,
        remarks: remarks.map(|remark| remark.text.clone()).collect(),
        is_witness: run.is_witness(step),
    }
}

/// A run while its rows are arranged in lines.
struct Layout<'a> {
    run: &'a Counterexample,
    steps: &'a [&'a Step],
    rows: &'a [Row],
    first: &'a Frame<'a>,
    frames: &'a [Frames<'a>],
    /// For each step that is a mistake, the place of the step that has sent its input.
    causes: Vec<Option<usize>>,
}

impl Layout<'_> {
    fn lines(&self) -> Vec<Line> {
        let constant = self.constant_fields();
        // It goes without saying that a collection is empty at first.
        let mut evident = common_fields(self.first.iter().copied());
        evident.retain(|line| !self.steps.is_empty() && fields::is_absent(line));
        let mut lines = Vec::from_iter(state("At first.", self.first, &(&constant | &evident)));
        let mut place = 0;
        loop {
            let headings = self.run.headings(place).into_iter();
            lines.extend(headings.map(|(title, text)| Line::Heading {
                title,
                text: text.to_owned(),
            }));
            let Some(step) = self.steps.get(place) else {
                break;
            };
            if let Some(fold) = &step.fold {
                let earlier = place
                    .checked_sub(1)
                    .map(|previous| &self.frames[previous].after);
                lines.push(Line::Omitted {
                    before: place,
                    text: fold.text.clone(),
                    changes: changes(earlier.unwrap_or(self.first), &self.frames[place].before),
                });
            }
            let places = self.routine_from(place);
            if places.len() < FOLDED_MIN {
                lines.push(Line::Step(place));
                place += 1;
            } else {
                place = places.end;
                lines.push(self.folded(places));
            }
        }
        let last = self.frames.last();
        lines.extend(last.and_then(|frame| state("In the end.", &frame.after, &constant)));
        lines
    }

    /// The fields that are not worth a line in a whole state: those that have one value at all
    /// nodes, both at first and in the end. A run without steps has nothing else to show, and keeps
    /// them.
    fn constant_fields(&self) -> HashSet<Fields> {
        let last = self.frames.last().map(|frame| &frame.after);
        common_fields(
            last.into_iter()
                .flat_map(|last| self.first.iter().chain(last))
                .copied(),
        )
    }

    /// The routine steps from `start` on, up to the next line of another kind.
    fn routine_from(&self, start: usize) -> Range<usize> {
        let is_joined = |place: usize| {
            place == start
                || self.steps[place].fold.is_none() && self.run.headings(place).is_empty()
        };
        let places = start..self.steps.len();
        let count = places.take_while(|later| is_joined(*later) && self.is_routine(*later));
        start..start + count.count()
    }

    /// True if a reader can do without this step at first: a message or a timer, in due time, that
    /// at most changes numbers such as a term.
    fn is_routine(&self, place: usize) -> bool {
        let row = &self.rows[place];
        let Frames { before, after } = &self.frames[place];
        let searched = self.run.prefix.len()..self.run.prefix.len() + self.run.steps.len();
        // If no step is known to be wrong, then the mistake may be just that this one does nothing.
        let is_suspect =
            self.run.is_violation() && searched.contains(&place) && self.causes.is_empty();
        let is_notable = row.is_witness
            || !row.events.is_empty()
            || !row.mistake.is_empty()
            || !row.remarks.is_empty()
            || place + 1 == self.rows.len()
            || row
                .node
                .is_some_and(|node| change::is_more_than_counting(before[node], after[node]));
        self.rows.len() > UNFOLDED_MAX
            && matches!(
                row.kind,
                StepKind::Deliver | StepKind::Timer | StepKind::Tick | StepKind::Network
            )
            && !is_suspect
            && !is_notable
            && sentences::lateness(self.run, place).is_none()
            && !self.causes.contains(&Some(place))
    }

    fn folded(&self, places: Range<usize>) -> Line {
        let rows = &self.rows[places.clone()];
        let last = places.end - 1;
        let mut labels: Vec<&str> = Vec::new();
        for row in rows.iter().filter(|row| row.kind != StepKind::Tick) {
            if !labels.contains(&row.label.as_str()) {
                labels.push(&row.label);
            }
        }
        let last_tick = rows.iter().rfind(|row| row.kind == StepKind::Tick);
        let time = last_tick.map(|row| format!("time passes until {}", row.sentence));
        labels.extend(time.as_deref());
        Line::Folded {
            text: format!(
                "Steps {} to {} are folded: {}",
                rows[0].id,
                self.rows[last].id,
                labels.join(", ")
            ),
            changes: changes(&self.frames[places.start].before, &self.frames[last].after),
            places,
        }
    }
}

/// A cell for each group of nodes with the same pieces, if those are any.
fn cells(of_nodes: impl Iterator<Item = Vec<Piece>>) -> Vec<Cell> {
    let mut cells: Vec<Cell> = Vec::new();
    for (node, pieces) in of_nodes.enumerate() {
        match cells.iter_mut().find(|cell| cell.pieces == pieces) {
            Some(cell) => cell.nodes.push(node),
            None if pieces.is_empty() => {}
            None => cells.push(Cell {
                nodes: vec![node],
                pieces,
            }),
        }
    }
    cells
}

fn changes(before: &Frame<'_>, after: &Frame<'_>) -> Vec<Cell> {
    let nodes = before.iter().zip(after);
    cells(nodes.map(|(old, new)| change::between(old, new)))
}

/// The fields that have one value in all these states, of those that run and have no state view.
fn common_fields<'a>(states: impl Iterator<Item = &'a Node>) -> HashSet<Fields> {
    states
        .filter(|node| node.status == Status::Up && node.state_view.is_none())
        .map(|node| HashSet::from_iter(fields::whole(node)))
        .reduce(|all: HashSet<Fields>, next| &all & &next)
        .unwrap_or_default()
}

/// The line of a whole state without the `hidden` fields, unless it would be blank.
fn state(title: &'static str, frame: &Frame<'_>, hidden: &HashSet<Fields>) -> Option<Line> {
    let cells = cells(frame.iter().map(|node| {
        let mut pieces = change::whole(node);
        pieces.retain(|piece| !matches!(piece, Piece::Fields(line) if hidden.contains(line)));
        pieces
    }));
    (!cells.is_empty()).then_some(Line::State { title, cells })
}
