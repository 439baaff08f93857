//! The model of [`quorate_protocols::membership::failure_detector`].

use quorate_checker::clocks::TimedCluster;
use quorate_checker::ghost::NoGhost;
use quorate_protocols::membership::failure_detector::{Call, Detector};

mod bugs;
mod history;
mod partially_synchronous;
mod state_view;

use bugs::Bug;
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

/// The parameters of a model. Times are in ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Setting {
    nodes: usize,
    crashes: u32,
    heartbeat: u32,
    timeout: u32,
    step: u32,
    steps_max: u32,
    /// The maximum delay of a message, in ticks. No node knows this bound.
    delay_max: u32,
}

const THREE: Setting = Setting {
    nodes: 3,
    crashes: 1,
    heartbeat: 2,
    timeout: 3,
    step: 1,
    steps_max: 1,
    delay_max: 2,
};
/// Heartbeats take much longer than the first timeout.
const TWO: Setting = Setting {
    nodes: 2,
    timeout: 2,
    steps_max: 4,
    delay_max: 4,
    ..THREE
};
/// The first timeout is long enough.
const LONG_TIMEOUT: Setting = Setting {
    timeout: 4,
    ..THREE
};
const LONG_TIMEOUT_TWO: Setting = Setting {
    nodes: 2,
    ..LONG_TIMEOUT
};

/// The parameters of Chandra and Toueg's model as it appears among the TLA+ examples
/// (`detector_chan96`): N = 3, T = 1, d0 = 2, a heartbeat every two ticks, Δ = Φ = 1.
///
/// According to the example's page, TLC takes more than two hours; this model takes less than a
/// second. The two models are not identical, though. In the example, a process looks at its
/// timeouts in every third tick. Here, each timeout is a timer, and timeouts grow only up to a
/// bound.
const PUBLISHED: Setting = Setting {
    timeout: 2,
    delay_max: 1,
    ..THREE
};

impl Setting {
    fn members(self) -> NodeSet {
        NodeSet::first(self.nodes)
    }

    /// The number of wrong suspicions after which the timeout exceeds the longest gap between two
    /// heartbeats. The gap is longest if one heartbeat arrives a tick after it was sent, and the
    /// next one as late as possible.
    fn mistakes_max(self) -> u32 {
        let interval = self.heartbeat + self.delay_max - 1;
        (interval + 1)
            .saturating_sub(self.timeout)
            .div_ceil(self.step)
    }

    /// The maximum number of ticks from a crash until it is detected: the longest delay of the last
    /// heartbeat, plus the longest timeout.
    fn detection_ticks(self) -> u64 {
        u64::from(self.delay_max + self.timeout + self.step * self.steps_max)
    }
}

/// The maximum number of steps that may pass, once faults end, until no live node is suspected. The
/// next heartbeat of each node must arrive within these steps.
const ROUNDS: u32 = 60;

fn model(name: &str, setting: Setting, make: Make<'_, Detector>) -> Model {
    let members = setting.members();
    let machine = |me| {
        make(Detector {
            me,
            members,
            heartbeat_ms: setting.heartbeat,
            timeout_ms: setting.timeout,
            step_ms: setting.step,
            steps_max: setting.steps_max,
        })
    };
    let cluster = TimedCluster {
        machines: members.iter().map(|me| (me, machine(me))).collect(),
        model: PartiallySynchronous {
            delay_max: u64::from(setting.delay_max),
            crashes: setting.crashes,
        },
    };
    let mut model = ClusterModel::new(name, vec![cluster], History::new(setting))
        // The properties count ticks, so they are checked in the search but not in the playground.
        .with_members(NoGhost, |members| {
            members
                .state_view(state_view::draw)
                .random_calls(|draw| Call::Suspects { call_id: draw.id })
        })
        .simulates(&format!(
            "{} members with a common clock, where no message is lost \
             (longest delay in ticks: {}, permanent crashes: {})",
            setting.nodes, setting.delay_max, setting.crashes
        ))
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(COMPLETENESS), |seen| seen.ghost.is_complete())
        .always(observed(BOUNDED), |seen| seen.ghost.is_bounded())
        .recovers(REVOKED, ROUNDS, |snapshot: &Snapshot<'_, _, History>| {
            snapshot.ghost.is_accurate()
        });
    if setting.mistakes_max() > 0 {
        model = model.sometimes(observed("a node makes every mistake that it may"), |seen| {
            seen.ghost.is_at_bound()
        });
    }
    if setting.crashes > 0 {
        model = model.sometimes(observed("a crash was long enough ago"), |seen| {
            seen.ghost.has_detectable()
        });
    }
    model
}

fn correct(name: &str, setting: Setting) -> Model {
    model(name, setting, &Variant::correct)
}

fn buggy(bug: Bug, setting: Setting) -> Model {
    model(&name_of(bug), setting, &with(bug))
}

/// Failure detectors, their models and their seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: bugs(),
        ..Suite::named(
            "failure_detector",
            "failure detectors: heartbeats, and timeouts that adapt",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct("three", THREE).describe(
                "three nodes, one of which may crash: a heartbeat in two ticks, messages that take \
                 one or two, and a first timeout of three",
            )
        })
        .deep(),
        Check::holds(|| {
            correct("published", PUBLISHED).describe(
                "the published numbers: three nodes, one of which may crash, a heartbeat in two \
                 ticks that takes one, and a first timeout of two",
            )
        }),
        Check::holds(|| {
            correct("two", TWO).describe(
                "two nodes, one of which may crash, and messages that take up to four ticks",
            )
        }),
        Check::holds(|| {
            correct("long-timeout", LONG_TIMEOUT).describe(
                "three nodes, one of which may crash, and a first timeout that is long enough",
            )
        }),
    ]
}

fn bugs() -> Vec<Check> {
    let without_crash = |setting| Setting {
        crashes: 0,
        ..setting
    };
    vec![
        Check::violates(COMPLETENESS, || {
            buggy(Bug::SendCountsAsReceipt, LONG_TIMEOUT_TWO).describe(
                "a node that sends heartbeats counts as having received one from every other node",
            )
        }),
        Check::violates(BOUNDED, move || {
            let setting = Setting {
                nodes: 2,
                steps_max: 0,
                ..without_crash(THREE)
            };
            correct("fixed-timeout", setting)
                .compared_with(correct(
                    "",
                    Setting {
                        steps_max: THREE.steps_max,
                        ..setting
                    },
                ))
                .describe("the timeout never grows")
        }),
        Check::violates(BOUNDED, move || {
            buggy(Bug::SuspectsAtBoot, without_crash(LONG_TIMEOUT_TWO))
                .describe("a node without any heartbeat yet is suspected at boot")
        }),
        Check::violates(REVOKED, move || {
            buggy(Bug::SuspicionIsFinal, without_crash(TWO))
                .describe("heartbeats of a suspected node are ignored")
        }),
        Check::violates(REVOKED, move || {
            // The timeout is shorter than the interval between two heartbeats.
            let setting = Setting {
                timeout: 1,
                steps_max: 2,
                delay_max: 1,
                ..without_crash(TWO)
            };
            buggy(Bug::NoHeartbeatsToSuspects, setting).describe(
                "a suspected node gets no heartbeats, so that two that suspect each other do so \
                 forever",
            )
        }),
    ]
}
