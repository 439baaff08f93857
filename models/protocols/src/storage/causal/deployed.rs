//! The causal store as `quorate serve` runs it: [`Causal::new`]. The clients carry their session
//! tokens (vector clocks), and the properties of the broadcast and those of sessions are checked
//! together.

use quorate_checker::prefix::{N0, N1, client_calls, deliver, pattern};
use quorate_protocols::storage::causal::{Call, Causal, HELD_MAX, Timer};

use super::bugs::Bug;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{
    everything_is_everywhere, under_partitions, with_broadcast_properties, with_conflicts,
    with_crashed_origin, with_premise, with_session_properties,
};
use super::script::Op::{Get, Put};
use super::script::Script;
use super::{
    Cluster, FREED, MONOTONIC_WRITES, Model, READ_YOUR_WRITES, RESENT, SERVES, TWO_TOKENS, model,
};
use crate::common::prelude::*;
use crate::common::probes::{self, PROMPT};

/// A model with all properties but those of [`under_partitions`].
fn deployed(nodes: usize, clients: &[Script], make: Make<'_, Causal>) -> Model {
    let cluster = Cluster {
        nodes,
        ..TWO_TOKENS
    };
    let as_deployed = |causal: Causal| make(Causal::new(causal.me, causal.members));
    let model = with_broadcast_properties(model("", cluster, clients, &as_deployed), HELD_MAX);
    with_session_properties(model)
        .fires_only_in_fair_suffix("inquiries about members that lag", |timer| {
            *timer == Timer::Inquire
        })
        .recovers_with(PROMPT, 0, everything_is_everywhere, |suffix| {
            suffix.when(everything_is_everywhere).without_messages()
        })
}

/// A model of the correct machine, in which any node may crash once.
fn correct(nodes: usize, clients: &[Script]) -> Model {
    deployed(nodes, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        .crashes(NodeSet::first(nodes), 1)
}

/// Lets the `Inquire` timer fire during the search, and not only once faults end. Also drops the
/// properties that need a second client request.
fn inquiring(model: Model) -> Model {
    model
        .fires_all_timers()
        .except("an update is held back")
        .except("a call waits for what its session has seen")
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let model = deployed(3, &[&[Put("x", "A")], &[Put("y", "B")]], &Variant::correct)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .except("a call waits for what its session has seen")
                .never(kind!(call Call::Put))
                .begins_after(
                    "n0 makes a put, and n1 delivers it and makes another",
                    &[
                        client_calls(0, N0),
                        deliver(N0, N1, pattern!(_)),
                        client_calls(1, N1),
                    ],
                );
            under_partitions(model).named("deployed-partition").describe(
                "deployed settings: three nodes; a put and one that depends on it spread, and a \
                 partition lasts",
            )
        }),
        Check::holds_by_subsumption(|| {
            under_partitions(inquiring(correct(3, &[&[Put("x", "A")]])).contacts(NodeSet::first(1)))
                .named("deployed-inquiries")
                .describe(
                    "deployed settings: three nodes, one crash; a client puts, the nodes pass on \
                     each other's acknowledgements, and a partition lasts",
                )
        }),
        Check::holds(|| {
            let model = with_premise(
                correct(3, &[&[Put("x", "A"), Put("y", "B")]]),
                MONOTONIC_WRITES,
            )
            .named("deployed-crash")
            .describe("deployed settings: three nodes, one crash; a client puts twice")
            .symmetric(NodeSet::first(3));
            with_crashed_origin(model)
        }),
        Check::holds(|| {
            let model = correct(2, &[&[Put("x", "A"), Get("x")], &[Put("x", "B")]]);
            with_conflicts(with_premise(model, READ_YOUR_WRITES))
                .named("deployed-conflicts")
                .describe(
                    "deployed settings: two nodes, one crash; a client puts and gets, another puts \
                     to the same key",
                )
                .never(RESENT)
        }),
        Check::holds(|| {
            with_premise(
                correct(1, &[&[Get("x"), Put("x", "A"), Get("x")], &[Put("x", "B")]]),
                READ_YOUR_WRITES,
            )
            .named("deployed-alone")
            .describe("deployed settings: one node, one crash; two clients put, one of them gets")
            .except("an update is held back")
            .except("a call waits for what its session has seen")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(PROMPT, || {
            let bug = probes::Bug::SentOnlyByTimers;
            bug.label(deployed(2, &[&[Put("x", "A")]], &with(bug)))
        }),
        Check::violates(FREED, || {
            let bug = Bug::DirectAcknowledgementsOnly;
            under_partitions(deployed(3, &[&[Put("x", "A")]], &with(bug)))
                .named(&name_of(bug))
                .describe(
                    "no node passes on an acknowledgement, so the logs at a cut link never shrink",
                )
        }),
        Check::violates(SERVES, || {
            under_partitions(deployed(
                3,
                &[&[Put("x", "A")]],
                &with(Bug::ResendsOnlyOwnUpdates),
            ))
            .named("resends-only-own-updates-under-a-partition")
            .describe("no node carries the updates of another around a cut link")
        }),
    ]
}
