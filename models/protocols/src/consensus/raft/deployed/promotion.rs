//! The promotion of a learner while clients keep writing (thesis §4.2.1).
//!
//! A client's script is finite, so it cannot model steady load. Instead, a
//! [probe](crate::common::probes) keeps writing to a copy of the leader, from each reachable state.
//! The leader is the only voter, so its writes commit before the learner can have them.

use quorate_checker::prefix::N1;
use quorate_checker::property::Property;
use quorate_protocols::consensus::raft::server::{Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, MemberChange, Refusal, Role};

use super::super::clients::{NEW_CLIENT, Op, calls, first_put};
use super::super::history::OPERATOR;
use super::Model;
use crate::common::probes::{self, Probe};

pub(super) const KEEPS_PACE: Property = Property {
    name: "a learner that keeps pace is promoted",
    meaning: "A learner that acknowledges each write before the next one commits can be promoted \
        at any moment.",
    // This holds although the learner never has all committed entries.
};
pub(super) const FALLS_BEHIND: Property = Property {
    name: "a learner that falls behind is refused",
    meaning: "A learner that has lacked a committed entry for two quorum checks is not promoted.",
    // The operator is told why.
};

const QUORUM_CHECK: Timer = Timer::Raft(raft::Timer::Quorum);

/// Adds [`KEEPS_PACE`] and [`FALLS_BEHIND`] to a model in which n1 joins a lone voter.
pub(super) fn with_steady_writes(model: Model) -> Model {
    let model = probes::always(model, KEEPS_PACE, |leader| {
        let mut leader = leader.clone();
        !has_learner(&leader)
            || (0..4).all(|number| {
                acknowledge_log(&mut leader);
                write(&mut leader, number);
                let is_accepted = refusal_of_promotion(&leader).is_none();
                leader.fire(QUORUM_CHECK);
                is_accepted && refusal_of_promotion(&leader).is_none()
            })
    });
    probes::always(model, FALLS_BEHIND, |leader| {
        if !has_learner(leader) {
            return true;
        }
        let mut leader = leader.clone();
        write(&mut leader, 0);
        leader.fire(QUORUM_CHECK);
        leader.fire(QUORUM_CHECK);
        matches!(
            refusal_of_promotion(&leader),
            Some(Refusal::LearnerBehind { learner: N1, .. })
        )
    })
}

/// True if the node leads, and n1 is a learner that nobody has asked to promote yet.
fn has_learner(node: &Probe<Server>) -> bool {
    let volatile = &node.state.volatile;
    matches!(volatile.raft.role, Role::Leader(_))
        && volatile.raft.members.membership.learners.contains(N1)
        && volatile.raft.members.index <= volatile.raft.commit
        && volatile.poll.is_none()
}

fn write(leader: &mut Probe<Server>, number: u64) {
    leader.call(first_put(NEW_CLIENT + number));
}

fn acknowledge_log(leader: &mut Probe<Server>) {
    let appended = Message::Appended {
        term: leader.state.durable.term,
        matching: leader.state.durable.log.last().index,
        round: u64::MAX,
    };
    leader.receive(N1, appended);
}

fn refusal_of_promotion(leader: &Probe<Server>) -> Option<Refusal> {
    let call = calls(OPERATOR, &[Op::Change(MemberChange::Promote(N1))]).remove(0);
    leader.clone().call(call).events.iter().find_map(|event| {
        let Event::Refused { refusal, .. } = event else {
            return None;
        };
        Some(*refusal)
    })
}
