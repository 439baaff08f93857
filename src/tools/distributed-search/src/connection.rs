//! Wraps the TCP connections of timely dataflow, so that opening them has a deadline, and a lost
//! connection causes an error instead of a panic.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::panic::{self, catch_unwind, resume_unwind};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use quorate_checker::tooling::network::{Hosts, NetworkError};
use timely::communication::allocator::zero_copy::stream::Stream;
use timely::communication::networking::{await_connections, start_connections};

/// The longest wait for the other processes to start and connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without a byte after which a process counts as lost: twenty missed heartbeats.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The connection to each process, by its index. The entry of this process is `None`.
pub(crate) type Sockets = Vec<Option<TcpStream>>;

/// A function of timely that opens the connections to the earlier processes, or to the later ones.
type Connect = fn(Arc<Vec<String>>, usize, bool) -> io::Result<Sockets>;

const CONNECTING_THREAD: &str = "connecting";

pub(crate) fn setup_failed(hosts: &Hosts, reason: &dyn Display) -> NetworkError {
    NetworkError::Setup {
        process: hosts.name(hosts.process()),
        reason: reason.to_string(),
    }
}

/// Connects to the earlier processes of the list, and accepts connections from the later ones.
/// timely would wait forever, so both happen on threads that are abandoned at the deadline.
pub(crate) fn open(hosts: &Hosts) -> Result<Sockets, NetworkError> {
    #[cfg(unix)]
    let _diversion = Diversion::begin();
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let me = hosts.process();
    silence_connecting_threads();
    let (sender, finished) = channel();
    let begin = |connect: Connect, processes: Range<usize>| {
        let sender = sender.clone();
        let addresses = Arc::new(hosts.addresses().to_vec());
        let work = move || {
            let sockets = catch_unwind(|| connect(addresses, me, false));
            drop(sender.send((processes, sockets)));
        };
        let thread = thread::Builder::new().name(CONNECTING_THREAD.into());
        thread
            .spawn(work)
            .map_err(|error| setup_failed(hosts, &error))
    };
    let earlier = 0..me;
    let later = me + 1..hosts.addresses().len();
    begin(start_connections, earlier.clone())?;
    begin(await_connections, later.clone())?;
    // Earlier processes are blamed first, because a later one may be waiting for them too.
    let mut missing = vec![earlier, later];
    let mut sockets: Sockets = hosts.addresses().iter().map(|_| None).collect();
    while let Some(suspects) = missing.first() {
        match finished.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok((processes, Ok(Ok(connected)))) => {
                missing.retain(|others| *others != processes);
                sockets.splice(processes, connected);
            }
            Ok((_, Ok(Err(error)))) => return Err(setup_failed(hosts, &error)),
            Ok((_, Err(_))) => {
                return Err(setup_failed(
                    hosts,
                    &"a process that is not listed has connected",
                ));
            }
            Err(_) => {
                let names: Vec<_> = suspects
                    .clone()
                    .map(|process| hosts.name(process))
                    .collect();
                return Err(NetworkError::Absent {
                    missing: names.join(" or "),
                    waited: CONNECT_TIMEOUT,
                });
            }
        }
    }
    Ok(sockets)
}

/// Keeps the panics of timely's connecting threads off the terminal, since [`open`] reports them.
fn silence_connecting_threads() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if thread::current().name() != Some(CONNECTING_THREAD) {
            print(info);
        }
    }));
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

/// A connection that reports its failure to the communication thread (which runs the timely
/// worker), where timely would panic.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) socket: Arc<TcpStream>,
    pub(crate) process: usize,
    pub(crate) failures: Sender<(usize, io::Error)>,
    pub(crate) communication_thread: Thread,
    /// Set once the timely worker has been dropped. A reading thread waits for this before it
    /// panics, so that the panic cannot poison the worker.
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
        self.communication_thread.unpark();
        self.closed.wait();
        // timely's reading thread has no way to end but a panic. This one prints nothing.
        resume_unwind(Box::new(()))
    }
}

/// Write errors are ignored. Reading from a broken connection fails too, but only after it has
/// delivered the other process's last message, which may name the real cause.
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
