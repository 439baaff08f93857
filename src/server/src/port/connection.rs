//! Executes the commands of one client in their order.
//!
//! A [`Pipeline`] decides what becomes of each command. This file tells it what has happened on the
//! socket and at the node, and carries out its decisions.

use std::io;
use std::mem::take;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_sequencer::{Ending, Fault, Next, Pipeline, Stage, Wording};
use quorate_udp::CallError;
use tokio::task;
use tokio::time::{Instant, timeout, timeout_at};

use super::context::{Action, Context};
use super::output::Reply;
use super::socket::{ALL_UNREAD_BYTES_MAX, Arrival, Socket};
use super::{Shared, count};
use crate::failure::Failure;
use crate::node::OperatorCommand;
use crate::pipeline::{BATCH_COMMANDS_MAX, Command, Replies};
use crate::resp::BadRequest;
use crate::service::{KeyCommand, KeyReply};

/// The time for which a command waits for admission, before it is refused.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The memory that a command takes in the node, besides its words.
const COMMAND_BYTES: usize = 4 << 10;
/// The time after a request's timeout for which the node may report the outcome. A node whose disk
/// hangs reports none.
const GRACE: Duration = Duration::from_millis(200);
/// The silence that ends a pipeline in which a command has failed.
const PIPELINE_PAUSE: Duration = Duration::from_millis(50);
/// The longest time for which a failure is held back while its pipeline goes on.
const HOLD_MAX: Duration = Duration::from_millis(250);
/// The bytes of replies to requests such as `PING` that may exceed a full output. They cannot be
/// refused, and stand between commands that can.
const SPARE_BYTES: usize = 64 << 10;

struct Connection {
    shared: Rc<Shared>,
    socket: Socket,
    context: Context,
    pipeline: Pipeline,
    /// The failure whose reply is held back.
    held: Option<Failure>,
    /// What is left of [`SPARE_BYTES`].
    spare_bytes: usize,
    /// The next commands of the protocol, which precede all that is still in the socket.
    commands: Vec<Command>,
}

/// The reason why a connection executes no more commands.
enum End {
    /// The replies so far are to be sent first.
    Orderly,
    Broken,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

pub(super) async fn serve(shared: Rc<Shared>, socket: Socket, id: i64) {
    let mut connection = Connection {
        context: Context::new(id, &shared.port),
        shared: Rc::clone(&shared),
        socket,
        pipeline: shared.port.node.running.pipeline(),
        held: None,
        spare_bytes: SPARE_BYTES,
        commands: Vec::new(),
    };
    let end = loop {
        if let Err(end) = connection.take_turn().await {
            break end;
        }
    };
    if let End::Orderly = end {
        connection.stop_holding(Ending::Pause);
        let _ = connection.socket.close().await;
    }
}

impl Connection {
    /// Executes the next request, or batch of commands.
    async fn take_turn(&mut self) -> Result<(), End> {
        // A client whose commands need no waiting must not keep the others from their turns.
        task::consume_budget().await;
        if self.pipeline.next() == Next::Refuse {
            return self.refuse_pipeline().await;
        }
        let mut is_blocked = self.socket.is_client_blocked();
        self.socket.recount(self.command_bytes());
        if self.socket.make_room(self.may_refuse()).await? {
            self.spare_bytes = SPARE_BYTES;
        } else {
            is_blocked = true;
        }
        if self.commands.is_empty() {
            self.socket.release_long_buffer();
            match self.socket.await_request(WAIT_MAX).await? {
                Arrival::Request => {}
                Arrival::NoRoom => {
                    self.fail(Fault::Refused, overloaded());
                    return self.skip_request().await;
                }
                Arrival::End => return Err(End::Orderly),
            }
        }
        self.gather_commands();
        if self.commands.is_empty() {
            return self.handle_other().await;
        }
        let replies = if is_blocked {
            let reason = "the pipeline is too long: send it in parts, or read replies meanwhile";
            vec![Err(Failure::Refused(reason.into()))]
        } else {
            self.execute().await?
        };
        self.commands.drain(..replies.len());
        let fault = fault_in(&replies);
        for reply in replies {
            match (reply, fault) {
                (Err(failure), Some(fault)) if is_fault(&failure) => self.fail(fault, failure),
                (reply, _) => self.answer(reply),
            }
        }
        Ok(())
    }

    fn command_bytes(&self) -> usize {
        self.commands.iter().map(Command::bytes).sum()
    }

    fn may_refuse(&self) -> bool {
        self.context.is_authenticated && self.spare_bytes > 0
    }

    /// Takes the commands that have arrived, up to a batch or to a request of another kind.
    fn gather_commands(&mut self) {
        let commands_max = match self.pipeline.next() {
            Next::Execute(count) => count,
            Next::Settle => 1,
            Next::Refuse => BATCH_COMMANDS_MAX,
        };
        let bytes_max = self.socket.batch_bytes_max();
        let mut bytes = self.command_bytes();
        while self.commands.len() < commands_max
            && let Ok(Some(request)) = self.socket.request()
            && (self.commands.is_empty() || bytes + request.length <= bytes_max)
            && let Some(command) = self.context.command(&request.words)
        {
            bytes += command.bytes();
            self.commands.push(command);
            self.socket.consume(request.length);
        }
    }

    /// Executes at least the first of the gathered commands.
    async fn execute(&mut self) -> io::Result<Replies> {
        let shared = Rc::clone(&self.shared);
        let patience = WAIT_MAX.saturating_sub(take(&mut self.socket.waited));
        let bytes = COMMAND_BYTES * self.commands.len().min(BATCH_COMMANDS_MAX);
        let admission = shared.admission.admit(bytes + self.command_bytes());
        let admission = timeout(patience, admission);
        let ticket = self.socket.during(pin!(admission)).await?.ok();
        // Only the reply to `CALL` can be a long copy, for which there must be memory.
        let has_room = shared.unsent_bytes.get() < ALL_UNREAD_BYTES_MAX
            || self
                .commands
                .iter()
                .all(|command| matches!(command, Command::Key(_)));
        let Some(ticket) = ticket.filter(|_| has_room) else {
            return Ok(vec![Err(overloaded())]);
        };
        self.socket.release_long_buffer();

        let node = &shared.port.node;
        let time = Duration::from_millis(node.config.call_timeout_ms.into()) + GRACE;
        let (pipeline, commands) = (&mut self.pipeline, &self.commands);
        let mut offered = 0;
        let outcome = {
            let mut execution = pin!(timeout(time, async {
                if pipeline.next() == Next::Settle {
                    node.running.settle().await?;
                    pipeline.on_settled();
                }
                if let Next::Execute(count) = pipeline.next() {
                    offered = count.min(commands.len());
                }
                let replies = node.running.execute(&commands[..offered]).await;
                pipeline.on_executed(offered, replies.len());
                Ok(replies)
            }));
            match self.socket.during(execution.as_mut()).await {
                Ok(outcome) => outcome,
                Err(error) => {
                    // The node still works on the request, so that keeps its ticket.
                    let _ = execution.await;
                    return Err(error);
                }
            }
        };
        let replies = match outcome {
            Ok(Ok(replies)) => replies,
            Ok(Err(unsettled)) => vec![Err(unsettled)],
            Err(_) if offered == 0 => vec![Err(CallError::Refused.into())],
            Err(_) => vec![Err(CallError::Unknown.into()); offered],
        };
        let replies: Replies = (self.commands.iter().zip(replies))
            .map(|(command, reply)| match command {
                Command::Key(KeyCommand::Get(_)) => reply.map_err(Failure::of_read),
                Command::Key(_) | Command::Call(_) => reply,
            })
            .collect();
        if let Some(Err(Failure::Refused(_))) = replies.first() {
            self.socket.during(pin!(ticket.refuse())).await?;
        } else {
            ticket.finish(replies.iter().map(memory).sum());
        }
        Ok(replies)
    }

    /// Answers a command that has failed for want of capacity or of a quorum.
    fn fail(&mut self, fault: Fault, failure: Failure) {
        if self.pipeline.on_fault(fault) {
            self.socket.output.hold();
            self.held = Some(failure);
        } else {
            self.answer(Err(failure));
        }
    }

    fn stop_holding(&mut self, ending: Ending) {
        let failure = match (self.pipeline.on_ending(ending), self.held.take()) {
            (Some(Wording::Unknown), Some(Failure::Refused(reason))) => Failure::Unknown(format!(
                "this command had no effect, but later ones of its pipeline may have: {reason}"
            )),
            (_, Some(failure)) => failure,
            (_, None) => return,
        };
        let reply = Reply::Failure(failure);
        self.count(&reply);
        self.socket.output.release(reply, self.context.version);
    }

    /// Refuses commands for as long as the [`Pipeline`] says so.
    async fn refuse_pipeline(&mut self) -> Result<(), End> {
        let began = Instant::now();
        let timeout_ms = self.shared.port.node.config.client_timeout_ms;
        while self.pipeline.next() == Next::Refuse {
            task::consume_budget().await;
            self.gather_commands();
            if !self.commands.is_empty() {
                let count = take(&mut self.commands).len();
                let counters = &self.shared.port.counters;
                for counter in [&counters.commands, &counters.failed_commands] {
                    counter.fetch_add(count as u64, Ordering::Relaxed);
                }
                let is_full = self.socket.is_output_full();
                self.socket.output.push_refusals(count, is_full);
            } else if self.socket.request() != Ok(None) {
                if self.socket.is_output_full() && !self.may_refuse() {
                    self.stop_holding(Ending::NoPause);
                    self.socket.make_room(false).await?;
                }
                self.handle_other().await?;
            } else if self.pipeline.stage == Stage::Draining {
                self.pipeline.on_drained();
            } else {
                let is_holding = self.held.is_some();
                let patience = Duration::from_millis(timeout_ms.into());
                let deadline = began + if is_holding { HOLD_MAX } else { patience };
                let reading = timeout_at(deadline, self.socket.read_unless_paused(PIPELINE_PAUSE));
                match reading.await.ok().transpose()? {
                    Some(false) => self.stop_holding(Ending::Pause),
                    Some(true) if Instant::now() < deadline => {}
                    _ if is_holding => self.stop_holding(Ending::NoPause),
                    // A client that never pauses would be refused for ever.
                    _ => return Err(End::Orderly),
                }
            }
        }
        Ok(())
    }

    /// Handles the next request, which is no command of the protocol.
    async fn handle_other(&mut self) -> Result<(), End> {
        let unsent = self
            .socket
            .is_output_full()
            .then(|| self.socket.output.len());
        let outcome = self.answer_other().await;
        let excess = unsent.map_or(0, |unsent| self.socket.output.len().saturating_sub(unsent));
        self.spare_bytes = self.spare_bytes.saturating_sub(excess);
        outcome
    }

    async fn answer_other(&mut self) -> Result<(), End> {
        let action = match self.socket.request() {
            Ok(None) => Action::Ignore,
            Ok(Some(request)) => {
                let action = self.context.handle(&self.shared.port, &request.words);
                self.socket.consume(request.length);
                self.socket.set_authenticated(self.context.is_authenticated);
                action
            }
            Err(error @ BadRequest::TooLong(_)) if self.context.is_authenticated => {
                self.answer(Err(Failure::invalid(error)));
                return self.skip_request().await;
            }
            // Nothing after this is read. A web page can make a browser send HTTP to this port,
            // with any commands in the body.
            Err(error) => Action::ReplyAndClose(Reply::Failure(Failure::invalid(error))),
        };
        match action {
            Action::Ignore => {}
            Action::Reply(reply) => self.send(reply),
            Action::ReplyAndClose(reply) => {
                self.send(reply);
                return Err(End::Orderly);
            }
            Action::Execute(command) => {
                let outcome = self.operate(command).await?;
                self.answer(outcome);
            }
        }
        Ok(())
    }

    /// Drops the next request without holding it. Closing the connection instead would make a
    /// client send its whole pipeline again, with the commands that have run.
    async fn skip_request(&mut self) -> Result<(), End> {
        let is_skipped = self.socket.skip_request().await?;
        is_skipped.then_some(()).ok_or(End::Orderly)
    }

    /// Executes an operator's command. It needs no admission, so it works under any load.
    async fn operate(&mut self, command: OperatorCommand) -> io::Result<Result<KeyReply, Failure>> {
        let port = Arc::clone(&self.shared.port);
        let execution = task::spawn_blocking(move || port.node.execute(command));
        let outcome = self.socket.during(pin!(execution)).await??;
        Ok(outcome.map(KeyReply::from))
    }

    fn answer(&mut self, outcome: Result<KeyReply, Failure>) {
        self.send(outcome.into());
    }

    fn send(&mut self, reply: Reply) {
        self.count(&reply);
        self.socket.output.push(reply, self.context.version);
    }

    fn count(&self, reply: &Reply) {
        let counters = &self.shared.port.counters;
        count(&counters.commands);
        if matches!(reply, Reply::Failure(Failure::Unknown(_))) {
            count(&counters.unknown_outcomes);
        } else if reply.is_error() {
            count(&counters.failed_commands);
        }
    }
}

fn is_fault(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(_) | Failure::Unknown(_))
}

/// Sums up the replies of a job from the first one on that is refused or unknown.
fn fault_in(replies: &Replies) -> Option<Fault> {
    let first = replies
        .iter()
        .position(|reply| reply.as_ref().is_err_and(is_fault))?;
    let fault = |reply: &Result<_, _>| match reply {
        Err(Failure::Refused(_)) => Fault::Refused,
        Err(Failure::Unknown(_)) => Fault::Unknown,
        Ok(_) | Err(Failure::Invalid(_) | Failure::Failed(_)) => Fault::Skipped,
    };
    replies[first..].iter().map(fault).max()
}

fn overloaded() -> Failure {
    Failure::Refused("the node is overloaded".into())
}

fn memory(reply: &Result<KeyReply, Failure>) -> usize {
    match reply {
        Ok(KeyReply::Value(value)) => value.as_ref().map_or(0, String::len),
        Ok(KeyReply::Ok | KeyReply::Integer(_) | KeyReply::Shared(_)) => 0,
        Err(failure) => failure.reason().len(),
    }
}
