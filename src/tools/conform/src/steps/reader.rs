//! Turns the JSON of one run into the symbols and values of a specification, and back into words.

use foldhash::{HashMap, HashSet};
use quorate_machine::{NodeId, NodeSet};
use quorate_prover::conformance::{Atom, Edit, Judge, Step};
use quorate_prover::toolkit::{Kind, NODE, SortId, Symbol, SymbolId, System};
use quorate_prover::{Quorum, Value, pair};
use serde_json::Value as Json;

use super::log_line::{Line, Row};
use crate::formatting::enumeration;

/// The most nodes of a run: those that fit into a [`NodeSet`].
const NODES_MAX: usize = 64;
/// The most characters of a value that a message quotes.
const QUOTED_MAX: usize = 60;

pub(super) struct Reader<'a> {
    system: &'a System,
    nodes: Vec<Json>,
    /// The value for the text of each member of a sort without an order. They count from 0.
    interned: HashMap<String, Value>,
    /// The names of those members, and of the pairs, by their sorts and values.
    names: HashMap<(SortId, Value), String>,
}

/// The JSON of a value, cut off if it is long.
fn quoted(json: &Json) -> String {
    truncated(json.to_string())
}

fn truncated(text: String) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// A string without its quotes if it is one word, or else the JSON of a value.
fn bare(json: &Json) -> String {
    let is_in_word = |letter: char| letter.is_alphanumeric() || "-_.:".contains(letter);
    match json.as_str() {
        Some(word) if !word.is_empty() && word.chars().all(is_in_word) => {
            truncated(word.to_owned())
        }
        Some(_) | None => quoted(json),
    }
}

/// A node that has a number is called `n2`, so that it is not mistaken for a term or an index.
fn node_name(json: &Json) -> String {
    if json.is_number() {
        format!("n{json}")
    } else {
        bare(json)
    }
}

/// The sorts of the values in a row of a log, which leaves out the node of a local symbol.
pub(super) fn sorts_of(symbol: &Symbol) -> Vec<SortId> {
    let columns = symbol
        .columns
        .iter()
        .skip(usize::from(symbol.kind == Kind::Local));
    columns.map(|column| column.sort).collect()
}

impl<'a> Reader<'a> {
    pub(super) fn new(system: &'a System, nodes: Vec<Json>) -> Result<Self, String> {
        if nodes.is_empty() || nodes.len() > NODES_MAX {
            return Err(format!("`nodes` must have from 1 to {NODES_MAX} names"));
        }
        for (place, name) in nodes.iter().enumerate() {
            if !(name.is_string() || name.is_i64() || name.is_u64()) {
                let name = quoted(name);
                return Err(format!(
                    "name a node by a string or a whole number, and not {name}"
                ));
            }
            if nodes[..place].contains(name) {
                return Err(format!("`nodes` has {} twice", quoted(name)));
            }
        }
        Ok(Self {
            system,
            nodes,
            interned: HashMap::default(),
            names: HashMap::default(),
        })
    }

    pub(super) fn node_names(&self) -> Vec<String> {
        self.nodes.iter().map(node_name).collect()
    }

    pub(super) fn node_name(&self, node: NodeId) -> String {
        self.name(NODE, node.0.into()).unwrap_or_default()
    }

    /// The log's own name for a value, unless that is a plain number.
    pub(super) fn name(&self, sort: SortId, value: Value) -> Option<String> {
        let place = usize::try_from(value).ok();
        let values = &self.system.vocabulary.sorts[sort].values;
        match sort {
            NODE => self.nodes.get(place?).map(node_name),
            _ if !values.is_empty() => values.get(place?).cloned(),
            _ => self.names.get(&(sort, value)).cloned(),
        }
    }

    /// The values of a row, in words.
    pub(super) fn cells(&self, symbol: SymbolId, values: &[Value]) -> Vec<String> {
        let sorts = sorts_of(&self.system.vocabulary.symbols[symbol]);
        let word = |(sort, value): (SortId, &Value)| {
            self.name(sort, *value).unwrap_or_else(|| value.to_string())
        };
        sorts.into_iter().zip(values).map(word).collect()
    }

    /// Each fact as in `vote(b, 1, a)`.
    pub(super) fn facts(&self, facts: &[Atom]) -> Vec<String> {
        // A broadcast says the same to each receiver.
        let mut seen = HashSet::default();
        let facts = facts
            .iter()
            .filter(|fact| seen.insert((fact.symbol, &fact.values)));
        let words = facts.map(|Atom { symbol, values }| {
            let name = &self.system.vocabulary.symbols[*symbol].name;
            format!("{name}({})", self.cells(*symbol, values).join(", "))
        });
        words.collect()
    }

    fn node(&self, json: &Json) -> Result<NodeId, String> {
        let place = self.nodes.iter().position(|name| name == json);
        place.map(|place| NodeId(place as u64)).ok_or_else(|| {
            let nodes: Vec<String> = self.nodes.iter().map(quoted).collect();
            format!(
                "{} is none of the run's nodes, which are {} from its start to its end",
                quoted(json),
                enumeration(&nodes)
            )
        })
    }

    fn value(&mut self, id: SortId, json: &Json) -> Result<Value, String> {
        let sort = &self.system.vocabulary.sorts[id];
        if id == NODE {
            Ok(self.node(json)?.0.into())
        } else if sort.is_enumeration() {
            let place = sort.values.iter().position(|name| json == name);
            place.map(|place| place as Value).ok_or_else(|| {
                let names = enumeration(&sort.values);
                format!(
                    "{} is no value of `{}`, which has {names}",
                    quoted(json),
                    sort.name
                )
            })
        } else if sort.is_ordered {
            self.ordered(id, json).ok_or_else(|| {
                format!(
                    "a value of `{}` is a whole number from 0 on, or a pair of such a number and a \
                     node, and not {}",
                    sort.name,
                    quoted(json)
                )
            })
        } else {
            let mut sorted = json.clone();
            sorted.sort_all_objects();
            let next = self.interned.len() as Value;
            let value = *self.interned.entry(sorted.to_string()).or_insert(next);
            self.names.entry((id, value)).or_insert_with(|| {
                // Values that differ must not look alike.
                let name = bare(json);
                if name.ends_with('…') {
                    format!("{name}#{value}")
                } else {
                    name
                }
            });
            Ok(value)
        }
    }

    fn ordered(&mut self, sort: SortId, json: &Json) -> Option<Value> {
        let Some([round, owner]) = json.as_array().map(Vec::as_slice) else {
            return json.as_u64().map(Value::from);
        };
        // Even in round 0, the pair of a node is not 0, which stands for "none".
        let low = match self.node(owner) {
            Ok(node) => node.0 + 1,
            // If nodes have numbers, another number could be mistaken for the place of one.
            Err(_) => owner
                .as_u64()
                .filter(|_| self.nodes.iter().all(Json::is_string))?,
        };
        let value = pair(round.as_u64()?, low);
        let name = || format!("({round}, {})", bare(owner));
        self.names.entry((sort, value)).or_insert_with(name);
        Some(value)
    }

    /// Reads the arguments of the symbol or the quorum `name`.
    fn values(
        &mut self,
        name: &str,
        sorts: &[SortId],
        cells: &[Json],
    ) -> Result<Vec<Value>, String> {
        if sorts.len() != cells.len() {
            let sorts = sorts
                .iter()
                .map(|sort| &*self.system.vocabulary.sorts[*sort].name);
            return Err(format!(
                "`{name}` needs the values ({}), but has {}",
                sorts.collect::<Vec<_>>().join(", "),
                quoted(&cells.into())
            ));
        }
        let values: Result<_, String> = sorts
            .iter()
            .zip(cells)
            .map(|(sort, cell)| self.value(*sort, cell))
            .collect();
        values.map_err(|mistake| format!("in `{name}`: {mistake}"))
    }

    /// Finds a symbol that may stand in the line's `field`.
    fn symbol(&self, name: &str, kind: Kind, field: &str) -> Result<SymbolId, String> {
        let symbols = &self.system.vocabulary.symbols;
        let found = symbols
            .iter()
            .position(|symbol| symbol.name == name && symbol.kind == kind);
        found.ok_or_else(|| {
            let of_kind = symbols
                .iter()
                .filter(|symbol| symbol.kind == kind)
                .map(|symbol| &*symbol.name);
            let quorums = self.system.quorums.iter().map(|quorum| &*quorum.name);
            let known: Vec<&str> = of_kind
                .chain(quorums.filter(|_| kind == Kind::Immutable))
                .collect();
            let name = truncated(name.to_owned());
            format!(
                "`{field}` cannot have `{name}`, but only {}",
                enumeration(&known)
            )
        })
    }

    fn atom(&mut self, symbol: SymbolId, cells: &[Json]) -> Result<Atom, String> {
        let declared = &self.system.vocabulary.symbols[symbol];
        let values = self.values(&declared.name, &sorts_of(declared), cells)?;
        Ok(Atom { symbol, values })
    }

    fn read_facts(&mut self, rows: Option<&[Row]>, field: &str) -> Result<Vec<Atom>, String> {
        let facts = rows.unwrap_or_default().iter().map(|row| {
            let (name, cells) = split(row, field)?;
            self.atom(self.symbol(name, Kind::Fact, field)?, cells)
        });
        facts.collect()
    }

    /// Reads a list of rows of a local symbol. A row of one value is written as that value.
    fn rows(&mut self, symbol: SymbolId, json: &Json) -> Result<Vec<Atom>, String> {
        let declared = &self.system.vocabulary.symbols[symbol];
        let is_single = declared.columns.len() == 2;
        let rows = match json {
            Json::Null => &[],
            Json::Array(rows) => rows.as_slice(),
            Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Object(_) => {
                std::slice::from_ref(json)
            }
        };
        let atoms: Vec<Atom> = rows
            .iter()
            .map(|row| match row.as_array() {
                _ if is_single => self.atom(symbol, std::slice::from_ref(row)),
                Some(cells) => self.atom(symbol, cells),
                None => Err(format!(
                    "`{}` needs a list of rows, each of which is a list, and not {}",
                    declared.name,
                    quoted(json)
                )),
            })
            .collect::<Result<_, _>>()?;
        let mut results = HashMap::default();
        for (result, arguments) in atoms.iter().filter_map(|atom| atom.values.split_last()) {
            if declared.is_function && *results.entry(arguments).or_insert(result) != result {
                return Err(format!(
                    "`{}` has two results for the same arguments",
                    declared.name
                ));
            }
        }
        Ok(atoms)
    }

    fn edits(&mut self, name: &str, json: &Json) -> Result<Vec<Edit>, String> {
        let symbol = self.symbol(name, Kind::Local, "state")?;
        let declared = &self.system.vocabulary.symbols[symbol];
        let argument_count = declared.columns.len() - 1 - usize::from(declared.is_function);
        Ok(match (argument_count, json) {
            (0, _) if declared.is_function => {
                vec![Edit::Add(self.atom(symbol, std::slice::from_ref(json))?)]
            }
            (0, Json::Bool(true)) => vec![Edit::Add(self.atom(symbol, &[])?)],
            (0, Json::Bool(false)) => vec![Edit::Clear(symbol)],
            (0, _) => {
                return Err(format!(
                    "`{name}` is true or false, and not {}",
                    quoted(json)
                ));
            }
            (_, Json::Object(changes)) => {
                if changes.keys().any(|key| key != "add" && key != "remove") {
                    return Err(format!(
                        "an object for `{name}` has only `add` and `remove`; put others in a list"
                    ));
                }
                let removed = self
                    .rows(symbol, &json["remove"])?
                    .into_iter()
                    .map(Edit::Remove);
                let added = self.rows(symbol, &json["add"])?.into_iter().map(Edit::Add);
                removed.chain(added).collect()
            }
            _ => {
                let rows = self.rows(symbol, json)?.into_iter().map(Edit::Add);
                [Edit::Clear(symbol)].into_iter().chain(rows).collect()
            }
        })
    }

    pub(super) fn step(&mut self, node: &Json, line: &Line) -> Result<Step, String> {
        let mut edits = Vec::new();
        for (name, json) in line.state.iter().flatten() {
            edits.append(&mut self.edits(name, json)?);
        }
        Ok(Step {
            node: self.node(node)?,
            is_restart: line.restart,
            hears: self.read_facts(line.hears.as_deref(), "hears")?,
            edits,
            says: self.read_facts(line.says.as_deref(), "says")?,
        })
    }

    /// Hands the immutable symbols and the quorums of a line to the judge.
    pub(super) fn give(&mut self, line: &Line, judge: &mut Judge<'_>) -> Result<(), String> {
        for row in line.given.iter().flatten() {
            let (name, cells) = split(row, "given")?;
            let given = match self
                .system
                .quorums
                .iter()
                .position(|quorum| quorum.name == name)
            {
                None => {
                    judge.give(&self.atom(self.symbol(name, Kind::Immutable, "given")?, cells)?)
                }
                Some(kind) => {
                    let (size, cells) = cells.split_last().unwrap_or((&Json::Null, &[]));
                    let sorts = &self.system.quorums[kind].parameters;
                    let arguments = self.values(name, sorts, cells)?;
                    judge.give_quorum(kind, &arguments, self.quorum(name, size)?)
                }
            };
            given.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn quorum(&self, name: &str, json: &Json) -> Result<Quorum, String> {
        let (count, voters) = match json["of"].as_array() {
            Some(names) => {
                let voters = names.iter().map(|name| self.node(name));
                (&json["count"], voters.collect::<Result<_, _>>()?)
            }
            None => (json, NodeSet::first(self.nodes.len())),
        };
        let count = count.as_u64().and_then(|count| usize::try_from(count).ok());
        count.map(|count| Quorum::at_least(count, voters)).ok_or_else(|| {
            format!(
                "the row of the quorum `{name}` must end with the number of nodes that it needs, \
                 or with {{\"count\": NUMBER, \"of\": [NODES]}}"
            )
        })
    }
}

/// The name and the arguments of a row in the line's `field`.
fn split<'r>(Row(json): &'r Row, field: &str) -> Result<(&'r str, &'r [Json]), String> {
    match json.as_array().and_then(|row| row.split_first()) {
        Some((Json::String(name), cells)) => Ok((name, cells)),
        Some(_) | None => Err(format!(
            "`{field}` needs a list of rows such as [\"name\", 1, 2], but has {} as a row",
            quoted(json)
        )),
    }
}
