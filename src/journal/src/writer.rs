//! Appends commits to the last segment, and decides when a snapshot is due.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use quorate_machine::encoding::Unencodable;

use crate::format::{Notes, RecordBuffer, WORD_BYTES, encode_header, encode_note};
use crate::recovery::{Apply, Segment, recover};
use crate::snapshot::{Snapshot, WholeState};
use crate::storage::write_zeros;
use crate::{FileName, Fill, Identity, JournalError, Problem, Start, Statistics, Storage};

/// The default of [`Journal::set_growth`](crate::Journal::set_growth).
const GROWTH_BYTES: u64 = 1 << 20;
/// The longest record that is appended to a segment, in bytes. A longer one begins a new segment,
/// which costs two more flushes, but never needs zeros to be written first.
const APPENDED_BYTES_MAX: usize = 8 << 20;
/// The least and the greatest number of zero bytes that are written ahead of the last record.
/// Writing more at once would delay a commit.
const AHEAD_BYTES_MIN: u64 = 1 << 16;
const AHEAD_BYTES_MAX: u64 = 1 << 22;

/// The encodings of the changes of one commit.
type Changes<'a> = &'a mut dyn Iterator<Item = Result<Vec<u8>, Unencodable>>;

/// A snapshot that was handed to the storage.
struct RunningSnapshot {
    /// Set when the job ends: the length of the snapshot, or `None` if it has failed.
    outcome: Arc<OnceLock<Option<u64>>>,
    /// The length of the segments that the snapshot replaces.
    covered_bytes: u64,
}

/// A journal of encoded changes.
pub(crate) struct Writer {
    storage: Box<dyn Storage>,
    identity: Identity,
    segment: Segment,
    /// The number of the last record. The default value of a new journal is record 1.
    last_record: u64,
    record: RecordBuffer,
    /// True if the next commit writes the whole state anew, as it must if the journal has another
    /// default than this program, or other names for a map's keys.
    is_outdated: bool,
    /// True if the next record must begin a new segment.
    needs_new_segment: bool,
    notes: Notes,
    has_failed: bool,
    /// The length of the earlier segments that no snapshot covers.
    earlier_bytes: u64,
    snapshot_bytes: u64,
    growth_bytes: u64,
    /// The length of the segments when the last snapshot failed, or 0 if it succeeded. The next
    /// attempt waits until the segments have grown well beyond this length.
    failed_at_bytes: u64,
    running: Option<RunningSnapshot>,
    commits: u64,
    snapshots: u64,
    failed_snapshots: u64,
}

impl Writer {
    /// `default` is the encoding of the program's default state.
    pub(crate) fn open(
        storage: Box<dyn Storage>,
        identity: &Identity,
        start: Start,
        default: Result<Vec<u8>, Unencodable>,
        apply: Apply<'_>,
    ) -> Result<Self, JournalError> {
        let place = storage.place();
        let default = default.map_err(|error| Problem::from(error).at(&place))?;
        let names = storage
            .names()
            .map_err(|error| Problem::Unusable(error).at(&place))?;
        let mut writer = Self {
            storage,
            identity: identity.clone(),
            segment: Segment::default(),
            last_record: 0,
            record: RecordBuffer::new(),
            is_outdated: false,
            needs_new_segment: false,
            notes: Notes::new(),
            has_failed: false,
            earlier_bytes: 0,
            snapshot_bytes: 0,
            growth_bytes: GROWTH_BYTES,
            failed_at_bytes: 0,
            running: None,
            commits: 0,
            snapshots: 0,
            failed_snapshots: 0,
        };
        match start {
            Start::Bootstrap if !names.is_empty() => return Err(Problem::Exists.at(&place)),
            Start::Recover if names.is_empty() => return Err(Problem::Missing.at(&place)),
            Start::Bootstrap => writer
                .bootstrap(&default)
                .map_err(|problem| problem.at(&place))?,
            Start::Recover => {
                let recovered = recover(&mut *writer.storage, &names, identity, apply)?;
                writer.segment = recovered.segment;
                writer.last_record = recovered.last_record;
                writer.is_outdated =
                    recovered.default != Some(default) || recovered.spellings.has_outdated_keys();
                writer.needs_new_segment = recovered.needs_new_segment;
                writer.notes = recovered.notes;
                writer.earlier_bytes = recovered.earlier_bytes;
                writer.snapshot_bytes = recovered.snapshot_bytes;
            }
        }
        Ok(writer)
    }

    fn bootstrap(&mut self, default: &[u8]) -> Result<(), Problem> {
        self.record.push(default)?;
        self.begin_segment().map_err(Problem::Unwritable)
    }

    /// The path of the segment that is being written.
    pub(crate) fn path(&self) -> PathBuf {
        FileName::Segment(self.segment.number).path_in(&*self.storage)
    }

    pub(crate) fn set_note(&mut self, key: &[u8], content: Vec<u8>) {
        // A note that no record can hold fails the next commit.
        self.has_failed |= self.record.push(&encode_note(key, &content)).is_err();
        self.notes.insert(key.into(), content);
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = &[u8]> {
        self.notes.values().map(Vec::as_slice)
    }

    pub(crate) fn set_growth(&mut self, bytes: u64) {
        self.growth_bytes = bytes;
    }

    pub(crate) fn statistics(&self) -> Statistics {
        let mut statistics = Statistics {
            commits: self.commits,
            bytes: self.bytes(),
            snapshots: self.snapshots,
            failed_snapshots: self.failed_snapshots,
        };
        // A snapshot may have ended since the last commit.
        if let Some(running) = &self.running {
            match running.outcome.get() {
                Some(Some(_)) => {
                    statistics.snapshots += 1;
                    statistics.bytes -= running.covered_bytes;
                }
                Some(None) => statistics.failed_snapshots += 1,
                None => {}
            }
        }
        statistics
    }

    fn bytes(&self) -> u64 {
        self.earlier_bytes + self.segment.end
    }

    /// Commits `changes`, unless an earlier commit has failed. Retrying would be unsafe: a failed
    /// flush may mark the pages as clean, so that the next flush succeeds without writing them
    /// (Rebello et al., *Can Applications Recover from fsync Failures?*, USENIX ATC 2020).
    ///
    /// `state` returns `None` while no snapshot can take the place of the segments.
    pub(crate) fn commit(
        &mut self,
        changes: Changes<'_>,
        state: &dyn Fn() -> Option<WholeState>,
    ) -> Result<(), JournalError> {
        if self.has_failed {
            return Err(Problem::Failed.at(&self.path()));
        }
        // Set in advance, so that a panic in the user's `Serialize` counts as a failure too.
        self.has_failed = true;
        self.try_commit(changes, state)
            .map_err(|problem| problem.at(&self.path()))?;
        self.has_failed = false;
        Ok(())
    }

    /// Lets the next commit write the whole state in place of its changes. Returns false if that
    /// is impossible, because a snapshot is being written.
    pub(crate) fn replace_all(&mut self) -> bool {
        self.collect_snapshot();
        self.is_outdated |= self.running.is_none();
        self.is_outdated
    }

    pub(crate) fn check(&self) -> Result<(), JournalError> {
        let checked = self.storage.check();
        checked.map_err(|error| Problem::Unwritable(error).at(&self.path()))
    }

    pub(crate) fn close(&mut self) -> Result<(), JournalError> {
        if self.has_failed {
            return Err(Problem::Failed.at(&self.path()));
        }
        let name = FileName::Closed(self.segment.number);
        let header = encode_header(&self.identity, self.last_record);
        self.storage
            .create(name, Box::new(|file| file.write_all(&header)))
            .map_err(|error| Problem::Unwritable(error).at(&name.path_in(&*self.storage)))
    }

    fn try_commit(
        &mut self,
        changes: Changes<'_>,
        state: &dyn Fn() -> Option<WholeState>,
    ) -> Result<(), Problem> {
        for change in changes {
            self.record.push(&change?)?;
        }
        if self.is_outdated
            && let Some(state) = state()
        {
            return self.rewrite(state);
        }
        if self.record.is_empty() {
            return Ok(());
        }
        self.write_record().map_err(Problem::Unwritable)?;
        self.commits += 1;
        self.collect_snapshot();
        if self.is_snapshot_due()
            && let Some(state) = state()
        {
            let snapshot = self.prepare_snapshot(state)?;
            self.spawn(snapshot);
        }
        Ok(())
    }

    /// Commits by writing a snapshot, and waits for it. Nothing that the earlier program wrote
    /// remains, so later programs need not be able to read it.
    fn rewrite(&mut self, state: WholeState) -> Result<(), Problem> {
        // The state includes the changes of this commit.
        self.record.clear();
        self.snapshot_bytes = self.prepare_snapshot(state)?.write()?;
        self.earlier_bytes = 0;
        self.failed_at_bytes = 0;
        self.is_outdated = false;
        self.commits += 1;
        self.snapshots += 1;
        Ok(())
    }

    fn write_record(&mut self) -> io::Result<()> {
        let length = self.record.length();
        if length <= APPENDED_BYTES_MAX && !self.needs_new_segment {
            return self.append();
        }
        // A record this long is mostly a state that the node has received. A snapshot right now
        // would write it all again while the node is catching up, and free nothing.
        self.snapshot_bytes = self.snapshot_bytes.max(length as u64);
        self.begin_segment()
    }

    /// Appends the record to the segment, and flushes the segment to disk.
    fn append(&mut self) -> io::Result<()> {
        let name = FileName::Segment(self.segment.number);
        let record = self.record.seal(self.last_record + 1, self.segment.end);
        let end = self.segment.end + record.len() as u64;
        if end + WORD_BYTES as u64 > self.segment.length {
            let length = end + end.clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
            self.storage.grow(name, self.segment.length, length)?;
            self.segment.length = length;
        }
        self.storage.write(name, self.segment.end, record)?;
        self.storage.sync(name)?;
        self.record.clear();
        self.segment.end = end;
        self.last_record += 1;
        Ok(())
    }

    /// Continues in a new segment. It begins with the record in the buffer, if there is one.
    fn begin_segment(&mut self) -> io::Result<()> {
        let previous = self.segment;
        let number = previous.number + 1;
        let header = encode_header(&self.identity, self.last_record);
        let record = if self.record.is_empty() {
            &[]
        } else {
            self.last_record += 1;
            self.record.seal(self.last_record, header.len() as u64)
        };
        let end = (header.len() + record.len()) as u64;
        let fill: Fill<'_> = Box::new(|file| {
            file.write_all(&header)?;
            file.write_all(record)?;
            write_zeros(file, AHEAD_BYTES_MIN)
        });
        self.storage.create(FileName::Segment(number), fill)?;
        // The buffer may be huge.
        self.record = RecordBuffer::new();
        if previous.number > 0 {
            let name = FileName::Segment(previous.number);
            self.storage.trim(name, previous.end)?;
        }
        self.needs_new_segment = false;
        self.earlier_bytes += previous.end;
        self.segment = Segment {
            number,
            end,
            length: end + AHEAD_BYTES_MIN,
        };
        Ok(())
    }

    fn is_snapshot_due(&self) -> bool {
        let slack = (4 * self.snapshot_bytes).max(self.failed_at_bytes + self.snapshot_bytes);
        self.running.is_none() && self.bytes() > self.growth_bytes.saturating_add(slack)
    }

    /// Begins a new segment, and returns the snapshot that is to replace all earlier ones.
    fn prepare_snapshot(&mut self, state: WholeState) -> Result<Snapshot, Problem> {
        self.begin_segment().map_err(Problem::Unwritable)?;
        Ok(Snapshot {
            storage: self.storage.share(),
            number: self.segment.number,
            header: encode_header(&self.identity, self.last_record),
            state,
            notes: self.notes.clone(),
        })
    }

    fn spawn(&mut self, snapshot: Snapshot) {
        let outcome = Arc::new(OnceLock::new());
        self.running = Some(RunningSnapshot {
            outcome: Arc::clone(&outcome),
            covered_bytes: self.earlier_bytes,
        });
        let path = FileName::Snapshot(snapshot.number).path_in(&*self.storage);
        let finish = move |written: Result<u64, Problem>| {
            if let Err(problem) = &written {
                tracing::error!(
                    event = "snapshot_failed",
                    "the snapshot {} failed ({}): nothing is lost, but the journal grows until a \
                     snapshot succeeds",
                    path.display(),
                    problem.cause(),
                );
            }
            let _ = outcome.set(written.ok());
        };
        let finish_job = finish.clone();
        let span = tracing::Span::current();
        let job = move || span.in_scope(|| finish_job(snapshot.write()));
        if let Err(error) = self.storage.spawn(Box::new(job)) {
            finish(Err(Problem::Unwritable(error)));
        }
    }

    /// Takes note of the running snapshot, if it has ended.
    fn collect_snapshot(&mut self) {
        let Some(running) = &self.running else {
            return;
        };
        match running.outcome.get() {
            None => return,
            Some(Some(bytes)) => {
                self.snapshot_bytes = *bytes;
                self.earlier_bytes -= running.covered_bytes;
                self.failed_at_bytes = 0;
                self.snapshots += 1;
            }
            Some(None) => {
                self.failed_at_bytes = self.bytes();
                self.failed_snapshots += 1;
            }
        }
        self.running = None;
    }
}
