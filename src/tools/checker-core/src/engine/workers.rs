//! quorate's own search: level by level, by one worker or by many, in one process or in several.
//!
//! Each worker is a thread with its own interned values and caches, and the workers of a process
//! share the set of visited *keys* (state fingerprints). The worker that finds a state also expands
//! it, because similar states then stay together and the worker's caches stay effective. A worker
//! that runs out of states asks the others for some of theirs (see [`exchange`]).
//! `search/process_ownership.rs` divides the states among processes.
//!
//! After each level the workers exchange their *tallies* (their counts and findings), and all reach
//! the same decision on whether to continue. So counts, verdict and trace are the same for any
//! number of workers.
//!
//! In a search by subsumption a level is a round, which takes the waiting states of the least rank
//! (see `search/backlog.rs`), and the workers also share the *antichains*, which hold the states
//! that no other state subsumes. The search then sends states to the process that owns them, in
//! *offers*, whereas a breadth-first search only sends *queries* that ask whether keys are new.
//!
//! # Submodules
//!
//! Begin with [`run`], in this file.
//!
//! - [`message`] lists what workers say to each other, and [`exchange`] translates states from the
//!   numbers of one worker into those of another.
//! - [`processes`] connects the workers of several processes.
//! - [`checkpoint`] saves each level, in the format of [`frame`], and resumes from it.

mod checkpoint;
mod exchange;
mod frame;
mod message;
pub(super) mod processes;

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::engine::choice::{Choice, Reason};
use crate::engine::outcome::{Options, Progress, Stop, Tally, Watch};
use crate::engine::search::Search;
use crate::engine::search::antichains::Antichains;
use crate::engine::search::process_ownership::Shard;
use crate::engine::storage::table::{Key, Table, fingerprints_of};
use crate::engine::workers::checkpoint::{Checkpoint, Kept};
use crate::engine::workers::exchange::{Decoder, Encoder, Parcel};
use crate::engine::workers::message::{Message, Packet, Status};
use crate::engine::workers::processes::{Greeting, Processes};
use crate::error::{CheckError, SearchError};
use crate::models::DynModel;
use crate::nodes::panics::{guarded, raise};
use crate::nodes::watchdog::resident_megabytes;

/// The maximum number of chunks that a worker hands to an idle worker at a time.
const CHUNKS_MAX: usize = 128;

/// The maximum number of unanswered queries or offers to one worker. This bounds the memory of both
/// ends.
const OPEN_MAX: usize = 8;

/// The number of new states whose properties are evaluated together: few enough for their
/// prefetches to stay in cache.
const EVALUATED_TOGETHER: usize = 256;

/// The time between two readings of the memory of this process, which is reported to the other
/// processes.
const MEMORY_PAUSE: Duration = Duration::from_secs(1);

/// The least time between two checkpoints of a search by subsumption.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(1);

/// The workers of a search.
#[derive(Clone, Debug, Default)]
pub struct Workers {
    /// Threads of this process. With more than one, quorate's own search takes the place of
    /// stateright's. 0 means one thread, or one for each core if the model is
    /// [large](Reason::Large). An [exact](Options::exact) search has only one.
    pub threads: usize,
    /// The processes, if there are several.
    pub processes: Option<Processes>,
    /// A folder in which each complete level is kept, and from which the search resumes, with any
    /// number of threads. A search by subsumption writes its whole state there when it is stopped,
    /// and otherwise at most once a second, spending at most a tenth of its time on checkpoints.
    ///
    /// A checkpoint of another build or model is refused. The checker cannot compare settings that
    /// are stored inside machines, so put those in the name of the model.
    pub checkpoint: Option<PathBuf>,
}

impl Workers {
    /// Returns the number of threads to use, or an error if the options are incompatible.
    pub(crate) fn threads_for(&self, options: Options) -> Result<usize, SearchError> {
        if options.exact && (self.processes.is_some() || self.checkpoint.is_some()) {
            return Err(SearchError::ExactUnsupported);
        }
        Ok(if options.exact {
            1
        } else if self.threads == 0 && options.engine == Choice::Quorate(Reason::Large) {
            std::thread::available_parallelism().map_or(1, usize::from)
        } else {
            self.threads.max(1)
        })
    }

    /// The search that these workers and options call for.
    pub(crate) fn choice_for(&self, options: Options) -> Choice {
        let is_automatic = options.engine == Choice::Automatic;
        let reasons = [
            (self.processes.is_some(), Reason::Hosts),
            (self.checkpoint.is_some(), Reason::Checkpoint),
            (options.exact, Reason::Exact),
            (options.memory.is_some(), Reason::Memory),
            (self.threads > 1 && is_automatic, Reason::Threads),
        ];
        match (options.engine, reasons.iter().find(|(applies, _)| *applies)) {
            (Choice::Automatic | Choice::Stateright, Some((_, reason))) => Choice::Quorate(*reason),
            (choice, _) => choice,
        }
    }
}

/// The workers of this process, which are numbered from `first`, and the channels to all workers.
struct Team {
    options: Options,
    first: usize,
    inboxes: Vec<Sender<(usize, Message)>>,
    processes: Option<Processes>,
    checkpoint: Option<Checkpoint>,
    /// The fingerprints of the states that any worker of this process has visited.
    table: Arc<Table>,
    /// The maximal states, in a search by subsumption.
    antichains: Option<Arc<Antichains>>,
    /// States that this process has found.
    found: AtomicUsize,
    /// The resident memory of this process, as it was read last.
    megabytes: AtomicU64,
    halts: AtomicBool,
    /// The error that a worker other than the first has raised.
    raised: OnceLock<CheckError>,
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("numbers and strings can be encoded")
}

impl Team {
    fn len(&self) -> usize {
        let hosts = self
            .processes
            .as_ref()
            .map(|processes| processes.hosts.addresses().len());
        self.inboxes.len() * hosts.unwrap_or(1)
    }

    /// The numbers of the workers of this process.
    fn here(&self) -> Range<usize> {
        self.first..self.first + self.inboxes.len()
    }

    /// Sends a message. A failed send is ignored: a worker that fails announces that by
    /// [`Message::Failed`].
    fn send(&self, from: usize, to: usize, message: Message) {
        if self.here().contains(&to) {
            drop(self.inboxes[to - self.first].send((from, message)));
        } else if let Some(processes) = &self.processes {
            let status = Status {
                found: self.found.load(Relaxed),
                megabytes: self.megabytes.load(Relaxed),
            };
            let packet = Packet {
                from,
                to,
                status,
                message,
            };
            processes
                .link
                .send(to / self.inboxes.len(), encode(&packet));
        }
    }

    /// Sends a message to all workers of this process.
    fn broadcast(&self, from: usize, message: &Message) {
        self.here()
            .for_each(|to| self.send(from, to, message.clone()));
    }

    /// The number of states that all processes have found in this run, and the memory of the other
    /// processes.
    fn status(&self) -> Status {
        let others = self.processes.as_ref().map(Processes::status_of_others);
        let mut status = others.unwrap_or_default();
        status.found += self.found.load(Relaxed);
        status
    }

    /// Runs a worker. If it fails or panics, the other workers are told, so that they do not wait
    /// for it forever.
    fn work(
        &self,
        me: usize,
        search: &mut Search<'_>,
        inbox: Receiver<(usize, Message)>,
        watch: &mut Watch<'_>,
    ) -> Result<Tally, SearchError> {
        let peers = (0..self.len()).map(|_| Peer::default()).collect();
        search.shard = self.processes.as_ref().map(|all| {
            let logs_keys = self.checkpoint.is_some() && self.antichains.is_none();
            Shard::new(all.hosts.process(), all.hosts.addresses().len(), logs_keys)
        });
        let mut worker = Worker {
            team: self,
            me,
            search,
            inbox,
            peers,
            is_asking: false,
            gathered: VecDeque::new(),
            run: 0,
            counted: 0,
            memory_due: Instant::now(),
            checkpoint_due: Instant::now() + CHECKPOINT_PAUSE,
        };
        let result = catch_unwind(AssertUnwindSafe(|| worker.run(watch))).unwrap_or_else(|panic| {
            self.broadcast(me, &Message::Failed(SearchError::WorkerStopped));
            resume_unwind(panic)
        });
        // A search for a trace may follow, which this worker makes alone.
        search.shard = None;
        result.inspect_err(|reason| self.broadcast(me, &Message::Failed(reason.clone())))
    }

    /// Runs a worker other than the first.
    fn help(&self, me: usize, model: &DynModel, inbox: Receiver<(usize, Message)>) {
        let done = guarded(|| {
            let mut search = Search::new(model, self.options, self.inboxes.len());
            search.table = Arc::clone(&self.table);
            if let Some((subsumer, shared)) = search.subsumer.as_mut().zip(self.antichains.as_ref())
            {
                subsumer.antichains = Arc::clone(shared);
            }
            self.work(me, &mut search, inbox, &mut |_| ControlFlow::Continue(()))
        });
        if let Err(error) = done {
            self.raised.get_or_init(|| error);
            self.broadcast(me, &Message::Failed(SearchError::WorkerStopped));
        }
    }
}

/// Searches a model. Returns the tally of all workers, and the search of this process's first
/// worker.
///
/// If any worker of this process aborts through `raise`, its error is raised again on the calling
/// thread.
pub(crate) fn run<'w>(
    model: &'w DynModel,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<(Tally, Search<'w>), SearchError> {
    let threads = workers.threads_for(options)?;
    let hosts = workers.processes.as_ref().map(Processes::hosts);
    let (inboxes, mut receivers): (Vec<_>, Vec<_>) = (0..threads).map(|_| channel()).unzip();
    if let Some(processes) = &workers.processes {
        processes.attach(&inboxes)?;
    }
    let mut search = Search::new(model, options, threads);
    let subsumer = search.subsumer.as_ref();
    let team = &Team {
        options,
        first: hosts.map_or(0, |hosts| hosts.process() * threads),
        inboxes,
        processes: workers.processes.clone(),
        checkpoint: workers
            .checkpoint
            .as_ref()
            .map(|folder| Checkpoint::open(folder, model, subsumer.is_some(), hosts))
            .transpose()?,
        table: Arc::clone(&search.table),
        antichains: subsumer.map(|subsumer| Arc::clone(&subsumer.antichains)),
        found: AtomicUsize::new(0),
        megabytes: AtomicU64::new(0),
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
        let inbox = receivers.remove(0);
        for (me, inbox) in (team.first + 1..).zip(receivers) {
            let help = move || team.help(me, model, inbox);
            let started = std::thread::Builder::new().spawn_scoped(scope, help);
            if let Err(error) = started {
                let reason = error.to_string();
                team.broadcast(me, &Message::Failed(SearchError::Thread { reason }));
            }
        }
        team.work(team.first, &mut search, inbox, watch)
    });
    if let Some(error) = team.raised.get() {
        raise(error.clone());
    }
    Ok((tally?, search))
}

/// The state of the communication with one other worker.
#[derive(Default)]
struct Peer {
    /// The number of queries or offers that the peer has not answered.
    open: usize,
    encoder: Option<Encoder>,
    decoder: Decoder,
    /// The peer's tallies, oldest first. There can be several, because the peer may be ahead.
    tallies: VecDeque<Tally>,
}

struct Worker<'a, 'w> {
    team: &'a Team,
    me: usize,
    search: &'a mut Search<'w>,
    inbox: Receiver<(usize, Message)>,
    peers: Vec<Peer>,
    is_asking: bool,
    /// The contributions of all processes to each barrier that this worker has not passed yet.
    gathered: VecDeque<Vec<Vec<u8>>>,
    /// The random number that identifies this run in checkpoints.
    run: u64,
    /// The part of this worker's `tally.unique` that must not be added to [`Team::found`], because
    /// it was added before or was restored from a checkpoint.
    counted: usize,
    memory_due: Instant,
    /// The time of the next checkpoint of a search by subsumption.
    checkpoint_due: Instant,
}

impl Worker<'_, '_> {
    fn run(&mut self, watch: &mut Watch<'_>) -> Result<Tally, SearchError> {
        let team = self.team;
        let options = &team.options;
        let mut all = self.begin()?;
        let before = all.unique;
        let started = Instant::now();
        let resumed = all.unique.saturating_sub(1);
        self.search.tally.depth = all.depth;
        let subsumes = self.team.antichains.is_some();
        if all.depth == 0 {
            self.save()?;
        }
        let properties = self.search.space.interner.model.properties();
        // This condition reads only the joint tally, so all workers leave after the same level. A
        // worker that left alone would keep the others waiting at the next barrier.
        while all.waiting > 0
            && !all.is_halted
            && (options.stop == Stop::Never || all.violation(properties).is_none())
            && !(subsumes && all.obstacle(properties).is_some())
        {
            self.search.tally.depth += 1;
            self.expand(&mut || {
                let status = team.status();
                let unique = all.unique.max(before + status.found);
                let progress = Progress {
                    unique,
                    waiting: all.waiting,
                    resumed,
                    depth: all.depth + 1,
                    megabytes_elsewhere: team.processes.as_ref().map(|_| status.megabytes),
                    elapsed: started.elapsed(),
                    ..Progress::default()
                };
                watch(&progress).is_break()
                    || options.states_max.is_some_and(|most| most <= unique)
                    || options.depth_max.is_some_and(|most| most < progress.depth)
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

    /// Sets up the first level to expand: the last level of the checkpoint if there is one, and
    /// otherwise the initial state.
    fn begin(&mut self) -> Result<Tally, SearchError> {
        let team = self.team;
        let checkpoint = team.checkpoint.as_ref().filter(|_| self.me == team.first);
        let kept = checkpoint.map(Checkpoint::kept).transpose()?;
        let last = checkpoint::last_level(&self.greet(kept.unwrap_or_default())?);
        let mut is_uncommitted = false;
        if let Some((checkpoint, stamp)) = checkpoint.zip(last) {
            is_uncommitted = checkpoint.resume(stamp, self.search)?;
        } else if self.me == 0 {
            self.search.begin();
            self.search.visit();
        }
        let all = self.end_level()?;
        self.counted = self.search.tally.unique;
        // Only now is it known that every process can resume, so only now may files change.
        if let Some(checkpoint) = checkpoint.filter(|_| is_uncommitted) {
            checkpoint.commit(&all)?;
        }
        Ok(all)
    }

    /// Makes sure that all processes begin the same search, and returns the checkpoint levels from
    /// which each could resume.
    fn greet(&mut self, kept: Kept) -> Result<Vec<Kept>, SearchError> {
        let team = self.team;
        let Some(processes) = &team.processes else {
            return Ok(vec![kept]);
        };
        if self.me == team.first {
            let model = self.search.space.interner.model;
            let options = Options {
                // Processes may have different amounts of memory, which changes no result.
                memory: None,
                ..team.options
            };
            processes.link.gather(encode(&Greeting {
                build: checkpoint::build()?,
                hosts: processes.hosts.addresses().to_vec(),
                threads: team.inboxes.len(),
                model: (model.name().to_owned(), checkpoint::hash_of(model)),
                options: format!("{options:?} {}", team.checkpoint.is_some()),
                kept,
                run: RandomState::new().hash_one(0),
            }));
        }
        let greetings = processes.agree(&self.shares()?)?;
        self.run = greetings[0].run;
        Ok(greetings.iter().map(|greeting| greeting.kept).collect())
    }

    fn save(&mut self) -> Result<(), SearchError> {
        let team = self.team;
        let Some(checkpoint) = &team.checkpoint else {
            return Ok(());
        };
        let started = Instant::now();
        checkpoint.save(self.me - team.first, self.search)?;
        let here = self.gather_here(true)?;
        let waiting = here.waiting;
        let saved = self.gather_processes(here)?;
        if self.me == team.first {
            checkpoint.prepare(self.run, team.inboxes.len(), waiting, &saved, self.search)?;
        }
        // No process may commit before all have prepared, and no worker may add a state while the
        // first one counts them for the manifest.
        self.gather(false)?;
        if self.me == team.first {
            checkpoint.commit(&saved)?;
        }
        // Pausing for nine times the duration of this checkpoint limits checkpoints to a tenth of
        // the time.
        self.checkpoint_due = Instant::now() + CHECKPOINT_PAUSE.max(started.elapsed() * 9);
        Ok(())
    }

    /// Expands the states of this level, and then those that the others can spare.
    fn expand(&mut self, halts: &mut dyn FnMut() -> bool) -> Result<(), SearchError> {
        let me = self.me;
        let count = self.peers.len();
        let team = self.team;
        // With subsumption a state must stay in the process that has the antichain of its core.
        let mut others = (1..count)
            .map(|after| (me + after) % count)
            .filter(|other| team.antichains.is_none() || team.here().contains(other))
            .peekable();
        loop {
            if self.search.level.states() == 0 {
                let Some(&other) = others.peek() else {
                    return Ok(());
                };
                self.is_asking = true;
                self.team.send(me, other, Message::Idle);
                self.wait_for(|this| !this.is_asking)?;
                // Keep asking the same peer until it has nothing to spare. Giving up on a peer
                // loses no state, because each worker expands whatever it keeps.
                others.next_if(|_| self.search.level.states() == 0);
            } else if self.team.halts.load(Relaxed) || halts() {
                self.team.halts.store(true, Relaxed);
                self.search.tally.is_halted = true;
                return Ok(());
            } else if let Some(chunk) = self.search.level.take(0)? {
                self.search.expand(&chunk);
                self.search.visit();
                self.send_batches(false)?;
                while let Ok((from, message)) = self.inbox.try_recv() {
                    self.receive(from, message)?;
                }
                let found = self.search.tally.unique - self.counted;
                self.counted += found;
                team.found.fetch_add(found, Relaxed);
            }
        }
    }

    /// Sends the full batches to other processes, and waits if too many are unanswered. If `ends`
    /// says that the level is ending, sends all batches and waits for all answers.
    fn send_batches(&mut self, ends: bool) -> Result<(), SearchError> {
        let Some(shard) = &mut self.search.shard else {
            return Ok(());
        };
        if self.memory_due <= Instant::now() {
            self.memory_due = Instant::now() + MEMORY_PAUSE;
            self.team.megabytes.store(resident_megabytes(), Relaxed);
        }
        let threads = self.team.inboxes.len();
        let mut queries = shard.take_queries(ends).into_iter();
        // Each worker deals with one worker of each process, which keeps batches large.
        for to in (self.me % threads..self.peers.len()).step_by(threads) {
            let peer = &mut self.peers[to];
            let message = if let Some(keys) = queries.next().filter(|keys| !keys.is_empty()) {
                Message::Query(keys)
            } else if let Some(offer) = shard.take_offer(to / threads, ends) {
                let space = &mut self.search.space;
                let encoder = peer.encoder.get_or_insert_with(|| Encoder::new(space));
                Message::Offer(offer.keys, encoder.pack(space, offer.states))
            } else {
                continue;
            };
            peer.open += 1;
            self.team.send(self.me, to, message);
        }
        self.keep_answered();
        let most = if ends { 0 } else { OPEN_MAX };
        // `wait_for` answers queries and offers, so two workers can wait for each other here
        // without a deadlock.
        self.wait_for(|this| this.peers.iter().all(|peer| peer.open <= most))
    }

    /// Keeps the new states of the batches whose queries are all answered.
    fn keep_answered(&mut self) {
        let search = &mut *self.search;
        while let Some(batch) = search.shard.as_mut().and_then(Shard::take_answered) {
            for new in batch.new_states().chunks(EVALUATED_TOGETHER) {
                search.keep(&batch.vectors, new);
            }
        }
    }

    /// Waits until all workers have ended the level, and returns their joint tally.
    fn end_level(&mut self) -> Result<Tally, SearchError> {
        self.send_batches(true)?;
        if self.team.processes.is_some() && self.team.antichains.is_some() {
            // Other processes may still offer states, which must be counted as waiting.
            self.gather(false)?;
        }
        // The barrier below keeps states of the next level from reaching a worker that is still in
        // this level.
        self.search.count_waiting()?;
        let all = self.gather(false)?;
        self.search.next_level(all.least_rank);
        // The second barrier keeps a worker from asking a peer for states before that peer has
        // switched to the next level.
        self.gather(false).map(|_| all)
    }

    /// Joins the tallies of all workers. If `is_full`, the result also has the coverage and the
    /// counts of the antichains.
    fn gather(&mut self, is_full: bool) -> Result<Tally, SearchError> {
        let here = self.gather_here(is_full)?;
        self.gather_processes(here)
    }

    /// Joins the tallies of the workers of this process.
    fn gather_here(&mut self, is_full: bool) -> Result<Tally, SearchError> {
        let mut own = if is_full {
            self.search.full_tally()
        } else {
            self.search.tally.clone()
        };
        own.sizes = own.sizes.max(self.search.space.sizes());
        let mut all = Tally::new(own.decided.len());
        self.team.broadcast(self.me, &Message::Tally(own));
        for other in self.team.here() {
            self.wait_for(|this| !this.peers[other].tallies.is_empty())?;
            let tally = self.peers[other].tallies.pop_front();
            all = tally.into_iter().fold(all, Tally::join);
        }
        Ok(all)
    }

    /// Joins the tally of this process with those of the others.
    fn gather_processes(&mut self, here: Tally) -> Result<Tally, SearchError> {
        let Some(processes) = &self.team.processes else {
            return Ok(here);
        };
        if self.me == self.team.first {
            processes.link.gather(encode(&here));
        }
        let mut all = Tally::new(here.decided.len());
        for share in self.shares()? {
            all = all.join_process(
                postcard::from_bytes(&share).map_err(|_| SearchError::UnexpectedMessage)?,
            );
        }
        Ok(all)
    }

    /// Waits until all processes have reached the next barrier, and returns what each contributed.
    fn shares(&mut self) -> Result<Vec<Vec<u8>>, SearchError> {
        self.wait_for(|this| !this.gathered.is_empty())?;
        Ok(self.gathered.pop_front().unwrap_or_default())
    }

    /// Handles messages from the other workers until `is_done` returns true. The thread sleeps
    /// between messages.
    fn wait_for(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), SearchError> {
        while !is_done(self) {
            let (from, message) = self.inbox.recv().expect("the team has a sender");
            self.receive(from, message)?;
        }
        Ok(())
    }

    /// Keeps the new states among those that another process offers. Only the new states are
    /// translated from the sender's numbers to this worker's.
    fn take_offer(
        &mut self,
        from: usize,
        keys: &[Key],
        parcel: &Parcel,
    ) -> Result<(), SearchError> {
        let search = &mut *self.search;
        let decoder = &mut self.peers[from].decoder;
        // Each part is defined only once, so the definitions are needed even if no state is new.
        decoder.learn(&mut search.space, parcel)?;
        let keys = fingerprints_of(keys);
        let vectors: Vec<_> = parcel.states.vectors().collect();
        for new in search.table.insert(&keys).chunks(EVALUATED_TOGETHER) {
            for at in new {
                let theirs = vectors.get(*at).ok_or(SearchError::UnexpectedMessage)?;
                search.batch.push(&[], keys[*at]);
                decoder.translate(search.space.node_count, theirs, &mut search.batch.numbers)?;
            }
            search.keep_within_boundary();
        }
        Ok(())
    }

    fn receive(&mut self, from: usize, message: Message) -> Result<(), SearchError> {
        let search = &mut *self.search;
        let peer = &mut self.peers[from];
        match message {
            Message::Query(keys) => {
                let shard = search
                    .shard
                    .as_mut()
                    .ok_or(SearchError::UnexpectedMessage)?;
                let new = shard.insert(&search.table, &fingerprints_of(&keys));
                self.team.send(self.me, from, Message::New(new));
            }
            Message::New(new) => {
                let shard = search
                    .shard
                    .as_mut()
                    .ok_or(SearchError::UnexpectedMessage)?;
                let process = from / self.team.inboxes.len();
                shard
                    .note_answer(process, &new)
                    .ok_or(SearchError::UnexpectedMessage)?;
                peer.open = peer
                    .open
                    .checked_sub(1)
                    .ok_or(SearchError::UnexpectedMessage)?;
                self.keep_answered();
            }
            Message::Offer(keys, parcel) => {
                self.take_offer(from, &keys, &parcel)?;
                self.team.send(self.me, from, Message::Taken);
            }
            Message::Taken => {
                peer.open = peer
                    .open
                    .checked_sub(1)
                    .ok_or(SearchError::UnexpectedMessage)?;
            }
            Message::Idle => {
                let chunks = search.level.chunks().len();
                // A halted worker may have counted its states as waiting, so it must keep them.
                let spare = if search.tally.is_halted {
                    0
                } else {
                    (chunks / 2).min(CHUNKS_MAX)
                };
                let mut parcels = Vec::new();
                // Each removal moves the next chunk to this index, so this takes the last `spare`
                // chunks.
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
            Message::Gathered(shares) => self.gathered.push_back(shares),
        }
        Ok(())
    }
}
