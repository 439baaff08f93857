//! The values that a protocol adds to a node's status.

use alloc::string::{String, ToString as _};

use crate::{NodeId, NodeSet};

/// The value of a field of [`Protocol::status`](super::Protocol::status). Make one with `.into()`
/// from an integer, a `bool`, a text, a node, a set of nodes, or an `Option` of those.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatusValue {
    /// There is no value at present.
    None,
    /// Yes or no.
    Bool(bool),
    /// A number that may be negative.
    Signed(i64),
    /// A number.
    Unsigned(u64),
    /// A text.
    Text(String),
}

macro_rules! conversions {
    ($($($type:ty)|+ => $convert:expr,)*) => {$($(
        impl From<$type> for StatusValue {
            fn from(value: $type) -> Self {
                let convert: fn($type) -> Self = $convert;
                convert(value)
            }
        }
    )+)*};
}

conversions! {
    bool => Self::Bool,
    i8 | i16 | i32 => |number| Self::Signed(number.into()),
    i64 => Self::Signed,
    u8 | u16 | u32 => |number| Self::Unsigned(number.into()),
    u64 => Self::Unsigned,
    usize => |number| Self::Unsigned(number as u64),
    String => Self::Text,
    &str | NodeId => |value| Self::Text(value.to_string()),
    NodeSet => |nodes| Self::Text(alloc::format!("{nodes:?}")),
}

impl<T: Into<Self>> From<Option<T>> for StatusValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::None, Into::into)
    }
}
