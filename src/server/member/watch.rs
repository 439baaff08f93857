//! The observer of a member's event loop, which counts messages and events by type, logs events,
//! and writes the recording if there is one.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};
use std::io;

use quorate_machine::{Machine, NodeId, Output};
use quorate_runtime::{Observed, Observer};

use super::recording::Recorder;

/// All that a member keeps about the inputs and outputs of its machine.
#[derive(Debug)]
pub struct Watch {
    node: NodeId,
    pub(super) file: Option<Recorder>,
    /// Messages that the transport has delivered.
    pub received: TypeCounts,
    /// Messages passed to the transport.
    pub sent: TypeCounts,
    /// Events of the machine.
    pub events: TypeCounts,
}

impl Watch {
    pub(super) fn new(node: NodeId, file: Option<Recorder>) -> Self {
        Self {
            node,
            file,
            received: TypeCounts::default(),
            sent: TypeCounts::default(),
            events: TypeCounts::default(),
        }
    }

    fn count<M: Machine>(&mut self, output: &Output<M>) {
        match output {
            Output::Send { to, message } if *to != self.node => self.sent.count(message),
            Output::Event(event) => {
                self.events.count(event);
                // Events may hold the keys and values of clients, so they are logged only at the
                // debug level.
                tracing::debug!(
                    target: "quorate_server::events",
                    node = %self.node,
                    event = VariantName::of(event).text(),
                    "{event:?}"
                );
            }
            Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => {}
        }
    }
}

impl<M: Machine> Observer<M> for Watch {
    fn needs_inputs(&self) -> bool {
        self.file.is_some()
    }

    fn observe(&mut self, observed: Observed<'_, M>) -> io::Result<()> {
        match &observed {
            Observed::Message(message) => self.received.count(message),
            Observed::Outputs { outputs, .. } => outputs.iter().for_each(|it| self.count(it)),
            Observed::Boot { .. } | Observed::Inputs { .. } => {}
        }
        self.file.as_mut().map_or(Ok(()), |it| it.observe(observed))
    }
}

/// Counts of messages or events by type. The type of a value is the name of its enum variant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeCounts(BTreeMap<String, u64>);

impl TypeCounts {
    /// Counts a message or an event.
    fn count(&mut self, message: &impl Debug) {
        let name = VariantName::of(message);
        let name = name.text();
        match self.0.get_mut(name) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(name.into(), 1)),
        }
    }

    /// Each type that was counted, with its count.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }
}

/// A writer that keeps the first word, which in `Debug` output is the variant's name.
#[derive(Default)]
struct VariantName {
    bytes: [u8; 32],
    length: usize,
}

impl VariantName {
    fn of(what: &impl Debug) -> Self {
        let mut name = Self::default();
        // The writer returns an error on purpose, to stop the formatting after the name.
        let _ = write!(name, "{what:?}");
        name
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length]).unwrap_or("")
    }
}

impl fmt::Write for VariantName {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            if !byte.is_ascii_alphanumeric() || self.length == self.bytes.len() {
                return Err(fmt::Error);
            }
            self.bytes[self.length] = byte;
            self.length += 1;
        }
        Ok(())
    }
}
