//! Seeded bugs of membership.
//!
//! One of the *workers* runs the service: it gets a lease from an *authority*, and writes to a
//! *resource*. The *line* is the order in which workers are preferred for running the service.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_protocols::membership::lease::{self, Epoch};
use quorate_protocols::membership::singleton::{self, Role};
use quorate_protocols::membership::{Membership, Message, Timer};

use crate::membership::singleton::hold_without_lease;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The service gets no views from SWIM.
    ViewsNotForwarded,
    /// The service learns from SWIM that members have died, but not that they are alive again.
    OnlyFailuresForwarded,
    /// A node that runs the service uses the first fencing token without asking for a lease.
    NoLease,
    /// The resource accepts any token.
    NoFence,
    /// A node that holds the lease does not renew it.
    NeverRenews,
    /// No worker pings the authority, and the authority never notices a silent worker. So a worker
    /// that is cut off from the authority never leaves the service to another.
    NeverGivesWay,
    /// A worker counts the authority's answer to a ping as an answer from the resource, too.
    IgnoresResource,
    /// The line of workers always begins at the lowest id.
    LowestTakesBack,
}

impl Mutation<Membership> for Bug {
    fn modify_input(
        &self,
        correct: &Membership,
        state: &mut State<Membership>,
        input: Input<Membership>,
        out: &mut Outbox<Membership>,
    ) -> Option<Input<Membership>> {
        match (self, input) {
            (Self::NoLease, Input::Timer(timer)) => {
                correct.on_timer(state, timer, out);
                let service = &mut state.volatile.singleton;
                if service.role == Role::Runs {
                    hold_without_lease(&mut service.lease);
                }
                None
            }
            (Self::NoFence, input) => {
                if let Input::Message { message, .. } = &input
                    && let Message::Singleton(singleton::Message::Lease(message)) = message
                    && matches!(message, lease::Message::Write { .. })
                {
                    state.durable.lease.resource.epoch = Epoch(0);
                }
                Some(input)
            }
            (
                Self::NeverRenews,
                Input::Timer(timer @ Timer::Singleton(singleton::Timer::KeepLease)),
            ) if state.volatile.singleton.lease.holding.is_some() => {
                out.set_timer(timer);
                None
            }
            (
                Self::NeverGivesWay,
                Input::Timer(Timer::Singleton(
                    singleton::Timer::Ping
                    | singleton::Timer::Silence(_)
                    | singleton::Timer::Vacancy,
                )),
            ) => None,
            (Self::IgnoresResource, input) => {
                let links = &mut state.volatile.singleton.links;
                links.answered_by_resource = links.answered_by_authority;
                Some(input)
            }
            (Self::LowestTakesBack, input) => {
                state.volatile.singleton.links.front = NodeId(0);
                Some(input)
            }
            (_, input) => Some(input),
        }
    }

    /// Undoes a view change that this bug withholds from the service.
    fn modify_output(
        &self,
        _: &Membership,
        before: &State<Membership>,
        state: &mut State<Membership>,
        mut outputs: Vec<Output<Membership>>,
    ) -> Vec<Output<Membership>> {
        let before = &before.volatile.singleton;
        let after = &mut state.volatile.singleton;
        let seen = |service: &singleton::Volatile| {
            service
                .view
                .as_ref()
                .map_or(0, |(_, reports)| reports.len())
        };
        let is_withheld = match self {
            Self::ViewsNotForwarded => before.view != after.view,
            Self::OnlyFailuresForwarded => seen(before) < seen(after),
            Self::NoLease
            | Self::NoFence
            | Self::NeverRenews
            | Self::NeverGivesWay
            | Self::IgnoresResource
            | Self::LowestTakesBack => false,
        };
        if is_withheld {
            *after = before.clone();
            outputs.retain(|output| {
                !matches!(
                    output,
                    Output::SetTimer(Timer::Singleton(_))
                        | Output::CancelTimer(Timer::Singleton(_))
                )
            });
        }
        outputs
    }
}
