//! The benchmark's requests to either system: reads, writes, and questions about a node.

use std::io;
use std::net::TcpStream;

use serde_json::Value;

use super::grpc::{Grpc, field, with_field};
use crate::common::redis::Redis;

pub(crate) struct Status {
    pub(crate) is_leader: bool,
    /// The index of the last log entry that the node has applied.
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

    pub(crate) fn of_quorate(socket: TcpStream) -> io::Result<Self> {
        let mut status: Value = serde_json::from_str(&Redis::new(socket).ask(&["STATUS"])?)?;
        let pairs: Vec<(String, Value)> = serde_json::from_value(status["protocol"].take())?;
        let mut fields = Value::from_iter(pairs);
        Ok(Self {
            is_leader: fields["role"] == "leader",
            applied: serde_json::from_value(fields["commit"].take())?,
        })
    }
}

/// The kind of a connection's requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A connection for one kind of [`Access`].
pub(crate) enum Client {
    Etcd(Grpc),
    Quorate(Redis),
}

impl Client {
    /// Begins a write of `value`, or else a linearizable read.
    pub(crate) fn begin(&mut self, key: &str, value: Option<&str>) -> io::Result<()> {
        match (self, value) {
            (Self::Etcd(grpc), _) => {
                // This is a `RangeRequest` or a `PutRequest` of etcd's rpc.proto.
                let mut request = with_field(Vec::new(), 1, key.as_bytes())?;
                if let Some(value) = value {
                    request = with_field(request, 2, value.as_bytes())?;
                }
                grpc.begin(&request)
            }
            (Self::Quorate(redis), Some(value)) => redis.begin(&["SET", key, value]),
            (Self::Quorate(redis), None) => redis.begin(&["GET", key]),
        }
    }

    /// Waits until one more request has succeeded.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Etcd(grpc) => grpc.finish().map(drop),
            Self::Quorate(redis) => redis.finish().map(drop),
        }
    }
}
