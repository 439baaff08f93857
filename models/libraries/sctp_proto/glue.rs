//! The glue for one end of an `sctp-proto` association that has a single reliable, ordered stream.

use std::sync::Arc;
use std::time::Instant;

use quorate_hosting::channel::{Call, Payload, View};
use quorate_hosting::prelude::*;
use sctp_proto::{
    Association, AssociationError, ClientConfig, DatagramEvent, Endpoint, Event,
    PayloadProtocolIdentifier, TransportConfig,
};

use crate::common::PEER;

const STREAM: u16 = 0;

/// The earliest of the library's timeouts.
#[derive(Clone, Debug, PartialEq)]
pub struct Timeout;

/// Holds the time at which every node starts.
pub struct Glue(pub Instant);

pub struct End {
    endpoint: Endpoint,
    association: Association,
    now: Instant,
    pub view: View,
}

/// The INIT chunk of a node. Ends that know each other's chunks need no handshake.
fn init_chunk(id: NodeId) -> Fallible<Vec<u8>> {
    let mut chunk = sctp_proto::generate_snap_token(&TransportConfig::default())?.to_vec();
    // Bytes 4 to 7 are the verification tag, in which the two ends must differ.
    chunk[7] = id.0.try_into()?;
    Ok(chunk)
}

impl End {
    pub fn new(id: NodeId, now: Instant) -> Fallible<Self> {
        // Every random byte of the library is 1.
        sctp_proto::set_fill(|bytes| bytes.fill(1));
        let (own, other) = (init_chunk(id)?, init_chunk(NodeId(1 - id.0))?);
        let config = ClientConfig::new().with_snap(own.into(), other.into());
        let mut endpoint = Endpoint::new(Arc::default(), None);
        let (_, mut association) = endpoint.connect(now, config, PEER)?;
        association.open_stream(STREAM, PayloadProtocolIdentifier::Binary)?;
        Ok(Self {
            endpoint,
            association,
            now,
            view: View::default(),
        })
    }

    /// Takes an input, and returns the packets to send.
    pub fn step(&mut self, input: Input<Glue>) -> Fallible<Vec<Vec<u8>>> {
        match input {
            Input::Call(Call::Send(payload)) => {
                let stream = self.association.stream(STREAM);
                if stream.and_then(|mut it| it.write(&payload.bytes())).is_ok() {
                    self.view.sent.push(payload);
                }
            }
            Input::Call(Call::Close) => self.view.has_closed |= self.association.shutdown().is_ok(),
            Input::Message(_, packet) => {
                let event = self
                    .endpoint
                    .handle(self.now, PEER, None, None, packet.into());
                if let Some((_, DatagramEvent::AssociationEvent(event))) = event {
                    self.association.handle_event(event);
                }
            }
            Input::Timer(Timeout) => {
                self.now = self.association.poll_timeout().unwrap_or(self.now);
                self.association.handle_timeout(self.now);
            }
        }
        self.read()?;
        let mut packets = Vec::new();
        while let Some(transmit) = self.association.poll_transmit(self.now) {
            if let sctp_proto::Payload::RawEncode(encoded) = transmit.payload {
                packets.extend(encoded.iter().map(|packet| packet.to_vec()));
            }
        }
        Ok(packets)
    }

    /// Takes the messages and the events that the library has for the application.
    fn read(&mut self) -> Fallible {
        self.view.held = 0;
        // The stream is gone once the association has ended.
        if let Ok(mut stream) = self.association.stream(STREAM) {
            while let Some(chunks) = stream.read()? {
                let mut bytes = vec![0; chunks.len()];
                chunks.read(&mut bytes)?;
                self.view.received.push(Payload::of(&bytes));
            }
            self.view.held = stream.buffered_amount()?;
        }
        while let Some(event) = self.association.poll() {
            if let Event::AssociationLost { reason } = event {
                self.view.has_ended = reason == AssociationError::AssociationClosed;
            }
        }
        Ok(())
    }
}

impl Library for Glue {
    type Instance = End;
    type Call = Call;
    type Message = Vec<u8>;
    type Timer = Timeout;
    type Durable = ();
    type View = View;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<End> {
        End::new(io.id(), self.0)
    }

    fn step(&self, end: &mut End, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        for packet in end.step(input)? {
            io.send(NodeId(1 - io.id().0), packet);
        }
        match end.association.poll_timeout() {
            Some(deadline) => io.set_timer(Timeout, deadline - end.now),
            None => io.cancel_timer(Timeout),
        }
        Ok(())
    }

    fn view(&self, end: &End) -> View {
        end.view.clone()
    }

    /// The type of the first chunk follows a header of 12 bytes. A chunk of data has its sequence
    /// number in its bytes 4 to 7, and the first ends in 1.
    fn describe(&self, packet: &Vec<u8>) -> String {
        match packet[12] {
            0 => format!("Data({})", packet[19]),
            3 => "Sack".to_owned(),
            7 => "Shutdown".to_owned(),
            8 => "ShutdownAck".to_owned(),
            14 => "ShutdownComplete".to_owned(),
            other => format!("Chunk({other})"),
        }
    }
}
