//! Byzantine nodes whose messages are derived from the protocol's message type.
//!
//! `shape` finds out once how the type is composed, through its `Deserialize`. For each set of
//! messages that a Byzantine node has received, `values` then builds all values of that type from
//! the bottom up, within the bounds in `domains`.
//!
//! A random run goes beyond those bounds: `tampering` says which messages are possible there, and
//! `damage` makes them from real ones.

pub(super) mod damage;
mod domains;
mod shape;
pub(super) mod tampering;
mod tree;
mod values;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_machine::protocol::Protocol;
use quorate_machine::signatures::is_genuine;
use quorate_machine::{NodeId, NodeSet, Value};

use crate::error::CheckError;
use crate::reductions::permutation::{Content, content};
use crate::world::builder::faults::{Byzantine, Derivation, erase_forger};
use crate::world::calls::{MachineOf, WorldOf};
use crate::world::state::Envelope;
use crate::world::symbolic::Symbolic;
pub use domains::Domains;
use shape::Shape;
use tampering::Tampering;
use tree::{decode, each_signed};
use values::Builder;

/// The number of results that a forger keeps, which is enough for one of each worker.
const RECENT_MAX: usize = 64;

impl<P: Protocol> WorldOf<P> {
    /// Makes `nodes` Byzantine. At any time they may send any correct node **every message that can
    /// be built** from the plain values in `domains`, and from signed values of two kinds:
    ///
    /// - any statement, signed with the key of any of `nodes`;
    /// - any [`Signed`](quorate_machine::Signed) that the sender has received, wherever it stood in
    ///   its message, and whether or not its content is within `domains`.
    ///
    /// So they equivocate, replay, and assemble certificates of their own, but never have a correct
    /// node's signature that they were not sent. Messages with wrong signatures need not be tried,
    /// since no handler sees them. The verdict names all bounds.
    ///
    /// Several Byzantine nodes share their keys, but not what they have received. An attack in
    /// which one of them uses a signature that was sent only to another is missed by a search.
    ///
    /// In a simulation they also run the correct protocol, and send its messages with defects: a
    /// field is changed, or a part is dropped, repeated or swapped, and the result is signed anew.
    /// Of `domains`, only [`Domains::never_signs`] applies to those messages.
    ///
    /// The check ends with an error that names the type if a domain is missing or unused, or if a
    /// type has more than 50,000 values.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// state! {
    ///     struct Vote { view: u8, value: bool }
    ///     enum Message { Vote(Signed<Vote>), Certificate(BTreeSet<Signed<Vote>>) }
    /// }
    ///
    /// # fn example<P: Protocol<Message = Message>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // n3 votes for either value in two views, and sends each set of up to three votes.
    /// let domains = Domains::new()
    ///     .values([0_u8, 1])
    ///     .lengths::<BTreeSet<Signed<Vote>>>(0..=3);
    /// world.byzantine_from(NodeId(3), domains)
    /// # }
    /// ```
    #[must_use]
    pub fn byzantine_from(self, nodes: impl Into<NodeSet>, domains: Domains<P::Message>) -> Self {
        let nodes = nodes.into();
        let all = NodeSet::first(self.len());
        let mut tampering = Tampering::of::<P::Message>();
        tampering.unsigned.clone_from(&domains.bounds.unsigned);
        let given = domains.clone();
        let again = Arc::new(move |nodes, all| {
            let forger = Derived::new(nodes, all, given.clone())?;
            let premise = forger.premise();
            Ok((erase_forger::<MachineOf<P>>(forger), premise))
        });
        match Derived::new(nodes, all, domains) {
            Ok(forger) if forger.shape.is_signed_anywhere() && !P::SIGNS => self.with(|world| {
                world.note_mistake(
                    "the messages have signed values, but no node verifies them: add `const \
                     SIGNS: bool = true;` to the protocol"
                        .to_owned(),
                );
            }),
            Ok(forger) => {
                let premise = forger.premise();
                self.rests_on(&premise)
                    .byzantine(nodes, forger)
                    .with(|world| {
                        world.faults.derivation = Some(Derivation { premise, again });
                        world.faults.tampering = Some(tampering);
                    })
            }
            Err(mistake) => self.with(|world| world.note_mistake(mistake)),
        }
    }
}

/// The forger of [`World::byzantine_from`](crate::world::World::byzantine_from).
struct Derived<M> {
    byzantine: NodeSet,
    receivers: NodeSet,
    shape: Shape,
    domains: Domains<M>,
    /// The latest lists of received messages, each with what can be sent after it. The search asks
    /// for each list many times in a row, to test that a forger is deterministic.
    recent: Mutex<VecDeque<(Vec<M>, Vec<(NodeId, M)>)>>,
}

impl<M: Value> Derived<M> {
    fn new(byzantine: NodeSet, all: NodeSet, mut domains: Domains<M>) -> Result<Self, String> {
        let shape = domains.bounds.complete_for::<M>(all)?;
        Ok(Self {
            byzantine,
            receivers: all.difference(byzantine),
            shape,
            domains,
            recent: Mutex::default(),
        })
    }

    fn premise(&self) -> String {
        let mut words = format!(
            "the Byzantine nodes {} send every message made of their own signatures and of those \
             that the sender has received",
            self.byzantine
        );
        for bound in &self.domains.bounds.words {
            words.push_str(&format!("; {bound}"));
        }
        words
    }

    /// Every message that can be sent after receiving `seen`, with its receiver.
    fn addressed(&self, seen: &[M]) -> Vec<(NodeId, M)> {
        let received: Vec<Content> = seen.iter().map(content).collect();
        let mut signed = Vec::new();
        for message in &received {
            each_signed(message, &mut |_, value| {
                if !signed.contains(&value) {
                    signed.push(value);
                }
            });
        }
        // A correct node that has altered a signed value passes on a signature that is of no use.
        signed.retain(|value| is_genuine(&Symbolic(NodeId(0)), value));
        let messages = self.messages(&signed);
        let messages = messages.unwrap_or_else(|why| CheckError::InvalidWorld(why).raise());
        let mut forged = Vec::new();
        for to in self.receivers {
            let allowed = messages.iter().filter(|it| self.domains.allows(to, it));
            forged.extend(allowed.map(|message| (to, message.clone())));
        }
        forged
    }

    /// Every message that can be built after receiving the signed values in `seen`.
    fn messages(&self, seen: &[&Content]) -> Result<Vec<M>, String> {
        let mut builder = Builder::new(&self.domains.bounds, self.byzantine, seen);
        let built = builder.values(&self.shape)?;
        // A message that is dropped here or by its receiver would be an attack that is not checked.
        let typed = built.iter().map(|message| match decode::<M>(message) {
            Some(message) if is_genuine(&Symbolic(NodeId(0)), &message) => Ok(message),
            Some(message) => Err(format!(
                "a signature in the derived message {message:?} is wrong: derive `Ord`, \
                 `Serialize` and `Deserialize` for what is signed, and put no `Signed` into \
                 `.values(..)`"
            )),
            None => Err(
                "a derived message cannot be decoded: if a type has an `Ord` or a \
                 `Deserialize` of its own, list its values with `.values(..)`"
                    .to_owned(),
            ),
        });
        typed.collect()
    }
}

impl<P: Protocol> Byzantine<MachineOf<P>> for Derived<P::Message> {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, P::Message>>,
    ) -> Vec<(NodeId, P::Message)> {
        let seen = seen.filter(|sent| self.domains.learns_from(sent.message));
        let seen: Vec<P::Message> = seen.map(|sent| sent.message.clone()).collect();
        let recent = || self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, forged)) = recent().iter().find(|(known, _)| *known == seen) {
            return forged.clone();
        }
        let forged = self.addressed(&seen);
        let mut recent = recent();
        recent.truncate(RECENT_MAX - 1);
        recent.push_front((seen, forged.clone()));
        forged
    }
}
