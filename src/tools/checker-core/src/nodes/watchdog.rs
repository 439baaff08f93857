//! Detects a handler, or other user code, that does not return. Reports the code and ends the
//! process.
//!
//! Each thread publishes the step that it is computing, and one background thread looks at those
//! steps regularly. A thread cannot be stopped from outside, so the only way out of an endless
//! handler is to exit, with status 2.
//!
//! An endless recursion, or a loop that allocates, fills the memory within seconds. Such a step is
//! recognised early, by the memory and the CPU time that Linux reports in `/proc`. On other systems
//! the step may end in the system's own report of a stack overflow instead.

use std::fmt::Display;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;

use quorate_machine::NodeId;

use crate::nodes::input::{Cause, NodeInput};

/// The interval at which the watchdog examines the threads.
const TICK: Duration = Duration::from_millis(50);
/// A step that lasts this many ticks, ten seconds, is endless. Ticks are counted instead of reading
/// a clock, so that a suspended process raises no false alarm when it resumes.
const TICKS_MAX: u32 = 200;
/// The limit for user code other than handlers, a minute. It is higher because a property may build
/// a large table when it is first evaluated.
const OTHER_TICKS_MAX: u32 = 1_200;
/// A step also counts as endless if the process grows by this many megabytes during the step, and
/// the step has used at least `CENTISECONDS_MIN` of CPU time.
const MEGABYTES_MAX: u64 = 512;
/// The CPU time, in hundredths of a second, that a step must have used before it is blamed for the
/// growth of memory. This spares a thread that merely waited for a CPU while another thread
/// allocated.
const CENTISECONDS_MIN: u64 = 10;

/// A kind of code that the user has written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    Handler = 1,
    Property,
    Ghost,
    Adversary,
    Delay,
    Encoding,
}

/// For each kind of code other than a handler, the words with which the error message begins.
const SUBJECTS: [(Code, &str); 5] = [
    (
        Code::Property,
        "A property, or the function given to `linearizable`,",
    ),
    (Code::Ghost, "A method of the ghost"),
    (Code::Adversary, "The adversary of a Byzantine node"),
    (Code::Delay, "The method `delay`"),
    (Code::Encoding, "The encoding or the decoding of a value"),
];

/// The record in which one thread publishes the user code that it is running.
struct Slot {
    /// Incremented whenever user code begins or ends. An unchanged value means that the same call
    /// is still running.
    sequence: AtomicU64,
    /// The innermost [`Code`] that runs, or 0.
    code: AtomicU8,
    /// The node and the input of the latest step.
    cause: Mutex<Option<Cause>>,
    /// The thread's `stat` file, if the system has one.
    stat: Option<PathBuf>,
}

/// A thread, and what the watchdog has seen of its present step.
struct Watched {
    slot: Weak<Slot>,
    sequence: u64,
    ticks: u32,
    /// The baseline for measuring growth: the usage when the watchdog first found the same step
    /// running at two ticks in a row.
    at_first: Usage,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    /// The resident memory of the process.
    megabytes: u64,
    /// The CPU time of the thread.
    centiseconds: u64,
}

static THREADS: Mutex<Vec<Watched>> = Mutex::new(Vec::new());

thread_local! {
    static SLOT: Arc<Slot> = register();
}

/// A guard that marks user code as running on this thread until the guard is dropped.
pub(crate) struct Running {
    /// The enclosing [`Code`], or 0, which is restored on drop. User code can nest: a property may
    /// run handlers, for example.
    outer: u8,
}

impl Running {
    #[inline]
    pub(crate) fn new(code: Code) -> Self {
        let outer = SLOT.with(|slot| slot.switch_to(code as u8));
        Self { outer }
    }

    pub(crate) fn handler(node: NodeId, input: &NodeInput<'_>) -> Self {
        SLOT.with(|slot| *lock(&slot.cause) = Some(Cause::new(node, input)));
        Self::new(Code::Handler)
    }
}

impl Drop for Running {
    #[inline]
    fn drop(&mut self) {
        SLOT.with(|slot| slot.switch_to(self.outer));
    }
}

impl Slot {
    /// Publishes the code that runs from now on, and returns the previous one.
    #[inline]
    fn switch_to(&self, code: u8) -> u8 {
        // Only the slot's own thread writes, so a plain load and store suffice, and avoid an atomic
        // read-modify-write.
        let previous = self.code.load(Relaxed);
        self.code.store(code, Relaxed);
        self.sequence
            .store(self.sequence.load(Relaxed) + 1, Relaxed);
        previous
    }

    fn usage(&self) -> Usage {
        Usage {
            megabytes: resident_megabytes(),
            centiseconds: self.stat.as_deref().and_then(centiseconds).unwrap_or(0),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn register() -> Arc<Slot> {
    static WATCHDOG: Once = Once::new();
    // If the thread cannot start, an endless handler goes unreported. That is no reason to refuse a
    // check, so the error is ignored.
    WATCHDOG.call_once(|| drop(std::thread::Builder::new().spawn(watch)));
    let slot = Arc::new(Slot {
        sequence: AtomicU64::new(0),
        code: AtomicU8::new(0),
        cause: Mutex::new(None),
        stat: fs::canonicalize("/proc/thread-self/stat").ok(),
    });
    lock(&THREADS).push(Watched {
        slot: Arc::downgrade(&slot),
        sequence: 0,
        ticks: 0,
        at_first: Usage::default(),
    });
    slot
}

fn watch() {
    loop {
        std::thread::sleep(TICK);
        lock(&THREADS).retain_mut(|thread| {
            let slot = thread.slot.upgrade();
            slot.inspect(|slot| thread.look_at(slot)).is_some()
        });
    }
}

impl Watched {
    fn look_at(&mut self, slot: &Slot) {
        let sequence = slot.sequence.load(Relaxed);
        let code = slot.code.load(Relaxed);
        if sequence != self.sequence || code == 0 {
            self.sequence = sequence;
            self.ticks = 0;
            return;
        }
        let usage = slot.usage();
        if self.ticks == 0 {
            self.at_first = usage;
        }
        self.ticks += 1;
        if usage.megabytes >= self.at_first.megabytes + MEGABYTES_MAX
            && usage.centiseconds >= self.at_first.centiseconds + CENTISECONDS_MIN
        {
            exit(
                slot,
                code,
                format_args!("has taken over {MEGABYTES_MAX} MB"),
            );
        }
        let ticks_max = if code == Code::Handler as u8 {
            TICKS_MAX
        } else {
            OTHER_TICKS_MAX
        };
        if self.ticks >= ticks_max {
            exit(
                slot,
                code,
                format_args!("has run for {:?}", TICK * ticks_max),
            );
        }
    }
}

fn exit(slot: &Slot, code: u8, symptom: impl Display) -> ! {
    let subject = SUBJECTS.iter().find(|(other, _)| *other as u8 == code);
    let message = match (subject, &*lock(&slot.cause)) {
        (None, Some(cause)) => format!(
            "A handler does not return when {cause}. This one step {symptom}.\n\
             End its loop or its recursion. A handler cannot wait: it sets a timer, and returns."
        ),
        (subject, _) => format!(
            "{} does not return. One call of it {symptom}.\nEnd its loop or its recursion.",
            subject.map_or("A handler", |(_, subject)| subject)
        ),
    };
    // Not `eprintln!`: a test harness would capture the message, and lose it in the exit.
    let _ = writeln!(std::io::stderr(), "\n{message}");
    std::process::exit(2)
}

/// The CPU time that a thread has used, in user and in kernel mode, by its `stat` file.
fn centiseconds(stat: &Path) -> Option<u64> {
    let text = fs::read_to_string(stat).ok()?;
    // The name of the thread, in parentheses, may contain spaces. See proc_pid_stat(5).
    let (_, fields) = text.rsplit_once(") ")?;
    let times = fields.split(' ').skip(11).take(2);
    times.map(|time| time.parse::<u64>().ok()).sum()
}

/// The resident memory of this process in megabytes, or 0 if the system does not report it.
pub fn resident_megabytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().split(' ').next()?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) / 1024
}
