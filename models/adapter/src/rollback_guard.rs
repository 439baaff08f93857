//! Models, properties and seeded bugs of the adapter's
//! [guard against rollbacks](quorate_udp::rollback_guard).
//!
//! n0 writes and answers, and an operator copies its directory and puts copies back. The other
//! nodes talk only to n0.

mod bugs;
mod host;
mod liar;
mod properties;

use quorate_checker::check::{Bounds, Suite, nodes};
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::prelude::*;
use quorate_checker::variant::Variant;
use quorate_udp::rollback_guard::Timer;

use host::Host;
use host::Op::{self, Answer, AnswerOnly, Backup, Resume, Suspend, Swap, Write};
use properties::{model, refusing, refusing_both_copies, restoring_all};

type HostBounds = Bounds<Host, Op>;
type Model = ClusterModel<Variant<Host>, NoGhost>;

pub(crate) fn suite() -> Suite {
    let summary = "no protocol, but the adapter's guard against directories that were rolled back";
    let mut suite = Suite::named("rollback_guard", summary).source("src/udp/src/rollback_guard.rs");
    models(&mut suite);
    bugs::add(&mut suite);
    suite
}

/// n0 acknowledges one write, and at some time loses all that it has written.
fn restoring() -> HostBounds {
    nodes(2).client_at(N0, [Answer]).client_at(N0, [Swap])
}

/// n0 is copied at any time between two acknowledged writes, and later returns to that copy.
fn copying() -> HostBounds {
    let operator = [Backup, Swap];
    nodes(2)
        .client_at(N0, [Answer, Answer])
        .client_at(N0, operator)
}

/// A virtual machine is resumed from a snapshot with its memory, and writes again.
fn resuming() -> HostBounds {
    nodes(2).client_at(N0, [Answer, Suspend, Answer, Resume, Answer])
}

/// n1 lies, while n0 acknowledges two writes, and restarts.
fn lied_to() -> HostBounds {
    nodes(2).client_at(N0, [Answer, Answer]).crashes_of(N0, 1)
}

fn with_liar(model: Model) -> Model {
    let model = model.byzantine(N1.into(), liar::Liar);
    model.except(properties::SETTLES)
}

fn without_repeats(model: Model) -> Model {
    let words = "no node repeats a greeting";
    model
        .timers_fire_if(words, |_, timer| *timer == Timer::Patience)
        .never(kind!(fire Timer::Pause))
        .never(kind!(fire Timer::Retry))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .holds("copy", copying())
        .with(refusing)
        .by_subsumption();
    table
        .holds("crash", restoring().crashes(1))
        .with(|model| properties::answering_after_a_crash(refusing(model)))
        .by_subsumption()
        .long();
    let isolated = vec![Partition::Isolate(N0)];
    table
        .holds("partition", restoring().partitions(isolated, 1))
        .with(|model| properties::restoring_while_cut_off(refusing(model)))
        .by_subsumption();
    let put_back = nodes(2).client_at(N0, [Answer, Swap, Write, Swap, Answer]);
    table
        .holds("put-back", put_back)
        .about("the old copy writes, and acknowledges nothing")
        .with(refusing)
        .by_subsumption();
    let all = nodes(2).client_at(N0, [Answer, Swap]);
    table
        .holds("restore-all", all.client_at(N1, [Swap]))
        .about("n1 is restored too")
        .with(|model| restoring_all(refusing(model)))
        .by_subsumption();
    let forked = nodes(3).client_at(N0, [AnswerOnly(N1), Swap, AnswerOnly(N2)]);
    table
        .holds("two-copies", forked)
        .about("each copy answers another peer")
        .with(without_repeats)
        .with(refusing_both_copies)
        .by_subsumption()
        .long();
    table
        .holds("resumed", resuming())
        .with(|model| properties::noticing_a_resumed_node(refusing(model)))
        .by_subsumption();
    table
        .holds("byzantine", lied_to())
        .with(|model| properties::answering_a_liar(with_liar(model)))
        .by_subsumption();
}
