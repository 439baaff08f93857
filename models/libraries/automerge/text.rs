//! The glue for a text in an Automerge document.

use automerge::transaction::Transactable;
use automerge::{Automerge, ObjId, ObjType, ROOT, ReadDoc};
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;

use super::document::{self, commit};

/// An edit of one character at an index.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    Insert(usize),
    Delete(usize),
}

pub struct Text(Automerge, ObjId);

impl Replica for Text {
    type Edit = Edit;
    type Operation = Vec<u8>;
    type State = Vec<u8>;
    type Content = String;

    fn new(id: NodeId) -> Fallible<Self> {
        let (document, text) = document::with(id, |it| it.put_object(ROOT, "text", ObjType::Text))?;
        Ok(Self(document, text))
    }

    fn edit(&mut self, edit: &Edit, number: u64) -> Fallible<Option<Vec<u8>>> {
        let Self(document, text) = self;
        let length = document.length(&text);
        // The edits of n0 write a, b, c and so on, and those of n1 write A, B, C.
        let letter = char::from([b'`', b'@'][usize::from(number > 100)] + (number % 100) as u8);
        commit(document, |it| match *edit {
            Edit::Insert(at) if at <= length => it.splice_text(text, at, 0, &letter.to_string()),
            Edit::Delete(at) if at < length => it.splice_text(text, at, 1, ""),
            Edit::Insert(_) | Edit::Delete(_) => Ok(()),
        })
    }

    fn read(&self) -> String {
        self.0.text(&self.1).expect("the text exists")
    }

    document::forward!();
}
