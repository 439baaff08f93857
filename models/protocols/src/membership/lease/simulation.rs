//! Leases in a [simulation](quorate_simulation), in which all clocks run at the right rate.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::membership::lease::{
    Call, Durable, Epoch, Event, Holder, Lease, Message, Outcome, VALUE_BYTES_MAX,
};
use quorate_simulation::{
    Attempt, Bug, Guarantees, Observer, Requests, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::abstraction::without_timers;
use crate::common::prelude::*;

/// Leases, as a system under test. The last two nodes are the authority and the resource.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedLease;

/// A client request at a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    Acquire,
    Renew,
    Write,
}

fn holders(cluster: &Simulation<Lease>) -> NodeSet {
    let any = cluster.members.values().next();
    any.map_or(NodeSet::EMPTY, |member| {
        member.machine.holders.intersection(cluster.live())
    })
}

impl SystemUnderTest for SimulatedLease {
    type Machine = Lease;
    type Workload = Requests<Request>;
    type Observer = Holders;

    const NAME: &'static str = "lease";
    const RARE_EVENTS: &'static [&'static str] = &["event Accepted", "event Extended"];
    const OLD_ANSWER_PERCENT: u64 = 50;

    fn workload(&self, _: &mut Rng, _: &Lease) -> Requests<Request> {
        Requests {
            any: |rng| rng.any_of(&[Request::Acquire, Request::Renew, Request::Write]),
            probe: Request::Acquire,
        }
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Lease> {
        let count = members.unwrap_or_else(|| rng.any_of(&[4, 4, 5])).max(3);
        let lease = Lease {
            me: NodeId(0),
            authority: NodeId(count as u64 - 2),
            resource: NodeId(count as u64 - 1),
            holders: NodeSet::first(count - 2),
            term_ms: rng.any_of(&[60, 200]),
            drift_ms: 5,
            attempts: rng.any_of(&[1, 2]),
        };
        let member = |me| Lease {
            me,
            ..lease.clone()
        };
        NodeSet::first(count).iter().map(member).collect()
    }

    fn guarantees(&self, lease: &Lease) -> Guarantees {
        let term = ms(lease.term_ms.into());
        // An attempt lasts for a term, and its pause for two. The client requests from the time of
        // the faults use up their attempts, their last lease ends, and then a new client request
        // has its own attempts.
        Guarantees::new(2 * 3 * lease.attempts * term + 2 * term, term / 4)
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Lease>>> {
        Some(Arc::new(without_timers()))
    }

    fn accepts(&self, lease: &Lease, _: &Request) -> bool {
        lease.holders.contains(lease.me)
    }

    fn call(
        &self,
        Attempt {
            call_id, operation, ..
        }: Attempt<'_, Self>,
    ) -> Call {
        match operation {
            Request::Acquire => Call::Acquire { call_id },
            Request::Renew => Call::Renew { call_id },
            Request::Write => Call::Write {
                call_id,
                value: Holders::value(call_id),
            },
        }
    }

    fn reply(_: <Lease as Calls>::Reply, _: &Event) -> Option<()> {
        Some(())
    }

    /// Only one holder can be served at a time.
    fn serving(&self, cluster: &Simulation<Lease>) -> NodeSet {
        holders(cluster).iter().take(1).collect()
    }

    fn tolerance(&self, cluster: &Simulation<Lease>) -> Tolerance {
        match holders(cluster) {
            holders if holders.len() >= 2 => Tolerance::Crash(holders),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Lease>) -> Option<String> {
        cluster.members.iter().find_map(|(node, member)| {
            let State { durable, volatile } = &member.state;
            let is_idle = volatile.acquiring.is_none()
                && volatile.holding.is_none()
                && durable.authority.grant.is_none();
            (!is_idle).then(|| format!("{node} has {:?}", member.state))
        })
    }

    fn bugs(&self) -> Vec<Bug<Lease>> {
        let suite = super::protocol();
        let earlier = quorate_checker::check::Bug::<Lease>::new(
            "accepts-earlier-lease",
            "the answer to a write under an earlier lease completes a write",
        )
        .changes("holder::on_written")
        .on_message(|node, _, message| {
            if let Message::Written { epoch, .. } = message
                && let Some(holding) = &node.state.volatile.holding
            {
                *epoch = holding.epoch;
            }
        });
        vec![
            Bug::new(
                "token-forgotten",
                "a restart of the authority forgets the last token",
                suite.seeded::<Lease>("token-forgotten"),
            ),
            Bug::new(
                "no-fence",
                "the resource accepts a write with any token",
                suite.seeded::<Lease>("no-fence"),
            ),
            Bug::new(earlier.name(), earlier.about(), earlier),
        ]
    }
}

/// The guarantees of leases to their holders and to the resource.
#[derive(Debug, Default)]
pub struct Holders {
    last_token: Epoch,
    /// The client requests whose values the resource has had.
    accepted: BTreeSet<CallId>,
}

impl Holders {
    /// The value that the client request with this id writes. It is as long as a value may be.
    pub fn value(call_id: CallId) -> String {
        format!("{call_id:0VALUE_BYTES_MAX$}")
    }

    /// Checks an event of a node with this `disk`. `all` has the memory of each live node.
    pub fn check<'a>(
        &mut self,
        all: impl Iterator<Item = &'a Holder>,
        disk: &Durable,
        event: &Event,
    ) {
        let holdings: Vec<_> = all
            .filter_map(|volatile| volatile.holding.as_ref())
            .collect();
        assert!(
            holdings.len() <= 1,
            "one node holds the lease at a time: {holdings:?}"
        );
        if let Event::Accepted { .. } = event {
            let call_id = disk
                .resource
                .value
                .parse()
                .expect("a value is the id of its call");
            let last = self.accepted.last();
            assert!(
                last < Some(&call_id),
                "writes keep their order: {call_id} follows {last:?}"
            );
            self.accepted.insert(call_id);
        } else if let Event::Done { call_id, outcome } = event {
            assert!(
                *outcome != Outcome::Fenced,
                "a holder with a right clock is never fenced: call {call_id} is"
            );
            assert!(
                *outcome != Outcome::Written || self.accepted.contains(call_id),
                "an acknowledged write was accepted: call {call_id} was not"
            );
            if let Outcome::Acquired(token) = *outcome {
                let last = std::mem::replace(&mut self.last_token, token);
                assert!(last < token, "tokens grow: {token:?} follows {last:?}");
            }
        }
    }
}

impl Observer<Lease> for Holders {
    fn on_event(&mut self, cluster: &Simulation<Lease>, node: NodeId, event: &Event) {
        let all = cluster
            .members
            .values()
            .map(|member| &member.state.volatile);
        self.check(all, &cluster.members[&node].state.durable, event);
    }
}
