//! The seeded bugs of the singleton service.
//!
//! The node that runs the service gets a lease from an *authority*, and writes to a *resource* with
//! the fencing token of that lease.

use quorate_protocols::membership::lease::{self, Epoch, Holder, Holding};
use quorate_protocols::membership::singleton::{Call, Message, Role, Singleton, Timer};

use super::Op::{self, Write};
use super::{
    ASIDE, AUTHORITY, NEVER_FALL, ONE_WRITER, RUNS_AGAIN, TAKES_OVER, healing, model,
    permanent_partitions, seeing_each_other, split, taking_turns,
};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;

pub(super) fn add(suite: &mut Suite) {
    of_safety(suite);
    of_liveness(suite);
    suite
        .table(model)
        .bug(
            "lying-disk",
            "the authority's disk loses what it acknowledged",
        )
        .breaks(ONE_WRITER, three_writes().crashes_of(AUTHORITY, 1))
        .with(|model| model.disk(DiskModel::Lying))
        .long();
}

/// One client writes twice. A single write each would not expose two nodes that share a token,
/// because the resource would take the second node's write for a duplicate.
fn three_writes() -> Bounds<Singleton, Op> {
    split().client([Write(0)]).client([Write(10), Write(11)])
}

fn of_safety(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-lease",
            "a node that runs the service asks for no lease: each side has the first token",
        )
        .changes("keep_lease")
        .on_timer(|node, timer| {
            node.machine.on_timer(node.state, timer.clone(), node.out);
            if node.state.volatile.role == Role::Runs {
                hold_without_lease(&mut node.state.volatile.lease);
            }
            Handling::Ignore
        })
        .breaks(ONE_WRITER, three_writes());
    table
        .bug("no-fence", "the resource accepts any token")
        .changes("super::lease::resource::on_write")
        .on_message(|node, _, message| {
            if let Message::Lease(lease::Message::Write { .. }) = message {
                node.state.durable.resource.epoch = Epoch(0);
            }
        })
        .breaks(NEVER_FALL, three_writes())
        .long();
    table
        .bug(
            "writes-after-stepping-aside",
            "a node that has stepped aside writes while it holds the lease",
        )
        .changes("on_call")
        .on_call(|node, call| {
            let Call::Write { .. } = call else {
                return Handling::Pass;
            };
            let role = std::mem::replace(&mut node.state.volatile.role, Role::Runs);
            node.machine.on_call(node.state, call.clone(), node.out);
            node.state.volatile.role = role;
            Handling::Ignore
        })
        .breaks(ASIDE, three_writes())
        .long();
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "survivor-asks-once",
            "a node that is denied the lease of a dead holder does not ask again",
        )
        .changes("keep_lease")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::KeepLease))
        .breaks(TAKES_OVER, split().client([Write(0)]).client([Write(10)]))
        .long();
    table
        .again("survivor-asks-once")
        .named("asks-once", "a node asks for the lease once")
        .breaks(RUNS_AGAIN, healing())
        .with(taking_turns)
        .long();
    suite
        .table(permanent_partitions)
        .bug(
            "waits-to-be-told-to-give-way",
            "a node that does not hear the authority keeps asking, and so keeps the lease",
        )
        .changes("links::change_links")
        .on_timer(|node, timer| {
            let Timer::Ping = timer else {
                return Handling::Pass;
            };
            let passed_over = node.state.volatile.links.passed_over;
            node.machine.on_timer(node.state, Timer::Ping, node.out);
            node.state.volatile.links.passed_over = passed_over;
            Handling::Ignore
        })
        .breaks(SERVES_WHILE_PARTITION, seeing_each_other())
        .long();
}

/// Makes a node the holder of the first token, unless it already holds a lease.
pub(crate) fn hold_without_lease(holder: &mut Holder) {
    if holder.holding.is_none() {
        holder.acquiring = None;
        holder.holding = Some(Holding {
            epoch: Epoch(1),
            number: holder.requests,
            renewing: None,
            writes: 0,
            writing: None,
        });
    }
}
