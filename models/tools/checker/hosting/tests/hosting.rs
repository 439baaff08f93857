//! Replay, the audit of digests, draws and timers.

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_checker::check::Sampling;
use quorate_checker::error::Rule;
use quorate_checker::prefix::crash;
use quorate_checker::world::NO_PANIC;

use quorate_hosting::prelude::*;

const SECOND: Duration = Duration::from_secs(1);

/// An instance that is not `Clone`, `Eq` or `Hash`. Its view shows only one of its two numbers.
#[derive(Default)]
struct Instance {
    shown: usize,
    hidden: usize,
}

type Handler = fn(&mut Instance, Input<Scripted>, &mut Io<Scripted>) -> Fallible;
type Digest = fn(&Instance) -> Option<String>;

const COMPLETE: Digest = |instance| Some(instance.hidden.to_string());
const INCOMPLETE: Digest = |_| Some(String::new());
const ABSENT: Digest = |_| None;

struct Scripted {
    handler: Handler,
    digest: Digest,
}

/// A message whose `Debug` hides its content.
#[derive(Clone, PartialEq)]
struct Packet(usize);

impl fmt::Debug for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Packet")
    }
}

impl Library for Scripted {
    type Instance = Instance;
    type Call = usize;
    type Message = Packet;
    type Timer = u8;
    type Durable = ();
    type View = usize;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Instance> {
        Ok(Instance::default())
    }

    fn step(&self, instance: &mut Instance, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        (self.handler)(instance, input, io)
    }

    fn view(&self, instance: &Instance) -> usize {
        instance.shown
    }

    fn digest(&self, instance: &Instance) -> Option<String> {
        (self.digest)(instance)
    }
}

fn one_node(digest: Digest, handler: Handler) -> Cluster<Scripted> {
    Cluster::new(1, Scripted { handler, digest })
}

/// Requires that the node shows each of these numbers in some state, and never another.
fn shows_exactly(cluster: Cluster<Scripted>, numbers: &'static [usize]) -> LibraryWorld<Scripted> {
    let mut world = cluster
        .world("test")
        .always("no other number", move |state| {
            views(state).all(|(_, shown)| numbers.contains(shown))
        });
    for number in numbers {
        let name: &str = format!("shows {number}").leak();
        world = world.sometimes(name, move |state| views(state).any(|(_, it)| it == number));
    }
    world
}

fn broken_rule(world: LibraryWorld<Scripted>) -> (Rule, String) {
    match world.report() {
        Err(CheckError::Broken { rule, evidence }) => (rule, evidence),
        other => panic!("expected a broken rule, got {other:?}"),
    }
}

/// The hidden number shows only at the third call.
fn counter(digest: Digest) -> LibraryWorld<Scripted> {
    let cluster = one_node(digest, |instance, _, _| {
        instance.hidden += 1;
        instance.shown = instance.hidden / 3;
        Ok(())
    });
    shows_exactly(cluster.client([0, 1, 2]), &[0, 1])
}

#[test]
fn the_verdict_names_the_digest_only_if_there_is_one() {
    for (digest, is_named) in [(COMPLETE, true), (ABSENT, false)] {
        let report = counter(digest).report().unwrap();
        assert_eq!(report.mismatch, None);
        assert_eq!(
            report.premises.iter().any(|it| it.contains("digest")),
            is_named
        );
    }
}

#[test]
fn a_digest_that_omits_a_counter_is_refuted() {
    let (rule, evidence) = broken_rule(counter(INCOMPLETE));
    assert_eq!(rule, Rule::CompleteDigest);
    assert_eq!(evidence.matches("Start(None)").count(), 2, "{evidence}");
}

#[test]
fn a_digest_is_refuted_by_a_list_that_arrives_after_the_step_was_taken() {
    let cluster = one_node(INCOMPLETE, |instance, input, _| {
        match input {
            Input::Call(0) => instance.shown = instance.hidden,
            Input::Call(_) | Input::Message(..) | Input::Timer(_) => instance.hidden = 1,
        }
        Ok(())
    });
    let (rule, _) = broken_rule(cluster.client([0, 1, 0]).world("test"));
    assert_eq!(rule, Rule::CompleteDigest);
}

#[test]
fn a_nondeterministic_instance_is_not_blamed_on_the_digest() {
    static CLOCK: AtomicUsize = AtomicUsize::new(0);
    for digest in [COMPLETE, ABSENT] {
        let cluster = one_node(digest, |instance, _, _| {
            instance.shown = CLOCK.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
        let (rule, evidence) = broken_rule(cluster.client([7]).world("test"));
        assert_eq!(rule, Rule::Deterministic);
        assert!(evidence.contains("Call(7)"), "{evidence}");
    }
}

#[test]
fn a_panic_or_an_error_is_a_counterexample_with_its_message() {
    let panics: Handler = |_, _, _| panic!("overheated");
    let fails: Handler = |_, _, _| Err("overheated".into());
    for handler in [panics, fails] {
        let report = one_node(COMPLETE, handler)
            .client([0])
            .world("test")
            .report()
            .unwrap();
        assert_eq!(report.refuted, Some(NO_PANIC.name));
        assert!(report.trace.unwrap().contains("overheated"));
    }
}

#[test]
fn different_messages_that_print_alike_are_refused() {
    let cluster = one_node(COMPLETE, |_, input, io| {
        if let Input::Call(number) = input {
            io.send(io.id(), Packet(number));
        }
        Ok(())
    });
    let world = cluster.client([0, 1]).world("test");
    let searched = world.report();
    let sampled = Check::holds(move || world.clone()).simulate("test", &Sampling::of(0..5));
    for error in [searched, sampled].map(|it| it.unwrap_err().to_string()) {
        assert!(error.contains("both print as Packet"), "{error}");
    }
}

#[test]
fn every_outcome_of_dependent_draws_is_tried() {
    let cluster = one_node(ABSENT, |instance, _, _| {
        let first = 1 + choose(3);
        instance.shown = 10 * first + choose(first);
        Ok(())
    });
    let world = shows_exactly(cluster.client([0]), &[0, 10, 20, 21, 30, 31, 32]);
    world.assert_holds();
}

#[test]
fn no_message_is_lost_while_a_node_draws() {
    let cluster = one_node(COMPLETE, |instance, input, io| {
        if let Input::Call(_) = input {
            io.send(io.id(), Packet(0));
        } else {
            instance.hidden = choose(2);
            instance.shown += 1;
        }
        Ok(())
    });
    let world = shows_exactly(cluster.client([0, 0]), &[0, 1, 2])
        .network(Network::Ordered { resets: 0 })
        .eventually("both arrive", |state| views(state).all(|(_, it)| *it == 2));
    world.assert_holds();
}

#[test]
fn a_quiet_suffix_lifts_the_budget_and_varies_its_draws() {
    let cluster = one_node(COMPLETE, |instance, _, io| {
        instance.shown |= 1 << choose(3);
        io.set_timer(0, SECOND);
        Ok(())
    });
    let world = shows_exactly(
        cluster.client([0]).timer_budget(pattern!(0), 1),
        &[0, 1, 2, 3, 4, 5, 6],
    )
    .only_within_bounds("no other number")
    .recovers("all are drawn", 50, |state| {
        views(state).all(|(_, it)| *it == 7)
    });
    world.assert_holds();
}

#[test]
fn a_timer_that_is_set_again_fires_once_after_its_last_delay() {
    for (seconds, refuted) in [(4, Some("fires")), (6, None)] {
        let cluster = one_node(COMPLETE, |instance, input, io| {
            if let Input::Call(_) = input {
                io.set_timer(0, SECOND);
                io.set_timer(0, SECOND * 5);
            } else {
                instance.shown += 1;
            }
            Ok(())
        });
        let world = shows_exactly(cluster.client([0]), &[0, 1]).recovers(
            "fires",
            SECOND * seconds,
            |state| views(state).all(|(_, it)| *it == 1),
        );
        assert_eq!(world.report().unwrap().refuted, refuted);
    }
}

fn assert_refused(world: LibraryWorld<Scripted>, reason: &str) {
    let error = world.report().unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_digest_that_omits_a_count_of_thirty_ticks_is_refuted() {
    let cluster = one_node(INCOMPLETE, |instance, _, io| {
        instance.hidden += 1;
        instance.shown = 1 + instance.hidden / 30;
        io.set_timer(0, SECOND);
        Ok(())
    });
    let (rule, _) = broken_rule(cluster.client([0]).world("test"));
    assert_eq!(rule, Rule::CompleteDigest);
}

#[test]
fn a_digest_that_omits_the_laps_of_a_longer_cycle_is_refuted() {
    let cluster = one_node(INCOMPLETE, |instance, _, io| {
        instance.hidden += 1;
        instance.shown = 1 + instance.hidden % 2 + instance.hidden / 10;
        io.set_timer(0, SECOND);
        Ok(())
    });
    let (rule, _) = broken_rule(cluster.client([0]).world("test"));
    assert_eq!(rule, Rule::CompleteDigest);
}

#[test]
fn an_instance_that_differs_in_one_replay_of_ten_is_not_deterministic() {
    static REPLAYS: AtomicUsize = AtomicUsize::new(0);
    let cluster = one_node(ABSENT, |instance, _, _| {
        instance.shown = usize::from(REPLAYS.fetch_add(1, Ordering::Relaxed) % 10 == 9);
        Ok(())
    });
    let (rule, _) = broken_rule(cluster.client([0]).world("test"));
    assert_eq!(rule, Rule::Deterministic);
}

#[test]
fn a_digest_that_appears_after_the_start_is_refused() {
    let late: Digest = |instance| (instance.hidden > 0).then(String::new);
    assert_refused(counter(late), "when n0 first starts");
}

#[test]
fn a_periodic_timer_without_a_delay_ends_the_check() {
    let cluster = one_node(ABSENT, |_, _, io| {
        io.set_timer(0, Duration::ZERO);
        Ok(())
    });
    let world = cluster
        .client([0])
        .timer_budget(pattern!(0), 0)
        .world("test");
    assert_refused(
        world.recovers("never", SECOND, |_| false),
        "over 2000 inputs without repeating a state. The most frequent is the timer 0",
    );
}

#[test]
fn a_budget_limits_only_the_timers_that_match() {
    let cluster = one_node(COMPLETE, |instance, input, io| {
        if let Input::Timer(timer) = input {
            instance.shown = timer.into();
        } else {
            io.set_timer(1, SECOND);
            io.set_timer(12, SECOND);
        }
        Ok(())
    });
    let world = shows_exactly(cluster.client([0]).timer_budget(pattern!(1), 0), &[0, 12]);
    world.assert_holds();
}

#[test]
fn the_panic_of_a_timer_counts_only_within_its_budget() {
    for (budget, refuted) in [(1, None), (2, Some(NO_PANIC.name))] {
        let cluster = one_node(COMPLETE, |instance, _, io| {
            instance.hidden += 1;
            assert!(instance.hidden < 3, "the second timer");
            io.set_timer(0, SECOND);
            Ok(())
        });
        let world = shows_exactly(cluster.client([0]).timer_budget(pattern!(0), budget), &[0]);
        assert_eq!(world.report().unwrap().refuted, refuted);
    }
}

#[test]
fn an_instance_that_catches_panics_draws_every_outcome() {
    let cluster = one_node(ABSENT, |instance, _, _| {
        instance.shown = std::panic::catch_unwind(|| 1 + choose(2)).unwrap_or(9);
        Ok(())
    });
    let world = shows_exactly(cluster.client([0]), &[0, 1, 2]);
    world.assert_holds();
}

#[test]
fn the_limits_of_draws_give_no_verdict() {
    let wide: Handler = |_, _, _| {
        choose(1025);
        Ok(())
    };
    let endless: Handler = |_, _, _| {
        while choose(2) == 0 {}
        Ok(())
    };
    for (handler, reason) in [(wide, "1024 outcomes"), (endless, "16 times")] {
        assert_refused(one_node(ABSENT, handler).client([0]).world("test"), reason);
    }
}

#[test]
fn the_verdict_names_a_comparison_by_debug() {
    struct Wrapped;

    impl Library for Wrapped {
        type Instance = ();
        type Call = ();
        type Message = ByDebug<Packet>;
        type Timer = ();
        type Durable = ();
        type View = ();

        fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible {
            Ok(())
        }

        fn step(&self, (): &mut (), _: Input<Self>, _: &mut Io<Self>) -> Fallible {
            Ok(())
        }
    }

    let report = Cluster::new(1, Wrapped)
        .client([()])
        .world("test")
        .report()
        .unwrap();
    assert!(report.premises.iter().any(|it| it.contains("ByDebug")));
}

/// With a state between the draw and the rest of the step, the value would be in neither a message
/// nor an instance.
#[test]
fn a_step_that_draws_has_no_state_in_between() {
    let handler: Handler = |instance, input, io| {
        if let Input::Call(_) = input {
            io.send(NodeId(1), Packet(0));
        } else {
            instance.hidden = choose(2);
        }
        instance.shown = 1;
        Ok(())
    };
    Cluster::new(
        2,
        Scripted {
            handler,
            digest: COMPLETE,
        },
    )
    .client_at(0..1, [0])
    .world("test")
    .network(Network::Ordered { resets: 0 })
    .always("with nothing in flight all agree", |state| {
        let shown: HashSet<usize> = views(state).map(|(_, shown)| *shown).collect();
        state.messages().next().is_some() || shown.len() == 1
    })
    .assert_holds();
}

#[test]
fn an_echo_that_draws_never_falls_silent() {
    let handler: Handler = |instance, _, io| {
        instance.hidden = choose(2);
        io.send(NodeId(1 - io.id().0), Packet(0));
        Ok(())
    };
    Cluster::new(
        2,
        Scripted {
            handler,
            digest: COMPLETE,
        },
    )
    .client_at(0..1, [0])
    .world("test")
    .network(Network::Ordered { resets: 0 })
    .eventually("nothing is in flight", |state| {
        state.messages().next().is_none()
    })
    .assert_violates("nothing is in flight");
}

#[test]
fn the_verdict_says_which_draws_a_quiet_suffix_follows() {
    let cluster = one_node(COMPLETE, |instance, _, _| {
        instance.shown = 1 + choose(2);
        Ok(())
    });
    let world = shows_exactly(cluster.client([0]), &[0, 1, 2])
        .recovers("draws", 1, |state| views(state).all(|(_, it)| *it > 0));
    let premises = world.report().unwrap().premises.concat();
    assert!(
        premises.contains("one pseudo-random sequence"),
        "{premises}"
    );
}

/// Sends a set on request, and counts the connections that break.
struct Sets;

impl Library for Sets {
    type Instance = (usize, Vec<NodeId>);
    type Call = ();
    type Message = Vec<HashSet<String>>;
    type Timer = ();
    type Durable = ();
    type View = Self::Instance;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Self::Instance> {
        Ok(Default::default())
    }

    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible {
        if let Input::Message(_, sets) = input {
            instance.0 = sets.iter().map(HashSet::len).sum();
        } else {
            let words = ["a", "b, c", "{", "\"]", "d", "e"].map(String::from);
            io.send(NodeId(1), vec![words.clone().into(), words.into()]);
        }
        Ok(())
    }

    fn on_disconnect(
        &self,
        instance: &mut Self::Instance,
        peer: NodeId,
        _: &mut Io<Self>,
    ) -> Fallible {
        instance.1.push(peer);
        Ok(())
    }

    fn view(&self, instance: &Self::Instance) -> Self::Instance {
        instance.clone()
    }
}

#[test]
fn equal_hash_sets_are_one_message_in_any_order() {
    Cluster::new(2, Sets)
        .client_at(0..1, [()])
        .world("test")
        .network(Network::AtMostOnce)
        .sometimes("the sets arrive", |state| {
            views(state).any(|(_, it)| it.0 == 12)
        })
        .assert_holds();
}

#[test]
fn both_ends_hear_of_a_broken_connection() {
    Cluster::new(2, Sets)
        .notices_broken_connections()
        .world("test")
        .network(Network::Ordered { resets: 1 })
        .sometimes("each names the other", |state| {
            views(state).all(|(id, it)| it.1 == [NodeId(1 - id.0)])
        })
        .assert_holds();
}

/// n0 sends a message when it starts, and again after each notice.
struct Resends;

impl Library for Resends {
    type Instance = ();
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = ();

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible {
        self.on_disconnect(&mut (), NodeId(1), io)
    }

    fn step(&self, (): &mut (), _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }

    fn on_disconnect(&self, (): &mut (), peer: NodeId, io: &mut Io<Self>) -> Fallible {
        if io.id() == NodeId(0) {
            io.send(peer, ());
        }
        Ok(())
    }
}

#[test]
fn an_endless_resend_after_each_notice_is_blamed_on_the_notice() {
    let world = Cluster::new(2, Resends)
        .notices_broken_connections()
        .begins_after("n1 crashes", &[crash(NodeId(1))])
        .world("test")
        .network(Network::Ordered { resets: 0 })
        .crashes(1..2, 1)
        .within("n1 stays down", |state| state.running().count() == 1);
    let error = world.report().unwrap_err().to_string();
    assert!(
        error.contains("the notice that the connection to n1"),
        "{error}"
    );
}
