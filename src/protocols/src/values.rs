//! Values that protocols are made of: clocks, hash trees, hash rings, a key-value state machine.

pub mod bytes;
pub mod clock;
pub mod group;
pub mod kv;
pub mod merkle;
pub mod operation_id;
pub mod ring;
pub mod timeouts;
