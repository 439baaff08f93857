//! The simulated disk of a node: its durable content, the writes in progress, and the effect of a
//! power cut on them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use fastrand::Rng;
use quorate_runtime::journal::{FileName, Fill, ReadSeek, Storage};

use super::Bug;

/// The number of bytes that a disk writes atomically.
const SECTOR: usize = 512;
/// The longest file header in a run, in bytes.
const HEADER: usize = 64;

#[derive(Debug, Default)]
struct Content {
    /// The content of the files that is certain to survive a power cut.
    durable: BTreeMap<FileName, Vec<u8>>,
    /// The changes in progress, in order.
    pending: Vec<Change>,
    next_write_fails: bool,
    lost_bytes: u64,
    bug: Option<Bug>,
}

#[derive(Clone, Debug)]
enum Change {
    Write {
        name: FileName,
        offset: usize,
        bytes: Vec<u8>,
    },
    /// All earlier changes become durable.
    Sync,
    Grow {
        name: FileName,
        from: usize,
        to: usize,
    },
    /// Creates a whole file atomically.
    Create {
        name: FileName,
        content: Vec<u8>,
    },
    Remove(FileName),
}

impl Content {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Write {
                name,
                offset,
                bytes,
            } => self.write(name, offset, &bytes),
            Change::Sync => {}
            Change::Grow { name, from, to } => {
                if let Some(file) = self.durable.get_mut(&name) {
                    file.truncate(from);
                    // Unlike `resize`, this is fast in a build with little optimisation, too.
                    file.append(&mut vec![0; to - file.len()]);
                }
            }
            Change::Create { name, content } => {
                self.durable.insert(name, content);
            }
            Change::Remove(name) => {
                self.durable.remove(&name);
            }
        }
    }

    fn write(&mut self, name: FileName, offset: usize, bytes: &[u8]) {
        let file = self.durable.get_mut(&name);
        if let Some(range) = file.and_then(|file| file.get_mut(offset..offset + bytes.len())) {
            range.copy_from_slice(bytes);
        }
    }

    /// Applies a change that was not flushed before a power cut. Each sector of a write may or may
    /// not reach the disk, and a removal may or may not take effect.
    fn tear(&mut self, change: Change, sectors: u32, rng: &mut Rng) {
        let (name, offset, bytes) = match change {
            Change::Write {
                name,
                offset,
                bytes,
            } => (name, offset, bytes),
            Change::Remove(_) if rng.bool() => return,
            Change::Remove(_) | Change::Sync | Change::Grow { .. } | Change::Create { .. } => {
                return self.apply(change);
            }
        };
        let mut at = offset;
        while at < offset + bytes.len() {
            let end = ((at / SECTOR + 1) * SECTOR).min(offset + bytes.len());
            let is_written = match sectors {
                0 => false,
                1 => true,
                _ => rng.bool(),
            };
            if is_written {
                self.write(name, at, &bytes[at - offset..end - offset]);
            } else {
                self.lost_bytes += (end - at) as u64;
            }
            at = end;
        }
    }
}

/// A handle to a simulated disk. Clones share the same content.
#[derive(Clone, Debug, Default)]
pub(super) struct SimulatedDisk(Arc<Mutex<Content>>);

impl SimulatedDisk {
    /// An empty disk.
    pub(super) fn new(bug: Option<Bug>) -> Self {
        let disk = Self::default();
        disk.content().bug = bug;
        disk
    }

    /// Completes the flush in progress, which makes all pending changes durable.
    pub(super) fn complete(&self) {
        if self.content().bug != Some(Bug::NoFlush) {
            self.write_all();
        }
    }

    /// Writes everything that the operating system has buffered, after the process ended.
    pub(super) fn write_back(&self) {
        self.write_all();
        self.content().next_write_fails = false;
    }

    fn write_all(&self) {
        let mut content = self.content();
        for change in std::mem::take(&mut content.pending) {
            content.apply(change);
        }
    }

    /// Cuts the power at a random point in the pending changes. Changes after that point are lost.
    /// Changes before the last completed flush are durable, and the changes in between are torn.
    pub(super) fn lose_power(&self, rng: &mut Rng) {
        let mut content = self.content();
        let mut begun = std::mem::take(&mut content.pending);
        // The moment between a write and its flush is the one that can tear, so it is preferred.
        let is_write = |change: &Change| matches!(change, Change::Write { .. });
        let last_write = begun.iter().rposition(is_write).filter(|_| rng.bool());
        begun.truncate(last_write.map_or_else(|| rng.usize(..=begun.len()), |at| at + 1));
        let never_flushes = content.bug == Some(Bug::NoFlush);
        let is_flush = |change: &Change| matches!(change, Change::Sync) && !never_flushes;
        let flushed = begun.iter().rposition(is_flush).unwrap_or(0);
        // Torn writes keep no sector (0), every sector (1), or a random subset of their sectors.
        let sectors = rng.u32(..8);
        for (number, change) in begun.into_iter().enumerate() {
            if number < flushed {
                content.apply(change);
            } else {
                content.tear(change, sectors, rng);
            }
        }
        content.next_write_fails = false;
    }

    /// True if a write in progress has more than one sector, so that a power cut can tear it.
    pub(super) fn can_tear(&self) -> bool {
        self.content().pending.iter().any(|change| {
            matches!(change, Change::Write { offset, bytes, .. }
                if offset % SECTOR + bytes.len() > SECTOR)
        })
    }

    /// Makes the next write fail.
    pub(super) fn fail_next_write(&self) {
        self.content().next_write_fails = true;
    }

    /// Withdraws the failure of the next write, if that write has not come yet.
    pub(super) fn spare_next_write(&self) {
        self.content().next_write_fails = false;
    }

    /// Flips a bit of a record in the journal. Returns false if the chosen file has no record yet.
    pub(super) fn flip_bit(&self, rng: &mut Rng) -> bool {
        let mut content = self.content();
        // Files older than the last snapshot are never read again.
        let snapshots = content.durable.keys().map(|name| match name {
            FileName::Snapshot(number) => *number,
            FileName::Segment(_) => 0,
        });
        let first = snapshots.max().unwrap_or(0);
        let files = content.durable.iter_mut();
        let mut files: Vec<_> = files.filter(|(name, _)| name.number() >= first).collect();
        if files.is_empty() {
            return false;
        }
        let (_, file) = files.swap_remove(rng.usize(..files.len()));
        let end = file.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        if end <= HEADER {
            return false;
        }
        file[rng.usize(HEADER..end)] ^= 1 << rng.u32(..8);
        true
    }

    /// Erases a file from `offset` on, and all later files.
    pub(super) fn truncate(&self, name: FileName, offset: usize) {
        let durable = &mut self.content().durable;
        match (name, durable.get_mut(&name)) {
            (FileName::Segment(number), Some(file)) => {
                let from = offset.min(file.len());
                file[from..].fill(0);
                durable.retain(|other, _| other.number() <= number);
            }
            // Segments are useless without their snapshot.
            (_, _) => durable.clear(),
        }
    }

    /// True if there is no file, as for a node that never ran.
    pub(super) fn is_empty(&self) -> bool {
        self.content().durable.is_empty()
    }

    /// Removes all files.
    pub(super) fn erase(&self) {
        let mut content = self.content();
        content.durable.clear();
        content.pending.clear();
    }

    /// The number of bytes that power cuts kept from being written.
    pub(super) fn lost_bytes(&self) -> u64 {
        self.content().lost_bytes
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        // A run has only one thread, so waiting for the lock would be waiting forever.
        self.0.try_lock().expect("the content is not in use")
    }

    fn enqueue(&self, change: Change) {
        self.content().pending.push(change);
    }

    /// Enqueues a change that ends with a flush, which may fail.
    fn enqueue_flush(&self, change: Change) -> io::Result<()> {
        if std::mem::take(&mut self.content().next_write_fails) {
            return Err(io::Error::other("the simulated disk failed"));
        }
        self.enqueue(change);
        Ok(())
    }
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl Storage for SimulatedDisk {
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.content().durable.keys().copied().collect())
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        let content = self.content();
        let file = content.durable.get(&name).cloned().map(io::Cursor::new);
        Ok(Box::new(file.ok_or(io::ErrorKind::NotFound)?))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = position(offset)?;
        let bytes = bytes.to_vec();
        self.enqueue(Change::Write {
            name,
            offset,
            bytes,
        });
        Ok(())
    }

    fn sync(&mut self, _: FileName) -> io::Result<()> {
        self.enqueue_flush(Change::Sync)
    }

    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()> {
        let from = position(from)?;
        let to = position(to)?;
        self.enqueue_flush(Change::Grow { name, from, to })
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut content = Vec::new();
        fill(&mut content)?;
        if self.is_empty() {
            // This is the first file of a new node. Nothing depends on it yet, so a crash during
            // its creation need not be simulated.
            self.content().apply(Change::Create { name, content });
        } else if self.content().bug == Some(Bug::RenameBeforeFlush) {
            // The name is durable before the content is.
            let zeros = vec![0; content.len()];
            self.content().apply(Change::Create {
                name,
                content: zeros,
            });
            self.write(name, 0, &content)?;
        } else {
            self.enqueue_flush(Change::Create { name, content })?;
        }
        Ok(())
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.enqueue(Change::Remove(name));
        Ok(())
    }
}
