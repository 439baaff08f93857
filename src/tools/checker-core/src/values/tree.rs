//! Comparisons of values as trees, in which serde shows each field and each number.

use std::hash::{Hash, Hasher};
use std::mem::discriminant;

use serde_content::Data;

use crate::values::permutation::{Content, node_id, node_set};

/// For each innermost field of a struct in which `own` differs from `other`, a copy of `own` that
/// has the other value there. A value that is no struct counts as one field.
pub(crate) fn with_each_field_of(own: &Content, other: &Content) -> Vec<Content> {
    let (Some(fields), Some(other_fields)) = (fields_of(own), fields_of(other)) else {
        return Vec::from_iter((own != other).then(|| other.clone()));
    };
    // Serde may skip a field in one value and not in the other.
    if fields.len() != other_fields.len() {
        return vec![other.clone()];
    }
    let mut copies = Vec::new();
    for (place, (field, other_field)) in fields.into_iter().zip(other_fields).enumerate() {
        for mixed in with_each_field_of(field, other_field) {
            let mut copy = own.clone();
            *parts_mut(&mut copy)[place] = mixed;
            copies.push(copy);
        }
    }
    copies
}

fn fields_of(value: &Content) -> Option<Vec<&Content>> {
    matches!(value, Content::Struct(_) | Content::Tuple(_)).then(|| parts_of(value))
}

/// Hashes all of a value but its numbers. Nodes and sets of nodes are not numbers.
pub(crate) fn hash_without_numbers(value: &Content, hasher: &mut impl Hasher) {
    (discriminant(value), node_id(value), node_set(value)).hash(hasher);
    match value {
        Content::Enum(value) => value.variant_index.hash(hasher),
        Content::Bool(value) => value.hash(hasher),
        Content::Char(letter) => letter.hash(hasher),
        Content::String(text) => text.replace(char::is_numeric, "").hash(hasher),
        Content::Unit
        | Content::Number(_)
        | Content::Bytes(_)
        | Content::Option(_)
        | Content::Seq(_)
        | Content::Tuple(_)
        | Content::Map(_)
        | Content::Struct(_) => {}
    }
    let parts = parts_of(value);
    parts.len().hash(hasher);
    for part in parts {
        hash_without_numbers(part, hasher);
    }
}

/// The parts of a value, in order. Those of a map alternate between keys and values.
pub(crate) fn parts_of(value: &Content) -> Vec<&Content> {
    let data = match value {
        Content::Struct(value) => &value.data,
        Content::Enum(value) => &value.data,
        Content::Seq(parts) | Content::Tuple(parts) => return parts.iter().collect(),
        Content::Map(entries) => {
            return entries
                .iter()
                .flat_map(|(key, value)| [key, value])
                .collect();
        }
        Content::Option(part) => return part.as_deref().into_iter().collect(),
        Content::Unit
        | Content::Bool(_)
        | Content::Number(_)
        | Content::Char(_)
        | Content::String(_)
        | Content::Bytes(_) => return Vec::new(),
    };
    match data {
        Data::Unit => Vec::new(),
        Data::NewType { value } => vec![value],
        Data::Tuple { values } => values.iter().collect(),
        Data::Struct { fields } => fields.iter().map(|(_, value)| value).collect(),
    }
}

/// As [`parts_of`], for changing them.
pub(crate) fn parts_mut(value: &mut Content) -> Vec<&mut Content> {
    let data = match value {
        Content::Struct(value) => &mut value.data,
        Content::Enum(value) => &mut value.data,
        Content::Seq(parts) | Content::Tuple(parts) => return parts.iter_mut().collect(),
        Content::Map(entries) => {
            return entries
                .iter_mut()
                .flat_map(|(key, value)| [key, value])
                .collect();
        }
        Content::Option(part) => return part.as_deref_mut().into_iter().collect(),
        Content::Unit
        | Content::Bool(_)
        | Content::Number(_)
        | Content::Char(_)
        | Content::String(_)
        | Content::Bytes(_) => return Vec::new(),
    };
    match data {
        Data::Unit => Vec::new(),
        Data::NewType { value } => vec![value],
        Data::Tuple { values } => values.iter_mut().collect(),
        Data::Struct { fields } => fields.iter_mut().map(|(_, value)| value).collect(),
    }
}
