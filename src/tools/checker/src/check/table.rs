//! The models and the seeded bugs of a suite, as the rows of a table.

pub(super) mod bounds;
pub(super) mod bug;

use std::any::Any;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::{Arc, OnceLock};

use quorate_checker_core::tooling::DynModel;
use quorate_machine::Machine;

use crate::check::table::bounds::Bounds;
use crate::check::table::bug::Bug;
use crate::check::{Check, Depth, Expected, SoundnessCheck, Suite};
use crate::property::Property;

/// Adds checks to a [`Suite`], one for each row. All rows share one function, which makes a model
/// with its properties from the [`Bounds`] of a row. `W` is the type of that model.
///
/// ```
/// use quorate_checker::prelude::*;
///
/// state! {
///     struct Counter;
///     struct Increment;
/// }
///
/// impl Protocol for Counter {
///     type Call = Increment;
///     type Reply = u8;
///     type Message = ();
///     type Timer = ();
///     type Durable = u8;
///     type Volatile = ();
///
///     fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Increment) {
///         node.durable += 1;
///         node.reply(id, node.durable);
///     }
///
///     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
/// }
///
/// fn model(bounds: &BoundsOf<Counter>) -> ModelOf<Counter> {
///     bounds.model_of(Counter).linearizable(|count: &mut u8, _| {
///         *count += 1;
///         *count
///     })
/// }
///
/// let mut suite = Suite::named("counter", "a counter on one disk");
/// let mut table = suite.table(model);
/// let twice = || nodes(1).crashes(1).client([Increment, Increment]);
/// table.holds("crash", twice());
/// table
///     .bug("count-forgotten", "the count is not on disk")
///     .changes("on_call")
///     .before_boot(|count| *count = 0)
///     .breaks(LINEARIZABLE, twice());
///
/// assert_eq!(suite.models[0].summary(), "1 node, 1 crash; client [Increment, Increment]");
/// suite.models[0].model().assert_holds();
/// suite.bugs[0].model().assert_violates(LINEARIZABLE);
/// ```
pub struct Table<'s, M: Machine, R, L, W> {
    suite: &'s mut Suite,
    model: Arc<dyn Fn(&Bounds<M, R, L>) -> W + Send + Sync>,
    /// The argument of [`Table::about`].
    about: Option<&'static str>,
    /// Builds the model of the first row that must hold.
    first: Option<MakeEither<AnyModel>>,
}

/// A function that builds the model of a row.
pub type MakeModel<W> = Box<dyn Fn() -> W + Send + Sync>;

/// As [`MakeModel`], with or without the row's seeded bug.
type MakeEither<W> = Arc<dyn Fn(Seeding) -> W + Send + Sync>;

/// A model of a table's type `W`. With that type erased, most code of a [`Row`] is compiled only
/// once.
type AnyModel = Box<dyn Any>;

#[inline(never)]
fn typed<W: 'static>(model: AnyModel) -> W {
    *model
        .downcast()
        .expect("the models of a table have one type")
}

#[derive(Clone, Copy)]
enum Seeding {
    AsDeclared,
    WithoutBug,
}

impl Suite {
    /// Begins a table, whose rows become checks of this suite. A suite may have several tables,
    /// such as one for each set of properties.
    pub fn table<M: Machine, R, L, W>(
        &mut self,
        model: impl Fn(&Bounds<M, R, L>) -> W + Send + Sync + 'static,
    ) -> Table<'_, M, R, L, W> {
        Table {
            suite: self,
            model: Arc::new(model),
            about: None,
            first: None,
        }
    }

    /// The bug that an earlier row has declared, for a further row or for a simulation.
    ///
    /// # Panics
    ///
    /// If the suite has no bug of the machine `M` with this name.
    #[track_caller]
    pub fn seeded<M: Machine>(&self, name: &str) -> Bug<M> {
        let declared = self.bugs.iter().filter_map(|check| check.bug.as_ref());
        let mut bugs = declared.filter_map(|bug| bug.downcast_ref::<Bug<M>>());
        let bug = bugs.find(|bug| bug.name() == name).cloned();
        bug.unwrap_or_else(|| panic!("no earlier row of {} has the bug {name:?}", self.name))
    }
}

impl<M, R, L, W> Table<'_, M, R, L, W>
where
    M: Machine,
    R: Clone + Debug + Send + Sync + 'static,
    L: Clone + Debug + Default + Send + Sync + 'static,
    W: Into<DynModel> + 'static,
{
    /// Begins the description of each model with a clause, such as "deployed settings".
    #[must_use]
    pub fn about(mut self, clause: &'static str) -> Self {
        self.about = Some(clause);
        self
    }

    /// Adds a model in which every property must hold. Its description is made from its bounds.
    pub fn holds(&mut self, name: &'static str, bounds: Bounds<M, R, L>) -> Row<'_, W, Holds> {
        let bounds = Arc::new(bounds);
        let described = Arc::clone(&bounds);
        let kind = Kind::Holds {
            before: self.about,
            clauses: Box::new(move |clients| described.clauses(clients)),
            after: None,
        };
        self.row(name, bounds, kind)
    }

    /// Begins a seeded bug, whose row ends with [`Bug::breaks`]. `about` describes the mistake in
    /// a clause. A bug that changes nothing stands for an assumption that its bounds break.
    #[track_caller]
    pub fn bug(&mut self, name: &'static str, about: &'static str) -> Bug<M, &mut Self> {
        self.seed(Bug::new(name, about))
    }

    /// Begins a row with a bug that several protocols or tables share.
    pub fn seed(&mut self, bug: Bug<M>) -> Bug<M, &mut Self> {
        bug.of_table(self).0
    }

    /// Begins a further row with the bug of an earlier one. Give it a [name](Bug::named).
    #[track_caller]
    pub fn again(&mut self, earlier: &str) -> Bug<M, &mut Self> {
        self.seed(self.seeded(earlier))
    }

    /// See [`Suite::seeded`].
    #[track_caller]
    pub fn seeded(&self, name: &str) -> Bug<M> {
        self.suite.seeded(name)
    }

    /// Adds a check that a reduction is sound in a small model. `check` is a function such as
    /// [`SoundnessCheck::obsolete`].
    pub fn sound(
        &mut self,
        check: fn(&'static str, MakeModel<DynModel>) -> SoundnessCheck,
        name: &'static str,
        bounds: Bounds<M, R, L>,
    ) -> Row<'_, W, Sound> {
        let is_refuted = false;
        self.row(name, Arc::new(bounds), Kind::Sound { check, is_refuted })
    }

    /// Ends the table, and takes its suite. Also returns the model of the table's first row that
    /// must hold, which a program deploys.
    pub fn into_suite(self) -> (Suite, Option<W>) {
        let suite = std::mem::replace(self.suite, Suite::named("", ""));
        (
            suite,
            self.first.map(|make| typed(make(Seeding::AsDeclared))),
        )
    }

    fn row<K>(
        &mut self,
        name: &'static str,
        bounds: Arc<Bounds<M, R, L>>,
        kind: Kind,
    ) -> Row<'_, W, K> {
        Row {
            pending: self.pending_row(name, bounds, kind),
            types: PhantomData,
        }
    }

    fn pending_row(
        &mut self,
        name: &'static str,
        bounds: Arc<Bounds<M, R, L>>,
        kind: Kind,
    ) -> PendingRow<'_> {
        let model = Arc::clone(&self.model);
        let make = move |seeding| -> AnyModel {
            let mut correct;
            let mut bounds = &*bounds;
            if let Seeding::WithoutBug = seeding {
                correct = bounds.clone();
                correct.bug = None;
                bounds = &correct;
            }
            Box::new(model(bounds))
        };
        let entry = Entry {
            name,
            kind,
            depth: Depth::Default,
            is_long: false,
            subsumes: false,
            is_for_playground: false,
        };
        PendingRow {
            suite: self.suite,
            first: &mut self.first,
            entry: Some(entry),
            make: Arc::new(make),
            erase: |model| typed::<W>(model).into(),
        }
    }
}

impl<'t, M, R, L, W> Bug<M, &'t mut Table<'_, M, R, L, W>>
where
    M: Machine,
    R: Clone + Debug + Send + Sync + 'static,
    L: Clone + Debug + Default + Send + Sync + 'static,
    W: Into<DynModel> + 'static,
{
    /// Expects the bug to violate `property` within `bounds`: see [`Check::violates`].
    pub fn breaks(
        self,
        property: impl Into<Property>,
        bounds: Bounds<M, R, L>,
    ) -> Row<'t, W, Breaks> {
        let (bug, table) = self.of_table(());
        let parts = &bug.parts;
        let kind = Kind::Breaks(Seeded {
            property: property.into().name,
            about: parts.about,
            declared_at: parts.declared_at,
            function: parts.function,
            has_settings: !parts.settings.is_empty(),
            reads_obsolete_messages: parts.reads_obsolete_messages,
            bug: Arc::new(bug.clone()),
        });
        table.row(bug.name(), Arc::new(bounds.with_bug(bug)), kind)
    }
}

/// A row of a [`Table`], which becomes a check at the end of its statement. `K` is its kind.
pub struct Row<'t, W: Into<DynModel> + 'static, K> {
    pending: PendingRow<'t>,
    types: PhantomData<(fn(W), K)>,
}

/// A [`Row`] without its types. Dropping it adds its check.
struct PendingRow<'t> {
    suite: &'t mut Suite,
    first: &'t mut Option<MakeEither<AnyModel>>,
    /// This is `None` only while the row is dropped.
    entry: Option<Entry>,
    make: MakeEither<AnyModel>,
    erase: fn(AnyModel) -> DynModel,
}

/// The kind of a [`Row`] whose properties must hold.
pub enum Holds {}
/// The kind of a [`Row`] with a seeded bug.
pub enum Breaks {}
/// The kind of a [`Row`] that checks a reduction.
pub enum Sound {}

/// The kinds of a [`Row`] that become a [`Check`].
pub trait IsCheck {}
impl IsCheck for Holds {}
impl IsCheck for Breaks {}

#[expect(
    clippy::return_self_not_must_use,
    reason = "dropping a row adds its check"
)]
impl<W: Into<DynModel> + 'static, K> Row<'_, W, K> {
    /// Changes the model of this row alone, with any methods of
    /// [`ClusterModel`](crate::model::ClusterModel).
    pub fn with(mut self, change: impl Fn(W) -> W + Send + Sync + 'static) -> Self {
        self.pending.change_model(erased(Box::new(change)));
        self
    }

    /// See [`Check::deep`].
    pub fn deep(self) -> Self
    where
        K: IsCheck,
    {
        self.changed(|entry| entry.depth = Depth::Deep)
    }

    /// See [`Check::long`].
    pub fn long(self) -> Self
    where
        K: IsCheck,
    {
        self.long_if(true)
    }

    /// As [`Row::long`], for rows that are made in a loop.
    pub fn long_if(self, is_long: bool) -> Self
    where
        K: IsCheck,
    {
        self.changed(|entry| entry.is_long = is_long)
    }

    fn changed(mut self, change: impl FnOnce(&mut Entry)) -> Self {
        if let Some(entry) = &mut self.pending.entry {
            change(entry);
        }
        self
    }
}

#[expect(
    clippy::return_self_not_must_use,
    reason = "dropping a row adds its check"
)]
impl<W: Into<DynModel> + 'static> Row<'_, W, Holds> {
    /// Ends the description with a clause that the bounds do not tell, such as the model's purpose.
    pub fn about(self, clause: &'static str) -> Self {
        self.changed(|entry| {
            if let Kind::Holds { after, .. } = &mut entry.kind {
                *after = Some(clause);
            }
        })
    }

    /// See [`Check::holds_by_subsumption`].
    pub fn by_subsumption(self) -> Self {
        self.changed(|entry| entry.subsumes = true)
    }

    /// See [`Check::for_playground`].
    pub fn for_playground(self) -> Self {
        self.changed(|entry| entry.is_for_playground = true)
    }
}

impl<W: Into<DynModel> + 'static> Row<'_, W, Sound> {
    /// See [`SoundnessCheck::refuted`].
    pub fn refuted(self) {
        self.changed(|entry| {
            if let Kind::Sound { is_refuted, .. } = &mut entry.kind {
                *is_refuted = true;
            }
        });
    }
}

type Change<W> = Box<dyn Fn(W) -> W + Send + Sync>;

#[inline(never)]
fn erased<W: 'static>(change: Change<W>) -> Change<AnyModel> {
    Box::new(move |model| Box::new(change(typed(model))))
}

impl PendingRow<'_> {
    fn change_model(&mut self, change: Change<AnyModel>) {
        let make = Arc::clone(&self.make);
        self.make = Arc::new(move |seeding| change(make(seeding)));
    }
}

impl Drop for PendingRow<'_> {
    fn drop(&mut self) {
        let Some(entry) = self.entry.take() else {
            return;
        };
        let make = Arc::clone(&self.make);
        if let Kind::Holds { .. } = entry.kind {
            self.first.get_or_insert_with(|| Arc::clone(&make));
        }
        let erase = self.erase;
        entry.add_to(self.suite, Arc::new(move |seeding| erase(make(seeding))));
    }
}

/// The declarations of a row, apart from its model.
struct Entry {
    name: &'static str,
    kind: Kind,
    depth: Depth,
    is_long: bool,
    subsumes: bool,
    is_for_playground: bool,
}

enum Kind {
    /// The parts of the description, between which stands the size of the model.
    Holds {
        before: Option<&'static str>,
        /// This gets the number of the model's clients.
        clauses: Box<dyn Fn(usize) -> Vec<String> + Send + Sync>,
        after: Option<&'static str>,
    },
    Breaks(Seeded),
    Sound {
        check: fn(&'static str, MakeModel<DynModel>) -> SoundnessCheck,
        is_refuted: bool,
    },
}

/// A [`Bug`] without its types, and the property that it breaks.
struct Seeded {
    property: &'static str,
    about: &'static str,
    declared_at: &'static Location<'static>,
    function: Option<&'static str>,
    has_settings: bool,
    reads_obsolete_messages: bool,
    bug: Arc<dyn Any + Send + Sync>,
}

impl Entry {
    fn add_to(self, suite: &mut Suite, make: MakeEither<DynModel>) {
        let name = self.name;
        let about = match &self.kind {
            Kind::Holds { before, after, .. } => before.iter().chain(after).copied().collect(),
            Kind::Breaks(seeded) => vec![seeded.about],
            Kind::Sound { .. } => Vec::new(),
        };
        let (list, check) = match self.kind {
            Kind::Holds {
                before,
                clauses,
                after,
            } => {
                let summary = OnceLock::new();
                let make = move || {
                    let model = make(Seeding::AsDeclared);
                    let summary: &String = summary.get_or_init(|| {
                        let mut all = Vec::from_iter(before.map(str::to_owned));
                        all.push(model.size_in_words());
                        all.extend(clauses(model.scripts.len()));
                        all.extend(after.map(str::to_owned));
                        all.join("; ")
                    });
                    model.titled(name, summary.clone())
                };
                (&mut suite.models, Check::holds(make))
            }
            Kind::Breaks(seeded) => (&mut suite.bugs, seeded.into_check(name, make)),
            Kind::Sound { check, is_refuted } => {
                let check = check(name, Box::new(move || make(Seeding::AsDeclared)));
                let check = if is_refuted { check.refuted() } else { check };
                return suite.soundness_checks.push(check);
            }
        };
        list.push(Check {
            name: Some(name),
            about,
            depth: self.depth,
            is_long: self.is_long,
            subsumes: self.subsumes,
            is_for_playground: self.is_for_playground,
            ..check
        });
    }
}

impl Seeded {
    fn into_check(self, name: &'static str, make: MakeEither<DynModel>) -> Check {
        let make = move || {
            let mut model = make(Seeding::AsDeclared).titled(name, self.about.to_owned());
            if self.has_settings {
                model.compare_with(&Arc::new(make(Seeding::WithoutBug)));
            }
            if self.reads_obsolete_messages {
                model = model.with_obsolete();
            }
            model
        };
        let expected = Expected::Violates {
            property: self.property,
            steps: None,
        };
        Check {
            declared_at: Some(self.declared_at),
            function: self.function,
            bug: Some(self.bug),
            ..Check::new(expected, Box::new(make))
        }
    }
}
