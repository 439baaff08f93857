//! Wrong protocols and weak models for which "every property holds" would be a false verdict, and
//! the bounds that a true verdict names.

use quorate_checker::calls::TOLERATES;
use quorate_checker::check::{Counts, Report, Sampling, Settings};
use quorate_checker::engine::{Options, Stop, Verdict, ignore_progress, search};
use quorate_checker::model::{NO_PANIC, TransitionKind, kind};
use quorate_checker::prefix::{N0, N1, N2, client_calls};
use quorate_checker::prelude::*;
use quorate_checker::property::Kind;
use quorate_checker::refinement::{Oracle, REFINES, Step};
use quorate_checker::scope::of_nodes;
use quorate_checker::tooling::DynModel;
use quorate_machine::protocol::{Answer, Numbered};

use crate::engines::check_and_compare;

state! {
    /// A register at n0. Other nodes forward their calls to it, and retry on a timer.
    #[derive(Copy)]
    enum Register {
        Correct,
        /// n0 refuses the first attempt of a write, and does nothing.
        RefusesOnce,
        /// n0 notes a write as done, refuses it, and acknowledges its retry.
        AcknowledgesRetry,
        /// n0 executes the first attempt of a write, but refuses it.
        ExecutesRefused,
        /// The retry timer answers a read with a guess.
        Guesses,
        /// The retry timer gives the call up.
        GivesUp,
        /// n2 gives every call up at once.
        GivesUpAtN2,
        /// n2 answers a read from its own memory, which no write reaches.
        StaleAtN2,
        /// n0 executes the first attempt of each call, but gives it up.
        GivesUpOnce,
        /// n0 answers every read after the first with a guess.
        GuessesLater,
        /// n0 panics at every call.
        Panics,
    }
    enum Call { Put(u8), Get }
    enum Message { Ask(CallId, Call), Tell(CallId, u8) }
    #[derive(Default)]
    struct Memory { value: u8, seen: BTreeSet<CallId>, waiting: Option<(CallId, Call)> }
}

fn apply(value: &mut u8, call: Call) -> u8 {
    if let Call::Put(new) = call {
        *value = new;
    }
    *value
}

impl Register {
    /// In a fair suffix, a refused client tries again when the next timer fires.
    fn refuse(node: &mut Node<Self>, id: CallId) {
        node.refuse(id);
        node.set_timer(());
    }

    fn serve(self, node: &mut Node<Self>, id: CallId, call: Call) {
        assert!(self != Self::Panics);
        let memory = &mut node.volatile;
        let is_first = memory.seen.insert(id);
        match (self, &call) {
            (Self::RefusesOnce | Self::AcknowledgesRetry, Call::Put(_)) if is_first => {
                Self::refuse(node, id);
            }
            (Self::AcknowledgesRetry, Call::Put(value)) => node.reply(id, *value),
            (Self::ExecutesRefused, Call::Put(value)) if is_first => {
                memory.value = *value;
                Self::refuse(node, id);
            }
            (Self::GivesUpOnce, _) if is_first => {
                apply(&mut memory.value, call);
                node.give_up(id);
                node.set_timer(());
            }
            (Self::GuessesLater, Call::Get) if memory.seen.len() > 1 => node.reply(id, 7),
            _ => {
                let value = apply(&mut memory.value, call);
                node.reply(id, value);
            }
        }
    }
}

impl Protocol for Register {
    type Call = Call;
    type Reply = u8;
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Memory;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, call: Call) {
        if node.id == N0 || node.id == N2 && *self == Self::StaleAtN2 {
            return self.serve(node, id, call);
        }
        if node.id == N2 && *self == Self::GivesUpAtN2 {
            return node.give_up(id);
        }
        node.volatile.waiting = Some((id, call.clone()));
        node.send(N0, Message::Ask(id, call));
        node.set_timer(());
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            // Only reads are forwarded in these models, so a repeated request does no harm.
            Message::Ask(id, call) => {
                let value = apply(&mut node.volatile.value, call);
                node.send(from, Message::Tell(id, value));
            }
            Message::Tell(id, value) => {
                if node
                    .volatile
                    .waiting
                    .take_if(|waiting| waiting.0 == id)
                    .is_some()
                {
                    node.reply(id, value);
                }
            }
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        let Some((id, call)) = node.volatile.waiting.take() else {
            return;
        };
        if *self == Self::Guesses {
            node.reply(id, 7);
        } else if *self == Self::GivesUp {
            node.give_up(id);
        } else {
            self.on_call(node, id, call);
        }
    }
}

fn write_and_read(register: Register) -> ModelOf<Register> {
    ClusterModel::of("register", 1, register)
        .client([Call::Put(1), Call::Get])
        .linearizable(apply)
}

fn remote_read(register: Register) -> ModelOf<Register> {
    ClusterModel::of("register", 3, register)
        .client_at(1..3, [Call::Get])
        .linearizable(apply)
}

fn check(model: ModelOf<Register>) -> Report {
    check_and_compare("test", model).unwrap()
}

#[test]
fn a_client_retries_a_refused_call() {
    assert_eq!(check(write_and_read(Register::RefusesOnce)).mismatch, None);
    let report = check(write_and_read(Register::AcknowledgesRetry));
    assert_eq!(report.refuted, Some(LINEARIZABLE.name));
    let trace = report.trace.unwrap();
    assert!(
        trace.contains("2  client 0 retries at n0: Put(1)"),
        "{trace}"
    );
}

#[test]
fn a_client_may_also_give_a_refused_call_up() {
    let report = check(write_and_read(Register::ExecutesRefused));
    assert_eq!(report.refuted, Some(LINEARIZABLE.name));
    assert!(!report.trace.unwrap().contains("retries"));
}

#[test]
fn a_property_that_names_one_symmetric_node_is_refused_however_rarely_it_is_false() {
    for named in [1, 2] {
        // Either node can be the one that the search keeps of a class.
        let model = ClusterModel::of("register", 3, Register::Correct)
            .client_at(1..3, vec![Call::Get; 6])
            .always("the named node does not get the sixth call", move |state| {
                let node = state.node(NodeId(named)).and_then(|node| node.up());
                node.is_none_or(|node| node.volatile.waiting != Some((6, Call::Get)))
            })
            .symmetric(NodeSet::from(1..3));
        let check = Check::holds(move || model.clone());
        let run = |check: &Check| check.run("test", &Settings::default(), &mut ignore_progress);
        let audited = check.audit(100_000).unwrap_err();
        let unpinned = run(&check).unwrap_err();
        // Pinned counts do not change with a property, so they are no reason to trust it.
        let counts = Counts::States {
            states: 1,
            transitions: 1,
        };
        let pinned = run(&check.pinned(counts)).unwrap_err();
        for error in [audited, unpinned, pinned] {
            assert!(error.to_string().contains("the named node"), "{error}");
        }
    }
}

#[test]
fn safety_is_checked_along_a_fair_suffix() {
    let held_back =
        |register| remote_read(register).fires_only_in_fair_suffix("retries", |()| true);
    let bounded = |register| remote_read(register).timers_fire_if("no retries", |_, ()| false);
    for model in [held_back, bounded] {
        assert_eq!(check(model(Register::Correct)).mismatch, None);
        model(Register::Guesses).assert_violates(LINEARIZABLE);
        let report = check(model(Register::Guesses));
        assert_eq!(report.violated, [LINEARIZABLE]);
        let mismatch = report.mismatch.unwrap();
        assert!(
            mismatch.ends_with("\"linearizable\" is violated in a fair suffix"),
            "{mismatch}"
        );
        let trace = report.trace.unwrap();
        assert!(trace.contains("No further fault happens"), "{trace}");
        assert!(trace.contains("emits") && trace.contains('7'), "{trace}");
    }
    let exempt = check(held_back(Register::Guesses).only_within_bounds(LINEARIZABLE));
    assert_eq!(exempt.mismatch, None);
    assert!(exempt.bounds.concat().contains("flight, \"linearizable\""));
}

#[test]
fn safety_is_checked_under_a_permanent_partition() {
    let model = remote_read(Register::Guesses)
        .fires_only_in_fair_suffix("retries", |()| true)
        .except(RETURNS)
        .serves_despite(
            vec![Partition::Link(N0, N1)],
            Duration::from_secs(5),
            Call::Get,
        );
    let report = check(model);
    assert_eq!(report.refuted, Some(LINEARIZABLE.name));
    assert!(report.trace.unwrap().contains("do not reach each other"));
}

#[test]
fn the_history_judges_a_reply_under_a_permanent_partition() {
    // No script reads, so only the new client can get the stale reply. n0 serves it first.
    let model = |register| {
        ClusterModel::of("register", 3, register)
            .client_at(N0, [Call::Put(1)])
            .linearizable(apply)
            .serves_despite(
                vec![Partition::Link(N1, N2)],
                Duration::from_secs(1),
                Call::Get,
            )
    };
    let report = check(model(Register::Correct));
    assert_eq!(report.mismatch, None);
    assert!(!report.bounds.concat().contains("new calls"));
    let report = check(model(Register::StaleAtN2));
    assert_eq!(report.violated, [LINEARIZABLE]);
    assert!(report.trace.unwrap().contains("a new client calls n2"));
    model(Register::StaleAtN2).assert_violates(LINEARIZABLE);
    let own = model(Register::Correct).always("nobody reads", |state| {
        let operations = state.ghost.operations();
        operations
            .iter()
            .all(|operation| *operation.call != Call::Get)
    });
    assert_eq!(check(own).violated, ["nobody reads"]);
}

#[test]
fn the_history_judges_a_reply_that_comes_after_the_first() {
    // n0 and n1 reply at once. n2 cannot reach n0, and answers only when its timer fires.
    let model = |register| {
        ClusterModel::of("register", 3, register)
            .client_at(N0, [Call::Put(1)])
            .linearizable(apply)
            .serves_despite(
                vec![Partition::Link(N0, N2)],
                Duration::from_secs(1),
                Call::Get,
            )
    };
    assert_eq!(check(model(Register::Correct)).mismatch, None);
    assert_eq!(check(model(Register::Guesses)).violated, [LINEARIZABLE]);
    model(Register::Guesses).assert_violates(LINEARIZABLE);
}

state! {
    /// Each node replies with its own id.
    struct Introduces;
}

impl Protocol for Introduces {
    type Call = ();
    type Reply = NodeId;
    type Message = ();
    type Timer = ();
    type Durable = ();
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, node.id);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

#[test]
fn a_reply_may_name_a_symmetric_node() {
    let model = ClusterModel::of("names", 3, Introduces).client([(), ()]);
    model.symmetric(NodeSet::first(3)).assert_holds();
}

#[test]
fn the_history_judges_the_replies_that_tolerance_needs() {
    let model = |register| {
        ClusterModel::of("register", 2, register)
            .client_at(N0, [Call::Get])
            .linearizable(apply)
            .tolerates(N1, 1)
    };
    assert_eq!(check(model(Register::Correct)).mismatch, None);
    assert_eq!(
        check(model(Register::GuessesLater)).violated,
        [LINEARIZABLE]
    );
}

#[test]
fn an_attempt_that_is_given_up_stays_in_the_history() {
    // The scripted write is given up, and so is the new client's first attempt. Both may take
    // effect, beside the attempt that gets the reply.
    let model = ClusterModel::of("register", 2, Register::GivesUpOnce)
        .client_at(N0, [Call::Put(1)])
        .tolerates(N1, 1)
        .always("at most two writes", |state| {
            state.ghost.operations().len() <= 2
        });
    assert_eq!(check(model).violated, ["at most two writes"]);
}

/// Allows every reply but the guess.
struct NoGuess;

impl Oracle<MachineOf<Register>> for NoGuess {
    fn specification(&self) -> &'static str {
        "no guess"
    }

    fn check(&self, step: &Step<'_, MachineOf<Register>>) -> Result<(), String> {
        let mut events = step.events.iter();
        if events.any(|event| matches!(event, Numbered(_, Answer::Reply(7)))) {
            return Err("the reply is a guess".to_owned());
        }
        Ok(())
    }
}

/// The verdict of a search, and the properties that it finds violated.
fn violated(model: &DynModel, options: Options) -> (Verdict, Vec<&'static str>) {
    let outcome = search(model, options, &mut ignore_progress);
    assert_eq!(outcome.trace.is_none(), options.without_trace);
    let findings = outcome.findings.iter();
    let violated =
        findings.filter(|finding| finding.kind != Kind::Sometimes && finding.steps.is_some());
    (
        outcome.verdict,
        violated.map(|finding| finding.property).collect(),
    )
}

#[test]
fn every_search_names_the_safety_property_that_a_fair_suffix_violates() {
    let guesses = || remote_read(Register::Guesses).fires_only_in_fair_suffix("retries", |()| true);
    for (model, property) in [
        (guesses(), LINEARIZABLE),
        (guesses().symmetric(NodeSet::from(1..3)), LINEARIZABLE),
        (guesses().except(LINEARIZABLE).refines(NoGuess), REFINES),
    ] {
        for stop in [Stop::Never, Stop::AtViolation, Stop::AtUnexpectedViolation] {
            for without_trace in [false, true] {
                let options = Options {
                    stop,
                    without_trace,
                    ..Options::default()
                };
                let expected = (
                    Verdict::Violation {
                        property: property.name,
                    },
                    vec![property.name],
                );
                assert_eq!(violated(&model, options), expected);
            }
        }
        assert_eq!(model.report().unwrap().violated, [property]);
        model.assert_violates(property);
        let mut sampling = Sampling::of(0..1_000);
        sampling.size.rounds = Some(1);
        let sampled = Check::holds(move || model.clone()).simulate("test", &sampling);
        assert_eq!(sampled.unwrap().refuted, Some(property.name));
    }
}

#[test]
fn a_seeded_bug_is_not_caught_by_a_fair_suffix_that_only_misses_its_goal() {
    let model = remote_read(Register::Correct)
        .fires_only_in_fair_suffix("retries", |()| true)
        .recovers("pigs fly", 3, |_| false);
    assert_eq!(model.report().unwrap().violated, ["pigs fly"]);
    let bug = Check::violates(LINEARIZABLE, move || model.clone());
    let report = bug.run("test", &Settings::default(), &mut ignore_progress);
    assert!(report.unwrap().mismatch.unwrap().contains("which holds"));
}

#[test]
fn a_broken_assumption_stays_broken_along_a_fair_suffix() {
    let model = || {
        ClusterModel::of("register", 3, Register::Correct)
            .client_at(N1, [Call::Get])
            .fires_only_in_fair_suffix("retries", |()| true)
            .always("no call is answered", |state| {
                let operations = state.ghost.operations();
                operations.iter().all(|operation| operation.reply.is_none())
            })
    };
    assert_eq!(check(model()).violated, ["no call is answered"]);
    // The call breaks this assumption, and its reply makes it true again.
    let assuming = model().assuming("no call is open", |calls| {
        calls
            .operations()
            .iter()
            .all(|operation| operation.reply.is_some())
    });
    assert!(check(assuming).violated.is_empty());
    // An assumption that a fair suffix keeps excuses nothing.
    let guesses = remote_read(Register::Guesses)
        .fires_only_in_fair_suffix("retries", |()| true)
        .assuming("nothing", |_| true);
    assert_eq!(check(guesses).violated, [LINEARIZABLE]);
}

#[test]
fn a_condition_must_be_met_under_each_partition() {
    let model = |is_asked: fn(&Partition) -> bool| {
        remote_read(Register::Correct).tolerates_partitions(
            "all is well",
            1,
            vec![
                Partition::Deaf(N1),
                Partition::Deaf(N2),
                Partition::Deaf(N1),
            ],
            |_, _| true,
            |suffix, partition| {
                let is_asked = is_asked(partition);
                suffix.when(move |_| is_asked)
            },
        )
    };
    assert!(check(model(|_| true)).unreached.is_empty());
    let partly = || model(|partition| *partition == Partition::Deaf(N1));
    for model in [partly(), partly().only(&["all is well"])] {
        let unasked = "some state asks that all is well, while n2 receives nothing";
        assert_eq!(check(model).unreached, [unasked]);
    }
    assert_eq!(check(partly().except("all is well")).mismatch, None);
}

#[test]
fn a_fault_that_hits_no_node_is_refused() {
    let model = || remote_read(Register::Correct);
    let despite = |count, nodes| {
        model().recovers_with(
            "all is well",
            1,
            |_| true,
            |suffix| suffix.despite(count, nodes),
        )
    };
    for (model, sentence) in [
        (despite(0, NodeSet::first(3)), "lets no node fail"),
        (despite(1, NodeSet::EMPTY), "lets no node fail"),
        (
            model().byzantine_any_of(NodeSet::EMPTY, []),
            "the set of Byzantine nodes is empty",
        ),
    ] {
        let error = model.report().unwrap_err().to_string();
        assert!(error.contains(sentence), "{error}");
    }
    let none = NodeSet::EMPTY;
    model()
        .recovers_with(
            "all is well",
            1,
            |state| !state.ghost.operations().is_empty(),
            |suffix| suffix.despite_if_any(0, none),
        )
        .assert_holds();
}

#[test]
fn a_violation_that_the_search_can_reach_gets_its_own_trace() {
    let model =
        write_and_read(Register::AcknowledgesRetry).timers_fire_if("no timers", |_, ()| false);
    let report = model.report().unwrap();
    assert_eq!(report.refuted, Some(LINEARIZABLE.name));
    assert!(!report.trace.unwrap().contains("No further fault happens"));
    // Even a search that keeps going reports no liveness violation.
    assert_eq!(violated(&model, Options::default()).1, [LINEARIZABLE]);
}

#[test]
fn giving_up_is_no_tolerance() {
    let report = check(remote_read(Register::GivesUp).tolerates(0..3, 1));
    assert_eq!(report.refuted, Some(TOLERATES.name));
    assert!(report.trace.unwrap().contains("a new client calls n1"));
    // A call may be given up, as long as a later attempt gets a reply.
    assert_eq!(
        check(remote_read(Register::GivesUp).tolerates(1..3, 1)).mismatch,
        None
    );
}

#[test]
fn each_client_must_be_served_at_its_own_contacts() {
    // n1 serves its client, and n2 gives up although it could reach n0.
    let model = ClusterModel::of("register", 3, Register::GivesUpAtN2)
        .client_at(N1, [Call::Get])
        .client_at(N2, [Call::Get])
        .tolerates(N1, 1);
    assert_eq!(check(model).refuted, Some(TOLERATES.name));
}

#[test]
fn a_choice_of_properties_hides_no_panic() {
    let model = write_and_read(Register::Panics).only(&[LINEARIZABLE.name]);
    assert_eq!(check(model).refuted, Some(NO_PANIC.name));
}

#[test]
fn a_tolerance_without_clients_is_refused() {
    let model = ClusterModel::of("register", 3, Register::Correct).tolerates(0..3, 1);
    let error = model.report().unwrap_err().to_string();
    assert!(error.contains("without a client"), "{error}");
}

#[test]
fn what_never_happens_must_not_happen() {
    let model = remote_read(Register::Correct).never(kind!(deliver Message::Tell));
    let mismatch = model.report().unwrap().mismatch.unwrap();
    assert!(mismatch.contains("although `.never(..)`"), "{mismatch}");
}

#[test]
fn a_byzantine_node_that_achieves_nothing_is_reported() {
    let model = || remote_read(Register::Correct).byzantine_any_of(N2, []);
    let mismatch = model().report().unwrap().mismatch.unwrap();
    assert!(
        mismatch.contains("no message of a Byzantine node"),
        "{mismatch}"
    );
    model().never(TransitionKind::FORGE).assert_holds();
}

#[test]
fn a_verdict_says_when_only_built_in_properties_were_checked() {
    let bare = || ClusterModel::of("register", 2, Register::Correct).client([Call::Get]);
    let is_noted = |model| {
        check(model)
            .notes()
            .any(|note| note.contains("only built-in"))
    };
    assert!(is_noted(bare()));
    assert!(is_noted(bare().sometimes("a node runs", |_| true)));
    assert!(is_noted(bare().linearizable(apply).except(LINEARIZABLE)));
    assert!(!is_noted(bare().linearizable(apply)));
}

#[test]
fn a_verdict_names_each_goal_filter_and_attacker_without_an_effect() {
    type Change = fn(ModelOf<Register>, bool) -> ModelOf<Register>;
    // Each change has an effect if its second argument is true.
    let changes: [(&str, Change); 7] = [
        ("the goal of \"idle\"", |model, acts| {
            model.recovers("idle", 9, move |state| {
                !acts || state.clients[0].waiting.is_none()
            })
        }),
        ("the goal of \"idle\"", |model, acts| {
            model.eventually("idle", move |state| {
                !acts || state.clients[0].waiting.is_none()
            })
        }),
        ("the bound \"few\"", |model, acts| {
            model.timers_fire_if("few", move |_, ()| !acts)
        }),
        ("the held-back timers, \"retries\"", |model, acts| {
            model.fires_only_in_fair_suffix("retries", move |()| acts)
        }),
        ("the assumption \"no reply\"", |model, acts| {
            let model = model.only(&[LINEARIZABLE.name]);
            model.assuming("no reply", move |calls| !acts || !calls.has_reply(1))
        }),
        ("the Byzantine node n2", |model, acts| {
            let id = CallId::from(acts);
            model.byzantine_any_of(N2, [Message::Tell(id, 0)])
        }),
        ("the partition in which n1 and", |model, acts| {
            model.partitions(vec![Partition::Link(N1, if acts { N0 } else { N2 })], 1)
        }),
    ];
    for (words, change) in changes {
        for acts in [false, true] {
            let report = check(change(remote_read(Register::Correct), acts));
            assert_eq!(report.verdict, Verdict::Pass, "{words}");
            let notes: Vec<&str> = report.notes().chain(report.mismatch.as_deref()).collect();
            let is_named = notes.iter().any(|note| note.contains(words));
            assert_eq!(is_named, !acts, "{words}: {notes:?}");
        }
    }
    let wide = check(remote_read(Register::Correct).within("all is well", |_| true));
    assert!(wide.notes().any(|note| note.contains("cuts nothing off")));
}

#[test]
fn a_partition_has_an_effect_if_its_symmetric_image_has_one() {
    let model = remote_read(Register::Correct)
        .partitions(vec![Partition::Isolate(N1), Partition::Isolate(N2)], 1)
        .symmetric(NodeSet::from(1..3));
    let report = model.report().unwrap();
    assert!(!report.notes().any(|note| note.contains("the partition")));
}

#[test]
fn the_verdict_names_every_bound() {
    let model = remote_read(Register::Correct)
        .crashes(1..3, 1)
        .begins_after("the client calls n1", &[client_calls(0, N1)])
        .timers_fire_if("no node retries", |_, ()| false)
        .fires_only_in_fair_suffix("retries", |()| true)
        .bounded_by("values are small")
        .except(LINEARIZABLE)
        .always(of_nodes("three nodes"), |nodes| nodes.len() == 3);
    let report = model.report().unwrap();
    assert_eq!(
        report.bounds,
        [
            "3 nodes, and 1 client with 1 request",
            "at most 1 crash of {n1, n2}",
            "any message may be lost, repeated or late",
            "requests go only to {n1, n2}",
            "the search begins after 1 fixed step: the client calls n1",
            "no node retries",
            "values are small",
            "timers held back until faults end: retries",
            "a refused request is retried at most once until faults end",
            "liveness is checked on one fair schedule from each state",
            "not checked along that schedule: the messages in flight",
            "not checked here: \"linearizable\"",
        ]
    );
    assert!(report.is_scenario);
    assert!(!remote_read(Register::Correct).report().unwrap().is_scenario);
}
