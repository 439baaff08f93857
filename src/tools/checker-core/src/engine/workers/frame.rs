//! The framing of stored values: a length, a checksum, and the encoded value.

use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::values::value::fingerprint;

pub(crate) fn write(to: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    let bytes = postcard::to_vec(value).map_err(io::Error::other)?;
    let head = [bytes.len() as u64, fingerprint(&bytes)].map(u64::to_le_bytes);
    to.write_all(&[head.as_flattened(), &bytes].concat())
}

pub(crate) fn read<T: DeserializeOwned>(from: &mut dyn Read) -> io::Result<T> {
    let mut head = [[0; 8]; 2];
    let mut bytes = Vec::new();
    from.read_exact(head.as_flattened_mut())?;
    let [len, checksum] = head.map(u64::from_le_bytes);
    // The length may be damaged, so the buffer grows with the data instead of being preallocated.
    from.take(len).read_to_end(&mut bytes)?;
    if fingerprint(&bytes) != checksum {
        return Err(io::Error::other("a checksum is wrong"));
    }
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}
