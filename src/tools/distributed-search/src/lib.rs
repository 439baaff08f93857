//! Connects the processes of a search through [timely dataflow](timely).
//!
//! Each process runs one timely worker, on a thread of its own. timely opens the connections,
//! routes the batches, and by tracking progress provides the barrier: an epoch ends when every
//! process has reached the barrier and every earlier batch has arrived.
//!
//! timely does not notice a silent process, and panics when a connection ends. `connection.rs` and
//! the heartbeats of `communication_thread.rs` turn both cases into errors that name the lost
//! process. "Long searches" in the book says how to run a search.
//!
//! A program that checks models installs the network at the start of `main`:
//!
//! ```
//! quorate_distributed_search::install();
//! ```

mod communication_thread;
mod connection;

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

use quorate_checker::tooling::network::{Connector, Deliver, Hosts, Link, NetworkError};

use communication_thread::Command;

/// Makes `check --hosts` available. Call this before the command line is parsed. With the
/// feature `distributed-search` of the crate `quorate`, the `main` of its prelude calls it
/// automatically.
///
/// While the processes of a search connect, the standard output of the whole process goes to
/// standard error on Unix, because timely prints each attempt to connect.
pub fn install() {
    quorate_checker::tooling::set_network(&Timely);
}

/// Connects the processes of a search through timely dataflow.
#[derive(Clone, Copy, Debug)]
struct Timely;

impl Connector for Timely {
    fn connect(&self, hosts: &Hosts, deliver: Deliver) -> Result<Box<dyn Link>, NetworkError> {
        let sockets = connection::open(hosts)?;
        let (commands, inbox) = channel();
        let own = hosts.clone();
        let thread = thread::Builder::new()
            .name("courier".into())
            .spawn(move || communication_thread::run(&own, sockets, &inbox, deliver))
            .map_err(|error| connection::setup_failed(hosts, &error))?;
        Ok(Box::new(Handle {
            commands,
            thread: Some(thread),
        }))
    }
}

/// The search's handle to the communication thread, which runs the timely worker.
struct Handle {
    commands: Sender<Command>,
    thread: Option<JoinHandle<()>>,
}

impl Handle {
    fn tell(&self, command: Command) {
        // Sending fails only if the communication thread has ended, and then the search has already
        // been told why.
        drop(self.commands.send(command));
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Link for Handle {
    fn send(&self, process: usize, bytes: Vec<u8>) {
        self.tell(Command::Send(process, bytes));
    }

    fn gather(&self, share: Vec<u8>) {
        self.tell(Command::Gather(share));
    }

    fn abort(&self, reason: String) {
        self.tell(Command::Leave(Some(reason)));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.tell(Command::Leave(None));
        drop(self.thread.take().map(JoinHandle::join));
    }
}
