//! The words of the README's table of protocols, each with the evidence that it rests on.

use quorate_checker::check::{Check, Expected, Suite};
use quorate_checker::tooling::AnyWorld;
use quorate_models::specifications;
use quorate_prover::Specification;

/// The handwritten part of a protocol's row.
pub(super) struct Row {
    /// The section of the textbook chapter.
    pub(super) section: &'static str,
    pub(super) protocol: &'static str,
    /// The main promises that are proved of a specification.
    pub(super) proved: &'static [Theorem],
    /// The main promise that no specification makes.
    pub(super) checked: Checked,
    /// A case that is special to the checks of this protocol.
    pub(super) special: &'static str,
    /// A world that has that case.
    world: &'static str,
}

/// A promise that is proved of a specification, and checked of the code.
pub(super) struct Theorem {
    /// The promise in a few words, which must say no more than the `safety` lines do.
    pub(super) words: &'static str,
    specification: &'static str,
    /// The names of the `safety` lines that state the promise.
    safety: &'static [&'static str],
    /// The properties that state the promise for the code.
    properties: &'static [&'static str],
}

/// A promise that is only checked, within the bounds of some worlds.
pub(super) struct Checked {
    /// The promise in a few words.
    pub(super) words: &'static str,
    /// The properties that state the promise.
    properties: &'static [&'static str],
}

impl Theorem {
    /// The specification, or an error if it lacks one of the `safety` lines.
    pub(super) fn specification(&self) -> Result<&'static Specification, String> {
        let name = self.specification;
        let specification = specifications()
            .into_iter()
            .map(|built_in| built_in.specification)
            .find(|it| it.name() == name)
            .ok_or(format!(
                "the README cites {name}.spec, which does not exist"
            ))?;
        let promises = specification.promises().map_err(|it| it.to_string())?;
        match self.safety.iter().find(|line| !promises.contains(line)) {
            Some(line) => Err(format!(
                "the README's {:?} needs `safety [{line}]` in {name}.spec",
                self.words
            )),
            None => Ok(specification),
        }
    }

    /// True if a world refines the specification, and also checks the promise of the code. A world
    /// of another mode of the protocol would do only the first.
    fn is_tied_to_code_by(&self, world: &AnyWorld) -> bool {
        let refined = world.refined_specification().unwrap_or_default();
        refined.split(" and ").any(|it| it == self.specification)
            && self.properties.iter().all(|name| checks(world, name))
    }
}

/// The words by which a verdict names the network that the README promises above its table.
const NETWORK: &str = "any message may be lost, repeated or late";

/// The protocols whose worlds have a common clock, and with it their own network and crashes.
const TIMED: [&str; 2] = ["detector", "split_brain"];

impl Row {
    pub(super) fn is_timed(&self) -> bool {
        TIMED.contains(&self.protocol)
    }

    /// Requires that `worlds` bear out this row, and the paragraph above the table.
    pub(super) fn confirm(&self, protocol: &Suite, worlds: &[AnyWorld]) -> Result<(), String> {
        let lacks = |what: &str| {
            Err(format!(
                "the README's row of {} needs {what}",
                self.protocol
            ))
        };
        for theorem in self.proved {
            if !worlds.iter().any(|it| theorem.is_tied_to_code_by(it)) {
                return lacks(&format!(
                    "a world that refines {}.spec and checks {:?}",
                    theorem.specification, theorem.properties
                ));
            }
        }
        let of_theorems = self.proved.iter().flat_map(|theorem| theorem.properties);
        for name in of_theorems.chain(self.checked.properties) {
            if !worlds.iter().any(|world| checks(world, name)) {
                return lacks(&format!("a world that checks {name:?}"));
            }
            if !protocol.bugs.iter().any(|bug| violates(bug, name)) {
                return lacks(&format!("a seeded bug that violates {name:?}"));
            }
        }
        if !worlds.iter().any(|world| world.name() == self.world) {
            return lacks(&format!("the world {}", self.world));
        }
        if self.is_timed() {
            return Ok(());
        }
        if worlds.iter().all(|world| world.fault_budget().crashes == 0) {
            return lacks("a world with a crash");
        }
        for world in worlds {
            if !world.bounds().iter().any(|bound| bound.contains(NETWORK)) {
                return lacks(&format!("that in {}, {NETWORK}", world.name()));
            }
        }
        Ok(())
    }
}

/// True if a world has the property with this name.
fn checks(world: &AnyWorld, name: &str) -> bool {
    world.properties().iter().any(|it| it.name == name)
}

/// True if a seeded bug violates the property with this name.
fn violates(bug: &Check, name: &str) -> bool {
    matches!(bug.expected, Expected::Violates { property, .. } if property == name)
}

/// The `safety` lines of `register.spec`. Together they are Lynch's conditions for linearizability.
const LINEARIZABLE_REGISTER: &[&str] = &[
    "done_answers_put",
    "got_answers_get",
    "returned_have_tags",
    "one_tag",
    "puts_are_ordered",
    "real_time",
    "gets_return_last_put",
];

/// The rows, in the order of the textbook chapter.
pub(super) const ROWS: &[Row] = &[
    Row {
        section: "The CAP theorem",
        protocol: "cap",
        proved: &[Theorem {
            words: "consistent mode: linearizable",
            specification: "register",
            safety: LINEARIZABLE_REGISTER,
            properties: &["linearizable"],
        }],
        checked: Checked {
            words: "available mode: answers, and converges",
            properties: &["answers locally", "all copies converge"],
        },
        special: "a crash and a partition together",
        world: "cp-crash-and-cut",
    },
    Row {
        section: "Strong consistency",
        protocol: "commit",
        proved: &[Theorem {
            words: "all commit, or none does",
            specification: "two-phase-commit",
            safety: &["agreement"],
            properties: &["AC1 agreement"],
        }],
        checked: Checked {
            words: "transactions finish",
            properties: &["transactions finish"],
        },
        special: "two transactions",
        world: "two-transactions-crash",
    },
    Row {
        section: "Strong consistency",
        protocol: "paxos_commit",
        proved: &[Theorem {
            words: "all commit, or none does",
            specification: "paxos-commit",
            safety: &["agreement"],
            properties: &["AC1 agreement"],
        }],
        checked: Checked {
            words: "no single crash blocks it",
            properties: &["AC5 non-blocking"],
        },
        special: "a node that stays down",
        world: "crash-stop",
    },
    Row {
        section: "Strong consistency",
        protocol: "store",
        proved: &[Theorem {
            words: "no chosen write is lost, and replies are current",
            specification: "store",
            safety: &["one_chain", "writes_follow", "replies_are_current"],
            properties: &["committed writes survive"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "a new leader that has missed a write",
        world: "new-leader",
    },
    Row {
        section: "Eventual consistency",
        protocol: "epidemics_paper",
        proved: &[Theorem {
            words: "no site goes back to an older entry",
            specification: "epidemics",
            safety: &["never_back"],
            properties: &["a replaced value never returns"],
        }],
        checked: Checked {
            words: "all sites converge",
            properties: &["all sites converge"],
        },
        special: "old copies of a deleted key",
        world: "deletion",
    },
    Row {
        section: "Eventual consistency",
        protocol: "gossip",
        proved: &[Theorem {
            words: "no deleted write returns; if the last writer wins, the same writes give the \
                    same value",
            specification: "gossip",
            safety: &["no_resurrection", "same_writes_same_value"],
            properties: &["no resurrection", "same writes, same state"],
        }],
        checked: Checked {
            words: "all nodes converge",
            properties: &["convergence"],
        },
        special: "broadcast trees",
        world: "tree",
    },
    Row {
        section: "Causal consistency",
        protocol: "clock",
        proved: &[
            Theorem {
                words: "a cause has a lower stamp than its effect",
                specification: "lamport",
                safety: &["clock_condition"],
                properties: &["clock condition"],
            },
            Theorem {
                words: "only a cause has a lower vector",
                specification: "vector-clock",
                safety: &["only_causes_are_below"],
                properties: &["strong clock condition"],
            },
        ],
        checked: Checked {
            words: "hybrid time stays near physical time",
            properties: &["bounded by the physical clocks", "within the drift"],
        },
        special: "clocks that are set back",
        world: "hybrid-set-back",
    },
    Row {
        section: "Causal consistency",
        protocol: "causal",
        proved: &[Theorem {
            words: "no effect is seen before its cause",
            specification: "causal",
            safety: &["causal_delivery", "gets_are_delivered", "gets_are_fresh"],
            properties: &["causal delivery"],
        }],
        checked: Checked {
            words: "clients read their writes, and updates arrive",
            properties: &["read your writes", "everything is delivered everywhere"],
        },
        special: "conflicting writes",
        world: "served-conflicts",
    },
    Row {
        section: "Consensus",
        protocol: "paxos_paper",
        proved: &[Theorem {
            words: "only one value is chosen",
            specification: "paxos",
            safety: &["only_one_value"],
            properties: &["only a single value is chosen"],
        }],
        checked: Checked {
            words: "calls return",
            properties: &["every call returns"],
        },
        special: "three proposers",
        world: "three-proposers",
    },
    Row {
        section: "Consensus",
        protocol: "raft_paper",
        proved: &[Theorem {
            words: "all apply the same log",
            specification: "raft",
            safety: &["state_machine_safety", "in_order"],
            properties: &["State Machine Safety"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "the paper's Figure 8",
        world: "figure-8",
    },
    Row {
        section: "Consensus",
        protocol: "raft",
        proved: &[Theorem {
            words: "one log, and no commit is lost, even as members change",
            specification: "raft-members",
            safety: &["state_machine_safety", "in_order", "write_stays"],
            properties: &["State Machine Safety", "committed entries survive"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "snapshots and changes of members",
        world: "served-reads-snapshots-membership",
    },
    Row {
        section: "Consensus",
        protocol: "vsr",
        proved: &[Theorem {
            words: "one log, and no commit is lost, without a log on disk",
            specification: "vsr",
            safety: &["agreement", "in_order", "commits_survive"],
            properties: &["committed operations survive"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "two recoveries at once",
        world: "overlapping-recoveries",
    },
    Row {
        section: "Byzantine faults",
        protocol: "pbft_paper",
        proved: &[Theorem {
            words: "correct replicas agree, if fewer than a third lie",
            specification: "pbft",
            safety: &["agreement"],
            properties: &["Agreement"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "a forged new view",
        world: "forged-new-view",
    },
    Row {
        section: "Byzantine faults",
        protocol: "pbft",
        proved: &[Theorem {
            words: "correct replicas agree, if fewer than a third lie",
            specification: "pbft",
            safety: &["agreement"],
            properties: &["Agreement"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
        special: "checkpoints under a Byzantine primary",
        world: "checkpoint-byzantine-primary",
    },
    Row {
        section: "Quorums",
        protocol: "register",
        proved: &[Theorem {
            words: "linearizable, without a leader",
            specification: "register",
            safety: LINEARIZABLE_REGISTER,
            properties: &["linearizable"],
        }],
        checked: Checked {
            words: "calls return",
            properties: &["calls return"],
        },
        special: "two crashes",
        world: "two-crashes",
    },
    Row {
        section: "Merkle trees",
        protocol: "merkle",
        proved: &[Theorem {
            words: "a client's view of the log only grows",
            specification: "merkle",
            safety: &["append_only"],
            properties: &["accepted heads are append-only"],
        }],
        checked: Checked {
            words: "a fork is found",
            properties: &["a fork is found"],
        },
        special: "a log that forks",
        world: "fork-crash",
    },
    Row {
        section: "Merkle trees",
        protocol: "sync",
        proved: &[Theorem {
            words: "no replica goes back to an older entry",
            specification: "epidemics",
            safety: &["never_back"],
            properties: &["no resurrection"],
        }],
        checked: Checked {
            words: "replicas converge",
            properties: &["converged"],
        },
        special: "a write that races with a deletion",
        world: "deletes",
    },
    Row {
        section: "Heartbeats",
        protocol: "detector",
        proved: &[],
        checked: Checked {
            words: "every crash is detected",
            properties: &["strong completeness"],
        },
        special: "delayed heartbeats",
        world: "two",
    },
    Row {
        section: "Heartbeats",
        protocol: "swim",
        proved: &[Theorem {
            words: "old news never overrides newer news",
            specification: "swim",
            safety: &["never_back", "no_revival"],
            properties: &["no revival by a stale alive"],
        }],
        checked: Checked {
            words: "crashes are detected, and views converge",
            properties: &["strong completeness", "views converge"],
        },
        special: "a lost disk",
        world: "lost-disk",
    },
    Row {
        section: "Split brain",
        protocol: "split_brain",
        proved: &[Theorem {
            words: "after a takeover one side serves, given fixed members, bounded delays and \
                    equal clocks",
            specification: "split-brain",
            safety: &["one_side"],
            properties: &["one side"],
        }],
        checked: Checked {
            words: "nodes rejoin",
            properties: &["rejoin"],
        },
        special: "links that fail in one direction",
        world: "one-way",
    },
    Row {
        section: "Split brain",
        protocol: "lease",
        proved: &[Theorem {
            words: "one holder at a time, if drift is bounded",
            specification: "lease",
            safety: &["one_holder"],
            properties: &["one holder at a time"],
        }],
        checked: Checked {
            words: "a lease passes on",
            properties: &["a lease passes on"],
        },
        special: "two competing writers",
        world: "two-writers",
    },
    Row {
        section: "A database",
        protocol: "database",
        proved: &[
            Theorem {
                words: "with fixed replicas and R + W > N, reads are fresh",
                specification: "quorums",
                safety: &["reads_are_fresh"],
                properties: &["acknowledged writes are visible"],
            },
            Theorem {
                words: "with fixed replicas and agreed writes, no write is lost, and answers are \
                    current",
                specification: "database",
                safety: &["one_chain", "applied_is_true", "answers_are_current"],
                properties: &["a command takes effect at one moment"],
            },
        ],
        checked: Checked {
            words: "replicas converge; with agreed writes, each key is linearizable",
            properties: &["replicas converge", "linearizable"],
        },
        special: "sloppy quorums and hints",
        world: "sloppy-healed",
    },
    Row {
        section: "Clients",
        protocol: "backoff",
        proved: &[],
        checked: Checked {
            words: "everyone is served",
            properties: &["everyone is served"],
        },
        special: "two competing clients",
        world: "two-clients",
    },
    Row {
        section: "Clients",
        protocol: "service",
        proved: &[Theorem {
            words: "no request is executed twice",
            specification: "service",
            safety: &["at_most_once"],
            properties: &["executed at most once"],
        }],
        checked: Checked {
            words: "calls return",
            properties: &["calls return"],
        },
        special: "a circuit breaker",
        world: "breaker",
    },
    Row {
        section: "Clients",
        protocol: "batch",
        proved: &[Theorem {
            words: "items are appended in order, and none twice",
            specification: "batch",
            safety: &["in_order", "once"],
            properties: &["order is kept", "executed at most once"],
        }],
        checked: Checked {
            words: "calls return",
            properties: &["calls return"],
        },
        special: "an item that is too long",
        world: "too-long",
    },
    Row {
        section: "Clients",
        protocol: "cache",
        proved: &[Theorem {
            words: "no value is more ticks old than its answer says",
            specification: "cache",
            safety: &["age_is_true"],
            properties: &["reported age is an upper bound"],
        }],
        checked: Checked {
            words: "ticks are not postponed",
            properties: &["ticks are not postponed"],
        },
        special: "puts that overtake each other",
        world: "overtaking",
    },
];
