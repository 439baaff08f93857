//! The limits on how long a command waits: until its deadline, or until its client has left.
//!
//! Many libraries send a command again when its reply is late, on a new connection. So a member
//! answers before such a library times out, and does not start a command for which nobody waits any
//! more.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::clock;
use crate::ports::stream::Stream;

/// The time that a command must have waited before a closed connection means that its client has
/// given up. A tool such as `nc` closes its side right after its last command, and still expects
/// that command to be executed.
const CLOSE_GRACE: Duration = Duration::from_millis(250);

/// The other end of a connection.
pub(super) struct Peer {
    stream: Arc<Stream>,
    /// Once true, no further command of the connection is started.
    pub(super) has_left: Cell<bool>,
}

impl Peer {
    pub(super) fn new(stream: Arc<Stream>) -> Self {
        let has_left = Cell::new(false);
        Self { stream, has_left }
    }
}

/// The start of a request's wait, and the connection that waits.
#[derive(Clone)]
pub(super) struct Patience {
    pub(super) since: Instant,
    /// `None` if the request is wanted whatever becomes of its connection.
    pub(super) peer: Option<Rc<Peer>>,
}

impl Patience {
    /// A wait that begins now, and that does not end if a connection closes.
    pub(super) fn from_now() -> Self {
        Self {
            since: clock::instant(),
            peer: None,
        }
    }
}

/// The clock that decides when a request has waited too long. The event loop advances it at least
/// ten times a second.
pub(super) struct Timekeeper {
    timeout: Duration,
    now: Instant,
    /// The end of the last pause of this process.
    resumed: Option<Instant>,
}

impl Timekeeper {
    /// A gap between two iterations of the event loop that counts as a pause of the process.
    const PAUSE_MIN: Duration = Duration::from_secs(1);

    /// Creates a timekeeper. `timeout` is the longest time from a command's arrival to its answer.
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            now: clock::instant(),
            resumed: None,
        }
    }

    pub(super) fn advance(&mut self) {
        let now = clock::instant();
        if Self::PAUSE_MIN < now - self.now {
            self.resumed = Some(now);
        }
        self.now = now;
    }

    /// True if a request that the node has not taken yet must be refused.
    pub(super) fn is_too_late_to_start(&self, patience: &Patience) -> bool {
        // A command that starts just before its deadline would mostly end with an unknown outcome,
        // which is worse for its client than a refusal.
        self.has_left(patience) || self.timeout * 5 / 6 <= self.now - patience.since
    }

    /// True if a request that the node has taken must be answered without its outcome.
    pub(super) fn is_overdue(&self, patience: &Patience) -> bool {
        // The result is ignored, because a client that has only closed its sending side still gets
        // this answer. The call only records that the client has left, so that its later commands
        // are not started.
        self.has_left(patience);
        // The margin covers the time until the event loop looks again.
        self.timeout * 19 / 20 <= self.now - patience.since
    }

    fn has_left(&self, patience: &Patience) -> bool {
        let Some(peer) = &patience.peer else {
            return false;
        };
        // A command that is read just after a pause may have waited in the kernel all that time.
        let follows_pause = self.resumed.is_some_and(|it| self.now - it < CLOSE_GRACE);
        let has_waited = follows_pause || CLOSE_GRACE <= self.now - patience.since;
        if has_waited && peer.stream.is_closed() {
            peer.has_left.set(true);
        }
        peer.has_left.get()
    }
}
