//! A search and random runs give one verdict, and it names the worst fault that is cheap to find.

use quorate_checker::check::{Report, Sampling};
use quorate_checker::error::{CheckError, Rule};
use quorate_checker::model::NO_PANIC;
use quorate_checker::prefix::{N0, N1, N3};
use quorate_checker::prelude::*;
use quorate_checker::saved_trace::{self, Ending};
use quorate_checker::tooling::{DynModel, Scaling};

fn simulate_at(model: &DynModel, size: Scaling, seeds: u64) -> Result<Report, CheckError> {
    let model = model.clone();
    let sampling = Sampling {
        size,
        ..Sampling::of(0..seeds)
    };
    Check::holds(move || model.clone()).simulate("test", &sampling)
}

fn with_nodes(nodes: usize) -> Scaling {
    Scaling {
        nodes: Some(nodes),
        ..Scaling::default()
    }
}

/// The results of a search, and of random runs.
fn both(model: impl Into<DynModel>) -> [Result<Report, CheckError>; 2] {
    let model: DynModel = model.into();
    [model.report(), simulate_at(&model, Scaling::default(), 100)]
}

/// Requires that the report's trace fails again if it is saved, and replayed in the first model.
#[track_caller]
fn assert_replays(model: &DynModel, report: &Report) {
    let replayed = saved_trace::replay("test", model, report.trace.as_ref().unwrap());
    assert_eq!(replayed.unwrap().ending, Ending::Fails);
}

state! {
    /// A lock at n0. A node asks for it when it is called, and keeps it for ever.
    #[derive(Copy)]
    enum Lock {
        /// n0 tells every node whether it has the lock.
        Correct,
        /// n0 grants every request, and no request is sent again.
        GrantsAllOnce,
        /// A node panics at a refusal, and no request is sent again.
        PanicsOnce,
        /// A node panics when it sends a request again.
        PanicsAtRetry,
        /// n0 keeps a field that its encoding leaves out.
        Skips,
        /// A node ignores a call whose id is below that of an earlier one.
        OrdersCalls,
    }
    enum Message { Ask(CallId), Tell(CallId, bool) }
    #[derive(Default)]
    struct Disk {
        owner: Option<NodeId>,
        #[serde(skip)]
        is_taken: bool,
    }
    #[derive(Default)]
    struct Memory { is_inside: bool, waiting: Option<CallId>, last_call: CallId }
}

impl Protocol for Lock {
    type Call = ();
    type Reply = bool;
    type Message = Message;
    type Timer = ();
    type Durable = Disk;
    type Volatile = Memory;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        if *self == Self::OrdersCalls {
            if id < node.volatile.last_call {
                return;
            }
            node.volatile.last_call = id;
        }
        node.volatile.waiting = Some(id);
        node.send(N0, Message::Ask(id));
        if !matches!(self, Self::GrantsAllOnce | Self::PanicsOnce) {
            node.set_timer(());
        }
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask(id) => {
                let is_owner = *node.durable.owner.get_or_insert(from) == from;
                node.durable.is_taken = *self == Self::Skips;
                let is_granted = is_owner || *self == Self::GrantsAllOnce;
                node.send(from, Message::Tell(id, is_granted));
            }
            Message::Tell(id, is_granted) if node.volatile.waiting == Some(id) => {
                assert!(is_granted || *self != Self::PanicsOnce);
                node.volatile.waiting = None;
                node.volatile.is_inside = is_granted;
                node.reply(id, is_granted);
            }
            Message::Tell(..) => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        if let Some(id) = node.volatile.waiting {
            assert!(*self != Self::PanicsAtRetry);
            node.send(N0, Message::Ask(id));
            node.set_timer(());
        }
    }
}

const EXCLUSION: &str = "at most one node is inside";

fn without_property(lock: Lock) -> ModelOf<Lock> {
    ClusterModel::of("lock", 3, lock)
        .client_at(N1, [(), ()])
        .client_at(2..3, [()])
}

fn lock(lock: Lock) -> ModelOf<Lock> {
    without_property(lock).always(of_nodes(EXCLUSION), |nodes| {
        let running = nodes.iter().filter_map(|node| node.up());
        running.filter(|node| node.volatile.is_inside).count() <= 1
    })
}

#[test]
fn a_correct_protocol_passes_both_and_each_names_its_bounds() {
    let [searched, sampled] = both(lock(Lock::Correct)).map(Result::unwrap);
    assert_eq!((&searched.mismatch, &sampled.mismatch), (&None, &None));
    assert_eq!(
        [searched.verdict.to_string(), sampled.verdict.to_string()],
        ["PASS", "PASS (random runs)"]
    );
    assert_eq!(searched.bounds[0], "3 nodes, and 2 clients with 3 requests");
    assert_eq!(sampled.bounds[0], "3 nodes, and 2 clients with 24 requests");
    assert_eq!(sampled.runs.unwrap().count, 100);
}

#[test]
fn both_test_the_rules() {
    for result in both(lock(Lock::Skips)) {
        let Err(CheckError::Broken { rule, .. }) = result else {
            panic!("{result:?}");
        };
        assert_eq!(rule, Rule::Encodable);
    }
}

#[test]
fn both_say_that_the_author_has_promised_nothing() {
    for report in both(without_property(Lock::Correct)) {
        let report = report.unwrap();
        assert!(report.notes().any(|note| note.contains("only built-in")));
    }
}

#[test]
fn a_goal_that_is_always_met_gives_no_verdict() {
    for report in both(lock(Lock::Correct).recovers("all is well", 9, |_| true)) {
        let mismatch = report.unwrap().mismatch.unwrap();
        assert!(mismatch.contains("always met from the start"), "{mismatch}");
    }
}

#[test]
fn safety_comes_before_liveness() {
    let held_back = lock(Lock::PanicsAtRetry).timers_fire_if("no retries", |_, ()| false);
    for (model, worst) in [
        (lock(Lock::GrantsAllOnce), EXCLUSION),
        (lock(Lock::PanicsOnce), NO_PANIC.name),
        (lock(Lock::PanicsAtRetry), NO_PANIC.name),
        (held_back, NO_PANIC.name),
    ] {
        for report in both(model.clone()) {
            let report = report.unwrap();
            assert_eq!(report.refuted, Some(worst), "{model:?}", model = *model);
            assert_replays(&model, &report);
        }
    }
    let report = lock(Lock::GrantsAllOnce).report().unwrap();
    assert_eq!(report.violated, [EXCLUSION, RETURNS.name]);
}

#[test]
fn a_protocol_that_relies_on_the_order_of_call_ids_fails() {
    let model = lock(Lock::OrdersCalls);
    let [searched, sampled] = both(model.clone()).map(Result::unwrap);
    assert_eq!([searched.refuted, sampled.refuted], [Some(RETURNS.name); 2]);
    assert!(searched.mismatch.as_ref().unwrap().contains("descend"));
    assert_replays(&model, &searched);
}

state! {
    /// A flag that a read sees only if the write has a lower id.
    struct Flag;
}

impl Protocol for Flag {
    /// True for a write.
    type Call = bool;
    type Reply = bool;
    type Message = ();
    type Timer = ();
    type Durable = ();
    /// The id of the write.
    type Volatile = Option<CallId>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, is_write: bool) {
        if is_write {
            node.volatile = Some(id);
        }
        node.reply(id, node.volatile.is_some_and(|write| write <= id));
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

#[test]
fn the_verdict_does_not_depend_on_the_order_in_which_clients_are_declared() {
    for is_write_first in [false, true] {
        let model = ClusterModel::of("flag", 1, Flag)
            .client([is_write_first])
            .client([!is_write_first])
            .linearizable(|is_set: &mut bool, is_write| {
                *is_set |= is_write;
                *is_set
            });
        assert_eq!(model.report().unwrap().refuted, Some(LINEARIZABLE.name));
    }
}

state! {
    /// Each node counts its own ticks.
    struct Ticker;
}

impl Protocol for Ticker {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = ();
    type Volatile = u32;

    fn on_start(&self, node: &mut Node<Self>) {
        node.set_timer(());
    }

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        node.volatile += 1;
        node.set_timer(());
    }
}

#[test]
fn random_runs_find_what_lies_too_deep_for_a_search() {
    const FEW: &str = "no node counts to fifty";
    // There are some 300 billion states within fifty steps.
    let model = ClusterModel::of("ticker", 12, Ticker).always(of_nodes(FEW), |nodes| {
        let mut running = nodes.iter().filter_map(|node| node.up());
        running.all(|node| node.volatile < 50)
    });
    let report = model.except(RETURNS).report().unwrap();
    assert_eq!(report.refuted, Some(FEW));
    assert_eq!(report.counterexample.unwrap().steps.len(), 50);
    assert!(report.mismatch.unwrap().contains("a random run found this"));
}

state! {
    /// The first two nodes propose. Each node votes for the first proposal that it gets, and a
    /// proposer decides with a quorum of votes.
    #[derive(Copy)]
    enum Vote {
        /// The quorum is more than (n + f) / 2, for the largest f below a third.
        Correct,
        /// The quorum is 2f + 1, which is right only among 3f + 1 nodes.
        TwoFPlusOne,
        /// The quorum is right for one Byzantine node, however large the cluster is.
        ForOneFault,
    }
    enum Ballot { Propose, Accept }
    #[derive(Default)]
    struct Votes { given: Option<NodeId>, taken: NodeSet, has_decided: bool }
}

impl Protocol for Vote {
    type Call = ();
    type Reply = ();
    type Message = Ballot;
    type Timer = ();
    type Durable = ();
    type Volatile = Votes;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.members
            .iter()
            .for_each(|to| node.send(to, Ballot::Propose));
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, ballot: Ballot) {
        let nodes = node.members.len();
        let byzantine = (nodes - 1) / 3;
        let quorum = match self {
            Self::Correct => usize::midpoint(nodes, byzantine) + 1,
            Self::TwoFPlusOne => 2 * byzantine + 1,
            Self::ForOneFault => usize::midpoint(nodes, 1) + 1,
        };
        let votes = &mut node.volatile;
        match ballot {
            Ballot::Propose if *votes.given.get_or_insert(from) == from => {
                node.send(from, Ballot::Accept);
            }
            Ballot::Propose => {}
            Ballot::Accept => {
                votes.taken.insert(from);
                votes.has_decided = votes.taken.len() >= quorum;
            }
        }
    }
}

const AGREEMENT: &str = "at most one node decides";

fn vote(vote: Vote) -> ModelOf<Vote> {
    ClusterModel::of("vote", 4, vote)
        .client_at(0..3, [()])
        .client_at(0..3, [()])
        .always(of_nodes(AGREEMENT), |nodes| {
            let running = nodes.iter().filter_map(|node| node.up());
            running.filter(|node| node.volatile.has_decided).count() <= 1
        })
}

#[test]
fn byzantine_nodes_grow_with_the_cluster() {
    type Attack = fn(ModelOf<Vote>) -> ModelOf<Vote>;
    let listed: Attack = |model| model.byzantine_any_of(N3, [Ballot::Propose, Ballot::Accept]);
    let derived: Attack = |model| model.byzantine_from(N3, Domains::new());
    let one_byzantine = Scaling {
        byzantine: Some(1),
        ..with_nodes(8)
    };
    for attack in [listed, derived] {
        for (protocol, size, refuted) in [
            (Vote::Correct, with_nodes(5), None),
            (Vote::Correct, with_nodes(8), None),
            (Vote::TwoFPlusOne, with_nodes(4), None),
            (Vote::TwoFPlusOne, with_nodes(5), Some(AGREEMENT)),
            (Vote::ForOneFault, one_byzantine, None),
            (Vote::ForOneFault, with_nodes(8), Some(AGREEMENT)),
        ] {
            let model = attack(vote(protocol));
            // The first violation ends the runs.
            let seeds = if refuted.is_some() { 3_000 } else { 50 };
            let report = simulate_at(&model, size, seeds).unwrap();
            assert_eq!(report.refuted, refuted, "{protocol:?} at {size:?}");
            if refuted.is_some() {
                assert_replays(&model, &report);
            }
        }
        // The Byzantine node reaches the new node, too.
        let model = attack(vote(Vote::Correct)).always(of_nodes("n4 hears no lie"), |nodes| {
            let last = nodes.get(4).and_then(|node| node.up());
            last.is_none_or(|node| node.volatile.given != Some(N3))
        });
        let report = simulate_at(&model, with_nodes(5), 100).unwrap();
        assert_eq!(report.refuted, Some("n4 hears no lie"));
    }
}

state! {
    /// A node replies once the node with the highest id has echoed its call. Among three nodes, it
    /// replies at once.
    struct NeedsTheLast;
}

impl Protocol for NeedsTheLast {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = CallId;
    type Durable = ();
    type Volatile = Option<CallId>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        if node.members.len() == 3 {
            return node.reply(id, ());
        }
        node.volatile = Some(id);
        self.on_timer(node, id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask(id) => node.send(from, Message::Tell(id, true)),
            Message::Tell(id, _) if node.volatile.take_if(|awaited| *awaited == id).is_some() => {
                node.reply(id, ());
            }
            Message::Tell(..) => {}
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, id: CallId) {
        if node.volatile == Some(id) {
            let last = NodeId(node.members.len() as u64 - 1);
            node.send(last, Message::Ask(id));
            node.set_timer(id);
        }
    }
}

#[test]
fn a_new_node_may_fail_if_each_old_one_may() {
    let model = ClusterModel::of("last", 3, NeedsTheLast)
        .client([()])
        .tolerates(0..3, 1);
    model.assert_holds();
    let report = simulate_at(&model, with_nodes(5), 100).unwrap();
    assert_eq!(report.refuted, Some(TOLERATES.name));
}

state! {
    /// A counter that forgets everything when it exceeds its limit.
    struct Limited { count_max: u64 }
}

impl Protocol for Limited {
    type Call = ();
    type Reply = u64;
    type Message = ();
    type Timer = ();
    type Durable = u64;
    type Volatile = ();

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.durable = node.durable % self.count_max + 1;
        node.reply(id, node.durable);
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

#[test]
fn drawn_settings_reach_a_limit_and_their_runs_replay() {
    let scripted = || {
        ClusterModel::of("limited", 2, Limited { count_max: 1_000 })
            .client_at(N0, [(), (), ()])
            .linearizable(|count: &mut u64, ()| {
                *count += 1;
                *count
            })
    };
    for draws_calls in [false, true] {
        let declared = || {
            if draws_calls {
                scripted().random_calls(|_| ())
            } else {
                scripted()
            }
        };
        let report = simulate_at(&declared().into(), with_nodes(3), 9).unwrap();
        assert_eq!(report.mismatch, None);

        let drawing_from = |least: u64| -> DynModel {
            declared()
                .random_settings(move |rng, member| {
                    member.protocol.count_max = least + rng.below(2);
                })
                .into()
        };
        let model = drawing_from(1);
        let check = Check::holds({
            let model = model.clone();
            move || model.clone()
        });
        let reports = (0..12).map(|seed| {
            let sampling = Sampling {
                size: with_nodes(3),
                ..Sampling::of(seed..seed + 1)
            };
            check.simulate("test", &sampling).unwrap()
        });
        let (failed, passed): (Vec<_>, Vec<_>) = reports.partition(|report| report.trace.is_some());
        assert!(!failed.is_empty() && !passed.is_empty());
        for report in failed {
            let trace = report.trace.as_ref().unwrap();
            assert!(trace.contains("[count_max"));
            assert!(report.bounds.join("; ").contains("draw the settings"));
            assert_replays(&model, &report);
            let error = saved_trace::replay("test", &drawing_from(10), trace).unwrap_err();
            assert!(error.to_string().contains("other settings"), "{error}");
        }
    }
}
