//! Lets a property say why it is violated at the end of a trace.
//!
//! A condition does so by returning its [`Evidence`], which [`require!`](crate::require) makes.

pub(crate) mod collection;

use std::cell::RefCell;

use quorate_drawing::{Node, changes};
use quorate_linearizability::Refutation;
use quorate_machine::{CallId, Machine, State};

thread_local! {
    /// The evidence so far, while a trace evaluates a property on this thread.
    static GIVEN: RefCell<Option<Vec<Evidence>>> = const { RefCell::new(None) };
    /// The violations that a history variable has recorded, each with the name of its property,
    /// while a trace replays a run on this thread.
    static RECORDED: RefCell<Option<Vec<(&'static str, Evidence)>>> = const { RefCell::new(None) };
}

/// The reason why a safety property is false. A counterexample ends with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// A sentence that names the nodes and the values that conflict.
    pub sentence: String,
    /// The client requests whose answers are part of the conflict.
    pub calls: Vec<CallId>,
}

impl Evidence {
    /// Points to the answers to these client requests, which a diagram then marks.
    #[must_use]
    pub fn with_calls(mut self, calls: impl IntoIterator<Item = CallId>) -> Self {
        self.calls.extend(calls);
        self
    }
}

impl From<String> for Evidence {
    fn from(sentence: String) -> Self {
        let calls = Vec::new();
        Self { sentence, calls }
    }
}

/// The sentence names operations by their letters, as a printed history does.
impl From<Refutation> for Evidence {
    fn from(refutation: Refutation) -> Self {
        format!("In the history variable, {refutation}.").into()
    }
}

/// The result of the condition of a safety property: a `bool`, or a `Result<(), Evidence>`.
#[diagnostic::on_unimplemented(
    message = "a condition cannot return `{Self}`",
    note = "return a `bool`, or the result of `require!(condition, \"why it is false\")`"
)]
pub trait Holds {
    /// True if the property holds. Any evidence goes to the trace that is being printed.
    fn holds(self) -> bool;
}

impl Holds for bool {
    fn holds(self) -> bool {
        self
    }
}

impl Holds for Result<(), Evidence> {
    fn holds(self) -> bool {
        self.map_err(give).is_ok()
    }
}

/// `Ok(())` if the condition is true. Otherwise the rest, as for [`format!`], is the [`Evidence`].
///
/// ```
/// # use quorate_checker::prelude::*;
/// # fn example<P: Protocol<Durable = u32>>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always("no account is overdrawn", |state| {
///     for (node, debt) in state.durable_states() {
///         require!(*debt <= 100, "{node} owes {debt}.")?;
///     }
///     Ok(())
/// })
/// # }
/// ```
#[macro_export]
macro_rules! require {
    ($condition:expr, $($sentence:tt)+) => {
        if $condition {
            Ok(())
        } else {
            Err($crate::explanation::Evidence::from(format!($($sentence)+)))
        }
    };
}

fn give(evidence: Evidence) {
    GIVEN.with_borrow_mut(|all| all.as_mut().map(|all| all.push(evidence)));
}

/// True while a trace replays a run, to get the evidence of its history variable.
pub(crate) fn is_recording() -> bool {
    RECORDED.with_borrow(Option::is_some)
}

/// Keeps the evidence of a history variable for the trace that is being printed, if there is one.
pub(crate) fn record(property: &'static str, evidence: Evidence) {
    RECORDED.with_borrow_mut(|all| all.as_mut().map(|all| all.push((property, evidence))));
}

/// Adds a sentence to the end of the trace, if the calling property is being evaluated for the last
/// state of its counterexample. In a search, `sentence` is not called.
///
/// ```
/// # use quorate_checker::prelude::*;
/// use quorate_checker::explanation::explain;
///
/// # fn example<P: Protocol<Durable = u32>>(model: ModelOf<P>) -> ModelOf<P> {
/// model.always("no money is lost", |state| {
///     let sum: u32 = state.durable_states().map(|(_, balance)| balance).sum();
///     explain(|| format!("The balances add up to {sum}."));
///     sum == 300
/// })
/// # }
/// ```
pub fn explain(sentence: impl FnOnce() -> String) {
    if is_wanted() {
        give(sentence().into());
    }
}

/// True if [`explain`] would now add its sentence. A property that caches its verdicts must then
/// compute them anew.
pub fn is_wanted() -> bool {
    GIVEN.with_borrow(Option::is_some)
}

/// The fields in which two states of a node differ, each in the words of a trace.
pub fn changed_fields<M: Machine>(before: &State<M>, after: &State<M>) -> Vec<String> {
    let print = |state: &State<M>| Node {
        durable: Some(format!("{:?}", state.durable)),
        volatile: Some(format!("{:?}", state.volatile)),
        ..Node::default()
    };
    let changes = changes(&print(before), &print(after));
    changes.iter().map(ToString::to_string).collect()
}
