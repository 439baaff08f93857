//! The requests that the benchmark makes of either system: writes, and questions about a member.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::grpc::{Grpc, field, with_field};

pub(crate) struct Status {
    pub(crate) is_leader: bool,
    /// The index of the last log entry that the member has applied.
    pub(crate) applied: u64,
}

impl Status {
    pub(crate) fn of_etcd(socket: TcpStream) -> io::Result<Self> {
        let status = Grpc::new(socket, "Maintenance/Status").call(&[])?;
        // The numbers of the fields are those of `StatusResponse` in etcd's rpc.proto.
        let member = field(field(&status, 1), 2);
        Ok(Self {
            is_leader: member == field(&status, 4),
            // A field whose value is zero is left out.
            applied: postcard::from_bytes(field(&status, 7)).unwrap_or(0),
        })
    }

    pub(crate) fn of_quorate(mut redis: Redis) -> io::Result<Self> {
        let info = redis.ask(&[b"INFO"])?;
        let value = |name| info.lines().find_map(|line| line.strip_prefix(name));
        let applied = value("commit:").and_then(|index| index.parse().ok());
        Ok(Self {
            is_leader: value("role:") == Some("leader"),
            applied: applied.ok_or_else(|| io::Error::other("INFO has no commit index"))?,
        })
    }
}

/// Whether an HTTP server answers a GET with the status 200.
pub(crate) fn is_http_ok(mut socket: TcpStream, path: &str) -> io::Result<bool> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: member\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes())?;
    let mut line = String::new();
    BufReader::new(socket).read_line(&mut line)?;
    Ok(line.split(' ').nth(1) == Some("200"))
}

/// A key and the value to write to it.
pub(crate) struct Pair {
    pub(crate) key: String,
    pub(crate) value: Vec<u8>,
}

/// A connection for writes.
pub(crate) enum Writer {
    Etcd(Grpc),
    Quorate(Redis),
}

impl Writer {
    /// Writes a value, and waits for the acknowledgement.
    pub(crate) fn set(&mut self, key: &str, value: &[u8]) -> io::Result<()> {
        match self {
            Self::Etcd(grpc) => grpc.call(&put_request(key, value)?).map(drop),
            Self::Quorate(redis) => redis.ask(&[b"SET", key.as_bytes(), value]).map(drop),
        }
    }

    /// Sends several writes together, and waits for all acknowledgements. They are a pipeline for
    /// quorate, and concurrent streams for etcd.
    pub(crate) fn set_all(&mut self, pairs: &[Pair]) -> io::Result<()> {
        match self {
            Self::Etcd(grpc) => {
                for Pair { key, value } in pairs {
                    grpc.begin(&put_request(key, value)?)?;
                }
                grpc.finish().map(drop)
            }
            Self::Quorate(redis) => {
                let mut commands = Vec::new();
                for Pair { key, value } in pairs {
                    append_command(&mut commands, &[b"SET", key.as_bytes(), value])?;
                }
                redis.send(&commands)?;
                pairs.iter().try_for_each(|_| redis.receive().map(drop))
            }
        }
    }
}

/// Writes to etcd over a connection for `KV/Txn`. By default, etcd takes up to 128 pairs at once.
pub(crate) fn put_in_one_transaction(grpc: &mut Grpc, pairs: &[Pair]) -> io::Result<()> {
    // The numbers of these fields in `TxnRequest` and `RequestOp` of etcd's rpc.proto.
    const SUCCESS: u8 = 2;
    const REQUEST_PUT: u8 = 2;
    let mut request = Vec::new();
    for Pair { key, value } in pairs {
        let operation = with_field(Vec::new(), REQUEST_PUT, &put_request(key, value)?)?;
        request = with_field(request, SUCCESS, &operation)?;
    }
    grpc.call(&request).map(drop)
}

/// Encodes a `PutRequest` of etcd's rpc.proto.
fn put_request(key: &str, value: &[u8]) -> io::Result<Vec<u8>> {
    let request = with_field(Vec::new(), 1, key.as_bytes())?;
    with_field(request, 2, value)
}

/// Encodes a command of the Redis protocol at the end of `output`.
fn append_command(output: &mut Vec<u8>, words: &[&[u8]]) -> io::Result<()> {
    write!(output, "*{}\r\n", words.len())?;
    for word in words {
        write!(output, "${}\r\n", word.len())?;
        output.extend(*word);
        output.extend(b"\r\n");
    }
    Ok(())
}

/// A TCP connection, with or without TLS.
trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// A minimal client of the Redis protocol, for commands whose replies are strings.
pub(crate) struct Redis(BufReader<Box<dyn Stream>>);

impl Redis {
    pub(crate) fn new(
        stream: impl Read + Write + 'static,
        password: Option<&str>,
    ) -> io::Result<Self> {
        let mut redis = Self(BufReader::new(Box::new(stream)));
        if let Some(password) = password {
            redis.ask(&[b"AUTH", password.as_bytes()])?;
        }
        Ok(redis)
    }

    pub(crate) fn may_stop(mut self) -> io::Result<bool> {
        let info = self.ask(&[b"INFO"])?;
        Ok(info.lines().any(|line| line == "may_stop:yes"))
    }

    fn ask(&mut self, words: &[&[u8]]) -> io::Result<String> {
        let mut command = Vec::new();
        append_command(&mut command, words)?;
        self.send(&command)?;
        self.receive()
    }

    fn send(&mut self, commands: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(commands)
    }

    fn receive(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        match line.trim_end().split_at_checked(1) {
            Some(("+", text)) => Ok(text.to_owned()),
            Some(("$", length)) => {
                let length: usize = length.parse().map_err(io::Error::other)?;
                let mut text = vec![0; length + 2];
                self.0.read_exact(&mut text)?;
                Ok(String::from_utf8_lossy(&text[..length]).into_owned())
            }
            Some(_) => Err(io::Error::other(line.trim_end())),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
