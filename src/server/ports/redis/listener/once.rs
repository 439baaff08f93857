//! `REQUESTID` and `ONCE`, by which a client repeats a command safely: see
//! [`RequestIds`](crate::served::RequestIds).
//!
//! A member cannot tell a first attempt from a repetition. So under `ONCE`, an error that speaks
//! only of this attempt, such as `BUSY`, is reported as `UNKNOWN`. Every other reply is then the
//! one that all attempts get, and a client needs one rule: repeat until the reply is not `UNKNOWN`.

use quorate_protocols::values::bytes::Bytes;

use super::commands::{self, NAMES, Plan, error, wrong_arity};
use super::pipeline::SCRIPT_NOT_HERE;
use super::single_keys::{TEXT_NAMES, texts};
use super::{Connection, not_this_attempt};
use crate::member::Value;
use crate::member::requests::{Reply, RequestKind};
use crate::served::{Command, IssuedId, imported};
use crate::settings::profile::Data;
use crate::{ParseError, locked};

/// The codes of the errors by which a member declines one attempt, and another may not.
const PASSING: [&str; 3] = ["BUSY", "NOTLEADER", "UNANSWERED"];

impl Connection {
    /// Executes `REQUESTID`.
    pub(super) async fn issue_request_id(&mut self, words: &[Bytes]) -> Value {
        let is_one_log = locked(&self.shared.settings.cluster).protocol.data != Data::Text;
        let key = match (words, is_one_log) {
            // One log orders the commands on all keys.
            ([] | [_], true) => None,
            ([key], false) => Some(String::from_utf8_lossy(key).into_owned()),
            _ => return error("ERR name the key of the command, as in REQUESTID visits"),
        };
        let client = match (self.shared.random)() {
            Ok(client) => client,
            Err(why) => return error(&format!("ERR no random numbers: {why}")),
        };
        let key_checksum = key.as_deref().map_or(0, checksum);
        let draft = IssuedId::draft(client, self.cluster_checksum(), key_checksum);
        let request = RequestKind::RequestId(draft, key.unwrap_or_default());
        self.request(request).await
    }

    /// Returns the plan of `ONCE`, whose words are a request id and a command.
    pub(super) async fn once(&mut self, words: &[Bytes]) -> Plan {
        let [id, name, arguments @ ..] = words else {
            let why = format!("ERR {}", wrong_arity("ONCE"));
            return self.pipeline.refuse(&why).into();
        };
        let name = commands::upper(name);
        let id = id.text().ok_or(ParseError::RequestId).and_then(str::parse);
        let is_exec = name == "EXEC" && self.pipeline.is_in_transaction();
        let id: IssuedId = match id {
            Ok(id) => id,
            Err(why) if is_exec => return self.pipeline.abort(&why.to_string()).into(),
            Err(why) => return self.pipeline.refuse(&format!("ERR {why}")).into(),
        };
        let has_keyspace = self.shared.has_keyspace.get();
        let names = if has_keyspace { NAMES } else { TEXT_NAMES };
        let is_on_keys = names.split(' ').any(|it| it == name);
        let plan = if is_exec && arguments.is_empty() {
            Some(self.pipeline.exec_once())
        } else if name == "EVALSHA"
            && is_on_keys
            && !self.pipeline.is_in_transaction()
            && let [script_id, ..] = arguments
            && self.shared.scripts.find(script_id).is_none()
        {
            // NOSCRIPT would be final, but an earlier attempt may have run at a member that knew
            // the script.
            return not_this_attempt(SCRIPT_NOT_HERE).into();
        } else if name == "EXEC" || (is_on_keys && !self.pipeline.is_in_transaction()) {
            self.plan(&name, arguments).await
        } else {
            let why = format!("ERR ONCE takes the EXEC of a whole transaction, or one of {names}");
            return self.pipeline.refuse(&why).into();
        };
        if let Some(plan) = plan {
            let request_id = Some(id);
            return Plan { request_id, ..plan };
        }
        self.settle().await;
        Plan::from(match texts(arguments) {
            Some(arguments) => self.on_key(Some(id), &name, &arguments).await,
            None => self.no_text(&name),
        })
    }

    /// Executes a command, under its request id if it has one.
    pub(super) async fn execute(&mut self, id: Option<IssuedId>, mut command: Command) -> Reply {
        let Some(id) = id else {
            return self.ask(RequestKind::Command(command)).await;
        };
        let reply = if id.cluster != self.cluster_checksum() {
            self.imported_reply(id, &command).await
        } else if command.key_mut().is_some_and(|key| checksum(key) != id.key) {
            let why = "REFUSED that request id is for another key: give the command's key to \
                REQUESTID";
            return Reply::Value(error(why));
        } else {
            self.ask(RequestKind::Once(id, command)).await
        };
        if let Value::Error(why) = self.value(reply.clone())
            && PASSING.iter().any(|code| why.starts_with(code))
        {
            return Reply::Value(not_this_attempt(&why));
        }
        reply
    }

    /// Looks for the reply to a command whose request id an earlier cluster has issued.
    async fn imported_reply(&mut self, id: IssuedId, command: &Command) -> Reply {
        let entry = self
            .request(RequestKind::Command(imported::look_up(id)))
            .await;
        if let Value::Error(_) = entry {
            return Reply::Value(entry);
        }
        let entry = entry.bytes().unwrap_or_default();
        Reply::Answer(imported::answer(command, &entry))
    }
}

fn checksum(key: &str) -> u32 {
    crc32fast::hash(key.as_bytes())
}
