//! Checks one isolation level, given the writer of each value that was read. Reads whose writer is
//! still undetermined are left out.

use std::ops::ControlFlow;

use quorate_histories::Limit;

use super::anomaly::Anomaly;
use super::dependencies::Dependencies;
use super::effort::Effort;
use super::graph::{Graph, Layout};
use super::history::narrow;
use super::level::{Isolation, Reads};
use super::observations::Observations;
use super::version_order::Solver;
use super::visibility::Visibility;

/// The transactions that took effect, in an order of commits that explains all reads.
pub(super) type Order = Vec<u32>;

fn commits(all: &Observations<'_>, graph: &Graph) -> Order {
    graph
        .commits()
        .filter(|&at| all.has_committed(at))
        .collect()
}

/// An order of commits that meets the level, or `None` if no such order exists.
pub(super) fn decide(
    all: &Observations<'_>,
    level: Isolation,
    effort: &mut Effort,
) -> Result<Option<Order>, Limit> {
    if all.anomalies.refutes(level) {
        return Ok(None);
    }
    let dependencies = Dependencies {
        observations: all,
        level,
        implied: &[],
    };
    let graph = match level.reads() {
        Reads::Uncommitted | Reads::Committed => dependencies.graph(effort)?,
        Reads::Atomic | Reads::Causal => Visibility::new(all, level).graph(effort)?,
        Reads::Snapshot | Reads::Serial => {
            let Some(graph) = dependencies.graph(effort)? else {
                return Ok(None);
            };
            let mut solver = Solver::new(all, level, graph);
            let mut holds = true;
            solver.solve(effort, &mut |_, _| {
                holds = false;
                ControlFlow::Break(())
            })?;
            holds.then_some(solver.graph)
        }
    };
    Ok(graph.map(|graph| commits(all, &graph)))
}

/// Reports the anomalies at a level. The constraint to blame for each anomaly is *excused*: it is
/// left out from then on, so that it is not reported again. Returns an order that meets the level
/// apart from the excused constraints, if one was found.
pub(super) fn explain(
    all: &Observations<'_>,
    level: Isolation,
    effort: &mut Effort,
    report: &mut dyn FnMut(Anomaly, &mut Effort),
) -> Result<Option<Order>, Limit> {
    if matches!(level.reads(), Reads::Atomic | Reads::Causal) {
        let graph = Visibility::new(all, level).explain(effort, report)?;
        return Ok(graph.map(|graph| commits(all, &graph)));
    }
    let dependencies = Dependencies {
        observations: all,
        level,
        implied: &[],
    };
    let layout = Layout {
        transactions: narrow(all.is_committed.len()),
        has_snapshots: level.reads() == Reads::Snapshot,
    };
    let mut graph = dependencies.graph_without_cycles(effort, |cycle, effort| {
        report(dependencies.blame(layout, cycle), effort);
        Ok(())
    })?;
    if level.reads() >= Reads::Snapshot {
        let mut solver = Solver::new(all, level, graph);
        solver.solve(effort, &mut |anomaly, effort| {
            report(anomaly, effort);
            ControlFlow::Continue(())
        })?;
        graph = solver.graph;
    }
    Ok(Some(commits(all, &graph)))
}
