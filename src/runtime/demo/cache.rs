//! The cache: bounded staleness, and older values with their age while the store is down.

use std::time::{Duration, Instant};

use super::{DemoCluster, Result, check_reply, eventually, wrong};
use crate::remote::display;
use crate::resp::Value;
use quorate_machine::NodeId;
use std::thread;

const STORE: NodeId = NodeId(0);
const ONE: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
/// A time longer than the lifetime of cached values.
const LIFETIME: Duration = Duration::from_millis(1_500);

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. n0 is the store; n1 and n2 cache the values that \
         they read.",
        cluster.directory.display()
    );
    cluster.start_all()?;
    expect(cluster, ONE, "SET colour green", "OK")?;
    aged(cluster, OTHER, "colour@CURRENT", "green", 0..=0)?;
    aged(cluster, OTHER, "colour@CACHED", "green", 1..=1_250)?;
    cluster.expect(STORE, "GET colour", "NOTLEADER")?;

    say!("\nA write returns OK when no cache has an older value.");
    expect(cluster, ONE, "SET colour blue", "OK")?;
    expect(cluster, OTHER, "GET colour", "blue")?;

    say!(
        "\n{OTHER} is partitioned. The store waits for it for a limited time, and then returns STORED: some \
         caches may still have the old value. {OTHER} may return blue until one second after it read it, \
         and no longer."
    );
    cluster.cut(OTHER)?;
    expect(cluster, ONE, "SET colour red", "STORED")?;
    thread::sleep(LIFETIME);
    say!(
        "A client that accepts older values gets the last one, with its maximum age in milliseconds."
    );
    aged(cluster, OTHER, "colour@STALE", "blue", 1_500..=60_000)?;
    say!("Other clients get no value of that age.");
    cluster.expect(OTHER, "GET colour", "UNANSWERED")?;
    expect(cluster, ONE, "GET colour", "red")?;
    cluster.heal()?;
    aged(cluster, OTHER, "colour@CURRENT", "red", 0..=0)?;

    say!("\nThe store is killed (SIGKILL). Now the current value is unknown.");
    cluster.kill(STORE)?;
    cluster.expect(ONE, "GET colour@CURRENT", "UNANSWERED")?;
    aged(cluster, ONE, "colour@STALE", "red", 1..=60_000)?;
    cluster.expect(ONE, "SET colour gold", "UNKNOWN")?;

    say!("\nThe store restarts, with everything that it acknowledged.");
    cluster.start(STORE, None)?;
    aged(cluster, OTHER, "colour@CURRENT", "red", 0..=0)?;
    cluster.terminate_all()
}

/// Expects a value with a maximum age in this range, in milliseconds. Timeouts and late ticks are waited out;
/// another value is a failure.
fn aged(
    cluster: &DemoCluster,
    node: NodeId,
    key: &str,
    value: &str,
    age: std::ops::RangeInclusive<i64>,
) -> Result {
    let started = Instant::now();
    let request = format!("{node}: GET {key}");
    let expected = format!("{value}, with an age in {age:?}");
    let ms = eventually(&request, &expected, || {
        let reply = cluster.ask(node, &format!("GET {key}"))?;
        if let Value::Array(parts) = &reply
            && let [found, Value::Number(ms)] = parts.as_slice()
        {
            if display(found) != value {
                return Err(wrong(&request, value, &display(found)));
            }
            if age.contains(ms) {
                return Ok(Ok(*ms));
            }
        }
        Ok(Err(display(&reply)))
    })?;
    report!(started, "{request} -> {value}, at most {ms} ms old");
    Ok(())
}

/// Expects a reply, and repeats the command after a timeout, which a busy machine causes at any time.
fn expect(cluster: &DemoCluster, node: NodeId, command: &str, expected: &str) -> Result {
    let started = Instant::now();
    let value = eventually(command, expected, || {
        let value = cluster.ask(node, command)?;
        let reply = display(&value);
        let is_late = ["UNANSWERED", "UNKNOWN", "STORED"]
            .iter()
            .any(|it| *it != expected && reply.starts_with(it));
        Ok(if is_late { Err(reply) } else { Ok(value) })
    })?;
    check_reply(started, node, command, &value, expected)
}
