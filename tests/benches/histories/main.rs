//! The CPU time of quorate-histories beside porcupine-rs, on equal histories and with equal step
//! functions.
//!
//!     cargo run --release --manifest-path tests/benches/histories/Cargo.toml -- long | short |
//!     models | transactions
//!
//! `million` prints a history of a million operations, to time `check-history` with.

#[path = "../../histories/generate.rs"]
mod generate;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::time::Duration;

use cpu_time::ProcessTime;
use fastrand::Rng;
use porcupine_rs::{CheckResult, Model};
use quorate_histories::transactions::Isolation;
use quorate_histories::*;

use generate::{Owned, Size, borrowed, cas_call, make_stale, register_call, run, store_call};

const PATIENCE: Duration = Duration::from_secs(2);
const LIMITS: Limits = Limits {
    time: Some(PATIENCE),
    memory_bytes: 1 << 30,
};

trait Data: Clone + Debug + Send + Sync {}
impl<T: Clone + Debug + Send + Sync> Data for T {}
trait Shared:
    Data + Default + Specification<Call: Data, Reply: Data, Part: Data + Default, Key: Clone>
{
}
impl Shared for CasRegister<usize> {}
impl Shared for Store<usize> {}

#[derive(Clone)]
struct Theirs<S>(PhantomData<S>);

impl<S: Shared> Model for Theirs<S> {
    type State = S::Part;
    type Op = (S::Call, Option<S::Reply>);
    type Metadata = ();

    fn partition_operations(
        history: &[porcupine_rs::Operation<Self>],
    ) -> Vec<Vec<porcupine_rs::Operation<Self>>> {
        let mut parts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        history.iter().for_each(|one| {
            parts
                .entry(S::key_of(&one.op.0))
                .or_default()
                .push(one.clone())
        });
        parts.into_values().collect()
    }

    fn init() -> S::Part {
        S::Part::default()
    }

    fn step(state: &S::Part, (call, reply): &Self::Op) -> (bool, S::Part) {
        let next = S::allows(state, call, reply.as_ref());
        (next.is_some(), next.unwrap_or_default())
    }
}

/// The result, and the least CPU seconds of up to 20 runs within 20 ms.
fn timed<T>(run: impl Fn() -> T) -> (T, f64) {
    let all = ProcessTime::now();
    let mut least = f64::MAX;
    let mut runs = 0;
    loop {
        let start = ProcessTime::now();
        let result = run();
        least = least.min(start.elapsed().as_secs_f64());
        runs += 1;
        if runs == 20 || all.elapsed().as_millis() >= 20 {
            return (result, least);
        }
    }
}

/// The numbers of operations and of clients, and the percentage of unknown outcomes, as a column.
fn column(size: Size, width: usize) -> String {
    format!(
        "({:width$}, {:width$}, {:width$})",
        size.operations, size.clients, size.unknown_percent
    )
}

/// The result of both checkers on one history.
struct Race {
    /// The CPU time of quorate-histories, as a share of that of porcupine-rs.
    ratio: f64,
    /// True if quorate-histories reached a verdict.
    we_finish: bool,
    /// True if porcupine-rs reached a verdict.
    they_finish: bool,
}

/// Times both checkers on one random history, and prints a row.
fn race<S: Shared>(
    name: &str,
    rng: &mut Rng,
    size: Size,
    call: impl Fn(&mut Rng, usize) -> S::Call,
) -> Race {
    let mut history = run(&S::default(), rng, size, call);
    if rng.bool() {
        make_stale(rng, &mut history);
    }
    // Careful users of Porcupine leave out reads without a reply.
    history.retain(|one| one.reply.is_some() || !S::only_reads(&one.call.1));
    let convert = |Owned { call, reply, .. }: Owned<S::Call, S::Reply>| porcupine_rs::Operation::<
        Theirs<S>,
    > {
        client_id: None,
        call_time: call.0 as i64,
        return_time: reply.as_ref().map_or(i64::MAX, |reply| reply.0 as i64),
        op: (call.1, reply.map(|reply| reply.1)),
        metadata: None,
    };
    let operations = borrowed(&history);
    let converted = history.iter().cloned().map(convert).collect::<Vec<_>>();
    let (verdict, ours) = timed(|| decide(&S::default(), &operations, LIMITS));
    let patience = if size.operations < 1000 {
        PATIENCE / 20
    } else {
        PATIENCE
    };
    let (result, mut theirs) =
        timed(|| porcupine_rs::check_operations_timeout(&converted, patience));
    let we_finish = !matches!(verdict, Verdict::Unknown(_));
    let they_finish = result != CheckResult::Unknown;
    if they_finish && theirs < 0.01 {
        // Without a timeout, porcupine-rs starts no thread for a single key.
        theirs = theirs.min(timed(|| porcupine_rs::check_operations(&converted)).1);
    }
    assert!(
        !(we_finish && they_finish) || (verdict == Verdict::Valid) == (result == CheckResult::Ok)
    );
    let size = column(size, 4);
    println!(
        "{:8.4} {name:8} {size} {:9.3} ms {verdict:?}, porcupine-rs {:9.3} ms {result:?}",
        ours / theirs,
        ours * 1e3,
        theirs * 1e3
    );
    Race {
        ratio: ours / theirs,
        we_finish,
        they_finish,
    }
}

fn races(count: u64, size: impl Fn(&mut Rng) -> Size) {
    let mut results = Vec::new();
    for seed in 0..count {
        let rng = &mut Rng::with_seed(seed);
        let size = size(rng);
        let keys = [1, 3, 10][rng.usize(..3)];
        results.push(match seed % 4 {
            0 => race::<CasRegister<usize>>("register", rng, size, register_call),
            1 => race::<CasRegister<usize>>("cas", rng, size, cas_call),
            2 => race::<Store<usize>>("mixed", rng, size, |rng, number| {
                (rng.usize(..keys), mixed_call(rng, number))
            }),
            _ => race::<Store<usize>>(&format!("{keys} keys"), rng, size, |rng, number| {
                (rng.usize(..keys), store_call(rng, number))
            }),
        });
    }
    results.sort_by(|a, b| a.ratio.total_cmp(&b.ratio));
    let decided = results.iter().filter(|result| result.we_finish).count();
    let median = results[results.len() / 2].ratio;
    println!("we decide {decided} of {count}; the median ratio is at most {median:.4}");
    results.retain(|result| result.they_finish);
    let count = results.len();
    let median = results[results.len() / 2].ratio;
    let worst = results[results.len() - 1].ratio;
    println!(
        "porcupine-rs decides {count}; of those the median ratio is {median:.4}, the worst \
         {worst:.2}"
    );
}

/// Adds deletes and increments, also of values that are not numbers.
fn mixed_call(rng: &mut Rng, number: usize) -> StoreCall {
    match rng.u8(..8) {
        0 => StoreCall::Put(None),
        1 => StoreCall::Increment(rng.i64(1..10)),
        _ => store_call(rng, number),
    }
}

fn unknown(rng: &mut Rng) -> usize {
    [0, 0, 1, 5, 15, 30][rng.usize(..6)]
}

/// Times a model alone, with explanations. `forget` removes the part of a reply that many stores do
/// not return.
fn model<S: Specification<Key: Clone, Reply: Clone>>(
    name: &str,
    initial: &S,
    call: impl Fn(&mut Rng, usize) -> S::Call,
    forget: impl Fn(&S::Call, &mut S::Reply),
) {
    for (clients, unknown_percent) in [(5, 2), (20, 0), (20, 2), (20, 30)] {
        let size = Size {
            operations: 5000,
            clients,
            unknown_percent,
        };
        let rng = &mut Rng::with_seed(1);
        let mut history = run(initial, rng, size, &call);
        history.iter_mut().for_each(|one| {
            one.reply
                .iter_mut()
                .for_each(|reply| forget(&one.call.1, &mut reply.1))
        });
        let (valid, first) = timed(|| decide(initial, &borrowed(&history), LIMITS));
        make_stale(rng, &mut history);
        let (stale, second) = timed(|| check(initial, &borrowed(&history), LIMITS));
        let conflict = stale
            .violations
            .first()
            .map(|one| (one.conflict.len(), one.is_minimal));
        let size = column(size, 2);
        println!(
            "{name:8} {size} {first:.3} s {valid:?}; with a stale reply {second:.3} s {:?}, \
             conflict {conflict:?}",
            stale.verdict()
        );
    }
}

fn models() {
    model("register", &CasRegister(0), register_call, |_, _| ());
    model("cas", &CasRegister(0), cas_call, |_, _| ());
    model(
        "store",
        &Store::default(),
        |rng, number| (0_usize, store_call(rng, number)),
        |_, _| (),
    );
    model(
        "set",
        &Set::default(),
        |rng, number| {
            if rng.u8(..20) == 0 {
                SetCall::Read
            } else {
                SetCall::Add(number)
            }
        },
        |_, _| (),
    );
    let count =
        |rng: &mut Rng, _| [CounterCall::Read, CounterCall::Add(rng.i64(1..5))][rng.usize(..2)];
    model("counter", &Counter(0), count, |call, reply| {
        *reply = reply.filter(|_| *call == CounterCall::Read)
    });
    model(
        "queue",
        &Queue::default(),
        |rng, number| [QueueCall::Dequeue, QueueCall::Enqueue(number)][rng.usize(..2)],
        |_, _| (),
    );
    model(
        "lock",
        &Lock,
        |rng, _| [LockCall::Acquire, LockCall::Release][rng.usize(..2)](rng.usize(..3)),
        |_, _| (),
    );
    model(
        "log",
        &Log::default(),
        |rng, number| {
            if rng.u8(..20) == 0 {
                LogCall::ReadFrom(0)
            } else {
                LogCall::Append(number)
            }
        },
        |_, _| (),
    );
}

fn isolation() {
    let levels = [
        Isolation::ReadCommitted,
        Isolation::Snapshot,
        Isolation::Serializable,
        Isolation::StrictSerializable,
    ];
    let limits = Limits {
        time: Some(10 * PATIENCE),
        ..LIMITS
    };
    for (name, length) in [
        ("lists", 10_000),
        ("lists", 100_000),
        ("registers", 10_000),
        ("registers", 100_000),
    ] {
        for (at, &level) in levels.iter().enumerate() {
            let size = Size {
                operations: length,
                clients: 20,
                unknown_percent: 1,
            };
            let all =
                generate::transactions(&mut Rng::with_seed(1), size, 10, name == "lists", level);
            for &asked in levels[at..].iter().take(2) {
                let (report, time) = timed(|| transactions::check(&all, asked, limits).unwrap());
                println!(
                    "{time:6.2} s: {length} on {name} of a {level:?} store, as {asked:?}: {:?}",
                    report.verdict
                );
            }
        }
    }
}

fn main() {
    match std::env::args().nth(1).as_deref() {
        Some("long") => races(60, |rng| Size {
            operations: rng.usize(1000..=5000),
            clients: rng.usize(10..=20),
            unknown_percent: unknown(rng),
        }),
        Some("short") => races(2000, |rng| Size {
            operations: [20, 30, 50, 200][rng.usize(..4)],
            clients: rng.usize(1..=10),
            unknown_percent: unknown(rng),
        }),
        Some("models") => models(),
        Some("transactions") => isolation(),
        Some("million") => {
            let call = |rng: &mut Rng, number| (rng.usize(..1000), store_call(rng, number));
            let size = Size {
                operations: 1_000_000,
                clients: 20,
                unknown_percent: 1,
            };
            let history = run(&Store::default(), &mut Rng::with_seed(1), size, call);
            print!("{}", generate::edn(&history));
        }
        _ => eprintln!("give one of long, short, models, transactions, million"),
    }
}
