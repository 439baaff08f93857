//! Bounds of the models. Every model has a last view, and models about safety contain only the part
//! of a replica on which safety depends.

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Map, Outbox, Output, State};
use quorate_protocols::consensus::pbft::{Durable, Message, Timer, View, ViewStatus, Volatile};

use super::Replica;

/// The part of a replica that a model contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The whole replica.
    Whole,
    /// The part on which safety depends. The timer that suspects the primary is always set, so the
    /// adversary can move a replica to the next view at any time. Mechanisms that only serve
    /// liveness are left out. This loses no behaviour:
    ///
    /// - A replica does not follow others into a view, because its own timer has the same effect.
    /// - It requests no retransmission, because every sent message may arrive again.
    /// - It stores neither requests before it is primary nor view changes that it will not use,
    ///   because both may arrive later.
    Safety,
}

/// Bounds a model by a last view, in which no replica suspects the primary, and reduces each
/// replica down to the given `scope`.
#[derive(Debug)]
pub(super) struct Bounded {
    pub(super) last_view: View,
    pub(super) scope: Scope,
}

const SUSPECT: Timer = Timer::Suspect { failed_views: 0 };

impl Mutation<Replica> for Bounded {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        let mut inner = Outbox::default();
        let mut volatile = correct(durable, &mut inner);
        for output in inner.drain().filter(|output| self.keeps(output)) {
            out.push(output);
        }
        if self.scope == Scope::Safety {
            forget(durable, &mut volatile);
            if durable.view < self.last_view {
                out.set_timer(SUSPECT);
            }
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let is_last = self.last_view <= state.durable.view;
        let is_safety = self.scope == Scope::Safety;
        match &input {
            Input::Timer(timer @ Timer::Suspect { .. }) if is_last => {
                out.set_timer(*timer);
                return None;
            }
            Input::Timer(_) if is_safety && !is_last => out.set_timer(SUSPECT),
            Input::Message { message, .. }
                if is_safety && !affects_safety(correct, &state.durable, message) =>
            {
                return None;
            }
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => {}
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
        outputs.retain(|output| self.keeps(output));
        if self.scope == Scope::Safety {
            forget(&mut state.durable, &mut state.volatile);
            if before.durable.view < self.last_view && self.last_view <= state.durable.view {
                outputs.push(Output::CancelTimer(SUSPECT));
            }
        }
        outputs
    }
}

impl Bounded {
    /// These bounds as a clause, for the checker's report.
    pub(super) fn describe(&self) -> String {
        let views = match self.last_view {
            View(0) => "no primary is suspected".to_owned(),
            View(last) => format!("views end at {last}"),
        };
        match self.scope {
            Scope::Whole => views,
            Scope::Safety => format!(
                "{views}, and no replica retransmits, follows others into a view or stores a \
                 request as a backup"
            ),
        }
    }

    /// False if the output sets or cancels a timer that these bounds control themselves.
    fn keeps(&self, output: &Output<Replica>) -> bool {
        match output {
            Output::SetTimer(timer) | Output::CancelTimer(timer) => match timer {
                Timer::Suspect { .. } | Timer::Resend | Timer::Idle => self.scope == Scope::Whole,
                Timer::Retry => true,
            },
            Output::Send { .. } | Output::Event(_) => true,
        }
    }
}

/// True if safety can depend on how the replica handles the message.
fn affects_safety(replica: &Replica, durable: &Durable, message: &Message) -> bool {
    let is_primary = replica.sizes.primary(durable.view) == replica.me;
    match message {
        Message::Request(_) => durable.status == ViewStatus::Active && is_primary,
        Message::ViewChange(change) => {
            let is_awaited = change.value.view == durable.view;
            durable.status == ViewStatus::Changing && is_awaited && is_primary
        }
        // Clients in models about safety do not use optimistic reads.
        Message::Status { .. } | Message::Read(_) | Message::Reading(_) | Message::Fetch { .. } => {
            false
        }
        Message::PrePrepare { .. }
        | Message::Prepare(_)
        | Message::Commit(_)
        | Message::Answer(_)
        | Message::Checkpoint(_)
        | Message::NewView(_)
        | Message::State { .. }
        | Message::Parts { .. } => true,
    }
}

/// Clears the state that only retransmission and timeouts use.
fn forget(durable: &mut Durable, volatile: &mut Volatile) {
    durable.new_view = None;
    volatile.failed_views = 0;
    volatile.pending = Map::default();
    volatile.arrivals.clear();
}
