//! Writes a snapshot, and removes the files that it replaces.

use std::io::{self, Write};

use crate::error::catch_panic;
use crate::format::{Notes, RecordBuffer, encode_note};
use crate::storage::remove_before;
use crate::{FileName, Fill, Problem, Storage};

/// The length from which a record of a snapshot takes no further change, in bytes.
const RECORD_BYTES: usize = 1 << 18;

/// A copy of the state. It passes the encoding of the default value to its argument, and then that
/// of each change which leads from there to the state.
pub(crate) type WholeState =
    Box<dyn FnOnce(&mut dyn FnMut(Vec<u8>) -> Result<(), Problem>) -> Result<(), Problem> + Send>;

/// A snapshot that has yet to be written.
pub(crate) struct Snapshot {
    pub(crate) storage: Box<dyn Storage>,
    /// The number of the segment that follows the snapshot.
    pub(crate) number: u64,
    pub(crate) header: Vec<u8>,
    pub(crate) state: WholeState,
    pub(crate) notes: Notes,
}

impl Snapshot {
    /// Makes the snapshot durable, removes the files that it covers, and returns its length. After
    /// a failure or a panic, the journal still holds everything.
    pub(crate) fn write(self) -> Result<u64, Problem> {
        catch_panic(|| self.create())
            .unwrap_or_else(|panic| Err(Problem::Unwritable(io::Error::other(panic))))
    }

    fn create(mut self) -> Result<u64, Problem> {
        let mut filled = Ok(0);
        let fill: Fill<'_> = Box::new(|file| {
            // A panic in the user's code is caught here, so that the storage can clean up.
            filled = catch_panic(|| write_content(file, &self.header, self.state, &self.notes))
                .unwrap_or_else(|panic| Err(Problem::Unencodable(panic)));
            match filled {
                Ok(_) => Ok(()),
                Err(_) => Err(io::ErrorKind::Other.into()),
            }
        });
        let created = self.storage.create(FileName::Snapshot(self.number), fill);
        let length = filled?;
        created
            .and_then(|()| remove_before(&mut *self.storage, self.number))
            .map_err(Problem::Unwritable)?;
        Ok(length)
    }
}

fn write_content(
    file: &mut dyn Write,
    header: &[u8],
    state: WholeState,
    notes: &Notes,
) -> Result<u64, Problem> {
    file.write_all(header).map_err(Problem::Unwritable)?;
    let mut end = header.len() as u64;
    let mut number = 0;
    let mut write = |record: &mut RecordBuffer| {
        number += 1;
        let sealed = record.seal(number, end);
        end += sealed.len() as u64;
        file.write_all(sealed).map_err(Problem::Unwritable)?;
        record.clear();
        Ok::<(), Problem>(())
    };
    let mut record = RecordBuffer::new();
    state(&mut |value| {
        if record.length() >= RECORD_BYTES {
            write(&mut record)?;
        }
        record.push(&value)
    })?;
    for (key, content) in notes {
        record.push(&encode_note(key, content))?;
    }
    write(&mut record)?;
    // An empty record shows that the snapshot is complete.
    write(&mut record)?;
    Ok(end)
}
