//! The timeouts of a machine as settings: the table `[timeouts]`, `serve --timeout` and
//! `quorate timeouts`. One of them, `command_ms`, belongs to the server and exists for every
//! protocol: the time within which a member answers a command.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocols::timeouts::Timeout;

/// The default of `command_ms`. It is below five seconds, after which redis-py sends an unanswered
/// command again.
const COMMAND_MS: u32 = 3_000;
const COMMAND_NAME: &str = "command_ms";

/// The timeouts for which a client's call may have to wait. The server gives a call up after
/// `command_ms`, so a longer value would have no effect.
const AWAITED_BY_CALLS: [&str; 4] = ["give_up_ms", "call_ms", "poll_ms", "transfer_ms"];

/// The reason why the configured timeouts cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeoutError {
    /// The protocol has no timeout of this name.
    #[error("there is no timeout `{name}`: choose among {}", valid.join(", "))]
    Unknown {
        /// The configured name.
        name: String,
        /// The names of the protocol's timeouts.
        valid: Vec<&'static str>,
    },
    /// The timeout of this name is 0, so its timer would fire without a pause.
    #[error("the timeout `{0}` is 0: give at least 1 ms")]
    Zero(String),
    /// The server would give a call up before this timeout ends.
    #[error(
        "the timeout `{name}` is {ms}, but the server gives up every command after {limit} ms: \
         give less than {limit}, or raise `command_ms`"
    )]
    OutlastsCalls {
        /// The name of the timeout.
        name: String,
        /// The configured value in milliseconds.
        ms: u32,
        /// The value of `command_ms`.
        limit: u32,
    },
    /// The timeouts do not fit each other or the other settings. The text says what to change.
    #[error("the timeouts conflict: {0}")]
    Conflict(&'static str),
}

/// The value of `command_ms` among the configured timeouts.
pub(crate) fn command_ms(configured: &BTreeMap<String, u32>) -> u32 {
    configured.get(COMMAND_NAME).copied().unwrap_or(COMMAND_MS)
}

/// The longest time from a command's arrival at a member to its answer.
pub(crate) fn command_timeout(configured: &BTreeMap<String, u32>) -> Duration {
    Duration::from_millis(command_ms(configured).into())
}

/// The setting `command_ms`, with this value.
pub(crate) fn of_commands(ms: &mut u32) -> Timeout<'_> {
    Timeout {
        name: COMMAND_NAME,
        about: "The time within which a member answers a client's command, if need be with an \
                error. Keep it below the timeout of any library that resends commands.",
        ms,
    }
}

/// Gives the configured values to the timeouts of a machine.
pub(crate) fn apply(
    configured: &BTreeMap<String, u32>,
    timeouts: &mut [Timeout<'_>],
) -> Result<(), TimeoutError> {
    let limit = command_ms(configured);
    if limit == 0 {
        return Err(TimeoutError::Zero(COMMAND_NAME.into()));
    }
    for (name, &ms) in configured.iter().filter(|(name, _)| *name != COMMAND_NAME) {
        let name = name.clone();
        let Some(timeout) = timeouts.iter_mut().find(|it| it.name == name) else {
            let names = timeouts.iter().map(|it| it.name);
            let valid = [COMMAND_NAME].into_iter().chain(names).collect();
            return Err(TimeoutError::Unknown { name, valid });
        };
        if ms == 0 {
            return Err(TimeoutError::Zero(name));
        }
        if AWAITED_BY_CALLS.contains(&timeout.name) && limit <= ms {
            return Err(TimeoutError::OutlastsCalls { name, ms, limit });
        }
        *timeout.ms = ms;
    }
    Ok(())
}
