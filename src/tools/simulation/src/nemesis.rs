//! The execution of a schedule's faults, on a simulation of any machine.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_checker_core::action::Partition;
use quorate_checker_core::value::DynValue;
use quorate_machine::{NodeId, NodeSet};

use crate::Rng;
use crate::erased::{DynInput, DynSent};
use crate::ms;
use crate::network::{DynSimulation, FAST, Faults, Network};
use crate::schedule::Action;
use crate::tally::kind_of;

/// The number of old messages that are kept, of which some arrive again much later.
const OLD_MESSAGES_MAX: usize = 300;

/// A partition that hits `node`, unless that is the only one of `all`.
fn any_partition(rng: &mut Rng, node: NodeId, all: NodeSet) -> Option<Partition> {
    let other = rng.any_node(all.difference(node.into()))?;
    let side = rng.any_subset(all).union(node.into());
    Some(rng.any_of(&[
        Partition::Isolate(node),
        Partition::Isolate(node),
        Partition::Split(side),
        Partition::Deaf(node),
        Partition::Mute(node.into()),
        Partition::Link(node, other),
        Partition::OneWay {
            from: node,
            to: other,
        },
    ]))
}

/// An [`Adversary`](crate::Adversary) of any machine.
#[derive(Clone)]
pub(crate) struct DynAdversary {
    pub(crate) candidates: NodeSet,
    pub(crate) count: usize,
    pub(crate) lie: Rc<Lie>,
    pub(crate) invent: Rc<Invent>,
}

type Lie = dyn Fn(NodeId, &DynValue) -> DynValue;
type Invent = dyn Fn(&mut Rng, NodeId) -> DynValue;

/// The way in which the Byzantine nodes treat one receiver.
#[derive(Clone, Copy, Debug)]
enum Manner {
    Truth,
    Lie,
    Both,
    Silence,
}

/// A message with its sender and its receiver, and with its kind once that has been asked for.
#[derive(Clone)]
struct Old {
    sent: DynSent,
    kind: OnceCell<String>,
}

/// The faults that depend on the content of messages, and what is remembered of the traffic.
struct Links {
    rng: Rng,
    byzantine: NodeSet,
    adversary: Option<DynAdversary>,
    manners: BTreeMap<NodeId, Manner>,
    /// The kinds of messages that are lost, each with the receivers that miss them.
    lost_kinds: Vec<(String, NodeSet)>,
    /// A sample of all messages so far.
    old_messages: Vec<Old>,
    /// The senders of the latest messages. The most frequent one is usually the leader.
    senders: Vec<NodeId>,
}

impl Links {
    fn pass(&mut self, from: NodeId, to: NodeId, message: DynValue) -> Vec<DynValue> {
        if self.senders.len() == 64 {
            self.senders.drain(..32);
        }
        self.senders.push(from);
        let sent = || Old {
            sent: DynSent {
                from,
                to,
                message: message.clone(),
            },
            kind: OnceCell::new(),
        };
        // Few messages replace an old one, so that some outlive many terms.
        if self.old_messages.len() < OLD_MESSAGES_MAX {
            self.old_messages.push(sent());
        } else if self.rng.one_in(4) {
            let place = self.rng.any_index(OLD_MESSAGES_MAX);
            self.old_messages[place] = sent();
        }
        let mut lost = self.lost_kinds.iter().filter(|lost| lost.1.contains(to));
        if lost.any(|(kind, _)| *kind == kind_of("message", &message)) {
            return Vec::new();
        }
        let lie = self
            .adversary
            .as_ref()
            .map(|adversary| &adversary.lie)
            .filter(|_| self.byzantine.contains(from));
        match lie.zip(self.manners.get(&to)) {
            Some((lie, Manner::Lie)) => vec![lie(from, &message)],
            Some((lie, Manner::Both)) => vec![lie(from, &message), message],
            Some((_, Manner::Silence)) => Vec::new(),
            Some((_, Manner::Truth)) | None => vec![message],
        }
    }
}

/// Injects faults into one simulation, whose messages it intercepts. Each method that injects a
/// fault returns a line for the log, or `None` if the fault is not possible.
pub(crate) struct Nemesis {
    nodes: NodeSet,
    links: Rc<RefCell<Links>>,
}

impl Nemesis {
    /// The nemesis of a simulation with these `nodes`. The `adversary` controls the `byzantine`
    /// ones.
    pub(crate) fn new(
        network: &mut Network,
        nodes: NodeSet,
        byzantine: NodeSet,
        adversary: Option<DynAdversary>,
        rng: Rng,
    ) -> Self {
        let links = Rc::new(RefCell::new(Links {
            rng,
            byzantine,
            adversary,
            manners: BTreeMap::new(),
            lost_kinds: Vec::new(),
            old_messages: Vec::new(),
            senders: Vec::new(),
        }));
        let shared = Rc::clone(&links);
        let pass = move |from, to, message| shared.borrow_mut().pass(from, to, message);
        network.nemesis = Some(Box::new(pass));
        Self { nodes, links }
    }

    /// The node that has sent most of the latest messages.
    pub(crate) fn busiest(&self) -> NodeId {
        let senders = &self.links.borrow().senders;
        let sent = |node: &&NodeId| senders.iter().filter(|sender| sender == node).count();
        senders
            .iter()
            .max_by_key(sent)
            .map_or(NodeId(0), |sender| *sender)
    }

    /// A node for a fault to hit. Half of the time it is the busiest.
    pub(crate) fn victim(&self, rng: &mut Rng) -> NodeId {
        let any = rng.any_node(self.nodes).filter(|_| rng.one_in(2));
        any.unwrap_or_else(|| self.busiest())
    }

    /// Injects a fault, which hits `node` if it hits only one. Calls, clocks and disks are left to
    /// the caller.
    pub(crate) fn inject(
        &self,
        simulation: &mut (dyn DynSimulation + 'static),
        fault: Action,
        node: NodeId,
        rng: &mut Rng,
    ) -> Option<String> {
        let all = self.nodes;
        let faults = &mut simulation.faults;
        let lateness_max = ms(rng.any_of(&[10, 100, 600]));
        Some(match fault {
            Action::Crash => {
                simulation.crash(node);
                format!("{node} crashes")
            }
            Action::Restart => {
                simulation.restart(node);
                format!("{node} restarts")
            }
            Action::Partition => {
                let partition = any_partition(rng, node, all)?;
                simulation.partition(&partition);
                partition.to_string()
            }
            Action::RandomLinks => {
                let percent = rng.any_of(&[25, 40, 60]);
                let links = all
                    .iter()
                    .flat_map(|from| all.iter().map(move |to| (from, to)))
                    .filter(|(from, to)| from != to && rng.below(100) < percent);
                faults.partitions = links.collect();
                format!("the links {:?} are cut, and no others", faults.partitions)
            }
            Action::BadLinks => {
                let [lost, repeated, late] = [(); 3].map(|()| rng.any_of(&[0, 10, 25, 50]));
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
                faults.lost_percent = rng.any_of(&[25, 35, 50]);
                format!("{} % of all messages are lost", faults.lost_percent)
            }
            Action::SlowNode => {
                faults.slow.insert(node);
                faults.lateness_max = lateness_max;
                format!("the messages from and to {node} are up to {lateness_max:?} late")
            }
            Action::Distance => {
                simulation.speed.round_trip = ms(rng.any_of(&[4, 10, 40]));
                format!("a round trip takes {:?}", simulation.speed.round_trip)
            }
            Action::Ambush => {
                let one_in = rng.any_of(&[2, 2, 2, 4, 8]);
                faults.ambush_one_in = Some(one_in);
                format!("at one broadcast in {one_in}, the sender is cut off in place of the last")
            }
            Action::AmbushKinds => self.ambush_kinds(faults, rng)?,
            Action::Heal => self.heal(simulation),
            Action::LoseKind => self.lose_kind(rng)?,
            Action::OldMessages => self.repeat_old_messages(simulation, rng)?,
            Action::Equivocate => self.equivocate(rng)?,
            Action::Meddle => self.meddle(simulation, rng)?,
            Action::Call
            | Action::Retry
            | Action::Operate
            | Action::WrongClock
            | Action::LoseDisk => return None,
        })
    }

    /// Ends the faults of nodes and links. Byzantine nodes keep lying.
    fn heal(&self, simulation: &mut (dyn DynSimulation + 'static)) -> String {
        simulation.heal();
        simulation.speed = FAST;
        self.links.borrow_mut().lost_kinds.clear();
        "all links heal, and crashed nodes restart".into()
    }

    /// The kinds of messages that have been sent lately.
    fn kinds(&self) -> Vec<String> {
        let messages = &self.links.borrow().old_messages;
        let mut kinds = BTreeSet::new();
        for Old { sent, kind } in messages {
            kinds.insert(kind.get_or_init(|| kind_of("message", &sent.message)));
        }
        kinds.into_iter().cloned().collect()
    }

    fn ambush_kinds(&self, faults: &mut Faults, rng: &mut Rng) -> Option<String> {
        let mut kinds = self.kinds();
        kinds.retain(|_| rng.one_in(2));
        if kinds.is_empty() {
            return None;
        }
        let done = format!(
            "the sender of each broadcast of a {} is cut off in place of the last",
            kinds.join(", a ")
        );
        faults.ambush_one_in = Some(1);
        faults.ambushed_kinds = kinds;
        Some(done)
    }

    fn lose_kind(&self, rng: &mut Rng) -> Option<String> {
        let kind = rng.pick(&self.kinds())?;
        let mut links = self.links.borrow_mut();
        let spared = rng
            .any_subset(self.nodes)
            .intersection(rng.any_subset(self.nodes));
        let receivers = self.nodes.difference(spared);
        let done = format!("each {kind} to {receivers} is lost");
        links.lost_kinds.push((kind, receivers));
        Some(done)
    }

    fn repeat_old_messages(&self, network: &mut Network, rng: &mut Rng) -> Option<String> {
        let links = self.links.borrow();
        let mut count = 0;
        for old in links.old_messages.iter().filter(|_| rng.one_in(6)) {
            let DynSent { from, to, message } = old.sent.clone();
            network.give(to, DynInput::Message { from, message });
            count += 1;
        }
        (count > 0).then(|| format!("{count} old messages arrive again"))
    }

    fn equivocate(&self, rng: &mut Rng) -> Option<String> {
        use Manner::{Both, Lie, Silence, Truth};
        let mut links = self.links.borrow_mut();
        if links.byzantine.is_empty() {
            return None;
        }
        let manner = |node| (node, rng.any_of(&[Truth, Truth, Lie, Lie, Both, Silence]));
        links.manners = self.nodes.iter().map(manner).collect();
        Some(format!("{} tell {:?}", links.byzantine, links.manners))
    }

    fn meddle(&self, network: &mut Network, rng: &mut Rng) -> Option<String> {
        let links = self.links.borrow();
        let from = rng.any_node(links.byzantine)?;
        let to = rng.any_node(self.nodes)?;
        let message = match rng.pick(&links.old_messages).filter(|_| rng.one_in(2)) {
            Some(overheard) => overheard.sent.message,
            None => (links.adversary.as_ref()?.invent)(rng, from),
        };
        let done = format!("{from} sends {to} {message:?}");
        network.give(to, DynInput::Message { from, message });
        Some(done)
    }
}
