//! The models of Merkle trees, [`quorate_protocols::values::merkle`].
//!
//! A tree is a data type and not a protocol, so it is checked inside three small machines:
//! [followers](follower) keep the head of a log that may fork, [readers](reader) verify the
//! entries that a log shows, and two replicas [compare](comparison) their trees. Hashes are
//! [symbolic](symbolic_hash), and [`specification`] has the definitions of RFC 9162.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log. A log *forks* if
//! it signs the heads of two lists of which neither is a prefix of the other. A client that has
//! evidence of a fork *accuses* the log.

use quorate_protocols::values::merkle::Head;

mod abstraction;
mod bugs;
mod byzantine;
mod comparison;
pub mod follower;
mod history;
mod reader;
pub mod specification;
mod state_view;
pub mod symbolic_hash;

pub use abstraction::SPECIFICATION;
use bugs::{Descent, Tree};
use byzantine::{Accuser, ForkingLog, LyingLog};
use comparison::{Call, LEAVES, Replica};
use follower::{Follower, FollowerRules, LOG, Role, Trust};
use history::{Compared, Followed, Read};
use reader::Reader;
use specification::is_prefix;
use symbolic_hash::Term;

use crate::common::prelude::*;

pub const APPEND_ONLY: Property = Property {
    name: "accepted heads are append-only",
    meaning: "Each head that a client accepts extends the list of the head that it accepted \
        before.",
};
pub const AGREEMENT: Property = Property {
    name: "clients that agree share a history",
    meaning: "If two clients found their heads consistent, one's list is a prefix of the \
        other's.",
};
pub const FORK_FOUND: Property = Property {
    name: "a fork is found",
    meaning: "Once two clients have compared heads from different branches, one of them stops \
        trusting the log.",
    // That client accuses the log, or waits for a consistency proof that does not exist.
};
pub const NEVER_ACCUSED: Property = Property {
    name: "an honest log is never accused",
    meaning: "No client accuses a log that only appends.",
};
pub const CATCHES_UP: Property = Property {
    name: "clients catch up",
    meaning: "Every client reaches the last head of the log.",
};
const UNDER_PARTITIONS: Property = Property {
    name: "clients catch up while a partition lasts",
    meaning: "While a partition lasts, every client that still hears the log catches up with its \
        latest head.",
};
pub const ONE_LIST: Property = Property {
    name: "a root has one list of entries",
    meaning: "No two lists share a root.",
};
pub const IN_PLACE: Property = Property {
    name: "inclusion proofs are sound",
    meaning: "An entry that a client accepts for an index is at that index in the head's list.",
};
pub const ONE_FORM: Property = Property {
    name: "a proof has one form",
    meaning: "The only inclusion proof that is accepted is the one that the log computes.",
};
pub const EXACT: Property = Property {
    name: "a comparison finds the leaves that differ",
    meaning: "Of the leaves that nobody writes meanwhile, a comparison names exactly those in \
        which the two replicas differ.",
};
const COMPARISONS_END: Property = Property {
    name: "comparisons end",
    meaning: "Once faults end, every comparison in progress gets its result.",
};

type Followers = ClusterModel<Follower, Followed>;
type Readers = ClusterModel<Reader, Read>;

/// The entries of logs that fork.
const LETTERS: [&str; 2] = ["a", "b"];

fn nodes_of(clients: usize) -> NodeSet {
    NodeSet::first(clients + 1).difference([LOG].into_iter().collect())
}

/// A model of a log that appends `entries`, and of `clients` clients that follow it.
fn followers(name: &str, entries: &[&str], clients: usize, rules: FollowerRules) -> Followers {
    let clients = nodes_of(clients);
    let entries: Vec<String> = entries.iter().map(|entry| (*entry).into()).collect();
    let refinement = abstraction::of_followers(entries.clone());
    let client_roles = clients.iter().map(|me| Role::Client {
        peers: if rules == FollowerRules::NoGossip {
            NodeSet::EMPTY
        } else {
            clients.difference([me].into_iter().collect())
        },
    });
    let roles = [Role::Log { entries, clients }]
        .into_iter()
        .chain(client_roles);
    let machines = roles.map(|role| Follower { role, rules });
    ClusterModel::new(name, machines.collect(), Followed::default())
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
fn honest(name: &str, clients: usize, entries: &[&str], rules: FollowerRules) -> Followers {
    let size = entries.len() as u64;
    followers(name, entries, clients, rules)
        .bounded_by(&format!("the log ends after {size} entries"))
        // Publishing again only repeats answers that are already in the network.
        // `never`: this kind of step is expected never to change the state.
        .never(kind!(fire follower::Timer::Publish))
        .always(observed(NEVER_ACCUSED), |seen| !seen.ghost.has_accused)
        .recovers_with(
            CATCHES_UP,
            20,
            move |snapshot| {
                snapshot
                    .running()
                    .all(|(_, state)| state.durable.head.size == size)
            },
            |suffix| suffix.without_history().despite(1, nodes_of(clients)),
        )
        .sometimes("a client waits for a proof", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, durable)| matches!(durable.trust, Trust::Unproven(_)))
        })
}

/// A model of two clients and a log that appends two entries. Liveness is checked under each
/// permanent partition.
fn under_partitions(name: &str, rules: FollowerRules) -> Followers {
    honest(name, 2, &["a", "b"], rules).tolerates_partitions(
        UNDER_PARTITIONS,
        20,
        Partition::partial(NodeSet::first(3)),
        |snapshot, partition| {
            let mut hearing = snapshot
                .running()
                .filter(|(id, _)| !partition.blocks(LOG, *id));
            hearing.all(|(_, state)| state.durable.head.size == 2)
        },
        |suffix, _| suffix.without_history(),
    )
}

/// A model whose log is Byzantine, and shows each client any list of at most `size_max` entries.
fn forking(name: &str, size_max: usize, clients: usize, rules: FollowerRules) -> Followers {
    // The fork must be found within one timer for each client, at which the client sends its head
    // to the others.
    let rounds = u32::try_from(clients).unwrap_or(u32::MAX);
    followers(name, &[], clients, rules)
        .byzantine(
            [LOG].into_iter().collect(),
            ForkingLog::new(size_max, clients),
        )
        .bounded_by(&format!(
            "the log forges only heads and proofs of lists of up to {size_max} entries, each \
             \"a\" or \"b\""
        ))
        .recovers_with(
            FORK_FOUND,
            rounds,
            |snapshot| !has_hidden_fork(snapshot),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(clients.saturating_sub(2), nodes_of(clients))
            },
        )
        .sometimes("two clients were shown a fork", has_hidden_fork)
        .sometimes(observed("a client accuses the log"), |seen| {
            seen.ghost.has_accused
        })
}

/// True if two clients that trust the log have lists of which neither is a prefix of the other.
fn has_hidden_fork(snapshot: &Snapshot<'_, Follower, Followed>) -> bool {
    let disks = snapshot.running().map(|(_, state)| &state.durable);
    let trusting = disks.filter(|durable| durable.trust == Trust::Trusted && durable.head.size > 0);
    let heads: Vec<&Head<Term>> = trusting.map(|durable| &durable.head).collect();
    heads.iter().any(|one| {
        let mut others = heads.iter();
        others.any(|other| !is_prefix(one, other) && !is_prefix(other, one))
    })
}

/// True if a client is down, and only the head on its disk can reveal a fork to a running client.
fn has_crashed_on_fork(snapshot: &Snapshot<'_, Follower, Followed>) -> bool {
    crashed(snapshot).any(|(_, down)| {
        snapshot.running().any(|(_, peer)| {
            let (one, other) = (&down.head, &peer.durable.head);
            peer.durable.trust == Trust::Trusted && !is_prefix(one, other) && !is_prefix(other, one)
        })
    })
}

/// True if the only peer of a client is Byzantine, and has shown it a head that is older than the
/// client's own. The client accepts no new head until it has the proof.
fn is_held_up_by_byzantine_peer(snapshot: &Snapshot<'_, Follower, Followed>) -> bool {
    snapshot
        .nodes()
        .any(|node| matches!(node, NodeState::Byzantine))
        && snapshot.durable_states().any(|(_, durable)| {
            let own_size = durable.head.size;
            matches!(&durable.trust, Trust::Unproven(theirs) if theirs.size < own_size)
        })
}

/// A model of a log that only appends, a correct client, and a Byzantine client that tries to make
/// the correct one accuse the log.
fn accused(name: &str, forged_max: usize) -> Followers {
    let sends = match forged_max {
        0 => "only heads that the log has signed".to_owned(),
        count => format!("signed heads, and forged heads of up to {count} entries"),
    };
    honest(name, 2, &["a", "b", "a"], FollowerRules::Correct)
        .byzantine([NodeId(2)].into_iter().collect(), Accuser { forged_max })
        .bounded_by(&format!("the Byzantine client sends {sends}"))
}

/// A model of a client that reads twice from a Byzantine log, which may give any answer.
fn reading(name: &str, letters: &[&'static str], size_max: usize, tree: Tree) -> Readers {
    let log = LyingLog::new(tree, letters, size_max, false);
    reading_from(log, name, letters, size_max, tree)
}

fn reading_from(
    log: LyingLog,
    name: &str,
    letters: &[&'static str],
    size_max: usize,
    tree: Tree,
) -> Readers {
    let reader = Reader {
        reads_max: 2,
        index_max: size_max as u64,
        tree,
    };
    let read = Read {
        tree,
        letters: letters.to_vec(),
        size_max,
        lists: BTreeMap::new(),
        has_read_entry: false,
        violations: Violations::default(),
    };
    let mut model = ClusterModel::new(name, vec![reader.clone(), reader], read)
        .state_view(state_view::of_reader)
        .refines(abstraction::of_readers())
        .byzantine([LOG].into_iter().collect(), log)
        .bounded_by(&format!(
            "the client reads twice, and the log forges only from lists of up to {size_max} \
             entries out of {letters:?}, with one defect in a proof"
        ));
    for property in [IN_PLACE, ONE_FORM, ONE_LIST] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model
        .sometimes(observed("an entry is read"), |seen| {
            seen.ghost.has_read_entry
        })
        .sometimes(observed("two lists are read"), |seen| {
            seen.ghost.lists.len() == 2
        })
}

/// A model of two replicas that differ in one leaf at first. One client compares their trees twice,
/// while another writes a further leaf.
fn comparing(name: &str, descent: Descent) -> ClusterModel<Replica, Compared> {
    const FIRST_LETTERS: [&str; 2] = ["abcd", "abxd"];
    let replicas = [1, 0]
        .into_iter()
        .zip(FIRST_LETTERS)
        .map(|(peer, first_letters)| Replica {
            peer: NodeId(peer),
            first_letters,
            descent,
        });
    ClusterModel::new(name, replicas.collect(), Compared::new(FIRST_LETTERS))
        .state_view(state_view::of_replica)
        .outside_specification(
            "replicas compare their trees, and nobody proves anything to a client",
        )
        .client([Call::Compare { call_id: 0 }, Call::Compare { call_id: 1 }])
        .client([Call::Set {
            call_id: 2,
            leaf: 0,
            value: 'x',
        }])
        .random_calls(move |draw| {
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
        .recovers(COMPARISONS_END, 10, |snapshot| {
            snapshot
                .running()
                .all(|(_, state)| state.volatile.asked.is_none())
        })
        .sometimes(observed("a comparison finds two leaves"), |seen| {
            seen.ghost.most_found == 2
        })
}

/// Merkle trees, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let bugs = [follower_bugs(), reader_bugs(), comparison_bugs()];
    Suite {
        models: models(),
        bugs: bugs.into_iter().flatten().collect(),
        ..Suite::named(
            "merkle",
            "Merkle trees: a log that only grows, and proofs for those who know its root",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    const CORRECT: FollowerRules = FollowerRules::Correct;
    vec![
        Check::holds(|| {
            honest("follow", 2, &["a", "b", "c", "d"], CORRECT)
                .describe("a log that appends four entries, and two clients that compare its heads")
        }),
        Check::holds(|| {
            under_partitions("follow-partition", CORRECT)
                .describe("a log that appends two entries, two clients, and a partition that lasts")
        }),
        Check::holds(|| {
            honest("follow-three", 3, &["a", "b", "c"], CORRECT)
                .describe("a log that appends three entries, and three clients")
        }),
        Check::holds(|| {
            honest("follow-crash", 2, &["a", "b", "c"], CORRECT)
                .describe("a log that appends three entries, two clients, and two crashes of any")
                .crashes(NodeSet::first(3), 2)
                .sometimes("a client crashes while it waits for a proof", |snapshot| {
                    crashed(snapshot)
                        .any(|(_, durable)| matches!(durable.trust, Trust::Unproven(_)))
                })
        }),
        Check::holds(|| {
            accused("byzantine-client", 0)
                .describe("a log that appends three entries, a client, and a Byzantine client")
                .sometimes(
                    "a Byzantine client makes the other wait for the proof of an outdated head",
                    is_held_up_by_byzantine_peer,
                )
        }),
        Check::holds(|| {
            forking("fork", 2, 2, CORRECT)
                .describe("a log that shows each of two clients any list of at most two entries")
        }),
        Check::holds(|| {
            forking("fork-long", 3, 2, CORRECT)
                .describe("a log that shows each of two clients any list of at most three entries")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            forking("fork-three", 2, 3, CORRECT)
                .describe("a log that shows each of three clients any list of at most two entries")
        })
        .deep(),
        Check::holds(|| {
            forking("fork-crash", 2, 2, CORRECT)
                .describe("a log that forks, two clients, and two crashes of any of them")
                .crashes(1..3, 2)
                .sometimes(
                    "a client crashes with a head from another branch than its peer's",
                    has_crashed_on_fork,
                )
        }),
        Check::holds(|| {
            reading("read", &LETTERS, 3, Tree::Correct)
                .describe("a client that reads twice from a log of three entries which lies")
        }),
        Check::holds(|| {
            reading("read-long", &LETTERS, 4, Tree::Correct).describe("the same with four entries")
        })
        .deep(),
        Check::holds(|| {
            comparing("compare", Descent::Correct)
                // Asking again only repeats a message that is in the network already.
                .never(kind!(fire comparison::AskAgain))
                .describe(
                    "two replicas compare their trees of four leaves, while a leaf is written",
                )
        })
        .for_playground(),
    ]
}

fn follower_bugs() -> Vec<Check> {
    let forked = |name: &str, rules| {
        forking(name, 2, 2, rules).compared_with(forking(name, 2, 2, FollowerRules::Correct))
    };
    let honest = |name: &str, rules| {
        let model = |rules| honest(name, 2, &["a", "b"], rules);
        model(rules).compared_with(model(FollowerRules::Correct))
    };
    vec![
        Check::violates(APPEND_ONLY, move || {
            forked("size-from-the-proof", FollowerRules::SizeFromTheProof)
                .describe("the answer says for which size its proof is, and for 0 needs none")
        }),
        Check::violates(APPEND_ONLY, move || {
            forked(
                "accepts-reversed-proof",
                FollowerRules::AcceptsReversedProof,
            )
            .describe("a client accepts the proof that the new head precedes its own")
        }),
        Check::violates(APPEND_ONLY, || {
            let rules = FollowerRules::OlderRootUnchecked;
            forking("older-root-unchecked", 4, 1, rules)
                .describe("a client does not check that the proof begins with its own root")
        }),
        Check::violates(APPEND_ONLY, move || {
            forked("newer-root-unchecked", FollowerRules::NewerRootUnchecked)
                .describe("a client does not check that the proof leads to the new root")
        }),
        Check::violates(APPEND_ONLY, move || {
            honest("head-forgotten", FollowerRules::HeadForgotten)
                .describe("a client forgets its head in a crash, and accepts any as its first")
                .crashes(NodeSet::first(3), 1)
        }),
        Check::violates(APPEND_ONLY, move || {
            forked("larger-is-newer", FollowerRules::LargerIsNewer).describe(
                "of the heads of two clients the larger is taken for the newer, without proof",
            )
        }),
        Check::violates(AGREEMENT, move || {
            forked("compares-only-sizes", FollowerRules::ComparesOnlySizes)
                .describe("clients with heads of one size agree, whatever the roots")
        }),
        Check::violates(NEVER_ACCUSED, move || {
            honest("newer-is-a-fork", FollowerRules::NewerIsAFork).describe(
                "two heads with different roots are taken for a fork, whatever their sizes",
            )
        }),
        Check::violates(NEVER_ACCUSED, || {
            accused("unsigned-heads", 3)
                .outside_specification("a client can sign in the name of the log")
                .describe("heads are not signed, and a Byzantine client forges some")
        }),
        Check::violates(FORK_FOUND, move || {
            forked("no-gossip", FollowerRules::NoGossip)
                .describe("clients do not compare their heads")
        }),
        Check::violates(UNDER_PARTITIONS, || {
            under_partitions(
                "equal-needs-a-proof-under-a-partition",
                FollowerRules::EqualNeedsAProof,
            )
            // `except` removes a property from the model.
            .except(CATCHES_UP)
            .compared_with(under_partitions("", FollowerRules::Correct))
            .describe("a client that hears the log waits for a proof that two equal heads agree")
        }),
        Check::violates(CATCHES_UP, move || {
            honest("equal-needs-a-proof", FollowerRules::EqualNeedsAProof)
                .describe("clients with equal heads wait for a proof, which the log never sends")
        }),
    ]
}

fn reader_bugs() -> Vec<Check> {
    let reads = |name: &str, size_max, tree| reading(name, &LETTERS, size_max, tree);
    vec![
        Check::violates(IN_PLACE, move || {
            reads("sides-from-the-path", 2, Tree::SidesFromThePath)
                .describe("a path gives the side of each digest, and is bound to no index")
        }),
        Check::violates(IN_PLACE, move || {
            reads("size-from-the-path", 3, Tree::SizeFromThePath)
                .describe("a path gives the size of its list")
        }),
        Check::violates(IN_PLACE, || {
            let log = LyingLog::new(Tree::Correct, &LETTERS, 3, true);
            reading_from(log, "any-size", &LETTERS, 3, Tree::Correct)
                .outside_specification("a head is that of no list")
                .describe(
                    "the log signs heads of another size than that of the list under their root",
                )
        }),
        Check::violates(IN_PLACE, move || {
            reads("three-bugs-together", 2, Tree::AllThree).describe(
                "the bugs of sides-from-the-path, duplicates-last-node and no-domain-separation \
                 together",
            )
        }),
        Check::violates(IN_PLACE, || {
            reading("joined-fields", &["a|b:c", "a:b|c"], 1, Tree::JoinedFields)
                .describe("the fields of an entry are joined by colons, which fields may contain")
        }),
        Check::violates(ONE_FORM, move || {
            reads("ignores-trailing-digests", 2, Tree::IgnoresTrailingDigests)
                .compared_with(reads("", 2, Tree::Correct))
                .describe("digests at the end of a path are ignored if the root is reached before")
        }),
        Check::violates(ONE_LIST, || {
            reading("duplicates-last-node", &["a"], 4, Tree::DuplicatesLastNode)
                .describe("a last node without a sibling is paired with itself, as in Bitcoin")
        }),
        Check::violates(ONE_LIST, move || {
            reads("no-domain-separation", 2, Tree::NoDomainSeparation)
                .describe("inner nodes are hashed like entries")
        }),
    ]
}

fn comparison_bugs() -> Vec<Check> {
    let buggy = |descent| {
        comparing(&name_of(descent), descent).compared_with(comparing("", Descent::Correct))
    };
    vec![
        Check::violates(EXACT, move || {
            buggy(Descent::FollowsOneChild)
                .describe("of two children whose digests differ, a replica follows only the first")
        }),
        Check::violates(COMPARISONS_END, move || {
            buggy(Descent::AsksOnce).describe("a replica never repeats a question that was lost")
        }),
    ]
}
