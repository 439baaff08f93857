//! Samples of an encoding: values that together have every variant of a type, found by trying short
//! byte strings. A file of samples has one on each line: its bytes in hexadecimal, and its meaning.

use std::collections::BTreeSet;

use quorate_runtime::net;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_content::{Data, Serializer, Value};

/// The greatest index of a variant that is tried.
const VARIANT_MAX: u8 = 63;
/// The number of bytes that are offered to the decoder after those that were chosen.
const PADDING_BYTES: usize = 1024;

/// A decoded value.
pub(super) struct Sample {
    bytes: Vec<u8>,
    /// The value with the names of its fields and variants, and the types of its numbers.
    meaning: String,
    /// Each variant and each collection with elements in the value, with the field that holds it.
    parts: BTreeSet<String>,
}

/// A function that decodes the value at the start of some bytes.
pub(super) type Decoder = fn(&[u8]) -> Option<Sample>;

pub(super) fn decoder<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Sample> {
    let (_, rest) = postcard::take_from_bytes::<T>(bytes).ok()?;
    let bytes = &bytes[..bytes.len() - rest.len()];
    let value = Serializer::new().serialize(net::decode::<T>(bytes).ok()?);
    let mut parts = BTreeSet::new();
    Some(Sample {
        bytes: bytes.to_vec(),
        meaning: describe(&value.unwrap(), "", &mut parts),
        parts,
    })
}

fn describe(value: &Value<'_>, place: &str, parts: &mut BTreeSet<String>) -> String {
    let mut list = |values: Vec<&Value<'_>>| {
        parts.extend(values.first().map(|_| format!("{place} has elements")));
        let values = values
            .iter()
            .map(|it| describe(it, &format!("{place}[]"), parts));
        format!("[{}]", values.collect::<Vec<_>>().join(", "))
    };
    match value {
        Value::Unit => "()".into(),
        Value::Bool(it) => it.to_string(),
        Value::Number(it) => format!("{it:?}"),
        Value::Char(it) => format!("{it:?}"),
        Value::String(it) => format!("{it:?}"),
        Value::Bytes(it) => format!("b{it:?}"),
        Value::Seq(values) => list(values.iter().collect()),
        Value::Map(pairs) => list(pairs.iter().flat_map(|it| [&it.0, &it.1]).collect()),
        Value::Option(it) => format!("Option{}", list(it.as_deref().into_iter().collect())),
        Value::Tuple(values) => describe_tuple(values, place, parts),
        Value::Struct(it) => match &it.data {
            // Many fields share this wrapper, which takes no bytes. Each needs samples of its own.
            Data::Struct { fields } if it.name == "NewValue" => {
                describe(&fields[0].1, place, parts)
            }
            data => describe_data(data, &it.name, place, parts),
        },
        Value::Enum(it) => {
            let name = format!("{}::{}", it.name, it.variant);
            parts.insert(format!("{place} is {name}"));
            format!(
                "{} {}",
                it.variant,
                describe_data(&it.data, &name, &name, parts)
            )
        }
    }
}

fn describe_tuple(values: &[Value<'_>], place: &str, parts: &mut BTreeSet<String>) -> String {
    let values = values.iter().enumerate();
    let values = values.map(|(index, it)| describe(it, &format!("{place}.{index}"), parts));
    format!("({})", values.collect::<Vec<_>>().join(", "))
}

fn describe_data(data: &Data<'_>, name: &str, place: &str, parts: &mut BTreeSet<String>) -> String {
    match data {
        Data::Unit => "()".into(),
        Data::NewType { value } => describe(value, place, parts),
        Data::Tuple { values } => describe_tuple(values, place, parts),
        Data::Struct { fields } => {
            let fields = fields.iter().map(|(field, it)| {
                format!(
                    "{field}: {}",
                    describe(it, &format!("{name}.{field}"), parts)
                )
            });
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
    }
}

/// Finds the samples of a type. Each has a part that no earlier one has.
fn explore(decode: Decoder) -> Vec<Sample> {
    let mut samples = Vec::new();
    let mut seen = BTreeSet::new();
    let mut prefixes = vec![Vec::new()];
    while let Some(prefix) = prefixes.pop() {
        // Zeros make the rest of a value empty, and ones suit the types that refuse a zero.
        for padding in [0, 1] {
            let mut last = None;
            for byte in 0..=VARIANT_MAX {
                let bytes = [&prefix[..], &[byte], &[padding; PADDING_BYTES]].concat();
                let Some(sample) = decode(&bytes) else {
                    continue;
                };
                // Larger values of a number or a length would show nothing new.
                if last.replace(sample.parts.clone()).as_ref() == Some(&sample.parts) && byte > 1 {
                    break;
                }
                if samples.is_empty() || !sample.parts.is_subset(&seen) {
                    seen.extend(sample.parts.iter().cloned());
                    let lengths = prefix.len() + 1..sample.bytes.len();
                    prefixes.extend(lengths.map(|length| sample.bytes[..length].to_vec()));
                    samples.push(sample);
                }
            }
        }
    }
    samples
}

/// The text of a file with the samples of this build.
pub(super) fn write(decode: Decoder) -> String {
    let line = |sample: Sample| {
        let digits: String = sample.bytes.iter().map(|it| format!("{it:02x}")).collect();
        format!("{digits} {}\n", sample.meaning)
    };
    explore(decode).into_iter().map(line).collect()
}

/// Checks that every sample in these files still has its meaning, and that this build has no
/// variant that they all lack.
pub(super) fn check(decode: Decoder, files: &[String]) -> Result<(), String> {
    let mut known = BTreeSet::new();
    for line in files.iter().flat_map(|text| text.lines()) {
        let (digits, meaning) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let sample = decode(&bytes).filter(|it| it.bytes == bytes);
        let sample =
            sample.ok_or_else(|| format!("{digits} no longer decodes; it was {meaning}"))?;
        if sample.meaning != meaning {
            return Err(format!(
                "{digits} was\n{meaning}\nand is now\n{}",
                sample.meaning
            ));
        }
        known.extend(sample.parts);
    }
    let mut parts = explore(decode).into_iter().flat_map(|it| it.parts);
    let new = parts.find(|it| !known.contains(it));
    new.map_or(Ok(()), |it| {
        Err(format!("no release has a sample in which `{it}`"))
    })
}

#[test]
fn each_kind_of_change_is_noticed_even_deep_in_a_type() {
    #[derive(serde::Serialize, serde::Deserialize)]
    enum Outer<T> {
        Short(u8),
        Long(u64, Option<Vec<T>>),
    }
    macro_rules! build {
        ($($variants:tt)*) => {{
            #[derive(serde::Serialize, serde::Deserialize)]
            enum Inner { $($variants)* }
            decoder::<Outer<Inner>>
        }};
    }
    let old: Decoder = build!(Yes, No, Range { from: u32, to: u32 });
    let files = [write(old)];
    assert_eq!(check(old, &files), Ok(()));
    let changes: [(Decoder, &str); 6] = [
        (build!(No, Yes, Range { from: u32, to: u32 }), "is now"),
        (build!(Yes, No, Range { to: u32, from: u32 }), "is now"),
        (build!(Yes, No, Range { from: u32, to: i32 }), "is now"),
        (build!(Yes, No, Range { from: u32 }), "no longer decodes"),
        (build!(Yes, No), "no longer decodes"),
        (
            build!(Yes, No, Range { from: u32, to: u32 }, Maybe),
            "Inner::Maybe",
        ),
    ];
    for (new, expected) in changes {
        let error = check(new, &files).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
