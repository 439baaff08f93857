//! Request processing at the leader: one group of requests per key at a time.

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;

use super::record::is_forged;
use super::{
    Event, KEYS_MAX, Leader, Message, Phase, Purpose, Record, Refusal, Request, Role, Status,
    Store, Term, Timer, Work, Write,
};
use quorate_machine::{NodeId, NodeSet, Outbox, Seq, State};

impl Store {
    /// Queues a request, or refuses it.
    pub(super) fn on_request(
        &self,
        state: &mut State<Self>,
        key: String,
        request: Request,
        out: &mut Outbox<Self>,
    ) {
        let refused = |call_id, refusal| Event::Refused { call_id, refusal };
        let call_id = request.call_id;
        if request.action.is_too_long(&key) {
            return out.emit(refused(call_id, Refusal::TooLong));
        }
        let leader = match &mut state.volatile.role {
            Role::Leader(leader) => leader,
            Role::Follower { leader } => {
                let leader = *leader;
                return out.emit(refused(call_id, Refusal::NotLeader { leader }));
            }
            Role::Candidate { .. } => {
                return out.emit(refused(call_id, Refusal::NotLeader { leader: None }));
            }
        };
        let keys = leader.work.len();
        match leader.work.get_mut(&key) {
            Some(work) if work.has_room_for(&request) => work.requests.push(request),
            None if keys < KEYS_MAX => {
                self.begin(state, &key, Seq::from_iter([request]), out);
            }
            Some(_) | None => out.emit(refused(call_id, Refusal::Busy)),
        }
    }

    /// Starts the next group of `requests`. A write needs no inquiry if this leader has already
    /// committed a write of the key in this term: no newer record can exist in this term, and the
    /// prepare phase confirms that the term is still current.
    fn begin(
        &self,
        state: &mut State<Self>,
        key: &String,
        requests: Seq<Request>,
        out: &mut Outbox<Self>,
    ) {
        let own = state.durable.records.get(key);
        let first_with_id = requests.iter().position(Request::has_id);
        let mut work = Work {
            group: first_with_id.map_or(requests.len(), |place| place + 1),
            requests,
            answers: Vec::new(),
            number: 0,
            // This member's record is the first report.
            phase: Phase::Inquiring {
                answered: NodeSet::from_iter([self.me]),
                newest: own.cloned(),
            },
        };
        let is_known = own.is_some_and(|record| {
            (record.term, record.status) == (state.durable.term, Status::Committed)
        });
        if is_known
            && leader(state).is_some()
            && let (answers, Some(write)) =
                work.execute(own, &state.volatile.expired, self.clients_max)
        {
            work.answers = answers;
            return self.prepare(state, key, work, write, Purpose::Request, out);
        }
        self.start_round(state, key, work, out);
        self.end_inquiry(state, key, out);
    }

    /// Starts the prepare phase. The leader persists the record before it sends it; once the write
    /// is decided, that record is the log of the decision.
    fn prepare(
        &self,
        state: &mut State<Self>,
        key: &String,
        mut work: Work,
        write: Write,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) {
        let record = Record::prepared(state.durable.term, write);
        state
            .durable
            .note_expired(key, &record, &mut state.volatile.expired);
        state.durable.records.insert(key.clone(), record);
        work.phase = Phase::Preparing {
            prepared: NodeSet::from_iter([self.me]),
            purpose,
        };
        self.start_round(state, key, work, out);
        self.end_prepare(state, key, out);
    }

    /// Starts the phase of `work` in a new round, so that answers to older rounds are recognized.
    fn start_round(
        &self,
        state: &mut State<Self>,
        key: &str,
        mut work: Work,
        out: &mut Outbox<Self>,
    ) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        work.number = leader.next;
        leader.next = leader.next.saturating_add(1);
        leader.work.insert(key.to_owned(), work);
        self.send_requests(state, key, out);
    }

    /// Counts a report, and keeps the newest record.
    pub(super) fn on_report(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        round: (Term, u64),
        key: &String,
        record: Option<Record>,
        out: &mut Outbox<Self>,
    ) {
        let term = state.durable.term;
        let Some(work) = work_of_round(state, round, key) else {
            return; // The report is for a round that has ended.
        };
        let Phase::Inquiring { answered, newest } = &mut work.phase else {
            return; // Invalid: this round is not an inquiry.
        };
        let forged =
            |record: &Record| term < record.term || is_forged(key, record, self.clients_max);
        if record.as_ref().is_some_and(forged) {
            return; // Invalid: no member has such a record.
        }
        answered.insert(from);
        if *newest < record {
            *newest = record;
        }
        self.end_inquiry(state, key, out);
    }

    /// Ends an inquiry once a majority has reported, and adopts the newest record (condition B3 of
    /// *The Part-Time Parliament*, §2.1). For a get, the reports also confirm the leadership, like
    /// the heartbeats in Ongaro's thesis, §6.4.
    fn end_inquiry(&self, state: &mut State<Self>, key: &String, out: &mut Outbox<Self>) {
        let Some(work) = leader(state).and_then(|leader| leader.work.get(key)) else {
            return;
        };
        let Phase::Inquiring { answered, newest } = &work.phase else {
            return;
        };
        if !self.is_majority(*answered) {
            return;
        }
        match newest.clone() {
            Some(prepared) if prepared.status == Status::Prepared => {
                // The record may have been decided, so it must be finished in this term.
                let work = work.clone();
                self.prepare(state, key, work, prepared.write(), Purpose::Finish, out);
            }
            Some(committed) => {
                Self::receive(state, key.clone(), committed);
                self.answer(state, key, out);
            }
            None => self.answer(state, key, out),
        }
    }

    /// Counts the acknowledgement of a prepare.
    pub(super) fn on_prepared(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        round: (Term, u64),
        key: &String,
        out: &mut Outbox<Self>,
    ) {
        let Some(work) = work_of_round(state, round, key) else {
            return; // The acknowledgement is for a round that has ended.
        };
        let Phase::Preparing { prepared, .. } = &mut work.phase else {
            return; // Invalid: this round is not a prepare.
        };
        prepared.insert(from);
        self.end_prepare(state, key, out);
    }

    /// Decides the write once a majority has it on disk: logs the decision and sends the commit.
    fn end_prepare(&self, state: &mut State<Self>, key: &String, out: &mut Outbox<Self>) {
        let Some(work) = leader(state).and_then(|leader| leader.work.get(key)) else {
            return;
        };
        let Phase::Preparing { prepared, purpose } = work.phase else {
            return;
        };
        if !self.is_majority(prepared) {
            return;
        }
        let answers = work.answers.clone();
        let Some(record) = state.durable.records.get(key).cloned() else {
            return;
        };
        let term = record.term;
        let write = record.write();
        state.durable.keep(key.clone(), record.committed());
        let commit = Message::Commit {
            term,
            key: key.clone(),
            write: write.clone(),
        };
        out.broadcast(self.others(), &commit);
        out.emit(Event::Decided {
            term,
            key: key.clone(),
            version: write.version,
            value: write.value,
        });
        match purpose {
            Purpose::Finish => self.answer(state, key, out),
            Purpose::Request => self.finish(state, key, answers, out),
        }
    }

    /// Answers the group, or starts its write. The key's record is decided, and a majority has
    /// confirmed the term since the group's requests arrived.
    fn answer(&self, state: &mut State<Self>, key: &String, out: &mut Outbox<Self>) {
        let Some(work) = leader(state).and_then(|leader| leader.work.get(key)) else {
            return;
        };
        let expired = &state.volatile.expired;
        match work.execute(state.durable.records.get(key), expired, self.clients_max) {
            (answers, Some(write)) => {
                let work = Work {
                    answers,
                    ..work.clone()
                };
                self.prepare(state, key, work, write, Purpose::Request, out);
            }
            (answers, None) => self.finish(state, key, answers, out),
        }
    }

    /// Gives the group its answers, and starts the next one.
    fn finish(
        &self,
        state: &mut State<Self>,
        key: &String,
        answers: Vec<Event>,
        out: &mut Outbox<Self>,
    ) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let Some(mut work) = leader.work.remove(key) else {
            return;
        };
        for answer in answers {
            work.requests.pop_front();
            out.emit(answer);
        }
        if !work.requests.is_empty() {
            self.begin(state, key, work.requests, out);
        }
    }

    /// Sends heartbeats and resends unanswered requests.
    pub(super) fn on_heartbeat_timer(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(leader) = leader(state) else {
            return; // Only leaders set this timer.
        };
        out.set_timer(Timer::Heartbeat);
        let term = state.durable.term;
        out.broadcast(self.others(), &Message::Heartbeat { term });
        for key in leader.work.keys() {
            self.send_requests(state, key, out);
        }
    }

    /// Sends the request of the current phase to all members that have not answered it.
    fn send_requests(&self, state: &State<Self>, key: &str, out: &mut Outbox<Self>) {
        let Some(work) = leader(state).and_then(|leader| leader.work.get(key)) else {
            return;
        };
        let term = state.durable.term;
        let number = work.number;
        let key = key.to_owned();
        let (answered, request) = match &work.phase {
            Phase::Inquiring { answered, .. } => {
                (*answered, Message::Inquire { term, number, key })
            }
            Phase::Preparing { prepared, .. } => {
                let Some(record) = state.durable.records.get(&key) else {
                    return;
                };
                let request = Message::Prepare {
                    term,
                    number,
                    key,
                    write: record.write(),
                };
                (*prepared, request)
            }
        };
        out.broadcast(self.others().difference(answered), &request);
    }
}

fn leader(state: &State<Store>) -> Option<&Leader> {
    match &state.volatile.role {
        Role::Leader(leader) => Some(leader),
        Role::Follower { .. } | Role::Candidate { .. } => None,
    }
}

/// The work that waits for answers of this round.
fn work_of_round<'a>(
    state: &'a mut State<Store>,
    (term, number): (Term, u64),
    key: &String,
) -> Option<&'a mut Work> {
    let now = state.durable.term;
    let Role::Leader(leader) = &mut state.volatile.role else {
        return None;
    };
    let work = leader.work.get_mut(key)?;
    (term == now && work.number == number).then_some(work)
}
