//! The bounds on the messages that are derived for a Byzantine node.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_machine::{NodeId, NodeSet, Signature, Value};

use crate::faults::message_shape::{Form, Samples, Shape, TypeName, short};
use crate::faults::message_tree::{STATEMENT, decode, decode_exactly};
use crate::faults::tampering::IsUnsigned;
use crate::values::permutation::{Content, content};

/// The largest model in which a `NodeSet` ranges over all sets of nodes by default.
const ALL_SETS_NODES_MAX: usize = 8;

/// The values from which
/// [`ClusterModel::byzantine_from`](crate::model::ClusterModel::byzantine_from) builds messages of
/// the type `M`. Each bound applies to a type, wherever that occurs in a message.
///
/// | type | values, unless [`Domains::values`] lists them |
/// |---|---|
/// | a number, a character, text | none: they must be listed, or those of a type around them |
/// | `bool` | both |
/// | `NodeId`; `NodeSet` in a model of up to 8 nodes | the members, and all sets of them |
/// | a struct, an enum, a tuple, an `Option` | all combinations of the values of its parts |
/// | a list, a set, a map | all with at most as many elements as the model has nodes |
/// | `Signed<T>` | each `T` signed once by each Byzantine node, and those that were received |
///
/// Types are built from the inside out, so where nested certificates give too many messages, narrow
/// the innermost type first. **A value that is left out is an attack that no search checks.**
/// Random runs also damage real messages, and so go beyond these values.
#[derive(Clone)]
pub struct Domains<M> {
    pub(crate) bounds: Bounds,
    routes: Vec<Arc<dyn Fn(NodeId, &M) -> bool + Send + Sync>>,
    sources: Vec<Arc<dyn Fn(&M) -> bool + Send + Sync>>,
}

impl<M: Value> Default for Domains<M> {
    fn default() -> Self {
        Self {
            bounds: Bounds::default(),
            routes: Vec::new(),
            sources: Vec::new(),
        }
    }
}

impl<M: Value> Domains<M> {
    /// The default domains, which suffice for messages without numbers and text.
    pub fn new() -> Self {
        Self::default()
    }

    /// Lists the values of the type `T`, which may be a number or a whole struct. To give two
    /// numbers different domains, give them different types. A second call replaces the list.
    #[must_use]
    pub fn values<T: Value>(mut self, values: impl IntoIterator<Item = T>) -> Self {
        self.bounds.list(values);
        self
    }

    /// Sets the numbers of elements of the list, set or map `C`.
    #[must_use]
    pub fn lengths<C: Value>(mut self, lengths: RangeInclusive<usize>) -> Self {
        self.bounds.lengths.insert(type_name::<C>(), lengths);
        self
    }

    /// Builds only those collections `C` of signed values in which no node signs twice. This saves
    /// most sets, but hides the bug of a protocol that counts signatures instead of signers.
    #[must_use]
    pub fn one_per_signer<C: Value>(mut self) -> Self {
        let name = type_name::<C>();
        self.bounds.one_per_signer.insert(name);
        let words = format!("no node signs twice in a `{}`", short(name));
        self.bounds.words.push(words);
        self
    }

    /// Lets a Byzantine node sign each statement in `count` different ways, and not only in one.
    /// The owner of an Ed25519 key can do that, and the results are unequal values of `Signed<T>`.
    /// So this finds the bug of a protocol that takes the size of a set for its number of signers.
    #[must_use]
    pub fn signatures_per_statement(mut self, count: u8) -> Self {
        self.bounds.further_signatures = count.saturating_sub(1);
        self
    }

    /// Keeps only those values of the type `T` for which `keeps` is true, before anything is built
    /// from them. `words` states the condition for the verdict. The condition does not look into a
    /// signed value that was received: put one on `Signed<T>` for that.
    #[must_use]
    pub fn only<T: Value>(
        mut self,
        words: &str,
        keeps: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> Self {
        // A value that cannot be decoded is kept, so that it is reported with its message.
        let keeps = move |value: &Content| decode(value).is_none_or(|value| keeps(&value));
        let filters = &mut self.bounds.filters;
        filters.push((type_name::<T>(), Arc::new(keeps)));
        self.bounds.words.push(words.to_owned());
        self
    }

    /// Assumes that the Byzantine nodes sign no statement of the type `T` for which `is_excluded`
    /// is true. `words` states the assumption for the verdict.
    ///
    /// The other methods only bound a search, and a random run goes beyond them. This one binds
    /// random runs too. Use it for a statement that a node has every right to sign, but that your
    /// properties do not expect, such as a write by a client whose calls no history records.
    #[must_use]
    pub fn never_signs<T: Value>(
        mut self,
        words: &str,
        is_excluded: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> Self {
        let is_unsigned = move |content: &Content| {
            decode_exactly(content).is_some_and(|statement| is_excluded(&statement))
        };
        self.bounds.unsigned.push(Arc::new(is_unsigned));
        self.bounds.assumed.push(type_name::<T>());
        self.bounds.words.push(words.to_owned());
        self
    }

    /// Sends a message only to the receivers for which `sends` is true. `words` states the
    /// condition for the verdict.
    #[must_use]
    pub fn sends_if(
        mut self,
        words: &str,
        sends: impl Fn(NodeId, &M) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.routes.push(Arc::new(sends));
        self.bounds.words.push(words.to_owned());
        self
    }

    /// Takes signed values only from those received messages for which `learns` is true. `words`
    /// states the condition for the verdict. A long random run may need this, since a Byzantine
    /// node could otherwise build more certificates than can be listed.
    #[must_use]
    pub fn learns_if(
        mut self,
        words: &str,
        learns: impl Fn(&M) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Arc::new(learns));
        self.bounds.words.push(words.to_owned());
        self
    }

    pub(super) fn learns_from(&self, message: &M) -> bool {
        self.sources.iter().all(|learns| learns(message))
    }

    pub(super) fn allows(&self, to: NodeId, message: &M) -> bool {
        self.routes.iter().all(|sends| sends(to, message))
    }
}

/// The listed values of one type.
#[derive(Clone)]
pub(super) struct Listed {
    pub(super) values: Vec<Content>,
    /// Tells whether any value, listed or not, has this type.
    pub(super) is_of_type: fn(&Content) -> bool,
    words: String,
}

/// The part of [`Domains`] that does not depend on the message type.
#[derive(Clone, Default)]
pub(crate) struct Bounds {
    pub(super) listed: BTreeMap<TypeName, Listed>,
    pub(super) lengths: BTreeMap<TypeName, RangeInclusive<usize>>,
    pub(super) one_per_signer: BTreeSet<TypeName>,
    /// The number of a node's signatures of one statement, beyond the first.
    pub(super) further_signatures: u8,
    pub(super) filters: Vec<(TypeName, Arc<dyn Fn(&Content) -> bool + Send + Sync>)>,
    /// The conditions of [`Domains::never_signs`], and the types that they are about.
    pub(crate) unsigned: Vec<IsUnsigned>,
    assumed: Vec<TypeName>,
    /// The bounds as the verdict names them.
    pub(super) words: Vec<String>,
}

impl Bounds {
    fn list<T: Value>(&mut self, values: impl IntoIterator<Item = T>) {
        let values: BTreeSet<T> = values.into_iter().collect();
        let listed = Listed {
            values: values.iter().map(content).collect(),
            is_of_type: |value| decode_exactly::<T>(value).is_some(),
            words: format!("a `{}` is one of {values:?}", short(type_name::<T>())),
        };
        self.listed.insert(type_name::<T>(), listed);
    }

    /// Adds the defaults for a model of the nodes `all`, and returns the shape of the message `M`.
    /// Fails if a bound is missing, or would have no effect.
    pub(super) fn complete_for<M: Value>(&mut self, all: NodeSet) -> Result<Shape, String> {
        let mut named: Vec<TypeName> = self.listed.keys().copied().collect();
        named.extend(self.filters.iter().map(|(name, _)| name));
        let mut words: Vec<String> = self
            .listed
            .values()
            .map(|listed| listed.words.clone())
            .collect();
        self.list_defaults(all);
        let shape = Shape::of::<M>(&self.samples()?)?;
        words.extend(self.defaults_in_use(&shape, &named)?);
        let parts = shape.all_parts();
        let find = |name: TypeName| {
            let found = parts.iter().find(|part| part.name == name);
            found.ok_or_else(|| {
                format!(
                    "the domains bound `{}`, but no such value is built for a message: name the \
                     type exactly, as in `[0_u8, 1]`, and not one inside a type with listed values",
                    short(name)
                )
            })
        };
        named
            .into_iter()
            .try_for_each(|name| find(name).map(drop))?;
        let is_signed = |name: TypeName| {
            let mut signed = parts.iter().filter(|part| part.form == Form::Signed);
            signed.any(|part| part.parts[STATEMENT].name == name)
        };
        if let Some(name) = self.assumed.iter().find(|name| !is_signed(name)) {
            return Err(format!(
                "no message has a `Signed<{}>`: give `.never_signs` the type of a statement",
                short(name)
            ));
        }
        for &name in self.lengths.keys().chain(&self.one_per_signer) {
            let part = find(name)?;
            let has_signers = part
                .parts
                .last()
                .is_some_and(|last| last.form == Form::Signed);
            if !part.is_collection() || self.one_per_signer.contains(name) && !has_signers {
                return Err(format!(
                    "`{}` does not fit its bound: `.lengths` takes a list, a set or a map, and \
                     `.one_per_signer` one of signed values",
                    short(name)
                ));
            }
        }
        for part in parts.iter().filter(|part| part.is_collection()) {
            self.lengths.entry(part.name).or_insert(0..=all.len());
        }
        for (name, lengths) in &self.lengths {
            let (name, least, most) = (short(name), lengths.start(), lengths.end());
            if lengths.is_empty() {
                return Err(format!(
                    "`{name}` has no length: give `.lengths` at least one"
                ));
            }
            words.push(format!("a `{name}` has {least} to {most} elements"));
        }
        self.words.splice(..0, words);
        Ok(shape)
    }

    /// Describes the default bounds that restrict a message of this shape. `named` are the types
    /// that the user has bounded.
    fn defaults_in_use(&self, shape: &Shape, named: &[TypeName]) -> Result<Vec<String>, String> {
        let plain = shape.plain_parts();
        let occurs = |name| plain.iter().any(|part| part.name == name);
        if occurs(type_name::<Signature>()) {
            return Err(
                "a message has a `Signature` outside a `Signed`, which nothing verifies: \
                 send the whole `Signed`"
                    .to_owned(),
            );
        }
        let defaults = [
            (type_name::<NodeId>(), "a `NodeId` is that of a member"),
            (type_name::<NodeSet>(), "a `NodeSet` has only members"),
        ];
        let used = defaults
            .iter()
            .filter(|(name, _)| occurs(name) && !named.contains(name));
        let mut words: Vec<String> = used.map(|(_, words)| (*words).to_owned()).collect();
        if shape.is_signed_anywhere() {
            words.push(match self.further_signatures {
                0 => "they sign a statement in one way".to_owned(),
                more => format!("they sign a statement in {} ways", more + 1),
            });
        }
        Ok(words)
    }

    fn list_defaults(&mut self, all: NodeSet) {
        // Signatures are made or copied, and never chosen.
        self.list([Signature::default()]);
        if !self.listed.contains_key(type_name::<NodeId>()) {
            self.list(all);
        }
        if !self.listed.contains_key(type_name::<NodeSet>()) && all.len() <= ALL_SETS_NODES_MAX {
            let set = |bits: u64| all.iter().filter(|id| bits >> id.0 & 1 == 1).collect();
            self.list::<NodeSet>((0..1 << all.len()).map(set));
        }
    }

    fn samples(&self) -> Result<Samples, String> {
        let samples = self.listed.iter().map(|(&name, listed)| {
            let first = listed.values.first().map(postcard::to_vec);
            let bytes = first
                .and_then(Result::ok)
                .ok_or_else(|| format!("`{}` has no value: give `.values(..)` one", short(name)))?;
            Ok((name, bytes))
        });
        samples.collect()
    }
}
