//! Models in which a replica fetches a state of many pages, and a Byzantine replica lies about it.
//!
//! The *laggard* n3 has the state of checkpoint 7. The others have reached checkpoints 14 and 21.
//! A page has room for two entries, and the keys are chosen for their positions in the tree:
//!
//! ```text
//! checkpoint 7               checkpoint 14                checkpoint 21
//! ┬─ 0 ─┬─ 01: c, o          ┬─ 0 ─┬─ 01: o, q            ┬─ 0 ─┬─ 01 ─┬─ 011: o, q
//! │     ├─ 02: s             │     └─ 02: s               │     │      └─ 012: v
//! │     └─ 03: a             ├─ 1: b                      │     └─ 02: s
//! ├─ 1: b                    ├─ 2 ─┬─ 21: t               ├─ 1: b, u
//! ├─ 2: l (long)             │     └─ 22: l (long)        ├─ 2: l (long)
//! └─ 3: m, session 4         └─ 3 ─┬─ 31: f, h            └─ 3: f, session 17
//!                                  └─ 32: session 2
//! ```
//!
//! So pages stay, change, vanish, split and join, a long page moves down and up, and sessions
//! expire.
//!
//! n0 is Byzantine, and n1 is the correct source. The checker silences Byzantine nodes in a fair
//! suffix, but a transfer must end even if its source never stops stalling. So [`Stalled`] goes on
//! in the name of n0.

use std::mem;
use std::sync::Arc;

use quorate_checker::state::NodeStates as _;
use quorate_protocols::consensus::pbft::{
    Digest, Entry, Fetching, Keys as _, Message, Node, Operation, Part, Path, Sequence, Service,
    StateTree, Timer, Volatile, Watermarks, WhenIdle,
};

use super::prefix::{Fate, Past, index};
use super::properties::{OUTLASTS, sources_keep_their_states, with_deployed_safety};
use super::{DeployedBounds, Model, N0, N1, N2, N3, call, get, put, request, scaled, since};
use crate::common::prelude::*;
use crate::consensus::pbft::forgeries::{self, Forgeries};
use crate::consensus::pbft::properties::Nodes;
use crate::consensus::pbft::{Replica, Symbolic, state_view};

const CERTIFIED: Property = Property {
    name: "only certified states are stored",
    meaning: "A replica installs exactly the state that a quorum has signed, and keeps no false \
        part of it meanwhile.",
};
const FETCHES_DIFFERENCES: Property = Property {
    name: "only differences are fetched",
    meaning: "A replica asks for no part of a state that its own latest checkpoint has too.",
};
const TRANSFER_ENDS: Property = Property {
    name: "a stalled transfer ends",
    meaning: "Once messages arrive, a replica gets the latest stable state, even if a Byzantine \
        replica goes on stalling.",
};
const KEEPS_TURN: Property = Property {
    name: "a correct source is not interrupted",
    meaning: "While a correct replica answers before its second timeout, each answer advances the \
        transfer, and no other message sets it back.",
};

const BYZANTINE: NodeId = N0;
const SOURCE: NodeId = N1;
const LAGGARD: NodeId = N3;

/// The distance between checkpoints.
const INTERVAL: u64 = 7;
const FIRST: Sequence = Sequence(INTERVAL);
const SECOND: Sequence = Sequence(2 * INTERVAL);
const LAST: Sequence = Sequence(3 * INTERVAL);

/// The time within which the laggard has the last state. It notices the gap within one period of
/// the idle timer, and may then have to time out each of the other replicas.
const FAIR_SUFFIX_MAX: Duration = Duration::from_secs(2);

/// The events that may interrupt a round. Both in one model would multiply its states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    /// The laggard may time out its source, and take the rest from another.
    Timeouts,
    /// The last checkpoint becomes stable at the source, and the laggard may crash.
    CheckpointAndCrash,
}

use Interruption::{CheckpointAndCrash, Timeouts};

/// The value of the key l, which does not fit on a page.
fn long_value() -> String {
    "1".repeat(70)
}

/// For each checkpoint, a client and the requests with which it leads there.
#[rustfmt::skip]
fn requests() -> [(u64, [Operation; 7]); 3] {
    let add = |key| put(key, "1");
    let delete = |key: &str| Operation::Delete { key: key.into() };
    let long = put("l", &long_value());
    // A read fills a sequence number, and changes no value.
    let read = || get("z");
    [
        (4, [add("c"), add("o"), add("s"), add("a"), add("b"), long, add("m")]),
        (2, [delete("c"), add("q"), delete("a"), add("t"), delete("m"), add("f"), add("h")]),
        (17, [read(), read(), read(), add("v"), add("u"), delete("t"), delete("h")]),
    ]
}

impl Interruption {
    fn replica(self, me: NodeId) -> Replica {
        let scaled = scaled(me, 4);
        Replica {
            watermarks: Watermarks {
                interval: INTERVAL,
                window: 2 * INTERVAL,
            },
            // After a crash, only its idle timer shows the laggard that it lags.
            when_idle: WhenIdle::SendsStatus,
            batch_requests_max: 1,
            clients_max: 1,
            transfer_bytes: 2 * scaled.page_bytes_max,
            // A message is full with two nodes. So an answer to three is incomplete, and a request
            // for two leaves out some that are missing.
            wanted_max: if self == Timeouts { 3 } else { 2 },
            rounds_max: 2,
            ..scaled
        }
    }

    /// The run in which no message reaches the laggard after the first checkpoint.
    fn past(self, replicas: &[Replica]) -> Past {
        let mut past = Past::new(replicas);
        let requests = requests().into_iter();
        let requests = requests.flat_map(|(client, all)| all.map(|one| (client, one)));
        for (executed, (client, operation)) in (0..).zip(requests) {
            let call = since(executed, call(client, executed + 1, operation));
            let message = Message::Request(request(N1, &call));
            past.run(N0, Input::Message { from: N1, message }, |to, message| {
                let is_last_vote =
                    matches!(message, Message::Checkpoint(vote) if vote.value.sequence == LAST);
                match to {
                    LAGGARD if FIRST.0 <= executed => Fate::Lost,
                    SOURCE if is_last_vote && self == CheckpointAndCrash => Fate::Delayed,
                    _ => Fate::Arrives,
                }
            });
        }
        past
    }

    /// True if the replica `me` takes the message before the fair suffix.
    fn takes(me: NodeId, message: &Message) -> bool {
        match me {
            LAGGARD => matches!(message, Message::State { .. } | Message::Parts { .. }),
            SOURCE => matches!(
                message,
                Message::Status { .. } | Message::Fetch { .. } | Message::Checkpoint(_)
            ),
            _ => false,
        }
    }

    /// True if a timer of the replica `me` may fire before the fair suffix.
    fn fires(self, me: NodeId, timer: Timer) -> bool {
        me == LAGGARD && (timer == Timer::Idle || timer == Timer::Resend && self == Timeouts)
    }

    fn describe_past(self) -> &'static str {
        match self {
            Timeouts => "the disks begin with 3 checkpoints, and n3 has only the first",
            CheckpointAndCrash => {
                "the disks begin with 3 checkpoints, and n3 has only the first, and n1 has yet to \
                 get the votes for the last"
            }
        }
    }

    /// Describes [`Interruption::takes`] and [`Interruption::fires`].
    fn describe_inputs(self) -> &'static str {
        match self {
            Timeouts => "until faults end, n3 only fetches states, and only n1 helps it",
            CheckpointAndCrash => {
                "until faults end, n3 only fetches states, and only n1 helps it, and n3 does not \
                 time out the source of a state"
            }
        }
    }
}

/// Withholds the inputs that the search does not take.
impl Mutation<Replica> for Interruption {
    fn modify_input(
        &self,
        replica: &Replica,
        _: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        match &input {
            Input::Message { message, .. } if !Self::takes(replica.me, message) => None,
            Input::Timer(timer) if !self.fires(replica.me, *timer) => {
                out.set_timer(*timer);
                None
            }
            Input::Call(_) | Input::Message { .. } | Input::Timer(_) => Some(input),
        }
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// Before each input of a replica that fetches a state, hands it the
/// [useless answers](forgeries::stalling) of n0. The field is that replica, with its seeded bug.
#[derive(Debug)]
struct Stalled(Variant<Replica>);

impl Mutation<Replica> for Stalled {
    fn modify_input(
        &self,
        _: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let Some(fetching) = &state.volatile.fetching else {
            return Some(input);
        };
        let answers = forgeries::stalling(self.0.machine(), fetching);
        let mut inner = State {
            durable: mem::take(&mut state.durable),
            volatile: mem::take(&mut state.volatile),
        };
        let mut outbox = out.nested();
        for answer in answers {
            self.0
                .on_message(&mut inner, BYZANTINE, answer, &mut outbox);
        }
        state.durable = inner.durable;
        state.volatile = inner.volatile;
        for output in outbox.drain() {
            out.push(match output {
                Output::Send { to, message } => Output::Send { to, message },
                Output::SetTimer(timer) => Output::SetTimer(timer),
                Output::CancelTimer(timer) => Output::CancelTimer(timer),
                Output::Event(event) => Output::Event(event),
            });
        }
        Some(input)
    }

    fn modifies_outputs(&self) -> bool {
        false
    }
}

/// The state of a stable checkpoint, as the replicas that executed the requests have it.
struct Certified {
    service: Service,
    /// The digest of each node below the root.
    nodes: BTreeMap<Path, Digest>,
    /// The digest of the long page, wherever it is.
    long_page: Digest,
}

impl Certified {
    fn of(tree: &StateTree) -> Self {
        let digest = |node: &Node| Symbolic::Checked.digest(node);
        let long_page = Node::Page(vec![Entry::Value("l".into(), long_value())]);
        Self {
            service: tree.service().clone(),
            nodes: tree
                .parts(None)
                .map(|part| (part.path, digest(&part.node)))
                .collect(),
            long_page: digest(&long_page),
        }
    }

    fn has(&self, path: &Path, digest: &Digest) -> bool {
        self.nodes.get(path) == Some(digest)
    }
}

/// The state of each stable checkpoint.
struct Checkpoints(BTreeMap<Sequence, Certified>);

/// A round in progress at the laggard.
struct Round<'a> {
    fetching: &'a Fetching,
    /// The state of the laggard's latest checkpoint.
    own: &'a Certified,
    /// The state that the round leads to.
    target: &'a Certified,
    source: Option<NodeId>,
}

fn laggard<'a>(nodes: &Nodes<'a>) -> Option<&'a State<Variant<Replica>>> {
    nodes.last()?.up()
}

impl Checkpoints {
    fn round<'a>(&'a self, nodes: &Nodes<'a>) -> Option<Round<'a>> {
        let State { durable, volatile } = laggard(nodes)?;
        let fetching = volatile.fetching.as_ref()?;
        let (_, own) = self.0.range(..=durable.service.executed).next_back()?;
        Some(Round {
            fetching,
            own,
            target: self.0.get(&fetching.stable.checkpoint.sequence)?,
            source: volatile.source.as_ref().map(|source| source.node),
        })
    }

    /// Each replica that is at a checkpoint has the state of that checkpoint.
    fn are_installed_intact(&self, nodes: &Nodes<'_>) -> Result<(), Evidence> {
        nodes.durable_states().try_for_each(|(node, durable)| {
            let service = &durable.service;
            let certified = self.0.get(&service.executed);
            require!(
                certified.is_none_or(|certified| certified.service == *service),
                "{node} has {service:?}, which is not the state that a quorum has signed."
            )
        })
    }
}

impl Round<'_> {
    /// The laggard holds only entries of its own state and of the target, and waits only for nodes
    /// of the target.
    fn holds_nothing_false(&self) -> Result<(), Evidence> {
        let Fetching {
            service, stable, ..
        } = self.fetching;
        let target = stable.checkpoint;
        let states = [&self.own.service, &self.target.service];
        for (key, value) in &service.values {
            require!(
                states
                    .iter()
                    .any(|state| state.values.get(key) == Some(value)),
                "{LAGGARD} keeps a value of {} bytes under the key {key:?}, which is neither in \
                 its own state nor in {target:?}.",
                value.len()
            )?;
        }
        for (client @ (by, id), record) in service.sessions.range(..) {
            require!(
                states
                    .iter()
                    .any(|state| state.sessions.get(client) == Some(record)),
                "{LAGGARD} keeps the session {record:?} of c{id} at {by}, which is neither in its \
                 own state nor in {target:?}."
            )?;
        }
        self.fetching.missing.iter().try_for_each(|(path, digest)| {
            require!(
                self.target.has(path, digest),
                "{LAGGARD} waits for {digest:?} at {path:?}, which is no node of {target:?}."
            )
        })
    }

    fn misses_only_what_differs(&self) -> Result<(), Evidence> {
        self.fetching.missing.iter().try_for_each(|(path, digest)| {
            require!(
                !self.own.has(path, digest) && *digest != self.own.long_page,
                "{LAGGARD} asks for {digest:?} at {path:?}, which its own checkpoint has too."
            )
        })
    }

    fn misses_node_at(&self, depth: usize) -> bool {
        let mut paths = self.fetching.missing.keys();
        paths.any(|path| path.0.len() == depth)
    }
}

/// True if a node on the second level or below is missing, and the laggard has its sibling.
fn reuses_sibling(round: &Round<'_>) -> bool {
    let nodes = round.target.nodes.iter();
    let mut reused = nodes.filter(|(path, digest)| round.own.has(path, digest));
    reused.any(|(Path(reused), _)| {
        let parent = &reused[..reused.len() - 1];
        let mut missing = round.fetching.missing.keys();
        !parent.is_empty()
            && missing.any(|Path(path)| path.len() == reused.len() && path.starts_with(parent))
    })
}

fn with_properties(model: Model, past: &Past) -> Model {
    let trees = past.checkpoints.iter().map(|(_, tree)| tree);
    let certified = trees.map(|tree| (tree.checkpoint().sequence, Certified::of(tree)));
    let checkpoints = Arc::new(Checkpoints(certified.collect()));
    let in_some_round = |holds: fn(&Round<'_>) -> bool| {
        let checkpoints = Arc::clone(&checkpoints);
        move |nodes: &Nodes<'_>| checkpoints.round(nodes).is_some_and(|round| holds(&round))
    };
    let (for_contents, for_requests) = (Arc::clone(&checkpoints), Arc::clone(&checkpoints));
    model
        .always(of_nodes(CERTIFIED), move |nodes| {
            for_contents.are_installed_intact(nodes)?;
            let round = for_contents.round(nodes);
            round.map_or(Ok(()), |round| round.holds_nothing_false())
        })
        .always(of_nodes(FETCHES_DIFFERENCES), move |nodes| {
            let round = for_requests.round(nodes);
            round.map_or(Ok(()), |round| round.misses_only_what_differs())
        })
        .recovers_with(
            TRANSFER_ENDS,
            FAIR_SUFFIX_MAX,
            |now| {
                let mut disks = now.durable_states();
                disks.all(|(_, durable)| durable.service.executed == LAST)
            },
            |suffix| suffix.without_messages().without_history(),
        )
        .sometimes(
            of_nodes("n3 fetches a page three levels below the root"),
            in_some_round(|round| round.misses_node_at(3)),
        )
        .sometimes(
            of_nodes("n3 fetches a node, and reuses its sibling"),
            in_some_round(reuses_sibling),
        )
        .sometimes(
            of_nodes("n3 waits for n0 to send a node of the second level"),
            in_some_round(|round| round.source == Some(BYZANTINE) && round.misses_node_at(2)),
        )
}

/// The messages that `step` sends to the node `to`.
fn sent_to(to: NodeId, step: impl FnOnce(&mut Outbox<Variant<Replica>>)) -> Vec<Message> {
    let mut out = Outbox::default();
    step(&mut out);
    let mut messages = Vec::new();
    for output in out.drain() {
        if let Output::Send {
            to: receiver,
            message,
        } = output
            && receiver == to
        {
            messages.push(message);
        }
    }
    messages
}

/// A probe: if the correct source has just answered, copies of it and of the laggard must finish
/// the round, although each request is lost once, and the other replicas compete for the turn.
///
/// A fair suffix cannot show this. There another replica takes over and finishes, which under load
/// might never happen.
fn finishes_round(machines: &[Variant<Replica>], nodes: &Nodes<'_>) -> Result<(), Evidence> {
    /// More than any tree of these models has nodes.
    const ANSWERS_MAX: usize = 16;
    let ([_, sender, _, receiver], [_, source, _, laggard]) = (machines, nodes) else {
        return Ok(());
    };
    let (Some(source), Some(laggard)) = (source.up(), laggard.up()) else {
        return Ok(());
    };
    let turn = laggard.volatile.source.as_ref();
    if turn.is_none_or(|turn| turn.node != SOURCE || turn.silence > 0) {
        return Ok(());
    }
    let (mut source, mut laggard) = (source.clone(), laggard.clone());
    let deliver = |laggard: &mut State<Variant<Replica>>, from, messages: &[Message]| {
        for message in messages {
            receiver.on_message(laggard, from, message.clone(), &mut Outbox::default());
        }
    };
    for _ in 0..ANSWERS_MAX {
        let Some(before) = laggard.volatile.fetching.clone() else {
            return Ok(());
        };
        let requests = sent_to(SOURCE, |out| {
            receiver.on_timer(&mut laggard, Timer::Resend, out);
        });
        let mut answers = sent_to(LAGGARD, |out| {
            for request in requests {
                sender.on_message(&mut source, LAGGARD, request, out);
            }
        });
        answers.retain(|answer| Interruption::takes(LAGGARD, answer));
        deliver(&mut laggard, BYZANTINE, &answers);
        deliver(&mut laggard, N2, &answers);
        let first_offer = forgeries::offer(before.stable.clone(), before.root.clone());
        deliver(&mut laggard, SOURCE, &[first_offer]);
        require!(
            laggard.volatile.fetching.as_ref() == Some(&before),
            "{LAGGARD} fetches from {SOURCE}, but an answer of another replica, or the first offer \
             again, would change its transfer."
        )?;
        deliver(&mut laggard, SOURCE, &answers);
        require!(
            laggard.volatile.fetching != Some(before),
            "{LAGGARD} fetches from {SOURCE}, whose answer to a repeated request would not advance \
             the transfer."
        )?;
    }
    Err(format!("{ANSWERS_MAX} answers of {SOURCE} would not end the round of {LAGGARD}.").into())
}

/// True if the laggard has the second checkpoint, and fetches the last from the correct source.
fn is_in_second_round(nodes: &Nodes<'_>, rounds: u32) -> bool {
    laggard(nodes).is_some_and(|State { durable, volatile }| {
        let source = volatile.source.as_ref();
        durable.service.executed == SECOND
            && volatile.fetching.is_some()
            && source.is_some_and(|source| (source.node, source.rounds) == (SOURCE, rounds))
    })
}

fn model(bounds: &DeployedBounds, interruption: Interruption) -> Model {
    let nodes = || bounds.all().iter();
    let replicas: Vec<Replica> = nodes().map(|me| interruption.replica(me)).collect();
    let past = interruption.past(&replicas);
    let whole = |me| bounds.variant(replicas[index(me)].clone());
    let bounded = |me| {
        past.resumed(interruption.describe_past(), whole(me))
            .bounded(interruption.describe_inputs(), interruption)
    };
    let stalled = |me| whole(me).bounded("n0 stalls every transfer", Stalled(whole(me)));

    let mut lies = forgeries::unfinished_transfers(&past.checkpoints);
    // Timeouts multiply the states in which each forgery is tried. Fair suffixes still have some.
    if interruption != Timeouts {
        lies.extend(forgeries::about_trees(&replicas[0], &past.checkpoints));
    }
    let words = format!(
        "n0 sends only its messages in flight, and {} listed ones to n3, and goes on stalling \
         after faults end",
        lies.len()
    );
    let mut messages = past.delayed_from(BYZANTINE);
    messages.extend(lies.into_iter().map(|lie| (LAGGARD, lie)));
    let model = past
        .model(bounds, bounded)
        .state_view(state_view::draw)
        .fair_suffix_machines(nodes().map(stalled).collect())
        .byzantine(
            BYZANTINE.into(),
            Forgeries {
                by: BYZANTINE,
                messages,
            },
        )
        .bounded_by(&words)
        .drop_obsolete(
            |_, _| true,
            |sent, _| !Interruption::takes(sent.to, sent.message),
        );
    let model = with_properties(with_deployed_safety(model, &replicas[0]), &past);
    let machines: Vec<_> = nodes().map(whole).collect();
    match interruption {
        // Only n0 has the second checkpoint here.
        Timeouts => model
            .never(kind!(deliver Message::Checkpoint))
            .sometimes(of_nodes("n1 takes over from n0"), |nodes| {
                is_in_second_round(nodes, 1)
            }),
        CheckpointAndCrash => model
            .never(kind!(fire Timer::Resend))
            .never(kind!(deliver Message::PrePrepare))
            .never(kind!(deliver Message::Prepare))
            .never(kind!(deliver Message::Commit))
            .always(of_nodes(KEEPS_TURN), move |nodes| {
                finishes_round(&machines, nodes)
            })
            // A source may drop its state once it has been timed out.
            .always(of_nodes(OUTLASTS), sources_keep_their_states)
            .sometimes(of_nodes("n1 begins a second round"), |nodes| {
                is_in_second_round(nodes, 2)
            })
            .sometimes(of_nodes("n3 crashes between its two transfers"), |nodes| {
                matches!(nodes.last(), Some(NodeState::Down { durable, .. })
                    if durable.service.executed == SECOND)
            }),
    }
}

pub(super) fn add(suite: &mut Suite) {
    let about = "deployed settings; n3 fetches a tree of three levels, while n0 lies and stalls";
    let mut table = suite.table(|bounds| model(bounds, Timeouts)).about(about);
    table
        .holds("deployed-tree-timeouts", nodes(4))
        .about("sources time out")
        .by_subsumption();
    table
        .bug(
            "any-answer-counts",
            "the source of a state keeps its turn with answers that bring nothing",
        )
        .changes("transfer::on_parts")
        .on_message(|node, from, message| {
            if let Message::Parts { .. } = message
                && let Some(source) = &mut node.state.volatile.source
                && source.node == from
            {
                source.silence = 0;
            }
        })
        .breaks(TRANSFER_ENDS, nodes(4))
        .long();

    let mut table = suite
        .table(|bounds| model(bounds, CheckpointAndCrash))
        .about(about);
    let crashing = || nodes(4).crashes_of(LAGGARD, 1);
    table
        .holds("deployed-tree-checkpoint-crash", crashing())
        .about("a later checkpoint becomes stable")
        .by_subsumption();
    table
        .bug(
            "pages-unchecked",
            "a fetched page is not compared with the digest in its parent",
        )
        .changes("fetching::add")
        .on_message(|node, from, message| {
            let Message::Parts { parts, .. } = message else {
                return Handling::Pass;
            };
            let mut trusting = node.state.clone();
            expect_pages(node.machine, &mut trusting.volatile, parts);
            let prepared = trusting.volatile.fetching.clone();
            node.machine
                .on_message(&mut trusting, from, message.clone(), node.out);
            // An answer that is refused for another reason must leave no trace.
            if trusting.volatile.fetching != prepared {
                *node.state = trusting;
            }
            Handling::Ignore
        })
        .breaks(CERTIFIED, crashing())
        .long();
}

/// Makes a replica expect these pages, at the places where it misses a node.
fn expect_pages(correct: &Replica, volatile: &mut Volatile, parts: &[Part]) {
    for part in parts {
        if let Some(fetching) = &mut volatile.fetching
            && let Some(expected) = fetching.missing.get_mut(&part.path)
            && matches!(part.node, Node::Page(_))
            && part.kept == 0
        {
            *expected = correct.keys.digest(&part.node);
        }
    }
}
