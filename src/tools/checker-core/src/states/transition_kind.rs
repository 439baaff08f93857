//! The kinds of transitions, by which a search counts its coverage.

use crate::values::value::{DynValue, variant};

/// Builds a [`TransitionKind`](crate::model::TransitionKind) from `call`, `deliver` or `fire` and
/// the path of a variant. The compiler checks that the variant exists, and so follows a rename.
///
/// ```
/// use quorate_checker::model::{TransitionKind, kind};
///
/// mod raft {
///     pub enum Timer { Election, Heartbeat }
/// }
/// enum Message<T> { Vote { term: T } }
/// enum Timer { Raft(raft::Timer), Resend }
/// struct Ping;
///
/// const VOTES: TransitionKind = kind!(deliver Message::Vote);
/// assert_eq!(VOTES.name(), "deliver Vote");
///
/// // A nested variant follows the variant that holds it.
/// let heartbeats = kind!(fire Timer::Raft, raft::Timer::Heartbeat);
/// assert_eq!(heartbeats.name(), "fire Raft Heartbeat");
///
/// // The path of a struct is the struct. A value without a name, such as `()`, has no path.
/// assert_eq!(kind!(deliver Ping).name(), "deliver Ping");
/// assert_eq!(kind!(fire).name(), "fire");
/// ```
///
/// A variant that does not exist is an error:
///
/// ```compile_fail,E0432
/// use quorate_checker::model::{TransitionKind, kind};
///
/// enum Message<T> { Vote { term: T } }
///
/// const VOTES: TransitionKind = kind!(deliver Message::Voted);
/// ```
///
/// A path must name the enum itself, not a type alias. The compiler does not check that the enum
/// belongs to the model's machine.
#[doc(hidden)]
#[macro_export]
macro_rules! __kind {
    (call $($paths:tt)*) => { $crate::__kind!(@named "call" $($paths)*) };
    (deliver $($paths:tt)*) => { $crate::__kind!(@named "deliver" $($paths)*) };
    (fire $($paths:tt)*) => { $crate::__kind!(@named "fire" $($paths)*) };
    (@named $verb:literal $($($segment:ident)::+),* $(,)?) => {{
        // Unlike an expression or a pattern, an import needs no fields and no type arguments.
        $(
            #[allow(unused_imports)]
            use $($segment)::+ as _;
        )*
        $crate::model::TransitionKind::__unchecked(
            ::core::concat!($verb $(, " ", $crate::__kind!(@last $($segment)+))*),
        )
    }};
    (@last $last:ident) => { ::core::stringify!($last) };
    (@last $first:ident $($rest:ident)+) => { $crate::__kind!(@last $($rest)+) };
}

/// A kind of transition, for [`ClusterModel::never`](crate::model::ClusterModel::never). Faults are
/// constants, and [`kind!`](crate::model::kind) builds the kinds of calls, messages and timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransitionKind(&'static str);

impl TransitionKind {
    /// A node crashes.
    pub const CRASH: Self = Self("crash");
    /// A node restarts from a disk that has lost nothing.
    pub const RESTART: Self = Self("restart");
    /// A node restarts from a disk that has lost acknowledged writes.
    pub const RESTART_WRITES_LOST: Self = Self("restart, writes lost");
    /// A partition begins.
    pub const PARTITION: Self = Self("partition");
    /// A partition heals.
    pub const HEAL: Self = Self("heal");
    /// A connection reset hits an ordered link.
    pub const RESET: Self = Self("reset");
    /// A Byzantine node sends a message.
    pub const FORGE: Self = Self("forge");

    /// Wraps a name that [`kind!`](crate::model::kind) has checked.
    #[doc(hidden)]
    pub const fn __unchecked(name: &'static str) -> Self {
        Self(name)
    }

    /// The name in the [coverage](crate::engine::TransitionCount), such as `deliver Vote`.
    pub const fn name(self) -> &'static str {
        self.0
    }

    pub(crate) fn is_timer(self) -> bool {
        self.0.starts_with("fire")
    }
}

/// The name of an action in the coverage, such as `deliver Vote`. If `value` has no name, as with a
/// tuple, the result is the verb alone.
pub(crate) fn kind_of(verb: &str, value: &DynValue) -> String {
    format!("{verb} {}", variant(value)).trim_end().to_owned()
}

/// The kinds of faults, each with the name of its constant.
const FAULTS: [(TransitionKind, &str); 7] = [
    (TransitionKind::CRASH, "CRASH"),
    (TransitionKind::RESTART, "RESTART"),
    (TransitionKind::RESTART_WRITES_LOST, "RESTART_WRITES_LOST"),
    (TransitionKind::PARTITION, "PARTITION"),
    (TransitionKind::HEAL, "HEAL"),
    (TransitionKind::RESET, "RESET"),
    (TransitionKind::FORGE, "FORGE"),
];

/// The expression for the kind with this name in the coverage. A name does not tell the types, so
/// the outer enum has its usual name, and a nested one is left as a placeholder.
pub fn expression_for(name: &str) -> String {
    if let Some((_, constant)) = FAULTS.iter().find(|(fault, _)| fault.name() == name) {
        return format!("TransitionKind::{constant}");
    }
    let Some((verb, variants)) = name.split_once(' ') else {
        return format!("kind!({name})");
    };
    let outer = match verb {
        "call" => "Call",
        "deliver" => "Message",
        _ => "Timer",
    };
    format!("kind!({verb} {outer}::{})", variants.replace(' ', ", …::"))
}
