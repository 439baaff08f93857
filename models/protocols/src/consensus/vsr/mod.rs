//! Viewstamped Replication, checked through the same interface that a user's own protocol uses.

mod abstraction;
mod bugs;
pub mod model;
mod state_view;

use quorate_checker::calls::{LINEARIZABLE, RETURNS, RETURNS_ONCE};
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::model::{ClusterModel, TransitionKind, kind};
use quorate_checker::prefix::{
    N0, N1, N2, N3, N4, PrefixStep, client_calls, crash, deliver, fire, pattern, restart,
};
use quorate_protocols::consensus::vsr::{Message, Request, Timer, ViewChanges};
use quorate_protocols::values::kv::Operation;

pub use abstraction::SPECIFICATION;
use bugs::Bug;
use model::{Bounds, FITS, LIVENESS, REFUSALS, SERVES, SURVIVE, has_majority};

const ONE_CALL: Bounds = Bounds {
    replicas: 3,
    clients: &[(0, 1)],
    last_view: 0,
    view_changes: ViewChanges::OnTimeout,
    crashes: 0,
    can_crash: &[],
    clean_stops: false,
    heartbeats: true,
    prefix: &[],
    beginning: "",
};

/// A prefix (scripted steps after which the search begins): n1 proposes view 1, crashes, and
/// recovers into view 0, having forgotten its proposal.
const FORGOTTEN: &[PrefixStep<Message, Timer>] = &[
    fire(N1, pattern!(Timer::Timeout)),
    crash(N1),
    restart(N1),
    deliver(N1, N0, pattern!(Message::Recovery { .. })),
    deliver(N1, N2, pattern!(Message::Recovery { .. })),
    deliver(N0, N1, pattern!(_)),
    deliver(N2, N1, pattern!(_)),
];

/// A prefix for five replicas. n2 counts the `StartViewChange` vote of
/// n3 for view 1, and learns only from n1 that n3 has restarted. Then n2 restarts too, and n2 and
/// n3 help n0 to commit an operation in view 0. Five replicas are needed, because among three the
/// second vote already completes the quorum.
const STALE_VOTE: &[PrefixStep<Message, Timer>] = &[
    fire(N3, pattern!(Timer::Timeout)),
    deliver(N3, N2, pattern!(_)),
    crash(N3),
    restart(N3),
    deliver(N3, N0, pattern!(Message::Recovery { .. })),
    deliver(N3, N1, pattern!(Message::Recovery { .. })),
    deliver(N3, N4, pattern!(Message::Recovery { .. })),
    deliver(N0, N3, pattern!(_)),
    deliver(N1, N3, pattern!(_)),
    deliver(N4, N3, pattern!(_)),
    fire(N1, pattern!(Timer::Timeout)),
    deliver(N1, N2, pattern!(_)),
    crash(N2),
    restart(N2),
    deliver(N2, N0, pattern!(Message::Recovery { .. })),
    deliver(N2, N3, pattern!(Message::Recovery { .. })),
    deliver(N2, N4, pattern!(Message::Recovery { .. })),
    deliver(N0, N2, pattern!(_)),
    deliver(N3, N2, pattern!(Message::RecoveryResponse { .. })),
    deliver(N4, N2, pattern!(_)),
    client_calls(0, N0),
    deliver(N0, N2, pattern!(Message::Prepare { .. })),
    deliver(N0, N3, pattern!(Message::Prepare { .. })),
    deliver(N2, N0, pattern!(Message::PrepareOk { .. })),
    deliver(N3, N0, pattern!(Message::PrepareOk { .. })),
];

/// A prefix for five replicas. n0, n3 and n4 commit an operation. n3
/// restarts, and n0 and n4 respond to it. While those responses are on their way, n4 restarts too,
/// and recovers. So the response of n0 still counts for n3, and that of n4 may not.
const OVERLAP: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N3, pattern!(Message::Prepare { .. })),
    deliver(N0, N4, pattern!(Message::Prepare { .. })),
    deliver(N3, N0, pattern!(Message::PrepareOk { .. })),
    deliver(N4, N0, pattern!(Message::PrepareOk { .. })),
    crash(N3),
    restart(N3),
    deliver(N3, N0, pattern!(Message::Recovery { .. })),
    deliver(N3, N4, pattern!(Message::Recovery { .. })),
    crash(N4),
    restart(N4),
    deliver(N4, N0, pattern!(Message::Recovery { .. })),
    deliver(N4, N1, pattern!(Message::Recovery { .. })),
    deliver(N4, N2, pattern!(Message::Recovery { .. })),
    deliver(N0, N4, pattern!(Message::RecoveryResponse { .. })),
    deliver(N1, N4, pattern!(Message::RecoveryResponse { .. })),
    deliver(N2, N4, pattern!(Message::RecoveryResponse { .. })),
];

/// A prefix: n0 and n2 commit an operation, and all replicas stop cleanly.
const ALL_STOPPED: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N2, pattern!(Message::Prepare { .. })),
    deliver(N2, N0, pattern!(Message::PrepareOk { .. })),
    fire(N0, pattern!(Timer::Stop)),
    crash(N0),
    fire(N1, pattern!(Timer::Stop)),
    crash(N1),
    fire(N2, pattern!(Timer::Stop)),
    crash(N2),
];

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub fn protocol() -> Suite {
    let normal = Bounds {
        clients: &[(0, 1), (1, 1)],
        ..ONE_CALL
    };
    let view_change = Bounds {
        last_view: 1,
        heartbeats: false,
        ..normal
    };
    let one_view = Bounds {
        last_view: 1,
        ..ONE_CALL
    };
    let two_views = Bounds {
        last_view: 2,
        ..ONE_CALL
    };
    let restart = Bounds {
        crashes: 1,
        can_crash: &[0, 1, 2],
        ..ONE_CALL
    };
    let queued = Bounds {
        clients: &[(1, 2), (1, 1)],
        heartbeats: false,
        can_crash: &[1],
        ..restart
    };
    let crash = Bounds {
        last_view: 1,
        heartbeats: false,
        ..restart
    };
    let two_crashes = Bounds {
        crashes: 2,
        ..crash
    };
    let in_turn = Bounds {
        crashes: 2,
        can_crash: &[1, 2],
        prefix: FORGOTTEN,
        beginning: "n1 proposes view 1, crashes, and recovers into view 0",
        ..view_change
    };
    let five = Bounds {
        replicas: 5,
        can_crash: &[2, 3],
        prefix: STALE_VOTE,
        beginning: "n2 counts a vote of n3 for view 1, both restart, and they commit a call \
            in view 0",
        ..two_crashes
    };
    let overlap = Bounds {
        replicas: 5,
        last_view: 0,
        can_crash: &[3, 4],
        prefix: OVERLAP,
        beginning: "n3 and n4 help to commit a call, and n4 restarts and recovers while n3 \
            recovers",
        ..two_crashes
    };
    let clean_stops = Bounds {
        can_crash: &[2],
        clean_stops: true,
        ..two_crashes
    };
    let all_stopped = Bounds {
        clients: &[(0, 2)],
        last_view: 0,
        crashes: 3,
        clean_stops: true,
        prefix: ALL_STOPPED,
        beginning: "n0 and n2 commit a call, and all replicas stop cleanly",
        ..crash
    };
    let conflict = Bounds {
        last_view: 2,
        ..view_change
    };
    let view_changes = ViewChanges::ByMajority;
    let by_majority = Bounds {
        view_changes,
        heartbeats: false,
        ..ONE_CALL
    };
    let partitions = Bounds {
        last_view: 1,
        ..by_majority
    };
    let partitions_five = Bounds {
        replicas: 5,
        ..by_majority
    };

    let holds = |name, bounds: Bounds| Check::holds(move || bounds.model(name));
    let subsumed = |name, bounds: Bounds| Check::holds_by_subsumption(move || bounds.model(name));
    let buggy = |name, bug: Bug, bounds: Bounds, summary| {
        move || {
            // The paper assumes at most f simultaneous failures, so a counterexample must not rely
            // on more.
            bounds.model(name).describe(summary).with_bug(bug).within(
                "a majority of the replicas is up and has recovered",
                has_majority,
            )
        }
    };
    let under_partitions = |name, bug: Bug, summary| {
        move || {
            partitions
                .model_with_partitions(name)
                .describe(summary)
                .with_bug(bug)
        }
    };
    Suite {
        models: vec![
            holds("normal", normal),
            holds("view-change", one_view),
            subsumed("two-view-changes", two_views),
            subsumed(
                "restart-and-transfer",
                Bounds {
                    clients: &[(0, 2)],
                    ..restart
                },
            ),
            holds(
                "client-restart",
                Bounds {
                    clients: &[(1, 2)],
                    heartbeats: false,
                    ..restart
                },
            ),
            holds(
                "four-replicas",
                Bounds {
                    replicas: 4,
                    heartbeats: false,
                    ..restart
                },
            ),
            subsumed("two-crashes", two_crashes),
            subsumed("clean-stops", clean_stops),
            subsumed(
                "primary-stops",
                Bounds {
                    can_crash: &[0],
                    crashes: 1,
                    ..clean_stops
                },
            ),
            Check::holds(move || {
                all_stopped
                    .model("all-stopped")
                    .returns_within(model::PATIENCE)
                    .never(TransitionKind::CRASH)
            }),
            Check::holds_by_subsumption(move || view_change.model_with_limit("full-log")),
            subsumed("queued-calls", queued),
            subsumed(
                "crash-with-heartbeats",
                Bounds {
                    last_view: 1,
                    ..restart
                },
            ),
            subsumed(
                "primary-crash",
                Bounds {
                    crashes: 1,
                    can_crash: &[0],
                    ..view_change
                },
            ),
            subsumed("conflicting-logs", conflict),
            Check::holds_by_subsumption(move || partitions.model_with_partitions("partitions")),
            Check::holds(move || partitions_five.model_with_partitions("partitions-five-replicas")),
            Check::holds_by_subsumption(move || {
                Bounds {
                    crashes: 1,
                    can_crash: &[0, 1, 2],
                    ..partitions
                }
                .model("crash-by-majority")
            }),
            Check::holds(move || {
                let over = [
                    kind!(call Operation::Increment),
                    TransitionKind::CRASH,
                    TransitionKind::RESTART,
                    kind!(deliver Message::PrepareOk),
                ];
                over.into_iter()
                    .fold(overlap.model("overlapping-recoveries"), ClusterModel::never)
            }),
            Check::holds(move || {
                let over = [
                    kind!(call Operation::Increment),
                    TransitionKind::CRASH,
                    TransitionKind::RESTART,
                    kind!(deliver Message::Recovery),
                    kind!(deliver Message::RecoveryResponse),
                    kind!(deliver Message::Request, Request),
                    kind!(deliver Message::Reply),
                ];
                over.into_iter()
                    .fold(five.model("five-replicas"), ClusterModel::never)
            })
            .deep(),
        ],
        bugs: vec![
            Check::violates(
                SURVIVE,
                buggy(
                    "recovery-as-published",
                    Bug::NoCrashVectors,
                    two_crashes,
                    "the paper's recovery: a replica returns to the view that it gave up (Michael \
                     et al., 2017)",
                ),
            ),
            Check::violates(
                LINEARIZABLE,
                buggy(
                    "recovery-as-published-two-calls",
                    Bug::NoCrashVectors,
                    in_turn,
                    "the paper's recovery as clients see it: two increments both return 1",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "transfer-as-published",
                    Bug::TruncatesBeforeTransfer,
                    two_views,
                    "the paper's state transfer: a replica truncates its log before it has the new \
                     one",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "keeps-stale-votes",
                    Bug::KeepsStaleVotes,
                    five,
                    "a replica keeps counting the StartViewChange of one that has restarted \
                     since",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "disk-lost",
                    Bug::DiskLost,
                    restart,
                    "a replica takes a restart for its first boot",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "nonce-reused",
                    Bug::NonceReused,
                    Bounds {
                        can_crash: &[2],
                        ..two_crashes
                    },
                    "all recoveries have the same nonce",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "keeps-own-log",
                    Bug::KeepsOwnLog,
                    one_view,
                    "a new primary ignores the logs of the other replicas",
                ),
            ),
            Check::violates(
                LINEARIZABLE,
                buggy(
                    "longest-log-wins",
                    Bug::LongestLogWins,
                    conflict,
                    "a new primary ranks logs by their length alone",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "starts-view-again",
                    Bug::StartsViewAgain,
                    two_views,
                    "a repeated StartView replaces the log again",
                ),
            ),
            Check::violates(
                LINEARIZABLE,
                buggy(
                    "prepares-in-view-change",
                    Bug::PreparesInViewChange,
                    view_change,
                    "a replica obeys the old primary during a view change",
                ),
            ),
            Check::violates(
                LINEARIZABLE,
                buggy(
                    "no-client-table",
                    Bug::NoClientTable,
                    normal,
                    "a repeated request is executed again",
                ),
            ),
            Check::violates(
                RETURNS_ONCE,
                buggy(
                    "answers-twice",
                    Bug::AnswersTwice,
                    normal,
                    "a request stays outstanding after its reply",
                ),
            ),
            Check::violates(
                LIVENESS,
                buggy(
                    "no-view-change",
                    Bug::NoViewChange,
                    normal,
                    "backups wait for their primary forever",
                ),
            ),
            Check::violates(
                LIVENESS,
                buggy(
                    "no-state-transfer",
                    Bug::NoStateTransfer,
                    normal,
                    "nobody answers GetState",
                ),
            ),
            Check::violates(
                SERVES,
                under_partitions(
                    "deaf-primary-stays",
                    Bug::DeafPrimaryStays,
                    "as in the paper, a deaf primary keeps its backups from timing out",
                ),
            ),
            Check::violates(
                SERVES,
                under_partitions(
                    "lone-backup-changes-view",
                    Bug::LoneBackupChangesView,
                    "as in the paper, one timeout begins a view change, so a deaf backup deposes \
                 every primary",
                ),
            ),
            Check::violates(
                SURVIVE,
                buggy(
                    "keeps-saved-log",
                    Bug::KeepsSavedLog,
                    clean_stops,
                    "the log of a clean stop stays on disk, and is trusted after a later crash",
                ),
            ),
            Check::violates(RETURNS, move || {
                all_stopped
                    .model("ignores-saved-log")
                    .returns_within(model::PATIENCE)
                    .describe("as in the paper, a replica must recover after a clean stop too")
                    .with_bug(Bug::IgnoresSavedLog)
            }),
            Check::violates(FITS, move || {
                view_change
                    .model_with_limit("overfills-log")
                    .describe("a primary leaves the limit on the log to the other replicas")
                    .with_bug(Bug::OverfillsLog)
            }),
            Check::violates(REFUSALS, move || {
                view_change
                    .model_with_limit("refuses-too-early")
                    .describe("a replica refuses a call because an uncommitted one fills its log")
                    .with_bug(Bug::RefusesTooEarly)
            }),
            Check::violates(RETURNS, move || {
                two_crashes
                    .model("majority-forgets")
                    .returns_within(model::PATIENCE)
                    .describe(
                        "no bug: two of three replicas crash at once, and neither can recover",
                    )
            }),
        ],
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete after a crash", move || restart.model("restart")),
            SoundnessCheck::obsolete("obsolete after a view change", move || {
                Bounds {
                    clients: &[(2, 1)],
                    ..view_change
                }
                .model("view-change")
            }),
        ],
        ..Suite::named(
            "vsr",
            "Viewstamped Replication: a replicated log in memory, with two errors of the \
            paper corrected",
        )
    }
    .narrated(include_str!("narrations.md"))
}
