//! A node as the guard sees it, with an operator who copies and restores its directory.

use std::sync::Arc;

use quorate_checker::prelude::*;
use quorate_machine::signatures::Signer;
use quorate_machine::{Input, Never, Output, Signature, handle};
use quorate_udp::rollback_guard::{Call, Greeting, Guard, Timer, Token, Tokens, Volatile};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Host {
    pub(crate) me: NodeId,
    pub(crate) peers: Vec<NodeId>,
}

state! {
    pub(crate) enum Op {
        /// The protocol writes.
        Write,
        /// The protocol writes, and sends a message to each peer that the guard allows.
        Answer,
        /// The same, for one peer.
        AnswerOnly(NodeId),
        /// The operator copies the directory.
        Backup,
        /// The operator exchanges the directory with its copy, and starts the node. A second `Swap`
        /// puts the first directory back.
        Swap,
        /// The operator copies the directory and the memory, as for a virtual machine.
        Suspend,
        /// The node goes on from that snapshot.
        Resume,
    }

    #[derive(Default)]
    pub(crate) struct Directory {
        pub(crate) tokens: Tokens,
        /// The protocol's data. Each write has a number of its own, which is the nonce of its
        /// token.
        pub(crate) writes: BTreeSet<u64>,
    }

    /// Only the directories are the node's. The rest stands for the world, which is never restored.
    #[derive(Default)]
    pub(crate) struct Disk {
        /// The directory that is in use, and a copy. The first copy is of the new, empty node.
        pub(crate) directories: [Directory; 2],
        pub(crate) snapshot: Option<Memory>,
        /// These counters stand for random numbers.
        pub(crate) starts: u64,
        pub(crate) writes: u64,
        /// The writes on which some message has depended.
        pub(crate) acknowledged: BTreeSet<u64>,
    }

    pub(crate) struct Memory {
        pub(crate) start: u64,
        pub(crate) guard: Volatile,
        /// For each peer, the state from which this process has last answered it.
        pub(crate) answered: BTreeMap<NodeId, Token>,
    }
}

impl Disk {
    pub(crate) fn live(&self) -> &Directory {
        &self.directories[0]
    }
}

impl Directory {
    pub(crate) fn has(&self, token: Token) -> bool {
        token == Token::default() || self.writes.contains(&token.nonce)
    }

    /// The token of `peer` that this directory has stored.
    pub(crate) fn token_of(&self, peer: NodeId) -> Token {
        let stored = self.tokens.peers.get(&peer);
        stored.map_or_default(|signed| signed.token)
    }
}

/// The key of a node. No code of the model signs with the key of another.
#[derive(Debug)]
struct Key(NodeId);

impl Signer for Key {
    fn sign(&self, statement: &[u8]) -> Signature {
        // A signature that begins with four zeros is not printed.
        Signature([&[0; 4][..], &self.0.0.to_le_bytes(), statement].concat())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        Self(by).sign(statement) == *signature
    }
}

impl Host {
    pub(crate) fn guard(&self, start: u64) -> Guard {
        Guard {
            me: self.me,
            start,
            peers: self.peers.clone(),
            signer: Some(Arc::new(Key(self.me))),
        }
    }

    /// Lets `guard` take a step, in place of the guard of this start.
    pub(crate) fn step_with(
        guard: &Guard,
        state: &mut State<Self>,
        input: Input<Guard>,
        out: &mut Outbox<Self>,
    ) {
        let tokens = &mut state.durable.directories[0].tokens;
        let mut inner = State {
            durable: std::mem::take(tokens),
            volatile: std::mem::take(&mut state.volatile.guard),
        };
        let mut outputs = out.nested();
        handle(guard, &mut inner, input, &mut outputs);
        *tokens = inner.durable;
        state.volatile.guard = inner.volatile;
        pass_on(outputs, out);
    }

    /// A node that was refused has stopped.
    fn step(&self, state: &mut State<Self>, input: Input<Guard>, out: &mut Outbox<Self>) {
        if state.volatile.guard.refused_by.is_none() {
            Self::step_with(&self.guard(state.volatile.start), state, input, out);
        }
    }

    fn write(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if state.volatile.guard.refused_by.is_none() {
            state.durable.writes += 1;
            let nonce = state.durable.writes;
            state.durable.directories[0].writes.insert(nonce);
            self.step(state, Input::Call(Call::Write { nonce }), out);
        }
    }

    fn answer(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        self.step(state, Input::Call(Call::Send(peer)), out);
        if state.volatile.guard.may_send(peer) {
            let [live, _] = &state.durable.directories;
            state.durable.acknowledged.extend(&live.writes);
            state.volatile.answered.insert(peer, live.tokens.latest);
        }
    }

    fn cancel_timers(&self, out: &mut Outbox<Self>) {
        for peer in &self.peers {
            out.cancel_timer(Timer::Retry(*peer));
            out.cancel_timer(Timer::Pause(*peer));
        }
    }

    fn resume(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(memory) = state.durable.snapshot.take() else {
            return;
        };
        state.durable.directories.swap(0, 1);
        self.cancel_timers(out);
        for (peer, link) in &memory.guard.links {
            if !link.is_open {
                out.set_timer(Timer::Retry(*peer));
            }
            if link.is_pausing {
                out.set_timer(Timer::Pause(*peer));
            }
        }
        let answered = BTreeMap::new();
        state.volatile = Memory { answered, ..memory };
    }
}

fn pass_on(mut outputs: Outbox<Guard>, out: &mut Outbox<Host>) {
    for output in outputs.drain() {
        match output {
            Output::Send { to, message } => out.send(to, message),
            Output::SetTimer(timer) => out.set_timer(timer),
            Output::CancelTimer(timer) => out.cancel_timer(timer),
        }
    }
}

impl Machine for Host {
    type Call = Op;
    type Message = Greeting;
    type Timer = Timer;
    type Event = Never;
    type Durable = Disk;
    type Volatile = Memory;

    fn boot(&self, disk: &mut Disk, out: &mut Outbox<Self>) -> Memory {
        disk.starts += 1;
        let mut outputs = out.nested();
        let tokens = &mut disk.directories[0].tokens;
        let guard = self.guard(disk.starts).boot(tokens, &mut outputs);
        pass_on(outputs, out);
        Memory {
            start: disk.starts,
            guard,
            answered: BTreeMap::new(),
        }
    }

    fn on_call(&self, state: &mut State<Self>, op: Op, out: &mut Outbox<Self>) {
        let directories = &mut state.durable.directories;
        match op {
            Op::Write => self.write(state, out),
            Op::Answer => {
                self.write(state, out);
                for peer in &self.peers {
                    self.answer(state, *peer, out);
                }
            }
            Op::AnswerOnly(peer) => {
                self.write(state, out);
                self.answer(state, peer, out);
            }
            Op::Backup => directories[1] = directories[0].clone(),
            Op::Swap => {
                directories.swap(0, 1);
                self.cancel_timers(out);
                state.volatile = self.boot(&mut state.durable, out);
            }
            Op::Suspend => {
                directories[1] = directories[0].clone();
                state.durable.snapshot = Some(state.volatile.clone());
            }
            Op::Resume => self.resume(state, out),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Greeting,
        out: &mut Outbox<Self>,
    ) {
        self.step(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        self.step(state, Input::Timer(timer), out);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        self.guard(0).delay(timer)
    }
}
