//! The parts that `foca` asks of every application: addresses, a runtime and a random generator.

use std::convert::Infallible;
use std::fmt;
use std::net::Ipv4Addr;

use foca::{Notification, Timer};
use quorate_hosting::prelude::*;

use super::View;

/// The identity of a member, whose port is the id of the node. This is the simplest identity that
/// `foca` supports: a member that is declared down cannot renew it to rejoin.
pub type Address = std::net::SocketAddrV4;

pub fn address(id: NodeId) -> Address {
    Address::new(Ipv4Addr::UNSPECIFIED, id.0 as u16)
}

pub fn node(address: &Address) -> NodeId {
    NodeId(address.port().into())
}

/// A timer with a serial number. The library may submit equal timers, and expects each to fire.
#[derive(Clone, PartialEq)]
pub struct Submitted(pub Timer<Address>, pub u32);

impl fmt::Debug for Submitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} #{}", self.0, self.1)
    }
}

pub type FocaNode = foca::Foca<Address, foca::PostcardCodec, Generator, foca::NoCustomBroadcast>;

/// The state that the runtime keeps between steps.
#[derive(Default)]
pub struct Notes {
    pub view: View,
    timers: u32,
}

pub struct Runtime<'a, L: Library>(pub &'a mut Io<L>, pub &'a mut Notes);

impl<L> foca::Runtime<Address> for Runtime<'_, L>
where
    L: Library<Message = Vec<u8>, Timer = Submitted>,
{
    fn notify(&mut self, notification: Notification<'_, Address>) {
        let Self(_, Notes { view, .. }) = self;
        match notification {
            Notification::MemberUp(member) => _ = view.notified_up.insert(node(member)),
            Notification::MemberDown(member) => _ = view.notified_up.remove(node(member)),
            Notification::Defunct => view.is_defunct = true,
            _ => {}
        }
    }

    fn send_to(&mut self, to: Address, bytes: &[u8]) {
        self.0.send(node(&to), bytes.to_vec());
    }

    fn submit_after(&mut self, timer: Timer<Address>, delay: Duration) {
        let Self(io, notes) = self;
        notes.timers += 1;
        io.set_timer(Submitted(timer, notes.timers), delay);
    }
}

/// The only values that the random generator returns. A node has at most two peers here, and these
/// two values are enough to produce both outcomes of choosing a peer or shuffling the peers.
const WORDS: [u32; 2] = [0, u32::MAX - 2];

/// The random generator of a node. For each draw of node 0, the checker explores both `WORDS`. The
/// other nodes always get the first. The checker cannot compare the library's private states, so
/// each explored draw doubles the number of states.
pub struct Generator(pub NodeId);

impl rand::TryRng for Generator {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(WORDS[if self.0 == NodeId(0) { choose(2) } else { 0 }])
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        unreachable!("the library draws only small numbers")
    }

    fn try_fill_bytes(&mut self, _: &mut [u8]) -> Result<(), Infallible> {
        unreachable!("the library draws only small numbers")
    }
}
