//! The bounds on what a Byzantine replica sends. Within them, the checker derives every message
//! that the replica can build from its own signatures and from those that it has received.

use std::collections::BTreeSet;

use quorate_checker::model::Domains;
use quorate_machine::{NodeId, Signed};
use quorate_papers::pbft::{
    Assignment, Certificate, Digest, Message, NewView, Operation, PrePrepare, Prepare, Reply,
    Request, ViewChange, primary,
};

use super::bounds::{Bounds, members};

/// The messages of the replica `me`. As a client, it signs a request for each of `operations`, all
/// with one timestamp. Its certificates may be incomplete or mixed, and its new views may lack
/// view-change messages or have any pre-prepares.
pub(super) fn messages(me: NodeId, bounds: Bounds, operations: &[Operation]) -> Domains<Message> {
    let requests = operations.iter().map(|&operation| Request {
        operation,
        timestamp: 1,
    });
    let false_reply = Reply {
        timestamp: 1,
        client: NodeId(1),
        result: 7,
    };
    let changes_views = bounds.last_view > 0;
    let leads_later = (1..=bounds.last_view).any(|view| primary(members(), view) == me);
    let is_older = move |it: &Certificate| {
        let prepares = it.prepares.iter().map(|prepare| &prepare.value.0);
        let mut parts = prepares.chain([&it.pre_prepare.value.0]);
        parts.all(|part| part.view < bounds.last_view)
    };
    Domains::new()
        .values(0..=bounds.last_view)
        .values(1..=bounds.last_sequence)
        .values(requests)
        .values([false_reply])
        .lengths::<BTreeSet<Signed<Prepare>>>(1..=2)
        .lengths::<BTreeSet<Certificate>>(0..=usize::from(changes_views))
        .lengths::<BTreeSet<Signed<ViewChange>>>(if leads_later { 2..=3 } else { 0..=0 })
        .one_per_signer::<BTreeSet<Signed<ViewChange>>>()
        .lengths::<Vec<Signed<PrePrepare>>>(0..=usize::from(leads_later))
        .only("no digest is null", |it: &Digest| *it != Digest::Null)
        .only("no certificate has a part of the last view", is_older)
        .only("nobody asks for view 0", |it: &ViewChange| it.view > 0)
        .only("nobody begins view 0", |it: &NewView| it.view > 0)
        .learns_if(
            "only the first request of a client, and these views and numbers, are of use",
            move |message| is_within(bounds, message),
        )
        .sends_if(
            "the messages of other replicas are not passed on unchanged, as the network does that",
            move |_, message| signer(message) == me,
        )
}

/// As [`messages`], in a model with correct clients. A write by `me` would be its right as a
/// client, but no history would record it, and so the replies of the others would seem wrong.
pub(super) fn messages_of_reader(me: NodeId, bounds: Bounds) -> Domains<Message> {
    messages(me, bounds, &[Operation::Read])
        .never_signs(&format!("as a client, {me} only reads"), |it: &Request| {
            it.operation != Operation::Read
        })
}

/// Leaves out the certificates that are incomplete or mixed, which multiply the new views.
pub(super) fn with_complete_certificates(messages: Domains<Message>) -> Domains<Message> {
    messages.lengths::<BTreeSet<Signed<Prepare>>>(2..=2).only(
        "the messages in a certificate match",
        |it: &Certificate| {
            let mut prepares = it.prepares.iter();
            prepares.all(|prepare| prepare.value.0 == it.pre_prepare.value.0)
        },
    )
}

/// False for a message that only a random run has. From all of those, a replica could build more
/// certificates than can be listed.
fn is_within(bounds: Bounds, message: &Message) -> bool {
    let is_early =
        |it: &Assignment| it.view <= bounds.last_view && it.sequence <= bounds.last_sequence;
    let is_short = |it: &ViewChange| {
        let mut certificates = it.prepared.iter();
        it.view <= bounds.last_view && certificates.all(|it| is_early(&it.pre_prepare.value.0))
    };
    match message {
        Message::Request(it) => it.value.timestamp == 1,
        Message::Reply(it) => it.value.timestamp == 1,
        Message::PrePrepare(it) => is_early(&it.value.0),
        Message::Prepare(it) => is_early(&it.value.0),
        Message::Commit(it) => is_early(&it.value.0),
        Message::ViewChange(it) => is_short(&it.value),
        Message::NewView(it) => it.value.view_changes.iter().all(|it| is_short(&it.value)),
    }
}

fn signer(message: &Message) -> NodeId {
    match message {
        Message::Request(it) => it.by,
        Message::PrePrepare(it) => it.by,
        Message::Prepare(it) => it.by,
        Message::Commit(it) => it.by,
        Message::Reply(it) => it.by,
        Message::ViewChange(it) => it.by,
        Message::NewView(it) => it.by,
    }
}
