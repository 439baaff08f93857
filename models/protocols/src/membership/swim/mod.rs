//! The model of [`quorate_protocols::membership::swim`].
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from each
//! reachable state, to check liveness.

use quorate_checker::action::Partition;
use quorate_checker::check::{Check, SoundnessCheck, Suite};
use quorate_checker::model::{ClusterModel, DiskModel, TransitionKind, kind};
use quorate_checker::prefix::{N0, N1, N2, crash, deliver, fire, pattern};
use quorate_checker::refinement::REFINES;
use quorate_checker::scope::observed;
use quorate_checker::variant::{Make, Variant};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::membership::swim::{Call, Message, RELAYS_MAX, Swim, Timer};

mod abstraction;
mod bounds;
mod bugs;
mod deployed;
mod history;
mod obsolete;
mod properties;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::SPECIFICATION;
pub use simulation::SimulatedSwim;

use bounds::{Bounds, Crash, Suspicion};
use bugs::Bug;
use history::History;
use obsolete::drop_obsolete;
use properties::{
    ANSWERS, ASKED, BELIEVED_DEAD, COMPLETENESS, CONVERGE, FRESH, INDEPENDENT, NO_REVIVAL, REFUTES,
    RELAY, REVIVED, RUNS_AND_BELIEVED_DEAD, has_relay_from_lost_run, with_false_death,
    with_noticed_restart, with_properties,
};

type Member = Variant<Swim>;
type Model = ClusterModel<Member, History>;

/// The members of a model, and its bounds.
#[derive(Clone, Copy)]
struct Setting {
    members: usize,
    /// The maximum number of probes of the first member, of the second, and of each further one.
    probes: [u64; 3],
    crash: Crash,
    /// The members that may crash. There is at most one crash in total.
    can_crash: NodeSet,
    /// True if the last member is not in the group at first, and joins it through the first member.
    joins: bool,
    neighbours_max: Option<usize>,
    updates_max: u32,
    confirmations_max: u8,
    suspicion: Suspicion,
    /// True if all messages are lost until the fair suffix, so that even many members have few
    /// states.
    is_cut_off: bool,
    /// If set, builds each member's machine with the settings of `quorate serve`. The protocol's
    /// parameters above are then ignored.
    deployed: Option<fn(NodeId) -> Swim>,
    /// The members of which one may fail permanently at the start of a fair suffix. `None` means
    /// any member.
    may_fail: Option<NodeSet>,
    /// The maximum number of timers that fire in a fair suffix.
    timers_max: u32,
}

const THREE: Setting = Setting {
    members: 3,
    probes: [1, 1, 1],
    crash: Crash::Restart,
    can_crash: NodeSet::EMPTY,
    joins: false,
    neighbours_max: None,
    updates_max: 2,
    confirmations_max: 0,
    suspicion: Suspicion::TimesOut,
    is_cut_off: false,
    deployed: None,
    may_fail: None,
    timers_max: 120,
};
const TWO: Setting = Setting {
    members: 2,
    ..THREE
};
/// Three members, two of which probe.
const TWO_PROBE: Setting = Setting {
    probes: [1, 1, 0],
    ..THREE
};
/// Three members, one of which probes.
const ONE_PROBES: Setting = Setting {
    probes: [1, 0, 0],
    ..THREE
};
/// A member may probe its suspect again, and no third member exists to confirm the suspicion.
const UNCONFIRMED: Setting = Setting {
    probes: [2, 1, 0],
    confirmations_max: 2,
    ..TWO
};
/// Each of three members pings only its successor. No update is piggybacked, as if all were lost.
const PARTIAL: Setting = Setting {
    neighbours_max: Some(1),
    updates_max: 0,
    ..ONE_PROBES
};
const PARTIAL_STOP: Setting = Setting {
    crash: Crash::Stop,
    can_crash: NodeSet::first(3),
    ..PARTIAL
};
const TWO_CRASH: Setting = Setting {
    can_crash: NodeSet::first(2),
    ..TWO
};

impl Setting {
    fn all(self) -> NodeSet {
        NodeSet::first(self.members)
    }

    fn joining(self) -> NodeSet {
        let last = NodeId(self.members as u64 - 1);
        [last].into_iter().filter(|_| self.joins).collect()
    }

    fn machines(self, make: Make<'_, Swim>) -> Vec<Member> {
        let old = self.all().difference(self.joining());
        let machine = |(me, probes): (NodeId, u64)| {
            let (members, seeds) = if old.contains(me) {
                (old, NodeSet::EMPTY)
            } else {
                (NodeSet::EMPTY, NodeSet::first(1))
            };
            let small = Swim {
                me,
                members: members.into(),
                seeds,
                neighbours_max: self.neighbours_max,
                helpers: 1,
                relays_max: RELAYS_MAX,
                updates_max: self.updates_max,
                update_pings: 1,
                health_max: 0,
                period_ms: 1_000,
                suspicion_periods: 2,
                confirmations_max: self.confirmations_max,
                announce_periods: 3,
            };
            let bounds = Bounds {
                probes,
                crash: if self.can_crash.contains(me) {
                    self.crash
                } else {
                    Crash::Restart
                },
                suspicion: self.suspicion,
                is_cut_off: self.is_cut_off,
            };
            let swim = self.deployed.map_or(small, |deployed| deployed(me));
            make(swim).bounded(&bounds.describe(), bounds)
        };
        let probes = self
            .probes
            .into_iter()
            .chain(std::iter::repeat(self.probes[2]));
        self.all().iter().zip(probes).map(machine).collect()
    }
}

fn model(name: &str, setting: Setting, make: Make<'_, Swim>) -> Model {
    let machines = setting.machines(make);
    let history = History::new(
        setting.joining(),
        machines[0].machine().confirmations_max > 0,
    );
    let crashes = u32::from(!setting.can_crash.is_empty());
    let model = ClusterModel::new(name, machines, history)
        .state_view(state_view::draw)
        .refines(abstraction::refinement())
        .crashes(setting.can_crash, crashes)
        // `never`: this kind of step is expected never to change the state.
        .never(kind!(fire Timer::Inquire));
    with_properties(model, setting, make)
}

/// A model of the correct machine.
fn correct(name: &str, setting: Setting) -> Model {
    drop_obsolete(model(name, setting, &Variant::correct), setting)
        // Only a member that has lost its disk learns anything from this message.
        .never(kind!(deliver Message::Outdated))
}

/// A model with a seeded bug. It keeps the obsolete messages (those that can no longer affect a
/// correct machine), because they may still affect the buggy one.
fn buggy(bug: Bug, name: &str, setting: Setting) -> Model {
    model(name, setting, &move |correct| Variant::buggy(correct, bug))
}

/// A model that begins after member 0 has asked member 2 to ping member 1, and has then lost its
/// disk in a crash. The member reuses probe numbers afterwards, so old messages can still have an
/// effect, and none is dropped as obsolete.
fn lost_disk(name: &str, make: Make<'_, Swim>) -> Model {
    let setting = Setting {
        crash: Crash::EmptyDisk,
        can_crash: NodeSet::first(1),
        suspicion: Suspicion::Stays,
        ..ONE_PROBES
    };
    // These properties do not apply: the member reuses incarnations too, and no suspicion becomes a
    // death.
    [FRESH.name, BELIEVED_DEAD, REVIVED]
        .into_iter()
        .fold(model(name, setting, make), ClusterModel::except)
        .outside_specification("a member returns with an empty disk")
        .begins_after(
            "n0 asks n2 to ping n1, and then crashes",
            &[
                fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                fire(N0, pattern!(Timer::Direct { .. })),
                crash(N0),
            ],
        )
        .never(TransitionKind::CRASH)
        .never(kind!(fire Timer::Suspicion))
}

fn with_two_symmetric(model: Model) -> Model {
    model.symmetric(NodeSet::first(2))
}

fn with_spread(model: Model) -> Model {
    // `observed`: the property reads only the history variable, the clients and the remaining
    // faults.
    model.sometimes(observed("a suspicion is passed on"), |seen| {
        seen.ghost.suspicion_spread
    })
}

fn with_calls(model: Model) -> Model {
    model
        .client([Call::Members { call_id: 0 }, Call::Leave { call_id: 1 }])
        .random_calls(|draw| {
            let call_id = draw.id;
            if draw.rng.one_in(8) {
                Call::Leave { call_id }
            } else {
                Call::Members { call_id }
            }
        })
        .sometimes(observed("a call is answered"), |seen| seen.ghost.answered)
}

/// SWIM, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: [
            models_of_three(),
            models_of_two(),
            partial_models(),
            deployed::models(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        bugs: [bugs(), partial_bugs(), deployed::bugs()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "swim",
            "SWIM: membership and failure detection, by each member for itself",
        )
    }
    .narrated(include_str!("narrations.md"))
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
fn models_of_three() -> Vec<Check> {
    let third: NodeSet = [NodeId(2)].into_iter().collect();
    vec![
        Check::holds_by_subsumption(|| {
            with_spread(with_two_symmetric(correct("three", TWO_PROBE)))
                .describe("three members, two of which probe once each")
        }),
        Check::holds_by_subsumption(|| {
            let setting = Setting {
                suspicion: Suspicion::Stays,
                ..THREE
            };
            with_spread(correct("all-three", setting))
                .describe(
                    "three members that probe once each, and suspicions that never become deaths",
                )
                .symmetric(THREE.all())
                // `except` removes a property from the model.
                .except(BELIEVED_DEAD)
                .except(REVIVED)
                .except(RUNS_AND_BELIEVED_DEAD)
                .never(kind!(fire Timer::Suspicion))
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let setting = Setting {
                probes: [2, 0, 0],
                ..THREE
            };
            correct("two-probes", setting).describe("three members, one of which probes twice")
        }),
        Check::holds(|| {
            let model = correct("partition", ONE_PROBES)
                .describe("three members, one of which probes once; any one partition")
                .partitions(Partition::all(3), 1);
            with_false_death(model)
        }),
        Check::holds_by_subsumption(move || {
            let setting = Setting {
                crash: Crash::Stop,
                can_crash: third,
                ..TWO_PROBE
            };
            with_spread(with_two_symmetric(correct("crash-stop", setting))).describe(
                "three members, two of which probe once each; the third may crash permanently",
            )
        }),
        Check::holds(|| {
            let setting = Setting {
                can_crash: THREE.all(),
                ..ONE_PROBES
            };

            let model = correct("crash", setting)
                .describe("three members, one of which probes once; any one may crash and restart");
            with_noticed_restart(model)
        }),
        Check::holds_by_subsumption(move || {
            let setting = Setting {
                can_crash: third,
                updates_max: 0,
                ..TWO_PROBE
            };

            let model = with_two_symmetric(correct("restart", setting)).describe(
                "three members without piggybacked updates, two of which probe once each; the \
                 third may crash and restart",
            );
            with_noticed_restart(model)
        }),
        Check::holds_by_subsumption(|| {
            let setting = Setting {
                probes: [1, 0, 1],
                joins: true,
                ..THREE
            };
            correct("join", setting).describe(
                "two members, and a third that joins through the first; these two probe once each",
            )
        }),
        Check::holds(|| {
            let setting = Setting {
                probes: [2, 1, 0],
                confirmations_max: 1,
                ..THREE
            };
            correct("confirmed", setting)
                .describe(
                    "three members; the second may confirm a suspicion that the first has passed \
                     on",
                )
                .begins_after(
                    "n0 suspects n2 and tells n1, which begins a probe of n2",
                    &[
                        fire(N0, pattern!(Timer::Probe { peer: N2, .. })),
                        fire(N0, pattern!(Timer::Direct { .. })),
                        fire(N0, pattern!(Timer::Indirect { .. })),
                        fire(N0, pattern!(Timer::Probe { peer: N1, .. })),
                        deliver(N0, N1, pattern!(Message::Ping { .. })),
                        deliver(N1, N0, pattern!(Message::Ack { .. })),
                        fire(N1, pattern!(Timer::Probe { peer: N2, .. })),
                    ],
                )
                .never(kind!(fire Timer::Probe))
                .sometimes(observed("a suspicion is confirmed"), |seen| {
                    seen.ghost.any(|_, state| state.confirmations > 0)
                })
        }),
        Check::holds(|| {
            lost_disk("lost-disk", &Variant::correct)
                .describe("three members; one that needs a helper returns with an empty disk")
                .sometimes(
                    "a member that has lost its disk is behind a probe that a helper remembers",
                    has_relay_from_lost_run,
                )
        }),
    ]
}

fn models_of_two() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let model = correct("two-crash", TWO_CRASH)
                .describe("two members that probe once in each run; any one may crash and restart")
                .symmetric(TWO.all());
            with_noticed_restart(model)
        }),
        Check::holds(|| {
            let setting = Setting {
                probes: [3, 3, 0],
                ..TWO
            };
            correct("two", setting)
                .describe("two members that probe three times each")
                .symmetric(TWO.all())
        }),
    ]
}

fn partial_models() -> Vec<Check> {
    vec![Check::holds(|| {
        correct("partial-crash-stop", PARTIAL_STOP)
            .describe("three members with one neighbour each; one probes, and any one may stop")
    })]
}

fn partial_bugs() -> Vec<Check> {
    vec![
        Check::violates(COMPLETENESS, || {
            buggy(Bug::NoExchange, "no-exchange", PARTIAL_STOP)
                .describe("a member with a partial view relies on updates alone")
        }),
        Check::violates(COMPLETENESS, || {
            buggy(Bug::ViewNotRepaired, "view-not-repaired", PARTIAL_STOP)
                .describe("a dead neighbour is not replaced")
        }),
        Check::violates(CONVERGE, || {
            let setting = Setting {
                members: 2,
                probes: [1, 1, 0],
                ..PARTIAL
            };
            buggy(
                Bug::ExchangesWithLiveOnly,
                "exchanges-with-live-only",
                setting,
            )
            .describe("a member with a partial view announces itself to no dead member")
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(REFINES, || {
            buggy(Bug::SameIncarnationRefutes, "same-incarnation-refutes", TWO)
                .describe("a suspect is believed alive again in the suspected incarnation")
        }),
        Check::violates(NO_REVIVAL, || {
            buggy(Bug::StaleAliveRevives, "stale-alive-revives", TWO)
                .describe("a dead member is believed alive again in any incarnation")
        }),
        Check::violates(NO_REVIVAL, || {
            buggy(Bug::DeadForgotten, "dead-forgotten", TWO)
                .describe("a dead member is removed from the view, so that any state of it is new")
        }),
        Check::violates(REFINES, || {
            buggy(
                Bug::PeerRaisesIncarnation,
                "peer-raises-incarnation",
                TWO_PROBE,
            )
            .describe(
                "a member that gets an answer from a suspect begins an incarnation in its place",
            )
        }),
        Check::violates(REFUTES, || {
            buggy(Bug::OwnPlusOne, "own-plus-one", TWO_CRASH)
                .describe(
                    "a refutation is one more than the own incarnation, which a lying disk has \
                     lost",
                )
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses what it acknowledged")
                // Correct code, too, reuses an incarnation that the disk has lost.
                .except(FRESH)
        }),
        Check::violates(FRESH, || {
            buggy(
                Bug::IncarnationForgotten,
                "incarnation-forgotten",
                TWO_CRASH,
            )
            .describe("the incarnation is not on the disk")
        }),
        Check::violates(ASKED, || {
            buggy(Bug::NoIndirectProbe, "no-indirect-probe", ONE_PROBES)
                .describe("a member is suspected when its first answer is late")
        }),
        Check::violates(COMPLETENESS, || {
            let setting = Setting {
                crash: Crash::Stop,
                ..TWO_CRASH
            };
            buggy(Bug::NeverConfirmed, "never-confirmed", setting)
                .describe("a suspicion never becomes a death")
        }),
        Check::violates(CONVERGE, || {
            buggy(Bug::DeadNeverContacted, "dead-never-contacted", TWO)
                .describe("a dead member is never contacted again")
        }),
        Check::violates(CONVERGE, || {
            buggy(Bug::NoRefutation, "no-refutation", TWO)
                .describe("a suspected member does not refute")
        }),
        Check::violates(RELAY, || {
            let make = |correct| Variant::buggy(correct, Bug::NumbersRestart);
            lost_disk("numbers-restart", &make).describe(
                "after the loss of a disk probes count from 0, and helpers take them for old ones",
            )
        }),
        Check::violates(INDEPENDENT, || {
            buggy(Bug::ConfirmsItself, "confirms-itself", UNCONFIRMED)
                .describe("a member confirms its own suspicion with each further probe")
        }),
        Check::violates(COMPLETENESS, || {
            let setting = Setting {
                crash: Crash::Stop,
                can_crash: TWO.all(),
                ..UNCONFIRMED
            };
            buggy(Bug::NeedsConfirmations, "needs-confirmations", setting)
                .describe("a suspicion without confirmations never runs out")
        }),
        Check::violates(ANSWERS, || {
            with_calls(buggy(Bug::SuspectsHidden, "suspects-hidden", TWO))
                .describe("the answer to a call leaves out the suspects")
        }),
        Check::violates(FRESH, || {
            model("lying-disk", TWO_CRASH, &Variant::correct)
                .describe("a disk loses what it acknowledged")
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses what it acknowledged")
        }),
    ]
}

/// Tests, in small models, of the conditions under which the reductions that the models use are
/// sound.
fn soundness_checks() -> Vec<SoundnessCheck> {
    let one_of_two = Setting {
        members: 2,
        ..ONE_PROBES
    };
    let obsolete = |name, setting| SoundnessCheck::obsolete(name, move || correct("", setting));
    let crash = |crash| Setting {
        can_crash: [NodeId(1)].into_iter().collect(),
        crash,
        ..one_of_two
    };
    vec![
        obsolete("obsolete, two members", one_of_two),
        obsolete("obsolete, three members", ONE_PROBES),
        obsolete("obsolete, a permanent crash", crash(Crash::Stop)),
        obsolete("obsolete, a restart", crash(Crash::Restart)),
        SoundnessCheck::obsolete("obsolete, partial views", || {
            correct(
                "",
                Setting {
                    members: 2,
                    ..PARTIAL
                },
            )
        }),
        // If a bug makes a member accept old states, messages with such states are not obsolete, so
        // this test must fail.
        SoundnessCheck::obsolete("obsolete, old states accepted", || {
            drop_obsolete(buggy(Bug::SameIncarnationRefutes, "", TWO), TWO)
        })
        .refuted(),
        SoundnessCheck::symmetric("symmetric members", || {
            let setting = Setting {
                updates_max: 0,
                ..ONE_PROBES
            };
            correct("", setting).symmetric([NodeId(1), NodeId(2)].into_iter().collect())
        }),
    ]
}
