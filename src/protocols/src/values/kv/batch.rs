//! Batches, which give a client's pipeline one request id and one place in the log. Its operations
//! then take effect in their order and at most once, whichever leaders see them.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Operation, Reply};
use quorate_machine::Map;

/// The limit on the [size](Reply::bytes) of a batch's reply, which a session keeps and a message
/// carries. The log is executed by this number, so it can never change.
pub const BATCH_REPLY_BYTES_MAX: usize = 4096;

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

    /// Joins this operation and the first of the `later` ones into a batch of at most
    /// [`bytes_max`](Operation::bytes), and returns it with their number. If no later one fits,
    /// this operation stays as it is.
    pub fn batch_with(self, later: Vec<Self>, bytes_max: usize) -> (Self, usize) {
        let mut bytes = OPERATION_BYTES + self.bytes();
        let fitting = later.into_iter().take_while(|operation| {
            bytes += OPERATION_BYTES + operation.bytes();
            bytes <= bytes_max
        });
        let mut fitting = fitting.peekable();
        if fitting.peek().is_none() {
            return (self, 1);
        }
        let operations: Vec<_> = [self].into_iter().chain(fitting).collect();
        let count = operations.len();
        (Self::Batch(operations.into()), count)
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
            Operation::Batch(_) => break,
        };
        bytes += REPLY_BYTES + value_bytes;
        if bytes > BATCH_REPLY_BYTES_MAX {
            break;
        }
        replies.push(operation.execute(values));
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
    fn a_batch_takes_the_operations_that_fit() {
        let two = Operation::Batch([put("a"), get()].into());
        let join = |bytes_max| put("a").batch_with([get(), get()].into(), bytes_max);
        assert_eq!(join(two.bytes()), (two.clone(), 2));
        assert_eq!(join(two.bytes() - 1), (put("a"), 1));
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
