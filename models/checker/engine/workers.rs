//! The search level by level, by one worker or by many, in one process or in several.
//!
//! Each worker is an engine of its own, and the workers of a process share the set of visited keys. The worker that
//! finds a state expands it, so that it stays near its siblings. One that runs out of states asks the others for
//! some of theirs (see `exchange.rs`). Each key is owned by one process; the others ask it whether a state is new.
//!
//! After each level the workers exchange their tallies, and all decide alike whether there is a next one. So counts,
//! verdict and trace are the same for any number of them.
//!
//! In a search by subsumption a level is a round, which takes the waiting states of the least rank (see `backlog.rs`),
//! and the workers share the antichains as well.

use std::collections::VecDeque;
use std::io::BufReader;
use std::net::{Shutdown, TcpStream};
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::antichains::Antichains;
use super::checkpoint::Checkpoint;
use super::exchange::{Decoder, Encoder, Parcel};
use super::memo::scale;
use super::numbers::{Fingerprint, low};
use super::outcome::{Options, Progress, Stop, Subsumed, Tally, Watch};
use super::processes::Processes;
use super::search::Search;
use super::state_vectors::StateVectors;
use super::table::Table;
use super::{coverage, frame};
use crate::error::CheckError;
use crate::guard::{guarded, raise};
use crate::world::AnyWorld;

/// Chunks that change hands at a time, and queries to one process that are open, at most.
const CHUNKS_MAX: usize = 128;

/// The least time between two checkpoints of a search by subsumption.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(1);

const STOPPED: &str = "another process has stopped with an error: see its message";

/// The workers of a search.
#[derive(Clone, Debug, Default)]
pub struct Workers {
    /// Threads of this process; at least one is used. An [exact](Options::exact) search has only one.
    pub threads: usize,
    /// The processes, if there are several.
    pub processes: Option<Processes>,
    /// A folder in which each complete level is kept, and from which the search resumes, with any number of threads.
    /// A search by subsumption writes all that it knows there when it is stopped, and otherwise at
    /// most once a second, spending at most a tenth of its time on that.
    /// One of another build or world is refused; settings inside machines cannot be seen, so put them in the name of the world.
    pub checkpoint: Option<PathBuf>,
}

impl Workers {
    /// The number of threads, if the options go together.
    pub(super) fn threads_for(&self, options: Options) -> Result<usize, String> {
        let special = [
            options.exact,
            self.processes.is_some(),
            self.checkpoint.is_some(),
        ];
        if special.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err("choose one of an exact search, several processes and checkpoints".into());
        }
        Ok(if options.exact {
            1
        } else {
            self.threads.max(1)
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum Message {
    /// Asks which keys are new.
    Query(Vec<Fingerprint>),
    /// Answers the oldest open query, with indices.
    New(Vec<usize>),
    /// Asks for states to expand.
    Idle,
    /// Answers that.
    States(Vec<Parcel>),
    /// The end of a level, or of the search.
    Tally(Tally),
    /// The search cannot go on.
    Failed(String),
    /// The connection to the sender's process has ended.
    Closed,
}

/// The workers of this process, which are numbered from `first`, and the ways to all workers.
struct Team {
    options: Options,
    first: usize,
    inboxes: Vec<Sender<(usize, Message)>>,
    /// The connection to each process but this one.
    sockets: Vec<Option<Mutex<TcpStream>>>,
    checkpoint: Option<Checkpoint>,
    /// The fingerprints of the states that any worker of this process has visited.
    table: Arc<Table>,
    /// The maximal states, in a search by subsumption.
    antichains: Option<Arc<Antichains>>,
    /// States that this process has found.
    found: AtomicUsize,
    halts: AtomicBool,
    /// The error that another worker than the first has raised.
    raised: OnceLock<CheckError>,
}

impl Team {
    fn len(&self) -> usize {
        self.inboxes.len() * self.sockets.len()
    }

    /// Sends a message. A receiver that is gone is noticed by [`Message::Failed`] or [`Message::Closed`].
    fn send(&self, from: usize, to: usize, message: Message) {
        match &self.sockets[to / self.inboxes.len()] {
            None => drop(self.inboxes[to - self.first].send((from, message))),
            Some(socket) => drop(frame::write(
                &mut *socket.lock().unwrap_or_else(PoisonError::into_inner),
                &(from, to, message),
            )),
        }
    }

    fn broadcast(&self, from: usize, message: &Message) {
        (0..self.len()).for_each(|to| self.send(from, to, message.clone()));
    }

    /// Hands the messages of another process to their receivers.
    fn listen(&self, process: usize, socket: &TcpStream) {
        let (mut socket, threads) = (BufReader::new(socket), self.inboxes.len());
        while let Ok((from, to, message)) = frame::read::<(usize, usize, Message)>(&mut socket) {
            self.send(from % self.len(), self.first + to % threads, message);
        }
        for from in process * threads..(process + 1) * threads {
            (0..threads).for_each(|to| self.send(from, self.first + to, Message::Closed));
        }
    }

    /// Runs a worker. If it fails or panics, the others do not wait for it.
    fn work(
        &self,
        me: usize,
        search: &mut Search<'_>,
        inbox: Receiver<(usize, Message)>,
        watch: &mut Watch<'_>,
    ) -> Result<Tally, String> {
        let peers = (0..self.len()).map(|_| Peer::default()).collect();
        let mut worker = Worker {
            team: self,
            me,
            search,
            inbox,
            peers,
            is_asking: false,
            checkpoint_due: Instant::now() + CHECKPOINT_PAUSE,
        };
        let result = catch_unwind(AssertUnwindSafe(|| worker.run(watch))).unwrap_or_else(|panic| {
            self.broadcast(me, &Message::Failed(STOPPED.into()));
            self.close();
            resume_unwind(panic)
        });
        result.inspect_err(|reason| self.broadcast(me, &Message::Failed(reason.clone())))
    }

    /// Runs a worker other than the first.
    fn help(&self, me: usize, world: &AnyWorld, inbox: Receiver<(usize, Message)>) {
        let done = guarded(|| {
            let mut search = Search::new(world, self.options, self.inboxes.len());
            search.table = Arc::clone(&self.table);
            if let Some((subsumer, shared)) = search.subsumer.as_mut().zip(self.antichains.as_ref())
            {
                subsumer.antichains = Arc::clone(shared);
            }
            self.work(me, &mut search, inbox, &mut |_| ControlFlow::Continue(()))
        });
        if let Err(error) = done {
            self.raised.get_or_init(|| error);
            self.broadcast(me, &Message::Failed(STOPPED.into()));
        }
    }

    fn close(&self) {
        for socket in self.sockets.iter().flatten() {
            let _ = socket.lock().map(|socket| socket.shutdown(Shutdown::Write));
        }
    }
}

/// Searches a world. Returns the tally of all workers, and the search of the first one here.
///
/// Whatever any worker of this process raises is raised again on the calling thread.
pub(super) fn run<'w>(
    world: &'w AnyWorld,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<(Tally, Search<'w>), String> {
    let threads = workers.threads_for(options)?;
    let sockets = workers
        .processes
        .as_ref()
        .map_or(Ok(vec![None]), |all| all.connect(world.name(), threads))?;
    let writer = |socket: &TcpStream| {
        socket
            .try_clone()
            .map(Mutex::new)
            .map_err(|error| format!("cannot talk to the others: {error}"))
    };
    let (inboxes, mut receivers): (Vec<_>, Vec<_>) = (0..threads).map(|_| channel()).unzip();
    let mut search = Search::new(world, options, threads);
    let subsumer = search.subsumer.as_ref();
    let team = &Team {
        options,
        first: threads * sockets.iter().take_while(|socket| socket.is_some()).count(),
        inboxes,
        sockets: sockets
            .iter()
            .map(|socket| socket.as_ref().map(writer).transpose())
            .collect::<Result<_, _>>()?,
        checkpoint: workers
            .checkpoint
            .as_ref()
            .map(|folder| Checkpoint::open(folder, world, subsumer.is_some()))
            .transpose()?,
        table: Arc::clone(&search.table),
        antichains: subsumer.map(|subsumer| Arc::clone(&subsumer.antichains)),
        found: AtomicUsize::new(0),
        halts: AtomicBool::new(false),
        raised: OnceLock::new(),
    };
    let wants_trace = options.stop == Stop::AtViolation && !options.without_trace;
    if wants_trace
        && team.len() == 1
        && team.checkpoint.is_none()
        && team.antichains.is_none()
        && search.space.takes_single_steps()
    {
        search.expanded = Some(Vec::new());
    }
    let tally = std::thread::scope(|scope| {
        for (process, socket) in sockets.iter().enumerate() {
            if let Some(socket) = socket {
                scope.spawn(move || team.listen(process, socket));
            }
        }
        let inbox = receivers.remove(0);
        for (me, inbox) in (team.first + 1..).zip(receivers) {
            let help = move || team.help(me, world, inbox);
            let started = std::thread::Builder::new().spawn_scoped(scope, help);
            if let Err(error) = started {
                team.broadcast(
                    me,
                    &Message::Failed(format!("cannot start a thread: {error}; use fewer workers")),
                );
            }
        }
        let tally = team.work(team.first, &mut search, inbox, watch);
        team.close();
        tally
    });
    if let Some(error) = team.raised.get() {
        raise(error.clone());
    }
    Ok((tally?, search))
}

/// The dealings with one other worker.
#[derive(Default)]
struct Peer {
    /// The states of open queries, oldest first.
    queried: VecDeque<StateVectors>,
    encoder: Option<Encoder>,
    decoder: Decoder,
    /// Its tallies, oldest first: it may be a level ahead.
    tallies: VecDeque<Tally>,
    is_gone: bool,
}

struct Worker<'a, 'w> {
    team: &'a Team,
    me: usize,
    search: &'a mut Search<'w>,
    inbox: Receiver<(usize, Message)>,
    peers: Vec<Peer>,
    is_asking: bool,
    /// The time of the next checkpoint of a search by subsumption.
    checkpoint_due: Instant,
}

impl Worker<'_, '_> {
    fn run(&mut self, watch: &mut Watch<'_>) -> Result<Tally, String> {
        let Team {
            options,
            checkpoint,
            ..
        } = self.team;
        if self.me == 0
            && !checkpoint
                .as_ref()
                .map_or(Ok(false), |it| it.resume(self.search))?
        {
            self.search.begin();
            self.visit()?;
        }
        let mut all = self.end_level()?;
        let (started, resumed) = (Instant::now(), all.unique.saturating_sub(1));
        self.search.tally.depth = all.depth;
        let subsumes = self.team.antichains.is_some();
        if all.depth == 0 {
            self.save()?;
        }
        let properties = self.search.space.interner.world.properties();
        while all.waiting > 0
            && !all.is_halted
            && (options.stop == Stop::Never || all.violation(properties).is_none())
            && !(subsumes && all.obstacle(properties).is_some())
        {
            self.search.tally.depth += 1;
            let (team, before) = (self.team, self.team.found.load(Relaxed));
            self.expand(&mut || {
                let unique = all.unique + (team.found.load(Relaxed) - before) * team.sockets.len();
                let progress = Progress {
                    unique,
                    resumed,
                    depth: all.depth + 1,
                    elapsed: started.elapsed(),
                };
                watch(&progress).is_break() || options.states_max.is_some_and(|most| most <= unique)
            })?;
            self.search.tally.wants_checkpoint = self.checkpoint_due <= Instant::now();
            all = self.end_level()?;
            // A breadth-first search can resume only from a whole level. A search by subsumption
            // can resume anywhere, but it has to write everything each time.
            let saves = if subsumes {
                all.wants_checkpoint || all.is_halted || all.waiting == 0
            } else {
                !all.is_halted
            };
            if saves {
                self.save()?;
            }
        }
        self.gather(true)
    }

    fn save(&mut self) -> Result<(), String> {
        let Some(checkpoint) = &self.team.checkpoint else {
            return Ok(());
        };
        let started = Instant::now();
        checkpoint.save(self.me, self.search)?;
        let saved = self.gather(true)?;
        if self.me == 0 {
            checkpoint.commit(self.peers.len(), &saved)?;
        }
        self.checkpoint_due = Instant::now() + CHECKPOINT_PAUSE.max(started.elapsed() * 9);
        Ok(())
    }

    /// Expands the states of this level, and then those that the others can spare.
    fn expand(&mut self, halts: &mut dyn FnMut() -> bool) -> Result<(), String> {
        let (me, count) = (self.me, self.peers.len());
        let mut others = (1..count).map(|after| (me + after) % count).peekable();
        loop {
            if self.search.level.states() == 0 {
                let Some(&other) = others.peek() else {
                    return Ok(());
                };
                self.is_asking = true;
                self.team.send(me, other, Message::Idle);
                self.wait_for(other, |this| !this.is_asking)?;
                others.next_if(|_| self.search.level.states() == 0);
            } else if self.team.halts.load(Relaxed) || halts() {
                self.team.halts.store(true, Relaxed);
                self.search.tally.is_halted = true;
                return Ok(());
            } else if let Some(chunk) = self.search.level.take(0)? {
                let before = self.search.tally.unique;
                self.search.expand(&chunk, self.team.sockets.len() == 1);
                self.visit()?;
                while let Ok((from, message)) = self.inbox.try_recv() {
                    self.receive(from, message)?;
                }
                self.team
                    .found
                    .fetch_add(self.search.tally.unique - before, Relaxed);
            }
        }
    }

    /// Visits the states of the batch that this process owns, and asks for the others.
    fn visit(&mut self) -> Result<(), String> {
        let (threads, processes) = (self.team.inboxes.len(), self.team.sockets.len());
        for owner in (0..processes).filter(|owner| *owner != self.team.first / threads) {
            let to = owner * threads + self.me % threads;
            let is_theirs = |_: &_, key: Fingerprint| scale(low(key >> 64), processes) == owner;
            let theirs = self.search.batch.extract(is_theirs);
            self.team
                .send(self.me, to, Message::Query(theirs.fingerprints.clone()));
            self.peers[to].queried.push_back(theirs);
            self.wait_for(to, |this| this.peers[to].queried.len() < CHUNKS_MAX)?;
        }
        self.search.visit();
        Ok(())
    }

    /// Waits until all workers have ended the level, and returns their joint tally.
    fn end_level(&mut self) -> Result<Tally, String> {
        for other in 0..self.peers.len() {
            self.wait_for(other, |this| this.peers[other].queried.is_empty())?;
        }
        // The next level must not be given to a worker that is still in this one.
        self.search.count_waiting()?;
        let all = self.gather(false)?;
        self.search.next_level(all.least_rank);
        // Nor must a worker ask for it too early.
        self.gather(false).map(|_| all)
    }

    /// Joins the tallies of all workers. A full tally has the coverage and the counts of the antichains.
    fn gather(&mut self, is_full: bool) -> Result<Tally, String> {
        let mut own = self.search.tally.clone();
        own.sizes = own.sizes.max(self.search.space.sizes());
        if is_full {
            own.coverage = coverage::join(own.coverage, self.search.space.coverage());
            // A finished search that is resumed has its counts, and no antichains.
            if let Some(shared) = self.team.antichains.as_ref().filter(|it| it.cores() > 0) {
                own.sizes.message_sets = shared.sets();
                own.subsumed = Some(Subsumed {
                    cores: shared.cores(),
                    maximal: shared.maximal(),
                });
            }
        }
        let mut all = Tally::new(own.decided.len());
        // To the other processes first: this one closes its connections when it has the last tallies.
        let (count, end) = (self.peers.len(), self.team.first + self.team.inboxes.len());
        (end..end + count).for_each(|to| {
            self.team
                .send(self.me, to % count, Message::Tally(own.clone()));
        });
        for other in 0..count {
            self.wait_for(other, |this| !this.peers[other].tallies.is_empty())?;
            all = self.peers[other]
                .tallies
                .pop_front()
                .into_iter()
                .fold(all, Tally::join);
        }
        Ok(all)
    }

    /// Serves all workers until one has done its part.
    fn wait_for(&mut self, other: usize, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        while !is_done(self) {
            if self.peers[other].is_gone {
                return Err(
                    "another process is lost, and its states with it: start all of them again"
                        .into(),
                );
            }
            let (from, message) = self.inbox.recv().expect("the team has a sender");
            self.receive(from, message)?;
        }
        Ok(())
    }

    fn receive(&mut self, from: usize, message: Message) -> Result<(), String> {
        let (search, peer) = (&mut *self.search, &mut self.peers[from]);
        match message {
            Message::Query(keys) => {
                self.team
                    .send(self.me, from, Message::New(search.table.insert(&keys)));
            }
            Message::New(new) => {
                let queried = peer
                    .queried
                    .pop_front()
                    .filter(|queried| new.iter().all(|at| *at < queried.len()));
                search.keep(
                    &queried.ok_or("another process answers what was not asked")?,
                    &new,
                );
            }
            Message::Idle => {
                let chunks = search.level.chunks().len();
                let spare = if search.tally.is_halted {
                    0
                } else {
                    (chunks / 2).min(CHUNKS_MAX)
                };
                let mut parcels = Vec::new();
                while let Some(chunk) = search.level.take(chunks - spare)? {
                    let encoder = peer
                        .encoder
                        .get_or_insert_with(|| Encoder::new(&mut search.space));
                    parcels.push(encoder.pack(&search.space, chunk));
                }
                self.team.send(self.me, from, Message::States(parcels));
            }
            Message::States(parcels) => {
                for parcel in &parcels {
                    peer.decoder
                        .unpack(&mut search.space, parcel, &mut search.level)?;
                }
                search.level.seal();
                self.is_asking = false;
            }
            Message::Tally(tally) => peer.tallies.push_back(tally),
            Message::Failed(reason) => return Err(reason),
            Message::Closed => peer.is_gone = true,
        }
        Ok(())
    }
}
