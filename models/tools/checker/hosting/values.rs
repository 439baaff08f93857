//! A library's messages, calls and timers, as values that the checker can compare and encode.

pub(crate) mod canonical_debug;
pub(crate) mod opaque_value;
