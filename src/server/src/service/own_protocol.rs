//! Serves any [`Protocol`], with the fields of its struct as its settings.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_machine::protocol::{Member, Protocol, StatusValue};
use quorate_udp::Deployment;
use serde::Deserialize;
use serde_json::Value;

use super::{BadSettings, Served, Service};
use crate::call_parser::parse_table;
use crate::members::Probes;

impl Service {
    /// Serves a [`Protocol`] in clusters of these sizes. `CALL` takes its requests. The table
    /// `[settings]` overrides fields of what [`Protocol::deployed`] returns.
    pub fn protocol<P: Protocol>(name: &str, sizes: RangeInclusive<usize>, protocol: P) -> Self {
        Self::with_table(name, sizes, move |name, table, _| {
            let protocol = with_settings(protocol.deployed(), table)?;
            Ok(Served::protocol(name, protocol))
        })
    }
}

impl<P: Protocol> Served<Member<P>> {
    /// Serves a protocol with the settings that it has.
    pub(crate) fn protocol(name: &str, protocol: P) -> Self {
        let served = Self::calls(Deployment::exact_protocol(name, protocol.clone()));
        Self {
            probes: Probes {
                has_liars: P::SIGNS,
                ..Probes::default()
            },
            status: Arc::new(move |id, state| {
                let fields = protocol
                    .status(id, &state.durable, &state.volatile)
                    .into_iter();
                fields.map(|(name, value)| (name, as_json(value))).collect()
            }),
            ..served.adding_data_if(P::adds_data)
        }
    }
}

fn as_json(value: StatusValue) -> Value {
    match value {
        StatusValue::None => Value::Null,
        StatusValue::Bool(is_true) => is_true.into(),
        StatusValue::Signed(number) => number.into(),
        StatusValue::Unsigned(number) => number.into(),
        StatusValue::Text(text) => text.into(),
    }
}

fn with_settings<P: Protocol>(protocol: P, table: &toml::Table) -> Result<P, BadSettings> {
    #[derive(Deserialize)]
    struct NoSettings {}

    if table.is_empty() {
        return Ok(protocol);
    }
    let Ok(mut fields @ Value::Object(_)) = serde_json::to_value(&protocol) else {
        return parse_table(table)
            .map(|NoSettings {}| protocol)
            .map_err(BadSettings);
    };
    let read = |fields: &Value| {
        let mut read: P = parse_table(fields).map_err(BadSettings)?;
        read.copy_skipped_fields(&protocol);
        Ok(read)
    };
    if read(&fields)? != protocol {
        let mistake = "none can be set, since a field of the protocol loses a part in its encoding";
        return Err(BadSettings(mistake.into()));
    }
    let given = serde_json::to_value(table).map_err(|error| BadSettings(error.to_string()))?;
    let (Value::Object(own), Value::Object(given)) = (&mut fields, given) else {
        unreachable!("both are tables");
    };
    for (key, value) in given {
        overlay(own.entry(key).or_insert(Value::Null), value);
    }
    read(&fields)
}

/// Replaces those parts of a value that are given.
fn overlay(own: &mut Value, given: Value) {
    match (own, given) {
        // One other key is another variant of an enum.
        (Value::Object(own), Value::Object(given))
            if own.len() != 1 || given.keys().all(|key| own.contains_key(key)) =>
        {
            for (key, value) in given {
                overlay(own.entry(key).or_insert(Value::Null), value);
            }
        }
        (own, given) => *own = given,
    }
}
