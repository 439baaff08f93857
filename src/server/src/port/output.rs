//! The replies that a connection has yet to send, encoded in RESP2 or RESP3.

use std::collections::VecDeque;
use std::io::Write as _;
use std::mem::take;
use std::rc::Rc;
use std::sync::LazyLock;

use bytes::{Buf as _, Bytes};
use redis_protocol::resp2::types::BorrowedFrame;

use super::Shared;
use crate::failure::Failure;
use crate::resp;
use crate::service::KeyReply;

/// The size at which short replies make a chunk.
const CHUNK_BYTES: usize = 32 << 10;
/// The reply to the commands that follow a failed one.
const REFUSAL: &str = "-TRYAGAIN an earlier command of the pipeline has failed\r\n";
/// A chunk's worth of them.
static REFUSALS: LazyLock<String> = LazyLock::new(|| REFUSAL.repeat(CHUNK_BYTES / REFUSAL.len()));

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
    chunks: VecDeque<Chunk>,
    /// The unsent bytes of the chunks that are [`Chunk::Replies`].
    chunk_bytes: usize,
    /// The replies that follow the chunks.
    tail: Vec<u8>,
    /// While a reply is held back, the number of chunks before it. Only those may be sent.
    held_at: Option<usize>,
}

enum Chunk {
    /// Encoded replies, and the bytes that they count towards the limit of all connections. A value
    /// that is shared with the store counts as none.
    Replies(Bytes, usize),
    /// The last so many bytes of a run of [`REFUSAL`]s. A run of any length takes no memory, so a
    /// client that reads nothing can still be refused.
    Refusals(usize),
}

impl Output {
    pub(super) fn new(shared: Rc<Shared>) -> Self {
        Self {
            shared,
            chunks: VecDeque::new(),
            chunk_bytes: 0,
            tail: Vec::new(),
            held_at: None,
        }
    }

    /// The unsent bytes, without the runs of refusals.
    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.tail.is_empty()
    }

    /// Leaves a gap for the next reply. Nothing after it is sent until it is
    /// [released](Output::release).
    pub(super) fn hold(&mut self) {
        self.end_chunk();
        self.held_at = Some(self.chunks.len());
    }

    pub(super) fn release(&mut self, reply: Reply, version: Version) {
        self.end_chunk();
        let gap = self.held_at.take().unwrap_or(self.chunks.len());
        let mut later = self.chunks.split_off(gap);
        self.push(reply, version);
        self.end_chunk();
        self.chunks.append(&mut later);
    }

    /// Refuses `count` commands because an earlier one has failed. `as_run` takes no memory for
    /// them, apart from a chunk that [`Output::len`] does not count.
    pub(super) fn push_refusals(&mut self, count: usize, as_run: bool) {
        if !as_run {
            self.tail.extend(REFUSAL.repeat(count).as_bytes());
            return self.end_chunk_if_full();
        }
        self.end_chunk();
        let bytes = count * REFUSAL.len();
        let is_at_gap = self.held_at == Some(self.chunks.len());
        match self.chunks.back_mut() {
            Some(Chunk::Refusals(run)) if !is_at_gap => *run += bytes,
            _ => self.chunks.push_back(Chunk::Refusals(bytes)),
        }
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
        self.end_chunk_if_full();
    }

    /// The bytes to send next.
    pub(super) fn front(&mut self) -> &[u8] {
        if self.held_at == Some(0) {
            return &[];
        }
        if self.chunks.is_empty() {
            self.end_chunk();
        }
        match self.chunks.front() {
            None => &[],
            Some(Chunk::Replies(bytes, _)) => bytes,
            Some(Chunk::Refusals(run)) => {
                let length = (run - 1) % REFUSALS.len() + 1;
                &REFUSALS.as_bytes()[REFUSALS.len() - length..]
            }
        }
    }

    /// Drops the first bytes of [`Output::front`]. Returns true if those were all.
    pub(super) fn advance(&mut self, length: usize) -> bool {
        let is_whole = length == self.front().len();
        let left = match &mut self.chunks[0] {
            Chunk::Replies(bytes, _) => {
                self.chunk_bytes -= length;
                bytes.advance(length);
                bytes.len()
            }
            Chunk::Refusals(run) => {
                *run -= length;
                *run
            }
        };
        if left == 0 {
            self.pop_chunk();
            self.held_at = self.held_at.map(|before| before - 1);
        }
        is_whole
    }

    fn end_chunk_if_full(&mut self) {
        if self.tail.len() >= CHUNK_BYTES {
            self.end_chunk();
        }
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
        self.chunks.push_back(Chunk::Replies(chunk, memory));
    }

    fn pop_chunk(&mut self) {
        if let Some(Chunk::Replies(_, memory)) = self.chunks.pop_front() {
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
