//! The requests that the benchmark makes of either system: writes, and questions about a node.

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

/// A connection for writes.
pub(crate) enum Writer {
    Etcd(Grpc),
    Quorate(Redis),
}

impl Writer {
    /// Writes a value, and waits for the acknowledgement.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        match self {
            Self::Etcd(grpc) => {
                // This is a `PutRequest` of etcd's rpc.proto.
                let with_key = with_field(Vec::new(), 1, key.as_bytes())?;
                let request = with_field(with_key, 2, value.as_bytes())?;
                grpc.call(&request).map(drop)
            }
            Self::Quorate(redis) => redis.ask(&["SET", key, value]).map(drop),
        }
    }
}
