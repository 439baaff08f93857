//! Models, properties and seeded bugs of [`quorate_papers::pbft`].
//!
//! Every model has four replicas, unless a simulation adds some, and each step of a correct one
//! must refine `pbft.spec`, the specification of the full PBFT. The checker derives the messages
//! of a Byzantine replica from the message type (`byzantine.rs`). `bounds.rs` limits views,
//! sequence numbers and schedules. Most models with a view change begin after a prefix of scripted
//! steps, which sets up a state in which the view change matters.

use std::cmp::Ordering;
use std::convert::identity;

use quorate_checker::check::Suite;
use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_papers::pbft::Operation::{Add, Read};
use quorate_papers::pbft::{
    Assignment, Certificate, Digest, Message, NewView, PrePrepare, Prepare, Reply, Request,
    Sequence, Timer, ViewChange,
};

mod abstraction;
mod bounds;
mod bugs;
mod byzantine;
mod fault_effects;
mod properties;
mod state_view;

pub use abstraction::SPECIFICATION;
use bounds::{Bounds, Timeouts, Votes};
use bugs::Bug;
use byzantine::{
    messages, messages_of_reader, usurping, with_complete_certificates, without_added_replicas,
};
use fault_effects::{
    crashing_before_execution, following_a_byzantine_primary, lying_to_the_client,
    using_a_byzantine_certificate,
};
use properties::{AGREEMENT, NOT_DEPOSED};
use properties::{
    Model, answering, carrying_over, equivocating, filling_a_gap, keeping_the_primary, replicas,
    serving, tolerating,
};

type Step = PrefixStep<Message, Timer>;

const ONE_VIEW: Bounds = Bounds {
    last_view: 0,
    last_sequence: 1,
    votes: Votes::WhenAwaited,
    timeouts: Timeouts::AtWill,
};
const TWO_VIEWS: Bounds = Bounds {
    last_view: 1,
    ..ONE_VIEW
};
const EARLY_VOTES: Bounds = Bounds {
    votes: Votes::AnyTime,
    ..ONE_VIEW
};

// Some kinds of steps never happen in a model, because they are all in its prefix, or because the
// client or the primary is Byzantine and so takes no steps.
const CALLS: TransitionKind = kind!(call Add);
const REQUESTS: TransitionKind = kind!(deliver Message::Request, Request);
const PRE_PREPARES: TransitionKind = kind!(deliver Message::PrePrepare, PrePrepare, Assignment);
const REPLIES: TransitionKind = kind!(deliver Message::Reply, Reply);

/// PBFT as in the paper, with its models and seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: bugs().into_iter().chain(certificate_bugs()).collect(),
        ..Suite::named(
            "pbft_paper",
            "PBFT as in the paper of 1999: the normal case and the view change, in one file",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(early_votes),
        Check::holds(|| crashing_before_execution(crash())),
        Check::holds(|| lying_to_the_client(byzantine_backup())),
        Check::holds(ordered_twice),
        Check::holds(ordered_again),
        Check::holds(example),
        Check::holds(fused_two_views).deep(),
        Check::holds(|| following_a_byzantine_primary(forged_new_view())),
        Check::holds(|| {
            following_a_byzantine_primary(second_primary(without_added_replicas)).crashes(2..4, 1)
        }),
        Check::holds(|| {
            using_a_byzantine_certificate(forged_certificates(identity)).crashes(N1, 1)
        }),
        Check::holds(gap),
        Check::holds(older_certificate_first),
        Check::holds(older_certificate_last),
        Check::holds(silent_primary),
        Check::holds(usurper),
        Check::holds(permanent_faults),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(AGREEMENT, || {
            two_backups("votes-without-digest", EARLY_VOTES)
                .with_bug(Bug::VotesWithoutDigest)
                .describe("A prepare or a commit counts whatever its digest is")
        }),
        Check::violates(AGREEMENT, || {
            two_backups("second-pre-prepare", ONE_VIEW)
                .with_bug(Bug::SecondPrePrepare)
                .describe("A backup accepts a second pre-prepare for one view and sequence number")
        }),
        Check::violates(AGREEMENT, || {
            two_backups("small-quorum", ONE_VIEW)
                .with_bug(Bug::SmallQuorum)
                .describe("2f replicas are a quorum")
        }),
        Check::violates(AGREEMENT, || {
            crash()
                .named("log-forgotten")
                .with_bug(Bug::LogForgotten)
                .describe("A replica forgets its log in a crash")
        }),
        Check::violates(AGREEMENT, || {
            example()
                .named("no-commit-phase")
                .with_bug(Bug::NoCommitPhase)
                .describe("A replica executes a request as soon as it has prepared")
        }),
        Check::violates(AGREEMENT, || {
            forged_certificates(claiming_nothing)
                .named("new-view-ignores-prepared")
                .with_bug(Bug::NewViewIgnoresPrepared)
                .describe("A new view begins with an empty log, whatever has prepared before")
        }),
        Check::violates(AGREEMENT, || {
            second_primary(claiming_nothing)
                .named("new-view-unchecked")
                .with_bug(Bug::NewViewUnchecked)
                .describe("A backup trusts a new primary that says that nothing has prepared")
        }),
        Check::violates(LINEARIZABLE, || {
            ordered_twice()
                .named("timestamps-ignored")
                .with_bug(Bug::TimestampsIgnored)
                .describe("A request with two sequence numbers is executed twice")
        }),
        Check::violates(LINEARIZABLE, || {
            ordered_again()
                .named("only-last-request-remembered")
                .with_bug(Bug::OnlyLastRequestRemembered)
                .describe("Only the last request of a client counts as executed")
        }),
        Check::violates(LINEARIZABLE, || {
            byzantine_backup()
                .named("one-reply-suffices")
                .with_bug(Bug::OneReplySuffices)
                .describe("A client takes the first reply")
        }),
        Check::violates(RETURNS, || {
            byzantine_backup()
                .named("never-joins")
                .with_bug(Bug::NeverJoins)
                .describe("A replica does not join f + 1 others that ask for a later view")
        }),
        Check::violates(NOT_DEPOSED, || {
            usurper()
                .named("joins-too-few")
                .with_bug(Bug::JoinsTooFew)
                .describe("A replica joins a view change that only f others ask for")
        }),
    ]
}

/// Seeded bugs in the choice between two certificates for one sequence number.
fn certificate_bugs() -> Vec<Check> {
    vec![
        Check::violates(REFINES, || {
            older_certificate_first()
                .named("first-certificate-wins")
                .with_bug(Bug::FirstCertificateWins)
                .describe("A new primary takes the first certificate, not that of the highest view")
        }),
        Check::violates(REFINES, || {
            older_certificate_last()
                .named("last-certificate-wins")
                .with_bug(Bug::LastCertificateWins)
                .describe("A new primary takes the last certificate, not that of the highest view")
        }),
    ]
}

/// The messages of a Byzantine n0, which is also the client of two conflicting requests.
fn rivals(bounds: Bounds) -> Domains<Message> {
    with_complete_certificates(messages(N0, bounds, &[Add(1), Add(2)]))
}

fn early_votes() -> Model {
    equivocating(replicas("early-votes", EARLY_VOTES))
        .byzantine_from(N0, rivals(EARLY_VOTES))
        .never(REQUESTS)
        .never(REPLIES)
        .describe("1 view, 2 requests, Byzantine primary; votes arrive in any order")
}

/// A smaller model for seeded bugs, in which the Byzantine primary deceives only n1 and n2.
fn two_backups(name: &str, bounds: Bounds) -> Model {
    replicas(name, bounds).byzantine_from(N0, sparing_n3(rivals(bounds)))
}

fn sparing_n3(messages: Domains<Message>) -> Domains<Message> {
    messages.sends_if("nothing is sent to n3", |to, _| to != N3)
}

fn crash() -> Model {
    serving(equivocating(replicas("crash", ONE_VIEW)))
        .byzantine_from(N0, rivals(ONE_VIEW))
        .never(REQUESTS)
        .never(REPLIES)
        .crashes(1..4, 1)
        .describe("1 view, 2 requests, Byzantine primary; a correct replica crashes too")
}

fn byzantine_backup() -> Model {
    answering(replicas("byzantine-backup", ONE_VIEW))
        .byzantine_from(N3, messages_of_reader(N3, ONE_VIEW))
        .client_at(N1, [Add(1)])
        .describe("1 view, 1 call; a Byzantine backup sends any votes, and a false reply")
}

fn ordered_twice() -> Model {
    let bounds = Bounds {
        last_sequence: 2,
        ..ONE_VIEW
    };
    let messages = messages_of_reader(N0, bounds).only(
        "n0 orders only the request of n1",
        |request: &Signed<Request>| request.by == N1,
    );
    answering(replicas("ordered-twice", bounds))
        .byzantine_from(N0, sparing_n3(messages))
        .client_at(N1, [Add(1)])
        .never(REQUESTS)
        .describe("1 view, 1 call; a Byzantine primary may give it 2 sequence numbers")
}

/// The client's third request reads the counter, and so shows whether the replay had an effect.
fn ordered_again() -> Model {
    const REPLAY: Sequence = 3;
    let bounds = Bounds {
        last_sequence: 4,
        ..ONE_VIEW
    };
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
    let messages = messages_of_reader(N0, bounds).only(
        "n0 orders two requests of n1, then either of them again, and then the third",
        is_in_order,
    );
    answering(replicas("ordered-again", bounds))
        .byzantine_from(N0, sparing_n3(messages))
        .client_at(N1, [Add(1), Add(2), Read])
        .never(REQUESTS)
        .describe("1 view, 3 calls; a Byzantine primary orders an old one again after a newer one")
}

/// The example in the protocol's documentation, in every order of its steps.
fn example() -> Model {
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
    let messages = rivals(TWO_VIEWS).sends_if(
        "n0 proposes Add(2) to n1 and Add(1) to the others, requests only Add(2), sends commits \
         of view 0 only to n3, and shows no certificate",
        is_sent,
    );
    carrying_over(equivocating(replicas("example", TWO_VIEWS)))
        .byzantine_from(N0, messages)
        .never(REPLIES)
        .describe("2 views, 2 requests; the first primary equivocates as in the documentation")
}

/// A model with step fusion, a reduction that merges each invisible step into the visible step that
/// it leads to. Only refinement is checked, and *Agreement* follows from the specification's proof.
fn fused_two_views() -> Model {
    let messages = claiming_nothing(rivals(TWO_VIEWS));
    replicas("fused-two-views", TWO_VIEWS)
        .byzantine_from(N0, messages)
        .only_observed()
        .fuse_invisible_steps()
        .never(REPLIES)
        .describe("2 views, 2 requests, Byzantine first primary; fused steps")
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

/// Narrows a Byzantine replica's messages to those that say that nothing has prepared.
fn claiming_nothing(messages: Domains<Message>) -> Domains<Message> {
    messages
        .lengths::<BTreeSet<Certificate>>(0..=0)
        .lengths::<Vec<Signed<PrePrepare>>>(0..=0)
}

fn second_primary(narrow: fn(Domains<Message>) -> Domains<Message>) -> Model {
    // A replica stores its new-view message, so each further one multiplies the states.
    let is_sent = |to, message: &Message| {
        let Message::NewView(new_view) = message else {
            return true;
        };
        let mut view_changes = new_view.value.view_changes.iter();
        to == N2 || view_changes.all(|view_change| view_change.by != N1)
    };
    let messages = with_complete_certificates(messages_of_reader(N1, TWO_VIEWS))
        .only("n1 shows no prepare of n3", |prepare: &Signed<Prepare>| {
            prepare.by != N3
        })
        .sends_if(
            "only n2 gets new views that contain a view-change message of n1",
            is_sent,
        );
    carrying_over(answering(replicas("byzantine-second-primary", TWO_VIEWS)))
        .byzantine_from(N1, narrow(messages))
        .client_at(N0, [Add(1)])
        .begins_after(
            "n0 alone executes a call that prepares at n0, n2 and n3, and those three time out",
            &executed_and_suspected(N2, N3),
        )
        .never(CALLS)
        .never(REQUESTS)
        .never(PRE_PREPARES)
        .never(kind!(deliver Message::ViewChange, ViewChange))
        .describe("2 views, 1 crash; a request was executed, and the next primary is Byzantine")
}

/// A small part of [`second_primary`].
fn forged_new_view() -> Model {
    let narrow = |messages: Domains<Message>| {
        let is_of_others = |view_change: &Signed<ViewChange>| view_change.by != N1;
        without_added_replicas(messages).only("n1 signs no view-change message", is_of_others)
    };
    second_primary(narrow)
        .named("forged-new-view")
        .describe("2 views; a request was executed, and the next primary forges its new view")
}

fn forged_certificates(narrow: fn(Domains<Message>) -> Domains<Message>) -> Model {
    carrying_over(answering(replicas("forged-certificates", TWO_VIEWS)))
        .byzantine_from(N3, narrow(messages_of_reader(N3, TWO_VIEWS)))
        .client_at(N0, [Add(1)])
        .begins_after(
            "n0 alone executes a call that prepares at n0, n1 and n2, and those three time out",
            &executed_and_suspected(N1, N2),
        )
        .never(CALLS)
        .never(REQUESTS)
        .never(PRE_PREPARES)
        .describe("2 views, 1 crash; a request was executed, and a backup forges certificates")
}

fn silent(model: Model, node: NodeId) -> Model {
    model
        .byzantine_any_of(node, [])
        .never(TransitionKind::FORGE)
        .bounded_by(&format!("the Byzantine node {node} sends nothing"))
}

fn gap() -> Model {
    let bounds = Bounds {
        last_sequence: 2,
        ..TWO_VIEWS
    };
    let second = |to| {
        deliver(
            N0,
            to,
            pattern!(Message::PrePrepare(signed) if signed.value.0.sequence == 2),
        )
    };
    silent(filling_a_gap(answering(replicas("gap", bounds))), N3)
        .client_at(N0, [Add(1)])
        .client_at(N1, [Add(2)])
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
        .describe("2 views, 2 calls; number 2 has prepared and number 1 has not")
}

/// Two client requests prepare at one number: the first in view 0 at `behind` alone, and the second
/// in view 1 at the other replicas. `behind` and `ahead` are n0 and n3, in either order.
///
/// A new-view message lists its view-change messages in the order of their senders. So the older
/// certificate comes first if n0 is behind, and last if n3 is.
fn two_certificates(name: &str, behind: NodeId, ahead: NodeId) -> Model {
    let bounds = Bounds {
        last_view: 2,
        ..ONE_VIEW
    };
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
    answering(replicas(name, bounds))
        .client_at(N0, [Add(1)])
        .client_at(N1, [Add(2)])
        .except("Add(1) [call 1] gets a reply")
        .begins_after(
            "two calls prepare at one number in views 0 and 1, and all replicas leave view 1",
            &steps,
        )
        .only_observed()
        .fuse_invisible_steps()
        .never(CALLS)
}

fn older_certificate_first() -> Model {
    two_certificates("fused-older-certificate-first", N0, N3)
        .describe("3 views, 2 calls; the third primary gets the older of 2 certificates from n0")
}

fn older_certificate_last() -> Model {
    two_certificates("fused-older-certificate-last", N3, N0)
        .describe("3 views, 2 calls; the third primary gets the older of 2 certificates from n3")
}

fn silent_primary() -> Model {
    let bounds = Bounds {
        timeouts: Timeouts::OfProtocol,
        ..TWO_VIEWS
    };
    silent(answering(replicas("silent-primary", bounds)), N0)
        .client_at(N2, [Add(1)])
        .describe("2 views, 1 call, the protocol's own timers; the first primary is silent")
}

fn usurper() -> Model {
    let bounds = Bounds {
        timeouts: Timeouts::OfProtocol,
        ..TWO_VIEWS
    };
    keeping_the_primary(answering(replicas("byzantine-usurper", bounds)))
        .byzantine_from(N1, usurping(N1, bounds))
        .client_at(N0, [Add(1)])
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
        .describe("1 call, no timeout; a Byzantine backup demands and announces the next view")
}

fn permanent_faults() -> Model {
    tolerating(answering(replicas("lasting-faults", ONE_VIEW)))
        .client_at(N0, [Add(1)])
        .begins_after(
            "n0 alone executes a call that prepares at n0, n1 and n2",
            &executed_at_n0(N1, N2),
        )
        .never(CALLS)
        .describe(
            "4 correct replicas, 1 call; liveness while a replica is down or a partition lasts",
        )
}
