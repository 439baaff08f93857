//! The commands of a connection that go to the node together, and its open transaction.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Instant;

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::transaction::{
    Abort, Action, BYTES_MAX, Batch, Outcome, Transaction, Verdict, size, writes,
};

use super::commands::{
    self, NAMES, NO_SCRIPT, Plan, TOO_LONG, done, error, fits, integer, wrong_arity,
};
use super::queue::{Verdicts, fitting};
use super::{Connection, not_this_attempt};
use crate::clock;
use crate::member::Value;
use crate::member::requests::Reply;
use crate::served::{Answer, Command, IssuedId};
use crate::settings::connections::OWN_BYTES;

const NO_TRANSACTIONS: &str = "ERR there are no transactions but with raft and pbft, and nothing \
    is executed until EXEC or DISCARD: send the commands without MULTI";

pub(super) const NO_ROOM: &str = "BUSY the buffers of this member's clients are full; the command \
    was not executed: try again, or raise `buffer_bytes` in the member's settings";
/// The reason that takes the place of [`NO_SCRIPT`] under a request id.
pub(super) const SCRIPT_NOT_HERE: &str = "BUSY this member does not know that script: send its \
    text with EVAL, or use another member";
/// The number of commands for which an idle connection keeps room.
const IDLE_PLANS: usize = 16;

/// A command that has not been answered yet.
pub(super) struct Pending {
    pub(super) plan: Plan,
    /// The command's name in the metrics.
    pub(super) label: &'static str,
    /// The time at which the command arrived.
    pub(super) since: Instant,
}

#[derive(Default)]
pub(super) struct Pipeline {
    /// The commands that have not been answered yet, in the order of their arrival.
    pub(super) plans: VecDeque<Pending>,
    /// The size of the words of those commands, in bytes.
    pub(super) plan_bytes: usize,
    open: Open,
    /// True if the shared buffers had no room for this connection at its last read.
    pub(super) lacks_room: bool,
    /// True if the incomplete request is being skipped for lack of room, and not for its length.
    pub(super) skips_for_room: bool,
}

/// The watched keys and the open transaction of a connection. `EXEC` and `DISCARD` reset them.
#[derive(Default)]
struct Open {
    /// The watched keys, each with the stamp (the version) that it had when it was first watched.
    stamps: BTreeMap<Bytes, i64>,
    /// The commands since `MULTI`.
    queued: Option<Vec<Plan>>,
    /// The size of the watched keys and the queued commands together, in bytes.
    bytes: usize,
    /// True if an error has occurred that makes `EXEC` discard the transaction.
    is_doomed: bool,
    /// The reason for that error, if another attempt need not meet it.
    passing_error: Option<&'static str>,
}

impl Pipeline {
    /// Returns an error reply. If a transaction is open, `EXEC` will discard it.
    pub(super) fn refuse(&mut self, why: &str) -> Value {
        if self.is_in_transaction() {
            self.open.is_doomed = true;
            match why {
                NO_ROOM => self.open.passing_error = Some(NO_ROOM),
                NO_SCRIPT => self.open.passing_error = Some(SCRIPT_NOT_HERE),
                _ => {}
            }
        }
        error(why)
    }

    /// True between `MULTI` and `EXEC`.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.open.queued.is_some()
    }

    /// Ends the open transaction and its watches, and returns the reply that says why.
    pub(super) fn abort(&mut self, why: &str) -> Value {
        self.open = Open::default();
        error(&format!(
            "EXECABORT Transaction discarded because of: {why}"
        ))
    }

    /// The size of the unanswered commands and of the open transaction, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.plan_bytes + self.open.bytes
    }

    /// Refuses a command that was too long to read, or for which there was no room.
    pub(super) fn skip(&mut self, name: &[u8]) -> Plan {
        if !take(&mut self.skips_for_room) {
            return self.refuse(TOO_LONG).into();
        }
        let refusal = self.refuse(NO_ROOM);
        if name.eq_ignore_ascii_case(b"ONCE") {
            return not_this_attempt(NO_ROOM).into();
        }
        refusal.into()
    }

    /// Counts `words` towards the open transaction, or returns the reason why it cannot grow.
    fn reserve(&mut self, words: &[Bytes]) -> Result<(), &'static str> {
        if self.lacks_room && OWN_BYTES < self.open.bytes {
            return Err(NO_ROOM);
        }
        let bytes: usize = words.iter().map(|word| word.len() + 8).sum();
        let bytes = self.open.bytes + bytes + 16;
        if BYTES_MAX < bytes {
            return Err(TOO_LONG);
        }
        self.open.bytes = bytes;
        Ok(())
    }

    fn queue(&mut self, plan: Plan, words: &[Bytes]) -> Plan {
        if !fits(&plan.steps) {
            return self.refuse(TOO_LONG).into();
        } else if self.open.queued.is_some()
            && let Err(why) = self.reserve(words)
        {
            return self.refuse(why).into();
        }
        let Some(queued) = &mut self.open.queued else {
            return plan;
        };
        queued.push(plan);
        Value::Simple("QUEUED".into()).into()
    }

    /// Like [`Pipeline::exec`], for a transaction that is executed under a request id.
    pub(super) fn exec_once(&mut self) -> Plan {
        // The watches of a first attempt are gone with its connection. A repetition would either
        // run without them, or be another transaction.
        if !self.open.stamps.is_empty() {
            let why = "a transaction that watches keys cannot have a request id; send EXEC without \
                ONCE, and recognise a repetition by a marker key that it watches and sets";
            return self.abort(why).into();
        } else if let Some(why) = self.open.passing_error {
            self.open = Open::default();
            return not_this_attempt(why).into();
        }
        self.exec()
    }

    fn exec(&mut self) -> Plan {
        let open = take(&mut self.open);
        self.plan_bytes += open.bytes;
        if open.is_doomed {
            return error("EXECABORT Transaction discarded because of previous errors.").into();
        }
        let checks = open
            .stamps
            .into_iter()
            .map(|(key, stamp)| (key, Action::Unchanged(stamp)));
        self.queue(
            Plan::joined(checks.collect(), open.queued.unwrap_or_default()),
            &[],
        )
    }
}

impl Connection {
    /// Returns the plan of a command, and handles `MULTI`, `EXEC` and `WATCH`. Returns `None` for a
    /// command that cannot be pipelined, which the caller must execute itself.
    pub(super) async fn plan(&mut self, name: &str, words: &[Bytes]) -> Option<Plan> {
        let pipeline = &mut self.pipeline;
        let has_keyspace = self.shared.has_keyspace.get();
        let reply = match (name, words, pipeline.open.queued.is_some()) {
            ("QUIT", ..) => return None,
            ("EXEC" | "DISCARD", [], false) => error(&format!("ERR {name} without MULTI")),
            ("EXEC", [], true) => return Some(pipeline.exec()),
            // As in Redis, even an invalid EXEC ends the transaction and its watches.
            ("EXEC", [_, ..], _) => pipeline.abort(&wrong_arity(name)),
            ("MULTI" | "DISCARD" | "UNWATCH", [_, ..], _) | ("WATCH", [], _) => {
                pipeline.refuse(&format!("ERR {}", wrong_arity(name)))
            }
            ("DISCARD", [], true) | ("UNWATCH", [], false) => {
                pipeline.open = Open::default();
                done()
            }
            // A transaction is opened even if it is refused. Libraries send a whole transaction
            // before they read the answer to MULTI, and its commands must not run one by one.
            ("MULTI", [], false) => {
                pipeline.open.queued = Some(Vec::new());
                if has_keyspace {
                    done()
                } else {
                    pipeline.refuse(NO_TRANSACTIONS)
                }
            }
            (_, _, true) if !has_keyspace => pipeline.refuse(NO_TRANSACTIONS),
            _ if !has_keyspace && !matches!(name, "PING" | "ECHO") => return None,
            ("MULTI" | "WATCH", _, true) => {
                error(&format!("ERR {name} inside MULTI is not allowed"))
            }
            ("UNWATCH", [], true) => return Some(pipeline.queue(done().into(), words)),
            ("WATCH", [_, ..], false) => self.watch(words).await,
            (_, _, is_open) => {
                match commands::plan(name, words, &self.shared.cursors, &self.shared.scripts) {
                    Ok(Some(plan)) => return Some(pipeline.queue(plan, words)),
                    Err(why) if commands::is_unsupported(name) => pipeline.refuse(why),
                    Err(why) => return Some(pipeline.queue(error(why).into(), words)),
                    Ok(None) if NAMES.split(' ').any(|it| it == name) => {
                        pipeline.refuse(&format!("ERR {}", wrong_arity(name)))
                    }
                    Ok(None) if is_open => pipeline.refuse(&format!(
                        "ERR unknown command '{name}' in a transaction: use {NAMES}"
                    )),
                    Ok(None) => return None,
                }
            }
        };
        Some(reply.into())
    }

    /// Executes `WATCH`. If it fails, the connection is as it was before, since a pool may lend it
    /// to somebody else. A client learns of the failure before it gets the reply to any read that
    /// the watch would have guarded.
    async fn watch(&mut self, keys: &[Bytes]) -> Value {
        self.settle().await;
        let steps: Transaction = keys
            .iter()
            .map(|key| (key.clone(), Action::Watch))
            .collect();
        if !fits(&steps) {
            return error(TOO_LONG);
        }
        let bytes_before = self.pipeline.open.bytes;
        if let Err(why) = self.pipeline.reserve(keys) {
            return error(why);
        }
        let refusal = match self.share(vec![steps]).await.as_deref() {
            Ok([Ok(stamps)]) => {
                let watched = &mut self.pipeline.open.stamps;
                for (key, stamp) in keys.iter().zip(stamps.iter().filter_map(integer)) {
                    watched.entry(key.clone()).or_insert(stamp);
                }
                return done();
            }
            Ok([Err(Abort::NoTime)]) => error(commands::NO_TIME),
            Ok(_) => error(TOO_LONG),
            Err(failure) => self.failure(failure, false),
        };
        self.pipeline.open.bytes = bytes_before;
        refusal
    }

    /// Executes and answers all commands so far.
    pub(super) async fn settle(&mut self) {
        let mut results = VecDeque::new();
        while let Some(Pending { plan, label, since }) = self.pipeline.plans.pop_front() {
            while results.is_empty() && !plan.steps.is_empty() {
                self.waits_since = self.link.start_of_wait(since);
                results = self.execute_from(&plan).await;
            }
            let reply = match plan.steps.first().and_then(|_| results.pop_front()) {
                None => (plan.reply)(&[]),
                Some(Ok(Ok(outcomes))) if outcomes.len() == plan.steps.len() => {
                    (plan.reply)(&outcomes)
                }
                // The number of outcomes can be wrong only in a reply that was imported from
                // another cluster. Such a reply is stored as an ordinary value, which any client
                // can overwrite.
                Some(Ok(Ok(_))) => self.value(Reply::Answer(Answer::Forgotten)),
                Some(Ok(Err(Abort::Changed))) => Value::NilArray,
                Some(Ok(Err(Abort::TooLarge))) => error(TOO_LONG),
                Some(Ok(Err(Abort::OverQuota))) => self.refusal(commands::OVER_QUOTA, &plan),
                Some(Ok(Err(Abort::NoTime))) => self.refusal(commands::NO_TIME, &plan),
                Some(Err(failure)) if plan.hides_errors => self.unmistakable_failure(&failure),
                Some(Err(failure)) => {
                    let has_effect = writes(&plan.steps) || plan.request_id.is_some();
                    self.failure(&failure, has_effect)
                }
            };
            let code = if let Value::Error(text) = &reply {
                text.split(' ').next()
            } else {
                None
            };
            self.shared
                .metrics
                .observe(label, code, clock::instant() - since);
            self.link.write(reply, self.version).await;
        }
        self.pipeline.plan_bytes = 0;
        self.pipeline.plans.shrink_to(IDLE_PLANS);
        // The caller may still execute the command that was parsed last.
        self.waits_since = self.link.start_of_wait(self.link.arrived);
    }

    /// Executes `first`, and as many of the following plans as can share its batch. Returns the
    /// results of some of these, from the first on. It may be none, and they are then sent again.
    async fn execute_from(&mut self, first: &Plan) -> VecDeque<Result<Verdict, Reply>> {
        if let Some(id) = first.request_id {
            return [self.execute_alone(id, &first.steps).await].into();
        }
        let following = self.pipeline.plans.iter().map(|pending| &pending.plan);
        let following = following.take_while(|plan| plan.request_id.is_none());
        let all = [first].into_iter().chain(following);
        let all = all.map(|plan| &plan.steps).filter(|it| !it.is_empty());
        let count = fitting(all.clone().map(|it| size(it)));
        let transactions = all.take(count).cloned().collect();
        match self.share(transactions).await {
            Ok(verdicts) => verdicts.into_iter().map(Ok).collect(),
            Err(failure) => vec![Err(failure); count].into(),
        }
    }

    /// The reply to a command that the keyspace has refused with this error.
    fn refusal(&mut self, why: &str, plan: &Plan) -> Value {
        if plan.hides_errors {
            self.unmistakable_failure(&Reply::Value(error(why)))
        } else {
            error(why)
        }
    }

    /// Reports the failure of a command whose library [hides errors](Plan::hides_errors), either as
    /// a `LOADING` error or by closing the connection. redis-py raises a `ConnectionError` for
    /// both, and such a library passes that error on.
    fn unmistakable_failure(&mut self, reply: &Reply) -> Value {
        let failure = self.failure(reply, true);
        if let Value::Error(why) = &failure
            && !why.starts_with("UNKNOWN")
        {
            return error(&format!("LOADING the command was not executed: {why}"));
        }
        // Libraries take LOADING to mean "not executed". The only way to tell them that the outcome
        // is unknown is to drop the connection.
        self.is_closing = true;
        self.link.hang_up();
        failure
    }

    fn failure(&self, reply: &Reply, writes: bool) -> Value {
        let is_harmless = !writes && *reply == Reply::Answer(Answer::Unknown);
        self.value(if is_harmless {
            Reply::Answer(Answer::Unanswered)
        } else {
            reply.clone()
        })
    }

    async fn share(&mut self, transactions: Vec<Transaction>) -> Verdicts {
        let patience = self.patience();
        let verdicts = self
            .shared
            .queue
            .borrow_mut()
            .submit(transactions, patience);
        let verdicts = self.link.wait(verdicts).await;
        if verdicts.is_ok() {
            self.link.note_progress();
        }
        verdicts
    }

    /// Executes a transaction under a request id. After an import, a repetition may get a reply
    /// that a cluster of another protocol has recorded, so those replies are converted.
    async fn execute_alone(&mut self, id: IssuedId, steps: &Transaction) -> Result<Verdict, Reply> {
        let batch = Batch {
            is_logged: true,
            ..Batch::new(clock::now(), [steps.clone()].into())
        };
        let outcome = match self.execute(Some(id), Command::Batch(batch)).await {
            Reply::Answer(Answer::Batch(verdicts)) => {
                let verdict = verdicts.first().cloned();
                return verdict.ok_or(Reply::Answer(Answer::Forgotten));
            }
            Reply::Answer(Answer::Done) => Outcome::Flag(true),
            Reply::Answer(Answer::Swapped(flag)) => Outcome::Flag(flag),
            // Of the commands that both kinds of stores record alike, only increments have a value.
            Reply::Answer(Answer::Value(sum)) => {
                let sum = sum.and_then(|sum| sum.parse().ok());
                Outcome::Number(sum.ok_or(Reply::Answer(Answer::Forgotten))?)
            }
            failure @ (Reply::Answer(_) | Reply::Status(_) | Reply::Value(_)) => {
                return Err(failure);
            }
        };
        Ok(Ok(vec![outcome]))
    }
}
