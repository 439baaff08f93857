//! Helps to explain why a search does not end, by finding the fields that keep growing during a
//! long random walk, and the input that makes them grow.
//!
//! A finite model has no such field, since every long walk in it ends or repeats a state. The
//! fields are read from the `Debug` text of nodes and messages, so that a protocol has nothing to
//! implement.

use std::collections::BTreeMap;
use std::fmt;

use fastrand::Rng;
use quorate_checker_core::tooling::DynModel;

use crate::action::Action;
use crate::state::ModelState;
use crate::value::{fingerprint, variant};

/// The number of ways in which a walk delays messages. Each is tried twice: with faults that end at
/// random, and with faults that last.
const DELAYS: u64 = 12;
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

/// Evidence that a model has infinitely many states.
#[derive(Debug)]
pub(crate) struct Growth {
    /// The fields of nodes that seem to grow without bound, such as `durable.term`. If there are
    /// none, the kinds of messages whose number grows.
    fields: Vec<String>,
    /// The kind of input that makes them grow.
    input: Repeated,
}

/// A kind of input that a walk takes again and again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Repeated {
    /// A timer fires. The text is the name of its variant, if it has one.
    Timer(String),
    /// A message with this variant arrives.
    Message(String),
    Notice,
}

impl Repeated {
    /// The kind of an action's input. Calls and restarts have none, as their number is limited.
    fn of(action: &Action) -> Option<Self> {
        if let Action::Fire { timer, .. } = action {
            return Some(Self::Timer(variant(timer)));
        }
        let (Action::Deliver(sent) | Action::Forge(sent)) = action else {
            return None;
        };
        Some(match sent.notice {
            Some(_) => Self::Notice,
            None => Self::Message(variant(&sent.message)),
        })
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = |noun: &str, name: &str| match name {
            "" => format!("a {noun}"),
            name => format!("the {noun} `{name}`"),
        };
        let (input, advice) = match &self.input {
            Repeated::Timer(name) => (
                named("timer", name) + " fires",
                "Bound that timer with `.timers_fire_if(..)`",
            ),
            Repeated::Message(name) => (
                named("message", name) + " arrives",
                "Ignore repeated messages, or limit the search with `.within(..)`",
            ),
            Repeated::Notice => (
                "a node gets the notice of a broken connection".to_owned(),
                "While a partition lasts or a node is down, each resend may break the \
                 connection again. Leave the state the same after each, or limit the search with \
                 `.within(..)`",
            ),
        };
        write!(
            f,
            "`{}` only grows, as {input} again and again. {advice}.",
            self.fields.join("`, `")
        )
    }
}

/// Looks for fields that grow without bound. Returns `None` if a few random walks find none, which
/// does not prove that the model is finite.
pub(crate) fn growth(model: &DynModel) -> Option<Growth> {
    (0..2 * DELAYS).find_map(|seed| walk(model, seed))
}

/// Takes one walk, and finds the fields that grew from each sample to the next. Returns `None` if
/// there are none, or if the walk ends early.
fn walk(model: &DynModel, seed: u64) -> Option<Growth> {
    let mut rng = Rng::with_seed(seed);
    let mut state = model.initial();
    let mut growing: Option<Sizes> = None;
    let mut last_steps = Vec::new();
    for step in 1..=SAMPLES * STEPS {
        let (action, next) = next_step(model, &state, seed, &mut rng, |_| true)?;
        let before = std::mem::replace(&mut state, next);
        if step > (SAMPLES - 1) * STEPS
            && let Some(input) = Repeated::of(action.plain())
        {
            last_steps.push((input, [before, state.clone()]));
        }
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
    let fields = innermost(&growing?);
    let times = enlargements(&fields, last_steps);
    let (most, _) = times.iter().max_by_key(|(_, times)| **times)?;
    // A message may only spread what a timer has raised, or answer what a timer has sent.
    let is_timer = |input: &Repeated| matches!(input, Repeated::Timer(_));
    let grows_without = |is_withheld: &dyn Fn(&Repeated) -> bool| {
        keeps_growing(model, state.clone(), seed, &fields, is_withheld)
    };
    let timers = times.iter().filter(|(input, _)| is_timer(input));
    let timer = (!is_timer(most) && !grows_without(&is_timer)).then(|| {
        timers.max_by_key(|(timer, times)| (**times, !grows_without(&|input| input == *timer)))
    });
    let input = timer.flatten().map_or(most, |(timer, _)| timer).clone();
    Some(Growth { fields, input })
}

/// Takes a random step of the walk with this seed, among those that are allowed.
fn next_step(
    model: &DynModel,
    state: &ModelState,
    seed: u64,
    rng: &mut Rng,
    is_allowed: impl Fn(&Action) -> bool,
) -> Option<(Action, ModelState)> {
    let mut actions = model.actions(state);
    actions.retain(is_allowed);
    rng.shuffle(&mut actions);
    actions.sort_by_cached_key(|action| reluctance(seed, action.plain()));
    let mut successors = actions.into_iter().filter_map(|action| {
        let next = model.apply(state, &action)?;
        Some((action, next))
    });
    successors.find(|(_, next)| model.is_within_boundary(next))
}

/// Continues a walk without some inputs. Returns true if the `fields` still grow once the messages
/// that were under way have had time to arrive.
fn keeps_growing(
    model: &DynModel,
    mut state: ModelState,
    seed: u64,
    fields: &[String],
    is_withheld: &dyn Fn(&Repeated) -> bool,
) -> bool {
    let mut rng = Rng::with_seed(seed);
    let is_allowed =
        |action: &Action| !Repeated::of(action.plain()).is_some_and(|input| is_withheld(&input));
    let mut size_after = |steps| {
        for _ in 0..steps {
            state = next_step(model, &state, seed, &mut rng, is_allowed)?.1;
        }
        Some(size_of(fields, &state))
    };
    let settled = size_after(3 * STEPS);
    settled.is_some() && settled < size_after(STEPS)
}

/// Ranks an action in the walk with this seed. A walk takes one of those that rank lowest.
fn reluctance(seed: u64, action: &Action) -> u8 {
    // A connection breaks again and again only while a partition lasts or a node is down.
    let faults_last = seed >= DELAYS;
    if faults_last && matches!(action, Action::Heal | Action::Restart { .. }) {
        return 2;
    }
    let Action::Deliver(sent) = action else {
        return 0;
    };
    // Ballots grow only while nothing is decided, so some walks must starve the protocol of
    // messages. One delays no messages, one delays all, and every other delays about a third of the
    // kinds of messages.
    u8::from(match seed % DELAYS {
        0 => false,
        1 => true,
        _ => fingerprint(&(seed, variant(&sent.message))).is_multiple_of(3),
    })
}

/// The fields among `sizes` that enclose no other. Kinds of messages count only if no field does.
fn innermost(sizes: &Sizes) -> Vec<String> {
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

/// For each kind of input, the number of its steps that enlarge the `fields`. Each step comes with
/// the states before and after it.
fn enlargements(
    fields: &[String],
    steps: Vec<(Repeated, [ModelState; 2])>,
) -> BTreeMap<Repeated, usize> {
    let mut times = BTreeMap::new();
    for (input, [before, after]) in steps.into_iter().filter(|_| !fields.is_empty()) {
        let enlarges = size_of(fields, &before) < size_of(fields, &after);
        *times.entry(input).or_default() += usize::from(enlarges);
    }
    times
}

fn size_of(fields: &[String], state: &ModelState) -> u128 {
    let sizes = sizes(state);
    fields.iter().filter_map(|field| sizes.get(field)).sum()
}

fn sizes(state: &ModelState) -> Sizes {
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

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use quorate_machine::protocol::{Node, Protocol};
    use quorate_machine::{CallId, NodeId, state};

    use super::growth;
    use crate::Network;
    use crate::action::Partition;
    use crate::brute_force;
    use crate::calls::ModelOf;
    use crate::check::{Check, Settings};
    use crate::engine::ignore_progress;
    use crate::model::ClusterModel;
    use crate::prefix::{N0, N1};

    state! {
        /// n1 sends a request to n0 every 100 ms. n0 becomes ready 2 s after it starts.
        #[derive(Copy)]
        enum Echo { CountsRetries, KeepsRequests }
        #[derive(Default)]
        struct Volatile {
            is_ready: bool,
            waiting: Option<CallId>,
            retries: u64,
            requests: Vec<CallId>,
        }
        enum Timer { Ready, Retry }
    }

    impl Protocol for Echo {
        type Call = ();
        type Reply = u8;
        type Message = CallId;
        type Timer = Timer;
        type Durable = ();
        type Volatile = Volatile;

        fn on_start(&self, node: &mut Node<Self>) {
            node.set_timer(Timer::Ready);
        }

        fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
            node.volatile.waiting = Some(id);
            self.on_timer(node, Timer::Retry);
        }

        fn on_message(&self, node: &mut Node<Self>, from: NodeId, id: CallId) {
            if node.volatile.waiting == Some(id) {
                node.volatile.waiting = None;
                node.reply(id, 0);
            }
            if node.id == N0 && node.volatile.is_ready {
                if *self == Self::KeepsRequests {
                    node.volatile.requests.push(id);
                }
                node.send(from, id);
            }
        }

        fn on_timer(&self, node: &mut Node<Self>, timer: Timer) {
            node.volatile.is_ready |= timer == Timer::Ready;
            if timer == Timer::Retry {
                node.volatile.retries += u64::from(*self == Self::CountsRetries);
                if let Some(id) = node.volatile.waiting {
                    node.send(N0, id);
                }
                node.set_timer(timer);
            }
        }

        fn delay(&self, timer: &Timer) -> Range<Duration> {
            let delay = Duration::from_millis(if *timer == Timer::Ready { 2000 } else { 100 });
            delay..delay
        }
    }

    fn model(echo: Echo) -> ModelOf<Echo> {
        ClusterModel::of("echo", 2, echo)
            .client_at(N1, [(), ()])
            .crashes(0..2, 1)
    }

    #[test]
    fn a_field_that_only_grows_is_named_and_can_be_bounded() {
        let retries = growth(&model(Echo::CountsRetries)).unwrap();
        assert_eq!(retries.fields, ["volatile.retries"]);
        assert!(retries.to_string().contains("timer"), "{retries}");
        let requests = growth(&model(Echo::KeepsRequests)).unwrap();
        assert_eq!(requests.fields, ["volatile.requests"]);
        assert!(!requests.to_string().contains("timer"), "{requests}");
        let bounded = model(Echo::CountsRetries)
            .timers_fire_if("three retries", |state, _| state.volatile.retries < 3);
        assert!(growth(&bounded).is_none());
        let check = Check::holds(move || bounded.clone());
        let settings = Settings::default();
        let report = check.run("echo", &settings, &mut ignore_progress).unwrap();
        assert_eq!(report.verdict, crate::engine::Verdict::Pass);
        assert_eq!(brute_force::compare(check.model(), usize::MAX), Ok(true));
    }

    state! {
        /// n0 sends a message at its start and after each disconnect notification, and counts these
        /// attempts.
        struct Persistent;
        enum Message { Number(u8), Broken }
    }

    impl Protocol for Persistent {
        type Call = ();
        type Reply = ();
        type Message = Message;
        type Timer = ();
        type Durable = u32;
        type Volatile = ();

        fn on_start(&self, node: &mut Node<Self>) {
            if node.id == N0 {
                node.durable += 1;
                node.send(N1, Message::Number(1));
            }
        }

        fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

        fn on_message(&self, node: &mut Node<Self>, _: NodeId, _: Message) {
            self.on_start(node);
        }
    }

    state! {
        /// n0 raises an epoch at one timer, and announces it at another. The others adopt it.
        struct Epochs;
        enum Tick { Announce, Raise }
    }

    impl Protocol for Epochs {
        type Call = ();
        type Reply = ();
        type Message = u32;
        type Timer = Tick;
        type Durable = u32;
        type Volatile = ();

        fn on_start(&self, node: &mut Node<Self>) {
            if node.id == N0 {
                node.set_timer(Tick::Announce);
                node.set_timer(Tick::Raise);
            }
        }

        fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

        fn on_message(&self, node: &mut Node<Self>, _: NodeId, epoch: u32) {
            node.durable = node.durable.max(epoch);
        }

        fn on_timer(&self, node: &mut Node<Self>, tick: Tick) {
            node.durable += u32::from(tick == Tick::Raise);
            node.broadcast(node.durable);
            node.set_timer(tick);
        }
    }

    #[test]
    fn a_timer_is_blamed_for_what_messages_only_spread() {
        let warning = growth(&ClusterModel::of("epochs", 5, Epochs))
            .unwrap()
            .to_string();
        assert!(warning.contains("the timer `Raise` fires"), "{warning}");
        assert!(warning.ends_with("`.timers_fire_if(..)`."), "{warning}");
    }

    #[test]
    fn an_endless_resend_after_each_notice_is_blamed_on_the_notice() {
        let model = || {
            ClusterModel::of("persistent", 2, Persistent)
                .network(Network::Ordered { resets: 0 })
                .notices_broken_connections(Message::Broken)
        };
        for endless in [
            model().partitions(Partition::all(2), 1),
            model().crashes(N1, 1),
        ] {
            let warning = growth(&endless).unwrap().to_string();
            assert!(
                warning.contains("notice of a broken connection"),
                "{warning}"
            );
            assert!(!warning.contains("timer"), "{warning}");
        }
    }
}
