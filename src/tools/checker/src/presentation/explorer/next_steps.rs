//! The state after a step, and the steps that could follow, as stateright's panes show them.

use std::collections::BTreeMap;

use quorate_checker_core::tooling::sentence_in;
use serde::Serialize;

use crate::action::Action;
use crate::traces::counterexample::effects;
use crate::traces::judged_run::JudgedRun;

/// The content of those panes.
#[derive(Serialize)]
pub(super) struct NextSteps {
    state: String,
    /// The id and the effects of the step that has led to the state. A step of a timed cluster may
    /// have several rows in the diagram, or none.
    id: String,
    outcome: String,
    /// The steps of each node, and then those of the network.
    groups: Vec<(String, Vec<NextStep>)>,
}

#[derive(Serialize)]
struct NextStep {
    text: String,
    is_delivery: bool,
    #[serde(flatten)]
    way: Way,
}

/// The way in which the page takes a step.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Way {
    /// By the link of a path in the model.
    Path(String),
    /// By a move in the playground.
    Move(String),
}

impl NextSteps {
    /// Those of the `actions` that change something after the first `steps` of a run.
    pub(super) fn new(
        run: &JudgedRun,
        steps: usize,
        actions: impl Iterator<Item = (Action, Way)>,
    ) -> Self {
        let (model, position) = (&run.model, run.after(steps));
        let state = &position.state;
        let mut groups: BTreeMap<_, Vec<NextStep>> = BTreeMap::new();
        for (action, way) in actions.filter(|(action, _)| model.apply(state, action).is_some()) {
            let group = groups.entry((action.node().is_none(), action.node()));
            group.or_default().push(NextStep {
                text: sentence_in(model, state, &action),
                is_delivery: matches!(action, Action::Deliver(_)),
                way,
            });
        }
        let groups = groups.into_iter().map(|((_, node), steps)| {
            let name = node.map_or("The network".to_owned(), |node| node.to_string());
            (name, steps)
        });
        let outcome = match (steps.checked_sub(1), &position.action) {
            (Some(before), Some(action)) => effects(model, &run.after(before).state, action),
            _ => position.step.text.clone(),
        };
        Self {
            state: format!("{state:#?}"),
            id: position.step.id.clone(),
            outcome,
            groups: groups.collect(),
        }
    }
}
