//! Checks split-brain resolvers exhaustively, on every view of up to five members.
//!
//! A *view* is what one node knows of the members and of which nodes reach each other. A *resolver*
//! decides from a view whether the node's side of a partition stays active. A *case* gives each
//! node its view, and is unsafe if several sides stay active.
//!
//! There are three families of cases, each complete for its number of members:
//!
//! - [`partitions`]: the members are partitioned into sides in any way. Up to two members are
//!   joining or leaving, which some sides know and others do not know yet.
//! - [`graphs`]: any node reaches any others, in one direction or both.
//! - [`unsettled`]: one partition follows another, and each node decides during either of them. No
//!   resolver is safe in these cases, which is why nodes wait for their view to be stable.

use quorate_machine::{Map, NodeId, NodeSet};
use quorate_protocols::membership::split_brain::{Roster, Strategy, Turn, Verdict, View, resolve};

/// A correct or faulty resolver. It maps a node's view to the side that stays active with that
/// node, or to `None` if the node stops serving.
pub type Rule<'a> = &'a dyn Fn(&View) -> Option<NodeSet>;

/// The results of one rule.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The number of cases.
    pub cases: u64,
    /// The cases in which no side stays active.
    pub none: u64,
    /// The cases in which exactly one side stays active.
    pub one: u64,
    /// The cases in which two or more sides stay active.
    pub several: u64,
    /// The views of the first case in which several sides stay active.
    pub example: Vec<View>,
}

impl Tally {
    /// Counts one case, given the nodes that stay active and their sides. Several sides are active
    /// if one active node is outside the side of another.
    fn count(&mut self, survivors: &[(NodeId, NodeSet)]) {
        let is_outside = |node: NodeId| survivors.iter().any(|(_, side)| !side.contains(node));
        self.cases += 1;
        if survivors.is_empty() {
            self.none += 1;
        } else if survivors.iter().any(|(node, _)| is_outside(*node)) {
            self.several += 1;
        } else {
            self.one += 1;
        }
    }
}

/// The rule that decides by this strategy.
pub fn by(strategy: &Strategy) -> impl Fn(&View) -> Option<NodeSet> + '_ {
    |view| {
        let verdict = resolve(strategy, view);
        view.side().filter(|_| verdict == Verdict::Stay)
    }
}

/// A faulty rule that keeps any side with at least half of the members.
pub fn half_or_more(view: &View) -> Option<NodeSet> {
    let side = view.side()?;
    (2 * side.len() >= view.roster.known().len()).then_some(side)
}

/// A faulty rule that keeps a majority of the reachable nodes, and so keeps every side.
pub fn majority_of_the_reachable(view: &View) -> Option<NodeSet> {
    view.side()
}

/// A faulty rule that keeps any side of at least `size` nodes, whatever the number of members.
pub fn unguarded(size: usize) -> impl Fn(&View) -> Option<NodeSet> {
    move |view| view.side().filter(|side| side.len() >= size)
}

/// A faulty rule that keeps a majority of the members that are up according to this node, and
/// ignores joining and leaving members. The side with the lowest id wins a tie.
pub fn majority_of_known(view: &View) -> Option<NodeSet> {
    let side = view.side()?;
    majority(view.roster.up, side).then_some(side)
}

/// A faulty rule that keeps a majority, but assumes that every link works in both directions.
pub fn one_way_links(view: &View) -> Option<NodeSet> {
    let reachable: NodeSet = view.reports.keys().copied().collect();
    majority(view.roster.up, reachable).then_some(reachable)
}

/// A faulty rule that keeps a majority, but counts nodes that are reachable only through other
/// nodes.
pub fn transitive_links(view: &View) -> Option<NodeSet> {
    let reach = view
        .reports
        .values()
        .fold(NodeSet::EMPTY, |all, reachable| all.union(*reachable));
    majority(view.roster.up, reach).then_some(reach)
}

/// A rule that keeps a majority, and breaks ties by the order of ids as strings: "10" is less than
/// "2".
pub fn lowest_string(view: &View) -> Option<NodeSet> {
    let side = view.side()?;
    let members = view.roster.up;
    let first = members.iter().min_by_key(|node| node.0.to_string())?;
    let ours = members.intersection(side);
    let theirs = members.difference(side);
    (ours.len() > theirs.len() || ours.len() == theirs.len() && side.contains(first))
        .then_some(side)
}

/// A rule that keeps a side if, under the lease strategy, the side may ask for the lease without a
/// delay.
pub fn first_turn(view: &View) -> Option<NodeSet> {
    let verdict = resolve(&Strategy::LeaseMajority, view);
    view.side()
        .filter(|_| verdict == Verdict::Contend(Turn::First))
}

/// A rule that keeps a side if, under the lease strategy, the side may ask for the lease, with or
/// without a delay.
pub fn any_turn(view: &View) -> Option<NodeSet> {
    let verdict = resolve(&Strategy::LeaseMajority, view);
    view.side()
        .filter(|_| matches!(verdict, Verdict::Contend(_)))
}

fn majority(members: NodeSet, side: NodeSet) -> bool {
    let ours = members.intersection(side);
    let theirs = members.difference(side);
    let is_lowest = members
        .iter()
        .next()
        .is_some_and(|lowest| side.contains(lowest));
    ours.len() > theirs.len() || ours.len() == theirs.len() && is_lowest
}

/// Every partition of `count` nodes into sides.
pub fn sides(count: usize) -> Vec<Vec<NodeSet>> {
    let mut all = vec![Vec::new()];
    for node in NodeSet::first(count) {
        let mut more = Vec::new();
        for partition in all {
            for place in 0..=partition.len() {
                let mut next: Vec<NodeSet> = partition.clone();
                if place == partition.len() {
                    next.push(NodeSet::EMPTY);
                }
                next[place].insert(node);
                more.push(next);
            }
        }
        all = more;
    }
    all
}

/// The stage of a joining or leaving member.
#[derive(Clone, Copy)]
enum Stage {
    Unknown,
    Joining,
    Up,
    Leaving,
}

/// The steps in the life of a member, each as the stage before the step and the stage after it.
const STEPS: [[Stage; 2]; 4] = [
    [Stage::Unknown, Stage::Joining],
    [Stage::Joining, Stage::Up],
    [Stage::Up, Stage::Leaving],
    [Stage::Leaving, Stage::Unknown],
];

/// A joining or leaving member.
#[derive(Clone, Copy)]
struct Change {
    node: NodeId,
    /// The stage of the member before and after the change.
    step: [Stage; 2],
    /// The sides that know of the change, one bit for each.
    knows: u64,
}

fn roster(count: usize, changes: &[Change], side: usize) -> Roster {
    let mut roster = Roster {
        up: NodeSet::first(count),
        ..Roster::default()
    };
    for Change { node, step, knows } in changes {
        roster.up.remove(*node);
        match step[usize::from(knows >> side & 1 == 1)] {
            Stage::Unknown => {}
            Stage::Joining => _ = roster.joining.insert(*node),
            Stage::Up => _ = roster.up.insert(*node),
            Stage::Leaving => _ = roster.leaving.insert(*node),
        }
    }
    roster
}

/// The common view of the members of a side. Returns `None` if `roster`, the list of members that
/// this side knows, contains none of the side's nodes.
fn view_of(side: NodeSet, roster: Roster) -> Option<View> {
    let here = side.intersection(roster.known());
    let reports: Map<NodeId, NodeSet> = here.iter().map(|node| (node, here)).collect();
    let me = here.iter().next()?;
    Some(View {
        me,
        roster,
        reports,
    })
}

/// Every combination of up to `changes_max` joining or leaving members among `count` nodes. Each
/// change is known to any subset of the sides, of which there are `sides`.
fn changes(count: usize, sides: usize, changes_max: usize) -> Vec<Vec<Change>> {
    let mut all = vec![Vec::new()];
    for node in NodeSet::first(count) {
        let mut more = all.clone();
        for changes in all
            .iter()
            .filter(|changes: &&Vec<Change>| changes.len() < changes_max)
        {
            for step in STEPS {
                for knows in 0..1_u64 << sides {
                    let mut next = changes.clone();
                    next.push(Change { node, step, knows });
                    more.push(next);
                }
            }
        }
        all = more;
    }
    all
}

/// Applies each rule to all views of a case.
fn tally_all(tallies: &mut [Tally], rules: &[Rule<'_>], views: &[View]) {
    let mut survivors = Vec::new();
    for (tally, rule) in tallies.iter_mut().zip(rules) {
        let stays_active = |view: &View| rule(view).map(|side| (view.me, side));
        survivors.clear();
        survivors.extend(views.iter().filter_map(stays_active));
        tally.count(&survivors);
        if tally.several > 0 && tally.example.is_empty() {
            tally.example = views.to_vec();
        }
    }
}

/// Tallies the rules on all partitions into sides, with up to `changes_max` joining or leaving
/// members. All members of a side have the same view, so one of them decides for the side.
pub fn partitions(count: usize, changes_max: usize, rules: &[Rule<'_>]) -> Vec<Tally> {
    let mut tallies = vec![Tally::default(); rules.len()];
    for partition in sides(count) {
        for changes in changes(count, partition.len(), changes_max) {
            let views: Vec<View> = partition
                .iter()
                .enumerate()
                .filter_map(|(at, side)| view_of(*side, roster(count, &changes, at)))
                .collect();
            tally_all(&mut tallies, rules, &views);
        }
    }
    tallies
}

/// Tallies the rules on all directed graphs of reachability. Each pair of nodes is linked in both
/// directions, in either one, or in none.
pub fn graphs(count: usize, rules: &[Rule<'_>]) -> Vec<Tally> {
    let all = NodeSet::first(count);
    let links: Vec<(NodeId, NodeId)> = all
        .iter()
        .flat_map(|to| all.iter().map(move |from| (to, from)))
        .filter(|(to, from)| to != from)
        .collect();
    let roster = fixed(count);
    let mut tallies = vec![Tally::default(); rules.len()];
    for chosen in 0..1_u64 << links.len() {
        let mut reachable: Vec<NodeSet> =
            all.iter().map(|node| NodeSet::from_iter([node])).collect();
        for (at, (to, from)) in links.iter().enumerate() {
            if chosen >> at & 1 == 1 {
                reachable[place(*to)].insert(*from);
            }
        }
        let view = |me| View {
            me,
            roster,
            reports: reachable[place(me)]
                .iter()
                .map(|node| (node, reachable[place(node)]))
                .collect(),
        };
        let views: Vec<View> = all.iter().map(view).collect();
        tally_all(&mut tallies, rules, &views);
    }
    tallies
}

/// Tallies the rules on all pairs of successive partitions, where each node decides during either
/// the first or the second. The partition with a single side is left out, because no node decides
/// in it.
pub fn unsettled(count: usize, rules: &[Rule<'_>]) -> Vec<Tally> {
    let all = NodeSet::first(count);
    let roster = fixed(count);
    let all_partitions: Vec<_> = sides(count)
        .into_iter()
        .filter(|partition| partition.len() > 1)
        .collect();
    let mut tallies = vec![Tally::default(); rules.len()];
    for before in &all_partitions {
        for after in &all_partitions {
            for late in 0..1_u64 << count {
                let view = |me: NodeId| {
                    let partition = if late >> me.0 & 1 == 1 { after } else { before };
                    let side = partition.iter().find(|side| side.contains(me))?;
                    let view = view_of(*side, roster)?;
                    Some(View { me, ..view })
                };
                let views: Vec<View> = all.iter().filter_map(view).collect();
                tally_all(&mut tallies, rules, &views);
            }
        }
    }
    tallies
}

/// A roster of `count` members, none of which is joining or leaving.
fn fixed(count: usize) -> Roster {
    Roster {
        up: NodeSet::first(count),
        ..Roster::default()
    }
}

/// The least number of members, up to `count_max`, for which this rule keeps two sides active in
/// some case of the family `all`.
pub fn least(
    count_max: usize,
    rule: Rule<'_>,
    all: impl Fn(usize, &[Rule<'_>]) -> Vec<Tally>,
) -> Option<usize> {
    (1..=count_max).find(|count| all(*count, &[rule])[0].several > 0)
}

fn place(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}
