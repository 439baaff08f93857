//! The limits that the settings state hold exactly.

use quorate_machine::{Data, NodeId, NodeSet};
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::consensus::raft::{
    Call, Encoded, Instruction, Message, Raft, RequestId, StateMachine, Whole,
};
use quorate_simulation::{FAST, Simulation, encoded_bytes, ms};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Register(u64);

impl Data for Register {}

impl StateMachine for Register {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, value: u64) -> u64 {
        std::mem::replace(&mut self.0, value)
    }
}

/// The commands are short and the client ids long, so most of an entry is Raft's own fields.
#[test]
fn a_batch_of_short_commands_fits_into_a_datagram() {
    let all = NodeSet::first(2);
    let member = |me| Raft::<Whole<Register>>::new(me, all, 1000);
    let bytes_max = member(NodeId(0)).batch_bytes_max as usize;
    let mut simulation = Simulation::new(all.iter().map(member), FAST, 0);
    simulation.interceptor = Some(Box::new(move |_, _, message| {
        if let Message::AppendEntries { entries, .. } = &message {
            assert!(entries.iter().map(encoded_bytes).sum::<usize>() <= bytes_max);
        }
        vec![message]
    }));
    simulation.run_for(ms(1000));
    for node in all.iter().flat_map(|node| [node; 200]) {
        simulation.submit(node, |call_id| Call::Command {
            call_id,
            request_id: RequestId::new(u64::MAX - call_id, 1),
            operation: Instruction::Command(Encoded::command::<Register>(&1).unwrap()),
        });
    }
    simulation.run_for(ms(100));
    let mut members = simulation.members.values();
    assert!(members.all(|member| member.state.volatile.commit.0 > 200));
}

#[test]
fn timeouts_are_accepted_up_to_the_bounds_that_the_advice_names() {
    // Each timeout with its lowest valid value, given a heartbeat of 30 ms, a drift of 100 ms or
    // none, and a call that is forwarded again after 100 ms.
    let bounds = [
        ("election_ms", None, 60),
        ("election_ms", Some(100), 101),
        ("quorum_check_ms", None, 60),
        ("give_up_ms", None, 101),
    ];
    for (name, drift_ms, lowest) in bounds {
        for value in [lowest - 1, lowest] {
            let mut server = <Server>::deployed(NodeId(0), NodeSet::first(3), 1000, drift_ms);
            let mut timeouts = server.raft.timeouts.by_name();
            timeouts.extend(server.timeouts.by_name());
            *timeouts.iter_mut().find(|it| it.name == name).unwrap().ms = value;
            let advice = server.raft.timeouts_conflict();
            let advice = advice.or(server.timeouts.conflict());
            assert_eq!(advice.is_none(), value == lowest, "{name} = {value}");
        }
    }
}
