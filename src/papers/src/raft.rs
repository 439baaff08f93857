//! # Raft, as in Figure 2 of its paper
//!
//! Some servers keep the same log of commands, and apply it to the same state machine. Time is
//! divided into *terms*, and in each term at most one server is elected to lead. The leader appends
//! the clients' commands to its log, and makes the logs of the others equal to its own.
//!
//! Here each entry is written as the term in which a leader created it:
//!
//! ```text
//! index              1 2 3 4
//! leader             1 1 2 3    The leader sends entry 4, to follow (index 3, term 2).
//! follower, before   1 1 1      The follower has term 1 at index 3, so it refuses.
//! follower, after    1 1 2 3    The leader steps back, and sends entries 3 and 4, to follow
//!                               (index 2, term 1). That matches, so entry 3 is replaced.
//! ```
//!
//! Two of three servers now hold entry 4, which is of the leader's own term. So that entry is
//! *committed*, with all before it: the leader applies them, and answers its client. No later
//! leader can lack them, because it needs the vote of one of these two servers, and a server votes
//! only for a log that is at least as up to date as its own.
//!
//! The file has the four boxes of Figure 2, with their titles and their names: the state, the rules
//! for servers, and the two RPCs. It is the middle one of three layers:
//!
//! 1. `models/specs/raft.spec` is the specification. It is proved, for any size,
//!    that no two servers apply different commands at one index. Linearizability and liveness are
//!    only checked.
//! 2. This file is the paper's algorithm, checked to refine that specification.
//! 3. `src/protocols/src/consensus/raft.rs` is the full Raft, with every extension. It is checked
//!    to refine the same specification.
//!
//! **Source.** Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm*,
//! extended version, 2014. Each § below is a section of it.
//!
//! **Guarantees.** *Election Safety*, *Log Matching*, *Leader Completeness* and *State Machine
//! Safety*, as in Figure 3. The replies are *linearizable*. While a majority runs and all links
//! work, *every call returns*. `cargo model check raft_paper` checks this in small clusters.
//!
//! **Assumes.** No server is Byzantine, and a disk keeps what it has acknowledged. Servers may
//! crash, and messages may be lost, repeated and reordered.
//!
//! **Leaves out.** Changes of the members (§6), snapshots (§7), and the sessions, no-op entries and
//! fast reads of §8. The log only grows, and a leader repeats an entry in every request until the
//! follower has acknowledged it. Without pre-votes, one server that can send but hears nothing may
//! stop the cluster.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;
use core::time::Duration;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, Seq, state};

/// The number of a term. The first election is for term 1.
pub type Term = u64;
/// A position in the log. The first entry has index 1, so the entry at index `i` is `log[i - 1]`.
pub type Index = usize;
/// The replicated state machine: variables with one-letter names, as in Figure 1.
pub type Variables = BTreeMap<char, u64>;

type Server = Node<Raft>;

// ---- State ----

state! {
    /// The protocol, with its one setting.
    #[derive(Copy)]
    pub struct Raft {
        /// The most entries in one request: at least 1, and by default 128. Without a limit, a
        /// follower that lags would get ever longer requests, and so fall further behind.
        pub entries_max: usize,
    }

    /// Persistent state on all servers. A change is on disk before the step's messages leave.
    #[derive(Default)]
    pub struct Persistent {
        /// `currentTerm`: the latest term that this server has seen.
        pub current_term: Term,
        /// `votedFor`: the candidate that has this server's vote in the current term.
        pub voted_for: Option<NodeId>,
        /// `log[]`: the entries, committed or not.
        pub log: Seq<Entry>,
    }

    /// An entry of the log.
    pub struct Entry {
        /// The term in which a leader received the command.
        pub term: Term,
        /// The command for the state machine.
        pub command: Command,
    }

    /// A client's request. Its reply is the value that the variable had before, if it had one.
    #[derive(Copy)]
    pub enum Command {
        /// Gives a variable a new value.
        Set(char, u64),
        /// Reads a variable. A read goes through the log too, so that it cannot be stale.
        Get(char),
    }

    /// Volatile state on all servers. After a crash, the log is applied again from its beginning.
    #[derive(Default)]
    pub struct Volatile {
        /// `commitIndex`: the highest entry that is known to be committed.
        pub commit_index: Index,
        /// `lastApplied`: the highest entry that has been applied to `variables`.
        pub last_applied: Index,
        /// The state machine.
        pub variables: Variables,
        /// The part that this server plays in the current term.
        pub role: Role,
    }

    /// The three states of Figure 4.
    #[derive(Default)]
    pub enum Role {
        /// Only answers requests.
        #[default]
        Follower,
        /// Has the votes of these servers so far.
        Candidate(NodeSet),
        /// Has won the election.
        Leader(Leader),
    }

    /// Volatile state on leaders, which begins anew after each election.
    pub struct Leader {
        /// The leader's knowledge of each other server's log.
        pub followers: BTreeMap<NodeId, Progress>,
        /// The client requests that wait for a reply, by the index of their entry.
        pub waiting: BTreeMap<Index, CallId>,
    }

    /// A leader's knowledge of one follower's log.
    #[derive(Copy)]
    pub struct Progress {
        /// `nextIndex[]`: the next entry to send. This is a guess, which a refusal lowers.
        pub next_index: Index,
        /// `matchIndex[]`: the highest entry that the follower is known to hold.
        pub match_index: Index,
    }

    /// The two RPCs and their results. Each carries its sender's `currentTerm`. The network names
    /// the sender, so `candidateId` and `leaderId` need no fields.
    #[expect(missing_docs, reason = "the fields are those of Figure 2")]
    pub enum Message {
        /// A candidate asks for a vote, and names the last entry of its log.
        RequestVote { term: Term, last_log_index: Index, last_log_term: Term },
        /// The answer to `RequestVote`.
        RequestVoteResult { term: Term, vote_granted: bool },
        /// A leader sends entries, and names the one before them. A heartbeat has no entries.
        AppendEntries {
            term: Term,
            prev_log_index: Index,
            prev_log_term: Term,
            entries: Vec<Entry>,
            leader_commit: Index,
        },
        /// The answer to `AppendEntries`. An RPC knows its request, but a message does not, so
        /// `index` is added: the request's last entry on success, and else the one that is missing.
        AppendEntriesResult { term: Term, success: bool, index: Index },
    }

    /// A leader has only the second timer, and every other server only the first.
    pub enum Timer {
        /// No leader has been heard for too long.
        Election,
        /// The followers are due to hear from their leader.
        Heartbeat,
    }
}

impl Default for Raft {
    fn default() -> Self {
        Self { entries_max: 128 }
    }
}

impl Command {
    /// Executes the command, and returns its reply.
    pub fn apply(self, variables: &mut Variables) -> Option<u64> {
        match self {
            Self::Set(name, value) => variables.insert(name, value),
            Self::Get(name) => variables.get(&name).copied(),
        }
    }
}

impl Persistent {
    /// The term of the entry at `index`, if there is one. Every log has term 0 at index 0.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        match index {
            0 => Some(0),
            _ => self.log.get(index - 1).map(|entry| entry.term),
        }
    }

    /// The term and the index of the last entry. The greater pair is more *up to date* (§5.4.1).
    pub fn last(&self) -> (Term, Index) {
        let term = self.log.last().map_or(0, |entry| entry.term);
        (term, self.log.len())
    }
}

impl Message {
    /// The sender's `currentTerm`.
    pub fn term(&self) -> Term {
        match *self {
            Self::RequestVote { term, .. }
            | Self::RequestVoteResult { term, .. }
            | Self::AppendEntries { term, .. }
            | Self::AppendEntriesResult { term, .. } => term,
        }
    }
}

// ---- Rules for Servers ----

impl Protocol for Raft {
    type Call = Command;
    type Reply = Option<u64>;
    type Message = Message;
    type Timer = Timer;
    type Durable = Persistent;
    type Volatile = Volatile;

    fn on_start(&self, server: &mut Server) {
        server.set_timer(Timer::Election);
    }

    /// Leaders: append a client's command to the log, and reply once it is applied (§5.3).
    fn on_call(&self, server: &mut Server, id: CallId, command: Command) {
        let Role::Leader(leader) = &mut server.volatile.role else {
            return server.refuse(id);
        };
        let term = server.durable.current_term;
        server.durable.log.push(Entry { term, command });
        leader.waiting.insert(server.durable.log.len(), id);
        self.replicate(server);
        advance_commit_index(server); // The only server of a cluster is a majority.
    }

    fn on_message(&self, server: &mut Server, from: NodeId, message: Message) {
        // All servers: on seeing a later term, take it and become a follower (§5.1).
        if message.term() > server.durable.current_term {
            server.durable.current_term = message.term();
            server.durable.voted_for = None;
            become_follower(server);
        }
        let is_stale = message.term() < server.durable.current_term;
        match message {
            // Step 1 of both RPCs: reply false if term < currentTerm (§5.1).
            Message::RequestVote { .. } if is_stale => answer_vote(server, from, false),
            // The sender may since have become the leader of our term. It ignores index 0, so this
            // refusal cannot lower its nextIndex.
            Message::AppendEntries { .. } if is_stale => answer_entries(server, from, false, 0),
            // A result from an earlier term says nothing about this one.
            _ if is_stale => {}

            Message::RequestVote {
                last_log_index,
                last_log_term,
                ..
            } => on_request_vote(server, from, (last_log_term, last_log_index)),
            Message::RequestVoteResult { vote_granted, .. } => {
                if vote_granted {
                    self.count_vote(server, from);
                }
            }
            Message::AppendEntries {
                prev_log_index,
                prev_log_term,
                entries,
                leader_commit,
                ..
            } => {
                let previous = (prev_log_term, prev_log_index);
                on_append_entries(server, from, previous, entries, leader_commit);
            }
            Message::AppendEntriesResult { success, index, .. } => {
                self.update_progress(server, from, success, index);
            }
        }
    }

    fn on_timer(&self, server: &mut Server, timer: Timer) {
        match timer {
            Timer::Election => self.start_election(server),
            Timer::Heartbeat => self.replicate(server),
        }
    }

    /// Election timeouts are random, so that a split vote is unlikely to repeat (§5.2).
    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Election => Duration::from_millis(150)..Duration::from_millis(300),
            Timer::Heartbeat => Duration::from_millis(50)..Duration::from_millis(60),
        }
    }

    /// Not in the paper: a request must fit a message, in which an entry takes under 64 bytes.
    fn with_message_limit(self, bytes_max: usize) -> Self {
        let entries_max = self.entries_max.min(bytes_max / 64);
        Self { entries_max }
    }
}

/// All servers: while commitIndex > lastApplied, apply the next entry (§5.3).
fn apply_committed(server: &mut Server) {
    while server.volatile.commit_index > server.volatile.last_applied
        && let Some(entry) = server.durable.log.get(server.volatile.last_applied)
    {
        server.volatile.last_applied += 1;
        let reply = entry.command.apply(&mut server.volatile.variables);
        if let Role::Leader(leader) = &mut server.volatile.role
            && let Some(id) = leader.waiting.remove(&server.volatile.last_applied)
        {
            server.reply(id, reply);
        }
    }
}

fn become_follower(server: &mut Server) {
    if let Role::Leader(leader) = mem::replace(&mut server.volatile.role, Role::Follower) {
        server.cancel_timer(Timer::Heartbeat);
        server.set_timer(Timer::Election);
        // The next leader may commit these entries or replace them, so their outcome is unknown.
        for id in leader.waiting.into_values() {
            server.give_up(id);
        }
    }
}

impl Raft {
    /// Followers and candidates: when the election timeout elapses, start an election (§5.2).
    fn start_election(self, server: &mut Server) {
        // Only a forged message can bring the terms to their end. To reuse a term would be unsafe.
        let Some(term) = server.durable.current_term.checked_add(1) else {
            return;
        };
        server.durable.current_term = term;
        server.durable.voted_for = Some(server.id);
        server.volatile.role = Role::Candidate(NodeSet::EMPTY);
        server.set_timer(Timer::Election);
        let (last_log_term, last_log_index) = server.durable.last();
        server.broadcast(Message::RequestVote {
            term,
            last_log_index,
            last_log_term,
        });
        self.count_vote(server, server.id);
    }

    /// Candidates: with the votes of a majority, become the leader (§5.2).
    fn count_vote(self, server: &mut Server, voter: NodeId) {
        let Role::Candidate(votes) = &mut server.volatile.role else {
            return;
        };
        votes.insert(voter);
        if votes.len() >= server.members.majority() {
            self.become_leader(server);
        }
    }

    /// Leaders: upon election, send a heartbeat to each server (§5.2).
    fn become_leader(self, server: &mut Server) {
        let progress = Progress {
            next_index: server.durable.log.len() + 1,
            match_index: 0,
        };
        let others = server.members.difference(server.id.into());
        server.volatile.role = Role::Leader(Leader {
            followers: others.iter().map(|other| (other, progress)).collect(),
            waiting: BTreeMap::new(),
        });
        server.cancel_timer(Timer::Election);
        self.replicate(server);
    }

    /// Leaders: send each follower what it lacks, and repeat that while idle (§5.2, §5.3).
    fn replicate(self, server: &mut Server) {
        if let Role::Leader(leader) = &server.volatile.role {
            for (follower, progress) in leader.followers.clone() {
                self.send_entries(server, follower, progress.next_index);
            }
            server.set_timer(Timer::Heartbeat);
        }
    }

    /// Leaders: send the entries from nextIndex on. That index is at most one past the end of the
    /// log.
    fn send_entries(self, server: &mut Server, follower: NodeId, next_index: Index) {
        let prev_log_index = next_index - 1;
        let unacknowledged = server.durable.log.suffix(prev_log_index);
        let request = Message::AppendEntries {
            term: server.durable.current_term,
            prev_log_index,
            prev_log_term: server.durable.term_at(prev_log_index).unwrap_or(0),
            entries: unacknowledged.take(self.entries_max).cloned().collect(),
            leader_commit: server.volatile.commit_index,
        };
        server.send(follower, request);
    }

    /// Leaders: after a success, update nextIndex and matchIndex. After a failure, decrement
    /// nextIndex and retry (§5.3).
    fn update_progress(self, server: &mut Server, follower: NodeId, success: bool, index: Index) {
        let Role::Leader(leader) = &mut server.volatile.role else {
            return;
        };
        let Some(progress) = leader.followers.get_mut(&follower) else {
            return;
        };
        // A late or repeated result tells nothing new, and one beyond the log answers no request.
        if index <= progress.match_index || index > server.durable.log.len() {
            return;
        }
        if success {
            progress.match_index = index;
            progress.next_index = index + 1;
            advance_commit_index(server);
        } else if index == progress.next_index - 1 {
            progress.next_index = index;
            self.send_entries(server, follower, index);
        }
    }
}

/// Leaders: if there is an N > commitIndex such that a majority has matchIndex ≥ N, and
/// `log[N].term == currentTerm`, set commitIndex = N (§5.3, §5.4).
fn advance_commit_index(server: &mut Server) {
    let Role::Leader(leader) = &server.volatile.role else {
        return;
    };
    for n in server.volatile.commit_index + 1..=server.durable.log.len() {
        let has_entry = |follower: &&Progress| follower.match_index >= n;
        let copies = 1 + leader.followers.values().filter(has_entry).count();
        // An entry of an earlier term can be replaced even though a majority holds it (Figure 8).
        let is_of_this_term = server.durable.term_at(n) == Some(server.durable.current_term);
        if copies >= server.members.majority() && is_of_this_term {
            server.volatile.commit_index = n;
        }
    }
    apply_committed(server);
}

// ---- RequestVote RPC ----

/// The receiver's implementation. Step 1, the comparison of terms, is in `on_message`.
fn on_request_vote(server: &mut Server, candidate: NodeId, last: (Term, Index)) {
    // 2. If votedFor is null or candidateId, and the candidate's log is at least as up to date as
    //    the receiver's, grant the vote (§5.2, §5.4).
    let may_vote = server.durable.voted_for.is_none_or(|id| id == candidate);
    let vote_granted = may_vote && last >= server.durable.last();
    if vote_granted {
        server.durable.voted_for = Some(candidate);
        server.set_timer(Timer::Election);
    }
    answer_vote(server, candidate, vote_granted);
}

fn answer_vote(server: &mut Server, candidate: NodeId, vote_granted: bool) {
    let term = server.durable.current_term;
    server.send(candidate, Message::RequestVoteResult { term, vote_granted });
}

// ---- AppendEntries RPC ----

/// The receiver's implementation. Step 1, the comparison of terms, is in `on_message`.
fn on_append_entries(
    server: &mut Server,
    leader: NodeId,
    (prev_log_term, prev_log_index): (Term, Index),
    entries: Vec<Entry>,
    leader_commit: Index,
) {
    // This term has a leader, so a candidate gives up, and the election timeout begins anew (§5.2).
    become_follower(server);
    server.set_timer(Timer::Election);

    // 2. Reply false if the log has no entry at prevLogIndex whose term is prevLogTerm (§5.3).
    if server.durable.term_at(prev_log_index) != Some(prev_log_term) {
        return answer_entries(server, leader, false, prev_log_index);
    }
    let last_new_index = prev_log_index + entries.len();
    for (index, entry) in (prev_log_index + 1..).zip(entries) {
        // 3. If an existing entry conflicts with a new one, delete it and all that follow (§5.3).
        //    Without a conflict nothing is deleted, because this request may be an old one.
        if server.durable.term_at(index) != Some(entry.term) {
            server.durable.log.truncate(index - 1);
        }
        // 4. Append any new entries that are not already in the log.
        if index > server.durable.log.len() {
            server.durable.log.push(entry);
        }
    }
    // 5. If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, last new entry).
    //    A request may end before commitIndex, which must not decrease then.
    let known_committed = leader_commit.min(last_new_index);
    if known_committed > server.volatile.commit_index {
        server.volatile.commit_index = known_committed;
        apply_committed(server);
    }
    answer_entries(server, leader, true, last_new_index);
}

fn answer_entries(server: &mut Server, leader: NodeId, success: bool, index: Index) {
    let term = server.durable.current_term;
    let result = Message::AppendEntriesResult {
        term,
        success,
        index,
    };
    server.send(leader, result);
}
