//! Clients' access to the membership protocol. One worker at a time runs a singleton service, and
//! only that worker accepts writes.
//!
//! The last member is the resource that the service writes to, the second to last is the lease
//! authority, and the other members are workers. Only workers with ids up to 63 may run the
//! service. A write is one line, `key=value`. The resource keeps the latest write and shows it in
//! its status.

use super::gossip::MemberIds;
use crate::served::calls::unsupported;
use crate::served::health::has_majority;
use crate::served::{
    Answer, Calls, Command, FromSettings, Health, Leadership, Line, MachineStatus, Members, Served,
    Stored,
};
use crate::settings::Cluster;
use crate::settings::profile::{Profile, Suggestion};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_protocols::membership::lease::{self, Outcome, VALUE_BYTES_MAX};
use quorate_protocols::membership::singleton::{self, Role};
use quorate_protocols::membership::swim::{RELAYS_MAX, Status};
use quorate_protocols::membership::{Call, Event, Membership};
use quorate_protocols::timeouts::Timeout;
use quorate_runtime::net::MEMBERS_MAX;

/// The protocol needs at least a worker, the lease authority, and the resource that the lease
/// protects.
pub(super) const PROFILE: Profile = Profile {
    suggestions: &[Suggestion::Redis(0, "set colour green")],
    ..Profile::new("membership", 3..=1_000)
};

impl FromSettings for Membership {
    const VERSION: &'static str = "membership/3";
    type ClusterParameters = MemberIds;

    fn cluster_parameters(cluster: &Cluster) -> MemberIds {
        MemberIds::of(cluster)
    }

    fn machine(cluster: &Cluster, me: NodeId) -> Self {
        Self::new(me, &cluster.group())
    }
}

impl Served for Membership {
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        self.timeouts_by_name()
    }

    fn timeouts_conflict(&self) -> Option<&'static str> {
        self.conflict()
    }

    fn as_members(&self) -> Option<&dyn Members<Self>> {
        Some(self)
    }
}

impl Calls for Membership {
    type Session = ();

    fn name(&self) -> &'static str {
        PROFILE.name
    }

    fn session(_: u64) {}

    fn call(
        &self,
        call_id: CallId,
        (): &mut (),
        state: &State<Self>,
        command: Command,
    ) -> Result<Call, Answer> {
        match command {
            Command::Set { .. } if state.volatile.singleton.role == Role::Aside => {
                Err(Answer::NotLeader(runner(self.swim.me, state)))
            }
            Command::Set { key, value } => {
                let value = format!("{key}={value}");
                Ok(Call::Write { call_id, value })
            }
            Command::Get { .. }
            | Command::Delete { .. }
            | Command::CompareAndSwap { .. }
            | Command::Add { .. }
            | Command::Exchange { .. } => Err(unsupported(
                PROFILE.name,
                &command,
                "SET writes at the member that runs the service, and INFO at the last member shows \
                 the latest write",
            )),
            Command::Members(_)
            | Command::TransferLeadership(_)
            | Command::Append { .. }
            | Command::Page { .. }
            | Command::Call(_)
            | Command::Encoded(_)
            | Command::Batch(_) => Err(unsupported(PROFILE.name, &command, "use raft")),
        }
    }

    fn answer(&self, event: Event, (): &mut (), _: &State<Self>) -> Answer {
        let Event::Singleton(singleton::Event::Lease(lease::Event::Done { outcome, .. })) = event
        else {
            return Answer::Unknown;
        };
        match outcome {
            Outcome::Written => Answer::Done,
            // This worker is the chosen one, and waits for the lease.
            Outcome::NotHolding => Answer::NotLeader(None),
            Outcome::Busy => Answer::Busy,
            Outcome::TooLong => Answer::Refused(format!(
                "key and value have at most {} bytes together",
                VALUE_BYTES_MAX - 1
            )),
            Outcome::NoHolder => {
                Answer::Refused("this node cannot run the service: use a worker".into())
            }
            // The outcome is unknown, because the resource may have accepted an earlier
            // transmission of the write.
            Outcome::Fenced
            | Outcome::Unknown
            | Outcome::Acquired(_)
            | Outcome::Renewed
            | Outcome::GaveUp => Answer::Unknown,
        }
    }
}

impl Health for Membership {
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let lease = &self.singleton.lease;
        if MEMBERS_MAX <= lease.resource.0 {
            // In a large cluster, only SWIM's failure detector knows which members are reachable.
            return !self.is_worker(lease.me)
                || has_majority(lease.holders, self.seen(&state.volatile.swim));
        }
        reachable.contains(lease.authority)
            && reachable.contains(lease.resource)
            && has_majority(lease.holders, reachable)
    }

    /// The holder of the lease counts as the leader. Only the authority and the holder itself know
    /// who that is.
    fn leadership(&self, state: &State<Self>) -> Option<Leadership> {
        let lease = &self.singleton.lease;
        if lease.me == lease.authority {
            let authority = &state.durable.lease.authority;
            return Some(Leadership {
                role: "authority",
                leader: authority.grant.as_ref().map(|grant| grant.to),
                term: authority.epoch.0,
                term_name: "epoch",
            });
        }
        let holding = state.volatile.singleton.lease.holding.as_ref();
        self.is_worker(lease.me).then(|| Leadership {
            role: "worker",
            leader: holding.map(|_| lease.me),
            term: holding.map_or(0, |holding| holding.epoch.0),
            term_name: "epoch",
        })
    }

    fn status(state: &State<Self>) -> MachineStatus {
        let swim = &state.volatile.swim;
        let service = &state.volatile.singleton;
        let lease = &state.durable.lease;
        if swim.view.is_empty() {
            let grant = lease.authority.grant.as_ref();
            let granted = grant.map_or_else(|| "nobody".to_string(), |grant| grant.to.to_string());
            let token = lease.authority.epoch.max(lease.resource.epoch);
            return MachineStatus {
                written: Some(lease.resource.value.clone()),
                ..MachineStatus::new([
                    Line::number("token", token.0),
                    Line::text("granted", granted),
                    Line::text("passed_over", service.links.passed_over),
                ])
            };
        }
        let role = match service.role {
            Role::Aside => "aside",
            Role::Second => "second",
            Role::Runs => "runs",
        };
        let token = match &service.lease.holding {
            Some(holding) => Line::number("token", holding.epoch.0),
            None => Line::text("token", "none"),
        };
        let view: Vec<String> = swim
            .view
            .iter()
            .map(|(node, member_state)| {
                let status = match member_state.status {
                    Status::Alive => "alive",
                    Status::Suspect => "suspect",
                    Status::Dead => "dead",
                    Status::Left => "left",
                };
                format!("{node} {status} {}", member_state.incarnation)
            })
            .collect();
        let suspected = swim
            .view
            .iter()
            .filter(|(_, member)| matches!(member.status, Status::Suspect | Status::Dead))
            .map(|(node, _)| *node)
            .collect();
        MachineStatus {
            suspected,
            ..MachineStatus::new([
                Line::text("role", role),
                token,
                Line::text("view", view.join("; ")),
            ])
        }
    }

    fn stored(&self, state: &State<Self>) -> Vec<Stored> {
        let swim = &state.volatile.swim;
        let authority = &state.durable.lease.authority;
        let holding = state.volatile.singleton.lease.holding.as_ref();
        let is_writing = holding.is_some_and(|holding| holding.writing.is_some());
        let workers = self.swim.members.ids().len();
        let candidates = self.candidates().len();
        std::vec![
            Stored::at_most("member_states", swim.view.len(), workers),
            // If there are only two workers, each keeps its update about the other, because there
            // is no third worker to send it to.
            Stored::at_most(
                "member_updates",
                swim.updates.len(),
                usize::from(workers == 2)
            ),
            Stored::freed("suspicions", swim.suspicions.len()),
            Stored::at_most("relays", swim.relays.len(), RELAYS_MAX),
            Stored::at_most("grants", usize::from(authority.grant.is_some()), 1),
            Stored::at_most("lease_requests", authority.latest.len(), candidates),
            Stored::freed("pending_writes", usize::from(is_writing)),
        ]
    }
}

impl Members<Self> for Membership {
    /// Lists the workers that are dead or have left. Suspects are not listed, because most
    /// suspicions are refuted.
    fn describe(&self, state: &State<Self>) -> Option<String> {
        let view = state.volatile.swim.view.iter();
        let gone = view.filter_map(|(node, member)| match member.status {
            Status::Alive | Status::Suspect => None,
            Status::Dead => Some(format!("{node} is dead")),
            Status::Left => Some(format!("{node} has left")),
        });
        let gone: Vec<String> = gone.collect();
        Some(if gone.is_empty() {
            "no worker is dead or has left".into()
        } else {
            gone.join("; ")
        })
    }

    /// Only a worker may lose its disk. Workers keep no data, and the resource uses the authority's
    /// fencing tokens to reject their stale writes.
    fn tolerates_empty_disk(&self, node: NodeId) -> bool {
        self.is_worker(node)
    }

    fn boots<'a>(&self, durable: &'a mut <Self as Machine>::Durable) -> Option<&'a mut u64> {
        (self.singleton.lease.part() == lease::Part::Holder)
            .then_some(&mut durable.lease.incarnation)
    }
}

/// Returns the worker that runs the service, as far as this node knows: the first live worker in
/// the line, leaving out those whose links are down (`passed_over`). Returns `None` if that is
/// `me`, because a client that is referred to the member it has asked would never try another.
fn runner(me: NodeId, state: &State<Membership>) -> Option<NodeId> {
    let view = state.volatile.swim.view.iter();
    let live = view.filter(|(_, member_state)| member_state.is_live());
    let candidates = live
        .map(|(node, _)| *node)
        .take_while(|node| !NodeSet::from(*node).is_empty());
    let chosen = state.volatile.singleton.links.chosen(candidates.collect());
    chosen.filter(|node| *node != me)
}
