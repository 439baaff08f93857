//! A client of etcd: as much of HTTP/2 (RFC 9113), HPACK (RFC 7541) and protocol buffers as calls
//! of gRPC with small responses need. It takes less of the shared processors than a library would.

use std::collections::VecDeque;
use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// The flag `END_STREAM`, whose bit means `ACK` in settings and pings.
const END: u8 = 1;
const END_HEADERS: u8 = 4;

/// The flow-control window with which a connection begins, in bytes.
const WINDOW: usize = 65_535;
/// The longest frame that every server accepts, in bytes.
const FRAME_MAX: usize = 16_384;

/// A connection that calls one method.
pub(crate) struct Grpc {
    socket: BufReader<TcpStream>,
    /// The stream of the call that is being sent, or else of the next one.
    stream: u32,
    responses: VecDeque<Vec<u8>>,
    /// The calls that have ended, and that `finish` has yet to report.
    ended: usize,
    headers: Vec<u8>,
    output: Vec<u8>,
    connection_window: usize,
    stream_window: usize,
    /// The window with which a stream begins. Servers of gRPC only ever raise it.
    first_stream_window: usize,
}

impl Grpc {
    /// Prepares calls of a method, such as `KV/Put`.
    pub(crate) fn new(socket: TcpStream, method: &str) -> Self {
        // POST and http; then authority, path and content type, which enter the dynamic table.
        let mut headers = vec![0x83, 0x86];
        for (name, value) in [
            (1, "etcd"),
            (4, &format!("/etcdserverpb.{method}")),
            (31, "application/grpc"),
        ] {
            headers.extend([0x40 | name, value.len().try_into().expect("a short value")]);
            headers.extend(value.bytes());
        }
        let mut grpc = Self {
            socket: BufReader::new(socket),
            stream: 1,
            responses: VecDeque::new(),
            ended: 0,
            headers,
            output: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(),
            connection_window: WINDOW,
            stream_window: WINDOW,
            first_stream_window: WINDOW,
        };
        grpc.queue([SETTINGS, 0], 0, &[]);
        grpc.queue([WINDOW_UPDATE, 0], 0, &(1_u32 << 30).to_be_bytes());
        grpc
    }

    /// Sends a request and returns the response, which must fit into one frame.
    pub(crate) fn call(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.begin(request)?;
        self.finish()
    }

    /// Queues a request. It leaves once all frames that have arrived are read.
    pub(crate) fn begin(&mut self, request: &[u8]) -> io::Result<()> {
        let headers = std::mem::replace(&mut self.headers, vec![0x83, 0x86, 0xc0, 0xbf, 0xbe]);
        self.queue([HEADERS, END_HEADERS], self.stream, &headers);
        self.stream_window = self.first_stream_window;
        let body = [&(request.len() as u64).to_be_bytes()[3..], request].concat();
        let mut unsent = &body[..];
        self.queue_within_windows(&mut unsent);
        while !unsent.is_empty() {
            // A frame from the server may open the window again.
            self.exchange()?;
            self.queue_within_windows(&mut unsent);
        }
        self.stream += 2;
        Ok(())
    }

    /// Waits until some call ends, and returns a response.
    pub(crate) fn finish(&mut self) -> io::Result<Vec<u8>> {
        while self.ended == 0 {
            self.exchange()?;
        }
        self.ended -= 1;
        // A call that fails ends without a response.
        let response = self.responses.pop_front();
        response.ok_or_else(|| io::Error::other("the call failed"))
    }

    fn queue_within_windows(&mut self, unsent: &mut &[u8]) {
        loop {
            let window = self.connection_window.min(self.stream_window);
            let (part, rest) = unsent.split_at(unsent.len().min(window).min(FRAME_MAX));
            if part.is_empty() {
                return;
            }
            let flags = if rest.is_empty() { END } else { 0 };
            self.queue([DATA, flags], self.stream, part);
            self.connection_window -= part.len();
            self.stream_window -= part.len();
            *unsent = rest;
        }
    }

    fn queue(&mut self, kind_and_flags: [u8; 2], stream: u32, content: &[u8]) {
        self.output
            .extend(&(content.len() as u64).to_be_bytes()[5..]);
        self.output.extend(kind_and_flags);
        self.output.extend(stream.to_be_bytes());
        self.output.extend(content);
    }

    fn accept_settings(&mut self, settings: &[u8]) {
        const INITIAL_WINDOW_SIZE: usize = 4;
        for setting in settings.chunks(6) {
            if big_endian(&setting[..2]) == INITIAL_WINDOW_SIZE {
                let window = big_endian(&setting[2..]);
                self.stream_window += window.saturating_sub(self.first_stream_window);
                self.first_stream_window = window;
            }
        }
        self.queue([SETTINGS, END], 0, &[]);
    }

    /// Reads one frame and acts on it. Before it waits for one, it sends the queued frames.
    fn exchange(&mut self) -> io::Result<()> {
        if self.socket.buffer().is_empty() {
            self.socket.get_mut().write_all(&self.output)?;
            self.output.clear();
        }
        let mut head = [0; 9];
        self.socket.read_exact(&mut head)?;
        let mut content = vec![0; big_endian(&head[..3])];
        self.socket.read_exact(&mut content)?;
        let kind = head[3];
        let is_end = head[4] & END != 0;
        let stream = big_endian(&head[5..]);
        let is_current = stream == self.stream as usize;
        match kind {
            SETTINGS if !is_end => self.accept_settings(&content),
            PING if !is_end => self.queue([PING, END], 0, &content),
            WINDOW_UPDATE if stream == 0 => self.connection_window += big_endian(&content),
            WINDOW_UPDATE if is_current => self.stream_window += big_endian(&content),
            RESET if big_endian(&content) != 0 => return Err(io::ErrorKind::ConnectionReset.into()),
            // Five bytes of gRPC's own come before the message.
            DATA => self.responses.push_back(content.split_off(5)),
            HEADERS if is_end => self.ended += 1,
            _ => {}
        }
        Ok(())
    }
}

fn big_endian(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}

/// Appends a field that holds a string or a message to a protocol buffer.
pub(crate) fn with_field(mut message: Vec<u8>, number: u8, content: &[u8]) -> io::Result<Vec<u8>> {
    message.push(number << 3 | 2);
    // Postcard, like protocol buffers, writes a length as a varint.
    postcard::to_extend(&content.len(), &mut message).map_err(io::Error::other)?;
    message.extend(content);
    Ok(message)
}

/// The bytes of a field of a protocol buffer that has only numbers and strings. The result is empty
/// if the field is absent.
pub(crate) fn field(mut message: &[u8], number: u8) -> &[u8] {
    while let [tag, rest @ ..] = message {
        let (value, after) = postcard::take_from_bytes::<usize>(rest).expect("a varint");
        let (content, rest) = if tag & 7 == 2 {
            after.split_at(value)
        } else {
            rest.split_at(rest.len() - after.len())
        };
        if tag >> 3 == number {
            return content;
        }
        message = rest;
    }
    &[]
}
