//! The scenarios, each of which makes a model of the bounds of a row.
//!
//! A scenario says which replica is Byzantine, and what it may send. Most of those with a view
//! change begin after a *prefix* of scripted steps, which sets up a state in which it matters.

use std::cmp::Ordering;

use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_papers::pbft::Operation::Add;
use quorate_papers::pbft::{
    Assignment, Digest, Message, NewView, Pbft, PrePrepare, Prepare, Reply, Request, Sequence,
    Timer, ViewChange,
};

use super::byzantine::{
    claiming_nothing, messages, messages_of_reader, usurping, with_complete_certificates,
    without_added_replicas,
};
use super::limits::Limits;
use super::properties::{
    Model, answering, carrying_over, equivocating, filling_a_gap, keeping_the_primary, replicas,
    tolerating,
};

type Step = PrefixStep<Message, Timer>;
/// Leaves out some messages of a Byzantine replica.
type Narrowing = fn(Domains<Message>) -> Domains<Message>;

// Some kinds of steps never happen in a model, because they are all in its prefix, or because the
// client or the primary is Byzantine and so takes no steps.
const CALLS: TransitionKind = kind!(call Add);
const REQUESTS: TransitionKind = kind!(deliver Message::Request, Request);
const PRE_PREPARES: TransitionKind = kind!(deliver Message::PrePrepare, PrePrepare, Assignment);
const REPLIES: TransitionKind = kind!(deliver Message::Reply, Reply);

/// The messages of a Byzantine n0, which is also the client of two conflicting requests.
fn rivals(limits: Limits) -> Domains<Message> {
    with_complete_certificates(messages(N0, limits, &[Add(1), Add(2)]))
}

fn sparing_n3(messages: Domains<Message>) -> Domains<Message> {
    messages.sends_if("nothing is sent to n3", |to, _| to != N3)
}

/// The Byzantine primary may propose either of two requests to each backup.
pub(super) fn rival_requests(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    replicas(bounds)
        .byzantine_from(N0, rivals(bounds.limits))
        .never(REQUESTS)
        .never(REPLIES)
}

/// A smaller scenario for seeded bugs, in which the Byzantine primary deceives only n1 and n2.
pub(super) fn two_backups(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    replicas(bounds).byzantine_from(N0, sparing_n3(rivals(bounds.limits)))
}

/// The Byzantine n3 sends any votes, and a false reply.
pub(super) fn byzantine_backup(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    answering(replicas(bounds)).byzantine_from(N3, messages_of_reader(N3, bounds.limits))
}

/// The Byzantine primary may give the request of n1 several sequence numbers.
pub(super) fn ordered_twice(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let messages = messages_of_reader(N0, bounds.limits).only(
        "n0 orders only the request of n1",
        |request: &Signed<Request>| request.by == N1,
    );
    answering(replicas(bounds))
        .byzantine_from(N0, sparing_n3(messages))
        .never(REQUESTS)
}

/// The Byzantine primary replays a request of n1 between its second and its third.
pub(super) fn ordered_again(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    const REPLAY: Sequence = 3;
    let is_in_order = |assignment: &Assignment| match &assignment.digest {
        Digest::Of(request) if request.by == N1 => {
            let timestamp = request.value.timestamp;
            match assignment.sequence.cmp(&REPLAY) {
                Ordering::Less => timestamp == assignment.sequence,
                Ordering::Equal => timestamp < REPLAY,
                Ordering::Greater => timestamp == REPLAY,
            }
        }
        Digest::Of(_) | Digest::Null => false,
    };
    let messages = messages_of_reader(N0, bounds.limits).only(
        "n0 orders two requests of n1, then either of them again, and then the third",
        is_in_order,
    );
    answering(replicas(bounds))
        .byzantine_from(N0, sparing_n3(messages))
        .never(REQUESTS)
}

/// The example in the protocol's documentation, in every order of its steps.
pub(super) fn example(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let is_sent = |to, message: &Message| match message {
        Message::PrePrepare(signed) => match &signed.value.0.digest {
            Digest::Of(request) => (request.value.operation == Add(2)) == (to == N1),
            Digest::Null => false,
        },
        Message::Request(signed) => signed.value.operation == Add(2),
        Message::Commit(signed) => to == N3 || signed.value.0.view == 1,
        Message::ViewChange(signed) => signed.value.prepared.is_empty(),
        Message::Prepare(_) | Message::Reply(_) | Message::NewView(_) => true,
    };
    let messages = rivals(bounds.limits).sends_if(
        "n0 proposes Add(2) to n1 and Add(1) to the others, requests only Add(2), sends commits \
         of view 0 only to n3, and shows no certificate",
        is_sent,
    );
    carrying_over(equivocating(replicas(bounds)))
        .byzantine_from(N0, messages)
        .never(REPLIES)
}

/// A model with step fusion, a reduction that merges each invisible step into the visible step that
/// it leads to. Only refinement is checked, and *Agreement* follows from the specification's proof.
pub(super) fn fused_rival_requests(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let messages = claiming_nothing(rivals(bounds.limits));
    replicas(bounds)
        .byzantine_from(N0, messages)
        .only_observed()
        .fuse_invisible_steps()
        .never(REPLIES)
}

const fn pre_prepare(from: NodeId, to: NodeId) -> Step {
    deliver(from, to, pattern!(Message::PrePrepare(_)))
}

const fn prepare(from: NodeId, to: NodeId) -> Step {
    deliver(from, to, pattern!(Message::Prepare(_)))
}

const fn commit(from: NodeId, to: NodeId) -> Step {
    deliver(from, to, pattern!(Message::Commit(_)))
}

const fn time_out(node: NodeId) -> Step {
    fire(node, pattern!(Timer::Suspect(_)))
}

/// The client request at n0 prepares at n0 and at the backups `one` and `other`, and only n0
/// executes it.
fn executed_at_n0(one: NodeId, other: NodeId) -> Vec<Step> {
    vec![
        client_calls(0, N0),
        pre_prepare(N0, one),
        pre_prepare(N0, other),
        prepare(one, other),
        prepare(other, one),
        prepare(one, N0),
        prepare(other, N0),
        commit(one, N0),
        commit(other, N0),
    ]
}

/// As [`executed_at_n0`], and then those three replicas time out.
fn executed_and_suspected(one: NodeId, other: NodeId) -> Vec<Step> {
    let mut steps = executed_at_n0(one, other);
    steps.extend([N0, one, other].map(time_out));
    steps
}

/// Only n0 has executed its request, and the next primary is Byzantine.
pub(super) fn second_primary(bounds: &BoundsOf<Pbft, Limits>, narrow: Narrowing) -> Model {
    // A replica stores its new-view message, so each further one multiplies the states.
    let is_sent = |to, message: &Message| {
        let Message::NewView(new_view) = message else {
            return true;
        };
        let mut view_changes = new_view.value.view_changes.iter();
        to == N2 || view_changes.all(|view_change| view_change.by != N1)
    };
    let messages = with_complete_certificates(messages_of_reader(N1, bounds.limits))
        .only("n1 shows no prepare of n3", |prepare: &Signed<Prepare>| {
            prepare.by != N3
        })
        .sends_if(
            "only n2 gets new views that contain a view-change message of n1",
            is_sent,
        );
    carrying_over(answering(replicas(bounds)))
        .byzantine_from(N1, narrow(messages))
        .begins_after(
            "n0 alone executes a call that prepares at n0, n2 and n3, and those three time out",
            &executed_and_suspected(N2, N3),
        )
        .never(CALLS)
        .never(REQUESTS)
        .never(PRE_PREPARES)
        .never(kind!(deliver Message::ViewChange, ViewChange))
}

/// A small part of [`second_primary`].
pub(super) fn forged_new_view(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let narrow = |messages: Domains<Message>| {
        let is_of_others = |view_change: &Signed<ViewChange>| view_change.by != N1;
        without_added_replicas(messages).only("n1 signs no view-change message", is_of_others)
    };
    second_primary(bounds, narrow)
}

/// Only n0 has executed its request, and a Byzantine backup takes part in the view change.
pub(super) fn forged_certificates(bounds: &BoundsOf<Pbft, Limits>, narrow: Narrowing) -> Model {
    carrying_over(answering(replicas(bounds)))
        .byzantine_from(N3, narrow(messages_of_reader(N3, bounds.limits)))
        .begins_after(
            "n0 alone executes a call that prepares at n0, n1 and n2, and those three time out",
            &executed_and_suspected(N1, N2),
        )
        .never(CALLS)
        .never(REQUESTS)
        .never(PRE_PREPARES)
}

fn silent(model: Model, node: NodeId) -> Model {
    model
        .byzantine_any_of(node, [])
        .never(TransitionKind::FORGE)
        .bounded_by(&format!("the Byzantine node {node} sends nothing"))
}

/// The second of two requests has prepared, so a new view must fill the number of the first.
pub(super) fn gap(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let second = |to| {
        deliver(
            N0,
            to,
            pattern!(Message::PrePrepare(signed) if signed.value.0.sequence == 2),
        )
    };
    silent(filling_a_gap(answering(replicas(bounds))), N3)
        .except("Add(1) [call 1] gets a reply")
        .begins_after(
            "the second of two calls prepares at n2, and three replicas time out",
            &[
                client_calls(0, N0),
                client_calls(1, N1),
                deliver(N1, N0, pattern!(Message::Request(_))),
                second(N1),
                second(N2),
                prepare(N1, N2),
                time_out(N0),
                time_out(N1),
                time_out(N2),
            ],
        )
        .never(CALLS)
        .never(REQUESTS)
        .never(PRE_PREPARES)
}

/// Two client requests prepare at one number: the first in view 0 at `behind` alone, and the second
/// in view 1 at the other replicas. `behind` and `ahead` are n0 and n3, in either order.
///
/// A new-view message lists its view-change messages in the order of their senders. So the older
/// certificate comes first if n0 is behind, and last if n3 is.
pub(super) fn two_certificates(
    bounds: &BoundsOf<Pbft, Limits>,
    behind: NodeId,
    ahead: NodeId,
) -> Model {
    let view_change = |from| deliver(from, N1, pattern!(Message::ViewChange(_)));
    let new_view = |to| deliver(N1, to, pattern!(Message::NewView(_)));
    // In view 0, the first request prepares at `behind` alone. A backup counts its own prepare.
    let mut steps = vec![
        client_calls(0, N0),
        pre_prepare(N0, N2),
        pre_prepare(N0, N3),
        prepare(N2, behind),
    ];
    steps.extend((behind == N0).then_some(prepare(N3, N0)));
    // View 1 begins without `behind`, and `ahead` executes the second request at the same number.
    steps.extend([
        time_out(ahead),
        time_out(N1),
        time_out(N2),
        view_change(ahead),
        view_change(N2),
        new_view(ahead),
        new_view(N2),
        client_calls(1, N1),
        pre_prepare(N1, ahead),
        pre_prepare(N1, N2),
        prepare(ahead, N1),
        prepare(N2, N1),
        prepare(ahead, N2),
        prepare(N2, ahead),
        commit(N1, ahead),
        commit(N2, ahead),
    ]);
    steps.extend([ahead, N1, N2, behind, behind].map(time_out));
    // The second request gets its reply only if view 2 carries it over.
    answering(replicas(bounds))
        .except("Add(1) [call 1] gets a reply")
        .begins_after(
            "two calls prepare at one number in views 0 and 1, and all replicas leave view 1",
            &steps,
        )
        .only_observed()
        .fuse_invisible_steps()
        .never(CALLS)
}

/// The correct replicas may suspect a correct primary at any stage of a request. A backup is
/// silent, so every quorum needs all of them.
pub(super) fn silent_backup(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    silent(carrying_over(answering(replicas(bounds))), N3)
}

/// The backups must replace a primary that sends nothing.
pub(super) fn silent_primary(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    silent(answering(replicas(bounds)), N0)
}

/// The Byzantine primary of the next view tries to begin that view alone.
pub(super) fn usurper(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    keeping_the_primary(answering(replicas(bounds)))
        .byzantine_from(N1, usurping(N1, bounds.limits))
        .begins_after(
            "n0 alone executes a call that prepares at n0, n2 and n3",
            &executed_at_n0(N2, N3),
        )
        .never(CALLS)
        .timers_fire_if("no correct replica times out", |_, timer| {
            !matches!(timer, Timer::Suspect(_))
        })
        .never(PRE_PREPARES)
        .never(kind!(deliver Message::Prepare, Prepare, Assignment))
        .never(kind!(deliver Message::NewView, NewView))
        .never(kind!(fire Timer::Suspect))
}

/// All replicas are correct, but one may stay down, or a partition may last.
pub(super) fn lasting_faults(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    tolerating(answering(replicas(bounds)))
        .begins_after(
            "n0 alone executes a call that prepares at n0, n1 and n2",
            &executed_at_n0(N1, N2),
        )
        .never(CALLS)
}
