//! The promises for a key that is not linearizable, but whose writes are ordered.
//!
//! One rule covers regular reads at a quorum, the guarantees of sessions, and convergence: *a read
//! returns nothing older than a write that it must know.* The rule uses only what clients can see.
//! A *sighting* of a write is its acknowledgement, or a read that returned its value.
//!
//! - A write is *older* than another if it was sighted before the other began, in one of the ways
//!   that the store's [`Order`] names. The empty key is older than every write.
//! - A read *must know* a write that was sighted before the read began, either in the read's own
//!   session or at its member, or by a call whose replicas must overlap with those of the read.
//!
//! A nil may stem from any delete, so it is wrong only if each of them is too old.

use std::collections::BTreeMap;

use super::{Terms, lines};
use crate::cluster::calls::{Record, Reply, agree};
use crate::cluster::commands::{Class, Verb};
use crate::cluster::promises::Order;

/// A write that may have taken effect.
struct Write<'a> {
    call: &'a Record,
    sightings: Vec<&'a Record>,
}

#[derive(Clone, Copy)]
struct Rule {
    order: Order,
    terms: Terms,
}

pub(super) fn check(calls: &[&Record], order: Order, terms: Terms) -> Result<(), String> {
    let rule = Rule { order, terms };
    let mut writes = Vec::new();
    let mut by_value = BTreeMap::new();
    for call in calls.iter().copied().filter(|it| !it.verb().is_read()) {
        by_value.extend(call.operation.written().map(|value| (value, writes.len())));
        let sightings = call.reply().map(|_| call).into_iter().collect();
        writes.push(Write { call, sightings });
    }
    let reads = || calls.iter().filter_map(|it| Some((*it, it.values()?)));
    for (read, values) in reads() {
        for value in values {
            let write = by_value.get(value).map(|at| &mut writes[*at]);
            let Some(write) = write.filter(|write| write.call.called <= read.ended) else {
                return Err(format!("has a value that nobody wrote{}", lines([read])));
            };
            write.sightings.push(read);
        }
    }
    for (read, values) in reads() {
        let known: Vec<(&Record, &Record)> = writes
            .iter()
            .rev()
            .filter_map(|write| Some((write.call, rule.sighting_known_to(read, write)?)))
            .collect();
        let newer = |old: &Write<'_>| known.iter().find(|(new, _)| rule.is_older(old, new));
        let missed = if values.is_empty() {
            let mut deletes = writes.iter().rev().filter(|write| {
                write.call.verb() == Verb::Delete && write.call.called <= read.ended
            });
            let is_explained = deletes.any(|delete| newer(delete).is_none());
            let put = known.iter().find(|(new, _)| new.verb() != Verb::Delete);
            put.filter(|_| !is_explained)
        } else {
            let mut returned = values.iter().map(|value| &writes[by_value[value]]);
            returned.find_map(newer)
        };
        if let Some((new, sighting)) = missed {
            let old = values.iter().map(|value| writes[by_value[value]].call);
            let sighting = sighting.verb().is_read().then_some(*sighting);
            let evidence = lines(old.chain([*new]).chain(sighting).chain([read]));
            return Err(format!("is read without a write that is newer{evidence}"));
        }
    }
    let finals = || calls.iter().copied().filter(|call| call.is_final);
    if !agree(finals()) {
        let evidence = lines(finals());
        return Err(format!("differs between the members in the end{evidence}"));
    }
    Ok(())
}

impl Rule {
    fn is_older(self, old: &Write<'_>, new: &Record) -> bool {
        old.sightings.iter().any(|sighting| {
            let is_long_ago = sighting.ended + self.terms.skew < new.called;
            self.precedes_in_scope(sighting, new) || (self.order.by_time && is_long_ago)
        })
    }

    /// A sighting that obliges `read` to know `write`, if there is one.
    fn sighting_known_to<'a>(self, read: &Record, write: &Write<'a>) -> Option<&'a Record> {
        write.sightings.iter().copied().find(|sighting| {
            let overlaps = read.is_final || self.overlaps(sighting, read);
            // A write that is only stored may not have reached even the cache that took it.
            let is_here = sighting.reply() != Some(&Reply::Stored);
            (is_here && self.precedes_in_scope(sighting, read))
                || (overlaps && sighting.ended < read.called)
        })
    }

    /// True if `first` ended before `second` began, in a session or at a member that keeps order.
    fn precedes_in_scope(self, first: &Record, second: &Record) -> bool {
        let is_in_scope = (self.order.by_member && first.node == second.node)
            || (self.order.by_session && first.session == second.session);
        is_in_scope && first.ended < second.called
    }

    /// True if `read` must ask some replica that has what `sighting` saw.
    fn overlaps(self, sighting: &Record, read: &Record) -> bool {
        if read.operation.key.class == Class::Levelled {
            return self.replicas(sighting) + self.replicas(read) > self.terms.replicas;
        }
        // Without quorums, only a store that orders all writes in one place can promise this: by a
        // write that it has announced everywhere, or by a read that it calls current.
        let is_everywhere = sighting.reply() == Some(&Reply::Done);
        self.order.by_time && (is_everywhere || matches!(read.reply(), Some(Reply::Current(_))))
    }

    /// The least number of replicas that take part in a call.
    fn replicas(self, call: &Record) -> usize {
        let all = self.terms.replicas;
        match call.operation.form.level {
            "@ALL" => all,
            "" | "@QUORUM" => all / 2 + 1,
            "@TWO" => 2,
            _ => 1,
        }
    }
}
