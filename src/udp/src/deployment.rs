//! Builds a node's machine, and starts it on a socket and a journal.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use quorate_journal::{Directory, Identity, Journal, JournalError, Problem, Start};
use quorate_machine::encoding::encode_unchecked;
use quorate_machine::protocol::{Member, Protocol};
use quorate_machine::{Machine, NodeId, NodeSet};
use serde::Serialize;
use serde_json::Value;

use crate::clock;
use crate::description::Description;
use crate::event_loop::{EventLoop, Io, Stop, catch_panic};
use crate::handle::Handle;
use crate::keys::{Ed25519, random_bytes};
use crate::network::Transport;
use crate::network::guarded::Guarded;
use crate::options::Options;
use crate::rollback_guard::Guard;

/// The version of the adapter's own messages. Nodes of different versions refuse each other.
const VERSION: u32 = 2;

/// The last argument is the length of the longest message.
type Build<M> =
    dyn Fn(NodeId, NodeSet, Option<Ed25519>, usize) -> Result<M, StartError> + Send + Sync;

/// A protocol under its name, with the function that builds each node's machine.
///
/// A node refuses journals and datagrams that have another name, other parameters, another cluster
/// id or another number of *founders*, the cluster's initial members. If the protocol signs, that
/// also holds for the founders' keys.
#[derive(Clone)]
pub struct Deployment<M> {
    name: String,
    version: u32,
    parameters: Vec<u8>,
    /// The parameters as an error shows them.
    shown_parameters: Value,
    /// True if the name is that of an existing cluster, and so says nothing about the protocol.
    has_adopted_name: bool,
    signs: bool,
    build: Arc<Build<M>>,
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The options have this mistake.
    #[error("{0}")]
    Options(String),
    /// The transport cannot be set up.
    #[error("cannot listen on {0}: {1}")]
    Bind(std::net::SocketAddr, io::Error),
    /// The journal cannot be used. It was not changed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The journal was written with other [parameters](Deployment::parameters) or founders. It was
    /// not changed.
    #[error(
        "the journal in {} was written with other members or parameters: {differences}",
        path.display()
    )]
    OtherParameters {
        /// The journal's directory.
        path: PathBuf,
        /// Each parameter that differs, with both values and the remedy.
        differences: String,
    },
    /// The operating system gives no thread, or no random numbers.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// The machine failed while it was built or booted.
    #[error(transparent)]
    Stopped(#[from] Stop),
}

impl<P: Protocol> Deployment<Member<P>> {
    /// Deploys a [`Protocol`] with the settings that [`Protocol::deployed`] returns. Those are the
    /// [parameters](Self::parameters), apart from any that have `#[serde(skip)]`.
    pub fn protocol(name: &str, protocol: &P) -> Self {
        Self::exact_protocol(name, protocol.deployed())
    }

    /// Like [`Deployment::protocol`], but with the settings that `protocol` has.
    pub fn exact_protocol(name: &str, protocol: P) -> Self {
        Self {
            name: name.into(),
            version: P::VERSION,
            parameters: encode_unchecked(&protocol),
            shown_parameters: serde_json::to_value(&protocol).unwrap_or_default(),
            has_adopted_name: false,
            signs: P::SIGNS,
            build: Arc::new(move |id, members, signer, bytes_max| {
                if !members.contains(id) {
                    let mistake =
                        format!("{id} is no founder, and this protocol has fixed members");
                    return Err(StartError::Options(mistake));
                }
                let protocol = protocol.clone().with_message_limit(bytes_max);
                let member = Member::new(protocol, id, members);
                Ok(match signer {
                    Some(signer) => member.with_signer(signer),
                    None => member,
                })
            }),
        }
    }
}

impl<M: Machine> Deployment<M> {
    /// Deploys any [`Machine`]. `build` gets the id of a node and the ids of the founders.
    pub fn machine(
        name: &str,
        build: impl Fn(NodeId, NodeSet) -> M + Send + Sync + 'static,
    ) -> Self {
        Self::new(
            name,
            false,
            Arc::new(move |id, members, _, _| Ok(build(id, members))),
        )
    }

    /// Like [`Deployment::machine`], for a machine that signs. Its nodes need [`Options::keys`].
    pub fn signing(
        name: &str,
        build: impl Fn(NodeId, NodeSet, Ed25519) -> M + Send + Sync + 'static,
    ) -> Self {
        let build = move |id, members, signer: Option<_>, _| {
            Ok(build(
                id,
                members,
                signer.expect("a node that signs has keys"),
            ))
        };
        Self::new(name, true, Arc::new(build))
    }

    fn new(name: &str, signs: bool, build: Arc<Build<M>>) -> Self {
        Self {
            name: name.into(),
            version: 1,
            parameters: Vec::new(),
            shown_parameters: Value::Null,
            has_adopted_name: false,
            signs,
            build,
        }
    }

    /// Declares the settings on which all nodes must agree for ever, such as the sizes of quorums.
    /// Their encodings are compared, so they must hold no hash table, whose order varies.
    #[must_use]
    pub fn parameters(mut self, parameters: &impl Serialize) -> Self {
        self.parameters = encode_unchecked(parameters);
        self.shown_parameters = serde_json::to_value(parameters).unwrap_or_default();
        self
    }

    /// Names the [parameters](Self::parameters) for errors, if they are a tuple.
    #[must_use]
    pub fn parameter_names(mut self, names: &[&str]) -> Self {
        if let Value::Array(values) = self.shown_parameters {
            self.shown_parameters = names.iter().copied().zip(values).collect();
        }
        self
    }

    /// Deploys the protocol under the name that an existing cluster has. A node then refuses a
    /// journal that is known to have been written by another type of machine.
    #[must_use]
    pub fn adopting_name(mut self, name: &str) -> Self {
        self.has_adopted_name |= self.name != name;
        self.name = name.into();
        self
    }

    /// Nodes of different versions ignore each other, but keep their journals. The default is 1.
    #[must_use]
    pub fn version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }

    /// The protocol's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The label of a node's journal.
    pub fn identity(&self, options: &Options) -> Identity {
        let founder_keys: Vec<String> = options
            .keys
            .iter()
            .filter(|_| self.signs)
            .flat_map(|keys| keys.public.range(..NodeId(options.founders as u64)))
            .map(|(_, key)| key.to_string())
            .collect();
        let agreed = (&self.parameters, options.founders, founder_keys);
        Identity {
            cluster: options.cluster,
            protocol: self.name.clone(),
            parameters_digest: crc32fast::hash(&encode_unchecked(&agreed)),
            node: options.node,
        }
    }

    /// Creates the empty journal of a node that has never run.
    ///
    /// Never call this because a journal is missing. A node that has lost its disk has forgotten
    /// its votes and acknowledgements, and must not take part again under its id.
    ///
    /// # Errors
    ///
    /// If the options are invalid, or if a journal exists already or cannot be written.
    pub fn bootstrap(&self, options: &Options) -> Result<(), StartError> {
        self.build(options, usize::MAX)?;
        self.open_journal(options, Start::Bootstrap).map(drop)
    }

    /// Recovers a node from its journal, and runs it on a thread of its own.
    ///
    /// `bind` makes the transport, as [`Udp::bind`](crate::Udp::bind) does. It gets the cluster's
    /// fingerprint, and must keep out the nodes that have another one.
    ///
    /// # Errors
    ///
    /// If the options are invalid, the journal cannot be used, or the address cannot be bound.
    pub fn start<T: Transport + 'static>(
        &self,
        options: &Options,
        bind: impl FnOnce(&Options, u32) -> io::Result<T>,
    ) -> Result<Handle<M>, StartError> {
        self.build(options, usize::MAX)?;
        let (journal, durable) = self.open_journal(options, Start::Recover)?;
        let address = options.listen_address()?;
        let fingerprint = crc32fast::hash(&encode_unchecked(&(
            self.context(options),
            self.version,
            VERSION,
        )));
        let transport =
            bind(options, fingerprint).map_err(|error| StartError::Bind(address, error))?;
        // Journals of format 6 had their tokens in this subdirectory.
        let _ = fs::remove_dir_all(options.data.join("starts"));
        let io = Io {
            transport: Box::new(transport),
            journal,
            durable,
            clock: clock::system(),
            seed: u64::from_le_bytes(random_bytes()?),
        };
        let (mut handle, event_loop) = self.boot(options, io)?;
        handle.spawn(event_loop)?;
        Ok(handle)
    }

    /// Boots a node on any network, disk and clock, and leaves it to the caller to drive the event
    /// loop.
    ///
    /// # Errors
    ///
    /// If the options are invalid, or the machine or the disk fails during the boot.
    pub fn boot(
        &self,
        options: &Options,
        io: Io<M>,
    ) -> Result<(Handle<M>, EventLoop<M>), StartError> {
        let machine = self.build(options, io.transport.message_bytes_max())?;
        let guard = Guard {
            me: options.node,
            start: io.seed,
            peers: options.nodes().filter(|id| *id != options.node).collect(),
            signer: self.signer(options).map(|signer| Arc::new(signer) as _),
        };
        let guard = Guarded::boot(guard, &io.journal).map_err(|error| JournalError {
            path: options.data.clone(),
            problem: Problem::Undecodable(error.to_string()),
        })?;
        let (handle, callers) = Handle::new(options, io.transport.waker(), !io.seed);
        let booted = catch_panic(|| EventLoop::boot(machine, options.node, io, guard, callers));
        Ok((handle, booted.map_err(Stop::Panic)??))
    }

    /// Checks the options, and builds the node's machine.
    fn build(&self, options: &Options, message_bytes_max: usize) -> Result<M, StartError> {
        if let Some(mistake) = options.mistake() {
            return Err(StartError::Options(mistake));
        }
        if self.signs && options.keys.is_none() {
            let mistake = format!("{} signs its messages: give the node its keys", self.name);
            return Err(StartError::Options(mistake));
        }
        let signer = self.signer(options);
        let members = NodeSet::first(options.founders);
        let build = || (self.build)(options.node, members, signer, message_bytes_max);
        catch_panic(build).map_err(Stop::Panic)?
    }

    fn signer(&self, options: &Options) -> Option<Ed25519> {
        let context = self.context(options);
        options.keys.clone().map(|keys| Ed25519 { keys, context })
    }

    /// The part of the identity that all nodes share.
    fn context(&self, options: &Options) -> Vec<u8> {
        let digest = self.identity(options).parameters_digest;
        encode_unchecked(&("quorate", options.cluster, &self.name, digest))
    }

    fn open_journal(
        &self,
        options: &Options,
        start: Start,
    ) -> Result<(Journal<M::Durable>, M::Durable), StartError> {
        let directory = Box::new(Directory::lock(&options.data, start)?);
        let description = Description::new::<M>(options.founders, self.shown_parameters.clone());
        let stored = Description::load(&options.data).filter(|_| self.has_adopted_name);
        if let Some(other) = stored.filter(|stored| stored.machine != description.machine) {
            let problem = Problem::OtherProtocol(format!("{} ({})", self.name, other.machine));
            let path = options.data.clone();
            return Err(JournalError { path, problem }.into());
        }
        match Journal::open(directory, &self.identity(options), start) {
            Err(error) if matches!(error.problem, Problem::OtherParameters) => {
                Err(StartError::OtherParameters {
                    path: options.data.clone(),
                    differences: description.differences(&options.data),
                })
            }
            opened => Ok(opened.inspect(|_| description.store(&options.data))?),
        }
    }
}
