//! Seeded bugs. The protocol has no switch for them: each changes a replica's state or input just
//! before or after the correct handler runs.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::Member;
use quorate_machine::{Input, NodeId, Outbox, Output, Signature, Signed, State};
use quorate_papers::pbft::{
    Assignment, Commit, Digest, Durable, Message, NewView, Pbft, PrePrepare, Prepare, Sequence,
    Timer, Volatile, primary,
};

type Replica = Member<Pbft>;

/// A deliberate mistake in every correct replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A prepare or a commit counts for the accepted request, whatever its digest is.
    VotesWithoutDigest,
    /// A backup accepts a second pre-prepare for the same view and sequence number.
    SecondPrePrepare,
    /// A quorum has 2f replicas, because a replica counts its own vote twice.
    SmallQuorum,
    /// A replica executes a request as soon as the request has prepared.
    NoCommitPhase,
    /// A new view begins with an empty log, whatever has prepared before.
    NewViewIgnoresPrepared,
    /// A backup does not verify the pre-prepares of a new view.
    NewViewUnchecked,
    /// Of the certificates for a sequence number, a new primary takes the first.
    FirstCertificateWins,
    /// Of the certificates for a sequence number, a new primary takes the last.
    LastCertificateWins,
    /// The log is kept only in memory.
    LogForgotten,
    /// A replica does not compare the timestamp of a request with that of its last reply.
    TimestampsIgnored,
    /// Only a request with the very timestamp of the last reply counts as executed.
    OnlyLastRequestRemembered,
    /// A client takes the first reply.
    OneReplySuffices,
    /// A replica does not join f + 1 others that ask for a later view.
    NeverJoins,
    /// A replica joins a view change that only f others ask for.
    JoinsTooFew,
}

/// The voters whose votes are made up, to lower a threshold. They are not members.
const PHANTOMS: [NodeId; 2] = [NodeId(8), NodeId(9)];

impl Mutation<Replica> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        if *self == Self::LogForgotten {
            durable.log.clear();
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let Input::Message { message, .. } = &input else {
            return Some(input);
        };
        let durable = &mut state.durable;
        match (self, message) {
            (Self::VotesWithoutDigest, Message::Prepare(vote)) => {
                if let Some(accepted) = accepted_instead(durable, &vote.value.0) {
                    log_prepare(durable, vote.by, &accepted);
                }
            }
            (Self::VotesWithoutDigest, Message::Commit(vote)) => {
                if let Some(accepted) = accepted_instead(durable, &vote.value.0) {
                    log_commit(durable, vote.by, &accepted);
                }
            }
            (Self::SecondPrePrepare, Message::PrePrepare(second)) => {
                if accepted_instead(durable, &second.value.0).is_some() {
                    durable.log.remove(&second.value.0.sequence);
                }
            }
            (Self::SmallQuorum, Message::PrePrepare(first)) if is_new(durable, &first.value.0) => {
                log_prepare(durable, PHANTOMS[0], &first.value.0);
                log_commit(durable, PHANTOMS[0], &first.value.0);
            }
            (Self::NoCommitPhase, Message::Prepare(vote)) => {
                log_commit(durable, PHANTOMS[0], &vote.value.0);
                log_commit(durable, PHANTOMS[1], &vote.value.0);
            }
            (Self::NewViewUnchecked, Message::NewView(new_view))
                if new_view.by == primary(correct.members, new_view.value.view)
                    && new_view.value.view == durable.view
                    && new_view.value.view_changes.len() == 3
                    && new_view.value.pre_prepares.is_empty() =>
            {
                durable
                    .new_view
                    .get_or_insert_with(|| new_view.clone().into());
                out.cancel_timer(Timer::RepeatViewChange);
            }
            (Self::TimestampsIgnored, Message::Commit(_)) => durable.last_replies.clear(),
            (Self::OnlyLastRequestRemembered, Message::Commit(commit)) => {
                forget_later_reply(durable, &commit.value.0);
            }
            (Self::OneReplySuffices, Message::Reply(reply)) => {
                if let Some(call) = &mut state.volatile.call {
                    call.results.insert(PHANTOMS[0], reply.value.result);
                }
            }
            (Self::NeverJoins, Message::ViewChange(signed)) if signed.value.view > durable.view => {
                return None;
            }
            (Self::JoinsTooFew, Message::ViewChange(signed))
                if signed.value.view > durable.view =>
            {
                let copy = unsigned(PHANTOMS[0], signed.value.clone());
                state.volatile.view_changes.insert(PHANTOMS[0], copy);
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Replica,
        before: &State<Replica>,
        state: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        let begins_view =
            state.durable.is_active() && !before.durable.has_begun(state.durable.view);
        if *self == Self::NewViewIgnoresPrepared && begins_view {
            state.durable.log.clear();
            outputs.retain(|output| !is_prepare(output));
        }
        state.volatile.view_changes.remove(&PHANTOMS[0]);
        for output in &mut outputs {
            if let Output::Send { message, .. } = output
                && let Message::NewView(new_view) = message
            {
                self.choose_certificates(&mut new_view.value);
            }
        }
        outputs
    }
}

impl Bug {
    /// Gives each pre-prepare of a new view the digest of the certificate that this bug prefers.
    /// A model cannot sign, so the trace must end with the step that sends the message.
    fn choose_certificates(self, new_view: &mut NewView) {
        for pre_prepare in &mut new_view.pre_prepares {
            let PrePrepare(assignment) = &mut pre_prepare.value;
            let view_changes = new_view.view_changes.iter();
            let certificates = view_changes.flat_map(|view_change| &view_change.value.prepared);
            let prepared = certificates.map(|certificate| &certificate.pre_prepare.value.0);
            let mut candidates =
                prepared.filter(|candidate| candidate.sequence == assignment.sequence);
            let chosen = if self == Self::FirstCertificateWins {
                candidates.next()
            } else if self == Self::LastCertificateWins {
                candidates.next_back()
            } else {
                None
            };
            if let Some(chosen) = chosen {
                assignment.digest = chosen.digest.clone();
            }
        }
    }
}

/// Before a replica executes an old request again, makes it forget the reply to a later one.
fn forget_later_reply(durable: &mut Durable, assignment: &Assignment) {
    let is_next = assignment.sequence == durable.executed.len() as Sequence + 1;
    if let Digest::Of(request) = &assignment.digest
        && is_next
    {
        durable.last_replies.retain(|client, reply| {
            *client != request.by || reply.timestamp <= request.value.timestamp
        });
    }
}

fn is_prepare(output: &Output<Replica>) -> bool {
    matches!(output, Output::Send { message, .. } if matches!(message, Message::Prepare(_)))
}

fn is_new(durable: &Durable, assignment: &Assignment) -> bool {
    assignment.view == durable.view && durable.accepted(assignment.sequence).is_none()
}

/// The accepted assignment with the view and the sequence number of `other`, if its digest differs.
fn accepted_instead(durable: &Durable, other: &Assignment) -> Option<Assignment> {
    let accepted = durable.accepted(other.sequence)?;
    (accepted.view == other.view && accepted.digest != other.digest).then(|| accepted.clone())
}

/// Puts a prepare that `by` has not signed into the log.
fn log_prepare(durable: &mut Durable, by: NodeId, assignment: &Assignment) {
    let entry = durable.log.entry_or_default(assignment.sequence);
    let prepare = unsigned(by, Prepare(assignment.clone()));
    entry.prepares.insert(by, prepare);
}

/// Puts a commit that `by` has not signed into the log.
fn log_commit(durable: &mut Durable, by: NodeId, assignment: &Assignment) {
    let entry = durable.log.entry_or_default(assignment.sequence);
    let commit = unsigned(by, Commit(assignment.clone()));
    entry.commits.insert(by, commit);
}

fn unsigned<T>(by: NodeId, value: T) -> Signed<T> {
    Signed {
        by,
        value,
        signature: Signature::default(),
    }
}
