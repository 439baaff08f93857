//! Pre-vote, check-quorum, no-ops, `ReadIndex` and pipelining together, as in a deployed cluster.
//!
//! Because they are large, these worlds are searched with subsumption, a reduction that skips
//! states, instead of state by state. They have no snapshots, no membership changes and no reads.

use quorate_checker::check::Check;
use quorate_consensus::raft::{Elections, Flow, Leadership};

use super::script::Op::Put;
use super::{Cluster, INDIRECTLY, OVERWRITTEN, READS, TWO_LEADERS, correct};

const ALL_OPTIONS: Cluster = Cluster {
    elections: Elections::PreVote,
    leadership: Leadership::CheckQuorum,
    flow: Flow::Pipelined { messages_max: 2 },
    ..READS
};

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let cluster = Cluster {
                terms: 1,
                ..ALL_OPTIONS
            };
            correct("all-options-one-term", cluster, &[&[Put("A")]])
                .describe(
                    "three members with pre-vote, check-quorum, no-ops, ReadIndex and pipelining; \
                     one term, one command",
                )
                .except(TWO_LEADERS)
                .except(OVERWRITTEN)
                .except(INDIRECTLY)
        }),
        Check::holds_by_subsumption(|| {
            correct("all-options-two-terms", ALL_OPTIONS, &[]).describe(
                "three members with pre-vote, check-quorum, no-ops, ReadIndex and pipelining; \
                 two terms, no command",
            )
        }),
    ]
}
