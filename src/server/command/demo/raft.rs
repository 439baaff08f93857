//! The Raft demonstration: the leader is killed and partitioned between writes, and no acknowledged
//! write is lost.

use super::{DemoCluster, Result, TIMEOUT, cannot, check_reply, eventually, verify, words};
use crate::member::{Status, Value};
use crate::ports::redis::remote::{Remote, display};
use quorate_machine::NodeId;
use std::time::Instant;

const INCREMENTS: i64 = 100;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. Any two of them can elect a leader and \
         commit.",
        cluster.directory.display()
    );
    cluster.start_all()?;

    say!("\nThe members elect a leader, which executes commands. The others forward to it.");
    let mut first = leader(cluster)?;
    expect(cluster, &mut first, "SET colour green", "OK")?;
    expect(cluster, &mut first, "CAS colour green blue", "1")?;
    let mut follower = NodeId((first.0 + 1) % 3);
    expect(cluster, &mut follower, "GET colour", "blue")?;
    count(cluster, &mut first, 0)?;

    say!("\nThe leader is killed (SIGKILL). The other two elect a new one, which continues.");
    cluster.kill(first)?;
    let mut second = leader(cluster)?;
    expect(cluster, &mut second, "GET colour", "blue")?;
    count(cluster, &mut second, INCREMENTS)?;

    say!(
        "\nThe first leader restarts, recovers its journal, and receives the entries that it \
         missed."
    );
    cluster.start(first)?;

    say!(
        "\nThe second leader is partitioned. Without a majority it steps down, and the others \
         continue."
    );
    cluster.cut(second)?;
    let mut third = leader_but(cluster, Some(second))?;
    count(cluster, &mut third, 2 * INCREMENTS)?;
    cluster.await_reply(second, "GET n", "NOTLEADER")?;

    say!("\nThe partition is healed. All three apply the same entries.");
    cluster.heal()?;
    let mut fourth = leader(cluster)?;
    count(cluster, &mut fourth, 3 * INCREMENTS)?;
    expect(cluster, &mut fourth, "GET colour", "blue")?;
    cluster.terminate_all()
}

/// Waits for a leader.
fn leader(cluster: &DemoCluster) -> Result<NodeId> {
    leader_but(cluster, None)
}

/// Waits for a leader other than `not`. The leader must answer a read, which shows that a majority
/// follows it.
fn leader_but(cluster: &DemoCluster, not: Option<NodeId>) -> Result<NodeId> {
    let started = Instant::now();
    let leader = eventually("every member", "a leader", || {
        for node in cluster
            .running()
            .into_iter()
            .filter(|node| Some(*node) != not)
        {
            let status = Status::from_reply(cluster.ask(node, &Status::COMMAND.join(" "))?);
            if status.is_ok_and(|it| it.leader == Some(node))
                && !matches!(cluster.ask(node, "GET n")?, Value::Error(_))
            {
                return Ok(Ok(node));
            }
        }
        Ok(Err("none".into()))
    })?;
    report!(started, "{leader} leads");
    Ok(leader)
}

/// Executes a command at the leader, prints the reply, and expects `expected`.
fn expect(cluster: &DemoCluster, leader: &mut NodeId, command: &str, expected: &str) -> Result {
    let started = Instant::now();
    let reply = execute(cluster, leader, command)?;
    check_reply(started, *leader, command, &reply, expected)
}

/// Executes a command exactly once. On a busy host, an election can happen at any time. The command
/// is then repeated at the new leader, with the same request id.
fn execute(cluster: &DemoCluster, node: &mut NodeId, command: &str) -> Result<Value> {
    let asking = format!("ask {command}");
    let failed = &cannot(&asking);
    let id = eventually(command, "a request id", || {
        let mut remote =
            Remote::operator(&cluster.members.cluster, *node, TIMEOUT).map_err(failed)?;
        let reply = remote.ask(&["REQUESTID"]).map_err(failed)?;
        // A member issues no id until it is ready.
        if let Value::Error(why) = reply {
            return Ok(Err(why));
        }
        Ok(Ok(display(&reply)))
    })?;
    let once = format!("ONCE {id} {command}");
    eventually(command, "a result", || {
        let mut remote =
            Remote::operator(&cluster.members.cluster, *node, TIMEOUT).map_err(failed)?;
        let reply = remote.ask(&words(&once)).map_err(failed)?;
        if let Value::Error(why) = reply {
            *node = leader(cluster)?;
            return Ok(Err(why));
        }
        Ok(Ok(reply))
    })
}

/// Increments the counter, which stands at `from`, `INCREMENTS` times, and checks that each
/// increment takes effect exactly once.
fn count(cluster: &DemoCluster, leader: &mut NodeId, from: i64) -> Result {
    let started = Instant::now();
    for number in from + 1..=from + INCREMENTS {
        let reply = execute(cluster, leader, "INCR n")?;
        verify(*leader, "INCR n", &reply, &number.to_string())?;
    }
    report!(
        started,
        "{leader}: INCR n, {INCREMENTS} times -> {}",
        from + INCREMENTS
    );
    Ok(())
}
