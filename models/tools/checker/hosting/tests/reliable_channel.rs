//! Each property of a reliable channel holds for selective repeat, and catches a seeded bug.

use std::collections::{BTreeMap, BTreeSet};

use quorate_hosting::channel::{Call, ChannelWorld, Order, Payload, View};
use quorate_hosting::prelude::*;

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    /// Hands over each packet at once, even if it is early or repeated.
    NoSequenceCheck,
    /// Takes the acknowledgement of a packet for that of all earlier ones too.
    CumulativeAck,
    /// Puts a packet into the buffer although its message was handed over.
    BuffersOldPackets,
    /// Does not acknowledge a packet again.
    AcksOnce,
    /// Announces a close without waiting for the acknowledgements of its messages.
    ClosesAtOnce,
    /// Stops resending at a close, and so never announces it either.
    StopsAtClose,
    /// Does nothing when it is asked to close.
    IgnoresClose,
}

#[derive(Clone, Debug, PartialEq)]
enum Packet {
    Data(usize, Vec<u8>),
    Ack(usize),
    End,
}

struct SelectiveRepeat(Bug);

#[derive(Debug, Default)]
struct End {
    unacknowledged: BTreeMap<usize, Vec<u8>>,
    early: BTreeMap<usize, Vec<u8>>,
    view: View,
}

impl Library for SelectiveRepeat {
    type Instance = End;
    type Call = Call;
    type Message = Packet;
    type Timer = ();
    type Durable = ();
    type View = View;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<End> {
        io.set_timer((), PERIOD);
        Ok(End::default())
    }

    fn step(&self, end: &mut End, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let peer = NodeId(u64::from(io.id() == NodeId(0)));
        let has_closed = end.view.has_closed;
        let View { sent, received, .. } = &mut end.view;
        match input {
            Input::Call(Call::Close) => end.view.has_closed = self.0 != Bug::IgnoresClose,
            Input::Call(Call::Send(_)) if has_closed => {}
            Input::Timer(()) if has_closed && self.0 == Bug::StopsAtClose => {}
            Input::Message(_, Packet::End) => end.view.has_ended = true,
            Input::Call(Call::Send(payload)) => {
                end.unacknowledged.insert(sent.len(), payload.bytes());
                sent.push(payload);
            }
            Input::Timer(()) => {
                for (number, bytes) in &end.unacknowledged {
                    io.send(peer, Packet::Data(*number, bytes.clone()));
                }
                let is_done = end.unacknowledged.is_empty() || self.0 == Bug::ClosesAtOnce;
                if has_closed && is_done {
                    io.send(peer, Packet::End);
                }
                io.set_timer((), PERIOD);
            }
            Input::Message(_, Packet::Data(_, bytes)) if self.0 == Bug::NoSequenceCheck => {
                received.push(Payload::of(&bytes));
            }
            Input::Message(_, Packet::Data(number, bytes)) => {
                let is_new = number >= received.len();
                if is_new || self.0 != Bug::AcksOnce {
                    io.send(peer, Packet::Ack(number));
                }
                if is_new || self.0 == Bug::BuffersOldPackets {
                    end.early.insert(number, bytes);
                }
                while let Some(bytes) = end.early.remove(&received.len()) {
                    received.push(Payload::of(&bytes));
                }
            }
            Input::Message(_, Packet::Ack(number)) if self.0 == Bug::CumulativeAck => {
                end.unacknowledged.retain(|other, _| *other > number);
            }
            Input::Message(_, Packet::Ack(number)) => _ = end.unacknowledged.remove(&number),
        }
        end.view.held = end.unacknowledged.len() + end.early.len();
        Ok(())
    }

    fn view(&self, end: &End) -> View {
        end.view.clone()
    }

    fn digest(&self, end: &End) -> Option<String> {
        Some(format!("{end:?}"))
    }
}

fn ends(bug: Bug) -> Cluster<SelectiveRepeat> {
    Cluster::new(2, SelectiveRepeat(bug)).client([Call::send(1, 3), Call::send(2, 3)])
}

fn world(cluster: Cluster<SelectiveRepeat>) -> ChannelWorld<SelectiveRepeat> {
    cluster.channel_world("selective-repeat", Order::AsSent, PERIOD * 5)
}

#[test]
fn the_correct_channel_has_every_property_even_with_equal_and_empty_messages() {
    world(ends(Bug::None)).assert_holds();
    let script = [(1, 3), (1, 3), (2, 0)].map(|(id, length)| Call::send(id, length));
    world(Cluster::new(2, SelectiveRepeat(Bug::None)).client(script)).assert_holds();
}

#[test]
fn without_sequence_numbers_messages_are_repeated_and_reordered() {
    for property in [channel::AT_MOST_ONCE, channel::IN_ORDER] {
        let world = world(ends(Bug::NoSequenceCheck)).only(&[property.name]);
        world.assert_violates(property);
    }
}

#[test]
fn order_is_required_only_if_it_is_promised() {
    let world = ends(Bug::None).channel_world("any", Order::Any, PERIOD * 5);
    let mut names = world.properties().iter().map(|property| property.name);
    assert!(names.all(|name| name != channel::IN_ORDER));
}

#[test]
fn the_verdict_names_the_lengths_and_what_is_left_out() {
    let script = [Call::send(1, 2_000), Call::send(2, 3)];
    let cluster = Cluster::new(2, SelectiveRepeat(Bug::None)).client(script);
    let bounds = cluster.channel_world("any", Order::Any, PERIOD).bounds();
    let expected = "payloads have 3 or 2000 bytes, and their order of arrival is not checked; no \
                    node closes the channel";
    assert!(bounds.iter().any(|it| it == expected), "{bounds:?}");
    let bounds = closing(Bug::None).bounds();
    assert!(bounds.iter().any(|it| it == "payloads have 3 bytes"));
}

#[test]
fn a_shortened_or_shuffled_message_was_not_sent() {
    let shortened = ends(Bug::None).bug_before_step(|_, input| {
        if let Input::Message(_, Packet::Data(_, bytes)) = input {
            bytes.pop();
        }
    });
    let shuffled = ends(Bug::None).bug_before_step(|_, input| {
        if let Input::Message(_, Packet::Data(_, bytes)) = input {
            bytes.swap(1, 2);
        }
    });
    for cluster in [shortened, shuffled] {
        world(cluster).assert_violates(channel::INTEGRITY);
    }
}

/// Sends one message in two halves, and joins them in the order of their arrival.
struct Halves;

impl Library for Halves {
    type Instance = (Vec<Vec<u8>>, View);
    type Call = Call;
    type Message = Vec<u8>;
    type Timer = ();
    type Durable = ();
    type View = View;

    fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<Self::Instance> {
        Ok(Default::default())
    }

    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible {
        let (halves, view) = instance;
        match input {
            Input::Call(Call::Send(payload)) => {
                let bytes = payload.bytes();
                for half in bytes.chunks(bytes.len().div_ceil(2)) {
                    io.send(NodeId(1), half.to_vec());
                }
                view.sent.push(payload);
            }
            Input::Message(_, half) => {
                halves.push(half);
                if halves.len() == 2 {
                    view.received.push(Payload::of(&halves.concat()));
                }
            }
            Input::Call(Call::Close) | Input::Timer(()) => {}
        }
        Ok(())
    }

    fn view(&self, (_, view): &Self::Instance) -> View {
        view.clone()
    }
}

#[test]
fn halves_that_are_joined_as_they_arrive_are_refuted_at_any_size() {
    for length in [2, 3, 502, 512, 1_004, 2_048] {
        Cluster::new(2, Halves)
            .client_at(NodeId(0), [Call::send(1, length)])
            .channel_world("halves", Order::AsSent, PERIOD)
            .network(Network::AtMostOnce)
            .only(&[channel::INTEGRITY.name])
            .assert_violates(channel::INTEGRITY);
    }
}

#[test]
fn no_payload_repeats_itself() {
    for length in 2..=2_100 {
        let bytes = Payload::new(1, length).bytes();
        for cut in 1..length {
            let (first, second) = bytes.split_at(cut);
            let is_same = second.iter().chain(first).eq(&bytes);
            assert!(!is_same, "{length} bytes, cut after {cut}");
        }
    }
    // Among many fragments, any two may change places, so no two may be equal.
    let bytes = Payload::new(1, 100_000).bytes();
    let windows: BTreeSet<&[u8]> = bytes.windows(8).collect();
    assert_eq!(windows.len(), bytes.windows(8).len());
}

#[test]
fn a_cumulative_reading_of_a_selective_acknowledgement_loses_a_message() {
    world(ends(Bug::CumulativeAck)).assert_violates(channel::ARRIVAL);
}

#[test]
fn a_leak_at_either_end_is_found_although_all_arrives() {
    for bug in [Bug::BuffersOldPackets, Bug::AcksOnce] {
        world(ends(bug)).assert_violates(channel::RELEASE);
        world(ends(bug)).except(channel::RELEASE).assert_holds();
    }
}

#[test]
fn a_world_that_tests_too_little_fails_the_check() {
    let unreached = |cluster| world(cluster).report().unwrap().unreached;
    let silent = ends(Bug::None).timer_budget(pattern!(()), 0);
    assert_eq!(unreached(silent), [channel::ALL_SENT]);
    let no_client = Cluster::new(2, SelectiveRepeat(Bug::None));
    let three = Cluster::new(3, SelectiveRepeat(Bug::None)).client([Call::send(1, 1)]);
    for cluster in [no_client, three] {
        let advice = world(cluster).report().unwrap_err().to_string();
        assert!(advice.contains("exactly two nodes"), "{advice}");
    }
}

/// The last message comes after the close, and is refused.
fn closing(bug: Bug) -> ChannelWorld<SelectiveRepeat> {
    let script = [
        Call::send(1, 3),
        Call::send(2, 3),
        Call::Close,
        Call::send(3, 3),
    ];
    world(Cluster::new(2, SelectiveRepeat(bug)).client_at(NodeId(0), script))
}

#[test]
fn a_close_must_wait_for_the_messages_before_it() {
    closing(Bug::None).assert_holds();
    closing(Bug::ClosesAtOnce).assert_violates(channel::CLOSE_COMES_LAST);
    closing(Bug::StopsAtClose).assert_violates(channel::ARRIVAL);
}

#[test]
fn a_close_that_the_glue_ignores_fails_the_check() {
    let unreached = closing(Bug::IgnoresClose).report().unwrap().unreached;
    assert_eq!(unreached, [channel::EARLY_CLOSE, channel::CLOSE_ARRIVES]);
}

#[test]
fn a_simulation_sends_more_messages_than_the_script() {
    let report = crate::simulate(&world(ends(Bug::None)), 0..2);
    assert!(crate::calls(&report) > 2 * 2);
}

#[test]
fn a_simulation_fails_if_no_long_message_or_no_close_arrives() {
    let script = [Call::send(1, 3), Call::send(2, 9)];
    let cluster = || Cluster::new(2, SelectiveRepeat(Bug::None)).client(script);
    crate::assert_all_work_succeeds(&world(cluster()));
    // A refused message is not in the view, so no promise is broken.
    let refuses_long = cluster().bug_before_step(|_, input| {
        if matches!(input, Input::Call(Call::Send(payload)) if payload.bytes().len() > 3) {
            *input = Input::Timer(());
        }
    });
    crate::assert_never_succeeds(&world(refuses_long), "a message of 9 bytes arrives");
    crate::assert_all_work_succeeds(&closing(Bug::None));
    crate::assert_never_succeeds(&closing(Bug::IgnoresClose), channel::CLOSE_ARRIVES);
}

/// The script neither closes the channel nor has a message of 7 bytes.
fn with_own_draws(bug: Bug) -> ChannelWorld<SelectiveRepeat> {
    let calls = [Call::send(7, 7), Call::send(8, 7), Call::Close];
    world(ends(bug).random_calls(move |draw| draw.rng.any_of(&calls)))
}

#[test]
fn a_close_that_is_only_drawn_is_checked() {
    with_own_draws(Bug::None).assert_holds();
    crate::assert_all_work_succeeds(&with_own_draws(Bug::None));
    crate::assert_never_succeeds(&with_own_draws(Bug::IgnoresClose), channel::CLOSE_ARRIVES);
    let report = crate::simulate_briefly(&with_own_draws(Bug::ClosesAtOnce));
    assert_eq!(report.refuted, Some(channel::CLOSE_COMES_LAST.name));
}

#[test]
fn a_simulation_names_the_lengths_of_the_scripts_only_if_it_draws_no_others() {
    let bounds = |world: ChannelWorld<_>| crate::simulate(&world, 0..1).bounds.join("; ");
    let by_default = bounds(world(ends(Bug::None)));
    let own = bounds(with_own_draws(Bug::None));
    for words in ["payloads have 3 bytes", "no node closes"] {
        assert!(by_default.contains(words), "{by_default}");
        assert!(!own.contains(words), "{own}");
    }
}
