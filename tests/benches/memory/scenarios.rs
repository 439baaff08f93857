//! The workloads, and the figures that are taken from each.

use std::thread;
use std::time::Duration;

use quorate_server::member::Value;

use crate::servers::{Cluster, Outcome, Server, retry};

const VALUES: u32 = 200;
const VALUE_BYTES: u32 = 1 << 20;
/// The size of all large values: 210 MB.
pub(crate) const DATA_BYTES: u32 = VALUES * VALUE_BYTES;
const OVERWRITES: u32 = 5;
pub(crate) const KEYS: u32 = 1_000_000;

/// Figures with large values, in bytes. Each is the largest that any measured member had.
#[derive(Default)]
pub(crate) struct Large {
    /// The resident memory after a round of writes.
    pub(crate) idle: f64,
    /// The peak from a restart until the member has applied its log.
    pub(crate) start: f64,
    /// The peak during all writes, in which each member writes a snapshot of all the data.
    pub(crate) snapshot: f64,
    /// The peak of a member without data that receives a snapshot.
    pub(crate) receiving: f64,
    /// The peak of a receiver that has all keys, half of them with outdated values.
    pub(crate) receiving_half_outdated: f64,
    /// The peak of a receiver that has all keys, all with outdated values.
    pub(crate) receiving_all_outdated: f64,
    /// The peak of the other members during the three transfers.
    pub(crate) sending: f64,
    /// The length of a member's files, sampled after each write.
    pub(crate) disk: f64,
}

fn raise(figure: &mut f64, sample: f64) {
    *figure = figure.max(sample);
}

/// Gives a key a new random value, which nothing can compress or share.
fn write_large(server: &mut Server, key: u32) -> Outcome<()> {
    let mut value = vec![0; VALUE_BYTES as usize];
    fastrand::fill(&mut value);
    server.ask(&[b"SET", format!("large:{key}").as_bytes(), &value])?;
    Ok(())
}

/// Waits until `member` has applied every entry that `other` has, and has written any snapshot that
/// is due.
fn catch_up(
    cluster: &Cluster<'_>,
    id: usize,
    member: &mut Server,
    other: &mut Server,
) -> Outcome<()> {
    // Twice, because only a write after a received snapshot makes the journal compact itself.
    for _ in 0..2 {
        other.ask(&[b"SET", b"small", b"1"])?;
        let commit = other.commit()?;
        retry(|| {
            let has_all = commit <= member.commit()?;
            Ok(has_all.then_some(()).ok_or("a member does not catch up")?)
        })?;
    }
    cluster.await_snapshot(id)
}

/// Two of three members of `raft` take the writes, and one of them restarts after each round. Then
/// the third receives a snapshot three times.
pub(crate) fn large_values(program: &str) -> Outcome<Large> {
    let cluster = Cluster::create(program, "raft", 3)?;
    let mut first = cluster.start(0)?;
    let mut second = cluster.start(1)?;
    let mut figures = Large::default();
    for _ in 0..=OVERWRITES {
        for key in 0..VALUES {
            write_large(&mut first, key)?;
            raise(&mut figures.disk, cluster.disk_bytes(0, "")?);
        }
        catch_up(&cluster, 1, &mut second, &mut first)?;
        cluster.await_snapshot(0)?;
        raise(&mut figures.snapshot, first.peak()?.max(second.peak()?));
        raise(&mut figures.idle, first.resident()?.max(second.resident()?));

        drop(second);
        second = cluster.start(1)?;
        catch_up(&cluster, 1, &mut second, &mut first)?;
        raise(&mut figures.start, second.peak()?);
        second.reset_peak()?;
    }
    if cluster.disk_bytes(0, "snapshot.")? < DATA_BYTES.into() {
        return Err("the writes did not lead to a snapshot of all the data".into());
    }

    // The log keeps fewer than half of the values, so each of these rounds needs a snapshot.
    let mut receive = |outdated: u32| -> Outcome<f64> {
        for key in 0..outdated {
            write_large(&mut first, key)?;
        }
        cluster.await_snapshot(0)?;
        cluster.await_snapshot(1)?;
        first.reset_peak()?;
        second.reset_peak()?;
        let mut third = cluster.start(2)?;
        third.reset_peak()?;
        catch_up(&cluster, 2, &mut third, &mut first)?;
        raise(&mut figures.sending, first.peak()?.max(second.peak()?));
        third.peak()
    };
    figures.receiving = receive(0)?;
    figures.receiving_half_outdated = receive(VALUES / 2)?;
    figures.receiving_all_outdated = receive(VALUES)?;
    Ok(figures)
}

/// The resident memory of `redis-server` after the same writes, in bytes.
pub(crate) fn large_values_in_redis() -> Outcome<f64> {
    let mut redis = Server::redis()?;
    for number in 0..(1 + OVERWRITES) * VALUES {
        write_large(&mut redis, number % VALUES)?;
    }
    redis.resident()
}

/// Writes [`KEYS`] keys of 16 bytes with values of 16 bytes, and these further words of `SET`.
/// Returns the resident memory afterwards, in bytes.
pub(crate) fn small_keys(server: &mut Server, options: &[&[u8]]) -> Outcome<f64> {
    const PIPELINE: u32 = 500;
    for first in (0..KEYS).step_by(PIPELINE as usize) {
        // The factor is coprime to the count, so each key occurs once. In ascending order the keys
        // would fill the nodes of a tree as no application does.
        let pair = |number: u32| {
            let number = u64::from(number) * 618_031 % u64::from(KEYS);
            [format!("key:{number:012}"), format!("value:{number:010}")]
        };
        let pairs: Vec<_> = (first..first + PIPELINE).map(pair).collect();
        let commands: Vec<Vec<&[u8]>> = pairs
            .iter()
            .map(|[key, value]| [&[b"SET", key.as_bytes(), value.as_bytes()], options].concat())
            .collect();
        server.ask_all(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
    }
    if server.ask(&[b"DBSIZE"])? != Value::Number(KEYS.into()) {
        return Err("keys are missing".into());
    }
    // Waits for a snapshot to end, and for the allocator to return what it has freed.
    thread::sleep(Duration::from_secs(5));
    server.resident()
}

/// Increments one key 2.5 million times in pipelines, and returns the peak memory. Nearly all of
/// that memory is the log.
pub(crate) fn increments(program: &str) -> Outcome<f64> {
    let cluster = Cluster::create(program, "raft", 1)?;
    let mut member = cluster.start(0)?;
    let increment: &[&[u8]] = &[b"INCR", b"n"];
    for _ in 0..2_500 {
        member.ask_all(&[increment; 1_000])?;
    }
    member.peak()
}
