//! The database: the contract of every machine.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{
    Conflicts, Database, Hints, Limits, Placement, Promises, QuorumMode, ReadRepair, Timeouts,
    Tombstones, Turns,
};
use quorate_protocols::values::merkle::keyed::Shape;

mod batches;
mod collection;
mod contention;
mod interruptions;
mod limits;
mod maintenance;
mod options;
mod ring_changes;
mod siblings;
mod stamps;
pub(crate) mod strategies;

use strategies::{ballot_message, call, replica_message, timer};

use crate::prelude::*;

fn one_move() -> impl Strategy<Value = Move<Database>> {
    let message = prop_oneof![replica_message(), ballot_message()];
    any_move([3, 12, 3], call(), node(), message, timer())
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        replicas in 1..4_usize,
        conflicts in prop_oneof![
            2 => Just(Conflicts::LastWriterWins),
            1 => Just(Conflicts::Siblings),
            2 => Just(Conflicts::Agreement),
        ],
        quorum_mode in prop_oneof![Just(QuorumMode::Strict), Just(QuorumMode::Sloppy)],
        read_repair in prop_oneof![Just(ReadRepair::Blocking), Just(ReadRepair::Off)],
        turns in prop_oneof![Just(Turns::Taken), Just(Turns::Off)],
        hints in 0..3_u32,
        retries_max in option::of(0..2_u32),
        clients_max in 0..3_u32,
        moves in vec(one_move(), 0..60),
    ) {
        let machine = Database {
            me: NodeId(me),
            placement: Placement::Full(NodeSet::first(replicas)),
            conflicts,
            read_repair,
            hints: if hints == 0 { Hints::Off } else { Hints::Kept { max: hints } },
            quorum_mode,
            anti_entropy: Some(Shape { fan_bits: 1, bucket_max: 1 }),
            tombstones: Tombstones::Collected,
            promises: Promises::Freed,
            turns,
            retries_max,
            clients_max,
            limits: Limits::default(),
            timeouts: Timeouts::DEFAULT,
        };
        contract::check(&machine, moves);
    }
}
