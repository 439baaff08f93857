//! The properties of the order of commands, and the model that has them. Together they say that the
//! commands are linearizable in the order of the log.

use quorate_checker::prelude::*;

use super::log::Command;
use super::system::{Reply, Step, System, Volatile};
use super::{Model, SystemBounds};

pub(super) const ONCE: Property = Property {
    name: "a command takes effect at most once",
    meaning: "No client is given a reason to send a pipeline again of which a write runs.",
};
pub(super) const IN_ORDER: Property = Property {
    name: "a connection's commands take effect in order",
    meaning: "No write takes effect after a later write or read of its connection, even if its \
        outcome was unknown. Without sessions, that holds within each pipeline.",
};
pub(super) const FRESH: Property = Property {
    name: "a read sees all earlier writes",
    meaning: "A read sees each write that was acknowledged, or seen, before the read arrived.",
};
pub(super) const REFUSED: Property = Property {
    name: "a reply tells the truth",
    meaning: "A write that is acknowledged has taken effect, and one that is refused never does.",
};

pub(super) fn model(bounds: &SystemBounds) -> Model {
    let system = System {
        scripts: &[],
        faults_max: 0,
        can_settle: true,
    };
    let System {
        scripts,
        faults_max,
        can_settle,
    } = bounds.configured(system.clone());
    let mut model = bounds
        .model(
            NoGhost,
            |_| bounds.variant(system.clone()),
            |_, _| Vec::new(),
        )
        .simulates(&format!(
            "one server and its log, with the pipelines {scripts:?} of writes and reads \
             (refusals, timeouts and long replies: {faults_max})"
        ));
    if !can_settle || !scripts.iter().any(|script| script.contains("WW")) {
        model = model.never(kind!(fire Step::ExecuteFirst));
    }
    let model = always(model, ONCE, runs_once);
    let model = always(model, IN_ORDER, move |state| keeps_order(state, can_settle));
    always(
        always(model, FRESH, reads_are_fresh),
        REFUSED,
        replies_are_true,
    )
}

fn always(
    model: Model,
    property: Property,
    holds: impl Fn(&Volatile) -> Result<(), Evidence> + Send + Sync + 'static,
) -> Model {
    model.always(of_nodes(property), move |nodes| {
        let mut running = nodes.running();
        running.try_for_each(|(_, node)| holds(&node.volatile))
    })
}

fn sometimes(model: Model, name: &'static str, holds: fn(&Volatile) -> bool) -> Model {
    model.sometimes(of_nodes(name), move |nodes| {
        nodes.running().any(|(_, node)| holds(&node.volatile))
    })
}

fn runs_once(state: &Volatile) -> Result<(), Evidence> {
    let mut seen = BTreeSet::new();
    state.log.applied.iter().try_for_each(|command| {
        let is_new = seen.insert((command.client, command.number));
        require!(is_new, "{command:?} has taken effect before.")
    })
}

fn keeps_order(state: &Volatile, can_settle: bool) -> Result<(), Evidence> {
    let applied = &state.log.applied;
    let writes = (0..).zip(applied).map(|(seen, write)| (*write, seen));
    let reads = state.replies().filter_map(|(read, reply)| {
        let Reply::Read(seen) = reply else {
            return None;
        };
        Some((read, seen))
    });
    for (command, seen) in writes.chain(reads) {
        let is_ordered = |other: &&Command| {
            other.client == command.client && (can_settle || other.sending == command.sending)
        };
        let (before, after) = applied.split_at(seen);
        let early = before.iter().filter(is_ordered).find(|it| **it > command);
        let late = after.iter().filter(is_ordered).find(|it| **it < command);
        if let Some(other) = early.or(late) {
            require!(false, "{command:?} and {other:?} have changed places.")?;
        }
    }
    Ok(())
}

fn reads_are_fresh(state: &Volatile) -> Result<(), Evidence> {
    for (read, due) in &state.due {
        for reply in state.replies() {
            if let (command, Reply::Read(seen)) = reply
                && command == *read
            {
                require!(seen >= *due, "{read:?} has seen {seen} of {due} writes.")?;
            }
        }
    }
    Ok(())
}

fn replies_are_true(state: &Volatile) -> Result<(), Evidence> {
    state.replies().try_for_each(|(command, reply)| {
        let has_run = state.log.applied.contains(&command);
        let is_true = reply == Reply::Unknown || has_run == (reply == Reply::Written);
        require!(is_true, "{command:?} has got {reply:?}.")
    })
}

pub(super) fn resending(model: Model) -> Model {
    sometimes(model, "a pipeline runs after it was sent again", |state| {
        let mut applied = state.log.applied.iter();
        applied.any(|command| command.number == 0 && command.sending > 0)
    })
}

pub(super) fn taking_effect_late(model: Model) -> Model {
    sometimes(model, "a write may still run after UNKNOWN", |state| {
        let mut open = state.log.open.values().flatten();
        open.any(|write| state.replies().any(|it| it == (*write, Reply::Unknown)))
    })
}

pub(super) fn sharing(model: Model) -> Model {
    sometimes(model, "two connections share a request", |state| {
        let mut requests = state.log.open.values();
        requests.any(|writes| writes.iter().any(|it| it.client != writes[0].client))
    })
}
