//! The translation between clients' commands and a machine's calls and events.

use quorate_machine::{CallId, Machine, State};
use quorate_protocols::storage::database::Stamp;

use super::commands::{Answer, Command};
use crate::ParseError;

/// A machine that takes the commands of clients. Every served machine does.
pub trait Calls: Machine {
    /// True if call ids must differ from those of other members and of earlier boots.
    const UNIQUE_CALL_IDS: bool = false;
    /// True if [`Calls::answer`] also gets the events that report an unknown outcome.
    const TRANSLATES_UNKNOWN: bool = false;
    /// The reason, with advice, that a client is given for an operation that the protocol lacks.
    const WHY_LACKING: &'static str = "use raft";
    /// The state that a member keeps for a connection, from one command to the next.
    type Session;

    /// A new session, for a client with this unique number.
    fn session(unique: u64) -> Self::Session;

    /// The protocol's name in messages, `INFO` and the metrics.
    fn name(&self) -> &'static str;

    /// Sets the consistency of the client's later commands that do not name one.
    ///
    /// # Errors
    ///
    /// If there is no such level, or the protocol has only one. Nothing was changed.
    fn set_consistency(&self, _: &mut Self::Session, _consistency: &str) -> Result<(), ParseError> {
        Err(ParseError::FixedConsistency {
            protocol: self.name(),
        })
    }

    /// Translates a command into a call with this `call_id`, for a node in this state.
    ///
    /// # Errors
    ///
    /// The answer, if no call is needed to give it: mostly because the protocol does not support
    /// the command.
    fn call(
        &self,
        call_id: CallId,
        session: &mut Self::Session,
        state: &State<Self>,
        command: Command,
    ) -> Result<Self::Call, Answer>;

    /// Translates an event that [answers](Machine::answered) a call into the client's answer, and
    /// updates the client's session.
    fn answer(
        &self,
        event: Self::Event,
        session: &mut Self::Session,
        state: &State<Self>,
    ) -> Answer;

    /// Converts an answer to the form in which the client of `command` expects it.
    fn fit(answer: Answer, command: &Command) -> Answer {
        answer.to(command)
    }
}

/// The capability to keep the guarantees of a session (Terry et al., PDIS 1994) for a client that
/// changes its connection or its member. A token holds the versions that the client has seen, and
/// nothing else: any number of connections may continue from the same one.
pub trait Sessions<M: Calls> {
    /// Encodes the versions that a session has seen.
    fn token(&self, session: &M::Session) -> Vec<u8>;

    /// Replaces the versions that a session has seen by those of a token. Returns false, and
    /// changes nothing, if the bytes are no token.
    fn resume(&self, session: &mut M::Session, token: &[u8]) -> bool;
}

/// The capability of a protocol whose events show more than its answers do. The simulator checks
/// recordings with it. The server itself does not use it.
pub trait Audit<M: Machine> {
    /// If the event reports that the node executed a command, returns that command's position and
    /// description. This is for protocols whose members all execute commands in the same order.
    /// Positions only grow until the node restarts.
    fn executed(&self, _: &M::Event) -> Option<(u64, String)> {
        None
    }

    /// True if the writes of each key are totally ordered, and quorum reads never return an older
    /// write than before.
    fn orders_writes(&self) -> bool {
        false
    }

    /// For a protocol that [orders its writes](Self::orders_writes), the position of the value that
    /// an event wrote or read in the order of the key's writes. Returns `None` if there is no
    /// value.
    fn version(&self, _: &M::Event) -> Option<Stamp> {
        None
    }
}

/// The answer to a command that the protocol with this name does not support.
pub(super) fn unsupported(protocol: &str, command: &Command, why: &str) -> Answer {
    lacks(protocol, command.name(), why)
}

/// Like [`unsupported`], for a command of which only the [name](Command::name) is left.
pub(super) fn lacks(protocol: &str, what: &str, why: &str) -> Answer {
    let why = match what {
        "log" => "that needs the protocol `log`",
        "CALL" => "that is for protocols without Redis commands",
        _ => why,
    };
    Answer::Refused(std::format!("{protocol} has no {what}: {why}"))
}
