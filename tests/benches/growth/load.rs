//! A running cluster, its clients, and the cost of their writes.

use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use quorate_server::member::Value;
use quorate_server::ports::redis::remote::{Remote, RemoteError, display};

use crate::servers::{Cluster, Outcome, Server};
use crate::stores::Store;

/// The time in which the members finish the work that follows a reply, such as a round of `sync`.
const SETTLING: Duration = Duration::from_millis(500);
/// The longest wait for a member that takes writes.
const ELECTION_MAX: Duration = Duration::from_secs(20);

/// The clients of one run.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) client_count: u32,
    /// The number of writes that a client sends before it reads their replies.
    pub(crate) pipeline: u32,
    /// The time after which no client sends another write.
    pub(crate) time_max: Duration,
}

/// A summary of the replies to all clients.
#[derive(Default)]
pub(crate) struct Replies {
    pub(crate) done: u32,
    pub(crate) failed: u32,
    pub(crate) last_error: String,
    pub(crate) longest_wait: Duration,
}

/// The sums of the measurements at one size.
#[derive(Default)]
pub(crate) struct Cost {
    pub(crate) replies: Replies,
    pub(crate) processor_seconds: f64,
    pub(crate) written_bytes: f64,
}

/// A cluster that is being measured.
pub(crate) struct Running<'a> {
    store: Store,
    members: Vec<Server>,
    /// The members' files, which are removed after the members have been killed.
    _files: Cluster<'a>,
    /// The number of keys or calls with which the cluster has been filled.
    pub(crate) size: u32,
    pub(crate) cost: Cost,
}

impl<'a> Running<'a> {
    pub(crate) fn start(program: &'a str, store: Store) -> Outcome<Self> {
        let files = Cluster::create(program, store.protocol, store.member_count)?;
        let members = (0..store.member_count)
            .map(|id| files.start(id))
            .collect::<Outcome<_>>()?;
        // The members must meet first, because some protocols never resend a message.
        thread::sleep(Duration::from_secs(2));
        Ok(Self {
            store,
            members,
            _files: files,
            size: 0,
            cost: Cost::default(),
        })
    }

    /// Writes new keys until the cluster has this size, or the time is over. Resets the cost.
    pub(crate) fn fill(&mut self, size: u32, time_max: Duration) -> Outcome<()> {
        let load = Load {
            client_count: 48,
            pipeline: self.store.filling_pipeline(),
            time_max,
        };
        let replies = self.write(self.writer()?, load, self.size..size, Replies::default())?;
        self.size += replies.done;
        self.cost = Cost::default();
        Ok(())
    }

    /// Overwrites `count` keys, and adds what that costs to [`Self::cost`].
    pub(crate) fn measure(&mut self, load: Load, count: u32) -> Outcome<()> {
        let earlier = std::mem::take(&mut self.cost.replies);
        let key_ids = scattered(earlier.done..earlier.done + count, self.size);
        let writer = self.writer()?;
        let seconds_before = self.sum(Server::processor_seconds)?;
        let bytes_before = self.sum(Server::written_bytes)?;
        self.cost.replies = self.write(writer, load, key_ids, earlier)?;
        self.cost.processor_seconds += self.sum(Server::processor_seconds)? - seconds_before;
        self.cost.written_bytes += self.sum(Server::written_bytes)? - bytes_before;
        Ok(())
    }

    /// The resident memory of the largest member, in bytes.
    pub(crate) fn resident(&self) -> Outcome<f64> {
        self.members
            .iter()
            .try_fold(0.0, |largest, member| Ok(member.resident()?.max(largest)))
    }

    fn sum(&self, figure: fn(&Server) -> Outcome<f64>) -> Outcome<f64> {
        self.members.iter().map(figure).sum()
    }

    /// Finds a member that takes writes. A follower does not count, since forwarding costs time,
    /// and would do so in only some runs.
    fn writer(&self) -> Outcome<&Server> {
        let started = Instant::now();
        let mut refusal = String::new();
        while started.elapsed() < ELECTION_MAX {
            for member in &self.members {
                let mut remote = member.connect()?;
                if let Value::Error(error) = remote.ask(&self.store.write(0))? {
                    refusal = error;
                } else if !display(&remote.ask(&["INFO"])?).contains("role:follower") {
                    return Ok(member);
                }
            }
            thread::sleep(Duration::from_millis(100));
        }
        Err(format!("no member takes a write: {refusal}").into())
    }

    /// Writes these keys, and adds the replies to the `earlier` ones. A failed write is repeated.
    fn write(
        &self,
        member: &Server,
        load: Load,
        key_ids: impl Iterator<Item = u32> + Send,
        earlier: Replies,
    ) -> Outcome<Replies> {
        let store = self.store;
        let remotes: Vec<Remote> = (0..load.client_count.min(store.clients_max))
            .map(|_| member.connect())
            .collect::<Outcome<_>>()?;
        let key_ids = Mutex::new(key_ids);
        let replies = Mutex::new(earlier);
        let end = Instant::now() + load.time_max;
        let client = |mut remote| -> Result<(), RemoteError> {
            let mut batch = Vec::new();
            while Instant::now() < end {
                let room = load.pipeline as usize - batch.len();
                batch.extend(key_ids.lock().unwrap().by_ref().take(room));
                if batch.is_empty() {
                    break;
                }
                batch = send(&mut remote, store, &batch, &replies)?;
                if !batch.is_empty() {
                    thread::sleep(Duration::from_millis(10));
                }
            }
            Ok(())
        };
        thread::scope(|scope| {
            // Start all clients before joining any, or they would run one after the other.
            let clients: Vec<_> = remotes
                .into_iter()
                .map(|remote| scope.spawn(|| client(remote)))
                .collect();
            clients.into_iter().try_for_each(|it| it.join().unwrap())
        })?;
        thread::sleep(SETTLING);
        Ok(replies.into_inner()?)
    }
}

/// Writes keys in one pipeline, and counts the replies. Returns the keys whose writes have failed.
fn send(
    remote: &mut Remote,
    store: Store,
    key_ids: &[u32],
    replies: &Mutex<Replies>,
) -> Result<Vec<u32>, RemoteError> {
    let commands: Vec<_> = key_ids.iter().map(|id| store.write(*id)).collect();
    let pipeline: Vec<_> = commands.iter().map(Vec::as_slice).collect();
    let started = Instant::now();
    let values = remote.ask_all(&pipeline)?;
    let wait = started.elapsed();

    let mut replies = replies.lock().unwrap();
    replies.longest_wait = replies.longest_wait.max(wait);
    let mut failed_ids = Vec::new();
    for (key_id, value) in key_ids.iter().zip(values) {
        if let Value::Error(error) = value {
            replies.failed += 1;
            replies.last_error = error;
            failed_ids.push(*key_id);
        } else {
            replies.done += 1;
        }
    }
    Ok(failed_ids)
}

/// Maps consecutive writes to keys all over a store of this size. Unlike random keys, these repeat
/// only after all have been used, so that concurrent transactions do not conflict.
fn scattered(writes: Range<u32>, size: u32) -> impl Iterator<Item = u32> {
    const PRIME: u64 = 2_654_435_761;
    writes.map(move |write| {
        let key_id = u64::from(write) * PRIME % u64::from(size.max(1));
        u32::try_from(key_id).expect("it is below the size")
    })
}
