//! Models for each pair of features, with the deployed settings (those of `quorate serve`, with
//! smaller sizes). They are generated from a table of features and faults.
//!
//! The features of PBFT interact in the state of one replica. So each model has a *subject*: one
//! replica that may get any of its inputs at any time. The other replicas get most of theirs only
//! in the *fair suffix*, the fair run without further faults that checks liveness.
//!
//! All models begin after a scripted prefix of the same five writes, with checkpoints at sequence
//! numbers 2 and 4:
//!
//! ```text
//! sequence number   1       2       3       4       5
//! write             put a   put b   put c   put d   increment sum
//! ```
//!
//! Each [`Feature`] leaves a part of that run unfinished at the subject, whose messages are then
//! still in flight, or adds calls there. A row of [`TABLE`] picks a subject, features and a
//! [`Fault`], and every pair of features shares a row.

use quorate_protocols::consensus::pbft::{
    Call, Durable, Message, Node, Sequence, Timer, View, ViewStatus,
};

use super::prefix::{Fate, Past, index};
use super::properties::{
    OUTLASTS, SPARES_LINKS, sources_keep_their_states, spares_links, with_deployed_safety,
    with_liveness,
};
use super::{
    DeployedBounds, FUTURE, Model, N0, N1, N2, N3, call, get, increment, partitions, put, request,
    retry, scaled, since,
};
use crate::common::kv::CONFLICT;
use crate::common::prelude::*;
use crate::consensus::pbft::forgeries::{self, Forgeries, OUTSIDER};
use crate::consensus::pbft::{Replica, state_view};

mod bugs;
mod fault_effects;

use Fault::{Byzantine, Crash, Flood, Loss, PermanentPartition};
use Feature::{Batches, Checkpoint, Ordering, Reads, Tokens, Transfer, ViewChange};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    /// The pre-prepare, the votes and the replies for write 5 are in flight to the subject, and the
    /// client of that write retries there.
    Ordering,
    /// Two clients put at the subject, and write 5 counts as long. The subject must be a primary
    /// that has to wait, for that write or for its view, so that the puts can form one batch.
    Batches,
    /// The votes for checkpoint 4 are in flight to the subject, and to the source of a transfer.
    Checkpoint,
    /// The subject has executed only write 1, and the others have discarded what it lacks. The
    /// commits for write 2 are in flight, so that execution can overtake a transfer.
    Transfer,
    /// The others have left view 0, and all that they have sent since is in flight to the subject.
    ViewChange,
    /// A client reads at the subject, and all replicas answer.
    Reads,
    /// A client of the subject resumes outdated session tokens. It uses an old serial number, then
    /// the id of another request, and then twice an id from the future.
    Tokens,
}

const FEATURES: [Feature; 7] = [
    Ordering, Batches, Checkpoint, Transfer, ViewChange, Reads, Tokens,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Messages may be lost, repeated or late, as they may with every other fault.
    Loss,
    /// This replica sends the subject the lies (valid messages with false content) and forgeries
    /// (invalid messages) that concern the features.
    Byzantine(NodeId),
    /// n3 sends the subject more valid requests, reads and checkpoints than it has room for.
    Flood,
    /// The subject may crash once.
    Crash,
    /// In a cluster of this many replicas, any partial partition may begin and last.
    PermanentPartition(usize),
}

/// A subject, its features and a fault. n0 is the primary of view 0, and n1 that of view 1.
#[derive(Clone, Copy, Debug)]
struct Row {
    subject: NodeId,
    features: &'static [Feature],
    fault: Fault,
}

/// A description names what differs from this row, so its subject is that of no other.
impl Default for Row {
    fn default() -> Self {
        row(N3, &[], Loss)
    }
}

const fn row(subject: NodeId, features: &'static [Feature], fault: Fault) -> Row {
    Row {
        subject,
        features,
        fault,
    }
}

const TABLE: &[(Row, bool)] = &[
    (row(N0, &[Ordering], PermanentPartition(4)), LONG),
    (row(N0, &[Ordering, Batches], Crash), QUICK),
    (row(N1, &[ViewChange], PermanentPartition(4)), QUICK),
    (row(N1, &[Ordering, ViewChange], Crash), LONG),
    (row(N1, &[Batches, Checkpoint, ViewChange], Crash), LONG),
    (row(N1, &[Batches, Transfer, ViewChange], Loss), LONG),
    (row(N1, &[Batches, ViewChange, Reads], Loss), LONG),
    (row(N1, &[Batches, ViewChange, Tokens], Loss), LONG),
    (row(N2, &[Ordering], Flood), QUICK),
    (row(N2, &[Checkpoint], PermanentPartition(5)), QUICK),
    (row(N2, &[Reads], Byzantine(N3)), QUICK),
    (row(N2, &[ViewChange], Byzantine(N1)), QUICK),
    (row(N2, &[Transfer], Byzantine(N3)), LONG),
    (row(N2, &[Ordering, Checkpoint], Byzantine(N0)), LONG),
    (row(N2, &[Ordering, Transfer], Byzantine(N1)), LONG),
    (row(N2, &[Transfer, ViewChange], Byzantine(N3)), LONG),
    (row(N2, &[Ordering, Reads], Loss), LONG),
    (row(N2, &[Ordering, Tokens], Loss), LONG),
    (row(N2, &[Checkpoint, Transfer], Crash), QUICK),
    (row(N2, &[Transfer, Reads], Crash), LONG),
    (row(N2, &[Transfer, Tokens], Crash), LONG),
    (row(N2, &[Checkpoint, Reads, Tokens], Crash), LONG),
];

/// The sequence number of the last write of the prefix.
const LAST: u64 = 5;

/// The writes of the prefix, which are all called at the subject.
fn writes() -> [Call; 5] {
    [
        call(1, 1, put("a", "1")),
        since(1, call(1, 2, put("b", "2"))),
        since(2, call(1, 3, put("c", "3"))),
        since(3, call(1, 4, put("d", "4"))),
        since(4, call(2, 1, increment("sum"))),
    ]
}

fn read() -> Call {
    since(4, call(3, 1, get("sum")))
}

impl Feature {
    fn name(self) -> &'static str {
        match self {
            Ordering => "ordering",
            Batches => "batches",
            Checkpoint => "checkpoint",
            Transfer => "transfer",
            ViewChange => "view-change",
            Reads => "reads",
            Tokens => "tokens",
        }
    }

    /// The part of the prefix that this feature leaves unfinished, as a clause.
    fn beginning(self, subject: NodeId) -> Option<String> {
        let unfinished = match self {
            Ordering => "has yet to get the messages for write 5",
            Checkpoint => "has yet to get the votes for checkpoint 4",
            Transfer => "has executed only write 1",
            ViewChange => "has yet to hear that the others have left view 0",
            Batches | Reads | Tokens => return None,
        };
        Some(format!("{subject} {unfinished}"))
    }

    /// The scripts of the clients that this feature adds at the subject.
    fn clients(self) -> Vec<Vec<Call>> {
        let [_, second, _, fourth, last] = writes();
        match self {
            Ordering => vec![vec![retry(&last)]],
            Batches => {
                let script = |(client, key)| vec![since(4, call(client, 1, put(key, "1")))];
                (4..).zip(["o", "p"]).map(script).collect()
            }
            Reads => vec![vec![read()]],
            Tokens => {
                let conflicting = Call {
                    call_id: 0,
                    operation: increment("x"),
                    ..fourth
                };
                let from_future = since(FUTURE, call(7, 1, increment("x")));
                let again = retry(&from_future);
                let valid = since(4, call(7, 2, increment("x")));
                vec![vec![retry(&second), conflicting, from_future, again, valid]]
            }
            Checkpoint | Transfer | ViewChange => Vec::new(),
        }
    }

    /// Requires that the feature comes into play in the search itself, and not only in fair
    /// suffixes.
    fn witnessed(self, model: Model, subject: NodeId) -> Model {
        let (name, holds): (_, fn(&State<Variant<Replica>>) -> bool) = match self {
            Ordering => ("the subject prepares write 5", |subject| {
                subject.durable.certificates.contains_key(&Sequence(LAST))
            }),
            Batches => ("the subject orders a batch of two", |subject| {
                let mut batches = subject.durable.batches.values();
                batches.any(|(_, batch)| batch.0.len() == 2)
            }),
            Checkpoint => ("checkpoint 4 becomes stable at the subject", |subject| {
                subject.durable.low() == Sequence(4)
            }),
            Transfer => ("the subject installs three pages or more", |subject| {
                let delivered = subject
                    .volatile
                    .source
                    .as_ref()
                    .and_then(|source| source.delivered);
                let installed = delivered.and_then(|at| subject.volatile.trees.get(&at.sequence));
                let parts = installed.into_iter().flat_map(|tree| tree.parts(None));
                parts
                    .filter(|part| matches!(part.node, Node::Page(_)))
                    .count()
                    >= 3
            }),
            ViewChange => ("the subject enters view 1", |subject| {
                subject.durable.view == View(1) && subject.durable.status == ViewStatus::Active
            }),
            Reads => {
                return model.sometimes(observed("an optimistic read returns"), |seen| {
                    seen.ghost.clients.0.has_read()
                });
            }
            Tokens => {
                return model.sometimes(observed(CONFLICT), |seen| {
                    seen.ghost.clients.0.has_conflict()
                });
            }
        };
        model.sometimes(name, move |now| {
            now.node(subject)
                .and_then(|node| node.up())
                .is_some_and(holds)
        })
    }
}

/// The prefix, and the inputs that the search takes.
impl Row {
    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn faulty(&self) -> Option<NodeId> {
        match self.fault {
            Byzantine(node) => Some(node),
            Flood => Some(N3),
            Loss | Crash | PermanentPartition(_) => None,
        }
    }

    /// The correct replica that answers the subject's requests for states and for old replies.
    fn helper(&self) -> NodeId {
        let is_free = |node: &NodeId| *node != self.subject && Some(*node) != self.faulty();
        [N0, N1].into_iter().find(is_free).unwrap_or(N2)
    }

    fn replica_count(&self) -> usize {
        match self.fault {
            PermanentPartition(count) => count,
            Loss | Byzantine(_) | Flood | Crash => 4,
        }
    }

    /// The settings of the replicas.
    fn replicas(&self) -> Vec<Replica> {
        let count = self.replica_count();
        let replica = |me| {
            let mut replica = scaled(me, count);
            if self.has(Batches) {
                // Write 5 is long, and leaves no room for a put to be in flight beside it.
                // Pages are long too, so the request for one is held back for one firing of the
                // resend timer.
                replica.short_bytes_max = 2;
                replica.flight_bytes_max = 4;
                replica.timeouts.resend_long_ms = 2 * replica.timeouts.resend_ms;
                replica.timeouts.fetch_ms = 2 * replica.timeouts.resend_ms;
            }
            if self.fault == Flood {
                replica.pending_max = 1;
            }
            replica
        };
        NodeSet::first(count).iter().map(replica).collect()
    }

    /// The fate of a message that write number `write` causes in the prefix.
    fn fate(&self, write: u64, to: NodeId, message: &Message) -> Fate {
        let is_subject = to == self.subject;
        let lags = is_subject && self.has(Transfer);
        let is_source = to == self.helper() && self.has(Transfer);
        let is_checkpoint = matches!(message, Message::Checkpoint(_));
        let is_commit = matches!(message, Message::Commit(_));
        match write {
            2 if lags && is_commit => Fate::Delayed,
            4 if is_checkpoint && self.has(Checkpoint) && (is_subject || is_source) => {
                Fate::Delayed
            }
            2..=4 if lags && (is_commit || is_checkpoint) => Fate::Lost,
            LAST if is_subject && self.has(Ordering) => Fate::Delayed,
            _ => Fate::Arrives,
        }
    }

    fn past(&self, replicas: &[Replica]) -> Past {
        let mut past = Past::new(replicas);
        for (write, call) in (1..).zip(writes()) {
            past.call(self.subject, &call, |to, message| {
                self.fate(write, to, message)
            });
        }
        if self.has(ViewChange) {
            let fate = |to, _: &Message| {
                if to == self.subject {
                    Fate::Delayed
                } else {
                    Fate::Arrives
                }
            };
            // Two replicas time out, and the third follows them.
            let others = replicas[0].sizes.replicas.difference(self.subject.into());
            for node in others.iter().take(2) {
                past.run(node, Input::Timer(Timer::Suspect { failed_views: 0 }), fate);
            }
        }
        // Only just a quorum of votes is in flight, since each spare vote doubles the states.
        past.lose([self.faulty().unwrap_or(N3), self.subject], |message| {
            matches!(message, Message::PrePrepare { .. } | Message::NewView(_))
        });
        past
    }

    fn describe_past(&self) -> String {
        let features = self.features.iter();
        let mut clauses = vec!["the disks begin with 5 writes and 2 checkpoints".to_owned()];
        clauses.extend(features.filter_map(|feature| feature.beginning(self.subject)));
        clauses.push("no spare vote is in flight".to_owned());
        clauses.join(", and ")
    }

    /// True if the replica `me` takes the message before the fair suffix. The answer never changes
    /// during the search.
    fn takes(&self, me: NodeId, durable: &Durable, message: &Message) -> bool {
        let helps = me == self.helper();
        match message {
            _ if me == self.subject => true,
            Message::Read(_) => self.has(Reads),
            Message::Request(request) => {
                helps && self.has(Tokens) && durable.service.is_done(request)
            }
            Message::Status { .. } | Message::Fetch { .. } | Message::Checkpoint(_) => {
                helps && self.has(Transfer)
            }
            Message::PrePrepare { .. }
            | Message::Prepare(_)
            | Message::Commit(_)
            | Message::Answer(_)
            | Message::Reading(_)
            | Message::ViewChange(_)
            | Message::NewView(_)
            | Message::State { .. }
            | Message::Parts { .. } => false,
        }
    }

    /// True if the subject does not time out the source of a state. Timeouts multiply the states,
    /// so they happen only in the rows that have no other feature.
    fn is_patient(&self) -> bool {
        self.has(Transfer) && self.features.len() > 1
    }

    /// True if a timer of the replica `me` may fire before the fair suffix.
    fn fires(&self, me: NodeId, state: &State<Replica>, timer: Timer) -> bool {
        match timer {
            _ if me != self.subject => false,
            Timer::Suspect { .. } => self.has(ViewChange) && state.durable.view == View(0),
            Timer::Resend => !self.is_patient() || state.volatile.source.is_none(),
            Timer::Retry | Timer::Idle => true,
        }
    }

    /// Describes [`Row::takes`] and [`Row::fires`].
    fn describe_inputs(&self) -> String {
        let (subject, helper) = (self.subject, self.helper());
        let last = u8::from(self.has(ViewChange));
        let mut words =
            format!("until faults end, views end at {last} and only {subject} takes inputs");
        let exceptions: Vec<String> = [
            (self.has(Reads), "all answer reads".to_owned()),
            (self.has(Tokens), format!("{helper} answers old requests")),
            (
                self.has(Transfer),
                format!("{helper} takes checkpoints and helps {subject} to catch up"),
            ),
            (
                self.is_patient(),
                format!("{subject} does not time out the source of a state"),
            ),
        ]
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, clause)| clause)
        .collect();
        if !exceptions.is_empty() {
            words = format!("{words}, but {}", exceptions.join(", and "));
        }
        words
    }
}

/// Withholds the inputs that a row does not take.
impl Mutation<Replica> for Row {
    fn modify_input(
        &self,
        replica: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match &input {
            Input::Message { message, .. } if !self.takes(replica.me, &state.durable, message) => {
                None
            }
            Input::Timer(timer) if !self.fires(replica.me, state, *timer) => {
                out.set_timer(*timer);
                None
            }
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => Some(input),
        }
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// The model of a row.
impl Row {
    fn name(&self) -> String {
        let features: Vec<&str> = self.features.iter().map(|feature| feature.name()).collect();
        let fault = match self.fault {
            Byzantine(node) => format!("-byzantine-{node}"),
            // Every model loses messages.
            Loss => String::new(),
            Flood => "-flood".to_owned(),
            Crash => "-crash".to_owned(),
            PermanentPartition(count) => format!("-partitions-of-{count}"),
        };
        format!("deployed-{}-{}{fault}", self.subject, features.join("-"))
    }

    /// A Byzantine replica comes with [`OUTSIDER`].
    fn bounds(self) -> DeployedBounds<Self> {
        let count = self.replica_count() + usize::from(self.faulty().is_some());
        nodes(count)
            .crashes_of(self.subject, (self.fault == Crash).into())
            .limit(|row| *row = self)
    }

    /// The messages that `faulty` has made up for the subject, whose settings are `to`.
    fn lies(&self, faulty: NodeId, to: &Replica, past: &Past) -> Vec<Message> {
        if self.fault == Flood {
            return forgeries::flood(faulty);
        }
        let [.., last] = writes();
        let write = request(to.me, &last);
        let (stable, _) = past.checkpoints.last().expect("checkpoint 4 is stable");
        let of_feature = |feature: &Feature| match feature {
            Ordering => forgeries::about_ordering(faulty, to, Sequence(LAST), &write),
            Checkpoint => forgeries::about_checkpoint(faulty, to, stable.checkpoint),
            Transfer => forgeries::about_states(to, &past.checkpoints),
            ViewChange => forgeries::about_views(faulty, to, stable.checkpoint),
            Reads => forgeries::about_read(faulty, &request(to.me, &read())),
            // False requests have models of their own, in `requests.rs`.
            Batches | Tokens => Vec::new(),
        };
        self.features.iter().flat_map(of_feature).collect()
    }

    /// The nodes with their bounds and faults, without clients and properties.
    fn cluster(&self, bounds: &DeployedBounds<Self>, replicas: &[Replica]) -> Model {
        let past = self.past(replicas);
        let whole = |me| {
            let replica = replicas.get(index(me)).cloned();
            bounds.variant(replica.unwrap_or_else(|| scaled(OUTSIDER, 4)))
        };
        let bounded = |me| {
            past.resumed(&self.describe_past(), whole(me))
                .bounded(&self.describe_inputs(), *self)
        };
        let row = *self;
        let model = past
            .model(bounds, bounded)
            .state_view(state_view::draw)
            .fair_suffix_machines(bounds.all().iter().map(whole).collect())
            .drop_obsolete(
                |_, _| true,
                move |sent, to| {
                    to.durable()
                        .is_none_or(|durable| !row.takes(sent.to, durable, sent.message))
                },
            );
        let Some(faulty) = self.faulty() else {
            return model;
        };
        let lies = self.lies(faulty, &replicas[index(self.subject)], &past);
        let words = format!(
            "Byzantine nodes send only their messages in flight, and {} listed ones to {}",
            lies.len(),
            self.subject
        );
        let mut messages = past.delayed_from(faulty);
        messages.extend(lies.into_iter().map(|lie| (self.subject, lie)));
        let byzantine = NodeSet::from(faulty).union(OUTSIDER.into());
        model
            .byzantine(
                byzantine,
                Forgeries {
                    by: faulty,
                    messages,
                },
            )
            .bounded_by(&words)
    }

    /// The kinds of inputs that change nothing in the search, because they are withheld, or because
    /// the subject has no use for them. The check fails if this list is wrong in either direction.
    fn idle_kinds(&self) -> Vec<TransitionKind> {
        let is_backup = self.subject == N2;
        let is_ordering = self.has(Ordering);
        let changes_view = self.has(ViewChange);
        let has_calls = self
            .features
            .iter()
            .any(|feature| !feature.clients().is_empty());
        // A primary has its own requests pending already.
        let retries = self.subject != N0;
        // A replica suspects its primary only while it waits for something.
        let suspects = changes_view && (has_calls || self.has(Transfer));
        // Elsewhere the timer only sends messages that are withheld.
        let resends = self.has(Transfer) || self.has(Batches);
        let needs_order = is_ordering && self.subject != N0 || is_backup && self.has(Transfer);
        // The helper takes the requests of old tokens, and the subject those of a flood.
        let takes_requests = self.has(Tokens) || self.fault == Flood;
        let kinds = [
            (kind!(deliver Message::Request), takes_requests),
            (kind!(deliver Message::PrePrepare), needs_order),
            (
                kind!(deliver Message::Prepare),
                is_ordering || changes_view && is_backup,
            ),
            (kind!(deliver Message::Reading), self.has(Reads)),
            (kind!(deliver Message::NewView), is_backup),
            (kind!(deliver Message::Status), self.has(Transfer)),
            (kind!(fire Timer::Resend), resends),
            (kind!(fire Timer::Retry), retries),
            (kind!(fire Timer::Suspect), suspects),
        ];
        let idle = kinds.into_iter().filter(|(_, has_effect)| !has_effect);
        idle.map(|(kind, _)| kind).collect()
    }

    fn model(&self, bounds: &DeployedBounds<Self>) -> Model {
        let replicas = self.replicas();
        let sizes = replicas[0].sizes;
        let mut model = self.cluster(bounds, &replicas);
        for feature in self.features {
            for script in feature.clients() {
                model = model.client_at(self.subject, script);
            }
            model = feature.witnessed(model, self.subject);
        }
        model = with_deployed_safety(self.with_effects_of_fault(model), &replicas[0]);
        // A source may drop its state once it has been timed out.
        if self.is_patient() {
            model = model.always(of_nodes(OUTLASTS), sources_keep_their_states);
        }
        // Only here does the source reach a second checkpoint, so that the transfer has a second
        // round.
        if self.has(Transfer) && self.has(Checkpoint) {
            model = model.sometimes("a round leaves out what the subject has", |now| {
                now.running()
                    .flat_map(|(_, state)| state.volatile.loans.values())
                    .flat_map(|loan| loan.tree.parts(loan.base.as_ref()))
                    .any(|part| part.kept != 0)
            });
        }
        if self.has(Batches) && self.has(Ordering) {
            let machines: Vec<_> = replicas
                .iter()
                .map(|replica| bounds.variant(replica.clone()))
                .collect();
            model = model.always(of_nodes(SPARES_LINKS), move |nodes| {
                let mut replicas = machines.iter().zip(nodes);
                replicas.try_for_each(|(machine, node)| {
                    node.up()
                        .map_or(Ok(()), |state| spares_links(machine, state))
                })
            });
        }
        // A Byzantine replica falls silent in the fair suffix, so no other may fail.
        let may_fail = match self.faulty() {
            Some(_) => NodeSet::EMPTY,
            None => sizes.replicas.difference(self.subject.into()),
        };
        let probe = since(4, call(9, 1, put("z", "Z")));
        if matches!(self.fault, PermanentPartition(_)) {
            model = partitions::with_permanent_partitions(model, sizes, &probe);
        }
        model = with_liveness(model, may_fail, self.subject, probe);
        let idle = self.idle_kinds().into_iter();
        idle.fold(model, ClusterModel::never)
    }
}

fn model(bounds: &DeployedBounds<Row>) -> Model {
    bounds.limits.model(bounds)
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about("deployed settings");
    for &(row, is_long) in TABLE {
        table
            .holds(row.name().leak(), row.bounds())
            .by_subsumption()
            .long_if(is_long);
    }
    bugs::add(suite);
}

/// Checks the rule by which the rows are chosen.
pub(in crate::consensus::pbft) fn has_every_pair() -> Result<(), String> {
    for one in FEATURES {
        for other in FEATURES {
            if !TABLE.iter().any(|(row, _)| row.has(one) && row.has(other)) {
                return Err(format!("no row has both {one:?} and {other:?}: add one"));
            }
        }
    }
    Ok(())
}
