//! Datagrams from n1 into the transport of n0, which decodes them as messages of each protocol.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use quorate_machine::{Input, NodeId};
use quorate_runtime::net::{self, Form, Received, SecretKey, Socket, Transport, Wire};
use quorate_runtime::{Effect, Identity, Runner};
use quorate_server::served::{BuiltIn, Command, Factory, FromSettings, Served, Visitor};
use quorate_server::settings::Cluster;
use tempfile::TempDir;

use super::{Case, Outcome, settings};

const RECEIVER: NodeId = NodeId(0);
const SENDER: NodeId = NodeId(1);
/// The forms of payloads, by the byte that precedes a payload in an input.
const FORMS: [Form; 3] = [Form::Whole, Form::Compressed, Form::Several];
/// The bytes between two payloads of an input. Unlike a length, a separator survives insertions and
/// deletions.
const SEPARATOR: &[u8] = b"<next>";

/// Three cases for each protocol: payloads, which get a valid frame so that they reach the decoder;
/// whole frames; and handshakes.
pub(crate) fn cases() -> Vec<Case> {
    let cases = BuiltIn::ALL.map(|protocol| protocol.visit(Cases(protocol)));
    cases.into_iter().flatten().collect()
}

struct Cases(BuiltIn);

impl Visitor for Cases {
    type Output = [Case; 3];

    fn visit<M: FromSettings>(self, _: Factory<M>) -> [Case; 3] {
        let name = self.0.name();
        let directory = TempDir::new().unwrap();
        let settings = settings(&directory, name, 4);
        let cluster = settings[0].cluster(&BuiltIn::profiles()).unwrap();
        let local = |id: usize| settings[id].local_member(&cluster).unwrap();
        let machines = (0..4).map(|id| M::machine_with_keys(&cluster, &local(id)).unwrap());
        let payloads = payloads(machines.collect());

        let member = |node| Member {
            identity: M::identity(&cluster, node),
            cluster: cluster.clone(),
        };
        let receiver = member(RECEIVER);
        let sender = member(SENDER);
        let wire = Wire::new(&sender.identity);
        let mut opener = sender.transport_with_keys(local(1).secret(&cluster).unwrap());
        opener.send(RECEIVER, &());
        opener.flush();
        let handshake = opener.socket_mut::<Inbox>().sent.take().unwrap();

        let secret = local(0).secret(&cluster).unwrap();
        let frames = Case {
            name: format!("{name}-frames"),
            seeds: payloads
                .iter()
                .map(|(form, payload)| wire.frame(*form, RECEIVER, payload))
                .collect(),
            is_sealed: true,
            run: Box::new({
                let receiver = receiver.clone();
                move |input| deliver::<M>(receiver.transport(), [input.to_vec()])
            }),
        };
        let handshakes = Case {
            name: format!("{name}-handshakes"),
            seeds: vec![handshake],
            is_sealed: true,
            run: Box::new({
                let receiver = receiver.clone();
                move |input| {
                    let transport = receiver.transport_with_keys(secret.clone());
                    let outcome = deliver::<M>(transport, [input.to_vec()]);
                    assert_eq!(outcome, Outcome::Refused, "a message needs a session");
                    outcome
                }
            }),
        };
        let payloads = Case {
            name: format!("{name}-payloads"),
            seeds: sequences(&payloads),
            is_sealed: false,
            run: Box::new(move |input| deliver::<M>(receiver.transport(), framed(&wire, input))),
        };
        [payloads, frames, handshakes]
    }
}

/// The datagrams of an input that lists payloads, each after the byte for its form.
fn framed(wire: &Wire, mut input: &[u8]) -> Vec<Vec<u8>> {
    let mut datagrams = Vec::new();
    while let Some((form, rest)) = input.split_first() {
        let form = FORMS[usize::from(*form) % FORMS.len()];
        let mut windows = rest.windows(SEPARATOR.len());
        let end = windows.position(|it| it == SEPARATOR).unwrap_or(rest.len());
        datagrams.push(wire.frame(form, RECEIVER, &rest[..end]));
        input = rest.get(end + SEPARATOR.len()..).unwrap_or_default();
    }
    datagrams
}

/// The seeds for [`framed`]: each payload alone, each whole message twice in one datagram, and a
/// few datagrams in a row.
fn sequences(payloads: &[(Form, Vec<u8>)]) -> Vec<Vec<u8>> {
    let piece = |form: Form, payload: &[u8]| {
        let index = FORMS.iter().position(|known| *known == form).unwrap();
        [&[u8::try_from(index).unwrap()], payload].concat()
    };
    let mut seeds = Vec::new();
    for (form, payload) in payloads {
        seeds.push(piece(*form, payload));
        if *form == Form::Whole {
            let length = u16::try_from(payload.len()).unwrap().to_le_bytes();
            let one = [&length[..], payload].concat();
            seeds.push(piece(Form::Several, &one.repeat(2)));
        }
    }
    let sequence = seeds[..seeds.len().min(3)].join(SEPARATOR);
    seeds.push(sequence);
    seeds
}

#[derive(Clone)]
struct Member {
    identity: Identity,
    cluster: Cluster,
}

impl Member {
    /// A new transport without keys.
    fn transport(&self) -> Transport {
        let inbox = Inbox {
            datagram: None,
            sender: self.cluster.members[&SENDER],
            sent: None,
        };
        Transport::with_socket(
            Box::new(inbox),
            &self.identity,
            self.cluster.members.clone(),
            0,
        )
    }

    /// A new transport that knows the public keys of all members.
    fn transport_with_keys(&self, secret: SecretKey) -> Transport {
        let public = self.cluster.public_keys.clone();
        self.transport().with_keys(secret, public)
    }
}

/// Gives the datagrams to the transport. They count as accepted if any message is decoded.
fn deliver<M: Served>(
    mut transport: Transport,
    datagrams: impl IntoIterator<Item = Vec<u8>>,
) -> Outcome {
    for datagram in datagrams {
        transport.socket_mut::<Inbox>().datagram = Some(datagram);
        while !matches!(
            transport.receive::<M::Message>().unwrap(),
            Received::Nothing
        ) {}
        transport.flush();
    }
    Outcome::accepted_if(transport.counters.messages_in > 0)
}

/// A socket with at most one datagram.
struct Inbox {
    datagram: Option<Vec<u8>>,
    sender: SocketAddr,
    /// The first datagram that was sent.
    sent: Option<Vec<u8>>,
}

impl Socket for Inbox {
    fn receive(&mut self, mut buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let datagram = self.datagram.take().ok_or(io::ErrorKind::WouldBlock)?;
        Ok((buffer.write(&datagram)?, self.sender))
    }

    fn send(&mut self, datagram: &[u8], _: SocketAddr) -> io::Result<()> {
        self.sent.get_or_insert_with(|| datagram.to_vec());
        Ok(())
    }
}

/// The payloads that members send in two simulated seconds, as far as each fits in a datagram.
fn payloads<M: Served>(machines: Vec<M>) -> Vec<(Form, Vec<u8>)> {
    let boot = |(id, machine)| {
        Runner::boot(machine, NodeId(id), M::Durable::default(), id)
            .unwrap()
            .0
    };
    let mut nodes: Vec<Runner<M>> = (0..).zip(machines).map(boot).collect();
    let mut inboxes = vec![Vec::new(); nodes.len()];
    let mut payloads = BTreeSet::new();
    for tick in 0..100 {
        for (id, node) in nodes.iter_mut().enumerate() {
            let key = String::from("log");
            let value = "v".repeat(1 + 200 * id);
            let command = match tick {
                30 => Some(Command::Set { key, value }),
                45 => Some(Command::Get { key }),
                60 => Some(Command::Add { key, by: 1 }),
                75 => Some(Command::Append { key, value }),
                _ => None,
            };
            let call = command.and_then(|it| {
                node.machine()
                    .call(tick, &mut M::session(tick), node.state(), it)
                    .ok()
            });
            let mut inputs: Vec<Input<M>> = std::mem::take(&mut inboxes[id]);
            inputs.extend(call.map(Input::Call));
            let sealed = node
                .run_batch(Duration::from_millis(20 * tick), inputs)
                .unwrap();
            let outputs = sealed.map(|it| it.persist(|_| Ok::<(), ()>(())).unwrap());
            for effect in node.release(outputs.unwrap_or_default()) {
                if let Effect::Send { to, message } = effect {
                    payloads.extend(net::pack(&message));
                    let from = node.id();
                    inboxes[usize::try_from(to.0).unwrap()].push(Input::Message { from, message });
                }
            }
        }
    }
    payloads.retain(|(_, payload)| net::FRAME_BYTES + payload.len() <= net::DATAGRAM_BYTES_MAX);
    payloads.into_iter().collect()
}
