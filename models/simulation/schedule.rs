//! The faults and calls that a seed draws, and their execution.
//!
//! A schedule is a list of steps, each with its own time and its own dice. So any steps can be
//! deleted without changing the others, which is how a failing run is shrunk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_checker_core::action::Cut;
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::ms;
use crate::network::FAST;
use crate::subject::{Adversary, Subject, Workload as _};
use crate::tally::kind_of;

/// The number of periods of a run. Each has its own faults.
const PERIODS: usize = 12;
/// The number of old messages that are kept, of which some arrive again much later.
const OLD_MESSAGES_MAX: usize = 300;

/// A thing that is done to a cluster. The dice of its step decide the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Call,
    Retry,
    Operate,
    /// All faults end, and crashed nodes restart.
    Heal,
    Crash,
    Restart,
    Cut,
    /// Each direction of each link is cut or healed at random.
    RandomLinks,
    /// Shares of all messages are lost, repeated and late.
    BadLinks,
    /// Up to half of all messages are lost.
    HeavyLoss,
    /// All messages from and to one node are late.
    SlowNode,
    /// All links get another round-trip time.
    Distance,
    /// All messages of one kind are lost on their way to some nodes.
    LoseKind,
    /// Some messages arrive again, perhaps many terms after they were sent.
    OldMessages,
    WrongClock,
    /// The Byzantine nodes choose anew whom they lie to.
    Equivocate,
    /// A Byzantine node sends a message that it has invented or overheard.
    Meddle,
}

impl Action {
    pub(crate) const FAULTS: [Self; 10] = [
        Self::Crash,
        Self::Restart,
        Self::Cut,
        Self::RandomLinks,
        Self::BadLinks,
        Self::SlowNode,
        Self::Distance,
        Self::LoseKind,
        Self::OldMessages,
        Self::WrongClock,
    ];

    /// The name of the action in a tally.
    pub(crate) fn kind(self) -> String {
        format!("action {self:?}")
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    at: Duration,
    action: Action,
    dice: Dice,
}

/// Draws the steps of a run. A run has only some kinds of faults, since all together would suppress
/// each other. This is swarm testing (Groce, Zhang, Eide, Chen and Regehr, ISSTA 2012).
pub(crate) fn draw(dice: &mut Dice, has_byzantine: bool) -> Vec<Step> {
    let mut faults = Action::FAULTS.to_vec();
    faults.retain(|_| !dice.one_in(3));
    faults.push(dice.any_of(&[Action::Cut, Action::LoseKind]));
    let mut calls = vec![Action::Call; 6];
    calls.extend([Action::Retry].repeat(dice.any_of(&[0, 1, 2])));
    calls.extend([Action::Operate].repeat(dice.any_of(&[0, 1, 4])));
    if has_byzantine {
        faults.push(Action::Equivocate);
        calls.extend([Action::Meddle; 4]);
    }
    // Cuts lose a whole exchange. It takes lasting, heavy loss to leave many exchanges half done.
    let is_lossy = dice.one_in(3);
    let pause_max = ms(dice.any_of(&[60, 150, 300]));
    let mut steps: Vec<Step> = Vec::new();
    let mut add = |dice: &mut Dice, pause: Duration, action| {
        // No two steps have the same time, so each sees the immediate effect of the one before.
        let last = steps.last().map_or(Duration::ZERO, |it| it.at);
        let at = last + pause.max(Duration::from_micros(1));
        let dice = dice.fork();
        steps.push(Step { at, action, dice });
    };
    // Most protocols have a leader after this pause.
    let first_pause = ms(dice.any_of(&[0, 400, 400]));
    add(dice, first_pause, Action::Equivocate);
    for _ in 0..PERIODS {
        if !dice.one_in(4) {
            add(dice, Duration::ZERO, Action::Heal);
        }
        if is_lossy {
            add(dice, Duration::ZERO, Action::HeavyLoss);
        }
        for _ in 0..dice.below(4) {
            let fault = dice.any_of(&faults);
            add(dice, Duration::ZERO, fault);
        }
        for _ in 0..2 + dice.below(9) {
            let longest = dice.any_of(&[ms(0), ms(2), ms(20), pause_max]);
            let pause = dice.any_duration(Duration::ZERO..longest);
            let action = dice.any_of(&calls);
            add(dice, pause, action);
        }
        // A fault often strikes while the last call is under way.
        let longest = dice.any_of(&[ms(3), ms(3), pause_max]);
        let pause = dice.any_duration(Duration::ZERO..longest);
        let fault = dice.any_of(&faults);
        add(dice, pause, fault);
    }
    steps
}

/// A cut that hits `node`, unless that is the only one of `all`.
fn any_cut(dice: &mut Dice, node: NodeId, all: NodeSet) -> Option<Cut> {
    let other = dice.any_node(all.difference(node.into()))?;
    let side = dice.any_subset(all).union(node.into());
    Some(dice.any_of(&[
        Cut::Isolate(node),
        Cut::Isolate(node),
        Cut::Split(side),
        Cut::Deaf(node),
        Cut::Mute(node.into()),
        Cut::Link(node, other),
        Cut::OneWay {
            from: node,
            to: other,
        },
    ]))
}

/// The way in which the Byzantine nodes treat one receiver.
#[derive(Clone, Copy, Debug)]
enum Manner {
    Truth,
    Lie,
    Both,
    Silence,
}

/// The faults that depend on the content of messages, and what is remembered of the traffic.
struct Links<M: Machine> {
    dice: Dice,
    byzantine: NodeSet,
    lie: Option<fn(NodeId, M::Message) -> M::Message>,
    manners: BTreeMap<NodeId, Manner>,
    /// The kinds of messages that are lost, each with the receivers that miss them.
    lost_kinds: Vec<(String, NodeSet)>,
    /// A sample of all messages so far, each with its sender and its receiver.
    old_messages: Vec<(NodeId, NodeId, M::Message)>,
    /// The senders of the latest messages. The most frequent one is usually the leader.
    senders: Vec<NodeId>,
}

impl<M: Machine> Links<M> {
    fn pass(&mut self, from: NodeId, to: NodeId, message: M::Message) -> Vec<M::Message> {
        if self.senders.len() == 64 {
            self.senders.drain(..32);
        }
        self.senders.push(from);
        // Few messages replace an old one, so that some outlive many terms.
        if self.old_messages.len() < OLD_MESSAGES_MAX {
            self.old_messages.push((from, to, message.clone()));
        } else if self.dice.one_in(4) {
            let place = self.dice.below(OLD_MESSAGES_MAX as u64);
            self.old_messages[usize::try_from(place).unwrap_or(0)] = (from, to, message.clone());
        }
        let mut lost = self.lost_kinds.iter().filter(|it| it.1.contains(to));
        if lost.any(|(kind, _)| *kind == kind_of("message", &message)) {
            return Vec::new();
        }
        let lie = self.lie.filter(|_| self.byzantine.contains(from));
        match lie.zip(self.manners.get(&to)) {
            Some((lie, Manner::Lie)) => vec![lie(from, message)],
            Some((lie, Manner::Both)) => vec![lie(from, message.clone()), message],
            Some((_, Manner::Silence)) => Vec::new(),
            Some((_, Manner::Truth)) | None => vec![message],
        }
    }
}

/// A cluster that follows a schedule.
pub(crate) struct Run<'a, S: Subject> {
    pub(crate) cluster: Cluster<'a, S>,
    adversary: Option<Adversary<S::Machine>>,
    links: Rc<RefCell<Links<S::Machine>>>,
}

impl<'a, S: Subject> Run<'a, S> {
    pub(crate) fn new(
        mut cluster: Cluster<'a, S>,
        adversary: Option<Adversary<S::Machine>>,
        dice: Dice,
    ) -> Self {
        let links = Rc::new(RefCell::new(Links {
            dice,
            byzantine: cluster.monitor().byzantine,
            lie: adversary.as_ref().map(|it| it.lie),
            manners: BTreeMap::new(),
            lost_kinds: Vec::new(),
            old_messages: Vec::new(),
            senders: Vec::new(),
        }));
        let shared = Rc::clone(&links);
        let pass = move |from, to, message| shared.borrow_mut().pass(from, to, message);
        cluster.simulation.interceptor = Some(Box::new(pass));
        Self {
            cluster,
            adversary,
            links,
        }
    }

    /// The node that has sent most of the latest messages.
    pub(crate) fn busiest(&self) -> NodeId {
        let senders = &self.links.borrow().senders;
        let sent = |node: &&NodeId| senders.iter().filter(|it| it == node).count();
        senders.iter().max_by_key(sent).map_or(NodeId(0), |it| *it)
    }

    /// Runs until the time of the step, and takes it.
    pub(crate) fn take(&mut self, step: &Step) {
        let pause = step.at.saturating_sub(self.cluster.simulation.now);
        self.cluster.run(pause);
        let dice = &mut step.dice.clone();
        let all = self.cluster.monitor().nodes;
        let any = dice.any_node(all).unwrap_or(NodeId(0));
        let target = if dice.one_in(2) { self.busiest() } else { any };
        let is_taken = match step.action {
            Action::Call => self.call(any, dice),
            Action::Retry => self.retry(any, dice),
            Action::Operate => self.operate(dice),
            Action::Heal => {
                self.heal();
                true
            }
            Action::OldMessages => self.repeat_old_messages(dice),
            Action::Equivocate => self.equivocate(dice),
            Action::Meddle => self.meddle(any, dice),
            Action::Crash
            | Action::Restart
            | Action::Cut
            | Action::RandomLinks
            | Action::BadLinks
            | Action::HeavyLoss
            | Action::SlowNode
            | Action::Distance
            | Action::LoseKind
            | Action::WrongClock => {
                let done = self.inject(step.action, target, dice);
                done.map(|line| self.cluster.note(|| line)).is_some()
            }
        };
        if is_taken {
            self.cluster.tally().count(&step.action.kind());
        }
    }

    /// True if clients may call this node.
    fn is_usable(&mut self, node: NodeId) -> bool {
        self.cluster.simulation.live().contains(node)
            && !self.cluster.monitor().byzantine.contains(node)
    }

    fn call(&mut self, node: NodeId, dice: &mut Dice) -> bool {
        let is_usable = self.is_usable(node);
        if is_usable {
            let operation = self.cluster.workload.any(dice, &self.cluster.operations);
            self.cluster.call(node, operation, dice.one_in(2));
        }
        is_usable
    }

    /// Repeats one of the last few requests.
    fn retry(&mut self, node: NodeId, dice: &mut Dice) -> bool {
        let age = dice.any_of(&[1, 2, 3, 5, 8, 20]);
        let request = self.cluster.operations.len().checked_sub(age);
        let request = request.filter(|_| self.is_usable(node));
        request.map(|it| self.cluster.retry(node, it)).is_some()
    }

    fn operate(&mut self, dice: &mut Dice) -> bool {
        let node = self.busiest();
        let is_usable = self.is_usable(node);
        if is_usable {
            self.cluster.operate(node, dice);
        }
        is_usable
    }

    /// Ends the faults of nodes and links. Clocks stay wrong, and Byzantine nodes keep lying.
    pub(crate) fn heal(&mut self) {
        self.cluster
            .note(|| "all links heal, and crashed nodes restart".into());
        self.cluster.simulation.heal();
        self.cluster.simulation.speed = FAST;
        self.links.borrow_mut().lost_kinds.clear();
    }

    /// Injects a fault, which hits `node` if it hits only one. Returns what was done, if anything.
    fn inject(&mut self, fault: Action, node: NodeId, dice: &mut Dice) -> Option<String> {
        let all = self.cluster.monitor().nodes;
        let simulation = &mut self.cluster.simulation;
        let faults = &mut simulation.faults;
        let lateness_max = ms(dice.any_of(&[10, 100, 600]));
        Some(match fault {
            Action::Crash => {
                simulation.crash(node);
                format!("{node} crashes")
            }
            Action::Restart => {
                simulation.restart(node);
                format!("{node} restarts")
            }
            Action::Cut => {
                let cut = any_cut(dice, node, all)?;
                simulation.cut(&cut);
                cut.to_string()
            }
            Action::RandomLinks => {
                let percent = dice.any_of(&[25, 40, 60]);
                let links = all
                    .iter()
                    .flat_map(|from| all.iter().map(move |to| (from, to)));
                let links = links.filter(|(from, to)| from != to && dice.below(100) < percent);
                faults.cuts = links.collect();
                format!("the links {:?} are cut, and no others", faults.cuts)
            }
            Action::BadLinks => {
                let [lost, repeated, late] = [(); 3].map(|()| dice.any_of(&[0, 10, 25, 50]));
                faults.lost_percent = lost;
                faults.repeated_percent = repeated;
                faults.late_percent = late;
                faults.lateness_max = lateness_max;
                format!(
                    "{lost} % of all messages are lost, {repeated} % repeated, and {late} % up to \
                     {lateness_max:?} late"
                )
            }
            Action::HeavyLoss => {
                faults.lost_percent = dice.any_of(&[25, 35, 50]);
                format!("{} % of all messages are lost", faults.lost_percent)
            }
            Action::SlowNode => {
                faults.slow.insert(node);
                faults.lateness_max = lateness_max;
                format!("the messages from and to {node} are up to {lateness_max:?} late")
            }
            Action::Distance => {
                simulation.speed.round_trip = ms(dice.any_of(&[4, 10, 40]));
                format!("a round trip takes {:?}", simulation.speed.round_trip)
            }
            Action::LoseKind => return self.lose_kind(dice),
            Action::WrongClock => {
                let error = dice.any_of(&[-5_000, -50, 0, 1, 50, 5_000]);
                self.cluster.clock_errors.insert(node, error);
                format!("the clock of {node} is off by {error} ms")
            }
            Action::Call
            | Action::Retry
            | Action::Operate
            | Action::Heal
            | Action::OldMessages
            | Action::Equivocate
            | Action::Meddle => return None,
        })
    }

    fn lose_kind(&mut self, dice: &mut Dice) -> Option<String> {
        let all = self.cluster.monitor().nodes;
        let kinds: Vec<String> = self.cluster.tally().kinds("message").cloned().collect();
        let kind = (!kinds.is_empty()).then(|| dice.any_of(&kinds))?;
        let spared = dice.any_subset(all).intersection(dice.any_subset(all));
        let receivers = all.difference(spared);
        let done = format!("each {kind} to {receivers} is lost");
        self.links.borrow_mut().lost_kinds.push((kind, receivers));
        Some(done)
    }

    pub(crate) fn repeat_old_messages(&mut self, dice: &mut Dice) -> bool {
        let links = self.links.borrow();
        let old = links.old_messages.iter().filter(|_| dice.one_in(6));
        let old: Vec<_> = old.cloned().collect();
        let count = old.len();
        self.cluster
            .note(|| format!("{count} old messages arrive again"));
        for (from, to, message) in old {
            self.cluster.simulation.inject(from, to, message);
        }
        count > 0
    }

    fn equivocate(&mut self, dice: &mut Dice) -> bool {
        use Manner::{Both, Lie, Silence, Truth};
        let mut links = self.links.borrow_mut();
        if links.byzantine.is_empty() {
            return false;
        }
        let manner = |node| (node, dice.any_of(&[Truth, Truth, Lie, Lie, Both, Silence]));
        links.manners = self.cluster.monitor().nodes.iter().map(manner).collect();
        self.cluster
            .note(|| format!("{} tell {:?}", links.byzantine, links.manners));
        true
    }

    fn meddle(&mut self, to: NodeId, dice: &mut Dice) -> bool {
        let links = self.links.borrow();
        let (Some(adversary), Some(from)) = (&self.adversary, dice.any_node(links.byzantine))
        else {
            return false;
        };
        let message = if links.old_messages.is_empty() || dice.one_in(2) {
            (adversary.invent)(dice, from)
        } else {
            dice.any_of(&links.old_messages).2
        };
        self.cluster
            .note(|| format!("{from} sends {to} {message:?}"));
        self.cluster.simulation.inject(from, to, message);
        true
    }
}
