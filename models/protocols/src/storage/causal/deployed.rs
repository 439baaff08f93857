//! The causal store as `quorate serve` runs it: [`Causal::new`]. The clients carry their session
//! tokens (vector clocks), and the properties of the broadcast and those of sessions are checked
//! together.

use quorate_checker::check::Table;
use quorate_checker::prefix::{N0, N1, client_calls, deliver, pattern};
use quorate_checker::state::Client;
use quorate_protocols::storage::causal::client::Request;
use quorate_protocols::storage::causal::{Call, Causal, Message, Timer};

use super::history::{History, MONOTONIC_WRITES, READ_YOUR_WRITES};
use super::properties::{
    self, FREED, HELD_BACK, Tokens, WAITS, everything_is_everywhere, with_broadcast_properties,
    with_conflicts, with_crashed_origin, with_lasting_partitions, with_premise,
    with_session_properties,
};
use super::{Member, Model, get, obsolete, put, symmetric, without_resending};
use crate::common::bugs::sent_only_by_timers;
use crate::common::prelude::*;
use crate::common::probes::PROMPT;
use crate::common::properties::SERVES_WHILE_PARTITION;

fn model(bounds: &Bounds<Causal, Request>) -> Model {
    let model = properties::model(bounds, Causal::new, Tokens::Carried);
    with_session_properties(with_broadcast_properties(model))
        .fires_only_in_fair_suffix("inquiries about members that lag", |timer| {
            *timer == Timer::Inquire
        })
        .recovers_with(PROMPT, 0, has_served, |suffix| {
            suffix.when(everything_is_everywhere).without_messages()
        })
}

/// True if the clients have begun, and all nodes have all their updates.
fn has_served(state: &Snapshot<'_, Member, History>) -> bool {
    let has_begun = |client: &Client| *client != Client::IDLE;
    state.clients.iter().any(has_begun) && everything_is_everywhere(state)
}

/// Adds the model that begins at boot, and in which every timer fires.
pub(super) fn add_from_boot(suite: &mut Suite) {
    let series = nodes(3).client([put("x", "A"), put("y", "B")]);
    table(suite)
        .holds("deployed-crash", series.crashes(1))
        .with(with_premise(MONOTONIC_WRITES))
        .with(|model| with_crashed_origin(symmetric(model.fires_all_timers())))
        .by_subsumption();
}

pub(super) fn add(suite: &mut Suite) {
    models(suite);
    bugs(suite);
}

fn table(suite: &mut Suite) -> Table<'_, Causal, Request, (), Model> {
    let table = suite.table(|bounds| obsolete::dropped(model(bounds)));
    table.about("deployed settings")
}

fn models(suite: &mut Suite) {
    let mut table = table(suite);
    let writer = || nodes(3).client([put("x", "A")]);
    table
        .holds("deployed-partition", writer().client([put("y", "B")]))
        .about("the second put depends on the first; then any partition lasts")
        .with(|model| {
            let steps = [
                client_calls(0, N0),
                deliver(N0, N1, pattern!(_)),
                client_calls(1, N1),
            ];
            with_lasting_partitions(model)
                .except(WAITS)
                .never(kind!(call Call::Put))
                .begins_after(
                    "n0 makes a put, and n1 delivers it and makes another",
                    &steps,
                )
        })
        .by_subsumption();
    table
        .holds("deployed-inquiries", writer().crashes(1))
        .about("calls at n0; nodes pass on each other's acknowledgements; then any partition lasts")
        .with(|model| with_lasting_partitions(model.fires_all_timers().contacts(N0.into())))
        // These need a second client request.
        .with(|model| model.except(HELD_BACK).except(WAITS))
        .by_subsumption()
        .long();
    let reader = nodes(2).crashes(1).client([put("x", "A"), get("x")]);
    table
        .holds("deployed-conflicts", reader.client([put("x", "B")]))
        .with(with_premise(READ_YOUR_WRITES))
        .with(|model| without_resending(with_conflicts(model)));
    let alone = nodes(1).client([get("x"), put("x", "A"), get("x")]);
    table
        .holds("deployed-alone", alone.client([put("x", "B")]).crashes(1))
        .with(with_premise(READ_YOUR_WRITES))
        .with(|model| model.except(HELD_BACK).except(WAITS));
}

fn bugs(suite: &mut Suite) {
    let mut table = suite.table(model);
    let writer = |count| nodes(count).client([put("x", "A")]);
    table
        .seed(sent_only_by_timers())
        .changes("answer")
        .breaks(PROMPT, writer(2))
        .long();
    table
        .bug(
            "direct-acknowledgements-only",
            "no node passes on an acknowledgement, so the logs at a cut link never shrink",
        )
        .changes("stability::on_inquire")
        .on_message(|_, _, message| Handling::ignore_if(matches!(message, Message::Inquire { .. })))
        .breaks(FREED, writer(3))
        .with(with_lasting_partitions)
        .long();
    table
        .again("resends-only-own-updates")
        .named(
            "resends-only-own-updates-under-a-partition",
            "no node carries the updates of another around a cut link",
        )
        .breaks(SERVES_WHILE_PARTITION, writer(3))
        .with(with_lasting_partitions)
        .long();
}
