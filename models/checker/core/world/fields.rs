//! Changes the numbers and the texts inside a value whose type is not known here, by the names of
//! their fields. A playground makes a new call from a scripted one in this way.

use serde_content::{Data, Number};

use crate::reductions::permutation::Content;

/// A part of a value that can be changed.
pub enum Field<'a> {
    Number(&'a mut u64),
    Text(&'a mut String),
}

/// A function that may change a field. It also gets the names of the variants and the fields that
/// enclose it, the innermost last: `["Command", "request_id", "client"]`.
pub type Edit<'a> = &'a dyn Fn(&[&str], Field<'_>);

/// The encoding of a value after `edit` has seen all its fields. The keys of maps stay as they
/// are, since their order is part of the encoding.
pub(super) fn edited(mut value: Content, edit: Edit<'_>) -> Option<Vec<u8>> {
    visit(&mut value, &[], edit);
    postcard::to_stdvec(&value).ok()
}

fn visit(value: &mut Content, path: &[&str], edit: Edit<'_>) {
    match value {
        Content::Number(Number::U64(number)) => edit(path, Field::Number(number)),
        Content::String(text) => edit(path, Field::Text(text.to_mut())),
        Content::Option(Some(part)) => visit(part, &[path, &["Some"]].concat(), edit),
        Content::Seq(parts) | Content::Tuple(parts) => {
            for part in parts {
                visit(part, path, edit);
            }
        }
        Content::Map(entries) => {
            for (_, part) in entries {
                visit(part, path, edit);
            }
        }
        Content::Struct(value) => visit_data(&mut value.data, path, edit),
        Content::Enum(value) => {
            let path = [path, &[value.variant.as_ref()]].concat();
            visit_data(&mut value.data, &path, edit);
        }
        Content::Option(None)
        | Content::Unit
        | Content::Bool(_)
        | Content::Number(_)
        | Content::Char(_)
        | Content::Bytes(_) => {}
    }
}

fn visit_data(data: &mut Data<'static>, path: &[&str], edit: Edit<'_>) {
    match data {
        Data::Unit => {}
        Data::NewType { value } => visit(value, path, edit),
        Data::Tuple { values } => {
            for value in values {
                visit(value, path, edit);
            }
        }
        Data::Struct { fields } => {
            for (name, value) in fields {
                visit(value, &[path, &[&**name]].concat(), edit);
            }
        }
    }
}
