//! The problem of atomic commit: `TCommit` of Gray and Lamport, *Consensus on Transaction Commit*,
//! ACM TODS 31(1), 2006, §2. The specification says what participants may do, and every atomic
//! commit protocol refines it.

use std::collections::BTreeSet;

use quorate_checker::brute_force::visit;
use quorate_checker::state::ModelState;
use quorate_checker::tooling::DynModel;
use quorate_protocols::commit::two_phase_commit::{Branch, Branches};
use stateright::{Model, Property};

use crate::common::prelude::{ClusterModel, Ghost, Machine, Snapshot, SoundnessCheck};

/// The stage of a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The participant has not voted.
    Working,
    /// The participant has voted yes.
    Prepared,
    /// The participant has committed.
    Committed,
    /// The participant has aborted.
    Aborted,
}

impl Stage {
    /// The stage of a participant whose disk records these `branches` (its votes and outcomes), in
    /// a model that has only one transaction.
    fn of(branches: &Branches) -> Self {
        match branches.known.values().next() {
            None => Self::Working,
            Some(Branch::Prepared { .. }) => Self::Prepared,
            Some(Branch::Committed) => Self::Committed,
            Some(Branch::Aborted) => Self::Aborted,
        }
    }
}

/// The specification, for the given number of participants.
#[derive(Clone, Copy, Debug)]
pub struct TransactionCommit(pub usize);

/// A step: the index of a participant, and the stage that it enters.
pub type Step = (usize, Stage);

/// The steps that are allowed next.
fn steps(stages: &[Stage]) -> Vec<Step> {
    let may_commit = stages
        .iter()
        .all(|stage| matches!(stage, Stage::Prepared | Stage::Committed));
    let nobody_committed = !stages.contains(&Stage::Committed);
    let mut steps = Vec::new();
    for (participant, stage) in stages.iter().enumerate() {
        if *stage == Stage::Working {
            steps.push((participant, Stage::Prepared));
        }
        if *stage == Stage::Prepared && may_commit {
            steps.push((participant, Stage::Committed));
        }
        if matches!(stage, Stage::Working | Stage::Prepared) && nobody_committed {
            steps.push((participant, Stage::Aborted));
        }
    }
    steps
}

/// True if some sequence of steps, possibly empty, leads from the state `from` to the state `to`.
fn leads(from: &[Stage], to: &[Stage]) -> bool {
    from == to
        || steps(from).into_iter().any(|(participant, stage)| {
            let mut next = from.to_vec();
            next[participant] = stage;
            stage == to[participant] && leads(&next, to)
        })
}

/// A difference between a model and the specification.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum RefinementError {
    /// The search stopped, as it does at a step that the specification forbids.
    #[error("{reason}")]
    Search { reason: String },
    /// The model reaches only some states of the specification.
    #[error("only {reached} of {all} states are reached")]
    Unreached { reached: usize, all: usize },
}

/// Checks that a model refines the specification. The specification must allow every step of the
/// model, and the model must reach every state of the specification.
///
/// `stages` maps a state of the model to one of the specification.
///
/// # Errors
///
/// If the specification does not allow a step of the model, or the model does not reach every state
/// of the specification.
pub fn refines(
    model: &DynModel,
    stages: impl Fn(&ModelState) -> Vec<Stage>,
) -> Result<(), RefinementError> {
    let mut reached = BTreeSet::new();
    let mut participants = 0;
    visit(model, |last, successors| {
        let from = stages(last);
        participants = from.len();
        for (action, next) in successors {
            let to = stages(next);
            if !leads(&from, &to) {
                return Err(format!("{from:?} to {to:?} by {action:?} is not allowed"));
            }
        }
        reached.insert(from);
        Ok(())
    })
    .map_err(|reason| RefinementError::Search { reason })?;
    let all = TransactionCommit(participants).states();
    if reached.len() == all {
        Ok(())
    } else {
        Err(RefinementError::Unreached {
            reached: reached.len(),
            all,
        })
    }
}

/// The check that a model of one transaction [`refines`] the specification. Its first nodes are the
/// `participants`, and `branches` finds their votes on their disks.
pub(crate) fn refinement_check<M: Machine, G: Ghost<M>>(
    make: fn() -> ClusterModel<M, G>,
    participants: usize,
    branches: fn(&M::Durable) -> &Branches,
) -> SoundnessCheck {
    SoundnessCheck::new("refines the problem of atomic commit", move || {
        let model = make();
        let stages = |snapshot: &Snapshot<'_, M, G>| {
            let disks = snapshot.durable_states().take(participants);
            disks.map(|(_, disk)| Stage::of(branches(disk))).collect()
        };
        Ok(refines(&model, |state| model.view(state, stages))?)
    })
}

impl TransactionCommit {
    /// The number of reachable states of the specification.
    ///
    /// If no participant has committed, each is at one of three stages. Otherwise each is prepared
    /// or committed. The state in which all are prepared is in both counts, so one is subtracted.
    pub fn states(self) -> usize {
        let powers = |base: usize| (0..self.0).fold(1, |power, _| power * base);
        powers(3) + powers(2) - 1
    }
}

impl Model for TransactionCommit {
    type State = Vec<Stage>;
    type Action = Step;

    fn init_states(&self) -> Vec<Vec<Stage>> {
        vec![vec![Stage::Working; self.0]]
    }

    fn actions(&self, state: &Vec<Stage>, actions: &mut Vec<Step>) {
        actions.extend(steps(state));
    }

    fn next_state(&self, last: &Vec<Stage>, (participant, stage): Step) -> Option<Vec<Stage>> {
        let mut next = last.clone();
        next[participant] = stage;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("consistent", |_, stages: &Vec<Stage>| {
            !(stages.contains(&Stage::Committed) && stages.contains(&Stage::Aborted))
        })]
    }
}
