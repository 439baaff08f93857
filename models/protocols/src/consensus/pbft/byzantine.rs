//! Byzantine nodes, which send every message that they can sign to every correct replica.
//!
//! An *order* is a pre-prepare. An *answer* is a replica's reply to an ordered request, and a
//! *reading* is its reply to an optimistic read.
//!
//! A Byzantine node has no state. It sends any message that it can sign, to anyone, at any time,
//! repeatedly and with different content. Only the signatures of *others* depend on the past: the
//! node knows the signatures in the messages that it received, and combines them into certificates
//! and new views in every way that correct replicas accept. Byzantine nodes share their keys.
//!
//! Within the bounds of a model (views, sequence numbers, requests) Byzantine nodes send:
//!
//! | message | content |
//! |---|---|
//! | request | those listed for the client, which may be two with one request id |
//! | pre-prepare | as primary: each batch, at each sequence number, in each view |
//! | prepare, commit | for each of these |
//! | view change | for each view; for each sequence number no certificate, or any that exists |
//! | new view | as primary: any quorum of view changes, with the orders that follow from it |
//! | checkpoint | of each state that a correct replica signed, and of one that does not exist |
//! | answer | each listed reply, to each request |
//! | reading | no value, to each read |
//!
//! Correct replicas refuse all other messages at once, so those messages change nothing: forged
//! signatures, invalid certificates and quorums, and new views with other orders. For models whose
//! replicas skip these checks, [`Adversary::forges`] adds such messages. The other models that use
//! this adversary assume that correct replicas do refuse them. The models of [`super::deployed`]
//! send them from a list, and check that they do no harm.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::model::Byzantine;
use quorate_checker::state::Envelope;
use quorate_checker::variant::Variant;
use quorate_machine::{Map, NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Commit, Digest, Keys, Message, NewView,
    Node, PrePrepare, Prepare, Proof, Reading, Reply, Request, Root, Sequence, Signature, Signed,
    Stable, Statement, View, ViewChange,
};

use super::Replica;
use super::symbolic::{enough, forged};

/// Generates the messages of Byzantine nodes.
pub(super) struct Adversary {
    /// A correct replica, which supplies the sizes, the watermarks and the keys.
    pub(super) correct: Replica,
    /// The Byzantine replicas.
    pub(super) byzantine: NodeSet,
    pub(super) last_view: View,
    pub(super) last_sequence: Sequence,
    /// The requests of Byzantine clients.
    pub(super) requests: Vec<Signed<Request>>,
    /// The batches that Byzantine primaries order.
    pub(super) batches: Vec<Batch>,
    /// The requests of correct clients that get a sequence number, each with the client's node.
    pub(super) ordered: Vec<(NodeId, Request)>,
    /// The replies that Byzantine replicas give to the `ordered` requests.
    pub(super) replies: Vec<Reply>,
    /// The optimistic reads of correct clients. Byzantine replicas reply that there is no value.
    pub(super) reads: Vec<(NodeId, Request)>,
    /// Whether Byzantine nodes forge the signatures of others and send invalid certificates.
    pub(super) forges: bool,
    /// Whether Byzantine nodes send view changes, new views and checkpoints, not only orders and
    /// votes.
    pub(super) changes_views: bool,
}

/// The signatures of others that Byzantine nodes have received.
#[derive(Default)]
struct Received {
    orders: BTreeSet<Assignment>,
    prepares: BTreeMap<Assignment, NodeSet>,
    changes: BTreeSet<Signed<ViewChange>>,
    checkpoints: BTreeMap<Checkpoint, NodeSet>,
}

impl Received {
    fn new(seen: &mut dyn Iterator<Item = Envelope<'_, Message>>) -> Self {
        let mut received = Self::default();
        for envelope in seen {
            match envelope.message {
                Message::PrePrepare { order, .. } => {
                    received.orders.insert(order.value.0);
                }
                Message::Prepare(prepare) => {
                    let by = received.prepares.entry(prepare.value.0).or_default();
                    by.insert(prepare.by);
                }
                Message::ViewChange(change) => {
                    received.changes.insert(change.clone());
                }
                Message::Checkpoint(checkpoint) => {
                    let by = received.checkpoints.entry(checkpoint.value).or_default();
                    by.insert(checkpoint.by);
                }
                Message::Request(_)
                | Message::Read(_)
                | Message::Commit(_)
                | Message::Answer(_)
                | Message::Reading(_)
                | Message::NewView(_)
                | Message::Status { .. }
                | Message::State { .. }
                | Message::Fetch { .. }
                | Message::Parts { .. } => {}
            }
        }
        received
    }
}

impl Byzantine<Variant<Replica>> for Adversary {
    fn forge(
        &self,
        me: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        let replicas = self.correct.sizes.replicas;
        let mut messages = Vec::new();
        if !replicas.contains(me) {
            let own = self.requests.iter().filter(|request| request.by == me);
            messages.extend(own.cloned().map(Message::Request));
            return self.to_everyone(messages);
        }
        let received = Received::new(seen);
        self.vote(me, &mut messages);
        if self.forges {
            for other in replicas.difference(self.byzantine) {
                self.vote(other, &mut messages);
            }
        }
        if self.changes_views {
            self.change_views(me, &received, &mut messages);
            self.sign_checkpoints(me, &received, &mut messages);
        }
        let mut addressed = self.to_everyone(messages);
        for (client, request) in &self.ordered {
            for reply in &self.replies {
                let answer = answer(*client, request, reply);
                addressed.push((*client, Message::Answer(self.signed(me, answer))));
            }
        }
        for (client, request) in &self.reads {
            let reading = Reading(answer(*client, request, &Reply::Value(None)));
            addressed.push((*client, Message::Reading(self.signed(me, reading))));
        }
        addressed
    }
}

fn answer(client: NodeId, request: &Request, reply: &Reply) -> Answer {
    Answer {
        view: View::default(),
        client,
        request_id: request.request_id,
        of: request.operation.digest(),
        reply: reply.clone(),
    }
}

impl Adversary {
    fn to_everyone(&self, messages: Vec<Message>) -> Vec<(NodeId, Message)> {
        let correct = self.correct.sizes.replicas.difference(self.byzantine);
        messages
            .into_iter()
            .flat_map(|message| correct.iter().map(move |to| (to, message.clone())))
            .collect()
    }

    /// Signs for a Byzantine node, or forges the signature of another.
    fn signed<T: Statement>(&self, by: NodeId, value: T) -> Signed<T> {
        let signature = if self.byzantine.contains(by) {
            Signature::default()
        } else {
            forged()
        };
        Signed {
            by,
            value,
            signature,
        }
    }

    fn views(&self) -> impl Iterator<Item = View> + use<> {
        (0..=self.last_view.0).map(View)
    }

    fn assignments(&self) -> impl Iterator<Item = (Assignment, &Batch)> {
        let keys = self.correct.keys;
        self.views().flat_map(move |view| {
            (1..=self.last_sequence.0)
                .map(Sequence)
                .flat_map(move |sequence| {
                    self.batches.iter().map(move |batch| {
                        let digest = keys.digest(batch);
                        let assignment = Assignment {
                            view,
                            sequence,
                            digest,
                        };
                        (assignment, batch)
                    })
                })
        })
    }

    /// Adds all prepares and commits of a Byzantine replica, and its pre-prepares for the views in
    /// which it is the primary.
    fn vote(&self, by: NodeId, messages: &mut Vec<Message>) {
        for (assignment, batch) in self.assignments() {
            if self.correct.sizes.primary(assignment.view) == by {
                let order = self.signed(by, PrePrepare(assignment));
                let batch = batch.clone();
                messages.push(Message::PrePrepare { order, batch });
            }
            messages.push(Message::Prepare(self.signed(by, Prepare(assignment))));
            messages.push(Message::Commit(self.signed(by, Commit(assignment))));
        }
        // Also vote for the null request, which fills gaps in a new view.
        let digest = self.correct.keys.digest(&Batch::default());
        for view in self.views().skip(1) {
            for sequence in (1..self.last_sequence.0).map(Sequence) {
                let assignment = Assignment {
                    view,
                    sequence,
                    digest,
                };
                messages.push(Message::Prepare(self.signed(by, Prepare(assignment))));
                messages.push(Message::Commit(self.signed(by, Commit(assignment))));
            }
        }
    }

    /// The certificates that Byzantine nodes can build for views before `view`, by sequence number.
    fn certificates(
        &self,
        received: &Received,
        view: View,
    ) -> BTreeMap<Sequence, Vec<Certificate>> {
        let sizes = &self.correct.sizes;
        let mut certificates: BTreeMap<Sequence, Vec<Certificate>> = BTreeMap::new();
        for (assignment, _) in self.assignments().filter(|(one, _)| one.view < view) {
            let primary = sizes.primary(assignment.view);
            let is_ordered =
                self.byzantine.contains(primary) || received.orders.contains(&assignment);
            let prepares = received
                .prepares
                .get(&assignment)
                .copied()
                .unwrap_or_default();
            let mut backups = prepares.union(self.byzantine).intersection(sizes.replicas);
            backups.remove(primary);
            let is_proven = is_ordered && sizes.prepares <= backups.len();
            let proof = match (is_proven, self.forges) {
                (true, _) => enough(),
                (false, true) => Proof::default(),
                (false, false) => continue,
            };
            let here = certificates.entry(assignment.sequence).or_default();
            let pre_prepare = if is_ordered {
                Signature::default()
            } else {
                forged()
            };
            here.push(Certificate {
                assignment,
                pre_prepare,
                prepares: proof,
            });
        }
        certificates
    }

    /// The stable checkpoints that a view change can name: none, or any checkpoint that a quorum
    /// has signed. Byzantine nodes count towards that quorum.
    fn stables(&self, received: &Received) -> Vec<Option<Stable>> {
        let sizes = &self.correct.sizes;
        let enough_of = |by: &NodeSet| {
            let by = by.union(self.byzantine).intersection(sizes.replicas);
            sizes.checkpoints <= by.len()
        };
        let proven = received
            .checkpoints
            .iter()
            .filter(|(_, by)| enough_of(by))
            .map(|(checkpoint, _)| {
                Some(Stable {
                    checkpoint: *checkpoint,
                    proof: enough(),
                })
            });
        std::iter::once(None).chain(proven).collect()
    }

    /// Every valid view change that a Byzantine node can sign.
    fn changes(&self, by: NodeId, received: &Received, view: View) -> Vec<Signed<ViewChange>> {
        let mut choices: Vec<Vec<Certificate>> = vec![Vec::new()];
        for certificates in self.certificates(received, view).into_values() {
            let longer: Vec<_> = choices
                .iter()
                .flat_map(|choice| {
                    certificates.iter().map(move |one| {
                        let mut choice = choice.clone();
                        choice.push(one.clone());
                        choice
                    })
                })
                .collect();
            choices.extend(longer);
        }
        let mut changes = Vec::new();
        for stable in self.stables(received) {
            let low = stable.as_ref().map(|one| one.checkpoint.sequence);
            for prepared in &choices {
                let low = low.unwrap_or_default();
                if prepared.iter().all(|one| low < one.assignment.sequence) {
                    let change = ViewChange {
                        view,
                        stable: stable.clone(),
                        prepared: prepared.clone(),
                    };
                    changes.push(self.signed(by, change));
                }
            }
        }
        changes
    }

    fn change_views(&self, me: NodeId, received: &Received, messages: &mut Vec<Message>) {
        for view in self.views().skip(1) {
            let mine = self.changes(me, received, view);
            messages.extend(mine.into_iter().map(Message::ViewChange));
            if self.correct.sizes.primary(view) == me {
                let new_views = self.new_views(me, received, view);
                messages.extend(new_views.into_iter().map(Message::NewView));
            }
        }
    }

    /// Every new view that follows from a quorum of view changes. Among new views with the same
    /// stable checkpoint and orders only one is kept, because replicas use no other part of a new
    /// view.
    fn new_views(&self, me: NodeId, received: &Received, view: View) -> Vec<Signed<NewView>> {
        let mut of: BTreeMap<NodeId, Vec<Signed<ViewChange>>> = BTreeMap::new();
        for change in received.changes.iter().filter(|one| one.value.view == view) {
            of.entry(change.by).or_default().push(change.clone());
        }
        let byzantine = self.byzantine.intersection(self.correct.sizes.replicas);
        for node in byzantine {
            of.insert(node, self.changes(node, received, view));
        }
        let mut quorums: Vec<Map<NodeId, Signed<ViewChange>>> = vec![Map::default()];
        for changes in of.into_values() {
            let longer: Vec<_> = quorums
                .iter()
                .filter(|quorum| quorum.len() < self.correct.sizes.view_changes)
                .flat_map(|quorum| {
                    changes.iter().map(move |one| {
                        let mut quorum = quorum.clone();
                        quorum.insert(one.by, one.clone());
                        quorum
                    })
                })
                .collect();
            quorums.extend(longer);
        }
        quorums.retain(|quorum| quorum.len() == self.correct.sizes.view_changes);
        let mut new_views = BTreeMap::new();
        for changes in quorums {
            let obliged = self.correct.carried_over(&changes);
            let orders = if self.forges {
                self.any_orders()
            } else {
                vec![obliged.1.clone()]
            };
            for orders in orders {
                let pre_prepares = orders.iter().map(|(sequence, digest)| {
                    let assignment = Assignment {
                        view,
                        sequence: *sequence,
                        digest: *digest,
                    };
                    (assignment, Signature::default())
                });
                let new_view = NewView {
                    view,
                    changes: changes.clone(),
                    pre_prepares: pre_prepares.collect(),
                };
                let key = (obliged.clone(), orders);
                let first = new_views.entry(key);
                first.or_insert_with(|| self.signed(me, new_view));
            }
        }
        new_views.into_values().collect()
    }

    /// The orders that a forged new view may carry: none, or any batch at the first sequence
    /// number.
    fn any_orders(&self) -> Vec<Vec<(Sequence, Digest)>> {
        let batches = self.batches.iter();
        let some = batches.map(|batch| vec![(Sequence(1), self.correct.keys.digest(batch))]);
        std::iter::once(Vec::new()).chain(some).collect()
    }

    /// Signs each checkpoint that a correct replica has signed, and a copy of it with a false
    /// digest.
    fn sign_checkpoints(&self, me: NodeId, received: &Received, messages: &mut Vec<Message>) {
        let unknown = Digest([0xFF; 32]);
        for checkpoint in received.checkpoints.keys() {
            let other = Checkpoint {
                digest: unknown,
                ..*checkpoint
            };
            for value in [*checkpoint, other] {
                messages.push(Message::Checkpoint(self.signed(me, value)));
            }
        }
        if self.forges && self.correct.watermarks.interval <= self.last_sequence.0 {
            let checkpoint = Checkpoint {
                sequence: Sequence(self.correct.watermarks.interval),
                digest: unknown,
            };
            let stable = Stable {
                checkpoint,
                proof: Proof::default(),
            };
            let root = Root {
                executed: checkpoint.sequence,
                forgotten: 0,
                node: Node::Page(Vec::new()),
            };
            messages.push(Message::State {
                stable,
                root,
                base: None,
                parts: Vec::new(),
            });
        }
    }
}
