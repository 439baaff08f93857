//! Each property of a replicated log holds for a primary and its backup, and catches a seeded bug.

use quorate_checker::saved_trace::{self, Ending};
use quorate_hosting::log::{Call, Entry, LogWorld, View};
use quorate_hosting::prelude::*;

use crate::{assert_all_work_succeeds, assert_never_succeeds};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Node 0 leads, and commits the entries that node 1 has stored.
struct Pair;

struct Replica {
    log: Vec<Entry>,
    view: View,
}

impl Library for Pair {
    type Instance = Replica;
    type Call = Call;
    type Message = Vec<Entry>;
    type Timer = ();
    type Durable = Vec<Entry>;
    type View = View;

    fn start(&self, durable: Option<Vec<Entry>>, io: &mut Io<Self>) -> Fallible<Replica> {
        let mut view = View::default();
        if io.id() == NodeId(0) {
            view.leads = Some(1);
            io.set_timer((), TIMEOUT);
        }
        Ok(Replica {
            log: durable.unwrap_or_default(),
            view,
        })
    }

    fn step(&self, replica: &mut Replica, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let Replica { log, view } = replica;
        let leads = view.leads.is_some();
        match input {
            Input::Call(Call::Write(value)) if leads => log.push(Entry::Write(value)),
            Input::Call(Call::Read(id)) if leads => _ = view.reads.insert(id, log.len() as u64),
            Input::Timer(()) => {
                io.send(NodeId(1), log.clone());
                io.set_timer((), TIMEOUT);
            }
            Input::Message(_, stored) if leads && stored.len() > view.committed.len() => {
                view.committed = stored;
            }
            Input::Message(from, entries) if !leads && entries.len() >= log.len() => {
                log.clone_from(&entries);
                io.send(from, entries);
            }
            Input::Call(_) | Input::Message(..) => {}
        }
        Ok(())
    }

    fn durable(&self, replica: &Replica) -> Option<Vec<Entry>> {
        Some(replica.log.clone())
    }

    fn view(&self, replica: &Replica) -> View {
        replica.view.clone()
    }

    fn digest(&self, _: &Replica) -> Option<String> {
        Some(String::new())
    }
}

fn pair() -> Cluster<Pair> {
    Cluster::new(2, Pair)
        .client([Call::Write(1), Call::Write(2)])
        .client([Call::Read(1)])
}

fn world(cluster: Cluster<Pair>) -> LogWorld<Pair> {
    cluster.log_world("pair", TIMEOUT).crashes(0..2, 1)
}

fn assert_violates(cluster: Cluster<Pair>, property: Promise) {
    let report = world(cluster).only(&[property.name]).report().unwrap();
    assert_eq!(report.violated, [property]);
}

#[test]
fn the_correct_pair_has_every_property() {
    let report = world(pair()).report().unwrap();
    assert_eq!(report.mismatch, None, "{:?}", report.trace);
}

#[test]
fn a_call_that_the_glue_ignores_fails_the_check() {
    let report = world(pair().client([Call::Remove(NodeId(1))]))
        .report()
        .unwrap();
    assert_eq!(report.unreached, ["Remove(n1) succeeds"]);
}

#[test]
fn a_backup_that_promotes_itself_is_a_second_leader() {
    let cluster = pair().bug_before_step(|replica, _| replica.view.leads = Some(1));
    assert_violates(cluster, log::ONE_LEADER);
}

#[test]
fn a_log_that_is_read_backwards_disagrees() {
    assert_violates(pair().bug_at_restart(|log| log.reverse()), log::AGREEMENT);
}

#[test]
fn a_log_that_loses_its_last_entry_does_not_survive() {
    assert_violates(pair().bug_at_restart(|log| _ = log.pop()), log::SURVIVAL);
}

#[test]
fn a_read_at_the_backup_is_stale() {
    let cluster = pair().bug_before_step(|replica, input| {
        if let Input::Call(Call::Read(id)) = input {
            replica.view.reads.insert(*id, 0);
        }
    });
    assert_violates(cluster, log::LINEARIZABLE_READS);
}

#[test]
fn a_limit_on_the_size_of_messages_ends_progress() {
    let cluster = pair().bug_before_step(|_, input| {
        if let Input::Message(_, entries) = input {
            entries.truncate(2);
        }
    });
    assert_violates(cluster, log::PROGRESS);
}

#[test]
fn a_write_that_no_client_requests_is_invalid() {
    let cluster = pair().bug_before_step(|_, input| {
        if let Input::Call(Call::Write(value)) = input {
            *value = 77;
        }
    });
    assert_violates(cluster, log::VALIDITY);
}

#[test]
fn a_read_id_that_is_taken_for_a_key_fails_the_check() {
    for (id, unreached) in [(1, vec![log::FRESH_READS]), (2, vec![])] {
        let script = [Call::Read(1), Call::Write(1), Call::Read(id), Call::Read(1)];
        let report = world(Cluster::new(2, Pair).client(script))
            .report()
            .unwrap();
        assert_eq!(report.unreached, unreached);
    }
}

#[test]
fn a_simulation_draws_calls_and_its_failure_is_shrunk_and_replayed() {
    let correct = || Cluster::new(2, Pair);
    assert!(crate::calls(&crate::simulate(&world(correct()), 0..3)) > 0);

    // The leader forgets its log when it is asked to compact it.
    let forgetful = world(correct().bug_before_step(|replica, input| {
        if let Input::Call(Call::Compact) = input {
            replica.log.clear();
        }
    }));
    let forgetful = forgetful.except(log::SURVIVAL).except(log::PROGRESS);
    let forgetful = forgetful.always("the leader keeps what it has committed", |state| {
        let stored = state.durable_states().filter_map(|(_, disk)| disk.as_ref());
        let stored = stored.map(|disk| disk.get::<Vec<Entry>>().len()).next();
        stored >= Some(state.ghost.history.committed().len())
    });
    let report = crate::simulate(&forgetful, 0..100);
    let text = report.trace.unwrap();
    // A write, the leader's timer, a message in each direction, and the compaction.
    assert_eq!(report.counterexample.unwrap().steps.len(), 5, "{text}");
    let replay = |world: &LogWorld<Pair>| saved_trace::replay("test", world, &text).unwrap().ending;
    assert_eq!(replay(&forgetful), Ending::Fails);
}

/// The world of the book's shortest test, which promises no progress.
fn safety(cluster: Cluster<Pair>) -> LogWorld<Pair> {
    let world = cluster.log_world("pair", TIMEOUT);
    world.except(log::PROGRESS).except(log::SURVIVAL)
}

#[test]
fn a_log_that_never_commits_fails_a_simulation_with_scripts_and_without() {
    let clusters: [fn() -> Cluster<Pair>; 2] = [pair, || Cluster::new(2, Pair)];
    for cluster in clusters {
        assert_all_work_succeeds(&safety(cluster()).except(log::CHANGES));
        let drops_entries = cluster().bug_before_step(|_, input| {
            if let Input::Message(_, entries) = input {
                entries.clear();
            }
        });
        assert_never_succeeds(&safety(drops_entries), log::WRITES);
    }
}

#[test]
fn each_kind_of_call_that_is_drawn_must_succeed_and_no_other() {
    // The pair cannot change its members.
    assert_never_succeeds(&safety(Cluster::new(2, Pair)), log::CHANGES);
    let without_reads = || {
        Cluster::new(2, Pair).bug_before_step(|_, input| {
            if let Input::Call(call @ Call::Read(_)) = input {
                *call = Call::Compact;
            }
        })
    };
    assert_never_succeeds(&safety(without_reads()), log::READS);
    let drawing = |calls: &'static [Call]| {
        safety(without_reads().random_calls(|draw| draw.rng.any_of(calls)))
    };
    assert_all_work_succeeds(&drawing(&[Call::Write(1)]));
    assert_never_succeeds(&drawing(&[Call::Write(1), Call::Read(1)]), log::READS);
}

#[test]
fn a_search_without_clients_requires_only_a_leader() {
    safety(Cluster::new(2, Pair)).assert_holds();
}
