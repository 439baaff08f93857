//! Draws a run as the Raft paper does: the log of each server, after each step that matters.
//!
//! The checker's sequence diagram shows every step of any protocol. This table knows Raft, and so
//! fits on one screen, and can be compared with Figure 8 of the paper.

use quorate_checker::action::Action;
use quorate_checker::calls::MachineOf;
use quorate_checker::state::ModelState;
use quorate_checker::tooling::DynModel;
use quorate_checker::trace::replay;
use quorate_papers::raft::{Command, Entry, Raft};
use quorate_papers_models::raft_paper::figure_8::{PREFIX, states_of_prefix};
use quorate_papers_models::raft_paper::properties::{Server, applied, leads};
use quorate_text::outln;

use crate::Outcome;

/// Prints the prefix of Figure 8, and then `path`, which continues it in `model`. Ends with the
/// first command that each server has applied.
pub(crate) fn print(model: &DynModel, path: &[Action]) -> Outcome {
    let found = replay(model, path).into_iter().map(|(state, _)| state);
    let states: Vec<ModelState> = states_of_prefix().chain(found).collect();
    let states = states
        .iter()
        .map(servers)
        .collect::<Option<Vec<_>>>()
        .ok_or("the figure cannot show a server that is down")?;

    print_row("step", "", (0..model.len()).map(|id| format!(" n{id}")));
    for (step, pair) in (1..).zip(states.windows(2)) {
        let mut changes = pair[0].iter().zip(&pair[1]).enumerate();
        let sentence = changes
            .find_map(|(id, (before, after))| Some(format!("n{id} {}", describe(before, after)?)));
        if let Some(sentence) = sentence {
            let cells = pair[1].iter().map(|server| cell(server));
            print_row(&step_id(step), &sentence, cells);
        }
    }
    outln!(
        "{:9}(* believes that it leads; t is the term of an entry; votes left out)\n",
        ""
    );
    let last = states.last().into_iter().flatten().enumerate();
    let firsts: Vec<String> = last
        .filter_map(|(id, server)| {
            Some(format!(
                "n{id} applied {}",
                command(applied(server).first()?)
            ))
        })
        .collect();
    outln!(
        "   VIOLATION: at log position 1, {}.",
        firsts.join(", but ")
    );
    Ok(())
}

/// The id that the n-th step of the run has in every diagram. Those of the prefix begin with p.
fn step_id(number: usize) -> String {
    if number <= PREFIX.len() {
        format!("p{number}")
    } else {
        (number - PREFIX.len()).to_string()
    }
}

/// The state of each server, if all of them run.
fn servers(state: &ModelState) -> Option<Vec<&Server>> {
    let nodes = state.nodes.iter();
    nodes
        .map(|node| node.get::<MachineOf<Raft>>()?.up())
        .collect()
}

/// Describes a step in which a server is elected, changes its log, or applies an entry.
fn describe(before: &Server, after: &Server) -> Option<String> {
    if leads(after) && !leads(before) {
        return Some(format!(
            "is elected for term {}",
            after.durable.current_term
        ));
    }
    if let Some(entry) = applied(after).get(applied(before).len()) {
        return Some(format!("counts a majority, applies {}", command(entry)));
    }
    let old = &before.durable.log;
    let new = &after.durable.log;
    let at = (0..new.len()).find(|at| old.get(*at) != new.get(*at))?;
    let entry = command(new.get(at)?);
    Some(match old.get(at) {
        Some(lost) => format!("replaces {} by {entry}", command(lost)),
        None if leads(after) => format!("gets {entry} from a client"),
        None => format!("gets {entry} from its leader"),
    })
}

fn command(entry: &Entry) -> String {
    match entry.command {
        Command::Set(name, value) => format!("{name}={value}"),
        Command::Get(name) => format!("{name}?"),
    }
}

/// A server's log, with a star if the server leads.
fn cell(server: &Server) -> String {
    let entries = server
        .durable
        .log
        .iter()
        .map(|entry| format!("{} t{}", command(entry), entry.term));
    let star = if leads(server) { '*' } else { ' ' };
    format!("{star}[{}]", entries.collect::<Vec<_>>().join(", "))
}

fn print_row(step: &str, sentence: &str, cells: impl Iterator<Item = String>) {
    let cells: String = cells.map(|cell| format!("{cell:<12}")).collect();
    outln!("{step:>7}  {sentence:<36}{}", cells.trim_end());
}
