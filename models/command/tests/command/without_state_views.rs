//! The drawing that a user's protocol gets: all our counterexamples, with our state views switched
//! off.

use std::collections::HashMap;

use quorate_checker::drawing::diagram::{Diagram, Line, Piece};
use quorate_checker::drawing::{Counterexample, Node, html};

use super::counterexamples::runs;

fn without_state_views(mut run: Counterexample) -> Counterexample {
    let suffix = run
        .fair_suffix
        .iter_mut()
        .flat_map(|suffix| &mut suffix.steps);
    for step in run.prefix.iter_mut().chain(&mut run.steps).chain(suffix) {
        for outcome in step.result.iter_mut().chain(&mut step.correct) {
            outcome.state.state_view = None;
        }
        for updated in step.fold.iter_mut().flat_map(|fold| &mut fold.updated) {
            updated.state.state_view = None;
        }
    }
    run.nodes.iter_mut().for_each(|node| node.state_view = None);
    run
}

/// The values that have been drawn, by their drawings.
#[derive(Default)]
struct Drawn(HashMap<String, String>);

impl Drawn {
    #[track_caller]
    fn add(&mut self, drawing: String, value: String, at: &str) {
        let earlier = self
            .0
            .entry(drawing.clone())
            .or_insert_with(|| value.clone());
        assert_eq!(*earlier, value, "{at}: both are drawn as {drawing}");
    }
}

fn content(node: &Node) -> String {
    format!("{:?} {:?}", node.durable, node.volatile)
}

fn text(pieces: &[Piece]) -> String {
    format!("{pieces:?}")
}

/// Follows one run, and knows its states only from the steps themselves.
fn assert_is_true(run: &Counterexample) {
    let diagram = Diagram::of(run);
    let mut nodes: Vec<&Node> = run.nodes.iter().collect();
    let mut states = nodes.clone();
    let [mut values, mut changes] = [(); 2].map(|()| Drawn::default());
    for (step, row) in run.all_steps().zip(&diagram.rows) {
        let at = format!("{}/{}, step {}", run.protocol, run.model, step.id);
        for updated in step.fold.iter().flat_map(|fold| &fold.updated) {
            nodes[usize::try_from(updated.node).unwrap()] = &updated.state;
        }
        let Some((node, result)) = row.node.zip(step.result.as_ref()) else {
            continue;
        };
        let (before, after) = (nodes[node], &result.state);
        assert_eq!(row.change.is_empty(), before == after, "{at}");
        // From one state, steps that lead to different states are drawn differently.
        changes.add(content(before) + &text(&row.change), content(after), &at);
        let inputs = row.input.iter().zip(&step.input);
        for (drawing, value) in inputs.chain(row.events.iter().zip(&result.events)) {
            values.add(drawing.clone(), value.clone(), &at);
        }
        if let Some(correct) = &step.correct {
            let items = &row.mistake[0].items;
            let is_named = items.iter().all(|item| !item.contains("in another order"));
            assert!(is_named || correct.state == *after, "{at}: {items:?}");
            // "no message X" beside "the message X" would hide the difference.
            let mut wrong = items.iter().filter_map(|item| item.strip_prefix("no "));
            let is_hidden = wrong.any(|name| items.contains(&format!("the {name}")));
            assert!(!is_hidden, "{at}: {items:?}");
        }
        nodes[node] = after;
        states.push(after);
    }

    let name = format!("{}/{}", run.protocol, run.model);
    let mut state_views = Drawn::default();
    for (drawing, state) in html::state_views(states.iter().copied())
        .into_iter()
        .zip(&states)
    {
        state_views.add(
            format!("{:?} {drawing}", state.status),
            content(state),
            &name,
        );
    }
    // In the end, nodes share their lines only if their states are equal.
    if let Some(Line::State { cells, .. }) = diagram.lines.last() {
        for cell in cells {
            let first = content(nodes[cell.nodes[0]]);
            assert!(
                cell.nodes.iter().all(|node| content(nodes[*node]) == first),
                "{name}"
            );
        }
    }
}

#[test]
fn no_change_is_drawn_empty_and_no_two_values_are_drawn_alike() {
    let runs = runs();
    assert!(runs.len() > 500);
    for run in runs {
        assert_is_true(&without_state_views(run));
    }
}
