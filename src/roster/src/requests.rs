//! An operator's change, at the node that takes it.
//!
//! Any node takes a change, and sends it to the leader. Each [`Step`] can be repeated, so the node
//! simply asks again until it has an answer or its time is up.

use quorate_machine::{NodeId, NodeSet, state};

use crate::{Event, Failure, MemberError, Message, Node, Peer, Purpose, RaftCall, Timer};

state! {
    /// A change that only the leader can make.
    pub enum Step {
        /// Lists a new node in the roster, and makes it a learner.
        Add(Peer),
        Promote(u64),
        /// Removes a member, or a node that was listed and never became one.
        Remove(u64),
        /// Makes a voter the leader.
        Transfer(u64),
    }

    pub struct Change {
        pub step: Step,
        /// The nodes whose addresses resolve to that of a new one. No machine can look names up.
        pub at_same_address: NodeSet,
    }

    /// The obstacles after which a request is tried again.
    #[derive(Copy)]
    pub enum Patience {
        None,
        /// Only a learner that has yet to catch up.
        ForLearner,
        /// Any that may pass.
        Full,
    }

    /// Names one attempt of a request.
    #[derive(Copy)]
    pub struct Ticket {
        pub origin: NodeId,
        pub id: u64,
        pub attempt: u32,
    }

    pub struct Request {
        pub change: Change,
        pub patience: Patience,
        pub attempts: u32,
        /// The leader that has the attempt that is under way.
        pub asked: Option<NodeId>,
        /// True if an attempt may yet succeed, or has done so unnoticed.
        pub is_uncertain: bool,
        /// Once the step is taken: true if it had been taken before.
        pub was_taken: bool,
    }
}

impl Node<'_> {
    pub(crate) fn take(&mut self, id: u64, change: Change, patience: Patience) {
        if patience != Patience::None {
            self.out.set_timer(Timer::GiveUp(id));
            self.out.set_timer(Timer::GiveUpLearner(id));
        }
        let request = Request {
            change,
            patience,
            attempts: 0,
            asked: None,
            is_uncertain: false,
            was_taken: false,
        };
        self.volatile.requests.insert(id, request);
        self.attempt(id);
    }

    pub(crate) fn lose_patience(&mut self, id: u64, left: Patience) {
        if let Some(request) = self.volatile.requests.get_mut(&id) {
            request.patience = request.patience.min(left);
        }
    }

    pub(crate) fn attempt(&mut self, id: u64) {
        let leader = self.leader();
        let Some(request) = self.volatile.requests.get_mut(&id) else {
            return;
        };
        request.attempts = request.attempts.wrapping_add(1);
        request.asked = leader;
        let ticket = Ticket {
            origin: self.me,
            id,
            attempt: request.attempts,
        };
        let change = request.change.clone();
        match leader {
            None => self.end_attempt(id, Err(Failure::NotLeader)),
            Some(leader) if leader == self.me => self.on_ask(ticket, change),
            Some(leader) => {
                self.out.set_timer(Timer::NoAnswer(id));
                self.out.send(leader, Message::Ask(ticket, change));
            }
        }
    }

    /// Stops waiting for other nodes that no longer lead.
    pub(crate) fn notice_new_leader(&mut self) {
        let is_past = |asked| asked != self.me && Some(asked) != self.leader();
        let requests = self.volatile.requests.iter();
        let lost = requests.filter(|(_, request)| request.asked.is_some_and(is_past));
        for id in lost.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end_attempt(id, Err(Failure::Unknown));
        }
    }

    pub(crate) fn on_answer(&mut self, ticket: Ticket, outcome: Result<bool, Failure>) {
        let request = self.volatile.requests.get(&ticket.id);
        if request.is_some_and(|it| it.asked.is_some() && it.attempts == ticket.attempt) {
            self.end_attempt(ticket.id, outcome);
        }
    }

    pub(crate) fn end_attempt(&mut self, id: u64, outcome: Result<bool, Failure>) {
        self.out.cancel_timer(Timer::NoAnswer(id));
        let Some(request) = self.volatile.requests.get_mut(&id) else {
            return;
        };
        request.asked = None;
        let failure = match outcome {
            Ok(was_taken) => {
                let was_taken = was_taken && !request.is_uncertain;
                // A node that is removed never learns that from its log.
                if request.change.step == Step::Remove(self.me.0) {
                    return self.answer(id, Ok(was_taken));
                }
                // So the node's own status shows the change.
                request.was_taken = was_taken;
                let purpose = Purpose::Request(id);
                return self.out.emit(Event::Raft(purpose, RaftCall::CatchUp));
            }
            Err(failure) => failure,
        };
        request.is_uncertain |= failure == Failure::Unknown;
        let needed = match &failure {
            Failure::Refused(MemberError::LearnerBehind(_)) => Patience::ForLearner,
            Failure::NotLeader
            | Failure::Unknown
            | Failure::Refused(MemberError::ChangeUnderWay) => Patience::Full,
            // The leader has judged the step itself, so no earlier attempt can succeed either.
            Failure::Refused(_) => return self.answer(id, Err(failure)),
        };
        if request.patience >= needed {
            self.out.set_timer(Timer::Retry(id));
        } else if request.is_uncertain {
            self.answer(id, Err(Failure::Unknown));
        } else {
            self.answer(id, Err(failure));
        }
    }

    pub(crate) fn on_caught_up(&mut self, id: u64) {
        if let Some(&Request { was_taken, .. }) = self.volatile.requests.get(&id) {
            self.follow_log();
            self.answer(id, Ok(was_taken));
        }
    }

    fn answer(&mut self, id: u64, outcome: Result<bool, Failure>) {
        self.volatile.requests.remove(&id);
        self.out.cancel_timer(Timer::GiveUp(id));
        self.out.cancel_timer(Timer::GiveUpLearner(id));
        self.out.emit(Event::Answered(id, outcome));
    }
}
