//! Describes the run of a timed cluster once more, as the steps of its members.
//!
//! A *timed cluster* is several machines with a common clock, which are checked as a single node.

use quorate_checker_core::tooling::DynProperty;
use quorate_drawing::{Counterexample, Fold, Step, StepKind, Witness, WitnessKind};

use crate::state::ModelState;
use crate::traces::counterexample::findings::{self, End};
use crate::traces::counterexample::folding::updated;
use crate::traces::counterexample::past::Past;
use crate::traces::counterexample::requests;
use crate::traces::counterexample::step::{Describer, envelope};
use crate::traces::members::{MemberRun, MemberStep, Move};

/// The run that diagrams show in place of the run of the `cluster`.
pub(super) fn describe(cluster: &Counterexample, members: &MemberRun) -> Counterexample {
    let model = &members.model;
    let booted = model.booted();
    let mut run = Counterexample {
        nodes: model.print_nodes(&booted),
        first_messages: booted.network.iter().map(|sent| envelope(sent)).collect(),
        prefix: Vec::new(),
        steps: Vec::new(),
        history: String::new(),
        is_cluster: false,
        is_timed: true,
        ..cluster.clone()
    };
    let mut suffix = Vec::new();
    for step in shown_steps(cluster, members) {
        match step.id.chars().next() {
            Some('r') => suffix.push(step),
            Some('p') => run.prefix.push(step),
            Some('0') if !cluster.prefix.is_empty() => run.prefix.push(step),
            Some(_) | None => run.steps.push(step),
        }
    }
    if let Some(fair_suffix) = &mut run.fair_suffix {
        fair_suffix.steps = suffix;
        // Which links work is up to the model of the cluster, and the steps show it.
        "No further fault happens, and the clock goes on.".clone_into(&mut fair_suffix.conditions);
    }
    run.cycle = cluster.cycle.and_then(|start| {
        let number = |step: &Step| step.id.split('.').next()?.parse::<usize>().ok();
        Some(
            run.steps
                .iter()
                .position(|step| number(step) >= Some(start))?
                + 1,
        )
    });
    let cause = run.all_steps().find(|step| {
        step.correct.is_some() && step.id.split('.').next() == cluster.cause.as_deref()
    });
    run.cause = cause.map(|step| step.id.clone());
    let past = past(members);
    run.requests = requests::of(&run, model, None, &past, &members.last);
    run.witnesses = witnesses(cluster, members, &past);
    if run.witnesses.is_empty() {
        let of_cluster = cluster
            .witnesses
            .iter()
            .filter(|witness| witness.kind == WitnessKind::Event);
        let sentences = of_cluster.map(|witness| {
            format!(
                "Step {}: {}",
                witness.step.as_deref().unwrap_or_default(),
                witness.value
            )
        });
        run.findings.splice(..0, sentences);
    }
    run
}

/// The steps of the members within those steps that the run of the `cluster` lists.
fn shown_steps(cluster: &Counterexample, members: &MemberRun) -> Vec<Step> {
    let mut describer = Describer::new(&members.model);
    let mut steps = Vec::new();
    let mut omitted: &[MemberStep] = &[];
    let mut start = 0;
    let groups = members
        .steps
        .chunk_by(|one, next| one.cluster_id == next.cluster_id);
    for group in groups {
        let id = &group[0].cluster_id;
        let whole = cluster.all_steps().find(|step| step.id == *id);
        let end = start + group.len();
        if whole.is_none() && id.starts_with('r') && end < members.steps.len() {
            omitted = &members.steps[start - omitted.len()..end];
        } else {
            let mut parts: Vec<Step> = group
                .iter()
                .map(|member_step| step(&mut describer, members, member_step))
                .collect();
            parts[0].fold = fold(members, std::mem::take(&mut omitted), &group[0].before);
            // The specification judges the step of the cluster as a whole.
            let blamed = parts
                .iter()
                .position(|part| part.correct.is_some())
                .unwrap_or(parts.len() - 1);
            if let Some(whole) = whole {
                parts[blamed].refusal.clone_from(&whole.refusal);
                parts[blamed].actions.clone_from(&whole.actions);
            }
            steps.append(&mut parts);
        }
        start = end;
    }
    steps
}

fn step(describer: &mut Describer<'_>, members: &MemberRun, step: &MemberStep) -> Step {
    let described = match &step.kind {
        Move::Action(action) => describer.step(&step.before, action).0,
        other @ (Move::Tick(_) | Move::Partition(_)) => network_step(other),
    };
    Step {
        id: step.id.clone(),
        sent_in: step.sent_in.map(|place| members.steps[place].id.clone()),
        lost_to: step.lost_to.iter().map(|node| node.0).collect(),
        ..described
    }
}

/// Describes a tick of the clock, or a change of the partition.
pub(crate) fn network_step(change: &Move) -> Step {
    let (kind, links) = match change {
        Move::Partition(links) if links.is_empty() => (StepKind::Heal, Some(links)),
        Move::Partition(links) => (StepKind::Partition, Some(links)),
        Move::Tick(_) | Move::Action(_) => (StepKind::Tick, None),
    };
    Step {
        kind,
        text: change.sentence().unwrap_or_default(),
        blocked: links.map(|links| links.iter().map(|(from, to)| [from.0, to.0]).collect()),
        ..Step::default()
    }
}

/// Sums up the `omitted` steps, which lead to the state `after`. Returns `None` if there are none.
fn fold(members: &MemberRun, omitted: &[MemberStep], after: &ModelState) -> Option<Fold> {
    let before = &omitted.first()?.before;
    let last_tick = omitted
        .iter()
        .rfind(|step| matches!(step.kind, Move::Tick(_)));
    let until = last_tick
        .and_then(|step| step.kind.sentence())
        .map(|tick| format!(", until {tick}"));
    Some(Fold {
        steps: omitted.len(),
        text: format!("{} more steps{}", omitted.len(), until.unwrap_or_default()),
        updated: updated(&members.model, before, after),
    })
}

fn past(members: &MemberRun) -> Past {
    let model = &members.model;
    let mut past = Past::default();
    for step in &members.steps {
        if let Move::Action(action) = &step.kind {
            let input = model.input(&step.before, action);
            past.record(model, &step.id, &step.before, Some(action), input);
        }
    }
    past
}

/// The values that conflict, if the members' own model has the violated property too.
fn witnesses(cluster: &Counterexample, members: &MemberRun, past: &Past) -> Vec<Witness> {
    let model = &members.model;
    let is_violated = |property: &&DynProperty| {
        cluster
            .property
            .iter()
            .any(|named| named.name == property.name)
    };
    let Some(property) = model.properties().iter().find(is_violated) else {
        return Vec::new();
    };
    let end = End {
        state: &members.last,
        past,
        suffix: None,
        cycle: None,
        recorded: None,
    };
    findings::of(model, property, &end).1
}
