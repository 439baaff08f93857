//! The worlds of one [`Replica`]: for each part of the keyspace, a list of commands to try in any
//! order.

use quorate_checker::prefix::{N0, client_calls};
use quorate_values::bytes::Bytes;
use quorate_values::keyspace::Limits;
use quorate_values::kv::{CLIENTS_MAX, Digest, Operation, Record, Reply, RequestId};
use quorate_values::transaction::{Action, Batch, Condition, Expiry, Step};

use super::bugs::ReplicaBug;
use super::replica::{
    CONTENTS, Command, Model, REPLIES, Replica, SIZES, WATCH_LASTS, WATCHES_BOUNDED, watched_world,
    world,
};
use crate::prelude::*;

/// The time of most commands.
pub(super) const NOW: u64 = 10;
/// A key that begins with the byte that marks the keyspace's internal rows. If the keyspace did not
/// escape this key, it would collide with the row that holds the deadline of `x`.
pub(super) const ESCAPED: &[u8] = b"\xff\x01x";

/// A replica with the deployed limits, which accepts `commands_max` commands other than reads.
pub(super) fn replica(commands_max: u64) -> Replica {
    Replica {
        limits: Limits::DEPLOYED,
        clients_max: CLIENTS_MAX,
        commands_per_moment: 1,
        commands_max: Some(commands_max),
    }
}

pub(super) fn on(key: impl AsRef<[u8]>, action: Action) -> Step {
    (Bytes::from(&key), action)
}

pub(super) fn set(value: impl AsRef<[u8]>, expiry: Expiry) -> Action {
    Action::Set {
        value: Bytes::from(&value),
        condition: Condition::Always,
        expiry,
    }
}

pub(super) fn scan(count: u64, pattern: impl AsRef<[u8]>) -> Action {
    Action::Scan(count, Bytes::from(&pattern))
}

/// A batch of one transaction. The batch goes through the log if it writes.
pub(super) fn transaction(now: u64, steps: &[Step]) -> Command {
    let transactions = [steps.into()].into();
    Command::Transactions { now, transactions }
}

/// A batch in which each step is a transaction of its own.
pub(super) fn one_by_one(now: u64, steps: &[Step]) -> Command {
    let transactions = steps.iter().map(|step| [step.clone()].into()).collect();
    Command::Transactions { now, transactions }
}

/// A batch of one transaction. The batch goes through the log even if it only reads, so it can
/// remove expired keys.
pub(super) fn logged(now: u64, steps: &[Step]) -> Operation {
    Operation::Batch(Batch {
        now,
        is_time_trusted: true,
        is_logged: true,
        transactions: [steps.into()].into(),
    })
}

/// Makes the world begin after `command` has run. `words` says what that command does.
pub(super) fn after(words: &str, command: Command, world: Model) -> Model {
    world
        .client([command])
        .begins_after(words, &[client_calls(0, N0)])
        .never(kind!(call Command::Transactions))
}

fn conditions() -> Model {
    let conditions = [
        Condition::Always,
        Condition::Absent,
        Condition::Present,
        Condition::Equals("1".into()),
        Condition::Persistent,
        Condition::Expiring,
        Condition::Later,
        Condition::Earlier,
        Condition::ExpiringAndEarlier,
    ];
    let expiries = [
        Expiry::Never,
        Expiry::Keep,
        Expiry::In(5),
        Expiry::At(NOW),
        Expiry::At(20),
        Expiry::Extend(5),
        Expiry::Renew(10),
    ];
    let mut actions = vec![
        Action::Increment(1),
        Action::Append("0".into()),
        Action::Watch,
    ];
    for condition in conditions {
        for expiry in expiries {
            actions.push(Action::Set {
                value: "1".into(),
                condition: condition.clone(),
                expiry,
            });
            actions.push(Action::Expire(condition.clone(), expiry));
        }
        actions.push(Action::Delete(condition));
    }
    let steps = actions.into_iter().map(|action| on("x", action));
    let mut commands: Vec<Command> = steps.map(|step| transaction(NOW, &[step])).collect();
    let reads = [
        Action::Get,
        Action::Length,
        Action::TimeToLive,
        Action::Deadline,
        Action::Count,
        Action::Unchanged(1),
    ];
    let reads = reads.map(|action| on("x", action));
    // These times are before, at and after the first deadline.
    for now in [NOW, 15, 16] {
        commands.push(one_by_one(now, &reads));
        commands.push(Command::Execute(logged(now, &reads[..5])));
        commands.push(transaction(now, &[on("x", set("2", Expiry::Keep))]));
    }
    world(replica(3), commands).sometimes(observed("a deadline is extended"), |it| {
        it.ghost.keys.deadlines.values().any(|time| *time == 25)
    })
}

/// Each kind of step in a batch whose time is far ahead and not trusted, on keys with and without
/// deadlines.
fn untrusted_times() -> Model {
    let expiries = [
        Expiry::Never,
        Expiry::Keep,
        Expiry::In(5),
        Expiry::At(20),
        Expiry::Extend(5),
        Expiry::Renew(10),
    ];
    let mut actions = vec![
        Action::Get,
        Action::Length,
        Action::Delete(Condition::Always),
        Action::Increment(1),
        Action::Append("0".into()),
        Action::TimeToLive,
        Action::Deadline,
        Action::Watch,
        Action::Unchanged(1),
        scan(9, "*"),
        Action::Count,
        Action::Flush,
        Action::Sweep,
        Action::SetQuota(1 << 20),
    ];
    for expiry in expiries {
        actions.push(set("1", expiry));
        actions.push(Action::Expire(Condition::Always, expiry));
        actions.push(Action::Set {
            value: "2".into(),
            condition: Condition::Absent,
            expiry,
        });
    }
    let mut commands = vec![
        transaction(NOW, &[on("x", set("1", Expiry::In(5)))]),
        transaction(NOW, &[on("y", set("1", Expiry::In(5)))]),
    ];
    for action in actions {
        let transactions = [[on("x", action)].into(), [on("z", Action::Get)].into()];
        commands.push(Command::Execute(Operation::Batch(Batch {
            is_time_trusted: false,
            ..Batch::new(100 * NOW, transactions.into())
        })));
    }
    world(replica(3), commands)
}

fn transactions() -> Model {
    let steps = [
        on("x", set("a", Expiry::In(5))),
        on("x", Action::Increment(1)),
        on("x", Action::Watch),
        on("x", Action::Unchanged(1)),
        on(ESCAPED, Action::Append("b".into())),
        on(ESCAPED, Action::Delete(Condition::Always)),
        on("", scan(1, "*")),
        on("", Action::Count),
    ];
    let mut commands = vec![
        transaction(NOW, &[on(ESCAPED, scan(9, "*")), on(ESCAPED, Action::Get)]),
        transaction(NOW, &[]),
        Command::Reload,
    ];
    for first in &steps {
        for second in &steps {
            let both = [first.clone(), second.clone()];
            commands.push(transaction(NOW, &both));
            commands.push(one_by_one(NOW, &both));
        }
        // A batch that is marked as a read must stop before its first write.
        commands.push(Command::Execute(Operation::Batch(Batch {
            now: NOW,
            is_time_trusted: true,
            is_logged: false,
            transactions: [[on("x", Action::Get)].into(), [first.clone()].into()].into(),
        })));
    }
    world(replica(2), commands)
        .never(kind!(deliver Command::Reload))
        .sometimes(observed("an escaped key stands beside a deadline"), |it| {
            let keys = &it.ghost.keys;
            keys.values.contains_key(&ESCAPED.into()) && !keys.deadlines.is_empty()
        })
}

/// Operations on `x` of every kind. No two are equal, but each differs only slightly from another.
fn operations() -> Vec<Operation> {
    let key = || String::from("x");
    let put = |key: &str, value: &str| Operation::Put {
        key: key.into(),
        value: value.into(),
    };
    let swap = |expected: Option<&str>, new: &str| Operation::CompareAndSwap {
        key: key(),
        expected: expected.map(String::from),
        new: new.into(),
    };
    vec![
        Operation::Get { key: key() },
        Operation::Delete { key: key() },
        put("x", "1"),
        put("x", "a"),
        put("x1", ""),
        swap(None, "1"),
        swap(Some(""), "1"),
        swap(Some("1"), "1"),
        swap(Some("1"), &"long".repeat(8)),
        swap(Some(&"long".repeat(8)), "1"),
        Operation::Increment { key: key(), by: 0 },
        Operation::Increment { key: key(), by: 1 },
    ]
}

fn numbers() -> Model {
    let least = i64::MIN.to_string();
    let most = i64::MAX.to_string();
    let values = [
        "0",
        "-0",
        "01",
        "+1",
        "-1",
        " 1",
        "1a",
        "",
        &least,
        &most,
        "9223372036854775808",
    ];
    let mut commands = vec![
        transaction(NOW, &[on("x", Action::Watch)]),
        transaction(NOW, &[on("x", set(b"1\xff", Expiry::Never))]),
    ];
    for value in values {
        commands.push(transaction(NOW, &[on("x", set(value, Expiry::In(5)))]));
    }
    for by in [-1, 1] {
        commands.push(transaction(NOW, &[on("x", Action::Increment(by))]));
    }
    commands.extend(operations().into_iter().map(Command::Execute));
    world(replica(3), commands)
}

fn strings() -> Model {
    let mut operations = operations();
    operations.push(Operation::Increment {
        key: "x".into(),
        by: i64::MAX,
    });
    operations.push(logged(NOW, &[on("x", Action::Get)]));
    let commands = operations.into_iter().map(Command::OnStrings);
    world(replica(3), commands.collect())
}

fn patterns() -> Model {
    let keys: [&[u8]; 16] = [
        b"", b"a", b"b", b"c", b"aa", b"ab", b"aab", b"abab", b"*", b"?", b"[", b"]", b"^", b"-",
        b"\\", ESCAPED,
    ];
    let mut patterns = vec![Vec::new()];
    let mut longest = patterns.clone();
    for _ in 0..3 {
        let extend = |start: &Vec<u8>| b"ac*?[]^-\\".map(|byte| [start, &[byte][..]].concat());
        longest = longest.iter().flat_map(extend).collect();
        patterns.extend(longest.clone());
    }
    let classes = patterns
        .iter()
        .map(|inner| [b"[", &inner[..], b"]"].concat());
    let longer = [
        "*a*b",
        "a*ab",
        "*ab*ab",
        "[^a-b]",
        "[a-c][a-b]*",
        "[ac-b^]b",
    ];
    let all = patterns
        .iter()
        .cloned()
        .chain(classes)
        .chain(longer.map(Vec::from));
    let scans = all.map(|pattern| transaction(NOW, &[on("", scan(u64::MAX, pattern))]));
    let mut commands: Vec<Command> = scans.collect();
    for key in keys {
        let pages = [0, 1, 3].map(|count| on(key, scan(count, "?")));
        commands.push(one_by_one(NOW, &pages));
    }
    let writes = keys.map(|key| on(key, set(key, Expiry::In(5))));
    after(
        "the keys to scan are written",
        transaction(NOW, &writes),
        world(replica(1), commands),
    )
}

fn backlog() -> Model {
    let limits = Limits {
        expired_max: 2,
        ..Limits::DEPLOYED
    };
    let deadlines = [("d", 11), ("c", 12), ("b", 12), ("a", 13), ("e", 14)];
    let mut writes = Vec::from(deadlines.map(|(key, at)| on(key, set("1", Expiry::At(at)))));
    writes.extend([on("f", set("1", Expiry::Never)), on("a", Action::Watch)]);
    let mut commands = Vec::new();
    // The clocks of members differ, so the times may come in any order.
    for now in 11..=15 {
        let transactions = [
            [on("a", Action::Get), on("f", Action::Get)],
            [on("a", Action::Unchanged(1)), on("e", Action::TimeToLive)],
            [on("e", Action::Increment(1)), on("", Action::Count)],
            [on("", scan(9, "*")), on("b", Action::Get)],
        ];
        for steps in transactions {
            commands.push(Command::Execute(logged(now, &steps)));
            commands.push(one_by_one(now, &steps));
        }
    }
    let world = world(
        Replica {
            limits,
            ..replica(4)
        },
        commands,
    );
    after(
        "keys with deadlines are written",
        transaction(NOW, &writes),
        world,
    )
    .sometimes(
        observed("a named key is removed before an earlier one"),
        |it| {
            let has = |key: &str| it.ghost.keys.backlog.contains_key(&key.into());
            has("c") && !has("a") && !it.ghost.keys.values.contains_key(&"a".into())
        },
    )
}

/// A replica that remembers at most `watches_max` watched keys, and accepts `commands_max` watches
/// and writes.
fn keeping(watches_max: u64, commands_max: u64) -> Replica {
    let limits = Limits {
        watches_max,
        ..Limits::DEPLOYED
    };
    Replica {
        limits,
        ..replica(commands_max)
    }
}

/// Commands that write `x`, watch each of the `keys`, and check each key against every possible
/// stamp. A stamp is the number that a watch returns, by which a later transaction checks that the
/// key is unchanged.
fn watches_and_checks(keys: &[&str]) -> Vec<Command> {
    let mut commands = vec![transaction(NOW, &[on("x", set("1", Expiry::Never))])];
    for key in keys {
        commands.push(transaction(NOW, &[on(key, Action::Watch)]));
        let checks = [1, 2, 3, 4, 5, 6].map(|stamp| on(key, Action::Unchanged(stamp)));
        commands.push(one_by_one(NOW, &checks));
    }
    commands
}

fn watches() -> Model {
    world(keeping(2, 5), watches_and_checks(&["x", "y", "z"]))
}

fn renewed_watches() -> Model {
    watched_world(keeping(2, 6), watches_and_checks(&["x", "y", "z"]))
}

/// Limits that are so small that a value can reach them by growing one byte at a time.
const SMALL: Limits = Limits {
    value_bytes_max: 70,
    transaction_cost_max: 92,
    batch_cost_max: 40,
    ..Limits::DEPLOYED
};

fn costs() -> Model {
    let append = || on("x", Action::Append("v".into()));
    let get = || on("x", Action::Get);
    let fill = |length| on("x", set("v".repeat(length), Expiry::Never));
    let commands = vec![
        transaction(NOW, &[append()]),
        transaction(NOW, &[append(), get()]),
        transaction(NOW, &[get(), get()]),
        one_by_one(NOW, &[get(), append(), get()]),
        transaction(NOW, &[fill(SMALL.value_bytes_max)]),
        transaction(NOW, &[fill(SMALL.value_bytes_max + 1)]),
    ];
    let replica = Replica {
        limits: SMALL,
        commands_max: None,
        ..replica(0)
    };
    world(replica, commands)
}

fn pattern_costs() -> Model {
    let alone = |length, pattern: String| {
        let key = "a".repeat(length);
        [
            transaction(NOW, &[on(&key, set("", Expiry::Never))]),
            transaction(NOW, &[on("", scan(1, pattern))]),
            transaction(NOW, &[on(&key, Action::Delete(Condition::Always))]),
        ]
    };
    let script = [
        // These scans take much work, but stay within the cost limit.
        alone(60, "*b".into()),
        alone(60, "a".repeat(59) + "b"),
        alone(1, "[bcdefghijklmnopqrstuvwxyz]".into()),
        // The cost of this scan's result is within the limit, but exceeds it when the work of
        // matching is added.
        alone(40, "?".repeat(40)),
        // The work of this scan alone exceeds the limit, so the matching is cut short.
        alone(200, "?".repeat(200)),
    ];
    let replica = Replica {
        limits: SMALL,
        commands_max: None,
        ..replica(0)
    };
    world(replica, Vec::new())
        .client(script.concat())
        .never(TransitionKind::FORGE)
}

fn retries() -> Model {
    let set_if = |condition| Action::Set {
        value: "1".into(),
        condition,
        expiry: Expiry::Never,
    };
    let actions = [
        Action::Get,
        Action::Increment(1),
        Action::Delete(Condition::Always),
        Action::Delete(Condition::Present),
        set_if(Condition::Always),
        set_if(Condition::Absent),
        set_if(Condition::Present),
        set_if(Condition::Equals("1".into())),
        set("1", Expiry::In(5)),
        set(b"\xff", Expiry::Never),
    ];
    let mut operations = operations();
    operations.extend(actions.map(|action| logged(NOW, &[on("x", action)])));
    let increment = on("x", Action::Increment(1));
    for now in [NOW, NOW + 1] {
        operations.push(logged(now, &[increment.clone(), increment.clone()]));
    }
    operations.push(Operation::Batch(Batch {
        now: NOW,
        is_time_trusted: true,
        is_logged: true,
        transactions: [[increment.clone()].into(), [increment].into()].into(),
    }));
    let once = |operation| Command::Once(RequestId::new(1, 1), operation);
    world(replica(2), operations.into_iter().map(once).collect())
}

fn sessions(commands_per_moment: u64) -> Model {
    let once = |client, serial, since| {
        let id = RequestId {
            client,
            serial,
            since,
        };
        let key = "x".into();
        Command::Once(id, Operation::Increment { key, by: 1 })
    };
    let commands = vec![
        once(1, 1, 0),
        once(1, 2, 0),
        once(1, 2, 1),
        once(2, 1, 0),
        once(3, 1, 0),
        once(3, 1, 2),
        once(4, 1, 0),
        Command::Reload,
    ];
    let replica = Replica {
        clients_max: 2,
        commands_per_moment,
        ..replica(5)
    };
    world(replica, commands)
        .never(kind!(deliver Command::Reload))
        .sometimes(observed("a session expires"), |it| {
            0 < it.ghost.sessions.forgotten
        })
}

fn transfers() -> Model {
    let mut commands = Vec::new();
    for moment in 1..=3 {
        let record = Record {
            serial: moment,
            digest: Digest(0),
            reply: Reply::Done,
            moment,
        };
        commands.extend([1, 2].map(|client| Command::Install(client, record.clone())));
        commands.push(Command::Forget(moment));
    }
    after(
        "the sessions up to moment 1 are forgotten",
        Command::Forget(1),
        world(replica(0), commands),
    )
    .never(kind!(call Command::Forget))
}

#[rustfmt::skip]
pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| conditions().named("replica-conditions").describe(
            "one replica; any three commands on one key, with every condition and expiry")),
        Check::holds(|| untrusted_times().named("replica-untrusted-times").describe(
            "one replica; any three commands, of which most have a time that is not trusted")),
        Check::holds(|| transactions().named("replica-transactions").describe(
            "one replica; any two batches of two steps, in one transaction or in two")),
        Check::holds(|| numbers().named("replica-numbers").describe(
            "one replica; any three operations or increments, on values that are nearly numbers")),
        Check::holds(|| strings().named("replica-strings").describe(
            "the map of strings of the other stores; any three operations")),
        Check::holds(|| patterns().named("replica-patterns").describe(
            "sixteen keys; scans with every pattern of up to three bytes, also in brackets")),
        Check::holds(|| backlog().named("replica-backlog").describe(
            "five keys expire, and a batch removes only two; any three batches, at any times")),
        Check::holds(|| watches().named("replica-watches").describe(
            "two stamps are kept; any five watches and writes of three keys")),
        Check::holds(|| renewed_watches().named("replica-renewed-watches").describe(
            "a watch lasts until two are newer; any six watches and writes of three keys")),
        Check::holds(|| costs().named("replica-costs").describe(
            "a value grows byte by byte through the limits of a batch, a transaction and a value")),
        Check::holds(|| pattern_costs().named("replica-pattern-costs").describe(
            "a script of scans whose work is within the limit of a transaction, or beyond it")),
        Check::holds(|| retries().named("replica-retries").describe(
            "any two operations or batches under one request id")),
        Check::holds(|| sessions(1).named("replica-sessions").describe(
            "two sessions are kept; any five commands of four clients")),
        Check::holds(|| sessions(4).named("replica-shared-moments").describe(
            "the same, and four commands share a moment, as in a batch of PBFT")),
        Check::holds(|| transfers().named("replica-transfers").describe(
            "some sessions have expired; records and further expiries arrive in any order")),
    ]
}

#[rustfmt::skip]
pub(super) fn bugs() -> Vec<Check> {
    let seeded = |world: Model, bug: ReplicaBug| world.with_bug(bug).named(&name_of(bug));
    vec![
        Check::violates(REPLIES, move || seeded(conditions(), ReplicaBug::FailedConditionHolds)
            .describe("a write whose condition fails is reported as done")),
        Check::violates(REPLIES, move || seeded(sessions(1), ReplicaBug::ExpiredSessionAccepted)
            .describe("a client whose session has expired is taken for a new one")),
        Check::violates(CONTENTS, move || seeded(conditions(), ReplicaBug::RowsNeverRemoved)
            .describe("the rows of deleted keys and of old deadlines stay")),
        Check::violates(SIZES, move || seeded(conditions(), ReplicaBug::RepliesCountAsEmpty)
            .describe("the size of a reply leaves out its outcomes")),
        Check::violates(WATCH_LASTS, move ||
            seeded(renewed_watches(), ReplicaBug::WatchNotRenewed)
            .describe("a stamp is as old as the key's first watch, so a later watch ends with it")),
        Check::violates(WATCHES_BOUNDED, move ||
            seeded(renewed_watches(), ReplicaBug::StampsNeverDropped)
            .describe("a key keeps its stamp until it is written, which may be never")),
    ]
}
