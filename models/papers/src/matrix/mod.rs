//! The CAP matrix: the guarantees of a store, by the number of nodes that its gets and puts reach
//! and by the fault. The checker computes every cell.
//!
//! Three nodes run [`quorate_papers::cap_store`], and clients change nodes as they like. A cell is
//! a combination of a read level, a write level and a fault. A property holds in a cell if no
//! reachable state of its models violates it; otherwise it is *violated*, and [`protocol`] has the
//! trace.
//!
//! | property | it holds if |
//! |---|---|
//! | linearizable | each call takes effect at one moment between call and return |
//! | sequential | all calls take effect in one order, which keeps each client's own order |
//! | read your writes | a client reads what it wrote, or a later version |
//! | available | every live node answers, though the fault persists |
//! | convergent | once faults have ended, all copies become equal |
//!
//! *Sequential* is violated wherever *linearizable* is, because clients change nodes and remember
//! nothing.
//!
//! No cell is both linearizable and available during a partition. This illustrates the theorem of
//! Gilbert and Lynch, and does not prove it.

use std::fmt::{self, Write as _};
use std::num::NonZero;
use std::thread;

use quorate_checker::action::Partition;
use quorate_checker::calls::{LINEARIZABLE, RETURNS_ONCE};
use quorate_checker::check::{BoundsOf, Suite, nodes};
use quorate_checker::engine::{Options, ignore_progress, search};
use quorate_checker::property;
use quorate_checker::scope::observed;
use quorate_checker::tooling::DynModel;
use quorate_papers::cap_store::{Cap, Level};

use crate::cap_store::availability::all_answer;
use crate::cap_store::properties::{
    self, Model, ONE_VALUE, PATIENCE, READ_YOUR_WRITES, all_are_equal, linearizable,
    read_your_writes, without_timeouts,
};
use crate::cap_store::state_view::name_of;
use crate::cap_store::{Limits, get, put};
use crate::faults::of_each;

mod sequential;
mod violations;

pub use sequential::is_sequential;
use sequential::sequential_consistency;
pub use violations::{REFUTED, Refutation};

const SEQUENTIAL: property::Property = property::Property {
    name: "sequential",
    meaning: "All calls take effect in one order, which keeps each client's own order.",
};
const AVAILABLE: property::Property = property::Property {
    name: "available",
    meaning: "Every live node answers, though the fault persists.",
};
const CONVERGENT: property::Property = property::Property {
    name: "convergent",
    meaning: "Once faults have ended, all copies become equal.",
};

/// A fault besides those of the network, which loses and delays messages in every cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No further fault.
    None,
    /// Any one node crashes, and may restart.
    Crash,
    /// Any one node is isolated, and the partition may heal.
    Partition,
}

/// A guarantee. The table in the module's documentation defines each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the table above has them")]
pub enum Property {
    Linearizable,
    Sequential,
    ReadYourWrites,
    Available,
    Convergent,
}

/// The levels, in the order in which the matrix is printed.
pub const LEVELS: [Level; 3] = [Level::Local, Level::Quorum, Level::All];
/// The faults, in the order in which the matrix is printed.
pub const FAULTS: [Fault; 3] = [Fault::None, Fault::Crash, Fault::Partition];
const PROPERTIES: [Property; 5] = [
    Property::Linearizable,
    Property::Sequential,
    Property::ReadYourWrites,
    Property::Available,
    Property::Convergent,
];

impl Property {
    fn definition(self) -> property::Property {
        match self {
            Self::Linearizable => LINEARIZABLE,
            Self::Sequential => SEQUENTIAL,
            Self::ReadYourWrites => READ_YOUR_WRITES,
            Self::Available => AVAILABLE,
            Self::Convergent => CONVERGENT,
        }
    }

    /// The first letter of the name, as a capital.
    fn letter(self) -> char {
        match self {
            Self::Linearizable => 'L',
            Self::Sequential => 'S',
            Self::ReadYourWrites => 'R',
            Self::Available => 'A',
            Self::Convergent => 'C',
        }
    }
}

/// The coordinates of a cell: its two levels and its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The number of nodes that a get reaches.
    pub reads: Level,
    /// The number of nodes that a put reaches.
    pub writes: Level,
    /// The fault that may happen.
    pub fault: Fault,
}

impl Place {
    fn all() -> impl Iterator<Item = Self> {
        (0..27).map(|index| Self {
            writes: LEVELS[index / 9],
            reads: LEVELS[index / 3 % 3],
            fault: FAULTS[index % 3],
        })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            Fault::None => "none",
            Fault::Crash => "crash",
            Fault::Partition => "partition",
        };
        write!(
            f,
            "{}-{}-{fault}",
            name_of(self.reads),
            name_of(self.writes)
        )
    }
}

/// The bounds and the properties of one of the models that are searched in each cell.
struct Workload {
    bounds: BoundsOf<Cap, Limits>,
    properties: &'static [Property],
}

fn workloads(fault: Fault) -> [Workload; 4] {
    use Property::{Available, Convergent, Linearizable, ReadYourWrites, Sequential};
    let of_sessions: &[Property] = &[Linearizable, Sequential, ReadYourWrites];
    let cluster = || match fault {
        Fault::None => nodes(3),
        Fault::Crash => nodes(3).crashes(1),
        Fault::Partition => nodes(3).partitions(of_each(3, Partition::Isolate), 1),
    };
    let writer = || cluster().client([put("A")]);
    [
        (writer().client([get(), get()]), of_sessions),
        (cluster().client([put("A"), put("B"), get()]), of_sessions),
        (cluster().client([put("A"), get()]), &[Available]),
        (writer().client([put("B")]), &[Convergent]),
    ]
    .map(|(bounds, properties)| Workload { bounds, properties })
}

/// The model of a workload at the levels of `place`, with the `wanted` properties.
fn model(place: Place, bounds: &BoundsOf<Cap, Limits>, wanted: &[Property]) -> Model {
    let store = properties::model(Cap::new(place.reads, place.writes), bounds);
    // Timeouts would only add failed requests, and no property concerns those.
    let plain = without_timeouts(store).only(&[ONE_VALUE.name, RETURNS_ONCE.name]);
    wanted.iter().fold(plain, |model, property| {
        let name = property.definition();
        match property {
            Property::Linearizable => linearizable(model),
            Property::Sequential => {
                model.always(observed(name), |seen| sequential_consistency(seen.ghost))
            }
            Property::ReadYourWrites => {
                model.always(observed(name), |seen| read_your_writes(seen.ghost))
            }
            Property::Available => {
                let same = DynModel::clone(&model);
                model.always(name, move |state| all_answer(&same, state))
            }
            Property::Convergent => model.recovers(name, PATIENCE, all_are_equal),
        }
    })
}

/// The guarantees for one level of gets, one level of puts and one fault.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The levels and the fault of this cell.
    pub place: Place,
    verdicts: Vec<Verdict>,
}

/// A property, and its violation if it has one.
#[derive(Clone, Copy, Debug)]
struct Verdict {
    property: Property,
    refuted: Option<Refuted>,
}

/// The least number of steps to a violation, and the index of the script that leads to it.
#[derive(Clone, Copy, Debug)]
struct Refuted {
    steps: usize,
    script: usize,
}

impl Cell {
    fn new(place: Place) -> Self {
        let mut verdicts = PROPERTIES.map(|property| Verdict {
            property,
            refuted: None,
        });
        for (script, workload) in workloads(place.fault).into_iter().enumerate() {
            let model = model(place, &workload.bounds, workload.properties);
            let outcome = search(&model, Options::default(), &mut ignore_progress);
            assert_eq!(outcome.waiting, 0, "{place} is exhausted");
            for finding in outcome.findings {
                let Some(steps) = finding.steps else {
                    continue;
                };
                let mut verdicts = verdicts.iter_mut();
                let verdict =
                    verdicts.find(|one| one.property.definition().name == finding.property);
                let Some(Verdict { refuted, .. }) = verdict else {
                    panic!("{:?} is violated in {place}", finding.property);
                };
                if refuted.is_none_or(|least| steps < least.steps) {
                    *refuted = Some(Refuted { steps, script });
                }
            }
        }
        Self {
            place,
            verdicts: verdicts.into(),
        }
    }

    /// True if the property holds here.
    pub fn has(&self, property: Property) -> bool {
        let mut verdicts = self.verdicts.iter();
        verdicts.any(|verdict| verdict.property == property && verdict.refuted.is_none())
    }
}

/// All cells, ordered by the level of puts, then by the level of gets, then by fault.
#[derive(Clone, Debug)]
pub struct Matrix(pub Vec<Cell>);

/// Computes the matrix, by searching every state of every model of every cell.
///
/// # Panics
///
/// Panics if the search of a model is incomplete, or a model violates a property that is not in the
/// table.
pub fn matrix() -> Matrix {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let mut cells: Vec<(usize, Cell)> = thread::scope(|scope| {
        let threads: Vec<_> = (0..threads)
            .map(|first| {
                let places = Place::all().enumerate().skip(first).step_by(threads);
                let cells = places.map(|(at, place)| (at, Cell::new(place)));
                scope.spawn(move || cells.collect::<Vec<_>>())
            })
            .collect();
        let cells = threads.into_iter().map(thread::ScopedJoinHandle::join);
        cells
            .flat_map(|cells| cells.expect("every model is exhausted"))
            .collect()
    });
    cells.sort_unstable_by_key(|(at, _)| *at);
    Matrix(cells.into_iter().map(|(_, cell)| cell).collect())
}

fn bug_name(place: Place, property: Property) -> String {
    format!("{place}-{}", property.definition().name.replace(' ', "-"))
}

fn describe(place: Place) -> String {
    let nodes = |level| match level {
        Level::Local => "its own node",
        Level::Quorum => "a majority",
        Level::All => "every node",
    };
    let fault = match place.fault {
        Fault::None => "no crash and no partition",
        Fault::Crash => "one node may crash",
        Fault::Partition => "one node may be isolated",
    };
    let reads = nodes(place.reads);
    let writes = nodes(place.writes);
    format!("a get needs {reads}, a put needs {writes}; {fault}")
}

/// A suite with one check for each violated property of each cell. The checks are listed as seeded
/// bugs, so that each has a trace.
pub fn protocol() -> Suite {
    let summary = "the CAP matrix: what a store lacks, by the nodes that gets and puts need";
    let mut suite = Suite::named("matrix", summary)
        .source("src/papers/src/cap_store.rs")
        .keywords(&["CAP theorem", "consistency levels", "tunable consistency"]);
    for place in Place::all() {
        let about: &str = describe(place).leak();
        for property in PROPERTIES {
            let name = bug_name(place, property);
            if let Some(row) = REFUTED.iter().find(|row| row.name == name) {
                let bounds = workloads(place.fault)[row.script].bounds.clone();
                suite
                    .table(move |bounds| model(place, bounds, &[property]))
                    .bug(&row.name, about)
                    .breaks(property.definition(), bounds)
                    .long();
            }
        }
    }
    suite.narrated(include_str!("narrations.md"))
}

impl Matrix {
    /// The cell with these levels and this fault.
    pub fn cell(&self, place: Place) -> Option<&Cell> {
        self.0.iter().find(|cell| cell.place == place)
    }

    /// The violated properties, as in [`REFUTED`], each with the least number of steps to a
    /// violation.
    pub fn refuted(&self) -> Vec<(Refutation, usize)> {
        let cells = self.0.iter();
        let verdicts =
            cells.flat_map(|cell| cell.verdicts.iter().map(|verdict| (cell.place, verdict)));
        let refuted = verdicts.filter_map(|(place, verdict)| {
            let Refuted { steps, script } = verdict.refuted?;
            let name = bug_name(place, verdict.property).into();
            Some((Refutation { name, script }, steps))
        });
        refuted.collect()
    }

    /// The table as text: the letter of each property that holds, and a dot for each that is
    /// violated.
    pub fn text(&self) -> String {
        let mut text = String::from("gets     puts      no fault    one crash   one partition\n");
        for cells in self.0.chunks(FAULTS.len()) {
            let mut line = String::new();
            if let Some(Cell { place, .. }) = cells.first() {
                let reads = name_of(place.reads);
                let writes = name_of(place.writes);
                let _ = write!(line, "{reads:<8} {writes:<8}");
            }
            for cell in cells {
                let marks = PROPERTIES.map(|property| match property.letter() {
                    letter if cell.has(property) => letter.to_string(),
                    _ => ".".to_owned(),
                });
                let _ = write!(line, "  {:<10}", marks.join(" "));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        let names = PROPERTIES
            .map(|property| format!("{} {}", property.letter(), property.definition().name));
        let _ = writeln!(text, "\n{}; a dot is refuted", names.join(", "));
        text
    }
}
