//! Translates the commands of Redis into transactions on a keyspace, and the outcomes of those
//! transactions into the replies of Redis.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::transaction::Action::{
    self, Append, Count, Deadline, Delete, Expire, Get, Increment, Length, Scan, Set, TimeToLive,
};
use quorate_protocols::values::transaction::Condition::{self, Absent, Always, Equals, Expiring};
use quorate_protocols::values::transaction::Expiry::{self, Never};
use quorate_protocols::values::transaction::{BYTES_MAX, Outcome, Step, Transaction, size};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha2::{Digest as _, Sha256};

use crate::member::Value;
use crate::served::IssuedId;

/// The commands that a transaction may contain.
pub(super) const NAMES: &str = "GET SET SETNX SETEX PSETEX GETSET GETDEL GETEX MGET MSET CAS DEL \
    UNLINK EXISTS TYPE STRLEN APPEND INCR INCRBY DECR DECRBY EXPIRE PEXPIRE EXPIREAT PEXPIREAT \
    PERSIST TTL PTTL EXPIRETIME PEXPIRETIME SCAN KEYS DBSIZE FLUSHDB FLUSHALL EVAL EVALSHA SCRIPT \
    PING ECHO";
pub(super) const TOO_LONG: &str = "ERR too long, and not executed: a key has at most 16 KiB, a \
    value 2 MiB, and a command, a transaction or its reply 4 MiB; for many keys use SCAN";
pub(super) const NOT_A_NUMBER: &str = "ERR value is not an integer or out of range";
const SCRIPT_ARGUMENTS: &str = "ERR wrong number of keys or arguments for this script";
const SYNTAX: &str = "ERR syntax error";
const INVALID_TIME: &str = "ERR invalid expire time";
const NO_LUA: &str = "ERR there is no Lua: only the few scripts for locks and counters that \
    quorate's book lists are recognised; use WATCH and MULTI, or CAS for a single key";
pub(super) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
pub(super) const NO_TIME: &str = "BUSY this member's clock is not confirmed by the other members: \
    see `clock` in INFO, or use another member; the command depends on time, and was not executed";
pub(super) const OVER_QUOTA: &str = "OOM command not allowed when used memory > 'maxmemory'. \
    Nothing was changed: delete keys, or raise `quota_bytes` in the members' settings";
const KEY_BYTES_MAX: usize = 16 << 10;
const CURSORS_MAX: usize = 4096;
const SCRIPTS_MAX: usize = 1024;

/// The latest `SCAN` cursors that this member has handed out, each with the key at which its scan
/// continues. The key itself cannot be the cursor, because clients expect a number.
pub(super) type Cursors = Rc<RefCell<VecDeque<(i64, Bytes)>>>;

/// The steps of a command, and the function that makes its reply.
pub(super) struct Plan {
    pub(super) steps: Transaction,
    pub(super) reply: Box<dyn FnOnce(&[Outcome]) -> Value>,
    /// True if the client library that sends this command hides errors: it takes any error reply to
    /// mean that the server lacks the command, and silently repeats the work in steps that are not
    /// atomic.
    pub(super) hides_errors: bool,
    /// The request id under which the steps are executed, if the client has given one.
    pub(super) request_id: Option<IssuedId>,
}

impl Plan {
    fn new(
        steps: impl IntoIterator<Item = Step>,
        reply: impl FnOnce(&[Outcome]) -> Value + 'static,
    ) -> Self {
        Self {
            steps: steps.into_iter().collect(),
            reply: Box::new(reply),
            hides_errors: false,
            request_id: None,
        }
    }

    /// A plan that runs `actions` on one key. `reply` makes the reply from the first action's
    /// outcome.
    fn on<const N: usize>(
        key: &Bytes,
        actions: [Action; N],
        reply: impl FnOnce(&Outcome) -> Value + 'static,
    ) -> Self {
        Self::new(actions.map(|action| (key.clone(), action)), |outcomes| {
            reply(&outcomes[0])
        })
    }

    /// Joins the plans of several commands into one transaction, for `EXEC`. `steps` are the checks
    /// of the watched keys, which run first.
    pub(super) fn joined(mut steps: Vec<Step>, plans: Vec<Self>) -> Self {
        let mut end = steps.len();
        steps.extend(plans.iter().flat_map(|plan| plan.steps.iter().cloned()));
        Self::new(steps, move |outcomes| {
            let replies = plans.into_iter().map(|plan| {
                end += plan.steps.len();
                (plan.reply)(&outcomes[end - plan.steps.len()..end])
            });
            Value::Array(replies.collect())
        })
    }
}

impl From<Value> for Plan {
    fn from(reply: Value) -> Self {
        Self::new([], |_| reply)
    }
}

pub(super) fn fits(steps: &[Step]) -> bool {
    size(steps) <= BYTES_MAX && steps.iter().all(|(key, _)| key.len() <= KEY_BYTES_MAX)
}

/// True for the commands that may fail here although Redis would execute them. Such a failure
/// aborts the open transaction, which must not run without the command.
pub(super) fn is_unsupported(name: &str) -> bool {
    matches!(name, "EVAL" | "EVALSHA" | "SCRIPT" | "SCAN")
}

/// The text of Redis's error for a command with too few or too many arguments, without its code.
pub(super) fn wrong_arity(name: &str) -> String {
    let name = name.to_lowercase();
    format!("wrong number of arguments for '{name}' command")
}

pub(super) fn done() -> Value {
    Value::Simple("OK".into())
}

pub(super) fn error(what: &str) -> Value {
    Value::Error(what.into())
}

/// The plan of a command, or `None` if no command has this name and this number of arguments.
///
/// # Errors
///
/// The reply to an invalid argument.
#[expect(clippy::too_many_lines, reason = "one table of short cases")]
pub(super) fn plan(
    name: &str,
    words: &[Bytes],
    cursors: &Cursors,
    scripts: &Scripts,
) -> Result<Option<Plan>, &'static str> {
    let each = |action: Action| words.iter().map(move |key| (key.clone(), action.clone()));
    let put = |value: &Bytes, condition| Set {
        value: value.clone(),
        condition,
        expiry: Never,
    };
    Ok(Some(match (name, words) {
        ("GET", [key]) => Plan::on(key, [Get], plain),
        ("SET", [key, value, options @ ..]) => set(key, value, options)?,
        ("SETNX", [key, value]) => Plan::on(key, [put(value, Absent)], plain),
        ("SETEX", [key, time, value]) => set(key, value, &["EX".into(), time.clone()])?,
        ("PSETEX", [key, time, value]) => set(key, value, &["PX".into(), time.clone()])?,
        ("CAS", [key, old, new]) => Plan::on(key, [put(new, Equals(old.clone()))], plain),
        ("GETSET", [key, value]) => Plan::on(key, [Get, put(value, Always)], plain),
        ("GETDEL", [key]) => Plan::on(key, [Get, Delete(Always)], plain),
        ("GETEX", [key, options @ ..]) => match options {
            [] => Plan::on(key, [Get], plain),
            [it] if upper(it) == "PERSIST" => Plan::on(key, [Get, Expire(Expiring, Never)], plain),
            [unit, time] => Plan::on(
                key,
                [Get, Expire(Always, expiry(&upper(unit), positive(time)?)?)],
                plain,
            ),
            _ => return Err(SYNTAX),
        },
        ("MGET", [_, ..]) => Plan::new(each(Get), |all| {
            Value::Array(all.iter().map(plain).collect())
        }),
        ("MSET", [_, _, ..]) if words.len() % 2 == 1 => {
            return Err("ERR wrong number of arguments for 'mset' command");
        }
        ("MSET", [_, _, ..]) => Plan::new(
            words
                .chunks(2)
                .map(|it| (it[0].clone(), put(&it[1], Always))),
            |_| done(),
        ),
        ("DEL" | "UNLINK", [_, ..]) => Plan::new(each(Delete(Always)), count),
        ("EXISTS", [_, ..]) => Plan::new(each(Length), count),
        ("TYPE", [key]) => Plan::on(key, [Length], |it| {
            Value::Simple(integer(it).map_or("none", |_| "string").into())
        }),
        ("STRLEN", [key]) => Plan::on(key, [Length], |it| Value::Number(integer(it).unwrap_or(0))),
        ("APPEND", [key, more]) => Plan::on(key, [Append(more.clone())], plain),
        ("INCR", [key]) => Plan::on(key, [Increment(1)], plain),
        ("DECR", [key]) => Plan::on(key, [Increment(-1)], plain),
        ("INCRBY", [key, by]) => Plan::on(key, [Increment(number(by)?)], plain),
        ("DECRBY", [key, by]) => Plan::on(
            key,
            [Increment(number(by)?.checked_neg().ok_or(NOT_A_NUMBER)?)],
            plain,
        ),
        ("EXPIRE", [key, time, options @ ..]) => expire(key, "EX", time, options)?,
        ("PEXPIRE", [key, time, options @ ..]) => expire(key, "PX", time, options)?,
        ("EXPIREAT", [key, time, options @ ..]) => expire(key, "EXAT", time, options)?,
        ("PEXPIREAT", [key, time, options @ ..]) => expire(key, "PXAT", time, options)?,
        ("PERSIST", [key]) => Plan::on(key, [Expire(Expiring, Never)], plain),
        ("TTL", [key]) => Plan::on(key, [TimeToLive], seconds),
        ("PTTL", [key]) => Plan::on(key, [TimeToLive], plain),
        ("EXPIRETIME", [key]) => Plan::on(key, [Deadline], seconds),
        ("PEXPIRETIME", [key]) => Plan::on(key, [Deadline], plain),
        ("SCAN", [cursor, options @ ..]) => scan(cursor, options, Rc::clone(cursors))?,
        ("KEYS", [pattern]) => {
            Plan::on(&Bytes::default(), [Scan(u64::MAX, pattern.clone())], plain)
        }
        ("DBSIZE", []) => Plan::on(&Bytes::default(), [Count], plain),
        ("FLUSHDB" | "FLUSHALL", options) => flush(options)?,
        ("EVAL", [text, words @ ..]) => scripts.load(text)?.plan(words)?,
        ("EVALSHA", [id, words @ ..]) => scripts.find(id).ok_or(NO_SCRIPT)?.plan(words)?,
        ("SCRIPT", [what, text]) if upper(what) == "LOAD" => {
            scripts.load(text)?;
            Value::Bulk(script_id(text)).into()
        }
        ("SCRIPT", [what, ids @ ..]) if upper(what) == "EXISTS" && !ids.is_empty() => {
            let exists = |id: &Bytes| Value::Number(scripts.find(id).is_some().into());
            Value::Array(ids.iter().map(exists).collect()).into()
        }
        ("SCRIPT", _) => return Err(NO_LUA),
        ("PING", [_, _, ..]) => return Err("ERR wrong number of arguments for 'ping' command"),
        ("PING", []) => Value::Simple("PONG".into()).into(),
        ("PING" | "ECHO", [text]) => Value::Bytes(text.clone()).into(),
        _ => return Ok(None),
    }))
}

/// Returns the first 40 bytes of a word in capitals, which is enough for the name of any command or
/// option.
pub(super) fn upper(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(40)]).to_ascii_uppercase()
}

fn number(word: &Bytes) -> Result<i64, &'static str> {
    word.number().ok_or(NOT_A_NUMBER)
}

fn positive(time: &Bytes) -> Result<i64, &'static str> {
    Some(number(time)?)
        .filter(|time| 0 < *time)
        .ok_or(INVALID_TIME)
}

fn expiry(unit: &str, time: i64) -> Result<Expiry, &'static str> {
    let factor = if unit.starts_with('E') { 1000 } else { 1 };
    let ms = time.checked_mul(factor).ok_or(INVALID_TIME)?.max(0);
    match unit {
        "EX" | "PX" if i64::MAX / 2 < ms => Err(INVALID_TIME),
        "EX" | "PX" => Ok(Expiry::In(ms.cast_unsigned())),
        "EXAT" | "PXAT" => Ok(Expiry::At(ms.cast_unsigned())),
        _ => Err(SYNTAX),
    }
}

fn set(key: &Bytes, value: &Bytes, options: &[Bytes]) -> Result<Plan, &'static str> {
    let mut condition = Always;
    let mut deadline = Never;
    let mut gets = false;
    let mut options = options.iter();
    let mut last_unit = String::new();
    while let Some(option) = options.next() {
        match (upper(option).as_str(), &condition, deadline) {
            ("GET", ..) => gets = true,
            ("NX", Always | Absent, _) => condition = Absent,
            ("XX", Always | Condition::Present, _) => condition = Condition::Present,
            ("KEEPTTL", _, Never | Expiry::Keep) => deadline = Expiry::Keep,
            (unit @ ("EX" | "PX" | "EXAT" | "PXAT"), ..)
                if deadline == Never || unit == last_unit =>
            {
                last_unit = unit.into();
                deadline = expiry(unit, positive(options.next().ok_or(SYNTAX)?)?)?;
            }
            _ => {
                return Err(
                    "ERR syntax error: SET takes GET, one of NX and XX, and one of EX, PX, EXAT, \
                     PXAT and KEEPTTL",
                );
            }
        }
    }
    let set = Set {
        value: value.clone(),
        condition,
        expiry: deadline,
    };
    if gets {
        return Ok(Plan::on(key, [Get, set], plain));
    }
    Ok(Plan::on(key, [set], |it| {
        if *it == Outcome::Flag(true) {
            done()
        } else {
            Value::Nil
        }
    }))
}

fn expire(key: &Bytes, unit: &str, time: &Bytes, options: &[Bytes]) -> Result<Plan, &'static str> {
    let options: Vec<String> = options.iter().map(|it| upper(it)).collect();
    let names = ["NX", "XX", "GT", "LT"];
    if options.iter().any(|it| !names.contains(&it.as_str())) {
        return Err("ERR Unsupported option: give NX, XX, GT or LT");
    }
    let condition = match names.map(|name| options.iter().any(|it| it == name)) {
        [false, false, false, false] => Always,
        [true, false, false, false] => Condition::Persistent,
        [true, ..] => {
            return Err("ERR NX and XX, GT or LT options at the same time are not compatible");
        }
        [.., true, true] => {
            return Err("ERR GT and LT options at the same time are not compatible");
        }
        [_, true, false, false] => Expiring,
        // A key without a deadline counts as expiring last, so GT implies XX.
        [.., true, false] => Condition::Later,
        [_, false, false, true] => Condition::Earlier,
        [_, true, false, true] => Condition::ExpiringAndEarlier,
    };
    Ok(Plan::on(
        key,
        [Expire(condition, expiry(unit, number(time)?)?)],
        plain,
    ))
}

/// The plan of `FLUSHDB` and `FLUSHALL`. A flush takes little time, so the options `ASYNC` and
/// `SYNC` make no difference.
fn flush(options: &[Bytes]) -> Result<Plan, &'static str> {
    let is_mode = |word: &Bytes| matches!(upper(word).as_str(), "ASYNC" | "SYNC");
    if 1 < options.len() || !options.iter().all(is_mode) {
        return Err(SYNTAX);
    }
    Ok(Plan::on(&Bytes::default(), [Action::Flush], |_| done()))
}

fn scan(cursor: &Bytes, options: &[Bytes], cursors: Cursors) -> Result<Plan, &'static str> {
    // Symfony Cache begins with an empty cursor if it uses Predis, and Redis reads that as 0.
    let cursor = cursor.number().or(cursor.is_empty().then_some(0));
    let known = cursors
        .borrow()
        .iter()
        .find(|it| Some(it.0) == cursor)
        .map(|it| it.1.clone());
    let first = known.or_else(|| (cursor == Some(0)).then(Bytes::default));
    let first = first
        .ok_or("ERR invalid cursor: it is too old, or of another member; begin again with 0")?;
    let mut count = 10;
    let mut pattern = "*".into();
    let mut has_type = true;
    for option in options.chunks(2) {
        match (upper(&option[0]).as_str(), option.get(1).ok_or(SYNTAX)?) {
            ("MATCH", word) => pattern = word.clone(),
            ("COUNT", word) => count = positive(word).or(Err(SYNTAX))?.cast_unsigned().min(10_000),
            ("TYPE", word) => has_type = upper(word) == "STRING",
            _ => return Err(SYNTAX),
        }
    }
    // A cursor has at most 53 bits, so that a number in JavaScript holds it exactly. It is odd
    // because the cursor 0 means the end of the scan.
    let new = (crate::random().or(Err("ERR no random numbers"))? >> 11).cast_signed() | 1;
    Ok(Plan::on(
        &first,
        [Scan(if has_type { count } else { 0 }, pattern)],
        move |outcome| {
            let mut cursor = 0;
            if has_type && let Outcome::Keys(_, Some(next)) = outcome {
                cursor = new;
                cursors.borrow_mut().push_front((cursor, next.clone()));
                cursors.borrow_mut().truncate(CURSORS_MAX);
            }
            Value::Array(vec![Value::Bulk(cursor.to_string()), plain(outcome)])
        },
    ))
}

/// The id of a script, which clients compute themselves: the SHA-1 of its exact text.
fn script_id(text: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text))
}

/// The scripts that clients have sent to this member since it started, each with its id. The one
/// that was sent last comes first.
#[derive(Default)]
pub(super) struct Scripts(RefCell<VecDeque<(String, Script)>>);

impl Scripts {
    /// Recognises a script, and remembers its id.
    fn load(&self, text: &[u8]) -> Result<Script, &'static str> {
        let script = Script::recognise(text).ok_or(NO_LUA)?;
        let id = script_id(text);
        let mut loaded = self.0.borrow_mut();
        loaded.retain(|(known, _)| *known != id);
        loaded.push_front((id, script));
        loaded.truncate(SCRIPTS_MAX);
        Ok(script)
    }

    /// The script with this id, which may be in upper case.
    pub(super) fn find(&self, id: &Bytes) -> Option<Script> {
        match id.text()?.to_ascii_lowercase().as_str() {
            // The scripts of `lock()` in redis-py 8 and 5 need no loading. redis-py sends SCRIPT
            // LOAD and EVALSHA on any two connections of its pool, which can lead to two members.
            "c3f8721cbb97f72bc19e972846bd7aaf91901658" => Some(Script::Release),
            "86adac77e1e4eac7090cbbe12386ad98a2b4124c"
            | "1cac51482acf5858da00f6d685d68f886cd6b6b2" => Some(Script::Reacquire),
            "f335028e570b0f7f958d558097d9857b8dd9b09b"
            | "a4e8783852e6b949f9ef3a97212805108459a890" => Some(Script::Extend),
            id => self
                .0
                .borrow()
                .iter()
                .find_map(|(known, script)| (known == id).then_some(*script)),
        }
    }
}

/// The work of a Lua script. No Lua is executed: only a few common scripts are recognised.
#[derive(Clone, Copy)]
pub(super) enum Script {
    /// Deletes a lock, if the client holds it.
    Release,
    /// Sets the time to live of a lock, if the client holds it.
    Reacquire,
    /// Adds to the time to live of a lock, or replaces it, if the client holds the lock.
    Extend,
    Increment,
    IncrementExisting,
}

impl Script {
    /// Recognises a script by a hash that ignores spaces, case and the kind of quotes.
    fn recognise(text: &[u8]) -> Option<Self> {
        let text: String = String::from_utf8_lossy(text).split_whitespace().collect();
        let hash = Sha256::digest(text.replace('"', "'").to_lowercase());
        Some(match hex::encode(&hash[..20]).as_str() {
            // The scripts of `lock()` in redis-py 8 and 5 and of `Mutex` in redis-semaphore, and
            // the commonly used script that releases a lock.
            "10a9d20dc7c03c1800d7637a6477bd252dd5bd8a"
            | "f3ddee64525101b43c7b3d05e60d4b4521a6747e"
            | "1986010738640d2d775de3a2ca81029bf73d6f67" => Self::Release,
            "9a319f8f50de3a977c85aebe4c7a050f537d8871"
            | "57c315f3aa4983f1986ced969f78877c6c979141"
            | "74aa43c15cb172dfcacc1d38855c83174eaaf5b8" => Self::Reacquire,
            "deb052b63f117b9df159f8600320474ebdd4c902"
            | "042ff844f36774dbf43a330e5746983a509c82e0" => Self::Extend,
            // The two scripts with which django-redis implements `incr`.
            "29ec2d6efa598dbceca215cadaef4f9cecdd74c8" => Self::Increment,
            "252a549ec28513c198ba5e92ccb3ff8edc5fb180" => Self::IncrementExisting,
            _ => return None,
        })
    }

    /// The plan for the words that follow the script or its id: the count of keys, the keys, and
    /// the arguments.
    fn plan(self, words: &[Bytes]) -> Result<Plan, &'static str> {
        let (key, arguments) = match words {
            [key_count, key, rest @ ..] if key_count.number() == Some(1) => (key, rest),
            _ => return Err(SCRIPT_ARGUMENTS),
        };
        let expire = |token: &Bytes, ms: &Bytes, expiry: fn(u64) -> Expiry| {
            let action = Expire(Equals(token.clone()), expiry(positive(ms)?.cast_unsigned()));
            Ok(Plan::on(key, [action], plain))
        };
        match (self, arguments) {
            (Self::Release, [token]) => Ok(Plan::on(key, [Delete(Equals(token.clone()))], plain)),
            (Self::Reacquire, [token, ms]) => expire(token, ms, Expiry::In),
            (Self::Extend, [token, ms, replaces]) if replaces.number() == Some(0) => {
                expire(token, ms, Expiry::Extend)
            }
            (Self::Extend, [token, ms, _]) => expire(token, ms, Expiry::Renew),
            (Self::Increment, [by]) => Ok(Plan {
                hides_errors: true,
                ..Plan::on(key, [Increment(number(by)?)], plain)
            }),
            (Self::IncrementExisting, [by]) => Ok(Plan {
                hides_errors: true,
                ..increment_existing(key, number(by)?)
            }),
            _ => Err(SCRIPT_ARGUMENTS),
        }
    }
}

/// Adds to a key that exists. The reply is nil if the key does not exist.
fn increment_existing(key: &Bytes, by: i64) -> Plan {
    // If the key is missing, it is set to a placeholder on which the increment fails, and deleted
    // again in the same transaction. The placeholder is a hash, so that no existing value is
    // mistaken for it. It must not be random, because a repetition has to have the same steps.
    let placeholder = Bytes::from(format!("missing {}", hex::encode(Sha256::digest(&**key))));
    let actions = [
        Set {
            value: placeholder.clone(),
            condition: Absent,
            expiry: Never,
        },
        Increment(by),
        Delete(Equals(placeholder)),
    ];
    let steps = actions.map(|action| (key.clone(), action));
    Plan::new(steps, |outcomes| {
        if outcomes[0] == Outcome::Flag(true) {
            Value::Nil
        } else {
            plain(&outcomes[1])
        }
    })
}

pub(super) fn plain(outcome: &Outcome) -> Value {
    match outcome {
        Outcome::Nil => Value::Nil,
        Outcome::Flag(flag) => Value::Number((*flag).into()),
        Outcome::Number(number) => Value::Number(*number),
        Outcome::Value(value) => Value::Bytes(value.clone()),
        Outcome::Keys(keys, _) => Value::Array(keys.iter().cloned().map(Value::Bytes).collect()),
        Outcome::NotANumber => error(NOT_A_NUMBER),
        Outcome::TooLong => error(TOO_LONG),
    }
}

pub(super) fn integer(outcome: &Outcome) -> Option<i64> {
    if let Outcome::Number(number) = outcome {
        Some(*number)
    } else {
        None
    }
}

fn seconds(outcome: &Outcome) -> Value {
    let ms = integer(outcome).filter(|ms| 0 <= *ms);
    ms.map_or_else(
        || plain(outcome),
        |ms| Value::Number(ms.saturating_add(500) / 1000),
    )
}

fn count(outcomes: &[Outcome]) -> Value {
    Value::Number(
        outcomes
            .iter()
            .map(|it| i64::from(!matches!(it, Outcome::Nil | Outcome::Flag(false))))
            .sum(),
    )
}
