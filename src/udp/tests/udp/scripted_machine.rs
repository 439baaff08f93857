//! A machine that does what its requests tell it to do, and reports its other inputs. Its
//! requests can take time, so the test's clock is here too.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{CallId, Machine, NodeId, Outbox, State, Value};
use quorate_udp::Deployment;
use serde::{Deserialize, Serialize};

use crate::ms;

thread_local! {
    static NOW: Cell<Duration> = Cell::default();
    /// All that the machine, the disk and the network have seen, with the times.
    pub(crate) static SEEN: RefCell<Vec<(Duration, Seen)>> = RefCell::default();
    /// Draws the pauses of the process within its turns, if it has any.
    pub(crate) static PAUSES: RefCell<Option<fastrand::Rng>> = RefCell::default();
}

pub(crate) enum Seen {
    /// The loop has taken an input, which may have arrived just now.
    Taken,
    Call(Call),
    Message(NodeId, Message),
    Timer(u64),
    /// A caller was shown this durable state.
    Inspected(u64),
    Flushed,
    Sent(Vec<u8>),
}

/// Records what was seen. The process may be paused before that.
pub(crate) fn see(seen: Seen) {
    maybe_pause();
    SEEN.with_borrow_mut(|all| all.push((now(), seen)));
}

pub(crate) fn maybe_pause() {
    PAUSES.with_borrow_mut(|pauses| {
        if let Some(rng) = pauses
            && rng.u8(..20) == 0
        {
            let most = rng.choice([5, 100, 15_000]).unwrap();
            pass(ms(rng.u64(..most)));
        }
    });
}

pub(crate) fn now() -> Duration {
    NOW.get()
}

pub(crate) fn pass(time: Duration) {
    NOW.set(NOW.get() + time);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ScriptedMachine;

pub(crate) fn deployment() -> Deployment<ScriptedMachine> {
    Deployment::machine("scripted", |_, _| ScriptedMachine)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Action {
    Store(u64),
    Send(NodeId, Message),
    /// Sets a timer, whose name is also its shortest delay in milliseconds.
    SetTimer(u64),
    CancelTimer(u64),
    /// Gives the first of these answers to the request's first attempt, and so on.
    Answer(Vec<Answer<()>>),
    /// Answers another request.
    AnswerTo(CallId, Answer<()>),
    /// Does nothing, and lets a test recognise its request.
    Tag(u64),
    /// Lets this many milliseconds pass.
    Take(u64),
    Choose,
    Panic,
    BreakInvariant,
    NeedRemedy,
    /// From now on, each check of the invariant takes a millisecond.
    SlowInvariant,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Message {
    Text(String),
    /// `Some(())` does not survive its encoding.
    Lossy(Option<()>),
}

pub(crate) fn send(to: u64, text: &str) -> Action {
    Action::Send(NodeId(to), Message::Text(text.into()))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) id: Option<CallId>,
    pub(crate) request_id: (u64, u64),
    pub(crate) actions: Vec<Action>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Event {
    Answered(CallId, Answer<()>),
    Received(NodeId, Message),
    Fired(u64),
    Chose(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Volatile {
    /// Every client request so far, with its repetitions.
    pub(crate) calls: Vec<Call>,
}

impl Volatile {
    fn was_told(&self, action: &Action) -> bool {
        self.calls.iter().any(|call| call.actions.contains(action))
    }
}

impl Machine for ScriptedMachine {
    type Call = Call;
    type Message = Message;
    type Timer = u64;
    type Event = Event;
    type Durable = u64;
    type Volatile = Volatile;

    fn boot(&self, _: &mut u64, _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        see(Seen::Call(call.clone()));
        let attempt = state
            .volatile
            .calls
            .iter()
            .filter(|earlier| **earlier == call)
            .count();
        state.volatile.calls.push(call.clone());
        for action in call.actions {
            match action {
                Action::Store(value) => state.durable = value,
                Action::Send(to, message) => out.send(to, message),
                Action::SetTimer(timer) => out.set_timer(timer),
                Action::CancelTimer(timer) => out.cancel_timer(timer),
                Action::Answer(answers) => {
                    let answer = answers[attempt.min(answers.len() - 1)].clone();
                    out.emit(Event::Answered(call.id.unwrap(), answer));
                }
                Action::AnswerTo(id, answer) => out.emit(Event::Answered(id, answer)),
                Action::Take(time) => pass(ms(time)),
                Action::Choose => {
                    let outcome = out.choose(1_000_000);
                    out.emit(Event::Chose(outcome));
                }
                Action::Panic => panic!("told to panic"),
                Action::Tag(_)
                | Action::BreakInvariant
                | Action::NeedRemedy
                | Action::SlowInvariant => {}
            }
        }
    }

    fn on_message(
        &self,
        _: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        see(Seen::Message(from, message.clone()));
        out.emit(Event::Received(from, message));
    }

    /// Each timer cancels the one with ten times its delay.
    fn on_timer(&self, _: &mut State<Self>, timer: u64, out: &mut Outbox<Self>) {
        see(Seen::Timer(timer));
        out.cancel_timer(timer * 10);
        out.emit(Event::Fired(timer));
    }

    fn delay(&self, timer: &u64) -> Range<Duration> {
        ms(*timer)..ms(timer * 2)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        if state.volatile.was_told(&Action::SlowInvariant) {
            pass(ms(1));
        }
        !state.volatile.was_told(&Action::BreakInvariant)
    }

    fn remedy(&self, state: &State<Self>) -> Option<String> {
        state
            .volatile
            .was_told(&Action::NeedRemedy)
            .then(|| "upgrade".into())
    }

    fn call_id(call: &Call) -> Option<CallId> {
        call.id
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        let Event::Answered(id, answer) = event else {
            return None;
        };
        Some((*id, answer.clone()))
    }
}

impl Calls for ScriptedMachine {
    type Request = Vec<Action>;
    type Reply = ();

    fn call(&self, _: &State<Self>, ids: CallIds, actions: Vec<Action>) -> Call {
        see(Seen::Taken);
        Call {
            id: Some(ids.call),
            request_id: (ids.client, ids.serial),
            actions,
        }
    }

    fn answer(event: Event) -> Answer<()> {
        Self::answered(&event).unwrap().1
    }

    /// A client request is repeated if it has several answers.
    fn is_retryable(&self, call: &Call) -> bool {
        matches!(&call.actions[..], [Action::Answer(answers), ..] if answers.len() > 1)
    }
}

pub(crate) fn reply() -> Action {
    Action::Answer(vec![Answer::Reply(())])
}

pub(crate) fn encoded(value: &impl Value) -> Vec<u8> {
    quorate_machine::encoding::encode(value).unwrap()
}
