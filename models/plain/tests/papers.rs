//! Each protocol of `src/papers`, searched by stateright alone.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::protocol::{Member, Protocol};
use quorate_machine::{NodeId, Signed, State, signatures};
use quorate_papers::{cap_store, epidemics, paxos, pbft, raft, strong_store};
use quorate_plain_model::{Byzantine, Cluster, Key, Snapshot};
use stateright::{Checker, Model, Property};

/// Searches every state. Each `always` must hold in all of them, and each `sometimes` in one.
fn assert_holds<P: Protocol>(cluster: Cluster<P>) {
    let search = cluster.checker().spawn_dfs().join();
    search.assert_properties();
    println!("{} states", search.unique_state_count());
}

fn assert_violates<P: Protocol>(cluster: Cluster<P>, property: &'static str) {
    let violated = stateright::HasDiscoveries::AnyFailures;
    let search = cluster.checker().finish_when(violated).spawn_bfs().join();
    search.assert_any_discovery(property);
}

fn all_are_answered<P: Protocol>() -> Property<Cluster<P>> {
    Property::<Cluster<P>>::sometimes("every request gets a reply", |cluster, now| {
        now.replies().count() == cluster.scripts.iter().flatten().count()
    })
}

fn two_proposers() -> Cluster<paxos::Paxos> {
    use paxos::Call::Propose;
    Cluster {
        scripts: vec![vec![Propose('A'), Propose('B')]],
        may_fire: |_, _| false,
        properties: vec![
            Property::always("one value is chosen", |_, now: &Snapshot<paxos::Paxos>| {
                now.replies().collect::<BTreeSet<_>>().len() <= 1
            }),
            all_are_answered(),
        ],
        ..Cluster::new(paxos::Paxos, 3)
    }
}

#[test]
fn paxos_chooses_one_value() {
    assert_holds(two_proposers());
}

#[test]
fn paxos_does_not_tolerate_a_lying_acceptor() {
    use paxos::Message::{Accept, Accepted, Prepare, Promise};
    let agrees_to_all = |_: &Key, seen: &[&paxos::Message]| {
        let answers = seen.iter().filter_map(|message| match message {
            Prepare(number) => Some(Promise(*number, None)),
            Accept(proposal) => Some(Accepted(proposal.number)),
            Promise(..) | Accepted(_) => None,
        });
        answers.collect()
    };
    let byzantine = Some(Byzantine {
        node: NodeId(2),
        forge: agrees_to_all,
    });
    assert_violates(
        Cluster {
            byzantine,
            ..two_proposers()
        },
        "one value is chosen",
    );
}

/// The number of servers that have ever acted as leaders. A crash does not erase their messages.
fn leaders(now: &Snapshot<raft::Raft>) -> usize {
    let mut sent = now.network.iter().collect::<Vec<_>>();
    sent.retain(|(_, _, message)| matches!(message, raft::Message::AppendEntries { .. }));
    sent.iter()
        .map(|(from, ..)| from)
        .collect::<BTreeSet<_>>()
        .len()
}

#[test]
fn raft_has_one_leader_in_a_term_and_commits_despite_a_crash() {
    assert_holds(Cluster {
        scripts: vec![vec![raft::Command::Set('x', 1)]],
        crashes: 1,
        may_fire: |node: &State<Member<raft::Raft>>, timer| {
            *timer == raft::Timer::Election && node.durable.current_term == 0
        },
        properties: vec![
            Property::always("Election Safety", |_, now| leaders(now) <= 1),
            Property::always(
                "an answered write is on a majority",
                |_, now: &Snapshot<raft::Raft>| {
                    let copies = now.disks().filter(|disk| !disk.log.is_empty());
                    now.replies().count() == 0 || copies.count() >= 2
                },
            ),
            all_are_answered(),
        ],
        ..Cluster::new(raft::Raft::default(), 3)
    });
}

/// The primary, n0, gives the first sequence number to two different requests.
fn equivocate(key: &Key, _: &[&pbft::Message]) -> Vec<pbft::Message> {
    fn signed<T: quorate_machine::Data>(key: &Key, value: T) -> Signed<T> {
        let (by, signature) = (NodeId(0), signatures::sign(key, &value));
        Signed {
            by,
            value,
            signature,
        }
    }
    let assign = |operation| {
        let request = pbft::Request {
            operation,
            timestamp: 1,
        };
        let assignment = pbft::Assignment {
            view: 0,
            sequence: 1,
            digest: pbft::Digest::Of(signed(key, request)),
        };
        pbft::Message::PrePrepare(signed(key, pbft::PrePrepare(assignment)))
    };
    [1, 2].map(pbft::Operation::Add).map(assign).into()
}

#[test]
fn pbft_executes_one_request_of_an_equivocating_primary() {
    fn executed(now: &Snapshot<pbft::Pbft>) -> usize {
        let first = now.disks().filter_map(|disk| disk.executed.get(0));
        first.collect::<BTreeSet<_>>().len()
    }
    assert_holds(Cluster {
        byzantine: Some(Byzantine {
            node: NodeId(0),
            forge: equivocate,
        }),
        may_fire: |_, _| false,
        properties: vec![
            Property::always("Agreement", |_, now| executed(now) <= 1),
            Property::sometimes("a request is executed", |_, now| executed(now) == 1),
        ],
        ..Cluster::new(pbft::Pbft::default(), 4)
    });
}

#[test]
fn epidemics_spread_only_what_was_written() {
    fn values(now: &Snapshot<epidemics::Epidemics>) -> Vec<Option<&str>> {
        let entries = now.disks().filter_map(|disk| disk.get("x"));
        entries.map(|entry| entry.v.as_deref()).collect()
    }
    assert_holds(Cluster {
        scripts: vec![vec![epidemics::Call::Update("x".into(), Some("a".into()))]],
        may_fire: |_, timer| *timer == epidemics::Timer::Rumors,
        properties: vec![
            Property::always("no value is made up", |_, now| {
                values(now).iter().all(|value| *value == Some("a"))
            }),
            Property::sometimes("every site has the value", |_, now| values(now).len() == 3),
        ],
        ..Cluster::new(epidemics::Epidemics, 3)
    });
}

fn put_and_get(mode: cap_store::Cap) -> Cluster<cap_store::Cap> {
    use cap_store::Call::{Get, Put};
    Cluster {
        scripts: vec![vec![Put("x".into(), "A".into()), Get("x".into())]],
        partitions: 1,
        may_fire: |_, _| false,
        properties: vec![
            Property::always("linearizable", |_, now: &Snapshot<cap_store::Cap>| {
                now.is_linearizable(register, |record| record.value.clone())
            }),
            all_are_answered(),
        ],
        ..Cluster::new(mode, 3)
    }
}

/// One key of the CAP store. Each request returns the value that it leaves.
fn register(value: &mut Option<String>, call: &cap_store::Call) -> Option<String> {
    match call {
        cap_store::Call::Put(_, new) => *value = Some(new.clone()),
        cap_store::Call::Delete(_) => *value = None,
        cap_store::Call::Get(_) => {}
    }
    value.clone()
}

#[test]
fn the_consistent_cap_store_is_linearizable_despite_a_partition() {
    assert_holds(put_and_get(cap_store::Cap::CONSISTENT));
}

#[test]
fn the_available_cap_store_is_not() {
    assert_violates(put_and_get(cap_store::Cap::AVAILABLE), "linearizable");
}

#[test]
fn the_strong_store_is_linearizable_despite_a_crash() {
    use strong_store::{Call, Store, Timer};
    /// Each request returns the value that it finds.
    fn apply(values: &mut BTreeMap<String, String>, call: &Call) -> Option<String> {
        match call {
            Call::Put(key, new) => values.insert(key.clone(), new.clone()),
            Call::Get(key) => values.get(key).cloned(),
            Call::Delete(_) | Call::CompareAndSwap { .. } => unreachable!("no script has these"),
        }
    }
    assert_holds(Cluster {
        scripts: vec![vec![
            Call::Put("x".into(), "A".into()),
            Call::Get("x".into()),
        ]],
        crashes: 1,
        may_fire: |node: &State<Member<Store>>, timer| {
            *timer == Timer::Election && node.durable.term == 0
        },
        properties: vec![
            Property::always("linearizable", |_, now: &Snapshot<Store>| {
                now.is_linearizable(apply, Clone::clone)
            }),
            all_are_answered(),
        ],
        ..Cluster::new(Store, 2)
    });
}
