//! Pipelining: a leader sends entries before earlier ones are acknowledged (thesis §10.2.2).

use quorate_protocols::consensus::raft::{Message, Role};

use super::bounds::{no_ops, pipelined, single_entries, two_terms};
use super::clients::Op::Put;
use super::model::{model, reduced};
use super::properties::A_LEADER_COMMITS;
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    let cluster = |count| two_terms(count).set(pipelined).set(single_entries);
    let two_puts = |count| cluster(count).client([Put("A"), Put("B")]);

    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    table.holds("pipelined", two_puts(3)).long();
    table.sound(obsolete, "obsolete with pipelining", two_puts(2));
    table.sound(symmetry, "symmetric with pipelining", two_puts(2));

    suite
        .table(model)
        .bug(
            "in-flight-never-reset",
            "lost messages count as in flight forever, and nothing more is sent",
        )
        .changes("replication::on_conflict")
        .on_message(|node, from, message| {
            let Message::Conflict { hint, .. } = message else {
                return Handling::Pass;
            };
            if let Role::Leader(leader) = &mut node.state.volatile.role
                && let Some(progress) = leader.progress.get_mut(&from)
            {
                progress.next = hint.index.max(progress.matching).next();
            }
            Handling::Ignore
        })
        .breaks(A_LEADER_COMMITS, cluster(2).set(no_ops))
        .long();
}
