//! The bounds on what a Byzantine replica sends. Within them, the checker derives every message
//! that the replica can build from its own signatures and from those that it has received.

use std::collections::BTreeSet;

use quorate_checker::model::Domains;
use quorate_machine::{NodeId, Signed};
use quorate_papers::pbft::{
    Assignment, Certificate, Digest, Message, NewView, Operation, PrePrepare, Prepare, Reply,
    Request, ViewChange, primary,
};

use super::limits::{Limits, members};

/// The messages of the replica `me`. As a client, it signs a request for each of `operations`, all
/// with one timestamp. Its certificates may be incomplete or mixed, and its new views may lack
/// view-change messages or have any pre-prepares.
pub(super) fn messages(me: NodeId, limits: Limits, operations: &[Operation]) -> Domains<Message> {
    with_repeated_signers(me, limits, operations).one_per_signer::<BTreeSet<Signed<ViewChange>>>()
}

/// As [`messages`], but a new view may have several view-change messages of one replica.
fn with_repeated_signers(me: NodeId, limits: Limits, operations: &[Operation]) -> Domains<Message> {
    let requests = operations.iter().map(|&operation| Request {
        operation,
        timestamp: 1,
    });
    let false_reply = Reply {
        timestamp: 1,
        client: NodeId(1),
        result: 7,
    };
    let changes_views = limits.last_view > 0;
    let leads_later = (1..=limits.last_view).any(|view| primary(members(), view) == me);
    let is_older = move |certificate: &Certificate| {
        let prepares = certificate.prepares.iter().map(|prepare| &prepare.value.0);
        let mut parts = prepares.chain([&certificate.pre_prepare.value.0]);
        parts.all(|part| part.view < limits.last_view)
    };
    Domains::new()
        .values(0..=limits.last_view)
        .values(1..=limits.last_sequence)
        .values(requests)
        .values([false_reply])
        .lengths::<BTreeSet<Signed<Prepare>>>(1..=2)
        .lengths::<BTreeSet<Certificate>>(0..=usize::from(changes_views))
        .lengths::<BTreeSet<Signed<ViewChange>>>(if leads_later { 2..=3 } else { 0..=0 })
        .lengths::<Vec<Signed<PrePrepare>>>(0..=usize::from(leads_later))
        .only("no digest is null", |digest: &Digest| {
            *digest != Digest::Null
        })
        .only("no certificate has a part of the last view", is_older)
        .only("nobody asks for view 0", |view_change: &ViewChange| {
            view_change.view > 0
        })
        .only("nobody begins view 0", |new_view: &NewView| {
            new_view.view > 0
        })
        .learns_if(
            "only messages within these views and numbers are of use",
            move |message| is_within(limits, message),
        )
        .sends_if(
            "the messages of other replicas are not passed on unchanged, as the network does that",
            move |_, message| signer(message) == me,
        )
}

/// As [`messages`], in a model with correct clients. As a client, `me` would be entitled to write,
/// but no history would record it, and so the replies of the others would seem wrong.
pub(super) fn messages_of_reader(me: NodeId, limits: Limits) -> Domains<Message> {
    only_reading(me, messages(me, limits, &[Operation::Read]))
}

fn only_reading(me: NodeId, messages: Domains<Message>) -> Domains<Message> {
    messages.never_signs(
        &format!("as a client, {me} only reads"),
        |request: &Request| request.operation != Operation::Read,
    )
}

/// The messages by which `me`, the primary of a later view, tries to begin that view alone: its
/// demands for view changes, and new views that rest on up to three different ones of those.
pub(super) fn usurping(me: NodeId, limits: Limits) -> Domains<Message> {
    let messages = only_reading(me, with_repeated_signers(me, limits, &[Operation::Read]));
    let is_sent = |_, message: &Message| match message {
        Message::ViewChange(signed) => signed.value.prepared.is_empty(),
        Message::NewView(_) => true,
        Message::Request(_)
        | Message::PrePrepare(_)
        | Message::Prepare(_)
        | Message::Commit(_)
        | Message::Reply(_) => false,
    };
    with_complete_certificates(messages)
        .lengths::<BTreeSet<Signed<ViewChange>>>(1..=3)
        .only(
            &format!("no certificate has a pre-prepare of {me}, or a prepare of an added replica"),
            move |certificate: &Certificate| {
                let mut signers = certificate.prepares.iter().map(|prepare| prepare.by);
                certificate.pre_prepare.by != me && signers.all(|by| members().contains(by))
            },
        )
        .only(
            &format!("{me} shows only its own view-change messages"),
            move |view_change: &Signed<ViewChange>| view_change.by == me,
        )
        .sends_if(
            &format!("{me} sends only new views, and view changes without certificates"),
            is_sent,
        )
}

/// Builds certificates and new views only from the messages of the first four replicas. This
/// changes no search. With the replicas that a simulation adds, there would be too many to list.
pub(super) fn without_added_replicas(messages: Domains<Message>) -> Domains<Message> {
    messages
        .only(
            "no certificate has a message of an added replica",
            |certificate: &Certificate| {
                let mut signers = certificate.prepares.iter().map(|prepare| prepare.by);
                members().contains(certificate.pre_prepare.by)
                    && signers.all(|by| members().contains(by))
            },
        )
        .only(
            "no view-change message of an added replica is shown",
            |view_change: &Signed<ViewChange>| members().contains(view_change.by),
        )
}

/// Leaves out the certificates that are incomplete or mixed, which multiply the new views.
pub(super) fn with_complete_certificates(messages: Domains<Message>) -> Domains<Message> {
    messages.lengths::<BTreeSet<Signed<Prepare>>>(2..=2).only(
        "the messages in a certificate match",
        |certificate: &Certificate| {
            let mut prepares = certificate.prepares.iter();
            prepares.all(|prepare| prepare.value.0 == certificate.pre_prepare.value.0)
        },
    )
}

/// Narrows a Byzantine replica's messages to those that say that nothing has prepared.
pub(super) fn claiming_nothing(messages: Domains<Message>) -> Domains<Message> {
    messages
        .lengths::<BTreeSet<Certificate>>(0..=0)
        .lengths::<Vec<Signed<PrePrepare>>>(0..=0)
}

/// False for a message beyond the limits, which occurs only in random runs. From such messages, a
/// Byzantine replica could build too many certificates to enumerate.
fn is_within(limits: Limits, message: &Message) -> bool {
    let is_early = |assignment: &Assignment| {
        assignment.view <= limits.last_view && assignment.sequence <= limits.last_sequence
    };
    let is_short = |view_change: &ViewChange| {
        let mut certificates = view_change.prepared.iter();
        view_change.view <= limits.last_view
            && certificates.all(|certificate| is_early(&certificate.pre_prepare.value.0))
    };
    match message {
        Message::Request(signed) => signed.value.timestamp <= limits.last_sequence,
        Message::Reply(signed) => signed.value.timestamp == 1,
        Message::PrePrepare(signed) => is_early(&signed.value.0),
        Message::Prepare(signed) => is_early(&signed.value.0),
        Message::Commit(signed) => is_early(&signed.value.0),
        Message::ViewChange(signed) => is_short(&signed.value),
        Message::NewView(signed) => signed
            .value
            .view_changes
            .iter()
            .all(|view_change| is_short(&view_change.value)),
    }
}

fn signer(message: &Message) -> NodeId {
    match message {
        Message::Request(signed) => signed.by,
        Message::PrePrepare(signed) => signed.by,
        Message::Prepare(signed) => signed.by,
        Message::Commit(signed) => signed.by,
        Message::Reply(signed) => signed.by,
        Message::ViewChange(signed) => signed.by,
        Message::NewView(signed) => signed.by,
    }
}
