//! Differential tests of our Raft ("ours") against the crate `raft` of `TiKV`, a port of etcd's
//! ("theirs").
//!
//! Both implement one paper, so members of both kinds can form one cluster: [`translation`]
//! converts their messages, [`cluster`] injects the faults that a seed chooses, and [`history`]
//! checks the properties of Figure 3 over the whole run (`mixed.rs`). `side_by_side.rs` gives one
//! member of each kind the same state and the same input, and compares the results.
//!
//! # The translation
//!
//! A message between members of different kinds is translated on arrival, one to one.
//!
//! | theirs | ours | lost |
//! |---|---|---|
//! | `MsgRequestVote` | `RequestVote` | the sender's commit index, which theirs may adopt |
//! | `MsgRequestVoteResponse` | `Vote` | |
//! | the same, rejected | `Stale` | the rejection: ours count none, and read only the term |
//! | `MsgAppend` | `AppendEntries` | |
//! | `MsgAppendResponse` | `Appended` | the sender's commit index, which theirs only display |
//! | the same, rejected | `Conflict` | the same |
//! | `MsgHeartbeat` | empty `AppendEntries` after its commit index | |
//! | `MsgHeartbeatResponse` | `Appended`, with a reserved round | |
//!
//! Our heartbeat is an empty `AppendEntries`, which becomes an empty `MsgAppend`. Theirs carries
//! only a commit index that the receiver is known to have. Ours need the term at that index too, so
//! the translation adds it from the sender's log, in a field that theirs do not read. It adds
//! nothing else. Our rounds are all 0, because reads go through the log; a reserved round, which
//! ours echo, distinguishes the answer to a heartbeat from the answer to an append.
//!
//! [`translation::round_trips`] checks that each translated message loses only what the table
//! lists. Ours send no `Stale` in these settings. A rejection never brings ours a higher term,
//! because theirs do not answer requests of earlier terms.
//!
//! # Not compared
//!
//! Timeouts, pre-votes and check-quorum differ on purpose (theirs count ticks, ours set timers), so
//! the seed decides who campaigns and when. Snapshots, reads and membership changes have no message
//! in common. Both kinds persist before they send, although a leader of theirs could send first.
//! Batching and retransmission are up to each implementation.
//!
//! Theirs persist the commit index; ours learn it again. Theirs panic on some messages that no
//! correct member sends; ours ignore them. The translation panics on a message without a
//! counterpart.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod application;
mod cluster;
mod history;
mod member;
mod mixed;
mod ours;
mod side_by_side;
mod theirs;
mod translation;

use cluster::{Counts, Plan, run};
use history::Property;
use member::{Kind, Member, MemberState, Settings};
use ours::Bug;
