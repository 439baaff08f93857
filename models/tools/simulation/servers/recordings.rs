//! Replays the recordings of real members, and checks the history of their clients.
//!
//! A [`recording`] has the inputs and outputs of one boot of one member. [`replay`] runs the inputs
//! through the machine, which must give the same outputs; a machine that signs needs its key for
//! that. [`check_history`] replays all recordings of a cluster, and checks across them that
//!
//! - members executed the same commands in the same order, if the protocol has a total order;
//! - the replies to clients are linearizable, or, if writes are ordered without consensus, that no
//!   quorum read returned an older value than an earlier quorum operation.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use quorate_check_history::Outcome;
use quorate_checker::histories::Verdict;
use quorate_machine::{CallId, NodeId, Output};
use quorate_protocols::storage::database::Stamp;
use quorate_server::ParseError;
use quorate_server::member::recording::{self, Entry, Recording};
use quorate_server::served::{
    Answer, Audit, BuiltIn, Command, Factory, FromSettings, Served, Visitor,
};
use quorate_server::settings::profile::Profile;
use quorate_server::settings::{Cluster, LocalMember, Settings};

use crate::cluster::{Guarantee, Subject};
use crate::history::{ClientHistory, check_store, effect, operation};
use crate::workload::Workload;

/// The reason why recordings did not pass their check.
#[derive(Debug, thiserror::Error)]
pub enum RecordingsError {
    /// No recording was given.
    #[error("there are no recordings")]
    Empty,
    /// A recording, or the configuration in its header, cannot be read.
    #[error("{path}: {error}")]
    Open {
        /// The file of the recording.
        path: PathBuf,
        /// The error in opening the file, or in decoding its header.
        error: Box<dyn Error + Send + Sync>,
    },
    /// The recordings are of different protocols.
    #[error("{path}: the protocol differs from that of the first recording")]
    MixedProtocols {
        /// The first file whose protocol differs.
        path: PathBuf,
    },
    /// A recording cannot be replayed, or disagrees with the machine or with another recording.
    #[error("{path}: {reason}")]
    Replay {
        /// The file of the recording.
        path: PathBuf,
        /// A description of the obstacle or the disagreement.
        reason: String,
    },
    /// The clients' history violates the protocol's guarantee, or could not be checked.
    #[error("{reason}")]
    History {
        /// The name of the recordings' protocol.
        protocol: &'static str,
        /// A description of the offending calls, or of the obstacle to the check.
        reason: String,
    },
}

/// Replays a recording, and describes it in a line.
///
/// # Errors
///
/// If an output differs, or the recording cannot be used.
pub fn replay(path: &Path, protocols: &Protocols) -> Result<String, RecordingsError> {
    let Opened {
        recording,
        settings,
        cluster,
    } = open(path, protocols)?;
    let replay = Replay {
        recording,
        settings,
        cluster: &cluster,
    };
    let replayed = protocols
        .known(cluster.protocol)
        .reader
        .replay(replay)
        .map_err(|why| replay_failed(path, why))?;
    Ok(format!("{}: {replayed}", path.display()))
}

/// The result of a check that found no violation.
#[derive(Debug)]
pub struct Checked {
    /// The description of the checks, one to a line.
    pub report: String,
    /// True if no reply to a client could have shown a violation.
    pub is_vacuous: bool,
}

/// Like [`examine`], but returns only the report, and does not say whether any reply could have
/// shown a violation. This is for callers that check the progress of the cluster themselves.
///
/// # Errors
///
/// As [`examine`].
pub fn check_history(
    paths: &[PathBuf],
    clock_error_us: u64,
    protocols: &Protocols,
) -> Result<String, RecordingsError> {
    examine(paths, clock_error_us, protocols).map(|checked| checked.report)
}

/// Replays all recordings of a cluster, checks the history of its clients, and describes both.
///
/// The clocks of the members' machines may differ by `clock_error_us` microseconds. Each call is
/// widened by that time at both ends, so that a clock error cannot put concurrent calls in order.
///
/// # Errors
///
/// If an output differs, a guarantee is violated, or a recording cannot be used.
pub fn examine(
    paths: &[PathBuf],
    clock_error_us: u64,
    protocols: &Protocols,
) -> Result<Checked, RecordingsError> {
    let mut report = Vec::new();
    let mut events = Vec::new();
    let mut executed = Executed::default();
    let mut protocol: Option<Profile> = None;
    let mut orders_writes = false;
    for (boot, path) in paths.iter().enumerate() {
        report.push(replay(path, protocols)?);
        let Opened {
            recording,
            settings,
            cluster,
        } = open(path, protocols)?;
        if protocol.is_some_and(|protocol| protocol != cluster.protocol) {
            return Err(RecordingsError::MixedProtocols { path: path.clone() });
        }
        protocol = Some(cluster.protocol);
        let collect = Collect {
            recording,
            cluster: &cluster,
            boot,
            node: settings.id.unwrap_or(0),
            clock_error_us,
            events: &mut events,
            executed: &mut executed,
        };
        orders_writes = protocols
            .known(cluster.protocol)
            .reader
            .collect(collect)
            .map_err(|why| replay_failed(path, why))?;
    }
    let protocol = &protocols
        .known(protocol.ok_or(RecordingsError::Empty)?)
        .subject;
    // A request and a reply at the same time are concurrent, so requests are sorted first.
    events.sort_by_key(|event| (event.at_us, matches!(event.kind, EventKind::Reply(..))));
    if let Some((last, _)) = executed.0.last_key_value() {
        let count = executed.0.len();
        report.push(format!(
            "all members executed the same commands at {count} positions, up to {last}"
        ));
    }
    let in_history = |reason| RecordingsError::History {
        protocol: protocol.name(),
        reason,
    };
    let is_unanswered = !events.iter().any(is_answer);
    let clients = if let Some(workload) = protocol.workload() {
        Checked {
            report: client_history(events).fits(workload).map_err(in_history)?,
            is_vacuous: is_unanswered,
        }
    } else if orders_writes {
        check_quorum_reads(events).map_err(in_history)?
    } else if protocol.promises().guarantee == Guarantee::Linearizable {
        check_linearizable(paths, clock_error_us).map_err(in_history)?
    } else {
        let name = protocol.name();
        Checked {
            report: format!("{name} is not linearizable: its clients' history is not checked"),
            is_vacuous: is_unanswered,
        }
    };
    report.push(clients.report);
    Ok(Checked {
        report: report.join("\n"),
        is_vacuous: clients.is_vacuous,
    })
}

/// True for a reply that gives the result of a command, and not a refusal or an unknown outcome.
fn is_answer(event: &ClientEvent) -> bool {
    let EventKind::Reply(answer, _) = &event.kind else {
        return false;
    };
    !matches!(
        answer,
        Answer::NotLeader(_)
            | Answer::Busy
            | Answer::Refused(_)
            | Answer::RefusedHere
            | Answer::Unanswered
            | Answer::Unknown
            | Answer::UnknownForGood
            | Answer::GivenUp(_)
            | Answer::ReplyLost
            | Answer::Declined(_)
            | Answer::Forgotten
    )
}

fn replay_failed(path: &Path, reason: String) -> RecordingsError {
    RecordingsError::Replay {
        path: path.to_owned(),
        reason,
    }
}

/// A recording, with the configuration that its header holds.
struct Opened {
    recording: Recording,
    settings: Settings,
    cluster: Cluster,
}

fn open(path: &Path, protocols: &Protocols) -> Result<Opened, RecordingsError> {
    let open = || -> Result<_, Box<dyn Error + Send + Sync>> {
        let recording = Recording::open(BufReader::new(File::open(path)?))?;
        let settings = recording::settings(&recording)?;
        let cluster = settings.cluster(&protocols.profiles())?;
        Ok(Opened {
            recording,
            settings,
            cluster,
        })
    };
    open().map_err(|error| RecordingsError::Open {
        path: path.to_owned(),
        error,
    })
}

struct Replay<'a> {
    recording: Recording,
    settings: Settings,
    cluster: &'a Cluster,
}

impl Replay<'_> {
    fn run<M: Served>(mut self, factory: &Factory<M>) -> Result<String, String> {
        let node = NodeId(self.settings.id.unwrap_or(0));
        let address = self.cluster.members.get(&node);
        let local = LocalMember {
            node,
            listen: *address.ok_or_else(|| format!("{node} is not a member of its cluster"))?,
            clients: None,
            admin: None,
            data: PathBuf::new(),
            key: self.settings.key,
        };
        let machine = factory.configured(self.cluster, &local);
        let machine =
            machine.map_err(|error| format!("the recording cannot be replayed: {error}"))?;
        let replayed =
            recording::replay(&machine, &mut self.recording).map_err(|error| error.to_string())?;
        let steps = replayed.steps;
        let outputs = replayed.outputs;
        let unsent = replayed.unsent;
        Ok(format!(
            "{node} of {}: {steps} steps gave the {outputs} recorded outputs, and {unsent} that \
             were never sent",
            self.cluster.protocol.name,
        ))
    }
}

/// The commands that members executed, by their position in the common order, with the first member
/// that executed each.
#[derive(Default)]
struct Executed(BTreeMap<u64, (NodeId, String)>);

impl Executed {
    /// Adds a command that a node executed at `position`. `last` is the position of the previous
    /// command in the same boot, and is updated.
    fn add(
        &mut self,
        node: NodeId,
        last: &mut Option<u64>,
        position: u64,
        command: String,
    ) -> Result<(), String> {
        if let Some(last) = last.filter(|last| position <= *last) {
            return Err(format!(
                "{node} executed position {position} after position {last}"
            ));
        }
        *last = Some(position);
        let first = self.0.entry(position);
        let (first, known) = first.or_insert_with(|| (node, command.clone()));
        if *known == command {
            return Ok(());
        }
        Err(format!(
            "at position {position}, {node} executed\n  {command}\nand {first}\n  {known}"
        ))
    }
}

/// A request or a reply of a member.
struct ClientEvent {
    at_us: u64,
    boot: usize,
    node: u64,
    call_id: CallId,
    kind: EventKind,
}

enum EventKind {
    Request(Command),
    /// An answer. If the protocol orders the writes of each key by version, also the version that
    /// the command wrote or read.
    Reply(Answer, Option<Stamp>),
}

/// Collects the events of a recording.
struct Collect<'a> {
    recording: Recording,
    cluster: &'a Cluster,
    boot: usize,
    node: u64,
    clock_error_us: u64,
    events: &'a mut Vec<ClientEvent>,
    executed: &'a mut Executed,
}

impl Collect<'_> {
    fn run<M: Served>(mut self, audit: Option<&dyn Audit<M>>) -> Result<(), String> {
        let booted_at = self.recording.header.booted_at_us;
        let mut last = None;
        let mut quorum_calls: BTreeSet<CallId> = BTreeSet::new();
        let mut versions: BTreeMap<CallId, Stamp> = BTreeMap::new();
        while let Some(entry) = self
            .recording
            .observation::<M, _, _>()
            .map_err(|error| error.to_string())?
        {
            let (at_us, call_id, kind) = match entry {
                Entry::Request {
                    at_us,
                    call_id,
                    command,
                } => {
                    if quorum_key(&command).is_some() {
                        quorum_calls.insert(call_id);
                    }
                    let at_us = (booted_at + at_us).saturating_sub(self.clock_error_us);
                    (at_us, call_id, EventKind::Request(command))
                }
                Entry::Reply {
                    at_us,
                    call_id,
                    answer,
                } => {
                    let at_us = booted_at + at_us + self.clock_error_us;
                    let version = versions.remove(&call_id);
                    (at_us, call_id, EventKind::Reply(answer, version))
                }
                Entry::Outputs { outputs, .. } => {
                    let Some(audit) = audit else { continue };
                    for event in outputs.into_iter().filter_map(event::<M>) {
                        if let Some((call_id, _)) = M::answered(&event)
                            && quorum_calls.remove(&call_id)
                            && let Some(version) = audit.version(&event)
                        {
                            versions.insert(call_id, version);
                        }
                        if let Some((position, command)) = audit.executed(&event) {
                            let node = NodeId(self.node);
                            self.executed.add(node, &mut last, position, command)?;
                        }
                    }
                    continue;
                }
                Entry::Boot(_) | Entry::Inputs { .. } | Entry::Choices(_) => continue,
            };
            self.events.push(ClientEvent {
                at_us,
                boot: self.boot,
                node: self.node,
                call_id,
                kind,
            });
        }
        Ok(())
    }
}

fn event<M: Served>(output: Output<M>) -> Option<M::Event> {
    match output {
        Output::Event(event) => Some(event),
        Output::Send { .. } | Output::SetTimer(_) | Output::CancelTimer(_) => None,
    }
}

fn check_linearizable(paths: &[PathBuf], clock_error_us: u64) -> Result<Checked, String> {
    let history =
        quorate_check_history::read(paths, clock_error_us.try_into().unwrap_or(usize::MAX))
            .map_err(|error| error.to_string())?;
    let verdict = check_store(&history)
        .map_err(|why| why + "\n`cargo check-history --html FILE` draws the recordings")?;
    let calls = history.records.len();
    let replied = history
        .records
        .iter()
        .filter(|call| matches!(call.outcome, Outcome::Ok(_)))
        .count();
    let report = format!(
        "{calls} operations of clients, of which {replied} were answered, are linearizable"
    );
    Ok(Checked {
        report,
        is_vacuous: verdict != Verdict::Valid,
    })
}

/// The protocols that a program can test, each with the code that reads its recordings.
pub struct Protocols(Vec<Known>);

struct Known {
    subject: Subject,
    reader: Box<dyn Reader>,
}

impl Protocols {
    /// The built-in protocols, if the server has its feature `built-in`.
    pub fn built_in() -> Self {
        let readers = BuiltIn::visit_each(Erase).into_iter();
        let known = readers.map(|(protocol, reader)| Known {
            subject: protocol.into(),
            reader,
        });
        Self(known.collect())
    }

    /// Adds a protocol of your own in front of the others, as the server's registry does.
    #[must_use]
    pub fn with<M: Served>(mut self, factory: Factory<M>, workload: Workload) -> Self {
        let known = Known {
            subject: Subject::own(factory.clone(), workload),
            reader: Box::new(factory),
        };
        self.0.insert(0, known);
        self
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.0.iter().map(|known| &known.subject)
    }

    pub(crate) fn profiles(&self) -> Vec<Profile> {
        self.subjects().map(Subject::profile).collect()
    }

    /// The protocol with this name. Without a name, this is the first.
    pub(crate) fn select(&self, name: Option<&str>) -> Result<Subject, ParseError> {
        let profile = Profile::select(&self.profiles(), name)?;
        Ok(self.known(profile).subject.clone())
    }

    fn known(&self, profile: Profile) -> &Known {
        let found = self
            .0
            .iter()
            .find(|it| it.subject.profile().name == profile.name);
        found.expect("the profile was selected among these")
    }
}

/// The functions that read the recordings of one protocol, with the type of its machine erased.
trait Reader {
    fn replay(&self, replay: Replay<'_>) -> Result<String, String>;
    /// Returns true if the protocol orders the writes of each key by their versions.
    fn collect(&self, collect: Collect<'_>) -> Result<bool, String>;
}

impl<M: Served> Reader for Factory<M> {
    fn replay(&self, replay: Replay<'_>) -> Result<String, String> {
        replay.run(self)
    }

    fn collect(&self, collect: Collect<'_>) -> Result<bool, String> {
        let machine = self.machine(collect.cluster, NodeId(collect.node));
        let audit = machine.as_audit();
        collect.run(audit)?;
        Ok(audit.is_some_and(Audit::orders_writes))
    }
}

#[derive(Clone, Copy)]
struct Erase;

impl Visitor for Erase {
    type Output = Box<dyn Reader>;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output {
        Box::new(factory)
    }
}

fn client_history(events: Vec<ClientEvent>) -> ClientHistory {
    let named_key = |event: &ClientEvent| match &event.kind {
        EventKind::Request(command) => Some(operation(command)?.key().clone()),
        EventKind::Reply(..) => None,
    };
    let keys: BTreeSet<String> = events.iter().filter_map(named_key).collect();
    let mut history = ClientHistory::default();
    let mut open = BTreeMap::new();
    for event in events {
        let id = (event.boot, event.call_id);
        match (event.kind, open.remove(&id)) {
            (EventKind::Request(command), _) => {
                // Each key is checked separately, so a flush is recorded as a delete of every key.
                let commands = if matches!(&command, Command::Call(it) if it == recording::FLUSH) {
                    let keys = keys.iter().cloned();
                    keys.map(|key| Command::Delete { key }).collect()
                } else {
                    vec![command]
                };
                let calls = commands
                    .into_iter()
                    .filter_map(|command| Some((history.call(operation(&command)?), command)));
                open.insert(id, calls.collect::<Vec<_>>());
            }
            (EventKind::Reply(answer, _), calls) => {
                for (call, command) in calls.into_iter().flatten() {
                    history.end(call, effect(&command, answer.clone()));
                }
            }
        }
    }
    history
}

/// Checks that each quorum read returns at least the version that any quorum operation had written
/// or read before the read began.
fn check_quorum_reads(events: Vec<ClientEvent>) -> Result<Checked, String> {
    let mut writes = 0;
    let mut reads = 0;
    let mut unknown = 0;
    let mut newest: BTreeMap<String, Option<Stamp>> = BTreeMap::new();
    let mut pending = BTreeMap::new();
    for event in events {
        let call = (event.boot, event.call_id);
        let (answer, version) = match event.kind {
            EventKind::Request(command) => {
                if let Some(key) = quorum_key(&command) {
                    let least = newest.get(key).copied().flatten();
                    pending.insert(call, (command, least));
                }
                continue;
            }
            EventKind::Reply(answer, version) => (answer, version),
        };
        let Some((command, least)) = pending.remove(&call) else {
            continue;
        };
        let key = quorum_key(&command).unwrap_or_default();
        match answer {
            Answer::Value(value) => {
                reads += 1;
                if version < least {
                    let node = event.node;
                    return Err(format!(
                        "n{node} read {key} as {value:?}, version {version:?}, after {least:?}"
                    ));
                }
            }
            Answer::Done => writes += 1,
            Answer::Unknown
            | Answer::UnknownForGood
            | Answer::Forgotten
            | Answer::GivenUp(_)
            | Answer::ReplyLost => {
                unknown += usize::from(!command.is_read());
                continue;
            }
            Answer::Siblings(_)
            | Answer::Aged { .. }
            | Answer::Stored
            | Answer::Number(_)
            | Answer::Swapped(_)
            | Answer::NotLeader(_)
            | Answer::Busy
            | Answer::Declined(_)
            | Answer::Refused(_)
            | Answer::RefusedHere
            | Answer::Items(_)
            | Answer::Batch(_)
            | Answer::Encoded(_)
            | Answer::Unanswered => continue,
        }
        let newest = newest.entry(key.to_owned()).or_default();
        *newest = (*newest).max(version);
    }
    let report = format!(
        "{writes} quorum writes were acknowledged, and {unknown} may have taken effect; \
         none of {reads} quorum reads returned an older version than an earlier operation"
    );
    Ok(Checked {
        report,
        is_vacuous: reads == 0,
    })
}

/// The key of a quorum read or write. None for other commands, and for a key with `@`, by which a
/// client asks for another consistency level.
fn quorum_key(command: &Command) -> Option<&str> {
    match command {
        Command::Get { key } | Command::Set { key, .. } => (!key.contains('@')).then_some(key),
        // A deleted key may be forgotten together with its version.
        Command::Delete { .. }
        | Command::CompareAndSwap { .. }
        | Command::Add { .. }
        | Command::Exchange { .. }
        | Command::Members(_)
        | Command::Call(_)
        | Command::Encoded(_)
        | Command::Batch(_)
        | Command::Append { .. }
        | Command::Page { .. }
        | Command::TransferLeadership(_) => None,
    }
}
