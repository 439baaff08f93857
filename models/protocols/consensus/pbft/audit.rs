//! The audit: a layer around a replica that compares each step with the [rules](super::rules).
//!
//! A step that breaks a rule panics, and the message names the violated properties. A panic is used
//! because the checker also notices it in the long fault-free runs with which it checks progress,
//! where it evaluates no conditions on states. So those runs are audited too, with their view
//! changes, checkpoints and retransmissions.

use quorate_checker::state::{Failure, FailureKind};
use quorate_checker::variant::{Modification, Variant};
use quorate_consensus::pbft::{Durable, Volatile};
use quorate_machine::{Input, Machine as _, Outbox, Output, State, handle};

use super::Replica;
use super::rules::{Breach, Step, breaches_at_boot};

/// Wraps a replica, which may have a seeded bug, and audits each of its steps.
#[derive(Debug)]
pub(super) struct Audit(pub(super) Variant<Replica>);

/// True if the failure is the panic of an audit that names this property.
pub(super) fn violates(failure: Option<&Failure>, property: &str) -> bool {
    failure
        .is_some_and(|it| matches!(&it.kind, FailureKind::Panic(words) if words.contains(property)))
}

impl Modification<Replica> for Audit {
    fn boot(
        &self,
        _: &dyn Fn(&mut Durable, &mut Outbox<Replica>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Replica>,
    ) -> Volatile {
        let mut inner = Outbox::default();
        let volatile = self.0.boot(durable, &mut inner);
        let state = State {
            durable: durable.clone(),
            volatile,
        };
        let outputs = outputs_of(inner);
        report(&breaches_at_boot(self.0.machine(), &state, &outputs));
        for output in outputs {
            out.push(output);
        }
        state.volatile
    }

    fn modify_input(
        &self,
        replica: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let mut running = State {
            durable: state.durable.clone(),
            volatile: state.volatile.clone(),
        };
        // `Input` is generic in the machine, so the same input must be rebuilt for `Variant`.
        let given = match input.clone() {
            Input::Call(call) => Input::Call(call),
            Input::Message { from, message } => Input::Message { from, message },
            Input::Timer(timer) => Input::Timer(timer),
        };
        let mut inner = Outbox::default();
        handle(&self.0, &mut running, given, &mut inner);
        let after = State {
            durable: running.durable,
            volatile: running.volatile,
        };
        let outputs = outputs_of(inner);
        let step = Step {
            replica,
            before: state,
            input: &input,
            after: &after,
            outputs: &outputs,
        };
        report(&step.breaches());
        *state = after;
        for output in outputs {
            out.push(output);
        }
        None
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

fn report(breaches: &[Breach]) {
    let sentence = |Breach { property, rule }: &Breach| format!("\"{property}\" demands: {rule}");
    let sentences: Vec<String> = breaches.iter().map(sentence).collect();
    assert!(sentences.is_empty(), "{}", sentences.join("; "));
}

fn outputs_of(mut outbox: Outbox<Variant<Replica>>) -> Vec<Output<Replica>> {
    let outputs = outbox.drain().map(|output| match output {
        Output::Send { to, message } => Output::Send { to, message },
        Output::SetTimer(timer) => Output::SetTimer(timer),
        Output::CancelTimer(timer) => Output::CancelTimer(timer),
        Output::Event(event) => Output::Event(event),
    });
    outputs.collect()
}
