//! The steps of a *prefix*: the fixed sequence of steps after which a [model's search
//! starts](crate::model::ClusterModel::begins_after).
//!
//! A step names a message or a timer by a [`pattern!`], so the compiler follows a rename. Write
//! `..` for the fields that do not matter, so that a new field needs no edit of a step. Steps can
//! be constants, which several models share:
//!
//! ```
//! use quorate_checker::prefix::{N0, N1, PrefixStep, deliver, fire, pattern};
//!
//! enum Message {
//!     RequestVote { term: u64 },
//!     Vote { term: u64, is_granted: bool },
//! }
//!
//! enum Timer {
//!     Election,
//!     Heartbeat,
//! }
//!
//! const ELECTION: [PrefixStep<Message, Timer>; 3] = [
//!     fire(N0, pattern!(Timer::Election)),
//!     deliver(N0, N1, pattern!(Message::RequestVote { .. })),
//!     deliver(N1, N0, pattern!(Message::Vote { is_granted: true, .. })),
//! ];
//! ```

use std::fmt;
use std::sync::Arc;

use quorate_machine::NodeId;

#[doc(inline)]
pub use crate::__pattern as pattern;
use crate::states::action::Action;
use crate::values::value::DynValue;

/// The node that traces print as `n0`.
pub const N0: NodeId = NodeId(0);
/// The node that traces print as `n1`.
pub const N1: NodeId = NodeId(1);
/// The node that traces print as `n2`.
pub const N2: NodeId = NodeId(2);
/// The node that traces print as `n3`.
pub const N3: NodeId = NodeId(3);
/// The node that traces print as `n4`.
pub const N4: NodeId = NodeId(4);

/// Builds a [`Pattern`](crate::prefix::Pattern) from a pattern of Rust, with an optional guard as
/// in [`matches!`]. `pattern!(_)` matches every value.
///
/// ```
/// use quorate_checker::prefix::{Pattern, pattern};
///
/// let is_large: Pattern<Option<u8>> = pattern!(Some(number) if *number > 9);
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __pattern {
    ($pattern:pat $(if $guard:expr)?) => {
        $crate::prefix::Pattern::new(
            ::core::stringify!($pattern $(if $guard)?),
            |value| ::core::matches!(value, $pattern $(if $guard)?),
        )
    };
}

/// A test of a message or a timer, with a text for reports. [`pattern!`] builds one.
pub struct Pattern<T> {
    text: &'static str,
    test: fn(&T) -> bool,
}

impl<T> Pattern<T> {
    /// Creates a pattern from any test. `text` describes the values that pass it.
    pub const fn new(text: &'static str, test: fn(&T) -> bool) -> Self {
        Self { text, test }
    }
}

// A derived `Clone` or `Copy` would require the same of `T`.
impl<T> Clone for Pattern<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Pattern<T> {}

impl<T> fmt::Debug for Pattern<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text)
    }
}

/// One step of a prefix, in a model with these types of messages and timers.
#[derive(Debug)]
pub struct PrefixStep<Message, Timer> {
    selector: Selector<Pattern<Message>, Pattern<Timer>>,
    outcomes: &'static [usize],
}

impl<Message, Timer> PrefixStep<Message, Timer> {
    const fn new(selector: Selector<Pattern<Message>, Pattern<Timer>>) -> Self {
        Self {
            selector,
            outcomes: &[],
        }
    }

    /// Fixes the outcomes of the [random choices](quorate_machine::Outbox::choose) in this step. If
    /// the first boot of a node makes choices, begin with `restart(node).choosing(..)`.
    #[must_use]
    pub const fn choosing(self, outcomes: &'static [usize]) -> Self {
        Self { outcomes, ..self }
    }
}

impl<Message, Timer> Clone for PrefixStep<Message, Timer> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Message, Timer> Copy for PrefixStep<Message, Timer> {}

/// A description of an action, with patterns of the types `M` for messages and `T` for timers.
#[derive(Clone, Copy, Debug)]
enum Selector<M, T> {
    Call {
        client: usize,
        node: NodeId,
    },
    Deliver {
        from: NodeId,
        to: NodeId,
        message: M,
    },
    Fire {
        node: NodeId,
        timer: T,
    },
    Crash(NodeId),
    Restart(NodeId),
}

/// The client with this index makes its next call at `node`. Clients count from 0.
pub const fn client_calls<Message, Timer>(
    client: usize,
    node: NodeId,
) -> PrefixStep<Message, Timer> {
    PrefixStep::new(Selector::Call { client, node })
}

/// The node `to` receives the message from `from` that matches the pattern.
pub const fn deliver<Message, Timer>(
    from: NodeId,
    to: NodeId,
    message: Pattern<Message>,
) -> PrefixStep<Message, Timer> {
    PrefixStep::new(Selector::Deliver { from, to, message })
}

/// The timer of `node` that matches the pattern fires.
pub const fn fire<Message, Timer>(
    node: NodeId,
    timer: Pattern<Timer>,
) -> PrefixStep<Message, Timer> {
    PrefixStep::new(Selector::Fire { node, timer })
}

/// The node crashes.
pub const fn crash<Message, Timer>(node: NodeId) -> PrefixStep<Message, Timer> {
    PrefixStep::new(Selector::Crash(node))
}

/// The node restarts from its disk, which has lost nothing.
pub const fn restart<Message, Timer>(node: NodeId) -> PrefixStep<Message, Timer> {
    PrefixStep::new(Selector::Restart(node))
}

impl<Message: 'static, Timer: 'static> PrefixStep<Message, Timer> {
    pub(super) fn erase(self) -> DynStep {
        let selector = match self.selector {
            Selector::Call { client, node } => Selector::Call { client, node },
            Selector::Deliver { from, to, message } => Selector::Deliver {
                from,
                to,
                message: DynPattern::new(message),
            },
            Selector::Fire { node, timer } => Selector::Fire {
                node,
                timer: DynPattern::new(timer),
            },
            Selector::Crash(node) => Selector::Crash(node),
            Selector::Restart(node) => Selector::Restart(node),
        };
        DynStep {
            selector,
            outcomes: self.outcomes,
        }
    }
}

/// A [`Pattern`] with its type erased.
#[derive(Clone)]
struct DynPattern {
    text: &'static str,
    test: Arc<dyn Fn(&DynValue) -> bool + Send + Sync>,
}

impl DynPattern {
    fn new<T: 'static>(pattern: Pattern<T>) -> Self {
        Self {
            text: pattern.text,
            test: Arc::new(move |value| (pattern.test)(value.typed())),
        }
    }
}

/// A [`PrefixStep`] with its types erased. It prints as it was written.
#[derive(Clone)]
pub(crate) struct DynStep {
    selector: Selector<DynPattern, DynPattern>,
    outcomes: &'static [usize],
}

impl DynStep {
    /// True if the step describes this action.
    pub(crate) fn selects(&self, action: &Action) -> bool {
        if !action.outcomes().starts_with(self.outcomes) {
            return false;
        }
        let action = action.plain();
        match self.selector {
            Selector::Call { client, node } => *action == Action::Call { client, node },
            Selector::Deliver {
                from,
                to,
                ref message,
            } => matches!(
                action,
                Action::Deliver(sent) if sent.link() == (from, to) && (message.test)(&sent.message)
            ),
            Selector::Fire { node, ref timer } => matches!(
                action,
                Action::Fire { node: at, timer: set } if *at == node && (timer.test)(set)
            ),
            Selector::Crash(node) => *action == Action::Crash(node),
            Selector::Restart(node) => *action == Action::Restart { node, lost: 0 },
        }
    }
}

impl fmt::Display for DynStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.selector {
            Selector::Call { client, node } => write!(f, "client_calls({client}, {node})"),
            Selector::Deliver { from, to, message } => {
                write!(f, "deliver({from}, {to}, {})", message.text)
            }
            Selector::Fire { node, timer } => write!(f, "fire({node}, {})", timer.text),
            Selector::Crash(node) => write!(f, "crash({node})"),
            Selector::Restart(node) => write!(f, "restart({node})"),
        }?;
        if !self.outcomes.is_empty() {
            write!(f, ".choosing(&{:?})", self.outcomes)?;
        }
        Ok(())
    }
}
