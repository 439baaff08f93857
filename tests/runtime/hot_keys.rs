//! Many connections that write one key of the database at once. A key keeps few request ids.

use std::sync::Barrier;
use std::thread;

use crate::members::{AGREED, LONG_DEADLINE, Members, ask, eventually, request_id};

const INCREMENTS: usize = 3;

/// Increments a new key from many connections at these members, and checks that each succeeds.
fn assert_all_succeed(members: &Members, at: &[usize], connections: usize) {
    let key = format!("counter-{connections}");
    eventually("a write", || {
        members.ask(at[0], &format!("SET {key} 0")) == "OK"
    });
    let barrier = Barrier::new(connections);
    let increment = |mut remote| {
        barrier.wait();
        [(); INCREMENTS].map(|()| ask(&mut remote, &format!("INCR {key}")))
    };
    let remotes: Vec<_> = (0..connections)
        .map(|client| members.connect_patiently(at[client % at.len()]))
        .collect();
    let replies: Vec<String> = thread::scope(|scope| {
        let clients = remotes.into_iter().map(|it| scope.spawn(|| increment(it)));
        let clients: Vec<_> = clients.collect();
        clients
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    let sum = |reply: &String| reply.parse().unwrap_or_else(|_| panic!("{reply}"));
    let mut sums: Vec<usize> = replies.iter().map(sum).collect();
    sums.sort_unstable();
    assert_eq!(sums, (1..=connections * INCREMENTS).collect::<Vec<_>>());
}

/// Takes 50 request ids for a new key from all members, and only then uses one after the other, at
/// the members `at` in turn. Each increment must succeed, and its retry must get the same reply.
fn assert_all_ids_are_good(members: &Members, at: &[usize]) {
    let key = format!("with-ids-{}", at.len());
    eventually("a write", || {
        members.ask(at[0], &format!("SET {key} 0")) == "OK"
    });
    let ids: Vec<String> = (0..50)
        .map(|client| request_id(&mut members.connect_patiently(client % 3), &key))
        .collect();
    for attempt in 0..2 {
        for (client, id) in ids.iter().enumerate() {
            let mut remote = members.connect_patiently(at[(client + attempt) % at.len()]);
            let reply = ask(&mut remote, &format!("ONCE {id} INCR {key}"));
            assert_eq!(reply, (client + 1).to_string(), "attempt {attempt}");
        }
    }
    assert_eq!(members.ask(at[0], &format!("GET {key}")), "50");
}

#[test]
fn the_database_executes_every_increment() {
    let members = Members::start(AGREED, 3, LONG_DEADLINE);
    assert_all_succeed(&members, &[0, 1, 2], 200);
    assert_all_ids_are_good(&members, &[0, 1, 2]);
}
