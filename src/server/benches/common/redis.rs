//! A client of Redis's protocol that takes little of the processors, which the nodes share with it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

/// A connection for commands whose replies are strings.
pub(crate) struct Redis(BufReader<TcpStream>);

impl Redis {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self(BufReader::new(socket))
    }

    /// Sends a command, and waits for its reply.
    pub(crate) fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        let mut command = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            write!(command, "${}\r\n{word}\r\n", word.len())?;
        }
        self.0.get_mut().write_all(&command)?;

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
