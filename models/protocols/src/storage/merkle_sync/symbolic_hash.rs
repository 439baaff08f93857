//! A symbolic hash function: a digest is its input in a readable form, so that traces can be read
//! and two inputs share a digest only where their encodings do.

use quorate_protocols::values::merkle::Hasher;
use quorate_protocols::values::merkle::keyed::KeyHasher;

/// The hash function. With [`Encoding::Fields`] it has no collisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SymbolicHash(pub Encoding);

/// The encoding of a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Encoding {
    /// All fields, kept distinguishable: texts are quoted, and numbers are not.
    Fields,
    /// A seeded bug: key, value and time are joined by colons, so different entries can get the
    /// same digest.
    Joined,
    /// A seeded bug: all fields but the id of the node that wrote the entry.
    NoWriter,
}

/// Splits a leaf into its fields, each of which is preceded by its length.
fn fields(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut fields = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<8>() {
        let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let (field, rest) = rest.split_at(length.min(rest.len()));
        fields.push(field);
        bytes = rest;
    }
    fields
}

fn text(field: &[u8]) -> String {
    format!("\"{}\"", field.escape_ascii())
}

fn texts(fields: &[&[u8]]) -> String {
    fields.iter().map(|field| text(field)).collect()
}

fn number(field: &[u8]) -> String {
    let number = field.try_into().map(u64::from_le_bytes);
    number.map_or_else(|_| text(field), |number| number.to_string())
}

impl Hasher for SymbolicHash {
    type Digest = String;

    fn empty(&self) -> String {
        "-".into()
    }

    fn leaf(&self, bytes: &[u8]) -> String {
        let plain = |field: &[u8]| field.escape_ascii().to_string();
        match (self.0, fields(bytes).as_slice()) {
            (Encoding::Joined, [key, time, _, value]) => {
                format!("{}:{}:{}", plain(key), plain(value), number(time))
            }
            (Encoding::NoWriter, [key, time, _, rest @ ..]) => {
                format!("{}{}{}", text(key), number(time), texts(rest))
            }
            (_, [key, time, node, rest @ ..]) => {
                let version = format!("{}.{}", number(time), number(node));
                format!("{}{version}{}", text(key), texts(rest))
            }
            (_, other) => texts(other),
        }
    }

    fn node(&self, left: &String, right: &String) -> String {
        format!("({left} {right})")
    }
}

/// The first letter of a key places it at the start of one quarter of the hash space, in the order
/// *a*, *b*, *c*, and any other letter. So a model can choose the shape of a tree by choosing its
/// keys.
impl KeyHasher for SymbolicHash {
    fn position(&self, key: &str) -> u64 {
        match key.as_bytes().first() {
            Some(b'a') => 0,
            Some(b'b') => 1 << 62,
            Some(b'c') => 2 << 62,
            Some(_) | None => 3 << 62,
        }
    }
}
