//! A served protocol without its types. This is all that is compiled for each machine.

use std::sync::Arc;

use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_sequencer::Pipeline;
use quorate_udp::{CallError, Handle, Options, StartError, Statistics, Stop};

use super::{Fields, Served, Task};
use crate::config::Config;
use crate::failure::Failure;
use crate::members::{self, JoinError, Members};
use crate::pipeline::{Command, KeyCommand, Replies};
use crate::quota::Quota;

/// A [`Served`] of any machine.
pub(crate) trait Startable: Send + Sync {
    fn has_membership(&self) -> bool;
    fn bootstrap(&self, options: &Options) -> Result<(), StartError>;
    fn start(
        self: Arc<Self>,
        config: &Config,
        options: Options,
    ) -> Result<Box<dyn Running>, JoinError>;
}

/// A running node of any machine.
pub(crate) trait Running: Send + Sync {
    /// The state of a new connection.
    fn pipeline(&self) -> Pipeline;
    /// Makes sure that no earlier command can still take effect.
    fn settle(&self) -> Task<'_, Result<(), Failure>>;
    /// See [`Served::batched`].
    fn execute<'a>(&'a self, commands: &'a [Command]) -> Task<'a>;
    fn status(&self) -> Result<(Fields, Statistics), CallError>;
    /// The reason why the node is not ready, if there is one.
    fn obstacle(&self) -> Result<Option<String>, CallError>;
    fn members(&self) -> &Members;
    fn join(&self) -> Result<(), Stop>;
    fn shutdown(&self) -> Result<(), Stop>;
}

impl<M: Machine> Startable for Served<M> {
    fn has_membership(&self) -> bool {
        self.probes.raft.is_some()
    }

    fn bootstrap(&self, options: &Options) -> Result<(), StartError> {
        self.deployment.bootstrap(options)
    }

    fn start(
        self: Arc<Self>,
        config: &Config,
        options: Options,
    ) -> Result<Box<dyn Running>, JoinError> {
        let quota = Quota::new(options.node, config.stored_bytes_max, self.tombstones);
        let (own, peers) = (Arc::clone(&quota), config.peers.clone());
        let limits = move || own.limits();
        let (handle, members) =
            members::start(&self.deployment, options, peers, &self.probes, limits)?;
        let handle = Arc::new(handle);
        quota
            .watch(&handle, self.measure)
            .map_err(StartError::from)?;
        Ok(Box::new(Started {
            served: self,
            handle,
            members,
            quota,
        }))
    }
}

struct Started<M: Machine> {
    served: Arc<Served<M>>,
    handle: Arc<Handle<M>>,
    members: Members,
    quota: Arc<Quota>,
}

impl<M: Machine> Started<M> {
    /// Executes the first commands if the limits allow them, and otherwise refuses the first.
    async fn execute_near_limits(
        &self,
        mut commands: &[Command],
        [of_data, of_reads]: [Option<String>; 2],
    ) -> Result<Replies, Failure> {
        let is_get_or_del = |command: &Command| {
            matches!(
                command,
                Command::Key(KeyCommand::Get(_) | KeyCommand::Del(_))
            )
        };
        if let Some(refusal) = of_data {
            let adds_data = match &commands[0] {
                Command::Call(words) => (self.served.adds_data)(&self.handle, words).await?,
                command @ Command::Key(_) => !is_get_or_del(command),
            };
            if adds_data {
                return Err(Failure::Failed(refusal));
            }
            let later = commands[1..].iter().take_while(|next| is_get_or_del(next));
            commands = &commands[..=later.count()];
        }
        if let Some(refusal) = of_reads {
            commands = &commands[..1];
            let (leaves_record, command) = (self.served.leaves_record, commands[0].clone());
            let look = self
                .handle
                .inspect(move |state, _| leaves_record(state, &command));
            if look.await.map_err(|error| Failure::of_read(error.into()))? {
                return Err(Failure::Refused(refusal));
            }
        }
        Ok((self.served.execute)(&self.handle, commands).await)
    }

    fn missing_quorum(&self) -> Result<Option<String>, CallError> {
        let all = self.members.peers().into_iter();
        let all: NodeSet = all.map(|peer| NodeId(peer.id)).collect();
        let quorum = Arc::clone(&self.served.quorum);
        let look = self.handle.inspect(move |state, _| quorum(state, all));
        let (nodes, count) = look.wait()?;
        let unheard = self.members.unheard().intersection(nodes);
        Ok((nodes.len() - unheard.len() < count).then(|| {
            format!(
                "it needs {count} of {nodes}, and does not hear {unheard}. See that those run, and \
                 can reach this node"
            )
        }))
    }
}

impl<M: Machine> Running for Started<M> {
    fn pipeline(&self) -> Pipeline {
        Pipeline::new(self.served.commands_max, self.served.settle.is_some())
    }

    fn settle(&self) -> Task<'_, Result<(), Failure>> {
        let settle = self.served.settle.as_ref();
        settle.expect("a pipeline settles only if it can")(&self.handle)
    }

    fn execute<'a>(&'a self, commands: &'a [Command]) -> Task<'a> {
        match self.quota.refusals(&self.members) {
            [None, None] => (self.served.execute)(&self.handle, commands),
            refusals => Box::pin(async move {
                let replies = self.execute_near_limits(commands, refusals).await;
                replies.unwrap_or_else(|failure| vec![Err(failure)])
            }),
        }
    }

    fn status(&self) -> Result<(Fields, Statistics), CallError> {
        let fields = Arc::clone(&self.served.status);
        let id = self.handle.id();
        let (mut fields, statistics) = self
            .handle
            .inspect(move |state, statistics| (fields(id, state), statistics))
            .wait()?;
        fields.push(("stored_bytes", self.quota.usage().of_data.into()));
        let [_, of_reads] = self.quota.refusals(&self.members);
        fields.extend(of_reads.map(|_| ("refusing", "reads of absent keys".into())));
        Ok((fields, statistics))
    }

    fn obstacle(&self) -> Result<Option<String>, CallError> {
        let [of_data, _] = self.quota.refusals(&self.members);
        let own = self.handle.obstacle().wait()?;
        let of_peers = self.missing_quorum()?.or(self.members.stall());
        Ok(own.or(of_peers).or(of_data))
    }

    fn members(&self) -> &Members {
        &self.members
    }

    fn join(&self) -> Result<(), Stop> {
        self.handle.join()
    }

    fn shutdown(&self) -> Result<(), Stop> {
        self.handle.shutdown()
    }
}
