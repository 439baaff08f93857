//! The files of a simulated node, and the effect of a power loss on them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use fastrand::Rng;
use quorate_journal::FileName;

use crate::totals::{Count, Totals};

/// A disk writes this many bytes completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;

#[derive(Default)]
pub(super) struct Disk {
    files: BTreeMap<FileName, File>,
    /// The removed files, any of which a power loss may bring back.
    removed: Vec<(FileName, File)>,
}

#[derive(Default)]
pub(super) struct File {
    /// The content as a process reads it, through the cache of the operating system.
    pub(super) bytes: Vec<u8>,
    /// The durable content of each sector that the disk has yet to store, by its offset.
    before: BTreeMap<usize, Vec<u8>>,
    /// Those of these sectors that the next flush will write.
    dirty: BTreeSet<usize>,
}

impl Disk {
    pub(super) fn names(&self) -> Vec<FileName> {
        self.files.keys().copied().collect()
    }

    pub(super) fn file(&mut self, name: FileName) -> io::Result<&mut File> {
        Ok(self.files.get_mut(&name).ok_or(io::ErrorKind::NotFound)?)
    }

    pub(super) fn create(&mut self, name: FileName, bytes: Vec<u8>) {
        let file = File {
            bytes,
            ..File::default()
        };
        self.files.insert(name, file);
    }

    pub(super) fn remove(&mut self, name: FileName) {
        self.removed.extend(self.files.remove_entry(&name));
    }

    pub(super) fn flush_all(&mut self) {
        self.files.values_mut().for_each(File::flush);
    }

    pub(super) fn lose_power(&mut self, rng: &mut Rng, totals: &mut Totals) {
        for (name, file) in self.removed.drain(..).rev().take(4) {
            if rng.bool() {
                self.files.entry(name).or_insert(file);
            }
        }
        for file in self.files.values_mut() {
            file.dirty.clear();
            let unflushed = file.before.len();
            file.before.retain(|_, _| rng.bool());
            match file.before.len() {
                0 => {}
                lost if lost == unflushed => totals.add(Count::LostWrite),
                _ => totals.add(Count::TornWrite),
            }
            for (offset, old) in std::mem::take(&mut file.before) {
                file.bytes[offset..offset + old.len()].copy_from_slice(&old);
            }
        }
    }
}

impl File {
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len();
        if end > self.bytes.len() {
            return Err(io::Error::other("a write goes beyond the end of its file"));
        }
        for start in sector_starts(offset..end) {
            let sector = &self.bytes[start..self.bytes.len().min(start + SECTOR_BYTES)];
            // Recovery writes many zeros over zeros, which no power loss can tear.
            let part = start.max(offset)..end.min(start + SECTOR_BYTES);
            if self.bytes[part.clone()] != bytes[part.start - offset..part.end - offset] {
                self.before.entry(start).or_insert_with(|| sector.to_vec());
            }
            if self.before.contains_key(&start) {
                self.dirty.insert(start);
            }
        }
        self.bytes[offset..end].copy_from_slice(bytes);
        Ok(())
    }

    pub(super) fn unflushed_sectors(&self) -> usize {
        self.dirty.len()
    }

    pub(super) fn flush(&mut self) {
        for start in std::mem::take(&mut self.dirty) {
            self.before.remove(&start);
        }
    }

    /// Marks the sectors as clean without writing them, as Linux does when a flush fails.
    pub(super) fn fail_flush(&mut self) {
        self.dirty.clear();
    }

    /// Truncates the file or extends it with zeros, and flushes it.
    pub(super) fn set_length(&mut self, length: usize) {
        self.flush();
        self.bytes.truncate(length);
        self.before.retain(|start, old| {
            old.truncate(length.saturating_sub(*start));
            !old.is_empty()
        });
        // Unlike `resize`, this is fast in a build without optimisation.
        self.bytes.append(&mut vec![0; length - self.bytes.len()]);
    }
}

/// The offsets of the sectors that overlap `range`.
pub(super) fn sector_starts(range: Range<usize>) -> impl Iterator<Item = usize> {
    (range.start / SECTOR_BYTES * SECTOR_BYTES..range.end).step_by(SECTOR_BYTES)
}
