//! The connection by which the program's own commands reach a node's client port.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::mem;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_roster::Roster;
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::{BorrowedFrame, OwnedFrame};
use serde::de::DeserializeOwned;

use crate::config::{Config, Peer, resolve};
use crate::failure::Failure;
use crate::node::Introduction;
use crate::port::time_left;
use crate::resp;

/// The limit on a reply, in bytes.
const REPLY_BYTES_MAX: usize = 512 << 20;

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A connection to one node.
#[derive(Debug)]
pub struct Client {
    /// `None` while a reply is outstanding, which could be mistaken for the next request's.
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
        // A node whose connections are all taken has a few more for this, which others take
        // briefly.
        let deadline = Instant::now() + timeout;
        let mut outcome: Result<Self, Failure> = connect();
        while matches!(&outcome, Err(Failure::Refused(_))) && Instant::now() < deadline {
            std::thread::sleep(RETRY_PAUSE);
            outcome = connect();
        }
        outcome.map_err(|failure| {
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
        self.pipeline(&[words], timeout).receive()
    }

    /// Sends `commands` at once. The iterator waits up to `timeout` for each reply, and yields for
    /// each command what [`request`](Self::request) would return. Once a reply is missing, all
    /// later outcomes are unknown too. The connection refuses further requests unless every reply
    /// was read.
    ///
    /// No reply is read until all commands are sent, so a pipeline that overflows the sockets'
    /// buffers times out.
    pub fn pipeline<'a>(
        &mut self,
        commands: &[impl AsRef<[&'a str]>],
        timeout: Duration,
    ) -> Replies<'_> {
        let stream = match self.stream.take() {
            None => Err(has_failed()),
            Some(mut stream) => send(&mut stream, commands, timeout)
                .map(|()| stream)
                .map_err(|error| no_reply(&error, timeout)),
        };
        Replies {
            client: self,
            stream,
            input: Vec::new(),
            outstanding: commands.len(),
            timeout,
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

/// The outcomes of the commands of a [`Client::pipeline`], in their order.
#[derive(Debug)]
#[must_use = "the connection refuses further requests unless every reply is read"]
pub struct Replies<'a> {
    client: &'a mut Client,
    /// The connection, or the outcome of all outstanding commands.
    stream: Result<TcpStream, Failure>,
    /// The bytes that have arrived beyond the last reply.
    input: Vec<u8>,
    outstanding: usize,
    timeout: Duration,
}

impl Replies<'_> {
    fn receive(&mut self) -> Result<Option<String>, Failure> {
        self.outstanding -= 1;
        let stream = self.stream.as_mut().map_err(|failure| failure.clone())?;
        let reply = read_reply(stream, &mut self.input, self.timeout)
            .map_err(|error| no_reply(&error, self.timeout))
            .inspect_err(|failure| self.stream = Err(failure.clone()))?;
        match reply {
            OwnedFrame::SimpleString(bytes) | OwnedFrame::BulkString(bytes) => {
                Ok(Some(String::from_utf8_lossy(&bytes).into()))
            }
            OwnedFrame::Integer(number) => Ok(Some(number.to_string())),
            OwnedFrame::Null | OwnedFrame::Array(_) => Ok(None),
            OwnedFrame::Error(error) => Err(Failure::from_reply(&error)),
        }
    }
}

impl Iterator for Replies<'_> {
    type Item = Result<Option<String>, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.outstanding > 0).then(|| self.receive())
    }
}

impl Drop for Replies<'_> {
    fn drop(&mut self) {
        if self.outstanding == 0 {
            self.client.stream = mem::replace(&mut self.stream, Err(has_failed())).ok();
        }
    }
}

fn has_failed() -> Failure {
    Failure::Refused("the connection has failed".into())
}

fn no_reply(error: &io::Error, timeout: Duration) -> Failure {
    let is_late = [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind());
    Failure::Unknown(if is_late {
        format!("no reply within {timeout:.0?}")
    } else {
        format!("no reply: {error}")
    })
}

fn send<'a>(
    stream: &mut TcpStream,
    commands: &[impl AsRef<[&'a str]>],
    timeout: Duration,
) -> io::Result<()> {
    let mut output = Vec::new();
    for words in commands {
        let bulk: Vec<_> = words
            .as_ref()
            .iter()
            .map(|word| BorrowedFrame::BulkString(word.as_bytes()))
            .collect();
        resp::write(&mut output, &BorrowedFrame::Array(&bulk));
    }
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(&output)
}

/// Takes the first reply out of `input`, and reads from `stream` until there is one.
fn read_reply(
    stream: &mut TcpStream,
    input: &mut Vec<u8>,
    timeout: Duration,
) -> io::Result<OwnedFrame> {
    let deadline = Instant::now() + timeout;
    let mut chunk = [0; 16 << 10];
    loop {
        // No reply is an array, and the library would recurse into one.
        if input.starts_with(b"*") || input.len() > REPLY_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        if let Some((frame, length)) = decode(input).map_err(|_| ErrorKind::InvalidData)? {
            input.drain(..length);
            return Ok(frame);
        }
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Err(io::Error::other("the node closed the connection")),
            Ok(length) => input.extend_from_slice(&chunk[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);
    const PINGS: [[&str; 1]; 3] = [["PING"]; 3];

    /// A client, and the node's end of its connection, which has already sent `replies`.
    fn connect(replies: &[u8]) -> (Client, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client {
            stream: Some(TcpStream::connect(listener.local_addr().unwrap()).unwrap()),
            roster: Roster::default(),
        };
        let (mut node, _) = listener.accept().unwrap();
        node.write_all(replies).unwrap();
        (client, node)
    }

    #[test]
    fn each_reply_is_read_as_it_comes() {
        let (mut client, mut node) = connect(b":1\r\n-TRYAGAIN busy\r\n$2\r\na");
        let mut replies = client.pipeline(&PINGS, PATIENCE);
        assert_eq!(replies.next(), Some(Ok(Some("1".into()))));
        assert_eq!(replies.next(), Some(Err(Failure::Refused("busy".into()))));
        node.write_all(b"b\r\n").unwrap();
        assert_eq!(replies.collect::<Vec<_>>(), [Ok(Some("ab".into()))]);

        node.write_all(b"$-1\r\n").unwrap();
        assert_eq!(client.request(&["PING"], PATIENCE), Ok(None));
    }

    #[test]
    fn the_outcomes_after_a_missing_reply_are_unknown() {
        let (mut client, node) = connect(b":1\r\n");
        node.shutdown(Shutdown::Write).unwrap();
        let outcomes: Vec<_> = client.pipeline(&PINGS, PATIENCE).collect();
        assert!(matches!(
            outcomes[..],
            [Ok(_), Err(Failure::Unknown(_)), Err(Failure::Unknown(_))]
        ));
        assert_eq!(client.request(&["PING"], PATIENCE), Err(has_failed()));
    }

    #[test]
    fn an_unread_reply_is_not_taken_for_that_of_the_next_request() {
        let (mut client, _node) = connect(b":1\r\n:2\r\n:3\r\n");
        client.pipeline(&PINGS, PATIENCE).next();
        assert_eq!(client.request(&["PING"], PATIENCE), Err(has_failed()));
    }
}
