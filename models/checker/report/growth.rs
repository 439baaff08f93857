//! Helps to explain why a search does not end, by finding the fields that keep growing during a
//! long random walk.
//!
//! A finite world has no such field, since every long walk in it ends or repeats a state. The
//! fields are read from the `Debug` text of nodes and messages, so that a protocol has nothing to
//! implement.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::state::WorldState;
use crate::world::value::{fingerprint, variant};

const WALKS: u64 = 12;
/// A field counts as growing if its size increases across all `SAMPLES` samples, which are taken
/// `STEPS` steps apart.
const SAMPLES: usize = 6;
const STEPS: usize = 100;
/// A walk is abandoned once the `Debug` text of its state exceeds this many bytes.
const TEXT_BYTES_MAX: usize = 1 << 22;

/// The size of each field, by its path. A field's size is the sum of the numbers in it plus the
/// length of its text, added over all nodes. For a kind of message, the size is the number of such
/// messages.
type Sizes = BTreeMap<String, u128>;

/// Lists the fields of nodes that seem to grow without bound, such as `durable.term`. If there are
/// none, lists the kinds of messages whose number grows. The list is empty if a few random walks
/// find neither, which does not prove that the world is finite.
pub fn growing_fields(world: &AnyWorld) -> Vec<String> {
    let mut walks = (0..WALKS).filter_map(|seed| walk(world, seed));
    let Some(sizes) = walks.find(|sizes| !sizes.is_empty()) else {
        return Vec::new();
    };
    let is_innermost = |path: &&String| {
        !sizes
            .keys()
            .any(|other| other.starts_with(&format!("{path}.")))
    };
    let (messages, fields): (Vec<_>, Vec<_>) = sizes
        .keys()
        .filter(is_innermost)
        .cloned()
        .partition(|path| path.starts_with("message"));
    if fields.is_empty() { messages } else { fields }
}

/// Takes one walk, and returns the fields that grew from each sample to the next. Returns `None` if
/// the walk ends early.
fn walk(world: &AnyWorld, seed: u64) -> Option<Sizes> {
    let mut rng = Rng::with_seed(seed);
    let mut state = world.initial();
    let mut growing: Option<Sizes> = None;
    for step in 1..=SAMPLES * STEPS {
        let mut actions = world.actions(&state);
        rng.shuffle(&mut actions);
        // Ballots grow only while nothing is decided, so some walks must starve the protocol of
        // messages. Seed 0 delays no messages, seed 1 delays all, and every other seed delays about
        // a third of the kinds of messages.
        actions.sort_by_cached_key(|action| {
            let Action::Deliver(sent) = action.plain() else {
                return false;
            };
            seed == 1 || seed > 1 && fingerprint(&(seed, variant(&sent.message))).is_multiple_of(3)
        });
        let mut successors = actions
            .iter()
            .filter_map(|action| world.apply(&state, action));
        state = successors.find(|next| world.is_within_boundary(next))?;
        if step % 4 == 0 && TEXT_BYTES_MAX < format!("{state:?}").len() {
            return None;
        }
        if step % STEPS == 0 {
            let mut sizes = sizes(&state);
            if let Some(before) = growing {
                sizes.retain(|path, size| before.get(path).is_some_and(|before| before < size));
            }
            growing = Some(sizes);
        }
    }
    growing
}

fn sizes(state: &WorldState) -> Sizes {
    let mut sizes = Sizes::new();
    for line in format!("{:?}", state.clone().without_messages()).lines() {
        // A line looks like `n0 durable   Stored { term: 1 }`. Only the first line of each node
        // begins with an id.
        let rest = line
            .split_once(' ')
            .map_or("", |(_, rest)| rest.trim_start());
        if let Some((part @ ("durable" | "volatile" | "timers"), text)) = rest.split_once(' ') {
            measure(part, text, &mut sizes);
        }
    }
    for sent in state.network.iter() {
        let path = format!("messages {}", variant(&sent.message));
        *sizes.entry(path.trim_end().into()).or_default() += 1;
    }
    sizes
}

/// Adds the size of each token of a `Debug` text to all fields that enclose the token. The elements
/// of a collection count towards the collection's field.
fn measure(root: &str, text: &str, sizes: &mut Sizes) {
    // For each open bracket: whether it is within a collection, and the field that is being read.
    let mut open = vec![(false, Some(root)), (false, None)];
    let mut previous = "";
    for token in text.split_inclusive(|letter| "{}[](),:".contains(letter)) {
        let word = token.trim_matches(|letter| "{}[](),: ".contains(letter));
        let size =
            u128::from(word.parse::<i64>().map_or(0, i64::unsigned_abs)) + token.len() as u128;
        let mut path = String::new();
        for field in open.iter().filter_map(|(_, field)| *field) {
            path = format!("{path}.{field}");
            *sizes.entry(path[1..].into()).or_default() += size;
        }
        let depth = open.len() - 1;
        let is_element = open[depth].0;
        match token.chars().next_back() {
            Some('(') => open.push((is_element, None)),
            Some('[') => open.push((true, None)),
            Some('{') => open.push((is_element || word.is_empty(), None)),
            Some(')' | ']' | '}') if depth > 1 => open.truncate(depth),
            Some(':') if !is_element && previous.ends_with(['{', ',']) => {
                open[depth].1 = Some(word);
            }
            Some(',') => open[depth].1 = None,
            _ => {}
        }
        previous = token;
    }
}
