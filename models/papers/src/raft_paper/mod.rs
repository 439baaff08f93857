//! The models of Figure 2 of the Raft paper, `src/papers/src/raft.rs`.
//!
//! Every model checks the properties of Figure 3, linearizability, that each step refines
//! `raft.spec`, and that client requests return once faults end, even if a minority stays down. The
//! models differ only in their [`Bounds`].

mod abstraction;
mod bugs;
mod fault_effects;
mod obsolete;
pub mod properties;
mod state_view;

use quorate_checker::calls::{REPLIES, SERVES_WHILE_PARTITION, TOLERATES};
use quorate_checker::check::{SoundnessCheck, Suite};
use quorate_checker::prefix::{N0, N1, N2, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_checker::prelude::*;
use quorate_checker::tooling::DynModel;
use quorate_papers::raft::Command::{self, Get, Set};
use quorate_papers::raft::{Message, Raft, Term, Timer, Variables};

pub use abstraction::SPECIFICATION;
use bugs::Bug;
use fault_effects::{replacing_a_crashed_leader, replacing_a_cut_off_leader, restarting_a_leader};
use properties::{
    ELECTION_SAFETY, FIGURE_3, LEADER_COMPLETENESS, LOG_MATCHING, STATE_MACHINE_SAFETY, applied,
    leads,
};

/// The size of a model. Its network may always lose, repeat and reorder messages.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub servers: usize,
    /// The highest term in the search. Liveness is checked by a fair, fault-free run from each
    /// reachable state, and those runs may go beyond this term.
    pub terms: Term,
    /// For each client, the requests that it makes one after the other, at any server.
    pub clients: &'static [&'static [Command]],
    pub crashes: u32,
    /// The number of times that some server is cut off from the others.
    pub partitions: u32,
    /// Whether a leader's timer fires in the search, and not only in the runs that check liveness.
    /// Without it, a follower learns of a commit only with the next entry.
    pub heartbeats: bool,
    /// The prefix: scripted steps that lead to the state in which the search begins.
    pub beginning: &'static [PrefixStep<Message, Timer>],
}

const ONE_CALL: Bounds = Bounds {
    servers: 3,
    terms: 1,
    clients: &[&[Set('x', 1)]],
    crashes: 0,
    partitions: 0,
    heartbeats: false,
    beginning: &[],
};

const ELECTIONS: Bounds = Bounds {
    terms: 2,
    clients: &[],
    crashes: 1,
    ..ONE_CALL
};

const TWO_TERMS: Bounds = Bounds {
    terms: 2,
    ..ONE_CALL
};

const WRITE_AND_READ: Bounds = Bounds {
    clients: &[&[Set('x', 1), Get('x')]],
    ..ONE_CALL
};

const ONE_CALL_AND_CRASH: Bounds = Bounds {
    crashes: 1,
    ..ONE_CALL
};

const CRASH: Bounds = Bounds {
    crashes: 1,
    ..WRITE_AND_READ
};

const NEW_LEADER: Bounds = Bounds {
    terms: 2,
    ..WRITE_AND_READ
};

const CRASH_AND_NEW_LEADER: Bounds = Bounds {
    crashes: 1,
    ..NEW_LEADER
};

/// Parts (a) and (b) of Figure 8, for which three servers are enough. n0 leads term 1 and n1 leads
/// term 2. Each appends an entry at index 1 that no other server receives.
const TWO_LEADERS: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::RequestVoteResult { .. })),
    client_calls(0, N0),
    fire(N1, pattern!(Timer::Election)),
    deliver(N1, N2, pattern!(Message::RequestVote { .. })),
    deliver(N2, N1, pattern!(Message::RequestVoteResult { .. })),
    deliver(N1, N0, pattern!(Message::RequestVote { .. })),
    client_calls(0, N1),
];

/// Parts (c) and (d) of Figure 8: two more terms, in which either entry may replace the other.
pub const FIGURE_8: Bounds = Bounds {
    terms: 4,
    clients: &[&[Set('x', 1), Set('x', 2)]],
    beginning: TWO_LEADERS,
    ..ONE_CALL
};

/// Part (e) of Figure 8: a third request lets a later leader commit an old entry beneath a new one.
const OLD_ENTRIES: Bounds = Bounds {
    clients: &[&[Set('x', 1), Set('x', 2), Get('x')]],
    ..FIGURE_8
};

impl Bounds {
    /// The bounds in words, such as "3 servers, 2 terms, 1 call".
    fn summary(self) -> String {
        let counts = [
            (self.servers as u64, "server", "servers"),
            (self.terms, "term", "terms"),
            (self.clients.concat().len() as u64, "call", "calls"),
            (self.crashes.into(), "crash", "crashes"),
            (self.partitions.into(), "partition", "partitions"),
            (self.beginning.len() as u64, "given step", "given steps"),
        ];
        let words = counts.iter().filter_map(|(count, one, many)| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            _ => Some(format!("{count} {many}")),
        });
        let heartbeats = self.heartbeats.then(|| "heartbeats".to_owned());
        words.chain(heartbeats).collect::<Vec<_>>().join(", ")
    }

    /// The model of this size, with all properties.
    pub fn model(self, name: &str) -> ModelOf<Raft> {
        let all = NodeSet::first(self.servers);
        let mut timers = match self.terms {
            1 => "1 term".to_owned(),
            terms => format!("{terms} terms"),
        };
        if !self.heartbeats {
            timers += "; no heartbeats";
        }
        let mut model = ClusterModel::of(name, self.servers, Raft::default())
            .state_view(state_view::draw)
            .describe(&self.summary())
            .begins_after(
                "n0 and n1 lead terms 1 and 2, and each appends an entry that nobody else has",
                self.beginning,
            )
            .crashes(all, self.crashes)
            // Requests for random runs. `draw` supplies the random choices.
            .random_calls(|draw| {
                let names = &['x', 'y', 'z'][..=draw.shape.any_index(3)];
                let name = draw.rng.any_of(names);
                draw.rng.any_of(&[Set(name, draw.id), Get(name)])
            })
            .random_settings(|rng, member| member.protocol.entries_max = 1 + rng.any_index(3))
            .timers_fire_if(&timers, move |state, timer| match timer {
                Timer::Election => state.durable.current_term < self.terms,
                Timer::Heartbeat => self.heartbeats,
            })
            // A reduction: a message is obsolete once its delivery can no longer have any effect.
            .drop_obsolete(
                move |sent, sender| obsolete::for_sender(sent, sender, self.terms),
                obsolete::for_receiver,
            )
            .refines(abstraction::refinement())
            .linearizable(|variables: &mut Variables, command| command.apply(variables));
        for (name, holds) in FIGURE_3 {
            // `of_nodes` declares that the property reads only the states of the nodes.
            model = model.always(of_nodes(name), move |nodes| {
                properties::of_all_pairs(nodes, holds)
            });
        }
        for calls in self.clients {
            model = model.client(calls.iter().copied());
        }
        if self.servers > 2 && !self.clients.is_empty() {
            model = model.tolerates(all, self.servers - all.majority());
        }
        if self.clients.is_empty() {
            // Without clients there are no replies, so this default property is removed.
            model = model.except(REPLIES);
        }
        if self.partitions > 0 {
            model = model.partitions(isolations(all), self.partitions);
        }
        if !self.heartbeats {
            // `never` exempts a kind of step from the check that each kind changes some state.
            model = model.never(kind!(fire Timer::Heartbeat));
        }
        if self.beginning.is_empty() {
            model = model.symmetric(all);
        }
        model
    }

    /// The model with a seeded bug.
    fn with_bug(self, name: &str, bug: Bug, summary: &str) -> DynModel {
        self.model(name).describe(summary).with_bug(bug).into()
    }
}

fn isolations(servers: NodeSet) -> Vec<Partition> {
    servers.iter().map(Partition::Isolate).collect()
}

/// A model in which a new client request must be served while any one of the `partitions` lasts.
fn under_partitions(name: &str, partitions: Vec<Partition>) -> ModelOf<Raft> {
    let to_elect = Duration::from_secs(2);
    let summary = format!("{}; then a partition that lasts", TWO_TERMS.summary());
    let model = TWO_TERMS.model(name).describe(&summary);
    model.serves_despite(partitions, to_elect, Get('x'))
}

/// A model that begins after [`TWO_LEADERS`]. Both writes have been requested by then, so the
/// search has no such step. n0 has abandoned the first write, so `except` removes the property that
/// it gets a reply.
fn after_two_leaders(bounds: Bounds, name: &str) -> ModelOf<Raft> {
    let model = bounds.model(name).never(kind!(call Command::Set));
    model.except("Set('x', 1) [call 1] gets a reply")
}

/// The model of [`FIGURE_8`], with a check that it reaches the dangerous state: a leader has copied
/// its old entry to a majority, and another server has been elected without that entry.
fn figure_8() -> ModelOf<Raft> {
    let model = after_two_leaders(FIGURE_8, "figure-8");
    let danger = "a new leader lacks an entry that a majority holds";
    model.sometimes(danger, |model| {
        let servers = model.running().map(|(_, server)| server);
        let (holders, others): (Vec<_>, Vec<_>) =
            servers.partition(|server| server.durable.term_at(1) == Some(1));
        holders.len() == 2 && leads(others[0]) && others[0].durable.current_term == 4
    })
}

/// The model of [`OLD_ENTRIES`], with a check that either of the two entries at index 1 can be the
/// one that is committed.
fn old_entries() -> ModelOf<Raft> {
    let mut model = after_two_leaders(OLD_ENTRIES, "old-entries");
    for (name, term) in [
        ("a later leader commits the entry of term 1", 1),
        ("a later leader commits the entry of term 2", 2),
    ] {
        model = model.sometimes(name, move |model| {
            let mut logs = model.running().map(|(_, server)| applied(server));
            logs.any(|log| matches!(log[..], [old, new] if old.term == term && new.term > 2))
        });
    }
    model
}

pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: [election_bugs(), log_bugs(), client_bugs()]
            .into_iter()
            .flatten()
            .collect(),
        // These check that the reductions of the search are sound.
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete after a crash", || {
                ONE_CALL_AND_CRASH.model("crash")
            }),
            SoundnessCheck::obsolete("obsolete in a later term", || {
                Bounds {
                    servers: 2,
                    ..TWO_TERMS
                }
                .model("two-terms")
            }),
            SoundnessCheck::symmetric("servers are symmetric", || ONE_CALL.model("one-call")),
        ],
        ..Suite::named(
            "raft_paper",
            "Raft as in its paper: Figure 2 in one file, without extensions",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let holds = |name, bounds: Bounds| Check::holds(move || bounds.model(name));
    // A search by subsumption skips a state if another one can do all that it can.
    let subsumed = |name, bounds: Bounds| Check::holds_by_subsumption(move || bounds.model(name));
    let partition = Bounds {
        partitions: 1,
        ..NEW_LEADER
    };
    let two_clients = Bounds {
        clients: &[&[Set('x', 1)], &[Get('x')]],
        heartbeats: true,
        ..ONE_CALL
    };
    let alone = Bounds {
        servers: 1,
        terms: 3,
        crashes: 2,
        ..WRITE_AND_READ
    };
    let three_terms = Bounds {
        terms: 3,
        ..WRITE_AND_READ
    };
    let with_servers = |servers, bounds| Bounds { servers, ..bounds };
    vec![
        holds("elections", ELECTIONS),
        holds("two-terms", TWO_TERMS),
        Check::holds(|| restarting_a_leader(CRASH.model("crash"))),
        Check::holds_by_subsumption(move || {
            replacing_a_cut_off_leader(partition.model("partition"))
        }),
        holds("two-clients", two_clients),
        holds("alone", alone),
        Check::holds_by_subsumption(|| {
            replacing_a_crashed_leader(CRASH_AND_NEW_LEADER.model("crash-and-new-leader"))
        }),
        subsumed("three-terms", three_terms),
        subsumed("four-servers", with_servers(4, TWO_TERMS)),
        subsumed("five-servers", with_servers(5, ONE_CALL_AND_CRASH)),
        Check::holds_by_subsumption(figure_8),
        Check::holds_by_subsumption(old_entries),
        Check::holds(|| under_partitions("permanent-partitions", isolations(NodeSet::first(3)))),
    ]
}

fn election_bugs() -> Vec<Check> {
    vec![
        Check::violates(ELECTION_SAFETY, || {
            let summary = "`votedFor` is not on disk, so a server votes again after a restart";
            ELECTIONS.with_bug("vote-forgotten", Bug::VoteForgotten, summary)
        }),
        Check::violates(ELECTION_SAFETY, || {
            let summary = "a candidate counts a vote that it got in an earlier term";
            ELECTIONS.with_bug("counts-old-votes", Bug::CountsOldVotes, summary)
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            let summary = "a server votes without comparing the logs";
            NEW_LEADER.with_bug("no-up-to-date-check", Bug::NoUpToDateCheck, summary)
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            let summary = "a voter compares the lengths of the logs, and not their last terms";
            FIGURE_8.with_bug("longest-log-wins", Bug::LongestLogWins, summary)
        }),
    ]
}

fn log_bugs() -> Vec<Check> {
    vec![
        Check::violates(STATE_MACHINE_SAFETY, || {
            let summary = "Figure 8: a leader counts copies to commit an entry of an earlier term";
            FIGURE_8.with_bug("figure-8-counted", Bug::CountsOldTerms, summary)
        }),
        Check::violates(LOG_MATCHING, || {
            let summary = "a follower ignores `prevLogTerm`";
            OLD_ENTRIES.with_bug("no-consistency-check", Bug::NoConsistencyCheck, summary)
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            let summary = "a follower deletes all entries after `prevLogIndex`, conflict or not";
            NEW_LEADER.with_bug("always-truncates", Bug::AlwaysTruncates, summary)
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            let summary = "the log is not on disk, so a restart loses acknowledged entries";
            CRASH_AND_NEW_LEADER.with_bug("log-forgotten", Bug::LogForgotten, summary)
        }),
    ]
}

fn client_bugs() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            let summary = "a leader answers a read from its own state, without the log";
            NEW_LEADER.with_bug("reads-locally", Bug::ReadsLocally, summary)
        }),
        Check::violates(RETURNS, || {
            let summary = "a deposed leader does not tell its clients";
            NEW_LEADER.with_bug("keeps-clients-waiting", Bug::KeepsClientsWaiting, summary)
        }),
        Check::violates(TOLERATES, || {
            let summary = "a leader does not decrement `nextIndex` after a refusal";
            NEW_LEADER.with_bug("never-steps-back", Bug::NeverStepsBack, summary)
        }),
        Check::violates(SERVES_WHILE_PARTITION, || {
            // A `Deaf` server can send, but receives nothing.
            let deaf = NodeSet::first(3).iter().map(Partition::Deaf).collect();
            under_partitions("deaf-server", deaf)
                .describe("no bug: a server that hears nothing begins one election after another")
        }),
    ]
}
