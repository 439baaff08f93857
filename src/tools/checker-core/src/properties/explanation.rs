//! Lets a property say why it is violated at the end of a trace.

pub(crate) mod collection;

use std::cell::RefCell;

use quorate_drawing::{Node, changes};
use quorate_machine::{Machine, State};

thread_local! {
    /// The sentences so far, while a trace evaluates a property on this thread.
    static SENTENCES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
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
        let sentence = sentence();
        SENTENCES.with_borrow_mut(|all| all.as_mut().map(|all| all.push(sentence)));
    }
}

/// True if [`explain`] would now add its sentence. A property that caches its verdicts must then
/// compute them anew.
pub fn is_wanted() -> bool {
    SENTENCES.with_borrow(Option::is_some)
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
