//! The messages that a Byzantine node can send in a state of a random run: any message in which
//! each signature is its own, or one that it has received.

use quorate_machine::Signature;

use crate::faults::message_tree::{SIGNATURE, STATEMENT, bare_signatures, decode, each_signed};
use crate::faults::tampering::Tampering;
use crate::models::DynModel;
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, DynNode, ModelState};
use crate::states::transition_kind::TransitionKind;
use crate::values::permutation::Content;
use crate::values::tree::parts_of;
use crate::values::value::{DynValue, fingerprint};

impl DynModel {
    /// The functions that corrupt messages, if the Byzantine nodes of this model do so. They do in
    /// a simulation model, unless it declares that they send nothing of consequence.
    pub(crate) fn tampering(&self) -> Option<&Tampering> {
        let is_silent = self.never.contains(&TransitionKind::FORGE);
        let tampers = self.is_simulation() && !self.is_playground() && !is_silent;
        self.faults.tampering.as_ref().filter(|_| tampers)
    }

    /// True if the model [tampers](Self::tampering), and a Byzantine node can send this message
    /// now.
    pub(crate) fn can_forge(&self, state: &ModelState, forged: &DynEnvelope) -> bool {
        let Some(tampering) = self.tampering() else {
            return false;
        };
        let byzantine = self.faults.byzantine;
        let mut is_possible = byzantine.contains(forged.from)
            && state.node(forged.to).is_some_and(DynNode::is_up)
            && state.environment.is_running()
            && !self.is_cut_off(state, forged);
        let tree = tampering.tree(&forged.message);
        each_signed(&tree, &mut |by, signed| {
            is_possible = is_possible
                && if byzantine.contains(by) {
                    let statement = parts_of(signed)[STATEMENT];
                    !tampering
                        .unsigned
                        .iter()
                        .any(|is_unsigned| is_unsigned(statement))
                } else {
                    self.has_received(tampering, state, signature_of(signed))
                };
        });
        // A bare signature names no author, so it cannot be known as the node's own.
        let mut bare = bare_signatures(&tree).into_iter();
        is_possible && bare.all(|signed| self.has_received(tampering, state, identity(signed)))
    }

    /// True if a message with this signature has been sent to some Byzantine node.
    fn has_received(&self, tampering: &Tampering, state: &ModelState, signature: u64) -> bool {
        let network = state.network.iter();
        let mut received = network.filter(|sent| self.faults.byzantine.contains(sent.to));
        received.any(|sent| {
            let signatures = || {
                let tree = tampering.tree(&sent.message);
                let mut all: Vec<u64> = bare_signatures(&tree).into_iter().map(identity).collect();
                each_signed(&tree, &mut |_, signed| {
                    all.push(signature_of(signed));
                });
                all
            };
            self.caches.memo.has_signature(sent, signature, signatures)
        })
    }

    /// The [listed](Self::with_forgeries_of) messages that a Byzantine node can send now.
    pub(crate) fn listed_forgeries(&self, state: &ModelState) -> Vec<Action> {
        let mut actions = Vec::new();
        for message in self
            .tampering()
            .iter()
            .flat_map(|tampering| &tampering.listed)
        {
            for from in self.faults.byzantine {
                let to_each = self.correct_nodes().iter();
                let forged = to_each.map(|to| DynEnvelope::sent(from, to, message.clone()));
                let possible = forged.filter(|forgery| self.can_forge(state, forgery));
                actions.extend(possible.map(Action::Forge));
            }
        }
        actions
    }

    /// Lists the forged messages of a random run among the model's actions, so that the Explorer
    /// and a replay can take the steps of that run.
    #[must_use]
    pub fn with_forgeries_of(self, path: &[Action]) -> Self {
        self.listing(forged_messages(path))
    }

    /// The forged messages of a random run as bytes, for the file in which the run is saved. There
    /// are none if the model's adversary lists all that its Byzantine nodes can send.
    pub fn encode_forgeries(&self, path: &[Action]) -> Vec<Vec<u8>> {
        let messages = self.tampering().map(|_| forged_messages(path));
        messages.iter().flatten().map(DynValue::encode).collect()
    }

    /// As [`DynModel::with_forgeries_of`], for the result of [`DynModel::encode_forgeries`]. Bytes
    /// that are no longer a message are left out, and the replay then says which step it lacks.
    #[must_use]
    pub fn with_encoded_forgeries(self, encoded: &[Vec<u8>]) -> Self {
        let decode = |bytes: &Vec<u8>| self.tampering()?.decode(bytes);
        let messages = encoded.iter().filter_map(decode).collect();
        self.listing(messages)
    }

    fn listing(mut self, messages: Vec<DynValue>) -> Self {
        if let Some(tampering) = &mut self.faults.tampering {
            tampering.listed = messages;
        }
        self
    }
}

/// Stands for the signature of a `Signed`, and so for its author and its statement.
fn signature_of(signed: &Content) -> u64 {
    identity(parts_of(signed)[SIGNATURE])
}

fn identity(signature: &Content) -> u64 {
    fingerprint(&decode::<Signature>(signature))
}

/// The distinct messages that Byzantine nodes send on a path.
fn forged_messages(path: &[Action]) -> Vec<DynValue> {
    let mut messages = Vec::new();
    for action in path {
        if let Action::Forge(forged) = action.plain()
            && !messages.contains(&forged.message)
        {
            messages.push(forged.message.clone());
        }
    }
    messages
}
