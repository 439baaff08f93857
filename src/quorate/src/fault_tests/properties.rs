//! Lets the fault tests judge their runs by the safety properties of a user's model.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_checker::calls::{AnsweringModel, Answers};
use quorate_checker::state::{NodeState, Turn};
use quorate_checker::tooling::{DeployedRun, Finding};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, State};
use quorate_server_simulation::{
    Attempt, Coverage, Properties, SeenNode, Violation, Watch, reply_of,
};

/// The properties of a model whose nodes are deployed as `D`. Each run has a copy.
pub(super) struct ModelProperties<M: Answers, D: Machine> {
    run: DeployedRun<M>,
    as_modelled: fn(SeenNode<D>) -> SeenNode<M>,
    /// False once a reply could not be read, so that the properties see less than has happened.
    has_all_replies: bool,
    /// For each property, whether it could be evaluated each time, in all runs.
    is_checked: Arc<Mutex<BTreeMap<&'static str, bool>>>,
}

impl<M: Answers, D: Machine> ModelProperties<M, D> {
    pub(super) fn new(
        model: &AnsweringModel<M>,
        as_modelled: fn(SeenNode<D>) -> SeenNode<M>,
    ) -> Self {
        let run = DeployedRun::new(model);
        let is_checked = run.left_out().iter().map(|name| (*name, false)).collect();
        Self {
            run,
            as_modelled,
            has_all_replies: true,
            is_checked: Arc::new(Mutex::new(is_checked)),
        }
    }

    fn is_checked(&self) -> MutexGuard<'_, BTreeMap<&'static str, bool>> {
        self.is_checked
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: Answers, D: Machine> Properties<M::Request> for ModelProperties<M, D> {
    fn watch(&self) -> Option<Box<dyn Watch<M::Request>>> {
        let copy = Self {
            run: self.run.clone(),
            is_checked: Arc::clone(&self.is_checked),
            ..*self
        };
        (!self.run.is_empty()).then(|| Box::new(copy) as _)
    }

    fn coverage(&self) -> Coverage {
        let is_checked = self.is_checked();
        let [checked, unchecked] = [true, false].map(|wanted| {
            let names = is_checked.iter().filter(|(_, is)| **is == wanted);
            names.map(|(name, _)| *name).collect()
        });
        Coverage { checked, unchecked }
    }
}

impl<M: Answers, D: Machine> Watch<M::Request> for ModelProperties<M, D> {
    fn on_call(&mut self, attempt: Attempt, request: M::Request) {
        self.run
            .on_call(attempt.client, attempt.node, id_of(attempt), request);
    }

    fn on_answer(&mut self, attempt: Attempt, answer: &Answer<String>) {
        let answer = match answer {
            Answer::Reply(text) => {
                let reply = reply_of(text);
                self.has_all_replies &= reply.is_some();
                reply.map_or(Answer::Unknown, Answer::Reply)
            }
            Answer::Refused => Answer::Refused,
            Answer::Unknown => Answer::Unknown,
        };
        self.run
            .on_answer(attempt.client, attempt.node, id_of(attempt), answer);
    }

    fn check(&mut self, nodes: Option<Vec<Box<dyn Any>>>) -> Result<(), Violation> {
        let typed = |node: Box<dyn Any>| {
            let node = node.downcast().expect("the nodes are deployed as `D`");
            let SeenNode { durable, running } = (self.as_modelled)(*node);
            let unflushed = Vec::new();
            match running {
                Some((volatile, timers)) => NodeState::Up {
                    state: State { durable, volatile },
                    timers,
                    unflushed,
                    turn: Turn::default(),
                },
                None => NodeState::Down { durable, unflushed },
            }
        };
        let nodes = nodes.map(|nodes| nodes.into_iter().map(typed).collect());
        for (name, finding) in self.run.evaluate(nodes) {
            if let Finding::Violated(panic) = finding {
                return Err(Violation::Property { name, panic });
            }
            let is_known = finding == Finding::Holds && self.has_all_replies;
            *self.is_checked().entry(name).or_insert(true) &= is_known;
        }
        Ok(())
    }
}

/// A model's ids count from 1.
fn id_of(attempt: Attempt) -> CallId {
    attempt.number as CallId + 1
}
