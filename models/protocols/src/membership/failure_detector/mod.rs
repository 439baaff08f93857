//! The model of [`quorate_protocols::membership::failure_detector`].

use quorate_checker::clocks::TimedCluster;
use quorate_checker::ghost::NoGhost;
use quorate_protocols::membership::failure_detector::{Call, Detector};

mod bugs;
mod history;
mod partially_synchronous;
mod state_view;

use history::History;
use partially_synchronous::PartiallySynchronous;

use crate::common::prelude::*;

const COMPLETENESS: Property = Property {
    name: "strong completeness",
    meaning: "Once the detection time has passed, every live node permanently suspects a crashed \
        node.",
};
const BOUNDED: Property = Property {
    name: "mistakes are bounded",
    meaning: "A node wrongly suspects a live node only a bounded number of times.",
    // Each such mistake lengthens its timeout, until the timeout is long enough.
};
const REVOKED: Property = Property {
    name: "mistakes are revoked",
    meaning: "Once faults end, every live node comes to trust every other live node.",
};

type Model = ClusterModel<TimedCluster<PartiallySynchronous>, History>;

/// The limits of a model. A tick is a millisecond.
#[derive(Clone, Debug)]
struct Limits {
    /// The maximum delay of a message, in ticks. No node knows this bound.
    delay_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self { delay_max: 2 }
    }
}

/// The maximum number of steps that may pass, once faults end, until no live node is suspected. The
/// next heartbeat of each node must arrive within these steps.
const ROUNDS: u32 = 60;

/// Failure detectors, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let summary = "failure detectors: heartbeats, and timeouts that adapt";
    let mut suite = Suite::named("failure_detector", summary)
        .source("src/protocols/src/membership/failure_detector.rs")
        .keywords(&["heartbeat", "eventually perfect"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The first timeout has `ticks`, and grows by a tick at each of up to `steps_max` mistakes.
fn timeout(ticks: u32, steps_max: u32) -> impl Fn(&mut Detector) {
    move |detector| (detector.timeout_ms, detector.steps_max) = (ticks, steps_max)
}

fn delay_max(ticks: u32) -> impl Fn(&mut Limits) {
    move |limits| limits.delay_max = ticks
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let three = || nodes(3).crashes(1);
    // Chandra and Toueg's model among the TLA+ examples (`detector_chan96`) has N = 3, T = 1,
    // d0 = 2, a heartbeat every two ticks, and Δ = Φ = 1. According to the example's page, TLC
    // takes more than two hours; this model takes less than a second. The two are not identical,
    // though. In the example, a process looks at its timeouts in every third tick. Here, each
    // timeout is a timer, and timeouts grow only up to a bound.
    table
        .holds("published", three().set(timeout(2, 1)).limit(delay_max(1)))
        .about("the published numbers");
    table.holds("three", three()).for_playground().deep();
    let two = nodes(2).crashes(1).set(timeout(2, 4));
    table
        .holds("two", two.limit(delay_max(4)))
        .about("heartbeats take much longer than the first timeout");
    table
        .holds("long-timeout", three().set(timeout(4, 1)))
        .about("the first timeout is long enough");
}

/// The model of a row. Its only node simulates the whole cluster, with its clock and its crashes.
fn model(bounds: &Bounds<Detector, (), Limits>) -> Model {
    let Limits { delay_max } = bounds.limits;
    let (members, crashes) = (bounds.all(), bounds.crashes);
    let detector = |me| Detector {
        me,
        members,
        heartbeat_ms: 2,
        timeout_ms: 3,
        step_ms: 1,
        steps_max: 1,
    };
    let history = History::new(&bounds.configured(detector(NodeId(0))), delay_max);
    let may_be_mistaken = history.mistakes_max > 0;
    let member = |me| (me, bounds.variant(detector(me)));
    let cluster = TimedCluster {
        machines: members.iter().map(member).collect(),
        model: PartiallySynchronous {
            delay_max: delay_max.into(),
            crashes,
        },
    };
    let mut model = ClusterModel::new("", vec![cluster], history)
        // The properties count ticks, so they are checked in the search but not in the playground.
        .with_members(NoGhost, |members| {
            members
                .state_view(state_view::draw)
                .random_calls(|draw| Call::Suspects { call_id: draw.id })
        })
        .simulates(&format!(
            "{} members with a common clock, where no message is lost \
             (longest delay in ticks: {delay_max}, permanent crashes: {crashes})",
            bounds.nodes
        ))
        .always(observed(COMPLETENESS), |seen| seen.ghost.require_complete())
        .always(observed(BOUNDED), |seen| seen.ghost.require_bounded())
        .recovers(REVOKED, ROUNDS, |snapshot: &Snapshot<'_, _, History>| {
            snapshot.ghost.is_accurate()
        });
    if may_be_mistaken {
        model = model.sometimes(observed("a node makes every mistake that it may"), |seen| {
            seen.ghost.is_at_bound()
        });
    }
    if crashes > 0 {
        model = model.sometimes(observed("a crash was long enough ago"), |seen| {
            seen.ghost.has_detectable()
        });
    }
    model
}
