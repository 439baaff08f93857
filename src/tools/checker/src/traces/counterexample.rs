//! Describes a path through a model as a [`Counterexample`], which the terminal, the Explorer and
//! the gallery all show.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. It is also
//! called *the schedule* here. A step is a *mistake* if a correct node would have acted
//! differently. Step ids such as `p3` and `r13` name steps of the prefix and of the fair suffix
//! (the recovery).

mod cause;
mod findings;
mod folding;
mod hidden_bug;
mod member_steps;
mod missed_goal;
mod narrations;
mod past;
mod requests;
mod step;
mod witnesses;

use quorate_checker_core::tooling::{
    Cause, DynModel, DynProperty, Log, failure, recorded_evidence,
};
pub use quorate_drawing::Counterexample;
use quorate_drawing::text::enumeration;
use quorate_drawing::{FairSuffix, PropertyKind, Step};

use crate::action::Action;
use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::findings::End;
pub use crate::traces::counterexample::findings::NO_EVIDENCE;
pub(crate) use crate::traces::counterexample::member_steps::network_step;
use crate::traces::counterexample::past::Past;
use crate::traces::counterexample::step::{Describer, blocked};
pub(crate) use crate::traces::counterexample::step::{describe_step, effects, envelope};
use crate::traces::members::MemberRun;
use crate::traces::origin::{Source, command};

/// Describes a `path` from the model's initial state. If the model has a property with the name
/// `property`, the path violates it or, for a `sometimes` property, reaches it. `protocol` is the
/// name under which the model is registered.
pub fn describe(
    protocol: &str,
    model: &DynModel,
    property: Option<&str>,
    path: &[Action],
    source: Source,
) -> Counterexample {
    let mut properties = model.properties().iter();
    let property = properties.find(|declared| Some(declared.name) == property);
    let mut describer = Describer::new(model);
    let booted = model.booted();
    let mut state = booted.clone();
    let mut past = Past::default();
    let prefix = follow(&mut describer, &mut past, &mut state, "p", &model.begin().1);
    let initial = state.clone();
    let name = property.map_or("", |property| property.name);
    let ((steps, log), recorded) = recorded_evidence(name, || {
        let steps = follow(&mut describer, &mut past, &mut state, "", path);
        let log = property.and_then(|property| model.log_fair_suffix(&state, property));
        (steps, log)
    });
    let is_eventually = property.is_some_and(|property| property.kind == Kind::Eventually);
    let cycle = is_eventually.then(|| cycle(model, initial, path)).flatten();
    let last = log.as_ref().map_or(&state, |log| &log.last);
    if let Some(log) = &log {
        record(model.for_fair_suffixes(), log, &mut past);
    }
    let end = End {
        state: last,
        past: &past,
        suffix: log.as_ref(),
        cycle,
        recorded,
    };
    let found = property.map(|property| findings::of(model, property, &end));
    let (mut findings, witnesses) = found.unwrap_or_default();
    // A failure in a node's first boot belongs to no step.
    findings.splice(..0, booted.environment.failure.as_deref().map(failure));
    let is_current = log.as_ref().is_none_or(|log| log.has_history);
    let history = is_current.then_some(&last.environment.ghost);
    let failed = last.environment.failure.as_ref();
    let idle = log
        .as_ref()
        .map_or_default(|log| missed_goal::idle_nodes(model, log));
    let mut run = Counterexample {
        protocol: protocol.to_owned(),
        model: model.name().to_owned(),
        summary: model.summary().to_owned(),
        property: property.map(named),
        headline: headline(property, path.len(), source, cycle.is_some(), &idle),
        shortest: matches!(source, Source::Search | Source::Property),
        command: property
            .and_then(|property| command(protocol, model.name(), property.name, source)),
        assumption: model
            .assumption
            .as_ref()
            .map(|assumption| assumption.words.to_owned()),
        network: model.describe_network(),
        specification: model.explained_specification().map(str::to_owned),
        nodes: model.print_nodes(&booted),
        first_messages: booted.network.iter().map(|sent| envelope(sent)).collect(),
        prefix,
        steps,
        cycle,
        findings,
        witnesses,
        cause: None,
        requests: Vec::new(),
        narration: None,
        notation: narrations::notation(model.narrations),
        history: history.map_or_default(|ghost| format!("{ghost:?}")),
        is_cluster: model.has_members(),
        members: None,
        names: Vec::new(),
        is_timed: false,
        panic_location: failed.and_then(|failure| failure.location.clone()),
        forgeries: model.encode_forgeries(path),
        fair_suffix: log
            .as_ref()
            .map(|log| describe_fair_suffix(&mut describer, log, &idle)),
    };
    run.requests = requests::of(&run, model, property, &past, last);
    if let Some(property) = property.filter(|_| run.is_violation()) {
        run.cause = cause::of(&run, model, property, path);
        explain_cause(&mut run, model, &state);
    }
    let members = MemberRun::of(model, path, log.as_ref());
    run.members = members.map(|members| Box::new(of_members(&run, model, &members)));
    run
}

/// The run of a timed cluster as the steps of its members.
fn of_members(cluster: &Counterexample, model: &DynModel, members: &MemberRun) -> Counterexample {
    let mut run = member_steps::describe(cluster, members);
    // Remarks name the steps as the diagram does.
    if run.narration.is_some() {
        run.narration = narrations::narration(model.narrations, &run);
    }
    run
}

/// Adds the narration of a counterexample whose search ends in the state `last`. If no step is
/// marked as a mistake, also says where else the mistake lies.
fn explain_cause(run: &mut Counterexample, model: &DynModel, last: &ModelState) {
    run.narration = narrations::narration(model.narrations, run);
    if run
        .all_steps()
        .all(|step| step.correct.is_none() && step.refusal.is_none())
    {
        run.findings.extend(hidden_bug::cause(model, last));
    }
}

/// Adds the steps of a fair suffix to the past of a run.
fn record(model: &DynModel, log: &Log, past: &mut Past) {
    for (number, taken) in (1..).zip(&log.steps) {
        let action = match &taken.cause {
            Cause::Action(action) => Some(action),
            Cause::NewCall(..) => None,
        };
        let id = format!("r{number}");
        past.record(model, &id, &taken.before, action, taken.input(model));
    }
}

pub(crate) fn named(property: &DynProperty) -> quorate_drawing::Property {
    quorate_drawing::Property {
        name: property.name.to_owned(),
        meaning: property.meaning.to_owned(),
        kind: match property.kind {
            Kind::Always => PropertyKind::Always,
            Kind::Sometimes => PropertyKind::Sometimes,
            Kind::Recovers { .. } => PropertyKind::Recovers,
            Kind::Eventually => PropertyKind::Eventually,
        },
    }
}

/// Applies the actions of `path` to `state`, and describes each. The ids of the steps are their
/// numbers after the `letter`.
fn follow(
    describer: &mut Describer<'_>,
    past: &mut Past,
    state: &mut ModelState,
    letter: &str,
    path: &[Action],
) -> Vec<Step> {
    let mut steps = Vec::new();
    for (number, action) in (1..).zip(path) {
        let (step, next) = describer.step(state, action);
        let id = format!("{letter}{number}");
        let model = describer.model;
        past.record(model, &id, state, Some(action), model.input(state, action));
        steps.push(Step { id, ..step });
        *state = next;
    }
    steps
}

/// If the last state of a path also occurs earlier, returns the number of the step, counted from 1,
/// with which that cycle begins.
fn cycle(model: &DynModel, initial: ModelState, path: &[Action]) -> Option<usize> {
    let mut states = vec![initial];
    for action in path {
        states.push(model.apply(states.last()?, action)?);
    }
    let (end, before) = states.split_last()?;
    Some(before.iter().position(|state| state == end)? + 1)
}

pub(crate) fn steps_in_words(count: usize) -> String {
    match count {
        1 => "1 step".to_owned(),
        count => format!("{count} steps"),
    }
}

/// `idle` are the clauses about the nodes that take no part in the fair suffix.
fn headline(
    property: Option<&DynProperty>,
    steps: usize,
    source: Source,
    has_cycle: bool,
    idle: &[String],
) -> String {
    let count = steps_in_words(steps);
    let Some(property) = property else {
        return format!("A run of {count}");
    };
    let has_partition = !property.permanent_partitions().is_empty();
    let mut lasting = Vec::from_iter(has_partition.then_some("a partition lasts"));
    lasting.extend(idle.iter().map(String::as_str));
    let outcome = match property.kind {
        Kind::Always => "violated",
        Kind::Sometimes => "reached",
        Kind::Recovers { within } if !lasting.is_empty() => {
            &format!("violated: while {}, not {within}", enumeration(&lasting))
        }
        Kind::Recovers { within } => &format!("violated: once all faults end, not {within}"),
        Kind::Eventually => "violated by a fair run",
    };
    let least = match source {
        Source::Search | Source::Property if has_cycle => ", no way into such a cycle is shorter",
        Source::Search | Source::Property => ", the fewest possible",
        Source::Shrunk => ", all of them needed, but others may be shorter",
        Source::Given => "",
    };
    // The steps of a liveness property only lead to the state in which its schedule begins.
    let is_liveness = matches!(property.kind, Kind::Recovers { .. });
    let lead = if is_liveness {
        "from the end of a path of "
    } else {
        ""
    };
    format!("\"{}\" is {outcome}; {lead}{count}{least}", property.name)
}

fn describe_fair_suffix(describer: &mut Describer<'_>, log: &Log, idle: &[String]) -> FairSuffix {
    let running = if idle.is_empty() {
        "Every node runs".to_owned()
    } else {
        format!("{}, the other nodes run", idle.join(", "))
    };
    let faults = match &log.partition {
        Some(partition) => {
            format!("From here on, {partition}. {running}, and every other message arrives.")
        }
        None if log.down.is_empty() => {
            format!("No further fault happens. {running}, and every message arrives.")
        }
        // The schedule may begin with the crashes of the nodes that stay down.
        None => format!("From here on, {running}, and every message arrives."),
    };
    let fate = match (log.delivers, log.loses_some) {
        (false, _) => "are lost",
        (true, true) => "arrive, except where a crash or the partition breaks their link",
        (true, false) => "arrive",
    };
    let mut steps = folding::steps(describer, log);
    if let Some(first) = steps.first_mut() {
        first.blocked = Some(blocked(describer.model, log.partition.as_ref()));
        first.drops_all = !log.delivers;
    }
    FairSuffix {
        conditions: format!("{faults} The messages sent before this point {fate}."),
        delivers: log.delivers,
        down: log.down.iter().map(|node| node.0).collect(),
        partition: log.partition.as_ref().map(ToString::to_string),
        steps,
        end: log.end.clone(),
        failure: log.failure.clone(),
    }
}
