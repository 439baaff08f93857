//! The recordings of `quorate serve --record`: their files, their reader and their replay.
//!
//! They have the format of [`format`](mod@format), with the member's settings and the
//! commands and answers of its clients.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_machine::{Coins, Machine, Output, State, Step};
use quorate_runtime::files;
use serde::de::DeserializeOwned;

use crate::served::{Answer, Command};
use crate::settings::Settings;
use format::{Entry as AnyEntry, MAGIC};

pub mod format;

pub use format::{Header, Recorder};

/// The [call](Command::Call) that is recorded for a flush, which deletes every key.
pub const FLUSH: &str = "FLUSHDB";

/// The maximum length of a frame, in bytes. It bounds the memory that is allocated for a frame
/// whose length field is damaged.
const FRAME_BYTES_MAX: usize = 1 << 28;

// The indexes of the variants of `Entry` that a reader may skip.
const BOOT: u8 = 0;
const INPUTS: u8 = 1;
const REQUEST: u8 = 3;
const REPLY: u8 = 4;
const CHOICES: u8 = 5;

/// An entry of a member's recording.
pub type Entry<M> = AnyEntry<M, Command, Answer>;

/// The settings as the header of a recording holds them.
///
/// # Errors
///
/// If a path in the settings is not UTF-8.
pub fn header_settings(settings: &Settings) -> io::Result<String> {
    toml::to_string(settings).map_err(io::Error::other)
}

/// The settings of the member that made a recording.
///
/// # Errors
///
/// If this version cannot parse the recorded settings.
pub fn settings(recording: &Recording) -> Result<Settings, RecordingError> {
    toml::from_str(&recording.header.settings)
        .map_err(|error| RecordingError::Settings(error.message().to_string()))
}

/// Creates a file and begins a recording in it. `started` is the time at which the member started.
///
/// # Errors
///
/// If the file exists or cannot be written, or [`header_settings`] fails. An existing file is left
/// unchanged.
pub fn create(path: &Path, settings: &Settings, started: Instant) -> io::Result<Recorder> {
    let settings = header_settings(settings)?;
    let file = files::private().create_new(true).open(path)?;
    let booted_at_us = u64::try_from(since_epoch(started).as_micros()).unwrap_or(u64::MAX);
    Recorder::begin(file, settings, booted_at_us)
}

/// Converts an instant to the time since 1970. This needs simultaneous readings of the monotonic
/// clock and the wall clock. Any delay between the two readings shifts all recorded times, so the
/// pair with the shortest delay is used.
fn since_epoch(moment: Instant) -> Duration {
    let readings = (0..READINGS).map(|_| {
        let before = moment.elapsed();
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let between = moment.elapsed().saturating_sub(before);
        let then = now.unwrap_or_default().saturating_sub(before);
        (between, then)
    });
    readings.min().unwrap_or_default().1
}

/// The number of pairs of clock readings among which [`since_epoch`] chooses.
const READINGS: u32 = 16;

/// An open recording.
pub struct Recording {
    /// The settings and the boot time of the recorded member.
    pub header: Header,
    from: Box<dyn Read>,
    frames: usize,
}

impl fmt::Debug for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recording({:?})", self.header)
    }
}

impl Recording {
    /// Opens a recording, and reads its header.
    ///
    /// # Errors
    ///
    /// If the input cannot be read, or is not a recording.
    pub fn open(mut from: impl Read + 'static) -> Result<Self, RecordingError> {
        let mut magic = [0; 8];
        match from.read_exact(&mut magic) {
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => {
                return Err(RecordingError::Unreadable(error));
            }
            Ok(()) if magic == MAGIC => {}
            Ok(()) | Err(_) => return Err(RecordingError::NotARecording),
        }
        let mut from: Box<dyn Read> = Box::new(from);
        let header = frame(&mut from, 0)?.ok_or(RecordingError::NotARecording)?;
        let header = decode(&header, 0)?;
        Ok(Self {
            header,
            from,
            frames: 1,
        })
    }

    /// Reads the next entry. Returns `None` at the end, or if the rest is an incomplete frame.
    ///
    /// # Errors
    ///
    /// If the recording cannot be read, or is damaged.
    pub fn entry<M: Machine, C: DeserializeOwned, A: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<AnyEntry<M, C, A>>, RecordingError> {
        self.entry_except(&[])
    }

    /// Reads the next entry that is a request, a reply or a list of outputs. Other entries are
    /// skipped.
    ///
    /// # Errors
    ///
    /// The same as for [`Recording::entry`].
    pub fn observation<M: Machine, C: DeserializeOwned, A: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<AnyEntry<M, C, A>>, RecordingError> {
        self.entry_except(&[BOOT, INPUTS, CHOICES])
    }

    /// Reads the next entry that concerns the machine, with the coins for the steps in that entry.
    fn entry_with_coins<M: Machine>(
        &mut self,
    ) -> Result<Option<(AnyEntry<M>, Coins)>, RecordingError> {
        let mut outcomes = Vec::new();
        loop {
            match self.entry_except(&[REQUEST, REPLY])? {
                Some(AnyEntry::Choices(recorded)) => outcomes = recorded,
                entry => return Ok(entry.map(|entry| (entry, Coins::given(&outcomes)))),
            }
        }
    }

    /// Reads the next entry whose enum variant does not have an index in `skipped`.
    fn entry_except<M: Machine, C: DeserializeOwned, A: DeserializeOwned>(
        &mut self,
        skipped: &[u8],
    ) -> Result<Option<AnyEntry<M, C, A>>, RecordingError> {
        while let Some(content) = frame(&mut self.from, self.frames)? {
            self.frames += 1;
            // postcard begins an enum with the index of its variant, so other entries can be
            // skipped without decoding them.
            if content.first().is_none_or(|first| !skipped.contains(first)) {
                return decode(&content, self.frames - 1).map(Some);
            }
        }
        Ok(None)
    }
}

fn frame(from: &mut Box<dyn Read>, number: usize) -> Result<Option<Vec<u8>>, RecordingError> {
    let mut head = [0; 8];
    if !fill(from, &mut head)? {
        return Ok(None);
    }
    let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let damaged = |how| RecordingError::Damaged { number, how };
    let length = usize::try_from(word(0)).unwrap_or(usize::MAX);
    if length > FRAME_BYTES_MAX {
        return Err(damaged("its length is too large"));
    }
    let mut content = std::vec![0; length];
    if !fill(from, &mut content)? {
        return Ok(None);
    }
    if word(4) != crc32fast::hash(&content) {
        return Err(damaged("its checksum is wrong"));
    }
    Ok(Some(content))
}

fn decode<T: DeserializeOwned>(content: &[u8], number: usize) -> Result<T, RecordingError> {
    let how = "its content is not of this protocol and version";
    match postcard::take_from_bytes(content) {
        Ok((value, [])) => Ok(value),
        Ok(_) | Err(_) => Err(RecordingError::Damaged { number, how }),
    }
}

/// Fills the buffer. Returns false if the recording ends before the buffer is full.
fn fill(from: &mut Box<dyn Read>, buffer: &mut [u8]) -> Result<bool, RecordingError> {
    match from.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(RecordingError::Unreadable(error)),
    }
}

/// The reason why a recording cannot be used, or how a replay differs from it.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// The recording cannot be read.
    #[error("the recording cannot be read: {0}")]
    Unreadable(io::Error),
    /// The file has another format, or another version of it.
    #[error(
        "this is no recording of this version of quorate: give a file that a recorded node wrote"
    )]
    NotARecording,
    /// This version cannot parse the recorded settings.
    #[error(
        "the settings in the recording are not understood ({0}): use the quorate that \
         made it"
    )]
    Settings(String),
    /// The recording is damaged.
    #[error(
        "frame {number} of the recording is damaged: {how}; if another version of quorate \
         made it, use that one"
    )]
    Damaged {
        /// Index of the frame, from 0.
        number: usize,
        /// Description of the damage.
        how: &'static str,
    },
    /// The machine's output differs from the recorded one.
    #[error(
        "after {steps} steps, at frame {number}, the node sent\n  {recorded}\nand the \
         machine computes\n  {computed}"
    )]
    Differs {
        /// Index of the frame, from 0.
        number: usize,
        /// The number of steps that were replayed before the difference.
        steps: usize,
        /// The machine's output now, or `nothing`.
        computed: String,
        /// The recorded output.
        recorded: String,
    },
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed<M: Machine> {
    /// The number of steps that were replayed.
    pub steps: usize,
    /// The number of outputs that were compared.
    pub outputs: usize,
    /// The number of outputs that the node had not yet sent when the recording ended.
    pub unsent: usize,
    /// The final state.
    pub state: State<M>,
}

/// Replays a recording, and compares all outputs. The machine's random choices have the recorded
/// outcomes.
///
/// # Errors
///
/// The first difference, or a problem with the recording.
pub fn replay<M: Machine>(
    machine: &M,
    recording: &mut Recording,
) -> Result<Replayed<M>, RecordingError> {
    let mut unsent = VecDeque::new();
    let Some((AnyEntry::Boot(durable), coins)) = recording.entry_with_coins::<M>()? else {
        return Err(RecordingError::Damaged {
            number: 1,
            how: "it is not a boot",
        });
    };
    let mut state = take_step(coins.boot(machine, durable), &mut unsent);
    let mut steps = 0;
    let mut outputs = 0;
    while let Some((entry, coins)) = recording.entry_with_coins::<M>()? {
        match entry {
            AnyEntry::Inputs { inputs, .. } => {
                for input in inputs {
                    state = take_step(coins.step(machine, state, input), &mut unsent);
                    steps += 1;
                }
            }
            AnyEntry::Outputs {
                outputs: recorded, ..
            } => {
                for recorded in recorded {
                    let computed = unsent.pop_front();
                    if computed.as_ref() != Some(&recorded) {
                        return Err(RecordingError::Differs {
                            number: recording.frames - 1,
                            steps,
                            computed: computed
                                .map_or("nothing".into(), |computed| format!("{computed:?}")),
                            recorded: format!("{recorded:?}"),
                        });
                    }
                    outputs += 1;
                }
            }
            AnyEntry::Boot(durable) if durable == state.durable => {
                state = take_step(coins.boot(machine, durable), &mut unsent);
            }
            AnyEntry::Boot(_) => {
                return Err(RecordingError::Damaged {
                    number: recording.frames - 1,
                    how: "it is a second boot, from another disk",
                });
            }
            AnyEntry::Request { .. } | AnyEntry::Reply { .. } | AnyEntry::Choices(_) => {}
        }
    }
    Ok(Replayed {
        steps,
        outputs,
        unsent: unsent.len(),
        state,
    })
}

fn take_step<M: Machine>(step: Step<M>, unsent: &mut VecDeque<Output<M>>) -> State<M> {
    let Step { state, sealed } = step;
    let Ok(outputs) = sealed.persist(|_| Ok::<(), std::convert::Infallible>(()));
    unsent.extend(outputs);
    state
}
