//! Models of a `Protocol`: the default properties can fail, and mistakes are explained.

use quorate_checker::calls::{RETURNS_ONCE, TOLERATES};
use quorate_checker::check::{Counts, Report, Settings};
use quorate_checker::engine::Verdict;
use quorate_checker::engine::ignore_progress;
use quorate_checker::model::DiskModel;
use quorate_checker::prefix::crash;
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;

use crate::engines::check_and_compare;

state! {
    /// A node sends a request to n0 every 100 ms. n0 becomes ready 2 s after it starts.
    #[derive(Copy)]
    enum Echo {
        Correct,
        RepliesTwice,
        RepliesElsewhere,
        Refuses,
        RefusesAtN1,
        RefusesAtFirst,
        AsksOnce,
        CountsRetries,
    }
    #[derive(Default)]
    struct Volatile { is_ready: bool, waiting: Option<CallId>, retries: u64 }
    enum Timer { Ready, Retry }
}

impl Protocol for Echo {
    type Call = ();
    type Reply = u8;
    type Message = CallId;
    type Timer = Timer;
    type Durable = ();
    type Volatile = Volatile;

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(Timer::Ready);
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        if matches!(
            (self, node.id.0, node.volatile.is_ready),
            (Self::Refuses, ..) | (Self::RefusesAtN1, 1, _) | (Self::RefusesAtFirst, _, false)
        ) {
            return node.refuse(id);
        }
        if node.id == NodeId(0) {
            return node.reply(id, 0);
        }
        node.volatile.waiting = Some(id);
        self.on_timer(node, Timer::Retry);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, id: CallId) {
        let is_awaited = node
            .volatile
            .waiting
            .take_if(|waiting| *waiting == id)
            .is_some();
        if is_awaited
            || matches!(
                (self, node.id.0),
                (Self::RepliesTwice, 1) | (Self::RepliesElsewhere, 0)
            )
        {
            node.reply(id, 0);
        }
        if node.id == NodeId(0) && node.volatile.is_ready {
            node.send(from, id);
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, timer: Timer) {
        node.volatile.is_ready |= timer == Timer::Ready;
        if timer == Timer::Retry {
            node.volatile.retries += u64::from(*self == Self::CountsRetries);
            if let Some(id) = node.volatile.waiting {
                node.send(NodeId(0), id);
            }
            if *self != Self::AsksOnce {
                node.set_timer(timer);
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delay = Duration::from_millis(if *timer == Timer::Ready { 2000 } else { 100 });
        delay..delay
    }
}

fn model(echo: Echo) -> ModelOf<Echo> {
    ClusterModel::of("echo", 2, echo)
        .client_at(NodeId(1), [(), ()])
        .crashes(0..2, 1)
}

fn check(model: impl Into<DynModel>) -> Result<Report, String> {
    Ok(check_and_compare("echo", model)?)
}

#[test]
fn each_property_is_violated_by_some_bug() {
    let count = |count: &mut u8, ()| std::mem::replace(count, *count + 1);
    let anywhere = || ClusterModel::of("echo", 2, Echo::RefusesAtN1).client([(), ()]);
    for (model, property) in [
        (model(Echo::Correct).linearizable(|(): &mut (), ()| 0), None),
        (
            model(Echo::Correct).linearizable(count),
            Some(LINEARIZABLE.name),
        ),
        (model(Echo::Correct).tolerates(NodeId(1), 1), None),
        (
            model(Echo::Correct).tolerates(0..2, 1),
            Some(TOLERATES.name),
        ),
        (model(Echo::RepliesTwice), Some(RETURNS_ONCE.name)),
        (model(Echo::RepliesElsewhere), Some(RETURNS_ONCE.name)),
        (model(Echo::Refuses), Some(RETURNS.name)),
        (model(Echo::RefusesAtFirst), None),
        (anywhere(), None),
        (anywhere().tolerates(0..2, 1), Some(TOLERATES.name)),
        (
            anywhere().client_at(NodeId(1), [()]).except(RETURNS),
            Some("() [call 3] gets a reply"),
        ),
        (model(Echo::AsksOnce), Some(RETURNS.name)),
    ] {
        assert_eq!(check(model).unwrap().refuted, property);
    }
}

#[test]
fn a_fair_suffix_is_bounded_in_timers_or_in_time() {
    let trace = |model| check(model).unwrap().trace.unwrap_or_default();
    let within = |ms| trace(model(Echo::Correct).returns_within(Duration::from_millis(ms)));
    assert!(
        trace(model(Echo::Correct).returns_within(20)).contains("not within 20 timers that fired")
    );
    assert!(within(1990).contains("Not within 1.99s: given up at 2.0s"));
    assert_eq!(within(2010), "");
}

#[test]
fn a_refuted_model_stops_unless_it_is_asked_to_go_on() {
    let check = Check::holds(|| model(Echo::RepliesTwice)).pinned(Counts::States {
        states: 0,
        transitions: 0,
    });
    let [stopped, whole] = [false, true].map(|keeps_going| {
        let settings = Settings {
            keeps_going,
            ..Settings::default()
        };
        check.run("echo", &settings, &mut ignore_progress).unwrap()
    });
    assert!(stopped.unique < whole.unique && stopped.trace.is_some());
    assert_eq!(stopped.trace, whole.trace);
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of short cases")]
fn a_mistake_in_a_model_gets_one_sentence() {
    let of = |count| ClusterModel::of("echo", count, Echo::Correct);
    for (model, sentence) in [
        (of(0), "has no nodes: give it"),
        (of(usize::MAX), "more than 64 nodes: give it"),
        (
            of(2).client_at(NodeId(2), [()]),
            "client 0 calls {n2}: choose",
        ),
        (of(2).client_at(NodeId(99), [()]), "choose from its nodes"),
        (of(2).crashes(0..3, 1), "choose from its nodes"),
        (of(2).tolerates(0..3, 1), "choose from its nodes"),
        (of(2).tolerates(0..2, 2), "leave one"),
        (
            of(2).linearizable(|(): &mut (), ()| 0),
            "never happens: add",
        ),
        (
            of(2).timers_fire_if("no timer fires", |_, _| false),
            "ever changes a state: add a client",
        ),
        (of(2).tolerates(0..0, 1), "lets no node fail"),
        (
            of(2).crashes(0..1, 1).crashes(1..2, 1),
            "would replace the faults",
        ),
        (
            of(2)
                .partitions(Partition::all(2), 2)
                .partitions(Partition::all(2), 1),
            "would replace the faults",
        ),
        (
            of(3)
                .byzantine_any_of(NodeId(1), [1])
                .byzantine_any_of(NodeId(2), [1]),
            "would replace the faults",
        ),
        (
            of(3).tolerates(NodeId(2), 1).symmetric(NodeSet::from(1..3)),
            "lets only one of them fail",
        ),
        (
            of(2).recovers_with("all is well", 1, |_| false, |suffix| suffix.when(|_| false)),
            "\"some state asks that all is well\" never happens",
        ),
        (
            of(2)
                .recovers_with("all is well", 1, |_| false, |suffix| suffix.when(|_| false))
                .only(&["all is well"]),
            "\"some state asks that all is well\" never happens",
        ),
        (
            of(2).recovers_with(
                "all is well",
                1,
                |_| true,
                |suffix| suffix.when(|_| true).when(|_| true),
            ),
            "join both conditions",
        ),
        (of(2).disk(DiskModel::Lying), "only in a crash: add"),
        (
            of(2).partitions(Partition::all(0), 1),
            "the list of partitions is empty",
        ),
        (
            of(2).partitions(Partition::all(64), 1),
            "the list of partitions is empty",
        ),
        (
            of(2).partitions(vec![Partition::Isolate(NodeId(2))], 1),
            "cuts no link",
        ),
        (of(2).always(RETURNS, |_| true), "two properties are called"),
        (
            of(2).only(&["liveness"]),
            "no property is called \"liveness\"",
        ),
        (of(2).fair_suffix_machines(Vec::new()), "one for each node"),
        (
            of(2).begins_after("n7 crashes", &[crash(NodeId(7))]),
            "`crash(n7)`, matches no possible action",
        ),
        (
            of(2).assuming("pigs fly", |_| false),
            "false from the start",
        ),
        (of(2).symmetric(NodeSet::first(3)), "choose from its nodes"),
        (
            of(2)
                .symmetric(NodeSet::first(2))
                .symmetric(NodeSet::first(2)),
            "declare each node once",
        ),
        (
            model(Echo::Correct).symmetric(NodeSet::first(2)),
            "client 0 calls only {n1}",
        ),
        (
            of(2)
                .partitions(vec![Partition::Mute(NodeId(0).into())], 1)
                .symmetric(NodeSet::first(2)),
            "is not listed with the two swapped",
        ),
        (
            (0..64).fold(of(2), |model, n| {
                model.always(&*n.to_string().leak(), |_| true)
            }),
            "keep at most 64",
        ),
    ] {
        let said = check(model)
            .map_or_else(Some, |report| report.mismatch)
            .unwrap();
        assert!(said.contains(sentence), "{said}");
    }
}

#[test]
fn a_search_that_keeps_going_names_every_property_that_fails() {
    let check = Check::holds(|| {
        model(Echo::RepliesTwice)
            .always("n0 is never ready", |model| {
                !model
                    .running()
                    .any(|(id, node)| id.0 == 0 && node.volatile.is_ready)
            })
            .sometimes("a retry is counted", |model| {
                model.running().any(|(_, node)| node.volatile.retries > 0)
            })
    });
    let run = |keeps_going| {
        let settings = Settings {
            keeps_going,
            ..Settings::default()
        };
        check.run("echo", &settings, &mut ignore_progress).unwrap()
    };
    assert_eq!(run(false).violated, ["n0 is never ready"]);
    assert!(run(false).unreached.is_empty());
    assert_eq!(run(true).violated, ["n0 is never ready", RETURNS_ONCE.name]);
    assert_eq!(run(true).unreached, ["a retry is counted"]);
    let trace = check.trace_to("echo", RETURNS_ONCE.name).unwrap().unwrap();
    assert_eq!(trace.text.matches("n1 emits Reply(0) [call 1]").count(), 2);
}

#[test]
fn a_seeded_bug_needs_no_number_of_steps() {
    let run = |check: Check| check.run("echo", &Settings::default(), &mut ignore_progress);
    let violates = |property, echo| run(Check::violates(property, move || model(echo)));
    let caught = violates(RETURNS_ONCE.name, Echo::RepliesTwice).unwrap();
    assert_eq!(caught.mismatch, None);
    assert_eq!(caught.counterexample.unwrap().steps.len(), 5);
    let missed = violates(RETURNS_ONCE.name, Echo::Correct).unwrap();
    assert!(missed.mismatch.unwrap().contains("which holds"));
    let misspelled = violates("returns once", Echo::RepliesTwice).unwrap_err();
    assert!(
        misspelled.to_string().contains(RETURNS_ONCE.name),
        "{misspelled}"
    );
}

#[test]
fn a_model_that_holds_has_traces_to_its_replies_and_to_each_sometimes() {
    let check = Check::holds(|| model(Echo::RefusesAtFirst));
    // The shortest run in which both calls end has two refusals, and would convince nobody.
    let run = check.trace("echo").unwrap().unwrap().text;
    assert!(run.contains("\"all calls return\" is reached"), "{run}");
    assert!(
        run.contains("Reply(0) [call 2]") && !run.contains("Refused"),
        "{run}"
    );
    let example = check.trace_to("echo", "() [call 1] gets a reply").unwrap();
    assert_eq!(example.unwrap().data.steps.len(), 5);
    assert!(check.trace_to("echo", RETURNS_ONCE.name).unwrap().is_none());
}

#[test]
fn a_model_without_calls_is_checked_and_has_a_trace() {
    let quiet = || ClusterModel::of("echo", 2, Echo::Correct);
    assert_eq!(check(quiet()).unwrap().mismatch, None);
    let run = Check::holds(quiet).trace("echo").unwrap().unwrap();
    assert_eq!(run.text.matches("timer fires: Ready").count(), 2);
}

#[test]
fn messages_without_a_name_are_one_kind_of_action() {
    let coverage = check(model(Echo::Correct)).unwrap().coverage;
    let kinds: Vec<&str> = coverage.iter().map(|count| count.kind.as_str()).collect();
    assert_eq!(
        kinds,
        [
            "call",
            "crash",
            "deliver",
            "fire Ready",
            "fire Retry",
            "restart"
        ]
    );
}

#[test]
fn a_model_with_states_beyond_its_boundary_does_not_pass() {
    let bounded = model(Echo::CountsRetries).within("nobody has retried twice", |model| {
        model.running().all(|(_, node)| node.volatile.retries < 2)
    });
    assert!(matches!(
        check(bounded).unwrap().verdict,
        Verdict::Inconclusive { .. }
    ));
}

state! {
    /// A counter at n0, to which n1 forwards an increment once. After a timeout, n1 gives the call
    /// up or, wrongly, refuses it.
    struct Forwarder { gives_up: bool }
    enum Forwarded { Increment(CallId), Count(CallId, usize) }
}

impl Protocol for Forwarder {
    type Call = ();
    type Reply = usize;
    type Message = Forwarded;
    type Timer = CallId;
    type Durable = Vec<CallId>;
    type Volatile = BTreeSet<CallId>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.volatile.insert(id);
        node.send(NodeId(0), Forwarded::Increment(id));
        node.set_timer(id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Forwarded) {
        match message {
            Forwarded::Increment(id) if !node.durable.contains(&id) => {
                node.durable.push(id);
                node.send(from, Forwarded::Count(id, node.durable.len()));
            }
            Forwarded::Count(id, count) if node.volatile.remove(&id) => node.reply(id, count),
            Forwarded::Increment(_) | Forwarded::Count(..) => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, id: CallId) {
        match (node.volatile.remove(&id), self.gives_up) {
            (true, true) => node.give_up(id),
            (true, false) => node.refuse(id),
            (false, _) => {}
        }
    }
}

#[test]
fn a_call_whose_outcome_is_unknown_may_take_effect_later_and_a_refused_one_may_not() {
    let refuted = |gives_up| {
        let model = ClusterModel::of("forwarder", 2, Forwarder { gives_up })
            .client_at(NodeId(1), [(), ()])
            .linearizable(|count: &mut usize, ()| {
                *count += 1;
                *count
            });
        check(model.only(&[LINEARIZABLE.name, RETURNS_ONCE.name]))
            .unwrap()
            .refuted
    };
    assert_eq!(refuted(true), None);
    assert_eq!(refuted(false), Some(LINEARIZABLE.name));
}
