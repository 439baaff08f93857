//! The glue for Automerge's sync protocol between two nodes. A call writes a key of its own.

use automerge::sync::{Message, State, SyncDoc};
use automerge::transaction::Transactable;
use automerge::{Automerge, ROOT, ReadDoc};
use quorate_hosting::prelude::*;

use super::document::{actor, commit};

pub struct Glue;

pub struct Peer {
    document: Automerge,
    /// The library's knowledge of the other node. It is valid for one connection.
    connection: State,
}

impl Peer {
    fn send(&mut self, io: &mut Io<Glue>) {
        if let Some(message) = self.document.generate_sync_message(&mut self.connection) {
            io.send(NodeId(1 - io.id().0), message.encode());
        }
    }
}

impl Library for Glue {
    type Instance = Peer;
    type Call = char;
    type Message = Vec<u8>;
    type Timer = ();
    type Durable = Vec<u8>;
    /// The keys of the document, in order.
    type View = String;

    fn start(&self, durable: Option<Vec<u8>>, io: &mut Io<Self>) -> Fallible<Peer> {
        let document = Automerge::load(&durable.unwrap_or_default())?;
        let mut peer = Peer {
            document: document.with_actor(actor(io.id())),
            connection: State::new(),
        };
        peer.send(io);
        Ok(peer)
    }

    fn step(&self, peer: &mut Peer, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let document = &mut peer.document;
        match input {
            Input::Call(key) => _ = commit(document, |it| it.put(ROOT, key.to_string(), true))?,
            Input::Message(_, bytes) => {
                document.receive_sync_message(&mut peer.connection, Message::decode(&bytes)?)?;
            }
            Input::Timer(()) => {}
        }
        peer.send(io);
        Ok(())
    }

    fn on_disconnect(&self, peer: &mut Peer, _: NodeId, io: &mut Io<Self>) -> Fallible {
        peer.connection = State::new();
        peer.send(io);
        Ok(())
    }

    fn durable(&self, peer: &Peer) -> Option<Vec<u8>> {
        Some(peer.document.save())
    }

    fn view(&self, peer: &Peer) -> String {
        peer.document.keys(ROOT).collect()
    }

    /// The document is on the disk, which is a part of a node's state anyway.
    fn digest(&self, peer: &Peer) -> Option<String> {
        Some(format!("{:?}", peer.connection))
    }

    fn describe(&self, bytes: &Vec<u8>) -> String {
        let message = Message::decode(bytes).expect("the library has encoded it");
        let heads = message
            .heads
            .iter()
            .map(|it| it.to_string()[..4].to_owned());
        let heads = heads.collect::<Vec<_>>().join(", ");
        let kind = if message.changes.is_empty() {
            "Heads"
        } else {
            "Changes"
        };
        format!("{kind}({heads})")
    }
}
