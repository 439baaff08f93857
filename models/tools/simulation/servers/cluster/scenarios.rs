//! Scripted faults that stalled a cluster in earlier versions, although enough members were up.
//!
//! Each scenario runs one protocol. In `membership`, the workers probe each other, and one of them
//! runs a service under a lease from the authority. In `database`, a spare is a node that is
//! configured but not yet a member.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use quorate_checker::action::Cut;
use quorate_server::member::requests::{CALL_TIMEOUT, Reply};
use quorate_server::served::MemberChange::{AddLearner, Remove};
use quorate_server::served::{Answer, BuiltIn, Command, MachineStatus};
use quorate_server::settings::profile::Writes;

use super::schedule::{Setup, id};
use super::{FAILOVER_MAX, Outcome, Plan, Simulation, Subject, Violation};

/// The key that increments go to.
const COUNTER: &str = "n";
const SECOND: Duration = Duration::from_secs(1);
/// An hour as the error of a member's clock, in milliseconds.
const HOUR: i64 = 3_600_000;

type Verdict = Result<(), Violation>;

/// A run with scripted faults and the default settings of `quorate serve`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// raft: the leader of two members removes itself, and the other member fails before it has the
    /// change
    RemovedLeader,
    /// raft: a follower needs a snapshot while clients write 400 times a second
    SnapshotUnderLoad,
    /// pbft: one member is cut off with a request for 20 s, and two minutes later another member
    /// fails
    ViewsApart,
    /// database: a clock is an hour ahead for one write
    ClockJump,
    /// database: a member starts with its clock an hour ahead, and 66,000 writes follow
    ClockAhead,
    /// database: a spare is added whose host is dead, and then a member fails
    DeadSpare,
    /// database: the first member fails, and is replaced by a spare
    FirstMemberGone,
    /// membership: a worker returns with an empty disk, and reaches another worker only by indirect
    /// probes
    ProberLostDisk,
    /// membership: the worker that runs the service returns with an empty disk
    HolderLostDisk,
    /// cache: the only cache returns with an empty disk
    CacheLostDisk,
    /// log: the only batcher returns with an empty disk
    BatcherLostDisk,
    /// membership: the worker that runs the service loses its link to the lease authority
    AuthorityUnreachable,
    /// raft: one of three members is dead, and an operator removes another
    FatalRemoval,
    /// database: the coordinator of an increment is killed at each point of the increment in turn
    OrphanedIncrement,
    /// gossip: keys are deleted while one link is down
    DeletesWhileCut,
}

/// The name on the command line.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Scenario {
    /// Runs the scenario. `log` is as in [`Plan`].
    pub fn run(self, log: bool) -> Outcome {
        let plan = |protocol| Plan {
            protocol: Subject::BuiltIn(protocol),
            seed: 0,
            bug: None,
            log,
        };
        let raft = |size| cluster(plan(BuiltIn::Raft), size, 0);
        let database = |spares| cluster(plan(BuiltIn::Database), 3, spares);
        let agreed_database = || {
            let mut setup = Setup::plain(BuiltIn::Database.name(), 3, 0);
            setup.settings.writes = Some(Writes::Agreed);
            started(plan(BuiltIn::Database), setup)
        };
        let membership = || cluster(plan(BuiltIn::Membership), 5, 0);
        match self {
            Self::RemovedLeader => raft(2).run(removed_leader),
            Self::SnapshotUnderLoad => raft(3).run(snapshot_under_load),
            Self::ViewsApart => cluster(plan(BuiltIn::Pbft), 4, 0).run(views_apart),
            Self::ClockJump => {
                // Members compare their clocks only in sessions.
                let mut setup = Setup::plain(BuiltIn::Database.name(), 3, 0);
                setup.has_keys = true;
                started(plan(BuiltIn::Database), setup).run(clock_jump)
            }
            Self::ClockAhead => agreed_database().run(clock_ahead),
            Self::DeadSpare => database(1).run(dead_spare),
            Self::FirstMemberGone => database(1).run(first_member_gone),
            Self::ProberLostDisk => membership().run(prober_lost_disk),
            Self::HolderLostDisk => membership().run(|run| lost_disk(run, 0)),
            Self::CacheLostDisk => cluster(plan(BuiltIn::Cache), 2, 0).run(|run| lost_disk(run, 1)),
            Self::BatcherLostDisk => cluster(plan(BuiltIn::Log), 2, 0).run(|run| lost_disk(run, 1)),
            Self::AuthorityUnreachable => membership().run(authority_unreachable),
            Self::FatalRemoval => raft(3).run(fatal_removal),
            Self::OrphanedIncrement => agreed_database().run(orphaned_increment),
            Self::DeletesWhileCut => cluster(plan(BuiltIn::Gossip), 3, 0).run(deletes_while_cut),
        }
    }
}

/// A cluster whose members and spares have just started.
fn cluster(plan: Plan, members: usize, spares: usize) -> Simulation {
    let setup = Setup::plain(plan.protocol.name(), members, spares);
    started(plan, setup)
}

fn started(plan: Plan, setup: Setup) -> Simulation {
    let mut run = Simulation::new(plan, setup);
    run.start_all();
    run
}

fn removed_leader(run: &mut Simulation) -> Verdict {
    let leader = leader(run)?;
    // The other member must answer the leader's poll, and fail before the change reaches it.
    let _reply = run.submit(leader, Command::Members(Remove(id(leader))));
    run.run_batch(leader);
    run.reaches(leader, "its removal", |it| {
        it.voters == id(1 - leader).into()
    })?;
    run.fail(1 - leader);
    run.wait(SECOND)?;
    run.restart(1 - leader);
    run.serves()
}

fn snapshot_under_load(run: &mut Simulation) -> Verdict {
    let leader = leader(run)?;
    let follower = (leader + 1) % 3;
    run.fail(follower);
    run.write_many(leader, (0..31_000).map(|key| set(key, 100)))?;
    run.latency = Duration::from_millis(25);
    run.restart(follower);
    for _ in 0..150 {
        let commit = |run: &Simulation, node| run.log_status(node).map(|(_, it)| it.reached);
        let before = commit(run, leader);
        for _ in 0..10 {
            (0..40).for_each(|key| drop(run.submit(leader, set(key, 1))));
            run.run_batch(leader);
            run.wait(SECOND / 10)?;
        }
        if before <= commit(run, follower) {
            run.fail(leader);
            return run.serves();
        }
    }
    require(false, format!("n{follower} has not caught up after 150s"))
}

fn leader(run: &mut Simulation) -> Result<usize, Violation> {
    run.serves()?;
    let leader = (0..run.nodes.len()).find(|node| {
        run.log_status(*node)
            .is_some_and(|(leadership, _)| leadership.leader == Some(id(*node)))
    });
    leader.ok_or_else(|| Violation::Unavailable("no member leads".into()))
}

fn views_apart(run: &mut Simulation) -> Verdict {
    run.serves()?;
    run.isolate(3);
    run.expect(3, set(0, 1), Answer::Unknown)?;
    run.wait(15 * SECOND)?;
    run.links.clear();
    run.wait(120 * SECOND)?;
    run.fail(2);
    run.serves()
}

/// A member is sent a write while its clock is an hour ahead. The write must not carry that time
/// into the cluster, where it would win over later writes.
fn clock_jump(run: &mut Simulation) -> Verdict {
    run.wait(SECOND)?;
    run.isolate(2);
    run.set_clock(0, HOUR);
    run.ask(0, set(0, 1))?;
    run.set_clock(0, 0);
    run.links.clear();
    run.expect(2, set(0, 2), Answer::Done)?;
    run.expect(
        1,
        Command::Get { key: "0".into() },
        Answer::Value(Some("--".into())),
    )?;
    run.expect(0, set(0, 3), Answer::Done)?;
    // A jump of all clocks is a correction.
    (0..3).for_each(|node| run.set_clock(node, HOUR));
    run.wait(2 * SECOND)?;
    run.expect(0, set(0, 4), Answer::Done)
}

fn clock_ahead(run: &mut Simulation) -> Verdict {
    run.fail(0);
    run.set_clock(0, HOUR);
    run.restart(0);
    run.expect(0, set(0, 1), Answer::Done)?;
    run.set_clock(0, 0);
    run.write_many(1, (0..66_000).map(|_| set(0, 1)))?;
    (0..3).zip(1..).try_for_each(|(node, count)| {
        let key = COUNTER.into();
        run.expect(node, Command::Add { key, by: 1 }, Answer::Number(count))
    })
}

fn dead_spare(run: &mut Simulation) -> Verdict {
    run.fail(3);
    run.expect(1, Command::Members(AddLearner(id(3))), Answer::Done)?;
    run.wait(SECOND)?;
    run.fail(2);
    run.expect(1, Command::Members(Remove(id(3))), Answer::Done)?;
    run.write_many(0, (0..100).map(|key| set(key, 1)))?;
    // The spare has missed both its addition and its removal. It must not mistake that old addition
    // for the result of its own call.
    run.restart(3);
    run.expect(3, Command::Members(AddLearner(id(3))), Answer::Busy)?;
    run.settles_ring(3, 2)?;
    run.expect(3, Command::Members(AddLearner(id(3))), Answer::Done)?;
    run.settles_ring(0, 3)?;
    run.serves()
}

fn first_member_gone(run: &mut Simulation) -> Verdict {
    run.write_many(0, (0..100).map(|key| set(key, 1)))?;
    run.fail(0);
    run.expect(1, Command::Members(AddLearner(id(3))), Answer::Done)?;
    run.settles_ring(2, 2)?;
    run.expect(2, Command::Members(Remove(id(0))), Answer::Done)?;
    run.settles_ring(3, 3)?;
    run.reaches(3, "100 keys", |it| it.keys == Some(100))?;
    run.fail(1);
    run.serves()?;
    // Without a majority nothing is decided, and the answer says so. The change is not refused,
    // because n0 runs again and n2 has only just failed.
    run.restart(0);
    run.wait(SECOND)?;
    run.fail(2);
    run.expect(3, Command::Members(AddLearner(id(0))), Answer::Unknown)
}

/// Gives a worker an empty disk twice, so that it forgets its incarnation number, which counts its
/// starts. The first time, the worker had started once, so its new number equals the lost one. The
/// second time, it had started three times, so its new number is lower.
fn prober_lost_disk(run: &mut Simulation) -> Verdict {
    run.cut(0, 1);
    for restarts in [0, 2] {
        for _ in 0..restarts {
            run.fail(0);
            run.restart(0);
        }
        run.wait(30 * SECOND)?;
        run.replace_disk(0);
        let accuses = run.run_until(120 * SECOND, &mut |run| {
            run.status(0).suspected.contains(&id(1))
        })?;
        require(!accuses, "n0 suspects n1, which n2 reaches".into())?;
    }
    Ok(())
}

fn lost_disk(run: &mut Simulation, node: usize) -> Verdict {
    for _ in 0..2 {
        run.fail(node);
        run.restart(node);
        run.serves()?;
    }
    run.replace_disk(node);
    run.serves()
}

/// Cuts the link between n0, the worker that runs the service, and n3, the lease authority.
fn authority_unreachable(run: &mut Simulation) -> Verdict {
    run.serves()?;
    run.endure(&Cut::Link(id(0), id(3)))
}

/// With one of three voters dead, the removal of a living voter must be refused. The two voters
/// that would remain could never elect a leader.
fn fatal_removal(run: &mut Simulation) -> Verdict {
    let leader = leader(run)?;
    run.fail((leader + 1) % 3);
    run.wait(2 * SECOND)?;
    for living in [(leader + 2) % 3, leader] {
        let answer = run.ask(leader, Command::Members(Remove(id(living))))?;
        let why = format!("the removal of n{living} is answered with {answer:?}");
        require(matches!(answer, Answer::Refused(_)), why)?;
    }
    run.serves()
}

/// Kills the coordinator of an increment after 0, 1, 2, ... ms, and requires that nothing of the
/// unfinished increments stays in storage. Each increment has a key of its own, so that no later
/// command finishes an earlier one.
fn orphaned_increment(run: &mut Simulation) -> Verdict {
    run.latency = Duration::from_millis(2);
    run.serves()?;
    let keys = (0..40).map(|number: u32| format!("n{number}"));
    for (milliseconds, key) in (0..).zip(keys) {
        run.submit(0, Command::Add { key, by: 1 });
        run.run_batch(0);
        run.wait(Duration::from_millis(milliseconds))?;
        run.fail(0);
        run.restart(0);
        run.wait(SECOND / 2)?;
    }
    run.expect(
        1,
        Command::Delete { key: "a".into() },
        Answer::Swapped(false),
    )?;
    run.await_cleanup(false)
}

fn deletes_while_cut(run: &mut Simulation) -> Verdict {
    run.serves()?;
    run.endure(&Cut::Link(id(0), id(1)))?;
    run.clean_up()
}

/// A write of a value that is `bytes` long.
fn set(key: u32, bytes: usize) -> Command {
    let key = key.to_string();
    let value = "-".repeat(bytes);
    Command::Set { key, value }
}

fn require(holds: bool, otherwise: String) -> Verdict {
    holds.then_some(()).ok_or(Violation::Unavailable(otherwise))
}

impl Simulation {
    fn isolate(&mut self, node: usize) {
        self.log(|| format!("n{node} is cut off"));
        for other in 0..self.nodes.len() {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    fn restart(&mut self, node: usize) {
        self.nodes[node].excluded = false;
        self.start(node);
    }

    fn replace_disk(&mut self, node: usize) {
        self.fail(node);
        self.nodes[node].disk.erase();
        self.restart(node);
    }

    /// Sends all the commands to a node at once, and waits for their answers.
    fn ask_all(&mut self, node: usize, commands: &[Command]) -> Result<Vec<Answer>, Violation> {
        let replies: Vec<_> = commands
            .iter()
            .map(|command| self.submit(node, command.clone()))
            .collect();
        self.run_batch(node);
        let answers = replies.into_iter().map(|reply| {
            let mut answer = Answer::Unknown;
            self.run_until(CALL_TIMEOUT, &mut |_| {
                let Ok(Reply::Answer(given)) = reply.try_recv() else {
                    return false;
                };
                answer = given;
                true
            })?;
            Ok(answer)
        });
        answers.collect()
    }

    fn ask(&mut self, node: usize, command: Command) -> Result<Answer, Violation> {
        let answer = self
            .ask_all(node, std::slice::from_ref(&command))?
            .remove(0);
        self.log(|| format!("at n{node}: {command:?} -> {answer:?}"));
        Ok(answer)
    }

    fn expect(&mut self, node: usize, command: Command, expected: Answer) -> Verdict {
        let answer = self.ask(node, command.clone())?;
        require(
            answer == expected,
            format!("n{node} answers {command:?} with {answer:?}, not {expected:?}"),
        )
    }

    fn write_many(&mut self, node: usize, writes: impl Iterator<Item = Command>) -> Verdict {
        writes.collect::<Vec<_>>().chunks(25).try_for_each(|some| {
            let answers = self.ask_all(node, some)?;
            let other = answers.iter().find(|answer| **answer != Answer::Done);
            require(
                other.is_none(),
                format!("n{node} answers a write with {other:?}"),
            )
        })
    }

    /// Requires that a node soon has the ring of this epoch, with no change in progress.
    fn settles_ring(&mut self, node: usize, epoch: u64) -> Verdict {
        self.reaches(node, &format!("the ring of epoch {epoch}"), |status| {
            status
                .ring
                .is_some_and(|ring| ring.is_settled() && ring.stage.epoch.0 == epoch)
        })
    }

    /// Requires that a node's status soon meets a condition, which `goal` describes.
    fn reaches(
        &mut self,
        node: usize,
        goal: &str,
        is_met: impl Fn(MachineStatus) -> bool,
    ) -> Verdict {
        let is_reached = self.run_until(FAILOVER_MAX, &mut |run| is_met(run.status(node)))?;
        require(is_reached, format!("n{node} does not reach {goal}"))
    }
}
