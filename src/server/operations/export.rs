//! `quorate export` and `quorate import`: copy the keys and values of a running cluster to and from
//! a file. The file's format does not depend on the protocol, the size of the cluster or the
//! version of quorate.
//!
//! With Raft, the export is the leader's state at one moment. With other protocols, the members
//! list their keys, and each key is then read separately, as a client would read it. Either way, an
//! export contains every write that a read at the start of the export would have seen. The replies
//! that the cluster remembers by request id are exported as keys too ([`imported`]), so that the
//! new cluster recognises the retry of a command that was executed before the values were read.
//!
//! In protocols where a single member acknowledges a write, all members that answer have to agree
//! on each key. The export may lack the last writes of the members that did not answer, and its
//! summary names those members.
//!
//! The file has one JSON value on each line: a header, one array for each key, and the CRC-32 of
//! all preceding bytes. An array holds the key, the value and, if the key expires, its deadline in
//! milliseconds since the Unix epoch. A key or value that is not UTF-8 is written as a list of
//! numbers.
//!
//! ```json
//! {"quorate_export":1}
//! ["colour","green"]
//! {"crc32":47937033}
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;
use std::sync::Mutex;
use std::{fs, thread};

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::group::Group;
use quorate_protocols::values::keyspace::Usage;
use serde_json::json;

use crate::locked;
use crate::member::Value;
use crate::operations::operator::OperatorError::{self, Invalid, Unavailable};
use crate::operations::operator::{NO_QUORUM, Operator};
use crate::served::RememberedRequest;
use crate::served::imported;
use crate::settings::profile::Replication;
use quorate_runtime::files;

/// A value and, if its key expires, the deadline in milliseconds since the Unix epoch.
pub(crate) type Stored = (Bytes, Option<i64>);

/// A line of the file.
#[derive(serde::Serialize, serde::Deserialize)]
struct Line(
    Bytes,
    Bytes,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<i64>,
);

const HEADER: &str = "{\"quorate_export\":1}\n";
/// The number of keys that are read or written at the same time.
const WORKERS: usize = 6;

/// The members that have to answer an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needed {
    /// A quorum of the protocol.
    Quorum,
    /// Any single member. This is permitted only for protocols whose members answer without a
    /// quorum.
    AnyMember,
}

/// Writes the keys and values of a cluster to a new file. Returns a summary.
///
/// # Errors
///
/// If the file exists or cannot be written, if too few members answer, or if the members disagree.
/// No file is created in those cases.
pub(crate) fn export(
    operator: &mut Operator<'_>,
    path: &Path,
    needed: Needed,
) -> Result<String, OperatorError> {
    check_is_new(path)?;
    if needed == Needed::AnyMember && !operator.cluster.protocol.answers_alone() {
        return Err(Invalid(
            "only gossip and causal answer without a quorum: leave out --minority, and see \
             \"A lost majority\" in quorate's book"
                .into(),
        ));
    }
    let (mut entries, sources) = read(operator, needed)?;
    entries.extend(
        requests(operator, &sources)?
            .iter()
            .map(|(key, value)| (key.into(), (value.into(), None))),
    );
    write(path, &entries)?;
    let file = path.display();
    let mut summary = format!("{} of {sources} exported to {file}", count(&entries));
    let absent = operator.cluster.group().without(&sources);
    if operator.cluster.protocol.answers_alone() && !absent.ids().is_empty() {
        summary += &format!(
            "\nWARNING: the export lacks any acknowledged write that is only at {absent}: unless \
             those disks are lost, export again when all members answer"
        );
    }
    Ok(summary)
}

pub(crate) fn check_is_new(path: &Path) -> Result<(), OperatorError> {
    if path.exists() {
        return Err(Invalid(format!(
            "{} exists and was not changed: name a new file",
            path.display()
        )));
    }
    Ok(())
}

/// Writes the file of an export.
pub(crate) fn write(path: &Path, entries: &BTreeMap<Bytes, Stored>) -> Result<(), OperatorError> {
    let mut text = String::from(HEADER);
    for (key, (value, deadline)) in entries.clone() {
        text += &format!("{}\n", json!(Line(key, value, deadline)));
    }
    text += &trailer(&text);
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".unfinished");
    files::write_atomically(path, temporary.as_ref(), |file| {
        file.write_all(text.as_bytes())
    })
    .map_err(|error| Invalid(format!("cannot write {}: {error}", path.display())))
}

/// Writes the keys and values of an export to a cluster that no client uses yet. Returns a summary.
///
/// # Errors
///
/// If the file is damaged, or the cluster has another value for one of its keys. Nothing is written
/// in those cases. If a write fails, the import can be run again, and then writes the remaining
/// keys.
pub(crate) fn import(operator: &mut Operator<'_>, path: &Path) -> Result<String, OperatorError> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string());
    let mut entries = text
        .and_then(|text| parse(&text))
        .map_err(|why| Invalid(format!("cannot import {}: {why}", path.display())))?;
    let count = count(&entries);
    let is_plain = |key: &Bytes, (value, deadline): &Stored| {
        key.text().and(value.text()).is_some() && deadline.is_none()
    };
    if !operator.cluster.protocol.has_keyspace()
        && let Some((key, _)) = entries.iter().find(|it| !is_plain(it.0, it.1))
    {
        return Err(Invalid(format!(
            "{key:?} has a deadline or is no text, and nothing was written: import into raft or \
             pbft"
        )));
    }
    for (key, present) in read(operator, Needed::Quorum)?.0 {
        if entries.remove(&key).is_some_and(|value| value != present) {
            return Err(Invalid(format!(
                "the cluster has another value for {key:?}, and nothing was written: import into a \
                 new cluster"
            )));
        }
    }
    let needed: u64 = entries
        .iter()
        .map(|(key, (value, deadline))| Usage::of_key(key, value, deadline.is_some()))
        .sum();
    if let Some(free) = operator.free_quota()?.filter(|free| *free < needed) {
        return Err(Invalid(format!(
            "the file needs {needed} bytes, the quota leaves {free}, and nothing was written: \
             raise `quota_bytes` at all members"
        )));
    }
    in_parallel(
        operator,
        &Vec::from_iter(entries),
        |operator, (key, (value, deadline))| {
            let mut set = vec!["SET".into(), escaped(operator, key), value.clone()];
            set.extend(
                deadline
                    .iter()
                    .flat_map(|at| ["PXAT".into(), at.to_string().into()]),
            );
            operator.retry(&format!("writing {key:?}"), |it| it.at_any(&set).map(drop))
        },
    )?;
    Ok(format!("{count} imported"))
}

pub(crate) fn count(entries: &BTreeMap<Bytes, Stored>) -> String {
    let ids = entries
        .keys()
        .filter(|key| key.starts_with(imported::PREFIX.as_bytes()))
        .count();
    format!("{} keys and {ids} request ids", entries.len() - ids)
}

/// Fetches the request ids that `sources` remember, with their replies. Returns an export entry for
/// each id that a quorum holds.
fn requests(
    operator: &mut Operator<'_>,
    sources: &Group,
) -> Result<Vec<(String, String)>, OperatorError> {
    let mut holders = BTreeMap::new();
    for &node in sources.ids() {
        let requests = postcard::from_bytes::<Vec<RememberedRequest>>(
            &operator.fetch(node, &["FETCH", "REQUESTS"])?,
        );
        let unreadable = || format!("{node} runs another version of quorate: use that one");
        for request in requests.map_err(|_| Invalid(unreadable()))? {
            holders
                .entry(request)
                .or_insert(NodeSet::EMPTY)
                .insert(node);
        }
    }
    let majority = operator.cluster.quorums.members().majority();
    let quorum = match operator.cluster.protocol.replication {
        Replication::LeaderLog => 1,
        Replication::Ring => operator.cluster.placement.quorum(),
        Replication::Majority | Replication::Byzantine | Replication::Local => majority,
    };
    holders.retain(|_, nodes| quorum <= nodes.len());
    Ok(holders
        .keys()
        .filter_map(|request| imported::entry(request.client, &request.record))
        .collect())
}

fn trailer(text: &str) -> String {
    format!("{}\n", json!({ "crc32": crc32fast::hash(text.as_bytes()) }))
}

fn parse(text: &str) -> Result<BTreeMap<Bytes, Stored>, String> {
    if !text.starts_with(HEADER) {
        return Err("it is no export, or one of a newer quorate".into());
    }
    let (content, last) = text.split_at(text.trim_end().rfind('\n').map_or(0, |end| end + 1));
    if last != trailer(content) {
        return Err("it is damaged or incomplete".into());
    }
    let entry = |line| {
        serde_json::from_str(line)
            .map(|Line(key, value, deadline)| (key, (value, deadline)))
            .map_err(|error| error.to_string())
    };
    content.lines().skip(1).map(entry).collect()
}

/// Returns the key as it must be written in a command. Some protocols would take the end of a key
/// such as `key@ONE` for a consistency level, so they get an explicit level.
fn escaped(operator: &Operator<'_>, key: &[u8]) -> Bytes {
    let suffix = operator.cluster.protocol.default_level;
    Bytes::from(&[key, suffix.as_bytes()].concat())
}

/// Reads all keys and values of the cluster. Returns them with the members that listed the keys.
fn read(
    operator: &mut Operator<'_>,
    needed: Needed,
) -> Result<(BTreeMap<Bytes, Stored>, Group), OperatorError> {
    let protocol = operator.cluster.protocol;
    if protocol.replication == Replication::LeaderLog {
        return operator.retry("reading the leader's state", |it| {
            it.leader()?;
            let entries = list(it, it.preferred)?.into_iter();
            let values = entries.filter_map(|(key, value)| Some((key, value?)));
            Ok((values.collect(), Group::from_iter([it.preferred])))
        });
    }
    let (keys, sources) = operator.retry("listing the keys", |it| list_all(it, needed))?;
    let values = Mutex::new(BTreeMap::new());
    in_parallel(operator, &Vec::from_iter(keys), |operator, key| {
        let get = ["GET".into(), escaped(operator, key)];
        let value = operator.retry(&format!("reading {key:?}"), |it| {
            if protocol.answers_alone() {
                agreed(it, &sources, &get)
            } else if protocol.has_keyspace() {
                with_deadline(it, key)
            } else {
                it.at_any(&get)
            }
        })?;
        if let Some(value) = stored(&value) {
            locked(&values).insert(key.clone(), value);
        } else if value != Value::Nil {
            return Err(Invalid(format!(
                "{key:?} has conflicting values: SET one of them"
            )));
        }
        Ok(())
    })?;
    Ok((std::mem::take(&mut locked(&values)), sources))
}

/// Reads a key's value and its deadline atomically, in one transaction.
fn with_deadline(operator: &mut Operator<'_>, key: &[u8]) -> Result<Value, OperatorError> {
    operator.at_any(&[b"EXISTS".as_slice(), key])?;
    let node = operator.preferred;
    for words in [
        &[b"MULTI".as_slice()][..],
        &[b"GET", key],
        &[b"PEXPIRETIME", key],
    ] {
        operator.ask(node, words)?;
    }
    let both = operator.ask(node, &["EXEC"])?;
    Ok(stored(&both).map_or(Value::Nil, |_| both))
}

/// Extracts the value and the deadline from a reply, which is either a value or a pair of both.
/// Returns `None` for any other reply.
fn stored(reply: &Value) -> Option<Stored> {
    if let Value::Array(both) = reply
        && let [value, Value::Number(deadline)] = &both[..]
    {
        return Some((value.bytes()?, Some(*deadline).filter(|at| 0 <= *at)));
    }
    Some((reply.bytes()?, None))
}

/// Sends a command to all of `nodes`, and returns their common reply. Fails if the replies differ.
fn agreed(
    operator: &mut Operator<'_>,
    nodes: &Group,
    words: &[Bytes],
) -> Result<Value, OperatorError> {
    let replies = nodes.ids().iter().map(|node| {
        let reply = operator.ask(*node, words);
        if operator.cluster.is_large() {
            operator.disconnect(*node); // Each worker would hold a descriptor for each member.
        }
        reply
    });
    let mut replies = replies.collect::<Result<Vec<_>, _>>()?;
    replies.dedup();
    replies.pop().filter(|_| replies.is_empty()).ok_or_else(|| {
        Unavailable(format!(
            "{nodes} disagree: stop the writers, and check that the members reach each other"
        ))
    })
}

/// Returns the keys of all members that answer, and the set of those members. Fails if fewer
/// members answer than `needed` requires.
fn list_all(
    operator: &mut Operator<'_>,
    needed: Needed,
) -> Result<(BTreeSet<Bytes>, Group), OperatorError> {
    let cluster = operator.cluster;
    let mut keys = BTreeSet::new();
    let mut sources = Vec::new();
    let mut ring = NodeSet::EMPTY;
    let mut reasons = vec![format!("too few members answer ({NO_QUORUM})")];
    for node in cluster.clients.keys().copied() {
        match list(operator, node) {
            Ok(entries) => {
                keys.extend(entries.into_iter().map(|(key, _)| key));
                sources.push(node);
                if let Some(known) = operator.status(node)?.machine.ring {
                    ring = ring.union(known.members);
                }
                operator.preferred = node;
            }
            Err(Unavailable(why)) => reasons.push(why),
            Err(invalid) => return Err(invalid),
        }
    }
    let members = if cluster.is_large() {
        cluster.group()
    } else if ring.is_empty() {
        cluster.quorums.members().into()
    } else {
        ring.into()
    };
    let sources = Group::from_iter(sources);
    let missing = members.without(&sources).ids().len();
    let members = members.ids();
    let are_enough = match cluster.protocol.replication {
        _ if needed == Needed::AnyMember => !sources.ids().is_empty(),
        // The missing members must not be all the replicas that stored some write.
        Replication::Ring => missing < cluster.placement.quorum(),
        Replication::Byzantine => 3 * missing < members.len(),
        Replication::Majority | Replication::LeaderLog | Replication::Local => {
            members.len() / 2 < sources.ids().len()
        }
    };
    are_enough
        .then_some((keys, sources))
        .ok_or_else(|| Unavailable(reasons.join("; ")))
}

/// Lists the entries of one member page by page, as of one moment.
fn list(
    operator: &mut Operator<'_>,
    node: NodeId,
) -> Result<Vec<(Bytes, Option<Stored>)>, OperatorError> {
    let malformed = || Invalid(format!("{node} sent no list of keys"));
    let mut entries = Vec::<(Bytes, _)>::new();
    loop {
        let mut words = vec![Bytes::from("EXPORT")];
        words.extend(entries.last().map(|(key, _)| key.clone()));
        let Value::Array(page) = operator.ask(node, &words)? else {
            return Err(malformed());
        };
        if page.is_empty() {
            return Ok(entries);
        }
        for [key, value] in page.as_chunks().0 {
            entries.push((key.bytes().ok_or_else(malformed)?, stored(value)));
        }
    }
}

/// Runs `work` for each item, on several threads with their own connections. Each thread stops at
/// its first error.
fn in_parallel<T: Sync>(
    operator: &Operator<'_>,
    items: &[T],
    work: impl Fn(&mut Operator<'_>, &T) -> Result<(), OperatorError> + Sync,
) -> Result<(), OperatorError> {
    let run = |share: &[T]| {
        let mut own = Operator::new(operator.cluster, operator.timeout);
        own.preferred = operator.preferred;
        share.iter().try_for_each(|item| work(&mut own, item))
    };
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(WORKERS).max(1));
        let workers: Vec<_> = shares.map(|share| scope.spawn(|| run(share))).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })
}
