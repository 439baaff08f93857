//! Tells the commands of the client port apart, and answers those about the connection itself,
//! which client libraries send of their own accord.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use subtle::ConstantTimeEq as _;

use super::Port;
use super::output::{Reply, Version};
use crate::call_parser::Words;
use crate::failure::Failure;
use crate::node::OperatorCommand;
use crate::pipeline::Command;
use crate::service::KeyCommand;

/// The release of Redis that clients are told, since they choose commands by it. It is the first
/// with `HELLO`.
const REDIS_VERSION: &str = "6.0.0";
/// The limit on the name of a connection, in bytes.
const NAME_BYTES_MAX: usize = 1024;

/// The state that earlier commands have set for the later ones of their connection.
pub(super) struct Context {
    id: i64,
    pub(super) is_authenticated: bool,
    pub(super) version: Version,
    name: Option<Vec<u8>>,
    /// The modes that the client has asked for. A pipeline goes on after the error, with commands
    /// that are meant for that mode. So those are refused, until the client leaves the mode.
    refused: BTreeSet<Mode>,
}

/// A mode of Redis's that changes what later commands mean. The port has none of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Transaction,
    OtherDatabase,
    NoReplies,
    Tracking,
}

impl Mode {
    fn refusal(self) -> Reply {
        invalid(match self {
            Self::Transaction => {
                "there are no transactions, so nothing runs from MULTI to EXEC or DISCARD: send a \
                 pipeline without MULTI"
            }
            Self::OtherDatabase => "there is only database 0, so nothing runs until SELECT 0",
            Self::NoReplies => "every command gets a reply, so nothing runs until CLIENT REPLY ON",
            Self::Tracking => "keys are not tracked, so nothing runs until CLIENT TRACKING OFF",
        })
    }
}

/// The response to a request that is no command of the protocol.
pub(super) enum Action {
    Ignore,
    Reply(Reply),
    ReplyAndClose(Reply),
    Execute(OperatorCommand),
}

impl Context {
    pub(super) fn new(id: i64, port: &Port) -> Self {
        Self {
            id,
            is_authenticated: port.password.is_none(),
            version: Version::Resp2,
            name: None,
            refused: BTreeSet::new(),
        }
    }

    /// The command of the protocol in these words, if they are a valid one and it may run.
    pub(super) fn command(&self, words: &[&[u8]]) -> Option<Command> {
        let (name, arguments) = words.split_first()?;
        if !self.is_authenticated || !self.refused.is_empty() {
            return None;
        }
        let text = |word: &[u8]| str::from_utf8(word).ok().map(String::from);
        Some(Command::Key(match (&*upper(name), arguments) {
            ("GET", [key]) => KeyCommand::Get(text(key)?),
            ("SET", [key, value]) => KeyCommand::Set(text(key)?, text(value)?),
            ("DEL", [key]) => KeyCommand::Del(text(key)?),
            ("INCR", [key]) | ("INCRBY", [key, b"1"]) => KeyCommand::Incr(text(key)?),
            ("CALL", words) => {
                let words = words.iter().map(|word| text(word));
                return words.collect::<Option<_>>().map(Command::Call);
            }
            _ => return None,
        }))
    }

    /// Handles a request for which [`Context::command`] returns `None`.
    pub(super) fn handle(&mut self, port: &Port, words: &[&[u8]]) -> Action {
        let Some((name, arguments)) = words.split_first() else {
            return Action::Ignore;
        };
        let name = upper(name);
        Action::Reply(match (&*name, arguments) {
            ("QUIT", _) => return Action::ReplyAndClose(Reply::OK),
            ("RESET", []) => {
                *self = Self::new(self.id, port);
                Reply::Status("RESET")
            }
            ("DISCARD", []) if self.refused.remove(&Mode::Transaction) => Reply::OK,
            ("EXEC", _) if self.refused.remove(&Mode::Transaction) => {
                Reply::Error("EXECABORT there are no transactions, and nothing has run")
            }
            _ if self.refused.contains(&Mode::Transaction) => Mode::Transaction.refusal(),
            ("AUTH", [password]) => return self.authenticate(port, b"default", password),
            ("AUTH", [user, password]) => return self.authenticate(port, user, password),
            ("HELLO", _) => return self.hello(port, arguments),
            _ => match self.change_mode(&name, arguments) {
                _ if !self.is_authenticated => no_authentication(),
                Some(reply) => reply,
                None => return self.serve(port, &name, arguments),
            },
        })
    }

    /// Answers a command that enters or leaves a [`Mode`].
    fn change_mode(&mut self, name: &str, arguments: &[&[u8]]) -> Option<Reply> {
        let words: Vec<String> = arguments.iter().take(2).map(|word| upper(word)).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let (mode, enters) = match (name, &words[..]) {
            ("MULTI", _) => (Mode::Transaction, true),
            ("SELECT", index) => (Mode::OtherDatabase, index != ["0"]),
            ("CLIENT", ["REPLY", value]) => (Mode::NoReplies, *value != "ON"),
            ("CLIENT", ["TRACKING", value]) => (Mode::Tracking, *value != "OFF"),
            _ => return None,
        };
        if enters {
            self.refused.insert(mode);
            // Clients expect a transaction to fail at its commands. redis-rs panics if MULTI does.
            return Some(if mode == Mode::Transaction {
                Reply::OK
            } else {
                mode.refusal()
            });
        }
        self.refused.remove(&mode);
        Some(Reply::OK)
    }

    /// Handles the other requests of a client that has authenticated.
    fn serve(&mut self, port: &Port, name: &str, arguments: &[&[u8]]) -> Action {
        Action::Reply(match (name, arguments) {
            ("PING", []) => Reply::Status("PONG"),
            ("PING" | "ECHO", [text]) => Reply::Text(text.to_vec()),
            ("INFO", _) => Reply::Text(info(port).into()),
            ("CLIENT", [command, arguments @ ..]) => match (&*upper(command), arguments) {
                ("ID", []) => Reply::Integer(self.id),
                ("GETNAME", []) => self.name.clone().map_or(Reply::Null, Reply::Text),
                ("SETNAME", [name]) => self.set_name(name).err().unwrap_or(Reply::OK),
                // No command would show the name and the version of the client's library.
                ("SETINFO", [_, _]) => Reply::OK,
                (command, _) => invalid(&format!("unknown subcommand '{command}' of CLIENT")),
            },
            _ => match self.refused.first() {
                Some(mode) => mode.refusal(),
                None => match operator_command(name, arguments) {
                    Ok(command) => return Action::Execute(command),
                    Err(failure) => Reply::Failure(failure),
                },
            },
        })
    }

    fn authenticate(&mut self, port: &Port, user: &[u8], given: &[u8]) -> Action {
        match &port.password {
            None if user == b"default" => Action::Reply(invalid("this node has no password")),
            Some(password) if user == b"default" && password.as_bytes().ct_eq(given).into() => {
                self.is_authenticated = true;
                Action::Reply(Reply::OK)
            }
            // Each guess takes a new connection, and no later command runs as another user.
            _ => Action::ReplyAndClose(Reply::Error("WRONGPASS invalid password")),
        }
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    fn hello(&mut self, port: &Port, arguments: &[&[u8]]) -> Action {
        let (version, mut options) = match arguments {
            [] => (self.version, arguments),
            [b"2", options @ ..] => (Version::Resp2, options),
            [b"3", options @ ..] => (Version::Resp3, options),
            _ => return Action::Reply(Reply::Error("NOPROTO unsupported protocol version")),
        };
        let mut name = None;
        while let Some((option, values)) = options.split_first() {
            options = match (&*upper(option), values) {
                ("AUTH", [user, password, rest @ ..]) => {
                    // As in Redis, any password will do here if the node has none.
                    if let action @ Action::ReplyAndClose(_) =
                        self.authenticate(port, user, password)
                    {
                        return action;
                    }
                    rest
                }
                ("SETNAME", [given, rest @ ..]) => {
                    name = Some(given);
                    rest
                }
                _ => return Action::Reply(invalid("HELLO takes a version, AUTH and SETNAME")),
            };
        }
        if !self.is_authenticated {
            return Action::Reply(no_authentication());
        }
        if let Some(Err(refusal)) = name.map(|name| self.set_name(name)) {
            return Action::Reply(refusal);
        }
        self.version = version;
        let text = |text: &str| Reply::Text(text.into());
        Action::Reply(Reply::Map(vec![
            ("server", text("quorate")),
            ("version", text(REDIS_VERSION)),
            ("proto", Reply::Integer(version as i64)),
            ("id", Reply::Integer(self.id)),
            ("mode", text("standalone")),
            ("role", text("master")),
            ("modules", Reply::EmptyList),
        ]))
    }

    fn set_name(&mut self, name: &[u8]) -> Result<(), Reply> {
        if name.len() > NAME_BYTES_MAX {
            return Err(invalid(&format!(
                "a name has at most {NAME_BYTES_MAX} bytes"
            )));
        }
        self.name = (!name.is_empty()).then(|| name.to_vec());
        Ok(())
    }
}

/// The reply to `INFO`. Every node takes writes, and opens its port only after its recovery, so to
/// a client each is a master that has loaded its data.
fn info(port: &Port) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let clients = port.counters.connections.load(Ordering::Relaxed);
    format!(
        "# Server\r\nquorate_version:{version}\r\nredis_version:{REDIS_VERSION}\r\n\
         redis_mode:standalone\r\n\r\n# Clients\r\nconnected_clients:{clients}\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n"
    )
}

/// Parses an operator's command. The error says what is wrong with any other request.
fn operator_command(name: &str, arguments: &[&[u8]]) -> Result<OperatorCommand, Failure> {
    let arguments = arguments.iter().map(|word| str::from_utf8(word));
    let arguments: Vec<&str> = arguments
        .collect::<Result<_, _>>()
        .map_err(|_| Failure::invalid("keys, values and the words of a call must be UTF-8"))?;
    match (name, &arguments[..]) {
        ("NODE", []) => Ok(OperatorCommand::Node),
        ("STATUS", []) => Ok(OperatorCommand::Status),
        ("CHECK", []) => Ok(OperatorCommand::Check),
        ("MEMBER", words) => Words::new(words).parse().map(OperatorCommand::Member),
        ("SET", _) => Err(Failure::invalid("SET takes a key, a value and no option")),
        ("INCRBY", _) => Err(Failure::invalid("INCRBY adds only 1: use CALL Increment")),
        ("EXEC" | "DISCARD" | "WATCH", _) => Err(Failure::invalid("there are no transactions")),
        ("GET" | "DEL" | "INCR", _) => {
            Err(Failure::Invalid(format!("{name} takes exactly one key")))
        }
        _ => Err(Failure::Invalid(format!(
            "unknown command '{name}', or wrong arguments for it"
        ))),
    }
}

/// A name in upper case, cut to a length that an error can quote.
fn upper(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(64)]).to_ascii_uppercase()
}

fn invalid(reason: &str) -> Reply {
    Reply::Failure(Failure::invalid(reason))
}

fn no_authentication() -> Reply {
    Reply::Error("NOAUTH Authentication required.")
}
