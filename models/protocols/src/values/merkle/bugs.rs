//! The seeded bugs of followers, readers and replicas. Each is a mistake, and the property that it
//! must break.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log.

use quorate_protocols::values::merkle::{Consistency, Head};

use super::follower::{self, Follower, LOG, Relation, Role, empty_head, extends};
use super::properties::{self, under_partitions};
use super::reader::{self, Reader};
use super::specification::{included_root, roots};
use super::symbolic_hash::{Proven, SymbolicHash, Term};
use super::tree::Tree;
use super::{
    AGREEMENT, APPEND_ONLY, CATCHES_UP, COMPARISONS_END, EXACT, FORK_FOUND, IN_PLACE,
    NEVER_ACCUSED, ONE_FORM, ONE_LIST, UNDER_PARTITIONS, appending, comparing_while_writing,
    comparison, forging,
};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_consistency_proofs(suite);
    of_followers(suite);
    of_readers(suite);
    of_comparisons(suite);
}

fn of_consistency_proofs(suite: &mut Suite) {
    let mut table = suite.table(properties::forking);
    let fork = || nodes(3).limit(forging(2));
    table
        .bug(
            "size-from-the-proof",
            "the answer says for which size its proof is, and for 0 needs none",
        )
        .changes("proof::Consistency::verify")
        .on_message(extends_if(|older, newer, claimed, proof| {
            claimed == 0 || extends(older, newer, claimed, proof)
        }))
        .breaks(APPEND_ONLY, fork());
    table
        .bug(
            "accepts-reversed-proof",
            "a client accepts the proof that the new head precedes its own",
        )
        .changes("proof::Consistency::verify")
        .on_message(extends_if(|older, newer, claimed, proof| {
            extends(older, newer, claimed, proof) || extends(newer, older, claimed, proof)
        }))
        .breaks(APPEND_ONLY, fork())
        .long();
    table
        .bug(
            "older-root-unchecked",
            "a client does not check that the proof begins with its own root",
        )
        .changes("proof::Consistency::verify")
        .on_message(extends_if(|older, newer, claimed, proof| {
            let roots = roots(&SymbolicHash, older, newer.size, &proof.0);
            claimed == older.size && roots.is_some_and(|(_, new)| new == newer.root)
        }))
        .breaks(APPEND_ONLY, nodes(2).limit(forging(4)))
        .long();
    table
        .bug(
            "newer-root-unchecked",
            "a client does not check that the proof leads to the new root",
        )
        .changes("proof::Consistency::verify")
        .on_message(extends_if(|older, newer, claimed, proof| {
            let roots = roots(&SymbolicHash, older, newer.size, &proof.0);
            claimed == older.size && roots.is_some_and(|(old, _)| old == older.root)
        }))
        .breaks(APPEND_ONLY, fork())
        .long();
}

/// These mistakes are in the use of heads, and in no function of the library.
fn of_followers(suite: &mut Suite) {
    let mut table = suite.table(properties::forking);
    let fork = || nodes(3).limit(forging(2));
    table
        .bug(
            "larger-is-newer",
            "of the heads of two clients the larger is taken for the newer, without proof",
        )
        .changes("self::follower::compare")
        .on_message(mistakes(Relation::Unknown, Relation::Agree))
        .breaks(APPEND_ONLY, fork());
    table
        .bug(
            "compares-only-sizes",
            "clients with heads of one size agree, whatever the roots",
        )
        .changes("self::follower::compare")
        .on_message(mistakes(Relation::Forked, Relation::Agree))
        .breaks(AGREEMENT, fork())
        .long();
    table
        .bug("no-gossip", "clients do not compare their heads")
        .changes("self::follower::on_timer")
        .set(|follower| {
            if let Role::Client { peers } = &mut follower.role {
                *peers = NodeSet::EMPTY;
            }
        })
        .breaks(FORK_FOUND, fork())
        .long();

    let mut table = suite.table(properties::honest);
    let short = || nodes(3).set(appending(&["a", "b"]));
    table
        .bug(
            "head-forgotten",
            "a client forgets its head in a crash, and accepts any as its first",
        )
        .changes("self::follower::boot")
        .before_boot(|disk| disk.head = empty_head())
        .breaks(APPEND_ONLY, short().crashes_of(1..3, 1))
        .long();
    table
        .bug(
            "newer-is-a-fork",
            "two heads with different roots are taken for a fork, whatever their sizes",
        )
        .changes("self::follower::compare")
        .on_message(mistakes(Relation::Unknown, Relation::Forked))
        .breaks(NEVER_ACCUSED, short())
        .long();
    table
        .bug(
            "equal-needs-a-proof",
            "clients with equal heads wait for a proof, which the log never sends",
        )
        .changes("self::follower::compare")
        .on_message(mistakes(Relation::Agree, Relation::Unknown))
        .breaks(CATCHES_UP, short())
        .long();
    table
        .again("equal-needs-a-proof")
        .named(
            "equal-needs-a-proof-under-a-partition",
            "a client that hears the log waits for a proof that two equal heads agree",
        )
        .breaks(UNDER_PARTITIONS, short())
        // `except` removes a property from the model.
        .with(|model| under_partitions(model).except(CATCHES_UP))
        .long();

    let mut table = suite.table(properties::accused);
    let long = nodes(3).set(appending(&["a", "b", "a"]));
    table
        .bug(
            "unsigned-heads",
            "heads are not signed, and a Byzantine client forges some",
        )
        .breaks(NEVER_ACCUSED, long.limit(forging(3)))
        .with(|model| model.outside_specification("a client can sign in the name of the log"))
        .long();
}

fn of_readers(suite: &mut Suite) {
    let mut table = suite.table(properties::reading);
    let up_to = |size| nodes(2).limit(forging(size));
    table
        .bug(
            "sides-from-the-path",
            "a path gives the side of each digest, and is bound to no index",
        )
        .changes("proof::Inclusion::verify")
        .on_message(includes_if(|tree, _, proven| {
            tree.leads_to_root(proven.index, proven)
        }))
        .breaks(IN_PLACE, up_to(2));
    table
        .bug("size-from-the-path", "a path gives the size of its list")
        .changes("proof::Inclusion::verify")
        .on_message(includes_if(|tree, index, proven| {
            let mut claimed = proven.clone();
            claimed.head.size = proven.size;
            tree.includes(index, &claimed)
        }))
        .breaks(IN_PLACE, up_to(3))
        .long();
    table
        .bug(
            "any-size",
            "the log signs heads of another size than that of the list under their root",
        )
        .breaks(IN_PLACE, up_to(3).limit(|log| log.signs_any_size = true))
        .with(|model| model.outside_specification("a head is that of no list"))
        .long();
    table
        .bug(
            "three-bugs-together",
            "the bugs of sides-from-the-path, duplicates-last-node and no-domain-separation \
             together",
        )
        .changes("proof::Inclusion::verify")
        .on_message(includes_if(|tree, _, proven| {
            tree.leads_to_root(proven.index, proven)
        }))
        .set(|reader| reader.tree.duplicates_last_node = true)
        .set(|reader| reader.tree.hashes_nodes_like_entries = true)
        .breaks(IN_PLACE, up_to(2));
    let ambiguous = up_to(1).limit(|log| log.letters = &["a|b:c", "a:b|c"]);
    table
        .bug(
            "joined-fields",
            "the fields of an entry are joined by colons, which fields may contain",
        )
        .changes("self::tree::encode")
        .set(|reader| reader.tree.joins_fields = true)
        .breaks(IN_PLACE, ambiguous);
    table
        .bug(
            "ignores-trailing-digests",
            "digests at the end of a path are ignored if the root is reached before",
        )
        .changes("proof::Inclusion::verify")
        .on_message(includes_if(|tree, index, proven| {
            let (entry, head) = (tree.encode(&proven.entry), &proven.head);
            (0..=proven.path.0.len()).any(|needed| {
                let root = included_root(&tree, &entry, index, head.size, &proven.path.0[..needed]);
                root.as_ref() == Some(&head.root)
            })
        }))
        .breaks(ONE_FORM, up_to(2))
        .long();
    table
        .bug(
            "duplicates-last-node",
            "a last node without a sibling is paired with itself, as in Bitcoin",
        )
        .changes("log::Log::root")
        .set(|reader| reader.tree.duplicates_last_node = true)
        .breaks(ONE_LIST, up_to(4).limit(|log| log.letters = &["a"]));
    table
        .bug(
            "no-domain-separation",
            "inner nodes are hashed like entries",
        )
        .changes("sha256::node")
        .set(|reader| reader.tree.hashes_nodes_like_entries = true)
        .breaks(ONE_LIST, up_to(2));
}

fn of_comparisons(suite: &mut Suite) {
    let mut table = suite.table(properties::comparing);
    table
        .bug(
            "follows-one-child",
            "of two children whose digests differ, a replica follows only the first",
        )
        .changes("self::comparison::compare")
        .after_step(|node| {
            // A question has two places for each one that differs on the level above.
            if let Some((_, places)) = &mut node.state.volatile.asked {
                places.truncate(2);
            }
            for output in node.outputs.iter_mut() {
                if let Output::Send { message, .. } = output
                    && let comparison::Message::Ask { places, .. } = message
                {
                    places.truncate(2);
                } else if let Output::Event(comparison::Event::Differ { leaves, .. }) = output {
                    leaves.truncate(1);
                }
            }
        })
        .breaks(EXACT, comparing_while_writing());
    table
        .bug(
            "asks-once",
            "a replica never repeats a question that was lost",
        )
        .changes("self::comparison::ask")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(output, Output::SetTimer(_)));
        })
        .breaks(COMPARISONS_END, comparing_while_writing());
}

/// A follower verifies consistency proofs by `rule`, in place of [`extends`].
fn extends_if(
    rule: fn(&Head<Term>, &Head<Term>, u64, &Consistency<Term>) -> bool,
) -> impl Fn(&mut Before<'_, Follower>, NodeId, &mut follower::Message) -> Handling {
    move |node, from, message| {
        let (LOG, follower::Message::Answer { older, head, proof }) = (from, message) else {
            return Handling::Pass;
        };
        let is_proven = |first: &_, last: &_| rule(first, last, *older, proof);
        follower::on_answer(&mut node.state.durable, head.clone(), is_proven, node.out);
        Handling::Ignore
    }
}

/// A follower whose head has the relation `actual` to that of a peer acts as if it were `assumed`.
fn mistakes(
    actual: Relation,
    assumed: Relation,
) -> impl Fn(&mut Before<'_, Follower>, NodeId, &mut follower::Message) -> Handling {
    move |node, from, message| {
        if let follower::Message::Gossip(theirs) = message
            && from != LOG
            && follower::compare(&node.state.durable.head, theirs) == actual
        {
            follower::on_gossip(&mut node.state.durable, theirs.clone(), assumed, node.out);
            return Handling::Ignore;
        }
        Handling::Pass
    }
}

/// A reader verifies inclusion proofs by `rule`, in place of [`Tree::includes`].
fn includes_if(
    rule: fn(Tree, u64, &Proven) -> bool,
) -> impl Fn(&mut Before<'_, Reader>, NodeId, &mut reader::Message) -> Handling {
    move |node, _, message| {
        let reader::Message::Entry(proven) = message else {
            return Handling::Pass;
        };
        if let Some(reader::Timer::ReadEntry(index)) = node.state.volatile.request
            && rule(node.machine.tree, index, proven)
        {
            let answer = reader::Event::Entry(index, proven.clone());
            node.machine
                .accept(answer, &mut node.state.volatile, node.out);
        }
        Handling::Ignore
    }
}
