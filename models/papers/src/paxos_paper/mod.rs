//! The models of "Paxos Made Simple", `src/papers/src/paxos.rs`.
//!
//! Every model checks that one value is chosen, that clients are told just that value, that each
//! step refines `paxos.spec`, and that requests return once faults end, even if a minority stays
//! down.

mod abstraction;
mod bugs;
mod obsolete;
mod state_view;

use quorate_checker::check::{SoundnessCheck, Suite};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_papers::paxos::{Call, Paxos, Phase, Timer, Value};

use crate::faults::crashed;
pub use abstraction::SPECIFICATION;
use bugs::Bug;

const ONE_VALUE: Property = Property {
    name: "only a single value is chosen",
    meaning: "No two processes have learned different values.",
};

/// The size of a model. Its network may always lose, repeat and reorder messages.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    processes: usize,
    /// The value that each client proposes, at any process.
    values: &'static [Value],
    /// The bound on the round of a proposal number: a process that has promised this round does not
    /// time out. It may begin a later round for a new client request, and in the fair, fault-free
    /// runs that check liveness.
    rounds: u64,
    crashes: u32,
}

const TWO_PROPOSERS: Bounds = Bounds {
    processes: 3,
    values: &['A', 'B'],
    rounds: 1,
    crashes: 0,
};
const CRASH: Bounds = Bounds {
    crashes: 1,
    ..TWO_PROPOSERS
};
const RETRY: Bounds = Bounds {
    rounds: 2,
    ..TWO_PROPOSERS
};
const THREE_PROPOSERS: Bounds = Bounds {
    values: &['A', 'B', 'C'],
    ..TWO_PROPOSERS
};
const ONE_PROPOSER: Bounds = Bounds {
    values: &['A'],
    rounds: 2,
    crashes: 1,
    ..TWO_PROPOSERS
};

impl Bounds {
    fn model(self, name: &str) -> ModelOf<Paxos> {
        let all = NodeSet::first(self.processes);
        let mut model = ClusterModel::of(name, self.processes, Paxos)
            .state_view(state_view::draw)
            .crashes(all, self.crashes)
            .random_calls(|draw| Call::Propose(draw.rng.any_of(&['A', 'B', 'C', 'D', 'E'])))
            .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
            .always(of_nodes(ONE_VALUE), |nodes| {
                let phases = nodes
                    .iter()
                    .filter_map(|node| Some(&node.up()?.volatile.phase));
                let learned = phases.filter(|phase| matches!(phase, Phase::Learned(_)));
                learned.collect::<BTreeSet<_>>().len() <= 1
            })
            // The first request to take effect chooses its value, and all requests return that
            // value.
            .linearizable(|chosen: &mut Option<Value>, Call::Propose(value)| {
                *chosen.get_or_insert(value)
            })
            .refines(abstraction::refinement());
        for value in self.values {
            model = model.client([Call::Propose(*value)]);
        }
        // The only process of a cluster chooses a value in the step of the client request.
        if self.processes > 1 {
            let bound = format!("no timeout after round {}", self.rounds);
            model = model.timers_fire_if(&bound, move |state, _| {
                state.durable.promised.round < self.rounds
            });
        }
        if self.rounds == 1 {
            model = model.never(kind!(fire Timer::Retry));
        }
        if self.processes > 2 {
            model = model.tolerates(all, self.processes - all.majority());
        }
        model
    }

    fn with_bug(self, name: &str, bug: Bug, summary: &str) -> DynModel {
        self.model(name).describe(summary).with_bug(bug).into()
    }
}

fn crash() -> ModelOf<Paxos> {
    let model = CRASH
        .model("crash")
        .describe("3 processes, 2 values, 1 crash");
    model.sometimes(
        "a proposer crashes, and another gets its value chosen",
        |state| {
            crashed(state).any(|(id, acceptor)| {
                let mut own = acceptor
                    .accepted
                    .iter()
                    .filter(|proposal| proposal.number.proposer == id);
                // Only a proposer learns a value.
                own.any(|proposal| {
                    let mut others = state.running();
                    others.any(|(_, other)| other.volatile.phase == Phase::Learned(proposal.value))
                })
            })
        },
    )
}

/// A model in which a new client request must be served under each permanent partition that leaves
/// some process connected to a majority.
fn permanent_partitions() -> ModelOf<Paxos> {
    let model = Bounds {
        crashes: 0,
        ..ONE_PROPOSER
    }
    .model("permanent-partitions");
    let partitions = Partition::partial(NodeSet::first(3));
    let model = model.describe("3 processes, 1 value, 2 rounds; then a partition that lasts");
    model.serves_despite(partitions, Duration::ZERO, Call::Propose('B'))
}

/// Paxos as in the paper, with its models and seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: bugs(),
        soundness_checks: vec![SoundnessCheck::obsolete("obsolete after a crash", || {
            ONE_PROPOSER.model("one-proposer")
        })],
        ..Suite::named(
            "paxos_paper",
            "Paxos as in \"Paxos Made Simple\": the choice of one value, in one file",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let holds =
        |name, summary, bounds: Bounds| Check::holds(move || bounds.model(name).describe(summary));
    let subsumed = |name, summary, bounds: Bounds| {
        Check::holds_by_subsumption(move || bounds.model(name).describe(summary))
    };
    vec![
        holds(
            "one-proposer",
            "3 processes, 1 value, 2 rounds, 1 crash",
            ONE_PROPOSER,
        ),
        holds("two-proposers", "3 processes, 2 values", TWO_PROPOSERS),
        holds(
            "alone",
            "1 process, 2 values, 2 crashes",
            Bounds {
                processes: 1,
                crashes: 2,
                ..TWO_PROPOSERS
            },
        ),
        Check::holds(permanent_partitions),
        Check::holds_by_subsumption(crash),
        subsumed("retry", "3 processes, 2 values, 2 rounds", RETRY),
        subsumed("three-proposers", "3 processes, 3 values", THREE_PROPOSERS),
        subsumed(
            "five-processes",
            "5 processes, 1 value, 2 rounds",
            Bounds {
                processes: 5,
                crashes: 0,
                ..ONE_PROPOSER
            },
        ),
    ]
}

#[track_caller]
fn violates(
    property: Property,
    bounds: Bounds,
    name: &'static str,
    bug: Bug,
    summary: &'static str,
) -> Check {
    Check::violates(property, move || bounds.with_bug(name, bug, summary))
}

fn bugs() -> Vec<Check> {
    vec![
        violates(
            ONE_VALUE,
            TWO_PROPOSERS,
            "own-value",
            Bug::OwnValue,
            "a proposer proposes its own value, whatever the promises report",
        ),
        violates(
            ONE_VALUE,
            THREE_PROPOSERS,
            "last-report-wins",
            Bug::LastReportWins,
            "a proposer takes the value of the last report, and not of the highest",
        ),
        violates(
            ONE_VALUE,
            RETRY,
            "counts-old-promises",
            Bug::CountsOldPromises,
            "a proposer counts a promise that it got for an earlier number",
        ),
        violates(
            ONE_VALUE,
            RETRY,
            "counts-old-votes",
            Bug::CountsOldVotes,
            "a learner counts an acceptor that accepted an earlier proposal",
        ),
        violates(
            ONE_VALUE,
            TWO_PROPOSERS,
            "breaks-promise",
            Bug::BreaksPromise,
            "an acceptor accepts a proposal below the number that it has promised",
        ),
        violates(
            ONE_VALUE,
            THREE_PROPOSERS,
            "accepts-without-promising",
            Bug::AcceptsWithoutPromising,
            "an acceptor does not raise its promise when it accepts",
        ),
        violates(
            ONE_VALUE,
            CRASH,
            "promise-forgotten",
            Bug::PromiseForgotten,
            "the promise is not on disk",
        ),
        violates(
            ONE_VALUE,
            CRASH,
            "accepted-forgotten",
            Bug::AcceptedForgotten,
            "the accepted proposal is not on disk",
        ),
        violates(
            RETURNS,
            ONE_PROPOSER,
            "never-retries",
            Bug::NeverRetries,
            "a proposer does not try again after a timeout",
        ),
    ]
}
