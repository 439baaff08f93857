//! The actions of `raft-messages.spec`, as typed values.

use foldhash::HashMap;
use quorate_machine::NodeId;
use quorate_prover::conformance::{Atom, FalseGuard, Interpreter};
use quorate_prover::{Argument, Value};
use quorate_specs::RAFT_MESSAGES;

use super::run::{Command, Term, Voters};

/// The node that also takes the referee's actions. It keeps a separate state for them.
pub(super) const REFEREE: NodeId = NodeId(0);

/// A value of one of the specification's sorts.
#[derive(Clone, Copy)]
pub(super) struct Parameter(Value);

impl From<NodeId> for Parameter {
    fn from(node: NodeId) -> Self {
        Self(node.value())
    }
}

impl From<Term> for Parameter {
    fn from(term: Term) -> Self {
        Self(term.value())
    }
}

impl From<u64> for Parameter {
    fn from(index: u64) -> Self {
        Self(index.into())
    }
}

impl From<Command> for Parameter {
    fn from(Command(hash): Command) -> Self {
        Self(hash)
    }
}

/// Takes an action, as in `step!(self.steps, node.grant(candidate, index, term))`.
macro_rules! step {
    ($steps:expr, $node:ident.$action:ident($($argument:expr),*)) => {{
        let arguments = [$($crate::messages::steps::Parameter::from($argument)),*];
        $steps.take($node, stringify!($action), &arguments)
    }};
}
pub(super) use step;

/// A run of the specification.
pub(super) struct Steps {
    interpreter: Interpreter<'static>,
    /// The index of each action.
    actions: HashMap<&'static str, usize>,
    /// The values of the sort `voters`.
    configurations: Vec<Voters>,
}

impl Steps {
    pub(super) fn new(node_count: usize) -> Self {
        let mut interpreter =
            Interpreter::new(&RAFT_MESSAGES, node_count).expect("the specification is proved");
        let system = interpreter.system();
        let mut symbols = system.vocabulary.symbols.iter();
        let referee = Atom {
            symbol: symbols
                .position(|symbol| symbol.name == "referee")
                .expect("the specification has a referee"),
            values: vec![REFEREE.value()],
        };
        interpreter.give(&referee).expect("nothing is given yet");
        let names = system.actions.iter().map(|action| action.name.as_str());
        Self {
            interpreter,
            actions: names.zip(0..).collect(),
            configurations: Vec::new(),
        }
    }

    /// The value that stands for a configuration.
    pub(super) fn voters(&mut self, voters: Voters) -> Parameter {
        let mut known = self.configurations.iter();
        let index = known
            .rposition(|known| *known == voters)
            .unwrap_or_else(|| {
                let index = self.configurations.len();
                self.configurations.push(voters);
                // `majority` is the only kind of quorum.
                let values = [index as Value];
                let given = self.interpreter.give_quorum(0, &values, voters.quorum());
                given.expect("the value is new");
                index
            });
        Parameter(index as Value)
    }

    pub(super) fn take<const N: usize>(
        &mut self,
        node: NodeId,
        action: &str,
        arguments: &[Parameter; N],
    ) -> Result<(), FalseGuard> {
        let values = arguments.map(|Parameter(value)| value);
        self.interpreter.take(node, self.actions[action], &values)
    }
}
