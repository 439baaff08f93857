//! The files of a simulated node, and the effect of a power loss on them.

use std::collections::BTreeMap;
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
    /// The durable content of each sector that was written since the last flush, by its offset.
    before: BTreeMap<usize, Vec<u8>>,
}

impl Disk {
    pub(super) fn names(&self) -> Vec<FileName> {
        self.files.keys().copied().collect()
    }

    pub(super) fn file(&mut self, name: FileName) -> io::Result<&mut File> {
        Ok(self.files.get_mut(&name).ok_or(io::ErrorKind::NotFound)?)
    }

    pub(super) fn create(&mut self, name: FileName, bytes: Vec<u8>) {
        let before = BTreeMap::new();
        self.files.insert(name, File { bytes, before });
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
            self.before.entry(start).or_insert_with(|| sector.to_vec());
        }
        self.bytes[offset..end].copy_from_slice(bytes);
        Ok(())
    }

    pub(super) fn unflushed_sectors(&self) -> usize {
        self.before.len()
    }

    pub(super) fn flush(&mut self) {
        self.before.clear();
    }

    /// Truncates the file or extends it with zeros, and flushes it.
    pub(super) fn set_length(&mut self, length: usize) {
        self.flush();
        self.bytes.truncate(length);
        // Unlike `resize`, this is fast in a build without optimisation.
        self.bytes.append(&mut vec![0; length - self.bytes.len()]);
    }
}

/// The offsets of the sectors that overlap `range`.
pub(super) fn sector_starts(range: Range<usize>) -> impl Iterator<Item = usize> {
    (range.start / SECTOR_BYTES * SECTOR_BYTES..range.end).step_by(SECTOR_BYTES)
}
