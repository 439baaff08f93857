//! Tests that the user's code obeys the rules on which a verdict rests.

pub(crate) mod guard;
pub(crate) mod inspector;
pub(crate) mod watchdog;
