//! Takes the steps of a timed cluster again in the model of its
//! [members](crate::model::ClusterModel::with_members), where each member is a node.
//!
//! A *timed cluster* is several machines with a common clock, which are checked as a single node.

use quorate_checker_core::tooling::{DynModel, Happening, Log, NodeInput, Run};
use quorate_machine::NodeId;

use crate::action::Action;
use crate::state::ModelState;

/// A run of a timed cluster, as the steps of its members.
pub(crate) struct MemberRun {
    /// The playground of the members, in which any of them may crash or be called.
    pub(crate) model: DynModel,
    pub(crate) steps: Vec<MemberStep>,
    /// The state after the last step.
    pub(crate) last: ModelState,
}

/// One of the things that happen in a step of the cluster.
pub(crate) struct MemberStep {
    /// The id of the cluster's step, such as `5`, or `r2` for the second step of the fair suffix
    /// (the recovery). That of the first boot is `0`.
    pub(crate) cluster_id: String,
    /// The id of the cluster's step, and a further number if several things happen in that step.
    pub(crate) id: String,
    pub(crate) kind: Move,
    pub(crate) before: ModelState,
    /// The place of the step that has sent the message which arrives here.
    pub(crate) sent_in: Option<usize>,
    /// The receivers of this step's messages that are down, or whose links are cut.
    pub(crate) lost_to: Vec<NodeId>,
}

/// The thing that happens in a [`MemberStep`].
pub(crate) enum Move {
    Action(Action),
    /// The clock ticks for the n-th time.
    Tick(u64),
    /// From now on just these links are cut, each given by its sender and its receiver.
    Partition(Vec<(NodeId, NodeId)>),
}

impl MemberRun {
    /// The run of the members along a `path` of their cluster's model, and along the fair `suffix`
    /// that follows it. Returns `None` if the model shows no members, or if they make random
    /// choices.
    pub(crate) fn of(cluster: &DynModel, path: &[Action], suffix: Option<&Log>) -> Option<Self> {
        if !cluster.has_members() {
            return None;
        }
        let mut follower = Follower {
            run: Run::new(cluster.clone().playground()),
            steps: Vec::new(),
            ticks: 0,
            partition: Vec::new(),
            in_flight: Vec::new(),
        };
        let sent_at_boot = follower.run.first_messages().into_iter();
        follower.in_flight = sent_at_boot
            .map(|envelope| (Action::Deliver(envelope), None))
            .collect();
        let boot = cluster.happenings(&cluster.unbooted(), &NodeInput::Boot { lost: 0 });
        follower.follow("0", boot)?;

        let mut state = cluster.booted();
        for (letter, actions) in [("p", cluster.begin().1.as_slice()), ("", path)] {
            for (number, action) in (1..).zip(actions) {
                let (_, input) = cluster
                    .input(&state, action)
                    .filter(|_| action.outcomes().is_empty())?;
                follower.follow(
                    &format!("{letter}{number}"),
                    cluster.happenings(&state, &input),
                )?;
                state = cluster.apply(&state, action).unwrap_or(state);
            }
        }
        let unbounded = cluster.for_fair_suffixes();
        for (number, taken) in (1..).zip(suffix.iter().flat_map(|log| &log.steps)) {
            let (_, input) = taken.input(unbounded)?;
            follower.follow(
                &format!("r{number}"),
                unbounded.happenings(&taken.before, &input),
            )?;
        }
        Some(Self {
            model: follower.run.model().clone(),
            last: follower.run.state().clone(),
            steps: follower.steps,
        })
    }
}

impl Move {
    /// The sentence of a tick or of a partition. An action has none here, since its model words it.
    pub(crate) fn sentence(&self) -> Option<String> {
        let links = match self {
            Self::Action(_) => return None,
            Self::Tick(count) => return Some(format!("tick {count}")),
            Self::Partition(links) if links.is_empty() => {
                return Some("the network heals".to_owned());
            }
            Self::Partition(links) => links,
        };
        let names = links.iter().filter_map(|&(from, to)| {
            if links.contains(&(to, from)) {
                (from < to).then(|| format!("between {from} and {to}"))
            } else {
                Some(format!("from {from} to {to}"))
            }
        });
        Some(format!(
            "the network is partitioned {}",
            names.collect::<Vec<_>>().join(", and ")
        ))
    }
}

struct Follower {
    run: Run,
    steps: Vec<MemberStep>,
    ticks: u64,
    partition: Vec<(NodeId, NodeId)>,
    /// The deliveries that are still to come, the oldest first, each with the place of the step
    /// that has sent its message.
    in_flight: Vec<(Action, Option<usize>)>,
}

impl Follower {
    /// Takes all that happens in one step of the cluster. Returns `None` if some of it cannot
    /// happen in the model of the members.
    fn follow(&mut self, cluster_id: &str, happenings: Vec<Happening>) -> Option<()> {
        let first = self.steps.len();
        for happening in happenings {
            match happening {
                Happening::Tick => {
                    self.ticks += 1;
                    self.add(Move::Tick(self.ticks));
                }
                Happening::Call(node, call) => {
                    let call = self.run.model().with_next_id(self.run.state(), &call)?;
                    self.take(Action::NewCall { node, call })?;
                }
                Happening::Timer(node, timer) => self.take(Action::Fire { node, timer })?,
                Happening::Message { from, to, message } => {
                    self.take(Action::arrival(from, to, message, false))?;
                }
                Happening::Restart(node) => {
                    self.take(Action::Crash(node))?;
                    self.take(Action::Restart { node, lost: 0 })?;
                }
                Happening::Faults { running, partition } => {
                    let up: Vec<NodeId> = self.run.state().running().collect();
                    for node in up.into_iter().filter(|node| !running.contains(*node)) {
                        self.take(Action::Crash(node))?;
                    }
                    if partition != self.partition {
                        self.partition.clone_from(&partition);
                        self.add(Move::Partition(partition));
                    }
                }
            }
        }
        let new = &mut self.steps[first..];
        let are_several = new.len() > 1;
        for (number, step) in (1..).zip(new) {
            cluster_id.clone_into(&mut step.cluster_id);
            step.id = if are_several {
                format!("{cluster_id}.{number}")
            } else {
                cluster_id.to_owned()
            };
        }
        Some(())
    }

    fn add(&mut self, kind: Move) -> &mut MemberStep {
        let place = self.steps.len();
        self.steps.push(MemberStep {
            cluster_id: String::new(),
            id: String::new(),
            kind,
            before: self.run.state().clone(),
            sent_in: None,
            lost_to: Vec::new(),
        });
        &mut self.steps[place]
    }

    fn take(&mut self, action: Action) -> Option<()> {
        // A run offers no action after a violation, but the cluster's step may go on.
        self.run.resume(self.run.state().clone());
        let is_call = matches!(action, Action::NewCall { .. });
        if !is_call && !self.run.is_possible(&action) {
            return None;
        }
        let place = self.steps.len();
        // Equal messages cannot be told apart, so the oldest one arrives.
        let oldest = self
            .in_flight
            .iter()
            .position(|(delivery, _)| *delivery == action);
        let sent_in = oldest.and_then(|at| self.in_flight.remove(at).1);
        self.add(Move::Action(action.clone())).sent_in = sent_in;
        for sent in self.run.take(action, &mut |_| 0).sent {
            let is_up = self.run.state().running().any(|node| node == sent.to);
            if is_up && !self.partition.contains(&(sent.from, sent.to)) {
                self.in_flight.push((Action::Deliver(sent), Some(place)));
            } else {
                self.steps[place].lost_to.push(sent.to);
            }
        }
        Some(())
    }
}
