//! The log entries that a leader submits on its own initiative: one that sets the storage quota,
//! and ones that delete expired keys, a limited number at a time.
//!
//! These *chores* wait in the same queue as the clients' transactions, and get their timestamps in
//! the same way. A leader whose clock is wrong still sets its quota, but makes no key expire.
//! That is left to the batches that other members timestamp.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::transaction::{Action, Outcome};
use tokio::task::spawn_local;

use super::Listener;
use super::patience::Patience;
use crate::{clock, locked};

/// The wait before the next chore, so that keys which expire one by one share an entry.
const PAUSE: Duration = Duration::from_millis(100);
/// The wait after a chore that was refused or not answered.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// True while a chore is under way, and during the pause after it.
pub(super) type Occupied = Rc<Cell<bool>>;

impl Listener {
    /// Submits the next chore of a leader with this keyspace, if one is due. If `must_write` is set
    /// and none is due, sets the quota again, which changes nothing.
    pub(crate) fn submit_chore(
        &self,
        keyspace: &Keyspace,
        is_clock_trusted: bool,
        must_write: bool,
    ) {
        if self.occupied.replace(true) {
            return;
        }
        let quota = locked(&self.shared.settings.cluster).quota_bytes;
        // This reading of the clock decides only whether an entry is worth asking for.
        let now = if is_clock_trusted { clock::now() } else { 0 };
        let chore = keyspace.chore(now, quota);
        let chore = chore.or(must_write.then(|| (Bytes::default(), Action::SetQuota(quota))));
        let verdicts = chore.map(|step| {
            let mut queue = self.shared.queue.borrow_mut();
            queue.submit(vec![[step].into()], Patience::from_now())
        });
        let occupied = Rc::clone(&self.occupied);
        let wake = Arc::clone(&self.wake);
        spawn_local(async move {
            let pause = match verdicts {
                None => PAUSE,
                Some(verdicts) => match verdicts.await.as_deref() {
                    // More expired keys are left, so the next chore follows at once. Clients'
                    // commands still run between the two entries.
                    Ok([Ok(outcomes)]) if matches!(outcomes[..], [Outcome::Number(1..)]) => {
                        Duration::ZERO
                    }
                    Ok(_) => PAUSE,
                    Err(_) => PAUSE_AFTER_FAILURE,
                },
            };
            tokio::time::sleep(pause).await;
            occupied.set(false);
            wake.notify_one();
        });
    }
}
