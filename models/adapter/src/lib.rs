//! Models, properties and seeded bugs of the state machines inside the adapter and the server.

mod rollback_guard;
mod roster;

use quorate_checker::check::Suite;
use quorate_papers_models::counts::Table;

/// The names of the suites. They are no protocols, and have no page in the book.
pub const NAMES: [&str; 2] = ["rollback_guard", "roster"];

/// The suites, with their stored counts.
pub fn suites() -> [Suite; 2] {
    let counts = Table::stored();
    [rollback_guard::suite(), roster::suite()].map(|suite| counts.pin(suite))
}
