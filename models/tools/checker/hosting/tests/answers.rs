//! Clients that wait for answers, on a small replicated register.

use std::collections::BTreeMap;

use quorate_checker::calls::RETURNS_ONCE;
use quorate_hosting::prelude::*;

const SECOND: Duration = Duration::from_secs(1);

// None of these types has `Eq`, `Hash` or an encoding.

#[derive(Clone, Debug, PartialEq)]
enum Call {
    Put(u8),
    Get,
}

#[derive(Clone, Debug, PartialEq)]
struct Held(u8);

#[derive(Clone, Debug, PartialEq)]
enum Message {
    Ask(CallId, u8),
    Tell(CallId, u8),
}

#[derive(Clone, Debug, PartialEq)]
struct Timeout;

/// A register that keeps the highest number that was put. A call first learns the highest number
/// of a quorum, and returns once a quorum holds that number.
#[derive(Debug)]
struct Instance {
    highest: u8,
    /// For each unanswered call, the number to return and the nodes that hold it.
    open: BTreeMap<CallId, (u8, NodeSet)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Correct,
    /// A node refuses all calls unless it is n0.
    Led,
    /// A call that times out is given up.
    GivesUp,
    /// A call that times out is refused, although it may have had an effect.
    RefusesLate,
    ReadsLocally,
    WaitsForAll,
    NeverResends,
    RepliesTwice,
}

struct Register(Kind);

impl Register {
    fn ask(instance: &Instance, io: &mut Io<Self>) {
        for (id, (number, holders)) in &instance.open {
            for to in io.nodes().difference(*holders) {
                io.send(to, Message::Ask(*id, *number));
            }
        }
    }

    fn on_call(&self, instance: &mut Instance, call: &Call, io: &mut Io<Self>) {
        let id = io.call_id();
        match call {
            _ if self.0 == Kind::Led && io.id() != NodeId(0) => return io.refuse(id),
            Call::Get if self.0 == Kind::ReadsLocally => {
                return io.reply(id, Held(instance.highest));
            }
            Call::Get => {}
            Call::Put(number) => instance.highest = instance.highest.max(*number),
        }
        instance.open.insert(id, (instance.highest, io.id().into()));
        Self::ask(instance, io);
        io.set_timer(Timeout, SECOND);
    }

    fn on_tell(
        &self,
        instance: &mut Instance,
        from: NodeId,
        id: CallId,
        told: u8,
        io: &mut Io<Self>,
    ) {
        let Some((number, holders)) = instance.open.get_mut(&id) else {
            return;
        };
        if told > *number {
            instance.highest = instance.highest.max(told);
            (*number, *holders) = (told, io.id().into());
        }
        if told == *number {
            *holders = holders.union(from.into());
        }
        let quorum = if self.0 == Kind::WaitsForAll {
            io.nodes().len()
        } else {
            io.nodes().majority()
        };
        if holders.len() >= quorum {
            io.reply(id, Held(*number));
            if self.0 != Kind::RepliesTwice {
                instance.open.remove(&id);
            }
        }
        if instance.open.is_empty() {
            io.cancel_timer(Timeout);
        }
    }

    fn on_timeout(&self, instance: &mut Instance, io: &mut Io<Self>) {
        if matches!(self.0, Kind::GivesUp | Kind::RefusesLate) {
            for id in std::mem::take(&mut instance.open).into_keys() {
                if self.0 == Kind::GivesUp {
                    io.give_up(id);
                } else {
                    io.refuse(id);
                }
            }
        } else if self.0 != Kind::NeverResends {
            Self::ask(instance, io);
            io.set_timer(Timeout, SECOND);
        }
    }
}

impl Library for Register {
    type Instance = Instance;
    type Call = Call;
    type Message = Message;
    type Timer = Timeout;
    type Durable = u8;
    type View = u8;

    fn start(&self, durable: Option<u8>, _: &mut Io<Self>) -> Fallible<Instance> {
        Ok(Instance {
            highest: durable.unwrap_or(0),
            open: BTreeMap::new(),
        })
    }

    fn step(&self, instance: &mut Instance, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        match input {
            Input::Call(call) => self.on_call(instance, &call, io),
            Input::Message(from, Message::Ask(id, number)) => {
                instance.highest = instance.highest.max(number);
                io.send(from, Message::Tell(id, instance.highest));
            }
            Input::Message(from, Message::Tell(id, told)) => {
                self.on_tell(instance, from, id, told, io);
            }
            Input::Timer(Timeout) => self.on_timeout(instance, io),
        }
        Ok(())
    }

    fn durable(&self, instance: &Instance) -> Option<u8> {
        Some(instance.highest)
    }

    fn view(&self, instance: &Instance) -> u8 {
        instance.highest
    }

    fn digest(&self, instance: &Instance) -> Option<String> {
        Some(format!("{instance:?}"))
    }
}

impl Answering for Register {
    type Reply = Held;
}

fn put_then_get(cluster: Cluster<Register>) -> AnsweringWorld<Register> {
    cluster
        .client([Call::Put(1), Call::Get])
        .answering_world("put-then-get")
        .linearizable(|highest: &mut u8, call| {
            if let Call::Put(number) = call {
                *highest = number.max(*highest);
            }
            Held(*highest)
        })
}

fn three(kind: Kind) -> Cluster<Register> {
    Cluster::new(3, Register(kind))
}

fn one_put(kind: Kind) -> AnsweringWorld<Register> {
    three(kind)
        .client([Call::Put(1)])
        .answering_world("one-put")
}

#[test]
fn a_local_read_is_not_linearizable() {
    put_then_get(three(Kind::Correct)).assert_holds();
    put_then_get(three(Kind::ReadsLocally)).assert_violates(LINEARIZABLE);
}

#[test]
fn a_client_moves_on_after_a_crash_and_a_forgotten_write_is_caught() {
    let world = |cluster| put_then_get(cluster).crashes(0..1, 1);
    world(three(Kind::Correct)).assert_holds();
    let forgetful = three(Kind::Correct).bug_at_restart(|highest| *highest = 0);
    world(forgetful).assert_violates(LINEARIZABLE);
}

#[test]
fn a_call_that_is_given_up_may_have_an_effect_but_a_refused_one_may_not() {
    put_then_get(three(Kind::GivesUp)).assert_holds();
    put_then_get(three(Kind::RefusesLate)).assert_violates(LINEARIZABLE);
}

#[test]
fn a_refused_call_is_retried_once_faults_end() {
    // The quiet suffix first takes the client's second call to n1, which refuses it.
    let cluster = three(Kind::Led).client([Call::Put(1), Call::Get]);
    let world = cluster.answering_world("test").recovers_with(
        "both calls get replies",
        SECOND * 5,
        |state| {
            let operations = state.ghost.operations();
            operations.iter().filter(|it| it.reply.is_some()).count() == 2
        },
        |suffix| suffix.when(|state| state.clients[0].next == 0),
    );
    world.assert_holds();
}

#[test]
fn a_second_reply_is_caught() {
    one_put(Kind::RepliesTwice).assert_violates(RETURNS_ONCE);
}

#[test]
fn calls_return_within_the_time_of_one_resending() {
    one_put(Kind::Correct)
        .returns_within(SECOND * 2)
        .assert_holds();
    one_put(Kind::Correct)
        .returns_within(SECOND / 2)
        .assert_violates(RETURNS);
    one_put(Kind::NeverResends).assert_violates(RETURNS);
}

#[test]
fn waiting_for_all_nodes_tolerates_no_failure() {
    let world = |kind| one_put(kind).tolerates(0..3, 1);
    world(Kind::Correct).assert_holds();
    world(Kind::WaitsForAll).assert_violates(TOLERATES);
}

#[test]
fn a_fixed_leader_does_not_serve_despite_a_cut() {
    let cuts = || Cut::partial(NodeSet::first(3));
    let world = |kind| one_put(kind).serves_despite(cuts(), SECOND * 2, Call::Get);
    world(Kind::Correct).assert_holds();
    // The other nodes refuse the call, and a refusal is not a reply.
    world(Kind::Led).assert_violates(SERVES_WHILE_CUT);
}

/// Counts the calls, to show that a user's history gets them without their ids.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Puts(u8);

impl History<Register> for Puts {
    fn on_call(&mut self, _: NodeId, call: &Call) {
        self.0 += u8::from(matches!(call, Call::Put(_)));
    }
}

#[test]
fn properties_read_operations_in_the_types_of_the_library() {
    three(Kind::Correct)
        .client_at(0..1, [Call::Put(1), Call::Get])
        .timer_budget(pattern!(Timeout), 1)
        .answering_world_with("test", Puts(0))
        .always(observed("the client waits"), |state| {
            let operations = state.ghost.operations();
            operations.iter().filter(|it| it.reply.is_none()).count() <= 1
        })
        .sometimes(observed("the write is read"), |state| {
            let operations = state.ghost.operations();
            let mut reads = operations.iter().filter(|it| *it.call == Call::Get);
            state.ghost.history == Puts(1) && reads.any(|it| it.reply == Some(&Held(1)))
        })
        .assert_holds();
}

#[test]
fn glue_that_answers_needs_a_world_that_waits() {
    let world = three(Kind::Correct).client([Call::Get]).world("test");
    let error = world.report().unwrap_err().to_string();
    assert!(error.contains("`Cluster::answering_world`"), "{error}");
}

/// Replies to each `Put`. If the field is true, it gives each `Get` up.
struct WriteOnly(bool);

impl Library for WriteOnly {
    type Instance = ();
    type Call = Call;
    type Message = ();
    type Timer = ();
    type Durable = ();
    type View = ();

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }

    fn step(&self, (): &mut (), input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        if self.0 && matches!(input, Input::Call(Call::Get)) {
            io.give_up(io.call_id());
        } else {
            io.reply(io.call_id(), ());
        }
        Ok(())
    }
}

impl Answering for WriteOnly {
    type Reply = ();
}

#[test]
fn a_simulation_fails_if_a_kind_of_call_never_gets_a_reply() {
    let clusters: [fn(WriteOnly) -> Cluster<WriteOnly>; 2] = [
        |glue| Cluster::new(1, glue).client([Call::Put(1), Call::Get]),
        |glue| Cluster::new(1, glue).random_calls(|it| it.rng.any_of(&[Call::Put(1), Call::Get])),
    ];
    for cluster in clusters {
        let world = |glue| cluster(glue).answering_world("write-only");
        crate::assert_all_work_succeeds(&world(WriteOnly(false)));
        crate::assert_never_succeeds(&world(WriteOnly(true)), "some Get gets a reply");
    }
}
