//! The expected violations in the CAP matrix. Each name consists of the level of gets, the level of
//! puts, the fault, and the violated property.

use std::borrow::Cow;

/// The shortest violation of one property in one cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refutation {
    /// The name of the check in [`super::protocol`].
    pub name: Cow<'static, str>,
    /// The index of the script that leads to the violation in the fewest steps.
    pub script: usize,
}

const fn row(name: &'static str, script: usize) -> Refutation {
    Refutation {
        name: Cow::Borrowed(name),
        script,
    }
}

/// The violated properties of all cells.
///
/// A test compares these rows with [`super::matrix`].
pub static REFUTED: &[Refutation] = &[
    row("local-local-none-linearizable", 0),
    row("local-local-none-sequential", 0),
    row("local-local-none-read-your-writes", 1),
    row("local-local-crash-linearizable", 0),
    row("local-local-crash-sequential", 0),
    row("local-local-crash-read-your-writes", 1),
    row("local-local-partition-linearizable", 0),
    row("local-local-partition-sequential", 0),
    row("local-local-partition-read-your-writes", 1),
    row("quorum-local-none-linearizable", 0),
    row("quorum-local-none-sequential", 1),
    row("quorum-local-none-read-your-writes", 1),
    row("quorum-local-crash-linearizable", 0),
    row("quorum-local-crash-sequential", 1),
    row("quorum-local-crash-read-your-writes", 1),
    row("quorum-local-partition-linearizable", 0),
    row("quorum-local-partition-sequential", 1),
    row("quorum-local-partition-read-your-writes", 1),
    row("quorum-local-partition-available", 2),
    row("all-local-none-linearizable", 1),
    row("all-local-none-sequential", 1),
    row("all-local-crash-linearizable", 1),
    row("all-local-crash-sequential", 1),
    row("all-local-crash-available", 2),
    row("all-local-partition-linearizable", 1),
    row("all-local-partition-sequential", 1),
    row("all-local-partition-available", 2),
    row("local-quorum-none-linearizable", 0),
    row("local-quorum-none-sequential", 0),
    row("local-quorum-none-read-your-writes", 1),
    row("local-quorum-none-convergent", 3),
    row("local-quorum-crash-linearizable", 0),
    row("local-quorum-crash-sequential", 0),
    row("local-quorum-crash-read-your-writes", 1),
    row("local-quorum-crash-convergent", 3),
    row("local-quorum-partition-linearizable", 0),
    row("local-quorum-partition-sequential", 0),
    row("local-quorum-partition-read-your-writes", 1),
    row("local-quorum-partition-available", 2),
    row("local-quorum-partition-convergent", 3),
    row("quorum-quorum-none-convergent", 3),
    row("quorum-quorum-crash-convergent", 3),
    row("quorum-quorum-partition-available", 2),
    row("quorum-quorum-partition-convergent", 3),
    row("all-quorum-none-convergent", 3),
    row("all-quorum-crash-available", 2),
    row("all-quorum-crash-convergent", 3),
    row("all-quorum-partition-available", 2),
    row("all-quorum-partition-convergent", 3),
    row("local-all-none-linearizable", 0),
    row("local-all-none-sequential", 0),
    row("local-all-crash-linearizable", 0),
    row("local-all-crash-sequential", 0),
    row("local-all-crash-available", 2),
    row("local-all-crash-convergent", 3),
    row("local-all-partition-linearizable", 0),
    row("local-all-partition-sequential", 0),
    row("local-all-partition-available", 2),
    row("quorum-all-crash-available", 2),
    row("quorum-all-crash-convergent", 3),
    row("quorum-all-partition-available", 2),
    row("all-all-crash-available", 2),
    row("all-all-crash-convergent", 3),
    row("all-all-partition-available", 2),
];
