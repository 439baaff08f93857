//! Byzantine nodes whose messages are derived from the protocol's message type.
//!
//! `message_shape.rs` finds out once how the type is composed, through its `Deserialize`. For each
//! set of messages that a Byzantine node has received, `forgeable_messages.rs` then builds all
//! values of that type from the bottom up, within the bounds in `domains.rs`.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use quorate_machine::protocol::{Member, Protocol};
use quorate_machine::signatures::is_genuine;
use quorate_machine::{NodeId, NodeSet, Value};

use crate::error::CheckError;
use crate::faults::byzantine::Byzantine;
use crate::faults::domains::Domains;
use crate::faults::forgeable_messages::Builder;
use crate::faults::message_shape::Shape;
use crate::faults::message_tree::{decode, each_signed};
use crate::nodes::panics::raise;
use crate::nodes::variant::Variant;
use crate::states::state::Envelope;
use crate::values::permutation::{Content, content};
use crate::values::symbolic_keys::Symbolic;

/// The number of results that an adversary keeps, which is enough for one of each worker.
const RECENT_MAX: usize = 64;

/// The adversary of [`ClusterModel::byzantine_from`](crate::model::ClusterModel::byzantine_from).
pub(crate) struct Derived<M> {
    byzantine: NodeSet,
    receivers: NodeSet,
    pub(crate) shape: Shape,
    domains: Domains<M>,
    /// The latest lists of received messages, each with what can be sent after it. The search asks
    /// for each list many times in a row, to test that an adversary is deterministic.
    recent: Mutex<VecDeque<(Vec<M>, Vec<(NodeId, M)>)>>,
}

impl<M: Value> Derived<M> {
    pub(crate) fn new(
        byzantine: NodeSet,
        all: NodeSet,
        mut domains: Domains<M>,
    ) -> Result<Self, String> {
        let shape = domains.bounds.complete_for::<M>(all)?;
        Ok(Self {
            byzantine,
            receivers: all.difference(byzantine),
            shape,
            domains,
            recent: Mutex::default(),
        })
    }

    pub(crate) fn premise(&self) -> String {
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
        let messages = self
            .messages(&signed)
            .unwrap_or_else(|why| raise(CheckError::InvalidModel(why)));
        let mut forged = Vec::new();
        for to in self.receivers {
            let allowed = messages
                .iter()
                .filter(|message| self.domains.allows(to, message));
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

impl<P: Protocol> Byzantine<Variant<Member<P>>> for Derived<P::Message> {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, P::Message>>,
    ) -> Vec<(NodeId, P::Message)> {
        let seen: Vec<P::Message> = seen
            .filter(|sent| self.domains.learns_from(sent.message))
            .map(|sent| sent.message.clone())
            .collect();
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
