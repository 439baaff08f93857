//! Progress while a cut lasts, and the freeing of pending operations, with the settings of
//! `quorate serve`.

use quorate_checker::prefix::{N0, N1, N2, client_calls, deliver, pattern};
use quorate_storage::cap::{Call, Cap, Epoch, Event, Message, Role, Setting, Timer};

use super::history::Detail;
use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::properties::{LINEARIZABLE, of_ap};
use super::script::Op::{Delete, Put};
use super::{KEY, Model, State, call, recovering, world};
use crate::prelude::*;

/// Under every cut of one node or one link, every operation ends, the epochs stop changing, and a
/// node that is connected to a majority acknowledges the next put.
const SERVES: &str = "serves while a cut lasts";
/// Under every cut of one node or one link, each version reaches every node to which a path of
/// working links leads.
const SPREADS: &str = "versions spread while a cut lasts";
/// Once faults have ended, no operation stays pending, even if a minority stays down.
const FREED: &str = "pending operations are freed";

const BOUND: Duration = Duration::from_secs(5);

fn nothing_is_pending(state: &State<'_>) -> bool {
    let mut nodes = state.running();
    nodes.all(|(_, node)| node.volatile.pending.is_empty() && node.volatile.passed.is_empty())
}

fn epochs(state: &State<'_>) -> Vec<Epoch> {
    state
        .durable_states()
        .map(|(_, durable)| durable.epoch)
        .collect()
}

/// The nodes at which the new put is tried, one after another: all nodes up to the first one that
/// is connected to a majority. Only that last node can serve the put. If n0 can send but not
/// receive, its failed attempt also leaves a newly claimed epoch to overcome. Across all cuts, this
/// tests a serving node at either end of a broken link, and one away from that link.
fn contacts(all: NodeSet, cut: &Cut) -> NodeSet {
    let first = cut.with_majority(all).iter().next();
    all.iter().filter(|node| Some(*node) <= first).collect()
}

fn cp(nodes: usize, make: Make<'_, Cap>) -> Model {
    let all = NodeSet::first(nodes);
    recovering(world(nodes, Setting::CP, &[], Detail::Calls, make))
        .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable)
        .recovers_with(FREED, BOUND, nothing_is_pending, |recovery| {
            recovery
                .without_history()
                .despite_if_any(nodes - all.majority(), all)
        })
        .tolerates_cuts(
            SERVES,
            BOUND,
            Cut::partial(all),
            |state, _| nothing_is_pending(state),
            |recovery, cut| {
                recovery
                    .without_history()
                    .then_keeps(BOUND, epochs)
                    .then_serves(contacts(all, cut), call(Put("Z"), 999, KEY), |event| {
                        matches!(event, Event::Done { .. })
                    })
            },
        )
}

/// A world in which n0 leads and has a put in progress. Then n1 is called, and passes its put to n0
/// or claims an epoch of its own.
fn rivals(make: Make<'_, Cap>) -> Model {
    cp(3, make)
        .client_at(NodeId(0), [call(Put("A"), 0, KEY)])
        .client_at(NodeId(1), [call(Put("B"), 1, KEY)])
        .begins_after(
            "n0 becomes the leader with n2, and its put reaches n1",
            &[
                client_calls(0, N0),
                deliver(N0, N2, pattern!(Message::Query { .. })),
                deliver(N2, N0, pattern!(Message::Answer { .. })),
                deliver(N0, N1, pattern!(Message::Store { .. })),
            ],
        )
}

/// True if no node has an earlier version than a node from which it can receive.
fn has_spread(state: &State<'_>, cut: &Cut) -> bool {
    state.durable_states().all(|(from, sender)| {
        state.durable_states().all(|(to, receiver)| {
            cut.blocks(from, to) || sender.version(KEY).tag <= receiver.version(KEY).tag
        })
    })
}

fn ap(make: Make<'_, Cap>) -> Model {
    let all = NodeSet::first(3);
    of_ap(world(3, Setting::AP, &[], Detail::Order, make))
        .client_at(NodeId(0), [call(Put("A"), 0, KEY)])
        .client_at(NodeId(2), [call(Delete, 1, KEY)])
        .tolerates_cuts(
            SPREADS,
            BOUND,
            Cut::partial(all),
            has_spread,
            |recovery, _| {
                recovery.without_history().then_serves(
                    NodeSet::first(1),
                    call(Put("Z"), 999, KEY),
                    |event| matches!(event, Event::Done { .. }),
                )
            },
        )
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            rivals(&Variant::correct)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .sometimes("two nodes believe that they lead", |state| {
                    let roles = state.running().map(|(_, node)| node.volatile.role);
                    roles.filter(|role| *role == Role::Leader).count() > 1
                })
                .named("served-cp-lasting-cuts")
                .describe(
                    "CP as served: three nodes; n0 has a put under way, and n1 gets another; then \
                     any cut lasts",
                )
        }),
        Check::holds(|| {
            cp(5, &Variant::correct)
                .client_at(NodeId(1), [call(Put("A"), 0, KEY)])
                .begins_after(
                    "n1 becomes the leader with n0 and n2, and its put reaches n2",
                    &[
                        client_calls(0, N1),
                        deliver(N1, N0, pattern!(Message::Query { .. })),
                        deliver(N1, N2, pattern!(Message::Query { .. })),
                        deliver(N0, N1, pattern!(Message::Answer { .. })),
                        deliver(N2, N1, pattern!(Message::Answer { .. })),
                        deliver(N1, N2, pattern!(Message::Store { .. })),
                    ],
                )
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .never(kind!(fire Timer::Retry))
                .never(kind!(call Call::Put))
                .never(kind!(deliver Message::Answer))
                .named("served-cp-lasting-cuts-of-five")
                .describe("CP as served: five nodes; n1 has a put under way; then any cut lasts")
        }),
        Check::holds(|| {
            ap(&Variant::correct)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .named("served-ap-lasting-cuts")
                .describe("AP as served: three nodes; a put and a delete; then any cut lasts")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    let in_cp = |bug: Bug| rivals(&with(bug)).named(&name_of(bug));
    vec![
        Check::violates(SERVES, move || {
            in_cp(Bug::WritesUnconfirmed)
                .describe("a leader sends a write without asking whether it has been deposed")
        }),
        Check::violates(FREED, move || {
            in_cp(Bug::AnsweredOperationKept)
                .only(&[FREED])
                .describe("an operation stays pending after its call has returned")
        }),
        Check::violates(SPREADS, || {
            let bug = Bug::SpreadsOnlyOwnWrites;
            ap(&with(bug))
                .only(&[SPREADS])
                .named(&name_of(bug))
                .describe("anti-entropy does not pass on the versions of other nodes")
        }),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    WritesUnconfirmed,
    AnsweredOperationKept,
    SpreadsOnlyOwnWrites,
}

impl Modification<Cap> for Bug {
    fn modify_output(
        &self,
        correct: &Cap,
        before: &quorate_machine::State<Cap>,
        state: &mut quorate_machine::State<Cap>,
        mut outputs: Vec<Output<Cap>>,
    ) -> Vec<Output<Cap>> {
        match self {
            Self::WritesUnconfirmed => {
                // For a key that it has written in its own epoch, the leader skips the query: it
                // forges each member's answer from its own copy.
                let mut out = Outbox::default();
                for output in outputs {
                    if let Output::Send { to, message } = &output
                        && let Message::Query { operation, key, .. } = message
                        && before.volatile.role == Role::Leader
                        && before.durable.version(key).tag.epoch == state.durable.epoch
                    {
                        let answer = Message::Answer {
                            operation: *operation,
                            version: before.durable.version(key),
                        };
                        correct.on_message(state, *to, answer, &mut out);
                    } else {
                        out.push(output);
                    }
                }
                return out.drain().collect();
            }
            Self::AnsweredOperationKept => {
                state.volatile.pending.merge_left(&before.volatile.pending);
            }
            Self::SpreadsOnlyOwnWrites => {
                for output in &mut outputs {
                    if let Output::Send { message, .. } = output
                        && let Message::Spread { versions } = message
                    {
                        versions.retain(|(_, version)| {
                            version.tag.stamp.is_some_and(|it| it.node == correct.me)
                        });
                    }
                }
            }
        }
        outputs
    }
}
