//! A state machine's commands as jobs of the node's sequencer, from the client port or from a
//! [`RaftNode`](crate::RaftNode).

use std::future::pending;

use quorate_machine::State;
use quorate_protocols::consensus::raft::server::Request;
use quorate_protocols::consensus::raft::{
    Applied, Encoded, Instruction, Packed, StateMachine, Term,
};
use quorate_sequencer::Limits;

use super::{Replicated, Requested, admit, encode, is_upgrade, reply, require_version};
use crate::failure::Failure;
use crate::pipeline::{Command, Replies, failed, parse, parse_batch};
use crate::raft_error::RaftError;
use crate::raft_node::Position;
use crate::sequenced::{Batched, Done, Plan, RAFT_LIMITS, Sequenced};
use crate::service::Json;

/// One thing that a client asks for.
pub(crate) enum Order<S: StateMachine> {
    Command(Encoded<S::Command>),
    /// A command that is logged even if it only reads, and takes effect only in this term.
    InTerm(Encoded<S::Command>, Term),
    Upgrade(u32),
}

impl<S: StateMachine> Batched for Replicated<S> {
    type Command = Order<S>;
    type Result = Applied<S>;
    type Error = RaftError;

    const LIMITS: Limits = RAFT_LIMITS;
    const READ_INDEX: Option<Requested<S>> = Some(Request::ReadIndex);

    fn bytes(order: &Order<S>) -> usize {
        match order {
            Order::Command(command) | Order::InTerm(command, _) => command.bytes(),
            Order::Upgrade(_) => 0,
        }
    }

    /// A job is one read, or the writes up to the next read.
    fn plan(state: &State<Self>, orders: &mut Vec<Order<S>>) -> Result<Plan, RaftError> {
        let application = &state.volatile.raft.store.values;
        let plan = match &mut orders[0] {
            Order::Command(command) => {
                let is_read = admit(application, command)?;
                if is_read { Plan::Read } else { Plan::Write }
            }
            Order::InTerm(command, _) => admit(application, command).map(|_| Plan::WriteAlone)?,
            Order::Upgrade(_) => Plan::WriteAlone,
        };
        let version = application.current_version();
        let is_write = |order: &&Order<S>| {
            matches!(order, Order::Command(command) if plan == Plan::Write
                && command.has_form(version)
                && application.try_read(command).is_none())
        };
        orders.truncate(1 + orders[1..].iter().take_while(is_write).count());
        Ok(plan)
    }

    fn request(jobs: Vec<&mut Vec<Order<S>>>) -> Requested<S> {
        let mut term = None;
        let mut commands = Vec::with_capacity(jobs.len());
        for order in jobs.iter().flat_map(|job| job.iter()) {
            commands.push(match order {
                Order::Command(command) => command,
                Order::InTerm(command, required) => {
                    term = Some(*required);
                    command
                }
                Order::Upgrade(version) => return Request::Command(Instruction::Upgrade(*version)),
            });
        }
        let commands = Packed::of(commands);
        Request::Command(Instruction::Group { commands, term })
    }

    fn results(applied: Applied<S>) -> Option<(u64, Vec<Applied<S>>)> {
        if let Applied::Group(index, replies) = applied {
            return Some((index.0, replies.items().collect()));
        }
        (applied == Applied::Done).then(|| (0, [applied].into()))
    }
}

/// Runs a job. Returns the position of its first order, and what `convert` makes of the replies.
async fn run<S: StateMachine, T: Send + 'static>(
    node: &Sequenced<Replicated<S>>,
    deadline: impl Future<Output = ()>,
    orders: Vec<Order<S>>,
    convert: impl Fn(Vec<Applied<S>>) -> T + Copy + Send + 'static,
) -> Result<(Position, T), RaftError> {
    let end = move |done: Done<'_, Replicated<S>>| {
        let (position, replies, orders) = parts(done);
        // The orders go back in any case, since memory is quickest to free where it was allocated.
        let executed = (!replies.is_empty()).then(|| (position, convert(replies)));
        (executed, orders)
    };
    let first = |mut orders: Vec<_>| Ok(orders.swap_remove(0));
    let executed = node.execute(deadline, orders, first, end).await?;
    executed.ok_or(RaftError::NotARead)
}

fn parts<S: StateMachine>(
    done: Done<'_, Replicated<S>>,
) -> (Position, Vec<Applied<S>>, Vec<Order<S>>) {
    match done {
        Done::Executed {
            position: (index, offset),
            replies,
            commands,
        } => {
            let offset = u32::try_from(offset).expect("an entry has few commands");
            (Position { index, offset }, replies, commands)
        }
        Done::Ready(state, orders) => {
            let raft = &state.volatile.raft;
            let read = |order: &Order<S>| match order {
                Order::Command(command) => raft.store.values.try_read(command),
                Order::InTerm(..) | Order::Upgrade(_) => None,
            };
            // A command that is no read in the newer state has no reply, and is submitted again.
            let replies = orders.iter().map_while(read).collect();
            (Position::end_of(raft.commit.0), replies, orders)
        }
    }
}

/// Executes one order. Returns its position, and what `convert` makes of its reply.
pub(crate) async fn call_until<S: StateMachine, T: Send + 'static>(
    node: &Sequenced<Replicated<S>>,
    deadline: impl Future<Output = ()>,
    order: Order<S>,
    convert: fn(Applied<S>) -> Result<T, RaftError>,
) -> Result<(Position, T), RaftError> {
    let only = move |mut replies: Vec<_>| convert(replies.swap_remove(0));
    let (position, reply) = run(node, deadline, vec![order], only).await?;
    Ok((position, reply?))
}

/// Executes the first commands of a connection.
pub(super) async fn execute<S: StateMachine>(
    node: &Sequenced<Replicated<S>>,
    commands: &[Command],
) -> Replies {
    let order = |command: &Command| match command {
        Command::Call(words) if is_upgrade(words) => {
            let version = parse(&words[1..])?;
            require_version::<S>(version)?;
            Ok(Order::Upgrade(version))
        }
        Command::Call(words) => encode::<S>(&parse(words)?).map(Order::Command),
        Command::Key(_) => Err(Command::no_keys()),
    };
    let json = |applied| -> Result<_, Failure> {
        if applied == Applied::Done {
            return Ok(Json::of(&"Done").into());
        }
        Ok(Json::of(&reply(applied)?).into())
    };
    let execute = async {
        let all = parse_batch(commands, order)?;
        Ok(run(node, pending(), all, |replies| replies).await?)
    };
    match execute.await {
        Ok((_, replies)) => replies.into_iter().map(json).collect(),
        Err(failure) => failed(commands, failure),
    }
}
