//! The narrow interface between a search and the connections of its processes.
//!
//! The crate `quorate-distributed-search` implements this interface on timely dataflow. The crate
//! is separate so that enabling it does not recompile the checker.

use thiserror::Error;

use crate::error::NetworkError;

/// The addresses of the processes that search together, and the index of this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosts {
    addresses: Vec<String>,
    process: usize,
}

/// A mistake in a list of hosts.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HostsError {
    /// This line has no port, has port 0, or has a space.
    #[error("{0:?} is no host:port")]
    Malformed(String),
    /// This address is in the list twice.
    #[error("{0} is listed twice: give each process a port of its own")]
    Repeated(String),
    /// The list has fewer than two addresses.
    #[error("name at least two processes, one host:port a line")]
    TooFew,
    /// The list is too short for the index of this process.
    #[error("there is no process {process}: {listed} are listed, and the first is 0")]
    NoSuchProcess {
        /// The index that was asked for.
        process: usize,
        /// The number of addresses.
        listed: usize,
    },
}

impl Hosts {
    /// Parses `list`, which has one `host:port` per line. `process` is the index of this process in
    /// the list. Empty lines and comments after `#` are skipped.
    ///
    /// # Errors
    ///
    /// If the list is malformed, or has no such process.
    pub fn new(list: &str, process: usize) -> Result<Self, HostsError> {
        let mut addresses: Vec<String> = Vec::new();
        for line in list.lines() {
            let address = line.split('#').next().unwrap_or_default().trim().to_owned();
            if address.is_empty() {
                continue;
            }
            let port = address
                .rsplit_once(':')
                .map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(1..))) || address.contains(char::is_whitespace) {
                return Err(HostsError::Malformed(address));
            }
            if addresses.contains(&address) {
                return Err(HostsError::Repeated(address));
            }
            addresses.push(address);
        }
        let listed = addresses.len();
        if listed < 2 {
            return Err(HostsError::TooFew);
        }
        if listed <= process {
            return Err(HostsError::NoSuchProcess { process, listed });
        }
        Ok(Self { addresses, process })
    }

    /// The address of each process.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The index of this process.
    pub fn process(&self) -> usize {
        self.process
    }

    /// The name of a process in messages: its index and its address.
    pub fn name(&self, process: usize) -> String {
        format!("process {process} at {}", self.addresses[process])
    }
}

/// A transport that connects the processes of a search.
pub trait Connector: Sync {
    /// Connects to all other processes. From then on, `deliver` is called with each event in order.
    ///
    /// # Errors
    ///
    /// If this process cannot listen, or the other processes do not connect in time.
    fn connect(&self, hosts: &Hosts, deliver: Deliver) -> Result<Box<dyn Link>, NetworkError>;
}

/// The callback that receives the events of a [`Link`]. The callback does not block.
pub type Deliver = Box<dyn FnMut(Event) + Send>;

/// The connections of one process. No method blocks. Dropping the link ends the connections.
pub trait Link: Send + Sync {
    /// Sends bytes to another process. They arrive in the order of sending.
    fn send(&self, process: usize, bytes: Vec<u8>);

    /// Enters a barrier of all processes. Once every process has entered it, each receives an
    /// [`Event::Gathered`] that includes `share`.
    fn gather(&self, share: Vec<u8>);

    /// Tells the other processes why this one cannot continue.
    fn abort(&self, reason: String);
}

/// Something that a [`Link`] reports.
#[derive(Debug)]
pub enum Event {
    /// Another process has sent these bytes.
    Message(Vec<u8>),
    /// Every process has called [`Link::gather`], and all that it sent before has been delivered.
    /// The event holds the share that each process passed, in the order of the processes.
    Gathered(Vec<Vec<u8>>),
    /// The processes cannot continue together. This is the last event.
    Lost(NetworkError),
}
