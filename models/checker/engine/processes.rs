//! Several processes, on one machine or on many, that search one world together.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::value::fingerprint;

/// The addresses of the processes, and the index of this one. Connections are not authenticated: use a
/// trusted network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Processes {
    addresses: Vec<String>,
    process: usize,
}

/// Time for all processes to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Time for a connected process to identify itself.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Version of the protocol between processes.
const FORMAT: u64 = 3;

impl Processes {
    /// Process number `process` of those that listen at the addresses in `list`: one `host:port` a line.
    /// Empty lines and comments after `#` are skipped.
    ///
    /// # Errors
    ///
    /// If there are fewer than two addresses, if one has no port, or if there is no such process.
    pub fn new(list: &str, process: usize) -> Result<Self, String> {
        let lines = list
            .lines()
            .map(|line| line.split('#').next().unwrap_or_default());
        let addresses: Vec<String> = lines
            .map(|line| line.trim().to_owned())
            .filter(|line| !line.is_empty())
            .collect();
        for address in &addresses {
            let port = address
                .rsplit_once(':')
                .map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(_))) {
                return Err(format!("{address:?} is no host:port"));
            }
        }
        if addresses.len() < 2 {
            return Err("name at least two processes, one host:port a line".to_owned());
        }
        if addresses.len() <= process {
            return Err(format!(
                "there is no process {process}: {} are listed, and the first is 0",
                addresses.len()
            ));
        }
        Ok(Self { addresses, process })
    }

    /// Connects to the others, which must start the same search with the same number of workers.
    pub(super) fn connect(
        &self,
        world: &str,
        workers: usize,
    ) -> Result<Vec<Option<TcpStream>>, String> {
        let expected = self.agreement(world, workers);
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mine = &self.addresses[self.process];
        let listener = TcpListener::bind(mine).map_err(|error| {
            format!("cannot listen at {mine}, which the list says is here: {error}")
        })?;
        let mut sockets = Vec::new();
        for (process, address) in self.addresses.iter().enumerate().take(self.process) {
            sockets.push(Some(self.dial(process, address, expected, deadline)?));
        }
        sockets.push(None);
        let mut accepted: Vec<Option<TcpStream>> = Vec::new();
        accepted.resize_with(self.addresses.len() - self.process - 1, || None);
        while accepted.iter().any(Option::is_none) {
            let (caller, socket) = self.accept(&listener, expected, deadline)?;
            accepted[caller - self.process - 1] = Some(socket);
        }
        sockets.extend(accepted);
        Ok(sockets)
    }

    /// A fingerprint of everything that all processes must agree on.
    fn agreement(&self, world: &str, workers: usize) -> u64 {
        let version = env!("CARGO_PKG_VERSION");
        fingerprint(&(FORMAT, version, world, workers as u64, &self.addresses))
    }

    fn dial(
        &self,
        process: usize,
        address: &str,
        expected: u64,
        deadline: Instant,
    ) -> Result<TcpStream, String> {
        loop {
            let error = match TcpStream::connect(address) {
                Ok(socket) => match handshake(&socket, expected, self.process) {
                    Ok((theirs, id)) if theirs == expected && id == process => return Ok(socket),
                    Ok(_) => return Err(disagree(address)),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if deadline < Instant::now() {
                return Err(format!(
                    "process {process} at {address} does not answer: {error}"
                ));
            }
            sleep(RETRY_INTERVAL);
        }
    }

    fn accept(
        &self,
        listener: &TcpListener,
        expected: u64,
        deadline: Instant,
    ) -> Result<(usize, TcpStream), String> {
        let failed = |error: std::io::Error| format!("cannot listen for the others: {error}");
        listener.set_nonblocking(true).map_err(failed)?;
        loop {
            match listener.accept() {
                Ok((socket, from)) => {
                    socket.set_nonblocking(false).map_err(failed)?;
                    let later = self.process + 1..self.addresses.len();
                    match handshake(&socket, expected, self.process) {
                        Ok((theirs, id)) if theirs == expected && later.contains(&id) => {
                            return Ok((id, socket));
                        }
                        Ok(_) => return Err(disagree(&from.to_string())),
                        // Some other client, which disconnected.
                        Err(_) => {}
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    sleep(RETRY_INTERVAL);
                }
                Err(error) => return Err(failed(error)),
            }
            if deadline < Instant::now() {
                return Err(format!(
                    "not all of the {} processes came within {} s",
                    self.addresses.len(),
                    CONNECT_TIMEOUT.as_secs()
                ));
            }
        }
    }
}

fn disagree(address: &str) -> String {
    format!(
        "{address} does not check the same world with the same build, list of hosts and number of workers"
    )
}

/// Exchanges fingerprints and indices with another process.
fn handshake(mut socket: &TcpStream, ours: u64, process: usize) -> std::io::Result<(u64, usize)> {
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    socket.write_all(&ours.to_be_bytes())?;
    socket.write_all(&(process as u64).to_be_bytes())?;
    let mut word = [0; 8];
    socket.read_exact(&mut word)?;
    let theirs = u64::from_be_bytes(word);
    socket.read_exact(&mut word)?;
    socket.set_read_timeout(None)?;
    let id = usize::try_from(u64::from_be_bytes(word)).unwrap_or(usize::MAX);
    Ok((theirs, id))
}
