//! Gossip: the contract of every machine, refusals, and the cost of repairs.

mod repair;
mod tree;

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract::{self, Move};
use quorate_machine::{CallId, Input, NodeId, Output};
use quorate_protocols::storage::gossip::{
    Batch, Call, Cell, Conflicts, Cursor, Digest, Event, Exchange, Gossip, KEY_BYTES_MAX, Message,
    Overwrites, Refusal, SIBLINGS_MAX, Side, Tally, Timer, Update, VALUE_BYTES_MAX, Value,
};
use quorate_protocols::values::clock::{Dot, Vector, Version};
use quorate_protocols::values::group::Group;
use quorate_simulation::{Manual, encoded_bytes};

use crate::harness::{any_move, events_in, node, outputs_of, pick};

fn machine(members: usize, conflicts: Conflicts) -> Gossip {
    Gossip {
        conflicts,
        batch_max: 2,
        block_size: 3,
        radix: 2,
        retries_max: 1,
        ..Gossip::new(NodeId(0), Group::first(members))
    }
}

/// The events of a single node that gets these client requests.
fn events_of(machine: &Gossip, calls: impl IntoIterator<Item = Call>) -> Vec<Event> {
    events_in(outputs_of(machine, calls.into_iter().map(Input::Call)))
}

fn put(call_id: CallId, key: &str, value: &str, overwrites: Overwrites) -> Call {
    Call::Put {
        call_id,
        key: key.to_owned(),
        value: value.to_owned(),
        overwrites,
    }
}

#[test]
fn calls_that_fit_no_message_are_refused() {
    let machine = machine(3, Conflicts::Siblings);
    let refused = |call| match events_of(&machine, [call]).as_slice() {
        [
            Event::Refused {
                call_id: 7,
                refusal,
            },
        ] => Some(*refusal),
        _ => None,
    };
    let long = "v".repeat(VALUE_BYTES_MAX + 1);
    let key = "k".repeat(KEY_BYTES_MAX + 1);
    let read = |node, time| Overwrites::Read([(NodeId(node), time)].into_iter().collect());
    assert_eq!(
        refused(put(7, "x", &long, Overwrites::Local)),
        Some(Refusal::TooLong)
    );
    assert_eq!(
        refused(put(7, &key, "A", Overwrites::Local)),
        Some(Refusal::TooLong)
    );
    assert_eq!(
        refused(put(7, "x", "A", read(3, 1))),
        Some(Refusal::UnknownMember)
    );
    assert_eq!(
        refused(put(7, "x", "A", read(1, u64::MAX))),
        Some(Refusal::Exhausted)
    );
    assert_eq!(refused(put(7, "x", "A", read(1, 9))), None);
    let longest = put(7, &key[1..], &long[1..], Overwrites::Local);
    assert_eq!(refused(longest), None);
}

#[test]
fn a_key_with_too_many_siblings_takes_no_blind_write() {
    let machine = machine(3, Conflicts::Siblings);
    let blind = |call_id| put(call_id, "x", "A", Overwrites::Read(Vector::new()));
    let last = SIBLINGS_MAX as u64;
    let refusal = Refusal::TooManySiblings;
    let events = events_of(&machine, (0..=last).map(blind));
    assert_eq!(
        events.last(),
        Some(&Event::Refused {
            call_id: last,
            refusal
        })
    );
    let events = events_of(
        &machine,
        (0..last)
            .map(blind)
            .chain([put(last, "x", "B", Overwrites::Local)]),
    );
    assert!(matches!(events.last(), Some(Event::Done { .. })));
}

#[test]
fn a_write_is_later_than_what_its_client_read_elsewhere() {
    let machine = machine(3, Conflicts::LastWriterWins);
    let read = Overwrites::Read([(NodeId(2), 41)].into_iter().collect());
    let events = events_of(&machine, [put(0, "x", "A", read)]);
    let [Event::Done { dot, .. }] = events.as_slice() else {
        panic!("{events:?}");
    };
    let node = NodeId(0);
    let counter = 42;
    assert_eq!(*dot, Dot { node, counter });
}

#[test]
fn a_write_replaces_exactly_the_values_that_its_client_has_read() {
    let mut cluster = first_members(&machine(2, Conflicts::Siblings), 2);
    let mut write_and_read = |value, context| {
        let write = put(0, "x", value, Overwrites::Read(context));
        cluster.give(0, Input::Call(write));
        let key = "x".to_owned();
        cluster.give(0, Input::Call(Call::Get { call_id: 1, key }));
        match cluster.events.pop() {
            Some(Event::Got {
                values, context, ..
            }) => (values, context),
            other => panic!("{other:?}"),
        }
    };
    let (_, context) = write_and_read("A", Vector::new());
    assert_eq!(write_and_read("B", Vector::new()).0, ["A", "B"]);
    assert_eq!(write_and_read("C", context).0, ["B", "C"]);
}

#[test]
fn a_push_that_no_member_can_have_sent_is_ignored() {
    let (me, peer, outsider) = (NodeId(0), NodeId(1), NodeId(9));
    let update = |key: &str, node, past: &[(NodeId, u64)]| {
        let version = Version {
            dot: Dot { node, counter: 5 },
            past: past.iter().copied().collect(),
            value: Some("A".to_owned()),
        };
        Update {
            origin: peer,
            after: 0,
            upto: 5,
            cells: vec![(key.to_owned(), Cell::try_from(vec![version]).unwrap())],
        }
    };
    let changes_the_node = |from, update| {
        let mut cluster = first_members(&machine(3, Conflicts::Siblings), 1);
        let before = cluster.state(0).clone();
        let message = Message::Push(update);
        cluster.give(0, Input::Message { from, message });
        *cluster.state(0) != before
    };
    let valid = || update("x", peer, &[]);
    assert!(changes_the_node(peer, valid()));
    for (from, invalid) in [
        (me, valid()),
        (outsider, valid()),
        (peer, update("x", outsider, &[])),
        (peer, update("x", peer, &[(outsider, 1)])),
        (peer, update("x", peer, &[(me, 6)])),
        (peer, update(&"k".repeat(KEY_BYTES_MAX + 1), peer, &[])),
        (
            peer,
            Update {
                origin: outsider,
                ..valid()
            },
        ),
        (
            peer,
            Update {
                after: 6,
                ..valid()
            },
        ),
    ] {
        assert!(
            !changes_the_node(from, invalid.clone()),
            "{from}: {invalid:?}"
        );
    }
}

/// A timer that each write restarted would never fire under a steady load.
#[test]
fn steady_writes_postpone_no_timer() {
    let machine = machine(4, Conflicts::Siblings);
    let delete = |call_id: CallId| {
        Input::Call(Call::Delete {
            call_id,
            key: call_id.to_string(),
            overwrites: Overwrites::Local,
        })
    };
    let push_after_gap = |after: u64| Input::Message {
        from: NodeId(1),
        message: Message::Push(Update {
            origin: NodeId(1),
            after,
            upto: after + 1,
            cells: Vec::new(),
        }),
    };
    let inputs = (1..4).flat_map(|round| [delete(round), push_after_gap(round)]);
    let started = pick!(outputs_of(&machine, inputs), Output::SetTimer(timer) => timer);
    assert!(started.contains(&Timer::Sweep) && started.contains(&Timer::Repair(NodeId(1))));
    assert_eq!(
        BTreeSet::from_iter(&started).len(),
        started.len(),
        "{started:?}"
    );
}

/// The first members of a group.
fn first_members(machine: &Gossip, count: u64) -> Manual<Gossip> {
    Manual::new(count, |me| Gossip {
        me: NodeId(me),
        ..machine.clone()
    })
}

/// Delivers all messages to the first nodes, and loses the others. Returns the lengths of all.
fn settle(cluster: &mut Manual<Gossip>, running: u64) -> Vec<usize> {
    let mut lengths = Vec::new();
    while let Some((_, to, message)) = cluster.in_flight.first() {
        lengths.push(encoded_bytes(message));
        if *to < running {
            cluster.deliver_one();
        } else {
            cluster.in_flight.remove(0);
        }
    }
    lengths
}

#[test]
fn an_exchange_costs_the_difference_whatever_the_clocks_did() {
    let machine = Gossip {
        is_eager: false,
        ..Gossip::new(NodeId(0), Group::first(1_000))
    };
    let mut cluster = first_members(&machine, 2);
    cluster.skip_checks();
    let mut exchange = |puts: Vec<(u64, Call)>| {
        cluster.give(0, Input::Timer(Timer::Gossip(NodeId(1))));
        for (at, put) in puts {
            cluster.give(at, Input::Call(put));
        }
        let lengths = settle(&mut cluster, 2);
        assert_eq!(cluster.state(0).durable, cluster.state(1).durable);
        // A batch has up to 16 datagrams of 1,200 bytes, of which a frame takes less than a tenth.
        assert!(lengths.iter().all(|bytes| *bytes <= 16 * 1_100));
        (lengths.len(), lengths.iter().sum::<usize>())
    };
    let value = "v".repeat(VALUE_BYTES_MAX);
    let long = |key: u64| {
        (
            key % 2,
            put(
                0,
                &format!("{key:KEY_BYTES_MAX$}"),
                &value,
                Overwrites::Local,
            ),
        )
    };
    let all = exchange((0..1_000).map(long).collect());
    assert!(matches!(all, (..80, ..500_000)), "{all:?}");
    let leap = Overwrites::Read([(NodeId(1), 1 << 60)].into_iter().collect());
    assert!(matches!(
        exchange(vec![(1, put(0, "x", "A", leap))]),
        (4, ..200)
    ));
    assert_eq!(exchange(Vec::new()).0, 1);
}

#[test]
fn an_exchange_of_equal_nodes_is_one_message_even_if_both_have_missed_a_write() {
    let mut cluster = first_members(&Gossip::new(NodeId(0), Group::first(3)), 3);
    cluster.give(2, Input::Call(put(0, "lost", "A", Overwrites::Local)));
    cluster.in_flight.clear();
    cluster.give(2, Input::Call(put(1, "x", "B", Overwrites::Local)));
    settle(&mut cluster, 2);
    assert_eq!(cluster.state(0).durable.values("x"), ["B"]);
    cluster.give(0, Input::Timer(Timer::Gossip(NodeId(1))));
    assert_eq!(settle(&mut cluster, 2).len(), 1);
}

#[test]
fn a_write_takes_one_push_for_each_other_member() {
    let machine = Gossip::new(NodeId(0), Group::first(43));
    let mut cluster = first_members(&machine, 43);
    cluster.give(42, Input::Call(put(0, "x", "A", Overwrites::Local)));
    let messages = settle(&mut cluster, 43).len();
    assert!(
        cluster
            .states()
            .all(|state| state.durable.values("x") == ["A"])
    );
    // Only a member that has children in the tree acknowledges a push.
    assert!(
        messages <= 42 + 43 / usize::from(machine.radix),
        "{messages}"
    );
    // Only anti-entropy continues.
    assert!((0..43).all(|node| cluster.timers(node).len() == 1));
}

/// Two keys may sort at the same time of an origin, if the context of one names the write of the
/// other. The next batch begins after that time, so a batch that ended between them would lose one.
#[test]
fn one_exchange_carries_all_keys_in_the_smallest_batches() {
    let machine = Gossip {
        is_eager: false,
        batch_max: 1,
        block_size: 1,
        ..machine(3, Conflicts::Siblings)
    };
    let mut cluster = first_members(&machine, 3);
    let read = Overwrites::Read([(NodeId(2), 1)].into_iter().collect());
    cluster.give(2, Input::Call(put(0, "b", "B", Overwrites::Local)));
    cluster.give(2, Input::Call(put(0, "c", "C", Overwrites::Local)));
    cluster.give(1, Input::Call(put(0, "a", "A", read)));
    for (at, peer) in [(1, 2), (0, 1)] {
        cluster.give(at, Input::Timer(Timer::Gossip(NodeId(peer))));
        settle(&mut cluster, 3);
    }
    assert_eq!(cluster.state(0).durable.cells.len(), 3);
    assert_eq!(cluster.state(0).durable, cluster.state(1).durable);
}

fn time() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..6_u64, 1 => Just(u64::MAX), 1 => any::<u64>()]
}

fn vector() -> impl Strategy<Value = Vector> {
    vec((node(), time()), 0..4).prop_map(|counts| {
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        counts.collect()
    })
}

fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[xy]", 1 => "k{65}"]
}

fn version() -> impl Strategy<Value = Version<Value>> {
    let value =
        prop_oneof![4 => Just(None), 8 => "[AB]".prop_map(Some), 1 => "v{385}".prop_map(Some)];
    (node(), time(), vector(), value).prop_map(|(node, counter, past, value)| Version {
        dot: Dot { node, counter },
        past,
        value,
    })
}

fn cell() -> impl Strategy<Value = Cell> {
    vec(version(), 0..3).prop_map(|mut versions| {
        versions.sort_by_key(|version| version.dot);
        Cell::try_from(versions).unwrap_or_default()
    })
}

fn exchange() -> impl Strategy<Value = Exchange> {
    prop_oneof![
        Just(Exchange::Push),
        Just(Exchange::Pull),
        Just(Exchange::PushPull)
    ]
}

fn update() -> impl Strategy<Value = Update> {
    (node(), time(), time(), vec((key(), cell()), 0..4)).prop_map(|(origin, after, upto, cells)| {
        Update {
            origin,
            after,
            upto,
            cells,
        }
    })
}

fn side() -> impl Strategy<Value = Side> {
    let any = (time(), time()).prop_map(|(closed, acknowledged)| Side {
        closed,
        acknowledged,
    });
    prop_oneof![Just(Side::default()), any]
}

fn poll_or_tally() -> impl Strategy<Value = Message> {
    let poll = (time(), any::<u64>()).prop_map(|(wanted, hash)| Message::Poll { wanted, hash });
    let tally = (vector(), vector()).prop_map(|(closed, acknowledged)| Tally {
        closed,
        acknowledged,
    });
    let answer = (time(), tally, vector()).prop_map(|(stable, tally, written)| Message::Tally {
        stable,
        tally,
        written,
    });
    prop_oneof![poll, answer]
}

fn message() -> impl Strategy<Value = Message> {
    let cursor = (time(), time()).prop_map(|(upto, until)| Cursor { upto, until });
    let batch = prop_oneof![
        Just(Batch::Only),
        Just(Batch::Last),
        time().prop_map(Batch::Until)
    ];
    let block = prop_oneof![0..2_usize, any::<usize>()];
    prop_oneof![
        update().prop_map(Message::Push),
        node().prop_map(Message::Ack),
        vec(time(), 0..3).prop_map(Message::Summary),
        (exchange(), block, vector(), vector()).prop_map(|(exchange, block, seen, strays)| {
            Message::Digest(Digest {
                exchange,
                block,
                seen,
                strays: strays.into(),
            })
        }),
        (version(), proptest::option::of(cursor)).prop_map(|(version, cursor)| Message::Fetch {
            after: version.dot,
            is_bulk: false,
            cursor
        }),
        (update(), batch).prop_map(|(update, batch)| Message::Delta(update, batch)),
        (time(), side()).prop_map(|(wanted, known)| Message::Sweep { wanted, known }),
        (side(), side(), vector()).prop_map(|(known, side, seen)| Message::Report {
            known,
            side,
            seen
        }),
        poll_or_tally(),
    ]
}

fn call() -> impl Strategy<Value = Call> {
    let overwrites = prop_oneof![Just(Overwrites::Local), vector().prop_map(Overwrites::Read)];
    (any::<u64>(), key(), overwrites, 0..3_u8).prop_map(|(call_id, key, overwrites, kind)| {
        match kind {
            0 => Call::Get { call_id, key },
            1 => Call::Delete {
                call_id,
                key,
                overwrites,
            },
            _ => Call::Put {
                call_id,
                key,
                value: "A".to_owned(),
                overwrites,
            },
        }
    })
}

fn timer() -> impl Strategy<Value = Timer> {
    node().prop_flat_map(|peer| {
        prop_oneof![
            Just(Timer::Gossip(peer)),
            Just(Timer::Visit(peer)),
            Just(Timer::Bypass(peer, NodeId(0))),
            Just(Timer::Repair(peer)),
            Just(Timer::Sweep),
            Just(Timer::Overdue)
        ]
    })
}

fn one_move() -> impl Strategy<Value = Move<Gossip>> {
    any_move([4, 12, 2], call(), node(), message(), timer())
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..6_usize,
        siblings in any::<bool>(),
        is_partial in any::<bool>(),
        moves in vec(one_move(), 0..60),
    ) {
        let conflicts = if siblings { Conflicts::Siblings } else { Conflicts::LastWriterWins };
        let machine = Gossip { me: NodeId(me), is_partial, ..machine(members, conflicts) };
        contract::check(&machine, moves);
    }
}
