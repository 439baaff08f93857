//! The pane *Details*, which shows the fields of the nodes after the selected step.
//!
//! Each step of the diagram holds its details and the new fields of its node, hidden. The page's
//! script copies those into the pane when the step is selected.

use super::fields::Fields;
use crate::bug_effects::without_the_bug;
use crate::compact_debug::{KEY_VALUE_MAX, abbreviate};
use crate::counterexample::{Counterexample, Node, Nodes, Step};
use crate::diagram::{self, fields};
use crate::escape;
use crate::text::effects;

/// Draws each state as the content of an element of the class `state_view`: by its protocol's own
/// drawing, or else by its fields. Values that differ between the states are drawn differently.
pub fn state_views<'a>(states: impl IntoIterator<Item = &'a Node>) -> Vec<String> {
    let mut drawn: Vec<(&Node, Vec<diagram::Fields>)> = Vec::new();
    for state in states {
        let mut lines = if state.state_view.is_none() {
            fields::whole(state)
        } else {
            Vec::new()
        };
        lines.retain(|line| !fields::is_absent(line));
        drawn.push((state, lines));
    }
    let lines = drawn.iter_mut().flat_map(|(_, lines)| lines);
    abbreviate(
        lines
            .flat_map(diagram::Fields::values)
            .map(|value| (value, KEY_VALUE_MAX)),
    );
    drawn
        .iter()
        .map(|(state, lines)| match &state.state_view {
            Some(state_view) => state_view.html(),
            None => lines.iter().map(line).collect(),
        })
        .collect()
}

/// A line about some fields of a node that has no state view.
pub(super) fn line(fields: &diagram::Fields) -> String {
    let within = |tag: &'static str| move |text: &str| format!("<{tag}>{}</{tag}>", escape(text));
    let html = fields.marked(&within("var"), &within("del"), &within("samp"));
    format!("<span class=fields>{html}</span>")
}

pub(super) struct Panel<'a> {
    run: &'a Counterexample,
    fields: Fields<'a>,
    nodes: Nodes<'a>,
}

impl<'a> Panel<'a> {
    pub(super) fn new(run: &'a Counterexample) -> Self {
        let mut fields = Fields::default();
        // Nothing changes in a run without steps, so no field would be left to show.
        if run.all_steps().next().is_some() {
            for (place, state) in run.all_states().enumerate() {
                fields.add(state, place < run.nodes.len());
            }
        }
        Self {
            run,
            fields,
            nodes: Nodes::new(&run.nodes),
        }
    }

    /// The hidden content of the step with the index `place`. The steps must be asked for in their
    /// order.
    pub(super) fn step(&mut self, place: usize) -> String {
        let step = self.run.step(place);
        let name = step.node.map(|node| self.run.name_of(node));
        let mut html = details(step, &name.unwrap_or_default());
        for updated in step.fold.iter().flat_map(|fold| &fold.updated) {
            html += &self.state(updated.node, &updated.state);
        }
        if let Some((node, result)) = step.node.zip(step.result.as_ref()) {
            html += &self.state(node, &result.state);
        }
        html
    }

    /// The fields of a node, with their changes marked.
    fn state(&mut self, node: u64, state: &'a Node) -> String {
        let place = usize::try_from(node).unwrap_or(usize::MAX);
        let Some(&previous) = self.nodes.now.get(place) else {
            return String::new();
        };
        let before = self.nodes.update(node, state).unwrap_or(previous);
        card(place, &self.fields.html(state, Some(before)))
    }

    /// The pane, in the state before the first step.
    pub(super) fn html(&self) -> String {
        let cards = self.run.nodes.iter().enumerate().map(|(id, node)| {
            let name = escape(&self.run.name_of(id as u64));
            let card = card(id, &self.fields.html(node, None));
            format!("<div class=node><h3>{name}</h3>{card}</div>\n")
        });
        format!(
            "<section data-pane=details tabindex=0><div class=details id=effects></div>\
             <div><label><input type=checkbox id=all> also the fields that never change</label>\
             {}<p id=ghost></p></div></section>\n",
            cards.collect::<String>()
        )
    }
}

/// The input and all effects of a step, as `Debug` prints them.
fn details(step: &Step, node: &str) -> String {
    let mut html = String::new();
    let mut add = |class: &str, text: &str| html += &format!("<p class={class}>{}", escape(text));
    add("input", &step.text);
    effects(step, node, None)
        .iter()
        .for_each(|effect| add("output", effect));
    if !step.actions.is_empty() {
        add(
            "actions",
            &format!("In the specification: {}", step.actions.join(", ")),
        );
    }
    if let Some((actual, correct)) = step.result.as_ref().zip(step.correct.as_ref()) {
        let instead = without_the_bug(actual, correct).join("; ");
        add(
            "deviation",
            &format!("Without the bug there would be {instead}."),
        );
    }
    if let Some(refusal) = &step.refusal {
        add(
            "refusal",
            &format!("The specification forbids this: {}", refusal.diagnosis),
        );
    }
    let history = step
        .history
        .iter()
        .map(|line| format!("<p class=ghost>{}</p>", escape(line)));
    format!(
        "<div class=details>{html}</div>{}",
        history.collect::<String>()
    )
}

fn card(id: usize, fields: &str) -> String {
    format!("<dl class=state data-node={id}>{fields}</dl>")
}
