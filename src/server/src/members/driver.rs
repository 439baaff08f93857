//! Carries the inputs and outputs of the members' machine, on the node's thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_machine::encoding::{decode, encode_unchecked};
use quorate_machine::{CallId, Coins, Input, Machine as _, NodeId, Output, boot, handle};
use quorate_quic::Peers;
use quorate_roster::{
    Call, Change, Event, Failure, Limits, Members, Patience, Peer, Purpose, RaftCall, Roster,
    Timer, View,
};
use tokio::sync::oneshot;

use super::Shared;
use crate::config::ConfigError;
use crate::raft_error::RaftError;
use crate::roster_file;

type Caller = oneshot::Sender<Result<bool, RaftError>>;
/// An operator's request.
pub(super) type Taken = (Change, Patience, Caller);
/// The node's view, the peers' messages, and the outcomes of Raft's client requests.
type Inputs = (View, Vec<(NodeId, Vec<u8>)>, Vec<Call>);

pub(super) struct Driver {
    pub(super) shared: Arc<Shared>,
    data: PathBuf,
    transport: Peers,
    requests: Receiver<Taken>,
    callers: BTreeMap<u64, Caller>,
    pub(super) raft_calls: BTreeMap<CallId, (Purpose, RaftCall)>,
    timers: BTreeMap<Timer, Duration>,
    due_at: Duration,
    /// The machine learns at once if these change, and the rest of its view with its next input.
    limits: Limits,
}

impl Driver {
    pub(super) fn boot(
        machine: Members,
        roster: Roster,
        data: &Path,
        transport: Peers,
        requests: Receiver<Taken>,
    ) -> Self {
        let booted = boot(&machine, roster);
        let state = Mutex::new(booted.state);
        let mut driver = Self {
            shared: Arc::new(Shared { machine, state }),
            data: data.into(),
            transport,
            requests,
            callers: BTreeMap::new(),
            raft_calls: BTreeMap::new(),
            timers: BTreeMap::new(),
            due_at: Duration::ZERO,
            limits: Limits::default(),
        };
        let outputs = booted.sealed.persist(|_| Err("a boot changes no roster"));
        for output in outputs.expect("nothing is to be stored") {
            driver.carry_out(output, Duration::ZERO, &mut |_, _| {}, &mut |_, _| {});
        }
        driver
    }

    /// Returns the time of the next timer.
    pub(super) fn turn(
        &mut self,
        now: Duration,
        (view, received, outcomes): Inputs,
        send: &mut dyn FnMut(NodeId, &[u8]),
        call_raft: &mut dyn FnMut(CallId, RaftCall),
    ) -> Result<Duration, ConfigError> {
        let mut inputs = Vec::new();
        for (from, bytes) in received {
            inputs.extend(decode(&bytes).map(|message| Input::Message { from, message }));
        }
        inputs.extend(outcomes.into_iter().map(Input::Call));
        for (change, patience, caller) in self.requests.try_iter() {
            let id = fastrand::u64(..);
            self.callers.insert(id, caller);
            inputs.push(Input::Call(Call::Take(id, change, patience)));
        }
        if inputs.is_empty() && now < self.due_at && view.limits == self.limits {
            return Ok(self.due_at);
        }
        self.limits = view.limits;
        let gone = self.callers.extract_if(.., |_, caller| caller.is_closed());
        inputs.extend(gone.map(|(id, _)| Input::Call(Call::Abandon(id))));

        // The timers come last, so that a pause of this node does not pass for a silence of others.
        let mut inputs = [Input::Call(Call::Observe(view))].into_iter().chain(inputs);
        while let Some(input) = inputs.next().or_else(|| self.pop_timer(now)) {
            for output in self.step(input)? {
                self.carry_out(output, now, send, call_raft);
            }
        }
        self.due_at = self.timers.values().copied().min().unwrap_or(Duration::MAX);
        Ok(self.due_at)
    }

    fn pop_timer(&mut self, now: Duration) -> Option<Input<Members>> {
        let (timer, _) = self.timers.extract_if(.., |_, at| *at <= now).next()?;
        Some(Input::Timer(timer))
    }

    fn step(&self, input: Input<Members>) -> Result<Vec<Output<Members>>, ConfigError> {
        let mut state = self.shared.state();
        let sealed = Coins::given(&[]).step_with(&mut state, |state, out| {
            handle(&self.shared.machine, state, input, out);
        });
        sealed.persist(|_| roster_file::store(&state.durable, &self.data))
    }

    fn carry_out(
        &mut self,
        output: Output<Members>,
        now: Duration,
        send: &mut dyn FnMut(NodeId, &[u8]),
        call_raft: &mut dyn FnMut(CallId, RaftCall),
    ) {
        match output {
            Output::Send { to, message } => send(to, &encode_unchecked(&message)),
            Output::SetTimer(timer) => {
                let delay = self.shared.machine.delay(&timer).start;
                self.timers.insert(timer, now.saturating_add(delay));
            }
            Output::CancelTimer(timer) => drop(self.timers.remove(&timer)),
            Output::Event(Event::Admit(peer)) => self.admit(&peer),
            Output::Event(Event::Revoke(node)) => {
                tracing::info!("{node} is retired");
                self.transport.remove(node);
            }
            Output::Event(Event::Raft(purpose, call)) => {
                let id = fastrand::u64(..);
                self.raft_calls.insert(id, (purpose, call));
                call_raft(id, call);
            }
            Output::Event(Event::Answered(id, outcome)) => {
                let log = self.shared.state().volatile.view.log;
                let leader = log.and_then(|log| log.leader);
                let outcome = outcome.map_err(|failure| match failure {
                    Failure::NotLeader => RaftError::NotLeader { leader },
                    Failure::Unknown => RaftError::Unknown,
                    Failure::Refused(error) => error.into(),
                });
                self.callers.remove(&id).map(|caller| caller.send(outcome));
            }
        }
    }

    fn admit(&self, peer: &Peer) {
        let Ok(key) = peer.key.parse() else { return };
        let node = NodeId(peer.id);
        tracing::info!("{node} is at {}", peer.address);
        match peer.address.parse() {
            Ok(address) => self.transport.insert(node, address, key),
            Err(_) => self.transport.insert_name(node, &peer.address, key),
        }
    }
}
