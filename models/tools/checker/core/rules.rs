//! Tests that the user's code obeys the rules on which a verdict depends, such as determinism, and
//! catches its panics and endless loops.

pub(crate) mod guard;
pub(crate) mod inspector;
pub(crate) mod watchdog;
