//! Random walks through worlds that are too large to exhaust.
//!
//! A walk starts in the initial state and takes one random action after another. Walks find
//! violations that lie deep but are common. Finding none proves nothing.
//!
//! Walks with the same probabilities all miss a bug that needs one kind of action to be rare and
//! another to be frequent. So each walk draws its own weights: which kinds of actions it favours,
//! which it never takes, and which nodes rarely act. This is swarm testing (Groce, Zhang, Eide,
//! Chen and Regehr, ISSTA 2012). A walk is determined by the world, the seed and the walk's number.

use std::ops::ControlFlow;

use fastrand::Rng;
use quorate_machine::NodeId;

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::property::Kind;
use crate::world::state::WorldState;
use crate::world::value::fingerprint;

/// The seed, the number and the length of random walks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Walks {
    /// The random seed. Runs with the same seed take the same walks.
    pub seed: u64,
    /// The most walks to take. The search stops earlier if a walk violates a property.
    pub walks: usize,
    /// The largest number of steps of a walk.
    pub steps: usize,
}

/// The findings of random walks.
#[derive(Debug)]
pub struct Walked {
    /// The number of walks.
    pub walks: usize,
    /// The total number of steps of all walks.
    pub steps: usize,
    /// For each `sometimes`, whether a walk reached an example.
    pub reached: Vec<(&'static str, bool)>,
    /// The property that the last walk violated, and a path to the violation: the walk without the
    /// steps that were not needed. The path need not be a shortest one.
    pub violated: Option<(&'static str, Vec<Action>)>,
}

/// The mean number of steps of a walk that tests the soundness of a reduction. A walk ends earlier
/// if no action is possible.
pub(crate) const WALK: usize = 100;

/// A `recovers` property is slow to evaluate, because it simulates a run without faults. So it is
/// evaluated in only one state in this many, and in the last state of each walk.
const QUIET_SUFFIX_ONE_IN: usize = 16;

/// Takes random walks until a property is violated or the `plan` is complete. `watch` is called
/// with the number of each walk before it starts, and can stop the search.
pub fn walk(
    world: &AnyWorld,
    plan: Walks,
    watch: &mut dyn FnMut(usize) -> ControlFlow<()>,
) -> Walked {
    let mut found = Walked {
        walks: 0,
        steps: 0,
        reached: world
            .properties()
            .iter()
            .filter(|property| property.kind == Kind::Sometimes)
            .map(|property| (property.name, false))
            .collect(),
        violated: None,
    };
    for number in 0..plan.walks {
        if watch(number).is_break() {
            break;
        }
        found.walks += 1;
        let path = walk_once(world, plan, number, &mut found);
        if let Some(property) = found.violated.as_ref().map(|(property, _)| *property) {
            found.violated = Some((property, shrink(world, property, path)));
            break;
        }
    }
    found
}

/// The relative probabilities with which one walk chooses its actions.
struct Weights {
    /// The weight of each kind of action.
    kinds: [u64; 8],
    /// The weight of each node, which applies to the actions that happen at that node.
    nodes: Vec<u64>,
}

impl Weights {
    fn new(rng: &mut Rng, nodes: usize) -> Self {
        let mut weight = |weights: &[u64]| weights[rng.usize(..weights.len())];
        let mut kinds = [0; 8];
        for kind in &mut kinds {
            *kind = weight(&[0, 1, 4, 16, 16]);
        }
        // Calls (0) and deliveries (1) never get the weight 0, since little happens without them.
        kinds[0] = weight(&[1, 4, 16]);
        kinds[1] = weight(&[4, 16, 64]);
        let nodes = (0..nodes).map(|_| weight(&[1, 8, 8, 8]));
        Self {
            nodes: nodes.collect(),
            kinds,
        }
    }

    fn weight(&self, action: &Action) -> u64 {
        let kind = match action {
            Action::Call { .. } | Action::Retry { .. } => 0,
            Action::Deliver(_) => 1,
            Action::Fire { .. } => 2,
            Action::Crash(_) => 3,
            Action::Restart { .. } => 4,
            Action::Cut(_) | Action::Reset { .. } | Action::Disconnect(..) => 5,
            Action::Heal => 6,
            Action::Forge(_) => 7,
            Action::Choosing { action, .. } => return self.weight(action),
        };
        let at = |node: NodeId| {
            let place = usize::try_from(node.0).ok();
            place.and_then(|at| self.nodes.get(at)).copied()
        };
        self.kinds[kind] * action.node().and_then(at).unwrap_or(8)
    }
}

/// Takes one walk, and returns its path. The walk ends early at a state that violates a property.
fn walk_once(world: &AnyWorld, plan: Walks, number: usize, found: &mut Walked) -> Vec<Action> {
    let mut rng = Rng::with_seed(fingerprint(&(plan.seed, number as u64)));
    let weights = Weights::new(&mut rng, world.len());
    let mut state = world.initial();
    let mut path = Vec::new();
    let mut offered = Vec::new();
    loop {
        let is_last = path.len() == plan.steps;
        let checks_progress = is_last || rng.usize(..QUIET_SUFFIX_ONE_IN) == 0;
        if evaluate(world, &state, checks_progress, found) || is_last {
            return path;
        }
        offered.clear();
        world.each_action(&state, |action| {
            offered.push((weights.weight(&action), action));
        });
        let next = loop {
            let total: u64 = offered.iter().map(|(weight, _)| *weight).sum();
            if total == 0 {
                break None;
            }
            let mut draw = rng.u64(..total);
            let drawn = offered.iter().position(|(weight, _)| {
                let wins = draw < *weight;
                draw = draw.saturating_sub(*weight);
                wins
            });
            let (_, action) = offered.swap_remove(drawn.expect("the draw is less than the total"));
            if let Some(next) = world.apply(&state, &action) {
                break Some((action, next));
            }
        };
        let Some((action, next)) = next else {
            // Nothing more can happen, with these weights.
            evaluate(world, &state, true, found);
            return path;
        };
        found.steps += 1;
        path.push(action);
        state = next;
    }
}

/// Evaluates the properties in `state`, and records the results in `found`. Returns true if a
/// property is violated. `recovers` properties are evaluated only if `recovers` is true.
fn evaluate(world: &AnyWorld, state: &WorldState, recovers: bool, found: &mut Walked) -> bool {
    for property in world.properties() {
        match property.kind {
            Kind::Sometimes => {
                let mut reached = found.reached.iter_mut();
                let reached = reached.find(|(name, _)| *name == property.name);
                if let Some((_, reached)) = reached {
                    *reached = *reached || world.satisfies(property, state);
                }
            }
            // A finite walk cannot refute `eventually`.
            Kind::Eventually => {}
            Kind::Recovers { .. } if !recovers => {}
            Kind::Always | Kind::Recovers { .. } => {
                if let Some(violated) = world.violated_by(property, state) {
                    found.violated = Some((violated, Vec::new()));
                    return true;
                }
            }
        }
    }
    false
}

/// Removes the steps of `path` that are not needed to violate the property. It tries to remove long
/// runs of steps first, then shorter ones.
#[doc(hidden)]
pub fn shrink(world: &AnyWorld, property: &str, path: Vec<Action>) -> Vec<Action> {
    let direct = violating(world, property, false, path.iter());
    // A violation in the last state of a path is not traded for one in a quiet suffix.
    let in_quiet_suffix = direct.is_none();
    let mut path = direct.unwrap_or(path);
    let mut piece = path.len().div_ceil(2);
    while 0 < piece {
        let mut start = 0;
        let before = path.len();
        while start < path.len() {
            let end = (start + piece).min(path.len());
            let rest = path[..start].iter().chain(&path[end..]);
            match violating(world, property, in_quiet_suffix, rest) {
                Some(shorter) => path = shorter,
                None => start = end,
            }
        }
        // Removing one step can make an earlier one needless, so single steps are tried until none
        // can be removed.
        if piece == 1 && path.len() < before {
            continue;
        }
        piece /= 2;
    }
    path
}

/// Replays `path`, skipping actions that are impossible or change nothing. Returns the actions
/// taken up to the violation, or `None` if the property is not violated. With `in_quiet_suffix`, a
/// quiet suffix from the last state may violate a safety property, too.
fn violating<'p>(
    world: &AnyWorld,
    property: &str,
    in_quiet_suffix: bool,
    path: impl Iterator<Item = &'p Action>,
) -> Option<Vec<Action>> {
    let property = world.properties().iter().find(|p| p.name == property)?;
    let mut state = world.initial();
    let mut taken = Vec::new();
    for action in path {
        // Only `always` is evaluated at every step. A `recovers` property is slow, and is evaluated
        // only at the end.
        if property.kind == Kind::Always && !world.satisfies(property, &state) {
            return Some(taken);
        }
        if world.actions(&state).contains(action)
            && let Some(next) = world.apply(&state, action)
        {
            taken.push(action.clone());
            state = next;
        }
    }
    let is_violated = if in_quiet_suffix {
        world.is_refuted_in(property, &state)
    } else {
        world.violated_by(property, &state) == Some(property.name)
    };
    is_violated.then_some(taken)
}
