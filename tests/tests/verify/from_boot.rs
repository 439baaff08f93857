//! The first model of each protocol begins at boot, lets every timer fire, and reaches the event
//! that the protocol exists for. The other models may use scripts and silence timers to go further.

use libtest_mimic::Failed;
use quorate_checker::action::Action;
use quorate_checker::check::Suite;
use quorate_checker::model::Rng;
use quorate_checker::property::Kind;
use quorate_checker::tooling::DynModel;

const EVENTS: &str = include_str!("first_events.txt");

pub(super) fn first_models_are_whole(registry: &[Suite]) -> Result<(), Failed> {
    let mut wrong = Vec::new();
    for protocol in registry {
        let Some(first) = protocol.models.first() else {
            continue;
        };
        let model = first.model();
        let has_event = model.properties().iter().any(|property| {
            let line = format!("{}: {}", protocol.name, property.name);
            property.kind == Kind::Sometimes && EVENTS.lines().any(|event| event == line)
        });
        let lacks_event = (!has_event).then(|| "lacks its event of first_events.txt".to_owned());
        let flaws = flaw(&model).into_iter().chain(lacks_event);
        wrong.extend(flaws.map(|flaw| format!("{}/{} {flaw}", protocol.name, model.name())));
    }
    if wrong.is_empty() {
        return Ok(());
    }
    Err(wrong.join("\n").into())
}

fn flaw(model: &DynModel) -> Option<String> {
    if model.has_prefix() {
        return Some("begins after given steps".to_owned());
    }
    if model.defers_timers() {
        return Some("holds timers back until faults end".to_owned());
    }
    silenced_timer(model).map(|timer| format!("silences the timer {timer}"))
}

/// A timer that never changes a state of the model, and only because a bound withholds it. One that
/// repeats a message changes nothing either, since the network does that anyway.
fn silenced_timer(model: &DynModel) -> Option<String> {
    let mut rng = Rng::new(0);
    for _ in 0..100 {
        let mut state = model.initial();
        for _ in 0..60 {
            let actions = model.actions(&state);
            for action in &actions {
                let Action::Fire { timer, .. } = action.plain() else {
                    continue;
                };
                let effect = |model: &DynModel| {
                    let (_, effect) = model.effect(&state, action)?;
                    Some((effect.after.clone(), effect.sent.clone()))
                };
                if model.excludes(timer) && effect(model) != effect(model.for_fair_suffixes()) {
                    return Some(format!("{timer:?}"));
                }
            }
            let first = rng.any_index(actions.len().max(1));
            let mut rotated = actions[first..].iter().chain(&actions[..first]);
            match rotated.find_map(|action| model.apply(&state, action)) {
                Some(next) => state = next,
                None => break,
            }
        }
    }
    None
}
