//! Builds a finite model, for the model checker, of a state machine that Raft replicates.

mod orders;

use std::ops::Range;
use std::time::Duration;

use quorate_checker::calls::{AnsweringModel, Answers};
use quorate_checker::model::ClusterModel;
use quorate_checker::prefix::{N0, N1, PrefixStep, deliver, fire, pattern};
use quorate_checker::scope::of_nodes;
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, Input, Machine, NodeId, NodeSet, Outbox, Output, State, handle};
use quorate_protocols::consensus::raft::obsolete::{Rules, View};
use quorate_protocols::consensus::raft::{
    Application, Applied, Call, Durable, Elections, Encoded, Event, Flow, FragmentPlace,
    Instruction, Leadership, Message, Raft, RequestId, Snapshots, StateMachine, Store, Timer,
    UserApplication, Volatile,
};

pub use orders::{Applying, orders};

/// The name of the property that every state which a member reaches survives encoding and decoding
/// unchanged. A field that the encoding skips would violate this property.
pub const RESTORES: &str = "a snapshot restores the state";
/// The name of the property that shows that the model exercises snapshots: in some reachable state,
/// a snapshot that contains a command is on its way to a member that will install it.
pub const TRANSFERS: &str = "a member catches up by a snapshot";

/// A node of a [`replicated`] model: Raft with the state machine `S`, whose client requests are the
/// commands of `S`. It takes a snapshot every two entries. Forwarding, pre-votes, quorum checks and
/// pipelining are left to the models of Raft itself, because they multiply the number of states.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica<S: StateMachine>(Raft<UserApplication<S>>);

impl<S: StateMachine> Replica<S> {
    fn new(me: NodeId, members: NodeSet) -> Self {
        Self(Raft {
            elections: Elections::Direct,
            leadership: Leadership::UntilDeposed,
            flow: Flow::StopAndWait,
            snapshots: Snapshots::Every {
                entries: 2,
                kept: 0,
                kept_max: 0,
                pieces_max: 1,
            },
            ..Raft::new(me, members, 2)
        })
    }

    fn step(
        &self,
        state: &mut State<Self>,
        input: Input<Raft<UserApplication<S>>>,
        out: &mut Outbox<Self>,
    ) {
        let mut inner = out.nested();
        let mut raft = State {
            durable: std::mem::take(&mut state.durable),
            volatile: state.volatile.clone(),
        };
        handle(&self.0, &mut raft, input, &mut inner);
        state.durable = raft.durable;
        state.volatile = raft.volatile;
        Self::pass_on(inner, out);
    }

    /// Translates Raft's outputs. Of its events, only the answers are kept.
    fn pass_on(mut inner: Outbox<Raft<UserApplication<S>>>, out: &mut Outbox<Self>) {
        for output in inner.drain() {
            match output {
                Output::Send { to, message } => out.send(to, message),
                Output::SetTimer(timer) => out.set_timer(timer),
                Output::CancelTimer(timer) => out.cancel_timer(timer),
                Output::Event(Event::Replied {
                    call_id,
                    reply: Applied::Reply(reply),
                }) => {
                    let answer = reply.reply::<S>().map_or(Answer::Unknown, Answer::Reply);
                    out.emit(Numbered(call_id, answer));
                }
                Output::Event(Event::Replied {
                    call_id,
                    reply: Applied::NotARead,
                }) => out.emit(Numbered(call_id, Answer::Refused)),
                Output::Event(Event::Replied {
                    reply: Applied::ReadFailed(_) | Applied::ReplyLost,
                    ..
                }) => panic!("a reply does not survive its encoding, so a deployment loses it"),
                Output::Event(event) => match Raft::answered(&event) {
                    Some((id, Answer::Refused)) => out.emit(Numbered(id, Answer::Refused)),
                    Some((id, _)) => out.emit(Numbered(id, Answer::Unknown)),
                    None => {}
                },
            }
        }
    }
}

impl<S: StateMachine> Machine for Replica<S> {
    type Call = Numbered<S::Command>;
    type Message = Message<UserApplication<S>>;
    type Timer = Timer;
    type Event = Numbered<Answer<S::Reply>>;
    type Durable = Durable<UserApplication<S>>;
    type Volatile = Volatile<UserApplication<S>>;

    fn boot(&self, durable: &mut Self::Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        let mut inner = out.nested();
        let volatile = self.0.boot(durable, &mut inner);
        Self::pass_on(inner, out);
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Self::Call, out: &mut Outbox<Self>) {
        let Numbered(call_id, command) = call;
        // The model has only the latest version.
        let command = Encoded::new_in(S::VERSION, &command)
            .unwrap_or_else(|error| panic!("a deployment would refuse this command: {error}"));
        let is_read = state.volatile.store.values.try_read(&command).is_some();
        let operation = Instruction::Command(command);
        let call = if is_read {
            let key = operation;
            Call::Read { call_id, key }
        } else {
            Call::Command {
                call_id,
                request_id: RequestId::new(call_id, 1),
                operation,
            }
        };
        self.step(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Self::Message,
        out: &mut Outbox<Self>,
    ) {
        self.step(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        self.step(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.0.delay(timer)
    }

    fn call_id(call: &Self::Call) -> Option<CallId> {
        Some(call.0)
    }

    fn answered(event: &Self::Event) -> Option<(CallId, Answer<()>)> {
        Some((event.0, event.1.kind()))
    }
}

impl<S: StateMachine> Answers for Replica<S> {
    type Request = S::Command;
    type Reply = S::Reply;

    fn peer(&self, id: NodeId, members: NodeSet) -> Self {
        Self::new(id, members)
    }
}

/// The steps after which the model begins: node 0 is elected, and commits its no-op.
fn first_election<S: StateMachine>() -> [PrefixStep<Message<UserApplication<S>>, Timer>; 5] {
    [
        fire(N0, pattern!(Timer::Election)),
        deliver(N0, N1, pattern!(Message::RequestVote { .. })),
        deliver(N1, N0, pattern!(Message::Vote { .. })),
        deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
        deliver(N1, N0, pattern!(Message::Appended { .. })),
    ]
}

/// A model of three [`Replica`]s. The cluster must be linearizable with respect to
/// [`StateMachine::apply`], and must tolerate the loss of any one member. The caller adds clients
/// and crashes.
///
/// Node 0 leads term 1 when the model begins. In the exhaustive search, any member may campaign up
/// to term `terms`, and no heartbeats are sent. Both restrictions are lifted in the fault-free runs
/// with which the checker tests liveness. The models that check Raft itself
/// do not restrict heartbeats. Random runs have neither restriction, and begin before an election.
///
/// With two terms and a crash, checking two client requests takes seconds, and each further request
/// multiplies that time.
pub fn replicated<S: StateMachine>(name: &str, terms: u64) -> AnsweringModel<Replica<S>> {
    let members = NodeSet::first(3);
    let first = Replica::<S>::new(NodeId(0), members);
    let rules = Rules::new(&first.0, u32::MAX);
    ClusterModel::of_peers(name, members.len(), &first)
        .describe(&format!(
            "Raft on three members, from the first election up to term {terms}"
        ))
        .begins_after("n0 wins the first election", &first_election())
        .simulated_from_boot()
        .timers_fire_if(&format!("terms end at {terms}"), move |state, timer| {
            *timer != Timer::Election || state.durable.term.0 < terms
        })
        .fires_only_in_fair_suffix("heartbeats", |timer| *timer == Timer::Heartbeat)
        .drop_obsolete(
            move |sent, from| rules.obsolete_at_sender(sent.message, sent.to, view(from)),
            move |sent, to| rules.obsolete_at_receiver(sent.message, sent.from, view(to)),
        )
        .linearizable(S::apply)
        .tolerates(members, 1)
        .always(of_nodes(RESTORES), |nodes| {
            let mut stores = nodes.iter().filter_map(|node| Some(&view(node).1?.store));
            stores.all(|store| {
                let mut copy = Store::before_pieces(store.sessions.forgotten());
                let mut pieces = UserApplication::pieces(store, FragmentPlace::default());
                let mut add = |(piece, _)| UserApplication::add(&mut copy, piece);
                pieces.all(|next| next.is_some_and(&mut add)) && copy == *store
            })
        })
        .sometimes(TRANSFERS, |model| {
            model.messages().any(|sent| {
                let to = model.node(sent.to).and_then(NodeState::durable);
                matches!((sent.message, to), (Message::InstallSnapshot { term, chunk }, Some(disk))
                    if term.0 == 1 && disk.term <= *term && disk.log.last() < chunk.position)
            })
        })
}

fn view<S: StateMachine>(node: &NodeState<Variant<Replica<S>>>) -> View<'_, UserApplication<S>> {
    (node.durable(), node.up().map(|state| &state.volatile))
}
