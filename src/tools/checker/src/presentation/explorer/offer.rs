//! The moves that a reader can make in a state of a playground, as the page gets them.

use quorate_checker_core::tooling::{Run, failure, sentence_in};
use quorate_drawing::{compact_together, name};
use serde::Serialize;

use crate::Network;
use crate::action::Action;
use crate::presentation::explorer::recording::call;
use crate::traces::counterexample::envelope;
use crate::value::fingerprint;

/// The most forgeries that are listed for one receiver. An adversary may know many thousands.
const FORGERIES_MAX: usize = 500;

/// The possible actions in one state, except deliveries and forgeries.
#[derive(Serialize)]
pub(super) struct Offer {
    actions: Vec<Choice>,
    failure: Option<String>,
    calls_left: usize,
    network: Network,
    /// The keys of the notices of broken connections, which no cut link stops.
    notices: Vec<String>,
    /// True if the protocol guarantees nothing unless each timer fires in its time.
    is_timed: bool,
}

/// An action that the page offers as a button, or takes when it is due.
#[derive(Serialize)]
pub(super) struct Choice {
    key: String,
    node: Option<u64>,
    /// The request, the timer or the message.
    text: String,
    #[serde(flatten)]
    kind: Kind,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Kind {
    Call {
        client: usize,
    },
    Retry {
        client: usize,
    },
    NewCall,
    Fire {
        label: String,
        least_ms: f64,
        most_ms: f64,
    },
    Crash,
    Restart {
        lost: usize,
    },
    /// A first boot that makes random choices. No other action is possible before it.
    Start,
    Break {
        from: u64,
        to: u64,
    },
    Forge {
        from: u64,
        to: u64,
    },
}

/// The name of an action in an address. A key depends only on the action's content, so it names the
/// same action in another model of the protocol. That of a delivery is the key of its message.
pub(super) fn key(action: &Action) -> String {
    if let Action::Deliver(sent) = action.plain() {
        return envelope(sent).key();
    }
    format!("{:010x}", fingerprint(action.plain()) >> 24)
}

impl Offer {
    pub(super) fn new(run: &Run) -> Self {
        let (model, state) = (run.model(), run.state());
        let notices = state.network.iter().filter(|sent| sent.notice.is_some());
        let actions = run.possible(|action| !matches!(action, Action::Deliver(_)));
        Self {
            actions: choices(run, &actions),
            failure: state.environment.failure.as_deref().map(failure),
            calls_left: model.calls_left(state),
            network: model.chosen_network(),
            notices: notices.map(|sent| envelope(sent).key()).collect(),
            is_timed: model.is_timed(),
        }
    }
}

/// The actions that a reader may take, except forgeries.
pub(super) fn moves(run: &Run) -> Vec<Action> {
    run.possible(|action| {
        let is_early = run.model().is_timed() && matches!(action, Action::Fire { .. });
        !is_early && (matches!(action, Action::Deliver(_)) || choice(run, action).is_some())
    })
}

/// The forgeries that change something, with at most [`FORGERIES_MAX`] for each receiver.
pub(super) fn forgeries(run: &Run) -> Vec<Choice> {
    let all = run.forgeries();
    let mut listed = Vec::new();
    for receiver in (0..).take(run.model().len()) {
        let is_to_receiver = |action: &&Action| action.node().is_some_and(|to| to.0 == receiver);
        let own = all.iter().filter(is_to_receiver);
        let effective = own.filter(|action| run.has_effect(action));
        listed.extend(effective.take(FORGERIES_MAX).cloned());
    }
    choices(run, &listed)
}

fn choices(run: &Run, actions: &[Action]) -> Vec<Choice> {
    let mut all: Vec<Choice> = actions.iter().filter_map(|one| choice(run, one)).collect();
    // A script's request may differ from that of a new client only in its id, which says nothing.
    let is_new_call = |one: &&mut Choice| matches!(one.kind, Kind::NewCall);
    let of_values = all
        .iter_mut()
        .filter(|one| !matches!(one.kind, Kind::Break { .. }));
    let (new_calls, others): (Vec<_>, Vec<_>) = of_values.partition(is_new_call);
    for group in [new_calls, others] {
        compact_together(group.into_iter().map(|one| &mut one.text));
    }
    all
}

fn choice(run: &Run, action: &Action) -> Option<Choice> {
    let (model, state) = (run.model(), run.state());
    let mut text = call(model, state, action).unwrap_or_default();
    let kind = match action {
        Action::Call { client, .. } => Kind::Call { client: *client },
        Action::Retry { client, .. } => Kind::Retry { client: *client },
        Action::NewCall { call, .. } if !model.is_on_menu(state, call) => return None,
        Action::NewCall { .. } => Kind::NewCall,
        Action::Fire { node, timer } => {
            text = format!("{timer:?}");
            let delay = run.delay(*node, timer);
            Kind::Fire {
                label: name(&text),
                least_ms: delay.start.as_secs_f64() * 1e3,
                most_ms: delay.end.as_secs_f64() * 1e3,
            }
        }
        Action::Crash(_) => Kind::Crash,
        Action::Restart { .. } if state.environment.adversary.unstarted > 0 => Kind::Start,
        Action::Restart { lost, .. } => Kind::Restart { lost: *lost },
        Action::Reset { from, to, .. } | Action::Disconnect(from, to) => {
            text = sentence_in(model, state, action);
            let (from, to) = (from.0, to.0);
            Kind::Break { from, to }
        }
        Action::Forge(forged) => {
            text = format!("{:?}", forged.message);
            let (from, to) = (forged.from.0, forged.to.0);
            Kind::Forge { from, to }
        }
        // A model has one partition at a time. The page cuts any links, by withholding their
        // messages.
        Action::Partition(_)
        | Action::Heal
        | Action::LiftBounds
        | Action::Deliver(_)
        | Action::Choosing { .. } => return None,
    };
    Some(Choice {
        key: key(action),
        node: action.node().map(|id| id.0),
        text,
        kind,
    })
}
