//! A machine whose state is its own view, so that a test can write down any step.

use quorate_checker::prelude::*;
use quorate_checker::refinement::{Oracle, StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_prover::{Abstraction, Quorum, Refinement, Specification, Suggestions, Value, View};

state! {
    pub(crate) struct Inert;
    /// An atom or an action. Local state and actions leave out their node.
    pub(crate) struct Row {
        pub(crate) is_fact: bool,
        pub(crate) name: String,
        pub(crate) arguments: Vec<u64>,
    }
}

impl Protocol for Inert {
    type Call = ();
    type Reply = ();
    type Message = Row;
    type Timer = ();
    type Durable = ();
    type Volatile = Vec<Row>;

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, _: Row) {}
}

/// Calls a method that takes a name and a tuple.
macro_rules! spread {
    ($receiver:ident.$method:ident($row:expr)) => {
        match $row.arguments[..] {
            [] => $receiver.$method(&$row.name, ()),
            [a] => $receiver.$method(&$row.name, a),
            [a, b] => $receiver.$method(&$row.name, (a, b)),
            _ => panic!("no test has more than two arguments"),
        }
    };
}

/// The values of a symbol for some arguments. All other values are the default.
type Tables<T> = BTreeMap<String, BTreeMap<Vec<Value>, T>>;

#[derive(Clone, Default, Hash)]
pub(crate) struct Literal {
    /// The results of immutable functions, and 1 where an immutable relation is true.
    pub(crate) immutable: Tables<Value>,
    /// The thresholds of each quorum.
    pub(crate) quorums: Tables<Vec<(usize, NodeSet)>>,
    pub(crate) suggested: Vec<Row>,
}

impl Literal {
    /// Checks a step of n0, in a cluster of two nodes.
    pub(crate) fn check(
        &self,
        specification: &'static Specification,
        [before, after]: [&Vec<Row>; 2],
        sent: &[Row],
    ) -> Result<(), String> {
        let node = NodeId(0);
        let nodes = NodeSet::first(2);
        let state = |volatile| StateRef {
            durable: &(),
            volatile: Some(volatile),
        };
        let literal = self.clone();
        Refinement::new(specification, move |_| [literal.clone()]).check(&Step {
            machine: &Member::new(Inert, node, nodes),
            node,
            nodes,
            byzantine: NodeSet::EMPTY,
            before: state(before),
            after: state(after),
            call: None,
            received: None,
            sent: sent.iter().map(|row| (NodeId(1), row)).collect(),
            events: Vec::new(),
            may_crash: false,
        })
    }
}

fn add(row: &Row, view: &mut View<'_>) {
    if row.is_fact {
        spread!(view.fact(row));
    } else {
        spread!(view.local(row));
    }
}

impl Abstraction for Literal {
    type Machine = Member<Inert>;

    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>) {
        let rows = state.volatile.into_iter().flatten();
        rows.for_each(|row| add(row, view));
    }

    fn message(&self, _: NodeId, _: NodeId, row: &Row, view: &mut View<'_>) {
        add(row, view);
    }

    fn event(&self, _: &Numbered<Answer<()>>, _: &Step<'_, Self::Machine>, _: &mut View<'_>) {}

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let thresholds = self.quorums.get(name)?.get(arguments).into_iter().flatten();
        let quorums = thresholds.map(|&(count, nodes)| Quorum::at_least(count, nodes));
        Some(quorums.fold(Quorum::at_least(0, NodeSet::EMPTY), Quorum::and))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        self.function(name, arguments).map(|value| value == 1)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let table = self.immutable.get(name)?;
        Some(table.get(arguments).copied().unwrap_or(0))
    }

    fn suggest(&self, _: &Step<'_, Self::Machine>, suggestions: &mut Suggestions<'_>) {
        for row in &self.suggested {
            spread!(suggestions.action(row));
        }
    }
}
