//! The timeouts of a protocol, as settings that a deployment can list and change by name.
//!
//! Most protocols with timers declare a struct `Timeouts` with [`timeouts!`](crate::timeouts!).
//! Others, such as the membership protocols, keep their delays among their other settings.
//!
//! When the checker checks safety, it lets a timer fire at any moment. The safety results therefore
//! hold for any timeouts, unless a protocol says that it relies on clocks. Liveness is not checked
//! for the values that a deployment chooses.

use core::ops::Range;
use core::time::Duration;

/// One timeout of a machine, with its name, its description and mutable access to its value.
#[derive(Debug)]
pub struct Timeout<'a> {
    /// The name of the setting, which ends in `_ms`.
    pub name: &'static str,
    /// The purpose of the timeout, and the cost of a bad choice.
    pub about: &'static str,
    /// The value in milliseconds.
    pub ms: &'a mut u32,
}

/// Returns a range of timer delays that starts at `ms` milliseconds and ends `percent` percent
/// later.
///
/// The range is never empty. Its width keeps the timers of different nodes from firing together.
pub fn spread(ms: u32, percent: u32) -> Range<Duration> {
    spread_by_fraction(ms, percent, 100)
}

/// Like [`spread`], but the width of the range is `ms` times `numerator / denominator`. The
/// denominator must not be 0.
pub fn spread_by_fraction(ms: u32, numerator: u32, denominator: u32) -> Range<Duration> {
    let shortest = Duration::from_millis(ms.into());
    let width = shortest.saturating_mul(numerator) / denominator;
    shortest..shortest + width.max(Duration::from_nanos(1))
}

/// Declares a struct of timeouts in milliseconds. Each field has its documentation and its default.
/// The crate that uses this macro must depend on `serde`, and declare `extern crate alloc`.
#[macro_export]
macro_rules! timeouts {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[doc = $about:literal])+ $field:ident = $default:expr,)+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub struct $name {
            $(
                $(#[doc = $about])+
                #[doc = concat!("\n\nThe default is ", stringify!($default), " ms.")]
                pub $field: u32,
            )+
        }

        impl $name {
            /// The timeouts with which the protocol is checked and deployed.
            pub const DEFAULT: Self = Self { $($field: $default,)+ };

            /// Returns every timeout with its name, so that a caller can list or change the
            /// timeouts.
            pub fn by_name(&mut self) -> alloc::vec::Vec<$crate::values::timeouts::Timeout<'_>> {
                alloc::vec![$($crate::values::timeouts::Timeout {
                    name: stringify!($field),
                    about: concat!($($about),+).trim_ascii(),
                    ms: &mut self.$field,
                },)+]
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::DEFAULT
            }
        }
    };
}
