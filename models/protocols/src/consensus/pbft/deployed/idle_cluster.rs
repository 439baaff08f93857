//! A model in which a replica has missed everything, and no client makes a further request.
//!
//! Of the models with the deployed settings, only this one and those of [`super::state_transfer`]
//! have [`WhenIdle::SendsStatus`]. In the others, that timer would hide a failure of the faster
//! retransmission.

use std::time::Duration;

use quorate_checker::check::Check;
use quorate_checker::model::{ClusterModel, kind};
use quorate_checker::variant::{Mutation, Variant};
use quorate_machine::{Input, NodeSet, Outbox, State};
use quorate_protocols::consensus::pbft::{Message, Sequence, Timer, View, WhenIdle};

use super::prefix::{Fate, Past};
use super::properties::with_deployed_safety;
use super::{Model, N0, N1, N2, N3, call, put, scaled, seeded, since};
use crate::consensus::pbft::bugs::Bug;
use crate::consensus::pbft::{CATCHES_UP, Replica, state_view};

/// The last of these writes follows a checkpoint, so a state transfer alone is not enough.
const WRITES: u64 = 3;

/// Until the faults end, only n3 asks and only n2 answers.
#[derive(Debug)]
struct OneHelper;

impl Mutation<Replica> for OneHelper {
    fn modify_input(
        &self,
        replica: &Replica,
        _: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match input {
            Input::Timer(timer) if (replica.me, timer) != (N3, Timer::Idle) => {
                out.set_timer(timer);
                None
            }
            Input::Message { .. } if ![N2, N3].contains(&replica.me) => None,
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => Some(input),
        }
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// The others execute the writes and change the view, while no message reaches n3.
fn without_n3(replicas: &[Replica]) -> Past {
    let fate = |to, _: &Message| if to == N3 { Fate::Lost } else { Fate::Arrives };
    let mut past = Past::new(replicas);
    for (earlier, key) in (0..WRITES).zip(["x", "y", "z"]) {
        past.call(
            N0,
            &since(earlier, call(1, earlier + 1, put(key, "1"))),
            fate,
        );
    }
    for node in [N1, N2] {
        past.run(node, Input::Timer(Timer::Suspect { failed_views: 0 }), fate);
    }
    past
}

fn idle_laggard(name: &str, bug: Option<Bug>) -> Model {
    let replicas: Vec<Replica> = NodeSet::first(4)
        .iter()
        .map(|me| Replica {
            when_idle: WhenIdle::SendsStatus,
            ..scaled(me, 4)
        })
        .collect();
    let past = without_n3(&replicas);
    let whole: Vec<Variant<Replica>> = replicas.iter().map(|node| seeded(node, bug)).collect();
    let bounded = whole.iter().map(|machine| {
        past.resumed("n3 has missed 3 writes and a view change", machine.clone())
            .bounded(
                "until faults end, only n2 and n3 take messages, and only n3's idle timer fires",
                OneHelper,
            )
    });
    let model = ClusterModel::new(name, bounded.collect(), past.history.clone())
        .state_view(state_view::draw)
        .refines(past.oracle())
        .fair_suffix_machines(whole)
        .never(kind!(fire Timer::Resend))
        .never(kind!(fire Timer::Suspect));
    with_deployed_safety(model, &replicas[0]).recovers_with(
        CATCHES_UP,
        Duration::from_secs(2),
        |now| {
            now.running().all(|(_, State { durable, .. })| {
                (durable.view, durable.service.executed) == (View(1), Sequence(WRITES))
            })
        },
        |suffix| suffix.without_messages().without_history(),
    )
}

pub(super) fn check() -> Check {
    Check::holds_by_subsumption(|| {
        idle_laggard("deployed-idle-laggard", None).describe(
            "deployed settings, 4 correct replicas, no client; n3 lacks a state, a batch and a \
             view",
        )
    })
}

pub(super) fn bug() -> Check {
    Check::violates(CATCHES_UP, || {
        idle_laggard("silent-when-idle", Some(Bug::SilentWhenIdle))
            .describe("a replica that waits for nothing never asks what it has missed")
    })
}
