//! The connection by which the program's own commands reach a node's client port.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::{BorrowedFrame, OwnedFrame};
use serde::de::DeserializeOwned;

use crate::config::{Config, Peer, resolve};
use crate::failure::Failure;
use crate::node::Introduction;
use crate::port::time_left;
use crate::resp;
use crate::roster::Roster;

/// The limit on a reply, in bytes.
const REPLY_BYTES_MAX: usize = 512 << 20;

/// A connection to one node.
#[derive(Debug)]
pub struct Client {
    /// `None` after a request that got no reply, which could be mistaken for the next one's.
    stream: Option<TcpStream>,
    pub(crate) roster: Roster,
}

impl Client {
    /// Connects to `peer` within `timeout`, authenticates, and makes sure that the process which
    /// answers is that node of the config's cluster.
    ///
    /// # Errors
    ///
    /// [`Failure::Refused`] if the node cannot be reached, and [`Failure::Invalid`] if the password
    /// cannot be read.
    pub fn connect(config: &Config, peer: &Peer, timeout: Duration) -> Result<Self, Failure> {
        let password = config.password()?;
        let connect = || {
            let stream = TcpStream::connect_timeout(&resolve(&peer.clients)?, timeout)
                .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
                .map_err(Failure::invalid)?;
            let mut client = Self {
                stream: Some(stream),
                roster: Roster::default(),
            };
            if let Some(password) = &password {
                client.request(&["AUTH", password], timeout)?;
            }
            let other: Introduction = client.request_json(&["NODE"], timeout)?;
            if (other.cluster, other.node) != (config.cluster, peer.id) {
                let Introduction { cluster, node, .. } = other;
                return Err(Failure::invalid(format!(
                    "that is n{node} of cluster {cluster}"
                )));
            }
            client.roster = other.roster;
            Ok(client)
        };
        connect().map_err(|failure: Failure| {
            let Peer { id, clients, .. } = peer;
            Failure::Refused(format!(
                "cannot reach n{id} at {clients}: {}",
                failure.reason()
            ))
        })
    }

    /// Sends a command, and returns the text of its reply, or `None` for a key without a value.
    ///
    /// # Errors
    ///
    /// The node's error, or [`Failure::Unknown`] if no reply arrives within `timeout`. The
    /// connection then refuses further requests.
    pub fn request(
        &mut self,
        words: &[&str],
        timeout: Duration,
    ) -> Result<Option<String>, Failure> {
        let Some(mut stream) = self.stream.take() else {
            return Err(Failure::Refused("the connection has failed".into()));
        };
        let reply = exchange(&mut stream, words, timeout).map_err(|error| {
            let is_late = [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind());
            Failure::Unknown(if is_late {
                format!("no reply within {timeout:.0?}")
            } else {
                format!("no reply: {error}")
            })
        })?;
        self.stream = Some(stream);
        match reply {
            OwnedFrame::SimpleString(bytes) | OwnedFrame::BulkString(bytes) => {
                Ok(Some(String::from_utf8_lossy(&bytes).into()))
            }
            OwnedFrame::Integer(number) => Ok(Some(number.to_string())),
            OwnedFrame::Null | OwnedFrame::Array(_) => Ok(None),
            OwnedFrame::Error(error) => Err(Failure::from_reply(&error)),
        }
    }

    pub(crate) fn request_json<T: DeserializeOwned>(
        &mut self,
        words: &[&str],
        timeout: Duration,
    ) -> Result<T, Failure> {
        serde_json::from_str(&self.request(words, timeout)?.unwrap_or_default())
            .map_err(|error| Failure::Unknown(format!("the reply cannot be read: {error}")))
    }
}

fn exchange(stream: &mut TcpStream, words: &[&str], timeout: Duration) -> io::Result<OwnedFrame> {
    let deadline = Instant::now() + timeout;
    let bulk = words
        .iter()
        .map(|word| BorrowedFrame::BulkString(word.as_bytes()));
    let mut request = Vec::new();
    resp::write(
        &mut request,
        &BorrowedFrame::Array(&bulk.collect::<Vec<_>>()),
    );
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(&request)?;

    let mut reply = Vec::new();
    let mut chunk = [0; 16 << 10];
    loop {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Err(io::Error::other("the node closed the connection")),
            Ok(length) => reply.extend_from_slice(&chunk[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        }
        // No reply is an array, and the library would recurse into one.
        if reply[0] == b'*' || reply.len() > REPLY_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        if let Some((frame, _)) = decode(&reply).map_err(|_| ErrorKind::InvalidData)? {
            return Ok(frame);
        }
    }
}
