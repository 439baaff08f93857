//! Batches, which give a client's pipeline one request id and one place in the log. Its operations
//! then take effect in their order and at most once, whichever leaders see them.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Operation, Reply};
use quorate_machine::Map;

/// The limit on the [size](Reply::bytes) of a batch's reply, which a session keeps and a message
/// carries. The log is executed by this number, so it can never change.
pub const BATCH_REPLY_BYTES_MAX: usize = 4096;
/// The size of the replies beyond which a group executes no further operation. It too can never
/// change.
pub const GROUP_REPLY_BYTES: usize = 32 << 10;

/// An upper bound on the encoded size of an operation, without its key and values.
const OPERATION_BYTES: usize = 50;
/// The same for a reply, without its value.
pub(super) const REPLY_BYTES: usize = 12;
/// The length of the longest `i64` in decimal.
const SUM_BYTES: usize = 20;

impl Operation {
    /// The [size](Operation::bytes) of a batch of these operations.
    pub fn batch_bytes(operations: &[Self]) -> usize {
        let bytes = |operation: &Self| OPERATION_BYTES + operation.bytes();
        operations.iter().map(bytes).sum()
    }
}

/// Executes the longest prefix of `operations` whose replies are sure to fit.
pub(super) fn execute(operations: &[Operation], values: &mut Map<String, String>) -> Reply {
    let mut replies = Vec::new();
    let mut bytes = 0;
    for operation in operations {
        let value_bytes = match operation {
            Operation::Get { key } | Operation::Exchange { key, .. } => {
                values.get(key).map_or(0, String::len)
            }
            Operation::Increment { .. } => SUM_BYTES,
            Operation::Put { .. } | Operation::Delete { .. } | Operation::CompareAndSwap { .. } => {
                0
            }
            Operation::Batch(_) | Operation::Group(_) => break,
        };
        bytes += REPLY_BYTES + value_bytes;
        if bytes > BATCH_REPLY_BYTES_MAX {
            break;
        }
        replies.push(operation.execute(values));
    }
    Reply::Batch(replies.into())
}

/// Executes `operations` until their replies exceed [`GROUP_REPLY_BYTES`].
pub(super) fn execute_group(operations: &[Operation], values: &mut Map<String, String>) -> Reply {
    let mut replies = Vec::with_capacity(operations.len());
    let mut bytes = 0;
    for operation in operations {
        let is_nested = matches!(operation, Operation::Batch(_) | Operation::Group(_));
        if is_nested || bytes > GROUP_REPLY_BYTES {
            break;
        }
        let reply = operation.execute(values);
        bytes += REPLY_BYTES + reply.bytes();
        replies.push(reply);
    }
    Reply::Batch(replies.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &str) -> Operation {
        let (key, value) = ("x".into(), value.into());
        Operation::Put { key, value }
    }

    fn get() -> Operation {
        Operation::Get { key: "x".into() }
    }

    #[test]
    fn a_batch_ends_before_the_first_reply_that_does_not_fit() {
        let longest = "v".repeat(BATCH_REPLY_BYTES_MAX - 2 * REPLY_BYTES);
        let mut values = Map::new();
        let reply = execute(&[put(&longest), get(), put("later")], &mut values);
        let replies = [Reply::Done, Reply::Value(Some(longest.clone()))];
        assert_eq!(reply, Reply::Batch(replies.into()));
        assert_eq!(reply.bytes(), BATCH_REPLY_BYTES_MAX);
        assert_eq!(values.get("x"), Some(&longest));

        let reply = execute(&[put(&(longest + "v")), get(), put("later")], &mut values);
        assert_eq!(reply, Reply::Batch([Reply::Done].into()));
    }

    #[test]
    fn a_group_ends_after_the_first_reply_that_does_not_fit() {
        let longest = "v".repeat(GROUP_REPLY_BYTES - 2 * REPLY_BYTES);
        for (value, executed) in [(longest.clone(), 3), (longest + "v", 2)] {
            let mut values = Map::new();
            let reply = execute_group(&[put(&value), get(), put("later")], &mut values);
            let replies = [Reply::Done, Reply::Value(Some(value)), Reply::Done];
            assert_eq!(reply, Reply::Batch(replies[..executed].into()));
            assert_eq!(values.get("x").unwrap() == "later", executed == 3);
        }
    }

    #[test]
    fn a_batch_ends_before_another_batch() {
        let mut values = Map::new();
        let inner = Operation::Batch([put("b")].into());
        let reply = execute(&[put("a"), inner, put("c")], &mut values);
        assert_eq!(reply, Reply::Batch([Reply::Done].into()));
        assert_eq!(values.get("x").unwrap(), "a");
    }
}
