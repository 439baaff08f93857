//! The history variable. Depending on the world, it records the calls of clients, or the write on
//! which replicas must converge.

use quorate_checker::ghost::Ghost;
use quorate_machine::{CallId, NodeId, NodeSet};
use quorate_storage::register::{self, Event, Register};

use super::host::{Answer, Call, Host};
use super::stores::{Replica, Reply};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum History {
    Calls(crate::register::History),
    LastWrite {
        writers: NodeSet,
        value: String,
        /// True if `value` must survive: the only writer has acknowledged it, and has not lost its
        /// disk since.
        is_kept: bool,
    },
}

impl<M: Replica> Ghost<Host<M>> for History {
    fn call_id(call: &Call<M::Timer>) -> Option<CallId> {
        match call {
            Call::Put { call_id, .. } | Call::Get { call_id } => Some(*call_id),
            Call::Fire(_) | Call::Join => None,
        }
    }

    fn finished(answer: &Answer) -> Option<CallId> {
        Some(answer.call_id)
    }

    fn on_call(&mut self, client: usize, node: NodeId, call: &Call<M::Timer>) {
        let key = String::new();
        let (calls, call) = match (self, call.clone()) {
            (Self::Calls(calls), Call::Get { call_id }) => {
                (calls, register::Call::Get { call_id, key })
            }
            (Self::Calls(calls), Call::Put { call_id, value }) => (
                calls,
                register::Call::Put {
                    call_id,
                    key,
                    value,
                },
            ),
            (
                Self::LastWrite {
                    writers,
                    value,
                    is_kept,
                },
                Call::Put { value: new, .. },
            ) => {
                writers.insert(node);
                *value = new;
                *is_kept = false;
                return;
            }
            _ => return,
        };
        Ghost::<Register>::on_call(calls, client, node, &call);
    }

    fn on_event(&mut self, node: NodeId, event: &Answer) {
        match (self, (event.call_id, event.reply.clone())) {
            (_, (_, Reply::Unknown)) => {}
            (Self::Calls(calls), (call_id, Reply::Done)) => {
                Ghost::<Register>::on_event(calls, node, &Event::Done { call_id });
            }
            (Self::Calls(calls), (call_id, Reply::Got(value))) => {
                Ghost::<Register>::on_event(calls, node, &Event::Got { call_id, value });
            }
            // If there are several writers, any of their values may win.
            (
                Self::LastWrite {
                    writers, is_kept, ..
                },
                _,
            ) => *is_kept = writers.len() == 1,
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        if let Self::LastWrite {
            writers, is_kept, ..
        } = self
        {
            *is_kept &= !writers.contains(node);
        }
    }
}
