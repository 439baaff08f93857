//! Serves any machine without glue: clients send its calls, and get its answers, as JSON.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_machine::protocol::{self, Member, Numbered, Protocol};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_runtime::any_machine::{self, AnyCall, AnyEvent, AnyValue};
use quorate_runtime::net::Ed25519;
use quorate_runtime::{Identity, catch_panic};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Answer, Calls, Command, Factory, Health, Served};
use crate::ParseError;
use crate::settings::profile::{Data, Profile};
use crate::settings::{Cluster, ConfigurationError, LocalMember};

/// A machine of any type, as the adapter runs it, that takes calls in JSON.
pub type AnyMachine = any_machine::AnyMachine<Json>;

/// The translation of a machine's calls from JSON, and of its answers into JSON.
#[derive(Clone, Copy, Debug)]
pub struct Json {
    name: &'static str,
    call: fn(CallId, &str) -> Result<AnyValue, ParseError>,
    /// Returns `None` for a refusal or an unknown outcome about which the machine says no more.
    answer: fn(&AnyValue) -> Option<String>,
}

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

/// Like [`to_json`], without the field `call_id` of a struct or a variant. That id is the server's
/// own, and means nothing to the client.
fn without_call_id(event: &impl quorate_machine::Value) -> String {
    let Ok(Value::Object(mut outer)) = serde_json::to_value(event) else {
        return to_json(event);
    };
    if outer.remove("call_id").is_none()
        && outer.len() == 1
        && let Some(Value::Object(fields)) = outer.values_mut().next()
    {
        fields.remove("call_id");
    }
    Value::Object(outer).to_string()
}

/// The factory that serves any machine under `name`, in clusters of these sizes. `make` returns the
/// machine of one member among all. Members of different versions do not talk to each other, and
/// each keeps its journal, as with [`Protocol::VERSION`].
///
/// The server fills in a call's first field if that is named `call_id`, and replies with the event
/// that [answers](Machine::answered) the call. A call without an id gets `null` once it is handled.
pub fn machine<M: Machine>(
    (name, version): (&'static str, u32),
    members: RangeInclusive<usize>,
    make: fn(NodeId, NodeSet) -> M,
) -> Factory<AnyMachine> {
    let json = Json {
        name,
        call: |id, text| {
            let readings = readings(text)
                .into_iter()
                .flat_map(|it| with_call_id(id, it));
            let has_the_id = |call: &M::Call| M::call_id(call).is_none_or(|it| it == id);
            first_valid(readings.collect(), has_the_id).map(AnyValue::new)
        },
        answer: |event| event.get::<M::Event>().map(without_call_id),
    };
    factory(
        Profile::new(name, members),
        Arc::new(move |cluster, node| {
            Identity::of_machine(cluster.id, name, version, &cluster.quorums.members(), node)
        }),
        Arc::new(move |cluster, node, _| {
            AnyMachine::new(make(node, cluster.quorums.members()), node, json)
        }),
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
    let json = Json {
        name,
        call: |id, text| Ok(AnyValue::new(Numbered(id, parse::<P::Call>(text)?))),
        answer: |event| match event.get::<<Member<P> as Machine>::Event>()? {
            Numbered(_, protocol::Answer::Reply(reply)) => Some(to_json(reply)),
            Numbered(_, protocol::Answer::Refused | protocol::Answer::Unknown) => None,
        },
    };
    let profile = Profile {
        can_change_keys: !P::SIGNS,
        ..Profile::new(name, members)
    };
    let settings = protocol.clone();
    factory(
        profile,
        Arc::new(move |cluster, node| {
            let members = cluster.quorums.members();
            let keys = &cluster.public_keys;
            Identity::of_protocol(cluster.id, name, &settings, members, keys, node)
        }),
        Arc::new(move |cluster, node, signer| {
            let member = Member::new(protocol.clone(), node, cluster.quorums.members());
            let member = match signer {
                Some(signer) => member.with_signer(signer),
                None => without_keys(member),
            };
            AnyMachine::new(member, node, json)
        }),
    )
}

/// The factory of the machines of `make`. They get a signer if the profile says that keys cannot
/// change.
fn factory(
    profile: Profile,
    identity: Arc<dyn Fn(&Cluster, NodeId) -> Identity + Send + Sync>,
    make: Arc<dyn Fn(&Cluster, NodeId, Option<Ed25519>) -> AnyMachine + Send + Sync>,
) -> Factory<AnyMachine> {
    let signs = !profile.can_change_keys;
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
        self.front.name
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
        match catch_panic(|| (self.front.call)(id, &text)) {
            Ok(Ok(value)) => Ok(AnyCall {
                id: Some(id),
                value,
            }),
            Ok(Err(error)) => Err(Answer::Refused(error.to_string())),
            Err(panic) => Err(Answer::Refused(format!("reading it panicked: {panic}"))),
        }
    }

    fn answer(&self, event: AnyEvent, (): &mut (), _: &State<Self>) -> Answer {
        let Some((_, outcome)) = Self::answered(&event) else {
            return Answer::Unknown;
        };
        let json = match &event.value {
            Some(event) => catch_panic(|| (self.front.answer)(event)).ok().flatten(),
            None => Some(Value::Null.to_string()),
        };
        match (outcome, json) {
            (protocol::Answer::Reply(()), Some(json)) => Answer::Value(Some(json)),
            (protocol::Answer::Reply(()), None) => Answer::ReplyLost,
            (protocol::Answer::Refused, Some(json)) => Answer::Refused(json),
            (protocol::Answer::Refused, None) => Answer::RefusedHere,
            (protocol::Answer::Unknown, json) => Answer::GivenUp(json.unwrap_or("Unknown".into())),
        }
    }
}
