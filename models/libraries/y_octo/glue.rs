//! The glue for one key of a map in a `y-octo` document.

use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Replica;
use y_octo::{Doc, DocOptions};

const KEY: &str = "key";

#[derive(Clone, Debug, PartialEq)]
pub struct Write;

pub struct Map {
    document: Doc,
    map: y_octo::Map,
}

impl Replica for Map {
    type Edit = Write;
    type Operation = Vec<u8>;
    type State = Vec<u8>;
    type Content = Option<String>;

    fn new(id: NodeId) -> Fallible<Self> {
        // By default, the library would draw both names at random.
        let document = Doc::with_options(DocOptions {
            guid: "document".to_owned(),
            client_id: id.0 + 1,
            gc: true,
        });
        let map = document.get_or_create_map("map")?;
        Ok(Self { document, map })
    }

    fn edit(&mut self, _: &Write, number: u64) -> Fallible<Option<Vec<u8>>> {
        let before = self.document.get_state_vector();
        self.map.insert(KEY.to_owned(), number.to_string())?;
        Ok(Some(self.document.encode_state_as_update_v1(&before)?))
    }

    fn apply(&mut self, update: Vec<u8>) -> Fallible {
        Ok(self.document.apply_update_from_binary_v1(update)?)
    }

    fn save(&self) -> Fallible<Vec<u8>> {
        Ok(self.document.encode_update_v1()?)
    }

    /// A whole state is an update like any other.
    fn merge(&mut self, state: Vec<u8>) -> Fallible {
        self.apply(state)
    }

    fn read(&self) -> Option<String> {
        self.map.get(KEY).map(|value| value.to_string())
    }
}
