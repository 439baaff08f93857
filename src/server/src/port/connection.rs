//! Executes the commands of one client in their order.
//!
//! A connection has one request in flight, which is a batch of its next commands if the protocol
//! takes batches. So no command can overtake another, whatever becomes of the leader.

use std::io;
use std::mem::take;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task;
use tokio::time::{Instant, timeout, timeout_at};

use super::context::{Action, Context};
use super::output::Reply;
use super::socket::{ALL_UNREAD_BYTES_MAX, Arrival, LONG_READ_BYTES, SHORT_BYTES, Socket};
use super::{Shared, count};
use crate::failure::Failure;
use crate::node::OperatorCommand;
use crate::pipeline::{Command, Replies, Session};
use crate::resp::BadRequest;
use crate::service::{KeyCommand, KeyReply};

/// The time for which a command waits for admission, before it is refused.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The memory that a command takes in the node, besides its words.
const COMMAND_BYTES: usize = 4 << 10;
/// The time after a request's timeout for which the node may report the outcome. A node whose disk
/// hangs reports none.
const GRACE: Duration = Duration::from_millis(200);
/// The silence that ends a pipeline in which a command has an unknown outcome.
const PIPELINE_PAUSE: Duration = Duration::from_millis(50);
/// The longest time for which a failure is held back while its pipeline goes on.
const HOLD_MAX: Duration = Duration::from_millis(250);

struct Connection {
    shared: Rc<Shared>,
    socket: Socket,
    context: Context,
    session: Session,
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
    let session = shared.idle_sessions.borrow_mut().pop().unwrap_or_default();
    let mut connection = Connection {
        context: Context::new(id, &shared.port),
        shared: Rc::clone(&shared),
        socket,
        session,
        commands: Vec::new(),
    };
    let end = loop {
        if let Err(end) = connection.take_turn().await {
            break end;
        }
    };
    if !connection.session.is_in_doubt() {
        shared.idle_sessions.borrow_mut().push(connection.session);
    }
    if let End::Orderly = end {
        let _ = connection.socket.close().await;
    }
}

impl Connection {
    /// Executes the next request, or batch of commands.
    async fn take_turn(&mut self) -> Result<(), End> {
        // A client whose commands need no waiting must not keep the others from their turns.
        task::consume_budget().await;
        self.socket.make_room().await?;
        if self.commands.is_empty() {
            self.socket.release_long_buffer();
            match self.socket.await_request(WAIT_MAX).await? {
                Arrival::Request => {}
                Arrival::NoRoom => {
                    // The reply comes last, or the client's next command would arrive in time to
                    // pass for a part of this pipeline.
                    let skipped = self.skip_request().await;
                    self.answer(Err(overloaded()));
                    skipped?;
                    return self.refuse_pipeline(false).await;
                }
                Arrival::End => return Err(End::Orderly),
            }
        }
        self.gather_commands();
        if self.commands.is_empty() {
            return self.handle_other().await;
        }
        let replies = self.execute().await?;
        let is_unknown = replies
            .iter()
            .any(|reply| matches!(reply, Err(Failure::Unknown(_))));
        let is_refused = replies
            .iter()
            .any(|reply| matches!(reply, Err(Failure::Refused(_))));
        self.commands.drain(..replies.len());
        replies.into_iter().for_each(|reply| self.answer(reply));
        if is_unknown || is_refused {
            self.refuse_pipeline(is_unknown).await?;
        }
        Ok(())
    }

    /// Takes the commands that have arrived, up to a batch or to a request of another kind.
    fn gather_commands(&mut self) {
        let commands_max = self.shared.port.node.running.commands_max();
        let bytes_max = if self.socket.has_long_buffer() {
            LONG_READ_BYTES
        } else {
            SHORT_BYTES
        };
        let mut bytes: usize = self.commands.iter().map(Command::bytes).sum();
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
        let bytes = self
            .commands
            .iter()
            .map(|command| COMMAND_BYTES + command.bytes());
        let admission = timeout(patience, shared.admission.admit(bytes.sum()));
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
        let execution = timeout(
            time,
            node.running.execute(&mut self.session, &self.commands),
        );
        let mut execution = pin!(execution);
        let outcome = match self.socket.during(execution.as_mut()).await {
            Ok(outcome) => outcome,
            Err(error) => {
                // The node still works on the request, so that keeps its ticket.
                let _ = execution.await;
                return Err(error);
            }
        };
        let late = || vec![Err(quorate_udp::CallError::Unknown.into()); self.commands.len()];
        let replies = self.commands.iter().zip(outcome.unwrap_or_else(|_| late()));
        let replies: Replies = replies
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

    /// Refuses the rest of a pipeline in which a command has failed for want of capacity or of a
    /// quorum. Each further command would take as long to fail, or might overtake one whose outcome
    /// is unknown. Nothing is sent meanwhile, so whatever arrives belongs to that pipeline.
    async fn refuse_pipeline(&mut self, is_unknown: bool) -> Result<(), End> {
        let pause = if is_unknown {
            PIPELINE_PAUSE
        } else {
            Duration::ZERO
        };
        let deadline = Instant::now() + HOLD_MAX;
        while !self.socket.is_output_full() {
            self.gather_commands();
            if !self.commands.is_empty() {
                for _ in take(&mut self.commands) {
                    let reason = "an earlier command of the pipeline has failed";
                    self.answer(Err(Failure::Refused(reason.into())));
                }
            } else if self.socket.request() != Ok(None) {
                self.handle_other().await?;
            } else if deadline <= Instant::now() {
                break;
            } else {
                match timeout_at(deadline, self.socket.read_unless_paused(pause)).await {
                    Ok(Ok(false)) => return Ok(()),
                    Ok(outcome) => _ = outcome?,
                    Err(_) => break,
                }
            }
        }
        // The pipeline has no end. Only a session keeps its next commands behind the unknown one.
        let has_session = self.shared.port.node.running.commands_max() > 1;
        if is_unknown && !has_session {
            return Err(End::Orderly);
        }
        Ok(())
    }

    /// Handles the next request, which is no command of the protocol.
    async fn handle_other(&mut self) -> Result<(), End> {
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
        let counters = &self.shared.port.counters;
        count(&counters.commands);
        if matches!(reply, Reply::Failure(Failure::Unknown(_))) {
            count(&counters.unknown_outcomes);
        } else if reply.is_error() {
            count(&counters.failed_commands);
        }
        self.socket.output.push(reply, self.context.version);
    }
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
