//! Models, properties and seeded bugs of [the order of a server's commands](quorate_sequencer).

mod log;
mod properties;
mod system;

use quorate_checker::check::{Bounds, Suite, nodes};
use quorate_checker::prelude::*;
use quorate_checker::variant::Variant;
use quorate_machine::Never;
use quorate_sequencer::{Fault, Stage};

use properties::{FRESH, IN_ORDER, ONCE, REFUSED, model, resending, sharing, taking_effect_late};
use system::{Reply, System};

type SystemBounds = Bounds<System, Never>;
type Model = ClusterModel<Variant<System>, NoGhost>;

pub(crate) fn suite() -> Suite {
    let summary = "no protocol, but the rules by which the server batches and orders commands";
    let mut suite = Suite::named("sequencer", summary).source("src/sequencer/src/lib.rs");
    models(&mut suite);
    bugs(&mut suite);
    suite
}

/// Each script has the pipelines of one connection, with `W` for a write and `R` for a read.
fn clients(scripts: &'static [&'static str], faults_max: u8) -> SystemBounds {
    nodes(1).set(move |system: &mut System| {
        system.scripts = scripts;
        system.faults_max = faults_max;
    })
}

fn one_pipeline() -> SystemBounds {
    clients(&["WWR W R"], 2)
}

fn two_readers() -> SystemBounds {
    clients(&["W R", "R"], 1)
}

/// A protocol that takes one command at a time, and cannot end a write whose outcome is unknown.
fn without_sessions() -> SystemBounds {
    clients(&["WWW"], 3).set(|system| system.can_settle = false)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .holds("one-connection", one_pipeline())
        .with(|model| resending(taking_effect_late(model)));
    table
        .holds("shared-entries", clients(&["WW R", "W"], 1))
        .with(sharing);
    table.holds("shared-reads", two_readers());
    table
        .holds("without-sessions", without_sessions())
        .with(|model| resending(model).never(kind!(fire system::Step::Confirm)));
    table
        .holds("two-faults", clients(&["W W", "W"], 2))
        .with(|model| resending(taking_effect_late(sharing(model))))
        .long();
}

fn bugs(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "joins-read-index",
            "reads join a read index that is already under way",
        )
        .changes("sequencer::Sequencer::submit")
        .after_step(|node| {
            let sequencer = &mut node.state.volatile.sequencer;
            if !sequencer.reading.is_empty() {
                sequencer.reading.append(&mut sequencer.next_reads);
            }
        })
        .breaks(FRESH, two_readers());
    table
        .bug(
            "goes-on-after-refusal",
            "the rest of a pipeline runs after TRYAGAIN",
        )
        .changes("pipeline::Pipeline::on_fault")
        .after_step(|node| {
            for connection in &mut node.state.volatile.connections {
                if connection.pipeline.stage == Stage::Holding(Fault::Refused) {
                    connection.pipeline.stage = Stage::Running;
                    connection.held = None;
                }
            }
        })
        .breaks(ONCE, one_pipeline());
    table
        .bug(
            "tryagain-without-pause",
            "TRYAGAIN is sent while the pipeline is still arriving",
        )
        .changes("pipeline::Pipeline::on_ending")
        .after_step(|node| node.state.volatile.reword(Reply::Reworded, Reply::TryAgain))
        .breaks(ONCE, one_pipeline());
    table
        .bug(
            "unknown-as-tryagain",
            "a write that has timed out is reported as refused",
        )
        .changes("sequencer::Sequencer::on_outcome")
        .after_step(|node| node.state.volatile.reword(Reply::Unknown, Reply::TryAgain))
        .breaks(REFUSED, one_pipeline());
    table
        .bug(
            "does-not-settle",
            "the next command follows an unknown outcome at once",
        )
        .changes("pipeline::Pipeline::next")
        .after_step(|node| {
            for connection in &mut node.state.volatile.connections {
                connection.pipeline.is_in_doubt = false;
            }
        })
        .breaks(IN_ORDER, one_pipeline());
    table
        .bug(
            "forgets-doubt",
            "a request counts as settled once it has any outcome",
        )
        .changes("sequencer::Sequencer::on_outcome")
        .after_step(|node| {
            for session in &mut node.state.volatile.sequencer.sessions {
                session.unsettled.take_if(|_| session.under_way.is_none());
            }
        })
        .breaks(IN_ORDER, one_pipeline());
    table
        .bug(
            "closes-after-unknown",
            "a connection whose input does not pause is closed",
        )
        .changes("pipeline::Pipeline::on_ending")
        .after_step(|node| {
            for connection in &mut node.state.volatile.connections {
                connection.is_closed |= connection.pipeline.stage == Stage::AwaitingPause;
            }
        })
        .breaks(ONCE, without_sessions());
}
