//! Wrong protocols and weak worlds for which "every property holds" would be a false verdict, and
//! the bounds that a true verdict names.

use quorate_checker::calls::{SERVES_WHILE_CUT, TOLERATES};
use quorate_checker::check::{Report, Settings};
use quorate_checker::engine::ignore_progress;
use quorate_checker::prefix::{N0, N1, N2, client_calls};
use quorate_checker::prelude::*;
use quorate_checker::scope::of_nodes;
use quorate_checker::world::{NO_PANIC, TransitionKind, kind};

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
    /// In a recovery, a refused client tries again when the next timer fires.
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
        if node.id == N0 {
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
            // Only reads are forwarded in these worlds, so a repeated request does no harm.
            Message::Ask(id, call) => {
                let value = apply(&mut node.volatile.value, call);
                node.send(from, Message::Tell(id, value));
            }
            Message::Tell(id, value) => {
                if node.volatile.waiting.take_if(|it| it.0 == id).is_some() {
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

fn write_and_read(register: Register) -> WorldOf<Register> {
    World::of("register", 1, register)
        .client([Call::Put(1), Call::Get])
        .linearizable(apply)
}

fn remote_read(register: Register) -> WorldOf<Register> {
    World::of("register", 3, register)
        .client_at(1..3, [Call::Get])
        .linearizable(apply)
}

/// Checks a world with the engine, and with stateright, which runs the plain definitions.
fn check(world: WorldOf<Register>) -> Report {
    let check = Check::holds(move || world.clone());
    let settings = Settings::default();
    let ours = check.run("test", &settings, &mut ignore_progress).unwrap();
    let theirs = check.run_by_stateright("test", &settings, &mut ignore_progress);
    assert_eq!(theirs.unwrap().verdict, ours.verdict);
    ours
}

#[test]
fn a_client_retries_a_refused_call() {
    assert_eq!(check(write_and_read(Register::RefusesOnce)).mismatch, None);
    let report = check(write_and_read(Register::AcknowledgesRetry));
    assert_eq!(report.refuted, Some(LINEARIZABLE));
    let trace = report.trace.unwrap();
    assert!(
        trace.contains("2  client 0 retries at n0: Put(1)"),
        "{trace}"
    );
}

#[test]
fn a_client_may_also_give_a_refused_call_up() {
    let report = check(write_and_read(Register::ExecutesRefused));
    assert_eq!(report.refuted, Some(LINEARIZABLE));
    assert!(!report.trace.unwrap().contains("retries"));
}

#[test]
fn a_property_that_names_one_symmetric_node_is_refused_however_rarely_it_is_false() {
    for named in [1, 2] {
        // Either node can be the one that the search keeps of a class.
        let world = World::of("register", 3, Register::Correct)
            .client_at(1..3, vec![Call::Get; 6])
            .always("the named node does not get the sixth call", move |state| {
                let node = state.node(NodeId(named)).and_then(|it| it.up());
                node.is_none_or(|it| it.volatile.waiting != Some((6, Call::Get)))
            })
            .symmetric(NodeSet::from(1..3));
        let check = Check::holds(move || world.clone());
        let checked = check.run("test", &Settings::default(), &mut ignore_progress);
        for error in [checked.unwrap_err(), check.audit(100_000).unwrap_err()] {
            assert!(error.to_string().contains("the named node"), "{error}");
        }
    }
}

#[test]
fn safety_is_judged_along_a_recovery() {
    let held_back = |register| remote_read(register).fires_only_in_recovery("retries", |()| true);
    let bounded = |register| remote_read(register).timers_fire_if("no retries", |_, ()| false);
    for world in [held_back, bounded] {
        assert_eq!(check(world(Register::Correct)).mismatch, None);
        world(Register::Guesses).assert_violates(LINEARIZABLE);
        let mismatch = check(world(Register::Guesses)).mismatch.unwrap();
        assert!(
            mismatch.ends_with("because \"linearizable\" is violated"),
            "{mismatch}"
        );
    }
    let exempt = check(held_back(Register::Guesses).only_within_bounds(LINEARIZABLE));
    assert_eq!(exempt.mismatch, None);
    assert!(exempt.bounds.concat().contains("flight, \"linearizable\""));
}

#[test]
fn safety_is_judged_under_a_lasting_cut() {
    let world = remote_read(Register::Guesses)
        .fires_only_in_recovery("retries", |()| true)
        .except(RETURNS)
        .serves_despite(vec![Cut::Link(N0, N1)], Duration::from_secs(5), Call::Get);
    let report = check(world);
    assert_eq!(report.refuted, Some(SERVES_WHILE_CUT));
    assert!(
        report
            .mismatch
            .unwrap()
            .contains("\"linearizable\" is violated")
    );
}

#[test]
fn a_violation_that_the_search_can_reach_gets_its_own_trace() {
    let world =
        write_and_read(Register::AcknowledgesRetry).timers_fire_if("no timers", |_, ()| false);
    let report = world.report().unwrap();
    assert_eq!(report.refuted, Some(LINEARIZABLE));
}

#[test]
fn giving_up_is_no_tolerance() {
    let report = check(remote_read(Register::GivesUp).tolerates(0..3, 1));
    assert_eq!(report.refuted, Some(TOLERATES));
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
    let world = World::of("register", 3, Register::GivesUpAtN2)
        .client_at(N1, [Call::Get])
        .client_at(N2, [Call::Get])
        .tolerates(N1, 1);
    assert_eq!(check(world).refuted, Some(TOLERATES));
}

#[test]
fn a_choice_of_properties_hides_no_panic() {
    let world = write_and_read(Register::Panics).only(&[LINEARIZABLE]);
    assert_eq!(check(world).refuted, Some(NO_PANIC));
}

#[test]
fn a_tolerance_without_clients_is_refused() {
    let world = World::of("register", 3, Register::Correct).tolerates(0..3, 1);
    let error = world.report().unwrap_err().to_string();
    assert!(error.contains("without a client"), "{error}");
}

#[test]
fn what_never_happens_must_not_happen() {
    let world = remote_read(Register::Correct).never(kind!(deliver Message::Tell));
    let mismatch = world.report().unwrap().mismatch.unwrap();
    assert!(mismatch.contains("although `.never(..)`"), "{mismatch}");
}

#[test]
fn a_byzantine_node_that_achieves_nothing_is_reported() {
    let world = || remote_read(Register::Correct).byzantine_any_of(N2, []);
    let mismatch = world().report().unwrap().mismatch.unwrap();
    assert!(
        mismatch.contains("no message of a Byzantine node"),
        "{mismatch}"
    );
    world().never(TransitionKind::FORGE).assert_holds();
}

#[test]
fn the_verdict_names_every_bound() {
    let world = remote_read(Register::Correct)
        .crashes(1..3, 1)
        .begins_after("the client calls n1", &[client_calls(0, N1)])
        .timers_fire_if("no node retries", |_, ()| false)
        .fires_only_in_recovery("retries", |()| true)
        .bounded_by("values are small")
        .except(LINEARIZABLE)
        .always(of_nodes("three nodes"), |nodes| nodes.len() == 3);
    let report = world.report().unwrap();
    assert_eq!(
        report.bounds,
        [
            "3 nodes, and 1 client with 1 call",
            "at most 1 crash of {n1, n2}, any message may be lost, repeated or late",
            "calls go only to {n1, n2}",
            "the search begins after 1 fixed step: the client calls n1",
            "no node retries",
            "values are small",
            "timers held back until faults end: retries",
            "a refused call is retried at most once until faults end",
            "progress is checked on one fair schedule from each state",
            "not judged along that schedule: the messages in flight",
            "not checked here: \"linearizable\"",
        ]
    );
    assert!(report.is_scenario);
    assert!(!remote_read(Register::Correct).report().unwrap().is_scenario);
}
