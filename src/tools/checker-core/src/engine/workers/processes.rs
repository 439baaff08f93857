//! Several processes, on one machine or on many, that search together.
//!
//! They connect once, and then make the same searches in the same order. Each search begins with a
//! [`Greeting`] from every process, so a process that is about to run a different search is noticed
//! before any state is exchanged.

use std::fmt;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::engine::hosts::{Connector, Event, Hosts, Link};
use crate::engine::workers::checkpoint::Kept;
use crate::engine::workers::message::{Message, Packet, Status};
use crate::error::{NetworkError, SearchError};

/// The connections to the other processes, for one search at a time. They end when the last clone
/// is dropped. They are not authenticated: use a trusted network.
#[derive(Clone)]
pub struct Processes {
    pub(crate) hosts: Hosts,
    pub(crate) link: Arc<dyn Link>,
    router: Arc<Mutex<Router>>,
}

/// Hands the events of the link to the workers of the current search.
#[derive(Default)]
struct Router {
    inboxes: Vec<Sender<(usize, Message)>>,
    /// The last status of each other process.
    statuses: Vec<Status>,
    failure: Option<SearchError>,
}

/// Everything that the processes of a search must agree on, and the checkpoint levels from which
/// the sender could resume.
#[derive(Serialize, Deserialize)]
pub(crate) struct Greeting {
    /// A hash of the executable. Properties and machines are code, so only the same build is sure
    /// to check the same thing.
    pub(crate) build: u64,
    pub(crate) hosts: Vec<String>,
    pub(crate) threads: usize,
    /// The name of the model, and a hash of the model.
    pub(crate) model: (String, u64),
    /// The options that decide what is searched, and whether there is a checkpoint.
    pub(crate) options: String,
    pub(crate) kept: Kept,
    /// A random number. The first process's number identifies this run in checkpoints.
    pub(crate) run: u64,
}

impl fmt::Debug for Processes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hosts.fmt(f)
    }
}

fn lock(router: &Mutex<Router>) -> MutexGuard<'_, Router> {
    router.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Processes {
    /// Connects to the other processes.
    ///
    /// # Errors
    ///
    /// As [`Connector::connect`].
    pub fn connect(hosts: Hosts, network: &dyn Connector) -> Result<Self, NetworkError> {
        let router = Arc::new(Mutex::default());
        let shared = Arc::clone(&router);
        let link = network.connect(&hosts, Box::new(move |event| lock(&shared).route(event)))?;
        Ok(Self {
            hosts,
            link: link.into(),
            router,
        })
    }

    /// The list of the processes.
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Directs all further events to the workers of a new search.
    pub(crate) fn attach(&self, inboxes: &[Sender<(usize, Message)>]) -> Result<(), SearchError> {
        let mut router = lock(&self.router);
        router.inboxes = inboxes.to_vec();
        router.statuses = vec![Status::default(); self.hosts.addresses().len()];
        router.failure.clone().map_or(Ok(()), Err)
    }

    /// The total of found states and of memory over the other processes, as of their last messages.
    pub(crate) fn status_of_others(&self) -> Status {
        let mut sum = Status::default();
        for status in &lock(&self.router).statuses {
            sum.found += status.found;
            sum.megabytes += status.megabytes;
        }
        sum
    }

    /// Decodes the greetings of all processes, and makes sure that they agree.
    pub(crate) fn agree(&self, shares: &[Vec<u8>]) -> Result<Vec<Greeting>, SearchError> {
        let differs = |process: usize, setting| SearchError::ProcessDiffers {
            other: self.hosts.name(process),
            own: self.hosts.name(self.hosts.process()),
            setting,
        };
        let decode = |(process, share): (usize, &Vec<u8>)| {
            postcard::from_bytes(share).map_err(|_| differs(process, "build"))
        };
        let all: Vec<Greeting> = shares
            .iter()
            .enumerate()
            .map(decode)
            .collect::<Result<_, _>>()?;
        let ours = &all[self.hosts.process()];
        for (process, theirs) in all.iter().enumerate() {
            let comparisons = [
                (theirs.build == ours.build, "build"),
                (theirs.hosts == ours.hosts, "list of hosts"),
                (theirs.threads == ours.threads, "number of workers"),
                (theirs.model == ours.model, "model"),
                (theirs.options == ours.options, "set of options"),
            ];
            if let Some(&(_, setting)) = comparisons.iter().find(|(is_same, _)| !is_same) {
                return Err(differs(process, setting));
            }
        }
        Ok(all)
    }
}

impl Router {
    fn route(&mut self, event: Event) {
        match event {
            Event::Message(bytes) => match postcard::from_bytes::<Packet>(&bytes) {
                Ok(packet) if packet.from < self.inboxes.len() * self.statuses.len() => {
                    let threads = self.inboxes.len();
                    self.statuses[packet.from / threads] = packet.status;
                    drop(self.inboxes[packet.to % threads].send((packet.from, packet.message)));
                }
                Ok(_) | Err(_) => self.fail(SearchError::DamagedMessage),
            },
            Event::Gathered(shares) => self.broadcast(&Message::Gathered(shares)),
            Event::Lost(error) => self.fail(error.into()),
        }
    }

    fn fail(&mut self, reason: SearchError) {
        self.broadcast(&Message::Failed(reason.clone()));
        self.failure = Some(reason);
    }

    /// Sends a message to all workers. A send fails if its worker has already finished, which is
    /// ignored.
    fn broadcast(&self, message: &Message) {
        for inbox in &self.inboxes {
            drop(inbox.send((0, message.clone())));
        }
    }
}
