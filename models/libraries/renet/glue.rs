//! The glue for one end of a `renet` connection that has a single reliable channel.

use quorate_hosting::channel::{Call, Order, Payload, View};
use quorate_hosting::prelude::*;
use renet::{ChannelConfig, ConnectionConfig, RenetClient, SendType};

/// The time between two ticks, and also the time after which the library resends.
pub const PERIOD: Duration = Duration::from_millis(300);
const CHANNEL: u8 = 0;

#[derive(Clone, Debug, PartialEq)]
pub struct Tick;

pub struct Glue(pub Order);

pub struct End {
    pub client: RenetClient,
    pub view: View,
}

impl Library for Glue {
    type Instance = End;
    type Call = Call;
    type Message = Vec<u8>;
    type Timer = Tick;
    type Durable = ();
    type View = View;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<End> {
        let resend_time = PERIOD;
        let channels = vec![ChannelConfig {
            channel_id: CHANNEL,
            max_memory_usage_bytes: 1 << 20,
            send_type: match self.0 {
                Order::AsSent => SendType::ReliableOrdered { resend_time },
                Order::Any => SendType::ReliableUnordered { resend_time },
            },
        }];
        let mut client = RenetClient::new(ConnectionConfig {
            server_channels_config: channels.clone(),
            client_channels_config: channels,
            ..ConnectionConfig::default()
        });
        client.set_connected();
        io.set_timer(Tick, PERIOD);
        let view = View::default();
        Ok(End { client, view })
    }

    fn step(&self, end: &mut End, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let End { client, view } = end;
        match input {
            Input::Call(Call::Send(payload)) => {
                client.send_message(CHANNEL, payload.bytes());
                view.sent.push(payload);
            }
            // The library's `disconnect` is abrupt, and promises nothing about earlier messages.
            Input::Call(Call::Close) => {}
            Input::Message(_, packet) => client.process_packet(&packet),
            Input::Timer(Tick) => {
                client.update(PERIOD);
                for packet in client.get_packets_to_send() {
                    io.send(NodeId(1 - io.id().0), packet);
                }
                io.set_timer(Tick, PERIOD);
            }
        }
        while let Some(bytes) = client.receive_message(CHANNEL) {
            view.received.push(Payload::of(&bytes));
        }
        match client.disconnect_reason() {
            Some(reason) => Err(reason.to_string().into()),
            None => Ok(()),
        }
    }

    /// The library counts the bytes that it holds for receiving, but shows them only in `Debug`.
    fn view(&self, end: &End) -> View {
        let text = format!("{:?}", end.client);
        let counts = text.split(" memory_usage_bytes: ").skip(1).map(|rest| {
            let digits = rest.split([',', ' ']).next().unwrap_or_default();
            digits.parse::<usize>().expect("the field is a number")
        });
        let held = counts.sum();
        View {
            held,
            ..end.view.clone()
        }
    }

    /// The fields from `stats` on are statistics and settings. The rest includes a hash map of
    /// incomplete messages, so a world may have only one long message in each direction.
    fn digest(&self, end: &End) -> Option<String> {
        let text = format!("{:?}", end.client);
        text.split(" stats: ").next().map(str::to_owned)
    }

    /// A packet begins with its kind and its sequence number, which is one byte while below 64.
    fn describe(&self, packet: &Vec<u8>) -> String {
        let kind = ["Messages", "Unreliable", "Slice", "UnreliableSlice", "Ack"];
        format!("{}(packet {})", kind[usize::from(packet[0])], packet[1])
    }
}
