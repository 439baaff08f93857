//! Serves a [`StateMachine`] of your own, on the Raft that serves the keyspace.

use std::any::type_name;
use std::env;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::sync::{Arc, LazyLock};

use quorate_machine::encoding::Unencodable;
pub use quorate_protocols::consensus::raft::StateMachine;
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::consensus::raft::{
    self, Applied, Encoded, EncodingError, Guard, Image, Instruction, Panicked, Store,
};
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::kv::{Digest, Operation, Reply};
use quorate_runtime::{Identity, Panic, catch_panic};

use super::built_in::raft::{Front, PROFILE};
use super::own::{NO_KEYS, parse, to_json};
use super::{
    Answer, Command, Factory, FromSettings, Line, MachineStatus, StateChecksum, imported, key_value,
};
use crate::settings::profile::{Data, Profile};

/// The application that executes `S` in a server.
pub type Whole<S> = raft::Whole<S, Catching>;

/// The guard that turns a panic of the state machine into an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Catching;

impl Guard for Catching {
    fn run<T>(code: impl FnOnce() -> T) -> Result<T, Panicked> {
        catch_panic(code).map_err(|Panic { message }| Panicked { message })
    }
}

/// A checksum of this process's executable, or `None` if that cannot be read.
static EXECUTABLE: LazyLock<Option<u32>> = LazyLock::new(|| {
    let mut file = BufReader::new(File::open(env::current_exe().ok()?).ok()?);
    let mut checksum = crc32fast::Hasher::new();
    while let block @ [_, ..] = file.fill_buf().ok()? {
        checksum.update(block);
        let length = block.len();
        file.consume(length);
    }
    Some(checksum.finalize())
});

/// The factory that serves the state machine `S` under `name`, with all operations of `raft`.
pub fn factory<S: StateMachine>(name: &'static str) -> Factory<Server<Whole<S>>> {
    let profile = Profile {
        name,
        data: Data::Calls,
        ..PROFILE
    };
    let identity = move |cluster: &_, node| {
        // A member that starts needs its identity. Later, the file may hold the next release.
        LazyLock::force(&EXECUTABLE);
        // Journals that hold commands by position, and not by name, have no `named` in their label.
        let label = format!("{}/named/{name}", Server::<Whole<S>>::VERSION);
        let parameters = Server::<Whole<S>>::cluster_parameters(cluster);
        Identity {
            // Two members connect if they have a version in common, and learn the latest one.
            revisions: Whole::<S>::oldest_version()..=S::VERSION,
            ..Identity::new(cluster.id, &label, &parameters, node)
        }
    };
    Factory {
        identity: Arc::new(identity),
        ..Factory::new(profile)
    }
}

/// Encodes a command of the state machine, so that a `Handle` can give it to its member.
///
/// # Errors
///
/// If the command does not survive its encoding.
pub(crate) fn call<S: StateMachine>(command: &S::Command) -> Result<Command, Unencodable> {
    Ok(encoded(&instruction::<S>(command)?))
}

fn instruction<S: StateMachine>(command: &S::Command) -> Result<Instruction<S>, Unencodable> {
    Encoded::command::<S>(command).map(Instruction::Command)
}

/// Decodes the content of an [`Answer::Encoded`], unless this program lacks the reply's version.
pub(crate) fn reply<S: StateMachine>(bytes: &[u8]) -> Option<S::Reply> {
    let reply: Encoded<S::Reply> = postcard::from_bytes(bytes).ok()?;
    reply.reply::<S>()
}

fn encoded<S: StateMachine>(instruction: &Instruction<S>) -> Command {
    Command::Encoded(bytes_of(instruction))
}

fn bytes_of(value: &impl serde::Serialize) -> Bytes {
    Bytes::from(&postcard::to_stdvec(value).expect("plain data has an encoding"))
}

/// Reads a part of an exported state, which `quorate import` writes as a key with its value.
fn import<S: StateMachine>(key: &str, value: &str) -> Option<Instruction<S>> {
    let image: Image = serde_json::from_str(key).ok()?;
    let is_known = (Whole::<S>::oldest_version()..=S::VERSION).contains(&image.version);
    let bytes = Bytes::from(&hex::decode(value).ok()?);
    is_known.then_some(Instruction::Import(image, bytes))
}

impl<S: StateMachine> Front for Whole<S> {
    fn operation(&self, command: Command) -> Result<(Instruction<S>, bool), Answer> {
        let refused = |why: &dyn ToString| Answer::Refused(why.to_string());
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others concern keys")]
        let mut instruction = match command {
            Command::Call(text) => {
                let parsed = catch_panic(|| {
                    let command = parse(&text).map_err(|error| refused(&error))?;
                    instruction::<S>(&command).map_err(|error| refused(&error))
                });
                parsed
                    .map_err(|panic| Answer::Refused(format!("reading it panicked: {panic}")))??
            }
            Command::Encoded(bytes) => postcard::from_bytes(&bytes).map_err(|it| refused(&it))?,
            // The operator's procedures read the empty key to confirm a leader. An upgrade to
            // version 0 serves as that read, since it changes nothing.
            Command::Get { key } if key.is_empty() => return Ok((Instruction::Upgrade(0), true)),
            // An export of this state has no replies to request ids.
            Command::Get { key } if key.starts_with(imported::PREFIX) => {
                return Err(Answer::Value(None));
            }
            Command::Set { key, value } => import(&key, &value).ok_or(refused(&format!(
                "{NO_KEYS}, and import only states of a version that this program has"
            )))?,
            _ => return Err(refused(&NO_KEYS)),
        };
        let Instruction::Command(command) = &mut instruction else {
            return Ok((instruction, false));
        };
        if !self.admits(command) {
            return Err(Answer::Declined(format!(
                "the state still has version {}, which lacks this command: see that all members \
                 run the new program",
                self.current_version()
            )));
        }
        match self.try_read(command) {
            // Under a request id it would go to `apply`, which is likely to panic on it too.
            Some(Applied::ReadFailed(why)) => Err(Answer::Refused(why)),
            reply => Ok((instruction, reply.is_some())),
        }
    }

    fn answer(reply: Applied<S>) -> Answer {
        match reply {
            Applied::Reply(reply) => Answer::Encoded(bytes_of(&reply)),
            Applied::Kept(_, reply) => Self::answer(*reply),
            Applied::ReplyLost => Answer::ReplyLost,
            Applied::ReadFailed(why) => Answer::Refused(why),
            Applied::Done => Answer::Done,
            Applied::Conflict => key_value::answer(Reply::Conflict),
            Applied::Forgotten => key_value::answer(Reply::Forgotten),
            Applied::OtherVersion(version) => Answer::Refused(format!(
                "the state has version {version}, which lacks this command"
            )),
            Applied::NotARead => Answer::Declined("this member lags behind the leader".into()),
            Applied::NotImported => Answer::Refused(
                "the cluster has a state already, or the parts form none: import into a new \
                 cluster"
                    .into(),
            ),
        }
    }

    fn fit(answer: Answer, command: &Command) -> Answer {
        let (Answer::Encoded(bytes), Command::Call(_)) = (&answer, command) else {
            return answer;
        };
        let json = catch_panic(|| reply::<S>(bytes).map(|it| to_json(&it)));
        let json = json.ok().flatten();
        json.map_or(Answer::ReplyLost, |it| Answer::Value(Some(it)))
    }

    fn snapshot_fault(&self) -> Option<&str> {
        self.snapshot_fault()
    }

    fn checksum(&self) -> Option<StateChecksum> {
        // Tests run several releases in one executable.
        let program = Digest::of(&((*EXECUTABLE)?, type_name::<S>())).0;
        let raft::Checksum {
            command_count,
            hash,
        } = self.checksum()?;
        Some(StateChecksum {
            program,
            command_count,
            hash,
        })
    }

    fn has_panicked(&self) -> bool {
        self.has_panicked()
    }

    fn add_status(&self, status: &mut MachineStatus) {
        let version = self.current_version().into();
        status.details.push(Line::number("state_version", version));
    }

    fn export(store: &Store<Self>) -> Result<Keyspace, EncodingError> {
        let mut keyspace = Keyspace::default();
        for (image, part) in store.values.export()? {
            let key = to_json(&image);
            let value = hex::encode(&part);
            keyspace.execute(&Operation::Put { key, value });
        }
        Ok(keyspace)
    }

    fn upgrade(&self, revision: u32) -> Option<Command> {
        let version = revision.min(S::VERSION);
        (self.current_version() < version).then(|| encoded(&Instruction::<S>::Upgrade(version)))
    }
}
