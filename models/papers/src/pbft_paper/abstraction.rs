//! The meaning of a replica's states and messages in the terms of `pbft.spec`.
//!
//! The full PBFT refines the same specification, `pbft.spec`.
//! Without checkpoints, the specification's `low` stays 0.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{NodeId, NodeSet, Signed};
use quorate_papers::pbft::{
    Assignment, Certificate, Durable, Message, NewView, Pbft, Phase, ViewChange, primary, quorum,
};
use quorate_prover::{
    Abstraction, Argument as _, Quorum, Refinement, Suggestions, Value, View, hashed,
};
pub use quorate_specs::PBFT as SPECIFICATION;

/// Returns the check that each step of a replica refines `pbft.spec`.
pub(super) fn refinement() -> Refinement<PaperAbstraction> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Member<Pbft>>| {
        [PaperAbstraction {
            me: step.node,
            members: step.machine.members,
            byzantine: step.byzantine,
        }]
    })
    .allow_untaken_actions()
}

/// The configuration on which the meaning of a step depends.
#[derive(Debug, Hash)]
pub(super) struct PaperAbstraction {
    me: NodeId,
    members: NodeSet,
    byzantine: NodeSet,
}

impl Abstraction for PaperAbstraction {
    type Machine = Member<Pbft>;

    const LIES: &'static [&'static str] = &["lie"];

    fn state(&self, state: &StateRef<'_, Member<Pbft>>, view: &mut View<'_>) {
        let durable = state.durable;
        view.local("view", u64::from(durable.view));
        view.local("last", durable.executed.len() as u64);
        for (sequence, digest) in (1_u64..).zip(&durable.executed) {
            view.fact("executed", (self.me, sequence, hashed(digest)));
        }
        log(durable, view);
        for (sequence, certificate) in &durable.prepared {
            let assignment = &certificate.pre_prepare.value.0;
            view.local("prepared", (*sequence, u64::from(assignment.view)));
            certified(assignment, view);
        }
        if let Some(new_view) = &durable.new_view {
            self.new_view(new_view, Standing::Claimed, view);
        }
        for view_change in state
            .volatile
            .iter()
            .flat_map(|volatile| volatile.view_changes.values())
        {
            self.view_change(view_change, Standing::Claimed, view);
        }
    }

    fn message(&self, from: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        // A replica sends itself nothing through the network.
        let standing = if from == self.me {
            Standing::Claimed
        } else {
            Standing::Received
        };
        match message {
            Message::PrePrepare(signed) => vote("prepare", signed.by, &signed.value.0, view),
            Message::Prepare(signed) => vote("prepare", signed.by, &signed.value.0, view),
            Message::Commit(signed) => vote("commit", signed.by, &signed.value.0, view),
            Message::ViewChange(signed) => self.view_change(signed, standing, view),
            Message::NewView(signed) => self.new_view(signed, standing, view),
            Message::Request(_) | Message::Reply(_) => {}
        }
    }

    /// The specification has no clients. Linearizability covers their replies.
    fn event(&self, _: &Numbered<Answer<u64>>, _: &Step<'_, Member<Pbft>>, _: &mut View<'_>) {}

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let is_known = ["prepares", "commits", "view_changes", "checkpoints"].contains(&name);
        is_known.then(|| Quorum::at_least(quorum(self.members), self.members))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let mut byzantine = self.byzantine.iter();
        (name == "honest").then(|| byzantine.all(|node| arguments != [node.value()]))
    }

    /// A new view may assign the same requests as the old one, so the refinement check would not
    /// try the action that leaves the old view unless it is suggested.
    fn suggest(&self, step: &Step<'_, Member<Pbft>>, suggestions: &mut Suggestions<'_>) {
        if step.after.durable.view > step.before.durable.view {
            suggestions.action("advance", u64::from(step.after.durable.view));
        }
    }
}

/// Whether the checked replica vouches for the certificates in a message, or only receives them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The replica stores or sends the certificates, and so must justify all of them.
    Claimed,
    /// The replica receives the certificates, and may rely only on the complete ones.
    Received,
}

impl PaperAbstraction {
    /// True if a quorum has voted for the certificate's assignment, among them the primary.
    fn is_complete(&self, certificate: &Certificate) -> bool {
        let assignment = &certificate.pre_prepare.value.0;
        let matching = certificate
            .prepares
            .iter()
            .filter(|prepare| prepare.value.0 == *assignment);
        let proposer = certificate.pre_prepare.by;
        let voters: NodeSet = matching
            .map(|prepare| prepare.by)
            .chain([proposer])
            .collect();
        proposer == primary(self.members, assignment.view) && voters.len() >= quorum(self.members)
    }

    /// A view-change message shows its certificates, and says that its sender has no others.
    fn view_change(&self, signed: &Signed<ViewChange>, standing: Standing, view: &mut View<'_>) {
        let certificates = &signed.value.prepared;
        for certificate in certificates {
            if standing == Standing::Claimed || self.is_complete(certificate) {
                certified(&certificate.pre_prepare.value.0, view);
            }
        }
        let next_view = u64::from(signed.value.view);
        let assignments = || {
            certificates
                .iter()
                .map(|certificate| &certificate.pre_prepare.value.0)
        };
        let highest = assignments()
            .map(|assignment| assignment.sequence)
            .max()
            .unwrap_or(0);
        view.fact("ends", (signed.by, next_view, highest + 1));
        for sequence in 1..=highest {
            let here = assignments().filter(|assignment| assignment.sequence == sequence);
            let since = here
                .map(|assignment| u64::from(assignment.view) + 1)
                .max()
                .unwrap_or(0);
            view.fact("lacks", (signed.by, next_view, sequence, since));
        }
    }

    fn new_view(&self, signed: &Signed<NewView>, standing: Standing, view: &mut View<'_>) {
        for view_change in &signed.value.view_changes {
            self.view_change(view_change, standing, view);
        }
        for pre_prepare in &signed.value.pre_prepares {
            vote("prepare", pre_prepare.by, &pre_prepare.value.0, view);
        }
    }
}

fn log(durable: &Durable, view: &mut View<'_>) {
    for (sequence, entry) in &durable.log {
        for (by, prepare) in &entry.prepares {
            vote("prepare", *by, &prepare.value.0, view);
        }
        for (by, commit) in &entry.commits {
            vote("commit", *by, &commit.value.0, view);
        }
        let Some(pre_prepare) = &entry.pre_prepare else {
            continue;
        };
        let assignment = &pre_prepare.value.0;
        view.local("accepted", (*sequence, hashed(&assignment.digest)));
        vote("prepare", pre_prepare.by, assignment, view);
        if entry.phase == Phase::CommittedLocal {
            view.fact("committed", (*sequence, hashed(&assignment.digest)));
        }
    }
    if durable.is_active() {
        // A view begins with a log without gaps, and may assign all later numbers freely.
        let mut unassigned = 1_u64;
        while durable.accepted(unassigned).is_some() {
            unassigned += 1;
        }
        view.fact("free", (u64::from(durable.view), unassigned));
    }
}

fn vote(name: &str, by: NodeId, assignment: &Assignment, view: &mut View<'_>) {
    view.fact(
        name,
        (
            by,
            u64::from(assignment.view),
            assignment.sequence,
            hashed(&assignment.digest),
        ),
    );
}

fn certified(assignment: &Assignment, view: &mut View<'_>) {
    let arguments = (
        u64::from(assignment.view),
        assignment.sequence,
        hashed(&assignment.digest),
    );
    view.fact("certificate", arguments);
}
