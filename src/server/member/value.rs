//! The form of a member's replies. The Redis port encodes them as they are, and the other ports
//! translate them.

use quorate_protocols::values::bytes::Bytes;

/// A reply, in the data model of RESP, the protocol of Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A short string that reports success.
    Simple(String),
    /// An error: a code in capitals, and an explanation.
    Error(String),
    /// A signed integer, which RESP marks with `:`.
    Number(i64),
    /// A bulk string (`$`) that is valid UTF-8. It is sent with its length, so it may contain line
    /// breaks.
    Bulk(String),
    /// A string of any bytes. A parsed reply uses this variant only if the string is not UTF-8.
    Bytes(Bytes),
    /// The nil of an aborted transaction. It is parsed as [`Value::Nil`].
    NilArray,
    /// The absence of a value: `$-1` in RESP 2, and `_` in RESP 3.
    Nil,
    /// A sequence of replies (`*`), which may be of different types and may be nested.
    Array(Vec<Value>),
    /// Keys and values; in RESP 2 a flat array.
    Map(Vec<(Value, Value)>),
}
