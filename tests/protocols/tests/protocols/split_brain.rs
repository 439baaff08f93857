//! Split-brain prevention: the resolvers on all views of up to five members, and the laws of the
//! machine.

mod stale_reports;

use quorate_machine::{Input, Machine, Map, NodeId, NodeSet, State, Step, boot};
use quorate_models::membership::split_brain::TIMING;
use quorate_models::membership::split_brain::views::{self, Rule, Tally, by, least};
use quorate_protocols::membership::split_brain::{
    Alone, Answer, Call, Durable, Event, Message, Roster, Round, SplitBrain, Stage, Stages, Status,
    Strategy as Rules, Timer, Turn, Verdict, View, resolve,
};

use crate::prelude::*;

/// The strategies. Seniority is not the order of numbers.
fn strategies() -> Vec<(&'static str, Rules)> {
    let ages = || [2, 0, 4, 1, 3, 5].map(NodeId).to_vec();
    vec![
        ("quorum of 1", Rules::StaticQuorum(1)),
        ("quorum of 2", Rules::StaticQuorum(2)),
        ("quorum of 3", Rules::StaticQuorum(3)),
        ("majority", Rules::KeepMajority),
        ("oldest", Rules::KeepOldest(ages(), Alone::Stays)),
        (
            "oldest unless alone",
            Rules::KeepOldest(ages(), Alone::Leaves),
        ),
        ("none", Rules::DownAll),
    ]
}

/// The number of cases in which no side stays active, for each strategy. In no case may two.
fn without_survivor(
    cases: u64,
    all: impl Fn(&[Rule<'_>]) -> Vec<Tally>,
) -> Vec<(&'static str, u64)> {
    let strategies = strategies();
    let resolvers: Vec<_> = strategies.iter().map(|(_, rules)| by(rules)).collect();
    let rules: Vec<Rule<'_>> = resolvers.iter().map(|rule| rule as Rule<'_>).collect();
    let tallies = all(&rules);
    let names = strategies.iter().map(|(name, _)| *name);
    for (name, tally) in names.clone().zip(&tallies) {
        assert_eq!((tally.cases, tally.several), (cases, 0), "by {name}");
        assert_eq!(tally.none + tally.one, cases, "by {name}");
    }
    names.zip(tallies.iter().map(|tally| tally.none)).collect()
}

/// The comments say what [`Rules`] documents of each strategy.
#[test]
fn in_all_partitions_of_five_members_one_side_stays_active_or_none_where_documented() {
    let none = without_survivor(52, |rules| views::partitions(5, 0, rules));
    let expected = [
        ("quorum of 1", 52),         // There are more than 1.
        ("quorum of 2", 52),         // There are more than 3.
        ("quorum of 3", 26),         // No side has 3.
        ("majority", 26),            // No side has more than half.
        ("oldest", 0),               // The oldest always stays active.
        ("oldest unless alone", 14), // It is alone, and the others are not on one side.
        ("none", 51),                // All but the complete one.
    ];
    assert_eq!(none, expected);
}

#[test]
#[ignore = "slow"]
fn in_all_partitions_of_five_members_while_two_join_or_leave_at_most_one_side_stays_active() {
    let none = without_survivor(877_612, |rules| views::partitions(5, 2, rules));
    let expected = [
        ("quorum of 1", 877_612),
        ("quorum of 2", 857_252),
        ("quorum of 3", 832_306),
        ("majority", 713_986),
        ("oldest", 162_128),
        ("oldest unless alone", 636_694),
        ("none", 874_831),
    ];
    assert_eq!(none, expected);
}

#[test]
fn in_all_partitions_of_fewer_members_at_most_one_side_stays_active() {
    for (count, changes, cases) in [(1, 1, 9), (2, 2, 370), (3, 3, 51_405), (4, 2, 74_095)] {
        without_survivor(cases, |rules| views::partitions(count, changes, rules));
    }
}

#[test]
#[ignore = "slow"]
fn in_all_graphs_of_five_nodes_at_most_one_side_stays_active() {
    for (count, cases) in [(1, 1), (2, 4), (3, 64), (4, 4_096)] {
        without_survivor(cases, |rules| views::graphs(count, rules));
    }
    let none = without_survivor(1 << 20, |rules| views::graphs(5, rules));
    let expected = [
        ("quorum of 1", 1_048_576),
        ("quorum of 2", 1_048_576),
        ("quorum of 3", 1_045_905),
        ("majority", 1_045_905),
        ("oldest", 952_320),
        ("oldest unless alone", 1_029_765),
        ("none", 1_048_575),
    ];
    assert_eq!(none, expected);
}

#[test]
fn at_most_one_side_may_ask_first_for_a_lease() {
    for (changes, count) in [(2, 3), (2, 4), (1, 5)] {
        let rules: [Rule<'_>; 2] = [&views::first_turn, &views::any_turn];
        let tallies = views::partitions(count, changes, &rules);
        assert_eq!(tallies[0].several, 0, "of {count}");
        assert!(tallies[0].one > 0 && tallies[1].several > 0, "of {count}");
        assert_eq!(tallies[1].none, 0, "every side may ask at some time");
    }
}

/// The least number of members of which two sides stay active: in all partitions, in those while
/// one member joins or leaves, and in all graphs.
fn violated_from(rule: Rule<'_>) -> [Option<usize>; 3] {
    [
        least(6, rule, |count, rules| views::partitions(count, 0, rules)),
        least(4, rule, |count, rules| views::partitions(count, 1, rules)),
        least(4, rule, views::graphs),
    ]
}

#[test]
fn a_wrong_resolver_keeps_two_sides() {
    let quorum = |size| violated_from(&views::unguarded(size));
    assert_eq!(violated_from(&views::half_or_more), [Some(2); 3]);
    assert_eq!(
        violated_from(&views::majority_of_the_reachable),
        [Some(2); 3]
    );
    assert_eq!(
        quorum(1),
        [Some(2); 3],
        "a quorum of q is safe with fewer than 2q members"
    );
    assert_eq!(quorum(2), [Some(4); 3]);
    assert_eq!(quorum(3), [Some(6), None, None]);
    // Two nodes may know different members.
    let changing = [None, Some(2), None];
    assert_eq!(violated_from(&views::majority_of_known), changing);
    let one_way = [None, Some(2), Some(2)];
    assert_eq!(violated_from(&views::one_way_links), one_way);
    assert_eq!(violated_from(&views::transitive_links), one_way);
}

/// Some nodes decide in one partition, and some in the next.
#[test]
fn without_the_settling_time_most_strategies_keep_two_sides_of_three() {
    let strategies = strategies();
    let from = |rules: &Rules| least(4, &by(rules), views::unsettled);
    let found: Vec<_> = strategies
        .iter()
        .map(|(name, rules)| (*name, from(rules)))
        .collect();
    let expected = [
        ("quorum of 1", None), // With one member there is one side, with more none stays active.
        ("quorum of 2", Some(3)),
        ("quorum of 3", Some(4)), // Of three members only the complete side stays active.
        ("majority", Some(3)),
        ("oldest", Some(3)),
        ("oldest unless alone", Some(3)),
        ("none", None),
    ];
    assert_eq!(found, expected);
}

fn set(nodes: &[u64]) -> NodeSet {
    nodes.iter().map(|node| NodeId(*node)).collect()
}

/// The view of the first node of a side, whose nodes reach each other and no others.
fn view(side: &[u64], roster: Roster) -> View {
    let reachable = set(side);
    View {
        me: NodeId(side[0]),
        roster,
        reports: reachable.iter().map(|node| (node, reachable)).collect(),
    }
}

fn of(members: &[u64]) -> Roster {
    Roster {
        up: set(members),
        ..Roster::default()
    }
}

/// The sides are `[0]` and `[1, 2]`. Node 2 has joined, which 0 does not know yet.
#[test]
fn a_member_that_has_joined_on_one_side_only_may_not_decide() {
    let unknown = Roster {
        joining: set(&[2]),
        ..of(&[0, 1])
    };
    let alone = view(&[0], unknown);
    let others = view(&[1, 2], of(&[0, 1, 2]));
    assert!(views::majority_of_known(&alone).is_some());
    assert!(views::majority_of_known(&others).is_some());
    assert_eq!(resolve(&Rules::KeepMajority, &alone), Verdict::Leave);
    assert_eq!(resolve(&Rules::KeepMajority, &others), Verdict::Stay);
}

#[test]
fn the_lowest_member_has_the_lowest_number_and_not_the_first_string() {
    let two = view(&[2], of(&[2, 10]));
    let ten = view(&[10], of(&[2, 10]));
    assert_eq!(resolve(&Rules::KeepMajority, &two), Verdict::Stay);
    assert_eq!(resolve(&Rules::KeepMajority, &ten), Verdict::Leave);
    assert_eq!(views::lowest_string(&two), None);
    assert_eq!(
        views::lowest_string(&ten),
        Some(set(&[10])),
        "among nodes that compare numbers, one that compares strings is a second side"
    );
}

/// Nodes 0 and 1 reach all but each other: neither is on a side, and the others stay active.
#[test]
fn a_node_that_reaches_some_only_through_others_leaves() {
    let reachable = |node: u64| match node {
        0 => set(&[0, 2, 3, 4]),
        1 => set(&[1, 2, 3, 4]),
        _ => set(&[0, 1, 2, 3, 4]),
    };
    let verdict = |me: u64| {
        let own = reachable(me);
        let reports = own.iter().map(|node| (node, reachable(node.0)));
        let view = View {
            me: NodeId(me),
            roster: of(&[0, 1, 2, 3, 4]),
            reports: reports.collect(),
        };
        resolve(&Rules::KeepMajority, &view)
    };
    let leave_two = [Verdict::Leave, Verdict::Leave];
    assert_eq!([0, 1].map(verdict), leave_two);
    assert_eq!([2, 3, 4].map(verdict), [Verdict::Stay; 3]);
}

/// A side is counted to decide whether it stays, so it must have no member that goes another way.
#[test]
fn all_members_of_a_side_find_that_same_side_even_if_links_work_one_way() {
    let all = NodeSet::first(3);
    for links in 0..1_u64 << 9 {
        let reachable = |node: NodeId| -> NodeSet {
            let is_heard =
                |other: &NodeId| *other == node || links >> (3 * node.0 + other.0) & 1 == 1;
            all.iter().filter(is_heard).collect()
        };
        let side_of = |me| {
            let reports = reachable(me)
                .iter()
                .map(|node| (node, reachable(node)))
                .collect();
            let roster = of(&[0, 1, 2]);
            View {
                me,
                roster,
                reports,
            }
            .side()
        };
        for side in all.iter().filter_map(side_of) {
            assert!(
                side.iter().all(|node| side_of(node) == Some(side)),
                "{links:09b}"
            );
        }
    }
}

#[test]
fn a_majority_asks_first_for_a_lease_and_others_after_it() {
    let of_three = |side: &[u64]| resolve(&Rules::LeaseMajority, &view(side, of(&[0, 1, 2])));
    assert_eq!(of_three(&[1, 2]), Verdict::Contend(Turn::First));
    assert_eq!(of_three(&[0]), Verdict::Contend(Turn::Second));
}

#[test]
fn no_node_stays_while_too_many_join_or_without_members() {
    let all: Vec<u64> = (0..10).collect();
    let verdict = |roster| resolve(&Rules::KeepMajority, &view(&all, roster));
    for (count, expected) in [(8, Verdict::Stay), (9, Verdict::Leave)] {
        let joining = (1..=count).map(NodeId).collect();
        assert_eq!(
            verdict(Roster {
                joining,
                ..of(&[0])
            }),
            expected
        );
    }
    assert_eq!(verdict(of(&[])), Verdict::Leave);
}

#[test]
fn timing_is_sound_if_each_wait_outlasts_what_it_waits_for() {
    assert!(TIMING.is_sound());
    let mut unsound = [TIMING; 4];
    unsound[0].margin_ms -= 1;
    unsound[1].settle_ms = TIMING.limit_ms;
    unsound[2].missing_ms = TIMING.heartbeat_ms;
    unsound[3].settle_ms -= 1;
    for timing in unsound {
        assert!(!timing.is_sound(), "{timing:?}");
    }
}

/// The stages of the first `count` nodes, if all are up.
fn ups(count: usize) -> Stages {
    let members = NodeSet::first(count).iter();
    members.map(|node| (node, Stage::Up)).collect()
}

/// A node, and the events of its last step.
struct Simulated {
    machine: SplitBrain,
    state: State<SplitBrain>,
    events: Vec<Event>,
}

impl Simulated {
    fn new(me: u64, members: usize) -> Self {
        let machine = SplitBrain {
            me: NodeId(me),
            members: NodeSet::first(members),
            admissible: NodeSet::first(64),
            strategy: Rules::KeepMajority,
            timing: TIMING,
            rounds_max: u64::MAX,
        };
        let Step { state, .. } = boot(&machine, Durable::default());
        let events = Vec::new();
        Self {
            machine,
            state,
            events,
        }
    }

    fn handle(&mut self, input: Input<SplitBrain>) -> &mut Self {
        self.events = events_in(give(&self.machine, &mut self.state, input));
        self
    }

    fn receives(&mut self, from: u64, reachable: &[u64], stages: &Stages) -> &mut Self {
        let from = NodeId(from);
        let reachable = set(reachable);
        let stages = stages.clone();
        let round = Round {
            incarnation: self.state.durable.incarnation,
            number: self.state.volatile.rounds.latest,
        };
        let message = Message::Heartbeat {
            reachable,
            stages,
            is_settled: true,
            round,
            echo: reachable.contains(self.machine.me).then_some(round),
        };
        self.handle(Input::Message { from, message })
    }

    fn answer_to(&mut self, call: Call) -> Answer {
        let Some(Event::Answered { answer, .. }) = self.handle(Input::Call(call)).events.pop()
        else {
            panic!("an answer");
        };
        answer
    }

    fn stage(&self, node: u64) -> Option<Stage> {
        self.state.durable.stages.get(&NodeId(node)).copied()
    }
}

#[test]
fn the_last_member_is_not_retired() {
    let call_id = 1;
    let node = NodeId(0);
    let mut member = Simulated::new(0, 1);
    let answer = member.answer_to(Call::Retire { call_id, node });
    assert_eq!(answer, Answer::IsLastMember);
    assert_eq!(member.stage(0), Some(Stage::Up));
}

#[test]
fn no_member_is_admitted_whose_absence_would_stop_the_others() {
    let call_id = 1;
    let node = NodeId(3);
    for (quorum, expected) in [(2, Answer::WouldStopService), (3, Answer::Begun)] {
        let mut member = Simulated::new(0, 3);
        member.machine.strategy = Rules::StaticQuorum(quorum);
        member
            .receives(1, &[0, 1, 2], &ups(3))
            .receives(2, &[0, 1, 2], &ups(3));
        assert_eq!(member.answer_to(Call::Admit { call_id, node }), expected);
    }
}

#[test]
fn a_member_advances_once_all_have_reported_its_stage() {
    let call_id = 1;
    let node = NodeId(2);
    let admit = Call::Admit { call_id, node };
    let mut member = Simulated::new(0, 2);
    assert_eq!(
        member.answer_to(admit),
        Answer::NotNow,
        "it has no heartbeat of the other yet"
    );
    member.receives(1, &[0, 1], &ups(2));
    assert_eq!(member.answer_to(admit), Answer::Begun);
    assert_eq!(member.stage(2), Some(Stage::Joining));
    assert_eq!(member.answer_to(admit), Answer::NotNow, "it is joining");
    let known = member.state.durable.stages.clone();
    member.receives(1, &[0, 1, 2], &known);
    assert_eq!(
        member.stage(2),
        Some(Stage::Joining),
        "the new member has not reported it"
    );
    member.receives(2, &[0, 1, 2], &known);
    assert_eq!(member.stage(2), Some(Stage::Up));
    let retire = Call::Retire { call_id, node };
    assert_eq!(
        member.answer_to(retire),
        Answer::NotNow,
        "not all know that it is up"
    );
    let known = ups(3);
    member
        .receives(1, &[0, 1, 2], &known)
        .receives(2, &[0, 1, 2], &known);
    assert_eq!(member.answer_to(retire), Answer::Begun);
    let known = member.state.durable.stages.clone();
    member
        .receives(1, &[0, 1, 2], &known)
        .receives(2, &[0, 1, 2], &known);
    assert_eq!(member.stage(2), Some(Stage::Removed));
    assert_eq!(
        member.answer_to(admit),
        Answer::NotNow,
        "its number is not used again"
    );
}

#[test]
fn a_new_member_serves_once_it_counts_and_a_removed_one_does_not() {
    let mut stages = ups(2);
    stages.insert(NodeId(2), Stage::Joining);
    let mut joiner = Simulated::new(2, 2);
    joiner.receives(1, &[0, 1], &ups(2));
    assert!(
        joiner.state.durable.stages.is_empty(),
        "no member has invited it"
    );
    joiner
        .receives(1, &[0, 1, 2], &stages)
        .receives(0, &[0, 1, 2], &stages);
    assert_eq!(joiner.stage(2), Some(Stage::Up), "all members know");
    joiner.handle(Input::Timer(Timer::Settle));
    assert_eq!(joiner.events, [], "the reports are of the earlier stage");
    joiner
        .receives(1, &[0, 1, 2], &ups(3))
        .receives(0, &[0, 1, 2], &ups(3));
    assert_eq!(joiner.events, [Event::StatusChanged(Status::Whole)]);
    stages.insert(NodeId(2), Stage::Removed);
    joiner.receives(1, &[0, 1], &stages);
    assert_eq!(
        joiner.events.last(),
        Some(&Event::StatusChanged(Status::Aside))
    );
    joiner.handle(Input::Timer(Timer::Settle));
    assert_eq!(joiner.state.volatile.status, Status::Aside);
}

fn some_timer() -> impl Strategy<Value = Timer> {
    any_of! {
        Timer::Heartbeat,
        Timer::Missing(node_below(4)),
        Timer::Settle,
        Timer::Limit,
        Timer::TakeOver,
        Timer::Stale(0..4_u64),
        Timer::Overdue(0..4_u64),
    }
}

/// The round of a heartbeat, and its echo.
fn some_rounds() -> impl Strategy<Value = (Round, Option<Round>)> {
    let round = || {
        (1..3_u64, 0..4_u64).prop_map(|(incarnation, number)| Round {
            incarnation,
            number,
        })
    };
    (round(), option::of(round()))
}

fn one_move() -> impl Strategy<Value = Move<SplitBrain>> {
    let stage = any_of! { Stage::Joining, Stage::Up, Stage::Leaving, Stage::Removed };
    let stages = vec((0..70_u64, stage), 0..3);
    let fields = (
        0..5_u64,
        vec(0..64_u64, 0..4),
        stages,
        any::<bool>(),
        some_rounds(),
    );
    let message = fields.prop_map(|(from, reachable, stages, is_settled, (round, echo))| {
        let reachable = reachable.into_iter().map(NodeId).collect();
        let stages = stages
            .into_iter()
            .map(|(node, stage)| (NodeId(node), stage))
            .collect();
        Move::Input(Input::Message {
            from: NodeId(from),
            message: Message::Heartbeat {
                reachable,
                stages,
                is_settled,
                round,
                echo,
            },
        })
    });
    let fields = (0..4_u64, any::<bool>(), some_rounds());
    let of_a_member = fields.prop_map(|(from, is_settled, (round, echo))| {
        let reachable = NodeSet::first(4);
        let stages = ups(4);
        Move::Input(Input::Message {
            from: NodeId(from),
            message: Message::Heartbeat {
                reachable,
                stages,
                is_settled,
                round,
                echo,
            },
        })
    });
    let change = (any::<u64>(), 0..6_u64, any::<bool>()).prop_map(|(call_id, node, joins)| {
        let node = NodeId(node);
        Move::Input(Input::Call(if joins {
            Call::Admit { call_id, node }
        } else {
            Call::Retire { call_id, node }
        }))
    });
    prop_oneof![
        1 => any::<u64>()
            .prop_map(|call_id| Move::Input(Input::Call(Call::MayServe { call_id }))),
        2 => change,
        3 => message,
        6 => of_a_member,
        8 => some_timer().prop_map(|timer| Move::Input(Input::Timer(timer))),
        1 => Just(Move::Restart),
    ]
}

fn some_rules() -> impl Strategy<Value = Rules> {
    let lease = ("lease", Rules::LeaseMajority);
    let all = strategies().into_iter().chain([lease]);
    prop::sample::select(all.map(|(_, rules)| rules).collect::<Vec<_>>())
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..5_u64,
        strategy in some_rules(),
        moves in vec(one_move(), 0..80),
    ) {
        let machine = SplitBrain {
            me: NodeId(me),
            members: NodeSet::first(4),
            admissible: NodeSet::first(64),
            strategy,
            timing: TIMING,
            rounds_max: u64::MAX,
        };
        contract::check(&machine, moves);
    }

    /// No resolver panics, whatever the view.
    #[test]
    fn resolvers_accept_any_view(
        me in 0..8_u64,
        sets in vec(any::<u64>(), 3),
        reports in vec((0..8_u64, any::<u64>()), 0..8),
        strategy in some_rules(),
    ) {
        let bits = |bits: u64| (0..64).filter(|at| bits >> at & 1 == 1).map(NodeId).collect();
        let reports: Map<NodeId, NodeSet> = reports.into_iter()
            .map(|(node, reachable)| (NodeId(node), bits(reachable)))
            .collect();
        let roster = Roster {
            up: bits(sets[0]),
            joining: bits(sets[1] & 0b11),
            leaving: bits(sets[2] & 0b1100),
        };
        let view = View { me: NodeId(me), roster, reports };
        let stays = resolve(&strategy, &view) != Verdict::Leave;
        prop_assert!(!stays || view.side().is_some_and(|side| side.contains(view.me)));
    }
}

#[test]
fn a_heartbeat_is_due_before_it_is_missed() {
    let machine = SplitBrain {
        me: NodeId(0),
        members: NodeSet::first(2),
        admissible: NodeSet::first(64),
        strategy: Rules::KeepMajority,
        timing: TIMING,
        rounds_max: u64::MAX,
    };
    let missing = machine.delay(&Timer::Missing(NodeId(1)));
    assert!(machine.delay(&Timer::Heartbeat).end <= missing.start);
}
