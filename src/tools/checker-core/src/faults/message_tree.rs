//! Reads and changes a message as a tree, in which serde shows the name of every type and field.

use quorate_machine::{NodeId, Value};
use serde_content::Data;

use crate::faults::message_shape::SIGNED_FIELDS;
use crate::values::permutation::{Content, content, node_id};
use crate::values::tree::parts_of;

/// The positions of the parts of a `Signed`.
pub(super) const AUTHOR: usize = 0;
pub(crate) const STATEMENT: usize = 1;
pub(crate) const SIGNATURE: usize = 2;

/// Converts a tree back into a value.
pub(crate) fn decode<T: Value>(value: &Content) -> Option<T> {
    postcard::from_bytes(&postcard::to_vec(value).ok()?).ok()
}

/// As [`decode`], but only if the tree is that of a `T`, and not merely of a type with like bytes.
pub(super) fn decode_exactly<T: Value>(value: &Content) -> Option<T> {
    decode(value).filter(|decoded| content(decoded) == *value)
}

/// The author of `value`, if that is a `Signed`.
pub(super) fn author(value: &Content) -> Option<NodeId> {
    let Content::Struct(record) = value else {
        return None;
    };
    // A user may have a type of the same name.
    let Data::Struct { fields } = &record.data else {
        return None;
    };
    let has_its_fields = fields.iter().map(|(name, _)| name).eq(SIGNED_FIELDS);
    (record.name == "Signed" && has_its_fields).then(|| node_id(&fields[AUTHOR].1))?
}

/// Calls `visit` with every `Signed` in `value` and its author, including those inside another.
pub(crate) fn each_signed<'a>(value: &'a Content, visit: &mut dyn FnMut(NodeId, &'a Content)) {
    if let Some(author) = author(value) {
        visit(author, value);
        return each_signed(parts_of(value)[STATEMENT], visit);
    }
    for part in parts_of(value) {
        each_signed(part, visit);
    }
}

/// The signatures in `value` that stand outside a `Signed`, as in a compact certificate.
pub(crate) fn bare_signatures(value: &Content) -> Vec<&Content> {
    if matches!(value, Content::Struct(record) if record.name == "Signature") {
        vec![value]
    } else if author(value).is_some() {
        bare_signatures(parts_of(value)[STATEMENT])
    } else {
        parts_of(value)
            .into_iter()
            .flat_map(bare_signatures)
            .collect()
    }
}
