//! The key-value store: its operations, and the records by which each command takes effect once.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::histories::Specification as _;
use quorate_machine::Map;
use quorate_models::common::kv::OneStore;
use quorate_protocols::values::kv::{Operation, Record, Records, Reply, RequestId, Seen};

pub(crate) mod strategies;

use strategies::{records, request_id};

fn operation() -> impl Strategy<Value = Operation> {
    strategies::operation(|| "[xy]?", || "[xy]?")
}

/// A client request.
#[derive(Clone, Debug)]
enum Request {
    /// A new command, whose id was made `late` moments ago.
    New { operation: Operation, late: u64 },
    /// A retry of an earlier command.
    Again { back: usize },
    /// Another command under the id of an earlier one.
    Other { back: usize, operation: Operation },
}

fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        3 => (operation(), 0..4_u64).prop_map(|(operation, late)| Request::New { operation, late }),
        2 => (0..3_usize).prop_map(|back| Request::Again { back }),
        1 => (0..3_usize, operation())
            .prop_map(|(back, operation)| Request::Other { back, operation }),
    ]
}

struct Command {
    request_id: RequestId,
    operation: Operation,
    /// The reply, once the command has taken effect.
    reply: Option<Reply>,
}

/// The oracle, which forgets nothing: the commands with the replies of those that took effect.
#[derive(Default)]
struct Oracle(Vec<Command>);

fn earlier(oracle: &Oracle, client: u64, back: usize) -> Option<usize> {
    let mut own = (0..oracle.0.len()).rev();
    own.by_ref()
        .filter(|at| oracle.0[*at].request_id.client == client)
        .nth(back)
}

proptest! {
    /// A command takes effect at most once, and a retry gets the first reply. The last command of a
    /// client is known until `clients_max` others have followed. A command with a new id is never
    /// refused.
    #[test]
    fn records_agree_with_an_oracle_that_forgets_nothing(
        clients_max in 1..4_usize,
        requests in vec((0..5_u64, request()), 0..60),
    ) {
        let mut records: Records<u64> = Records::default();
        let mut oracle = Oracle::default();
        let mut last_done: Vec<u64> = Vec::new();
        for (now, (client, request)) in (1..).zip(requests) {
            let (at, operation, is_new_now) = match request {
                Request::New { operation, late } => {
                    let own = oracle.0.iter().filter(|request| request.request_id.client == client);
                    let since = (now - 1_u64).saturating_sub(late);
                    let request_id = RequestId { client, serial: own.count() as u64, since };
                    oracle.0.push(Command {
                        request_id,
                        operation: operation.clone(),
                        reply: None,
                    });
                    (oracle.0.len() - 1, operation, late == 0)
                }
                Request::Again { back } => match earlier(&oracle, client, back) {
                    Some(at) => (at, oracle.0[at].operation.clone(), false),
                    None => continue,
                },
                Request::Other { back, operation } => match earlier(&oracle, client, back) {
                    Some(at) => (at, operation, false),
                    None => continue,
                },
            };
            let Command { request_id, operation: named, reply: done } = &oracle.0[at];
            let is_remembered =
                last_done.iter().rev().take(clients_max).any(|other| *other == client);
            let is_last = oracle.0.iter().filter(|Command { request_id: other, reply: done, .. }| {
                other.client == client && done.is_some() && request_id.serial < other.serial
            }).count() == 0;
            match records.look(&client, *request_id, &operation, now) {
                Seen::Fresh => prop_assert!(done.is_none(), "it takes effect once"),
                Seen::Done(reply) => {
                    prop_assert_eq!(done.as_ref(), Some(reply));
                    prop_assert_eq!(named, &operation);
                }
                Seen::Conflict => prop_assert!(done.is_some() && named != &operation),
                Seen::Forgotten => {
                    prop_assert!(!is_new_now, "its id is new");
                    prop_assert!(!(is_remembered && is_last && done.is_some()), "it is known");
                }
            }
            if records.look(&client, *request_id, &operation, now) == Seen::Fresh {
                let reply = Reply::Value(Some(now.to_string()));
                let record = Record {
                    serial: request_id.serial,
                    digest: operation.digest(),
                    reply: reply.clone(),
                    moment: now,
                };
                oracle.0[at].operation = operation;
                oracle.0[at].reply = Some(reply);
                records.record(client, record, clients_max);
                last_done.retain(|other| *other != client);
                last_done.push(client);
            }
            prop_assert!(records.len() <= clients_max);
            prop_assert!(records.range(..).all(|(_, last)| records.forgotten() < last.moment));
            let bytes = postcard::to_vec(&records).unwrap();
            prop_assert_eq!(&postcard::from_bytes::<Records<u64>>(&bytes).unwrap(), &records);
        }
    }

    #[test]
    fn an_id_belongs_to_one_command(
        records in records(),
        request_id in request_id(),
        one in operation(),
        other in operation(),
        now in 0..5_u64,
    ) {
        let look = |operation| records.look(&request_id.client, request_id, operation, now);
        if let Seen::Done(_) = look(&one) {
            prop_assert!(one == other || look(&other) == Seen::Conflict);
        }
        if request_id.since < records.forgotten() && records.get(&request_id.client).is_none() {
            prop_assert_eq!(look(&one), Seen::Forgotten);
        }
    }

    #[test]
    fn distinct_operations_have_distinct_digests(one in operation(), other in operation()) {
        prop_assert_eq!(one == other, one.digest() == other.digest());
    }
}

/// Values at the edges of what counts as a number.
const NEARLY_NUMBERS: &str = "[-+ 0]?(0|1|x|9223372036854775807|9223372036854775808)?";

proptest! {
    #[test]
    fn operations_do_what_the_specification_of_the_store_says(
        operations in vec(strategies::operation(|| "[xy]", || NEARLY_NUMBERS), 0..12),
    ) {
        let mut values = Map::new();
        for operation in operations {
            let mut expected = values.clone();
            let key = operation.key();
            let (value, reply) = OneStore::apply(&expected.remove(key), &operation);
            expected.extend(value.map(|value| (key.clone(), value)));
            prop_assert_eq!(operation.execute(&mut values), reply);
            prop_assert_eq!(&values, &expected);
        }
    }
}
