//! A client connection to one member, over TCP and RESP.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::member::Value;
use crate::ports::redis::resp::{Malformed, REPLY_BYTES_MAX, reply, write_request};
use crate::settings::Cluster;
use crate::settings::keys::Password;
use quorate_machine::NodeId;
use std::io::{self, Read, Write};

/// A client connection to one member. An error reply is returned as a [`Value`] like any other. Use
/// a [`Caller`](crate::caller::Caller) to have errors interpreted and commands retried.
#[derive(Debug)]
pub struct Remote {
    stream: TcpStream,
    received: Vec<u8>,
    /// True if a command got no reply. The reply may still come, and would be mistaken for the
    /// reply to the next command.
    is_broken: bool,
}

/// The reason for a missing reply. Unless the member was unreachable or refused the connection, the
/// command may have taken effect.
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
}

impl Remote {
    /// Connects to the member that serves clients at `address`. `timeout` also applies to each
    /// reply.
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
            received: Vec::new(),
            is_broken: false,
        })
    }

    /// Connects to a member with the operators' password.
    ///
    /// # Errors
    ///
    /// If the member has no address for clients, the password cannot be read or is wrong, or the
    /// connection fails.
    pub fn operator(
        cluster: &Cluster,
        node: NodeId,
        timeout: Duration,
    ) -> Result<Self, RemoteError> {
        let address = cluster.clients.get(&node);
        let address =
            address.ok_or_else(|| RemoteError::Refused("it has no address for clients".into()))?;
        let password = cluster.for_operators().password();
        let password = password
            .map_err(|error| RemoteError::Unreachable(*address, io::Error::other(error)))?;
        Self::connect(*address, timeout)?.authenticated(password.as_ref())
    }

    /// Sends the password, if there is one.
    ///
    /// # Errors
    ///
    /// If the password is wrong, or there is no reply.
    pub fn authenticated(mut self, password: Option<&Password>) -> Result<Self, RemoteError> {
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
        if self.is_broken || !self.received.is_empty() || self.stream.set_nonblocking(true).is_err()
        {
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
        self.stream.write_all(requests).map_err(RemoteError::Lost)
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
            match self.stream.read(&mut buffer).map_err(RemoteError::Lost)? {
                0 => return Err(RemoteError::Lost(io::ErrorKind::UnexpectedEof.into())),
                count => self.received.extend(&buffer[..count]),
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
