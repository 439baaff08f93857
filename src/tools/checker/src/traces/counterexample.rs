//! Describes a path through a world as a [`Counterexample`], which the terminal, the Explorer and
//! the atlas all show.

mod findings;
mod folding;
mod hidden_mistake;
mod member_steps;
mod narrations;
mod step;
mod witnesses;

use quorate_checker_core::tooling::{AnyWorld, Cause, Log, Property, failure};
pub use quorate_drawing::Counterexample;
use quorate_drawing::{PropertyKind, QuietSuffix, Step};

use crate::action::Action;
use crate::property::Kind;
use crate::state::WorldState;
use crate::traces::counterexample::findings::End;
use crate::traces::counterexample::step::Describer;
pub(crate) use crate::traces::counterexample::step::effects;
use crate::traces::counterexample::witnesses::Past;
use crate::traces::members::MemberRun;
use crate::traces::origin::{Source, command};

/// Describes a `path` from the world's initial state. If the world has a property with the name
/// `property`, the path violates it or, for a `sometimes` property, reaches it. `protocol` is the
/// name under which the world is registered.
pub fn describe(
    protocol: &str,
    world: &AnyWorld,
    property: Option<&str>,
    path: &[Action],
    source: Source,
) -> Counterexample {
    let mut properties = world.properties().iter();
    let property = properties.find(|it| Some(it.name) == property);
    let mut describer = Describer::new(world);
    let booted = world.booted();
    let mut state = booted.clone();
    let mut past = Past::default();
    let prefix = follow(&mut describer, &mut past, &mut state, "p", &world.begin().1);
    let initial = state.clone();
    let steps = follow(&mut describer, &mut past, &mut state, "", path);
    let is_eventually = property.is_some_and(|it| it.kind == Kind::Eventually);
    let cycle = is_eventually.then(|| cycle(world, initial, path)).flatten();
    let log = property.and_then(|it| world.log_quiet_suffix(&state, it));
    let last = log.as_ref().map_or(&state, |log| &log.last);
    // Only the violation of a safety property has values that conflict.
    if let Some(log) = log.as_ref().filter(|log| log.failure.is_some()) {
        record(world.for_quiet_suffixes(), log, &mut past);
    }
    let end = End {
        state: last,
        past: &past,
        suffix: log.as_ref(),
        cycle,
    };
    let found = property.map(|property| findings::of(world, property, &end));
    let (mut findings, witnesses) = found.unwrap_or_default();
    // A failure in a node's first boot belongs to no step.
    findings.splice(..0, booted.environment.failure.as_deref().map(failure));
    let is_current = log.as_ref().is_none_or(|log| log.has_history);
    let history = is_current.then_some(&last.environment.ghost);
    let failed = last.environment.failure.as_ref();
    let mut run = Counterexample {
        protocol: protocol.to_owned(),
        world: world.name().to_owned(),
        summary: world.summary().to_owned(),
        property: property.map(named),
        headline: headline(property, path.len(), source, cycle.is_some()),
        shortest: matches!(source, Source::Search | Source::Property),
        command: property.and_then(|it| command(protocol, world.name(), it.name, source)),
        assumption: world.assumption.as_ref().map(|it| it.words.to_owned()),
        network: world.describe_network(),
        specification: world.explained_specification().map(str::to_owned),
        nodes: world.print_nodes(&booted),
        prefix,
        steps,
        cycle,
        findings,
        witnesses,
        narration: None,
        notation: narrations::notation(world.narrations),
        history: history
            .map(|ghost| format!("{ghost:?}"))
            .unwrap_or_default(),
        is_cluster: world.has_members(),
        members: None,
        names: Vec::new(),
        is_timed: false,
        panic_location: failed.and_then(|it| it.location.clone()),
        forgeries: world.encode_forgeries(path),
        quiet_suffix: log
            .as_ref()
            .map(|log| describe_quiet_suffix(&mut describer, log)),
    };
    if run.is_violation() {
        explain_cause(&mut run, world, &state);
    }
    let members = MemberRun::of(world, path, log.as_ref());
    run.members = members.map(|members| Box::new(of_members(&run, world, &members)));
    run
}

/// The run of a timed cluster as the steps of its members.
fn of_members(cluster: &Counterexample, world: &AnyWorld, members: &MemberRun) -> Counterexample {
    let mut run = member_steps::describe(cluster, members);
    // Remarks name the steps as the diagram does.
    if run.narration.is_some() {
        run.narration = narrations::narration(world.narrations, &run);
    }
    run
}

/// Adds the narration of a counterexample whose search ends in the state `last`. If no step is
/// marked as a mistake, also says where else the mistake lies.
fn explain_cause(run: &mut Counterexample, world: &AnyWorld, last: &WorldState) {
    run.narration = narrations::narration(world.narrations, run);
    if run
        .all_steps()
        .all(|it| it.correct.is_none() && it.refusal.is_none())
    {
        run.findings.extend(hidden_mistake::cause(world, last));
    }
}

/// Adds the steps of a quiet suffix to the past of a run.
fn record(world: &AnyWorld, log: &Log, past: &mut Past) {
    for (number, taken) in (1..).zip(&log.steps) {
        let action = match &taken.cause {
            Cause::Action(action) => Some(action),
            Cause::NewCall(..) => None,
        };
        let id = format!("r{number}");
        past.record(world, &id, &taken.before, action, taken.input(world));
    }
}

pub(crate) fn named(property: &Property) -> quorate_drawing::Property {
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
    state: &mut WorldState,
    letter: &str,
    path: &[Action],
) -> Vec<Step> {
    let mut steps = Vec::new();
    for (number, action) in (1..).zip(path) {
        let (step, next) = describer.step(state, action);
        let id = format!("{letter}{number}");
        let world = describer.world;
        past.record(world, &id, state, Some(action), world.input(state, action));
        steps.push(Step { id, ..step });
        *state = next;
    }
    steps
}

/// If the last state of a path also occurs earlier, returns the number of the step, counted from 1,
/// with which that cycle begins.
fn cycle(world: &AnyWorld, initial: WorldState, path: &[Action]) -> Option<usize> {
    let mut states = vec![initial];
    for action in path {
        states.push(world.apply(states.last()?, action)?);
    }
    let (end, before) = states.split_last()?;
    Some(before.iter().position(|state| state == end)? + 1)
}

fn headline(property: Option<&Property>, steps: usize, source: Source, has_cycle: bool) -> String {
    let count = match steps {
        1 => "1 step".to_owned(),
        count => format!("{count} steps"),
    };
    let Some(property) = property else {
        return format!("A run of {count}");
    };
    let outcome = match property.kind {
        Kind::Always => "violated",
        Kind::Sometimes => "reached",
        Kind::Recovers { within } if !property.lasting_cuts().is_empty() => {
            &format!("violated: while a cut lasts, not {within}")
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
    // The steps of a progress property only lead to the state in which its schedule begins.
    let is_progress = matches!(property.kind, Kind::Recovers { .. });
    let lead = if is_progress {
        "from the end of a path of "
    } else {
        ""
    };
    format!("\"{}\" is {outcome}; {lead}{count}{least}", property.name)
}

fn describe_quiet_suffix(describer: &mut Describer<'_>, log: &Log) -> QuietSuffix {
    let running = if log.down.is_empty() {
        "Every node runs".to_owned()
    } else {
        format!("{} stays down, and the other nodes run", log.down)
    };
    let faults = match &log.cut {
        Some(cut) => format!("From here on, {cut}. {running}, and every other message arrives."),
        None if log.down.is_empty() => {
            format!("No further fault happens. {running}, and every message arrives.")
        }
        // The schedule may begin with the crashes of the nodes that stay down.
        None => format!("From here on, {running}, and every message arrives."),
    };
    let fate = match (log.delivers, log.loses_some) {
        (false, _) => "are lost",
        (true, true) => "arrive, except where a crash or the cut breaks their link",
        (true, false) => "arrive",
    };
    QuietSuffix {
        conditions: format!("{faults} The messages sent before this point {fate}."),
        delivers: log.delivers,
        down: log.down.iter().map(|node| node.0).collect(),
        cut: log.cut.as_ref().map(ToString::to_string),
        steps: folding::steps(describer, log),
        end: log.end.clone(),
        failure: log.failure.clone(),
    }
}
