//! Bank, long fork, set-full and drained queues: against naive definitions on random histories,
//! and through the command.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use fastrand::Rng;
use quorate_check_history::invariants::bank::{self, Balance, Bank, Fault};
use quorate_check_history::invariants::long_fork;
use quorate_check_history::invariants::set_full::{self, Add, Fate, Read};
use quorate_check_history::specifications::{DrainStep, DrainedCall, DrainedQueue, QueueCall};
use quorate_check_history::{Model, Options, check, parse};
use quorate_histories::{Limit, Operation, OperationId, Verdict, verdicts_by_strategy};

use crate::command::{expect, log};
use crate::generate::{Size, generate};

#[test]
fn a_bank_has_the_faults_of_its_definition() {
    let mut clean = 0;
    for seed in crate::seeds(5000) {
        let rng = &mut Rng::with_seed(seed);
        let accounts = rng.usize(..4);
        let read = |rng: &mut Rng| -> Vec<Balance> {
            let balance = |account| Balance {
                account,
                amount: (rng.usize(..12) > 0).then(|| rng.i64(-1..3)),
            };
            (0..accounts).map(balance).collect()
        };
        let reads: Vec<_> = (0..rng.usize(1..6)).map(|_| read(rng)).collect();
        let bank = Bank {
            accounts: (0..rng.usize(1..4)).collect(),
            total: rng.i128(0..3),
            allows_negative: rng.bool(),
        };
        let mut totals = Vec::new();
        for read in &reads {
            let amounts: Vec<i64> = read.iter().filter_map(|one| one.amount).collect();
            let sum = i128::from(amounts.iter().sum::<i64>());
            let has_nil = amounts.len() < read.len();
            totals.extend((!has_nil).then_some(sum));
            let mut found = [false; 4];
            for fault in bank.faults(read) {
                match fault {
                    Fault::WrongTotal(total) => found[0] = total == sum,
                    Fault::Negative(one) => found[1] = read.contains(&one) && one.amount < Some(0),
                    Fault::Nil(account) => found[2] = read[account].amount.is_none(),
                    Fault::Unexpected(account) => found[3] = account >= bank.accounts.len(),
                }
            }
            let expected = [
                !has_nil && sum != bank.total,
                !bank.allows_negative && amounts.contains(&-1),
                has_nil,
                read.len() > bank.accounts.len(),
            ];
            assert_eq!(found, expected, "{read:?} {bank:?}");
            assert_eq!(bank.faults(read).is_empty(), expected == [false; 4]);
            clean += usize::from(expected == [false; 4]);
        }
        let count = |sum: &i128| totals.iter().filter(|other| *other == sum).count();
        let most = totals.iter().map(count).max();
        let usual = totals.iter().find(|sum| Some(count(sum)) == most);
        assert_eq!(bank::usual_total(&reads), usual.copied());
    }
    assert!(clean > 500, "{clean}");
}

#[test]
fn a_long_fork_is_found_exactly_if_two_reads_disagree_on_two_writes() {
    let mut forked = 0;
    for seed in crate::seeds(20_000) {
        let rng = &mut Rng::with_seed(seed);
        let is_grouped = rng.bool();
        let mut reads = vec![long_fork::Read::new(); rng.usize(..7)];
        for read in &mut reads {
            let group = rng.usize(..2);
            for key in 0..6 {
                if is_grouped && key / 3 == group || !is_grouped && rng.bool() {
                    read.insert(key, rng.bool());
                }
            }
        }
        let saw_only = |a: usize, b: usize, key: usize| {
            reads[a].get(&key) == Some(&true) && reads[b].get(&key) == Some(&false)
        };
        let pairs = || (0..reads.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
        let has_fork = pairs()
            .any(|(a, b)| (0..6).any(|x| saw_only(a, b, x)) && (0..6).any(|y| saw_only(b, a, y)));
        let shared = |a: usize, b: usize| {
            reads[a]
                .keys()
                .filter(|key| reads[b].contains_key(key))
                .count()
        };
        let report = long_fork::check(&reads);
        assert_eq!(!report.forks.is_empty(), has_fork, "{reads:?}");
        assert_eq!(report.is_conclusive, pairs().any(|(a, b)| shared(a, b) > 1));
        for [a, b] in report.forks {
            assert!(saw_only(a.read, b.read, a.key) && saw_only(b.read, a.read, b.key));
        }
        forked += usize::from(has_fork);
    }
    assert!((2000..18_000).contains(&forked), "{forked}");
}

/// Computes the fate of an element directly from the definition. Also returns the time at which the
/// last read that misses the element was called.
fn naive_fate(element: usize, adds: &[Add], reads: &[Read]) -> Option<(Fate, Option<usize>)> {
    let adds: Vec<_> = adds.iter().filter(|add| add.element == element).collect();
    let (having, lacking): (Vec<&Read>, Vec<&Read>) = reads
        .iter()
        .partition(|read| read.elements.contains(&element));
    let is_known_before = |time: usize| {
        adds.iter()
            .any(|add| add.returned_at.is_some_and(|at| at < time))
            || having.iter().any(|read| read.returned_at < time)
    };
    let misses = lacking.iter().map(|read| read.called_at);
    let misses: Vec<usize> = misses.filter(|&time| is_known_before(time)).collect();
    let is_early = |read: &&Read| adds.iter().all(|add| read.returned_at < add.called_at);
    let is_final = |&miss: &usize| having.iter().all(|read| read.called_at < miss);
    let fate = if having.iter().any(is_early) {
        Fate::Unexpected
    } else if misses.iter().any(is_final) {
        Fate::Lost
    } else if !misses.is_empty() {
        Fate::Stale
    } else if !having.is_empty() {
        Fate::Stable
    } else {
        adds.first().map(|_| Fate::NeverRead)?
    };
    Some((fate, misses.into_iter().max()))
}

#[test]
fn each_element_of_a_set_has_the_fate_of_its_definition() {
    let mut fates = BTreeMap::new();
    for seed in crate::seeds(20_000) {
        let rng = &mut Rng::with_seed(seed);
        let mut adds = Vec::new();
        for _ in 0..rng.usize(..5) {
            let called_at = rng.usize(..8);
            adds.push(Add {
                element: rng.usize(..4),
                called_at,
                returned_at: (rng.usize(..4) > 0).then(|| called_at + rng.usize(..4)),
            });
        }
        let mut reads = Vec::new();
        for _ in 0..rng.usize(..6) {
            let called_at = rng.usize(..14);
            reads.push(Read {
                elements: (0..rng.usize(..5)).map(|_| rng.usize(..4)).collect(),
                called_at,
                returned_at: called_at + rng.usize(..4),
            });
        }
        let timelines = set_full::check(&adds, &reads);
        for element in 0..4 {
            let timeline = timelines.iter().find(|one| one.element == element);
            let called = |read: usize| reads[read].called_at;
            let found = timeline.map(|one| (one.fate, one.last_missed.map(called)));
            assert_eq!(
                found,
                naive_fate(element, &adds, &reads),
                "{adds:?} {reads:?}"
            );
            let has_twice =
                |read: &Read| read.elements.iter().filter(|one| **one == element).count() > 1;
            let duplicated = timeline.and_then(|one| one.duplicated);
            assert_eq!(duplicated.is_some(), reads.iter().any(has_twice));
            assert!(duplicated.is_none_or(|read| has_twice(&reads[read])));
            *fates
                .entry(format!("{:?}", found.map(|(fate, _)| fate)))
                .or_insert(0) += 1;
        }
    }
    assert!(
        fates.len() == 6 && fates.values().all(|count| *count > 1000),
        "{fates:?}"
    );
}

#[derive(Clone, Debug, PartialEq)]
enum Call {
    Enqueue(usize),
    Dequeue,
    Drain,
}

/// An operation on a queue.
#[derive(Clone, Debug)]
struct QueueOperation {
    call: Call,
    called: usize,
    /// None if the outcome is unknown.
    returned: Option<usize>,
    /// The elements that the operation returned. `has_execution` removes each as it is dequeued.
    elements: VecDeque<usize>,
    /// Whether a drain returned a set, which does not tell the order.
    is_set: bool,
}

impl QueueOperation {
    fn edn(&self) -> String {
        let elements: Vec<_> = self.elements.iter().map(usize::to_string).collect();
        let fields = match (&self.call, elements.join(" ")) {
            (Call::Enqueue(element), _) => format!("enqueue :value {element}"),
            (Call::Dequeue, none) if none.is_empty() => "dequeue :value nil".into(),
            (Call::Dequeue, element) => format!("dequeue :value {element}"),
            (Call::Drain, all) if self.is_set => format!("drain :value #{{{all}}}"),
            (Call::Drain, all) => format!("drain :value [{all}]"),
        };
        let end = self
            .returned
            .map_or(":type :info".into(), |end| format!(":end {end}"));
        format!("{{:process 0 :start {} {end} :f :{fields}}}\n", self.called)
    }
}

/// Tries every interleaving of the single dequeues of drains with the other operations.
fn has_execution(queue: &VecDeque<usize>, left: &[QueueOperation]) -> bool {
    let Some(deadline) = left.iter().filter_map(|one| one.returned).min() else {
        return true;
    };
    (0..left.len())
        .filter(|&at| left[at].called <= deadline)
        .any(|at| {
            let mut queue = queue.clone();
            let mut left = left.to_vec();
            let mut next = left.remove(at);
            if let Call::Enqueue(element) = next.call {
                queue.push_back(element);
                return has_execution(&queue, &left);
            }
            let Some(front) = queue.pop_front() else {
                return next.returned.is_some()
                    && next.elements.is_empty()
                    && has_execution(&queue, &left);
            };
            if next.returned.is_some() {
                match next.elements.iter().position(|element| *element == front) {
                    Some(rank) if rank == 0 || next.is_set => next.elements.remove(rank),
                    Some(_) | None => return false,
                };
            }
            left.extend((next.call == Call::Drain).then_some(next));
            has_execution(&queue, &left)
        })
}

/// A random history of a queue with atomic drains. Some returned elements are then moved or
/// dropped, which may make the history invalid.
fn queue_history(rng: &mut Rng) -> Vec<QueueOperation> {
    let size = Size {
        operations: rng.usize(2..9),
        clients: rng.usize(1..4),
        unknown_percent: rng.usize(..30),
    };
    let is_unique = rng.bool();
    let call = |rng: &mut Rng, number| match rng.usize(..7) {
        0 => Call::Dequeue,
        1 | 2 => Call::Drain,
        _ => Call::Enqueue(if is_unique { number } else { rng.usize(..3) }),
    };
    let mut queue = VecDeque::new();
    let run = generate(rng, size, call, |call| match call {
        Call::Enqueue(element) => {
            queue.push_back(*element);
            VecDeque::new()
        }
        Call::Dequeue => queue.pop_front().into_iter().collect(),
        Call::Drain => std::mem::take(&mut queue),
    });
    let mut history = Vec::new();
    for one in run {
        let (returned, elements) = one.reply.unzip();
        history.push(QueueOperation {
            call: one.call.1,
            called: one.call.0,
            returned,
            elements: elements.unwrap_or_default(),
            is_set: false,
        });
    }
    for _ in 0..rng.usize(..6) {
        let [from, to] = [(); 2].map(|()| rng.usize(..history.len()));
        let taken = history[from].elements.pop_front();
        if history[to].call == Call::Drain && history[to].returned.is_some() {
            history[to].elements.extend(taken);
        } else if rng.bool() {
            history[from].elements.extend(taken);
        }
    }
    for one in &mut history {
        let is_distinct = BTreeSet::from_iter(&one.elements).len() == one.elements.len();
        one.is_set = is_distinct && rng.usize(..4) == 0;
    }
    history
}

#[test]
fn a_drained_queue_is_linearizable_exactly_if_brute_force_finds_an_execution() {
    let options = Options {
        model: Some(Model::Queue),
        ..Options::default()
    };
    let mut invalid = 0;
    for seed in crate::seeds(8000) {
        let history = queue_history(&mut Rng::with_seed(seed));
        let text: String = history.iter().map(QueueOperation::edn).collect();
        let verdict = check(&parse(text.as_bytes()).unwrap(), &options)
            .unwrap()
            .verdict;
        let is_valid = matches!(verdict, Verdict::Valid | Verdict::Unknown(Limit::Vacuous));
        assert_eq!(
            is_valid,
            has_execution(&VecDeque::new(), &history),
            "{text}"
        );
        invalid += usize::from(!is_valid);
    }
    assert!((500..7000).contains(&invalid), "{invalid}");
}

/// The search for an explanation makes some completed operations optional, so the hints of the
/// specification must be right in that case too.
#[test]
fn the_hints_of_a_drained_queue_change_no_answer() {
    for seed in crate::seeds(4000) {
        let rng = &mut Rng::with_seed(seed);
        let history = queue_history(rng);
        let mut parts = Vec::new();
        for (drain, one) in history.iter().enumerate() {
            let elements = one.elements.iter().copied().map(Some).chain([None]);
            let count = if one.call == Call::Drain {
                usize::MAX
            } else {
                1
            };
            for (rank, reply) in elements.take(count).enumerate() {
                let index = if one.is_set && reply.is_some() {
                    0
                } else {
                    rank
                };
                let step =
                    (count > 1 && one.returned.is_some()).then_some(DrainStep { drain, index });
                let call = match one.call {
                    Call::Enqueue(element) => QueueCall::Enqueue(element),
                    Call::Dequeue | Call::Drain => QueueCall::Dequeue,
                };
                parts.push((one, DrainedCall { call, step }, reply));
            }
        }
        let all: Vec<_> = parts
            .iter()
            .zip(0..)
            .map(|((one, call, reply), id)| {
                Operation::new(
                    OperationId(id),
                    (one.called, call),
                    one.returned.zip(Some(reply)),
                )
            })
            .collect();
        let ids = all.iter().map(|one| one.id);
        let optional: Vec<_> = ids.filter(|_| rng.usize(..3) == 0).collect();
        for answers in verdicts_by_strategy(&DrainedQueue::default(), &all, &optional) {
            let agree = answers
                .iter()
                .all(|one| one.is_some() == answers[0].is_some());
            assert!(agree, "{history:?} {optional:?}");
        }
    }
}

#[test]
fn a_long_drain_of_concurrent_enqueues_needs_no_backtracking() {
    let mut queue = VecDeque::new();
    let enqueues = generate(
        &mut Rng::with_seed(1),
        Size {
            operations: 2000,
            clients: 5,
            unknown_percent: 5,
        },
        |_, at| at,
        |at| queue.push_back(*at),
    );
    let operation = |call, called, returned, elements| QueueOperation {
        call,
        called,
        returned,
        elements,
        is_set: false,
    };
    let enqueues = enqueues.iter().map(|one| {
        let returned = one.reply.map(|(time, ())| time);
        operation(
            Call::Enqueue(one.call.1),
            one.call.0,
            returned,
            VecDeque::new(),
        )
        .edn()
    });
    let enqueues: String = enqueues.collect();
    let with_drain = |returned, elements: &VecDeque<usize>| {
        enqueues.clone() + &operation(Call::Drain, 1 << 30, returned, elements.clone()).edn()
    };
    expect(&with_drain(Some(1 << 31), &queue), "", 0, "model queue");
    let empty = operation(Call::Dequeue, 1 << 31, Some(1 << 32), VecDeque::new()).edn();
    expect(&(with_drain(None, &VecDeque::new()) + &empty), "", 0, "");
    let lost = queue.remove(1000).unwrap();
    expect(
        &with_drain(Some(1 << 31), &queue),
        "",
        1,
        &format!(": enqueue {lost}\n"),
    );
}

#[test]
fn a_drain_takes_everything_in_order() {
    for (rest, status, part) in [
        ("1 drain nil>[1 2]", 0, "model queue (guessed)"),
        ("1 drain nil>#{2 1}", 0, ""),
        ("1 drain nil>[2 1]", 1, "returned 2 at position 1"),
        ("1 drain nil>[1]", 1, "ended on an empty queue, lacks 2"),
        ("1 drain nil>[1 2 3]", 1, "no operation wrote 3"),
        ("1 drain nil>info; 2 dequeue nil>2", 0, ""),
        ("1 drain nil>info; 2 drain nil>[]", 0, ""),
        ("1 drain nil>fail; 2 drain nil>[]", 1, ""),
        ("1 drain nil>info", 3, "nothing to check"),
        ("1 drain nil>7", 2, "lines 5 and 6: expected a list"),
    ] {
        expect(
            &log(&format!("0 enqueue 1; 0 enqueue 2; {rest}")),
            "",
            status,
            part,
        );
    }
}

#[test]
fn a_bank_keeps_its_total_and_its_accounts() {
    let start =
        "0 read nil>{0 5, 1 5}; 0 transfer {:from 0, :to 1, :amount 2}; 0 read nil>{0 3, 1 7}";
    for (read, options, status, part) in [
        ("{0 3, 1 7}", "", 0, "the total was taken to be 10"),
        ("[3 7]", "--initial 10", 0, "model bank (guessed)"),
        ("{1 10}", "", 0, ""),
        ("{0 3, 1 7}", "--initial 11", 1, "wrong-total (3 cases"),
        ("{0 5, 1 7}", "", 1, "adds up to 12, 2 too much"),
        ("{1 7}", "", 1, "accounts that it lacks: 0"),
        ("{0 -1, 1 11}", "", 1, "account 0 has -1"),
        ("{0 -1, 1 11}", "--negative-balances", 0, ""),
        ("{0 nil, 1 10}", "", 1, "account 0 has nil"),
        ("{0 3, 1 7, 2 0}", "", 1, "has account 2"),
        ("{0 3, 1 7, 2 0}", r#"--initial {"0":5,"1":5,"2":0}"#, 0, ""),
        ("{0 3, 1 :a}", "", 2, "lines 7 and 8: expected an integer"),
        ("{0 3, 1 7}", "--initial ten", 2, "expected a total"),
    ] {
        expect(
            &log(&format!("{start}; 1 read nil>{read}")),
            options,
            status,
            part,
        );
    }
    expect(&log("0 read nil>{0 5, 1 5}"), "", 3, "give --initial");
    expect(
        &log("0 read nil>{0 5, 1 5}"),
        "--initial 10",
        0,
        "model bank",
    );
}

#[test]
fn a_long_fork_is_found_though_the_history_lacks_its_writes() {
    let read = "read [[:r 0 nil] [:r 1 nil]]";
    let history = log(&format!(
        "0 {read}>[[:r 0 1] [:r 1 nil]]; 1 {read}>[[:r 0 nil] [:r 1 1]]"
    ));
    expect(&history, "", 1, "long-fork: two reads saw the writes");
    expect(&history, "", 1, "garbage-read");
}

#[test]
fn a_long_fork_is_shown_as_two_writes_and_two_reads() {
    let history = |x: &str, y: &str| {
        let read = "read [[:r 0 nil] [:r 1 nil]]";
        log(&format!(
            "0 write [[:w 0 1]]; 1 write [[:w 1 1]]>info; 4 write [[:w 2 1]]>fail; \
             2 {read}>[[:r 0 1] [:r 1 nil]]; 3 {read}>[[:r 0 {x}] [:r 1 {y}]]"
        ))
    };
    let fork = "long-fork: two reads saw the writes of keys 0 and 1 in opposite orders
  lines 1 and 2, process 0: write [[:w 0 1]]
      wr: the next saw this write of key 0
  lines 7 and 8, process 2: read [[:r 0 1] [:r 1 nil]]
      rw: this one missed the next write, of key 1
  lines 3 and 4, process 1: write [[:w 1 1]] -> ?
      wr: the next saw this write of key 1
  lines 9 and 10, process 3: read [[:r 0 nil] [:r 1 1]]
      rw: this one missed the first write, of key 0";
    expect(&history("nil", "1"), "", 1, fork);
    expect(&history("1", "1"), "", 0, "model long-fork (guessed)");
    // A stale read is no fork, but an isolation level may forbid it.
    expect(&history("nil", "nil"), "", 0, "");
    expect(
        &history("nil", "nil"),
        "--isolation strict-serializable",
        1,
        "model rw-register",
    );
    expect(
        &history("1", "7"),
        "",
        1,
        "found 7 in key 1, which nobody wrote",
    );
    expect(
        &history("1", "1").replace(":info", ":fail"),
        "",
        1,
        "that write failed",
    );
    let zeros = history("1", "1").replace("[:r 0 1] [:r 1 nil]", "[:r 0 1] [:r 1 0]");
    expect(
        &zeros,
        "",
        3,
        "with --initial 0 the history is free of long forks",
    );
    let twice = log("0 write [[:w 0 1]]; 0 write [[:w 0 2]]; 0 read [[:r 0 nil]]>[[:r 0 2]]");
    expect(&twice, "", 0, "model rw-register (guessed)");
    expect(
        &twice,
        "--model long-fork",
        2,
        "expected one write of key 0",
    );
    let alone = log("0 write [[:w 0 1]]; 0 read [[:r 0 nil]]>[[:r 0 1]]");
    expect(&alone, "", 3, "no fork could show");
}

#[test]
fn set_full_tells_lost_from_stale() {
    let stale = "1 read nil>#{1}; 1 read nil>#{1 2}";
    for (rest, options, status, part) in [
        (
            "1 read nil>#{1 2}",
            "",
            0,
            "2 elements stable (0 of them stale), 0 lost, 1 never read",
        ),
        (stale, "", 0, "longest 5"),
        (stale, "--linearizable", 1, "the last read that lacks 2"),
        (
            "1 read nil>[1 2 3]; 1 read nil>[1 2]",
            "",
            1,
            "gone by the last read: 3",
        ),
        ("1 read nil>[]", "", 1, "lost-element (2 cases"),
        ("1 read nil>[1 2 2]", "", 1, "has 2 more than once"),
        ("1 read nil>[1 2 4]", "", 1, "add 4 -> failed"),
        ("1 read nil>[1 2 5]", "", 1, "unexpected-element"),
        ("1 read nil>info", "", 3, "nothing to check"),
        ("1 remove 1", "", 2, "expected add or read"),
    ] {
        let history = log(&format!(
            "0 add 1; 0 add 2; 2 add 3>info; 0 add 4>fail; {rest}"
        ));
        expect(
            &history,
            &format!("--model set-full {options}"),
            status,
            part,
        );
    }
    expect(
        &log("0 add 1>info; 1 read nil>[]"),
        "--model set-full",
        3,
        "no read has an element",
    );
    let history = log(&format!("0 add 1; 0 add 2; {stale}"));
    expect(&history, "", 1, "lacks 2\nnote: --model set-full");
}

/// A run of Maelstrom's workload `broadcast` as its `history.txt` has it. A partition delays the
/// message 0, and makes two calls time out. Tests replace `?` by the result of the final read.
const BROADCAST: &str = "\
0\t:invoke\t:read\tnil
0\t:ok\t:read\t[]
:nemesis\t:info\t:start-partition\t:majority
0\t:invoke\t:broadcast\t0
0\t:ok\t:broadcast\t0
1\t:invoke\t:read\tnil
1\t:ok\t:read\t[]
1\t:invoke\t:broadcast\t1
0\t:invoke\t:read\tnil
1\t:info\t:broadcast\t1\t:net-timeout
0\t:fail\t:read\tnil\t:net-timeout
:nemesis\t:info\t:stop-partition\t:network-healed
0\t:invoke\t:read\tnil
3\t:invoke\t:read\tnil
0\t:ok\t:read\t[1 0]
3\t:ok\t:read\t?
";

#[test]
fn a_broadcast_of_maelstrom_is_an_addition_to_a_set() {
    for (last, options, status, part) in [
        ("[0 1]", "", 0, "model set-full (guessed)"),
        ("[0 1]", "", 0, "2 elements stable (1 of them stale)"),
        ("[0 1]", "--linearizable", 1, "the last read that lacks 0"),
        ("[0 1]", "--model set", 1, "lacks 0"),
        ("[1]", "", 1, "gone by the last read: 0"),
        ("[1]", "", 1, "process 0: broadcast 0\n"),
        ("[0 1 2]", "", 1, "unexpected-element"),
    ] {
        expect(&BROADCAST.replace('?', last), options, status, part);
    }
    let edn = "{:type :invoke, :f :broadcast, :value 0, :time 10, :process 0, :index 0}
        {:type :ok, :f :broadcast, :value 0, :time 20, :process 0, :index 1}
        {:type :invoke, :f :read, :final? true, :time 30, :process 1, :index 2}
        {:type :ok, :f :read, :final? true, :time 40, :process 1, :value [0], :index 3}";
    expect(edn, "", 0, "model set-full (guessed)");
    expect(edn, "--model set", 0, "linearizable");
    expect(edn, "--model counter", 2, "found :broadcast");
}
