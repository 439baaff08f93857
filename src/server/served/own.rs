//! Clients' access to a [`Protocol`] of your own: calls and replies in JSON.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_machine::protocol::{self, Member, Numbered, Protocol};
use quorate_machine::{CallId, NodeSet, State};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Answer, Calls, Command, Factory, Health, Served};
use crate::ParseError;
use crate::settings::profile::{Data, Profile};
use crate::settings::{Cluster, ConfigurationError, LocalMember};
use quorate_runtime::Identity;
use quorate_runtime::net::Ed25519;

/// The reason that a client is given when the protocol calls [`protocol::Node::refuse`].
pub(crate) const ELSEWHERE: &str = "by this member, without effect: try again, or at another";

/// Parses a call. The text is either the call's JSON encoding as serde defines it, or the name of a
/// variant followed by its fields, such as `Get`, `Put a`, `Move a b 5` or
/// `Move {"from":"a","to":"b","amount":5}`.
///
/// # Errors
///
/// If the text is not a valid call. The message says what was expected.
pub fn parse<C: DeserializeOwned>(text: &str) -> Result<C, ParseError> {
    if let Ok(call) = serde_json::from_str(text) {
        return Ok(call);
    }
    let value = |word: &str| serde_json::from_str(word).unwrap_or_else(|_| Value::from(word));
    let readings = match (serde_json::from_str(text), text.split_once(' ')) {
        (Ok(whole), _) => vec![whole, json!(text)],
        (Err(_), None) if text.is_empty() => vec![json!(text), Value::Null],
        (Err(_), None) => vec![json!(text)],
        (Err(_), Some((name, rest))) => {
            let words: Vec<&str> = rest.split(' ').collect();
            let values = words.iter().copied().map(value).collect();
            let fields = [value(rest), json!(rest), values, json!(words)];
            fields
                .into_iter()
                .map(|fields| json!({name: fields}))
                .chain([json!(text)])
                .collect()
        }
    };
    // Each candidate is parsed from JSON text rather than from a `Value`, because only then does
    // serde accept a list in place of named fields.
    let mut calls = readings
        .iter()
        .map(|call| serde_json::from_str(&call.to_string()));
    let first = calls.next().expect("there is a reading");
    first
        .or_else(|error| calls.find_map(Result::ok).ok_or(error))
        .map_err(|error| {
            let error = error.to_string();
            let why = error
                .rsplit_once(" at line")
                .map_or(&*error, |(why, _)| why);
            ParseError::Call {
                reason: why.to_owned(),
            }
        })
}

/// Encodes a reply as JSON for a client. A reply that JSON cannot represent, such as a map with
/// compound keys, becomes a string with its `Debug` output.
pub fn to_json(reply: &impl quorate_machine::Value) -> String {
    serde_json::to_string(reply).unwrap_or_else(|_| json!(format!("{reply:?}")).to_string())
}

/// The factory that serves `protocol` under `name`, in clusters of these sizes.
///
/// A protocol that [signs](Protocol::SIGNS) does so with the members' keys. It needs them even with
/// the setting `insecure`, and they cannot change, since journals hold what was signed with them.
pub fn factory<P: Protocol>(
    name: &'static str,
    members: RangeInclusive<usize>,
    protocol: P,
) -> Factory<Member<P>> {
    let parameters = protocol.clone();
    let identity = move |cluster: &Cluster, node| {
        let label = format!("custom/{name}/{}", P::VERSION);
        let parameters = (cluster.quorums.members(), &parameters);
        if P::SIGNS {
            let parameters = (parameters, &cluster.public_keys);
            Identity::new(cluster.id, &label, &parameters, node)
        } else {
            Identity::new(cluster.id, &label, &parameters, node)
        }
    };
    let machine =
        move |cluster: &Cluster, id| Member::new(protocol.clone(), id, cluster.quorums.members());
    Factory {
        profile: Profile {
            data: Data::Calls,
            usual_size: *members.start(),
            can_change_keys: !P::SIGNS,
            ..Profile::new(name, members)
        },
        identity: Arc::new(identity.clone()),
        machine: Arc::new(machine.clone()),
        machine_with_keys: Arc::new(move |cluster, local| {
            check_consecutive(cluster.quorums.members())?;
            let member = machine(cluster, local.node);
            if !P::SIGNS {
                return Ok(member);
            }
            let signer = signer(&identity(cluster, local.node), cluster, local)?;
            Ok(member.with_signer(signer))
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

fn check_consecutive(members: NodeSet) -> Result<(), ConfigurationError> {
    let missing = NodeSet::first(members.len()).difference(members);
    match missing.iter().next() {
        Some(node) => Err(ConfigurationError::NotConsecutive(node)),
        None => Ok(()),
    }
}

impl<P: Protocol> Served for Member<P> {}

impl<P: Protocol> Health for Member<P> {
    /// The protocol's quorums are unknown, so the member counts as ready if it reaches a majority.
    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        self.members.majority() <= reachable.len()
    }
}

impl<P: Protocol> Calls for Member<P> {
    const NAME: &'static str = "custom";
    const UNIQUE_CALL_IDS: bool = true;
    type Session = ();

    fn session(_: u64) {}

    fn call(
        &self,
        id: CallId,
        (): &mut (),
        _: &State<Self>,
        command: Command,
    ) -> Result<Self::Call, Answer> {
        let Command::Call(text) = command else {
            return Err(Answer::Refused(
                "this is no key-value store: use CALL".into(),
            ));
        };
        let call = parse(&text).map_err(|error| Answer::Refused(error.to_string()))?;
        Ok(Numbered(id, call))
    }

    fn answer(answer: Self::Event, (): &mut (), _: &State<Self>) -> Answer {
        match answer.1 {
            protocol::Answer::Reply(reply) => Answer::Value(Some(to_json(&reply))),
            protocol::Answer::Refused => Answer::Refused(ELSEWHERE.into()),
            protocol::Answer::Unknown => Answer::Unknown,
        }
    }
}
