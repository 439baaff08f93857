//! Runs the user's code so that its panics become values.
//!
//! Mistakes in the user's code are detected deep in the search, in functions that run for every
//! state and return no `Result`. So [`raise`] unwinds the stack with the error as its payload, and
//! [`guarded`] catches it and returns it as an `Err`.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Once;

use corosensei::stack::DefaultStack;

use crate::error::CheckError;

/// The size, 2 GiB, of the stack on which handlers run. Only the pages that are used take memory.
///
/// A stack overflow aborts the process, and safe Rust cannot catch it. With a stack this large, the
/// [watchdog](crate::nodes::watchdog) sees an endless recursion long before the stack ends.
const STACK_BYTES: usize = 1 << 31;

thread_local! {
    /// True while a panic of this thread will be caught and reported, and so need not be printed.
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
    /// The source location of the last such panic.
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Unwinds to the enclosing [`guarded`], which returns `error`. Outside of `guarded`, panics with
/// the error's message.
#[cold]
pub(crate) fn raise(error: CheckError) -> ! {
    assert!(IS_CAUGHT.get(), "{error}");
    resume_unwind(Box::new(error))
}

/// Runs `work` on a large stack.
///
/// # Errors
///
/// If `work` [raises](raise) an error or panics.
pub fn guarded<T>(work: impl FnOnce() -> T) -> Result<T, CheckError> {
    Guard::new().run(work)
}

/// The stack of [`guarded`], for a caller that guards many short calls.
pub(crate) struct Guard {
    /// `None` if the system has refused that much address space.
    stack: Option<DefaultStack>,
}

impl Guard {
    pub(crate) fn new() -> Self {
        Self {
            stack: DefaultStack::new(STACK_BYTES).ok(),
        }
    }

    /// As [`guarded`].
    pub(crate) fn run<T>(&mut self, work: impl FnOnce() -> T) -> Result<T, CheckError> {
        let result = match &mut self.stack {
            Some(stack) => corosensei::on_stack(stack, || catch(work)),
            None => catch(work),
        };
        result.map_err(|payload| match payload.downcast() {
            Ok(error) => *error,
            Err(payload) => CheckError::Panicked {
                location: LOCATION.take(),
                message: panic_message(&*payload),
            },
        })
    }
}

/// A panic that [`quietly`] has caught. Its `Display` is the message alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Panic {
    /// The message of the panic.
    pub message: String,
    /// The file, line and column of the panic. `None` if the program has replaced the checker's
    /// panic hook, which records them.
    pub location: Option<String>,
}

/// Runs `attempt`, and prints nothing if it panics. An error that it [raises](raise) is passed on.
///
/// # Errors
///
/// If `attempt` panics.
pub fn quietly<T>(attempt: &mut dyn FnMut() -> T) -> Result<T, Panic> {
    catch(attempt).map_err(|payload| match payload.downcast() {
        Ok(error) => raise(*error),
        Err(payload) => Panic {
            message: panic_message(&*payload),
            location: Some(LOCATION.take()).filter(|location| !location.is_empty()),
        },
    })
}

fn catch<T>(work: impl FnOnce() -> T) -> std::thread::Result<T> {
    install_hook();
    let was_caught = IS_CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CAUGHT.set(was_caught);
    result
}

fn install_hook() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if IS_CAUGHT.get() {
                LOCATION.set(info.location().map_or_default(ToString::to_string));
            } else {
                print(info);
            }
        }));
    });
}

/// The message of a panic, given the payload that [`std::panic::catch_unwind`] returned.
fn panic_message(payload: &(dyn Any + Send)) -> String {
    // `panic!` has a `String` as its payload if it formats arguments, and a `&str` otherwise.
    payload
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| payload.downcast_ref::<&str>().copied())
        .unwrap_or("a panic without a message")
        .to_owned()
}
