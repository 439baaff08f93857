//! Tests of Raft with a user's own state machine: its world finds mistakes in that state machine,
//! and a large state reaches a lagging member.

use quorate::checker::simulation::Manual;
use quorate::checker::{check::Settings, engine::ignore_progress, obsolete, variant::Modification};
use quorate::machine::protocol::{Answer, Member, Numbered};
use quorate::machine::{Input, Output};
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

/// Handles an input at the member `at`, and then all messages that follow. Messages to the members
/// in `deaf` are lost. Returns the number of chunks of a snapshot that have arrived.
fn run(cluster: &mut Manual<M>, at: u64, input: Input<M>, deaf: &[u64]) -> usize {
    let mut chunks = 0;
    cluster.give(at, input);
    cluster.deliver(|_, to, message| {
        if !deaf.contains(&to) && matches!(message, Message::InstallSnapshot { .. }) {
            let (_, payload) = net::pack(message).unwrap();
            let datagram = payload.len() + net::FRAME_BYTES;
            assert!(datagram <= net::DATAGRAM_BYTES_MAX, "a chunk fits");
            chunks += 1;
        }
        !deaf.contains(&to)
    });
    cluster.in_flight.clear();
    chunks
}

#[test]
fn a_deposed_leader_learns_its_answers_from_a_snapshot_of_many_datagrams() {
    let append = |id, bytes| Input::Call(Numbered(id, Append("a".repeat(bytes))));
    let member = |id| {
        Member::new(
            Replicated::small().deployed(),
            NodeId(id),
            NodeSet::first(3),
        )
    };
    let mut cluster = Manual::new(3, member);
    cluster.skip_checks();
    run(&mut cluster, 0, Input::Timer(Timer::Election), &[]);
    run(&mut cluster, 0, append(0, 1), &[]);
    run(&mut cluster, 0, append(1, 1), &[0]);
    run(&mut cluster, 0, append(2, 1), &[1, 2]);
    run(&mut cluster, 2, Input::Timer(Timer::Election), &[0]);
    run(&mut cluster, 1, Input::Timer(Timer::Election), &[0]);
    run(&mut cluster, 1, append(3, COMMAND_BYTES_MAX), &[0]);
    for id in 4..12 {
        run(&mut cluster, 1, append(id, COMMAND_BYTES_MAX - 4), &[0]);
    }
    let answer = |cluster: &Manual<M>, id| {
        let mut answers = cluster.events.iter().filter(|it| it.0 == id);
        let first = answers.next().map(|it| it.1.clone());
        assert_eq!(answers.next(), None);
        first
    };
    assert_eq!([1, 2].map(|id| answer(&cluster, id)), [None, None]);
    let chunks = run(&mut cluster, 1, Input::Timer(Timer::Heartbeat), &[]);
    assert!(chunks > 400, "{chunks}");
    let answers = [1, 2, 3].map(|id| answer(&cluster, id).unwrap());
    assert_eq!(
        answers,
        [Answer::Reply("aa".into()), Answer::Refused, Answer::Refused]
    );
    let store = |id| &cluster.state(id).volatile.raft.as_ref().unwrap().store;
    assert!(store(0) == store(1));
}
