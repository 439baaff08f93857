//! The pieces in which a store goes to a follower and to the disk. They are made and added one at a
//! time, so that no step takes long, and the store is never in memory twice.

use alloc::string::String;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{Application, KeyValues, Store};
use crate::values::kv::Record;

/// The smallest unit in which a store is transferred: one value or one session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Piece<A: Application = KeyValues> {
    /// A key and its value.
    Value(A::Key, A::Part),
    /// A client and its last command.
    Session(u64, Record<A::Reply>),
}

/// An iterator over pieces, each with the place after it. An item is `None` if the store has no
/// encoding from there on.
pub trait Pieces<A: Application>: Iterator<Item = Option<(Piece<A>, A::Place)>> {}

impl<A: Application, I: Iterator<Item = Option<(Piece<A>, A::Place)>>> Pieces<A> for I {}

/// The position of the next piece in a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Cursor<A: Application = KeyValues> {
    /// The number of pieces before it.
    pub offset: u64,
    /// An upper bound of their encoded size, in bytes.
    pub bytes: usize,
    /// The place from which the application goes on.
    pub place: A::Place,
}

/// The [place](Application::Place) of a piece of [`KeyValues`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyPlace {
    /// The first value.
    #[default]
    Start,
    /// After the value of this key.
    AfterValue(String),
    /// After the session of this client.
    AfterSession(u64),
}

impl<A: Application> Store<A> {
    /// The pieces from `cursor` on, each with the cursor after it, as in [`Pieces`].
    pub(super) fn pieces(
        &self,
        cursor: &Cursor<A>,
    ) -> impl Iterator<Item = Option<(Piece<A>, Cursor<A>)>> {
        let (mut offset, mut bytes) = (cursor.offset, cursor.bytes);
        A::pieces(self, cursor.place.clone()).map(move |next| {
            let (piece, place) = next?;
            offset += 1;
            bytes += A::piece_bytes(&piece);
            let after = Cursor {
                offset,
                bytes,
                place,
            };
            Some((piece, after))
        })
    }

    /// A store to which the pieces of one with these [forgotten] sessions can be added.
    ///
    /// [forgotten]: crate::values::kv::Records::forgotten
    pub fn before_pieces(forgotten: u64) -> Self {
        let mut store = Self::default();
        store.sessions.forget(forgotten);
        store
    }
}

/// The values and then the sessions, each in the order of their keys.
pub(super) fn of_key_values(store: &Store, from: KeyPlace) -> impl Pieces<KeyValues> {
    let (values, sessions) = match from {
        KeyPlace::Start => (Some(Bound::Unbounded), Bound::Unbounded),
        KeyPlace::AfterValue(key) => (Some(Bound::Excluded(key)), Bound::Unbounded),
        KeyPlace::AfterSession(client) => (None, Bound::Excluded(client)),
    };
    let values = values
        .into_iter()
        .flat_map(|start| store.values.range((start, Bound::Unbounded)))
        .map(|(key, value)| {
            let piece = Piece::Value(key.clone(), value.clone());
            (piece, KeyPlace::AfterValue(key.clone()))
        });
    let sessions = store.sessions.range((sessions, Bound::Unbounded));
    let sessions = sessions.map(|(client, last)| {
        let piece = Piece::Session(*client, last.clone());
        (piece, KeyPlace::AfterSession(*client))
    });
    values.chain(sessions).map(Some)
}
