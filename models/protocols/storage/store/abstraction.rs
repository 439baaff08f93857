//! The meaning of a machine that runs Paxos for each key, in the terms of `store.spec`.
//!
//! The strong store describes itself in the terms of [`KeyPaxos`], and this file turns those into
//! local state and facts. Every key is an instance of the specification of its own.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, Element, Machine, Map, NodeId, NodeSet};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Specification, Suggestions, Trusted, Value, View, hashed,
    pair, specification,
};
use quorate_values::kv::{Operation, Reply};

mod commands;
mod machine;

use commands::Dictionary;
pub use commands::Request;

/// Paxos for one key, under a leader.
pub static SPECIFICATION: Specification = specification!("store");

/// The oracle for the steps of a `Store`, or of the `Server` that contains it.
pub fn refinement<M: KeyPaxos>() -> Refinement<Key<M>> {
    Refinement::new(&SPECIFICATION, Key::all_of).among_other_worlds()
}

/// A machine that runs Paxos for each key.
pub trait KeyPaxos: Machine {
    /// All members of the cluster.
    fn members(&self) -> NodeSet;

    /// The keys whose versions or rounds a step changes, and those that its messages name.
    fn keys(step: &Step<'_, Self>) -> BTreeSet<String>;

    /// The state of a node, as far as it concerns one key.
    fn member(&self, state: &StateRef<'_, Self>, key: &str) -> Member;

    /// The meaning of a message for a key, if it has one.
    fn message(message: &Self::Message, key: &str) -> Option<Said>;

    /// The meaning of an event for a key, if it has one.
    fn event(event: &Self::Event, key: &str) -> Option<Said>;

    /// The answers that a step gives to calls, in their order. An answer that a node only passes on
    /// or repeats is left out, and so is the answer that the outcome is unknown.
    fn answers(step: &Step<'_, Self>) -> Vec<Answer>;

    /// A call that is in no round before a step, but that the node may execute in that step.
    fn new_request(step: &Step<'_, Self>, call_id: CallId) -> Option<Request>;
}

/// The state of a node for one key.
#[derive(Debug)]
pub struct Member {
    pub term: u64,
    pub vote: Option<NodeId>,
    pub role: Role,
    /// The version on disk.
    pub held: Version,
    /// The node will never begin this round or an earlier one, for any key.
    pub last_round: Value,
    /// The rounds in progress.
    pub rounds: Vec<Round>,
}

/// The role of a node in its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    Candidate { votes: NodeSet },
    Leader,
}

/// A version of a key. The default is the version of a key that was never written.
#[derive(Clone, Debug, Default)]
pub struct Version {
    pub term: u64,
    /// The place among the versions of the term.
    pub number: u64,
    pub value: Option<String>,
    /// True if the version is marked as chosen.
    pub is_chosen: bool,
}

impl Version {
    fn stamp(&self) -> Value {
        pair(self.term, self.number)
    }

    fn show(&self, view: &mut View<'_>) {
        view.fact("version", (self.stamp(), hashed(&self.value)));
        if self.is_chosen {
            view.fact("chosen", self.stamp());
        }
    }
}

/// A request to all members, and their answers so far.
#[derive(Debug)]
pub struct Round {
    pub id: Value,
    /// The calls that the round serves, in the order of their execution.
    pub command: Vec<Request>,
    /// The members that have answered the present phase.
    pub answered: NodeSet,
    pub phase: Phase,
}

/// The phase of a [`Round`].
#[derive(Debug)]
pub enum Phase {
    /// The members are asked for their versions.
    Asking { term: u64, newest: Version },
    /// The members are asked to accept a version.
    Offering {
        version: Version,
        /// The replies that are due once a majority has accepted, or `None` if the command is
        /// executed only then.
        replies: Option<Vec<Reply>>,
    },
}

/// The meaning of a message or of an event.
#[derive(Debug)]
pub enum Said {
    Vote {
        term: u64,
    },
    Ask {
        round: Value,
        term: u64,
    },
    Report {
        round: Value,
        version: Version,
    },
    Offer {
        round: Value,
        version: Version,
    },
    Accept {
        round: Value,
    },
    /// This version exists.
    Version(Version),
    /// A call is answered: see [`KeyPaxos::answers`].
    Answer,
}

/// The answer to a call.
#[derive(Debug)]
pub struct Answer {
    pub call_id: CallId,
    /// The reply, or `None` if the call is refused with the promise that it has no effect.
    pub reply: Option<Reply>,
    /// The version that the call wrote, if it began in the same step. This only guides the search.
    pub written: Option<Version>,
}

/// One key in one step of a node.
#[derive(Debug)]
pub struct Key<M> {
    name: String,
    me: NodeId,
    machine: M,
    before: Member,
    after: Member,
    /// The version in the report that caused the step.
    reported: Option<Version>,
    /// Commands with the replies that the step gives to them.
    told: Vec<(Value, Value)>,
    /// Rounds with their commands, of which the step refuses a write.
    spared: Vec<(Value, Value)>,
    /// The calls that begin and end in this step, as they do in a cluster of one.
    instant: Vec<(Value, Value, Option<Version>)>,
    dictionary: Dictionary,
}

/// The views hold all else that a verdict depends on, so keys can share their verdicts.
impl<M: KeyPaxos> Hash for Key<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.machine.members().hash(hasher);
    }
}

impl<M: KeyPaxos> Key<M> {
    /// The keys that a step concerns. Terms and roles are the same for all keys, so any one key can
    /// stand for those that the step leaves alone.
    pub(crate) fn all_of(step: &Step<'_, M>) -> Vec<Self> {
        let mut names = M::keys(step);
        if names.is_empty() {
            names.insert(String::new());
        }
        let mut answers = M::answers(step);
        let mut keys = names
            .into_iter()
            .map(|name| Self::new(step, name))
            .collect::<Vec<_>>();
        for key in &mut keys {
            key.take_answers(&mut answers);
        }
        for answer in answers {
            let Some(reply) = answer.reply else {
                continue; // The call was in no round, so it has written nothing.
            };
            // A reply to a call that the node does not have gets a command that does nothing.
            let request = M::new_request(step, answer.call_id);
            let name = request.as_ref().map(|it| it.operation.key().clone());
            let name = name.unwrap_or_default();
            let place = keys.iter().position(|it| it.name == name);
            let place = place.unwrap_or_else(|| {
                keys.push(Self::new(step, name));
                keys.len() - 1
            });
            let key = &mut keys[place];
            let command = key.dictionary.add_command(request.as_slice());
            let reply = key.dictionary.add_replies(&[reply]);
            if let Some(version) = &answer.written {
                key.dictionary.add_value(version.value.as_ref());
            }
            key.told.push((command, reply));
            key.instant.push((command, reply, answer.written));
        }
        keys
    }

    fn new(step: &Step<'_, M>, name: String) -> Self {
        let before = step.machine.member(&step.before, &name);
        let after = step.machine.member(&step.after, &name);
        let said = step.received.and_then(|(_, it)| M::message(it, &name));
        let reported = if let Some(Said::Report { version, .. }) = said {
            Some(version)
        } else {
            None
        };
        let mut dictionary = Dictionary::default();
        for version in [&before.held, &after.held].into_iter().chain(&reported) {
            dictionary.add_value(version.value.as_ref());
        }
        for round in before.rounds.iter().chain(&after.rounds) {
            dictionary.add_command(&round.command);
            match &round.phase {
                Phase::Asking { newest, .. } => dictionary.add_value(newest.value.as_ref()),
                Phase::Offering { version, replies } => {
                    dictionary.add_value(version.value.as_ref());
                    dictionary.add_replies(replies.as_deref().unwrap_or_default());
                }
            }
        }
        Self {
            name,
            me: step.node,
            machine: step.machine.clone(),
            before,
            after,
            reported,
            told: Vec::new(),
            spared: Vec::new(),
            instant: Vec::new(),
            dictionary,
        }
    }

    /// Removes the answers to the calls in this key's rounds, and notes what they claim.
    fn take_answers(&mut self, answers: &mut Vec<Answer>) {
        for round in &self.before.rounds {
            let mut replies = Vec::new();
            let mut refuses_a_write = false;
            for request in &round.command {
                let Some(place) = answers.iter().position(|it| it.call_id == request.call_id)
                else {
                    continue;
                };
                match answers.remove(place).reply {
                    Some(reply) => replies.push(reply),
                    None => refuses_a_write |= !matches!(request.operation, Operation::Get { .. }),
                }
            }
            if refuses_a_write {
                self.spared.push((round.id, hashed(&round.command)));
            }
            if !replies.is_empty() {
                let replies = self.dictionary.add_replies(&replies);
                self.told.push((hashed(&round.command), replies));
            }
        }
    }

    fn show(&self, from: NodeId, to: NodeId, said: Option<Said>, view: &mut View<'_>) {
        match said {
            Some(Said::Vote { term }) => view.fact("vote", (from, term, to)),
            Some(Said::Ask { round, term }) => view.fact("asks", (from, round, term)),
            Some(Said::Report { round, version }) => {
                view.fact("report", (from, to, round, version.stamp()));
                version.show(view);
            }
            Some(Said::Offer { round, version }) => {
                view.fact("offers", (from, round, version.stamp()));
                version.show(view);
            }
            Some(Said::Accept { round }) => view.fact("accepted", (from, to, round)),
            Some(Said::Version(version)) => version.show(view),
            Some(Said::Answer) if from == self.me => {
                for &(command, replies) in &self.told {
                    view.fact("told", (command, replies));
                }
                for &(round, command) in &self.spared {
                    view.fact("spared", (self.me, round, command));
                }
            }
            Some(Said::Answer) | None => {}
        }
    }

    fn show_round(&self, round: &Round, view: &mut View<'_>) {
        let (me, id, command) = (self.me, round.id, hashed(&round.command));
        match &round.phase {
            Phase::Asking { term, newest } => {
                view.local("open", (id, command));
                view.fact("asks", (me, id, *term));
                newest.show(view);
                for node in round.answered {
                    view.fact("report", (node, me, id, newest.stamp()));
                }
            }
            Phase::Offering { version, replies } => {
                view.fact("offers", (me, id, version.stamp()));
                version.show(view);
                for node in round.answered {
                    view.fact("accepted", (node, me, id));
                }
                match replies {
                    Some(replies) => view.fact("outcome", (me, id, command, hashed(replies))),
                    None => view.fact("spared", (me, id, command)),
                }
            }
        }
    }

    /// Suggests the actions by which a round has come to be as it is after the step.
    fn suggest_round(&self, round: &Round, suggestions: &mut Suggestions<'_>) {
        let (id, command) = (round.id, hashed(&round.command));
        let old = self.before.rounds.iter().find(|it| it.id == id);
        match old.map(|it| &it.phase) {
            None => suggestions.action("begin", (id, command)),
            Some(Phase::Asking { .. }) => {}
            Some(Phase::Offering { .. }) => return,
        }
        let Phase::Offering { version, replies } = &round.phase else {
            return;
        };
        let asked = self.before.rounds.iter().filter_map(|it| match &it.phase {
            Phase::Asking { newest, .. } => (it.command == round.command).then_some(newest),
            Phase::Offering { .. } => None,
        });
        let base = asked.chain(&self.reported).max_by_key(|it| it.stamp());
        let base = base.filter(|it| it.stamp() > self.before.held.stamp());
        let base = base.unwrap_or(&self.before.held);
        let Some(replies) = replies else {
            suggestions.action("copy", (base.stamp(), version.stamp(), hashed(&base.value)));
            return suggestions.action("confirm", (id, command));
        };
        Self::suggest_offer((id, command, hashed(replies)), base, version, suggestions);
    }

    /// Suggests the action by which a round offers `new` in the place of `old`.
    fn suggest_offer(
        (round, command, replies): (Value, Value, Value),
        old: &Version,
        new: &Version,
        suggestions: &mut Suggestions<'_>,
    ) {
        let (a, x) = (old.stamp(), hashed(&old.value));
        let (s, z) = (new.stamp(), hashed(&new.value));
        if a == s {
            suggestions.action("confirm", (round, command));
        } else {
            suggestions.action("write", (round, command, a, s, x, z, replies));
        }
    }
}

impl<M: KeyPaxos> Abstraction for Key<M> {
    type Machine = M;

    /// A step knows only the commands, values and replies that occur in it.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("does")];

    fn instance(&self) -> Value {
        hashed(&self.name)
    }

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        let member = self.machine.member(state, &self.name);
        view.local("term", member.term);
        if let Some(candidate) = member.vote {
            view.local("voted", candidate);
            view.fact("vote", (self.me, member.term, candidate));
        }
        match member.role {
            Role::Follower => {}
            Role::Candidate { votes } => {
                view.local("candidate", ());
                for voter in votes {
                    view.fact("vote", (voter, member.term, self.me));
                }
            }
            Role::Leader => view.local("leader", ()),
        }
        view.local("held", member.held.stamp());
        member.held.show(view);
        view.local("last", member.last_round);
        for round in &member.rounds {
            self.show_round(round, view);
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        self.show(from, to, M::message(message, &self.name), view);
    }

    fn event(&self, event: &M::Event, _: &Step<'_, M>, view: &mut View<'_>) {
        self.show(self.me, self.me, M::event(event, &self.name), view);
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let members = self.machine.members();
        (name == "majority").then(|| Quorum::at_least(members.majority(), members))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        match (name, arguments) {
            ("does", &[command, old, new, replies]) => {
                Some(self.dictionary.does(command, old, new, replies))
            }
            _ => None,
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("term_of", &[stamp]) => Some(stamp >> u64::BITS),
            ("absent", []) => Some(hashed(&None::<String>)),
            _ => None,
        }
    }

    /// A round's action has too many parameters to be found quickly among many pending calls.
    fn suggest(&self, _: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
        let Self { before, after, .. } = self;
        for round in &before.rounds {
            let ended = (round.id, hashed(&round.command));
            if matches!(round.phase, Phase::Asking { .. }) && self.spared.contains(&ended) {
                suggestions.action("abandon", ended);
            }
        }
        let is_new_term = before.term != after.term;
        if is_new_term {
            let campaigns = after.vote == Some(self.me);
            suggestions.action(if campaigns { "campaign" } else { "advance" }, after.term);
        }
        if after.role == Role::Leader && (is_new_term || before.role != Role::Leader) {
            suggestions.action("win", ());
        }
        // These calls have left no trace of their rounds, so any unused ones will do.
        let mut held = &before.held;
        for ((command, replies, written), round) in self.instant.iter().zip(before.last_round + 1..)
        {
            suggestions.action("begin", (round, *command));
            if let Some(written) = written {
                Self::suggest_offer((round, *command, *replies), held, written, suggestions);
                held = written;
            } else {
                suggestions.action("abandon", (round, *command));
            }
        }
        for round in &after.rounds {
            self.suggest_round(round, suggestions);
        }
    }
}

/// The keys whose entries were added, changed or removed between two versions of a map.
pub fn differences<'a, K: Element + Ord, V: Element + PartialEq>(
    old: &'a Map<K, V>,
    new: &'a Map<K, V>,
) -> impl Iterator<Item = &'a K> {
    let changed = new.changed_since(old).map(|(key, _)| key);
    changed.chain(new.removed_since(old))
}
