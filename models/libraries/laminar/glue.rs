//! The glue for one end of a `laminar` connection, which sends reliable and ordered packets.

use std::net::SocketAddr;
use std::time::Instant;

use laminar::{Config, Connection, ConnectionMessenger, Packet, SocketEvent, VirtualConnection};
use quorate_hosting::channel::{Call, Payload, View};
use quorate_hosting::prelude::*;

use crate::common::PEER;

/// The time between two ticks, at which the library may resend.
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq)]
pub struct Tick;

/// Holds the time at which every node starts.
pub struct Glue(pub Instant);

pub struct End {
    connection: VirtualConnection,
    application: Application,
    now: Instant,
}

/// Takes the place of the library's socket.
#[derive(Default)]
struct Application {
    config: Config,
    outgoing: Vec<Vec<u8>>,
    view: View,
}

impl ConnectionMessenger<SocketEvent> for Application {
    fn config(&self) -> &Config {
        &self.config
    }

    fn send_event(&mut self, _: &SocketAddr, event: SocketEvent) {
        if let SocketEvent::Packet(packet) = event {
            self.view.received.push(Payload::of(packet.payload()));
        }
    }

    fn send_packet(&mut self, _: &SocketAddr, packet: &[u8]) {
        self.outgoing.push(packet.to_vec());
    }
}

impl Library for Glue {
    type Instance = End;
    type Call = Call;
    type Message = Vec<u8>;
    type Timer = Tick;
    type Durable = ();
    type View = View;

    /// A connection has a buffer of 65,535 entries, which takes two megabytes.
    const KEEPS_INSTANCES_ALIVE: bool = false;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<End> {
        let mut application = Application::default();
        io.set_timer(Tick, PERIOD);
        Ok(End {
            connection: VirtualConnection::create_connection(&mut application, PEER, self.0),
            application,
            now: self.0,
        })
    }

    fn step(&self, end: &mut End, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let End {
            connection,
            application,
            now,
        } = end;
        match input {
            Input::Call(Call::Send(payload)) => {
                let packet = Packet::reliable_ordered(PEER, payload.bytes(), None);
                connection.process_event(application, packet, *now);
                application.view.sent.push(payload);
            }
            // The library has no close.
            Input::Call(Call::Close) => {}
            Input::Message(_, packet) => connection.process_packet(application, &packet, *now),
            Input::Timer(Tick) => {
                *now += PERIOD;
                io.set_timer(Tick, PERIOD);
            }
        }
        // The library's own socket does this at the end of every poll too.
        connection.update(application, *now);
        for packet in application.outgoing.drain(..) {
            io.send(NodeId(1 - io.id().0), packet);
        }
        Ok(())
    }

    fn view(&self, end: &End) -> View {
        View {
            held: end.connection.packets_in_flight().into(),
            ..end.application.view.clone()
        }
    }

    /// The first header has five bytes, of which the third is the kind. The next header begins with
    /// the sequence number, which in a fragment is followed by the fragment's index.
    fn describe(&self, packet: &Vec<u8>) -> String {
        match packet[2] {
            0 => format!("Packet({})", packet[6]),
            1 => format!("Fragment({} of packet {})", packet[7], packet[6]),
            _ => "Heartbeat".to_owned(),
        }
    }
}
