//! Maelstrom's workloads: the translation of requests into commands, and of answers into replies.

use std::time::Duration;

use serde_json::Value;

use super::machine_node::{MachineWorkload, Started, done};
use super::message::{Code, Failure, Message, Reply, Requester};
use super::{InitializedNode, Output};
use crate::clock::now;
use crate::member::Member;
use crate::served::maelstrom::{Convergent, keys, values};
use crate::served::{Answer, Command};
use quorate_machine::{NodeId, State};
use quorate_protocols::values::clock::{Exhausted, Hybrid};
use quorate_protocols::values::crdt::{Join, PnCounter};
use quorate_runtime::Stop;
use quorate_runtime::net::decode;

/// The `broadcast` and `g-set` workloads, which run on the gossip store with one key for each
/// element. The fields are the names that the workload uses in its messages.
pub(super) struct Elements {
    add: &'static str,
    element: &'static str,
    added: &'static str,
    all: &'static str,
}

impl Elements {
    /// The message and field names of the `broadcast` workload.
    pub(super) const BROADCAST: Self = Self {
        add: "broadcast",
        element: "message",
        added: "broadcast_ok",
        all: "messages",
    };
    /// The message and field names of the `g-set` workload.
    pub(super) const G_SET: Self = Self {
        add: "add",
        element: "element",
        added: "add_ok",
        all: "value",
    };
}

impl MachineWorkload for Elements {
    type Member = Member<Convergent>;
    type RequestKind = ();

    fn begin(&self, request: &Message, member: &Self::Member) -> Result<Started<()>, Failure> {
        let state = member.state();
        match request.kind() {
            kind if kind == self.add => {
                let key = request.json(self.element)?;
                let value = String::new();
                Ok(Started::Command(Command::Set { key, value }, ()))
            }
            "read" => {
                let all = keys(state).filter_map(|key| serde_json::from_str(key).ok());
                let all = Value::Array(all.collect());
                Ok(Started::Done(Reply::with("read_ok", self.all, all)))
            }
            "topology" => Ok(Started::Done(Reply::of("topology_ok"))),
            _ => Err(request.unknown()),
        }
    }

    fn reply(&self, (): &(), answer: Answer, _: &Self::Member) -> Result<Reply, Failure> {
        done(answer, self.added)
    }
}

/// The `pn-counter` and `g-counter` workloads, which run on the gossip store. Each node writes its
/// own counter, and a read combines the counters of all nodes.
pub(super) struct Counter {
    me: NodeId,
}

impl Counter {
    /// The counter of this node.
    pub(super) fn of(me: NodeId) -> Self {
        Self { me }
    }

    /// The counter under a key, which is the id of the node that wrote it.
    fn counter(state: &State<Convergent>, key: &str) -> PnCounter {
        let mut counter = PnCounter::default();
        for digits in values(state, key) {
            let bytes = hex::decode(digits).unwrap_or_default();
            // A value that is not a counter counts as zero.
            counter.join(&decode(&bytes).unwrap_or_default());
        }
        counter
    }

    /// The value of all counters together.
    fn value(state: &State<Convergent>) -> Result<i64, Failure> {
        let mut all = PnCounter::default();
        for key in keys(state) {
            all.join(&Self::counter(state, key));
        }
        let value = i64::try_from(all.value());
        value.map_err(|_| Failure::new(Code::NotSupported, "the sum does not fit 64 bits"))
    }

    /// A command that adds `delta` to this node's counter.
    fn added(&self, state: &State<Convergent>, delta: i64) -> Result<Command, Failure> {
        let key = self.me.0.to_string();
        let mut counter = Self::counter(state, &key);
        let side = if delta < 0 {
            &mut counter.taken
        } else {
            &mut counter.added
        };
        let added = side.add_many(self.me, delta.unsigned_abs());
        let exhausted =
            |Exhausted| Failure::new(Code::NotSupported, "the counter has reached its maximum");
        added.map_err(exhausted)?;
        let failed = |_| Failure::new(Code::NotSupported, "the counter cannot be encoded");
        let value = hex::encode(postcard::to_stdvec(&counter).map_err(failed)?);
        Ok(Command::Set { key, value })
    }
}

impl MachineWorkload for Counter {
    type Member = Member<Convergent>;
    type RequestKind = ();

    fn begin(&self, request: &Message, member: &Self::Member) -> Result<Started<()>, Failure> {
        let state = member.state();
        match request.kind() {
            "add" => {
                let command = self.added(state, request.number("delta")?)?;
                Ok(Started::Command(command, ()))
            }
            "read" => {
                let value = Self::value(state)?.into();
                Ok(Started::Done(Reply::with("read_ok", "value", value)))
            }
            _ => Err(request.unknown()),
        }
    }

    fn reply(&self, (): &(), answer: Answer, _: &Self::Member) -> Result<Reply, Failure> {
        done(answer, "add_ok")
    }
}

/// The `unique-ids` workload. An id combines the node's id with the time of a clock that never
/// returns the same time twice.
pub(super) struct Ids {
    me: NodeId,
    clock: Hybrid,
    output: Vec<Output>,
}

impl Ids {
    /// The generator of this node.
    pub(super) fn of(me: NodeId) -> Self {
        Self {
            me,
            clock: Hybrid::default(),
            output: Vec::new(),
        }
    }

    fn answered(&mut self, request: &Message) -> Result<Reply, Failure> {
        if request.kind() != "generate" {
            return Err(request.unknown());
        }
        let exhausted = |Exhausted| {
            Failure::new(
                Code::TemporarilyUnavailable,
                "the clock has reached its last value",
            )
        };
        let time = self.clock.tick(now()).map_err(exhausted)?;
        let id = std::format!("{time:?}@{}", self.me);
        Ok(Reply::with("generate_ok", "id", id.into()))
    }
}

impl InitializedNode for Ids {
    /// Nodes of this workload exchange no datagrams.
    fn receive(&mut self, _: NodeId, _: Vec<u8>) {}

    fn handle_request(
        &mut self,
        _: Duration,
        requester: Requester,
        request: Message,
    ) -> Result<(), Stop> {
        let reply = self.answered(&request);
        self.output.push(Output::Reply(requester, reply));
        Ok(())
    }

    fn run_batch(&mut self, _: Duration) -> Result<(), Stop> {
        Ok(())
    }

    fn wakes_at(&self) -> Option<Duration> {
        None
    }

    fn take_output(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.output)
    }
}

/// The `echo` workload, which returns each request's payload.
#[derive(Default)]
pub(super) struct Echo {
    output: Vec<Output>,
}

impl Echo {
    fn answered(request: &Message) -> Result<Reply, Failure> {
        if request.kind() != "echo" {
            return Err(request.unknown());
        }
        let output = request.field("echo")?.clone();
        Ok(Reply::with("echo_ok", "echo", output))
    }
}

impl InitializedNode for Echo {
    /// Nodes of this workload exchange no datagrams.
    fn receive(&mut self, _: NodeId, _: Vec<u8>) {}

    fn handle_request(
        &mut self,
        _: Duration,
        requester: Requester,
        request: Message,
    ) -> Result<(), Stop> {
        let reply = Self::answered(&request);
        self.output.push(Output::Reply(requester, reply));
        Ok(())
    }

    fn run_batch(&mut self, _: Duration) -> Result<(), Stop> {
        Ok(())
    }

    fn wakes_at(&self) -> Option<Duration> {
        None
    }

    fn take_output(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.output)
    }
}
