//! Tells the checker which bounds a machine has, and whether each ever withholds an input (a timer
//! or a message). A bound that can do so is an *input filter*. The verdict names both.

use std::cell::RefCell;
use std::collections::BTreeMap;

#[cfg(doc)]
use crate::models::DynModel;

thread_local! {
    /// While this is `Some`, each filter of inputs reports here.
    static FILTERS: RefCell<Option<Filters>> = const { RefCell::new(None) };
}

/// For the description of each filter of inputs, whether it has withheld any.
pub(crate) type Filters = BTreeMap<String, bool>;

/// Tells the search that the filter which `words` describe has looked at an input, and whether it
/// `withholds` that input. The verdict names a filter that never does.
pub(crate) fn note_filter(words: &str, withholds: bool) {
    FILTERS.with_borrow_mut(|filters| {
        let Some(filters) = filters else {
            return;
        };
        if let Some(has_withheld) = filters.get_mut(words) {
            *has_withheld |= withholds;
        } else {
            filters.insert(words.to_owned(), withholds);
        }
    });
}

/// Runs `steps`, and adds what the filters do in them to `filters`. A filter may be nested in a
/// wrapper of any type, where the checker cannot look for it.
pub(crate) fn watching_filters<T>(filters: &mut Filters, steps: impl FnOnce() -> T) -> T {
    FILTERS.set(Some(std::mem::take(filters)));
    let result = steps();
    *filters = FILTERS.take().unwrap_or_default();
    result
}

thread_local! {
    /// While this is `Some`, each bounded machine that boots adds the descriptions of its bounds.
    pub(crate) static ANNOUNCED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Tells [`DynModel::bounds`] about a bound of the machine that is booting. A bounded machine may
/// be nested in a wrapper of any type, where the checker cannot look for it. But it must be booted.
pub(crate) fn announce(words: &str) {
    ANNOUNCED.with_borrow_mut(|announced| {
        if let Some(announced) = announced {
            announced.push(words.to_owned());
        }
    });
}
