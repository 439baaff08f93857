//! Queues that clients drain: against brute force on random histories, and through the command.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;
use quorate_check_history::specifications::{DrainStep, DrainedCall, DrainedQueue, QueueCall};
use quorate_check_history::{Model, Options, check, parse};
use quorate_linearizability::{Limit, Operation, OperationId, Verdict, verdicts_by_strategy};

use crate::command::{expect, log};
use crate::generate::{Size, generate};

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
