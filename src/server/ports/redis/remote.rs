//! A client connection to one member, in RESP over TCP or TLS.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, ClientConnection};

use crate::member::Value;
use crate::ports::redis::listener::FULL;
use crate::ports::redis::resp::{Malformed, REPLY_BYTES_MAX, reply, write_request};
use crate::settings::Cluster;
use crate::settings::credentials::Credentials;
use crate::settings::keys::Password;
use quorate_machine::NodeId;
use std::io::{self, Read, Write};

/// A client connection to one member. An error reply is returned as a [`Value`] like any other. Use
/// a [`Caller`](crate::caller::Caller) to have errors interpreted and commands retried.
#[derive(Debug)]
pub struct Remote {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    /// The longest wait for the next bytes of a reply.
    timeout: Duration,
    received: Vec<u8>,
    /// True if a command got no reply. The reply may still come, and would be mistaken for the
    /// reply to the next command.
    is_broken: bool,
}

/// The reason for a missing reply. After `Lost` and `Malformed`, the command may have taken
/// effect.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The connection failed. Nothing was sent.
    #[error("cannot reach {0}: {1}")]
    Unreachable(SocketAddr, io::Error),
    /// The connection ended, or the reply did not come in time.
    #[error("unknown outcome: the connection was lost before the reply ({0})")]
    Lost(io::Error),
    /// The reply is not valid RESP.
    #[error("unknown outcome: {0}")]
    Malformed(Malformed),
    /// The member rejected the connection, for this reason. The command was not sent.
    #[error("the member refused the connection: {0}")]
    Refused(String),
    /// The two sides did not agree on TLS, for this reason. The command was not sent.
    #[error("no TLS with {0}: {1}")]
    Tls(SocketAddr, String),
}

impl RemoteError {
    /// The error for a connection that failed before its first command.
    fn of_handshake(address: SocketAddr, error: io::Error) -> Self {
        let Some(cause) = error.get_ref().and_then(|it| it.downcast_ref()) else {
            return Self::Unreachable(address, error);
        };
        let advice = if let rustls::Error::InvalidMessage(_) = cause {
            "the port does not use TLS; give the member the table [tls], or leave it out here"
        } else if let rustls::Error::InvalidCertificate(_) = cause {
            "check the member's `certificate`, and `ca` in the table [tls]"
        } else if let rustls::Error::AlertReceived(AlertDescription::CertificateRequired) = cause {
            "set `client_certificate` and `client_key` in the table [tls]"
        } else {
            "the member's log has the event `tls_failed`"
        };
        Self::Tls(address, format!("{cause}: {advice}"))
    }
}

impl Remote {
    /// Connects to the member that serves clients at `address`, without TLS or a password.
    /// `timeout` also applies to each reply.
    ///
    /// # Errors
    ///
    /// If the connection fails.
    pub fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, RemoteError> {
        let timeout = timeout.max(Duration::from_millis(1));
        let connected = TcpStream::connect_timeout(&address, timeout).and_then(|stream| {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))?;
            Ok(stream)
        });
        let stream = connected.map_err(|error| RemoteError::Unreachable(address, error))?;
        Ok(Self {
            stream,
            tls: None,
            timeout,
            received: Vec::new(),
            is_broken: false,
        })
    }

    /// Connects to a member as the settings say: with TLS and a password, if they have them.
    ///
    /// # Errors
    ///
    /// If the member has no address for clients, the connection fails, or either side rejects the
    /// other's credentials.
    pub fn open(
        cluster: &Cluster,
        credentials: &Credentials,
        node: NodeId,
        timeout: Duration,
    ) -> Result<Self, RemoteError> {
        let address = Self::address(cluster, node)?;
        let remote = Self::connect(address, timeout)?;
        let password = credentials.password.as_ref();
        let host = cluster.tls.as_ref().and_then(|tls| tls.host(node));
        let Some((config, host)) = credentials.tls.as_ref().zip(host) else {
            return remote.authenticated(password);
        };
        match remote.with_tls(config, host, password) {
            Err(RemoteError::Lost(error)) => Err(RemoteError::of_handshake(address, error)),
            outcome => outcome,
        }
    }

    /// Like [`Remote::open`], with the credentials of an operator.
    ///
    /// # Errors
    ///
    /// The same as for [`Remote::open`], or if the credentials cannot be read.
    pub fn operator(
        cluster: &Cluster,
        node: NodeId,
        timeout: Duration,
    ) -> Result<Self, RemoteError> {
        let address = Self::address(cluster, node)?;
        let credentials = Credentials::read(&cluster.for_operators())
            .map_err(|error| RemoteError::Unreachable(address, io::Error::other(error)))?;
        Self::open(cluster, &credentials, node, timeout)
    }

    fn address(cluster: &Cluster, node: NodeId) -> Result<SocketAddr, RemoteError> {
        let address = cluster.clients.get(&node).copied();
        address.ok_or_else(|| RemoteError::Refused("it has no address for clients".into()))
    }

    /// Performs the handshake of TLS, and sends the password if there is one.
    fn with_tls(
        mut self,
        config: &Arc<ClientConfig>,
        host: &ServerName<'static>,
        password: Option<&Password>,
    ) -> Result<Self, RemoteError> {
        let tls = ClientConnection::new(Arc::clone(config), host.clone());
        let tls = tls.map_err(|error| RemoteError::Lost(io::Error::other(error)))?;
        self.tls = Some(Box::new(tls));
        // The first request drives the handshake. It must be a harmless one, because in TLS 1.3 a
        // client learns only from the reply whether its certificate was accepted.
        if password.is_none() && self.ask(&["PING"])? == Value::Error(FULL.into()) {
            return Err(RemoteError::Refused(FULL.into()));
        }
        self.authenticated(password)
    }

    /// Sends the password, if there is one.
    fn authenticated(mut self, password: Option<&Password>) -> Result<Self, RemoteError> {
        let Some(password) = password else {
            return Ok(self);
        };
        match self.ask(&["AUTH", password.text()])? {
            Value::Error(why) => Err(RemoteError::Refused(why)),
            Value::Simple(_)
            | Value::Number(_)
            | Value::Bulk(_)
            | Value::Nil
            | Value::Array(_)
            | Value::Map(_)
            | Value::Bytes(_)
            | Value::NilArray => Ok(self),
        }
    }

    /// Sends a command, and waits for the reply.
    ///
    /// # Errors
    ///
    /// If there is no reply in time. All later commands on this connection then fail unsent.
    pub fn ask(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, RemoteError> {
        let mut request = Vec::new();
        write_request(words, &mut request);
        self.send(&request)?;
        let value = self.receive()?;
        self.is_broken = false;
        Ok(value)
    }

    /// Sends commands together, and waits for the reply to each.
    ///
    /// # Errors
    ///
    /// The same as for [`Remote::ask`].
    pub fn ask_all<Word: AsRef<[u8]>>(
        &mut self,
        commands: &[&[Word]],
    ) -> Result<Vec<Value>, RemoteError> {
        let mut requests = Vec::new();
        for words in commands {
            write_request(words, &mut requests);
        }
        self.send(&requests)?;
        let values: Result<Vec<Value>, _> = commands.iter().map(|_| self.receive()).collect();
        self.is_broken = values.is_err();
        values
    }

    /// False if a command got no reply, or if the member has closed the connection or has sent
    /// something unasked. Does not wait, and so cannot notice a host that has vanished.
    pub fn is_usable(&self) -> bool {
        let has_unread =
            !self.received.is_empty() || self.tls.as_ref().is_some_and(|tls| !tls.wants_read());
        if self.is_broken || has_unread || self.stream.set_nonblocking(true).is_err() {
            return false;
        }
        let peeked = self.stream.peek(&mut [0]);
        let is_silent = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.stream.set_nonblocking(false).is_ok() && is_silent
    }

    /// Writes requests. The connection counts as broken until all their replies have been read.
    fn send(&mut self, requests: &[u8]) -> Result<(), RemoteError> {
        if self.is_broken {
            let why = "an earlier command on this connection got no reply";
            return Err(RemoteError::Lost(io::Error::other(why)));
        }
        self.is_broken = true;
        let sent = match &mut self.tls {
            None => self.stream.write_all(requests),
            Some(tls) => {
                let mut stream = rustls::Stream::new(&mut **tls, &mut self.stream);
                stream.write_all(requests).and_then(|()| stream.flush())
            }
        };
        sent.map_err(RemoteError::Lost)
    }

    fn receive(&mut self) -> Result<Value, RemoteError> {
        let mut buffer = [0; 16 << 10];
        loop {
            if let Some((value, taken)) = reply(&self.received).map_err(RemoteError::Malformed)? {
                self.received.drain(..taken);
                return Ok(value);
            }
            if self.received.len() > REPLY_BYTES_MAX {
                return Err(RemoteError::Malformed(Malformed::TooLong));
            }
            match self.read(&mut buffer).map_err(RemoteError::Lost)? {
                0 => return Err(RemoteError::Lost(io::ErrorKind::UnexpectedEof.into())),
                count => self.received.extend(&buffer[..count]),
            }
        }
    }

    /// Reads the next bytes, even if a signal interrupts the wait. On a socket with a timeout,
    /// Linux does not resume a read after any handled signal, nor after the process was suspended.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let started = Instant::now();
        loop {
            // Each read has the whole timeout, so frequent signals could make the wait endless. One
            // read is still made after the timeout: the reply may have come during a suspension.
            let is_last = started.elapsed() >= self.timeout;
            let read = match &mut self.tls {
                None => self.stream.read(buffer),
                Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read(buffer),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::Interrupted && !is_last => {}
                read => return read,
            }
        }
    }
}

/// Formats a reply as text for people to read.
pub fn display(value: &Value) -> String {
    match value {
        Value::Simple(text) | Value::Error(text) | Value::Bulk(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Bytes(bytes) => bytes.escape_ascii().to_string(),
        Value::Nil | Value::NilArray => "(nothing)".into(),
        Value::Array(values) => {
            let values: Vec<String> = values.iter().map(display).collect();
            values.join("\n")
        }
        Value::Map(pairs) => {
            let line = |(key, value): &(Value, Value)| display(key) + " " + &display(value);
            let lines: Vec<String> = pairs.iter().map(line).collect();
            lines.join("\n")
        }
    }
}
