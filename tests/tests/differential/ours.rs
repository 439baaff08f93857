//! A member that runs our Raft, and its seeded bugs.

use std::collections::BTreeSet;
use std::convert::Infallible;

use quorate_machine::{
    Durable as _, Input, Machine as _, NodeId, NodeSet, Outbox, Output, Sealed, State, Step,
};
use quorate_protocols::consensus::raft::{
    Call, Command, Durable, Elections, Entry, Event, FirstEntry, Index, Leadership, Log,
    MemberChanges, Message, NO_WINDOW, Position, Raft, Reads, Role, Snapshots, Timeouts, Timer,
    unchecked,
};

use crate::member::{Effects, Kind, Member, MemberState, Settings};
use crate::translation::AnyMessage;

/// A seeded bug. Each changes the inputs, the outputs or the disk of the correct machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    VotesTwice,
    VotesForAnyLog,
    /// Appends entries wherever its log ends, and acknowledges them at the intended index.
    NoConsistencyCheck,
    AcknowledgesWithoutAppending,
    /// Commits its own log up to the leader's commit index, whether the entries match or not.
    CommitsItsTail,
    NeverAcknowledges,
    NothingPersisted,
    Panics,
    CountsLateVotes,
    MatchIndexOffByOne,
    /// Goes back to the start of the log, whatever the hint.
    GoesBackTooFar,
    IgnoresLaterTerm,
}

#[derive(Debug)]
pub(crate) struct Ours {
    machine: Raft,
    state: State<Raft>,
    /// The result of all persisted changes.
    durable: Durable,
    timers: BTreeSet<Timer>,
    bug: Option<Bug>,
}

/// Our machine, with only the features whose messages can be translated.
fn machine(me: NodeId, settings: Settings) -> Raft {
    Raft {
        me,
        members: NodeSet::first(settings.members),
        spares: NodeSet::EMPTY,
        elections: Elections::Direct,
        first_entry: FirstEntry::NoOp,
        leadership: Leadership::UntilDeposed,
        reads: Reads::Log,
        application: std::marker::PhantomData,
        batch_entries_max: settings.batch,
        batch_bytes_max: 1000,
        window_bytes_max: NO_WINDOW,
        timeouts: Timeouts::DEFAULT,
        election_doublings_max: 0,
        small_snapshot_bytes: usize::MAX,
        clients_max: u32::MAX,
        pending_max: usize::MAX,
        flow: settings.flow,
        snapshots: Snapshots::Never,
        changes: MemberChanges::Never,
    }
}

impl Member for Ours {
    fn kind(&self) -> Kind {
        Kind::Ours
    }

    fn receive(&mut self, from: NodeId, message: AnyMessage) -> Effects {
        let message = message.into_ours();
        match self.bug {
            None => self.step(Input::Message { from, message }),
            Some(bug) => self.modify_input(bug, from, message),
        }
    }

    fn campaign(&mut self) -> Effects {
        self.fire(Timer::Election)
    }

    fn heartbeat(&mut self) -> Effects {
        self.fire(Timer::Heartbeat)
    }

    fn propose(&mut self, command: &Command) -> Effects {
        let Command::Apply {
            request_id,
            operation,
        } = command
        else {
            unreachable!("no client asks for {command:?}");
        };
        self.step(Input::Call(Call::Command {
            call_id: request_id.serial,
            request_id: *request_id,
            operation: operation.clone(),
        }))
    }

    fn restart(&mut self) -> Effects {
        if self.bug == Some(Bug::NothingPersisted) {
            self.durable = Durable::default();
        }
        let Step { state, sealed } = quorate_machine::boot(&self.machine, self.durable.clone());
        self.state = state;
        self.timers.clear();
        self.persist(sealed)
    }

    fn seen(&self) -> MemberState {
        let durable = &self.state.durable;
        MemberState {
            term: durable.term,
            vote: durable.vote,
            log: durable.log.after(Index(0), u32::MAX),
            commit: self.state.volatile.commit.0,
            leads: matches!(self.state.volatile.role, Role::Leader(_)),
        }
    }
}

impl Ours {
    /// A follower in this state.
    pub(crate) fn at(me: NodeId, settings: Settings, bug: Option<Bug>, seen: &MemberState) -> Self {
        let machine = machine(me, settings);
        let mut log = Log::default();
        for entry in &seen.log {
            log.push(entry.clone());
        }
        let durable = Durable {
            term: seen.term,
            vote: seen.vote,
            log,
            ..Durable::default()
        };
        let Step { state, sealed } = quorate_machine::boot(&machine, durable.clone());
        let mut ours = Self {
            machine,
            state,
            durable,
            timers: BTreeSet::new(),
            bug,
        };
        ours.persist(sealed);
        ours.commit(seen.commit);
        ours
    }

    fn fire(&mut self, timer: Timer) -> Effects {
        if self.timers.remove(&timer) {
            self.step(Input::Timer(timer))
        } else {
            Effects::default()
        }
    }

    fn step(&mut self, input: Input<Raft>) -> Effects {
        let Step { state, sealed } =
            quorate_machine::step(&self.machine, self.state.clone(), input);
        let holds = self.bug.is_some() || self.machine.holds(&state);
        assert!(holds, "{state:?}");
        self.state = state;
        self.persist(sealed)
    }

    /// Persists the changes of a step, and then releases its outputs.
    fn persist(&mut self, sealed: Sealed<Raft>) -> Effects {
        let durable = &mut self.durable;
        let written = sealed.persist(|changes| {
            for change in changes {
                durable.apply(change.clone());
            }
            Ok::<(), Infallible>(())
        });
        let Ok(outputs) = written;
        self.collect(outputs)
    }

    fn collect(&mut self, outputs: impl IntoIterator<Item = Output<Raft>>) -> Effects {
        let mut effects = Effects::default();
        for output in outputs {
            match output {
                Output::Send { to, message } => effects.sent.push((to, AnyMessage::Ours(message))),
                Output::SetTimer(timer) => {
                    self.timers.insert(timer);
                }
                Output::CancelTimer(timer) => {
                    self.timers.remove(&timer);
                }
                Output::Event(Event::Committed { index, entry, .. }) => {
                    effects.committed.push((index.0, entry));
                }
                Output::Event(Event::Elected { term, .. }) => effects.elected = Some(term),
                Output::Event(_) => {}
            }
        }
        effects
    }

    /// Advances the commit index, at most to the end of the log.
    fn commit(&mut self, until: u64) -> Effects {
        let mut out = Outbox::default();
        let until = Index(until).min(self.last().index);
        unchecked::commit(&self.machine, &mut self.state, until, &mut out);
        self.collect(out.drain())
    }

    fn last(&self) -> Position {
        self.state.durable.log.last()
    }

    fn modify_input(&mut self, bug: Bug, from: NodeId, mut message: Message) -> Effects {
        match (bug, &mut message) {
            (Bug::VotesTwice, Message::RequestVote { .. }) => self.state.durable.vote = None,
            (Bug::Panics, Message::RequestVote { .. }) => panic!("the seeded bug"),
            (Bug::VotesForAnyLog, Message::RequestVote { last, .. }) => {
                *last = self.last().max(*last);
            }
            (Bug::CountsLateVotes, Message::Vote { term }) => *term = self.state.durable.term,
            (Bug::MatchIndexOffByOne, Message::Appended { matching, .. }) => {
                *matching = matching.next().min(self.last().index);
            }
            (Bug::GoesBackTooFar, Message::Conflict { hint, .. }) => {
                *hint = Position::default();
            }
            (Bug::IgnoresLaterTerm, Message::Stale { .. }) => return Effects::default(),
            (
                Bug::NoConsistencyCheck
                | Bug::AcknowledgesWithoutAppending
                | Bug::CommitsItsTail
                | Bug::NeverAcknowledges,
                Message::AppendEntries {
                    previous,
                    entries,
                    commit,
                    ..
                },
            ) => {
                let matched = previous.index.0 + entries.len() as u64;
                let until = *commit;
                if bug == Bug::NoConsistencyCheck && !entries.is_empty() {
                    *previous = self.last();
                }
                if bug == Bug::AcknowledgesWithoutAppending {
                    entries.clear();
                }
                let effects = self.step(Input::Message { from, message });
                return self.modify_output(bug, effects, matched, until);
            }
            _ => {}
        }
        self.step(Input::Message { from, message })
    }

    /// Changes the effects of an `AppendEntries` that ends at `matched`.
    fn modify_output(
        &mut self,
        bug: Bug,
        mut effects: Effects,
        matched: u64,
        commit: Index,
    ) -> Effects {
        match bug {
            Bug::NoConsistencyCheck | Bug::AcknowledgesWithoutAppending => {
                for (_, message) in &mut effects.sent {
                    if let AnyMessage::Ours(Message::Appended { matching, .. }) = message {
                        *matching = Index(matched);
                    }
                }
            }
            Bug::CommitsItsTail => {
                let more: Vec<(u64, Entry)> = self.commit(commit.0).committed;
                effects.committed.extend(more);
            }
            Bug::NeverAcknowledges => effects.sent.clear(),
            Bug::VotesTwice
            | Bug::VotesForAnyLog
            | Bug::NothingPersisted
            | Bug::Panics
            | Bug::CountsLateVotes
            | Bug::MatchIndexOffByOne
            | Bug::GoesBackTooFar
            | Bug::IgnoresLaterTerm => {}
        }
        effects
    }
}
