//! Models, properties and seeded bugs of the state machines inside the adapter and the server.

mod rollback_guard;
mod roster;
mod sequencer;

use quorate_checker::check::Suite;
use quorate_papers_models::counts::Table;

/// The names of the suites. They are no protocols, and have no page in the book.
pub const NAMES: [&str; 3] = ["rollback_guard", "roster", "sequencer"];

/// The suites, with their stored counts.
pub fn suites() -> [Suite; 3] {
    let counts = Table::stored();
    [rollback_guard::suite(), roster::suite(), sequencer::suite()].map(|suite| counts.pin(suite))
}
