//! A model in which a replica has missed everything, and no client makes a further request.
//!
//! Of the models with the deployed settings, only this one and those of [`super::state_transfer`]
//! have [`WhenIdle::SendsStatus`]. In the others, that timer would hide a failure of the faster
//! retransmission.

use quorate_protocols::consensus::pbft::{Message, Sequence, Timer, View, WhenIdle};

use super::prefix::{Fate, Past, index};
use super::properties::with_deployed_safety;
use super::{DeployedBounds, Model, N0, N1, N2, N3, call, put, scaled, since};
use crate::common::prelude::*;
use crate::consensus::pbft::bugs::ignore_timer;
use crate::consensus::pbft::{Replica, state_view};

const CATCHES_UP: Property = Property {
    name: "a replica catches up in an idle cluster",
    meaning: "Once faults end, a replica that has missed batches or views gets them, even if no \
        client calls.",
};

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

fn model(bounds: &DeployedBounds) -> Model {
    let replicas: Vec<Replica> = bounds
        .all()
        .iter()
        .map(|me| Replica {
            when_idle: WhenIdle::SendsStatus,
            ..scaled(me, 4)
        })
        .collect();
    let past = without_n3(&replicas);
    let whole = |me| bounds.variant(replicas[index(me)].clone());
    let bounded = |me| {
        past.resumed("n3 has missed 3 writes and a view change", whole(me))
            .bounded(
                "until faults end, only n2 and n3 take messages, and only n3's idle timer fires",
                OneHelper,
            )
    };
    let model = past
        .model(bounds, bounded)
        .state_view(state_view::draw)
        .fair_suffix_machines(bounds.all().iter().map(whole).collect())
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

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about("deployed settings");
    table
        .holds("deployed-idle-laggard", nodes(4))
        .about("no client; n3 lacks a state, a batch and a view")
        .by_subsumption();
    table
        .bug(
            "silent-when-idle",
            "a replica that waits for nothing never asks what it has missed",
        )
        .changes("repair::on_idle_timeout")
        .on_timer(|node, timer| ignore_timer(node, *timer, *timer == Timer::Idle))
        .breaks(CATCHES_UP, nodes(4))
        .long();
}
