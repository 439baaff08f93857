//! The settings and the limits from which the rows of Raft's tables are made.

use std::ops::RangeInclusive;

use quorate_checker::bounds::Bound;
use quorate_protocols::consensus::raft::{
    Durable, Elections, FirstEntry, Flow, Leadership, MemberChanges, NO_WINDOW, PENDING_MAX, Raft,
    Reads, Snapshots, Timeouts, Timer, Volatile,
};

use super::clients::Op;
use crate::common::prelude::*;

pub(super) type RaftBounds = Bounds<Raft, Op, Limits>;

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    /// The last term that an election timer may begin.
    terms: u64,
    pub(super) candidates: Candidates,
    pub(super) crash_empties_disk: bool,
}

/// The nodes that may campaign, and for which terms.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Candidates {
    #[default]
    Anyone,
    /// Node 0 campaigns for the first term, node 1 for the second, and so on.
    InTurn,
    /// Node 0 campaigns for the first term, and the last node for any term.
    FirstAndLast,
}

pub(super) fn one_term(count: usize) -> RaftBounds {
    nodes(count).limit(terms(1))
}

pub(super) fn two_terms(count: usize) -> RaftBounds {
    nodes(count).limit(terms(2))
}

pub(super) fn terms(last: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.terms = last
}

pub(super) fn in_turn(limits: &mut Limits) {
    limits.candidates = Candidates::InTurn;
}

/// A member with all optional features off.
pub(super) fn plain(me: NodeId, members: NodeSet) -> Raft {
    Raft {
        me,
        members,
        spares: NodeSet::EMPTY,
        elections: Elections::Direct,
        first_entry: FirstEntry::Client,
        leadership: Leadership::UntilDeposed,
        reads: Reads::Log,
        application: std::marker::PhantomData,
        batch_entries_max: 2,
        batch_bytes_max: u32::MAX,
        window_bytes_max: NO_WINDOW,
        timeouts: Timeouts::DEFAULT,
        election_doublings_max: 0,
        flow: Flow::StopAndWait,
        snapshots: Snapshots::Never,
        changes: MemberChanges::Never,
        small_snapshot_bytes: usize::MAX,
        clients_max: u32::MAX,
        pending_max: PENDING_MAX,
    }
}

pub(super) fn no_ops(raft: &mut Raft) {
    raft.first_entry = FirstEntry::NoOp;
}

pub(super) fn pre_votes(raft: &mut Raft) {
    raft.elections = Elections::PreVote;
}

pub(super) fn quorum_checks(raft: &mut Raft) {
    raft.leadership = Leadership::CheckQuorum;
}

pub(super) fn read_index(raft: &mut Raft) {
    raft.reads = Reads::ReadIndex;
}

pub(super) fn single_entries(raft: &mut Raft) {
    raft.batch_entries_max = 1;
}

pub(super) fn pipelined(raft: &mut Raft) {
    raft.flow = Flow::Pipelined { messages_max: 2 };
}

/// The last node is a spare: it is no member at first, and may become one.
pub(super) fn one_spare(raft: &mut Raft) {
    let members = NodeSet::first(raft.members.len() - 1);
    raft.spares = raft.members.difference(members);
    raft.members = members;
}

/// The member `me` of a row, with its settings and its seeded bug, and within its limits.
pub(super) fn member(bounds: &RaftBounds, me: NodeId) -> Variant<Raft> {
    let last = bounds.limits.terms;
    let terms = match bounds.limits.candidates {
        Candidates::Anyone => 1..=last,
        Candidates::InTurn => me.0 + 1..=last.min(me.0 + 1),
        Candidates::FirstAndLast if me.0 == 0 => 1..=1,
        Candidates::FirstAndLast if bounds.all().iter().last() == Some(me) => 1..=last,
        // This range allows no election, because the next term is never 0.
        Candidates::FirstAndLast => 0..=0,
    };
    let mut member = bounds.variant(plain(me, bounds.all()));
    if bounds.limits.crash_empties_disk {
        member = member.bounded("a crash empties the disk", ReplacedDisk);
    }
    member.within(Terms(terms))
}

/// The terms that a node may begin when its election timer fires. A transfer of the leadership may
/// begin a later term. Terms are still bounded, because a model has only a finite number of
/// transfer requests.
#[derive(Debug)]
pub(super) struct Terms(pub(super) RangeInclusive<u64>);

impl Bound<Raft> for Terms {
    fn describe(&self) -> String {
        match (*self.0.start(), *self.0.end()) {
            (first, last) if last == 0 || last < first => "no election timer fires".to_owned(),
            (1, last) => format!("no election timer begins a term after {last}"),
            (first, last) if first == last => format!("an election timer begins only term {last}"),
            (first, last) => format!("an election timer begins only the terms {first} to {last}"),
        }
    }

    fn is_beyond(&self, state: &State<Raft>, timer: &Timer) -> bool {
        *timer == Timer::Election && !self.0.contains(&(state.durable.term.0 + 1))
    }
}

/// A disk that is empty after every crash.
#[derive(Debug)]
struct ReplacedDisk;

impl Mutation<Raft> for ReplacedDisk {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Raft>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Raft>,
    ) -> Volatile {
        *durable = Durable::default();
        correct(durable, out)
    }
}
