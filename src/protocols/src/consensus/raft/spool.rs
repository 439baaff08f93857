//! The way of a large incoming snapshot to the disk.
//!
//! To write such a snapshot in the step that installs it would stop the follower for seconds. So
//! the journal gets each piece in the step that receives it, and the installation is one short
//! change. Until then the pieces count for nothing: a restart drops them, as it drops
//! [`Volatile::receiving`](super::Volatile::receiving).
//!
//! A piece stays here only until the journal has it. The machine learns that from
//! [`Timer::Spooled`], because a timer fires after the changes of the step that set it were taken.

use alloc::boxed::Box;
use core::fmt;

use super::durable::in_groups;
use super::local::Local;
use super::{Application, Change, KeyValues, Piece, Snapshot, Timer};
use quorate_machine::Seq;

/// The pieces of an incoming snapshot that the journal has yet to get. They are no part of a node's
/// state, so all spools count as equal.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Spool<A: Application = KeyValues> {
    /// The number of the latest transfer. One that starts again gets the next number.
    attempt: Local<u64>,
    incoming: Local<Option<Box<Incoming<A>>>>,
}

#[derive(Clone)]
struct Incoming<A: Application> {
    /// A running node has the snapshot here without its pieces, until it is installed. A recovery
    /// adds each piece as it reads it.
    snapshot: Snapshot<A>,
    stage: Stage,
    /// The number of pieces that are only in the journal.
    written: u64,
    /// The pieces after those.
    pieces: Seq<Piece<A>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The pieces have only so many bytes, so the journal may yet get the snapshot as one change.
    Small(usize),
    Large,
    Installed,
}

impl<A: Application> Incoming<A> {
    fn end(&self) -> u64 {
        self.written + self.pieces.len() as u64
    }
}

impl<A: Application> Spool<A> {
    /// Begins a transfer, whose `snapshot` has no pieces yet.
    pub(super) fn begin(&mut self, snapshot: Snapshot<A>) {
        self.start(self.attempt.0.wrapping_add(1), snapshot, Stage::Small(0));
    }

    fn start(&mut self, attempt: u64, snapshot: Snapshot<A>, stage: Stage) {
        self.attempt.0 = attempt;
        self.incoming.0 = Some(Box::new(Incoming {
            snapshot,
            stage,
            written: 0,
            pieces: Seq::default(),
        }));
    }

    /// Adds the next pieces. The journal gets them once the transfer has more than `small_bytes`.
    pub(super) fn add(&mut self, pieces: &[Piece<A>], small_bytes: usize) {
        let Some(incoming) = &mut self.incoming.0 else {
            return;
        };
        incoming.pieces.extend(pieces.iter().cloned());
        if let Stage::Small(bytes) = &mut incoming.stage {
            *bytes += pieces.iter().map(A::piece_bytes).sum::<usize>();
            if *bytes > small_bytes {
                incoming.stage = Stage::Large;
            }
        }
    }

    /// Notes that the pieces have formed `snapshot`, and that the node has installed it.
    pub(super) fn install(&mut self, snapshot: &Snapshot<A>) {
        match &mut self.incoming.0 {
            Some(incoming) if incoming.stage == Stage::Large => {
                incoming.snapshot = snapshot.clone();
                incoming.stage = Stage::Installed;
            }
            Some(_) | None => self.clear(),
        }
    }

    /// Drops the transfer.
    pub(super) fn clear(&mut self) {
        self.incoming.0 = None;
    }

    /// The timer that fires once the journal has all that is here now, if it is to get anything.
    pub(super) fn timer(&self) -> Option<Timer> {
        Some(Timer::Spooled {
            attempt: self.attempt.0,
            pieces: self.journaled()?.end(),
        })
    }

    /// Frees the first `pieces` of this attempt, which the journal has.
    pub(super) fn on_written(&mut self, attempt: u64, pieces: u64) {
        if attempt != self.attempt.0 {
            return;
        }
        if let Some(incoming) = &mut self.incoming.0 {
            while incoming.written < pieces && incoming.pieces.pop_front().is_some() {
                incoming.written += 1;
            }
            if incoming.stage == Stage::Installed && incoming.pieces.is_empty() {
                self.clear();
            }
        }
    }

    /// True if an installation may follow that needs pieces which only the journal has.
    pub(super) fn is_partly_written(&self) -> bool {
        let incoming = self.incoming.0.as_deref();
        incoming.is_some_and(|incoming| incoming.stage == Stage::Large && incoming.written > 0)
    }

    fn journaled(&self) -> Option<&Incoming<A>> {
        let incoming = self.incoming.0.as_deref();
        incoming.filter(|incoming| !matches!(incoming.stage, Stage::Small(_)))
    }

    /// Passes the changes since `older` to `visit`. Returns the snapshot that they install.
    pub(super) fn visit_changes(
        &self,
        older: &Self,
        visit: &mut dyn FnMut(Change<A>),
    ) -> Option<&Snapshot<A>> {
        let new = self.journaled();
        let is_same = new.is_some() && self.attempt.0 == older.attempt.0;
        let old = older.journaled().filter(|_| is_same);
        if old.is_none() && older.journaled().is_some() {
            visit(Change::SpoolDropped);
        }
        let new = new?;
        // Only a journal that begins anew lacks pieces that are gone, and it has no use for them.
        let known = old.map_or(0, Incoming::end).checked_sub(new.written)?;
        if old.is_none() {
            visit(Change::SpoolBegun {
                attempt: self.attempt.0,
                snapshot: new.snapshot.without_pieces(),
            });
        }
        let pieces = new.pieces.suffix(usize::try_from(known).ok()?).cloned();
        in_groups(pieces, |pieces| visit(Change::Spooled(pieces)));
        let is_installed = |incoming: &Incoming<A>| incoming.stage == Stage::Installed;
        (is_installed(new) && !old.is_some_and(is_installed)).then(|| {
            visit(Change::SpoolInstalled);
            &new.snapshot
        })
    }

    /// Applies [`Change::SpoolBegun`].
    pub(super) fn recover(&mut self, attempt: u64, snapshot: Snapshot<A>) {
        self.start(attempt, snapshot, Stage::Large);
    }

    /// Applies [`Change::Spooled`].
    pub(super) fn recover_pieces(&mut self, pieces: impl IntoIterator<Item = Piece<A>>) {
        if let Some(incoming) = &mut self.incoming.0 {
            for piece in pieces {
                A::add(&mut incoming.snapshot.store, piece);
                incoming.written += 1;
            }
        }
    }

    /// Applies [`Change::SpoolInstalled`], and returns the snapshot.
    pub(super) fn recover_installation(&mut self) -> Option<Snapshot<A>> {
        let incoming = self.incoming.0.as_mut()?;
        incoming.stage = Stage::Installed;
        Some(incoming.snapshot.clone())
    }
}

/// Equal states print alike, and a trace leaves out a field that is `()`.
impl<A: Application> fmt::Debug for Spool<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("()")
    }
}
