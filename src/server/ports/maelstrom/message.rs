//! Maelstrom's messages: parsing, requests and replies.

use serde_json::{Map, Value, json};

/// A received message.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    /// The sender.
    pub(super) src: String,
    /// The receiver.
    pub(super) dest: String,
    body: Map<String, Value>,
}

/// The client and the message that an answer is for.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Requester {
    /// The client's name.
    pub(super) client: String,
    /// The node that received the request.
    pub(super) node: String,
    message: Value,
}

/// The reply to a successful request: its type, and its field if it has one.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Reply {
    kind: &'static str,
    field: Option<(&'static str, Value)>,
}

/// An error reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    code: Code,
    text: String,
}

/// Maelstrom's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    /// No answer in time. The outcome is unknown.
    Timeout,
    /// The request is not supported.
    NotSupported,
    /// The request was not executed. It may succeed later, or at another node.
    TemporarilyUnavailable,
    /// The request is not valid.
    MalformedRequest,
    /// The outcome is unknown.
    Crash,
    /// The key has no value.
    KeyDoesNotExist,
    /// The expected value or state does not match.
    PreconditionFailed,
}

impl Code {
    fn number(self) -> u64 {
        match self {
            Self::Timeout => 0,
            Self::NotSupported => 10,
            Self::TemporarilyUnavailable => 11,
            Self::MalformedRequest => 12,
            Self::Crash => 13,
            Self::KeyDoesNotExist => 20,
            Self::PreconditionFailed => 22,
        }
    }
}

impl Failure {
    /// An error with this code and text.
    pub(super) fn new(code: Code, text: &str) -> Self {
        let text = text.to_owned();
        Self { code, text }
    }

    /// An error that says that the request is malformed.
    pub(super) fn malformed(text: &str) -> Self {
        Self::new(Code::MalformedRequest, text)
    }
}

impl Reply {
    /// A reply of this type, without a field.
    pub(super) fn of(kind: &'static str) -> Self {
        Self { kind, field: None }
    }

    /// A reply of this type, with one field.
    pub(super) fn with(kind: &'static str, field: &'static str, value: Value) -> Self {
        Self {
            kind,
            field: Some((field, value)),
        }
    }
}

impl Message {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// The reason why the line is not a valid message.
    pub(super) fn read(line: &[u8]) -> Result<Self, String> {
        // The parser refuses more than 128 levels of nesting, so that it cannot overflow the stack.
        let value: Value = serde_json::from_slice(line).map_err(|error| error.to_string())?;
        let Value::Object(mut fields) = value else {
            return Err("not a JSON object".into());
        };
        let mut text = |field| match fields.remove(field) {
            Some(Value::String(text)) => Ok(text),
            Some(_) | None => Err(format!("`{field}` is missing or not a string")),
        };
        let src = text("src")?;
        let dest = text("dest")?;
        match fields.remove("body") {
            Some(Value::Object(body)) if body.get("type").is_some_and(Value::is_string) => {
                Ok(Self { src, dest, body })
            }
            Some(_) | None => Err("`body` is missing or has no `type`".into()),
        }
    }

    /// The message's type.
    pub(super) fn kind(&self) -> &str {
        let kind = self.body.get("type").and_then(Value::as_str);
        kind.unwrap_or_default()
    }

    /// The requester to answer.
    ///
    /// # Errors
    ///
    /// The reason why the message cannot be answered. Such a message must not be executed either. A
    /// message that is itself a reply gets no answer, because replies to replies could continue
    /// forever.
    pub(super) fn requester(&self) -> Result<Requester, &'static str> {
        if self.body.contains_key("in_reply_to") {
            return Err("a reply to no request");
        }
        let message = self.body.get("msg_id").cloned();
        let message = message.filter(|id| id.is_u64() || id.is_i64());
        Ok(Requester {
            client: self.src.clone(),
            node: self.dest.clone(),
            message: message.ok_or("`msg_id` is missing or not an integer")?,
        })
    }

    /// A field of the body.
    ///
    /// # Errors
    ///
    /// If it is missing.
    pub(super) fn field(&self, name: &str) -> Result<&Value, Failure> {
        let field = self.body.get(name);
        field.ok_or_else(|| Failure::malformed(&format!("`{name}` is missing")))
    }

    /// A string field of the body.
    ///
    /// # Errors
    ///
    /// If it is missing or not a string.
    pub(super) fn text(&self, name: &str) -> Result<&str, Failure> {
        let text = self.field(name)?.as_str();
        text.ok_or_else(|| Failure::malformed(&format!("`{name}` is not a string")))
    }

    /// A 64-bit integer field of the body.
    ///
    /// # Errors
    ///
    /// If it is missing or not such a number.
    pub(super) fn number(&self, name: &str) -> Result<i64, Failure> {
        let number = self.field(name)?.as_i64();
        number.ok_or_else(|| Failure::malformed(&format!("`{name}` is not a 64-bit integer")))
    }

    /// Returns a field of the body as JSON text. Objects that differ only in the order of their
    /// fields give the same text.
    ///
    /// # Errors
    ///
    /// If it is missing.
    pub(super) fn json(&self, name: &str) -> Result<String, Failure> {
        self.field(name).map(Value::to_string)
    }

    /// The error for a request that the workload does not have.
    pub(super) fn unknown(&self) -> Failure {
        let kind: String = self.kind().chars().take(40).collect();
        Failure::new(
            Code::NotSupported,
            &format!("this workload has no request `{kind}`"),
        )
    }
}

/// Formats a message as a line.
pub(super) fn line(src: &str, dest: &str, body: &Value) -> String {
    json!({ "src": src, "dest": dest, "body": body }).to_string()
}

/// Formats a reply as a line.
pub(super) fn reply_line(src: &str, requester: &Requester, reply: Reply) -> String {
    let mut body = Map::new();
    body.insert("type".into(), reply.kind.into());
    if let Some((field, value)) = reply.field {
        body.insert(field.into(), value);
    }
    body.insert("in_reply_to".into(), requester.message.clone());
    line(src, &requester.client, &Value::Object(body))
}

/// Formats an error reply as a line.
pub(super) fn error_line(src: &str, requester: &Requester, failure: &Failure) -> String {
    let body = json!({
        "type": "error",
        "in_reply_to": requester.message,
        "code": failure.code.number(),
        "text": failure.text,
    });
    line(src, &requester.client, &body)
}
