//! timely's connections, with a deadline for opening them and an error instead of a panic.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::panic::resume_unwind;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use quorate_checker::engine::network::{Hosts, NetworkError};
use timely::communication::allocator::zero_copy::stream::Stream;
use timely::communication::networking::{await_connections, start_connections};

/// The time for all processes to start.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without a byte after which a process counts as lost: twenty missed heartbeats.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The connection to each process; none to this one.
pub(crate) type Sockets = Vec<Option<TcpStream>>;

pub(crate) fn setup_failed(hosts: &Hosts, reason: &dyn Display) -> NetworkError {
    NetworkError::Setup {
        process: hosts.name(hosts.process()),
        reason: reason.to_string(),
    }
}

/// Lets timely accept the later processes of the list and call the earlier ones. timely would wait
/// for ever, so it does both on threads that are abandoned at the deadline.
pub(crate) fn open(hosts: &Hosts) -> Result<Sockets, NetworkError> {
    #[cfg(unix)]
    let _diversion = Diversion::begin();
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let me = hosts.process();
    let begin = |connect: fn(Arc<Vec<String>>, usize, bool) -> io::Result<Sockets>| {
        let (sender, receiver) = channel();
        let addresses = Arc::new(hosts.addresses().to_vec());
        thread::spawn(move || drop(sender.send(connect(addresses, me, false))));
        receiver
    };
    let halves = [
        (begin(await_connections), me + 1..hosts.addresses().len()),
        (begin(start_connections), 0..me),
    ];
    let mut sockets: Sockets = hosts.addresses().iter().map(|_| None).collect();
    for (receiver, processes) in halves {
        match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(Ok(half)) => drop(sockets.splice(processes, half)),
            Ok(Err(error)) => return Err(setup_failed(hosts, &error)),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(setup_failed(hosts, &"a caller is no process of the list"));
            }
            Err(RecvTimeoutError::Timeout) => {
                let names: Vec<_> = processes.map(|process| hosts.name(process)).collect();
                return Err(NetworkError::Absent {
                    missing: names.join(" or "),
                    waited: CONNECT_TIMEOUT,
                });
            }
        }
    }
    Ok(sockets)
}

/// Sends standard output to standard error until it is dropped. timely prints each attempt to
/// connect, which would spoil a report in JSON.
#[cfg(unix)]
struct Diversion(std::os::fd::OwnedFd);

#[cfg(unix)]
impl Diversion {
    fn begin() -> Option<Self> {
        io::stdout().flush().ok()?;
        let original = rustix::io::dup(io::stdout()).ok()?;
        rustix::stdio::dup2_stdout(io::stderr()).ok()?;
        Some(Self(original))
    }
}

#[cfg(unix)]
impl Drop for Diversion {
    fn drop(&mut self) {
        let _ = rustix::stdio::dup2_stdout(&self.0);
    }
}

/// A connection that reports its failure to the courier, where timely would panic.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) socket: Arc<TcpStream>,
    pub(crate) process: usize,
    pub(crate) failures: Sender<(usize, io::Error)>,
    pub(crate) courier: Thread,
    /// Set once the timely worker is gone, so that the end of a reading thread cannot poison it.
    pub(crate) closed: Arc<OnceLock<()>>,
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let error = loop {
            match (&*self.socket).read(buffer) {
                Ok(0) => break io::Error::other("its connection was closed"),
                Ok(count) => return Ok(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break error,
            }
        };
        drop(self.failures.send((self.process, error)));
        self.courier.unpark();
        self.closed.wait();
        // timely's reading thread has no way to end but a panic. This one prints nothing.
        resume_unwind(Box::new(()))
    }
}

/// Errors are ignored: the reading end fails too, but only after it has delivered the last words
/// of the other process, which may name the real cause.
impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        drop((&*self.socket).write_all(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream for Connection {
    fn try_clone(&self) -> io::Result<Self> {
        Ok(self.clone())
    }

    fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        self.socket.set_nonblocking(nonblocking)
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        drop(self.socket.shutdown(how));
        Ok(())
    }
}
