//! The seeded bugs that make a view change lose an executed batch.

use quorate_protocols::consensus::pbft::{
    Assignment, Certificate, Durable, Message, NewView, Sequence, Signature, Stage, View,
    ViewChange, ViewStatus,
};

use crate::common::prelude::*;
use crate::consensus::pbft::limits::{Behaviour, four, sending};
use crate::consensus::pbft::properties::AGREEMENT;
use crate::consensus::pbft::symbolic::enough;
use crate::consensus::pbft::{Replica, safety};

pub(super) fn add(suite: &mut Suite) {
    of_senders(suite);
    of_receivers(suite);
}

fn of_senders(suite: &mut Suite) {
    let mut table = suite.table(safety::reduced);
    table
        .bug("nothing-carried", "view changes contain no certificates")
        .changes("view_change::view_change")
        .after_step(|node| carry_only(node, |_, _, _| false))
        .breaks(AGREEMENT, four(0, 2))
        .long();
    table
        .bug(
            "only-committed-carried",
            "view changes contain certificates of committed batches only",
        )
        .changes("view_change::view_change")
        .after_step(|node| {
            carry_only(node, |durable, _, prepared| {
                let slot = durable.slots.get(&prepared.sequence);
                slot.is_some_and(|slot| {
                    slot.digest == prepared.digest && slot.stage == Stage::Committed
                })
            });
        })
        .breaks(AGREEMENT, four(0, 2))
        .long();
    table
        .bug(
            "executed-not-carried",
            "view changes contain no certificates of executed batches",
        )
        .changes("view_change::view_change")
        .after_step(|node| {
            carry_only(node, |durable, _, prepared| {
                durable.service.executed < prepared.sequence
            });
        })
        .breaks(AGREEMENT, four(0, 2))
        .long();
    table
        .bug(
            "one-view-carried",
            "view changes contain certificates of the previous view only",
        )
        .changes("view_change::view_change")
        .after_step(|node| carry_only(node, |_, view, prepared| prepared.view.next() == view))
        .breaks(AGREEMENT, four(2, 3))
        .long();
    table
        .bug(
            "stays-after-leaving",
            "a replica continues in a view after its view change",
        )
        .changes("view_change::start_view_change")
        .on_timer(|node, timer| {
            let mut next = node.state.clone();
            node.machine.on_timer(&mut next, *timer, node.out);
            let is_primary = node.machine.sizes.primary(next.durable.view) == node.machine.me;
            if next.durable.view == node.state.durable.view || is_primary {
                *node.state = next;
            }
            Handling::Ignore
        })
        .breaks(AGREEMENT, four(0, 2))
        .long();
}

/// Removes certificates from a replica's own view change. `is_kept` gets the disk before the step,
/// the next view, and the assignment of a certificate.
fn carry_only(node: &mut After<'_, Replica>, is_kept: fn(&Durable, View, Assignment) -> bool) {
    let durable = &node.before.durable;
    let filter = |ViewChange { view, prepared, .. }: &mut ViewChange| {
        prepared.retain(|certificate| is_kept(durable, *view, certificate.assignment));
    };
    for output in node.outputs.iter_mut() {
        if let Output::Send { message, .. } = output
            && let Message::ViewChange(change) = message
        {
            filter(&mut change.value);
        }
    }
    if let Some(own) = node.state.volatile.view_changes.get_mut(&node.machine.me) {
        filter(&mut own.value);
    }
}

fn of_receivers(suite: &mut Suite) {
    let mut table = suite.table(safety::reduced);
    let forging = || four(1, 2).limit(sending(Behaviour::Forgeries));
    table
        .bug("certificates-unchecked", "certificates are not verified")
        .changes("view_change::is_valid")
        .on_message(|_, _, message| {
            if let Message::ViewChange(change) = message {
                validate(&mut change.value);
            } else if let Message::NewView(new_view) = message {
                each_change(&mut new_view.value, validate);
            }
        })
        .breaks(AGREEMENT, forging())
        .long();
    table
        .bug(
            "orders-trusted",
            "the orders of a new view are not compared with its certificates",
        )
        .changes("view_change::on_new_view")
        .on_message(|_, _, message| {
            if let Message::NewView(new_view) = message {
                let orders = new_view.value.pre_prepares.iter();
                let prepared: Vec<_> = orders.map(|(order, _)| earlier(order)).collect();
                each_change(&mut new_view.value, |change| {
                    change.stable = None;
                    change.prepared.clone_from(&prepared);
                });
            }
        })
        .breaks(AGREEMENT, forging())
        .long();
    table
        .bug(
            "oldest-certificate-wins",
            "of two certificates for a sequence number the one of the earlier view wins",
        )
        .changes("view_change::carried_over")
        .on_message(|node, from, message| {
            if let Message::NewView(new_view) = message {
                let changes = new_view.value.changes.values();
                let oldest = oldest(changes.flat_map(|change| &change.value.prepared));
                each_change(&mut new_view.value, |change| {
                    change
                        .prepared
                        .retain(|one| oldest.contains(&one.assignment));
                });
            } else if let Message::ViewChange(change) = message
                && is_awaited(node, &change.value)
            {
                let certificates = node.state.durable.certificates.clone();
                keep_oldest(node.state, &mut change.value);
                node.machine
                    .on_message(node.state, from, message.clone(), node.out);
                node.state.durable.certificates = certificates;
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(AGREEMENT, four(0, 3))
        .deep();
}

/// Makes the certificates of a view change valid.
fn validate(change: &mut ViewChange) {
    for certificate in &mut change.prepared {
        certificate.pre_prepare = Signature::default();
        certificate.prepares = enough();
    }
}

/// A valid certificate for the order, dated to the previous view.
fn earlier(order: &Assignment) -> Certificate {
    Certificate {
        assignment: Assignment {
            view: View(order.view.0.saturating_sub(1)),
            ..*order
        },
        pre_prepare: Signature::default(),
        prepares: enough(),
    }
}

pub(in crate::consensus::pbft) fn each_change(
    new_view: &mut NewView,
    modify: impl Fn(&mut ViewChange),
) {
    let changes = new_view.changes.iter().map(|(node, change)| {
        let mut change = change.clone();
        modify(&mut change.value);
        (*node, change)
    });
    new_view.changes = changes.collect();
}

/// For each sequence number, the assignment in the certificate of the earliest view.
fn oldest<'a>(prepared: impl Iterator<Item = &'a Certificate>) -> Vec<Assignment> {
    let mut oldest: BTreeMap<Sequence, Assignment> = BTreeMap::new();
    for Certificate { assignment, .. } in prepared {
        let first = oldest.entry(assignment.sequence).or_insert(*assignment);
        if assignment.view < first.view {
            *first = *assignment;
        }
    }
    oldest.into_values().collect()
}

/// True if this replica is the primary of the view, and waits for view changes to start it.
fn is_awaited(node: &Before<'_, Replica>, change: &ViewChange) -> bool {
    node.state.durable.view == change.view
        && node.state.durable.status == ViewStatus::Changing
        && node.machine.sizes.primary(change.view) == node.machine.me
}

/// Keeps only the oldest certificate for each sequence number, among the primary's own
/// certificates, the known view changes and the received view change.
fn keep_oldest(state: &mut State<Replica>, received: &mut ViewChange) {
    let changes = &mut state.volatile.view_changes;
    let known = changes.values().flat_map(|change| &change.value.prepared);
    let own = state.durable.certificates.values();
    let oldest = oldest(known.chain(own).chain(&received.prepared));
    let keeps = |one: &Certificate| oldest.contains(&one.assignment);
    received.prepared.retain(keeps);
    let kept = changes.iter().map(|(node, change)| {
        let mut change = change.clone();
        change.value.prepared.retain(keeps);
        (*node, change)
    });
    *changes = kept.collect();
    state.durable.certificates.retain(|_, one| keeps(one));
}
