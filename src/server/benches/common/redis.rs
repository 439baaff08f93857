//! A client of Redis's protocol that takes little of the processors, which the nodes share with it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

/// A connection for commands whose replies are strings.
pub(crate) struct Redis {
    socket: BufReader<TcpStream>,
    unsent: Vec<u8>,
}

impl Redis {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self {
            socket: BufReader::new(socket),
            unsent: Vec::new(),
        }
    }

    /// Sends a command, and waits for its reply.
    pub(crate) fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        self.begin(words)?;
        self.finish()
    }

    /// Queues a command. It leaves once all replies that have arrived are read.
    pub(crate) fn begin(&mut self, words: &[&str]) -> io::Result<()> {
        write!(self.unsent, "*{}\r\n", words.len())?;
        for word in words {
            write!(self.unsent, "${}\r\n{word}\r\n", word.len())?;
        }
        Ok(())
    }

    /// Waits for the next reply.
    pub(crate) fn finish(&mut self) -> io::Result<String> {
        if self.socket.buffer().is_empty() {
            self.socket.get_mut().write_all(&self.unsent)?;
            self.unsent.clear();
        }
        let mut line = String::new();
        self.socket.read_line(&mut line)?;
        match line.trim_end().split_at_checked(1) {
            Some(("+", text)) => Ok(text.to_owned()),
            Some(("$", length)) => {
                let length: usize = length.parse().map_err(io::Error::other)?;
                let mut text = vec![0; length + 2];
                self.socket.read_exact(&mut text)?;
                Ok(String::from_utf8_lossy(&text[..length]).into_owned())
            }
            Some(_) => Err(io::Error::other(line.trim_end())),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
