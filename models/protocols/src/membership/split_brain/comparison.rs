//! A table that compares split-brain resolvers, for the gallery (the HTML view of the models). Each
//! resolver is run on all [views] of up to four members.

use quorate_protocols::membership::split_brain::{Alone, Strategy, View};

use super::views::{self, Rule, Tally, by};
use crate::common::prelude::*;

/// The results of one resolver. Its four cells are for partitions, partitions while a member joins
/// or leaves, arbitrary reachability graphs, and views that are still changing.
#[derive(Serialize)]
pub struct Row {
    name: &'static str,
    /// The name of the seeded bug that makes the same mistake, or `None` for a correct resolver.
    bug: Option<&'static str>,
    cells: [Cell; 4],
}

#[derive(Default, Serialize)]
struct Cell {
    cases: u64,
    none: u64,
    several: u64,
    /// A case with the fewest members in which several sides stay active.
    example: Vec<Decision>,
}

#[derive(Serialize)]
struct Decision {
    node: u64,
    receives: Vec<u64>,
    up: Vec<u64>,
    joining: Vec<u64>,
    leaving: Vec<u64>,
    side: Option<Vec<u64>>,
}

pub fn rows() -> Vec<Row> {
    let right = |name, strategy| row(name, None, &by(&strategy));
    let wrong = |name, bug, rule: Rule<'_>| row(name, Some(bug), rule);
    let oldest = |alone| Strategy::KeepOldest((0..4).map(NodeId).collect(), alone);
    vec![
        right("static quorum of two", Strategy::StaticQuorum(2)),
        right("static quorum of three", Strategy::StaticQuorum(3)),
        right("keep the majority", Strategy::KeepMajority),
        right("keep the oldest", oldest(Alone::Stays)),
        right("keep the oldest, unless alone", oldest(Alone::Leaves)),
        right("down all", Strategy::DownAll),
        wrong("half is enough", "tie-undecided", &views::half_or_more),
        wrong("any two are a quorum", "any-quorum", &views::unguarded(2)),
        wrong(
            "majority of the reachable",
            "majority-of-the-reachable",
            &views::majority_of_the_reachable,
        ),
        wrong(
            "majority of the members it knows",
            "counts-at-once",
            &views::majority_of_known,
        ),
        wrong(
            "majority of those it receives from",
            "assumes-symmetric-links",
            &views::one_way_links,
        ),
    ]
}

fn row(name: &'static str, bug: Option<&'static str>, rule: Rule<'_>) -> Row {
    let families: [fn(usize, &[Rule<'_>]) -> Vec<Tally>; 4] = [
        |count, rules| views::partitions(count, 0, rules),
        |count, rules| views::partitions(count, 1, rules),
        views::graphs,
        views::unsettled,
    ];
    let ids = |nodes: NodeSet| nodes.iter().map(|node| node.0).collect();
    let decision = |view: &View| Decision {
        node: view.me.0,
        receives: ids(view.reports.keys().copied().collect()),
        up: ids(view.roster.up),
        joining: ids(view.roster.joining),
        leaving: ids(view.roster.leaving),
        side: rule(view).map(ids),
    };
    let cells = families.map(|family| {
        let mut cell = Cell::default();
        for tally in (2..=4).flat_map(|count| family(count, &[rule])) {
            cell.cases += tally.cases;
            cell.none += tally.none;
            cell.several += tally.several;
            if cell.example.is_empty() {
                cell.example = tally.example.iter().map(decision).collect();
            }
        }
        cell
    });
    Row { name, bug, cells }
}
