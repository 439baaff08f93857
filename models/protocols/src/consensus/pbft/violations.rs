//! The checks that must find a violation: seeded bugs, and the correct protocol without one of its
//! assumptions.

use quorate_checker::check::Check;
use quorate_checker::engine::{Options, Stop, Verdict, ignore_progress, search};
use quorate_checker::scope::of_clients;
use quorate_checker::state::nobody_waits;
use quorate_checker::tooling::DynModel;
use quorate_protocols::consensus::pbft::Sizes;

use super::bugs::Bug;
use super::clients::{Behaviour, clients, optimistic_reader, outvoting};
use super::properties::{check, unreduced};
use super::script::Op::{Get, Increment, Put};
use super::symbolic::{Symbolic, forged};
use super::{
    AGREEMENT, BOUNDED, Cluster, EXECUTED, FAIR_RUNS, IN_ORDER, LINEARIZABLE, ONE_STATE, OUTVOTED,
    RequestIds, SERVES, STABLE, UNIQUE, VALIDITY, first_primary, isolated, last_backup, put,
    replying, sum, three,
};

pub(super) fn checks() -> Vec<Check> {
    let lists = [
        quorum_sizes(),
        signatures(),
        votes(),
        view_changes(),
        execution(),
        request_ids(),
        reads(),
        liveness(),
    ];
    lists.into_iter().flatten().collect()
}

/// Four replicas whose quorum sizes are modified by `change`.
fn four(change: fn(&mut Sizes), byzantine: u64, views: u64) -> Cluster {
    let mut cluster = Cluster::four(byzantine, views);
    change(&mut cluster.sizes);
    cluster
}

fn quorum_sizes() -> Vec<Check> {
    let quorum = |count, quorum, byzantine: &[u64], views| {
        Cluster::new(Sizes::with_quorum(count, 1, quorum), byzantine, views)
    };
    vec![
        check("two-byzantine", quorum(4, 3, &[0, 1], 1))
            .describe("two of four replicas are Byzantine, the primary among them")
            .violates(AGREEMENT),
        check("two-byzantine-backups", quorum(4, 3, &[2, 3], 2))
            .describe("two of four replicas are Byzantine, neither of them ever primary")
            .violates(AGREEMENT),
        check("three-replicas", quorum(3, 2, &[0], 1))
            .describe("three replicas have quorums of n - f = 2")
            .violates(AGREEMENT),
        check(
            "three-replicas-no-faults",
            Cluster::new(Sizes::with_quorum(3, 0, 1), &[0], 1),
        )
        .describe("three replicas have quorums of 2f + 1 = 1, with f = 0")
        .violates(AGREEMENT),
        check("five-replicas", quorum(5, 3, &[0], 1))
            .describe("five replicas have quorums of 2f + 1 = 3, not 4")
            .violates_by_sizes(AGREEMENT),
        check("six-replicas", quorum(6, 3, &[0], 1))
            .describe("six replicas have quorums of 2f + 1 = 3, not 4")
            .violates_by_sizes(AGREEMENT),
        check("few-prepares", four(|sizes| sizes.prepares = 1, 0, 1))
            .describe("a backup's own prepare makes a batch prepared")
            .violates_by_sizes(UNIQUE),
        check("few-commits", four(|sizes| sizes.commits = 2, 0, 2))
            .describe("2f commits make a batch committed")
            .violates_by_sizes(AGREEMENT),
        check(
            "few-view-changes",
            four(|sizes| sizes.view_changes = 2, 0, 2),
        )
        .describe("f + 1 view changes start a view")
        .violates_by_sizes(AGREEMENT),
        unreduced(
            "few-checkpoints",
            four(|sizes| sizes.checkpoints = 2, 3, 1).checkpoints(1),
        )
        .describe("f + 1 checkpoint messages make a checkpoint stable")
        .violates_by_sizes(STABLE),
    ]
}

fn signatures() -> Vec<Check> {
    let ignored = || Cluster {
        keys: Symbolic::Ignored,
        forges: true,
        ..Cluster::four(0, 1)
    };
    let mut impersonated = ignored();
    let mut request = put(4, "C");
    request.signature = forged();
    impersonated.requests.push(request);
    vec![
        unreduced("signatures-ignored", ignored())
            .describe("signatures are not verified, and the primary votes for others")
            .violates(UNIQUE),
        unreduced("clients-impersonated", impersonated)
            .describe("signatures are not verified, and the primary invents a request")
            .violates(VALIDITY),
    ]
}

fn votes() -> Vec<Check> {
    let one_view = |bug| Cluster::four(0, 1).with(bug);
    let crash = Cluster {
        crashes: 1,
        ..one_view(Bug::OrdersForgotten)
    };
    // With five replicas a batch needs three prepares, and the Byzantine replica's prepare counts
    // for two of them.
    let five = Cluster::new(Sizes::of(5), &[0], 1);
    vec![
        unreduced("primary-prepares", one_view(Bug::PrimaryPrepares))
            .describe("the primary's own prepare counts besides its pre-prepare")
            .violates(UNIQUE),
        unreduced("votes-count-twice", five.with(Bug::VotesCountTwice))
            .describe("a repeated vote counts again")
            .violates(UNIQUE),
        unreduced("votes-without-digest", one_view(Bug::VotesWithoutDigest))
            .describe("a vote counts for any batch at its sequence number")
            .violates(UNIQUE),
        unreduced("second-order-replaces", one_view(Bug::SecondOrderReplaces))
            .describe("a second pre-prepare for a sequence number replaces the first")
            .violates(UNIQUE),
        unreduced("stale-orders", Cluster::four(0, 2).with(Bug::StaleOrders))
            .describe("a pre-prepare of an earlier view is accepted in this view")
            .violates(UNIQUE),
        unreduced("orders-forgotten", crash)
            .describe("a restart forgets the accepted orders")
            .violates(UNIQUE),
    ]
}

fn view_changes() -> Vec<Check> {
    let two_views = |bug| Cluster::four(0, 2).with(bug);
    let forging = |bug| Cluster {
        forges: true,
        ..Cluster::four(1, 2).with(bug)
    };
    vec![
        check("nothing-carried", two_views(Bug::NothingCarried))
            .describe("view changes contain no certificates")
            .violates(AGREEMENT),
        check(
            "only-committed-carried",
            two_views(Bug::OnlyCommittedCarried),
        )
        .describe("view changes contain certificates of committed batches only")
        .violates(AGREEMENT),
        check("executed-not-carried", two_views(Bug::ExecutedNotCarried))
            .describe("view changes contain no certificates of executed batches")
            .violates(AGREEMENT),
        check("stays-after-leaving", two_views(Bug::StaysAfterLeaving))
            .describe("a replica continues in a view after its view change")
            .violates(AGREEMENT),
        check(
            "certificates-unchecked",
            forging(Bug::CertificatesUnchecked),
        )
        .describe("certificates are not verified")
        .violates(AGREEMENT),
        check("orders-trusted", forging(Bug::OrdersTrusted))
            .describe("the orders of a new view are not compared with its certificates")
            .violates(AGREEMENT),
        check(
            "one-view-carried",
            Cluster::four(2, 3).with(Bug::OneViewCarried),
        )
        .describe("view changes contain certificates of the previous view only")
        .violates(AGREEMENT),
        check(
            "oldest-certificate-wins",
            Cluster::four(0, 3).with(Bug::OldestCertificateWins),
        )
        .describe("of two certificates for a sequence number the one of the earlier view wins")
        .violates(AGREEMENT)
        .deep(),
    ]
}

/// Checks that step fusion, a reduction that merges each invisible step into the visible step that
/// it leads to, hides no seeded bug. The reduced search must find each violation of a property that
/// fusing preserves, including those of the checks that run only with `--deep`.
pub(super) fn are_found_fused() -> Result<(), String> {
    let options = Options {
        stop: Stop::AtViolation,
        without_trace: true,
        ..Options::default()
    };
    let mut found = 0;
    for model in checks().iter().map(|check| check.model().fused()) {
        if let [property] = model.properties() {
            let property = property.name;
            if search(&model, options, &mut ignore_progress).verdict
                != (Verdict::Violation { property })
            {
                return Err(format!(
                    "{} keeps {property:?} with fused steps",
                    model.name()
                ));
            }
            found += 1;
        }
    }
    (0 < found)
        .then_some(())
        .ok_or_else(|| "no seeded bug was searched".to_owned())
}

fn execution() -> Vec<Check> {
    let two_sequences = |bug| Cluster::four(0, 1).sequences(2).with(bug);
    let forging = Cluster {
        forges: true,
        ..Cluster::four(3, 1).checkpoints(1).with(Bug::StateUnchecked)
    };
    vec![
        unreduced(
            "executes-out-of-order",
            two_sequences(Bug::ExecutesOutOfOrder),
        )
        .describe("a committed batch is executed before earlier ones")
        .violates(IN_ORDER),
        unreduced(
            "requests-forgotten",
            two_sequences(Bug::RequestsForgotten).one_request(),
        )
        .describe("a request that is ordered twice is executed twice")
        .violates(IN_ORDER),
        unreduced(
            "no-watermarks",
            Cluster::four(0, 1).checkpoints(2).with(Bug::NoWatermarks),
        )
        .describe("pre-prepares are accepted for any sequence number")
        .violates(BOUNDED),
        unreduced("state-unchecked", forging)
            .describe("a transferred state is not compared with its checkpoint")
            .violates(ONE_STATE),
    ]
}

fn request_ids() -> Vec<Check> {
    let shared = |bug| Cluster {
        request_ids: RequestIds::Shared,
        ..last_backup(Behaviour::Silent).with(bug)
    };
    vec![
        Check::violates(LINEARIZABLE, move || {
            clients(
                "id-conflict-ignored",
                &shared(Bug::IdConflictIgnored),
                &[&[Increment, Put("A")]],
            )
            .describe("a second request with the same id gets the reply to the first")
        }),
        Check::violates(LINEARIZABLE, move || {
            clients(
                "answers-without-digest",
                &shared(Bug::AnswersWithoutDigest),
                &[&[Increment, Put("A")]],
            )
            .describe("a client accepts an answer to another request with the same id")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = Cluster {
                request_ids: RequestIds::Retried,
                changes_contact: true,
                ..last_backup(Behaviour::Silent)
            };
            clients(
                "retry-signed-by-another",
                &cluster,
                &[&[Increment, Increment], &[]],
            )
            .describe("a client retries at another node, which signs the request as its own")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = Cluster::one_session().with(Bug::ExpiredSessionAccepted);
            clients(
                "expired-session-accepted",
                &cluster,
                &[&[Increment, Increment], &[Increment]],
            )
            .describe("a request of a forgotten session is executed again")
        }),
    ]
}

fn reads() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            let cluster = Cluster {
                replies: vec![sum(5)],
                ..four(|sizes| sizes.honest = 1, 3, 1)
            };
            clients("one-answer", &cluster, &[&[Increment]])
                .compared_with(clients("", &Cluster::four(3, 1), &[&[Increment]]))
                .describe("a client accepts the first answer")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = four(|sizes| sizes.readings = 2, 3, 1);
            optimistic_reader("small-read-quorum", &cluster, &[Increment, Get])
                .compared_with(optimistic_reader(
                    "",
                    &Cluster::four(3, 1),
                    &[Increment, Get],
                ))
                .describe("a client accepts f + 1 equal answers to an optimistic read")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = replying(sum(1)).with(Bug::ReadsAtOnce);
            optimistic_reader("reads-at-once", &cluster, &[Increment, Get])
                .describe("an optimistic read does not wait for prepared batches")
        }),
    ]
}

fn liveness() -> Vec<Check> {
    let correct = || Cluster::new(Sizes::of(4), &[], 2);
    vec![
        Check::violates(EXECUTED, move || {
            let cluster = correct().with(Bug::ReceiverIsPrimary);
            clients("receiver-is-primary", &cluster, &[&[Increment]])
                .describe("a replica accepts pre-prepares only if it is the primary itself")
        }),
        Check::violates(EXECUTED, || {
            let cluster = first_primary(Behaviour::Silent).with(Bug::NoViewChange);
            clients("no-view-change", &cluster, &[&[Increment]])
                .describe("nobody suspects the primary")
        }),
        Check::violates(OUTVOTED, || {
            outvoting("joins-too-few", &isolated().with(Bug::JoinsTooFew))
                .describe("a replica joins a view change that only f others ask for")
        }),
        Check::violates(SERVES, || {
            clients(
                "times-out-alone",
                &isolated().with(Bug::TimesOutAlone),
                &[&[Increment]],
            )
            .describe(
                "a replica that is cut off runs on through the views alone, and is missing when \
                 another fails",
            )
        }),
        Check::violates(FAIR_RUNS, || {
            let cluster = first_primary(Behaviour::Silent).with(Bug::NoViewChange);
            clients("silent-primary-stays", &cluster, &[&[Increment]])
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .describe("a silent primary is never replaced, though every message arrives")
        }),
        Check::violates(EXECUTED, || {
            let cluster = first_primary(Behaviour::Votes).with(Bug::LateBatchUnnoticed);
            let model = clients("late-batch-unnoticed", &cluster, &[&[Increment]]).describe(
                "a new primary that lacks a carried batch orders it again, and leaves the first \
                 order open",
            );
            DynModel::from(model).without_symmetry()
        }),
        unreduced(
            "checkpoint-vote-forgotten",
            Cluster::four(3, 1)
                .checkpoints(1)
                .one_request()
                .with(Bug::CheckpointVoteForgotten),
        )
        .describe(
            "replicas that restart do not count their own checkpoints, and stop at the high \
             watermark",
        )
        .violates(SERVES),
        Check::violates(EXECUTED, move || {
            let cluster = correct().with(Bug::NoRetransmission);
            clients("no-retransmission", &cluster, &[&[Increment]])
                .describe("replicas do not request retransmission")
        }),
        Check::violates(EXECUTED, || {
            let cluster = first_primary(Behaviour::All).with(Bug::IgnoresLaterViews);
            clients("ignores-later-views", &cluster, &[&[Increment]])
                .describe("a replica that waits for nothing ignores replicas in later views")
        }),
        Check::violates(EXECUTED, || {
            let cluster = Cluster {
                behaviour: Behaviour::Silent,
                ..three(0, 2)
            };
            clients("three-need-three", &cluster, &[&[Increment]])
                .describe("three replicas have quorums of three, and one is silent")
        }),
    ]
}
