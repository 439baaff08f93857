//! The limits on timers that make a world finite.

use quorate_machine::NodeId;

use crate::{Library, Opaque};

/// A limit on how often the timers whose `Debug` output begins with `prefix` fire in a run.
pub(crate) struct Budget {
    pub(crate) prefix: &'static str,
    pub(crate) times: u32,
}

pub(crate) struct Bounds<L: Library> {
    pub(crate) budgets: Vec<Budget>,
    pub(crate) conditions: Vec<Box<dyn Fn(NodeId, &L::View, &L::Timer) -> bool + Send + Sync>>,
}

impl<L: Library> Bounds<L> {
    /// False if the node itself can tell that the timer must not fire.
    pub(crate) fn allow(&self, id: NodeId, view: Option<Opaque>, timer: Opaque) -> bool {
        let mut conditions = self.conditions.iter();
        self.budgets_of(timer)
            .all(|index| self.budgets[index].times > 0)
            && view.is_some_and(|view| conditions.all(|it| it(id, view.get(), timer.get())))
    }

    /// The indices of the budgets against which the timer counts.
    pub(crate) fn budgets_of(&self, timer: Opaque) -> impl Iterator<Item = usize> {
        (0..self.budgets.len()).filter(move |at| timer.text().starts_with(self.budgets[*at].prefix))
    }
}
