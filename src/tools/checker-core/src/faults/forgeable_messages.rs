//! All values of a shape that a Byzantine node can build. They are trees, so this code is compiled
//! once for all protocols.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_machine::NodeSet;
use quorate_machine::signatures::sign;
use serde_content::{Data, Enum, Struct};

use crate::faults::domains::Bounds;
use crate::faults::message_shape::{Form, Layout, SIGNED_FIELDS, Shape, TypeName};
use crate::faults::message_tree::author;
use crate::values::permutation::{Content, content};
use crate::values::symbolic_keys::{Symbolic, in_form};
use crate::values::tree::parts_of;

/// The most values that are built of one type or variant, before its conditions are applied.
const VALUES_MAX: usize = 50_000;

/// The values of one type, without duplicates. Trees compare as a derived `Ord` does, so sets and
/// maps that are built in this order have the encoding that their signatures must cover.
type Values = Rc<[Content]>;

/// Puts a value of this form together. A map's parts alternate between keys and values.
fn assemble(form: Form, mut parts: Vec<Content>) -> Content {
    let data = |layout, mut parts: Vec<Content>| match layout {
        Layout::Unit => Data::Unit,
        Layout::Newtype => Data::NewType {
            value: parts.remove(0),
        },
        Layout::Tuple => Data::Tuple { values: parts },
        Layout::Named(names) => Data::Struct {
            fields: names.iter().map(|&name| name.into()).zip(parts).collect(),
        },
    };
    match form {
        Form::Unit => Content::Unit,
        Form::Option => Content::Option(parts.pop().map(Box::new)),
        Form::Tuple => Content::Tuple(parts),
        Form::List | Form::Set => Content::Seq(parts),
        Form::Map => {
            let mut parts = parts.into_iter();
            Content::Map(std::iter::from_fn(|| parts.next().zip(parts.next())).collect())
        }
        Form::Signed => assemble(Form::Struct("Signed", Layout::Named(SIGNED_FIELDS)), parts),
        Form::Struct(name, layout) => Content::Struct(Box::new(Struct {
            name: name.into(),
            data: data(layout, parts),
        })),
        Form::Variant {
            of,
            index,
            name,
            layout,
        } => Content::Enum(Box::new(Enum {
            name: of.into(),
            variant_index: index,
            variant: name.into(),
            data: data(layout, parts),
        })),
        Form::Unknown | Form::Listed | Form::Bool | Form::Enum => {
            unreachable!("a value of the form {form:?} is not made of parts")
        }
    }
}

/// Adds to `found` each list of `length` numbers that begins with `chosen`, and in which each
/// further number is one that `next` allows after those before it. Stops beyond [`VALUES_MAX`].
fn extend(
    chosen: &mut Vec<usize>,
    length: usize,
    next: &dyn Fn(&[usize]) -> Vec<usize>,
    found: &mut Vec<Vec<usize>>,
) {
    if chosen.len() == length {
        return found.push(chosen.clone());
    }
    for choice in next(chosen) {
        if found.len() > VALUES_MAX {
            return;
        }
        chosen.push(choice);
        extend(chosen, length, next, found);
        chosen.pop();
    }
}

/// Builds values with the keys of `byzantine`, and with the signed values in `seen`.
pub(super) struct Builder<'a> {
    bounds: &'a Bounds,
    byzantine: NodeSet,
    seen: &'a [&'a Content],
    built: BTreeMap<TypeName, Values>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(bounds: &'a Bounds, byzantine: NodeSet, seen: &'a [&'a Content]) -> Self {
        Self {
            bounds,
            byzantine,
            seen,
            built: BTreeMap::new(),
        }
    }

    /// All values of `shape` within the bounds. Fails if they are too many.
    pub(super) fn values(&mut self, shape: &Shape) -> Result<Values, String> {
        if let Some(values) = self.built.get(shape.name) {
            return Ok(Rc::clone(values));
        }
        let parts = shape
            .parts
            .iter()
            .map(|part| self.values(part))
            .collect::<Result<Vec<Values>, String>>()?;
        let mut values = self.candidates(shape, &parts).ok_or_else(|| {
            let parts = shape.parts.iter().zip(&parts);
            let counts =
                parts.map(|(part, values)| format!("{} of `{}`", values.len(), part.title()));
            format!(
                "a Byzantine node can build more than {VALUES_MAX} values of `{}`, from {}: narrow \
                 these parts with `.values` or `.only`, or a collection with `.lengths` or \
                 `.one_per_signer`",
                shape.title(),
                counts.collect::<Vec<_>>().join(" and ")
            )
        })?;
        for (name, keeps) in &self.bounds.filters {
            if *name == shape.name {
                values.retain(|value| keeps(value));
            }
        }
        values.sort_by(|one, other| one.partial_cmp(other).unwrap_or(Ordering::Equal));
        values.dedup();
        let values = Values::from(values);
        if !shape.name.is_empty() {
            self.built.insert(shape.name, Rc::clone(&values));
        }
        Ok(values)
    }

    /// The values that can be made of the values of the `parts`, or `None` if they are too many.
    fn candidates(&self, shape: &Shape, parts: &[Values]) -> Option<Vec<Content>> {
        let form = shape.form;
        Some(match form {
            Form::Unknown => unreachable!("every part of a message's shape is known"),
            Form::Listed => self.bounds.listed[shape.name].values.clone(),
            Form::Bool => vec![Content::Bool(false), Content::Bool(true)],
            Form::Enum => parts.concat(),
            Form::Option => {
                let some = parts[0]
                    .iter()
                    .map(|inner| assemble(form, vec![inner.clone()]));
                some.chain([Content::Option(None)]).collect()
            }
            Form::Signed => self.signed(shape, &parts[1]),
            Form::List | Form::Set | Form::Map => self.collections(shape, &product(parts)?)?,
            Form::Unit | Form::Tuple | Form::Struct(..) | Form::Variant { .. } => {
                let all = product(parts)?.into_iter();
                all.map(|combination| assemble(form, combination.into_iter().cloned().collect()))
                    .collect()
            }
        })
    }

    /// The only source of signatures: the keys of the Byzantine nodes, and what has been received.
    fn signed(&self, shape: &Shape, statements: &[Content]) -> Vec<Content> {
        let received = self.seen.iter().filter(|seen| self.has_shape(seen, shape));
        let mut signed: Vec<Content> = received.map(|&signed| signed.clone()).collect();
        for by in self.byzantine {
            for statement in statements {
                if self
                    .bounds
                    .unsigned
                    .iter()
                    .any(|is_unsigned| is_unsigned(statement))
                {
                    continue;
                }
                let signature = sign(&Symbolic(by), statement);
                for form in 0..=self.bounds.further_signatures {
                    let signature = content(&in_form(signature.clone(), form));
                    let fields = vec![content(&by), statement.clone(), signature];
                    signed.push(assemble(Form::Signed, fields));
                }
            }
        }
        signed
    }

    /// The lists, sets or maps of `elements`. An element of a map has two parts, and others one.
    fn collections(&self, shape: &Shape, elements: &[Vec<&Content>]) -> Option<Vec<Content>> {
        let has_distinct_signers = self.bounds.one_per_signer.contains(shape.name);
        let signers: Vec<_> = elements
            .iter()
            .map(|element| author(element.last()?))
            .collect();
        let next = |chosen: &[usize]| {
            // The elements of a set and the keys of a map increase strictly.
            let first = match chosen.last() {
                Some(&last) if shape.form != Form::List => {
                    elements.partition_point(|element| element[0] <= elements[last][0])
                }
                Some(_) | None => 0,
            };
            let is_repeated = |at: usize| {
                chosen
                    .iter()
                    .any(|&earlier| signers[earlier] == signers[at])
            };
            let allowed =
                (first..elements.len()).filter(|&at| !has_distinct_signers || !is_repeated(at));
            allowed.collect()
        };
        let mut found = Vec::new();
        for length in self.bounds.lengths[shape.name].clone() {
            let before = found.len();
            extend(&mut Vec::new(), length, &next, &mut found);
            if found.len() > VALUES_MAX {
                return None;
            }
            if found.len() == before {
                break; // There is no longer one either.
            }
        }
        let collections = found.iter().map(|chosen| {
            let parts = chosen.iter().flat_map(|&at| &elements[at]);
            assemble(shape.form, parts.map(|&part| part.clone()).collect())
        });
        Some(collections.collect())
    }

    /// True if `value` is of the type that `shape` describes, whether or not within the bounds.
    fn has_shape(&self, value: &Content, shape: &Shape) -> bool {
        let parts = parts_of(value);
        let has_all_parts = parts.len() == shape.parts.len();
        let has_form = match shape.form {
            Form::Unknown => false,
            Form::Listed => return (self.bounds.listed[shape.name].is_of_type)(value),
            Form::Enum => {
                return shape
                    .parts
                    .iter()
                    .any(|variant| self.has_shape(value, variant));
            }
            Form::Unit => *value == Content::Unit,
            Form::Bool => matches!(value, Content::Bool(_)),
            Form::Option => matches!(value, Content::Option(_)),
            Form::List | Form::Set => matches!(value, Content::Seq(_)),
            Form::Map => matches!(value, Content::Map(_)),
            Form::Tuple => has_all_parts && matches!(value, Content::Tuple(_)),
            Form::Signed => has_all_parts && author(value).is_some(),
            Form::Struct(name, _) => {
                has_all_parts && matches!(value, Content::Struct(found) if found.name == name)
            }
            Form::Variant { of, name, .. } => {
                has_all_parts
                    && matches!(value, Content::Enum(found)
                        if found.name == of && found.variant == name)
            }
        };
        let mut parts = parts.into_iter().zip(shape.parts.iter().cycle());
        has_form && parts.all(|(part, shape)| self.has_shape(part, shape))
    }
}

/// Each choice of one value for every part, in increasing order, or `None` if they are too many.
fn product(parts: &[Values]) -> Option<Vec<Vec<&Content>>> {
    let sizes = parts.iter().map(|values| values.len());
    match sizes.fold(1, usize::saturating_mul) {
        0 => return Some(Vec::new()),
        1..=VALUES_MAX => {}
        _ => return None,
    }
    let mut choices = vec![Vec::new()];
    for values in parts {
        let longer = choices.iter().flat_map(|chosen: &Vec<&Content>| {
            values
                .iter()
                .map(move |next| [&chosen[..], &[next]].concat())
        });
        choices = longer.collect();
    }
    Some(choices)
}
