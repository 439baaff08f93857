//! The model of a row, with its properties, for each of the three machines. In the models of
//! followers and readers, n0 is the log and the other nodes are its clients.

use quorate_protocols::values::merkle::Head;

use super::byzantine::{Accuser, ForkingLog, LyingLog};
use super::comparison::{Call, LEAVES, Replica};
use super::follower::{self, Follower, LOG, Role, Trust};
use super::history::{Compared, Followed, Read};
use super::reader::Reader;
use super::specification::is_prefix;
use super::symbolic_hash::Term;
use super::tree::Tree;
use super::{
    AGREEMENT, APPEND_ONLY, CATCHES_UP, COMPARISONS_END, EXACT, FORK_FOUND, IN_PLACE, LETTERS,
    NEVER_ACCUSED, ONE_FORM, ONE_LIST, UNDER_PARTITIONS, abstraction, state_view,
};
use crate::common::prelude::*;

/// The limits of the Byzantine node.
#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The length of the longest list from which it forges.
    pub(super) forged_size_max: usize,
    /// The entries of the lists that a log shows to a reader.
    pub(super) letters: &'static [&'static str],
    /// True if that log also signs heads whose size is not the length of their list.
    pub(super) signs_any_size: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            forged_size_max: 0,
            letters: &LETTERS,
            signs_any_size: false,
        }
    }
}

type Followers = ClusterModel<Variant<Follower>, Followed>;

fn clients_among(count: usize) -> NodeSet {
    NodeSet::first(count).difference(LOG.into())
}

/// The entries that the log of a model appends.
fn entries_of(model: &Followers) -> Vec<String> {
    match model.machines().next().map(|log| &log.machine().role) {
        Some(Role::Log { entries, .. }) => entries.clone(),
        Some(Role::Client { .. }) | None => Vec::new(),
    }
}

/// A model of a log, and of clients that follow it.
fn followers(bounds: &Bounds<Follower, (), Limits>, history: Followed) -> Followers {
    let clients = clients_among(bounds.nodes);
    let machine = |me: NodeId| {
        let role = if me == LOG {
            let entries = Vec::new();
            Role::Log { entries, clients }
        } else {
            let peers = clients.difference(me.into());
            Role::Client { peers }
        };
        bounds.variant(Follower { role })
    };
    let model = bounds.model(history, machine, |_, _| Vec::new());
    let refinement = abstraction::of_followers(entries_of(&model));
    model
        .state_view(state_view::of_follower)
        .refines(refinement)
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        .always(observed(APPEND_ONLY), |seen| {
            !seen.ghost.violations.of(APPEND_ONLY)
        })
        .sometimes(observed("a client advances to another head"), |seen| {
            seen.ghost.has_accepted_twice
        })
        .always(observed(AGREEMENT), |seen| {
            !seen.ghost.violations.of(AGREEMENT)
        })
        .sometimes(observed("two agree that have different heads"), |seen| {
            seen.ghost.has_agreed_by_proof
        })
}

/// A model whose log only appends, and so must never be accused.
pub(super) fn honest(bounds: &Bounds<Follower, (), Limits>) -> Followers {
    let model = followers(bounds, Followed::of_honest_log());
    let size = entries_of(&model).len() as u64;
    model
        .bounded_by(&format!("the log ends after {size} entries"))
        // Publishing again only repeats answers that are already in the network.
        // `never`: this kind of step is expected never to change the state.
        .never(kind!(fire follower::Timer::Publish))
        .always(observed(NEVER_ACCUSED), |seen| {
            !seen.ghost.violations.of(NEVER_ACCUSED)
        })
        .recovers_with(
            CATCHES_UP,
            20,
            move |state| {
                state
                    .running()
                    .all(|(_, node)| node.durable.head.size == size)
            },
            |suffix| {
                suffix
                    .without_history()
                    .despite(1, clients_among(bounds.nodes))
            },
        )
        .sometimes("a client waits for a proof", |state| {
            let mut disks = state.durable_states();
            disks.any(|(_, disk)| matches!(disk.trust, Trust::Unproven(_)))
        })
}

/// Requires liveness under each permanent partition.
pub(super) fn under_partitions(model: Followers) -> Followers {
    let size = entries_of(&model).len() as u64;
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.tolerates_partitions(
        UNDER_PARTITIONS,
        20,
        partitions,
        move |state, partition| {
            let mut hearing = state
                .running()
                .filter(|(id, _)| !partition.blocks(LOG, *id));
            hearing.all(|(_, node)| node.durable.head.size == size)
        },
        |suffix, _| suffix.without_history(),
    )
}

/// Requires the typical effect of a crash, if the log only appends.
pub(super) fn crashing_while_waiting(model: Followers) -> Followers {
    model.sometimes("a client crashes while it waits for a proof", |state| {
        crashed(state).any(|(_, disk)| matches!(disk.trust, Trust::Unproven(_)))
    })
}

/// A model of a log that only appends, a correct client, and a Byzantine client that tries to make
/// the correct one accuse the log.
pub(super) fn accused(bounds: &Bounds<Follower, (), Limits>) -> Followers {
    let forged_max = bounds.limits.forged_size_max;
    let sends = match forged_max {
        0 => "only heads that the log has signed".to_owned(),
        count => format!("signed heads, and forged heads of up to {count} entries"),
    };
    honest(bounds)
        .byzantine(NodeId(2).into(), Accuser { forged_max })
        .bounded_by(&format!("the Byzantine client sends {sends}"))
}

/// Requires that the Byzantine client shows the other a head that is older than its own. That
/// client then accepts no new head until it has the proof.
pub(super) fn held_up_by_byzantine_peer(model: Followers) -> Followers {
    let name = "a Byzantine client makes the other wait for the proof of an outdated head";
    model.sometimes(name, |state| {
        let mut disks = state
            .durable_states()
            .map(|(_, disk)| (&disk.trust, disk.head.size));
        state
            .nodes()
            .any(|node| matches!(node, NodeState::Byzantine))
            && disks.any(|(trust, size)| matches!(trust, Trust::Unproven(old) if old.size < size))
    })
}

/// A model whose log is Byzantine, and shows each client any list within the limits.
pub(super) fn forking(bounds: &Bounds<Follower, (), Limits>) -> Followers {
    let (clients, size_max) = (clients_among(bounds.nodes), bounds.limits.forged_size_max);
    // The fork must be found within one timer for each client, at which the client sends its head
    // to the others.
    let rounds = u32::try_from(clients.len()).expect("few clients");
    followers(bounds, Followed::default())
        .byzantine(LOG.into(), ForkingLog::new(size_max, clients.len()))
        .bounded_by(&format!(
            "the log forges only heads and proofs of lists of up to {size_max} entries, each \
             \"a\" or \"b\""
        ))
        .recovers_with(
            FORK_FOUND,
            rounds,
            |state| !has_hidden_fork(state),
            |suffix| {
                let spare = clients.len().saturating_sub(2);
                suffix.without_history().despite_if_any(spare, clients)
            },
        )
        .sometimes("two clients were shown a fork", has_hidden_fork)
        .sometimes(observed("a client accuses the log"), |seen| {
            seen.ghost.has_accused
        })
}

/// True if two clients that trust the log have lists of which neither is a prefix of the other.
fn has_hidden_fork(state: &Snapshot<'_, Variant<Follower>, Followed>) -> bool {
    let disks = state.running().map(|(_, node)| &node.durable);
    let trusting = disks.filter(|durable| durable.trust == Trust::Trusted && durable.head.size > 0);
    let heads: Vec<&Head<Term>> = trusting.map(|durable| &durable.head).collect();
    heads.iter().any(|one| {
        let mut others = heads.iter();
        others.any(|other| !is_prefix(one, other) && !is_prefix(other, one))
    })
}

/// Requires that a client is down, and only the head on its disk can reveal a fork to its peer.
pub(super) fn crashing_on_a_fork(model: Followers) -> Followers {
    let name = "a client crashes with a head from another branch than its peer's";
    model.sometimes(name, |state| {
        crashed(state).any(|(_, down)| {
            state.running().any(|(_, peer)| {
                let (one, other) = (&down.head, &peer.durable.head);
                peer.durable.trust == Trust::Trusted
                    && !is_prefix(one, other)
                    && !is_prefix(other, one)
            })
        })
    })
}

/// A model of a client that reads twice from a Byzantine log, which may give any answer.
pub(super) fn reading(bounds: &Bounds<Reader, (), Limits>) -> ClusterModel<Variant<Reader>, Read> {
    let (letters, size_max) = (bounds.limits.letters, bounds.limits.forged_size_max);
    let reader = || Reader {
        reads_max: 2,
        index_max: size_max as u64,
        tree: Tree::default(),
    };
    let tree = bounds.configured(reader()).tree;
    let log = LyingLog::new(tree, letters, size_max, bounds.limits.signs_any_size);
    let read = Read {
        tree,
        letters: letters.to_vec(),
        size_max,
        lists: BTreeMap::new(),
        has_read_entry: false,
        violations: Violations::default(),
    };
    bounds
        .model(read, |_| bounds.variant(reader()), |_, _| Vec::new())
        .state_view(state_view::of_reader)
        .refines(abstraction::of_readers())
        .byzantine(LOG.into(), log)
        .bounded_by(&format!(
            "the client reads twice, and the log forges only from lists of up to {size_max} \
             entries out of {letters:?}, with one defect in a proof"
        ))
        .always(observed(IN_PLACE), |seen| {
            !seen.ghost.violations.of(IN_PLACE)
        })
        .always(observed(ONE_FORM), |seen| {
            !seen.ghost.violations.of(ONE_FORM)
        })
        .always(observed(ONE_LIST), |seen| {
            !seen.ghost.violations.of(ONE_LIST)
        })
        .sometimes(observed("an entry is read"), |seen| {
            seen.ghost.has_read_entry
        })
        .sometimes(observed("two lists are read"), |seen| {
            seen.ghost.lists.len() == 2
        })
}

/// A model of two replicas that differ in one leaf at first.
pub(super) fn comparing(
    bounds: &Bounds<Replica, Call>,
) -> ClusterModel<Variant<Replica>, Compared> {
    const FIRST_LETTERS: [&str; 2] = ["abcd", "abxd"];
    let replica = |me: NodeId| {
        bounds.variant(Replica {
            peer: NodeId(1 - me.0),
            first_letters: FIRST_LETTERS[usize::from(me.0 == 1)],
        })
    };
    bounds
        .model(Compared::new(FIRST_LETTERS), replica, |_, calls| {
            calls.to_vec()
        })
        .state_view(state_view::of_replica)
        .outside_specification(
            "replicas compare their trees, and nobody proves anything to a client",
        )
        .random_calls(|draw| {
            // With two letters for each leaf, a difference can also be repaired.
            let leaf = draw.rng.any_of(&[0, 1, 2, LEAVES - 1]);
            let value = draw.rng.any_of(&['x', char::from(b'a' + leaf)]);
            let call_id = draw.id;
            if draw.rng.one_in(3) {
                Call::Compare { call_id }
            } else {
                Call::Set {
                    call_id,
                    leaf,
                    value,
                }
            }
        })
        .always(observed(EXACT), |seen| !seen.ghost.violations.of(EXACT))
        .recovers(COMPARISONS_END, 10, |state| {
            state
                .running()
                .all(|(_, node)| node.volatile.asked.is_none())
        })
        .sometimes(observed("a comparison finds two leaves"), |seen| {
            seen.ghost.most_found == 2
        })
}
