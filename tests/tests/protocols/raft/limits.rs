//! The limits that the settings state hold exactly.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::server::Server;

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
