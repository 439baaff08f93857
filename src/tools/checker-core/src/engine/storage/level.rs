//! The states of one level of the search, packed into bytes and kept in memory or on disk.

use std::collections::VecDeque;
use std::env;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use serde::{Deserialize, Serialize};

use crate::engine::storage::ids_and_hashes::{StateVector, short};
use crate::error::SearchError;

/// State vectors that are expanded, sent and stored together. Each vector is prefixed by its
/// length.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Chunk(Vec<u32>);

impl Chunk {
    /// The vectors in order.
    pub(crate) fn vectors(&self) -> impl Iterator<Item = &StateVector> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (len, numbers) = rest.split_first()?;
            let vector;
            (vector, rest) = numbers.split_at_checked(*len as usize)?;
            Some(vector)
        })
    }

    pub(crate) fn push(&mut self, vector: &StateVector) {
        self.0.push(short(vector.len()));
        self.0.extend_from_slice(vector);
    }

    /// Packs the numbers into byte planes: the lowest byte of every number, then the second byte,
    /// and so on. High planes that are all zero are omitted.
    fn pack(&self) -> Vec<u8> {
        // The OR has the same highest bit as the maximum. It starts at 1 because `ilog2` panics on
        // 0.
        let width = self.0.iter().fold(1, |bits, number| bits | number).ilog2() as usize / 8 + 1;
        let mut bytes = Vec::with_capacity(width * self.0.len());
        for byte in 0..width {
            bytes.extend(
                self.0
                    .iter()
                    .map(|number| (number >> (8 * byte)).to_le_bytes()[0]),
            );
        }
        bytes
    }

    fn unpack(bytes: &[u8], len: usize) -> Self {
        let mut numbers = vec![0; len];
        for (byte, plane) in bytes.chunks(len).enumerate() {
            for (number, part) in numbers.iter_mut().zip(plane) {
                *number |= u32::from(*part) << (8 * byte);
            }
        }
        Self(numbers)
    }
}

enum Place {
    Memory(Vec<u8>),
    Disk { start: u64, len: usize },
}

struct Packed {
    states: usize,
    numbers: usize,
    place: Place,
}

/// A queue of states. States beyond the memory budget spill to an unnamed temporary file. If that
/// write fails, they stay in memory.
#[derive(Default)]
pub(crate) struct Level {
    chunks: VecDeque<Packed>,
    /// The chunk that is being filled, and the number of states in it.
    open: (Chunk, usize),
    states: usize,
    /// Bytes that may still be kept in memory.
    room: usize,
    file: Option<File>,
}

impl Level {
    /// An empty level that keeps up to `room` bytes in memory.
    pub(crate) fn new(room: usize) -> Self {
        Self {
            room,
            ..Self::default()
        }
    }

    /// The number of states.
    pub(crate) fn states(&self) -> usize {
        self.states
    }

    /// Appends a state. It can be read after [`Level::seal`].
    #[inline]
    pub(crate) fn push(&mut self, vector: &StateVector) {
        let (Chunk(numbers), count) = &mut self.open;
        numbers.push(short(vector.len()));
        numbers.extend_from_slice(vector);
        *count += 1;
        self.states += 1;
        // Small levels have small chunks, so that workers can share them.
        if (self.states / 4).clamp(4, 128) <= *count {
            self.seal();
        }
    }

    /// Ends the last chunk.
    pub(crate) fn seal(&mut self) {
        let states = std::mem::take(&mut self.open.1);
        let numbers = self.open.0.0.len();
        if states == 0 {
            return;
        }
        let bytes = self.open.0.pack();
        self.open.0.0.clear();
        let place = if self.room < bytes.len()
            && let Ok(start) = self.write(&bytes)
        {
            Place::Disk {
                start,
                len: bytes.len(),
            }
        } else {
            self.room = self.room.saturating_sub(bytes.len());
            Place::Memory(bytes)
        };
        self.chunks.push_back(Packed {
            states,
            numbers,
            place,
        });
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(nameless_file()?),
        };
        let start = file.seek(SeekFrom::End(0))?;
        file.write_all(bytes).map(|()| start)
    }

    fn read(&self, packed: &Packed) -> Result<Chunk, SearchError> {
        match &packed.place {
            Place::Memory(bytes) => Ok(Chunk::unpack(bytes, packed.numbers)),
            Place::Disk { start, len } => {
                let mut file = self.file.as_ref().expect("it was written");
                let mut bytes = vec![0; *len];
                let read = file
                    .seek(SeekFrom::Start(*start))
                    .and_then(|_| file.read_exact(&mut bytes));
                read.map_err(|error| SearchError::SpilledStates {
                    reason: error.to_string(),
                })?;
                Ok(Chunk::unpack(&bytes, packed.numbers))
            }
        }
    }

    /// The chunks in order. A chunk that cannot be read back from disk yields an error.
    pub(crate) fn chunks(&self) -> impl ExactSizeIterator<Item = Result<Chunk, SearchError>> {
        self.chunks.iter().map(|packed| self.read(packed))
    }

    /// Takes the chunk at an index, if there is one.
    pub(crate) fn take(&mut self, at: usize) -> Result<Option<Chunk>, SearchError> {
        let Some(packed) = self.chunks.remove(at) else {
            return Ok(None);
        };
        self.states -= packed.states;
        self.read(&packed).map(Some)
    }
}

/// Creates a temporary file and removes its name, so that its space is freed however the process
/// ends. The crate `tempfile` would tie the engine's build to `rustix`, whose features change with
/// many a dependency that a user adds.
fn nameless_file() -> io::Result<File> {
    let name = format!("quorate-{}-{:x}", std::process::id(), fastrand::u64(..));
    let path = env::temp_dir().join(name);
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Level;

    proptest! {
        #[test]
        fn states_come_back_from_memory_and_disk_in_order(
            vectors in vec(vec(any::<u32>(), 0..9), 0..300),
            shift in 0..32_u32,
            room in 0..2_000_usize,
        ) {
            let vectors: Vec<Vec<u32>> =
                vectors.iter().map(|all| all.iter().map(|n| n >> shift).collect()).collect();
            let mut level = Level::new(room);
            let mut back = Vec::new();
            vectors.iter().for_each(|vector| level.push(vector));
            level.seal();
            for chunk in level.chunks() {
                back.extend(chunk.expect("a temporary file").vectors().map(<[u32]>::to_vec));
            }
            prop_assert_eq!((level.states(), back), (vectors.len(), vectors));
        }
    }
}
