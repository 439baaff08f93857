//! The words of the book's table of claims, each with the evidence that it rests on.
//!
//! `cargo documents` writes `src/book/protocols/claims.md` from these rows, and `cargo test`
//! requires that the evidence exists.

/// The handwritten part of a protocol's row.
pub struct Row {
    /// The protocol's name, for a reader who does not know quorate.
    pub title: &'static str,
    /// The protocol's name in commands.
    pub protocol: &'static str,
    /// The main properties that are proved of a specification.
    pub proved: &'static [Theorem],
    /// The main property that no specification states.
    pub checked: Checked,
}

/// A property that is proved of a specification, and checked of the code.
pub struct Theorem {
    /// The property in a few words, which must say no more than the `safety` lines do.
    pub words: &'static str,
    /// The name of the specification.
    pub specification: &'static str,
    /// The names of the `safety` lines that state the property.
    pub safety: &'static [&'static str],
    /// The properties that state the property for the code.
    pub properties: &'static [&'static str],
}

/// A property that is only checked, within the bounds of some models.
pub struct Checked {
    /// The property in a few words.
    pub words: &'static str,
    /// The properties that state the property.
    pub properties: &'static [&'static str],
}

/// The `safety` lines of `quorum-register.spec`. Together they are Lynch's conditions for
/// linearizability.
const LINEARIZABLE_REGISTER: &[&str] = &[
    "done_answers_put",
    "got_answers_get",
    "returned_have_tags",
    "one_tag",
    "puts_are_ordered",
    "real_time",
    "gets_return_last_put",
];

/// The `safety` lines of `linearizable.spec`.
const LINEARIZABLE_COMMANDS: &[&str] = &[
    "invoked_first",
    "one_instant",
    "one_copy",
    "results_are_true",
];

/// Those lines, and the one by which a client that is no replica learns the result.
const LINEARIZABLE_REQUESTS: &[&str] = &[
    "invoked_first",
    "one_instant",
    "one_copy",
    "replies_are_results",
];

/// The rows, in the order of the textbook chapter.
pub const ROWS: &[Row] = &[
    Row {
        title: "A store that chooses consistency or availability; `matrix` tries every quorum size",
        protocol: "cap_store",
        proved: &[Theorem {
            words: "the consistent mode meets conditions that imply linearizability",
            specification: "quorum-register",
            safety: LINEARIZABLE_REGISTER,
            properties: &["linearizable"],
        }],
        checked: Checked {
            words: "the available mode answers at once, and converges",
            properties: &["answers locally", "all copies converge"],
        },
    },
    Row {
        title: "Two-phase commit",
        protocol: "two_phase_commit",
        proved: &[Theorem {
            words: "no node commits while another aborts",
            specification: "two-phase-commit",
            safety: &["agreement"],
            properties: &["AC1 agreement"],
        }],
        checked: Checked {
            words: "every participant decides, once all nodes are up",
            properties: &["transactions finish"],
        },
    },
    Row {
        title: "Paxos Commit",
        protocol: "paxos_commit",
        proved: &[Theorem {
            words: "no node commits while another aborts",
            specification: "paxos-commit",
            safety: &["agreement"],
            properties: &["AC1 agreement"],
        }],
        checked: Checked {
            words: "every running participant decides, if a majority of the acceptors is up",
            properties: &["AC5 non-blocking"],
        },
    },
    Row {
        title: "A store with a leader",
        protocol: "strong_store",
        proved: &[Theorem {
            words: "no committed write is lost, and no reply is stale",
            specification: "strong-store",
            safety: &["one_chain", "writes_follow", "replies_are_current"],
            properties: &["committed writes survive"],
        }],
        checked: Checked {
            words: "linearizable, which adds that no request takes effect twice",
            properties: &["linearizable"],
        },
    },
    Row {
        title: "Basic gossip, as in Demers et al., 1987",
        protocol: "epidemics_paper",
        proved: &[Theorem {
            words: "no node replaces a value by one with a lower timestamp",
            specification: "epidemics",
            safety: &["never_back"],
            properties: &["a replaced value never returns"],
        }],
        checked: Checked {
            words: "all nodes converge",
            properties: &["all sites converge"],
        },
    },
    Row {
        title: "Gossip for large clusters",
        protocol: "gossip",
        proved: &[Theorem {
            words: "a deleted value never returns to a node that has stored the delete; with \
                    last-writer-wins, nodes that have stored the same writes agree, and no node \
                    counts the newest write as received without storing it",
            specification: "gossip",
            safety: &[
                "no_resurrection",
                "same_writes_same_value",
                "nothing_missed",
            ],
            properties: &["no resurrection", "same writes, same state"],
        }],
        checked: Checked {
            words: "all nodes converge (only a model of two nodes lets every timer fire)",
            properties: &["convergence"],
        },
    },
    Row {
        title: "Logical clocks",
        protocol: "clock",
        proved: &[
            Theorem {
                words: "a cause has a lower timestamp than its effect",
                specification: "lamport",
                safety: &["clock_condition"],
                properties: &["clock condition"],
            },
            Theorem {
                words: "vector clocks also tell which events are unrelated",
                specification: "vector-clock",
                safety: &["only_causes_are_below", "no_cause_exceeds"],
                properties: &["strong clock condition"],
            },
        ],
        checked: Checked {
            words: "no hybrid clock (a counter plus wall-clock time) is ahead of the fastest wall \
                    clock",
            properties: &["bounded by the physical clocks"],
        },
    },
    Row {
        title: "Causal consistency",
        protocol: "causal",
        proved: &[Theorem {
            words: "no node applies a write before its causes",
            specification: "causal",
            safety: &["causal_delivery"],
            properties: &["causal delivery"],
        }],
        checked: Checked {
            words: "a client that carries its token to another node still sees what it wrote or \
                    read; writes reach all nodes",
            properties: &[
                "read your writes",
                "monotonic reads",
                "everything is delivered everywhere",
            ],
        },
    },
    Row {
        title: "Paxos, as in the paper",
        protocol: "paxos_paper",
        proved: &[Theorem {
            words: "at most one value is chosen",
            specification: "paxos",
            safety: &["only_one_value"],
            properties: &["only a single value is chosen"],
        }],
        checked: Checked {
            words: "requests are answered",
            properties: &["every call returns"],
        },
    },
    Row {
        title: "Raft, as in the paper",
        protocol: "raft_paper",
        proved: &[Theorem {
            words: "no two nodes apply different commands at one log index",
            specification: "raft",
            safety: &["state_machine_safety"],
            properties: &["State Machine Safety"],
        }],
        checked: Checked {
            words: "linearizable",
            properties: &["linearizable"],
        },
    },
    Row {
        title: "Raft, with all extensions",
        protocol: "raft",
        proved: &[
            Theorem {
                words: "no two nodes apply different commands at one log index, and later leaders \
                        have every applied command, even as members change",
                specification: "raft-members",
                safety: &["state_machine_safety", "write_stays"],
                properties: &["State Machine Safety", "committed entries survive"],
            },
            Theorem {
                words: "commands are linearizable",
                specification: "raft-linearizable",
                safety: LINEARIZABLE_COMMANDS,
                properties: &["linearizable"],
            },
            Theorem {
                words: "with fixed voters, so are reads without a lease",
                specification: "raft-reads",
                safety: &["reads_are_current"],
                properties: &["linearizable"],
            },
        ],
        checked: Checked {
            words: "reads are also linearizable as members change, or by lease if clock drift is \
                    bounded",
            properties: &["linearizable"],
        },
    },
    Row {
        title: "Viewstamped Replication",
        protocol: "vsr",
        proved: &[
            Theorem {
                words: "no two nodes apply different commands at one log index, and later leaders \
                        have every committed command",
                specification: "vsr",
                safety: &["agreement", "commits_survive"],
                properties: &["committed operations survive"],
            },
            Theorem {
                words: "linearizable",
                specification: "vsr",
                safety: LINEARIZABLE_REQUESTS,
                properties: &["linearizable"],
            },
        ],
        checked: Checked {
            words: "requests are answered, if a majority is up and has recovered",
            properties: &["calls return and replicas catch up"],
        },
    },
    Row {
        title: "PBFT, as in the paper",
        protocol: "pbft_paper",
        proved: &[Theorem {
            words: "no two correct replicas execute different requests at one log index, if fewer \
                    than a third lie",
            specification: "pbft",
            safety: &["agreement"],
            properties: &["Agreement"],
        }],
        checked: Checked {
            words: "linearizable, under the same condition",
            properties: &["linearizable"],
        },
    },
    Row {
        title: "PBFT, with all extensions",
        protocol: "pbft",
        proved: &[
            Theorem {
                words: "no two correct replicas execute different requests at one log index, if \
                        fewer than a third lie",
                specification: "pbft",
                safety: &["agreement"],
                properties: &["Agreement"],
            },
            Theorem {
                words: "ordered requests are linearizable, under the same condition",
                specification: "pbft-linearizable",
                safety: LINEARIZABLE_REQUESTS,
                properties: &["linearizable"],
            },
        ],
        checked: Checked {
            words: "reads that skip the ordering are linearizable too",
            properties: &["linearizable"],
        },
    },
    Row {
        title: "Quorum reads and writes",
        protocol: "quorum_register",
        proved: &[Theorem {
            words: "reads that write back meet conditions that imply linearizability",
            specification: "quorum-register",
            safety: LINEARIZABLE_REGISTER,
            properties: &["linearizable"],
        }],
        checked: Checked {
            words: "requests are answered, if a quorum is up",
            properties: &["calls return"],
        },
    },
    Row {
        title: "Merkle trees",
        protocol: "merkle",
        proved: &[Theorem {
            words: "a client accepts only extensions of the log that it has accepted, if hashes \
                    never collide",
            specification: "merkle",
            safety: &["append_only"],
            properties: &["accepted heads are append-only"],
        }],
        checked: Checked {
            words: "if two clients compare diverging logs, one stops trusting the server",
            properties: &["a fork is found"],
        },
    },
    Row {
        title: "Repair by Merkle trees",
        protocol: "merkle_sync",
        proved: &[Theorem {
            words: "no replica replaces a value by one with a lower timestamp",
            specification: "epidemics",
            safety: &["never_back"],
            properties: &["no resurrection"],
        }],
        checked: Checked {
            words: "replicas converge",
            properties: &["converged"],
        },
    },
    Row {
        title: "Failure detection by heartbeats",
        protocol: "failure_detector",
        proved: &[],
        checked: Checked {
            words: "a node that stays down is suspected in time, if delays are bounded",
            properties: &["strong completeness"],
        },
    },
    Row {
        title: "SWIM membership",
        protocol: "swim",
        proved: &[Theorem {
            words: "between its own crashes, no node replaces a member's status by an older one",
            specification: "swim",
            safety: &["never_back", "no_revival"],
            properties: &["no revival by a stale alive"],
        }],
        checked: Checked {
            words: "all nodes come to hold a member dead if it stays down, and alive if it runs",
            properties: &["strong completeness", "views converge"],
        },
    },
    Row {
        title: "Split-brain prevention",
        protocol: "split_brain",
        proved: &[Theorem {
            words: "when one side of a partition takes over, all other sides have stopped \
                    (assuming fixed members, and clocks that agree)",
            specification: "split-brain",
            safety: &["one_side"],
            properties: &["one side"],
        }],
        checked: Checked {
            words: "nodes rejoin after the partition (only models of two nodes let every timer \
                    fire)",
            properties: &["rejoin"],
        },
    },
    Row {
        title: "Leases and fencing",
        protocol: "lease",
        proved: &[Theorem {
            words: "at most one holder at a time, if clock drift is bounded",
            specification: "lease",
            safety: &["one_holder"],
            properties: &["one holder at a time"],
        }],
        checked: Checked {
            words: "a node that alone asks for the lease gets it, even if its holder has crashed",
            properties: &["a lease passes on"],
        },
    },
    Row {
        title: "A singleton service",
        protocol: "singleton",
        proved: &[],
        checked: Checked {
            words: "one writer for each fencing token; the service fails over, once the failure \
                    detectors are right",
            properties: &["one writer per epoch", "a survivor takes over"],
        },
    },
    Row {
        title: "That service on top of SWIM",
        protocol: "membership",
        proved: &[],
        checked: Checked {
            words: "one writer for each fencing token, whatever SWIM believes; the service runs \
                    again after faults (the model in which every timer fires has no write)",
            properties: &["one writer per epoch", "the service runs again"],
        },
    },
    Row {
        title: "A database like Cassandra",
        protocol: "database",
        proved: &[
            Theorem {
                words: "while no node joins or leaves, a quorum read returns nothing older, by \
                        timestamp, than a completed quorum write (but a slow clock can lose a \
                        write)",
                specification: "quorums",
                safety: &["reads_are_fresh"],
                properties: &["regular"],
            },
            Theorem {
                words: "under the same condition, its optional Paxos mode loses no acknowledged \
                        write",
                specification: "database",
                safety: &["one_chain", "applied_is_true", "answers_are_current"],
                properties: &["a command takes effect at one moment"],
            },
        ],
        checked: Checked {
            words: "replicas converge; in Paxos mode, each key is linearizable",
            properties: &["replicas converge", "linearizable"],
        },
    },
    Row {
        title: "Nodes that join or leave that database",
        protocol: "rebalance",
        proved: &[Theorem {
            words: "in Paxos mode, a quorum after a change finds a ballot at least as high as any \
                    that a quorum stored before it",
            specification: "ring-change",
            safety: &["nothing_is_lost"],
            properties: &["linearizable"],
        }],
        checked: Checked {
            words: "quorum reads keep their guarantee, Paxos mode stays linearizable, and the \
                    change ends (the model in which every timer fires has two replicas)",
            properties: &["regular", "linearizable", "a change ends"],
        },
    },
    Row {
        title: "Exponential back-off",
        protocol: "backoff",
        proved: &[],
        checked: Checked {
            words: "every client is served, if their random waits come to differ",
            properties: &["everyone is served"],
        },
    },
    Row {
        title: "Retries and circuit breakers",
        protocol: "retries",
        proved: &[Theorem {
            words: "no request is executed twice, if its retries keep its id",
            specification: "retries",
            safety: &["at_most_once"],
            properties: &["executed at most once"],
        }],
        checked: Checked {
            words: "every request ends, if only by a timeout",
            properties: &["calls return"],
        },
    },
    Row {
        title: "Batching",
        protocol: "batch",
        proved: &[Theorem {
            words: "each sender's items are appended in the order of its requests, and none twice",
            specification: "batch",
            safety: &["in_order", "once"],
            properties: &["order is kept", "executed at most once"],
        }],
        checked: Checked {
            words: "requests are answered",
            properties: &["calls return"],
        },
    },
    Row {
        title: "A read-through cache",
        protocol: "cache",
        proved: &[Theorem {
            words: "a reply marked as current misses no write from before its request; any other \
                    gives the age of its value in timer ticks, and never understates it",
            specification: "cache",
            safety: &["current_is_true", "age_is_true"],
            properties: &[
                "current reads are not stale",
                "reported age is an upper bound",
            ],
        }],
        checked: Checked {
            words: "cached values are freed once requests stop",
            properties: &["cached values are freed"],
        },
    },
];
