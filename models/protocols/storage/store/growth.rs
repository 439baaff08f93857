//! The growth of the election timeout of [`Server::new`], which the other worlds turn off.

use quorate_storage::store::server::Server;
use quorate_storage::store::{Role, Timer};

use super::bounds::Timers;
use super::history::History;
use super::lasting_cuts::ELECTION;
use super::properties::{has_leader, invariants};
use crate::prelude::*;

/// Once faults have ended, a leader is elected, and each member returns to the shortest timeout.
const SHRINK: &str = "timeouts shrink again";

type Model = World<Variant<Server>, History>;
type Seen<'a> = Snapshot<'a, Variant<Server>, History>;

fn world() -> Model {
    let all = NodeSet::first(2);
    let timers = Timers {
        checks_quorum: true,
        ..Timers::TWO_TERMS
    };
    let machines = all.iter().map(|me| {
        let mut server = Server::new(me, all);
        server.0.election_doublings_max = 2;
        timers.restrict(Variant::correct(server))
    });
    let world = World::new("", machines.collect(), History::new(all.len()))
        .picture(super::picture::of_server)
        .refines(super::refinement::<Server>());
    invariants(world, all)
        .bounded_by("an election timeout doubles at most twice")
        // Under one leader, the timeouts shrink back within 11 s.
        .recovers_with(SHRINK, Duration::from_secs(15), has_shrunk, |suffix| {
            suffix.without_history().without_calls()
        })
        .begins_after(
            "n0 is elected, and n1 answers its first heartbeat",
            &ELECTION,
        )
        .never(kind!(fire Timer::Heartbeat))
}

fn has_shrunk(state: &Seen<'_>) -> bool {
    let mut members = state.running();
    has_leader(state) && members.all(|(_, node)| node.volatile.growth.doublings == 0)
}

pub(super) fn worlds() -> Vec<Check> {
    vec![Check::holds(|| {
        world()
            .sometimes("a leader extends a quorum check", |state| {
                state.running().any(|(_, node)| {
                    node.volatile.growth.is_extended
                        && matches!(node.volatile.role, Role::Leader(_))
                })
            })
            .sometimes("a timeout doubles twice", |state| {
                let mut members = state.running();
                members.any(|(_, node)| node.volatile.growth.doublings == 2)
            })
            .named("served-growing-timeouts")
            .describe(
                "as served: two members, whose election timeouts double up to twice; n0 may \
                 step down, and n1 may campaign",
            )
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(SHRINK, || {
        world()
            .with_bug(TimeoutNeverShrinks)
            .named(&name_of(TimeoutNeverShrinks))
            .describe("a member keeps an election timeout that has grown")
    })]
}

/// A seeded bug: the timer that would shorten the election timeout only starts again.
#[derive(Clone, Copy, Debug)]
struct TimeoutNeverShrinks;

impl Modification<Server> for TimeoutNeverShrinks {
    fn modify_input(
        &self,
        _: &Server,
        _: &mut State<Server>,
        input: Input<Server>,
        out: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        if let Input::Timer(Timer::Shrink) = input {
            out.set_timer(Timer::Shrink);
            return None;
        }
        Some(input)
    }
}
