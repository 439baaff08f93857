//! The properties of a reliable channel of messages between two nodes.
//!
//! Use this module's [`Call`] and [`View`] in your implementation of `Library` (the *glue*), and
//! build the world with [`Cluster::channel_world`]. A call asks a node to send a [`Payload`] to the
//! other node, or to close the channel. The glue only says what the library has accepted, what it
//! has handed over, and how much it still holds. A simulation draws its own messages, with the
//! lengths that the scripts have.
//!
//! ```
//! use quorate_hosting::channel::{Call, ChannelWorld, Order, View};
//! use quorate_hosting::prelude::*;
//!
//! #[derive(Clone, Debug, PartialEq)]
//! struct Resend;
//!
//! fn world<L: Library<Call = Call, View = View, Timer = Resend>>(glue: L) -> ChannelWorld<L> {
//!     Cluster::new(2, glue)
//!         .client([Call::send(1, 10), Call::send(2, 2_000), Call::Close])
//!         .timer_budget(pattern!(Resend), 2)
//!         .channel_world("two-messages", Order::AsSent, Duration::from_secs(5))
//! }
//! ```

use std::collections::BTreeSet;
use std::iter::{once, repeat_with};
use std::time::Duration;

use quorate_checker::ghost::NoGhost;
use quorate_checker::property::Promise;
use quorate_checker::state::Snapshot;
use quorate_checker::tooling::{Required, reworded_in_simulations, with_work};

use crate::{Cluster, Draw, Hosted, Library, LibraryWorld, Observer, views};

/// Every message that a node receives was sent by the other node, with the same bytes.
pub const INTEGRITY: Promise = Promise {
    name: "only what was sent arrives",
    meaning: "Every message that a node receives was sent by the other node, with the same \
        bytes.",
};
/// No message is received more often than it was sent.
pub const AT_MOST_ONCE: Promise = Promise {
    name: "nothing arrives twice",
    meaning: "No message is received more often than it was sent.",
};
/// Messages are received in the order in which they were sent, without gaps. This is required only
/// with [`Order::AsSent`].
pub const IN_ORDER: Promise = Promise {
    name: "messages arrive in order",
    meaning: "Messages are received in the order in which they were sent, without gaps.",
};
/// Once the network stops losing packets, every message that was sent is received.
pub const ARRIVAL: Promise = Promise {
    name: "all that was sent arrives",
    meaning: "Once the network stops losing packets, every message that was sent is received.",
};
/// Once the network stops losing packets and all messages are received, both nodes come to hold
/// nothing.
pub const RELEASE: Promise = Promise {
    name: "nothing stays in memory",
    meaning: "Once the network stops losing packets and all messages are received, both nodes \
        come to hold nothing.",
};
/// When a node is told that the channel has ended, it has received every message that the other
/// node has accepted. This is required only if some call is a [`Call::Close`].
pub const CLOSE_COMES_LAST: Promise = Promise {
    name: "all that was accepted arrives before the close",
    meaning: "When a node is told that the channel has ended, it has received every message that \
        the other node has accepted.",
};
/// In some run, a node closes the channel while one of its messages has not arrived. This and
/// [`CLOSE_ARRIVES`] keep [`CLOSE_COMES_LAST`] from holding vacuously.
pub const EARLY_CLOSE: &str = "a node closes before its messages have arrived";
/// In some run, a node that has not closed the channel is told that it has ended.
pub const CLOSE_ARRIVES: &str = "a node learns that the other has closed";
/// In some run, as many messages are received as the clients' scripts send before they close.
pub const ALL_SENT: &str = "every message of the scripts arrives";
/// In some run of a simulation, a message is received. If the simulation draws the lengths of the
/// scripts, each length has a property of its own too, such as "a message of 3 bytes arrives".
pub const DELIVERS: &str = "some message arrives";
/// In some state, a node holds something. Glue that never reports what it holds would keep
/// [`RELEASE`] without trying.
pub const HOLDS: &str = "a node holds something";

/// A world with the properties of a reliable channel.
pub type ChannelWorld<L> = LibraryWorld<L>;

/// The order of arrival that a channel promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The messages of each direction arrive in the order in which they were sent.
    AsSent,
    /// Messages may overtake each other.
    Any,
}

/// A request to one end of a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Sends a message to the other node.
    Send(Payload),
    /// Closes the channel gracefully: the messages that the library has accepted must still arrive.
    /// The glue of a library without such a close ignores this call, and its scripts leave it out.
    Close,
}

impl Call {
    /// The call that sends [`Payload::new(id, length)`](Payload::new).
    pub const fn send(id: u8, length: usize) -> Self {
        Self::Send(Payload::new(id, length))
    }

    fn payload(self) -> Option<Payload> {
        match self {
            Self::Send(payload) => Some(payload),
            Self::Close => None,
        }
    }
}

/// A message of the application. It stands for its [bytes](Payload::bytes) in calls and views, so
/// that traces stay short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Payload {
    id: u8,
    length: usize,
}

impl Payload {
    /// A message of `length` bytes. Two of one length and with different ids differ in every byte,
    /// so all empty messages are equal. Include a length at which the library splits a message into
    /// packets.
    pub const fn new(id: u8, length: usize) -> Self {
        let id = if length == 0 { 0 } else { id };
        Self { id, length }
    }

    /// The bytes to give to the library. The first is the id, which occurs nowhere else. So two
    /// fragments that are joined in the wrong order never give the message, whatever their sizes.
    /// The other bytes are pseudo-random and have no period, so that later fragments differ too.
    pub fn bytes(self) -> Vec<u8> {
        // With a seed of its own, a short message is not the beginning of a longer one.
        let mut random = fastrand::Rng::with_seed(self.length as u64);
        let offsets = once(0).chain(repeat_with(|| random.u8(1..)));
        let bytes = offsets.map(|offset| self.id.wrapping_add(offset));
        bytes.take(self.length).collect()
    }

    /// Recognises the bytes that the library hands over. Returns `None` if no payload has them.
    ///
    /// ```
    /// use quorate_hosting::channel::Payload;
    ///
    /// let payload = Payload::new(7, 300);
    /// let mut bytes = payload.bytes();
    /// assert_eq!(Payload::of(&bytes), Some(payload));
    /// bytes.rotate_left(100);
    /// assert_eq!(Payload::of(&bytes), None);
    /// ```
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let payload = Self::new(bytes.first().copied().unwrap_or(0), bytes.len());
        (payload.bytes() == bytes).then_some(payload)
    }
}

/// The facts that the properties need about one end of the channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The messages that the library has accepted for sending, in order. Leave out a message that
    /// it refuses, for example because its buffer is full or the channel is closed.
    pub sent: Vec<Payload>,
    /// The result of [`Payload::of`] for each message that the library has handed over, in order.
    pub received: Vec<Option<Payload>>,
    /// The amount that the library holds for unacknowledged, incomplete and waiting messages, in
    /// any unit. The properties only ask whether this is 0.
    pub held: usize,
    /// True once the library has accepted a [`Call::Close`] at this node.
    pub has_closed: bool,
    /// True once the library has told the application that the channel has ended gracefully, so
    /// that no further message will arrive. An error, such as a timeout, does not count.
    pub has_ended: bool,
}

/// One direction of the channel.
struct Direction<'a> {
    sent: &'a [Payload],
    received: &'a [Option<Payload>],
    sender_has_closed: bool,
    receiver_has_ended: bool,
}

impl Direction<'_> {
    fn times_sent(&self, payload: Option<Payload>) -> usize {
        self.sent.iter().filter(|it| Some(**it) == payload).count()
    }

    fn times_received(&self, payload: Option<Payload>) -> usize {
        self.received.iter().filter(|it| **it == payload).count()
    }

    fn is_intact(&self) -> bool {
        self.received.iter().all(|it| self.times_sent(*it) > 0)
    }

    fn has_no_duplicate(&self) -> bool {
        // A message that was never sent is left to `is_intact`.
        let mut sent = self.sent.iter().copied().map(Some);
        sent.all(|it| self.times_received(it) <= self.times_sent(it))
    }

    fn is_in_order(&self) -> bool {
        let mut pairs = self.sent.iter().zip(self.received);
        pairs.all(|(sent, received)| Some(*sent) == *received)
    }

    fn is_complete(&self) -> bool {
        let mut sent = self.sent.iter().copied().map(Some);
        sent.all(|it| self.times_received(it) >= self.times_sent(it))
    }
}

fn in_both_directions<'a, L: Library<View = View>>(
    state: &Snapshot<'a, Hosted<L>, Observer<NoGhost>>,
    condition: impl Fn(&Direction<'a>) -> bool,
) -> bool {
    views(state).all(|(from, sender)| {
        let mut receivers = views(state).filter(|(to, _)| *to != from);
        receivers.all(|(_, receiver)| {
            condition(&Direction {
                sent: &sender.sent,
                received: &receiver.received,
                sender_has_closed: sender.has_closed,
                receiver_has_ended: receiver.has_ended,
            })
        })
    })
}

fn lengths_of(calls: &[Call]) -> BTreeSet<usize> {
    let payloads = calls.iter().filter_map(|call| call.payload());
    payloads.map(|payload| payload.length).collect()
}

/// The part of the verdict's bounds that the checker cannot see. The lengths matter, since a
/// library that never has to split a message runs none of its code for fragments.
fn describe_calls(calls: &[Call], order: Order) -> String {
    let lengths: Vec<String> = lengths_of(calls).iter().map(usize::to_string).collect();
    let unit = if lengths == ["1"] { "byte" } else { "bytes" };
    let mut words = describe_payloads(&format!("{} {unit}", lengths.join(" or ")), order);
    if !calls.contains(&Call::Close) {
        words += "; no node closes the channel";
    }
    words
}

fn describe_payloads(lengths: &str, order: Order) -> String {
    match order {
        Order::AsSent => format!("payloads have {lengths}"),
        Order::Any => format!("payloads have {lengths}, and their order of arrival is not checked"),
    }
}

/// Draws a message with one of the `scripted` lengths. If the scripts close the channel, so does
/// one call in twenty.
fn any_call(draw: &mut Draw, scripted: &[Call]) -> Call {
    let payloads: Vec<Payload> = scripted.iter().filter_map(|it| it.payload()).collect();
    let closes = scripted.contains(&Call::Close) && draw.rng.one_in(20);
    match draw.rng.pick(&payloads).filter(|_| !closes) {
        Some(payload) => Call::send(draw.id.to_le_bytes()[0], payload.length),
        None => Call::Close,
    }
}

/// Adds the properties of a close. [`ARRIVAL`] needs no change, since a close does not excuse it.
fn with_close<L: Library<View = View>>(
    mut world: ChannelWorld<L>,
    is_scripted: bool,
) -> ChannelWorld<L> {
    world = world.always(CLOSE_COMES_LAST, |state| {
        in_both_directions(state, |it| !it.receiver_has_ended || it.is_complete())
    });
    let mut required = Required::InSimulations;
    if is_scripted {
        required = Required::Everywhere;
        world = world.sometimes(EARLY_CLOSE, |state| {
            !in_both_directions(state, |it| !it.sender_has_closed || it.is_complete())
        });
    }
    with_work(world, required, CLOSE_ARRIVES, |state| {
        views(state).any(|(_, view)| view.has_closed)
            && views(state).any(|(_, view)| view.has_ended && !view.has_closed)
    })
}

/// Requires of a simulation that some message arrives, and one of each of these `lengths`. A search
/// requires more: [`ALL_SENT`].
fn with_deliveries<L: Library<View = View>>(
    mut world: ChannelWorld<L>,
    lengths: BTreeSet<usize>,
) -> ChannelWorld<L> {
    world = with_work(world, Required::InSimulations, DELIVERS, |state| {
        views(state).any(|(_, view)| !view.received.is_empty())
    });
    for length in lengths {
        let name: &str = format!("a message of {length} bytes arrives").leak();
        world = with_work(world, Required::InSimulations, name, move |state| {
            let mut received = views(state).flat_map(|(_, view)| view.received.iter().flatten());
            received.any(|payload| payload.length == length)
        });
    }
    world
}

/// Adds [`ARRIVAL`] and [`RELEASE`].
fn with_progress<L: Library<View = View>>(
    world: ChannelWorld<L>,
    patience: Duration,
) -> ChannelWorld<L> {
    world
        .recovers_with(
            ARRIVAL,
            patience,
            |state| in_both_directions(state, Direction::is_complete),
            |suffix| suffix.without_calls().without_messages(),
        )
        .recovers_with(
            RELEASE,
            patience,
            |state| {
                in_both_directions(state, Direction::is_complete)
                    && views(state).all(|(_, view)| view.held == 0)
            },
            |suffix| suffix.without_calls().without_messages(),
        )
}

impl<L: Library<Call = Call, View = View>> Cluster<L> {
    /// Builds a world of two nodes with the properties of [this module](self). Add all clients
    /// before this call, because some properties are derived from their scripts.
    ///
    /// The default network loses, repeats and reorders packets, and needs a digest. [`ARRIVAL`] and
    /// [`RELEASE`] follow one fair schedule from every state, and must come true within `patience`.
    /// The properties concern a single connection, so add no crashes.
    pub fn channel_world(
        mut self,
        name: &str,
        order: Order,
        patience: Duration,
    ) -> ChannelWorld<L> {
        self.can_grow = false;
        let scripts = self.scripts();
        let calls = scripts.concat();
        let scripted = calls.clone();
        let has_own_draws = self.has_random_calls();
        let cluster = self.random_calls_by_default(move |draw| any_call(draw, &scripted));
        let closes = cluster.typical_calls().contains(&Call::Close);
        let mut world = cluster.world(name);
        // A library may refuse the messages that follow a close, so those need not arrive.
        let messages = scripts
            .iter()
            .flat_map(|script| script.iter().map_while(|call| call.payload()))
            .count();
        if world.len() != 2 || messages == 0 {
            return world.mistaken("a channel needs exactly two nodes, and a client that sends");
        }
        world = world
            .always(INTEGRITY, |state| {
                in_both_directions(state, Direction::is_intact)
            })
            .always(AT_MOST_ONCE, |state| {
                in_both_directions(state, Direction::has_no_duplicate)
            });
        if order == Order::AsSent {
            world = world.always(IN_ORDER, |state| {
                in_both_directions(state, Direction::is_in_order)
            });
        }
        if closes {
            world = with_close(world, calls.contains(&Call::Close));
        }
        // The author's own draws may have too many lengths for each to arrive.
        let lengths = if has_own_draws {
            BTreeSet::new()
        } else {
            lengths_of(&calls)
        };
        world = with_deliveries(world, lengths);
        world = with_work(world, Required::Everywhere, HOLDS, |state| {
            views(state).any(|(_, view)| view.held > 0)
        });
        let words = describe_calls(&calls, order);
        if has_own_draws {
            let drawn = describe_payloads("the lengths of the scripts and the random calls", order);
            world = reworded_in_simulations(world, words.clone(), drawn);
        }
        with_progress(world, patience)
            .bounded_by(&words)
            .sometimes(ALL_SENT, move |state| {
                let received = views(state).map(|(_, view)| view.received.len());
                received.sum::<usize>() >= messages
            })
    }
}
