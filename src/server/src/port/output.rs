//! The replies that a connection has yet to send, encoded in RESP2 or RESP3.

use std::collections::VecDeque;
use std::io::Write as _;
use std::mem::take;
use std::rc::Rc;

use bytes::{Buf as _, Bytes};
use redis_protocol::resp2::types::BorrowedFrame;

use super::Shared;
use crate::failure::Failure;
use crate::resp;
use crate::service::KeyReply;

/// The size at which short replies make a chunk.
const CHUNK_BYTES: usize = 32 << 10;

/// A reply to any command.
pub(super) enum Reply {
    Status(&'static str),
    Failure(Failure),
    /// An error of Redis's own. Its first word names the kind.
    Error(&'static str),
    Null,
    Integer(i64),
    Text(Vec<u8>),
    /// A text that takes no memory of its own.
    Shared(Bytes),
    Map(Vec<(&'static str, Self)>),
    EmptyList,
}

impl Reply {
    pub(super) const OK: Self = Self::Status("OK");

    pub(super) fn is_error(&self) -> bool {
        matches!(self, Self::Failure(_) | Self::Error(_))
    }
}

impl From<Result<KeyReply, Failure>> for Reply {
    fn from(outcome: Result<KeyReply, Failure>) -> Self {
        match outcome {
            Ok(KeyReply::Ok) => Self::OK,
            Ok(KeyReply::Value(Some(value))) => Self::Text(value.into()),
            Ok(KeyReply::Value(None)) => Self::Null,
            Ok(KeyReply::Integer(number)) => Self::Integer(number),
            Ok(KeyReply::Shared(value)) => Self::Shared(value),
            Err(failure) => Self::Failure(failure),
        }
    }
}

/// The version of the wire protocol, which a client chooses with `HELLO`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Resp2 = 2,
    Resp3 = 3,
}

pub(super) struct Output {
    shared: Rc<Shared>,
    /// Each chunk with the memory that it takes.
    chunks: VecDeque<(Bytes, usize)>,
    chunk_bytes: usize,
    /// The replies that follow the chunks.
    tail: Vec<u8>,
}

impl Output {
    pub(super) fn new(shared: Rc<Shared>) -> Self {
        Self {
            shared,
            chunks: VecDeque::new(),
            chunk_bytes: 0,
            tail: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push(&mut self, reply: Reply, version: Version) {
        match (reply, version) {
            (Reply::Status(text), _) => self.write(&BorrowedFrame::SimpleString(text.as_bytes())),
            // A failure may quote a client's words, which must not end the line.
            (Reply::Failure(failure), _) => {
                let line = failure.to_string().replace(['\r', '\n'], " ");
                self.write(&BorrowedFrame::Error(&line));
            }
            (Reply::Error(text), _) => self.write(&BorrowedFrame::Error(text)),
            (Reply::Null, Version::Resp2) => self.write(&BorrowedFrame::Null),
            (Reply::Null, Version::Resp3) => self.tail.extend(b"_\r\n"),
            (Reply::Integer(number), _) => self.write(&BorrowedFrame::Integer(number)),
            (Reply::Text(text), _) => self.write(&BorrowedFrame::BulkString(&text)),
            (Reply::Shared(text), _) => {
                self.write_length('$', text.len());
                self.end_chunk();
                self.push_chunk(text, 0);
                self.tail.extend(b"\r\n");
            }
            (Reply::Map(fields), _) => {
                match version {
                    Version::Resp2 => self.write_length('*', 2 * fields.len()),
                    Version::Resp3 => self.write_length('%', fields.len()),
                }
                for (name, value) in fields {
                    self.write(&BorrowedFrame::BulkString(name.as_bytes()));
                    self.push(value, version);
                }
            }
            (Reply::EmptyList, _) => self.write_length('*', 0),
        }
        if self.tail.len() >= CHUNK_BYTES {
            self.end_chunk();
        }
    }

    /// The bytes to send next.
    pub(super) fn front(&mut self) -> &[u8] {
        if self.chunks.is_empty() {
            self.end_chunk();
        }
        self.chunks.front().map_or(&[], |(chunk, _)| chunk)
    }

    /// Drops the first bytes of [`Output::front`]. Returns true if those were all.
    pub(super) fn advance(&mut self, length: usize) -> bool {
        self.chunk_bytes -= length;
        let (chunk, _) = &mut self.chunks[0];
        chunk.advance(length);
        let is_sent = chunk.is_empty();
        if is_sent {
            self.pop_chunk();
        }
        is_sent
    }

    fn write(&mut self, frame: &BorrowedFrame<'_>) {
        resp::write(&mut self.tail, frame);
    }

    fn write_length(&mut self, kind: char, length: usize) {
        write!(self.tail, "{kind}{length}\r\n").expect("a vector takes any bytes");
    }

    fn end_chunk(&mut self) {
        let chunk = take(&mut self.tail);
        if !chunk.is_empty() {
            let memory = chunk.capacity();
            self.push_chunk(chunk.into(), memory);
        }
    }

    fn push_chunk(&mut self, chunk: Bytes, memory: usize) {
        self.shared.unsent_bytes.update(|bytes| bytes + memory);
        self.chunk_bytes += chunk.len();
        self.chunks.push_back((chunk, memory));
    }

    fn pop_chunk(&mut self) {
        if let Some((_, memory)) = self.chunks.pop_front() {
            self.shared.unsent_bytes.update(|bytes| bytes - memory);
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        while !self.chunks.is_empty() {
            self.pop_chunk();
        }
    }
}
