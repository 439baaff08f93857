//! # Raft
//!
//! A replicated log, and a state machine that every member builds from it. Members elect a leader
//! for a term. The leader appends commands to its log and replicates them. Once a majority stores
//! an entry of the leader's own term, that entry and all entries before it are committed. Every
//! member applies the committed entries in order.
//!
//! The state machine is a key-value store by default. To replicate your own, implement
//! [`StateMachine`], which the same [server] runs.
//!
//! - **Source.** Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm
//!   (Extended Version)*, 2014, cited as §; Ongaro, *Consensus: Bridging Theory and Practice*,
//!   2014, cited as thesis §.
//! - **Guarantees.** The five properties of the paper's Figure 3. Clients see one linearizable
//!   store, in which a retried command takes effect once.
//! - **Assumes.** Disks keep what they acknowledged, and no member is Byzantine. Only leases rely
//!   on clocks for safety. Liveness needs a majority, and timely messages.
//! - **Leaves out.** Messages that refuse a vote, incremental snapshots, and relaying through other
//!   members. The book has the full lists and the limits of the check, in
//!   `src/book/protocols/raft.md`.
//!
//! # Three layers
//!
//! 1. `models/specs/raft.spec` is the specification. It is proved, for any size,
//!    that no two members apply different commands at one index. `raft-linearizable.spec` adds
//!    that commands are linearizable. Reads by lease and liveness are only checked.
//! 2. `src/papers/src/raft.rs` is the paper's algorithm in one file, without extensions.
//! 3. This module is the full Raft: the paper's algorithm with the thesis's extensions.
//!    Its steps are checked against the specification.
//!
//! # An example
//!
//! A log is drawn as the terms of its entries, from index 1 on. n0 has just won term 3 with the
//! vote of n2, and has appended an entry. n1 still has an entry of term 1 that was never committed.
//!
//! ```text
//! n0  1 1 2 3    n0 sends `AppendEntries` with entry 4, after `previous` (index 3, term 2).
//! n1  1 1 1      n1 has term 1 at index 3, so it answers `Conflict`.
//!
//! n0  1 1 2 3    n0 lowers `next` for n1, and sends the entries from there on. n1 skips those that
//! n1  1 1 2 3    it has, replaces its entry 3, appends entry 4, and answers `Appended`.
//! ```
//!
//! n0 now sets `matching` for n1 to 4. Two of the three nodes have entry 4, which is of n0's own
//! term. So n0 commits and applies the entries up to 4, and its next message tells the followers.
//!
//! # The names of Figure 2
//!
//! | in the paper | here |
//! |---|---|
//! | `currentTerm`, `votedFor`, `log[]` | [`Durable::term`], [`Durable::vote`], [`Durable::log`] |
//! | `commitIndex`, `lastApplied` | [`Volatile::commit`] is both: an entry is applied at once |
//! | `nextIndex[]`, `matchIndex[]` | [`Progress::next`], [`Progress::matching`] |
//! | `candidateId`, `leaderId` | `from`, the sender of a message |
//! | `lastLogIndex`, `lastLogTerm` | `last` of [`Message::RequestVote`], a [`Position`] |
//! | `voteGranted` | true is [`Message::Vote`], and false is silence |
//! | `prevLogIndex`, `prevLogTerm` | `previous` of [`Message::AppendEntries`], a [`Position`] |
//! | `entries[]`, `leaderCommit` | `entries` and `commit` of [`Message::AppendEntries`] |
//! | `success` | true is [`Message::Appended`], and false is [`Message::Conflict`] |
//! | a higher `term` in a result | [`Message::Stale`] |
//!
//! Two names in the handlers are not in the paper:
//!
//! - [`Leading`] is the state of a node that is known to lead. [`Raft::leading`] tests the role and
//!   returns one, and the steps that only a leader takes are its methods. A commit can end the
//!   leadership, if it removes the leader from the cluster, so a handler tests again after one.
//! - `round` is a number that the leader puts into `AppendEntries` and that the follower repeats in
//!   its reply. The leader raises it to tell new replies from replies to earlier messages, chiefly
//!   to confirm for a read that it still leads (`reading.rs`). Ignore it on a first reading.
//!
//! # The rules of Figure 2
//!
//! | rule | function | file |
//! |---|---|---|
//! | **`RequestVote`**, steps 1 and 2 | [`Raft::on_request_vote`] | `election.rs` |
//! | **`AppendEntries`**, steps 1 to 5 | [`Raft::on_append_entries`] | `replication.rs` |
//! | **All servers:** apply committed entries | [`Raft::commit`] | `commitment.rs` |
//! | on a higher term, convert to follower | [`Raft::adopt_term`] | this file |
//! | **Followers:** respond to RPCs | [`Raft::on_message`] | this file |
//! | on a timeout, convert to candidate | [`Raft::on_election_timeout`] | `election.rs` |
//! | **Candidates:** start an election | [`Raft::become_candidate`] | `election.rs` |
//! | with a majority, become leader | [`Raft::on_vote`] | `election.rs` |
//! | on `AppendEntries`, convert to follower | [`Raft::follow`] | this file |
//! | on a timeout, start a new election | [`Raft::on_election_timeout`] | `election.rs` |
//! | **Leaders:** upon election, send heartbeats | [`Raft::become_leader`] | `election.rs` |
//! | repeat them while idle | [`Raft::on_heartbeat`] | `replication.rs` |
//! | append a client's command | [`Raft::on_command`] | `replication.rs` |
//! | respond once it is applied | [`Raft::commit`] | `commitment.rs` |
//! | send the entries from `nextIndex` on | [`Leading::send_entries`] | `replication.rs` |
//! | on success, update `matchIndex` | [`Raft::on_appended`] | `replication.rs` |
//! | on failure, decrement `nextIndex` | [`Raft::on_conflict`] | `replication.rs` |
//! | commit what a majority has of this term | [`Raft::advance_commit`] | `commitment.rs` |
//!
//! # The other files
//!
//! The state is in `durable.rs`, `volatile.rs`, `log.rs` and `store.rs`. Inputs and outputs are in
//! `message.rs` and `interface.rs`, and [`Raft`] itself is in `settings.rs`. A handler of Figure 2
//! reaches an extension by a named call, which you can skip on a first reading.
//!
//! | file | extension |
//! |---|---|
//! | `pre_vote.rs` | pre-votes, which keep a returning node from deposing a leader (thesis §9.6) |
//! | `quorum_check.rs` | a leader that no majority answers steps down (thesis §6.2) |
//! | `backoff.rs` | election timeouts that grow after failed elections |
//! | `conflict_hints.rs` | skipping a whole term after a conflict (§5.3) |
//! | `flow_control.rs` | pipelining and flow control (thesis §10.2.2) |
//! | `snapshot.rs`, `spool.rs` | log compaction and `InstallSnapshot` (§7) |
//! | `membership.rs`, `catch_up.rs` | membership changes (§6), and learners (thesis §4.2.1) |
//! | `reading.rs`, `lease.rs` | reads without a log entry (thesis §6.4) |
//! | `transfer.rs` | leadership transfer (thesis §3.10) |
//! | `server.rs` | Raft as `quorate serve` runs it: any member forwards client requests to the leader |
//! | `state_machine.rs`, `user_application.rs` | a state machine of your own, and its upgrades |
//! | `obsolete.rs` | the messages that the model checker may drop |

use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, NodeId, Outbox, State};

mod backoff;
mod catch_up;
mod commitment;
mod conflict_hints;
mod durable;
mod election;
mod flow_control;
mod interface;
mod lease;
mod local;
mod log;
mod membership;
mod message;
pub mod obsolete;
mod pieces;
mod pre_vote;
mod quorum_check;
mod reading;
mod replication;
pub mod server;
mod settings;
mod snapshot;
mod spool;
mod state_machine;
mod store;
mod transfer;
pub mod unchecked;
mod user_application;
mod volatile;

pub use crate::values::kv::{Operation, Reply, RequestId};
pub use catch_up::CatchUp;
pub use durable::{Change, Durable};
pub use flow_control::{InFlight, NO_WINDOW, Pace};
pub use interface::{Call, Event, Refusal, Request, Timer};
pub use lease::Lease;
pub use log::{Command, Entry, Index, Log, Position, Term};
pub use membership::{CurrentMembership, MemberChange, Membership};
pub use message::{Message, Rest};
pub use pieces::{Cursor, KeyPlace, Piece, Pieces};
pub use reading::Read;
pub use settings::{
    BATCH_BYTES_MAX, ELECTION_MIN_MS, Elections, FirstEntry, Flow, Leadership, MemberChanges,
    PENDING_MAX, Raft, Reads, Snapshots, Timeouts,
};
pub use snapshot::{Ahead, Chunk, Receiving, Sending, Snapshot};
pub use spool::Spool;
pub use state_machine::{Encoded, Previous, StateMachine};
pub use store::{Application, KeyValues, Store};
pub use transfer::{Outcome, Transfer};
pub use user_application::{
    Applied, Effects, Fragment, FragmentPlace, GROUP_BYTES, Guard, Instruction, Packed, Panicked,
    Unguarded, UserApplication,
};
pub use volatile::{Leader, Progress, Role, Volatile};

use election::Campaign;
use replication::AppendBody;
use volatile::Leading;

impl<A: Application> Machine for Raft<A> {
    type Call = Call<A>;
    type Message = Message<A>;
    type Timer = Timer;
    type Event = Event<A>;
    type Durable = Durable<A>;
    type Volatile = Volatile<A>;

    const CODEC: Codec = A::CODEC;

    /// §5.2: a node starts as a follower. Only its snapshot is known to be committed.
    fn boot(&self, durable: &mut Durable<A>, out: &mut Outbox<Self>) -> Volatile<A> {
        out.set_timer(Timer::Election);
        durable.spool.clear();
        let snapshot = &durable.snapshot;
        Volatile {
            role: Role::Follower { leader: None },
            commit: snapshot.position.index,
            store: snapshot.store.clone(),
            members: self.members_at(durable, durable.log.last().index),
            receiving: None,
            // With leases, a follower promises its leader not to vote. That promise is not durable,
            // so assume that one was made before the crash.
            promised: self.reads.by_lease(),
            doublings: 0,
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call<A>, out: &mut Outbox<Self>) {
        match call {
            Call::Command {
                call_id,
                request_id,
                operation,
            } => self.on_command(state, call_id, request_id, operation, out),
            Call::Read { call_id, key } => self.on_read(state, call_id, Some(key), out),
            Call::ReadIndex { call_id } => self.on_read(state, call_id, None, out),
            Call::Members { call_id, change } => self.on_change(state, call_id, change, out),
            Call::Transfer { call_id, to } => self.on_transfer(state, call_id, to, out),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message<A>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_peer(from) || state.volatile.precedes_joining(from, &message) {
            return;
        }
        match message {
            // The two RPCs of Figure 2, and their results.
            Message::RequestVote { term, last } => {
                self.on_request_vote(state, from, (term, last), Campaign::Timeout, out);
            }
            Message::Vote { term } => self.on_vote(state, from, term, out),
            Message::AppendEntries {
                term,
                previous,
                entries,
                commit,
                round,
            } => {
                let sent = AppendBody {
                    previous,
                    entries,
                    commit,
                    round,
                };
                self.on_append_entries(state, from, term, sent, out);
            }
            Message::Appended {
                term,
                matching,
                round,
            } => self.on_appended(state, from, term, matching, round, out),
            Message::Conflict {
                term,
                at,
                hint,
                round,
            } => self.on_conflict(state, from, term, (at, hint), round, out),
            Message::Stale { term } => self.adopt_term(state, term, out),

            // The extensions.
            Message::RequestPreVote { term, last } => {
                self.on_request_pre_vote(state, from, term, last, out);
            }
            Message::PreVote { term } => self.on_pre_vote(state, from, term, out),
            Message::InstallSnapshot { term, chunk } => {
                self.on_install_snapshot(state, from, term, chunk, out);
            }
            Message::Received {
                term,
                position,
                offset,
                round,
            } => self.on_received(state, from, term, (position, offset), round, out),
            Message::TimeoutNow { term } => self.on_timeout_now(state, from, term, out),
            Message::RequestVoteAsTransferee { term, last } => {
                self.on_request_vote(state, from, (term, last), Campaign::Transfer, out);
            }
            // Only a `Server` sends these messages, and it handles them before Raft sees them.
            Message::Forward(_) | Message::Answer(..) | Message::ReadIndex(..) => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election | Timer::LongElection(_) => self.on_election_timeout(state, out),
            Timer::Heartbeat => self.on_heartbeat(state, out),
            Timer::Quorum => self.on_quorum_check(state, out),
            Timer::Transfer => self.on_transfer_timeout(state, out),
            Timer::Lease(round) => self.on_lease_timeout(state, round, out),
            Timer::Spooled { attempt, pieces } => state.durable.spool.on_written(attempt, pieces),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let milliseconds = |count: u32| Duration::from_millis(count.into());
        let up_to_a_part_more = |ms: u32, parts: u32| {
            let shortest = milliseconds(ms);
            shortest..shortest + shortest / parts
        };
        let timeouts = &self.timeouts;
        match timer {
            // §5.2: election timeouts are random, so that split votes are rare.
            Timer::Election => spread(timeouts.election_ms, 100),
            Timer::LongElection(doublings) => {
                let factor = backoff::factor(*doublings);
                spread(timeouts.election_ms.saturating_mul(factor), 100)
            }
            Timer::Transfer => spread(timeouts.transfer_ms, 100),
            // This timer must not fire late, or the leader would serve reads under an expired
            // lease.
            Timer::Lease(_) => {
                let most = self.reads.lease_ms(timeouts.election_ms);
                milliseconds(most.saturating_sub(1))..milliseconds(most)
            }
            Timer::Heartbeat => up_to_a_part_more(timeouts.heartbeat_ms, 3),
            Timer::Quorum => up_to_a_part_more(timeouts.quorum_check_ms, 30),
            Timer::Spooled { .. } => Duration::ZERO..Duration::from_nanos(1),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Durable {
            term,
            vote,
            snapshot,
            log,
            committed: _,
            spool: _,
        } = &state.durable;
        let last = log.last();
        let members = &state.volatile.members.membership;
        let sound = match &state.volatile.role {
            Role::Follower { .. } | Role::PreCandidate { .. } => true,
            // §5.2: a candidate votes for itself, and with a quorum of votes it becomes the leader.
            Role::Candidate { votes } => {
                *vote == Some(self.me) && votes.contains(self.me) && !members.is_quorum(*votes)
            }
            Role::Leader(leader) => {
                leader.lease.holds(leader.round)
                    && leader.progress.values().all(|progress| {
                        progress.matching < progress.next && progress.matching <= last.index
                    })
            }
        };
        let commit = state.volatile.commit;
        // Compacted entries are in the snapshot, and the snapshot is committed.
        let compacted = log.base().index <= snapshot.position.index
            && snapshot.position.index <= commit
            && log.contains(snapshot.position);
        let is_understood = state.volatile.store.values.failure().is_none();
        sound && compacted && is_understood && last.term <= *term && commit <= last.index
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        state.volatile.store.values.failure()
    }

    fn call_id(call: &Call<A>) -> Option<CallId> {
        let (Call::Command { call_id, .. }
        | Call::Read { call_id, .. }
        | Call::ReadIndex { call_id }
        | Call::Members { call_id, .. }
        | Call::Transfer { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event<A>) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Replied { call_id, .. }
            | Event::ReadIndex { call_id, .. }
            | Event::Transferred { call_id, .. } => Some((*call_id, Answer::Reply(()))),
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Abandoned { call_id } => Some((*call_id, Answer::Unknown)),
            Event::Elected { .. }
            | Event::Proposed { .. }
            | Event::Decided { .. }
            | Event::Committed { .. }
            | Event::Installed { .. }
            | Event::Leased { .. }
            | Event::LeaseEnded { .. } => None,
        }
    }
}

// The rules about terms and roles, which all handlers share.
impl<A: Application> Raft<A> {
    /// Figure 2, all servers: if a request or response contains a term above `currentTerm`, set
    /// `currentTerm` to it and convert to follower (§5.1).
    ///
    /// Of the responses, only [`Message::Stale`] can have a higher term. All others repeat the term
    /// of their request.
    fn adopt_term(&self, state: &mut State<Self>, term: Term, out: &mut Outbox<Self>) {
        if term > state.durable.term {
            state.durable.term = term;
            // A vote belongs to one term, so the node may vote again in the new term.
            state.durable.vote = None;
            self.become_follower(state, None, out);
        }
    }

    /// Figure 2, step 1 of both RPCs: reply false if `term` is below `currentTerm` (§5.1). Returns
    /// true if the request was rejected.
    fn reject_if_stale(
        &self,
        state: &State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) -> bool {
        let is_stale = term < state.durable.term;
        if is_stale && self.answers_stale() {
            let term = state.durable.term;
            out.send(from, Message::Stale { term });
        }
        is_stale
    }

    /// True if a request of an earlier term is answered with [`Message::Stale`].
    ///
    /// The paper always answers. With plain elections that is unnecessary: the node with the higher
    /// term will campaign, or announce its term if it has no vote. The other settings need the
    /// answer. Pre-votes do not spread terms, a leader that checks its quorum should not have to
    /// wait, and a member that promised a leader not to vote (for a lease) ignores requests for
    /// votes. Without the answer, a member of a higher term could neither follow nor lead.
    fn answers_stale(&self) -> bool {
        self.elections == Elections::PreVote
            || self.leadership == Leadership::CheckQuorum
            || self.reads.by_lease()
    }

    /// Figure 2, candidates: on `AppendEntries` from the new leader, convert to follower. A message
    /// of the leader also restarts the election timer (§5.2).
    fn follow(&self, state: &mut State<Self>, leader: NodeId, out: &mut Outbox<Self>) {
        self.become_follower(state, Some(leader), out);
        Self::set_election_timer(state, 0, out);
        self.make_lease_promise(state);
    }

    /// Becomes a follower, of `leader` if one is known. A former leader abandons its client
    /// requests.
    fn become_follower(
        &self,
        state: &mut State<Self>,
        leader: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        // The leader is remembered only in order to refuse pre-votes.
        let leader = leader.filter(|_| self.elections == Elections::PreVote);
        let before = core::mem::replace(&mut state.volatile.role, Role::Follower { leader });
        let Role::Leader(mut former) = before else {
            return;
        };
        // A later leader may still commit these entries, so the client requests are not refused.
        for call_id in former.waiting.values() {
            out.emit(Event::Abandoned { call_id: *call_id });
        }
        former.abandon_reads(out);
        former.lease.end(out);
        former.yield_transfer(out);
        out.cancel_timer(Timer::Heartbeat);
        out.cancel_timer(Timer::Quorum);
        out.set_timer(Timer::Election);
    }
}
