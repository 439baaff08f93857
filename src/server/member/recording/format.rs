//! Recordings of a node's inputs and outputs, for replay and for checking histories.
//!
//! A recording covers one boot of one node. A machine is deterministic apart from its random
//! choices, whose outcomes are recorded too. So a replay can run the inputs through
//! [`quorate_machine::Coins::step`] and compare the outputs. The recording also has the requests
//! and replies of clients, with times, which form a history. This module writes recordings,
//! and its parent reads and replays them.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `qrtrec` and the version of the format |
//! | any | frames: first the [`Header`], then one for each [`Entry`] |
//!
//! | frame, bytes | content |
//! |---|---|
//! | 4 | length of the content |
//! | 4 | CRC-32 of the content |
//! | any | the content, in postcard |
//!
//! Each frame is passed to the operating system before its outputs leave the node, so the recording
//! of a killed node has everything that it sent. Frames are not flushed to the disk: a power
//! failure may lose them. The last frame may be cut off.

use std::fmt;
use std::io::{self, Write};
use std::time::Duration;

use quorate_machine::{CallId, Input, Machine, Output};
use quorate_runtime::{Observed, Observer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first bytes of a recording, which end in the version of the format.
pub(super) const MAGIC: [u8; 8] = *b"qrtrec\0\x02";

/// The first frame of a recording, which says how and when the node was started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The node's settings, in any form from which its program can rebuild the machine.
    pub settings: String,
    /// The time of the boot by the host's clock, in microseconds since the Unix epoch.
    pub booted_at_us: u64,
}

/// An entry of a recording. `C` and `A` are the commands and answers of clients, if the program
/// records them. Times are in microseconds since the boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "C: Serialize, A: Serialize",
    deserialize = "C: DeserializeOwned, A: DeserializeOwned"
))]
pub enum Entry<M: Machine, C = (), A = ()> {
    /// The node boots from this state.
    Boot(M::Durable),
    /// The inputs of one batch. Each input is one step of the machine.
    Inputs {
        /// The time of the batch, in microseconds since the boot.
        at_us: u64,
        /// The inputs, in order.
        inputs: Vec<Input<M>>,
    },
    /// Outputs that leave the node, because their batch is durable.
    Outputs {
        /// The time of their release, in microseconds since the boot.
        at_us: u64,
        /// The outputs, in order.
        outputs: Vec<Output<M>>,
    },
    /// A client's command.
    Request {
        /// The time of the request, in microseconds since the boot.
        at_us: u64,
        /// Pairs the request with the [`Entry::Reply`] of the same id, if there is one.
        call_id: CallId,
        /// The command, in the form that the program records. This need not be what the client
        /// sent: the server records a batch of transactions as several commands on single keys.
        command: C,
    },
    /// The answer to a client. Without one, the outcome of the command is unknown.
    Reply {
        /// The time of the answer, in microseconds since the boot.
        at_us: u64,
        /// The id of the [`Entry::Request`] that is answered.
        call_id: CallId,
        /// The result of the recorded command, which may be only a part of the client's reply.
        answer: A,
    },
    /// The outcomes of the machine's [random choices](quorate_machine::Outbox::choose) in the next
    /// [`Entry::Boot`] or [`Entry::Inputs`], in order. Absent if the machine made no choice.
    Choices(Vec<usize>),
}

/// Writes a recording.
pub struct Recorder(Box<dyn Write + Send>);

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Recorder")
    }
}

impl Recorder {
    /// Begins a recording by writing its header to `to`. `booted_at_us` is the time of the node's
    /// boot, in microseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// If the header cannot be written.
    pub fn begin(
        mut to: impl Write + Send + 'static,
        settings: String,
        booted_at_us: u64,
    ) -> io::Result<Self> {
        to.write_all(&MAGIC)?;
        let mut recorder = Self(Box::new(to));
        recorder.write(&Header {
            settings,
            booted_at_us,
        })?;
        Ok(recorder)
    }

    fn choices<M: Machine>(&mut self, outcomes: &[usize]) -> io::Result<()> {
        if outcomes.is_empty() {
            return Ok(());
        }
        self.write(&Entry::<M>::Choices(outcomes.to_vec()))
    }

    /// Records a client's command.
    ///
    /// # Errors
    ///
    /// If the entry cannot be written.
    pub fn request<M: Machine>(
        &mut self,
        at: Duration,
        call_id: CallId,
        command: impl Serialize,
    ) -> io::Result<()> {
        let at_us = micros(at);
        self.write(&Entry::<M, _, ()>::Request {
            at_us,
            call_id,
            command,
        })
    }

    /// Records the answer to a client.
    ///
    /// # Errors
    ///
    /// If the entry cannot be written.
    pub fn reply<M: Machine>(
        &mut self,
        at: Duration,
        call_id: CallId,
        answer: impl Serialize,
    ) -> io::Result<()> {
        let at_us = micros(at);
        self.write(&Entry::<M, (), _>::Reply {
            at_us,
            call_id,
            answer,
        })
    }

    fn write(&mut self, content: &impl Serialize) -> io::Result<()> {
        let mut frame = postcard::to_extend(content, std::vec![0; 8]).map_err(io::Error::other)?;
        let (head, content) = frame.split_at_mut(8);
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        head[..4].copy_from_slice(&length.to_le_bytes());
        head[4..].copy_from_slice(&crc32fast::hash(content).to_le_bytes());
        self.0.write_all(&frame)
    }
}

impl<M: Machine> Observer<M> for Recorder {
    fn needs_inputs(&self) -> bool {
        true
    }

    fn observe(&mut self, observed: Observed<'_, M>) -> io::Result<()> {
        match observed {
            Observed::Boot { durable, outcomes } => {
                self.choices::<M>(outcomes)?;
                self.write(&Entry::<M>::Boot(durable))
            }
            // The message is recorded with the inputs of its batch.
            Observed::Message(_) => Ok(()),
            Observed::Inputs { inputs, .. } if inputs.is_empty() => Ok(()),
            Observed::Inputs {
                at,
                inputs,
                outcomes,
            } => {
                self.choices::<M>(outcomes)?;
                let at_us = micros(at);
                self.write(&Entry::<M>::Inputs { at_us, inputs })
            }
            Observed::Outputs { at, outputs } => {
                let at_us = micros(at);
                let outputs = outputs.to_vec();
                self.write(&Entry::<M>::Outputs { at_us, outputs })
            }
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
