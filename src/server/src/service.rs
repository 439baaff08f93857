//! The interface by which a protocol is served, whether it is built in or a user's.

mod own_protocol;
mod running;

use std::fmt::Debug;
use std::future::ready;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use quorate_machine::protocol::{Answer, Calls};
use quorate_machine::{Machine, NodeId, NodeSet, State};
use quorate_udp::{CallError, Deployment, Handle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime;

pub use crate::call_parser::Words;
pub use crate::failure::Failure;
use crate::members::Probes;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{BATCH_COMMANDS_MAX, Command, Replies};
pub use crate::pipeline::{KeyCommand, KeyReply};
use crate::quota::{Measure, Usage};
use crate::sequenced::{self, Batched, Sequenced};
pub(crate) use running::{Running, Startable};

/// A protocol under its name, as the commands `init` and `serve` know it.
///
/// [`Service::protocol`] serves any `Protocol`. [`Service::new`] and [`Service::with_settings`]
/// take a [`Served`], which can also offer Redis's commands and status fields.
#[derive(Clone)]
pub struct Service {
    name: String,
    sizes: RangeInclusive<usize>,
    pub(crate) has_failover: bool,
    pub(crate) has_any_name: bool,
    /// The settings that `init` writes unless they are given.
    pub(crate) initial_settings: toml::Table,
    pub(crate) configure: Arc<Configure>,
}

/// Gets the name of the cluster's protocol, its settings and its number of founders.
type Configure =
    dyn Fn(&str, &toml::Table, usize) -> Result<Arc<dyn Startable>, BadSettings> + Send + Sync;

/// The reason why the table `[settings]` of a config file does not suit the protocol.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct BadSettings(pub String);

impl Service {
    /// Serves a machine that has no settings. `serve` gets `name`, for its [`Deployment`].
    pub fn new<M: Machine>(
        name: &str,
        sizes: RangeInclusive<usize>,
        serve: impl Fn(&str) -> Served<M> + Send + Sync + 'static,
    ) -> Self {
        #[derive(Deserialize)]
        struct NoSettings {}

        Self::with_settings(name, sizes, move |name, NoSettings {}, _| Ok(serve(name)))
    }

    /// Serves a machine whose settings are in the table `[settings]` of each node's config file.
    /// `serve` gets `name`, the settings and the number of founders.
    ///
    /// A key that `S` does not read is refused. Give `S` defaults for all its fields. Declare those
    /// on which all nodes must agree for ever as [`Deployment::parameters`].
    pub fn with_settings<M: Machine, S: DeserializeOwned>(
        name: &str,
        sizes: RangeInclusive<usize>,
        serve: impl Fn(&str, S, usize) -> Result<Served<M>, BadSettings> + Send + Sync + 'static,
    ) -> Self {
        Self::with_table(name, sizes, move |name, table, founders| {
            let settings = crate::call_parser::parse_table(table).map_err(BadSettings)?;
            serve(name, settings, founders)
        })
    }

    fn with_table<M: Machine>(
        name: &str,
        sizes: RangeInclusive<usize>,
        serve: impl Fn(&str, &toml::Table, usize) -> Result<Served<M>, BadSettings>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let own_name = name.to_owned();
        Self {
            name: name.into(),
            sizes,
            has_failover: true,
            has_any_name: false,
            initial_settings: toml::Table::new(),
            configure: Arc::new(move |name, table, founders| {
                let mut served = serve(&own_name, table, founders)?;
                if name != own_name {
                    served.deployment = served.deployment.adopting_name(name);
                }
                Ok(Arc::new(served))
            }),
        }
    }

    /// Also serves a cluster that was created while this service had another name.
    #[must_use]
    pub fn under_any_name(mut self) -> Self {
        self.has_any_name = true;
        self
    }

    /// Keeps the command `call` from trying other nodes. This is for a protocol whose requests mean
    /// something else at another node, such as "leave the group".
    #[must_use]
    pub fn without_failover(mut self) -> Self {
        self.has_failover = false;
        self
    }

    /// Makes `init` write this setting, unless `--set` gives it. New clusters can so get another
    /// value than the one that existing config files mean by leaving the setting out.
    #[must_use]
    pub fn with_initial_setting(mut self, key: &str, value: &str) -> Self {
        self.initial_settings.insert(key.into(), value.into());
        self
    }

    /// The protocol's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The numbers of nodes that can found a cluster.
    pub fn sizes(&self) -> RangeInclusive<usize> {
        self.sizes.clone()
    }
}

/// A [`Deployment`], and the translation of clients' commands into its `Call`s.
///
/// The functions that get a [`Handle`] are async. They share one thread with all connections, so
/// they must `.await` an outcome, and never block. A connection's next command begins once the
/// function has returned.
pub struct Served<M: Machine> {
    deployment: Deployment<M>,
    execute: Execute<M>,
    /// The number of commands that `execute` can take at once.
    commands_max: usize,
    /// Makes sure that no earlier command can still take effect, if the protocol can.
    settle: Option<Settle<M>>,
    status: Status<M>,
    pub(crate) probes: Probes<M>,
    pub(crate) quorum: Quorum<M>,
    pub(crate) measure: Measure<M>,
    /// Tells whether the request in the words of `CALL` may add data.
    pub(crate) adds_data: AddsData<M>,
    /// Says how long the record of a deleted key stays, if there is one.
    tombstones: Option<&'static str>,
    /// Tells whether a command that adds no data would leave a record of an absent key.
    pub(crate) leaves_record: fn(&State<M>, &Command) -> bool,
}

pub(crate) type Task<'a, T = Replies> = Pin<Box<dyn Future<Output = T> + 'a>>;
/// Gets a node's state and all nodes. Returns some of those, and how many of them it must hear.
type Quorum<M> = Arc<dyn Fn(&State<M>, NodeSet) -> (NodeSet, usize) + Send + Sync>;
type Status<M> = Arc<dyn Fn(NodeId, &State<M>) -> Fields + Send + Sync>;
type AddsData<M> = Box<
    dyn for<'a> Fn(&'a Handle<M>, &'a [String]) -> Task<'a, Result<bool, Failure>> + Send + Sync,
>;
type Execute<M> = Box<dyn for<'a> Fn(&'a Handle<M>, &'a [Command]) -> Task<'a> + Send + Sync>;
type Settle<M> = Box<dyn Fn(&Handle<M>) -> Task<'_, Result<(), Failure>> + Send + Sync>;

fn boxed<M: Machine>(
    execute: impl AsyncFn(&Handle<M>, &[Command]) -> Replies + Send + Sync + 'static,
) -> Execute<M> {
    let execute = Arc::new(execute);
    Box::new(move |node, commands| {
        let execute = Arc::clone(&execute);
        Box::pin(async move { execute(node, commands).await })
    })
}

/// A protocol's own fields of `status`, in snake case. They are also exported as metrics, and the
/// changes of all but numbers are logged.
pub type Fields = Vec<(&'static str, Value)>;

impl<M: Machine> Served<M> {
    /// `call` executes `CALL`. It usually parses the words, makes a request, and awaits the reply.
    pub fn new(
        deployment: Deployment<M>,
        call: impl AsyncFn(&Handle<M>, Words<'_>) -> Result<Json, Failure> + Send + Sync + 'static,
    ) -> Self {
        let served = Self::batched(deployment, async move |node, commands| {
            let Command::Call(words) = &commands[0] else {
                return vec![Err(Command::no_keys())];
            };
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            vec![call(node, Words::new(&words)).await.map(KeyReply::from)]
        });
        Self {
            commands_max: 1,
            settle: None,
            ..served
        }
    }

    /// `execute` gets the next commands of a connection, and executes as many of the first as it
    /// can keep in order, at least one. A command whose outcome it reports as unknown must never
    /// take effect after a later one.
    pub(crate) fn batched<F>(deployment: Deployment<M>, execute: F) -> Self
    where
        F: AsyncFn(&Handle<M>, &[Command]) -> Replies + Send + Sync + 'static,
    {
        Self {
            deployment,
            execute: boxed(execute),
            commands_max: BATCH_COMMANDS_MAX,
            settle: Some(Box::new(|_| Box::pin(ready(Ok(()))))),
            status: Arc::new(|_, _| Fields::new()),
            probes: Probes::default(),
            quorum: Arc::new(|_, all| (all, all.majority())),
            measure: |durable| Usage::of_data(bytes_of(&durable)),
            adds_data: Box::new(|_, _| Box::pin(ready(Ok(true)))),
            tombstones: None,
            leaves_record: |_, _| false,
        }
    }

    /// Like [`Served::batched`], for a protocol whose commands all go through a sequencer.
    pub(crate) fn sequenced<F>(deployment: Deployment<M>, execute: F) -> Self
    where
        M: Batched,
        F: AsyncFn(&Sequenced<M>, &[Command]) -> Replies + Send + Sync + 'static,
    {
        let sequenced = Arc::new(OnceLock::new());
        let attach = |node: &_| Sequenced::attach(node, runtime::Handle::try_current().ok());
        let same = Arc::clone(&sequenced);
        let settle: Settle<M> = Box::new(move |node| {
            let sequenced = Arc::clone(&same);
            Box::pin(async move {
                let sequenced = sequenced.get_or_init(|| attach(node));
                let settled = sequenced.run(sequenced::Task::Settle, |_| ()).await;
                settled.map_err(|_| CallError::Refused.into())
            })
        });
        Self {
            commands_max: M::LIMITS.commands,
            settle: Some(settle),
            ..Self::batched(deployment, async move |node, commands| {
                execute(sequenced.get_or_init(|| attach(node)), commands).await
            })
        }
    }

    /// `CALL` takes a [`Calls::Request`], and any reply is a success.
    pub fn calls(deployment: Deployment<M>) -> Self
    where
        M: Calls<Request: DeserializeOwned + Send, Reply: Serialize + Debug + Send>,
    {
        Self::calls_failing_if(deployment, |_| false)
    }

    /// Like [`Served::calls`], but a reply for which `is_failure` is true, such as that of an
    /// aborted transaction, is reported as [`Failure::Failed`].
    pub fn calls_failing_if(deployment: Deployment<M>, is_failure: fn(&M::Reply) -> bool) -> Self
    where
        M: Calls<Request: DeserializeOwned + Send, Reply: Serialize + Debug + Send>,
    {
        Self::new(deployment, async move |node, words| {
            let reply = node.call(words.parse()?).await?;
            Json::of(&reply).failed_if(is_failure(&reply))
        })
    }

    /// For a machine without [`Calls`]. `CALL` takes a [`Machine::Call`], in which the server fills
    /// in any field named `call_id`. The reply is the event that [answers](Machine::answered) the
    /// client request. For a request without an id it is `null`, once the request's changes are
    /// durable.
    pub fn machine(deployment: Deployment<M>) -> Self {
        Self::new(deployment, async |node, words| {
            let call: M::Call = words.with_call_id(fastrand::u64(..)).parse()?;
            let Some(event) = node.call_with(|_, _| call).await? else {
                return Ok(Json::of(&()));
            };
            let json = Json::of(&event).without_call_id();
            match M::answered(&event) {
                Some((_, Answer::Refused)) => Err(Failure::Refused(json.0)),
                Some((_, Answer::Unknown)) => Err(Failure::Unknown(json.0)),
                Some((_, Answer::Reply(()))) | None => Ok(json),
            }
        })
    }

    /// Adds `GET`, `SET`, `DEL` and `INCR`. `execute` answers a command that the store lacks, and a
    /// value that it cannot hold unchanged, with [`Failure::Invalid`].
    #[must_use]
    pub fn keys<F>(mut self, execute: F) -> Self
    where
        F: AsyncFn(&Handle<M>, KeyCommand) -> Result<KeyReply, Failure> + Send + Sync + 'static,
    {
        let call = self.execute;
        self.execute = boxed(async move |node, commands| match &commands[0] {
            Command::Key(command) => vec![execute(node, command.clone()).await],
            Command::Call(_) => call(node, commands).await,
        });
        self
    }

    /// Declares which requests of `CALL` may add data. Only those are refused while the data
    /// exceeds [its limit](crate::config::Config::stored_bytes_max), so `adds_data` should be false
    /// for reads and deletes. Without this, all are refused. `GET` and `DEL` never are.
    #[must_use]
    pub fn adding_data_if<R: DeserializeOwned + 'static>(
        mut self,
        adds_data: fn(&R) -> bool,
    ) -> Self {
        self.adds_data = Box::new(move |_, words| {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let words = Words::new(&words);
            // The request of `Served::machine` lacks its id.
            let request = words.parse().or_else(|_| words.with_call_id(0).parse());
            Box::pin(ready(request.map(|request| adds_data(&request))))
        });
        self
    }

    /// Declares that a node serves without its peers. By default, one that hears no majority of the
    /// nodes fails `status` and `/readyz`.
    #[must_use]
    pub fn without_quorum(self) -> Self {
        self.needing(|_, all| (all, 0))
    }

    pub(crate) fn needing(
        mut self,
        quorum: impl Fn(&State<M>, NodeSet) -> (NodeSet, usize) + Send + Sync + 'static,
    ) -> Self {
        self.quorum = Arc::new(quorum);
        self
    }

    /// Says, in the refusal of a full store, how long the record of a deleted key stays, as in "for
    /// ever".
    #[must_use]
    pub fn keeping_tombstones(mut self, how_long: &'static str) -> Self {
        self.tombstones = Some(how_long);
        self
    }

    /// Adds fields to `status`. `fields` runs on the node's thread, so it should be quick.
    #[must_use]
    pub fn status(mut self, fields: fn(&State<M>) -> Fields) -> Self {
        self.status = Arc::new(move |_, state| fields(state));
        self
    }
}

impl From<Json> for KeyReply {
    fn from(Json(text): Json) -> Self {
        Self::Value(Some(text))
    }
}

/// The reply to `CALL`, as JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Json(pub(crate) String);

impl Json {
    /// A reply that JSON cannot represent, such as a map with compound keys, becomes a string with
    /// its `Debug` output.
    pub fn of(reply: &(impl Serialize + Debug)) -> Self {
        Self(serde_json::to_string(reply).unwrap_or_else(|_| Self::quote(reply)))
    }

    /// Reports this reply as a success, or as a failure.
    ///
    /// # Errors
    ///
    /// [`Failure::Failed`], if `is_failure` is true.
    pub fn failed_if(self, is_failure: bool) -> Result<Self, Failure> {
        if is_failure {
            Err(Failure::Failed(self.0))
        } else {
            Ok(self)
        }
    }

    fn quote(reply: &dyn Debug) -> String {
        Value::from(format!("{reply:?}")).to_string()
    }

    /// The id of a client request is the server's own, and means nothing to the client.
    fn without_call_id(self) -> Self {
        let Ok(Value::Object(mut outer)) = serde_json::from_str(&self.0) else {
            return self;
        };
        if outer.remove("call_id").is_none()
            && let Some(Value::Object(fields)) = outer.values_mut().next()
        {
            fields.remove("call_id");
        }
        Self(Value::Object(outer).to_string())
    }
}
