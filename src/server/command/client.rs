//! `quorate client`: sends one command to a cluster, and prints the reply.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::cli::{
    ClusterArguments, FAILURE, INVALID, fail, fail_with, print, print_error, seconds, send,
};
use crate::member::Value;
use crate::ports::redis::remote::display;
use crate::settings::Cluster;
use crate::settings::profile::Profile;

#[derive(Debug, Args)]
pub(super) struct ClientArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Time after which to give up, in seconds
    #[arg(global = true, long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    timeout: Duration,
    #[command(subcommand)]
    operation: Operation,
}

#[derive(Debug, Subcommand)]
enum Operation {
    /// Print the value of a key
    #[command(after_help = "Example:\n  quorate client get colour --config n0.toml")]
    Get {
        /// The key to read; the command fails if the key has no value
        key: String,
    },
    /// Write a key
    #[command(after_help = "Example:\n  quorate client put colour green --config n0.toml")]
    Put {
        /// The key to create or overwrite
        key: String,
        /// The text to store under the key
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Delete a key; the protocol register does not support this
    #[command(after_help = "Example:\n  quorate client delete colour --config n0.toml")]
    Delete {
        /// The key whose value is removed
        key: String,
    },
    /// Write a key if it has the expected value; the protocol register does not support this
    #[command(after_help = "Example:\n  quorate client cas colour green blue --config n0.toml")]
    Cas {
        /// The key whose value is compared and, if it matches, replaced
        key: String,
        /// The expected value
        #[arg(allow_negative_numbers = true)]
        old: String,
        /// The new value
        #[arg(allow_negative_numbers = true)]
        new: String,
    },
    /// Add to the number in a key, and print the sum; with raft, pbft and an agreed database
    #[command(after_help = "Example:\n  quorate client incr visits --config n0.toml")]
    Incr {
        /// The key that holds the number; a key without a value counts as 0
        key: String,
        /// The number to add
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
    /// Add, promote or remove a member while the cluster runs; with raft and database
    #[command(after_help = "Example:\n  quorate client members add 3 --config n0.toml")]
    Members {
        /// The kind of change
        change: Change,
        /// The node's id
        id: u64,
    },
    /// Transfer leadership to another member; with raft
    #[command(after_help = "Example:\n  quorate client transfer 1 --config n0.toml")]
    Transfer {
        /// The member's id
        id: u64,
    },
}

/// A change of the membership.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Change {
    /// Add a node without a vote, and send it all data
    Add,
    /// Give an added node a vote
    Promote,
    /// Remove a member
    Remove,
}

impl Change {
    fn word(self) -> &'static str {
        match self {
            Self::Add => "ADD",
            Self::Promote => "PROMOTE",
            Self::Remove => "REMOVE",
        }
    }
}

pub(super) fn run_client(arguments: ClientArguments, protocols: &[Profile]) -> ExitCode {
    let timeout = arguments.timeout;
    let cluster = match arguments.cluster.cluster(protocols) {
        Ok(cluster) => cluster,
        Err(error) => return fail_with(INVALID, &error),
    };
    let is_of_operator = matches!(
        arguments.operation,
        Operation::Members { .. } | Operation::Transfer { .. }
    );
    let cluster = if is_of_operator && cluster.operator_password.is_some() {
        cluster.for_operators()
    } else {
        cluster
    };
    call_members(&cluster, &arguments.operation, timeout)
}

/// Sends the operation to the cluster over TCP, and prints the reply.
fn call_members(cluster: &Cluster, operation: &Operation, timeout: Duration) -> ExitCode {
    let number = match operation {
        Operation::Members { id, .. } | Operation::Transfer { id } => id.to_string(),
        Operation::Incr { by, .. } => by.to_string(),
        Operation::Get { .. }
        | Operation::Put { .. }
        | Operation::Delete { .. }
        | Operation::Cas { .. } => String::new(),
    };
    let words: Vec<&str> = match operation {
        Operation::Get { key } => vec!["GET", key],
        Operation::Put { key, value } => vec!["SET", key, value],
        Operation::Delete { key } => vec!["DEL", key],
        Operation::Cas { key, old, new } => vec!["CAS", key, old, new],
        Operation::Incr { key, .. } => vec!["INCRBY", key, &number],
        Operation::Members { change, .. } => vec!["MEMBERS", change.word(), &number],
        Operation::Transfer { .. } => vec!["TRANSFER", &number],
    };
    match send(cluster, &words, timeout) {
        Ok(value) => print_reply(operation, &value),
        Err(status) => status,
    }
}

fn print_reply(operation: &Operation, value: &Value) -> ExitCode {
    match (operation, value) {
        (Operation::Get { key }, Value::Nil) => no_value(key),
        (Operation::Get { key }, Value::Array(parts)) => match parts.as_slice() {
            // A value, and its maximum age.
            [value, Value::Number(age_ms)] => {
                if *age_ms > 0 {
                    print_error(&format!("this value was current less than {age_ms} ms ago"));
                }
                if *value == Value::Nil {
                    no_value(key)
                } else {
                    print(&display(value))
                }
            }
            _ => print(&display(&Value::Array(parts.clone()))),
        },
        // A change of the members is answered by a text only if it comes with a warning.
        (Operation::Get { .. } | Operation::Incr { .. }, _)
        | (Operation::Members { .. }, Value::Bulk(_) | Value::Bytes(_)) => print(&display(value)),
        (Operation::Cas { key, .. }, Value::Number(0)) => {
            fail(FAILURE, &format!("the key {key:?} has another value"))
        }
        (
            Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::Cas { .. }
            | Operation::Members { .. }
            | Operation::Transfer { .. },
            _,
        ) => ExitCode::SUCCESS,
    }
}

fn no_value(key: &str) -> ExitCode {
    fail(FAILURE, &format!("the key {key:?} has no value"))
}
