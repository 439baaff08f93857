//! The workloads of linearizable stores: `lin-kv`, `txn-list-append` and `txn-rw-register`.

use quorate_protocols::values::transaction::{Action, Batch, Condition, Expiry, Outcome, Step};
use serde_json::Value;

use super::Workload;
use super::machine_node::{MachineWorkload, Started, failure, unexpected};
use super::message::{Code, Failure, Message, Reply};
use crate::member::Hosted;
use crate::served::{Answer, Command};
use crate::settings::profile::Profile;

/// A workload, and the protocol that serves it.
pub(super) struct Stored {
    pub(super) workload: Workload,
    pub(super) protocol: Profile,
}

fn transaction(steps: Vec<Step>) -> Command {
    Command::Batch(Batch::new(crate::clock::now(), [steps.into()].into()))
}

fn parse(json: &[u8]) -> Result<Value, Failure> {
    serde_json::from_slice(json).map_err(|_| unexpected())
}

impl Stored {
    fn has_lists(&self) -> bool {
        self.workload == Workload::TxnListAppend
    }

    /// Parses one step of a transaction, such as `["append", 1, 2]`. A list is stored as its
    /// elements, each preceded by a comma.
    fn step(&self, step: &Value) -> Option<Step> {
        let [function, key, value] = &step.as_array()?[..] else {
            return None;
        };
        let action = match (function.as_str()?, self.has_lists()) {
            ("r", _) => Action::Get,
            ("append", true) => Action::Append(format!(",{value}").into()),
            ("w", false) => Action::Set {
                value: value.to_string().into(),
                condition: Condition::Always,
                expiry: Expiry::Never,
            },
            _ => return None,
        };
        Some((key.to_string().into(), action))
    }

    fn committed(&self, mut steps: Value, outcomes: &[Outcome]) -> Result<Reply, Failure> {
        for (at, outcome) in outcomes.iter().enumerate() {
            steps[at][2] = match outcome {
                Outcome::Nil => Value::Null,
                Outcome::Value(list) if self.has_lists() => {
                    parse(&[b"[", &list[1..], b"]"].concat())?
                }
                Outcome::Value(value) => parse(value)?,
                Outcome::Flag(_) | Outcome::Number(_) => continue,
                Outcome::Keys(..) | Outcome::NotANumber | Outcome::TooLong => {
                    return Err(unexpected());
                }
            };
        }
        Ok(Reply::with("txn_ok", "txn", steps))
    }
}

impl MachineWorkload for Stored {
    type Member = dyn Hosted;
    type RequestKind = Message;

    fn begin(&self, request: &Message, _: &Self::Member) -> Result<Started<Message>, Failure> {
        let key = || request.json("key");
        let command = match (request.kind(), self.workload == Workload::LinKv) {
            ("read", true) => Command::Get { key: key()? },
            ("write", true) => Command::Set {
                key: key()?,
                value: request.json("value")?,
            },
            ("cas", true) if self.protocol.has_keyspace() => {
                let condition = Condition::Equals(request.json("from")?.into());
                let swap = Action::Set {
                    value: request.json("to")?.into(),
                    condition,
                    expiry: Expiry::Never,
                };
                transaction(vec![(key()?.into(), Action::Length), (key()?.into(), swap)])
            }
            ("cas", true) => Command::CompareAndSwap {
                key: key()?,
                expected: Some(request.json("from")?),
                new: request.json("to")?,
            },
            ("txn", false) => {
                let steps = request
                    .field("txn")?
                    .as_array()
                    .and_then(|steps| steps.iter().map(|step| self.step(step)).collect());
                transaction(steps.ok_or_else(|| {
                    Failure::malformed("`txn` is not a list of this workload's steps")
                })?)
            }
            _ => return Err(request.unknown()),
        };
        Ok(Started::Command(command, request.clone()))
    }

    fn reply(
        &self,
        request: &Message,
        mut answer: Answer,
        _: &Self::Member,
    ) -> Result<Reply, Failure> {
        if let Answer::Batch(verdicts) = &answer {
            answer = match (request.kind(), verdicts.first().map(|it| it.as_deref())) {
                ("txn", Some(Ok(outcomes))) => {
                    return self.committed(request.field("txn")?.clone(), outcomes);
                }
                (_, Some(Ok([Outcome::Nil, _]))) => Answer::Value(None),
                (_, Some(Ok([_, Outcome::Flag(flag)]))) => Answer::Swapped(*flag),
                _ => Answer::Refused("the transaction is too large, or over the quota".into()),
            };
        }
        match (request.kind(), answer) {
            ("read", Answer::Value(Some(json))) => {
                Ok(Reply::with("read_ok", "value", parse(json.as_bytes())?))
            }
            ("write", Answer::Done) => Ok(Reply::of("write_ok")),
            ("cas", Answer::Swapped(true)) => Ok(Reply::of("cas_ok")),
            ("cas", Answer::Swapped(false)) => Err(Failure::new(
                Code::PreconditionFailed,
                "the key does not have that value",
            )),
            (_, Answer::Value(None)) => {
                Err(Failure::new(Code::KeyDoesNotExist, "the key has no value"))
            }
            (_, answer) => Err(failure(answer)),
        }
    }
}
