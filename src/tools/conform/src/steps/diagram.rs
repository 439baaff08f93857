//! Keeps the last steps of a run, and describes them for the drawing of counterexamples.

use std::collections::{BTreeMap, VecDeque};

use quorate_drawing::code::Code;
use quorate_drawing::{
    self as drawing, Counterexample, Narration, Node, Outcome, Sent, StepKind, html,
};
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::Value;
use quorate_prover::conformance::{Judge, State, Step};
use quorate_prover::toolkit::{Kind, SymbolId, System};

use super::reader::Reader;
use super::report::Finding;
use crate::formatting::at_most;

/// The most facts of a message that are drawn.
const FACTS_MAX: usize = 6;

pub(super) struct Window {
    capacity: usize,
    /// The state of each node before the first of the steps, unless it had taken none by then.
    first_states: BTreeMap<NodeId, Option<State>>,
    steps: VecDeque<Logged>,
}

struct Logged {
    line: usize,
    note: Option<String>,
    step: Step,
    actions: Vec<usize>,
    after: Option<State>,
}

impl Window {
    pub(super) fn new(node_count: usize, capacity: usize) -> Self {
        Self {
            capacity,
            first_states: NodeSet::first(node_count)
                .iter()
                .map(|node| (node, None))
                .collect(),
            steps: VecDeque::new(),
        }
    }

    /// Adds a step that the judge has just seen.
    pub(super) fn push(
        &mut self,
        line: usize,
        note: Option<String>,
        step: &Step,
        actions: &[usize],
        judge: &Judge<'_>,
    ) {
        self.steps.push_back(Logged {
            line,
            note,
            step: step.clone(),
            actions: actions.to_vec(),
            after: judge.state(step.node),
        });
        if self.steps.len() > self.capacity
            && let Some(oldest) = self.steps.pop_front()
        {
            self.first_states.insert(oldest.step.node, oldest.after);
        }
    }

    /// The steps, of which the last is that of the `finding`. Their ids are their lines.
    pub(super) fn draw(&self, finding: &Finding<'_>, system: &System) -> Counterexample {
        let reader = finding.reader;
        let mut steps: Vec<drawing::Step> = Vec::new();
        for (place, logged) in self.steps.iter().enumerate() {
            let mut step = logged.describe(reader, system);
            if let Some(sender) = self.sender_of(place) {
                let message = logged.input(reader);
                step.kind = StepKind::Deliver;
                step.from = steps[sender].node;
                step.input = Some(message.clone());
                let to = vec![logged.step.node.0];
                if let Some(result) = &mut steps[sender].result {
                    result.sent.push(Sent { to, message });
                }
            }
            steps.push(step);
        }
        if let Some(last) = steps.last_mut().filter(|_| finding.is_refused) {
            last.refusal = Some(finding.reason().into());
        }
        let states = self.first_states.values();
        Counterexample {
            protocol: finding.specification.to_owned(),
            model: "log".to_owned(),
            summary: "the last steps, each with the number of its line".to_owned(),
            headline: finding.headline(),
            // Any network is possible, so the drawing must not guess which messages are duplicates.
            network: Some("the program's own".to_owned()),
            specification: Some(finding.specification.to_owned()),
            names: reader.node_names(),
            nodes: states
                .map(|state| node(state.as_ref(), reader, system))
                .collect(),
            steps,
            ..Counterexample::default()
        }
    }

    /// The place of the latest step of another node that has said all that this one hears. A log
    /// does not name the sender of a message.
    fn sender_of(&self, place: usize) -> Option<usize> {
        let Step { node, hears, .. } = &self.steps[place].step;
        let is_sender = |Logged { step, .. }: &Logged| {
            step.node != *node && hears.iter().all(|fact| step.says.contains(fact))
        };
        let sender = self.steps.range(..place).rposition(is_sender);
        sender.filter(|_| !hears.is_empty())
    }
}

impl Logged {
    /// The note of the step, and the facts that it hears.
    fn input(&self, reader: &Reader<'_>) -> String {
        let facts = at_most(FACTS_MAX, &reader.facts(&self.step.hears)).join(" ");
        match (&self.note, facts.as_str()) {
            (Some(note), "") => note.clone(),
            (Some(note), _) => format!("{note}: {facts}"),
            (None, _) => facts,
        }
    }

    fn describe(&self, reader: &Reader<'_>, system: &System) -> drawing::Step {
        let Step {
            node: id,
            is_restart,
            ..
        } = self.step;
        let input = self.input(reader);
        let says = at_most(FACTS_MAX, &reader.facts(&self.step.says)).join(" ");
        let name = reader.node_name(id);
        let mut actions = self.actions.clone();
        actions.dedup();
        drawing::Step {
            id: self.line.to_string(),
            kind: if is_restart {
                StepKind::Restart
            } else {
                StepKind::Call
            },
            text: match input.as_str() {
                _ if is_restart => format!("{name} restarts"),
                "" => format!("{name} takes a step"),
                _ => format!("{name} handles {input}"),
            },
            node: Some(id.0),
            result: Some(Outcome {
                state: node(self.after.as_ref(), reader, system),
                events: Vec::from_iter((!says.is_empty()).then_some(says)),
                ..Outcome::default()
            }),
            actions: actions
                .iter()
                .map(|action| system.actions[*action].name.clone())
                .collect(),
            ..drawing::Step::default()
        }
    }
}

/// A state in the notation of `Debug`, which the drawing takes apart.
fn node(state: Option<&State>, reader: &Reader<'_>, system: &System) -> Node {
    let symbols = system.vocabulary.symbols.iter().enumerate();
    let fields: Vec<String> = symbols
        .filter(|(_, symbol)| symbol.kind == Kind::Local)
        .map(|(id, symbol)| {
            let rows = state.map_or_default(|state| state.rows(id));
            format!("{}: {}", symbol.name, field(id, &rows, reader, system))
        })
        .collect();
    Node {
        durable: Some(format!("Durable {{ {} }}", fields.join(", "))),
        ..Node::default()
    }
}

fn field(id: SymbolId, rows: &[&[Value]], reader: &Reader<'_>, system: &System) -> String {
    let symbol = &system.vocabulary.symbols[id];
    let words = |row: &[Value]| reader.cells(id, row).join(", ");
    let elements: Vec<String> = match symbol.columns.len() - 1 {
        0 => return (!rows.is_empty()).to_string(),
        1 if symbol.is_function => return words(rows.first().copied().unwrap_or(&[0])),
        1 => rows.iter().map(|row| words(row)).collect(),
        _ => rows.iter().map(|row| format!("({})", words(row))).collect(),
    };
    format!("{{{}}}", elements.join(", "))
}

/// A web page that needs no other file, with the reason for the `finding` beside the steps.
pub(super) fn document(mut run: Counterexample, finding: &Finding<'_>) -> String {
    run.narration = Some(Narration {
        title: format!("A log against {}.spec", finding.specification),
        why: format!("{} **The rule:** {}.", finding.reason(), finding.cause()),
        ..Narration::default()
    });
    let (style, script) = (html::STYLE, html::SCRIPT);
    let page = html::page(&run, &Code::default());
    format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><title>conform</title>\n\
         <style>{style}\nbody {{ margin: 0 1rem; background: var(--page) }}\n\
         .counterexample {{ height: 100vh }}</style>\n{page}<script>{script}\n\
         new Viewer(one(\".counterexample\")).open(null, \"details\");</script>\n"
    )
}
