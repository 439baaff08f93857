//! Notices a panic in a task of an async library.
//!
//! tokio catches such a panic and tells only the holder of the task's handle, which many libraries
//! drop. Its stable interface has no other report, so a panic hook records the message.

use std::cell::RefCell;
use std::panic::{set_hook, take_hook};
use std::sync::Once;

use quorate_checker::tooling::panic_message;

thread_local! {
    /// The message of the first panic on this thread since [`first_during`] began.
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs the hook, unless that has been done. Call this only during a search: the checker's own
/// hook is then installed, and would hide the panics of a step from any hook that is older.
pub(crate) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let older = take_hook();
        set_hook(Box::new(move |info| {
            _ = FIRST.try_with(|first| {
                let mut first = first.borrow_mut();
                first.get_or_insert_with(|| panic_message(info.payload()));
            });
            older(info);
        }));
    });
}

/// Runs `work`, and returns the message of the first panic that was caught inside it.
pub(crate) fn first_during(work: impl FnOnce()) -> Option<String> {
    FIRST.set(None);
    work();
    FIRST.take()
}
