//! Serves any machine without glue: clients send its calls, and get its answers, as JSON.

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_machine::protocol::{self, Member, Numbered, Protocol};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State, encoding};
use quorate_runtime::Identity;
use quorate_runtime::net::Ed25519;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use super::any::AnyMachine;
use super::any::{AnyEvent, AnyShape, Codec, Translated};
use super::{Answer, Calls, Command, Factory, Health, Served};
use crate::ParseError;
use crate::settings::profile::{Data, Profile};
use crate::settings::{Cluster, ConfigurationError, LocalMember};

/// The reason for refusing any command but a call.
pub(super) const NO_KEYS: &str = "this is no key-value store: use CALL";

/// Parses a call. The text is either the call's JSON encoding as serde defines it, or the name of a
/// variant followed by its fields, such as `Get`, `Put a`, `Move a b 5` or
/// `Move {"from":"a","to":"b","amount":5}`.
///
/// # Errors
///
/// If the text is not a valid call. The message says what was expected.
pub fn parse<C: DeserializeOwned>(text: &str) -> Result<C, ParseError> {
    serde_json::from_str(text).or_else(|_| first_valid(readings(text), |_| true))
}

/// The values of JSON that a text may stand for, the likeliest first.
fn readings(text: &str) -> Vec<Value> {
    let value = |word: &str| serde_json::from_str(word).unwrap_or_else(|_| Value::from(word));
    match (serde_json::from_str(text), text.split_once(' ')) {
        (Ok(whole), _) => vec![whole, json!(text)],
        (Err(_), None) if text.is_empty() => vec![json!(text), Value::Null],
        (Err(_), None) => vec![json!(text)],
        (Err(_), Some((name, rest))) => {
            let words: Vec<&str> = rest.split(' ').collect();
            let values = words.iter().copied().map(value).collect();
            let fields = [value(rest), json!(rest), values, json!(words)];
            let variants = fields.into_iter().map(|fields| json!({name: fields}));
            variants.chain([json!(text)]).collect()
        }
    }
}

/// The ways to add the field `call_id`, as the first field, to a struct or a variant.
fn with_call_id(id: CallId, call: Value) -> Vec<Value> {
    let of_struct = |fields: &Value| match fields {
        Value::Null => vec![json!({"call_id": id})],
        Value::Object(named) => {
            let mut named = named.clone();
            named.insert("call_id".into(), id.into());
            vec![named.into(), json!([id, fields])]
        }
        Value::Array(each) => vec![[&[id.into()], &each[..]].concat().into(), json!([id, each])],
        Value::Bool(_) | Value::Number(_) | Value::String(_) => vec![json!([id, fields])],
    };
    let variant = match call.as_object().filter(|it| it.len() == 1) {
        Some(variant) => variant.iter().next().map(|(name, it)| (&**name, it)),
        None => call.as_str().map(|name| (name, &Value::Null)),
    };
    let of_variant = |(name, fields): (&str, _)| {
        let name = name.to_owned();
        of_struct(fields)
            .into_iter()
            .map(move |it| json!({&name: it}))
    };
    let variants = variant.into_iter().flat_map(of_variant);
    variants
        .chain(of_struct(&call))
        .chain([call.clone()])
        .collect()
}

/// The first of `readings` that is an acceptable call. The error is that of the likeliest one.
fn first_valid<C: DeserializeOwned>(
    readings: Vec<Value>,
    is_acceptable: impl Fn(&C) -> bool,
) -> Result<C, ParseError> {
    let mut reason = None;
    // Each is parsed from text rather than from a `Value`, because only then does serde accept a
    // list in place of named fields.
    for reading in readings {
        match serde_json::from_str(&reading.to_string()) {
            Ok(call) if is_acceptable(&call) => return Ok(call),
            Ok(_) => {}
            Err(error) => drop(reason.get_or_insert(error.to_string())),
        }
    }
    let reason = reason.unwrap_or("its id is not a first field named `call_id`".into());
    let reason = reason
        .rsplit_once(" at line")
        .map_or(&*reason, |it| it.0)
        .into();
    Err(ParseError::Call { reason })
}

/// Encodes a reply as JSON for a client. A reply that JSON cannot represent, such as a map with
/// compound keys, becomes a string with its `Debug` output.
pub fn to_json(reply: &impl quorate_machine::Value) -> String {
    serde_json::to_string(reply).unwrap_or_else(|_| json!(format!("{reply:?}")).to_string())
}

/// The factory that serves any machine under `name`, in clusters of these sizes. `make` returns the
/// machine of one member among all. Raise `version` whenever its messages, its durable state or the
/// settings on which members must agree change.
///
/// The server fills in a call's first field if that is named `call_id`, and replies with the event
/// that [answers](Machine::answered) the call. A call without an id gets `null` once it is handled.
pub fn machine<M: Machine>(
    name_and_version: (&'static str, u32),
    members: RangeInclusive<usize>,
    make: fn(NodeId, NodeSet) -> M,
) -> Factory<AnyMachine> {
    machine_in(AnyShape, name_and_version, members, make)
}

/// Like [`machine`], with a choice of the encoding.
pub(super) fn machine_in<M: Machine, C: Codec>(
    _: C,
    (name, version): (&'static str, u32),
    members: RangeInclusive<usize>,
    make: fn(NodeId, NodeSet) -> M,
) -> Factory<AnyMachine> {
    let translated = move |cluster: &Cluster, me, _| Translated {
        machine: make(me, cluster.quorums.members()),
        codec: PhantomData::<C>,
        call: |id, text| {
            let readings = readings(text)
                .into_iter()
                .flat_map(|it| with_call_id(id, it));
            first_valid(readings.collect(), |it| {
                M::call_id(it).is_none_or(|it| it == id)
            })
        },
        answer: to_json,
    };
    erased(
        Profile::new(name, members),
        (version, Vec::new()),
        translated,
    )
}

/// The factory that serves `protocol` under `name`, in clusters of these sizes.
///
/// A protocol that [signs](Protocol::SIGNS) does so with the members' keys. It needs them even with
/// the setting `insecure`, and they cannot change, since journals hold what was signed with them.
/// Where there are no secrets, as in a simulation, its members pass through `without_keys`.
pub fn protocol<P: Protocol>(
    name: &'static str,
    members: RangeInclusive<usize>,
    protocol: P,
    without_keys: fn(Member<P>) -> Member<P>,
) -> Factory<AnyMachine> {
    protocol_in(AnyShape, name, members, protocol, without_keys)
}

/// Like [`protocol`](fn@protocol), with a choice of the encoding.
pub(super) fn protocol_in<P: Protocol, C: Codec>(
    _: C,
    name: &'static str,
    members: RangeInclusive<usize>,
    protocol: P,
    without_keys: fn(Member<P>) -> Member<P>,
) -> Factory<AnyMachine> {
    let settings = encoding::for_hashing(&protocol);
    let translated = move |cluster: &Cluster, me, signer: Option<Ed25519>| {
        let member = Member::new(protocol.clone(), me, cluster.quorums.members());
        Translated {
            machine: match signer {
                Some(signer) => member.with_signer(signer),
                None => without_keys(member),
            },
            codec: PhantomData::<C>,
            call: |id, text| Ok(Numbered(id, parse(text)?)),
            answer: |Numbered(_, answer)| match answer {
                protocol::Answer::Reply(reply) => to_json(reply),
                protocol::Answer::Refused | protocol::Answer::Unknown => String::new(),
            },
        }
    };
    let profile = Profile {
        can_change_keys: !P::SIGNS,
        ..Profile::new(name, members)
    };
    erased(profile, (P::VERSION, settings), translated)
}

/// The factory of machines with this version and these encoded settings. They get a signer if the
/// profile says that keys cannot change.
fn erased<M: Machine, C: Codec>(
    profile: Profile,
    (version, settings): (u32, Vec<u8>),
    make: impl Fn(&Cluster, NodeId, Option<Ed25519>) -> Translated<M, C> + Send + Sync + 'static,
) -> Factory<AnyMachine> {
    let signs = !profile.can_change_keys;
    let layout = encoding::layout_of::<M::Durable>();
    let identity = Arc::new(move |cluster: &Cluster, node| {
        let keys = signs.then_some(&cluster.public_keys);
        let parameters = (cluster.quorums.members(), &settings, keys, &layout);
        let label = format!("own/{}/{version}", profile.name);
        Identity::new(cluster.id, &label, &parameters, node)
    });
    let make = Arc::new(move |cluster: &Cluster, node, signer| AnyMachine {
        name: profile.name,
        handlers: Arc::new(make(cluster, node, signer)),
    });
    let without_keys = Arc::clone(&make);
    Factory {
        profile: Profile {
            data: Data::Calls,
            ..profile
        },
        identity: identity.clone(),
        machine: Arc::new(move |cluster, node| without_keys(cluster, node, None)),
        machine_with_keys: Arc::new(move |cluster, local| {
            let members = cluster.quorums.members();
            if let Some(node) = NodeSet::first(members.len())
                .difference(members)
                .iter()
                .next()
            {
                return Err(ConfigurationError::NotConsecutive(node));
            }
            let signer = signs.then(|| signer(&identity(cluster, local.node), cluster, local));
            Ok(make(cluster, local.node, signer.transpose()?))
        }),
    }
}

fn signer(
    identity: &Identity,
    cluster: &Cluster,
    local: &LocalMember,
) -> Result<Ed25519, ConfigurationError> {
    if cluster.public_keys.is_empty() {
        return Err(ConfigurationError::Missing {
            setting: "public_keys",
            give: "the keys of all members, as `init` does: this protocol signs its messages",
        });
    }
    let mut public = cluster.public_keys.clone();
    public.retain(|node, _| cluster.members.contains_key(node));
    let secret = local.secret(cluster)?;
    Ok(Ed25519::for_protocol(identity, secret, public))
}

impl Served for AnyMachine {}

impl Health for AnyMachine {
    const KNOWS_ITS_QUORUMS: bool = false;

    /// No set of members is known to be too small.
    fn is_ready(&self, _: &State<Self>, _: NodeSet) -> bool {
        true
    }
}

impl Calls for AnyMachine {
    const UNIQUE_CALL_IDS: bool = true;
    const TRANSLATES_UNKNOWN: bool = true;
    type Session = ();

    fn name(&self) -> &'static str {
        self.name
    }

    fn session(_: u64) {}

    fn call(
        &self,
        id: CallId,
        (): &mut (),
        _: &State<Self>,
        command: Command,
    ) -> Result<Self::Call, Answer> {
        let Command::Call(text) = command else {
            return Err(Answer::Refused(NO_KEYS.into()));
        };
        let call = self.handlers.parse(id, &text);
        Ok(Numbered(
            id,
            call.map_err(|error| Answer::Refused(error.to_string()))?,
        ))
    }

    fn answer(event: AnyEvent, (): &mut (), _: &State<Self>) -> Answer {
        let Some((id, outcome, json)) = event.1 else {
            return Answer::Unknown;
        };
        if json.is_none() && outcome == protocol::Answer::Reply(()) {
            return Answer::ReplyLost;
        }
        let json = json.unwrap_or_default();
        // The id means nothing to the client.
        let field = format!("\"call_id\":{id}");
        let json = json
            .replacen(&format!("{field},"), "", 1)
            .replacen(&field, "", 1);
        match outcome {
            protocol::Answer::Reply(()) => Answer::Value(Some(json)),
            protocol::Answer::Refused if json.is_empty() => Answer::RefusedHere,
            protocol::Answer::Refused => Answer::Refused(json),
            protocol::Answer::Unknown if json.is_empty() => Answer::GivenUp("Unknown".into()),
            protocol::Answer::Unknown => Answer::GivenUp(json),
        }
    }
}
