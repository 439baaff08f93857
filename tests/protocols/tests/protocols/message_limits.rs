//! The protocols of the papers, with the limit of a plain datagram: what they acknowledge can be
//! recovered, and what could not be is refused.

use std::time::Duration;

use quorate_machine::encoding::{encode, encode_unchecked};
use quorate_machine::protocol::{Answer, Member, Numbered, Protocol};
use quorate_machine::signatures::Signer;
use quorate_machine::{Machine as _, NodeId, Signature};
use quorate_papers::cap_store::{self, Cap};
use quorate_papers::epidemics::{self, Epidemics};
use quorate_papers::pbft::{Message, Operation, Pbft};
use quorate_papers::raft::{Command, Raft};
use quorate_papers::strong_store::{self, Store};
use quorate_simulation::Simulation;

/// `Udp::MESSAGE_BYTES_MAX`.
const LIMIT: usize = 65_000;
const MINUTE: Duration = Duration::from_secs(60);
const N0: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

type Cluster<P> = Simulation<Member<P>>;

/// Makes signatures of the length of Ed25519's, and accepts all.
#[derive(Debug)]
struct FullLength;

impl Signer for FullLength {
    fn sign(&self, _: &[u8]) -> Signature {
        Signature(vec![0; 64])
    }

    fn verify(&self, _: NodeId, _: &[u8], _: &Signature) -> bool {
        true
    }
}

/// A cluster that panics at a message which is too long.
fn start<P: Protocol>(count: usize, protocol: P) -> Cluster<P> {
    let protocol = protocol.with_message_limit(LIMIT);
    let mut cluster = Simulation::of(count, |id, members| {
        Member::new(protocol.clone(), id, members).with_signer(FullLength)
    });
    cluster.interceptor = Some(Box::new(|_, _, message| {
        let bytes = encode(&message).unwrap().len();
        assert!(bytes <= LIMIT, "a message has {bytes} bytes");
        vec![message]
    }));
    cluster
}

fn disk<P: Protocol>(cluster: &Cluster<P>, node: NodeId) -> &P::Durable {
    &cluster.members[&node].state.durable
}

#[track_caller]
fn succeed<P: Protocol>(cluster: &mut Cluster<P>, node: NodeId, call: P::Call) {
    assert!(matches!(cluster.call(node, call), Answer::Reply(_)));
}

/// The node that does not refuse `call`.
fn leader<P: Protocol>(cluster: &mut Cluster<P>, call: &P::Call) -> NodeId {
    cluster.run_for(Duration::from_secs(2));
    let mut nodes = cluster.live().iter();
    let leader = nodes.find(|node| cluster.call(*node, call.clone()) != Answer::Refused);
    leader.unwrap()
}

/// Shortens a value until `node` takes it, and requires that the refusals before have no effect.
fn write_longest<P: Protocol>(cluster: &mut Cluster<P>, node: NodeId, put: fn(String) -> P::Call) {
    let before = disk(cluster, node).clone();
    for bytes in (LIMIT - 200..=LIMIT).rev() {
        match cluster.call(node, put("v".repeat(bytes))) {
            Answer::Refused => assert!(*disk(cluster, node) == before),
            Answer::Unknown => panic!("a value of {bytes} bytes has an unknown outcome"),
            Answer::Reply(_) => return,
        }
    }
    panic!("a value that fits is refused");
}

#[test]
fn the_limit_is_no_part_of_the_identity_of_a_journal() {
    fn settings(protocol: impl Protocol) -> Vec<u8> {
        encode_unchecked(&protocol.with_message_limit(LIMIT))
    }
    assert_eq!(settings(Epidemics), b"\x90");
    assert_eq!(settings(Store), b"\x90");
    let cap = b"\x82\xa5reads\xa5Local\xa6writes\xa5Local";
    assert_eq!(settings(Cap::AVAILABLE), cap);
    let pbft = b"\x82\xa6window\xcc\xc8\xaddoublings_max\x06";
    assert_eq!(settings(Pbft::default()), pbft);
}

#[test]
fn the_longest_value_that_a_store_takes_reaches_all_nodes() {
    let mut cluster = start(3, Epidemics);
    write_longest(&mut cluster, N0, |value| {
        epidemics::Call::Update("k".into(), Some(value))
    });
    cluster.run_for(MINUTE / 6);
    assert_eq!(disk(&cluster, N2).len(), 1);

    for mode in [Cap::CONSISTENT, Cap::AVAILABLE] {
        let mut cluster = start(3, mode);
        let delete = cap_store::Call::Delete("k".repeat(LIMIT));
        assert!(cluster.call(N0, delete) == Answer::Refused);
        write_longest(&mut cluster, N0, |value| {
            cap_store::Call::Put("k".into(), value)
        });
        cluster.run_for(MINUTE / 6);
        assert_eq!(disk(&cluster, N2).records.len(), 1);
    }

    let mut cluster = start(3, Store);
    let leader = leader(&mut cluster, &strong_store::Call::Get("k".into()));
    write_longest(&mut cluster, leader, |value| {
        strong_store::Call::Put("k".into(), value)
    });
    write_longest(&mut cluster, leader, |new| {
        strong_store::Call::CompareAndSwap {
            key: "l".into(),
            expected: None,
            new,
        }
    });
    cluster.run_for(MINUTE / 6);
    assert_eq!(disk(&cluster, N2).records.len(), 2);
}

/// Writes many messages' worth at each of two nodes that cannot reach each other, while the third
/// is down. Restarts then end all rumors, so that only anti-entropy is left.
fn diverge<P: Protocol>(protocol: P, put: fn(String, String) -> P::Call) -> Cluster<P> {
    let mut cluster = start(3, protocol);
    cluster.crash(N2);
    cluster.isolate(N0);
    for (node, count, bytes) in [(N0, 10, 30_000), (N1, 1_500, 1)] {
        for number in 0..count {
            let call = put(format!("{number}{node}"), "v".repeat(bytes));
            cluster.submit(node, |id| Numbered(id, call));
        }
    }
    cluster.run_for(Duration::from_millis(50));
    cluster.crash(N0);
    cluster.crash(N1);
    cluster.heal();
    for node in [N0, N1, N2] {
        cluster.restart(node);
    }
    cluster
}

#[test]
fn anti_entropy_repairs_more_than_a_message_holds() {
    let all = [N0, N1, N2];
    let mut cluster = diverge(Epidemics, |key, value| {
        epidemics::Call::Update(key, Some(value))
    });
    cluster.faults.lost_percent = 20;
    cluster.within(MINUTE, |cluster| {
        all.iter().all(|node| disk(cluster, *node).len() == 1_510)
    });

    let mut cluster = diverge(Cap::AVAILABLE, cap_store::Call::Put);
    cluster.within(MINUTE, |cluster| {
        all.iter()
            .all(|node| disk(cluster, *node).records.len() == 1_510)
    });
}

#[test]
fn an_entry_that_was_stored_under_a_higher_limit_holds_no_other_back() {
    let mut unlimited = Simulation::of_protocol(1, Epidemics);
    for (key, bytes) in [("a", 1), ("b", 2 * LIMIT), ("c", 1)] {
        let update = epidemics::Call::Update(key.into(), Some("v".repeat(bytes)));
        succeed(&mut unlimited, N0, update);
    }
    let mut cluster = start(2, Epidemics);
    let machine = cluster.members[&N0].machine.clone();
    cluster.crash(N0);
    cluster.start(N0, machine, disk(&unlimited, N0).clone());
    cluster.within(MINUTE, |cluster| disk(cluster, N1).len() == 2);
}

#[test]
fn a_follower_of_raft_catches_up_whatever_its_entries_max() {
    let entries_max = usize::MAX;
    let mut cluster = start(3, Raft { entries_max });
    let set = Command::Set(char::MAX, u64::MAX);
    let leader = leader(&mut cluster, &set);
    let follower = NodeId((leader.0 + 1) % 3);
    cluster.crash(follower);
    let log = &mut cluster.members.get_mut(&leader).unwrap().state.durable.log;
    let entry = log.last().unwrap().clone();
    (0..3_000).for_each(|_| log.push(entry.clone()));
    cluster.restart(follower);
    cluster.within(MINUTE, |cluster| disk(cluster, follower).log.len() == 3_001);
}

fn obstacle(cluster: &Cluster<Pbft>, node: NodeId) -> Option<String> {
    let member = &cluster.members[&node];
    member.machine.obstacle(&member.state)
}

/// An operation with the longest encoding.
const SUBTRACT: Operation = Operation::Add(u64::MAX);

#[test]
fn pbft_replaces_its_primary_for_the_last_requests_that_it_takes() {
    for (count, full) in [(4, 14), (7, 3)] {
        let mut cluster = start(count, Pbft::default());
        (1..full).for_each(|_| succeed(&mut cluster, N1, SUBTRACT));
        assert_eq!(obstacle(&cluster, N1), None);
        cluster.crash(N0);
        for node in [N1, N2, N3] {
            cluster.submit(node, |id| Numbered(id, SUBTRACT));
        }
        let events = cluster.run_for(MINUTE / 6);
        let answers: Vec<_> = events.iter().map(|(_, event)| event.1.kind()).collect();
        assert_eq!(answers, vec![Answer::Reply(()); 3]);

        let before = disk(&cluster, N1).clone();
        assert_eq!(cluster.call(N1, Operation::Read), Answer::Refused);
        assert_eq!(*disk(&cluster, N1), before);
        let counter = 0_u64.wrapping_sub(full + 2);
        let text = obstacle(&cluster, N1).unwrap();
        assert!(text.contains(&format!("counter is {counter}")), "{text}");
    }
}

/// n3 gets its replies, but never sees that the log fills.
#[test]
fn a_client_of_pbft_that_lags_neither_overfills_the_log_nor_deposes_the_primary() {
    let mut cluster = start(4, Pbft::default());
    cluster.lose(|_, to, message| to == N3 && !matches!(message, Message::Reply(_)));
    (0..18).for_each(|_| succeed(&mut cluster, N3, SUBTRACT));
    assert_eq!(cluster.call(N3, SUBTRACT), Answer::Unknown);
    for node in [N0, N1, N2] {
        let disk = disk(&cluster, node);
        assert_eq!((disk.view, disk.executed.len()), (0, 18));
        assert!(obstacle(&cluster, node).is_some());
    }
}

/// Without a quorum the view never begins. A short message would be repeated over 50 times.
#[test]
fn pbft_repeats_a_long_view_change_seldom() {
    let mut cluster = Simulation::of_protocol(4, Pbft::default());
    (0..40).for_each(|_| succeed(&mut cluster, N1, SUBTRACT));
    cluster.crash(N0);
    cluster.crash(N3);
    cluster.sent = Some(Vec::new());
    cluster.submit(N1, |id| Numbered(id, SUBTRACT));
    cluster.run_for(MINUTE / 3);
    let sent = cluster.sent.iter().flatten();
    let copies = sent.filter(|sent| matches!(sent, (N1, N2, Message::ViewChange(_))));
    let copies = copies.count();
    assert!((5..15).contains(&copies), "{copies} copies");
}
