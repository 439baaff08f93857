//! The event loop keeps its documented guarantees under random requests, timeouts, bursts and
//! pauses. An oracle judges each turn from what the machine, the disk and the network have seen.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::protocol::Answer::{self, Refused, Reply, Unknown};
use quorate_machine::{CallId, NodeId};
use quorate_udp::{CallError, Pending};

use crate::harness::{EFFECTS, FLUSH, Harness, INBOX};
use crate::ms;
use crate::scripted_machine::{
    Action, Call, Event, Message, PAUSES, SEEN, Seen, encoded, now, pass, see, send,
};

/// The limit on client requests in progress.
const QUEUE_MAX: usize = 4096;
/// The names of the timers, which are also their shortest delays.
const TIMERS: [u64; 5] = [1, 10, 35, 100, 700];

/// A client request that has no outcome yet.
struct Request {
    pending: Pending<()>,
    /// The first attempt, once the machine has seen it.
    call: Option<Call>,
    /// The earliest and the latest time at which the request may time out, once a turn has seen it.
    expires: (Duration, Duration),
    attempts: usize,
    answers: Vec<Answer<()>>,
}

/// The times between which a timer becomes due.
#[derive(Clone, Copy)]
enum Due {
    /// The timer was set in this turn, and starts between the flush and the first message.
    NotBefore(Duration),
    Between(Duration, Duration),
}

/// A node, and what the guarantees say that it owes.
struct Run {
    harness: Harness,
    rng: Rng,
    timeout: Duration,
    /// The open requests, by their tags.
    requests: BTreeMap<u64, Request>,
    tags: u64,
    /// The latest serial number of each client, with the tag of its request.
    clients: BTreeMap<u64, (u64, u64)>,
    open_max: usize,
    /// The tags of the requests that the machine has seen, by their ids.
    ids: BTreeMap<CallId, u64>,
    timers: BTreeMap<u64, Due>,
    stored: u64,
    flushed: u64,
    unsent: VecDeque<Vec<u8>>,
    /// The messages that the machine has yet to get, by their senders.
    undelivered: [VecDeque<Message>; 2],
    undecodable: u64,
    events: Vec<Event>,
    /// The kinds of outcomes so far.
    outcomes: BTreeSet<String>,
}

// The inputs.
impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let timeout = ms(rng.choice([1, 30, 200, 5000]).unwrap());
        PAUSES.set(None);
        FLUSH.set(Some(Duration::ZERO));
        Self {
            harness: Harness::with_timeout(seed, timeout),
            rng,
            timeout,
            requests: BTreeMap::new(),
            tags: 0,
            clients: BTreeMap::new(),
            open_max: 0,
            ids: BTreeMap::new(),
            timers: BTreeMap::new(),
            stored: 0,
            flushed: 0,
            unsent: VecDeque::new(),
            undelivered: Default::default(),
            undecodable: 0,
            events: Vec::new(),
            outcomes: BTreeSet::new(),
        }
    }

    fn any_answer(&mut self) -> Answer<()> {
        let answers = [Reply(()), Refused, Refused, Unknown];
        self.rng.choice(answers).unwrap()
    }

    fn any_action(&mut self) -> Action {
        let timer = self.rng.choice(TIMERS).unwrap();
        match self.rng.u8(..8) {
            0 | 1 => Action::Store(self.rng.u64(..)),
            2 | 3 => send(self.rng.u64(..2), &self.rng.u32(..).to_string()),
            4 | 5 => Action::SetTimer(timer),
            6 => Action::CancelTimer(timer),
            _ => Action::Take(self.rng.u64(..30)),
        }
    }

    /// Makes a request that is answered never, once, or at each of several attempts.
    fn any_request(&mut self) {
        let count = self.rng.usize(..4);
        let answers: Vec<_> = (0..count).map(|_| self.any_answer()).collect();
        let mut actions = Vec::from_iter((count > 0).then_some(Action::Answer(answers)));
        for _ in 0..self.rng.u8(..3) {
            actions.push(self.any_action());
        }
        self.request(actions);
    }

    fn request(&mut self, mut actions: Vec<Action>) {
        self.tags += 1;
        actions.push(Action::Tag(self.tags));
        let request = Request {
            pending: self.harness.handle.call(actions),
            call: None,
            expires: (Duration::MAX, Duration::MAX),
            attempts: 0,
            answers: Vec::new(),
        };
        self.requests.insert(self.tags, request);
        self.open_max = self.open_max.max(self.requests.len());
    }

    /// Answers a request that the machine has left unanswered, or one that has ended already.
    fn answer_late(&mut self) {
        let latest = self.tags.saturating_sub(self.rng.u64(..10));
        let is_silent = |request: &Request| {
            let call = request.call.as_ref();
            call.is_some_and(|call| !matches!(call.actions[0], Action::Answer(_)))
        };
        let found = self.ids.iter().find(|(_, tag)| **tag == latest);
        if let Some((&id, _)) = found.filter(|_| self.requests.get(&latest).is_none_or(is_silent)) {
            let answer = self.any_answer();
            self.request(vec![Action::AnswerTo(id, answer)]);
        }
    }

    fn any_datagram(&mut self) {
        let bytes = if self.rng.u8(..5) == 0 {
            self.undecodable += 1;
            encoded(&self.rng.u64(..))
        } else {
            let message = Message::Text(self.rng.u32(..).to_string());
            self.undelivered[1].push_back(message.clone());
            encoded(&message)
        };
        INBOX.with_borrow_mut(|inbox| inbox.push(bytes));
    }

    fn any_inputs(&mut self) {
        for _ in 0..self.rng.u8(..4) {
            match self.rng.u8(..200) {
                0 => (0..300).for_each(|_| self.any_request()),
                1 => (0..500).for_each(|_| self.any_datagram()),
                2..100 => self.any_request(),
                100..150 => self.any_datagram(),
                150..175 => self.answer_late(),
                _ => drop(self.harness.handle.inspect(|state, _| {
                    see(Seen::Inspected(state.durable));
                })),
            }
        }
    }

    /// Lets time pass: none, until the next turn is due, or far beyond that.
    fn any_wait(&mut self) {
        let due = self.harness.node.next_turn().unwrap_or_default();
        let until_due = due.saturating_sub(now());
        let waits = [0, 3, 40, 9000].map(|most| ms(self.rng.u64(..=most)));
        let waits = [waits[0], waits[1], waits[2], until_due, until_due, waits[3]];
        pass(self.rng.choice(waits).unwrap());
        FLUSH.set(self.rng.choice([0, 0, 2, 400].map(ms)));
    }
}

// The oracle.
impl Run {
    fn turn(&mut self) {
        SEEN.take();
        let began = now();
        let events = self.harness.turn();
        for request in self.requests.values_mut() {
            if request.expires.0 == Duration::MAX {
                request.expires = (began + self.timeout, now() + self.timeout);
            }
        }
        let (mut taken_at, mut flushes) = (began, 0);
        for (at, seen) in SEEN.take() {
            match seen {
                Seen::Taken => taken_at = at,
                Seen::Timer(timer) => self.on_timer(at, timer),
                Seen::Call(call) => {
                    self.assert_no_timer_is_overdue(taken_at);
                    self.on_call(at, call);
                }
                Seen::Message(from, message) => {
                    self.assert_no_timer_is_overdue(taken_at);
                    let next = self.undelivered[usize::from(from.0 == 1)].pop_front();
                    assert_eq!(next.as_ref(), Some(&message), "a message arrives once");
                    self.events.push(Event::Received(from, message));
                }
                Seen::Inspected(durable) => {
                    self.assert_no_timer_is_overdue(began);
                    assert_eq!(durable, self.flushed, "only durable state is shown");
                }
                Seen::Flushed => {
                    flushes += 1;
                    self.flushed = self.stored;
                    for due in self.timers.values_mut() {
                        if let Due::NotBefore(start) = due {
                            *start = at;
                        }
                    }
                }
                Seen::Sent(bytes) => {
                    assert_eq!(self.flushed, self.stored, "the flush precedes a message");
                    assert_eq!(self.unsent.pop_front(), Some(bytes));
                    self.start_timers(at);
                }
            }
        }
        self.start_timers(now());
        self.assert_no_timer_is_overdue(began);
        assert!(flushes <= 1, "a turn flushes once");
        assert_eq!(self.flushed, self.stored, "the flush precedes a reply");
        assert!(self.unsent.is_empty() && self.undelivered[1].is_empty());
        assert_eq!(events, std::mem::take(&mut self.events));
        self.check_outcomes(began);
        self.check_next_turn();
    }

    fn on_timer(&mut self, at: Duration, timer: u64) {
        let due = self.timers.remove(&timer);
        let is_due = matches!(due, Some(Due::Between(earliest, _)) if earliest <= at);
        assert!(is_due, "the timer {timer} fires only if it is set and due");
        self.timers.remove(&(timer * 10));
        self.events.push(Event::Fired(timer));
    }

    /// Notes that the timers of this turn have started by now.
    fn start_timers(&mut self, now: Duration) {
        for (timer, due) in &mut self.timers {
            if let Due::NotBefore(start) = *due {
                *due = Due::Between(start + ms(*timer), now + ms(timer * 2));
            }
        }
    }

    #[track_caller]
    fn assert_no_timer_is_overdue(&self, time: Duration) {
        for (timer, due) in &self.timers {
            let is_overdue = matches!(due, Due::Between(_, latest) if *latest <= time);
            assert!(!is_overdue, "the timer {timer} fires before later inputs");
        }
    }

    fn on_call(&mut self, at: Duration, call: Call) {
        let (Some(id), Some(&Action::Tag(tag))) = (call.id, call.actions.last()) else {
            panic!("nobody has made {call:?}");
        };
        let request = self.requests.get_mut(&tag);
        let request = request.expect("a request is not attempted after its outcome");
        let (client, serial) = call.request_id;
        if let Some(first) = &request.call {
            assert_eq!(*first, call, "a retry is the same request");
            assert!(matches!(&call.actions[0], Action::Answer(answers) if answers.len() > 1));
            assert!(!request.answers.contains(&Reply(())), "a reply is final");
            assert_eq!(self.clients[&client].1, tag, "a client has one request");
        } else {
            request.call = Some(call.clone());
            assert_eq!(self.ids.insert(id, tag), None, "an id is used once");
            let last = self.clients.insert(client, (serial, tag));
            let expected = last.map_or(1, |(serial, _)| serial + 1);
            assert_eq!(serial, expected, "a client counts its requests");
            assert!(self.clients.len() <= self.open_max, "clients are reused");
        }
        let attempt = request.attempts;
        request.attempts += 1;
        for action in call.actions {
            match action {
                Action::Store(value) => self.stored = value,
                Action::Send(NodeId(0), message) => self.undelivered[0].push_back(message),
                Action::Send(_, message) => self.unsent.push_back(encoded(&message)),
                Action::SetTimer(timer) => drop(self.timers.insert(timer, Due::NotBefore(at))),
                Action::CancelTimer(timer) => drop(self.timers.remove(&timer)),
                Action::Answer(answers) => {
                    self.on_answer(id, answers[attempt.min(answers.len() - 1)].clone());
                }
                Action::AnswerTo(other, answer) => self.on_answer(other, answer),
                Action::Tag(_) | Action::Take(_) => {}
                Action::Choose
                | Action::Panic
                | Action::BreakInvariant
                | Action::NeedRemedy
                | Action::SlowInvariant => unreachable!("no turn that succeeds has this action"),
            }
        }
    }

    fn on_answer(&mut self, id: CallId, answer: Answer<()>) {
        let request = self.requests.get_mut(&self.ids[&id]);
        // Only the first answer to an attempt counts.
        if let Some(request) = request.filter(|open| open.answers.len() < open.attempts) {
            request.answers.push(answer.clone());
        }
        self.events.push(Event::Answered(id, answer));
    }

    fn check_outcomes(&mut self, began: Duration) {
        let last_quarter = self.timeout / 4;
        self.requests.retain(|_, request| {
            let answers = &request.answers;
            let (earliest, latest) = request.expires;
            let Some(outcome) = request.pending.try_wait() else {
                assert!(began < latest, "a request ends at its timeout");
                assert!(!answers.contains(&Reply(())), "a reply is passed on");
                return true;
            };
            let is_right = match outcome {
                Ok(()) => answers.last() == Some(&Reply(())),
                Err(CallError::Refused) => {
                    request.attempts > 0 && *answers == vec![Refused; request.attempts]
                }
                Err(CallError::Unknown) => answers.contains(&Unknown) || earliest <= now(),
                Err(CallError::Busy) => request.attempts == 0 && earliest <= now() + last_quarter,
                Err(CallError::Stopped) => false,
            };
            assert!(is_right, "{outcome:?} after the answers {answers:?}");
            self.outcomes.insert(format!("{outcome:?}"));
            false
        });
        let in_progress = self.requests.values().filter(|open| open.attempts > 0);
        assert!(in_progress.count() <= QUEUE_MAX);
    }

    /// The loop must not sleep through anything that it owes.
    fn check_next_turn(&self) {
        let now = now();
        let timers = self.timers.values().map(|due| match due {
            Due::NotBefore(latest) | Due::Between(_, latest) => *latest,
        });
        let requests = self.requests.values();
        let has_room = requests.clone().filter(|open| open.attempts > 0).count() < QUEUE_MAX;
        let requests = requests.map(|open| match open.call {
            None if has_room => now,
            None | Some(_) => open.expires.1,
        });
        let own_message = self.undelivered[0].front().map(|_| now);
        if let Some(owed) = timers.chain(requests).chain(own_message).min() {
            let next = self.harness.node.next_turn();
            assert!(next.is_some_and(|at| at <= owed), "{next:?}, not {owed:?}");
        }
    }

    /// Takes turns until the node owes nothing.
    fn drain(&mut self) {
        self.turn();
        while let Some(at) = self.harness.node.next_turn() {
            pass(at.saturating_sub(now()));
            self.turn();
        }
        assert!(self.requests.is_empty() && self.timers.is_empty());
    }

    /// Stops the node by a failure in a turn that would have replied, and starts it again.
    fn fail(mut self) {
        let statistics = self.harness.statistics();
        assert_eq!(statistics.messages_undecodable, self.undecodable);
        let lost = !self.stored;
        let answer = Action::Answer(vec![Reply(())]);
        let mut actions = vec![answer, Action::Store(lost), send(1, "lost")];
        let failure = [None, Some(Action::Panic), Some(Action::NeedRemedy)];
        let failure = self.rng.choice(failure).unwrap();
        // A record whose flush has failed may be on the disk.
        let may_be_stored = failure.is_none();
        FLUSH.set(failure.as_ref().map(|_| Duration::ZERO));
        actions.extend(failure);
        let pending = self.harness.handle.call(actions);
        EFFECTS.take();
        self.harness.failing_turn();
        FLUSH.set(Some(Duration::ZERO));
        let durable = self.harness.restart().node.state().durable;
        assert!(durable == self.flushed || may_be_stored && durable == lost);
        assert_eq!(pending.try_wait(), Some(Err(CallError::Unknown)));
    }
}

#[test]
fn the_loop_keeps_its_guarantees_in_random_runs() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..40 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        PAUSES.set((seed % 4 != 0).then(|| run.rng.fork()));
        for _ in 0..100 {
            run.any_inputs();
            run.any_wait();
            run.turn();
        }
        run.drain();
        if seed == 0 {
            // More requests than may be in progress.
            for count in [QUEUE_MAX + 10, 10] {
                (0..count).for_each(|_| run.request(Vec::new()));
                (0..20).for_each(|_| run.turn());
            }
            run.drain();
        }
        outcomes.append(&mut run.outcomes);
        run.fail();
    }
    assert_eq!(outcomes.len(), 4, "{outcomes:?}");
}
