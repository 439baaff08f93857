//! The log entries that a leader submits on its own initiative: one that sets the storage quota,
//! and ones that delete expired keys, a limited number at a time.
//!
//! These *chores* wait in the same queue as the clients' transactions, and get their timestamps in
//! the same way. A leader whose clock is wrong still sets its quota, but makes no key expire.
//! That is left to the batches that other members timestamp.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::transaction::{Action, Outcome};

use super::Listener;
use super::patience::Patience;
use super::queue::Verdicts;
use crate::{clock, locked};

/// The least wait before the next chore, so that keys which expire one by one share an entry.
const PAUSE: Duration = Duration::from_millis(100);
/// The wait after a chore that was refused or not answered.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The progress of the chores, of which at most one is under way.
pub(super) enum Chores {
    UnderWay(Pin<Box<dyn Future<Output = Verdicts>>>),
    PausedUntil(Instant),
}

impl Chores {
    /// Begins the pause if the chore under way has ended.
    pub(super) fn advance(&mut self) {
        // The event loop itself delivers the verdicts, and then calls this, so nobody needs waking.
        if let Self::UnderWay(verdicts) = self
            && let Poll::Ready(verdicts) = verdicts
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
        {
            let pause = match verdicts.as_deref() {
                // More expired keys are left, so the next chore follows at once. Clients' commands
                // still run between the two entries.
                Ok([Ok(outcomes)]) if matches!(outcomes[..], [Outcome::Number(1..)]) => {
                    Duration::ZERO
                }
                Ok(_) => PAUSE,
                Err(_) => PAUSE_AFTER_FAILURE,
            };
            *self = Self::PausedUntil(clock::instant() + pause);
        }
    }
}

impl Listener {
    /// Submits the next chore of a leader with this keyspace, if one is due. If `must_write` is set
    /// and none is due, sets the quota again, which changes nothing.
    pub(super) fn submit_chore(
        &mut self,
        keyspace: &Keyspace,
        is_clock_trusted: bool,
        must_write: bool,
    ) {
        let instant = clock::instant();
        if !matches!(self.chores, Chores::PausedUntil(end) if end <= instant) {
            return;
        }
        let quota = locked(&self.shared.settings.cluster).quota_bytes;
        // This reading of the clock decides only whether an entry is worth asking for.
        let now = if is_clock_trusted { clock::now() } else { 0 };
        let chore = keyspace.chore(now, quota);
        let chore = chore.or(must_write.then(|| (Bytes::default(), Action::SetQuota(quota))));
        self.chores = chore.map_or(Chores::PausedUntil(instant + PAUSE), |step| {
            let mut queue = self.shared.queue.borrow_mut();
            let verdicts = queue.submit(vec![[step].into()], Patience::from_now());
            Chores::UnderWay(Box::pin(verdicts))
        });
    }
}
