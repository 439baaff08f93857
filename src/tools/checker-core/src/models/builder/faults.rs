//! The faults of a model: its network, crashes, lying disks, partitions and Byzantine nodes.
//!
//! The *adversary* chooses which faults happen, and what Byzantine nodes send. A *budget* is the
//! most faults of one kind in a run.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_machine::protocol::Protocol;
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::faults::budget::FaultBudget;
use crate::faults::byzantine::{AnyOf, Byzantine, Derivation, erase_adversary};
use crate::faults::derived_forgeries::Derived;
use crate::faults::domains::Domains;
use crate::faults::network::Network;
use crate::faults::tampering::Tampering;
use crate::models::calls::{MachineOf, ModelOf};
use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::DiskModel;
use crate::nodes::watchdog::{Code, Running};
use crate::states::action::Partition;
use crate::states::ghost::Ghost;
use crate::states::state::DynEnvelope;
use crate::values::value::{DynValue, Shared};

/// # Faults
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Chooses what the network may do to messages. Default: [`Network::Repeating`], the only
    /// network whose verdicts carry over to quorate's adapter, which runs a protocol on a real
    /// network.
    ///
    /// On the other networks messages can pile up without end: see [`ClusterModel::link_capacity`].
    /// Those networks also rule out [`ClusterModel::drop_obsolete`],
    /// [`ClusterModel::fuse_invisible_steps`] and [`ClusterModel::fires_only_in_fair_suffix`],
    /// which rely on the repetition of messages.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// fn over_tcp<P: Protocol>(protocol: P) -> ModelOf<P> {
    ///     ClusterModel::of("over-tcp", 3, protocol)
    ///         .network(Network::Ordered { resets: 1 })
    ///         .link_capacity(2)
    /// }
    /// ```
    #[must_use]
    pub fn network(self, network: Network) -> Self {
        self.with(|model| model.faults.network = network)
    }

    /// Tells both ends when a connection breaks. Each gets the message `notice` from the other, at
    /// any later time, even across a partition. The network must be [ordered](Network::Ordered).
    ///
    /// Two nodes then share one connection for both directions. It breaks when either node crashes,
    /// when it is reset (which uses up one of the network's `resets`), or, without using one up,
    /// while a message on it waits for a partition to heal or for a node to restart. The newest
    /// messages in each direction may be lost, and so is all that a node sends to the other while
    /// it knows only the old connection. What a node sends after its notice travels on a new
    /// connection, and may arrive **before or after** the other's notice. A Byzantine node can
    /// cause a notice at any time. If a correct node sends `notice` itself, that is a message like
    /// any other.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Message { Data(u8), Disconnected } }
    /// # fn example<P: Protocol<Message = Message>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model
    ///     .network(Network::Ordered { resets: 1 })
    ///     .notices_broken_connections(Message::Disconnected)
    /// # }
    /// ```
    #[must_use]
    pub fn notices_broken_connections(self, notice: M::Message) -> Self {
        self.with(|model| model.faults.notice = Some(DynValue::new(notice)))
    }

    /// Lets the nodes in `can_crash`, such as `0..3`, crash and restart. A run has at most
    /// `crashes` crashes in total.
    ///
    /// A model has one budget for each kind of fault. A second call of this method replaces the
    /// budget, and must allow all crashes that the first call allowed.
    #[must_use]
    pub fn crashes(self, can_crash: impl Into<NodeSet>, crashes: u32) -> Self {
        let can_crash = can_crash.into();
        self.with(|model| {
            let earlier = &model.faults;
            let is_kept = earlier.crashes == 0
                || earlier.crashes <= crashes && earlier.can_crash.is_subset(can_crash);
            model.require_kept(is_kept, "crashes");
            model.faults.can_crash = can_crash;
            model.faults.crashes = crashes;
        })
    }

    /// Makes every crash of [`ClusterModel::crashes`] permanent: a node that crashes never
    /// restarts. This is the *crash-stop* fault model. Only in a playground can you restart a node.
    ///
    /// The node also stays down while liveness is checked, so a goal should ask nothing of it. Its
    /// clients give up their calls, and continue at their other contacts. It counts as one of the
    /// failures that [`ClusterModel::tolerates`] allows, and not as a further one. A simulation has
    /// no more crashes than the model, however many rounds it runs.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Any one of three nodes may crash at any moment, and the other two must carry on.
    /// model.crashes(0..3, 1).crash_stop()
    /// # }
    /// ```
    #[must_use]
    pub fn crash_stop(self) -> Self {
        self.with(|model| model.faults.is_crash_stop = true)
    }

    /// Removes the budget of crashes, so that [`ClusterModel::crashes`] can set a smaller budget.
    #[must_use]
    pub fn without_crashes(self) -> Self {
        self.with(|model| model.faults.crashes = 0)
    }

    /// Sets whether disks may lose acknowledged writes in a crash. Default: [`DiskModel::Honest`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # use quorate_checker::model::DiskModel;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // A disk loses writes only in a crash, so the model needs a budget of crashes too.
    /// model.crashes(0..3, 1).disk(DiskModel::Lying)
    /// # }
    /// ```
    #[must_use]
    pub fn disk(self, disk: DiskModel) -> Self {
        self.with(|model| model.faults.disk = disk)
    }

    /// Lets the adversary partition the network by any of `partitions`, and heal it again. One
    /// partition is in force at a time, and a run has at most `budget` partitions.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// // Three nodes are partitioned once, in any shape.
    /// model.partitions(Partition::all(3), 1)
    /// # }
    /// ```
    #[must_use]
    pub fn partitions(self, partitions: Vec<Partition>, budget: u32) -> Self {
        self.with(|model| {
            let earlier = &model.faults;
            let is_kept = earlier.partition_budget == 0
                || earlier.partition_budget <= budget
                    && earlier
                        .partitions
                        .iter()
                        .all(|partition| partitions.contains(partition));
            model.require_kept(is_kept, "partitions");
            model.faults.partitions = partitions;
            model.faults.partition_budget = budget;
        })
    }

    /// Makes `nodes` Byzantine. They run no machine, and may send whatever `adversary` offers. For
    /// a `Protocol`, [`ClusterModel::byzantine_from`] derives the adversary, and only that one can
    /// sign.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// // This adversary may pass any message that it has received on to n0, in its own name.
    /// struct Replayer;
    ///
    /// impl<P: Protocol> Byzantine<MachineOf<P>> for Replayer {
    ///     fn forge(
    ///         &self,
    ///         _me: NodeId,
    ///         seen: &mut dyn Iterator<Item = Envelope<'_, P::Message>>,
    ///     ) -> Vec<(NodeId, P::Message)> {
    ///         seen.map(|sent| (NodeId(0), sent.message.clone())).collect()
    ///     }
    /// }
    ///
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.byzantine(NodeId(3).into(), Replayer)
    /// # }
    /// ```
    #[must_use]
    pub fn byzantine(self, nodes: NodeSet, adversary: impl Byzantine<M> + 'static) -> Self {
        let forge = erase_adversary(adversary);
        self.with(|model| {
            model.require_kept(model.faults.byzantine.is_empty(), "byzantine");
            model.faults.byzantine = nodes;
            model.faults.forge = Some(forge);
        })
    }

    /// Makes `nodes` Byzantine. They may send any of `messages` to any correct node at any time.
    ///
    /// In a protocol without signatures, this covers every behaviour of a Byzantine node, provided
    /// that `messages` lists every possible message. If the forged messages depend on what the node
    /// has received, use [`ClusterModel::byzantine_from`] or [`ClusterModel::byzantine`].
    ///
    /// In a simulation of a `Protocol`, these nodes also run the correct protocol, and send its
    /// messages and the listed ones with a defect in any field.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Message = bool>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // n3 may tell each node either value, or both.
    /// model.byzantine_any_of(NodeId(3), [false, true])
    /// # }
    /// ```
    #[must_use]
    pub fn byzantine_any_of(
        self,
        nodes: impl Into<NodeSet>,
        messages: impl IntoIterator<Item = M::Message>,
    ) -> Self {
        let nodes = nodes.into();
        let adversary = AnyOf {
            receivers: NodeSet::first(self.len()).difference(nodes),
            messages: messages.into_iter().collect(),
        };
        let count = adversary.messages.len();
        self.byzantine(nodes, adversary).with(|model| {
            model.faults.listed_forgeries = Some(count);
            // Any other machine may model signatures in a way of its own, which damage would break.
            if model.is_of_protocol() {
                model.faults.tampering = Some(Tampering::of::<M::Message>());
            }
        })
    }
}

impl DynModel {
    /// The faults that the adversary may cause, besides those of the network.
    pub fn fault_budget(&self) -> FaultBudget {
        FaultBudget {
            crashes: self.faults.crashes,
            partitions: self.faults.partition_budget,
            byzantine: self.faults.byzantine.len(),
        }
    }

    /// Every message that the Byzantine node `from` could send next, after it has received `seen`.
    pub(crate) fn forge(&self, from: NodeId, seen: &[&DynEnvelope]) -> Vec<Shared<DynEnvelope>> {
        let Some(forge) = &self.faults.forge else {
            return Vec::new();
        };
        let _running = Running::new(Code::Adversary);
        let forged = forge(from, seen)
            .into_iter()
            .map(|(to, message)| DynEnvelope::sent(from, to, message));
        // A Byzantine node may also close its connections at any time.
        let notices = self.correct_nodes().iter().filter_map(|to| {
            let notice = self.faults.notice.clone()?;
            Some(DynEnvelope::sent(from, to, notice))
        });
        forged.chain(notices).collect()
    }

    /// Lets the Byzantine nodes of a model attack the nodes that were `added` to it, of which the
    /// `byzantine` become Byzantine too.
    ///
    /// # Errors
    ///
    /// If the adversary cannot be derived for so many nodes.
    pub(crate) fn extend_attack(
        &mut self,
        added: NodeSet,
        byzantine: NodeSet,
    ) -> Result<(), String> {
        let Some(forge) = self.faults.forge.take() else {
            return Ok(());
        };
        let all = NodeSet::first(self.len());
        let faults = &mut self.faults;
        faults.byzantine = faults.byzantine.union(byzantine);
        faults.forge = Some(if let Some(derivation) = &mut faults.derivation {
            let (forge, premise) = (derivation.again)(faults.byzantine, all)?;
            self.premises
                .retain(|premise| *premise != derivation.premise);
            self.premises.push(premise.clone());
            derivation.premise = premise;
            forge
        } else {
            // Any other adversary knows only the old nodes. But what a Byzantine node can say to
            // one node, it can say to any.
            let receivers = added.difference(byzantine);
            Arc::new(move |me, seen| {
                let mut forged = forge(me, seen);
                let messages: BTreeSet<DynValue> =
                    forged.iter().map(|(_, message)| message.clone()).collect();
                for to in receivers {
                    forged.extend(messages.iter().map(|message| (to, message.clone())));
                }
                forged
            })
        });
        Ok(())
    }

    /// Records a mistake unless `is_kept`, which says that this call of the builder method `method`
    /// still allows all faults that an earlier call allowed.
    fn require_kept(&mut self, is_kept: bool, method: &str) {
        if !is_kept {
            self.mistakes.push(format!(
                "a second `.{method}(..)` would replace the faults of the first: give all in one \
                 call"
            ));
        }
    }
}

impl<P: Protocol> ModelOf<P> {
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
    /// # fn example<P: Protocol<Message = Message>>(model: ModelOf<P>) -> ModelOf<P> {
    /// // n3 votes for either value in two views, and sends each set of up to three votes.
    /// let domains = Domains::new()
    ///     .values([0_u8, 1])
    ///     .lengths::<BTreeSet<Signed<Vote>>>(0..=3);
    /// model.byzantine_from(NodeId(3), domains)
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
            let adversary = Derived::new(nodes, all, given.clone())?;
            let premise = adversary.premise();
            Ok((erase_adversary::<MachineOf<P>>(adversary), premise))
        });
        match Derived::new(nodes, all, domains) {
            Ok(adversary) if adversary.shape.is_signed_anywhere() && !P::SIGNS => {
                self.with(|model| {
                    model.note_mistake(
                        "the messages have signed values, but no node verifies them: add `const \
                     SIGNS: bool = true;` to the protocol"
                            .to_owned(),
                    );
                })
            }
            Ok(adversary) => {
                let premise = adversary.premise();
                self.rests_on(&premise)
                    .byzantine(nodes, adversary)
                    .with(|model| {
                        model.faults.derivation = Some(Derivation { premise, again });
                        model.faults.tampering = Some(tampering);
                    })
            }
            Err(mistake) => self.with(|model| model.note_mistake(mistake)),
        }
    }
}
