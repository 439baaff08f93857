//! Tests of Raft with a user's own state machine: its world finds mistakes in that state machine,
//! and a large state reaches a lagging member.

use std::collections::VecDeque;

use quorate::checker::{check::Settings, engine::ignore_progress, obsolete, variant::Modification};
use quorate::machine::protocol::{Answer, Member, Numbered};
use quorate::machine::{Input, Output, boot, step};
use quorate::prelude::*;
use quorate::protocols::consensus::raft::{COMMAND_BYTES_MAX, Message, Role, Timer};
use quorate::replicated::{RESTORES, TRANSFERS};
use quorate::runtime::net;

use Command::{Append, Clear, Get, Mark};

state! {
    /// `Clear` and `Mark` are deliberate mistakes. `Clear` writes although it is declared a read,
    /// and `Mark` sets a field that snapshots lose.
    #[derive(Default)] struct Text { text: String, #[serde(skip)] is_marked: bool }
    enum Command { Append(String), Get, Clear, Mark }
}

impl StateMachine for Text {
    type Command = Command;
    type Reply = String;
    const SNAPSHOT_ENTRIES: u32 = 2;

    fn apply(&mut self, command: Command) -> String {
        match command {
            Append(more) => self.text += &more,
            Get => {}
            Clear => self.text.clear(),
            Mark => self.is_marked = true,
        }
        self.text.clone()
    }

    fn is_read(command: &Command) -> bool {
        matches!(command, Get | Clear)
    }
}

type M = Member<Replicated<Text>>;

/// A seeded bug in how a deposed leader ends its pending commands.
#[derive(Clone, Debug, PartialEq)]
enum Deposed {
    Refuses,
    Forgets,
}

impl Modification<M> for Deposed {
    fn modify_output(
        &self,
        _: &M,
        _: &State<M>,
        state: &mut State<M>,
        mut outputs: Vec<Output<M>>,
    ) -> Vec<Output<M>> {
        if !matches!(state.volatile.raft.as_ref().unwrap().role, Role::Leader(_)) {
            let calls = std::mem::take(&mut state.volatile.pending).into_values();
            let refusals = calls.map(|(id, _)| Output::Event(Numbered(id, Answer::Refused)));
            outputs.extend(refusals.filter(|_| *self == Self::Refuses));
        }
        outputs
    }
}

#[test]
fn each_property_is_violated_by_some_mistake() {
    let world = |terms, calls: &[Command]| replicated::<Text>("text", terms).client(calls.to_vec());
    let a = || Append("a".into());
    let failover = || world(2, &[a(), Get]);
    for (world, property) in [
        (failover(), None),
        (failover().with_bug(Deposed::Refuses), Some(LINEARIZABLE)),
        (
            failover().with_bug(Deposed::Forgets).only(&[RETURNS]),
            Some(RETURNS),
        ),
        (world(1, &[a(), Clear, Get]), Some(LINEARIZABLE)),
        (world(1, &[Get]), Some(TRANSFERS)),
    ] {
        let world = quorate::checker::world::AnyWorld::from(world);
        let check = Check::holds(move || world.clone());
        let report = check.run("text", &Settings::default(), &mut ignore_progress);
        assert_eq!(report.unwrap().refuted, property);
    }
    // A field that a snapshot loses breaks one of the checker's rules for machines, which ends the
    // check before the property is evaluated. Those rules are not tested in the world of a seeded
    // bug, so in such a world the property finds the mistake.
    let run = |check: Check| check.run("text", &Settings::default(), &mut ignore_progress);
    let error = run(Check::holds(move || world(1, &[Mark]))).unwrap_err();
    assert!(error.to_string().contains("is_marked` differs"), "{error}");
    let seeded = run(Check::violates(RESTORES, move || world(1, &[Mark])));
    assert_eq!(seeded.unwrap().refuted, Some(RESTORES));
    obsolete::check_soundness(|| world(1, &[a()]).crashes(0..3, 1)).unwrap();
}

/// Three members with the settings of a deployment.
#[derive(Default)]
struct Cluster {
    states: BTreeMap<u64, State<M>>,
    answers: BTreeMap<CallId, Answer<String>>,
    chunks: usize,
}

impl Cluster {
    /// Handles an input at the member `at`, and then all messages that follow. Messages to the
    /// members in `deaf` are lost.
    fn run(&mut self, at: u64, input: Input<M>, deaf: &[u64]) {
        let mut inputs = VecDeque::from([(NodeId(at), input)]);
        while let Some((id, input)) = inputs.pop_front() {
            let protocol = Replicated::small().deployed();
            let members = NodeSet::first(3);
            let member = Member::new(protocol, id, members);
            let first = || boot(&member, Default::default()).state;
            let next = step(
                &member,
                self.states.remove(&id.0).unwrap_or_else(first),
                input,
            );
            self.states.insert(id.0, next.state);
            for output in next.sealed.persist(|_| Ok::<_, ()>(())).unwrap() {
                match output {
                    Output::Send { to, message } if !deaf.contains(&to.0) => {
                        let (_, payload) = net::pack(&message).unwrap();
                        if let Message::InstallSnapshot { .. } = message {
                            let datagram = payload.len() + net::FRAME_BYTES;
                            assert!(datagram <= net::DATAGRAM_BYTES_MAX, "a chunk fits");
                            self.chunks += 1;
                        }
                        inputs.push_back((to, Input::Message { from: id, message }));
                    }
                    Output::Event(Numbered(id, answer)) => {
                        assert!(self.answers.insert(id, answer).is_none())
                    }
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn a_deposed_leader_learns_its_answers_from_a_snapshot_of_many_datagrams() {
    let append = |id, bytes| Input::Call(Numbered(id, Append("a".repeat(bytes))));
    let mut cluster = Cluster::default();
    cluster.run(0, Input::Timer(Timer::Election), &[]);
    cluster.run(0, append(0, 1), &[]);
    cluster.run(0, append(1, 1), &[0]);
    cluster.run(0, append(2, 1), &[1, 2]);
    cluster.run(2, Input::Timer(Timer::Election), &[0]);
    cluster.run(1, Input::Timer(Timer::Election), &[0]);
    cluster.run(1, append(3, COMMAND_BYTES_MAX), &[0]);
    (4..12).for_each(|id| cluster.run(1, append(id, COMMAND_BYTES_MAX - 4), &[0]));
    assert_eq!(cluster.answers.range(1..3).count(), 0);
    cluster.run(1, Input::Timer(Timer::Heartbeat), &[]);
    assert!(cluster.chunks > 400, "{}", cluster.chunks);
    let answers = [1, 2, 3].map(|id| cluster.answers[&id].clone());
    assert_eq!(
        answers,
        [Answer::Reply("aa".into()), Answer::Refused, Answer::Refused]
    );
    let store = |id| &cluster.states[&id].volatile.raft.as_ref().unwrap().store;
    assert!(store(0) == store(1));
}
