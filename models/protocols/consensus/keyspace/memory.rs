//! The worlds of one [`Replica`] that concern its use of memory: the quota, flushes, the removal of
//! expired keys a few at a time, and the packing of the keyspace's rows (its stored entries) into
//! pages.

use quorate_values::keyspace::{Limits, Packing};
use quorate_values::kv::{Operation, Reply, RequestId};
use quorate_values::transaction::{Action, Condition, Expiry, Step};

use super::commands::{
    ESCAPED, NOW, after, logged, on, one_by_one, replica, scan, set, transaction,
};
use super::replica::{Command, Model, Replica, world};
use crate::prelude::*;

/// Settings that pack rows into pages of two or three, as soon as there is one unpacked row.
const TINY_PAGES: Packing = Packing {
    entries_min: 1,
    page_bytes_max: 24,
};

fn alone(step: Step) -> Command {
    transaction(NOW, &[step])
}

fn delete(key: impl AsRef<[u8]>) -> Step {
    on(key, Action::Delete(Condition::Always))
}

fn within(limits: Limits, commands_max: u64) -> Replica {
    Replica {
        limits,
        ..replica(commands_max)
    }
}

/// A world with tight quotas. A one-byte key with a one-byte value counts as 18 bytes, and its
/// deadline as 54 more.
fn quota() -> Model {
    let put = |key, value| on(key, set(value, Expiry::Never));
    let steps = [
        put("x", "9"),
        put("x", "99"),
        put("y", "9"),
        on("y", set("9", Expiry::In(5))),
        on("x", Action::Increment(1)),
        on("y", Action::Append("9".into())),
        on("x", Action::Expire(Condition::Always, Expiry::In(5))),
        on("x", Action::Watch),
        on("x", Action::Get),
        delete("x"),
    ];
    let mut commands = Vec::from(steps.map(alone));
    commands.extend([17, 36, 71].map(|bytes| alone(on("", Action::SetQuota(bytes)))));
    commands.extend([
        transaction(NOW, &[put("y", "9"), delete("x")]),
        transaction(NOW, &[delete("x"), put("y", "99")]),
        transaction(16, &[put("y", "9")]),
        Command::Execute(Operation::Put {
            key: "y".into(),
            value: "99".into(),
        }),
    ]);
    world(replica(4), commands).sometimes(observed("the data fills the quota"), |it| {
        it.ghost.keys.data_bytes() == it.ghost.keys.quota()
    })
}

/// A world in which the replies that sessions remember for retries count towards the quota. Replies
/// may use a quarter of the quota, which is enough for one reply with the value of `x`. The value
/// of `y` fits the quota only while no such reply is remembered.
fn replies(commands_per_moment: u64) -> Model {
    let once =
        |client, serial, step| Command::Once(RequestId::new(client, serial), logged(NOW, &[step]));
    let mut commands = Vec::from([1, 2, 3].map(|client| once(client, 1, on("x", Action::Get))));
    commands.push(once(1, 2, on("x", Action::Length)));
    commands.push(alone(on("y", set("v".repeat(400), Expiry::Never))));
    let first = [
        on("", Action::SetQuota(600)),
        on("x", set("v".repeat(120), Expiry::Never)),
    ];
    let replica = Replica {
        clients_max: 2,
        commands_per_moment,
        ..replica(5)
    };
    after(
        "the quota is set, and x gets a long value",
        transaction(NOW, &first),
        world(replica, commands),
    )
    .sometimes(observed("a reply is forgotten before its session"), |it| {
        let mut sessions = it.ghost.sessions.of.values();
        sessions.any(|it| it.reply == Reply::Forgotten)
    })
}

fn flushes() -> Model {
    let limits = Limits {
        expired_max: 1,
        // There is room for two watched keys, unless one watch was renewed, which takes 8 more
        // bytes.
        watch_bytes_max: 108,
        packing: TINY_PAGES,
        ..Limits::DEPLOYED
    };
    let flush = || on("", Action::Flush);
    let expiring = ["x", "y", "z"].map(|key| on(key, set("1", Expiry::At(12))));
    let mut commands = vec![
        transaction(NOW, &expiring),
        alone(on(ESCAPED, set("1", Expiry::Never))),
        alone(on("", Action::SetQuota(1000))),
        alone(flush()),
        transaction(NOW, &[flush(), on("z", Action::Unchanged(1))]),
        transaction(NOW, &[flush(), on("z", Action::Increment(1))]),
        transaction(13, &[on("", Action::Sweep)]),
        one_by_one(NOW, &[on("", Action::Count), on("", scan(9, "*"))]),
    ];
    for key in ["w", "z"] {
        commands.push(alone(on(key, Action::Watch)));
        let checks = [1, 2].map(|stamp| on(key, Action::Unchanged(stamp)));
        commands.push(one_by_one(NOW, &checks));
    }
    world(within(limits, 4), commands).sometimes(
        observed("a watched key waits for removal"),
        |it| {
            let keys = &it.ghost.keys;
            keys.backlog.keys().any(|key| keys.stamps.contains_key(key))
        },
    )
}

fn pages() -> Model {
    let limits = Limits {
        packing: TINY_PAGES,
        ..Limits::DEPLOYED
    };
    let mut commands = vec![alone(on("b", set("v".repeat(256), Expiry::Never)))];
    for key in ["a", "b", "c", "d"] {
        commands.extend([
            alone(on(key, set("1", Expiry::Never))),
            alone(on(key, set("v".repeat(20), Expiry::Never))),
            alone(delete(key)),
            one_by_one(NOW, &[on(key, Action::Get), on(key, scan(2, "*"))]),
        ]);
    }
    world(within(limits, 5), commands).sometimes("there are three pages", |it| {
        it.running().any(|(_, state)| {
            let names = state.volatile.store.values.rows().keys();
            3 <= names.filter(|name| name.starts_with(b"\xff\xff")).count()
        })
    })
}

#[rustfmt::skip]
pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| quota().named("replica-quota").describe(
            "any four writes, deletes and changes of a quota that holds at most three keys")),
        Check::holds(|| replies(1).named("replica-replies").describe(
            "the quota has room for one long reply; any four commands of three clients")),
        Check::holds(|| replies(3).named("replica-replies-of-a-moment").describe(
            "the same, and three commands share a moment, as in a batch of PBFT")),
        Check::holds(|| flushes().named("replica-flushes").describe(
            "a slice has one key; any four flushes, watches, writes and slices, on packed rows")),
        Check::holds(|| pages().named("replica-pages").describe(
            "pages of a few rows are split and joined; any five writes and deletes of four keys")),
    ]
}
