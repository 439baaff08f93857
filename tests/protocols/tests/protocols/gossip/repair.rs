//! Members get the writes that they have missed, however few peers are left and however bad the
//! network is.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{CallId, NodeId};
use quorate_protocols::storage::gossip::{
    Call, Exchange, Gossip, Message, Overwrites, VALUE_BYTES_MAX,
};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::group::Group;
use quorate_simulation::{FAST, Simulation};

use super::put;

/// Every pair of a flag and a direction of anti-entropy.
fn flags_and_exchanges() -> impl Iterator<Item = (bool, Exchange)> {
    let exchanges = [Exchange::Push, Exchange::Pull, Exchange::PushPull].into_iter();
    exchanges.flat_map(|exchange| [(false, exchange), (true, exchange)])
}

/// The member that lacks writes.
const LAGGARD: NodeId = NodeId(0);
/// The member that made those writes. The third member, n1, is the peer that has them.
const ORIGIN: NodeId = NodeId(2);

pub(super) fn settings(members: usize) -> Gossip {
    Gossip::new(NodeId(0), Group::first(members))
}

pub(super) fn start(settings: &Gossip) -> Simulation<Gossip> {
    let machines = settings.members.ids().iter().map(|&me| Gossip {
        me,
        ..settings.clone()
    });
    Simulation::new(machines, FAST, 0)
}

fn delete(call_id: CallId, key: &str) -> Call {
    Call::Delete {
        call_id,
        key: key.to_owned(),
        overwrites: Overwrites::Local,
    }
}

/// Adds a value of the greatest length to a key, and gives the pushes time to arrive.
pub(super) fn write(cluster: &mut Simulation<Gossip>, node: NodeId, key: &str) {
    let value = "v".repeat(VALUE_BYTES_MAX);
    let blind = Overwrites::Read(Vector::new());
    cluster.submit(node, |call_id| put(call_id, key, &value, blind));
    cluster.run_for(Duration::from_millis(3));
}

/// True if all running members come to store the same values, of this many keys, in time.
pub(super) fn agree_within(cluster: &mut Simulation<Gossip>, seconds: u64, keys: usize) -> bool {
    (0..seconds).any(|_| {
        cluster.run_for(Duration::from_secs(1));
        let mut stores = cluster
            .members
            .values()
            .map(|member| &member.state.durable.cells);
        let first = stores.next().unwrap();
        first.len() == keys && stores.all(|store| store == first)
    })
}

/// With radix 2, two members at a distance of 3 or 5 are not in each other's partial views.
#[test]
fn any_two_survivors_get_each_others_writes() {
    for (is_partial, exchange) in flags_and_exchanges() {
        let settings = Gossip {
            is_partial,
            exchange: Some(exchange),
            radix: 2,
            bypassed_max: 0,
            ..settings(8)
        };
        for other in (1..8).map(NodeId) {
            let mut cluster = start(&settings);
            let survives = |node: &NodeId| [NodeId(0), other].contains(node);
            cluster.members.retain(|node, _| survives(node));
            write(&mut cluster, NodeId(0), "x");
            write(&mut cluster, other, "y");
            assert!(agree_within(&mut cluster, 40, 2), "{other}, {settings:?}");
        }
    }
}

/// The number of keys that the laggard has missed.
const BACKLOG: usize = 40;

/// A cluster whose origin has died, and whose laggard has none of its writes. One key has so many
/// siblings that it exceeds a batch. With `has_gap`, the peer has missed a write before all those,
/// so that no digest covers them.
fn with_backlog(settings: &Gossip, has_gap: bool) -> Simulation<Gossip> {
    let mut cluster = start(settings);
    cluster.crash(LAGGARD);
    if has_gap {
        cluster.isolate(ORIGIN);
        write(&mut cluster, ORIGIN, "missed");
        cluster.faults.partitions.clear();
    }
    for key in [0, 0, 0].into_iter().chain(0..BACKLOG) {
        write(&mut cluster, ORIGIN, &key.to_string());
    }
    cluster.crash(ORIGIN);
    cluster.restart(LAGGARD);
    cluster
}

/// A message is lost with any of its datagrams, so a lossy network delivers hardly any long one.
fn lose_long_batches(message: Message) -> Vec<Message> {
    let is_long = postcard::to_vec(&message).unwrap().len() > 1_100;
    if is_long && matches!(&message, Message::Delta(update, _) if update.cells.len() > 1) {
        return Vec::new();
    }
    vec![message]
}

/// If each copy of a batch were followed up, the traffic would multiply with every batch.
fn repeat_everything(message: Message) -> Vec<Message> {
    vec![message.clone(), message]
}

#[test]
fn a_long_repair_ends_at_a_modest_cost_on_a_bad_network() {
    for network in [lose_long_batches, repeat_everything] {
        for (has_gap, exchange) in flags_and_exchanges() {
            for block_size in [1, 32] {
                let settings = Gossip {
                    exchange: Some(exchange),
                    batch_max: 4,
                    block_size,
                    ..settings(3)
                };
                let mut cluster = with_backlog(&settings, has_gap);
                cluster.interceptor = Some(Box::new(move |_, _, message| network(message)));
                let before = cluster.traffic.messages;
                let has_ended = agree_within(&mut cluster, 20, BACKLOG);
                assert!(has_ended, "{has_gap}, {settings:?}");
                let cost = cluster.traffic.messages - before;
                assert!(cost <= 8 * BACKLOG, "{cost}, {has_gap}, {settings:?}");
            }
        }
    }
}

/// Each push shows the laggard its gap anew, which must not send the repair back to its start.
#[test]
fn a_long_repair_ends_despite_loss_while_its_origin_keeps_writing() {
    let mut cluster = with_backlog(&settings(3), false);
    cluster.restart(ORIGIN);
    cluster.interceptor = Some(Box::new(|_, _, message| lose_long_batches(message)));
    for _ in 0..150 {
        cluster.submit(ORIGIN, |call_id| put(call_id, "x", "A", Overwrites::Local));
        cluster.run_for(Duration::from_millis(100));
    }
    let laggard = &cluster.members[&LAGGARD].state.durable;
    assert_eq!(laggard.cells.len(), BACKLOG + 1);
}

/// Counts the messages of one kind that are sent from now on.
fn count(cluster: &mut Simulation<Gossip>, is_counted: fn(&Message) -> bool) -> Rc<Cell<usize>> {
    let total = Rc::new(Cell::new(0));
    let counter = Rc::clone(&total);
    cluster.interceptor = Some(Box::new(move |_, _, message| {
        counter.set(counter.get() + usize::from(is_counted(&message)));
        vec![message]
    }));
    total
}

/// Under load, the answer to a repeated fetch covers more writes than the first answer did. It is
/// still a copy, and to follow it up would multiply the traffic with every batch.
#[test]
fn repeated_fetches_do_not_multiply_while_the_origin_keeps_writing() {
    let settings = Gossip {
        batch_max: 1,
        ..settings(3)
    };
    let mut cluster = with_backlog(&settings, false);
    cluster.restart(ORIGIN);
    cluster.speed.round_trip = Duration::from_millis(40);
    cluster.faults.repeated_percent = 100;
    cluster.faults.lateness_max = Duration::from_millis(40);
    let fetches = count(&mut cluster, |message| {
        matches!(message, Message::Fetch { .. })
    });
    for _ in 0..600 {
        cluster.submit(ORIGIN, |call_id| put(call_id, "x", "A", Overwrites::Local));
        cluster.run_for(Duration::from_millis(4));
    }
    assert!(agree_within(&mut cluster, 5, BACKLOG + 1));
    assert!(fetches.get() <= 2 * BACKLOG, "{}", fetches.get());
}

#[test]
fn a_dead_peer_is_asked_no_more_often_than_the_retries_allow() {
    for retries_max in [0, 3, u8::MAX] {
        let mut cluster = start(&Gossip {
            exchange: None,
            retries_max,
            ..settings(3)
        });
        cluster.crash(LAGGARD);
        write(&mut cluster, ORIGIN, "missed");
        cluster.restart(LAGGARD);
        write(&mut cluster, ORIGIN, "shows the gap");
        cluster.crash(ORIGIN);
        let fetches = count(&mut cluster, |message| {
            matches!(message, Message::Fetch { .. })
        });
        cluster.run_for(Duration::from_secs(100));
        assert_eq!(fetches.get(), 1 + usize::from(retries_max));
    }
}

/// A tally has entries for all members, and polls go on for as long as one member is down.
#[test]
fn tallies_stop_travelling_while_a_member_is_down_even_if_deletes_continue() {
    let mut cluster = start(&settings(4));
    cluster.crash(NodeId(3));
    let tallies = count(&mut cluster, |message| {
        matches!(message, Message::Tally { .. })
    });
    let mut tallies_in_ten_seconds = || {
        for node in [0, 1, 2, 0, 1].map(NodeId) {
            cluster.submit(node, |call_id| delete(call_id, "x"));
            cluster.run_for(Duration::from_secs(2));
        }
        tallies.take()
    };
    assert!(tallies_in_ten_seconds() > 0);
    assert_eq!(tallies_in_ten_seconds(), 0);
}

/// The peer gets an early write when its answer has already passed that write's time. The answer
/// must not claim the write, or the laggard would never ask for it.
#[test]
fn no_write_is_skipped_if_the_peer_closes_a_gap_during_its_answer() {
    let settings = Gossip {
        batch_max: 1,
        ..settings(3)
    };
    let mut cluster = with_backlog(&settings, true);
    cluster.speed.round_trip = Duration::from_millis(200);
    cluster.run_for(Duration::from_secs(2));
    cluster.restart(ORIGIN);
    cluster.faults.partitions = [(ORIGIN, LAGGARD)].into();
    // The origin's batches are larger, so the peer's own repair ends first.
    cluster.members.get_mut(&ORIGIN).unwrap().machine.batch_max = BACKLOG;
    assert!(agree_within(&mut cluster, 30, BACKLOG + 1));
}

/// Holds back all writes that a member sends from now on, and no other message. Returns them.
fn hold_writes_of(cluster: &mut Simulation<Gossip>, sender: NodeId) -> Rc<RefCell<Vec<Message>>> {
    let all_held = Rc::new(RefCell::new(Vec::new()));
    let held = Rc::clone(&all_held);
    cluster.interceptor = Some(Box::new(move |from, _, message| {
        if from == sender && matches!(message, Message::Push(_) | Message::Delta(..)) {
            held.borrow_mut().push(message);
            return Vec::new();
        }
        vec![message]
    }));
    all_held
}

/// A push carries all siblings of its key. So a write that is new to its receiver can bring along
/// a value that was deleted there, and whose tombstone is gone.
#[test]
fn a_deleted_value_does_not_return_as_the_sibling_of_a_late_write() {
    let deleter = NodeId(0);
    let writer = NodeId(1);
    let mut cluster = start(&settings(2));
    write(&mut cluster, deleter, "x");

    // The writer misses the delete. Its clock is as late, so the sweep gets halfway.
    hold_writes_of(&mut cluster, deleter);
    cluster.submit(deleter, |call_id| delete(call_id, "x"));
    write(&mut cluster, writer, "y");
    cluster.run_for(Duration::from_millis(1_500));

    // The writer adds a sibling, whose push is late. Then it gets the delete, and the sweep ends.
    let late = hold_writes_of(&mut cluster, writer);
    let blind = Overwrites::Read(Vector::new());
    cluster.submit(writer, |call_id| put(call_id, "x", "B", blind));
    cluster.run_for(Duration::from_secs(10));
    assert!(
        !cluster.members[&deleter]
            .state
            .durable
            .cells
            .contains_key("x")
    );

    cluster.inject(writer, deleter, late.take().remove(0));
    cluster.run_for(Duration::from_millis(1));
    assert_eq!(cluster.members[&deleter].state.durable.values("x"), ["B"]);
}
