//! Failures that stop a node. `Harness::failing_turn` checks that nothing of the last turn has
//! left.

use quorate_machine::NodeId;
use quorate_udp::{CallError, Stop, Udp};
use tempfile::TempDir;

use crate::harness::{FLUSH, Harness};
use crate::scripted_machine::{Action, Message, deployment, reply, send};
use crate::{cluster, ms};

/// Takes a turn in which a harmless client request is followed by `action`.
fn stop_by(harness: &mut Harness, action: Action) -> Stop {
    let harmless = harness.handle.call(vec![send(1, "early"), reply()]);
    harness.tell([Action::Store(7), action]);
    let stop = harness.failing_turn();
    assert_eq!(harmless.try_wait(), None);
    stop
}

#[test]
fn a_failed_flush_stops_the_node() {
    let mut harness = Harness::new();
    FLUSH.set(None);
    assert!(matches!(
        stop_by(&mut harness, send(1, "late")),
        Stop::Disk(_)
    ));
}

#[test]
fn a_message_that_cannot_be_read_back_stops_its_sender() {
    let lossy = |value| Action::Send(NodeId(1), Message::Lossy(value));
    let stop = stop_by(&mut Harness::new(), lossy(Some(())));
    assert!(matches!(stop, Stop::Unencodable(_)));

    let mut twin = Harness::new();
    twin.tell([lossy(None)]);
    twin.turn();
}

#[test]
fn a_panic_a_broken_invariant_and_a_remedy_stop_the_node_before_it_writes() {
    for (action, expected) in [
        (Action::Panic, "told to panic"),
        (Action::BreakInvariant, "invariant is violated"),
        (Action::NeedRemedy, "upgrade"),
    ] {
        let mut harness = Harness::new();
        let stop = stop_by(&mut harness, action).to_string();
        assert!(stop.contains(expected), "{stop}");
        assert_eq!(harness.restart().node.state().durable, 0);
    }
}

#[test]
fn an_expensive_invariant_is_sampled_but_a_remedy_is_not() {
    let slowed = || {
        let mut harness = Harness::new();
        for _ in 0..2 {
            harness.tell([Action::SlowInvariant]);
            harness.turn();
        }
        harness
    };
    assert!(matches!(
        stop_by(&mut slowed(), Action::NeedRemedy),
        Stop::Remedy(_)
    ));

    let mut harness = slowed();
    harness.tell([Action::BreakInvariant]);
    harness.turn_after(ms(50));
    harness.turn_after(ms(50));
    assert!(matches!(
        stop_by(&mut harness, send(1, "late")),
        Stop::Invariant
    ));
}

#[test]
fn the_handle_of_a_failed_node_ends_all_calls_and_gives_the_reason() {
    let folder = TempDir::new().unwrap();
    let options = &cluster(1, folder.path())[0];
    deployment().bootstrap(options).unwrap();
    let node = deployment().start(options, Udp::bind).unwrap();
    let events = node.events().unwrap();
    let unanswered = node.call(Vec::new());
    assert_eq!(
        node.call(vec![Action::Panic]).wait(),
        Err(CallError::Unknown)
    );
    assert_eq!(pollster::block_on(unanswered), Err(CallError::Unknown));

    assert!(matches!(
        pollster::block_on(node.join_async()),
        Err(Stop::Panic(_))
    ));
    assert!(matches!(node.shutdown(), Err(Stop::Panic(_))));
    assert_eq!(node.call(vec![reply()]).wait(), Err(CallError::Stopped));
    assert!(events.is_disconnected());

    // The address and the journal are free, although the old handle still exists.
    let restarted = deployment().start(options, Udp::bind).unwrap();
    assert_eq!(restarted.call(vec![reply()]).wait(), Ok(()));
}
