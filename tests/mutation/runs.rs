//! The results of all runs of checks. Each is appended to a file as soon as it is known, and is not
//! computed again until the check's program changes. So an interrupted command resumes, and a
//! second command with a larger budget runs only what the first has left out.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::checks::{Check, Run, Verdict};

/// The mutation that is switched on in a run.
#[derive(Clone, Copy)]
pub struct Switch<'a> {
    pub name: &'a str,
    pub number: usize,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key {
    /// The time at which the check's program was built.
    built: SystemTime,
    check: String,
    /// Nothing for the correct protocols.
    mutant: Option<String>,
}

impl Key {
    fn of(check: &Check, switch: Option<Switch>) -> Result<Self> {
        Ok(Self {
            built: fs::metadata(&check.program)?.modified()?,
            check: check.name.clone(),
            mutant: switch.map(|it| it.name.to_owned()),
        })
    }
}

/// One line of the file.
#[derive(Serialize, Deserialize)]
struct Record {
    key: Key,
    /// The limit of CPU time that the run had.
    seconds_max: f64,
    run: Run,
}

/// A record with a lock of its own, so that two threads do not make the same run.
type Slot = Arc<Mutex<Option<Record>>>;

pub struct Runs {
    slots: Mutex<BTreeMap<Key, Slot>>,
    file: Mutex<File>,
    /// By mutant, the check that last caught it in an earlier command, with whatever build.
    catchers: BTreeMap<String, String>,
}

/// Locks a mutex, even if a thread has panicked with it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Runs {
    pub fn open(path: &Path) -> Result<Self> {
        let mut file = File::options().create(true).append(true).open(path)?;
        // An interruption may have cut the last line short. That line is ended here, and skipped.
        writeln!(file)?;
        let text = fs::read_to_string(path)?;
        let mut slots = BTreeMap::new();
        let mut catchers = BTreeMap::new();
        for record in text.lines().flat_map(serde_json::from_str::<Record>) {
            let key = record.key.clone();
            if let Some(mutant) = &key.mutant {
                if matches!(record.run.verdict, Verdict::Fails(_)) {
                    catchers.insert(mutant.clone(), key.check.clone());
                } else if catchers.get(mutant) == Some(&key.check) {
                    catchers.remove(mutant);
                }
            }
            slots.insert(key, Arc::new(Mutex::new(Some(record))));
        }
        Ok(Self {
            slots: Mutex::new(slots),
            file: Mutex::new(file),
            catchers,
        })
    }

    /// The name of the check that caught a mutant in an earlier command.
    pub fn earlier_catcher(&self, mutant: &str) -> Option<&str> {
        self.catchers.get(mutant).map(String::as_str)
    }

    /// The result of a check with one switch on, or with none. The check runs unless the result is
    /// known. A run that was killed for lack of time is repeated if it may now take longer.
    pub fn get(&self, check: &Check, switch: Option<Switch>, seconds_max: f64) -> Result<Run> {
        let key = Key::of(check, switch)?;
        let seconds_max = seconds_max.ceil();
        let slot = Arc::clone(lock(&self.slots).entry(key.clone()).or_default());
        let mut slot = lock(&slot);
        if let Some(known) = &*slot
            && (known.run.verdict != Verdict::OutOfTime || known.seconds_max >= seconds_max)
        {
            return Ok(known.run.clone());
        }
        let number = switch.map_or("none".to_owned(), |it| it.number.to_string());
        let mut run = check.run(&[("MUTANT", OsStr::new(&number))], seconds_max)?;
        if let Some(switch) = switch {
            run.switches.retain(|number| *number == switch.number);
        }
        let record = Record {
            key,
            seconds_max,
            run: run.clone(),
        };
        // Without a verdict the cause may be outside the program, such as a lack of memory.
        if !matches!(run.verdict, Verdict::None(_)) {
            self.append(&record)?;
        }
        *slot = Some(record);
        Ok(run)
    }

    /// Saves another verdict on a run. Later commands find it in place of the first.
    pub fn revise(&self, check: &Check, switch: Switch, run: &Run) -> Result<()> {
        self.append(&Record {
            key: Key::of(check, Some(switch))?,
            seconds_max: run.seconds,
            run: run.clone(),
        })
    }

    fn append(&self, record: &Record) -> Result<()> {
        let line = serde_json::to_string(record)? + "\n";
        Ok(lock(&self.file).write_all(line.as_bytes())?)
    }
}
